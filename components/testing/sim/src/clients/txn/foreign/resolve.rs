//! What foreign clients do about the lock of another transaction.

use bytes::Bytes;
use proto::kvrpcpb::{
    Action, CheckSecondaryLocksRequest, CheckTxnStatusRequest, CleanupRequest, KeyError, LockInfo, Op,
    PessimisticRollbackRequest, ResolveLockRequest,
};
use txn::Error;
use types::Timestamp;

use super::{Foreign, gave_up};
use crate::node::txn::mix::Style;

/// What the primary key says of a transaction.
enum Status {
    Alive,
    /// It is alive, and will commit above the reader's timestamp.
    Pushed,
    /// Its commit timestamp, or zero after a rollback.
    Ended(u64),
    /// The met lock is pessimistic, and may go. Nothing is known of the transaction.
    Stale,
}

impl Foreign {
    /// Prepares the next try of a read.
    pub(super) async fn pass(&mut self, error: KeyError) -> Result<(), Error> {
        let lock = error.locked.as_deref().ok_or_else(|| gave_up(&error))?;
        let status = self.status(lock, self.start_ts).await?;
        match status {
            Status::Pushed => self.context.resolved_locks.push(lock.lock_version),
            // Go resolves in the background, and reads past the lock meanwhile.
            Status::Ended(commit_ts) if self.style == Style::Go && self.user.one_in(2) => {
                let is_visible = commit_ts != 0 && commit_ts <= self.start_ts.0;
                let list =
                    if is_visible { &mut self.context.committed_locks } else { &mut self.context.resolved_locks };
                list.push(lock.lock_version);
            }
            _ => self.resolve(lock, status).await?,
        }
        if self.user.client.host().now() < self.deadline { Ok(()) } else { Err(gave_up(error)) }
    }

    /// Prepares the next try of a write.
    pub(super) async fn clear(&self, error: KeyError) -> Result<(), Error> {
        let lock = error.locked.as_deref().ok_or_else(|| gave_up(&error))?;
        self.resolve(lock, self.status(lock, Timestamp::ZERO).await?).await?;
        if self.user.client.host().now() < self.deadline { Ok(()) } else { Err(gave_up(error)) }
    }

    async fn resolve(&self, lock: &LockInfo, status: Status) -> Result<(), Error> {
        let is_pessimistic = lock.lock_type() == Op::PessimisticLock;
        match status {
            Status::Alive | Status::Pushed => self.pause().await,
            Status::Ended(commit_version) if self.style == Style::Rust || !is_pessimistic => {
                let is_lite = self.style == Style::Go && self.user.one_in(2);
                self.finish(lock.lock_version, commit_version, &lock.key, is_lite).await
            }
            Status::Ended(_) | Status::Stale => {
                let start_version = lock.lock_version;
                let keys = vec![lock.key.clone()];
                let request =
                    PessimisticRollbackRequest { start_version, for_update_ts: u64::MAX, keys, context: None };
                self.send(&lock.key, request).await.map(drop)
            }
        }
    }

    /// Commits or rolls back a transaction's lock on a key; unless `is_lite`, all its locks in the key's region.
    async fn finish(&self, start_version: u64, commit_version: u64, key: &Bytes, is_lite: bool) -> Result<(), Error> {
        let keys = if is_lite { vec![key.clone()] } else { Vec::new() };
        let request = ResolveLockRequest { start_version, commit_version, keys, ..Default::default() };
        self.send(key, request).await?.error.map_or(Ok(()), |error| Err(gave_up(error)))
    }

    async fn status(&self, lock: &LockInfo, reader: Timestamp) -> Result<Status, Error> {
        let now = self.user.client.timestamp().await?;
        match self.style {
            Style::Rust if !has_expired(lock, now) => Ok(Status::Alive),
            Style::Rust => self.clean_up(lock, now).await,
            Style::Go => self.check_status(lock, reader, now).await,
        }
    }

    async fn clean_up(&self, lock: &LockInfo, now: Timestamp) -> Result<Status, Error> {
        let (key, start_version) = (lock.primary_lock.clone(), lock.lock_version);
        let answer =
            self.send(&lock.primary_lock, CleanupRequest { key, start_version, current_ts: now.0, context: None });
        let answer = answer.await?;
        match answer.error {
            None => Ok(Status::Ended(answer.commit_version)),
            Some(error) if error.locked.is_some() => Ok(Status::Alive),
            Some(error) => Err(gave_up(error)),
        }
    }

    async fn check_status(&self, lock: &LockInfo, reader: Timestamp, now: Timestamp) -> Result<Status, Error> {
        let is_pessimistic = lock.lock_type() == Op::PessimisticLock;
        let mut request = CheckTxnStatusRequest {
            primary_key: lock.primary_lock.clone(),
            lock_ts: lock.lock_version,
            caller_start_ts: reader.0,
            current_ts: if lock.lock_ttl == 0 { u64::MAX } else { now.0 },
            rollback_if_not_exist: has_expired(lock, now),
            resolving_pessimistic_lock: is_pessimistic,
            verify_is_primary: true,
            ..Default::default()
        };
        loop {
            let answer = self.send(&lock.primary_lock, request.clone()).await?;
            return match (answer.action(), answer.error, answer.lock_info) {
                (_, Some(error), _) if error.txn_not_found.is_some() => Ok(Status::Alive),
                (_, Some(error), _) if error.primary_mismatch.is_some() && is_pessimistic => Ok(Status::Stale),
                (_, Some(error), _) => Err(gave_up(error)),
                (_, _, Some(primary))
                    if primary.use_async_commit && !request.force_sync_commit && has_expired(&primary, now) =>
                {
                    let Some(commit_ts) = self.decide(&primary).await? else {
                        request.force_sync_commit = true;
                        continue;
                    };
                    Ok(Status::Ended(commit_ts))
                }
                (Action::MinCommitTsPushed, ..) => Ok(Status::Pushed),
                _ if answer.lock_ttl != 0 => Ok(Status::Alive),
                (Action::TtlExpirePessimisticRollback | Action::LockNotExistDoNothing, ..) => Ok(Status::Stale),
                _ => Ok(Status::Ended(answer.commit_version)),
            };
        }
    }

    /// Ends an async commit, with the primary key last. `None` if a part of the transaction has fallen back to two
    /// phases.
    async fn decide(&self, primary: &LockInfo) -> Result<Option<u64>, Error> {
        let (start_version, mut commit_ts) = (primary.lock_version, primary.min_commit_ts);
        for keys in self.batches(primary.secondaries.iter().cloned()).await? {
            let request = CheckSecondaryLocksRequest { keys: keys.clone(), start_version, context: None };
            let answer = self.send_all(&keys, request).await?;
            if let Some(error) = answer.error {
                return Err(gave_up(error));
            }
            if answer.locks.len() < keys.len() {
                commit_ts = answer.commit_ts;
                break;
            }
            if answer.locks.iter().any(|lock| !lock.use_async_commit) {
                return Ok(None);
            }
            commit_ts = answer.locks.iter().map(|lock| lock.min_commit_ts).fold(commit_ts, u64::max);
        }
        for key in primary.secondaries.iter().chain([&primary.key]) {
            self.finish(start_version, commit_ts, key, true).await?;
        }
        Ok(Some(commit_ts))
    }
}

fn has_expired(lock: &LockInfo, now: Timestamp) -> bool {
    lock.lock_ttl == 0 || Timestamp(lock.lock_version).physical_ms() + lock.lock_ttl < now.physical_ms()
}
