//! The transport as the store and the server see it.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures::FutureExt;
use lease::Signal;
use net::{Connection, Port};
use parking_lot::{Mutex, RwLock};
use proto::transport::snapshot_transport_server::SnapshotTransportServer;
use proto::transport::store_transport_server::StoreTransportServer;
use region::RegionMessage;
use slog::Logger;
use snapshot::Delivery;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::timeout;
use types::StoreId;

use crate::calls::{self, Answered, CallError, Caller};
use crate::collaborators::{Collaborators, StoreIdentity};
use crate::config::{Protocols, TransportConfig};
use crate::context::TransportContext;
use crate::frames::{Frames, PREFACE, Purpose};
use crate::handshake::Handshakes;
use crate::inbound::Inbound;
use crate::link::Link;
use crate::metrics::TransportMetrics;
use crate::snapshots::{InboundSnapshots, MAX_SNAPSHOT_FRAME_BYTES, OutgoingSnapshot, SendSnapshotError};
use crate::wire;

/// Most stores that one store sends to. Store ids come from region descriptors; this only bounds what a damaged one
/// could do.
const MAX_LINKS: usize = 4096;

/// Carries messages between the local store and others. Dropping it ends all outgoing streams; the service ends with
/// its server.
pub struct Transport {
    context: Arc<TransportContext>,
    runtime: Handle,
    inbound: Inbound,
    handshakes: Handshakes,
    links: RwLock<BTreeMap<StoreId, RunningLink>>,
    callers: Mutex<BTreeMap<StoreId, Arc<Caller>>>,
    /// Snapshots that are being sent.
    snapshots: Mutex<JoinSet<()>>,
    /// Bounds them.
    snapshot_permits: Arc<Semaphore>,
    /// Messages that were too large to be sent.
    too_large: AtomicU64,
}

struct RunningLink {
    link: Arc<Link>,
    task: JoinHandle<()>,
}

impl Transport {
    /// A transport for the local store. Its tasks run on `runtime`; none runs before there is a message for it.
    pub fn start(
        config: TransportConfig,
        runtime: Handle,
        identity: StoreIdentity,
        collaborators: Collaborators,
        metrics: TransportMetrics,
        logger: Logger,
    ) -> Self {
        let context = Arc::new(TransportContext {
            config,
            identity,
            collaborators,
            metrics,
            logger,
            blocked: RwLock::default(),
            features: RwLock::default(),
        });
        let handshakes = Handshakes::new(Arc::clone(&context));
        let inbound = Inbound::new(Arc::clone(&context), handshakes.clone());
        let snapshot_permits = Arc::new(Semaphore::new(context.config.max_snapshots));
        Self {
            context,
            runtime,
            inbound,
            handshakes,
            links: RwLock::default(),
            callers: Mutex::default(),
            snapshots: Mutex::default(),
            snapshot_permits,
            too_large: AtomicU64::new(0),
        }
    }

    /// Has a port hand the connections of other stores over to this transport.
    pub fn serve(&self, port: Port) -> Port {
        if self.context.config.protocols == Protocols::Grpc {
            return port;
        }
        let host = Host {
            context: Arc::clone(&self.context),
            handshakes: self.handshakes.clone(),
            messages: self.inbound.clone(),
            snapshots: self.inbound_snapshots(),
        };
        port.diverting(PREFACE, Arc::new(move |connection, address| host.clone().serve(connection, address).boxed()))
    }

    /// The service that older stores open their streams to, for the local store's gRPC server.
    pub fn service(&self) -> StoreTransportServer {
        StoreTransportServer::new(self.inbound.clone()).max_decoding_message_size(self.context.config.max_frame_bytes)
    }

    /// The service that older stores send their snapshots to, for the local store's gRPC server.
    pub fn snapshot_service(&self) -> SnapshotTransportServer {
        SnapshotTransportServer::new(self.inbound_snapshots()).max_decoding_message_size(MAX_SNAPSHOT_FRAME_BYTES)
    }

    fn inbound_snapshots(&self) -> InboundSnapshots {
        InboundSnapshots::new(Arc::clone(&self.context), self.handshakes.clone())
    }

    /// Sends a snapshot to a store, on a connection of its own, and tells how that ended. Never blocks.
    ///
    /// `done` is called once, on one of the runtime's threads, and must not block; it is dropped uncalled when the
    /// transport is dropped first, or its runtime ends.
    pub fn send_snapshot(
        &self,
        store: StoreId,
        message: &RegionMessage,
        delivery: Delivery,
        done: impl FnOnce(Result<(), SendSnapshotError>) + Send + 'static,
    ) {
        let Ok(permit) = Arc::clone(&self.snapshot_permits).try_acquire_owned() else {
            return done(Err(SendSnapshotError::TooMany(self.context.config.max_snapshots)));
        };
        let outgoing = OutgoingSnapshot::new(Arc::clone(&self.context), store, message, delivery);
        let sending = async move {
            let outcome = outgoing.run().await;
            // Before `done`: the caller may send the next snapshot at once, and needs the permit for it.
            drop(permit);
            done(outcome);
        };
        let mut snapshots = self.snapshots.lock();
        while snapshots.try_join_next().is_some() {}
        snapshots.spawn_on(sending, &self.runtime);
    }

    /// Asks a store something, and tells how that ended: at once or much later, on one of the runtime's threads or on
    /// this one. Never blocks.
    pub fn call(&self, store: StoreId, question: Bytes, answered: Answered) {
        let mut callers = self.callers.lock();
        if callers.len() >= MAX_LINKS && !callers.contains_key(&store) {
            drop(callers);
            return answered(Err(CallError::NotSent));
        }
        let _in_runtime = self.runtime.enter();
        let caller = callers.entry(store).or_insert_with(|| Arc::new(Caller::start(store, Arc::clone(&self.context))));
        let caller = Arc::clone(caller);
        drop(callers);
        caller.call(question, answered);
    }

    /// Queues a message for the store that `message.to` names. Never blocks. False when the message was dropped: its
    /// queue is full, it is too large, or the store is [blocked](Self::block).
    pub fn send(&self, message: RegionMessage) -> bool {
        match self.queue(message) {
            Ok(()) => true,
            Err(dropped) => {
                let (message, reason) = *dropped;
                self.context.metrics.count_dropped(&message, reason);
                false
            }
        }
    }

    fn queue(&self, message: RegionMessage) -> Result<(), Box<(RegionMessage, &'static str)>> {
        let store = message.to.store_id;
        if self.context.is_blocked(store) {
            return Err(Box::new((message, "blocked")));
        }
        if wire::size(&message) > self.context.config.max_message_bytes() {
            self.tell_too_large(&message);
            return Err(Box::new((message, "too_large")));
        }
        match self.link(store) {
            Some(link) => link.push(message).map_err(|full| Box::new((full.0, "queue_full"))),
            None => Err(Box::new((message, "no_link"))),
        }
    }

    /// Raft repeats the message without end: the 1st, 2nd, 4th, 8th one and so on are logged.
    fn tell_too_large(&self, message: &RegionMessage) {
        let count = self.too_large.fetch_add(1, Ordering::Relaxed) + 1;
        if count.is_power_of_two() {
            slog::error!(self.context.logger,
                "a message is too large to be sent, so its region cannot replicate: stop this store until another store leads the region";
                "region_id" => message.region.0, "to_store" => message.to.store_id.0, "bytes" => wire::size(message),
                "limit" => self.context.config.max_message_bytes(), "count" => count);
        }
    }

    /// Sends a liveness heartbeat or response at once. Never blocks. False when the store is known to take no liveness
    /// heartbeats.
    pub fn signal(&self, Signal { to, kind, .. }: Signal) -> bool {
        let may_take = self.context.may_take_liveness(to);
        if may_take
            && !self.context.is_blocked(to)
            && let Some(link) = self.link(to)
        {
            link.signal(kind);
        }
        may_take
    }

    /// Pushes out what was queued; called once a round.
    pub fn flush(&self) {
        for running in self.links.read().values() {
            running.link.flush();
        }
    }

    /// Cuts a store off, in both directions, until [`unblock`](Self::unblock): for tests of partitions.
    pub fn block(&self, store: StoreId) {
        self.context.blocked.write().insert(store);
    }

    /// Ends what [`block`](Self::block) began.
    pub fn unblock(&self, store: StoreId) {
        self.context.blocked.write().remove(&store);
    }

    /// Whether a store understands merges, as it said when a stream to it or from it began last. False before there was
    /// any.
    pub fn understands_merges(&self, store: StoreId) -> bool {
        self.context.understands(store, wire::MERGES)
    }

    pub(crate) fn logger(&self) -> &Logger {
        &self.context.logger
    }

    /// What the transport counts.
    pub fn metrics(&self) -> &TransportMetrics {
        &self.context.metrics
    }

    /// The link to a store, started on its first message; `None` for the local store, and beyond the bound on links.
    fn link(&self, store: StoreId) -> Option<Arc<Link>> {
        if let Some(running) = self.links.read().get(&store) {
            return Some(Arc::clone(&running.link));
        }
        let mut links = self.links.write();
        if store == self.context.identity.store || (links.len() >= MAX_LINKS && !links.contains_key(&store)) {
            return None;
        }
        let running = links.entry(store).or_insert_with(|| {
            let link = Arc::new(Link::new(store, Arc::clone(&self.context)));
            let task = self.runtime.spawn(Arc::clone(&link).run());
            RunningLink { link, task }
        });
        Some(Arc::clone(&running.link))
    }
}

/// Takes connections of frames.
#[derive(Clone)]
struct Host {
    context: Arc<TransportContext>,
    handshakes: Handshakes,
    messages: Inbound,
    snapshots: InboundSnapshots,
}

impl Host {
    /// Serves a connection to its end.
    async fn serve(self, connection: Connection, address: SocketAddr) {
        let remote = address.to_string();
        let accepted = timeout(self.context.config.connect_timeout, Frames::accept(connection)).await;
        // A side that says nothing, or leaves, needs no answer.
        let Ok(Ok((frames, purpose))) = accepted else { return };
        let config = &self.context.config;
        match purpose {
            Purpose::Messages => {
                if let Some((frames, from)) = self.begin(frames, &remote, config.max_frame_bytes).await {
                    self.messages.serve(frames, from, &remote).await;
                }
            }
            Purpose::Urgent => {
                if let Some((frames, from)) = self.begin(frames, &remote, config.max_frame_bytes).await {
                    self.messages.serve_urgent(frames, from, &remote).await;
                }
            }
            Purpose::Snapshot => {
                if let Some((frames, from)) = self.begin(frames, &remote, MAX_SNAPSHOT_FRAME_BYTES).await {
                    self.snapshots.serve(frames, from, &remote).await;
                }
            }
            Purpose::Calls => self.answer_calls(frames, &remote).await,
        }
    }

    /// Waits for a Hello and answers it. `None` when the store was refused, and told why.
    async fn begin(&self, mut frames: Frames, remote: &str, max_frame_bytes: usize) -> Option<(Frames, StoreId)> {
        match self.handshakes.begin(remote, frames.next()).await {
            Ok(from) => {
                frames.send(&self.handshakes.welcome(from));
                frames.trust(max_frame_bytes);
                Some((frames, from))
            }
            Err(refused) => {
                frames.end(refused).await;
                None
            }
        }
    }

    async fn answer_calls(&self, mut frames: Frames, remote: &str) {
        match self.handshakes.greet(remote, frames.next()).await {
            Ok(from) => {
                frames.send(&self.handshakes.welcome(from.store));
                frames.trust(self.context.config.max_frame_bytes);
                calls::answer(&self.context, frames, from).await;
            }
            Err(refused) => drop(frames.end(refused).await),
        }
    }
}

impl Drop for Transport {
    fn drop(&mut self) {
        for running in self.links.get_mut().values() {
            running.task.abort();
        }
    }
}
