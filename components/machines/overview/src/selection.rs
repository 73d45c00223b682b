//! Regions of an overview, filtered and sorted.

use std::cmp::Reverse;

use crate::condition::RegionCondition;
use crate::heat::Measure;
use crate::overview::{Overview, RegionRow};

/// Conditions that a region must all meet. The default selects all regions, by key.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    /// It has this key, or later keys.
    pub from: Vec<u8>,
    /// It has a key before this one; empty for no end.
    pub to: Vec<u8>,
    /// It has this condition.
    pub only: Option<RegionCondition>,
    /// It has some condition.
    pub is_unhealthy: bool,
    /// It has a member on this store.
    pub store: Option<u64>,
    /// The regions with the most of this come first.
    pub sort: Option<Measure>,
}

impl Selection {
    /// The selected regions.
    pub fn of<'a>(&self, overview: &'a Overview) -> Vec<&'a RegionRow> {
        let mut regions: Vec<&RegionRow> = overview
            .regions_from(&self.from, self.only)
            .take_while(|region| self.to.is_empty() || region.start_key.0 < self.to)
            .filter(|region| !self.is_unhealthy || !region.conditions.is_empty())
            .filter(|region| self.store.is_none_or(|store| region.members.iter().any(|member| member.store == store)))
            .collect();
        if let Some(measure) = self.sort {
            regions.sort_by_cached_key(|region| match measure {
                Measure::Reads => Reverse(region.reads_per_second),
                Measure::Writes => Reverse(region.writes_per_second),
                Measure::Size => Reverse(Some(region.approximate_size)),
            });
        }
        regions
    }
}
