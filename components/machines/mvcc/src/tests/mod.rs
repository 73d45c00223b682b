//! Tests of the layer in a sandbox without raft: one region, a TSO that the test controls, and direct access to the
//! stored keys. This file has the helpers that the tests share.

mod contract;
mod formats;
mod gaps;
mod gc;
mod journal;
mod locking;
mod memory;
mod model;
mod parts;
mod status;
mod steps;
mod writes;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use engine::IterRange;
use futures::channel::oneshot;
use futures::{FutureExt, StreamExt};
use layer::Sandbox;
use observe::{Registry, TxnMetrics};
use proto::kvrpcpb::{CommitRequest, GetRequest, GetResponse, KeyError, Mutation, Op, PrewriteRequest};
use proto::txn::DetectRequest;
use types::seed::Rng;
use types::{ColumnFamily, KeyRange, RegionDescriptor, RequestError, Responder, SafePoints, StoreId, Timestamp};

use crate::{Answer, Command, LayerTask, LockBounds, Mvcc, Outcome, Resolve, TaskQueue};

const MAX: u64 = u64::MAX;

struct Region {
    sandbox: Sandbox<Mvcc>,
    queue: TaskQueue,
    bounds: LockBounds,
    /// The timestamp and the safe points with which the TSO will answer next.
    oracle: (u64, SafePoints),
    /// How many requests the TSO has answered.
    syncs: usize,
    /// The tasks that ask the store to end a transaction at its primary key. The test answers them.
    resolves: Vec<(Resolve, Responder<Option<Outcome>>)>,
}

/// A request whose answer may not have come yet.
struct Pending<C: Command>(oneshot::Receiver<Result<Answer, RequestError>>, std::marker::PhantomData<C>);

impl<C: Command> Pending<C> {
    fn poll(&mut self) -> Option<C::Response> {
        self.0.try_recv().unwrap().map(|answer| C::response(answer.unwrap()).unwrap())
    }
}

impl Region {
    fn new() -> Self {
        Self::with_bounds(LockBounds::default())
    }

    fn with_bounds(bounds: LockBounds) -> Self {
        let (mvcc, queue) = Mvcc::with_bounds(TxnMetrics::new(&Registry::new(), StoreId(1)), bounds);
        let sandbox = Sandbox::new(mvcc, RegionDescriptor::default());
        Self { sandbox, queue, bounds, oracle: (1, SafePoints::default()), syncs: 0, resolves: Vec::new() }
    }

    /// Returns the region under a new leader at another store: with the same stored data, and an empty memory.
    fn next_tenure(&self) -> Self {
        let next = Self::with_bounds(self.bounds);
        let sandbox =
            Sandbox::on(next.sandbox.layer().clone(), RegionDescriptor::default(), Arc::clone(self.sandbox.state()));
        Self { sandbox, oracle: self.oracle, ..next }
    }

    fn send<C: Command>(&mut self, request: C) -> Pending<C> {
        let (sender, receiver) = oneshot::channel();
        self.sandbox.call(request.into(), false, Responder::new(|answer| drop(sender.send(answer))));
        self.pass(0);
        Pending(receiver, std::marker::PhantomData)
    }

    fn call<C: Command>(&mut self, request: C) -> C::Response {
        self.send(request).poll().expect("the request does not wait")
    }

    /// Advances the clock, and runs all queued tasks except those in `resolves`.
    fn pass(&mut self, millis: u64) {
        self.sandbox.pass(Duration::from_millis(millis));
        while let Some(task) = self.queue.next().now_or_never().flatten() {
            match task {
                LayerTask::Command(_) | LayerTask::Timestamps { .. } => panic!("the crate `txn` tests commands"),
                LayerTask::Sync(responder) => {
                    self.syncs += 1;
                    responder.respond(Some((Timestamp(self.oracle.0), self.oracle.1)));
                }
                LayerTask::Serve(_) => unreachable!("a sandbox has no store"),
                LayerTask::Resolve(resolve, responder) => self.resolves.push((resolve, responder)),
                LayerTask::Close { .. } => unreachable!("these tests have no follower"),
                LayerTask::Detect { edge, responder, .. } => {
                    responder.respond(Some(self.call(DetectRequest { edge: Some(edge), withdraw: false }).cycle))
                }
            }
            self.sandbox.pass(Duration::ZERO);
        }
    }

    fn learn(&mut self, safe_point: u64) {
        self.oracle.1 = SafePoints { gc: Timestamp(safe_point), txn: Timestamp(safe_point), ..SafePoints::default() };
        self.sandbox.layer().learn(self.oracle.1);
    }

    fn get(&mut self, key: &str, version: u64) -> GetResponse {
        self.call(GetRequest { key: bytes(key), version, ..Default::default() })
    }

    /// Returns the value of a key at a timestamp. The key must not be locked.
    fn value(&mut self, key: &str, version: u64) -> Option<String> {
        let response = self.get(key, version);
        assert_eq!(response.error, None);
        (!response.not_found).then(|| String::from_utf8(response.value.to_vec()).unwrap())
    }

    fn commit(&mut self, keys: &[&str], start_version: u64, commit_version: u64) -> Option<Box<KeyError>> {
        self.call(CommitRequest { keys: all(keys), start_version, commit_version, ..Default::default() }).error
    }

    /// Commits one mutation in two phases.
    fn write(&mut self, mutation: Mutation, start_ts: u64, commit_ts: u64) {
        let key = String::from_utf8(mutation.key.to_vec()).unwrap();
        assert_eq!(self.call(prewrite(vec![mutation], start_ts)).errors, []);
        assert_eq!(self.commit(&[&key], start_ts, commit_ts), None);
    }

    /// Returns how many keys the column families `default`, `lock` and `write` have.
    fn stored(&self) -> [usize; 3] {
        ColumnFamily::ALL.map(|family| {
            let mut keys = self.sandbox.state().iter(family.into(), IterRange::new(KeyRange::all())).unwrap();
            std::iter::successors(keys.seek_to_first().unwrap().then_some(()), |()| keys.next().unwrap().then_some(()))
                .count()
        })
    }
}

/// Returns random limits for the locks in memory: with room for no lock, for a few, or for many.
fn some_bounds(rng: &mut Rng) -> LockBounds {
    let mut pick = |sizes: [usize; 4]| sizes[rng.below(4) as usize];
    LockBounds {
        region_index_bytes: pick([0, 400, 1 << 20, 1 << 20]),
        store_index_bytes: pick([700, 1 << 20, 1 << 20, 1 << 20]),
        region_unstored_bytes: pick([0, 400, 1 << 20, 1 << 20]),
        store_unstored_bytes: pick([200, 1 << 20, 1 << 20, 1 << 20]),
    }
}

fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn all(keys: &[&str]) -> Vec<Bytes> {
    keys.iter().map(|key| bytes(key)).collect()
}

/// Returns the first timestamp of a millisecond.
fn at(millis: u64) -> u64 {
    Timestamp::from_parts(millis, 0).0
}

fn mutation(op: Op, key: &str) -> Mutation {
    Mutation { op: op.into(), key: bytes(key), ..Default::default() }
}

fn put(key: &str, value: &str) -> Mutation {
    Mutation { value: bytes(value), ..mutation(Op::Put, key) }
}

/// Returns an optimistic two-phase prewrite whose first key is the primary. Its locks have a TTL of three seconds.
fn prewrite(mutations: Vec<Mutation>, start_version: u64) -> PrewriteRequest {
    PrewriteRequest {
        primary_lock: mutations[0].key.clone(),
        mutations,
        start_version,
        lock_ttl: 3000,
        ..Default::default()
    }
}

fn asynchronous(request: PrewriteRequest) -> PrewriteRequest {
    let secondaries = request.mutations[1..].iter().map(|mutation| mutation.key.clone()).collect();
    PrewriteRequest { use_async_commit: true, secondaries, ..request }
}

fn one_phase(request: PrewriteRequest) -> PrewriteRequest {
    PrewriteRequest { try_one_pc: true, ..asynchronous(request) }
}
