//! Whether a lease still has a key (X9, X14).

use bytes::Bytes;

use crate::error::Error;
use crate::lease_records::{LeaseId, Ownership, Reserved, Writer};
use crate::snapshot::Snapshot;

/// How many values of leased keys are in memory at a time.
const VALUES_AT_A_TIME: usize = 64;

/// What a lease's list says of a key.
#[derive(PartialEq, Eq)]
pub enum Claim {
    /// The key has the value that it has got with this lease.
    Holds,
    /// A plain write has replaced or deleted that value.
    Overwritten,
    /// The key has another lease, or none.
    Moved,
    /// The lease has reserved the key, and the key has no newer value. This value comes back.
    Reserves(Bytes),
}

/// The keys in some pairs of a lease's list, and whether the lease still has them.
pub async fn claims(snapshot: &Snapshot, id: LeaseId, listed: &[(Bytes, Bytes)]) -> Result<Vec<(Bytes, Claim)>, Error> {
    let records = snapshot.cluster.lease_records()?;
    let head = records.listed(id, &[]).len();
    let mut claims = Vec::new();
    for part in listed.chunks(VALUES_AT_A_TIME) {
        let tied = part.iter().filter(|(_, entry)| Writer::decode(entry).is_some());
        let mut wanted = Vec::from_iter(tied.map(|(name, _)| name.clone()));
        let has_writers = !wanted.is_empty();
        wanted.extend(part.iter().flat_map(|(name, _)| [name.slice(head..), records.ownership(&name[head..])]));
        let found = snapshot.read_keys(wanted, has_writers, |value, writer| (value, writer)).await?;
        let value = |key: &Bytes| found.get(key).map(|(value, _)| value);
        let writer = |key: &Bytes| found.get(key).map(|(_, writer)| *writer).filter(|writer| writer.get() != 0);
        claims.extend(part.iter().map(|(name, entry)| {
            let key = name.slice(head..);
            // After a restore the entry names a writer that is not its own. Only the value can decide then.
            let named = Writer::decode(entry).map(|named| named.0).filter(|named| Some(*named) == writer(name));
            let is_rewritten = named.zip(writer(&key)).is_some_and(|(named, last)| named != last);
            let ownership = value(&records.ownership(&key)).and_then(|record| Ownership::decode(record));
            let claim = match ownership.filter(|ownership| ownership.lease == id) {
                None if found.contains_key(&key) => Claim::Moved,
                None => Reserved::decode(entry).map_or(Claim::Moved, |reserved| Claim::Reserves(reserved.0)),
                Some(_) if is_rewritten => Claim::Overwritten,
                own if own == value(&key).map(|value| Ownership::new(id, value)) => Claim::Holds,
                Some(_) => Claim::Overwritten,
            };
            (key, claim)
        }));
    }
    Ok(claims)
}

/// Those of the keys that the end of a lease would delete, each with that lease.
pub async fn leased(snapshot: &Snapshot, mut keys: Vec<Bytes>) -> Result<Vec<(Bytes, LeaseId)>, Error> {
    let records = snapshot.cluster.lease_records()?;
    keys.retain(|key| key.len() <= records.longest_key());
    let ownerships = snapshot.read_all(keys.iter().map(|key| records.ownership(key)).collect()).await?;
    let mut leased = Vec::new();
    for key in keys {
        let ownership = ownerships.get(&records.ownership(&key)).and_then(|record| Ownership::decode(record));
        let Some(Ownership { lease, .. }) = ownership else { continue };
        let name = records.listed(lease, &key);
        let Some(entry) = snapshot.read(name.clone()).await? else { continue };
        if claims(snapshot, lease, &[(name, entry)]).await?[0].1 == Claim::Holds {
            leased.push((key, lease));
        }
    }
    Ok(leased)
}
