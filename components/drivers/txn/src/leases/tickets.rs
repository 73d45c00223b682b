//! Leased puts of the etcd port whose key lies in another region than the records of the lease (X16, X17). Such a put
//! runs as two *commands*, which cost less than a two-phase commit. A command is a call of a stored procedure at one
//! region's leader.
//!
//! An example: a client puts a key with lease 7. The first command finds that the lease lives, and writes a *ticket*
//! into the lease's list of keys. A ticket is an entry which says that the key may have the lease; the key's value
//! decides. The second command writes the key. A revoke between the two commands finds the ticket, and *seals* the
//! lease at the key's leader. That leader then refuses puts with older tickets, and so the second command.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use prost::Message;
use proto::txn::leased_keys::Key;
use proto::txn::{LeasedKeys, SealRequest, Tickets};
use types::{KeyRange, Timestamp, planted};

use super::procedure::{Answering, Done, Footprint, Procedure, Submitted};
use super::registry::Leases;
use crate::claims::{Attachment, claims, leased};
use crate::error::Error;
use crate::lease_records::{Entry, LeaseId};
use crate::resolver::LockResolver;
use crate::snapshot::Snapshot;
use crate::transaction::Transaction;

/// After a leader has refused its tickets this number of times, a write runs as an ordinary transaction.
const MAX_REFUSALS: usize = 2;

/// The procedure of the first command. It takes `LeasedKeys`, and writes a ticket for each key. It fails if one of the
/// leases has ended.
pub(super) const TICKET: Procedure = Procedure { number: 8, adds_no_data: false, run: write_tickets };

fn write_tickets<'a>(leases: &'a Leases, txn: &'a Transaction, argument: Bytes) -> Answering<'a> {
    Box::pin(async move {
        let malformed = || Error::aborted("a command for tickets is malformed");
        for Key { key, lease } in LeasedKeys::decode(argument).map_err(|_| malformed())?.keys {
            let lease = LeaseId(lease);
            let ticket = leases.records.ticket(lease, &key).ok_or_else(malformed)?;
            planted!("ticket-is-plain-entry", ticket = leases.records.listed(lease, &key));
            txn.get(leases.records.living(lease)).await?.ok_or(Error::LeaseEnded { lease })?;
            if planted!("ticket-not-rewritten") && txn.get(&ticket).await?.is_some() {
                continue;
            }
            // Write the ticket even if it exists. A sweep (the task that removes unused tickets) may be about to delete
            // the old one, and this write makes that sweep fail with a conflict.
            txn.put(ticket, []);
        }
        Ok(Bytes::new())
    })
}

impl Leases {
    /// Returns whether all keys of a command lie in one region, and that region lacks some records of the leases. The
    /// answer comes from this client's region cache, and may be outdated.
    ///
    /// # Errors
    /// Fails if the coordinator does not name the region.
    pub async fn lie_apart(&self, footprint: &Footprint) -> Result<bool, Error> {
        let Footprint { keys, ranges } = footprint;
        let Some(any) = keys.first().or(ranges.first().map(|range| &range.start)) else { return Ok(false) };
        let (_, region) = self.client.cluster().locate(any).await?;
        Ok(!region.encloses(&KeyRange::prefix(self.records.prefix()))
            && keys.iter().all(|key| region.contains(key))
            && ranges.iter().all(|range| region.encloses(range)))
    }

    /// Like [`submit`](Self::submit), for a procedure that touches no record of a lease. The procedure may put the keys
    /// of `attached`, each with a value that names the given lease. This method first writes the tickets for those
    /// keys. All stores must run a release that knows tickets.
    ///
    /// # Errors
    /// The errors of a commit.
    pub async fn submit_apart(
        &self,
        procedure: Procedure,
        argument: Bytes,
        footprint: &Footprint,
        attached: &[(LeaseId, Bytes)],
    ) -> Result<Option<Done>, Error> {
        let mut needs_tickets = !attached.is_empty();
        if planted!("owned-key-needs-no-ticket") && needs_tickets {
            needs_tickets = leased(&self.snapshot().await?, vec![attached[0].1.clone()]).await?.is_empty();
        }
        for _ in 0..MAX_REFUSALS {
            let tickets = if needs_tickets { self.take_tickets(attached).await? } else { None };
            if needs_tickets && tickets.is_none() {
                // A lease may have ended. That is an error only if the etcd Txn takes a branch with that lease. So
                // return `None`, and the caller runs a transaction to find out. (`planted!` switches on a deliberate
                // bug for tests, and is false in production.)
                let ended = Error::LeaseEnded { lease: attached[0].0 };
                return if planted!("first-command-answers") { Err(ended) } else { Ok(None) };
            }
            match self.submit_with(procedure, argument.clone(), footprint, tickets).await? {
                Submitted::Done(done) => {
                    // If the command has not put a key, its ticket stays, because another put of that key may rely on
                    // the ticket. The `planted!` block below, which deletes it, never runs in production.
                    if planted!("failed-compare-unlists") && needs_tickets && !done.has_written {
                        let txn = self.client.begin(Default::default()).await?;
                        txn.delete(self.records.ticket(attached[0].0, &attached[0].1).unwrap_or_default());
                        txn.commit().await?;
                    }
                    return Ok(Some(done));
                }
                Submitted::Unfit => break,
                Submitted::Sealed => {}
            }
        }
        Ok(None)
    }

    /// Runs the first command. Returns the leases with the tickets' commit timestamp, or `None` if the command has had
    /// no effect.
    async fn take_tickets(&self, attached: &[(LeaseId, Bytes)]) -> Result<Option<Tickets>, Error> {
        let leases = BTreeSet::from_iter(attached.iter().map(|(lease, _)| *lease));
        let living = leases.iter().map(|lease| self.records.living(*lease));
        let tickets = attached.iter().filter_map(|(lease, key)| self.records.ticket(*lease, key));
        let footprint = Footprint { keys: living.chain(tickets).collect(), ranges: Vec::new() };
        let keys = attached.iter().map(|(lease, key)| Key { key: key.clone(), lease: lease.0 }).collect();
        let done = self.submit(TICKET, LeasedKeys { keys }.encode_to_vec().into(), &footprint).await?;
        Ok(done.map(|done| Tickets { leases: leases.iter().map(|lease| lease.0).collect(), commit_ts: done.at.0 }))
    }
}

/// Like [`claims`], returns whether the leases still have the keys of these entries, but for a transaction that will
/// delete the entries. Seals the leases of the tickets first. After this call, a key can get the lease of such an entry
/// only if that entry is written again after the snapshot, which conflicts with the delete.
///
/// A stored procedure can only read and write keys, and cannot send the request for a seal. So a revoke that meets a
/// ticket fails as a command, and then runs as a transaction.
pub(super) async fn sealed_claims(
    snapshot: &Snapshot,
    listed: &[(Bytes, Bytes)],
) -> Result<Vec<(Entry, Attachment)>, Error> {
    let records = snapshot.cluster.lease_records()?;
    let ticket = |name| records.entry(name).filter(|entry| entry.is_ticket);
    let tickets = Vec::from_iter(listed.iter().filter_map(|(name, _)| ticket(name)));
    if tickets.is_empty() {
        return claims(snapshot, listed).await;
    }
    let named = seal(snapshot, &tickets).await?;
    let plain = Vec::from_iter(listed.iter().filter(|(name, _)| ticket(name).is_none()).cloned());
    let mut claims = claims(snapshot, &plain).await?;
    for ticket in tickets {
        let attachment = Attachment::of_ticket(&ticket, named.get(&ticket.key).copied());
        claims.push((ticket, attachment));
    }
    Ok(claims)
}

/// Makes the leaders of the tickets' keys refuse all tickets of these leases up to the snapshot's timestamp. Returns
/// each key whose newest value names a lease, with that lease. Locks on the keys are resolved first.
async fn seal(snapshot: &Snapshot, tickets: &[Entry]) -> Result<BTreeMap<Bytes, u64>, Error> {
    let leases = Vec::from_iter(BTreeSet::from_iter(tickets.iter().map(|ticket| ticket.lease.0)));
    let request = |keys| SealRequest { leases: leases.clone(), start_ts: snapshot.timestamp().0, keys };
    let mut resolver = LockResolver::new(&snapshot.cluster, Timestamp::ZERO);
    let mut keys = Vec::from_iter(tickets.iter().map(|ticket| ticket.key.clone()));
    let mut named = BTreeMap::new();
    while !keys.is_empty() {
        keys.sort();
        keys.dedup();
        let mut locks = Vec::new();
        for response in snapshot.cluster.call_all::<SealRequest>(&keys, &request).await? {
            named.extend(response.leased.into_iter().map(|Key { key, lease }| (key, lease)));
            locks.extend(response.locks);
        }
        keys = locks.iter().map(|lock| lock.key.clone()).collect();
        resolver.resolve(locks).await?;
    }
    Ok(named)
}
