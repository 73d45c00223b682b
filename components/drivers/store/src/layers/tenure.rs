//! What a store keeps for one tenure, the leadership of a range in one term: the layer's memory and the latches.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use layer::latches::Latches;
use parking_lot::Mutex;
use region::Tenure;
use types::RegionDescriptor;

use super::work::Memory;
use crate::regions::flow::Counters;

/// The state of one tenure. `T` is a request that waits for latches.
pub(super) struct TenureState<T> {
    pub(super) tenure: Tenure,
    pub(super) memory: Arc<Memory>,
    pub(super) counters: Arc<Counters>,
    pub(super) latches: Mutex<Latches<T>>,
    is_closed: AtomicBool,
}

impl<T> TenureState<T> {
    pub(super) fn new(tenure: Tenure, memory: Arc<Memory>, counters: Arc<Counters>) -> Self {
        Self { tenure, memory, counters, latches: Mutex::default(), is_closed: AtomicBool::new(false) }
    }

    pub(super) fn region(&self) -> &RegionDescriptor {
        self.tenure.descriptor()
    }

    /// Whether the tenure serves no more requests. Ask after the snapshot (V1).
    pub(super) fn has_ended(&self) -> bool {
        self.tenure.has_ended() || self.is_closed.load(Ordering::Acquire)
    }

    /// Serves no more requests, and returns those that wait for latches.
    pub(super) fn close(&self) -> Vec<T> {
        // Before the latches go: the next holder of a row must see the flag.
        self.is_closed.store(true, Ordering::Release);
        self.latches.lock().drain()
    }
}
