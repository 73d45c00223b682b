//! Messages and snapshots between stores.
//!
//! A store opens one stream to each store that it sends messages to. The messages of all regions share this stream,
//! collected into frames. [`Transport::send`] only puts a message into its destination's queue. [`Transport::flush`]
//! writes what the connection accepts at once, and wakes a task for the rest, so a poller never waits.
//!
//! A stream is a connection with frames, at the port that clients also use. Stores of earlier releases understand only
//! gRPC. Hello and Welcome say what a store understands. So the first stream to a store uses gRPC, and later ones use
//! the best format that both sides understand.
//!
//! A stream begins with a Hello: cluster, sender, receiver, and the sender's instance. The receiver refuses a stream
//! that is not meant for it, with the reason. Otherwise it answers a Welcome with its own instance. Both sides check
//! the other's instance (D14) before they accept a message. Each also hears how far its own log had come, and stops if
//! its disk has gone back since (H3).
//!
//! Invariants:
//! - Delivery is not reliable and need not be, because raft sends again. A full queue or a broken stream drops
//!   messages, counts them, and reports the other store as unreachable. Messages within a stream keep their order.
//! - Every queue, frame and wait has a bound in [`TransportConfig`].
//! - Every incoming message is checked: it must be a raft message, from the store that said Hello, to this store. Other
//!   messages are dropped and counted, or end the stream. No incoming data can make this crate panic.
//!
//! **Liveness messages, raft heartbeats and votes** have an *urgent connection* beside the stream, so they never wait
//! behind large entries. The receiver takes them only while the stream delivers too. With stores of earlier releases
//! they use the stream.
//!
//! **Snapshots** have a connection each, so they never delay a message. The sender offers a manifest, and the receiver
//! says which parts it needs. The sender stays within a window of what the receiver has verified. After a broken
//! connection, a new one continues at the receiver's position. The crate `snapshot` decides what a snapshot contains,
//! and the store decides whether it takes one.
//!
//! **Calls** are requests of one store to another that wait for an answer. Members of embedded clusters use them. They
//! also have their own connection.
//!
//! **A server** gives its store a [`Transport`] as outbox and snapshot carrier, and the transport a [`LocalStore`] as
//! receiver. **An embedded member** gets a [`TcpNetwork`], which has a transport and threads of its own.
//!
//! This crate must never block a poller or decide what a region does, and reads only the type and the size
//! of a raft message.
//!
//! Reading order: [`config`], [`collaborators`], `wire`, `packed`, `frames`, `queue`, `dial`, `lane` and `link` (the
//! sending half), `handshake`, `inbound` and `stall` (the receiving half), [`transport`]; then `snapshots` and `calls`;
//! last `local` and `members`.

pub mod collaborators;
pub mod config;
pub mod metrics;
pub mod transport;

mod calls;
mod context;
mod dial;
mod frames;
mod handshake;
mod inbound;
mod lane;
mod link;
mod local;
mod members;
mod packed;
mod queue;
mod session;
mod signals;
mod snapshots;
mod stall;
mod wire;

pub use calls::{Answer, Answered, CallError};
pub use collaborators::{
    AddressResolver, Collaborators, InstanceCheck, InstanceError, Receiver, ResolveError, StoreIdentity,
};
pub use config::{Protocols, TransportConfig};
pub use frames::PREFACE;
pub use inbound::Inbound;
pub use local::LocalStore;
pub use members::{TcpNetwork, TcpOptions};
pub use metrics::TransportMetrics;
pub use snapshots::{InboundSnapshots, SendSnapshotError};
pub use transport::Transport;
