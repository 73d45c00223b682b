//! What may be tuned about the transport.

use std::time::Duration;

use net::{Security, limits};

/// The protocols that a store uses with other stores.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocols {
    /// gRPC alone, as earlier releases do.
    Grpc,
    /// Frames with the stores that are known to take them, gRPC with the others.
    Learned,
    /// Frames alone: for clusters that never had an earlier release.
    Frames,
}

/// Bounds and times of the transport.
#[derive(Clone, Debug)]
pub struct TransportConfig {
    /// Most messages that wait for one store; more are dropped.
    pub queue_messages: usize,
    /// Most bytes that wait for one store, about; more are dropped.
    pub queue_bytes: usize,
    /// Most messages in one frame.
    pub frame_messages: usize,
    /// A frame takes no further message once it holds this many bytes, about. At most a quarter of `max_frame_bytes`
    /// counts.
    pub frame_bytes: usize,
    /// Largest frame that is taken from another store. A message of more than half of it is never sent.
    pub max_frame_bytes: usize,
    /// Longest wait for an address, for a connection, and for the other side's Hello or Welcome: each by itself.
    pub connect_timeout: Duration,
    /// Pause before the first new attempt to connect; it doubles with each further one.
    pub backoff_min: Duration,
    /// Longest pause between two attempts.
    pub backoff_max: Duration,
    /// Shortest time between two reports that the same store is unreachable.
    pub unreachable_interval: Duration,
    /// Most snapshots that are sent at a time, and most that are received; more are refused. Above what the store
    /// permits itself, so that it decides.
    pub max_snapshots: usize,
    /// Attempts in a row that may bring a snapshot no further before it is given up.
    pub snapshot_attempts: u32,
    /// Longest wait for the next piece of a snapshot that is being received: a sender that lost its power says no
    /// farewell. What came so far waits for it to come back.
    pub snapshot_silence: Duration,
    /// What is spoken with other stores.
    pub protocols: Protocols,
    /// How connections are protected.
    pub security: Security,
}

impl Default for TransportConfig {
    fn default() -> Self {
        Self {
            queue_messages: 16 << 10,
            queue_bytes: 64 << 20,
            frame_messages: 1024,
            frame_bytes: 1 << 20,
            max_frame_bytes: 64 << 20,
            connect_timeout: limits::CONNECT_TIMEOUT,
            backoff_min: limits::BACKOFF_MIN,
            backoff_max: limits::BACKOFF_MAX,
            unreachable_interval: Duration::from_secs(1),
            max_snapshots: 128,
            snapshot_attempts: 10,
            snapshot_silence: Duration::from_secs(60),
            protocols: Protocols::Learned,
            security: Security::plain(),
        }
    }
}

impl TransportConfig {
    /// Bytes at which a frame is full.
    pub(crate) fn full_frame_bytes(&self) -> usize {
        self.frame_bytes.min(self.max_frame_bytes / 4)
    }

    /// Largest message, as [`wire::size`](crate::wire::size) estimates it.
    pub(crate) fn max_message_bytes(&self) -> usize {
        self.max_frame_bytes / 2
    }
}
