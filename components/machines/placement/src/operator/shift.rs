//! How a store's counts change when a region gets other members or another leader.

use types::StoreId;

use crate::table::{Rates, RegionReport, StoreCounts};

/// A change of a store's counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Shift {
    pub(crate) regions: i64,
    pub(crate) bytes: i64,
    pub(crate) leaders: i64,
    pub(crate) load: i64,
}

impl Shift {
    /// The part of one replica in its store's counts.
    pub(crate) fn of_replica(region: &RegionReport, rates: Rates, is_leader: bool) -> Self {
        let bytes = region.bytes().cast_signed();
        let load = rates.at(is_leader).cast_signed();
        Self { regions: 1, bytes, leaders: is_leader.into(), load }
    }

    /// The part of a leadership in its store's counts.
    pub(crate) fn of_leadership(rates: Rates) -> Self {
        Self { leaders: 1, load: (rates.at_leader() - rates.at_follower()).cast_signed(), ..Self::default() }
    }

    /// The changes from a region as it is to these members and this leader.
    pub(super) fn towards(
        region: &RegionReport,
        rates: Rates,
        members: impl Iterator<Item = StoreId>,
        leader: StoreId,
    ) -> Vec<(StoreId, Self)> {
        let mut shifts: Vec<(StoreId, Self)> = Vec::new();
        let before = region.stores().map(|store| (store, region.leader.store_id, -1));
        for (store, leader, sign) in before.chain(members.map(|store| (store, leader, 1))) {
            let at = shifts.iter().position(|(known, _)| *known == store).unwrap_or_else(|| {
                shifts.push((store, Self::default()));
                shifts.len() - 1
            });
            shifts[at].1.add(Self::of_replica(region, rates, store == leader), sign);
        }
        shifts.retain(|(_, shift)| *shift != Self::default());
        shifts
    }

    pub(super) fn add(&mut self, other: Self, sign: i64) {
        self.regions += sign * other.regions;
        self.bytes += sign * other.bytes;
        self.leaders += sign * other.leaders;
        self.load += sign * other.load;
    }

    pub(crate) fn applied_to(self, counts: StoreCounts) -> StoreCounts {
        StoreCounts {
            regions: counts.regions.saturating_add_signed(self.regions),
            bytes: counts.bytes.saturating_add_signed(self.bytes),
            leaders: counts.leaders.saturating_add_signed(self.leaders),
            load: counts.load.saturating_add_signed(self.load),
            pending_peers: counts.pending_peers,
        }
    }
}
