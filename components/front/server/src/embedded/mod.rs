//! A whole server inside a program. A thread of its own starts and stops the node, because both steps block.

mod config;

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{Builder, JoinHandle};

pub use client::database::DatabaseOptions;
use client::database::OwnServer;
use client::{PdClient, PdConfig};
use embed::{Database, Error, Pending, StoreFailure};
use futures::channel::oneshot;
use futures::executor::block_on;
use observe::Registry;
use parking_lot::Mutex;
use proto::txn::HelloResponse;
use slog::{Logger, warn};
use tokio::sync::watch;
use types::StoreId;

pub use self::config::ServerConfig;
use crate::config::Config;
use crate::error::NodeError;
use crate::process::{OnDamage, StoreNode};

/// A whole server inside the program. `raftyard ctl`, the status page, alerts, the etcd port and other processes'
/// clients work with it. `raftyard server` can join its cluster, or take its directory over.
///
/// ```no_run
/// # mod raftyard { pub use server::embedded::*; pub use embed::Error; }
/// # async fn example() -> Result<(), raftyard::Error> {
/// let server = raftyard::Server::start(raftyard::ServerConfig::single("data")).await?; // or .wait()
/// server.database().put("fruit", "apple").await?;
/// server.shutdown().await
/// # }
/// ```
///
/// It handles no signals. When it and all clones of its database are dropped, it ends as by a crash, which loses
/// nothing that was acknowledged.
pub struct Server {
    database: Database,
    own: OwnServer,
    serving: Serving,
    thread: Arc<NodeThread>,
}

/// What the thread tells of its node.
struct Serving {
    pd: PdClient,
    hello: HelloResponse,
    store: StoreId,
    address: String,
    status_address: String,
    failure: watch::Receiver<Option<String>>,
}

/// Asks for a stop in order, and gets its result.
type Stop = oneshot::Sender<Result<(), NodeError>>;

/// A drop ends the node, and waits until its ports and its directory are free.
struct NodeThread {
    stop: Mutex<Option<oneshot::Sender<Stop>>>,
    thread: Option<JoinHandle<()>>,
}

impl Server {
    /// Starts the server, and returns when it listens. Its [first start](ServerConfig::join) in a cluster of several
    /// servers waits for `raftyard ctl init` without a timeout. To give up, drop the future.
    ///
    /// # Errors
    /// `Config` for a wrong setting, and if a single server cannot reach its own address; one of several servers logs
    /// that. `Server` if a port or the directory is in use, or the cluster refuses the server.
    pub fn start(config: ServerConfig) -> Pending<dyn Future<Output = Result<Self, Error>> + Send> {
        Pending::new(Box::pin(async move { Self::launch(config.load()?, config.logger).await }))
    }

    async fn launch(config: Config, logger: Logger) -> Result<Self, Error> {
        let (started, start) = oneshot::channel();
        let (stop, stopped) = oneshot::channel();
        let has_cluster_ended = Arc::new(AtomicBool::new(false));
        let work = {
            let has_cluster_ended = Arc::clone(&has_cluster_ended);
            move || run(&config, &logger, started, stopped, &has_cluster_ended)
        };
        let thread = Builder::new()
            .name("raftyard-server".to_owned())
            .spawn(work)
            .map_err(NodeError::Runtime)
            .map_err(failed)?;
        let thread = Arc::new(NodeThread { stop: Mutex::new(Some(stop)), thread: Some(thread) });
        let serving = start.await.expect("the start has panicked")?;
        let own = OwnServer { store: serving.store, has_cluster_ended };
        let database = client::database::of_server(serving.pd.clone(), own.clone(), &serving.hello, thread.clone())?;
        Ok(Self { database, own, serving, thread })
    }

    /// The keys of the whole cluster. Stale reads go to this server's replicas.
    pub fn database(&self) -> Database {
        self.database.clone()
    }

    /// Opens a further database of this server, with options and with connections of its own. Open it once, and clone
    /// it. [`shutdown`](Self::shutdown) does not [close](Database::close) it.
    ///
    /// # Errors
    /// The kind `Invalid` for an unknown space of leases or an invalid name, and `Unavailable` if the cluster does not
    /// answer within the timeout.
    pub fn database_with(&self, options: DatabaseOptions) -> txn::TxnOperation<'static, Database> {
        client::database::of_server_with(&self.serving.pd, self.own.clone(), options, self.thread.clone())
    }

    /// Where `raftyard ctl --pd` and clients reach the server.
    pub fn address(&self) -> &str {
        &self.serving.address
    }

    /// Where the status page and the metrics are.
    pub fn status_address(&self) -> &str {
        &self.serving.status_address
    }

    /// Why the server has stopped by itself, if it has. Its database goes on with the other servers.
    pub fn failure(&self) -> Option<String> {
        self.serving.failure.borrow().clone()
    }

    /// Hands the server's leaders over, and stops it. Its ports and its directory are free afterwards. Clones of its
    /// database go on with the other servers. After a single server, their errors have the kind `Stopped`.
    ///
    /// # Errors
    /// When the last flush fails; nothing that was acknowledged is lost by that.
    pub fn shutdown(self) -> Pending<dyn Future<Output = Result<(), Error>> + Send> {
        Pending::new(Box::pin(async move {
            self.database.close().await;
            let (reply, stopped) = oneshot::channel();
            // Without a receiver the node has failed, and has ended already.
            let _ = self.thread.stop.lock().take().map(|stop| stop.send(reply));
            stopped.await.unwrap_or(Ok(())).map_err(failed)
        }))
    }
}

fn run(
    config: &Config,
    logger: &Logger,
    started: oneshot::Sender<Result<Serving, Error>>,
    mut stop: oneshot::Receiver<Stop>,
    has_cluster_ended: &AtomicBool,
) {
    let on_wait =
        || warn!(logger, "the server finds no cluster: start its seeds, or run `raftyard ctl init` for a new one");
    let node = match StoreNode::start_unless(
        config,
        OnDamage::Report,
        &Registry::new(),
        logger,
        &on_wait,
        &|_, resolver| resolver,
        &mut stop,
    ) {
        Ok(Some(node)) => node,
        Ok(None) => return,
        Err(error) => return drop(started.send(Err(failed(error)))),
    };
    let mut failure = node.failures();
    // After an error the caller drops the sender of `stop`, which ends the node.
    let _ = started.send(describe(&node, config, logger));
    let end = block_on(layer::unless(failure.wait_for(Option::is_some), &mut stop));
    has_cluster_ended.store(config.server.single, Ordering::Relaxed);
    match end {
        Some(Ok(reply)) => drop(reply.send(node.stop(&mut |_| {}))),
        _ => node.kill(),
    }
}

fn describe(node: &StoreNode, config: &Config, logger: &Logger) -> Result<Serving, Error> {
    let address = node.address().to_owned();
    let security = config.security.open(&address, logger).map_err(|error| failed(error.into()))?;
    if let Err(cause) = node.dial_itself(&security) {
        let problem = format!("the server cannot reach its own address: {cause}; check server.advertise-addr");
        if config.server.single {
            return Err(Error::Config(problem));
        }
        // Its name may be published only after the start, and the other servers may need its votes.
        warn!(logger, "{problem}");
    }
    // Through the port, like any client. The store's own client would pass by the gate and the admission (T11).
    let seeds = if config.server.single { Vec::new() } else { config.server.endpoints() };
    let pd_config = PdConfig { security, ..PdConfig::new([address.clone()].into_iter().chain(seeds)) };
    Ok(Serving {
        pd: PdClient::of_cluster(pd_config, node.cluster_id(), logger.clone()),
        hello: node.hello(),
        store: node.store_id(),
        address,
        status_address: node.status_address().to_owned(),
        failure: node.failures(),
    })
}

fn failed(error: NodeError) -> Error {
    Error::Server(StoreFailure::new(error.code(), error))
}

impl Drop for NodeThread {
    fn drop(&mut self) {
        self.stop.get_mut().take();
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server").field("store", &self.serving.store.0).field("address", &self.address()).finish()
    }
}
