//! Transactions as the clients for Go and Rust run them, by plain requests of `mvcc`.
//!
//! They share only routing and timestamps with the crate `txn`, and keep the habits that make T13 and T14 necessary.
//!
//! Reading order: this file (reads and pessimistic locks), `resolve` (the locks of other transactions), `commit`.

mod commit;
mod resolve;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use layer::Target;
use mvcc::{Command, key};
use proto::kvrpcpb::{
    BatchGetRequest, Context, GetRequest, KeyError, KvPair, Mutation, Op, PessimisticLockKeyResultType,
    PessimisticLockRequest, PessimisticLockWakeUpMode, ScanRequest,
};
use txn::Error;
use types::{Instant, KeyRange, RegionDescriptor, RequestError, Timestamp, successor};

use super::user::User;
use crate::node::txn::mix::Style;

/// One transaction of a foreign client.
pub(super) struct Foreign {
    style: Style,
    user: Arc<User>,
    pub(super) start_ts: Timestamp,
    /// Of the operation under way.
    deadline: Instant,
    writes: BTreeMap<Bytes, (Op, Bytes)>,
    /// The keys that were to be locked, in their order. Each has the `for_update_ts` of its lock once that is certain.
    locks: Vec<(Bytes, Option<Timestamp>)>,
    /// Zero in an optimistic transaction.
    for_update_ts: Timestamp,
    /// The transactions whose locks a read passes, or takes as committed.
    context: Context,
}

impl Foreign {
    pub(crate) async fn begin(user: Arc<User>, style: Style) -> Result<Self, Error> {
        let start_ts = user.client.timestamp().await?;
        let deadline = user.deadline();
        let context = Context { replica_read: user.reads_at_replica(), ..Default::default() };
        let (writes, locks, for_update_ts) = Default::default();
        Ok(Self { style, user, start_ts, deadline, writes, locks, for_update_ts, context })
    }

    /// Whether the client has pessimistic transactions here.
    pub(super) fn can_lock(&self) -> bool {
        self.style == Style::Go
    }

    pub(super) fn write(&mut self, op: Op, key: Bytes, value: Bytes) {
        self.writes.insert(key, (op, value));
    }

    /// Makes the transaction pessimistic without a lock. Its prewrites then check nothing.
    pub(super) fn write_blindly(&mut self) {
        self.for_update_ts = self.start_ts;
    }

    /// No read sees the transaction's own writes.
    pub(crate) async fn get(&mut self, key: Bytes) -> Result<Option<Bytes>, Error> {
        self.deadline = self.user.deadline();
        loop {
            let context = Some(self.context.clone());
            let version = self.start_ts.0;
            let answer =
                self.send(&key, GetRequest { context, key: key.clone(), version, ..Default::default() }).await?;
            match answer.error {
                Some(error) => self.pass(*error).await?,
                None => return Ok((!answer.not_found).then_some(answer.value)),
            }
        }
    }

    pub(super) async fn batch_get(&mut self, keys: &[Bytes]) -> Result<Vec<Option<Bytes>>, Error> {
        self.deadline = self.user.deadline();
        let mut found = BTreeMap::new();
        for batch in self.batches(keys.iter().cloned()).await? {
            loop {
                let context = Some(self.context.clone());
                let version = self.start_ts.0;
                let request = BatchGetRequest { context, keys: batch.clone(), version, ..Default::default() };
                let answer = self.send_all(&batch, request).await?;
                if let Some(pairs) = self.take_page(answer.error, answer.pairs).await? {
                    break found.extend(pairs);
                }
            }
        }
        Ok(keys.iter().map(|key| found.get(key).cloned()).collect())
    }

    /// All pairs of a range with two borders, in small pages.
    pub(super) async fn scan(&mut self, mut rest: KeyRange, reverse: bool) -> Result<Vec<(Bytes, Bytes)>, Error> {
        self.deadline = self.user.deadline();
        let limit = self.user.within(2, 12) as u32;
        let mut found = Vec::new();
        while rest.start < rest.end {
            let (target, start_key, end_key) = match reverse {
                true => (Target::before(key::encode(&rest.end), self.deadline), rest.end.clone(), rest.start.clone()),
                false => (Target::at(key::encode(&rest.start), self.deadline), rest.start.clone(), rest.end.clone()),
            };
            let context = Some(self.context.clone());
            let version = self.start_ts.0;
            let request = ScanRequest { context, start_key, end_key, limit, version, reverse, ..Default::default() };
            let (region, answer) = self.repeat(target, &[], request).await?;
            let Some(pairs) = self.take_page(answer.error, answer.pairs).await? else { continue };
            let border = |row: &Bytes| key::decode(row).unwrap_or_default();
            match (pairs.last().filter(|_| pairs.len() == limit as usize), reverse) {
                (Some((last, _)), true) => rest.end = last.clone(),
                (Some((last, _)), false) => rest.start = successor(last),
                (None, true) => rest.end = border(&region.range.start),
                (None, false) if region.range.end.is_empty() => rest.start = rest.end.clone(),
                (None, false) => rest.start = border(&region.range.end),
            }
            found.extend(pairs);
        }
        Ok(found)
    }

    /// The pairs of an answer. `None` if it met locks, and must be asked for again.
    async fn take_page(
        &mut self,
        error: Option<Box<KeyError>>,
        pairs: Vec<KvPair>,
    ) -> Result<Option<Vec<(Bytes, Bytes)>>, Error> {
        match error.or_else(|| pairs.iter().find_map(|pair| pair.error.clone())) {
            Some(error) => self.pass(*error).await.map(|()| None),
            None => Ok(Some(pairs.into_iter().map(|pair| (pair.key, pair.value)).collect())),
        }
    }

    /// Locks a key, and reads its newest value.
    pub(super) async fn get_for_update(&mut self, key: Bytes) -> Result<Option<Bytes>, Error> {
        self.deadline = self.user.deadline();
        let place = self.locks.len();
        let is_forced = self.user.one_in(3);
        self.locks.push((key.clone(), None));
        loop {
            self.for_update_ts = self.for_update_ts.max(self.user.client.timestamp().await?);
            let mutation = Mutation { op: Op::PessimisticLock.into(), key: key.clone(), ..Default::default() };
            let mut request = PessimisticLockRequest {
                mutations: vec![mutation],
                primary_lock: self.locks[0].0.clone(),
                start_version: self.start_ts.0,
                lock_ttl: self.ttl_ms(self.for_update_ts),
                for_update_ts: self.for_update_ts.0,
                is_first_lock: place == 0,
                return_values: true,
                min_commit_ts: self.for_update_ts.next().0,
                ..Default::default()
            };
            if is_forced {
                request.wake_up_mode = PessimisticLockWakeUpMode::WakeUpModeForceLock.into();
            }
            let mut answer = self.send(&key, request).await?;
            match (answer.errors.pop(), answer.results.pop()) {
                (Some(error), _) if error.conflict.is_some() => self.pause().await?,
                (Some(error), _) => self.clear(error).await?,
                (None, Some(result)) => {
                    assert_ne!(
                        result.r#type(),
                        PessimisticLockKeyResultType::LockResultFailed,
                        "a failure has an error"
                    );
                    self.for_update_ts = self.for_update_ts.max(Timestamp(result.locked_with_conflict_ts));
                    self.locks[place].1 = Some(self.for_update_ts);
                    return Ok(result.existence.then_some(result.value));
                }
                (None, None) => {
                    self.locks[place].1 = Some(self.for_update_ts);
                    return Ok(answer.values.pop().filter(|_| !answer.not_founds[0]));
                }
            }
        }
    }

    /// The ttl of a lock that is made at `now`. It counts from the start timestamp.
    fn ttl_ms(&self, now: Timestamp) -> u64 {
        (now.since(self.start_ts) + self.user.mix().lock_ttl).as_millis() as u64
    }

    /// Waits a little before another try.
    async fn pause(&self) -> Result<(), Error> {
        let host = self.user.client.host();
        if host.now() >= self.deadline {
            return Err(gave_up("the time is over"));
        }
        host.sleep(Duration::from_millis(self.user.within(2, 120))).await;
        Ok(())
    }

    /// Keys by their regions, as far as the client knows them.
    async fn batches(&self, keys: impl Iterator<Item = Bytes>) -> Result<Vec<Vec<Bytes>>, Error> {
        let mut batches = BTreeMap::<_, Vec<Bytes>>::new();
        for key in keys {
            let region = self.user.client.host().locate(&Target::at(key::encode(&key), self.deadline)).await;
            batches.entry(region.map_err(Error::Request)?.id).or_default().push(key);
        }
        Ok(batches.into_values().collect())
    }

    async fn send<C: Command>(&self, key: &Bytes, request: C) -> Result<C::Response, Error> {
        self.send_all(std::slice::from_ref(key), request).await
    }

    async fn send_all<C: Command>(&self, keys: &[Bytes], request: C) -> Result<C::Response, Error> {
        Ok(self.repeat(self.target(keys), keys, request).await?.1)
    }

    fn target(&self, keys: &[Bytes]) -> Target {
        Target::at(key::encode(&keys[0]), self.deadline)
    }

    /// Sends a request again after each unknown outcome.
    async fn repeat<C: Command>(
        &self,
        target: Target,
        keys: &[Bytes],
        request: C,
    ) -> Result<(Arc<RegionDescriptor>, C::Response), Error> {
        let request = request.into();
        loop {
            match self.call(target.clone(), keys, &request).await {
                Ok((region, answer)) => return Ok((region, C::response(answer).expect("the answer fits the request"))),
                Err(RequestError::Undetermined { .. }) => self.pause().await?,
                Err(error) => return Err(Error::Request(error)),
            }
        }
    }

    /// Sends a request to the region that holds all of `keys`.
    async fn call(
        &self,
        target: Target,
        keys: &[Bytes],
        request: &mvcc::Request,
    ) -> Result<(Arc<RegionDescriptor>, mvcc::Answer), RequestError> {
        let build = |region: &RegionDescriptor| {
            keys.iter().all(|key| region.range.contains(&key::encode(key))).then(|| request.clone())
        };
        let (region, answer) = self.user.client.host().call(target, &build).await?;
        Ok((region, answer.ok_or(RequestError::ServerIsBusy { reason: "a split has divided the keys" })?))
    }
}

fn gave_up(reason: impl std::fmt::Debug) -> Error {
    Error::Aborted { reason: format!("{reason:?}") }
}
