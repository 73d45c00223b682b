//! Two stores' transports with nothing behind them, as near or as far from each other as is wanted.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use net::{Bounds, Port, Security};
use observe::{ConnectionMetrics, Registry, discard_logger};
use region::RegionMessage;
use runtime::clock::MonotonicClock;
use services::port::{Settings, serve};
use tokio::net::TcpListener;
use tokio::runtime::{Builder, Runtime};
use tonic::service::Routes;
use transport::{
    AddressResolver, Collaborators, InstanceCheck, InstanceError, Protocols, Receiver, ResolveError, StoreIdentity,
    Transport, TransportConfig, TransportMetrics,
};
use types::{InstanceId, Peer, StoreId};

use super::relay::{Neighbours, relay};
use crate::harness::wait;

/// Longest that the first message may take.
const START: Duration = Duration::from_secs(30);

/// Counts what arrives.
#[derive(Default)]
struct Arrived {
    messages: AtomicU64,
    bytes: AtomicU64,
}

impl Receiver for Arrived {
    fn receive(&self, message: RegionMessage) {
        self.messages.fetch_add(1, Ordering::Relaxed);
        self.bytes.fetch_add(message.raft.context.len() as u64, Ordering::Relaxed);
    }

    fn unreachable(&self, _: StoreId) {}
}

impl InstanceCheck for Arrived {
    fn check(&self, _: StoreId, _: InstanceId) -> Result<(), InstanceError> {
        Ok(())
    }
}

/// Every store is at one address.
struct At(String);

impl AddressResolver for At {
    fn resolve(&self, _: StoreId) -> BoxFuture<'static, Result<String, ResolveError>> {
        let address = self.0.clone();
        async { Ok(address) }.boxed()
    }
}

/// One store that sends to another.
pub struct Link {
    sender: Transport,
    arrived: Arc<Arrived>,
    _receiver: Transport,
    /// Last: the transports' tasks run on them.
    _runtimes: [Runtime; 3],
}

impl Link {
    /// Connects two stores by frames, or by gRPC, over a network with this round trip.
    ///
    /// # Errors
    /// When they cannot be connected.
    pub fn open(frames: bool, round_trip: Duration) -> Result<Self, String> {
        let words = |error: std::io::Error| error.to_string();
        let runtime = |name: &str| Builder::new_multi_thread().worker_threads(1).thread_name(name).enable_all().build();
        let [from, to, wire] = ["sender", "receiver", "wire"].map(runtime);
        let (from, to, wire) = (from.map_err(words)?, to.map_err(words)?, wire.map_err(words)?);
        let arrived = Arc::<Arrived>::default();
        let start = |runtime: &Runtime, store: u64, address: String| {
            let identity = StoreIdentity { cluster: 1.into(), store: store.into(), instance: store.into() };
            let (receiver, instances) = (Arc::clone(&arrived) as _, Arc::clone(&arrived) as _);
            let collaborators = Collaborators {
                receiver,
                resolver: Arc::new(At(address)),
                instances,
                clock: Arc::new(MonotonicClock::new()),
            };
            let metrics = TransportMetrics::new(&Registry::new(), identity.store);
            let protocols = if frames { Protocols::Learned } else { Protocols::Grpc };
            let config = TransportConfig { protocols, ..TransportConfig::default() };
            Transport::start(config, runtime.handle().clone(), identity, collaborators, metrics, discard_logger())
        };
        let receiver = start(&to, 2, String::new());
        let listener = to.block_on(TcpListener::bind("127.0.0.1:0")).map_err(words)?;
        let mut address = listener.local_addr().map_err(words)?.to_string();
        let (metrics, logger) = (ConnectionMetrics::default(), discard_logger());
        let port = {
            let _in_runtime = to.enter();
            Port::new(listener, Bounds::clients(), Security::plain(), metrics, logger)
        };
        let port = receiver.serve(port);
        to.spawn(serve(Settings::default(), Routes::new(receiver.service()), Box::pin(port.into_stream())));
        if !round_trip.is_zero() {
            let far = wire.block_on(TcpListener::bind("127.0.0.1:0")).map_err(words)?;
            let near = std::mem::replace(&mut address, far.local_addr().map_err(words)?.to_string());
            wire.spawn(relay(far, near, round_trip, Neighbours::default()));
        }
        let link = Self { sender: start(&from, 1, address), arrived, _receiver: receiver, _runtimes: [from, to, wire] };
        wait::until("the first message", START, || {
            link.send(&Bytes::new());
            link.messages() > 0
        })?;
        Ok(link)
    }

    /// Sends a message with this content. False when too much waits already.
    pub fn send(&self, content: &Bytes) -> bool {
        let sent = self.sender.send(message(content.clone()));
        self.sender.flush();
        sent
    }

    /// The same for many messages of one round.
    pub fn send_round(&self, contents: &Bytes, count: usize) -> bool {
        let sent = (0..count).all(|_| self.sender.send(message(contents.clone())));
        self.sender.flush();
        sent
    }

    /// Messages that have arrived.
    pub fn messages(&self) -> u64 {
        self.arrived.messages.load(Ordering::Relaxed)
    }

    /// Bytes of content that have arrived.
    pub fn bytes(&self) -> u64 {
        self.arrived.bytes.load(Ordering::Relaxed)
    }
}

fn message(content: Bytes) -> RegionMessage {
    let mut raft = RegionMessage::parse_raft(&[]).expect("an empty message has all defaults");
    raft.context = content;
    let peer = |store: u64| Peer::voter((store * 10).into(), store.into());
    RegionMessage {
        region: 1.into(),
        from: peer(1),
        to: peer(2),
        epoch: Default::default(),
        raft,
        note: None,
        range: None,
        range_changes: Default::default(),
        is_disk_full: false,
        is_disk_spent: false,
        is_damaged: false,
        fortification: None,
    }
}
