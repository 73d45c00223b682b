//! Each checker passes a history that keeps its rules, and fails for one that breaks a rule.

mod answers;
mod isolation;
mod kept;
mod key_leases;
mod others;
mod versions;
mod watches;

use std::sync::Arc;

use bytes::Bytes;
use layer::Mutation;
use mvcc::record::{Kind, Lock, Record};
use mvcc::{Answer, Request, key};
use proto::kvrpcpb::{CommitRequest, PrewriteRequest};
use types::{ColumnFamily, Instant, KeyRange, RegionId, SafePoints, Timestamp};

use super::tenures::first_key;
use super::{Evaluation, Transactions, TxnEvent};
use crate::check::Violation;
use crate::check::testing::Verdict;
use crate::observation::digest::pair_hash;
use crate::observation::txn::{Digests, add_to_row, range_of_row};

type Checked = Result<(), Violation>;

/// Plays stores and clients by hand.
#[derive(Default)]
struct Script {
    checkers: Transactions,
    stored: std::collections::BTreeMap<(ColumnFamily, Bytes), Bytes>,
    now: Instant,
    numbers: u64,
}

fn row(key: &str) -> Bytes {
    key::encode(key.as_bytes())
}

/// The value is the start timestamp.
fn text(start_ts: u64) -> Bytes {
    start_ts.to_string().into()
}

fn lock_of(kind: Kind, start_ts: u64) -> Lock {
    let value = (kind == Kind::Put).then(|| text(start_ts));
    Lock {
        kind,
        primary: "a".into(),
        start_ts: Timestamp(start_ts),
        ttl_ms: 3000,
        for_update_ts: Timestamp::ZERO,
        min_commit_ts: Timestamp::ZERO,
        txn_size: 1,
        is_async: false,
        secondaries: Vec::new(),
        value,
    }
}

fn lock(key: &str, lock: &Lock) -> Mutation {
    Mutation::Put(ColumnFamily::Lock, row(key), lock.encode())
}

fn unlock(key: &str) -> Mutation {
    Mutation::Delete(ColumnFamily::Lock, row(key))
}

fn record(key: &str, kind: Kind, start_ts: u64, commit_ts: u64) -> Mutation {
    let value = (kind == Kind::Put).then(|| text(start_ts));
    let record = Record { kind, start_ts: Timestamp(start_ts), value };
    Mutation::Put(ColumnFamily::Write, key::commit(&row(key), Timestamp(commit_ts)), record.encode())
}

fn rollback(key: &str, start_ts: u64) -> Mutation {
    Mutation::Put(ColumnFamily::Write, key::rollback(&row(key), Timestamp(start_ts)), Bytes::new())
}

impl Script {
    fn tell(&mut self, event: TxnEvent) -> Checked {
        self.checkers.happened(self.now, &event)
    }

    fn number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    /// Evaluates a batch on the rows as they are now.
    fn evaluate(&mut self, request: impl Into<Request>, batch: &[Mutation]) {
        let row_of = |mutation| Bytes::copy_from_slice(key::row(first_key(mutation)).unwrap());
        let latched: Vec<KeyRange> = batch.iter().map(|mutation| range_of_row(&row_of(mutation))).collect();
        let mut digests = Digests::new();
        for ((family, key), value) in &self.stored {
            if latched.iter().any(|range| range.contains(key)) {
                add_to_row(&mut digests, key, pair_hash((*family).into(), key, value));
            }
        }
        let evaluation = Evaluation { request: Some(request.into()), batch: batch.to_vec(), latched, digests };
        self.tell(TxnEvent::Evaluated(Arc::new(evaluation))).fine();
    }

    fn apply(&mut self, batch: &[Mutation]) -> Checked {
        for mutation in batch.iter().cloned() {
            match mutation {
                Mutation::Put(family, key, value) => self.stored.insert((family, key), value),
                Mutation::Delete(family, key) => self.stored.remove(&(family, key)),
                Mutation::DeleteRange(..) => unreachable!("no test deletes a range"),
            };
        }
        self.checkers.written(batch)
    }

    /// A batch of a prewrite.
    fn prewrite(&mut self, batch: &[Mutation]) -> Checked {
        self.evaluate(PrewriteRequest::default(), batch);
        self.apply(batch)
    }

    /// A batch of another request.
    fn write(&mut self, batch: &[Mutation]) -> Checked {
        self.evaluate(CommitRequest::default(), batch);
        self.apply(batch)
    }

    fn lock(&mut self, key: &str, start_ts: u64) -> Checked {
        self.prewrite(&[lock(key, &lock_of(Kind::Put, start_ts))])
    }

    fn commit(&mut self, key: &str, start_ts: u64, commit_ts: u64) -> Checked {
        self.write(&[record(key, Kind::Put, start_ts, commit_ts), unlock(key)])
    }

    fn roll_back(&mut self, key: &str, start_ts: u64) -> Checked {
        self.write(&[rollback(key, start_ts), unlock(key)])
    }

    /// A commit in one phase.
    fn put(&mut self, key: &str, start_ts: u64, commit_ts: u64) -> Checked {
        self.prewrite(&[record(key, Kind::Put, start_ts, commit_ts)])
    }

    fn gc(&mut self, key: &str, commit_ts: u64) -> Checked {
        self.write(&[Mutation::Delete(ColumnFamily::Write, key::commit(&row(key), Timestamp(commit_ts)))])
    }

    fn safe_point(&mut self, at: u64) -> Checked {
        let call = self.number();
        let points = SafePoints { gc: Timestamp(at), txn: Timestamp(at), ..SafePoints::default() };
        self.tell(TxnEvent::SafePointsAsked { call }).fine();
        self.tell(TxnEvent::SafePointsTold { call, points })
    }

    fn call(&mut self, request: impl Into<Request>) -> u64 {
        let call = self.number();
        self.tell(TxnEvent::Called { call, request: Arc::new(request.into()) }).fine();
        call
    }

    fn answer(&mut self, call: u64, answer: Answer) -> Checked {
        self.tell(TxnEvent::Served { call, range: KeyRange::all(), region: RegionId(1), result: Ok(Arc::new(answer)) })
    }

    fn serve(&mut self, request: impl Into<Request>, answer: Answer) -> Checked {
        let call = self.call(request);
        self.answer(call, answer)
    }
}

/// A script in which transaction 10 has committed key `a` at 15.
fn one_version() -> Script {
    let mut script = Script::default();
    script.lock("a", 10).fine();
    script.commit("a", 10, 15).fine();
    script
}
