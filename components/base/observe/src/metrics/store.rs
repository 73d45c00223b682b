//! The metrics of a store.

use prometheus::{Gauge, Histogram, IntCounter, IntGauge};
use types::StoreId;

use super::{Refusal, SystemMetrics};
use crate::label::{ByLabel, labels};
use crate::metric_set;
use crate::metrics::SnapshotMetrics;
use crate::registry::Registry;

labels! {
    /// What is asked of a region.
    ProposalKind: "type" {
        /// A command is to be replicated.
        Write = "write",
        /// A linearizable snapshot is to be given.
        Read = "read",
        /// Another member is to lead.
        TransferLeader = "transfer_leader",
        /// A region is to be cut into several.
        Split = "split",
        /// A region is to end in its neighbour.
        Merge = "merge",
        /// A region's members are to change.
        ChangeMembers = "change_members",
    }
}

labels! {
    /// What a message between stores says.
    MessageType: "type" {
        /// Entries for a follower.
        Append = "append",
        /// A follower's answer to entries.
        AppendResponse = "append_response",
        /// A leader's sign of life.
        Heartbeat = "heartbeat",
        /// A follower's answer to it.
        HeartbeatResponse = "heartbeat_response",
        /// A candidate asks for a vote.
        Vote = "vote",
        /// The answer to that.
        VoteResponse = "vote_response",
        /// A peer asks whether it could win.
        PreVote = "prevote",
        /// The answer to that.
        PreVoteResponse = "prevote_response",
        /// A snapshot for a follower.
        Snapshot = "snapshot",
        /// A leader tells its successor to campaign.
        TimeoutNow = "timeout_now",
        /// A follower asks for a read index, or is answered.
        ReadIndex = "read_index",
        /// A follower asks for a leader transfer.
        TransferLeader = "transfer_leader",
        /// A removed peer is told to destroy itself.
        Gc = "gc",
        /// Anything else, as what members ask and tell each other beside raft.
        Other = "other",
    }
}

labels! {
    /// What a region asked of its driver.
    ReadyKind: "type" {
        /// To write entries or a hard state to the log.
        Persist = "persist",
        /// To send a message.
        Message = "message",
        /// To apply committed entries.
        Apply = "apply",
        /// To serve a confirmed read.
        Read = "read",
        /// To tell of a new role, leader or term.
        RoleChange = "role_change",
    }
}

labels! {
    /// How an election of a peer of this store went on.
    ElectionOutcome: "outcome" {
        /// The peer began to campaign.
        Started = "started",
        /// It leads now.
        Won = "won",
        /// Another peer leads now, or none.
        Lost = "lost",
    }
}

labels! {
    /// A bounded queue in the store.
    Queue: "queue" {
        /// What waits for regions.
        RaftMailbox = "raft_mailbox",
        /// Committed entries that wait to be applied.
        ApplyMailbox = "apply_mailbox",
        /// Rounds that wait for a log writer.
        LogWriter = "log_writer",
        /// Log clean-ups that wait for the flush watermark (D5).
        CleanUp = "clean_up",
        /// Tasks of peers that come, go and begin anew.
        Lifecycle = "lifecycle",
        /// Reads that wait for their confirmation.
        Read = "read",
        /// Confirmed reads that wait for a thread to begin on.
        QuickRead = "quick_read",
        /// Reads that look at much, and wait for a thread to go on with.
        LongRead = "long_read",
    }
}

labels! {
    /// What the store is doing.
    StoreStateLabel: "state" {
        /// It replays what it had committed before it stopped.
        Starting = "starting",
        /// It serves.
        Serving = "serving",
        /// It hands its leaders over.
        Stopping = "stopping",
        /// It met a fatal error.
        Failed = "failed",
        /// It is stopped.
        Stopped = "stopped",
    }
}

labels! {
    /// Why a store splits a region by itself.
    SplitCause: "cause" {
        /// It is too large, or has too many keys.
        Size = "size",
        /// It is asked for too much.
        Load = "load",
    }
}

labels! {
    /// A part of the store's disk.
    StoreSize: "type" {
        /// What the file system can hold.
        Capacity = "capacity",
        /// What is left of it.
        Available = "available",
        /// What the store uses.
        Used = "used",
    }
}

metric_set! {
    /// The metrics of a store; each carries the label `store`.
    ///
    /// Histograms of durations take seconds, as the caller's clock measured them.
    #[derive(Clone)]
    pub struct StoreMetrics {
        pub proposals: ByLabel<ProposalKind, IntCounter> = counters("proposal_total", "Requests that regions took up.");
        pub refusals: ByLabel<Refusal, IntCounter> = counters("invalid_proposal_total", "Requests that were refused.");
        pub request_duration: ByLabel<ProposalKind, Histogram> =
            durations_by("request_duration_seconds", "From a request's arrival to its answer.");

        pub messages_sent: ByLabel<MessageType, IntCounter> =
            counters("raft_sent_message_total", "Messages handed to the transport.");
        pub messages_received: ByLabel<MessageType, IntCounter> =
            counters("raft_received_message_total", "Messages that came from other stores.");
        pub messages_dropped: ByLabel<MessageType, IntCounter> =
            counters("raft_dropped_message_total", "Messages dropped on their way out or in.");

        pub ready: ByLabel<ReadyKind, IntCounter> =
            counters("raft_ready_handled_total", "Effects of regions that were carried out.");
        pub raft_round_duration: Histogram = durations("raft_process_duration_seconds", "A raft poller's round.");
        pub log_write_regions: Histogram = sizes("append_log_regions", "Regions per write batch of the log engine.");
        pub log_write_duration: Histogram =
            durations("append_log_duration_seconds", "Writes to the log engine, their fsync included.");
        pub log_write_bytes: IntCounter =
            counter("append_log_bytes_total", "Bytes of entries written to the log engine.");
        pub unwritten_bytes: IntGauge = gauge("unwritten_bytes",
            "Bytes of appends, writes and committed entries that wait for the disk. Rises when the disk is too slow.");
        pub unwritten_refused: IntCounter = counter("unwritten_refused_total",
            "Appends that were dropped and writes that were refused, because too many bytes waited for the disk.");

        pub apply_wait_duration: Histogram =
            durations("apply_wait_duration_seconds", "From an entry's commit to the begin of its execution.");
        pub apply_duration: Histogram = durations("apply_log_duration_seconds", "An apply poller's round.");
        pub apply_commands: IntCounter = counter("apply_command_total", "Commands that were executed.");

        pub queue_length: ByLabel<Queue, IntGauge> = gauges("queue_length", "How much waits in a queue.");

        pub regions: IntGauge = gauge("regions", "Peers that live on the store.");
        pub inconsistent_regions: IntCounter =
            counter("inconsistent_regions_total", "Comparisons of replicas that found a difference.");
        pub leaders: IntGauge = gauge("leaders", "Peers of the store that lead.");
        pub elections: ByLabel<ElectionOutcome, IntCounter> =
            counters("election_total", "Elections of peers of the store.");
        pub election_duration: Histogram =
            durations("election_duration_seconds", "From a peer's first campaign to the region's next leader.");

        pub leaderless_regions: IntGauge = gauge("regions_without_leader",
            "Regions with a peer on the store that have had no leader for ten election timeouts.");
        pub frozen_regions: IntGauge =
            gauge("regions_frozen", "Regions led by the store that have been frozen for a merge for five seconds.");
        pub stalled_regions: IntGauge = gauge("regions_stalled",
            "Regions led by the store in which writes wait, and none was applied for five seconds.");
        pub lagging_members: IntGauge = gauge("followers_behind",
            "Members of regions led by the store that lack what their leader had one election timeout ago.");
        pub missing_entries: IntGauge =
            gauge("follower_lag_entries", "Raft entries that these members lack, added up over the members.");

        pub entry_cache_bytes: IntGauge = gauge("entry_cache_bytes", "Bytes of raft entries that are cached.");
        /// Apply rounds that are not known to be durable (D3).
        pub flush_lag_rounds: IntGauge = gauge("flush_lag_rounds", "Apply rounds that are not known to be durable.");
        pub flush_lag_bytes: IntGauge =
            gauge("flush_lag_bytes", "Bytes of log kept until the state engine is flushed.");
        pub flush_lag: Gauge =
            seconds_gauge("flush_lag_seconds", "Age of the oldest apply round not known to be durable.");
        /// Flushes that a bound or a fence forced (D4, D5).
        pub forced_flushes: IntCounter =
            counter("forced_flush_total", "Flushes of the state engine that a bound forced.");

        pub awake_regions: IntGauge =
            gauge("awake_regions", "Regions that want ticks. All other regions of the store sleep.");
        pub lease_reads: IntCounter =
            counter("lease_read_total", "Reads that a leader served under its lease, without a message.");
        pub notice_subscriptions: IntGauge = gauge("notice_subscriptions", "Watches of raw keys that get notices from this store.");
        pub notice_overflows: IntCounter =
            counter("notice_overflows_total", "Times that a watch of raw keys had too many unread keys, and got a rescan for them.");
        pub read_index_pending: IntGauge = gauge("read_index_pending", "Reads that wait for their confirmation.");

        pub log_compactions: IntCounter = counter("raft_log_gc_total", "Raft log compactions.");
        pub splits: ByLabel<SplitCause, IntCounter> =
            counters("check_split_total", "Splits that the store began by itself.");
        pub log_compacted_entries: IntCounter =
            counter("raft_log_gc_entries_total", "Raft entries that compactions removed.");

        pub ttl_on: IntGauge = gauge("ttl_on", "One if the store takes keys with a time to live.");
        pub expired_keys: IntCounter =
            counter("ttl_expired_keys_total", "Keys that this store's replicas have deleted at their ends.");
        pub expiry_lag: Gauge = seconds_gauge("ttl_lag_seconds",
            "The longest time for which a region led by the store has waited for the deletion of its expired keys.");
        pub clock_offset: Gauge = seconds_gauge("ttl_clock_offset_seconds",
            "How far the store's time of day is from the time by which its keys expire.");

        /// One for the present state, zero for the others; see [`StoreMetrics::set_state`].
        pub state: ByLabel<StoreStateLabel, IntGauge> =
            gauges("store_state", "One for the state that the store is in, zero for the others.");
        pub size: ByLabel<StoreSize, IntGauge> = gauges("store_size_bytes", "Size of the store's disk.");
        pub disk_full: IntGauge = gauge("store_disk_full",
            "One while the disk is full, so that the store takes deletes and nothing that grows.");
        pub damaged: IntGauge = gauge("store_damaged", "One while the store cannot read some of its files.");
        pub scrubbed_bytes: IntCounter = counter("scrub_bytes_total", "Bytes of files that were read to find damage.");
        pub scrub_age: IntGauge = gauge("scrub_age_seconds",
            "Time since the scrub has ended a pass over all files, or since the store's start.");
        pub critical_errors: IntCounter = counter("critical_error_total", "Errors that stop the store.");
    } with {
        /// The raft pollers: regions per round, and those that wait for one.
        pub raft_system: SystemMetrics,
        /// The apply pollers, likewise.
        pub apply_system: SystemMetrics,
        /// What a full queue refused.
        pub channel_full: ByLabel<Queue, IntCounter>,
        /// Snapshots on their way out and in.
        pub snapshots: SnapshotMetrics,
    }
}

impl StoreMetrics {
    /// Registers the metrics of a store, and replaces those of an earlier incarnation of it.
    pub fn new(registry: &Registry, store: StoreId) -> Self {
        let scope = registry.scope("store", &labels(store));
        let channel_full = scope.counters("channel_full_total", "Messages and tasks that a full queue refused.");
        let rounds = scope.sizes_by("round_regions", "Regions per round of a poller.");
        let waiting = scope.gauges("run_queue_regions", "Regions that wait for a poller.");
        let system = |system: SystemLabel, full: Queue| SystemMetrics {
            queued_actors: waiting[system].clone(),
            full: channel_full[full].clone(),
            round_actors: rounds[system].clone(),
        };
        let raft_system = system(SystemLabel::Raft, Queue::RaftMailbox);
        let apply_system = system(SystemLabel::Apply, Queue::ApplyMailbox);
        Self::register(&scope, raft_system, apply_system, channel_full, SnapshotMetrics::new(registry, store))
    }

    /// Shows the state that the store is in.
    pub fn set_state(&self, state: StoreStateLabel) {
        for label in <StoreStateLabel as crate::label::Label>::ALL {
            self.state[*label].set(i64::from(*label == state));
        }
    }
}

labels! {
    /// A set of pollers.
    SystemLabel: "system" {
        /// Those that step regions.
        Raft = "raft",
        /// Those that apply committed entries.
        Apply = "apply",
    }
}

/// The labels that every metric of a store carries.
pub(super) fn labels(store: StoreId) -> [(&'static str, String); 1] {
    [("store", store.to_string())]
}
