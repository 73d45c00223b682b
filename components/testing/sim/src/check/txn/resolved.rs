//! The checker `resolved`: when a range is resolved at R, no put and no delete appears there at or below R (W1 to W6).
//!
//! The marks of watches count, and so does each answer to a `Poll`: a reader takes the least R of several answers,
//! which would hide most wrong ones. Such an answer must also have all versions of its keys up to its R.

use std::collections::BTreeMap;

use bytes::Bytes;
use layer::Mutation;
use mvcc::record::Record;
use mvcc::{Answer, Request};
use proto::kvrpcpb;
use proto::txn::{PollRequest, PollResponse};
use types::{ColumnFamily, KeyRange, KeySet, Timestamp};

use super::history::{History, told};
use super::marks::Marks;
use super::tenures::plain;
use crate::check::{Violation, ensure};
use crate::observation::txn::TxnEvent;
use crate::observation::watch::WatchEvent;

const NAME: &str = "resolved";

#[derive(Debug, Default)]
pub(super) struct Resolved {
    marks: Marks,
    /// The range of each watch.
    watches: BTreeMap<u64, KeyRange>,
    /// The polls without an answer.
    polls: BTreeMap<u64, PollRequest>,
    /// The cover that a reader has with a token, by the token and the borders of its range (W6).
    covers: BTreeMap<[Bytes; 3], KeySet>,
}

impl Resolved {
    pub(super) fn observe(&mut self, event: &TxnEvent, history: &History) -> Result<(), Violation> {
        match event {
            TxnEvent::Watch(WatchEvent::Opened { watch, range, .. }) => {
                self.watches.insert(*watch, range.clone());
            }
            TxnEvent::Watch(WatchEvent::Gave { watch, mark: Some(mark), .. }) => {
                self.marks.raise(&self.watches[watch], *mark);
            }
            TxnEvent::Called { call, request } => {
                if let Request::Poll(poll) = &**request {
                    self.polls.insert(*call, poll.clone());
                }
            }
            TxnEvent::Served { call, result, .. } => {
                let poll = self.polls.remove(call);
                if let (Some(poll), Ok(Answer::Poll(answer))) = (poll, result.as_deref()) {
                    return self.polled(&poll, answer, history);
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn polled(&mut self, poll: &PollRequest, answer: &PollResponse, history: &History) -> Result<(), Violation> {
        if answer.oldest_ts != 0 {
            return Ok(());
        }
        let name = |token: &Bytes| [token, &poll.start_key, &poll.end_key].map(Bytes::clone);
        let mut keys = self.covers.get(&name(&poll.token)).cloned().unwrap_or_default();
        ranges(&answer.cover_changed).for_each(|range| keys.remove(&range));
        ranges(&answer.cover_within).for_each(|range| keys.insert(&range));
        self.covers.insert(name(&answer.token), keys.clone());
        ranges(&answer.unsure).chain(ranges(&answer.behind)).for_each(|range| keys.remove(&range));
        for range in keys.ranges() {
            self.marks.raise(&range, Timestamp(answer.resolved_ts));
            history
                .keys(&range)
                .filter(|key| history.covers(key))
                .try_for_each(|key| check_key(key, poll, answer, history))?;
        }
        Ok(())
    }

    /// A batch is committed.
    pub(super) fn written(&self, batch: &[Mutation], history: &History) -> Result<(), Violation> {
        let mut versions = batch.iter().filter_map(version_of).filter(|(key, ..)| history.covers(key));
        versions.try_for_each(|(key, start_ts, commit_ts)| {
            let resolved = self.marks.at(&key);
            ensure(NAME, commit_ts > resolved, || {
                format!(
                    "key {key:?} was resolved at {resolved}, and transaction {start_ts} commits there at {commit_ts}"
                )
            })
        })
    }
}

fn ranges(ranges: &[kvrpcpb::KeyRange]) -> impl Iterator<Item = KeyRange> {
    ranges.iter().map(|range| KeyRange::new(range.start_key.clone(), range.end_key.clone()))
}

/// An answer that holds for a key has its versions from the cursor up to R, or up to where the answer is full.
fn check_key(key: &Bytes, poll: &PollRequest, answer: &PollResponse, history: &History) -> Result<(), Violation> {
    let wants_edge = poll.after_key.as_ref().is_some_and(|after| key > after);
    let until = answer.full.as_ref().map_or(answer.resolved_ts, |last| last.commit_ts - u64::from(*key > last.key));
    let is_given = |at: Timestamp| answer.changes.iter().any(|change| change.commit_ts == at.0 && change.key == key);
    let writes = history.writes(key, Timestamp(until));
    let mut wanted = writes.take_while(|write| write.commit_ts.0 + u64::from(wants_edge) > poll.after_ts);
    let missing = wanted.find(|write| !is_given(write.commit_ts));
    ensure(NAME, missing.is_none(), || {
        format!("a store resolves key {key:?} at {until}, and leaves out {}", told(missing))
    })
}

/// The plain key, the start timestamp and the commit timestamp of a new put or delete.
fn version_of(mutation: &Mutation) -> Option<(Bytes, Timestamp, Timestamp)> {
    let Mutation::Put(ColumnFamily::Write, stored, value) = mutation else { return None };
    let (_, commit_ts, false) = mvcc::key::version(stored)? else { return None };
    let record = Record::decode(value).ok().filter(|record| record.kind.is_data())?;
    Some((plain(stored)?, record.start_ts, commit_ts))
}
