//! How foreign clients commit and give up.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use mvcc::Command;
use proto::kvrpcpb::prewrite_request::{ForUpdateTsConstraint, PessimisticAction};
use proto::kvrpcpb::{
    BatchRollbackRequest, CommitRequest, Mutation, Op, PessimisticRollbackRequest, PrewriteRequest, PrewriteResponse,
    TxnHeartBeatRequest,
};
use txn::Error;
use types::{RequestError, Timestamp, planted};

use super::{Foreign, gave_up};
use crate::node::txn::mix::Style;

/// Whether a request without a clear answer may have decided the transaction.
type Doubt = AtomicBool;

impl Foreign {
    /// Returns as soon as the outcome is known. The other requests follow in the background.
    pub(in crate::clients::txn) async fn commit(mut self) -> Result<Timestamp, Error> {
        self.deadline = self.user.deadline();
        for (key, _) in &self.locks {
            self.writes.entry(key.clone()).or_insert((Op::Lock, Bytes::new()));
        }
        if self.writes.is_empty() {
            return Ok(self.start_ts);
        }
        let outcome = self.decide_commit().await;
        let commit_ts = outcome.as_ref().ok().copied();
        let is_in_doubt = outcome.as_ref().is_err_and(Error::is_undetermined);
        // The Rust clients roll back after every failed commit, even an unknown one (T14).
        if !is_in_doubt || self.style == Style::Rust {
            self.user.client.host().clone().spawn(async move { _ = self.end_keys(commit_ts).await });
        }
        outcome.map(|(commit_ts, _)| commit_ts)
    }

    /// Frees the pessimistic locks of a transaction that has prewritten nothing.
    pub(in crate::clients::txn) async fn rollback(mut self) {
        self.deadline = self.user.deadline();
        for (key, _) in &self.locks {
            // Go may name no key, and then means the whole region.
            let keys = if self.user.one_in(3) { Vec::new() } else { vec![key.clone()] };
            let start_version = self.start_ts.0;
            let for_update_ts = self.for_update_ts.0;
            _ = self.send(key, PessimisticRollbackRequest { start_version, for_update_ts, keys, context: None }).await;
        }
    }

    /// The commit timestamp, and whether locks are left.
    async fn decide_commit(&self) -> Result<(Timestamp, bool), Error> {
        let mut batches = self.batches(self.writes.keys().cloned()).await?;
        if self.user.one_in(4) {
            batches = batches.into_iter().flatten().map(|key| vec![key]).collect();
        }
        let model = self.prewrite_model(batches.len()).await?;
        let doubts: Vec<Doubt> = batches.iter().map(|_| Doubt::default()).collect();
        let answers =
            join_all(batches.iter().zip(&doubts).map(|(keys, doubt)| self.prewrite(&model, keys, doubt))).await;
        let may_decide = model.use_async_commit || model.try_one_pc;
        let answers = answers.into_iter().collect::<Result<Vec<_>, _>>();
        let answers = answers.map_err(|error| unknown_if(may_decide && doubts.iter().any(is_set), error))?;
        if answers[0].one_pc_commit_ts != 0 {
            return Ok((Timestamp(answers[0].one_pc_commit_ts), false));
        }
        let least = answers.iter().map(|answer| Timestamp(answer.min_commit_ts));
        if model.use_async_commit && least.clone().all(|least| least != Timestamp::ZERO) {
            return Ok((least.max().unwrap_or_default(), true));
        }
        let doubt = Doubt::default();
        let committed = self.commit_primary(&model.primary_lock, &doubt).await;
        committed.map(|commit_ts| (commit_ts, true)).map_err(|error| unknown_if(is_set(&doubt), error))
    }

    /// What all prewrites of the transaction have in common.
    async fn prewrite_model(&self, batches: usize) -> Result<PrewriteRequest, Error> {
        // Go may choose another primary key than the one that its pessimistic locks name.
        let locked = if self.user.one_in(3) { self.locks.last() } else { self.locks.first() };
        let primary = locked.map(|(key, _)| key).or(self.writes.keys().next()).cloned().unwrap_or_default();
        let protocol = self.user.within(0, 2);
        let mut model = PrewriteRequest {
            secondaries: self.writes.keys().filter(|key| **key != primary).cloned().collect(),
            primary_lock: primary,
            start_version: self.start_ts.0,
            lock_ttl: self.ttl_ms(self.for_update_ts),
            for_update_ts: self.for_update_ts.0,
            txn_size: self.writes.len() as u64,
            use_async_commit: protocol > 0,
            try_one_pc: protocol > 1 && batches == 1,
            ..Default::default()
        };
        if self.style == Style::Rust {
            return Ok(model);
        }
        model.min_commit_ts = self.start_ts.max(self.for_update_ts).next().0;
        if model.use_async_commit {
            // A short window lets some of the prewrites fall back to two phases.
            let window = Duration::from_millis(if self.user.one_in(3) { self.user.within(0, 6) } else { 2000 });
            let now = self.user.client.timestamp().await?;
            (model.min_commit_ts, model.max_commit_ts) = (now.next().0.max(model.min_commit_ts), now.plus(window).0);
            model.lock_ttl = self.ttl_ms(now).max(now.plus(window).since(self.start_ts).as_millis() as u64 + 1);
        }
        Ok(model)
    }

    async fn prewrite(
        &self,
        model: &PrewriteRequest,
        keys: &[Bytes],
        doubt: &Doubt,
    ) -> Result<PrewriteResponse, Error> {
        let mut request = model.clone();
        if self.style == Style::Go && !(model.use_async_commit && keys.contains(&model.primary_lock)) {
            request.secondaries.clear();
        }
        for (index, key) in (0..).zip(keys) {
            let (op, value) = self.writes[key].clone();
            request.mutations.push(Mutation { op: op.into(), key: key.clone(), value, ..Default::default() });
            let lock = self.locks.iter().find(|(locked, _)| locked == key).and_then(|(_, at)| *at);
            let action = match lock {
                Some(_) => PessimisticAction::DoPessimisticCheck,
                None if self.locks.is_empty() => PessimisticAction::SkipPessimisticCheck,
                None => PessimisticAction::DoConstraintCheck,
            };
            request.pessimistic_actions.extend((model.for_update_ts != 0).then_some(i32::from(action)));
            let constraint = lock.map(|at| ForUpdateTsConstraint { index, expected_for_update_ts: at.0 });
            request.for_update_ts_constraints.extend(constraint);
        }
        loop {
            let mut answer = self.send_deciding(keys, request.clone(), doubt).await?;
            let Some(error) = answer.errors.pop() else {
                doubt.store(false, Ordering::Relaxed);
                return Ok(answer);
            };
            if model.for_update_ts == 0 && error.locked.as_ref().is_some_and(|lock| lock.lock_version > self.start_ts.0)
            {
                return Err(gave_up(error));
            }
            self.clear(error).await?;
        }
    }

    async fn commit_primary(&self, primary: &Bytes, doubt: &Doubt) -> Result<Timestamp, Error> {
        let keys = vec![primary.clone()];
        let start_version = self.start_ts.0;
        if self.user.one_in(8) {
            let primary_lock = primary.clone();
            let advise_lock_ttl = self.ttl_ms(self.user.client.timestamp().await?);
            self.send(
                primary,
                TxnHeartBeatRequest { primary_lock, start_version, advise_lock_ttl, ..Default::default() },
            )
            .await?;
        }
        loop {
            let commit_ts = self.user.client.timestamp().await?;
            let request =
                CommitRequest { keys: keys.clone(), start_version, commit_version: commit_ts.0, ..Default::default() };
            let Some(error) = self.send_deciding(&keys, request, doubt).await?.error else { return Ok(commit_ts) };
            // These two answers hold for an earlier copy too. An abort may mean that the record is collected (T18).
            if error.commit_ts_expired.is_some() || error.txn_lock_not_found.is_some() {
                doubt.store(false, Ordering::Relaxed);
            }
            if error.commit_ts_expired.is_none() {
                return Err(gave_up(error));
            }
        }
    }

    /// Sends a prewrite or a commit. After an unknown outcome the client repeats it, or gives up.
    async fn send_deciding<C: Command>(&self, keys: &[Bytes], request: C, doubt: &Doubt) -> Result<C::Response, Error> {
        let request = request.into();
        loop {
            match self.call(self.target(keys), keys, &request).await {
                Ok((_, answer)) => return Ok(C::response(answer).expect("the answer fits the request")),
                Err(error @ RequestError::Undetermined { .. }) => {
                    // An old client-go has a doubt only after a failure of the transport, and after no answer (T13).
                    if !planted!("unknown-as-region-error") {
                        doubt.store(true, Ordering::Relaxed);
                    }
                    if self.user.one_in(3) {
                        return Err(gave_up(error));
                    }
                    self.pause().await?;
                }
                Err(error) => return Err(Error::Request(error)),
            }
        }
    }

    /// Commits all keys, or rolls them back. The regions come in any order.
    async fn end_keys(&mut self, committed: Option<(Timestamp, bool)>) -> Result<(), Error> {
        self.deadline = self.user.deadline();
        let this = &*self;
        let start_version = self.start_ts.0;
        let end = |keys: Vec<Bytes>| async move {
            match committed {
                Some((_, false)) => {}
                Some((Timestamp(commit_version), true)) => {
                    let request =
                        CommitRequest { keys: keys.clone(), start_version, commit_version, ..Default::default() };
                    _ = this.send_all(&keys, request).await;
                }
                None => {
                    let request = BatchRollbackRequest { keys: keys.clone(), start_version, ..Default::default() };
                    _ = this.send_all(&keys, request).await;
                }
            }
        };
        join_all(this.batches(this.writes.keys().cloned()).await?.into_iter().map(end)).await;
        Ok(())
    }
}

fn is_set(doubt: &Doubt) -> bool {
    doubt.load(Ordering::Relaxed)
}

fn unknown_if(is_in_doubt: bool, error: Error) -> Error {
    if is_in_doubt { Error::Undetermined { reason: error.to_string() } } else { error }
}
