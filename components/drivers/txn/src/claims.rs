//! Decides whether a key is still attached to its lease (X9, X14, X16).
//!
//! A leased put writes two records. The *entry* `k/id/key` adds the key to the lease's *list*. The *ownership record*
//! `o/key` has the lease's id and the hash of the value. A later plain put or delete *frees* the key from the lease,
//! but touches neither record. So a reader must compare the records with the key itself. For that, an entry may also
//! name the key's *writer*: the start timestamp of the transaction that has put the key.
//!
//! The etcd port also writes *tickets*: entries without an ownership record. Each value of that port contains the id of
//! its lease. So a ticket is valid exactly if the key's value names the ticket's lease.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use mvcc::seals::lease_in;
use types::range::copied;
use types::{Timestamp, planted};

use crate::error::Error;
use crate::lease_records::{Entry, LeaseId, Ownership, Records, Reserved, Writer};
use crate::snapshot::{Pairs, Snapshot};

/// The most values of leased keys that are read at a time, which bounds the memory.
const VALUES_AT_A_TIME: usize = 64;

/// Whether a key in a lease's list is still attached to that lease.
#[derive(PartialEq, Eq)]
pub enum Attachment {
    /// The key still has the value that was put with this lease.
    Holds,
    /// A plain write has replaced or deleted that value.
    Overwritten,
    /// The key has another lease, or none.
    Moved,
    /// A worker of a job queue has reserved the key: it has deleted the key, and kept its value in the entry (T35). The
    /// key has no newer value, so the end of the lease puts this value back.
    Reserves(Bytes),
}

impl Attachment {
    /// Returns the attachment of a ticket. `named` is the lease that the key's value names, if any.
    pub fn of_ticket(ticket: &Entry, named: Option<u64>) -> Self {
        // `planted!` switches on a deliberate bug for mutation tests. It is always false in production.
        if named == Some(ticket.lease.0) || planted!("revoke-trusts-list") { Self::Holds } else { Self::Moved }
    }

    /// Returns whether the entry is outdated, so that the end of its lease leaves the key alone.
    pub fn is_stale(&self) -> bool {
        matches!(self, Self::Overwritten | Self::Moved)
    }
}

/// Takes stored entries of the leases' lists, as keys and values. Returns each entry with whether its lease still has
/// the key. If a key has both a ticket and a plain entry, each is checked separately.
pub async fn claims(snapshot: &Snapshot, listed: &[(Bytes, Bytes)]) -> Result<Vec<(Entry, Attachment)>, Error> {
    let records = snapshot.cluster.lease_records()?;
    let mut claims = Vec::new();
    for part in listed.chunks(VALUES_AT_A_TIME) {
        let attached = part.iter().filter(|(_, value)| Writer::decode(value).is_some());
        let mut wanted = Vec::from_iter(attached.map(|(name, _)| name.clone()));
        let has_writers = !wanted.is_empty();
        let entries = Vec::from_iter(part.iter().filter_map(|(name, value)| Some((records.entry(name)?, value))));
        for (Entry { key, is_ticket, .. }, _) in &entries {
            wanted.push(key.clone());
            if !is_ticket {
                wanted.push(records.ownership(key));
            }
        }
        let found = snapshot.read_keys(wanted, has_writers).await?;
        claims.extend(entries.into_iter().map(|(entry, value)| {
            let Entry { name, lease, key, is_ticket } = &entry;
            let stored = found.get(key).map(|(stored, _)| stored);
            let ownership = found.get(&records.ownership(key)).and_then(|(record, _)| Ownership::decode(record));
            let attachment = match ownership.filter(|ownership| ownership.lease == *lease) {
                _ if *is_ticket => Attachment::of_ticket(&entry, stored.and_then(|stored| lease_in(stored))),
                None if stored.is_some() => Attachment::Moved,
                None => Reserved::decode(value).map_or(Attachment::Moved, |reserved| Attachment::Reserves(reserved.0)),
                Some(ownership) if holds(&found, name, key, ownership) => Attachment::Holds,
                Some(_) => Attachment::Overwritten,
            };
            (entry, attachment)
        }));
    }
    Ok(claims)
}

/// Returns those of `keys` that the end of a lease would delete, each with that lease.
pub async fn leased(snapshot: &Snapshot, mut keys: Vec<Bytes>) -> Result<Vec<(Bytes, LeaseId)>, Error> {
    let records = snapshot.cluster.lease_records()?;
    keys.retain(|key| key.len() <= records.longest_key());
    let ownerships = snapshot.read_all(keys.iter().map(|key| records.ownership(key)).collect()).await?;
    let judged = judge_ownerships(snapshot, records, &Vec::from_iter(ownerships)).await?;
    Ok(judged.into_iter().filter_map(|(key, lease)| Some((key, lease?))).collect())
}

/// Removes the ownership records of freed keys from pairs of a snapshot, for a backup or an export. A restored copy has
/// other timestamps, so only the hash decides there. If a freed key had the same value again, such a record would
/// attach it to the lease again (K20).
#[doc(hidden)]
pub async fn without_freed(snapshot: &Snapshot, mut pairs: Pairs) -> Result<Pairs, Error> {
    let Ok(own) = snapshot.cluster.lease_records() else { return Ok(pairs) };
    let spaces = BTreeSet::from_iter(pairs.iter().filter_map(|(name, _)| own.space_of_ownership(name).map(copied)));
    for space in spaces {
        let records = Records::new(space);
        let judged = judge_ownerships(snapshot, &records, &pairs).await?;
        let freed = judged.iter().filter(|(_, lease)| lease.is_none());
        let freed = BTreeSet::from_iter(freed.map(|(key, _)| records.ownership(key)));
        pairs.retain(|(name, _)| !freed.contains(name));
    }
    Ok(pairs)
}

/// Checks each ownership record among `pairs`. Returns the key that the record is about, with its lease, or with `None`
/// if the key has been freed.
#[doc(hidden)]
pub async fn judge_ownerships(
    snapshot: &Snapshot,
    records: &Records,
    pairs: &[(Bytes, Bytes)],
) -> Result<Vec<(Bytes, Option<LeaseId>)>, Error> {
    let head = records.ownership(&[]);
    let owned = Vec::from_iter(pairs.iter().filter_map(|(name, record)| {
        let key = name.strip_prefix(&head[..]).filter(|key| key.len() <= records.longest_key())?;
        let ownership = Ownership::decode(record)?;
        Some((records.listed(ownership.lease, key), name.slice(head.len()..), ownership))
    }));
    let mut judged = Vec::new();
    for part in owned.chunks(VALUES_AT_A_TIME) {
        let wanted = Vec::from_iter(part.iter().flat_map(|(entry, key, _)| [entry.clone(), key.clone()]));
        let found = snapshot.read_keys(wanted, true).await?;
        for (entry, key, ownership) in part {
            let is_leased = found.contains_key(entry) && holds(&found, entry, key, *ownership);
            judged.push((key.clone(), is_leased.then_some(ownership.lease)));
        }
    }
    Ok(judged)
}

/// Returns whether a key's newest version is still the one that was put with its lease. `found` maps the key and its
/// entry to their values, each with the start timestamp of its writer. That timestamp is zero from a store of release
/// 0.3.
fn holds(found: &BTreeMap<Bytes, (Bytes, Timestamp)>, entry: &Bytes, key: &Bytes, ownership: Ownership) -> bool {
    let Some((value, last)) = found.get(key) else { return false };
    // Normally one transaction writes both the key and its entry, so the entry names its own writer. After a restore it
    // does not, because all keys have new timestamps. Ignore the named writer then, so that only the hash of the value
    // decides.
    let named = found.get(entry).and_then(|(entry, own)| Writer::decode(entry).filter(|named| named.0 == *own));
    let is_rewritten = last.get() != 0 && named.is_some_and(|named| named.0 != *last);
    !is_rewritten && ownership == Ownership::new(ownership.lease, value)
}
