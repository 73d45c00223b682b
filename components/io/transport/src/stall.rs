//! Whether a store's stream still delivers, measured in the liveness heartbeats of the store's urgent connection (P9).
//!
//! A stream can hang while the urgent connection works: a firewall has forgotten one of the two, or a router loses
//! large packets. The store's leaders could then commit nothing, and their liveness and raft heartbeats would keep all
//! other peers from taking over.

use std::sync::atomic::{AtomicU32, Ordering};

use crate::link::HEARTBEATS_PER_KEEPALIVE;

/// After so many liveness heartbeats without a byte the stream counts as stalled: about two election timeouts, so that
/// TCP has time to repeat a lost packet.
const MAX_HEARTBEATS: u32 = 4 * HEARTBEATS_PER_KEEPALIVE;

/// The liveness heartbeats that came since the last byte of a stream.
#[derive(Default)]
pub(crate) struct StallDetector(AtomicU32);

impl StallDetector {
    /// Bytes came on the stream.
    pub(crate) fn note_bytes(&self) {
        self.0.store(0, Ordering::Relaxed);
    }

    /// A liveness heartbeat came on the urgent connection. True when the stream has become stalled by this one.
    pub(crate) fn note_heartbeat(&self) -> bool {
        if self.is_stalled() {
            return false;
        }
        self.0.fetch_add(1, Ordering::Relaxed) == MAX_HEARTBEATS
    }

    pub(crate) fn is_stalled(&self) -> bool {
        self.0.load(Ordering::Relaxed) > MAX_HEARTBEATS
    }
}
