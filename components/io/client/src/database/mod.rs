//! A [`Database`] over a connection to servers.

mod connection;

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak, mpsc};
use std::time::Duration;

use layer::slow::{SlowLog, THRESHOLD};
use layer::{Executor, Host};
use net::Security;
use proto::txn::HelloResponse;
use slog::Logger;
use tokio::time::{sleep, timeout};
use txn::{Client, Database, DatabaseParts, Error, Leases, Pending, TxnOperation};
use types::{ClusterKind, RequestError};

pub use self::connection::OwnServer;
use self::connection::{Background, Connection, links_to};
use crate::forwarding::MAX_NAME_BYTES;
use crate::layer::GrpcLinks;
use crate::pd::{PdClient, PdConfig, PdError};

/// What this release's servers offer, and what its client needs.
pub const PROTOCOL: u32 = 1;
/// How often a client asks for the number of the leases.
const HELLO_PERIOD: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The choices of [`connect_with`]. Write `..Default::default()` behind the fields that you set.
#[derive(Clone, Debug)]
pub struct ConnectOptions {
    /// The certificates; no TLS by default.
    pub security: Security,
    /// Bounds the wait for the servers at the start, each request with its repeats, and the time in which `transact`
    /// begins new runs. 10 s by default.
    pub timeout: Duration,
    /// Whether only the given addresses can be reached, as behind a forwarded port or a balancer of TCP. The server
    /// there hands each call on, which costs a hop. The servers must host their coordinator, and their certificates
    /// must name that address. A read-only certificate is refused.
    pub one_address: bool,
    /// The space of the program's leases, locks and elections, as `raftyard ctl role grant --leases` has named it;
    /// `default` without a name. All programs that share a lock or a leased key must use the same space.
    pub lease_space: Option<String>,
    /// The program's name in `raftyard ctl top` and in the slow log: 1 to 64 ASCII characters, without spaces. It gives
    /// no rights.
    pub name: Option<String>,
    /// Gets a warning about each `transact` or `get` of 500 ms or more, and at the level `debug` the search for
    /// the coordinator.
    pub logger: Logger,
}

impl Default for ConnectOptions {
    fn default() -> Self {
        Self {
            security: Security::plain(),
            timeout: Duration::from_secs(10),
            one_address: false,
            lease_space: None,
            name: None,
            logger: observe::discard_logger(),
        }
    }
}

/// The choices of `Server::database_with`. Write `..Default::default()` behind the fields that you set.
#[derive(Clone, Debug)]
pub struct DatabaseOptions {
    /// As [`ConnectOptions::timeout`].
    pub timeout: Duration,
    /// As [`ConnectOptions::lease_space`].
    pub lease_space: Option<String>,
    /// As [`ConnectOptions::name`].
    pub name: Option<String>,
}

impl Default for DatabaseOptions {
    fn default() -> Self {
        let ConnectOptions { timeout, lease_space, name, .. } = ConnectOptions::default();
        Self { timeout, lease_space, name }
    }
}

/// Connects to a transactional cluster. Give the `host:port` of some servers; the client finds the others.
///
/// # Errors
/// `Unreachable` if no server answers within ten seconds. `Request` for a wrong address, a raw cluster, or servers of
/// an earlier release; of the kind `Denied` for a certificate without a user.
pub fn connect(addresses: impl IntoIterator<Item = impl AsRef<str>>) -> TxnOperation<'static, Database> {
    connect_with(addresses, ConnectOptions::default())
}

/// [`connect`] with options.
///
/// # Errors
/// The same, and `Request` for an unknown space of leases or an invalid name.
pub fn connect_with(
    addresses: impl IntoIterator<Item = impl AsRef<str>>,
    options: ConnectOptions,
) -> TxnOperation<'static, Database> {
    dial(addresses.into_iter().map(|address| address.as_ref().to_owned()).collect(), options)
}

/// Not generic, so that programs do not compile it again.
fn dial(addresses: Vec<String>, options: ConnectOptions) -> TxnOperation<'static, Database> {
    let ConnectOptions { security, timeout, one_address, lease_space, name, logger } = options;
    let config = PdConfig { security, one_address, name, ..PdConfig::new(addresses) };
    Pending::new(Box::pin(async move {
        check_name("ConnectOptions", config.name.as_deref())?;
        let background = Background::start()?;
        let servers = await_servers(config, lease_space.clone(), timeout, logger);
        let (links, hello) = background.entered(Box::pin(servers)).await?;
        Ok(open(Connection::new(background, links, None), &hello, lease_space, timeout, Arc::new(())))
    }))
}

fn check_name(options: &str, name: Option<&str>) -> Result<(), Error> {
    let Some(name) = name else { return Ok(()) };
    if (1..=MAX_NAME_BYTES).contains(&name.len()) && name.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Ok(());
    }
    Err(invalid(&format!("{options}::name is {name:?}: give 1 to {MAX_NAME_BYTES} ASCII characters, without spaces")))
}

async fn await_servers(
    config: PdConfig,
    space: Option<String>,
    limit: Duration,
    logger: Logger,
) -> Result<(GrpcLinks, HelloResponse), Error> {
    let mut cause = format!("no answer from {}", config.endpoints.join(", "));
    let tries = async {
        loop {
            match PdClient::try_connect(config.clone(), logger.clone()).await.map(links_to) {
                Ok(links) => match links.hello(space.as_deref()).await {
                    Err(Error::Unreachable { reason }) => cause = reason,
                    answer => return Ok((links.clone(), check(answer?)?)),
                },
                Err(PdError::Unreachable { cause: last, .. }) => cause = last,
                Err(error) => return Err(invalid(&error.to_string())),
            }
            sleep(RETRY_PAUSE).await;
        }
    };
    timeout(limit, tries).await.unwrap_or_else(|_| {
        let hint = if config.one_address {
            "servers of an earlier release need an upgrade"
        } else {
            "behind a forwarded port, set ConnectOptions::one_address"
        };
        Err(Error::Unreachable { reason: format!("{cause}; check the addresses and the certificates; {hint}") })
    })
}

/// What any store tells a client; `None` at stores of an earlier release. Needs a tokio runtime.
///
/// # Errors
/// Those of [`GrpcLinks::hello`].
pub async fn hello(pd: &PdClient) -> Result<Option<HelloResponse>, Error> {
    hello_in(pd, None).await
}

/// The same for a space of leases.
///
/// # Errors
/// The same, also for an unknown space.
pub async fn hello_in(pd: &PdClient, space: Option<&str>) -> Result<Option<HelloResponse>, Error> {
    GrpcLinks::new(pd.clone(), Arc::new(runtime::clock::MonotonicClock::new())).hello(space).await
}

/// Refuses servers that cannot serve a [`Database`].
///
/// # Errors
/// `Request`.
pub fn check(hello: Option<HelloResponse>) -> Result<HelloResponse, Error> {
    match hello.filter(|hello| hello.protocol >= PROTOCOL) {
        None => Err(invalid("the servers are of an earlier release than this client: upgrade them first")),
        Some(hello) if hello.kind == ClusterKind::Raw.name() => {
            Err(invalid("the cluster is raw, and has no transactions: only a new cluster can take `--api txn`"))
        }
        Some(hello) => Ok(hello),
    }
}

fn invalid(reason: &str) -> Error {
    Error::Request(RequestError::Invalid { reason: reason.to_owned() })
}

/// The database of a server in this process. Sends nothing. `server` is dropped with the last clone.
///
/// # Errors
/// When no thread can be started.
pub fn of_server(
    pd: PdClient,
    own: OwnServer,
    hello: &HelloResponse,
    server: Arc<dyn Send + Sync>,
) -> Result<Database, Error> {
    let connection = Connection::new(Background::start()?, links_to(pd), Some(own));
    Ok(open(connection, hello, None, ConnectOptions::default().timeout, server))
}

/// [`of_server`] with options and with connections of its own. It asks a store for the space of leases.
///
/// # Errors
/// `Unreachable` if no store answers within the timeout. `Request` for an unknown space or an invalid name.
pub fn of_server_with(
    pd: &PdClient,
    own: OwnServer,
    options: DatabaseOptions,
    server: Arc<dyn Send + Sync>,
) -> TxnOperation<'static, Database> {
    let DatabaseOptions { timeout, lease_space, name } = options;
    let pd = pd.named(name);
    Pending::new(Box::pin(async move {
        check_name("DatabaseOptions", pd.client_name())?;
        let background = Background::start()?;
        let links = links_to(pd);
        let hello = background.entered(Box::pin(await_hello(&links, lease_space.as_deref(), timeout))).await?;
        Ok(open(Connection::new(background, links, Some(own)), &hello, lease_space, timeout, server))
    }))
}

async fn await_hello(links: &GrpcLinks, space: Option<&str>, limit: Duration) -> Result<HelloResponse, Error> {
    let mut cause = "no store has answered".to_owned();
    let tries = async {
        loop {
            match links.hello(space).await {
                Err(Error::Unreachable { reason }) => cause = reason,
                answer => return check(answer?),
            }
            sleep(RETRY_PAUSE).await;
        }
    };
    timeout(limit, tries).await.unwrap_or_else(|_| Err(Error::Unreachable { reason: cause }))
}

/// The database of a tool, which runs in a tokio runtime. Without `hello` it has no leases, and works with all
/// releases.
pub fn of_tool(pd: PdClient, hello: Option<&HelloResponse>, timeout: Duration) -> Database {
    let client = crate::layer::transactions(pd.clone()).with_timeout(timeout);
    Database::new(Some(parts(client, &pd, hello)), Arc::new(()))
}

fn parts(client: Client, pd: &PdClient, hello: Option<&HelloResponse>) -> Arc<DatabaseParts> {
    let cluster = pd.cluster_id();
    let leases = hello.map(|hello| Leases::new(&client, cluster, hello.lease_prefix.clone()));
    let client = leases.as_ref().map_or(client, |leases| leases.client().clone());
    let life_time = Duration::from_millis(hello.map_or(0, |hello| hello.life_time_ms));
    let host = client.host().clone();
    let slow_log = Some(Arc::new(SlowLog::new(THRESHOLD, move || host.now(), txn::slow_lines(pd.logger().clone()))));
    let parts = DatabaseParts { client, cluster, life_time, leases, reaper: None, slow_log };
    note_leases(&parts, hello);
    Arc::new(parts)
}

/// A client has no reaper that counts the leases, and must keep their limit.
fn note_leases(parts: &DatabaseParts, hello: Option<&HelloResponse>) {
    if let Some((leases, hello)) = parts.leases.as_ref().zip(hello) {
        leases.records().counted.store(hello.leases as usize, Ordering::Relaxed);
    }
}

fn open(
    connection: Arc<Connection>,
    hello: &HelloResponse,
    space: Option<String>,
    timeout: Duration,
    server: Arc<dyn Send + Sync>,
) -> Database {
    let client = Client::new(Host::new(connection.clone(), connection.clone()), connection.clone());
    let parts = parts(client.with_timeout(timeout), &connection.links.pd, Some(hello));
    connection.spawn(Box::pin(follow_leases(connection.links.clone(), space, Arc::downgrade(&parts))));
    Database::new(Some(Arc::clone(&parts)), Arc::new(Closer { parts, _server: server })).sparing_records()
}

async fn follow_leases(links: GrpcLinks, space: Option<String>, parts: Weak<DatabaseParts>) {
    loop {
        sleep(HELLO_PERIOD).await;
        let hello = links.hello(space.as_deref()).await.unwrap_or_default();
        let Some(parts) = parts.upgrade() else { return };
        note_leases(&parts, hello.as_ref());
    }
}

/// Closes the database when its last clone is dropped.
struct Closer {
    parts: Arc<DatabaseParts>,
    _server: Arc<dyn Send + Sync>,
}

impl Drop for Closer {
    fn drop(&mut self) {
        let close = Database::new(Some(Arc::clone(&self.parts)), Arc::new(())).close();
        // Not by `wait`, which would panic inside another one.
        let (closing, closed) = mpsc::sync_channel::<()>(0);
        self.parts.client.host().spawn(async move {
            close.await;
            drop(closing);
        });
        let _ = closed.recv();
    }
}
