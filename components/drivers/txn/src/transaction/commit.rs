//! Runs a commit: chooses between one-phase, async and two-phase commit (T22), runs the second phase, and finds out the
//! outcome after a lost answer (T23).
//!
//! A small transaction whose reads need validation is first tried as a *command*: one request, in which the region's
//! leader validates the reads and writes the keys (N6). A *unique* commit, which the etcd gateway uses, must have a
//! timestamp from the TSO that no other commit shares, because that timestamp becomes an etcd revision (E1).
//!
//! A `planted!` hook switches on a deliberate bug for mutation tests. All hooks are off in production.

use std::ops::Range;
use std::pin::pin;

use bytes::Bytes;
use futures::future::{Either, select};
use mvcc::{Outcome, key};
use proto::kvrpcpb::prewrite_request::PessimisticAction;
use proto::kvrpcpb::{CommitRequest, Mutation};
use proto::txn::{CommandRequest, command_response};
use types::{KeyRange, Timestamp, planted};

use super::options::Protocol;
use super::owner::Owner;
use super::prewrite::{Prewrite, Prewritten};
use super::validate::validate;
use crate::cluster::UndeterminedFlag;
use crate::command::Tried;
use crate::error::Error;
use crate::ranges::only;

/// The limits of an async commit. They are small, because its primary lock lists all keys.
const MAX_ASYNC_KEYS: usize = 256;
const MAX_ASYNC_KEY_BYTES: usize = 4 << 10;
/// The most written keys of a commit that is sent as a command.
const MAX_COMMAND_KEYS: usize = 512;

/// A transaction that has stopped reading and writing, with all that its commit needs.
pub struct Commit {
    pub owner: Owner,
    /// The keys of the mutations, sorted. There is at least one.
    pub keys: Vec<Bytes>,
    pub mutations: Vec<(Mutation, PessimisticAction)>,
    /// The largest timestamp at which a pessimistic lock has read its key. Zero without pessimistic locks.
    pub for_update_ts: Timestamp,
    /// The read ranges that must be validated at the commit timestamp.
    pub reads: Vec<KeyRange>,
    /// Whether the start timestamp was taken after the commit was called.
    pub is_start_fresh: bool,
    /// The fastest protocol that may still succeed.
    pub protocol: Protocol,
}

impl Commit {
    /// Commits, and returns the commit timestamp and the protocol that was used. After a conflict at a key that the
    /// transaction writes, `lost_at` is set to that key.
    ///
    /// A background task commits or removes the remaining locks. If the outcome is unknown, the locks stay, and the
    /// next request that meets them resolves them.
    pub async fn run(mut self, lost_at: &mut Option<Bytes>) -> Result<(Timestamp, Protocol), Error> {
        assert!(!self.keys.is_empty(), "a transaction without writes and locks needs no commit");
        assert_eq!(self.keys.len(), self.mutations.len(), "each key of a commit has one mutation");
        if let Some(command) = self.command()
            && let Some(commit_ts) = Box::pin(self.commit_at_leader(command)).await?
        {
            return Ok((commit_ts, Protocol::OnePhase));
        }
        let owner = self.owner.clone();
        let result = match select(pin!(self.decide()), owner.keep_alive()).await {
            Either::Left((result, _)) => result,
            Either::Right(((), decision)) => decision.await,
        };
        let Self { keys, protocol, for_update_ts, .. } = self;
        if let Err(Error::Conflict { key }) = &result {
            *lost_at = keys.binary_search(key).ok().map(|at| keys[at].clone());
        }
        let has_locks = protocol != Protocol::OnePhase || result.is_err() && for_update_ts != Timestamp::ZERO;
        let outcome = match &result {
            Ok(commit_ts) => Some(Outcome::Committed(*commit_ts)),
            Err(error) => (!error.is_undetermined()).then_some(Outcome::RolledBack),
        };
        if has_locks && let Some(outcome) = outcome {
            owner.cluster.clean_up(clean_up(owner.clone(), keys, protocol, outcome));
        }
        result.map(|commit_ts| (commit_ts, protocol))
    }

    /// Returns the commit as a command, if it qualifies. It must have reads to validate, all of them single keys (N6).
    /// It must hold no pessimistic lock, and no *range lock*: an advisory lock that keeps other writers out of key
    /// ranges.
    fn command(&self) -> Option<CommandRequest> {
        let is_plain = self.for_update_ts == Timestamp::ZERO && self.owner.cluster.range_lock == 0;
        if self.reads.is_empty()
            || !is_plain
            || self.protocol != Protocol::OnePhase
            || self.keys.len() > MAX_COMMAND_KEYS
        {
            return None;
        }
        let read = self.reads.iter().map(|range| (only(&range.start) == *range).then(|| range.start.clone()));
        Some(CommandRequest {
            start_ts: self.owner.start_ts.get(),
            keys: read.chain(self.keys.iter().cloned().map(Some)).collect::<Option<_>>()?,
            mutations: self.mutations.iter().map(|(mutation, _)| mutation.clone()).collect(),
            adds_no_data: self.owner.cluster.adds_no_data,
            ..Default::default()
        })
    }

    /// Sends the command, and returns its commit timestamp. `None` means that the command has had no effect, and never
    /// will. The caller then commits with prewrites, which either succeeds or reports the cause.
    async fn commit_at_leader(&self, command: CommandRequest) -> Result<Option<Timestamp>, Error> {
        let cluster = &self.owner.cluster;
        let retry = cluster.retry();
        let commit_ts = match cluster.try_command(&command, cluster.end_of_try(&retry), &retry).await? {
            Tried::Answered(command_response::Outcome::Done(done)) => Timestamp(done.commit_ts),
            Tried::Found(commit_ts) => commit_ts,
            Tried::Answered(_) | Tried::Unfit | Tried::Failed(_) => return Ok(None),
        };
        check_computed(self.owner.start_ts, commit_ts, None).map(Some)
    }

    async fn decide(&mut self) -> Result<Timestamp, Error> {
        let cluster = &self.owner.cluster;
        let too_early = if planted!("timestamp-beside-prewrite") { cluster.timestamp().await.ok() } else { None };
        loop {
            let batches = self.batches().await?;
            self.protocol = self.fastest(batches.len());
            let min_commit_ts = self.min_commit_ts().await?;
            let undetermined = UndeterminedFlag::default();
            let Self { owner, keys, mutations, .. } = &*self;
            let (for_update_ts, protocol) = (self.for_update_ts, self.protocol);
            let prewrite = Prewrite {
                owner,
                keys,
                mutations,
                for_update_ts,
                min_commit_ts,
                protocol,
                undetermined: &undetermined,
            };
            let result = prewrite.run(batches).await;
            // Only in one-phase and async commit can an unanswered prewrite have committed the transaction.
            let is_undetermined = undetermined.is_set() && protocol != Protocol::TwoPhase;
            match result {
                Ok(Prewritten::Committed(commit_ts)) if protocol != Protocol::TwoPhase => {
                    return check_computed(owner.start_ts, commit_ts, owner.is_unique().then_some(min_commit_ts));
                }
                Ok(Prewritten::Committed(_) | Prewritten::Locked) => break,
                Ok(Prewritten::Divided) if !is_undetermined => self.protocol = Protocol::Async,
                Ok(Prewritten::Divided) => return self.settle(Error::Conflict { key: self.keys[0].clone() }).await,
                Err(error) if is_undetermined => return self.settle(error).await,
                Err(error) => return Err(error),
            }
        }
        self.protocol = Protocol::TwoPhase;
        let undetermined = UndeterminedFlag::default();
        match self.commit_primary(&undetermined, too_early).await {
            Err(error) if undetermined.is_set() => self.settle(error).await,
            result => result,
        }
    }

    async fn batches(&self) -> Result<Vec<Range<usize>>, Error> {
        // A lock holds the primary key, and a long value is stored under a second copy of its key.
        let bytes = |at: usize| 2 * self.keys[at].len() + self.mutations[at].0.value.len() + self.owner.primary.len();
        self.owner.cluster.batches(&self.keys, &bytes).await
    }

    fn fastest(&self, batches: usize) -> Protocol {
        let key_bytes: usize = self.keys.iter().map(Bytes::len).sum();
        match self.protocol {
            // A validation needs the commit timestamp before the commit point. Only two-phase commit has that order
            // (T24).
            _ if !self.reads.is_empty() => Protocol::TwoPhase,
            Protocol::OnePhase if batches == 1 => Protocol::OnePhase,
            _ if self.owner.is_unique() => Protocol::TwoPhase,
            _ if self.keys.len() > MAX_ASYNC_KEYS || key_bytes > MAX_ASYNC_KEY_BYTES => Protocol::TwoPhase,
            allowed => allowed.max(Protocol::Async),
        }
    }

    async fn min_commit_ts(&self) -> Result<Timestamp, Error> {
        let next = self.owner.start_ts.max(self.for_update_ts).next();
        match self.protocol {
            // Readers cannot push a lock without a `min_commit_ts`. Each push would force a new commit timestamp, and
            // so another validation (T24).
            Protocol::TwoPhase if !self.reads.is_empty() => Ok(Timestamp::ZERO),
            Protocol::TwoPhase => Ok(next),
            _ if self.is_start_fresh && !self.owner.is_unique() => Ok(next),
            // The store computes a commit timestamp above all reads that it has seen. But a transaction that began
            // before this commit was called, and has not read yet, must not see the commit either. A new timestamp as
            // the lower bound ensures that.
            _ => self.owner.cluster.timestamp().await,
        }
    }

    /// Runs the second phase of a two-phase commit. The commit timestamp is taken after all keys are locked, so every
    /// read above it meets either a lock or the new version. `too_early` is always `None` in production.
    async fn commit_primary(
        &self,
        undetermined: &UndeterminedFlag,
        mut too_early: Option<Timestamp>,
    ) -> Result<Timestamp, Error> {
        let Owner { cluster, primary, .. } = &self.owner;
        let retry = cluster.retry();
        loop {
            let commit_ts = cluster.timestamp().await?;
            planted!("timestamp-beside-prewrite", commit_ts = too_early.take().unwrap_or(commit_ts));
            let request = self.owner.resolver().commit(vec![primary.clone()], commit_ts);
            if planted!("commit-beside-validate") {
                cluster.call(primary, request.clone()).await?;
            }
            // Validate first, because the commit of the primary key cannot be undone.
            validate(cluster, &self.reads, self.owner.start_ts, commit_ts, true).await?;
            match cluster.call_stored(key::encode(primary), undetermined, request).await?.1.error {
                None => return Ok(commit_ts),
                // A reader has pushed the lock's `min_commit_ts` and read past it. Retry with a timestamp above that
                // reader.
                Some(error) if error.commit_ts_expired.is_some() && !retry.left().is_zero() => {}
                Some(error) => return Err(Error::of_key(*error)),
            }
        }
    }

    /// Decides the outcome of a commit that has failed after a request without an answer. That request may have
    /// committed the transaction, or may still do so. Returns the commit timestamp, `failure` if the transaction is
    /// certainly rolled back, or `Undetermined`.
    async fn settle(&self, failure: Error) -> Result<Timestamp, Error> {
        if planted!("doubt-as-failure") {
            return Err(failure);
        }
        let resolver = self.owner.resolver();
        let decided = match self.protocol {
            Protocol::TwoPhase => None,
            _ => resolver.decide_by(&self.keys, Timestamp::ZERO).await.map_err(Error::undetermined)?,
        };
        let outcome = match decided {
            Some(outcome) => outcome,
            None => resolver.roll_back().await.map_err(Error::undetermined)?,
        };
        if let Outcome::Committed(commit_ts) = outcome {
            return Ok(commit_ts);
        }
        // "Rolled back" is certain only if GC cannot have deleted the record of a commit. So read the safe point now,
        // after the keys. Use the txn safe point, which is always at or above the GC safe point. The GC safe point
        // itself may be too low: a coordinator (PD) that was recovered after a data loss does not know its earlier
        // value (T18).
        let safe_points = self.owner.cluster.safe_points().await.map_err(Error::undetermined)?;
        if safe_points.txn >= self.owner.start_ts {
            let reason = "an answer was lost, and the transaction is older than the safe point".to_owned();
            return Err(Error::Undetermined { reason });
        }
        Err(failure)
    }
}

/// Checks a commit timestamp that a store has chosen. It must lie above `start_ts`. For a unique commit it must equal
/// `named`, the timestamp that the client has requested (E1). The error is `Undetermined`, because the writes may
/// already be visible (T23).
fn check_computed(start_ts: Timestamp, commit_ts: Timestamp, named: Option<Timestamp>) -> Result<Timestamp, Error> {
    if start_ts < commit_ts && named.is_none_or(|named| named == commit_ts) {
        return Ok(commit_ts);
    }
    let reason = format!("a store gives transaction {start_ts} the impossible commit timestamp {commit_ts}");
    Err(Error::Undetermined { reason })
}

/// Commits or rolls back the remaining locks of a decided transaction. If that fails, later readers or the GC's
/// resolve-locks pass resolve them.
async fn clean_up(owner: Owner, mut keys: Vec<Bytes>, protocol: Protocol, outcome: Outcome) {
    let resolver = owner.resolver();
    let Outcome::Committed(commit_ts) = outcome else {
        let _ = resolver.finish(&keys, outcome).await;
        return;
    };
    if protocol == Protocol::TwoPhase {
        keys.retain(|key| *key != owner.primary);
    }
    let _ = owner.cluster.call_all::<CommitRequest>(&keys, &|keys| resolver.commit(keys, commit_ts)).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_impossible_commit_timestamp_leaves_the_outcome_unknown() {
        let check = |at: u64, named: Option<u64>| check_computed(Timestamp(10), Timestamp(at), named.map(Timestamp));
        assert!(check(11, None).is_ok() && check(12, Some(12)).is_ok());
        assert!(matches!(check(10, None), Err(Error::Undetermined { .. })));
        assert!(matches!(check(13, Some(12)), Err(Error::Undetermined { .. })));
    }
}
