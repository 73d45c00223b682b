//! The checker `waits`: without faults a cycle of waits ends within two seconds, and each wait that is reported has
//! existed (T16, T22).
//!
//! A transaction waits while its pessimistic request waits at a store, or while its prewrite meets a lock again and
//! again. Prewrites of TiKV's clients do not count: they may wait until a lock expires.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use mvcc::{Answer, Request};
use proto::deadlock::WaitForEntry;
use types::{Instant, Timestamp};

use super::history::History;
use crate::check::{Violation, ensure};
use crate::observation::txn::{Level, TxnEvent};

const NAME: &str = "waits";

/// The longest life of a cycle.
const BOUND: Duration = Duration::from_secs(2);

/// A wait that is not renewed for so long has ended. A request waits for a second at most, and its client asks again.
const LAPSE: Duration = Duration::from_millis(1500);

/// A transaction's wait for another one.
#[derive(Debug)]
struct Edge {
    key: Bytes,
    first: Instant,
    last: Instant,
}

#[derive(Debug, Default)]
pub(super) struct Waits {
    /// By waiter and holder.
    edges: BTreeMap<(Timestamp, Timestamp), Edge>,
    /// Every key that a pessimistic request of a transaction has waited for.
    wanted: BTreeSet<(Timestamp, Bytes)>,
    /// The tries of our own client, and their start timestamps.
    own_tries: BTreeSet<u64>,
    own: BTreeSet<Timestamp>,
    /// The transactions of the open prewrites of our own client.
    prewrites: BTreeMap<u64, Timestamp>,
    calm_since: Option<Instant>,
}

impl Waits {
    pub(super) fn observe(&mut self, now: Instant, event: &TxnEvent, history: &History) -> Result<(), Violation> {
        match event {
            TxnEvent::Faults(strike) => self.calm_since = (!strike).then_some(now),
            TxnEvent::Begins { txn, level: Level::Snapshot | Level::Serializable, .. } => {
                _ = self.own_tries.insert(*txn)
            }
            TxnEvent::Started { txn, start_ts } if self.own_tries.contains(txn) => drop(self.own.insert(*start_ts)),
            TxnEvent::Waits { start_ts, keys } => {
                self.wanted.extend(keys.iter().map(|key| (*start_ts, key.clone())));
                // A request waits for one lock at a time.
                if let Some(key) = keys.iter().find(|key| history.holder(key).is_some_and(|other| other != *start_ts)) {
                    return self.renew(now, *start_ts, key, history);
                }
            }
            TxnEvent::Called { call, request } => match &**request {
                Request::Prewrite(prewrite) if self.own.contains(&Timestamp(prewrite.start_version)) => {
                    self.prewrites.insert(*call, Timestamp(prewrite.start_version));
                }
                _ => {}
            },
            TxnEvent::Served { call, result, .. } => match (self.prewrites.remove(call), result.as_deref()) {
                (Some(waiter), Ok(Answer::Prewrite(got))) => {
                    let mut locks = got.errors.iter().filter_map(|error| error.locked.as_ref());
                    return locks.try_for_each(|lock| self.renew(now, waiter, &lock.key, history));
                }
                (_, Ok(Answer::PessimisticLock(got))) => {
                    let mut deadlocks = got.errors.iter().filter_map(|error| error.deadlock.as_ref());
                    return deadlocks.try_for_each(|deadlock| self.check_cycle(&deadlock.wait_chain, history));
                }
                _ => {}
            },
            _ => {}
        }
        Ok(())
    }

    fn check_cycle(&self, cycle: &[WaitForEntry], history: &History) -> Result<(), Violation> {
        cycle.iter().zip(cycle.iter().cycle().skip(1)).try_for_each(|(edge, next)| {
            let waiter = Timestamp(edge.txn);
            let holder = Timestamp(edge.wait_for_txn);
            let key = &edge.key;
            ensure(NAME, next.txn == edge.wait_for_txn, || format!("a reported deadlock is no cycle: {cycle:?}"))?;
            let was_held =
                !history.covers(key) || history.rows.get(key).is_some_and(|row| row.holders.contains(&holder));
            ensure(NAME, was_held && self.wanted.contains(&(waiter, key.clone())), || {
                format!("a deadlock is reported in which {waiter} waits for {holder} at key {key:?}, and it never did")
            })
        })
    }

    /// A transaction waits for the holder of a key, for the first time or again.
    fn renew(&mut self, now: Instant, waiter: Timestamp, key: &Bytes, history: &History) -> Result<(), Violation> {
        self.edges.retain(|(_, other), edge| now.since(edge.last) < LAPSE && history.holder(&edge.key) == Some(*other));
        let Some(other) = history.holder(key).filter(|other| *other != waiter && history.covers(key)) else {
            return Ok(());
        };
        self.edges.entry((waiter, other)).or_insert_with(|| Edge { key: key.clone(), first: now, last: now }).last =
            now;
        let Some(calm_since) = self.calm_since else { return Ok(()) };
        let mut path = vec![(waiter, other)];
        ensure(NAME, !self.closes(&mut path, calm_since, now), || {
            let told = |pair: &(Timestamp, Timestamp)| {
                format!("{} waits for {} at key {:?}", pair.0, pair.1, self.edges[pair].key)
            };
            format!(
                "a cycle has lasted for more than {BOUND:?}: {}",
                path.iter().map(told).collect::<Vec<_>>().join(", ")
            )
        })
    }

    /// Extends a path to a cycle whose edges have all existed for longer than the bound between `from` and `to`.
    fn closes(&self, path: &mut Vec<(Timestamp, Timestamp)>, from: Instant, to: Instant) -> bool {
        let last = path[path.len() - 1];
        let edge = &self.edges[&last];
        let from = from.max(edge.first);
        let to = to.min(edge.last);
        if to.since(from) <= BOUND {
            return false;
        }
        if last.1 == path[0].0 {
            return true;
        }
        for (next, _) in self.edges.range((last.1, Timestamp::ZERO)..=(last.1, Timestamp::MAX)) {
            if !path.contains(next) {
                path.push(*next);
                if self.closes(path, from, to) {
                    return true;
                }
                path.pop();
            }
        }
        false
    }
}
