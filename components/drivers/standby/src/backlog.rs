//! The *backlog* of a standby whose disks are full: the primary's changes since the checkpoint, folded into one set
//! with the last value of each key (M18). The *checkpoint* is the primary's timestamp up to which the standby has all
//! changes.
//!
//! For example, the standby has the key `a`. The primary puts `b`, which the standby refuses, and later deletes both
//! keys. The backlog is then only the delete of `a`, which a full disk takes.
//!
//! The backlog knows how large each of its keys is at the standby. These sizes stay right, because only the replicator
//! writes there, and it writes nothing but the whole backlog.

use std::collections::BTreeMap;

use bytes::Bytes;
use txn::Client;
use types::range::copied;
use types::{Timestamp, planted};

use crate::error::Result;
use crate::form::Form;
use crate::sets::{CHANGE_BYTES, Set};
use crate::stored;

/// The changes that the standby lacks.
pub(crate) struct Backlog {
    form: Form,
    changes: BTreeMap<Bytes, Change>,
    /// The sum over all changes.
    weight: Weight,
    /// No change is newer than this timestamp of the primary.
    at: Timestamp,
    /// Whether `at` is a resolved ts, so that no change up to `at` is missing.
    is_whole: bool,
}

struct Change {
    /// The new value, or `None` for a delete.
    value: Option<Bytes>,
    /// The length of the value that the standby has.
    stored: Option<usize>,
}

/// What changes cost, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Weight {
    /// The replicator's memory.
    memory: usize,
    /// The pairs that are put.
    put: usize,
    /// By how much deletes and shorter values shrink the standby's pairs.
    freed: usize,
}

impl Backlog {
    pub(crate) fn new(form: Form) -> Self {
        Self { form, changes: BTreeMap::new(), weight: Weight::default(), at: Timestamp::ZERO, is_whole: false }
    }

    /// Adds the next set. Reads from the `standby` what it has under the keys that are new in the backlog.
    pub(crate) async fn add(&mut self, set: Set, standby: &Client) -> Result<()> {
        let keys = set.writes.iter().map(|(key, _)| key);
        let new_keys = Vec::from_iter(keys.filter(|key| !self.changes.contains_key(*key)).cloned());
        let lengths = stored::lengths(standby, &new_keys).await?;
        self.fold(set, &lengths);
        Ok(())
    }

    fn fold(&mut self, Set { writes, at, is_whole }: Set, lengths: &BTreeMap<Bytes, usize>) {
        // A set without a resolved ts may have records of leases from a later time than the next resolved ts.
        self.is_whole = is_whole && at >= self.at;
        self.at = self.at.max(at);
        for (key, value) in writes {
            let stored = match self.changes.remove(&key) {
                Some(earlier) => {
                    self.weight.subtract(self.weigh(&key, &earlier));
                    earlier.stored
                }
                None => lengths.get(&key).copied(),
            };
            // A key that the standby has never had needs no delete.
            if value.is_some() || stored.is_some() {
                // Copy the bytes, because they may share a large buffer with changes that are replaced later.
                let change = Change { value: value.as_deref().map(copied), stored };
                self.weight.add(self.weigh(&key, &change));
                self.changes.insert(copied(&key), change);
            }
        }
    }

    fn weigh(&self, key: &[u8], Change { value, stored }: &Change) -> Weight {
        let length = value.as_ref().map(Bytes::len);
        let memory = key.len() + length.unwrap_or(0) + CHANGE_BYTES;
        // A full primary takes the keep-alives of leases, so a full standby must take them too.
        if length == *stored && self.form.is_ttl_record(key) {
            return Weight { memory, ..Weight::default() };
        }
        let [put, old] = [length, *stored].map(|length| length.map_or(0, |length| key.len() + length));
        Weight { memory, put, freed: old.saturating_sub(put) }
    }

    /// Returns whether the backlog may be written with the promise that it adds no data, so that a full disk takes it.
    ///
    /// It must free at least as much as it puts. It would not be enough that the live data stay the same: a value that
    /// is replaced keeps its space until GC removes it. A stream of such writes would use up the space that the standby
    /// needs for deletes and for a failover.
    pub(crate) fn adds_no_data(&self) -> bool {
        // `planted!` switches on a deliberate bug for mutation tests, and is false in production.
        self.weight.put <= self.weight.freed || planted!("every-set-is-marked")
    }

    pub(crate) fn frees_space(&self) -> bool {
        self.weight.freed > 0
    }

    pub(crate) fn memory(&self) -> usize {
        self.weight.memory
    }

    /// Returns the resolved ts at which the backlog ends, or `None` if it may have only a part of a transaction.
    pub(crate) fn whole_at(&self) -> Option<Timestamp> {
        self.is_whole.then_some(self.at)
    }

    pub(crate) fn to_set(&self) -> Set {
        let writes = self.changes.iter().map(|(key, change)| (key.clone(), change.value.clone())).collect();
        Set { writes, at: self.at, is_whole: self.is_whole }
    }

    /// Forgets all changes, after the standby has taken them.
    pub(crate) fn clear(&mut self) {
        self.changes.clear();
        self.weight = Weight::default();
    }
}

impl Weight {
    fn add(&mut self, other: Self) {
        self.memory += other.memory;
        self.put += other.put;
        self.freed += other.freed;
    }

    fn subtract(&mut self, other: Self) {
        self.memory -= other.memory;
        self.put -= other.put;
        self.freed -= other.freed;
    }
}

#[cfg(test)]
mod tests {
    use txn::{LeaseId, LeaseRecords};

    use super::*;

    /// A backlog for a standby that has the keys `a` and `b`, and a lease, with values of 100 bytes.
    struct Bench {
        backlog: Backlog,
        lengths: BTreeMap<Bytes, usize>,
    }

    fn ttl_record(id: u64) -> Bytes {
        LeaseRecords::new(etcd::LEASES).countdown(LeaseId(id))
    }

    impl Bench {
        fn new() -> Self {
            let lengths = ["a".into(), "b".into(), ttl_record(1)].map(|key| (key, 100)).into();
            Self { backlog: Backlog::new(Form::with_lease_prefix(etcd::LEASES)), lengths }
        }

        /// Folds one change, and returns whether a full disk would take the backlog.
        fn change(&mut self, key: impl Into<Bytes>, length: Option<usize>) -> bool {
            let writes = vec![(key.into(), length.map(|length| vec![0; length].into()))];
            self.backlog.fold(Set { writes, at: self.backlog.at.next(), is_whole: true }, &self.lengths);
            self.backlog.adds_no_data()
        }
    }

    #[test]
    fn a_key_that_comes_and_goes_leaves_nothing() {
        let mut bench = Bench::new();
        assert!(!bench.change("new", Some(1000)));
        assert!(!bench.change("new", Some(0)));
        assert!(!bench.change("never", None), "the delete of an absent key frees nothing");
        assert!(bench.change("new", None));
        assert_eq!((bench.backlog.weight, bench.backlog.to_set().writes), (Weight::default(), Vec::new()));
    }

    #[test]
    fn a_backlog_must_free_as_much_as_it_puts() {
        let mut bench = Bench::new();
        assert!(!bench.change("a", Some(100)), "the old value stays until GC removes it");
        assert!(bench.change("a", Some(40)));
        assert!(!bench.change("c", Some(100)));
        assert!(bench.change("b", None));
        assert!(!bench.change("b", Some(100)), "a key that returns frees nothing");
    }

    #[test]
    fn a_keep_alive_weighs_nothing_but_a_grant_does() {
        let mut bench = Bench::new();
        assert!(bench.change(ttl_record(1), Some(100)) && !bench.backlog.frees_space());
        assert!(!bench.change(ttl_record(2), Some(100)));
    }

    #[test]
    fn a_backlog_is_whole_only_above_its_parts() {
        let mut backlog = Bench::new().backlog;
        for (at, is_whole, whole_at) in [(9, false, None), (5, true, None), (9, true, Some(Timestamp(9)))] {
            backlog.fold(Set { writes: Vec::new(), at: Timestamp(at), is_whole }, &BTreeMap::new());
            assert_eq!(backlog.whole_at(), whole_at);
        }
    }
}
