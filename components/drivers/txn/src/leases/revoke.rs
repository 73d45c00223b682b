//! Revokes a lease: ends it, and deletes its keys (X9, X10, X18). A lease with many keys takes several transactions,
//! the *steps*. The first step ends the lease.
//!
//! A lease has the records `l/id`, which says that it lives, and `r/id`, its TTL record (`countdown` in the code). Its
//! *list* `k/id/` has an *entry* for each key, and `o/key` names the lease of a key. An entry is *stale* if its key no
//! longer has the lease, for example after a later put. A *ticket* is an entry that the etcd port writes ahead of the
//! key itself. The *reaper* is the task that revokes expired leases.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use layer::BoxFuture;
use parking_lot::Mutex;
use types::{KeyRange, Timestamp, planted, successor};

use super::procedure::{Footprint, REVOKE, decode, encode};
use super::registry::{Leases, options};
use super::tickets::sealed_claims;
use crate::claims::{Attachment, claims};
use crate::error::Error;
use crate::lease_records::{Countdown, Entry, LeaseId};
use crate::snapshot::Snapshot;
use crate::transaction::{Transaction, TxnOptions};

/// The most keys that one transaction of a revoke deletes.
pub(super) const MAX_KEYS_AT_ONCE: usize = if cfg!(test) { 16 } else { 4096 };
/// The first step reads past so many times more stale entries than it deletes, to find the keys behind them. So the
/// keys go at the moment at which their lease ends.
const READ_AHEAD_FACTOR: usize = 16;
/// After this number of conflicts, a revoke first ends the lease in a transaction that reads and deletes none of its
/// keys. Otherwise a stream of leased puts could keep the lease alive for ever.
const MAX_CONFLICTS: usize = 4;
/// When a full disk refuses a step, the later steps have so many times fewer keys.
const SHRINK_FACTOR: usize = 8;

/// Decides whether a revoke may go on. The argument is the TTL record that the revoke's transaction has read.
pub(super) type Condition<'a> = &'a (dyn Fn(Option<&Countdown>) -> bool + Send + Sync);

/// One committed transaction of a revoke.
struct Step {
    commit_ts: Timestamp,
    /// False if an earlier transaction had ended the lease already, and had left keys to delete.
    was_living: bool,
    /// Whether no key remains.
    is_done: bool,
}

impl Leases {
    /// Ends a lease, and deletes its keys. Returns the timestamp of the last delete; `None` if there was no such lease,
    /// or if it had ended before. A grant of this id whose outcome was unknown cannot take effect afterwards.
    ///
    /// # Errors
    /// The errors of a transaction. The call may simply be repeated.
    pub async fn revoke(&self, id: LeaseId) -> Result<Option<Timestamp>, Error> {
        let records = &self.records;
        let keys = vec![records.living(id), records.countdown(id)];
        let footprint = Footprint { keys, ranges: vec![KeyRange::prefix(records.listed(id, &[]))] };
        match self.submit(REVOKE, encode([id.0]), &footprint).await {
            Ok(Some(done)) => Ok((decode(&done.answer)? == [1]).then_some(done.at)),
            // A full disk may still take the revoke in several steps.
            Err(error) if !error.is_disk_full() => Err(error),
            Ok(None) | Err(_) => self.revoke_if(id, &|_| true).await,
        }
    }

    /// Runs the first step of a [revoke](Self::revoke) in the caller's transaction, which must be serializable. Returns
    /// whether no key remains. A reaper deletes the remaining keys.
    ///
    /// # Errors
    /// The errors of a read.
    pub fn revoke_in<'a>(&'a self, txn: &'a Transaction, id: LeaseId) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            let found = self.countdown(txn, id).await?;
            self.delete(txn, id, found, MAX_KEYS_AT_ONCE).await
        })
    }

    /// Revokes a lease if `condition` accepts its TTL record. One transaction reads and writes that record, so a
    /// keep-alive between the check and the commit causes a conflict, and the check runs again (X10).
    pub(super) fn revoke_if<'a>(
        &'a self,
        id: LeaseId,
        condition: Condition<'a>,
    ) -> BoxFuture<'a, Result<Option<Timestamp>, Error>> {
        Box::pin(async move {
            let mut most_keys = MAX_KEYS_AT_ONCE;
            let Some(mut last) = self.fitting_step(id, condition, &mut most_keys).await? else { return Ok(None) };
            let was_living = last.was_living;
            while !last.is_done {
                // Go on only while the record is that of an ended lease. Another process may finish the revoke, and the
                // id may then be granted again.
                let next =
                    self.fitting_step(id, &|found| found.is_some_and(Countdown::has_ended), &mut most_keys).await;
                // The first step has committed. A conflict or a denial would tell the caller that the revoke has had no
                // effect, so report an unknown outcome instead.
                let next =
                    next.map_err(
                        |error| if error.is_conflict() || error.is_denied() { error.undetermined() } else { error },
                    )?;
                last = next.unwrap_or(Step { is_done: true, ..last });
            }
            Ok(was_living.then_some(last.commit_ts))
        })
    }

    /// Runs a [`step`](Self::step), and lowers `most_keys` until a full disk has room for it.
    async fn fitting_step(
        &self,
        id: LeaseId,
        condition: Condition<'_>,
        most_keys: &mut usize,
    ) -> Result<Option<Step>, Error> {
        loop {
            match self.step(id, condition, *most_keys).await {
                Err(error) if error.is_disk_full() && *most_keys > 1 => *most_keys = most_keys.div_ceil(SHRINK_FACTOR),
                outcome => return outcome,
            }
        }
    }

    /// Runs one transaction of a revoke, with retries. Returns `None` if there is no TTL record, or if `condition`
    /// refuses it.
    async fn step(&self, id: LeaseId, condition: Condition<'_>, most_keys: usize) -> Result<Option<Step>, Error> {
        let runs = &AtomicUsize::new(0);
        let last = &Mutex::new(None);
        let body = |txn: Transaction| async move {
            let has_lost_often = runs.fetch_add(1, Ordering::Relaxed) >= MAX_CONFLICTS;
            *last.lock() = Some(txn.clone());
            let found = self.countdown(&txn, id).await?;
            if !condition(found.as_ref()) {
                return Ok(None);
            }
            let is_living = found.is_some_and(|countdown| !countdown.has_ended());
            let limit = if has_lost_often && is_living { 0 } else { most_keys };
            let is_done = self.delete(&txn, id, found, limit).await?;
            Ok::<_, Error>(found.is_some().then_some((is_living, is_done)))
        };
        // A step puts only the TTL record, and the reserved values of the entries that it deletes.
        let client = self.client.adding_no_data();
        let outcome = client.transact_with(TxnOptions { range_locks: true, ..options() }, body).await?;
        let commit_ts = last.lock().as_ref().and_then(Transaction::commit_ts);
        Ok(commit_ts.zip(outcome).map(|(commit_ts, (was_living, is_done))| Step { commit_ts, was_living, is_done }))
    }

    /// Ends the lease in `txn`, and deletes up to `limit` keys. `found` is the TTL record that `txn` has read. Returns
    /// whether no key remains.
    pub(super) async fn delete(
        &self,
        txn: &Transaction,
        id: LeaseId,
        found: Option<Countdown>,
        limit: usize,
    ) -> Result<bool, Error> {
        let records = &self.records;
        let start_ts = txn.start().await?;
        let snapshot = self.client.snapshot(txn.read_ts().unwrap_or(start_ts));
        let is_living = found.is_some_and(|countdown| !countdown.has_ended());
        let most_stale = if is_living { READ_AHEAD_FACTOR * limit } else { limit };
        let Part { claims, is_last } = self.next_part(txn, &snapshot, id, limit, most_stale).await?;
        for (entry, attachment) in claims {
            self.unlist(txn, &entry, &attachment);
            match attachment {
                Attachment::Reserves(value) => txn.put(entry.key, value),
                Attachment::Holds => txn.delete(entry.key),
                _ if planted!("revoke-ignores-value") => txn.delete(entry.key),
                Attachment::Overwritten | Attachment::Moved => {}
            }
        }
        // Delete `l/id` even if no lease was found. A grant of this id with an unknown outcome may still be on its way.
        // It then conflicts with this write, and cannot take effect after the revoke (F4).
        txn.delete(records.living(id));
        if is_last {
            txn.delete(records.countdown(id));
        } else {
            // The TTL record stays, with no time left, until the last key is gone. So the reapers finish the revoke if
            // this process dies.
            let countdown = found.unwrap_or(Countdown::full(Duration::ZERO, start_ts));
            txn.put(records.countdown(id), Countdown { left: Duration::ZERO, written: start_ts, ..countdown }.encode());
        }
        Ok(is_last)
    }

    /// Reads the entries that one transaction deletes: those of up to `limit` keys, and up to `limit` stale ones. Where
    /// lists have tickets, stale entries do not count as keys, because etcd deletes a lease's keys in one revision
    /// (X18). The search for keys then ends after `most_stale` stale entries.
    async fn next_part(
        &self,
        txn: &Transaction,
        snapshot: &Snapshot,
        id: LeaseId,
        limit: usize,
        most_stale: usize,
    ) -> Result<Part, Error> {
        let mut rest = KeyRange::prefix(self.records.listed(id, &[]));
        let mut found = Vec::new();
        let mut stale = 0;
        loop {
            // Scan through `txn`, so that the commit validates this scan, and no key can join the lease meanwhile
            // (T24). The `planted!` branches here and below are deliberate bugs for tests, and never run in production.
            let listed = match limit {
                _ if planted!("revoke-unvalidated") => snapshot.scan(rest.clone(), limit).await?,
                _ => txn.scan(rest.clone(), limit).await?,
            };
            // Find out which of the listed keys still have the lease. `sealed_claims` first makes the keys' leaders
            // refuse the puts whose tickets are in the list, so that none of them arrives after the revoke.
            //
            // The listed keys are read outside of `txn`, so the commit does not validate these reads. The prewrite
            // checks each key that is deleted. A key that stays may change all the time, and would starve a revoke that
            // validated it.
            let checked = if planted!("revoke-unfenced") {
                claims(snapshot, &listed).await?
            } else {
                sealed_claims(snapshot, &listed).await?
            };
            for (entry, attachment) in checked {
                stale += usize::from(attachment.is_stale());
                if stale <= limit || !attachment.is_stale() {
                    found.push((entry, attachment));
                }
            }
            let is_whole = listed.len() < limit;
            let may_go_on = !is_whole && self.records.has_tickets() && !planted!("stale-entries-count");
            match listed.last() {
                Some((last, _)) if may_go_on => rest.start = successor(last),
                _ => return Ok(Part::of(found, limit, is_whole && stale <= limit)),
            }
            if keys_in(&found, limit).len() == limit {
                return Ok(Part::of(found, limit, false));
            } else if stale >= most_stale {
                // Delete only stale entries in this step. The lease may have so few keys that they must all go in one
                // revision, so they wait until one step can read the whole list.
                found.retain(|(_, attachment)| attachment.is_stale());
                return Ok(Part::of(found, limit, false));
            }
        }
    }

    /// Deletes an entry. Also deletes its key's record `o/key`, if that record still names the entry's lease.
    pub(super) fn unlist(&self, txn: &Transaction, entry: &Entry, attachment: &Attachment) {
        txn.delete(&entry.name);
        if !entry.is_ticket && matches!(attachment, Attachment::Holds | Attachment::Overwritten) {
            txn.delete(self.records.ownership(&entry.key));
        }
    }
}

/// What one transaction of a revoke deletes.
struct Part {
    /// The entries, each with whether its key still has the lease.
    claims: Vec<(Entry, Attachment)>,
    /// Whether no entry remains.
    is_last: bool,
}

impl Part {
    /// Selects the stale entries, and the entries of the first `limit` keys. `is_whole` says whether `claims` has all
    /// entries of the lease's list.
    fn of(mut claims: Vec<(Entry, Attachment)>, limit: usize, is_whole: bool) -> Self {
        let keys = keys_in(&claims, limit);
        let count = claims.len();
        claims.retain(|(entry, attachment)| attachment.is_stale() || keys.contains(&entry.key));
        Self { is_last: is_whole && claims.len() == count, claims }
    }
}

/// Returns the first `limit` distinct keys that the lease still has. A key may have two entries: a plain one and a
/// ticket.
fn keys_in(claims: &[(Entry, Attachment)], limit: usize) -> BTreeSet<Bytes> {
    let mut keys = BTreeSet::new();
    for (entry, attachment) in claims {
        if !attachment.is_stale() && keys.len() < limit {
            keys.insert(entry.key.clone());
        }
    }
    keys
}
