//! The network of embedded members in different processes.

use std::io;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use net::{Bounds, Port, Security};
use node::members::{AskResponder, Member, Network, Sealed};
use node::serve::request::{RegionRequest, RegionResponder};
use observe::{ConnectionMetrics, Registry, critical_logger};
use parking_lot::RwLock;
use prost::Message as _;
use region::RegionMessage;
use slog::Logger;
use store::{Shipment, Signal, SnapshotCarrier, StoreHandle};
use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinHandle;
use tokio::time::timeout;
use types::limits::MAX_APPEND_BYTES;
use types::{RequestError, RequestHeader, StoreId};

use super::address_book::AddressBook;
use super::inbox::Inbox;
use super::introductions::Introductions;
use super::wire;
use crate::{CallError, Collaborators, Protocols, StoreIdentity, Transport, TransportConfig, TransportMetrics};

/// How long a member that is opened waits for the others to check its disk.
const FIRST_INTRODUCTION: Duration = Duration::from_secs(2);

/// How long the tasks of a member that leaves are waited for, and how often they are looked at.
const END_TIMEOUT: Duration = Duration::from_secs(1);
const END_PAUSE: Duration = Duration::from_millis(1);

const NOT_REACHABLE: RequestError = RequestError::ServerIsBusy { reason: "the leader's store is not reachable" };

/// What a [`TcpNetwork`] is made of.
#[derive(Clone)]
pub struct TcpOptions {
    /// Where the member listens: `host:port`. `0.0.0.0` for every address of the machine.
    pub listen: String,
    /// Where the others reach it; empty for `listen`.
    pub advertise: String,
    /// How connections are protected: by mutual TLS, or not at all.
    pub security: Security,
    /// Threads that send and receive. By default a quarter of the cores, from 2 to 8.
    pub threads: usize,
    /// Where the network logs. By default errors go to standard error, and all else nowhere.
    pub logger: Logger,
    /// Where the network counts; may be the registry of its member's store.
    pub metrics: Registry,
}

impl Default for TcpOptions {
    fn default() -> Self {
        Self {
            listen: "127.0.0.1:0".to_owned(),
            advertise: String::new(),
            security: Security::plain(),
            threads: (runtime::spawn::cores() / 4).clamp(2, 8),
            logger: critical_logger(),
            metrics: Registry::new(),
        }
    }
}

/// Connects one embedded member with those in other processes.
///
/// Each process makes one for its member, and names where the others are. Members find out about those that join later.
/// The threads of the network are its own: calls from asynchronous programs and from blocking ones are the same to it.
pub struct TcpNetwork {
    /// `None` only while it is dropped.
    runtime: Option<Runtime>,
    listener: TcpListener,
    address: String,
    book: Arc<AddressBook>,
    options: TcpOptions,
    joined: RwLock<Option<Arc<Joined>>>,
}

/// The member, once it has come.
struct Joined {
    member: Member,
    /// Before the tasks: its end aborts the tasks of its connections.
    transport: Arc<Transport>,
    _tasks: Tasks,
}

/// The tasks of a member. Dropping this waits for their end, so the address and the data directory are free when the
/// member is gone.
struct Tasks {
    own: Vec<JoinHandle<()>>,
    /// The tasks of all connections reach the store only through this.
    inbox: Arc<Inbox>,
}

impl Drop for Tasks {
    fn drop(&mut self) {
        self.own.iter().for_each(JoinHandle::abort);
        // A task that is aborted ends at its next step.
        wait(END_TIMEOUT, || self.own.iter().all(JoinHandle::is_finished) && Arc::strong_count(&self.inbox) == 1);
    }
}

/// Blocks until a condition holds, or until the timeout.
fn wait(timeout: Duration, holds: impl Fn() -> bool) {
    let deadline = std::time::Instant::now() + timeout;
    while !holds() && std::time::Instant::now() < deadline {
        std::thread::park_timeout(END_PAUSE);
    }
}

/// Drops a shared value on the calling thread, unless another thread uses it for longer than the timeout.
fn drop_here<T>(shared: Arc<T>, timeout: Duration) {
    wait(timeout, || Arc::strong_count(&shared) == 1);
    drop(shared);
}

impl TcpNetwork {
    /// Listens, for the member that will be opened with this network. `members` are those of the cluster and where they
    /// are: `host:port`.
    ///
    /// # Errors
    /// When the address cannot be listened on, or no thread can be started.
    pub fn start(
        members: impl IntoIterator<Item = (StoreId, impl Into<String>)>,
        options: TcpOptions,
    ) -> io::Result<Arc<Self>> {
        let listener = listen(&options.listen)?;
        listener.set_nonblocking(true)?;
        let port = listener.local_addr()?.port();
        let advertised = if options.advertise.is_empty() { &options.listen } else { &options.advertise };
        let address = match advertised.rsplit_once(':') {
            Some((host, "0")) => format!("{host}:{port}"),
            _ => advertised.clone(),
        };
        let mut builder = Builder::new_multi_thread();
        let runtime =
            builder.worker_threads(options.threads.max(1)).thread_name("raftyard-net").enable_all().build()?;
        let book = Arc::new(AddressBook::new(members.into_iter().map(|(id, at)| (id, at.into())).collect()));
        Ok(Arc::new(Self { runtime: Some(runtime), listener, address, book, options, joined: RwLock::default() }))
    }

    /// What the network counts: connections, messages, snapshots.
    pub fn metrics(&self) -> &Registry {
        &self.options.metrics
    }

    /// Where the others reach the member: with the port that was given, when port 0 was asked for.
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Members that name this one reach it at that address.
    fn address_of(&self, member: StoreId) -> String {
        self.book.named(member).unwrap_or_else(|| self.address.clone())
    }

    fn runtime(&self) -> &Runtime {
        self.runtime.as_ref().expect("it is there until the network is dropped")
    }

    fn joined(&self) -> Option<Arc<Joined>> {
        self.joined.read().clone()
    }

    /// The member, if it may take part.
    fn begun(&self) -> Option<Arc<Joined>> {
        self.joined().filter(|joined| joined.member.takes_part())
    }

    /// Starts the transport of a member. The error tells the member's program why it cannot take part.
    fn connect(&self, member: Member) -> Result<Joined, String> {
        let _in_runtime = self.runtime().enter();
        let ident = member.store().ident();
        let logger = self.options.logger.clone();
        let address = self.address_of(ident.store);
        let security = self.options.security.for_server(&address).map_err(|error| error.to_string())?;
        security.show_in(&self.options.metrics, Some(ident.store));
        let inbox =
            Arc::new(Inbox { member: member.clone(), book: Arc::clone(&self.book), address: self.address.clone() });
        let transport = Arc::new(Transport::start(
            TransportConfig { security: security.clone(), protocols: Protocols::Frames, ..Default::default() },
            self.runtime().handle().clone(),
            StoreIdentity { cluster: ident.cluster, store: ident.store, instance: ident.instance },
            Collaborators {
                receiver: inbox.clone(),
                resolver: inbox.clone(),
                instances: inbox.clone(),
                clock: inbox.clone(),
            },
            TransportMetrics::new(&self.options.metrics, ident.store),
            logger.clone(),
        ));
        let listener = self.listener.try_clone().and_then(tokio::net::TcpListener::from_std);
        let listener = listener.map_err(|error| format!("cannot listen on {}: {error}", self.address))?;
        let metrics = ConnectionMetrics::new(&self.options.metrics, Some(ident.store));
        let port = Port::new(listener, Bounds::clients(), security, metrics, logger);
        let mut port = transport.serve(port);
        let introductions = Introductions {
            member: member.clone(),
            transport: Arc::clone(&transport),
            book: Arc::clone(&self.book),
            address: self.address.clone(),
        };
        let accepting = self.runtime().spawn(async move {
            loop {
                // A program that does not speak frames has come to the wrong port.
                drop(port.next().await);
            }
        });
        // A disk that is refused is to be refused now, if the others are there. The member may be opened on a thread
        // that an asynchronous runtime must not block on, so that the first introduction has one of its own.
        let (first, met) = std::sync::mpsc::channel();
        let introduction = self.runtime().spawn(async move {
            let _ = timeout(FIRST_INTRODUCTION, introductions.round()).await;
            let _ = first.send(());
            introductions.run().await;
        });
        let _ = met.recv_timeout(2 * FIRST_INTRODUCTION);
        Ok(Joined { member, transport, _tasks: Tasks { own: vec![accepting, introduction], inbox } })
    }
}

/// Listens. A member that was closed just now may hold the address for a moment.
fn listen(address: &str) -> io::Result<TcpListener> {
    let deadline = std::time::Instant::now() + END_TIMEOUT;
    loop {
        match TcpListener::bind(address) {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse && std::time::Instant::now() < deadline => {
                std::thread::park_timeout(END_PAUSE);
            }
            bound => return bound,
        }
    }
}

impl Network for TcpNetwork {
    fn join(&self, member: Member) {
        if let Some(joined) = self.joined() {
            let other = joined.member.id();
            return member.turn_away(format!("this network is that of member {other}: make one for each member"));
        }
        match self.connect(member.clone()) {
            Ok(joined) if !member.is_refused() => *self.joined.write() = Some(Arc::new(joined)),
            Ok(_) => {}
            Err(reason) => member.turn_away(reason),
        }
    }

    fn leave(&self, store: &StoreHandle) {
        let left = self.joined.write().take_if(|joined| joined.member.store().ident() == store.ident());
        // Behind the lock: the last handle of a store takes its time. On this thread: a connection's task may be
        // answering a liveness heartbeat. With the last reference, that task would wait for its own end, and keep the
        // address and the directory.
        left.into_iter().for_each(|joined| drop_here(joined, END_TIMEOUT));
    }

    fn send(&self, _: StoreId, message: Sealed<RegionMessage>) -> bool {
        self.begun().is_some_and(|joined| joined.transport.send(message.unseal().1))
    }

    fn signal(&self, _: StoreId, signal: Sealed<Signal>) -> bool {
        self.begun().is_none_or(|joined| joined.transport.signal(signal.unseal().1))
    }

    fn flush(&self) {
        if let Some(joined) = self.joined() {
            joined.transport.flush();
        }
    }

    fn carry(&self, _: StoreId, shipment: Sealed<Shipment>) {
        let (_, shipment) = shipment.unseal();
        match self.begun() {
            Some(joined) => joined.transport.carry(shipment),
            None => shipment.end(false),
        }
    }

    fn call(&self, to: StoreId, request: Sealed<(RequestHeader, RegionRequest)>, responder: RegionResponder) {
        let Some(joined) = self.begun() else { return responder.respond(Err(NOT_REACHABLE)) };
        let (_, (header, request)) = request.unseal();
        // The leader would refuse it too, but a frame beyond the transport's bound ends the connection of all calls.
        let size = match &request {
            RegionRequest::Write(command) => command.encoded_len(),
            RegionRequest::Layer { request, .. } => request.len(),
            _ => 0,
        };
        if size > MAX_APPEND_BYTES {
            let region = header.region_id;
            let size = size as u64;
            let limit = MAX_APPEND_BYTES as u64;
            return responder.respond(Err(RequestError::EntryTooLarge { region, size, limit }));
        }
        let changes = !request.is_read();
        let unknown = move |reason| if changes { RequestError::Undetermined { reason } } else { NOT_REACHABLE };
        let answered = move |answer| {
            responder.respond(match answer {
                Ok(answer) => wire::decode_region_answer(answer)
                    .unwrap_or_else(|_| Err(unknown("the leader's store gave an answer that makes no sense"))),
                Err(CallError::NotSent) => Err(NOT_REACHABLE),
                Err(CallError::Lost) => Err(unknown("the connection to the leader's store broke")),
            });
        };
        joined.transport.call(to, wire::region_call(&header, request), Box::new(answered));
    }

    fn ask(&self, to: StoreId, question: Sealed<Bytes>, responder: AskResponder) -> bool {
        let not_sent = RequestError::ServerIsBusy { reason: "the member is not reachable" };
        let Some(joined) = self.joined().filter(|joined| !joined.member.is_refused()) else {
            responder.respond(Err(not_sent));
            return true;
        };
        let unknown = |reason| Err(RequestError::Undetermined { reason });
        let answered = move |answer| {
            responder.respond(match answer {
                Ok(answer) => wire::decode_cluster_answer(answer)
                    .unwrap_or_else(|_| unknown("the member gave an answer that makes no sense")),
                Err(CallError::NotSent) => Err(not_sent),
                Err(CallError::Lost) => unknown("the connection to the member broke"),
            });
        };
        joined.transport.call(to, wire::cluster_question(question.unseal().1), Box::new(answered));
        true
    }

    fn own_address(&self, member: StoreId) -> Option<String> {
        Some(self.address_of(member))
    }
}

impl Drop for TcpNetwork {
    fn drop(&mut self) {
        let joined = self.joined.get_mut().take();
        drop(joined);
        if let Some(runtime) = self.runtime.take() {
            // Also on a thread of another runtime.
            runtime.shutdown_background();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Sender, channel};
    use std::thread::{self, ThreadId};

    use super::*;

    struct TellsItsEnd(Sender<ThreadId>);

    impl Drop for TellsItsEnd {
        fn drop(&mut self) {
            self.0.send(thread::current().id()).expect("the test listens");
        }
    }

    #[test]
    fn a_member_ends_on_the_thread_that_leaves_although_a_task_still_sends() {
        let (tell, told) = channel();
        let joined = Arc::new(TellsItsEnd(tell));
        let borrowed = Arc::clone(&joined);
        let task = thread::spawn(move || {
            wait(50 * END_PAUSE, || Arc::strong_count(&borrowed) == 1);
            drop(borrowed);
        });
        drop_here(joined, testkit::wait::TIMEOUT);
        assert_eq!(told.try_recv(), Ok(thread::current().id()));
        task.join().expect("the task does not panic");
    }
}
