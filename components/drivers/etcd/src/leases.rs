//! etcd's Lease service, on top of the leases that the crate `txn` implements (E9). The *owner* of a lease is the user
//! who has granted it.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use futures::TryStreamExt;
use layer::in_parallel;
use proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveResponse, LeaseLeasesResponse, LeaseRevokeResponse,
    LeaseStatus, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};
use rights::{Keys, Need, Rights};
use txn::{Client, LeaseId, Leases, MAX_LEASE_TTL};
use types::range::copied;
use types::{ClusterId, successor};

use crate::context::Context;
use crate::error::Error;
use crate::records::{KEYS, LEASES};
use crate::revision;
use crate::view::Room;

/// The least TTL in seconds. A shorter one is raised to it, as in an etcd with its default settings.
pub const MIN_TTL_S: i64 = 2;
/// The most keys that a response of TimeToLive lists.
const MAX_LISTED_KEYS: usize = 100_000;
/// The most leases that `revoke_all` reads at a time.
const PAGE_LEASES: usize = 1024;
/// The most leases that `revoke_all` revokes at a time.
const REVOKES: usize = 32;

pub async fn grant(context: &Context, request: LeaseGrantRequest, owner: &[u8]) -> Result<LeaseGrantResponse, Error> {
    let ttl = request.ttl.max(MIN_TTL_S);
    let time =
        Some(Duration::from_secs(ttl as u64)).filter(|time| *time <= MAX_LEASE_TTL).ok_or(Error::LeaseTooLong)?;
    context.ready().await?;
    loop {
        // A new revision makes a good id: it is unique, and small enough that JavaScript does not round it (E2).
        let id = if request.id == 0 { revision::of(context.client().timestamp().await?) } else { request.id };
        match context.leases.grant_to(LeaseId(id as u64), time, owner).await {
            Ok(at) => return Ok(LeaseGrantResponse { header: context.header(revision::of(at)), id, ttl }),
            Err(txn::Error::AlreadyExists { .. }) if request.id == 0 => {}
            Err(txn::Error::AlreadyExists { .. }) => return Err(Error::LeaseExists),
            Err(error) => return Err(error.into()),
        }
    }
}

pub async fn revoke(context: &Context, id: i64) -> Result<LeaseRevokeResponse, Error> {
    context.ready().await?;
    let commit_ts = context.leases.revoke(LeaseId(id as u64)).await?.ok_or(Error::LeaseNotFound)?;
    Ok(LeaseRevokeResponse { header: context.header(revision::of(commit_ts)) })
}

pub async fn keep_alive(context: &Context, id: i64) -> Result<LeaseKeepAliveResponse, Error> {
    // The header must have a revision at which the lease was alive. So take its timestamp before the keep-alive: right
    // after the keep-alive, the lease might be revoked. The keep-alive has no timestamp of its own if the region's
    // leader answers it from memory.
    let before = context.present().await?.timestamp();
    let (ttl, at) = match context.leases.keep_alive(LeaseId(id as u64)).await {
        // The header must show the lease as ended, and it may have ended after `before`. So take a new timestamp.
        Err(txn::Error::LeaseEnded { .. }) => (Duration::ZERO, context.client().timestamp().await?),
        result => (result?, before),
    };
    Ok(LeaseKeepAliveResponse { header: context.header(revision::of(at)), id, ttl: ttl.as_secs() as i64 })
}

pub async fn time_to_live(
    context: &Context,
    LeaseTimeToLiveRequest { id, keys: wants_keys }: LeaseTimeToLiveRequest,
    room: &mut Room<'_>,
) -> Result<LeaseTimeToLiveResponse, Error> {
    let at = context.present().await?.timestamp();
    let header = context.header(revision::of(at));
    let lease = LeaseId(id as u64);
    let Some(time) = context.leases.time_to_live_at(lease, at).await? else {
        return Ok(LeaseTimeToLiveResponse { header, id, ttl: -1, ..Default::default() });
    };
    let stored = if wants_keys { context.leases.keys_at(lease, MAX_LISTED_KEYS + 1, at).await? } else { Vec::new() };
    if stored.len() > MAX_LISTED_KEYS {
        return Err(Error::Invalid(format!("the lease has more than {MAX_LISTED_KEYS} keys: ask without its keys")));
    }
    room.take(stored.iter().map(|key| size_of_val(key) + key.len()).sum())?;
    Ok(LeaseTimeToLiveResponse {
        header,
        id,
        ttl: time.left.as_secs() as i64,
        granted_ttl: time.granted.as_secs() as i64,
        keys: stored.iter().filter(|key| key.starts_with(KEYS)).map(|key| key.slice(KEYS.len()..)).collect(),
    })
}

pub async fn list(context: &Context, owner: Option<&str>, room: &mut Room<'_>) -> Result<LeaseLeasesResponse, Error> {
    let present = context.present().await?;
    let mut leases = Vec::new();
    let mut rest = Some(context.leases.records().all_living());
    while let Some(range) = rest {
        let (mut page, beyond) = present.scan_page(range).await?;
        page.retain(|(_, stored)| owner.is_none_or(|owner| stored[..] == *owner.as_bytes()));
        room.take(page.len() * size_of::<LeaseStatus>())?;
        let ids = page.iter().filter_map(|(record, _)| record.last_chunk::<8>());
        leases.extend(ids.map(|id| LeaseStatus { id: i64::from_be_bytes(*id) }));
        rest = beyond;
    }
    Ok(LeaseLeasesResponse { header: context.header(revision::of(present.timestamp())), leases })
}

pub async fn count(context: &Context) -> Result<BTreeMap<Bytes, usize>, Error> {
    let present = context.present().await?;
    let mut counts = BTreeMap::new();
    let mut rest = Some(context.leases.records().all_living());
    while let Some(range) = rest {
        let (page, beyond) = present.scan_page(range).await?;
        for (_, owner) in page {
            match counts.get_mut(&owner) {
                Some(count) => *count += 1,
                // Copy the name, because a slice would keep its whole page in memory.
                None => drop(counts.insert(copied(&owner), 1)),
            }
        }
        rest = beyond;
    }
    Ok(counts)
}

/// Revokes the leases that a user has granted at the etcd port, with their keys. Returns their number.
///
/// # Errors
/// Fails with the errors of a transaction. The call may then be repeated.
pub async fn revoke_all(client: &Client, cluster: ClusterId, user: &str) -> Result<u64, txn::Error> {
    // Each revoke needs a unique commit timestamp, because watches use it as the revision (E1, E2).
    let leases = &Leases::new(&client.with_unique_commits(), cluster, LEASES);
    let mut rest = leases.records().all_living();
    let mut count = 0;
    loop {
        let page = client.snapshot(client.timestamp().await?).scan(rest.clone(), PAGE_LEASES).await?;
        let Some((last, _)) = page.last() else { return Ok(count) };
        rest.start = successor(last);
        let own = page.iter().filter(|(_, owner)| owner[..] == *user.as_bytes());
        let ids =
            Vec::from_iter(own.filter_map(|(record, _)| Some(LeaseId(u64::from_be_bytes(*record.last_chunk()?)))));
        let revokes = Vec::from_iter(ids.into_iter().map(|id| leases.revoke(id)));
        let ended: Vec<_> = in_parallel(REVOKES, revokes.into_iter()).try_collect().await?;
        count += ended.iter().flatten().count() as u64;
    }
}

/// Returns whether a user may use a lease, or `None` if there is no such lease (J15). The owner may. Another user must
/// have the right to write all its keys, and may use a lease without keys only if it has no owner.
pub async fn may_use(context: &Context, id: i64, rights: &Rights) -> Result<Option<bool>, Error> {
    let lease = LeaseId(id as u64);
    let records = context.leases.records();
    let present = context.present().await?;
    let Some(owner) = present.get(records.living(lease)).await? else { return Ok(None) };
    if rights.user().is_some_and(|user| owner[..] == *user.as_bytes()) {
        return Ok(Some(true));
    }
    // Visit only the keys that are really attached. The stored list of the lease's keys may still name a key that has
    // left the lease. If such a key counted, each user who may write it could use a lease that is in fact empty.
    let mut has_keys = false;
    let may_write = |key: Bytes| {
        has_keys = true;
        rights.allows(Need::Write(Keys::One(&key)))
    };
    let may_write_all = context.leases.visit_keys(lease, present.timestamp(), may_write).await?;
    Ok(Some(may_write_all && (has_keys || owner.is_empty())))
}
