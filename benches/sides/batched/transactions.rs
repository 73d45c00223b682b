//! The transactions of the [client](Batched), with the requests and timestamps that client-go has for them.
//!
//! The keys of a transaction come in *groups*. A group lies in one region, and the first key of the first group is the
//! primary.

use bytes::Bytes;
use futures::future::join_all;
use proto::kvrpcpb::prewrite_request::PessimisticAction;
use proto::kvrpcpb::{
    CommitRequest, GetRequest, Mutation, Op, PessimisticLockRequest, PrewriteRequest, PrewriteResponse,
};
use types::Timestamp;

use super::{Batched, Command, Reply};

/// How often a transaction is run again after a conflict.
const CONFLICTS: usize = 100;
const LOCK_TTL_MS: u64 = 20_000;

impl Batched {
    /// A new timestamp.
    pub async fn timestamp(&self) -> Option<Timestamp> {
        self.0.oracle.as_ref()?.timestamp().await.ok()
    }

    /// Whether a read at a timestamp finds a value.
    pub async fn get(&self, key: Bytes, at: Timestamp) -> bool {
        let build =
            |context| Command::Get(GetRequest { context, key: key.clone(), version: at.0, ..Default::default() });
        matches!(self.call(&key, &build).await, Some(Reply::Get(reply)) if !reply.value.is_empty())
    }

    /// Whether a stale read at a follower finds a value.
    pub async fn stale_get(&self, key: Bytes, at: Timestamp) -> bool {
        let build =
            |context| Command::Get(GetRequest { context, key: key.clone(), version: at.0, ..Default::default() });
        let reply = self.call_at(&key, |route| route.follower.as_ref(), &build).await;
        matches!(reply, Some(Reply::Get(reply)) if !reply.value.is_empty())
    }

    /// The timestamp of the first call of this function.
    pub async fn known_timestamp(&self) -> Option<Timestamp> {
        if let Some(known) = self.0.known.get() {
            return Some(*known);
        }
        let now = self.timestamp().await?;
        Some(*self.0.known.get_or_init(|| now))
    }

    /// Writes one key with a one-phase commit.
    pub async fn put(&self, key: Bytes, value: Bytes) -> bool {
        for _ in 0..CONFLICTS {
            let Some(start) = self.timestamp().await else { return false };
            let request = prewrite(vec![(key.clone(), value.clone())], &key, start);
            let Some(reply) = self.prewrite(&in_one_phase(request, start)).await else { return false };
            if reply.errors.iter().all(|error| error.conflict.is_none()) {
                return reply.one_pc_commit_ts != 0;
            }
        }
        false
    }

    /// Writes new keys with a two-phase commit.
    pub async fn put_in_two_phases(&self, groups: Vec<Vec<(Bytes, Bytes)>>) -> Option<()> {
        let primary = groups[0][0].0.clone();
        let start = self.timestamp().await?;
        self.commit_in_two_phases(groups.into_iter().map(|pairs| prewrite(pairs, &primary, start)).collect()).await
    }

    /// Leaves the lock of a two-phase commit behind, as a client that dies.
    pub async fn lock_and_die(&self, key: Bytes) -> Option<()> {
        let request = prewrite(vec![(key.clone(), key.clone())], &key, self.timestamp().await?);
        self.prewrite(&request).await?.errors.is_empty().then_some(())
    }

    /// Locks new keys one after the other, each at a new timestamp, and then writes them. One group is committed in one
    /// phase.
    pub async fn put_pessimistically(&self, groups: &[Vec<Bytes>], value: &Bytes) -> Option<()> {
        let primary = &groups[0][0];
        let start = self.timestamp().await?;
        let mut for_update = start;
        for key in groups.iter().flatten() {
            for_update = self.timestamp().await?;
            self.lock(key, primary, start, for_update).await?;
        }
        let request = |keys: &Vec<Bytes>| PrewriteRequest {
            pessimistic_actions: vec![PessimisticAction::DoPessimisticCheck.into(); keys.len()],
            for_update_ts: for_update.0,
            min_commit_ts: for_update.next().0,
            ..prewrite(keys.iter().map(|key| (key.clone(), value.clone())).collect(), primary, start)
        };
        let [group] = groups else { return self.commit_in_two_phases(groups.iter().map(request).collect()).await };
        let reply = self.prewrite(&in_one_phase(request(group), self.timestamp().await?)).await?;
        (reply.one_pc_commit_ts != 0).then_some(())
    }

    async fn lock(&self, key: &Bytes, primary: &Bytes, start: Timestamp, for_update: Timestamp) -> Option<()> {
        let build = |context| {
            Command::PessimisticLock(PessimisticLockRequest {
                context,
                mutations: vec![Mutation { op: Op::PessimisticLock.into(), key: key.clone(), ..Default::default() }],
                primary_lock: primary.clone(),
                start_version: start.0,
                lock_ttl: LOCK_TTL_MS,
                for_update_ts: for_update.0,
                is_first_lock: key == primary,
                min_commit_ts: for_update.next().0,
                ..Default::default()
            })
        };
        let Reply::PessimisticLock(reply) = self.call(key, &build).await? else { return None };
        reply.errors.is_empty().then_some(())
    }

    /// The commits of the other groups follow after the return.
    async fn commit_in_two_phases(&self, prewrites: Vec<PrewriteRequest>) -> Option<()> {
        for reply in join_all(prewrites.iter().map(|request| self.prewrite(request))).await {
            reply.filter(|reply| reply.errors.is_empty())?;
        }
        let commit_version = self.timestamp().await?.0;
        let mut commits = prewrites.into_iter().map(move |prewrite| CommitRequest {
            keys: prewrite.mutations.into_iter().map(|mutation| mutation.key).collect(),
            start_version: prewrite.start_version,
            commit_version,
            ..Default::default()
        });
        self.commit(&commits.next()?).await?;
        for request in commits {
            let client = self.clone();
            tokio::spawn(async move { client.commit(&request).await });
        }
        Some(())
    }

    async fn prewrite(&self, request: &PrewriteRequest) -> Option<PrewriteResponse> {
        let build = |context| Command::Prewrite(PrewriteRequest { context, ..request.clone() });
        let Reply::Prewrite(reply) = self.call(&request.mutations[0].key, &build).await? else { return None };
        Some(reply)
    }

    async fn commit(&self, request: &CommitRequest) -> Option<()> {
        let build = |context| Command::Commit(CommitRequest { context, ..request.clone() });
        let Reply::Commit(reply) = self.call(&request.keys[0], &build).await? else { return None };
        reply.error.is_none().then_some(())
    }
}

/// The prewrite of an optimistic two-phase commit, without its context.
pub fn prewrite(pairs: Vec<(Bytes, Bytes)>, primary: &Bytes, start: Timestamp) -> PrewriteRequest {
    PrewriteRequest {
        txn_size: pairs.len() as u64,
        mutations: pairs.into_iter().map(|(key, value)| Mutation { key, value, ..Default::default() }).collect(),
        primary_lock: primary.clone(),
        start_version: start.0,
        min_commit_ts: start.next().0,
        lock_ttl: LOCK_TTL_MS,
        ..Default::default()
    }
}

/// Lets a prewrite of all keys commit them above a timestamp.
fn in_one_phase(request: PrewriteRequest, above: Timestamp) -> PrewriteRequest {
    let secondaries = request.mutations[1..].iter().map(|mutation| mutation.key.clone()).collect();
    PrewriteRequest { try_one_pc: true, use_async_commit: true, secondaries, min_commit_ts: above.next().0, ..request }
}
