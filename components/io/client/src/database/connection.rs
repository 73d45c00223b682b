//! The links and the timestamp oracle (TSO) of one connection, on a runtime of their own. Their futures enter that
//! runtime at each poll, so any executor can run them.

use std::future::{poll_fn, ready};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use layer::{BoxFuture, Call, Executor, Links, Reply, Seek};
use mvcc::{Answer, Mvcc, Request};
use runtime::clock::MonotonicClock;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::task::unconstrained;
use txn::{Error, Oracle};
use types::{Instant, Peer, RegionDescriptor, RequestError, SafePoints, StoreId, Timestamp};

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

/// The server in this process.
#[derive(Clone)]
pub struct OwnServer {
    /// Its store.
    pub store: StoreId,
    /// Set at the end of a server that is its whole cluster.
    pub has_cluster_ended: Arc<AtomicBool>,
}

/// It lives as long as any transaction, watch or lease of its database.
pub struct Connection {
    pub links: GrpcLinks,
    own: Option<OwnServer>,
    tokio: TokioExecutor,
    background: Background,
}

/// The links of a connection. Use them only in its [`Background`], which then runs their tasks.
pub fn links_to(pd: PdClient) -> GrpcLinks {
    GrpcLinks::multiplexed(pd, Arc::new(MonotonicClock::new())).of_client()
}

impl Connection {
    pub fn new(background: Background, links: GrpcLinks, own: Option<OwnServer>) -> Arc<Self> {
        let tokio = TokioExecutor::new(background.handle().clone(), Arc::clone(&links.clock));
        Arc::new(Self { links, own, tokio, background })
    }

    /// A call leaves at its first poll, so a refused one has had no effect.
    fn unless_ended<T: Send + 'static>(&self, call: Reply<T>) -> Reply<T> {
        if self.own.as_ref().is_some_and(|own| own.has_cluster_ended.load(Ordering::Relaxed)) {
            return Box::pin(ready(Err(RequestError::closed("start the server again, and take its new database"))));
        }
        self.background.entered(call)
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
        self.unless_ended(Links::<Mvcc>::locate(&self.links, seek))
    }

    fn send(&self, to: StoreId, call: Call<Request>) -> Reply<Answer> {
        self.unless_ended(Links::<Mvcc>::send(&self.links, to, call))
    }

    fn nearest(&self, region: &RegionDescriptor) -> Option<Peer> {
        let own = self.own.as_ref()?;
        region.peers.iter().find(|peer| peer.store_id == own.store).copied()
    }
}

impl Oracle for Connection {
    fn timestamps(&self, count: u32) -> Reply<Timestamp> {
        self.unless_ended(Oracle::timestamps(&self.links.pd, count))
    }

    fn safe_points(&self) -> Reply<SafePoints> {
        self.unless_ended(Oracle::safe_points(&self.links.pd))
    }

    fn birth(&self) -> Reply<Timestamp> {
        self.unless_ended(Oracle::birth(&self.links.pd))
    }

    fn advance(&self, to: SafePoints) -> Reply<SafePoints> {
        self.unless_ended(self.links.pd.advance(to))
    }

    fn barrier(&self, name: Bytes, at: Timestamp, ttl: Duration) -> Reply<()> {
        self.unless_ended(self.links.pd.barrier(name, at, ttl))
    }

    fn renew_barrier(&self, name: Bytes, at: Timestamp, ttl: Duration) -> Reply<Option<bool>> {
        self.unless_ended(Oracle::renew_barrier(&self.links.pd, name, at, ttl))
    }
}
