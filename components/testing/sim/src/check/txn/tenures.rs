//! The checker `tenures`: the latched rows of each committed batch were, just before its entry, as in the snapshot of
//! its evaluation (T1 to T3). Every border is a row (T7).
//!
//! Repeats of a request evaluate equal batches. One of these evaluations must fit, and each one counts for one entry.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use layer::Mutation;
use types::seed::Seed;
use types::{ColumnFamily, KeyRange, RegionDescriptor};

use crate::check::{Violation, ensure};
use crate::observation::digest::pair_hash;
use crate::observation::txn::{Digests, Evaluation, add_to_row};

const NAME: &str = "tenures";

#[derive(Debug, Default)]
pub(super) struct Tenures {
    /// The evaluations without an entry, by the hash of their batch.
    evaluated: BTreeMap<u64, Vec<Arc<Evaluation>>>,
    /// The hash of each stored pair.
    pairs: BTreeMap<(ColumnFamily, Bytes), u64>,
    digests: Digests,
}

impl Tenures {
    pub(super) fn evaluated(&mut self, evaluation: &Arc<Evaluation>) {
        self.evaluated.entry(hash(&evaluation.batch)).or_default().push(Arc::clone(evaluation));
    }

    /// A batch is committed. Returns its evaluation, or `None` for a batch of the store's own keys.
    pub(super) fn written(&mut self, batch: &[Mutation]) -> Result<Option<Arc<Evaluation>>, Violation> {
        let hash = hash(batch);
        let Some(mut evaluations) = self.evaluated.remove(&hash) else {
            let key = batch.iter().find_map(|mutation| plain(first_key(mutation)));
            let what = || {
                format!("a batch with key {:?} is applied that no evaluation has left", key.clone().unwrap_or_default())
            };
            return ensure(NAME, key.is_none(), what).map(|()| None);
        };
        let Some(place) = evaluations.iter().position(|evaluation| self.changed_row(evaluation).is_none()) else {
            let last = &evaluations[evaluations.len() - 1];
            let key = self.changed_row(last).and_then(plain).unwrap_or_default();
            let what = format!("key {key:?} has changed between the snapshot and the entry of {:.400}", shown(last));
            return Err(Violation::new(NAME, what));
        };
        let evaluation = evaluations.swap_remove(place);
        if !evaluations.is_empty() {
            self.evaluated.insert(hash, evaluations);
        }
        batch.iter().for_each(|mutation| self.apply(mutation));
        Ok(Some(evaluation))
    }

    /// A latched row that is not as the evaluation saw it.
    fn changed_row<'a>(&'a self, evaluation: &'a Evaluation) -> Option<&'a [u8]> {
        let within = |range: &'a KeyRange| {
            self.digests.range(range.start.clone()..).take_while(move |(row, _)| range.is_below_end(row))
        };
        let mut rows = evaluation.latched.iter().flat_map(within).chain(&evaluation.digests).map(|(row, _)| row);
        rows.find(|row| self.digests.get(*row) != evaluation.digests.get(*row)).map(|row| &row[..])
    }

    fn apply(&mut self, mutation: &Mutation) {
        match mutation {
            Mutation::Put(family, key, value) => {
                self.remove(*family, key);
                let hash = pair_hash((*family).into(), key, value);
                self.pairs.insert((*family, key.clone()), hash);
                add_to_row(&mut self.digests, key, hash);
            }
            Mutation::Delete(family, key) => self.remove(*family, key),
            Mutation::DeleteRange(family, range) => {
                let places = self.pairs.range((*family, range.start.clone())..).map(|(place, _)| place);
                let inside = places.take_while(|(of, key)| of == family && range.is_below_end(key));
                let doomed: Vec<Bytes> = inside.map(|(_, key)| key.clone()).collect();
                doomed.iter().for_each(|key| self.remove(*family, key));
            }
        }
    }

    fn remove(&mut self, family: ColumnFamily, key: &Bytes) {
        if let Some(hash) = self.pairs.remove(&(family, key.clone())) {
            add_to_row(&mut self.digests, key, hash.wrapping_neg());
        }
    }
}

/// A region starts at a row (T7).
pub(super) fn check_border(region: &RegionDescriptor) -> Result<(), Violation> {
    let start = &region.range.start;
    ensure(NAME, mvcc::key::row(start).is_none_or(|row| row.len() == start.len()), || {
        format!(
            "region {} starts at {start:?}, inside of the row of key {:?}",
            region.id,
            plain(start).unwrap_or_default()
        )
    })
}

/// The plain key of a stored one.
pub(super) fn plain(stored_key: &[u8]) -> Option<Bytes> {
    mvcc::key::decode(mvcc::key::row(stored_key)?)
}

pub(super) fn first_key(mutation: &Mutation) -> &Bytes {
    match mutation {
        Mutation::Put(_, key, _) | Mutation::Delete(_, key) => key,
        Mutation::DeleteRange(_, range) => &range.start,
    }
}

fn shown(evaluation: &Evaluation) -> String {
    let Some(request) = &evaluation.request else { return "a handover".to_owned() };
    format!("a request with timestamp {}: {request:?}", request.newest_timestamp())
}

/// Deleted ranges do not count, because the store cuts them to the region.
fn hash(batch: &[Mutation]) -> u64 {
    batch.iter().fold(0, |hash, mutation| match mutation {
        Mutation::Put(family, key, value) => Seed(hash).hash(&[0, pair_hash((*family).into(), key, value)]),
        Mutation::Delete(family, key) => Seed(hash).hash(&[1, pair_hash((*family).into(), key, b"")]),
        Mutation::DeleteRange(..) => hash,
    })
}
