//! The links and the oracle of one connection, on a runtime of their own. Their futures enter that runtime at each
//! poll, so any executor can run them.

use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use layer::{BoxFuture, Call, Executor, Links, Reply, Seek};
use mvcc::{Answer, Mvcc, Request};
use runtime::clock::{Clock, MonotonicClock};
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::unconstrained;
use txn::{Error, Oracle};
use types::{Instant, Peer, RegionDescriptor, SafePoints, StoreId, Timestamp};

use crate::layer::{GrpcLinks, TokioExecutor};
use crate::pd::PdClient;

/// One thread for sockets, timers and tasks. It may be dropped anywhere, also in one of its own tasks.
pub struct Background(Option<Runtime>);

impl Background {
    pub fn start() -> Result<Self, Error> {
        let built = Builder::new_multi_thread().worker_threads(1).thread_name("raftyard-db").enable_all().build();
        let refusal = |cause| Error::Unreachable { reason: format!("cannot start a thread: {cause}") };
        Ok(Self(Some(built.map_err(refusal)?)))
    }

    fn handle(&self) -> &Handle {
        self.0.as_ref().expect("only the drop takes the runtime").handle()
    }

    pub fn entered<'a, T: 'a>(&self, future: BoxFuture<'a, T>) -> BoxFuture<'a, T> {
        let runtime = self.handle().clone();
        // A `wait` inside a task of tokio would use up the task's budget, and then never be woken.
        let mut future = unconstrained(future);
        Box::pin(poll_fn(move |context| {
            let _entered = runtime.enter();
            future.poll_unpin(context)
        }))
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        self.0.take().into_iter().for_each(Runtime::shutdown_background);
    }
}

/// It lives as long as any transaction, watch or lease of its database.
pub struct Connection {
    pub pd: PdClient,
    pub links: GrpcLinks,
    /// The store in this process.
    own_store: Option<StoreId>,
    tokio: TokioExecutor,
    background: Background,
}

impl Connection {
    pub fn new(background: Background, pd: PdClient, own_store: Option<StoreId>) -> Arc<Self> {
        let clock: Arc<dyn Clock> = Arc::new(MonotonicClock::new());
        let tokio = TokioExecutor::new(background.handle().clone(), Arc::clone(&clock));
        Arc::new(Self {
            links: GrpcLinks::multiplexed(pd.clone(), clock).of_client(),
            pd,
            own_store,
            tokio,
            background,
        })
    }
}

impl Executor for Connection {
    fn now(&self) -> Instant {
        self.tokio.now()
    }

    fn sleep_until(&self, at: Instant) -> BoxFuture<'static, ()> {
        Box::pin(unconstrained(self.tokio.sleep_until(at)))
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.tokio.spawn(task);
    }

    fn seed(&self) -> u64 {
        self.tokio.seed()
    }
}

impl Links<Mvcc> for Connection {
    fn locate(&self, seek: Seek<'_>) -> Reply<(RegionDescriptor, Option<Peer>)> {
        self.background.entered(Links::<Mvcc>::locate(&self.links, seek))
    }

    fn send(&self, to: StoreId, call: Call<Request>) -> Reply<Answer> {
        self.background.entered(Links::<Mvcc>::send(&self.links, to, call))
    }

    fn nearest(&self, region: &RegionDescriptor) -> Option<Peer> {
        region.peers.iter().find(|peer| Some(peer.store_id) == self.own_store).copied()
    }
}

impl Oracle for Connection {
    fn timestamps(&self, count: u32) -> Reply<Timestamp> {
        self.background.entered(Oracle::timestamps(&self.pd, count))
    }

    fn safe_points(&self) -> Reply<SafePoints> {
        self.background.entered(Oracle::safe_points(&self.pd))
    }

    fn birth(&self) -> Reply<Timestamp> {
        self.background.entered(Oracle::birth(&self.pd))
    }

    fn advance(&self, to: SafePoints) -> Reply<SafePoints> {
        self.background.entered(self.pd.advance(to))
    }

    fn barrier(&self, name: Bytes, at: Timestamp, ttl: Duration) -> Reply<()> {
        self.background.entered(self.pd.barrier(name, at, ttl))
    }
}
