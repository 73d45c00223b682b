//! The prewrites, which are the first phase of a commit: each key gets a lock with its new value (T22).

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use futures::StreamExt;
use layer::in_parallel;
use proto::kvrpcpb::prewrite_request::PessimisticAction;
use proto::kvrpcpb::{KeyError, LockInfo, Mutation, PrewriteRequest};
use types::Timestamp;

use super::options::Protocol;
use super::owner::Owner;
use crate::cluster::{MAX_PARALLEL, UndeterminedFlag};
use crate::error::Error;
use crate::resolver::{LockResolver, is_pessimistic};

/// The prewrites of one transaction, in one protocol.
pub struct Prewrite<'a> {
    pub owner: &'a Owner,
    /// The keys of the mutations, sorted.
    pub keys: &'a [Bytes],
    pub mutations: &'a [(Mutation, PessimisticAction)],
    /// The largest timestamp at which a pessimistic lock has read its key. Zero without pessimistic locks.
    pub for_update_ts: Timestamp,
    pub min_commit_ts: Timestamp,
    pub protocol: Protocol,
    pub undetermined: &'a UndeterminedFlag,
}

/// The result of prewrites that have not failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Prewritten {
    /// The transaction is committed at this timestamp, by one-phase commit or async commit.
    Committed(Timestamp),
    /// The keys are locked, and the primary key must be committed.
    Locked,
    /// A one-phase commit was not sent, because its keys lie in several regions after a split.
    Divided,
}

impl Prewritten {
    /// Combines the results of two batches. If a store has declined async commit for one batch, the whole commit needs
    /// a second phase.
    fn and(self, other: Self) -> Self {
        match (self, other) {
            (Self::Committed(one), Self::Committed(other)) => Self::Committed(one.max(other)),
            (Self::Divided, _) | (_, Self::Divided) => Self::Divided,
            _ => Self::Locked,
        }
    }
}

impl Prewrite<'_> {
    /// Prewrites all batches, which are ranges of indices into `keys`. After a failure no new request is sent. The
    /// requests in flight are still awaited, or their locks could be written after the clean-up.
    pub async fn run(&self, batches: Vec<Range<usize>>) -> Result<Prewritten, Error> {
        assert!(self.protocol != Protocol::OnePhase || batches.len() == 1, "T22: a one-phase commit is one request");
        let has_failed = &AtomicBool::new(false);
        let call = |batch| async move {
            let result = self.batch(batch, has_failed).await;
            has_failed.fetch_or(result.is_err(), Ordering::Relaxed);
            result
        };
        let results: Vec<_> = in_parallel(MAX_PARALLEL, batches.into_iter().map(call)).collect().await;
        results.into_iter().try_fold(Prewritten::Committed(Timestamp::ZERO), |all, one| Ok(all.and(one?)))
    }

    async fn batch(&self, mut batch: Range<usize>, has_failed: &AtomicBool) -> Result<Prewritten, Error> {
        let cluster = &self.owner.cluster;
        let mut result = Prewritten::Committed(Timestamp::ZERO);
        let mut resolver = LockResolver::new(cluster, Timestamp::ZERO);
        while !batch.is_empty() && !has_failed.load(Ordering::Relaxed) {
            let start = batch.start;
            let request = move |count: usize| self.request(start..start + count);
            let (count, response) =
                cluster.call_first::<PrewriteRequest>(&self.keys[batch.clone()], self.undetermined, &request).await?;
            let Some(response) = response else { return Ok(Prewritten::Divided) };
            if !response.errors.is_empty() {
                self.wait_for_locks(response.errors, &mut resolver)
                    .await
                    .map_err(|error| error.or_lost_lock(&self.keys[start..start + count]))?;
                continue;
            }
            result = result.and(match response.one_pc_commit_ts.max(response.min_commit_ts) {
                0 => Prewritten::Locked,
                commit_ts => Prewritten::Committed(Timestamp(commit_ts)),
            });
            batch.start += count;
        }
        Ok(result)
    }

    fn request(&self, part: Range<usize>) -> Option<PrewriteRequest> {
        let try_one_pc = self.protocol == Protocol::OnePhase;
        if try_one_pc && part.len() < self.keys.len() {
            return None;
        }
        let primary = &self.owner.primary;
        let use_async_commit = self.protocol == Protocol::Async;
        let mut request = PrewriteRequest {
            mutations: self.mutations[part.clone()].iter().map(|(mutation, _)| mutation.clone()).collect(),
            primary_lock: primary.clone(),
            start_version: self.owner.start_ts.get(),
            lock_ttl: self.owner.ttl_ms(),
            txn_size: self.keys.len() as u64,
            for_update_ts: self.for_update_ts.get(),
            min_commit_ts: self.min_commit_ts.get(),
            // A commit of the etcd gateway must get exactly `min_commit_ts`. That timestamp comes from the TSO, so no
            // other commit shares it, and it can be an etcd revision. A store that cannot commit at it only locks the
            // keys, and a second phase follows (E1).
            max_commit_ts: if try_one_pc && self.owner.is_unique() { self.min_commit_ts.get() } else { 0 },
            use_async_commit,
            try_one_pc,
            range_lock: self.owner.cluster.range_lock,
            epoch: self.owner.cluster.epoch,
            adds_no_data: self.owner.cluster.adds_no_data,
            ..Default::default()
        };
        if use_async_commit && self.keys[part.clone()].contains(primary) {
            request.secondaries = self.keys.iter().filter(|key| *key != primary).cloned().collect();
        }
        if self.for_update_ts != Timestamp::ZERO {
            request.pessimistic_actions = self.mutations[part].iter().map(|(_, action)| *action as i32).collect();
        }
        Some(request)
    }

    /// Resolves or waits for the locks that a prewrite has met, and returns when another try may succeed.
    ///
    /// The deadlock detector does not see this wait, so the wait must never form a cycle. A prewrite therefore waits
    /// only for an older transaction that is in its own commit, and that one waits only for still older ones. Any other
    /// live lock is a conflict.
    async fn wait_for_locks(&self, errors: Vec<KeyError>, resolver: &mut LockResolver<'_>) -> Result<(), Error> {
        let locks = errors.into_iter().map(Error::lock_in).collect::<Result<Vec<_>, _>>()?;
        let may_wait = |lock: &LockInfo| lock.lock_version < self.owner.start_ts.get() && !is_pessimistic(lock);
        resolver.resolve_or_conflict(locks, may_wait).await
    }
}
