//! The checker `versions`, for the pessimistic locks that are only in a leader's memory. Such a lock may end with its
//! tenure at any time, and `isolation` judges the consequences. Within its tenure it counts like a lock in the log:
//!
//! - No lock replaces the lock of another transaction.
//! - A scan of locks lists each old lock that was there during the whole call, and a resolve leaves none.
//! - A complete handover leaves none (T27).

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use mvcc::{Answer, Request};
use types::range::successor;
use types::{KeyRange, RegionId, Timestamp};

use super::history::{History, Moment};
use super::versions::NAME;
use crate::check::Violation;
use crate::observation::txn::{KeptLocks, TenureId, TxnEvent};

#[derive(Debug, Default)]
pub(super) struct Kept {
    /// The tenures with such locks: the transaction of each key, and since when it has the lock.
    tenures: BTreeMap<TenureId, BTreeMap<Bytes, (Timestamp, Moment)>>,
    /// A call that an earlier tenure serves was made before the newest one had a lock (T5).
    newest: BTreeMap<RegionId, TenureId>,
    calls: BTreeMap<u64, (Arc<Request>, Moment)>,
}

impl Kept {
    pub(super) fn observe(&mut self, event: &TxnEvent, history: &mut History) -> Result<(), Violation> {
        let wrong = match event {
            TxnEvent::Keeps { tenure, locks } => self.keep(*tenure, locks, history),
            TxnEvent::HandedOver { tenure } => {
                let left = self.tenures.get(tenure).and_then(BTreeMap::first_key_value);
                left.map(|(key, (start_ts, _))| {
                    format!("key {key:?}: a handover leaves the lock of {start_ts} in memory")
                })
            }
            TxnEvent::Called { call, request }
                if matches!(**request, Request::ScanLock(_) | Request::ResolveLock(_)) =>
            {
                self.calls.insert(*call, (Arc::clone(request), history.now));
                None
            }
            TxnEvent::Served { call, region, result, .. } => match (self.calls.remove(call), result) {
                (Some((request, called)), Ok(answer)) => self.missed(*region, &request, answer, called, history),
                _ => None,
            },
            _ => None,
        };
        wrong.map_or(Ok(()), |what| Err(Violation::new(NAME, what)))
    }

    /// Notes the locks of a tenure. Returns what is wrong with them.
    fn keep(&mut self, tenure: TenureId, locks: &KeptLocks, history: &mut History) -> Option<String> {
        let newest = self.newest.entry(tenure.region).or_insert(tenure);
        *newest = tenure.max(*newest);
        let before = self.tenures.remove(&tenure).unwrap_or_default();
        for key in before.keys() {
            history.rows.entry(key.clone()).or_default().kept.remove(&tenure);
        }
        for (key, &start_ts) in locks {
            let (holder, since) = before.get(key).copied().unwrap_or((start_ts, history.now));
            if holder != start_ts {
                return Some(format!("key {key:?}: the lock of transaction {start_ts} replaces the lock of {holder}"));
            }
            let row = history.rows.entry(key.clone()).or_default();
            row.kept.insert(tenure, start_ts);
            row.holders.insert(start_ts);
            self.tenures.entry(tenure).or_default().insert(key.clone(), (start_ts, since));
        }
        None
    }

    /// The complaint about a lock that a call should have met.
    fn missed(
        &self,
        region: RegionId,
        request: &Request,
        answer: &Answer,
        called: Moment,
        history: &History,
    ) -> Option<String> {
        let locks = self.tenures.get(self.newest.get(&region)?)?;
        let old = locks.iter().filter(|(key, (_, since))| *since < called && history.covers(key));
        let mut old = old.map(|(key, (start_ts, _))| (key, start_ts.get()));
        match (request, answer) {
            (Request::ScanLock(scan), Answer::ScanLock(got)) if got.error.is_none() => {
                let last = got.locks.last().filter(|_| got.locks.len() == scan.limit as usize);
                let end = last.map_or_else(|| scan.end_key.clone(), |last| successor(&last.key));
                let range = KeyRange::new(scan.start_key.clone(), end);
                let is_unlisted = |key: &Bytes| range.contains(key) && got.locks.iter().all(|lock| lock.key != key);
                let (key, start_ts) = old.find(|(key, start_ts)| *start_ts <= scan.max_version && is_unlisted(key))?;
                Some(format!("key {key:?}: a scan of locks at {} misses the lock of {start_ts}", scan.max_version))
            }
            (Request::ResolveLock(resolve), Answer::ResolveLock(got)) if got.error.is_none() => {
                let is_named = |key: &Bytes| resolve.keys.is_empty() || resolve.keys.contains(key);
                let (key, start_ts) =
                    old.find(|(key, start_ts)| *start_ts == resolve.start_version && is_named(key))?;
                Some(format!("key {key:?}: transaction {start_ts} is resolved, and keeps its lock"))
            }
            _ => None,
        }
    }
}
