//! How the emptying of a store stands.

use std::collections::BTreeMap;

use types::{Instant, PeerId, StoreId};

use crate::checker::obstacle::Obstacle;
use crate::checker::{self, Verdict};
use crate::machine::Placement;
use crate::plan::candidates::Context;
use crate::table::RegionReport;

/// Most regions that are checked for one answer. An obstacle for so many regions holds up the others, too.
pub const MAX_CHECKED_REGIONS: usize = 1024;

/// How the emptying of a store stands.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Drain {
    /// Regions that have a peer there.
    pub regions: u64,
    /// Those that have an operator, among the first [`MAX_CHECKED_REGIONS`].
    pub moving: u64,
    /// Those that wait, by what for, among the first [`MAX_CHECKED_REGIONS`].
    pub waiting: BTreeMap<Obstacle, u64>,
}

impl Drain {
    /// Whether nothing moves, though something should.
    pub fn is_stalled(&self) -> bool {
        self.moving == 0 && !self.waiting.is_empty()
    }

    /// What most of the regions that wait are waiting for.
    pub fn main_obstacle(&self) -> Option<Obstacle> {
        self.waiting.iter().max_by_key(|(_, regions)| **regions).map(|(obstacle, _)| *obstacle)
    }
}

impl Placement {
    /// How the emptying of a store stands that was told to leave. Changes nothing: asks the checkers what they would
    /// do.
    pub fn drain(&self, now: Instant, store: StoreId) -> Drain {
        let mut drain = Drain { regions: self.cluster().peers(store), ..Drain::default() };
        for region in self.cluster().reports_on(store).take(MAX_CHECKED_REGIONS) {
            if self.operator(region.id()).is_some() {
                drain.moving += 1;
            } else if let Some(obstacle) = self.obstacle(now, region) {
                *drain.waiting.entry(obstacle).or_default() += 1;
            }
        }
        drain
    }

    /// What keeps the checkers from a region that has no operator; nothing when they have nothing to do, or are about
    /// to.
    fn obstacle(&self, now: Instant, region: &RegionReport) -> Option<Obstacle> {
        if let Some(obstacle) = self.idle(now, region) {
            return Some(obstacle);
        }
        let lifted = self.lifted_limits(now, region);
        let context = Context { config: lifted.as_ref().unwrap_or(self.config()), ..self.context(now) };
        // The proposal is never carried out, so any id will do.
        match checker::repair(context, region, &mut || Some(PeerId(u64::MAX))) {
            Verdict::Waits(obstacle) => Some(obstacle),
            Verdict::Fine | Verdict::Act(_) => None,
        }
    }
}
