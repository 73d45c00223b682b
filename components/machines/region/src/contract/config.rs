//! Settings of a region's peer. All peers of a store share them.

use types::Capacities;
use types::limits;
use types::seed::Seed;

/// Settings of all peers of a store.
#[derive(Clone, Debug)]
pub struct RegionConfig {
    /// Ticks without a leader's message after which a member no longer protects that leader. A follower campaigns after
    /// `election_ticks + 1 .. 2 * election_ticks`, each voter of a region in a slot of its own.
    pub election_ticks: u32,
    /// Ticks between a leader's heartbeats. Below `election_ticks`.
    pub heartbeat_ticks: u32,
    /// Most bytes of entries in one append message.
    pub max_message_bytes: u64,
    /// Most append messages on their way to one follower.
    pub max_inflight_messages: usize,
    /// Largest entry, in bytes; a client's command that exceeds it by itself is refused.
    pub max_entry_bytes: u64,
    /// Most bytes of committed entries handed to apply at once; bounds a replay's memory.
    pub max_apply_bytes: u64,
    /// Most bytes of proposed and uncommitted entries of one leader; more is refused as busy.
    pub max_uncommitted_bytes: u64,
    /// Most bytes of entries kept in memory for each region, beyond those that are not durable yet.
    pub entry_cache_bytes: u64,
    /// Most proposals and reads of one region that wait at a time; more are refused as busy.
    pub max_waiting_requests: usize,
    /// A leader compacts its log once this many entries are matched by all members and not compacted.
    pub compact_entries: u64,
    /// The same in bytes. When the writes have ended, a 64th of them is enough.
    pub compact_bytes: u64,
    /// Most bytes of log; members that need more are left to a snapshot. For a member that is away less is kept, by the
    /// size of the region's data and the free space on the disk, but 16 times `compact_bytes` while there is free
    /// space.
    pub max_log_bytes: u64,
    /// Ticks without progress after which learners that were added to become voters are removed again. While a snapshot
    /// is on its way to one, they count only if it turns out to be in vain.
    pub newcomer_ticks: u32,
    /// Ticks for which a leader stays in a joint configuration, so that a coordinator that sends each step can ask for
    /// its end; zero for a leader that ends it by itself.
    pub joint_ticks: u32,
    /// Ticks without a leader's message after which a peer asks the members that it knows whether it still is one, and
    /// again after as many; four election timeouts are enough for one that knows of its removal.
    pub stale_ticks: u32,
    /// Whether a leader serves reads under a lease. Without leases each read asks a quorum, and no clock matters.
    pub lease_reads: bool,
    /// Whether a region without work does without ticks and heartbeats.
    pub sleep: bool,
    /// Bounds that only tests change, also those of the store around the peers.
    #[doc(hidden)]
    pub capacities: Capacities,
    /// The source of the peers' random values.
    pub seed: Seed,
}

impl RegionConfig {
    /// Largest entry of work that no client can make smaller, such as a split or the end of locks. A low setting must
    /// not stop that work for ever.
    pub(crate) fn max_upkeep_entry_bytes(&self) -> u64 {
        self.max_entry_bytes.max(limits::MAX_ENTRY_BYTES as u64)
    }
}

impl Default for RegionConfig {
    fn default() -> Self {
        Self {
            election_ticks: 10,
            heartbeat_ticks: 2,
            max_message_bytes: 1 << 20,
            max_inflight_messages: 256,
            max_entry_bytes: limits::MAX_ENTRY_BYTES as u64,
            max_apply_bytes: 4 << 20,
            max_uncommitted_bytes: 64 << 20,
            entry_cache_bytes: 4 << 20,
            max_waiting_requests: 16 << 10,
            compact_entries: 1024,
            compact_bytes: 4 << 20,
            max_log_bytes: 1 << 30,
            newcomer_ticks: 600,
            joint_ticks: 0,
            stale_ticks: 600,
            lease_reads: true,
            sleep: true,
            capacities: Capacities::DEFAULT,
            seed: Seed(0),
        }
    }
}
