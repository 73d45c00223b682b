//! Connections to stores.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use net::grpc;
use parking_lot::RwLock;
use tokio::time::{Instant, timeout_at};
use tonic::transport::Channel;
use tonic::{Code, Status};
use types::StoreId;

use crate::forwarding::{ForwardedHost, NOT_SENT};
use crate::pd::PdClient;
use crate::raw::batch_stream::BatchStream;
use crate::raw::call::Call;
use crate::raw::config::ClientConfig;
use crate::raw::error::ClientError;
use crate::raw::retry::Failure;
use crate::raw::router::or_last_known;

/// A request got no answer.
#[derive(Clone, Debug)]
pub(crate) enum SendError {
    /// It never left: no connection could be made.
    NotSent(Box<Status>),
    /// The store refused the request without a look at its content.
    Refused(Box<Status>),
    /// The store may have taken it.
    Broken(Box<Status>),
}

impl SendError {
    /// The stream broke, or what came on it makes no sense.
    pub(crate) fn broken(problem: &str) -> Self {
        Self::Broken(Box::new(Status::unavailable(problem)))
    }

    /// The end of a stream that many requests shared. With any code, the store may have taken some of them.
    pub(crate) fn of_stream(status: Status) -> Self {
        match Self::from(status) {
            Self::Refused(status) if status.code() != Code::Unimplemented => Self::Broken(status),
            other => other,
        }
    }
}

/// The end of a call with one request.
impl From<Status> for SendError {
    fn from(status: Status) -> Self {
        let refuses = matches!(
            status.code(),
            Code::InvalidArgument
                | Code::FailedPrecondition
                | Code::Unimplemented
                | Code::OutOfRange
                | Code::PermissionDenied
                | Code::Unauthenticated
        );
        if is_connect_error(&status) || status.metadata().contains_key(NOT_SENT) {
            Self::NotSent(Box::new(status))
        } else if refuses {
            Self::Refused(Box::new(status))
        } else {
            Self::Broken(Box::new(status))
        }
    }
}

fn is_connect_error(status: &Status) -> bool {
    let mut cause = status.source();
    while let Some(error) = cause {
        if error.is::<tonic::ConnectError>() {
            return true;
        }
        cause = error.source();
    }
    false
}

/// All stores of the cluster.
pub(crate) struct Stores {
    pd: PdClient,
    config: Arc<ClientConfig>,
    connected: RwLock<BTreeMap<StoreId, Arc<Store>>>,
    /// Those of all stores, so that one that this client never talked to is found without the coordinator.
    addresses: RwLock<BTreeMap<StoreId, String>>,
    /// Held while an address is looked up, so that one caller of many does it.
    lookup: tokio::sync::Mutex<()>,
}

impl Stores {
    pub(crate) fn new(pd: PdClient, config: Arc<ClientConfig>) -> Self {
        Self {
            pd,
            config,
            connected: RwLock::default(),
            addresses: RwLock::default(),
            lookup: tokio::sync::Mutex::default(),
        }
    }

    /// Connections to a store.
    pub(crate) async fn get(&self, id: StoreId) -> Result<Arc<Store>, Failure> {
        if let Some(store) = self.current(id) {
            return Ok(store);
        }
        let _looking_up = self.lookup.lock().await;
        if let Some(store) = self.current(id) {
            return Ok(store);
        }
        // In a box, because every request would otherwise carry this large future.
        let address = or_last_known(Box::pin(self.look_up(id)), || self.addresses.read().get(&id).cloned()).await?;
        let store = Store::connect(id, &address, &self.config, &self.pd).ok_or_else(|| {
            let problem = format!("its address {address:?} is not of the form host:port");
            Failure::Fatal(ClientError::Answer { store: id.0, problem })
        })?;
        let store = Arc::new(store);
        self.connected.write().insert(id, Arc::clone(&store));
        Ok(store)
    }

    /// An entrance that hangs breaks no connection. Only the coordinator's client notices it, and takes another one.
    fn current(&self, id: StoreId) -> Option<Arc<Store>> {
        let generation = self.pd.entrance().map(|(_, generation)| generation);
        self.connected.read().get(&id).filter(|store| store.generation == generation).cloned()
    }

    /// Asks for the addresses of all stores.
    async fn look_up(&self, id: StoreId) -> Result<String, Failure> {
        let stores = self.pd.get_all_stores().await.map_err(|error| Failure::NotServed(error.to_string()))?;
        let addresses: BTreeMap<_, _> = stores.into_iter().map(|store| (store.id.into(), store.address)).collect();
        let address = addresses.get(&id).cloned();
        self.connected.write().retain(|id, _| addresses.contains_key(id));
        *self.addresses.write() = addresses;
        // Such a store is a region's that moved on: not served, so that the region is looked up again.
        address.ok_or_else(|| Failure::NotServed(format!("store {id} is none of the cluster's")))
    }

    /// Forgets a store, so that its address is looked up again.
    pub(crate) fn forget(&self, store: &Arc<Store>) {
        let mut connected = self.connected.write();
        if connected.get(&store.id).is_some_and(|current| Arc::ptr_eq(current, store)) {
            connected.remove(&store.id);
        }
    }
}

/// Connections to one store.
pub(crate) struct Store {
    id: StoreId,
    pub(crate) host: ForwardedHost,
    /// That of the [entrance](PdClient::entrance).
    generation: Option<u64>,
    connections: Vec<Connection>,
    next: AtomicUsize,
}

struct Connection {
    channel: Channel,
    batch: Option<BatchStream>,
}

impl Store {
    /// `None` when the address is none.
    fn connect(id: StoreId, address: &str, config: &ClientConfig, pd: &PdClient) -> Option<Self> {
        let (entrance, generation) = pd.entrance().unzip();
        let host = ForwardedHost {
            address: entrance.as_ref().map(|_| address.parse()).transpose().ok()?,
            client: pd.client_name().and_then(|name| name.parse().ok()),
        };
        let connect = || {
            let channel =
                entrance.clone().or_else(|| grpc::connect_lazily(address, config.connect_timeout, pd.security()))?;
            let batch = config.batch_commands.then(|| BatchStream::open(channel.clone(), host.clone(), config));
            Some(Connection { channel, batch })
        };
        let connections = (0..config.connections_per_store.max(1)).map(|_| connect()).collect::<Option<_>>()?;
        Some(Self { id, host, generation, connections, next: AtomicUsize::new(0) })
    }

    /// The connections take turns frame by frame: a frame costs both sides more than a request in it.
    fn connection(&self) -> &Connection {
        let gathers = |connection: &&Connection| connection.batch.as_ref().is_some_and(BatchStream::is_gathering);
        let next = || &self.connections[self.next.fetch_add(1, Ordering::Relaxed) % self.connections.len()];
        self.connections.iter().find(gathers).unwrap_or_else(next)
    }

    /// One of the connections, for another service.
    pub(crate) fn channel(&self) -> Channel {
        self.connection().channel.clone()
    }

    /// One of the `BatchCommands` streams, if the connections have them.
    pub(crate) fn stream(&self) -> Option<&BatchStream> {
        self.connection().batch.as_ref()
    }

    /// Sends a request on one of the connections and waits for its answer until the limit.
    pub(crate) async fn send<C: Call>(&self, call: C, limit: Instant) -> Result<C::Answer, SendError> {
        let connection = self.connection();
        let answering = async {
            if let (Some(batch), Some(into_command)) = (&connection.batch, C::INTO_COMMAND) {
                let reply = batch.call(into_command(call)).await?;
                return C::from_reply(reply).ok_or_else(|| SendError::broken("the reply is another command's"));
            }
            let mut request = self.host.request(call);
            // Told to the store too, which may then drop the request instead of doing it too late.
            request.set_timeout(limit.saturating_duration_since(Instant::now()));
            Ok(Box::pin(C::send(request, connection.channel.clone())).await?.into_inner())
        };
        let no_answer = |_| Err(SendError::Broken(Box::new(Status::deadline_exceeded("no answer in time"))));
        timeout_at(limit, answering).await.unwrap_or_else(no_answer)
    }
}
