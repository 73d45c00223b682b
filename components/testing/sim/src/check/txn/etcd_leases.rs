//! The checker `etcd-leases`: what etcd promises of its leases (X9, X16 to X19). It judges by the values of the keys,
//! and never looks at a lease's list.
//!
//! - No put with a lease succeeds after the lease's last record has gone, nor if it is called after the lease's end.
//! - No key outlives its lease.
//! - A revoke deletes only the keys of its lease, and a few thousand of them in one revision.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use mvcc::seals::lease_in;
use proto::etcdserverpb::request_op::Request;
use txn::{LeaseId, LeaseRecords};
use types::{KeyRange, Timestamp};

use super::history::{History, Moment, Write};
use crate::check::{Violation, ensure};
use crate::observation::etcd::EtcdEvent;
use crate::observation::txn::TxnEvent;

const NAME: &str = "etcd-leases";
/// A revoke of more keys may have several revisions.
const KEYS_AT_ONCE: usize = 4096;

/// The moments at which the open calls have begun.
#[derive(Default)]
pub(super) struct EtcdLeases(BTreeMap<u64, Moment>);

impl EtcdLeases {
    pub(super) fn observe(&mut self, event: &TxnEvent, history: &History) -> Result<(), Violation> {
        match event {
            TxnEvent::Etcd(EtcdEvent::Calls(call)) => drop(self.0.insert(*call, history.now)),
            TxnEvent::Etcd(EtcdEvent::Answered(call, exchange)) => {
                let (request, response) = &**exchange;
                let called = self.0.remove(call).unwrap_or_default();
                for operation in if response.succeeded { &request.success } else { &request.failure } {
                    let Some(Request::RequestPut(put)) = &operation.request else { continue };
                    let end = first_delete(history, &records().living(LeaseId(put.lease as u64)));
                    let is_late = end.is_some_and(|end| history.fates[&end.start_ts].since < called);
                    ensure(NAME, !is_late, || format!("{put:?} is called after the end of its lease, and succeeds"))?;
                }
            }
            _ => {}
        }
        Ok(())
    }
}

pub(super) fn finish(history: &History) -> Result<(), Violation> {
    let records = records();
    // Each transaction of a revoke deletes `l/id`.
    let mut revokes = BTreeMap::<Timestamp, BTreeSet<u64>>::new();
    for living in history.keys(&records.all_living()) {
        let lease = u64::from_be_bytes(*living.last_chunk().expect("the record ends with an id"));
        for delete in history.writes(living, Timestamp::MAX).filter(|write| write.value.is_none()) {
            revokes.entry(delete.start_ts).or_default().insert(lease);
        }
    }
    let mut deletes = BTreeMap::<u64, Vec<Timestamp>>::new();
    for key in history.keys(&etcd::stored_range(&KeyRange::all())) {
        let mut lease = None;
        for write in Vec::from_iter(history.writes(key, Timestamp::MAX)).into_iter().rev() {
            let at = write.commit_ts;
            if let Some(revoked) = revokes.get(&write.start_ts) {
                let Some(own) = lease.filter(|lease| revoked.contains(lease)) else {
                    let what = format!("the revoke of {revoked:?} deletes the foreign key {key:?} at {at}");
                    return Err(Violation::new(NAME, what));
                };
                deletes.entry(own).or_default().push(at);
            }
            lease = write.value.and_then(|value| lease_in(value));
            lease.into_iter().try_for_each(|lease| check_put(history, key, at, lease))?;
        }
    }
    deletes.iter().try_for_each(|(lease, moments)| {
        let revisions = BTreeSet::from_iter(moments).len();
        ensure(NAME, revisions == 1 || moments.len() > KEYS_AT_ONCE, || {
            format!("the revoke of lease {lease} deletes {} keys in {revisions} revisions", moments.len())
        })
    })
}

fn check_put(history: &History, key: &Bytes, at: Timestamp, lease: u64) -> Result<(), Violation> {
    let Some(gone) = first_delete(history, &records().countdown(LeaseId(lease))) else { return Ok(()) };
    let gone = gone.commit_ts;
    ensure(NAME, at < gone, || format!("{key:?} joins lease {lease} at {at}, after the end at {gone}"))?;
    let is_replaced = history.visible(key, gone).is_some_and(|last| last.commit_ts > at);
    ensure(NAME, is_replaced, || format!("{key:?} outlives its lease {lease}, which ends at {gone}"))
}

fn records() -> LeaseRecords {
    LeaseRecords::new(etcd::LEASES)
}

/// No client grants an id twice.
fn first_delete<'a>(history: &'a History, record: &[u8]) -> Option<Write<'a>> {
    history.writes(record, Timestamp::MAX).filter(|write| write.value.is_none()).last()
}
