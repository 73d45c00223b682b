//! What the transport counts.

use observe::{Registry, metric_set};
use prometheus::{Histogram, IntCounter, IntCounterVec, IntGauge};
use region::{MessageType, RegionMessage};
use types::StoreId;

/// Labels of raft's message types, by number.
const TYPES: [&str; 19] = [
    "hup",
    "beat",
    "propose",
    "append",
    "append_response",
    "request_vote",
    "request_vote_response",
    "snapshot",
    "heartbeat",
    "heartbeat_response",
    "unreachable",
    "snap_status",
    "check_quorum",
    "transfer_leader",
    "timeout_now",
    "read_index",
    "read_index_resp",
    "request_pre_vote",
    "request_pre_vote_response",
];

/// The type of a message as a label.
fn type_label(message: &RegionMessage) -> &'static str {
    if message.note.is_some() {
        return "note";
    }
    usize::try_from(message.raft.msg_type as i32).ok().and_then(|number| TYPES.get(number)).unwrap_or(&"other")
}

/// A counter for each type of message. The two types that each write has need no search by their label.
#[derive(Clone)]
struct ByType {
    all: IntCounterVec,
    appends: IntCounter,
    acknowledgements: IntCounter,
}

impl ByType {
    fn new(all: IntCounterVec) -> Self {
        let of = |kind: MessageType| all.with_label_values(&[TYPES[kind as usize]]);
        Self { appends: of(MessageType::MsgAppend), acknowledgements: of(MessageType::MsgAppendResponse), all }
    }

    fn count(&self, message: &RegionMessage) {
        match (&message.note, message.raft.msg_type) {
            (None, MessageType::MsgAppend) => self.appends.inc(),
            (None, MessageType::MsgAppendResponse) => self.acknowledgements.inc(),
            _ => self.all.with_label_values(&[type_label(message)]).inc(),
        }
    }
}

metric_set! {
    /// Counters, gauges and histograms of one transport.
    #[derive(Clone)]
    pub struct TransportMetrics {
        dropped: IntCounterVec = counter_family("transport_dropped_messages_total",
            "Raft messages that were not sent, and why.", &["type", "reason"]);
        refused: IntCounterVec = counter_family("transport_refused_total",
            "Messages and streams of other stores that were not taken, and why.", &["reason"]);
        pub(crate) outgoing_streams: IntGauge = gauge("transport_outgoing_streams", "Streams that the store sends on.");
        pub(crate) incoming_streams: IntGauge =
            gauge("transport_incoming_streams", "Streams that the store receives on.");
        pub urgent_connections: IntGauge = gauge("transport_urgent_connections",
            "Streams of the store that have a second connection for liveness messages, raft heartbeats and votes.");
        pub(crate) outgoing_snapshots: IntGauge =
            gauge("transport_outgoing_snapshots", "Snapshots that the store sends.");
        pub(crate) incoming_snapshots: IntGauge =
            gauge("transport_incoming_snapshots", "Snapshots that the store receives.");
        pub snapshot_stream_failures: IntCounter = counter("transport_snapshot_stream_failures_total",
            "Streams of snapshots that could not be opened, or broke.");
        pub link_failures: IntCounter = counter("transport_link_failures_total",
            "Attempts to connect to a store that failed, and streams that broke.");
        pub(crate) frame_messages: Histogram = sizes("transport_frame_messages", "Messages in each frame sent.");
    } with {
        sent: ByType,
        received: ByType,
    }
}

impl TransportMetrics {
    /// Registers the metrics of a store's transport, and replaces those of an earlier incarnation of it.
    pub fn new(registry: &Registry, store: StoreId) -> Self {
        let scope = registry.scope("transport", &[("store", store.to_string())]);
        let sent = scope.counter_family("transport_sent_messages_total", "Raft messages sent.", &["type"]);
        let received = scope.counter_family("transport_received_messages_total", "Raft messages received.", &["type"]);
        Self::register(&scope, ByType::new(sent), ByType::new(received))
    }

    pub(crate) fn count_sent(&self, message: &RegionMessage) {
        self.sent.count(message);
    }

    pub(crate) fn count_dropped(&self, message: &RegionMessage, reason: &str) {
        self.dropped.with_label_values(&[type_label(message), reason]).inc();
    }

    pub(crate) fn count_received(&self, message: &RegionMessage) {
        self.received.count(message);
    }

    pub(crate) fn count_refused(&self, reason: &str) {
        self.refused.with_label_values(&[reason]).inc();
    }

    /// Raft messages sent, of all types.
    pub fn sent_messages(&self) -> u64 {
        TYPES.iter().map(|label| self.sent.all.with_label_values(&[label]).get()).sum()
    }

    /// Raft messages dropped for a reason: `queue_full`, `unreachable`, `blocked`, `too_large` or `no_link`.
    pub fn dropped_messages(&self, reason: &str) -> u64 {
        TYPES.iter().map(|label| self.dropped.with_label_values(&[label, reason]).get()).sum()
    }

    /// Messages and streams that were not taken for a reason, such as `malformed`, `misaddressed` or `wrong_cluster`.
    pub fn refused(&self, reason: &str) -> u64 {
        self.refused.with_label_values(&[reason]).get()
    }
}

/// Counts something as open while it lives, also when its task is cancelled.
pub(crate) struct Open(IntGauge);

impl Open {
    pub(crate) fn count(gauge: &IntGauge) -> Self {
        gauge.inc();
        Self(gauge.clone())
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        self.0.dec();
    }
}
