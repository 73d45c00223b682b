//! A region's last changes of range, as its log has them.

use std::fmt;

use crate::{EndedRegion, LogIndex, RegionId, Term};

/// Most changes that are remembered.
pub const MAX_RANGE_CHANGES: usize = 8;

/// Most regions that are remembered as ended in another one.
pub const MAX_ENDED_REGIONS: usize = 64;

/// What changed a region's range last: index and term of each such entry, the newest last, and the regions that have
/// ended in this one.
///
/// All of the entries are committed. A log with an entry of the same index and term is the same log up to there, so its
/// peer knows by this list which entries it must apply before it takes a snapshot or goes (D9, D10).
///
/// A peer that takes a snapshot passes over merges in the region's log. By the second list the peer's store learns
/// which of its other peers have ended with them.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct RangeChanges {
    entries: Vec<(LogIndex, Term)>,
    /// Ordered by version.
    ended: Vec<EndedRegion>,
}

impl RangeChanges {
    /// Lists that came from outside; `None` when no log could have led to them: they are too long or out of order, or
    /// something in them has no index, no term or no region.
    pub fn checked(entries: Vec<(LogIndex, Term)>, ended: Vec<EndedRegion>) -> Option<Self> {
        let is_real = |(index, term): &(LogIndex, Term)| index.0 > 0 && term.0 > 0;
        let are_ordered = entries.windows(2).all(|pair| follows(pair[0], pair[1]));
        let are_entries = entries.len() <= MAX_RANGE_CHANGES && entries.iter().all(is_real) && are_ordered;
        let are_ended = ended.len() <= MAX_ENDED_REGIONS
            && ended.iter().all(|ended| ended.region.0 > 0 && is_real(&(ended.last, ended.last_term)))
            && ended.is_sorted_by_key(|ended| ended.version);
        (are_entries && are_ended).then_some(Self { entries, ended })
    }

    /// Adds a change that was applied. The oldest gives way when there are `most` already.
    ///
    /// # Panics
    /// When it does not follow the newest: entries are applied in order.
    pub fn push(&mut self, index: LogIndex, term: Term, most: usize) {
        let newest = self.newest();
        assert!(
            newest.is_none_or(|newest| follows(newest, (index, term))),
            "a change of range at {index} of term {term} came behind {newest:?}"
        );
        if self.entries.len() >= most {
            self.entries.remove(0);
        }
        self.entries.push((index, term));
    }

    /// Adds a region that ended in this one, and the regions that had ended in the former. The `most` newest versions
    /// stay.
    pub fn push_ended(&mut self, ended: EndedRegion, before: &Self, most: usize) {
        self.ended.extend(before.ended.iter().copied().chain([ended]));
        self.ended.sort_by_key(|ended| ended.version);
        let surplus = self.ended.len().saturating_sub(most);
        self.ended.drain(..surplus);
    }

    /// The entries that changed the range, the newest last.
    pub fn iter(&self) -> impl DoubleEndedIterator<Item = (LogIndex, Term)> {
        self.entries.iter().copied()
    }

    /// The regions that have ended in this one, directly or through others.
    pub fn ended(&self) -> &[EndedRegion] {
        &self.ended
    }

    /// Whether the list has a region that has ended.
    pub fn names(&self, region: RegionId) -> bool {
        self.ended.iter().any(|ended| ended.region == region)
    }

    /// The gap of a peer that knows nothing but this list, which has space for `most` regions.
    pub fn gap(&self, most: usize) -> Gap {
        let version = self.ended.first().filter(|_| self.ended.len() >= most).map_or(0, |oldest| oldest.version);
        Gap { own: version, all: version }
    }

    /// The newest change.
    pub fn newest(&self) -> Option<(LogIndex, Term)> {
        self.entries.last().copied()
    }

    /// How many entries there are.
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// Whether none is known: the region's range never changed, or by builds that did not note it.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }
}

/// The versions up to which a store may have missed merges (D13).
///
/// A peer that applies a merge from its log ends the source's peer on its store. So does a snapshot that lists the
/// source. Only a snapshot with a full list leaves a gap: a region may have ended before the list begins, and still
/// have its peer on this store. The gap is a fact about one store, and replicas differ in it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Gap {
    /// For the merges in the region's own log; zero if the store has missed none.
    pub own: u64,
    /// For all merges, also in the logs of the regions that have ended in this one.
    pub all: u64,
}

impl Gap {
    /// The gap after the peer has applied a merge from its log.
    #[must_use]
    pub fn absorb(self, source: Self) -> Self {
        Self { own: self.own, all: self.all.max(source.all) }
    }
}

impl fmt::Debug for RangeChanges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.entries.fmt(f)?;
        if self.ended.is_empty() { Ok(()) } else { write!(f, " with the ended regions {:?}", self.ended) }
    }
}

fn follows(before: (LogIndex, Term), change: (LogIndex, Term)) -> bool {
    before.0 < change.0 && before.1 <= change.1
}

#[cfg(test)]
mod tests {
    use super::*;

    fn changes(of: &[(u64, u64)]) -> Vec<(LogIndex, Term)> {
        of.iter().map(|(index, term)| (LogIndex(*index), Term(*term))).collect()
    }

    fn ended(region: u64, version: u64) -> EndedRegion {
        EndedRegion { region: RegionId(region), last: LogIndex(9), last_term: Term(6), version }
    }

    #[test]
    fn the_last_ones_are_kept() {
        let mut list = RangeChanges::default();
        (10..20).for_each(|index| list.push(LogIndex(index), Term(6), MAX_RANGE_CHANGES));
        assert_eq!(list.iter().map(|(index, _)| index.0).collect::<Vec<_>>(), (12..20).collect::<Vec<_>>());
        assert_eq!(list.newest(), Some((LogIndex(19), Term(6))));
        assert_eq!(RangeChanges::checked(list.iter().collect(), Vec::new()), Some(list));
    }

    #[test]
    fn only_what_a_log_could_have_led_to_is_a_list() {
        let entries = |list: &[(u64, u64)]| RangeChanges::checked(changes(list), Vec::new());
        assert_eq!(entries(&[]), Some(RangeChanges::default()));
        assert!(entries(&[(6, 6), (9, 6), (11, 8)]).is_some());
        let impossible: &[&[(u64, u64)]] =
            &[&[(0, 6)], &[(6, 0)], &[(9, 6), (6, 6)], &[(6, 6), (6, 6)], &[(6, 8), (9, 7)], &[(6, 6); 9]];
        for list in impossible {
            assert_eq!(entries(list), None, "{list:?}");
        }
        let too_many = (6..=14).map(|index| (index, 6)).collect::<Vec<_>>();
        assert_eq!(entries(&too_many), None);

        let regions = |list: &[EndedRegion]| RangeChanges::checked(Vec::new(), list.to_vec());
        assert!(regions(&[ended(7, 3), ended(8, 3), ended(9, 5)]).is_some());
        for list in [vec![ended(0, 3)], vec![ended(7, 5), ended(8, 3)], vec![ended(7, 3); 65]] {
            assert_eq!(regions(&list), None, "{list:?}");
        }
        assert_eq!(regions(&[EndedRegion { last_term: Term(0), ..ended(7, 3) }]), None);
    }

    #[test]
    #[should_panic(expected = "came behind")]
    fn a_change_that_goes_back_is_refused() {
        let mut list = RangeChanges::default();
        [9, 9].iter().for_each(|index| list.push(LogIndex(*index), Term(6), MAX_RANGE_CHANGES));
    }

    #[test]
    fn regions_that_end_through_others_are_known_too() {
        let mut second = RangeChanges::default();
        let mut third = RangeChanges::default();
        second.push_ended(ended(1, 5), &RangeChanges::default(), MAX_ENDED_REGIONS);
        third.push_ended(ended(9, 3), &RangeChanges::default(), MAX_ENDED_REGIONS);
        third.push_ended(ended(2, 7), &second, MAX_ENDED_REGIONS);
        assert_eq!(third.ended(), [ended(9, 3), ended(1, 5), ended(2, 7)]);
        assert!(third.names(RegionId(1)) && !third.names(RegionId(3)));
        assert_eq!(third.gap(MAX_ENDED_REGIONS), Gap::default());
        for region in 100..164 {
            third.push_ended(ended(region, region), &RangeChanges::default(), MAX_ENDED_REGIONS);
        }
        assert!(!third.names(RegionId(1)) && third.names(RegionId(163)));
        assert_eq!(third.gap(MAX_ENDED_REGIONS), Gap { own: 100, all: 100 }, "the list goes back to version 100");
    }
}
