//! The environment of a single store's transactions: an oracle that a test controls, and no other store.

use std::future::ready;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use client::layer::TokioExecutor;
use layer::{Call, Links, Reply};
use mvcc::{Answer, Mvcc, Request};
use observe::{Registry, TxnMetrics};
use parking_lot::Mutex;
use routes::Seek;
use runtime::clock::MonotonicClock;
use services::kv::{Transactions, TxnDependencies};
use store::StoreHandle;
use tokio::runtime::Handle;
use txn::{GcConfig, Oracle};
use types::{Peer, RegionDescriptor, RequestError, SafePoints, StoreId, Timestamp};

const FIRST: Timestamp = Timestamp::from_parts(1_700_000_000_000, 0);

/// Gives timestamps by the machine's clock. Its safe points stay zero.
#[derive(Clone, Default)]
pub struct TestOracle {
    /// The moment of the first timestamp, and the newest timestamp.
    given: Arc<Mutex<Option<(Instant, Timestamp)>>>,
    pub is_silent: Arc<AtomicBool>,
}

impl TestOracle {
    /// A new timestamp.
    pub fn next(&self) -> u64 {
        self.take(1).get()
    }

    fn take(&self, count: u32) -> Timestamp {
        let mut given = self.given.lock();
        let (since, newest) = given.get_or_insert_with(|| (Instant::now(), FIRST));
        *newest = Timestamp(FIRST.plus(since.elapsed()).max(*newest).get() + u64::from(count));
        *newest
    }

    fn answer<T: Send + 'static>(&self, answer: T) -> Reply<T> {
        let silence = RequestError::ServerIsBusy { reason: "the oracle is silent" };
        Box::pin(ready(if self.is_silent.load(Ordering::Relaxed) { Err(silence) } else { Ok(answer) }))
    }
}

impl Oracle for TestOracle {
    fn timestamps(&self, count: u32) -> Reply<Timestamp> {
        self.answer(self.take(count))
    }

    fn safe_points(&self) -> Reply<SafePoints> {
        self.answer(SafePoints::default())
    }

    fn advance(&self, _: SafePoints) -> Reply<SafePoints> {
        self.safe_points()
    }

    fn barrier(&self, _: Bytes, _: Timestamp, _: Duration) -> Reply<()> {
        self.answer(())
    }
}

struct NoOtherStore;

impl Links<Mvcc> for NoOtherStore {
    fn locate(&self, _: Seek<'_>) -> Reply<(RegionDescriptor, Option<Peer>)> {
        Box::pin(ready(Err(RequestError::ServerIsBusy { reason: "there is no coordinator" })))
    }

    fn send(&self, to: StoreId, _: Call<Request>) -> Reply<Answer> {
        panic!("a call for store {to} has left the only store");
    }
}

/// Attaches the layer, and starts its tasks on the present runtime.
pub fn attach(store: &StoreHandle, clock: MonotonicClock, oracle: &TestOracle, registry: &Registry) -> Transactions {
    let dependencies = TxnDependencies {
        executor: Arc::new(TokioExecutor::new(Handle::current(), Arc::new(clock))),
        links: Arc::new(NoOtherStore),
        oracle: Arc::new(oracle.clone()),
        metrics: TxnMetrics::new(registry, store.ident().store),
        lock_bounds: Default::default(),
        config: Default::default(),
        life_time: GcConfig::default().life_time,
        authorizer: services::access::Authorizer::new(net::Security::plain(), observe::discard_logger()),
    };
    let transactions = Transactions::attach(store, dependencies);
    transactions.start(GcConfig { walks: false, ..GcConfig::default() }, &observe::discard_logger());
    transactions
}
