//! The regions that find no store for a new peer.

use std::collections::BTreeMap;

use types::RegionId;

use crate::plan::candidates::Unfit;
use crate::table::RegionSet;

/// Regions that need a new peer and found no store for it when they were looked at last, by the reason.
#[derive(Clone, Debug, Default)]
pub(crate) struct Unplaced(BTreeMap<Unfit, RegionSet>);

impl Unplaced {
    /// Notes why a region finds no store; `None` if it needs none or has found one.
    pub(crate) fn set(&mut self, region: RegionId, reason: Option<Unfit>) {
        self.0.iter_mut().filter(|(unfit, _)| Some(**unfit) != reason).for_each(|(_, regions)| regions.remove(region));
        if let Some(unfit) = reason {
            self.0.entry(unfit).or_default().insert(region);
        }
    }

    /// The reasons that hold for a region, with their regions.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (Unfit, &RegionSet)> {
        self.0.iter().filter(|(_, regions)| !regions.is_empty()).map(|(unfit, regions)| (*unfit, regions))
    }
}
