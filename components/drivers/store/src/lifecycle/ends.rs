//! The regions that had a peer on this store and have ended in others (D13).
//!
//! A region's list of ended regions is bounded, and a store may miss any number of merges. So no list decides alone.
//! Each store keeps a record of every ended region of which it had a peer, and tells the peers that have missed the
//! end.
//!
//! An *heir* of an ended region is a region that got its keys: the target of the merge, or the target of a later merge.

use std::collections::{BTreeMap, BTreeSet};

use types::{End, EndedRegion, RegionId};

/// What a store knows about the end of one region. The two facts may name different heirs, and neither replaces the
/// other.
#[derive(Default)]
struct Record {
    /// The end as a merge on this store, S or another store has stated it. It has raised the floor of its heir.
    stated: Option<End>,
    /// The end as the newest log or snapshot of a peer on this store lists it. Its heir has got the keys here.
    listed: Option<End>,
}

/// What a store knows about ended regions, from its own peers and from other stores.
#[derive(Default)]
pub(super) struct Ends {
    by_region: BTreeMap<RegionId, Record>,
    /// The regions that still have a peer here, each with the region for which that peer waits.
    open: BTreeMap<RegionId, RegionId>,
    /// For each heir, the version of its newest known merge.
    floors: BTreeMap<RegionId, u64>,
}

impl Ends {
    /// Notes an end. A known target stays, because it says more than a later heir.
    pub(super) fn note(&mut self, end: End) {
        let known = self.by_region.entry(end.ended.region).or_default().stated.get_or_insert(end);
        if !known.is_direct {
            *known = end;
        }
        // An heir that a list names may be the target, and a later heir had a higher version when it got the keys.
        let floor = self.floors.entry(end.heir).or_default();
        *floor = end.ended.version.max(*floor);
    }

    /// Notes the regions that the log or snapshot of a peer lists as ended in the peer's region.
    pub(super) fn inherit(&mut self, heir: RegionId, listed: &[EndedRegion]) {
        for &ended in listed {
            self.by_region.entry(ended.region).or_default().listed = Some(End { ended, heir, is_direct: false });
        }
    }

    /// Notes a merge that this store has applied. The source's peer awaits no heir, because its removal has begun.
    pub(super) fn absorb(&mut self, source: EndedRegion, target: RegionId) {
        self.inherit(target, &[source]);
        self.note(End { ended: source, heir: target, is_direct: true });
    }

    /// Notes that a region's peer waits here for an heir, which may be a later one than the target.
    pub(super) fn await_heir(&mut self, region: RegionId, heir: RegionId) {
        self.open.insert(region, heir);
    }

    /// Notes that a region has no peer here.
    pub(super) fn close(&mut self, region: RegionId) {
        self.open.remove(&region);
    }

    /// How a region has ended.
    pub(super) fn get(&self, region: RegionId) -> Option<End> {
        self.by_region.get(&region).and_then(|record| record.stated.or(record.listed))
    }

    /// The region that has a region's keys on this store, after any number of merges.
    pub(super) fn heir(&self, region: RegionId) -> RegionId {
        let next = |region: &RegionId| Some(self.by_region.get(region)?.listed?.heir);
        // The walk has a limit, because other stores sent a part of the lists, and they could form a cycle.
        std::iter::successors(Some(region), next).take(self.by_region.len() + 1).last().unwrap_or(region)
    }

    /// The lowest version at which a region may get its state on this store. From an older state its log would lead to
    /// a merge whose source may be gone here.
    pub(super) fn floor(&self, region: RegionId) -> u64 {
        self.floors.get(&region).copied().unwrap_or(0)
    }

    /// The regions of a list, and those with a peer here that have ended in `region` up to a version, directly or
    /// through others.
    pub(super) fn complete(&self, region: RegionId, version: u64, listed: &[EndedRegion]) -> Vec<EndedRegion> {
        let mut all = listed.to_vec();
        let mut found: BTreeSet<RegionId> = listed.iter().map(|ended| ended.region).chain([region]).collect();
        loop {
            let before = all.len();
            for (source, heir) in &self.open {
                let stated = self.by_region.get(source).and_then(|record| record.stated);
                let Some(end) = stated.filter(|end| end.ended.version <= version) else { continue };
                if (found.contains(heir) || found.contains(&end.heir)) && !found.contains(source) {
                    found.insert(*source);
                    all.push(end.ended);
                }
            }
            if all.len() == before {
                return all;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use types::{LogIndex, Term};

    use super::*;

    #[test]
    fn an_end_from_a_list_sets_the_floor_of_its_heir() {
        let mut ends = Ends::default();
        let ended = EndedRegion { region: RegionId(1), last: LogIndex(9), last_term: Term(6), version: 7 };
        ends.note(End { ended, heir: RegionId(2), is_direct: false });
        assert_eq!((ends.floor(RegionId(2)), ends.floor(RegionId(1))), (7, 0));
    }
}
