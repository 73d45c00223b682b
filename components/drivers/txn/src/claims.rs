//! Whether a key is still attached to its lease (X9, X14, X16).

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use mvcc::seals::lease_in;
use types::range::copied;
use types::{Timestamp, planted};

use crate::error::Error;
use crate::lease_records::{Entry, LeaseId, Ownership, Records, Reserved, Writer};
use crate::snapshot::{Pairs, Snapshot};

/// How many values of leased keys are in memory at a time.
const VALUES_AT_A_TIME: usize = 64;

/// Whether a key in a lease's list is still attached to that lease.
#[derive(PartialEq, Eq)]
pub enum Attachment {
    /// The key has the value that it has got with this lease.
    Holds,
    /// A plain write has replaced or deleted that value.
    Overwritten,
    /// The key has another lease, or none.
    Moved,
    /// The lease has reserved the key, and the key has no newer value. This value comes back.
    Reserves(Bytes),
}

impl Attachment {
    /// The attachment of a ticket whose key names this lease, or none.
    pub fn of_ticket(ticket: &Entry, named: Option<u64>) -> Self {
        if named == Some(ticket.lease.0) || planted!("revoke-trusts-list") { Self::Holds } else { Self::Moved }
    }

    /// Whether the entry stands for nothing.
    pub fn is_stale(&self) -> bool {
        matches!(self, Self::Overwritten | Self::Moved)
    }
}

/// Some pairs of the lists of leases, and whether the leases still have those keys. A ticket and a plain entry of one
/// key are judged each alone.
pub async fn claims(snapshot: &Snapshot, listed: &[(Bytes, Bytes)]) -> Result<Vec<(Entry, Attachment)>, Error> {
    let records = snapshot.cluster.lease_records()?;
    let mut claims = Vec::new();
    for part in listed.chunks(VALUES_AT_A_TIME) {
        let tied = part.iter().filter(|(_, value)| Writer::decode(value).is_some());
        let mut wanted = Vec::from_iter(tied.map(|(name, _)| name.clone()));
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

/// Those of the keys that the end of a lease would delete, each with that lease.
pub async fn leased(snapshot: &Snapshot, mut keys: Vec<Bytes>) -> Result<Vec<(Bytes, LeaseId)>, Error> {
    let records = snapshot.cluster.lease_records()?;
    keys.retain(|key| key.len() <= records.longest_key());
    let ownerships = snapshot.read_all(keys.iter().map(|key| records.ownership(key)).collect()).await?;
    let judged = judge_ownerships(snapshot, records, &Vec::from_iter(ownerships)).await?;
    Ok(judged.into_iter().filter_map(|(key, lease)| Some((key, lease?))).collect())
}

/// Some pairs of a snapshot, without the records `o/key` of freed keys. A copy has other timestamps, so such a record
/// would hold there again (K20).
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

/// For each record `o/key` among some pairs: the key, and its lease if the record still holds.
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

/// Whether a key has the write that it has got with its lease. `found` has values with their writers.
fn holds(found: &BTreeMap<Bytes, (Bytes, Timestamp)>, entry: &Bytes, key: &Bytes, ownership: Ownership) -> bool {
    let Some((value, last)) = found.get(key) else { return false };
    // After a restore the entry names a writer that is not its own. Only the value can decide then.
    let named = found.get(entry).and_then(|(entry, own)| Writer::decode(entry).filter(|named| named.0 == *own));
    let is_rewritten = last.get() != 0 && named.is_some_and(|named| named.0 != *last);
    !is_rewritten && ownership == Ownership::new(ownership.lease, value)
}
