//! The metrics of a store's snapshots.

use prometheus::{Histogram, IntCounter, IntGauge};
use types::StoreId;

use crate::label::{ByLabel, labels};
use crate::metric_set;
use crate::registry::Registry;

labels! {
    /// What is being done with a snapshot.
    SnapshotPhase: "type" {
        /// It is written from the state engine.
        Build = "build",
        /// It goes to another store.
        Send = "send",
        /// It comes from another store.
        Receive = "receive",
        /// What came is being looked through.
        Verify = "verify",
        /// It replaces a region's data.
        Install = "install",
    }
}

labels! {
    /// How a snapshot ended on this store.
    SnapshotOutcome: "outcome" {
        /// Another store has it.
        Sent = "sent",
        /// It was received and is whole.
        Received = "received",
        /// It was cancelled.
        Cancelled = "cancelled",
        /// It could not be built, sent or received.
        Failed = "failed",
    }
}

labels! {
    /// Why a snapshot did not begin.
    SnapshotRefusal: "reason" {
        /// As many as may be are under way.
        TooMany = "too_many",
        /// One of the same region is under way.
        SameRegion = "same_region",
        /// The receiving side declined.
        Declined = "declined",
    }
}

metric_set! {
    /// Counters, gauges and histograms of one store's snapshots.
    #[derive(Clone)]
    pub struct SnapshotMetrics {
        pub in_flight: ByLabel<SnapshotPhase, IntGauge> =
            gauges("snapshot_traffic", "Snapshots that something is being done with.");
        pub duration: ByLabel<SnapshotPhase, Histogram> =
            long_durations_by("snapshot_duration_seconds", "How long each part of a snapshot took.");
        pub bytes: ByLabel<SnapshotPhase, IntCounter> =
            counters("snapshot_bytes_total", "Bytes of snapshots that each part of their way has dealt with.");
        pub ended: ByLabel<SnapshotOutcome, IntCounter> =
            counters("snapshot_ended_total", "Snapshots that ended, and how.");
        pub refused: ByLabel<SnapshotRefusal, IntCounter> =
            counters("snapshot_refused_total", "Snapshots that a bound or the receiver kept from beginning.");
        pub repeated_chunks: IntCounter =
            counter("snapshot_repeated_chunks_total", "Chunks that arrived damaged: the network or a disk errs.");
        pub size: Histogram = byte_sizes("snapshot_size_bytes", "Size of each snapshot's files.");
    }
}

impl SnapshotMetrics {
    /// Registers the metrics of a store's snapshots, and replaces those of an earlier incarnation of it.
    pub fn new(registry: &Registry, store: StoreId) -> Self {
        Self::register(&registry.scope("snapshot", &[("store", store.to_string())]))
    }
}
