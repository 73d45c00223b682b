//! Connections to stores.

use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use net::grpc;
use parking_lot::{Mutex, RwLock};
use tokio::time::{Instant, timeout_at};
use tonic::transport::Channel;
use tonic::{Code, Response, Status};
use types::StoreId;

use crate::forwarding::{ForwardedHost, NOT_SENT};
use crate::is_for_other_cluster;
use crate::pd::PdClient;
use crate::raw::batch_stream::BatchStream;
use crate::raw::call::Call;
use crate::raw::config::ClientConfig;
use crate::raw::error::ClientError;
use crate::raw::retry::Failure;
use crate::raw::router::or_last_known;
use crate::tasks::{Outcome, SingleFlight, in_task};

/// Refusals lead to a check of the addresses at most once in this time.
const CHECK_PAUSE: Duration = Duration::from_secs(1);

/// A request got no answer.
#[derive(Clone, Debug)]
pub(crate) enum SendError {
    /// It never reached the store: no connection could be made, or another cluster has the address.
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
        if is_connect_error(&status) || status.metadata().contains_key(NOT_SENT) || is_for_other_cluster(&status) {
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

/// Makes a call with one request. A task reads the answer: unread answers would use up the window of the connection.
pub(crate) async fn unary<T: Send + 'static>(
    call: BoxFuture<'static, Result<Response<T>, Status>>,
) -> Result<T, SendError> {
    Ok(in_task(call).await.ok_or_else(|| SendError::broken("the runtime has ended"))??.into_inner())
}

/// All stores of the cluster.
pub(crate) struct Stores {
    pd: PdClient,
    config: Arc<ClientConfig>,
    known: Arc<RwLock<Known>>,
    lookup: SingleFlight<Result<(), String>>,
    next_check: Mutex<Instant>,
}

#[derive(Default)]
struct Known {
    connected: BTreeMap<StoreId, Arc<Store>>,
    /// Those of all stores, so that one that this client never talked to is found without the coordinator.
    addresses: BTreeMap<StoreId, String>,
}

impl Stores {
    pub(crate) fn new(pd: PdClient, config: Arc<ClientConfig>) -> Self {
        let next_check = Mutex::new(Instant::now());
        Self { pd, config, known: Arc::default(), lookup: SingleFlight::default(), next_check }
    }

    /// Connections to a store.
    pub(crate) async fn get(&self, id: StoreId) -> Result<Arc<Store>, Failure> {
        if let Some(store) = self.current(&self.known.read(), id) {
            return Ok(store);
        }
        // In a box, because every request would otherwise carry this large future.
        Box::pin(self.connect(id)).await
    }

    async fn connect(&self, id: StoreId) -> Result<Arc<Store>, Failure> {
        let listed = async {
            let outcome = self.look_up().await.unwrap_or_else(|| Err("the runtime has ended".to_owned()));
            outcome.map_err(Failure::NotServed)
        };
        or_last_known(listed, || self.known.read().addresses.contains_key(&id).then_some(())).await?;
        let mut known = self.known.write();
        if let Some(store) = self.current(&known, id) {
            return Ok(store);
        }
        // Such a store is a region's that moved on: not served, so that the region is looked up again.
        let unknown = || Failure::NotServed(format!("store {id} is none of the cluster's"));
        let address = known.addresses.get(&id).ok_or_else(unknown)?;
        let store = Store::connect(id, address, &self.config, &self.pd).ok_or_else(|| {
            let problem = format!("its address {address:?} is not of the form host:port");
            Failure::Fatal(ClientError::Answer { store: id.0, problem })
        })?;
        let store = Arc::new(store);
        known.connected.insert(id, Arc::clone(&store));
        Ok(store)
    }

    /// An entrance that hangs breaks no connection. Only the coordinator's client notices it, and takes another one.
    fn current(&self, known: &Known, id: StoreId) -> Option<Arc<Store>> {
        let generation = self.pd.entrance().map(|(_, generation)| generation);
        known.connected.get(&id).filter(|store| store.generation == generation).cloned()
    }

    /// Asks for the addresses of all stores, and forgets the connections to other addresses.
    fn look_up(&self) -> Outcome<Result<(), String>> {
        self.lookup.join(|| {
            let pd = self.pd.clone();
            let known = Arc::clone(&self.known);
            Box::pin(async move {
                let stores = pd.get_all_stores().await.map_err(|error| error.to_string())?;
                let Known { connected, addresses } = &mut *known.write();
                *addresses = stores.into_iter().map(|store| (store.id.into(), store.address)).collect();
                connected.retain(|id, store| addresses.get(id) == Some(&store.address));
                Ok(())
            })
        })
    }

    /// Learns from a request that got no answer.
    pub(crate) fn failed(&self, store: &Arc<Store>, error: &SendError) {
        match error {
            SendError::NotSent(_) => self.forget(store),
            SendError::Broken(status) if status.code() == Code::Unavailable => self.forget(store),
            // Another process may have taken the address. It need not say so: it may lack the service, or the user.
            SendError::Broken(_) | SendError::Refused(_) => self.check_addresses(),
        }
    }

    fn check_addresses(&self) {
        let now = Instant::now();
        let mut next = self.next_check.lock();
        if now >= *next {
            *next = now + CHECK_PAUSE;
            drop(self.look_up());
        }
    }

    /// Forgets a store, so that its address is looked up again.
    pub(crate) fn forget(&self, store: &Arc<Store>) {
        let connected = &mut self.known.write().connected;
        if connected.get(&store.id).is_some_and(|current| Arc::ptr_eq(current, store)) {
            connected.remove(&store.id);
        }
    }
}

/// Connections to one store.
pub(crate) struct Store {
    id: StoreId,
    address: String,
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
        Some(Self { id, address: address.to_owned(), host, generation, connections, next: AtomicUsize::new(0) })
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
            unary(Box::pin(C::send(request, connection.channel.clone()))).await
        };
        let no_answer = |_| Err(SendError::Broken(Box::new(Status::deadline_exceeded("no answer in time"))));
        timeout_at(limit, answering).await.unwrap_or_else(no_answer)
    }
}
