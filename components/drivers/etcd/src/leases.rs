//! etcd's leases are the key leases of `txn` (E9).

use std::time::Duration;

use futures::future::join;
use proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveResponse, LeaseLeasesResponse, LeaseRevokeResponse,
    LeaseStatus, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};
use txn::{LeaseId, MAX_LEASE_TTL};

use crate::context::Context;
use crate::error::Error;
use crate::records::KEYS;
use crate::revision;
use crate::view::Room;

/// A shorter time to live is raised to this one, as in an etcd with its default settings.
const MIN_TTL_S: i64 = 2;
/// The most leases in one step of a list.
const PAGE_LEASES: usize = 4096;
/// The most keys that an answer about a lease names.
const MAX_LISTED_KEYS: usize = 100_000;

pub async fn grant(context: &Context, request: LeaseGrantRequest) -> Result<LeaseGrantResponse, Error> {
    let ttl = request.ttl.max(MIN_TTL_S);
    let time =
        Some(Duration::from_secs(ttl as u64)).filter(|time| *time <= MAX_LEASE_TTL).ok_or(Error::LeaseTooLong)?;
    context.ready().await?;
    loop {
        // A revision is new, and survives the numbers of JavaScript (E2).
        let id = if request.id == 0 { revision::of(context.client().timestamp().await?) } else { request.id };
        match context.leases.grant_as(LeaseId(id as u64), time).await {
            Ok(_) => return Ok(LeaseGrantResponse { header: context.newest_header(), id, ttl }),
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
    context.ready().await?;
    // A renewal on credit takes no timestamp, and its header must not lie below the writes of other fronts.
    let (renewed, present) = join(context.leases.keep_alive(LeaseId(id as u64)), context.client().timestamp()).await;
    present?;
    let ttl = match renewed {
        Err(txn::Error::LeaseEnded { .. }) => Duration::ZERO,
        result => result?,
    };
    Ok(LeaseKeepAliveResponse { header: context.newest_header(), id, ttl: ttl.as_secs() as i64 })
}

pub async fn time_to_live(
    context: &Context,
    LeaseTimeToLiveRequest { id, keys: wants_keys }: LeaseTimeToLiveRequest,
    room: &mut Room<'_>,
) -> Result<LeaseTimeToLiveResponse, Error> {
    context.ready().await?;
    let lease = LeaseId(id as u64);
    let Some(time) = context.leases.time_to_live(lease).await? else {
        return Ok(LeaseTimeToLiveResponse { header: context.newest_header(), id, ttl: -1, ..Default::default() });
    };
    let stored = if wants_keys { context.leases.keys(lease, MAX_LISTED_KEYS + 1).await? } else { Vec::new() };
    if stored.len() > MAX_LISTED_KEYS {
        return Err(Error::Invalid(format!("the lease has more than {MAX_LISTED_KEYS} keys: ask without its keys")));
    }
    room.take(stored.iter().map(|key| size_of_val(key) + key.len()).sum())?;
    Ok(LeaseTimeToLiveResponse {
        header: context.newest_header(),
        id,
        ttl: time.left.as_secs() as i64,
        granted_ttl: time.granted.as_secs() as i64,
        keys: stored.iter().filter(|key| key.starts_with(KEYS)).map(|key| key.slice(KEYS.len()..)).collect(),
    })
}

pub async fn list(context: &Context, room: &mut Room<'_>) -> Result<LeaseLeasesResponse, Error> {
    context.ready().await?;
    let mut ids = Vec::new();
    loop {
        let page = context.leases.list(ids.last().copied(), PAGE_LEASES).await?;
        room.take(size_of_val(&page[..]))?;
        ids.extend(&page);
        if page.len() < PAGE_LEASES {
            let leases = ids.iter().map(|id| LeaseStatus { id: id.0 as i64 }).collect();
            return Ok(LeaseLeasesResponse { header: context.newest_header(), leases });
        }
    }
}
