//! The bounds of the machines' lists, queues and batches.
//!
//! No operator sets them, and a store always runs with [`Capacities::DEFAULT`]. They are values and not constants for
//! the sake of tests: a run of the simulator is too small to fill a list of 64 entries, so the simulator draws small
//! bounds. A new bound of a machine belongs here, and into the simulator's draw.

use crate::range_changes::{MAX_ENDED_REGIONS, MAX_RANGE_CHANGES};

/// How much the machines remember, queue and do at a time. No bound may be zero.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capacities {
    /// Changes of range that a region remembers (D10). The same on all stores, and at most [`MAX_RANGE_CHANGES`].
    pub range_changes: usize,
    /// Ended regions that a region remembers (D13). The same on all stores, and at most [`MAX_ENDED_REGIONS`].
    pub ended_regions: usize,
    /// Removed peers that a leader remembers. A further one asks by itself.
    pub removed_peers: usize,
    /// Peers outside of its descriptor whose addresses a peer remembers.
    pub contacts: usize,
    /// Questions for a read index that a peer has on their way. Further reads gather into the next question.
    pub read_questions: usize,
    /// Writes of a region that wait for the log engine. The region gathers what happens meanwhile into its next write.
    /// A store with threads for the log lowers this bound to one (D19).
    pub unwritten_readies: usize,
    /// Entries by which the commit index moves until a write of entries records it again (D1). After a crash, a peer
    /// needs a leader to apply them.
    pub unrecorded_commits: u64,
    /// Messages of a region that wait for the log engine. Further ones are dropped, and raft sends them again.
    pub held_messages: usize,
    /// Entries that a member may lack when a merge is ordered: the log must be level within a moment.
    pub merge_lag: u64,
    /// Entries that the next leader may lack: the region takes no writes while that member catches up.
    pub transfer_lag: u64,
    /// Entries that a learner may lack at its promotion: from then on a commit may have to wait for it.
    pub promotion_lag: u64,
    /// Entries that a follower collects for apply. A follower that has to lead or to read applies this much first.
    pub deferred_entries: usize,
    /// Changes in a batch of apply. Changes cost memory even when their keys are short.
    pub batch_changes: usize,
    /// Writes of regions that must wait for each further log writer that begins a batch (D19). RocksDB takes about as
    /// long to insert so many as a quick disk takes for an fsync.
    pub writer_backlog: usize,
    /// Messages for unknown peers that wait for the lifecycle. Further ones are dropped, and their senders repeat them.
    pub strangers: usize,
    /// Vote requests that wait for the split that creates their receiver. A further one replaces the oldest.
    pub early_votes: usize,
    /// Questions in one liveness heartbeat (Q4), at most as many as one may hold. The asker of a
    /// further one asks again.
    pub liveness_questions: usize,
    /// Spare ticks fill the pollers' queue up to so many regions (Q5). So a request never waits behind a flood of
    /// elections.
    pub spare_ticks: usize,
    /// Slow ticks in one tick of a store that writes. With more idle regions each one stays idle longer, and more
    /// likely gets its next write before it has paid for falling asleep.
    pub slow_ticks: usize,
    /// Regions that one pass of the split checker measures.
    pub split_looks: usize,
    /// Regions for which one pass of the split checker looks for keys to cut at.
    pub split_cuts: usize,
    /// Changes that one write of the coordinator carries.
    pub coordinator_batch: usize,
    /// Changes that wait in the coordinator for the write before theirs. Further ones are refused as busy.
    pub coordinator_queue: usize,
    /// Former ranges of regions that the coordinator keeps for keys that no region claims. Further keys have no route.
    pub stale_routes: usize,
}

impl Capacities {
    /// The bounds of every real store.
    pub const DEFAULT: Self = Self {
        range_changes: MAX_RANGE_CHANGES,
        ended_regions: MAX_ENDED_REGIONS,
        removed_peers: 16,
        contacts: 16,
        read_questions: 8,
        unwritten_readies: 256,
        unrecorded_commits: 32,
        held_messages: 4096,
        merge_lag: 64,
        transfer_lag: 256,
        promotion_lag: 256,
        deferred_entries: 32,
        batch_changes: 64 << 10,
        writer_backlog: 128,
        strangers: 256,
        early_votes: 128,
        liveness_questions: 2048,
        spare_ticks: 1024,
        slow_ticks: 128,
        split_looks: 256,
        split_cuts: 16,
        coordinator_batch: 128,
        coordinator_queue: 4096,
        stale_routes: 16 << 10,
    };
}
