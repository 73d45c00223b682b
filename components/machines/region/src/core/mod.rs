//! What every part needs: who the peer is, its region, raft's node, and what the store has told the peer.
//!
//! The parts call raft directly. All other fields change only through the methods here, which keep these invariants:
//! - The region's id and the peer's id never change, and neither the epoch nor the term falls.
//! - Raft's configuration equals the descriptor's members (D12).

mod cache;
mod entries;
mod library_log;
mod log_reads;
mod messages;
mod progress;
mod soft_state;
mod storage;

use std::sync::Arc;

use engine::{ApplyState, DiskUsage, LogEngine};
use lease::{Accounts, Neighbours};
use raft::eraftpb::ConfChangeV2;
use raft::{Config, Raft, RawNode, ReadOnlyOption};
use slog::{Logger, o};
use types::{Generation, LogIndex, Peer, PeerId, RegionDescriptor, RegionId, StoreId};

pub(crate) use self::entries::{absorbed_by, is_split, must_record_commit};
use self::library_log::library_logger;
pub(crate) use self::progress::PROBE_PARTS;
pub(crate) use self::soft_state::SoftState;
use self::storage::LogStore;
pub(crate) use self::storage::{CommittedReads, PIECE_BYTES, conf_state, from_raft_hard_state};
use crate::contract::{Dropped, RegionConfig, RegionError, Restored, Role, is_quorum};

/// Above any term, index or id that a region will ever reach. Arithmetic on smaller numbers cannot overflow.
pub(crate) const MAX_NUMBER: u64 = 1 << 62;

/// A peer's identity, its region, and raft's node.
pub(crate) struct Core {
    config: Arc<RegionConfig>,
    logger: Logger,
    descriptor: Arc<RegionDescriptor>,
    peer: Peer,
    /// Whether the descriptor has this peer. Each step asks, and the members lie two pointers away.
    has_own_peer: bool,
    generation: Generation,
    node: RawNode<LogStore>,
    soft_state: SoftState,
    /// The store's promises and supports.
    neighbours: Option<Arc<Neighbours>>,
    accounts: Option<Arc<Accounts>>,
    /// The level of the store's disk usage (D18).
    disk_usage: DiskUsage,
    /// Whether the store cannot read all of this replica (H1).
    is_damaged: bool,
    dropped: Dropped,
}

impl Core {
    /// Starts raft from the restored state.
    pub(crate) fn new(
        config: Arc<RegionConfig>,
        restored: &Restored,
        log: Arc<dyn LogEngine>,
        logger: &Logger,
    ) -> Result<Self, RegionError> {
        let &Restored { ref descriptor, peer, apply_state, hard_state, last_index, generation, .. } = restored;
        // The descriptor has the peer's role. A peer that is not in the descriptor was removed, or is uninitialized.
        let peer = descriptor.peer(peer.id).copied().unwrap_or(peer);
        let logger = logger.new(o!("region_id" => descriptor.id.0, "peer_id" => peer.id.0));
        let refused = |cause: String| RegionError::Raft { region: descriptor.id.0, cause };
        let ordered = [apply_state.truncated, apply_state.applied, hard_state.commit, last_index];
        if !ordered.is_sorted() {
            return Err(refused(format!("truncated, applied, commit and last index are not in order: {ordered:?}")));
        }
        let store = LogStore::new(descriptor, peer.id, log, hard_state, apply_state, last_index);
        let node = RawNode::new(&raft_config(&config, peer, apply_state), store, &library_logger(&logger))
            .map_err(|error| refused(error.to_string()))?;
        Ok(Self {
            config,
            logger,
            descriptor: Arc::new(descriptor.clone()),
            peer,
            has_own_peer: descriptor.peer(peer.id).is_some(),
            generation,
            node,
            soft_state: SoftState { role: Role::Follower, term: hard_state.term, leader: None },
            neighbours: None,
            accounts: None,
            disk_usage: DiskUsage::default(),
            is_damaged: false,
            dropped: Dropped::default(),
        })
    }

    pub(crate) fn config(&self) -> &RegionConfig {
        &self.config
    }

    /// So many election timeouts, in ticks.
    pub(crate) fn election_timeouts(&self, count: u32) -> u32 {
        self.config.election_ticks.saturating_mul(count)
    }

    pub(crate) fn logger(&self) -> &Logger {
        &self.logger
    }

    pub(crate) fn region(&self) -> RegionId {
        self.descriptor.id
    }

    pub(crate) fn descriptor(&self) -> &Arc<RegionDescriptor> {
        &self.descriptor
    }

    pub(crate) fn peer(&self) -> Peer {
        self.peer
    }

    pub(crate) fn generation(&self) -> Generation {
        self.generation
    }

    /// Whether the peer knows its region's range and members.
    pub(crate) fn is_initialized(&self) -> bool {
        !self.descriptor.peers.is_empty()
    }

    pub(crate) fn is_member(&self, id: PeerId) -> bool {
        self.descriptor.peer(id).is_some()
    }

    /// Whether this peer is a member.
    pub(crate) fn has_own_peer(&self) -> bool {
        self.has_own_peer
    }

    /// Whether the log has removed this peer. Until it is destroyed it still votes and acknowledges, because the other
    /// members may not know yet that they can do without it (D9).
    pub(crate) fn is_removed(&self) -> bool {
        !self.has_own_peer && self.is_initialized()
    }

    /// Takes the descriptor of an applied entry.
    pub(crate) fn adopt_descriptor(&mut self, descriptor: Arc<RegionDescriptor>) {
        let old = self.descriptor.epoch;
        let new = descriptor.epoch;
        assert_eq!(descriptor.id, self.descriptor.id, "apply reported a change of another region");
        assert!(new.version >= old.version && new.conf_ver >= old.conf_ver, "the epoch fell from {old:?} to {new:?}");
        self.peer = descriptor.peer(self.peer.id).copied().unwrap_or(self.peer);
        self.has_own_peer = descriptor.peer(self.peer.id).is_some();
        self.descriptor = descriptor;
    }

    /// Gives raft an applied change of members, and takes the descriptor. Returns the peers that the change has
    /// removed.
    pub(crate) fn adopt_members(
        &mut self,
        index: LogIndex,
        descriptor: Arc<RegionDescriptor>,
        change: &ConfChangeV2,
    ) -> Result<Vec<Peer>, RegionError> {
        let state = self.node.apply_conf_change(change).map_err(|error| self.raft_failed(&error))?;
        let expected = conf_state(&descriptor);
        if !raft_proto::conf_state_eq(&state, &expected) {
            let cause =
                format!("entry {index} made {state:?} of raft's configuration, but {expected:?} of the region's");
            return Err(RegionError::Raft { region: self.descriptor.id.0, cause });
        }
        let removed = self.descriptor.peers.iter().filter(|peer| descriptor.peer(peer.id).is_none()).copied().collect();
        self.adopt_descriptor(descriptor);
        Ok(removed)
    }

    pub(crate) fn node(&self) -> &RawNode<LogStore> {
        &self.node
    }

    pub(crate) fn node_mut(&mut self) -> &mut RawNode<LogStore> {
        &mut self.node
    }

    pub(crate) fn raft(&self) -> &Raft<LogStore> {
        &self.node.raft
    }

    pub(crate) fn raft_mut(&mut self) -> &mut Raft<LogStore> {
        &mut self.node.raft
    }

    /// The log as raft reads it.
    pub(crate) fn storage(&self) -> &LogStore {
        self.node.store()
    }

    pub(crate) fn storage_mut(&mut self) -> &mut LogStore {
        self.node.mut_store()
    }

    /// Returns the log engine's error, if a read for raft has failed.
    pub(crate) fn check_storage(&self) -> Result<(), RegionError> {
        if self.storage().has_failed() { self.take_storage_failure() } else { Ok(()) }
    }

    #[cold]
    #[inline(never)]
    fn take_storage_failure(&self) -> Result<(), RegionError> {
        self.storage().take_failure().map_or(Ok(()), |error| Err(error.into()))
    }

    pub(crate) fn raft_failed(&self, error: &raft::Error) -> RegionError {
        RegionError::Raft { region: self.descriptor.id.0, cause: error.to_string() }
    }

    /// Lets the peer use its store's promises and supports.
    pub(crate) fn join(&mut self, neighbours: Arc<Neighbours>) {
        self.neighbours = Some(neighbours);
    }

    pub(crate) fn neighbours(&self) -> Option<&Neighbours> {
        self.neighbours.as_deref()
    }

    /// The accounts of space on the disks of this store and of its neighbours.
    #[inline]
    pub(crate) fn accounts(&self) -> Option<&Accounts> {
        self.accounts.as_deref()
    }

    pub(crate) fn set_accounts(&mut self, accounts: Arc<Accounts>) {
        self.accounts = Some(accounts);
    }

    /// For how many ticks a store has been silent, if the store is silent.
    pub(crate) fn silence_of(&self, store: StoreId) -> Option<u32> {
        self.neighbours()?.silence(store)
    }

    /// Whether the members are no quorum without those whose stores have been silent for so many ticks.
    pub(crate) fn lacks_stores(&self, ticks: u32) -> bool {
        let is_there = |_, peer: &Peer| self.silence_of(peer.store_id).is_none_or(|silent| silent < ticks);
        self.is_initialized() && !is_quorum(&self.descriptor.peers, is_there)
    }

    pub(crate) fn disk_usage(&self) -> DiskUsage {
        self.disk_usage
    }

    pub(crate) fn set_disk_usage(&mut self, usage: DiskUsage) {
        self.disk_usage = usage;
    }

    pub(crate) fn is_damaged(&self) -> bool {
        self.is_damaged
    }

    pub(crate) fn set_damaged(&mut self, is_damaged: bool) {
        self.is_damaged = is_damaged;
    }

    /// Whether this store's disk counts as full.
    pub(crate) fn is_disk_full(&self) -> bool {
        self.disk_usage != DiskUsage::Ample
    }
}

fn raft_config(config: &RegionConfig, peer: Peer, apply_state: ApplyState) -> Config {
    Config {
        id: peer.id.0,
        election_tick: config.election_ticks as usize,
        heartbeat_tick: config.heartbeat_ticks as usize,
        applied: apply_state.applied.0,
        max_size_per_msg: config.max_message_bytes,
        max_inflight_msgs: config.max_inflight_messages,
        check_quorum: true,
        pre_vote: true,
        read_only_option: ReadOnlyOption::Safe,
        // Halves the messages of a write. An idle follower learns of the last commit with the next heartbeat. No client
        // waits for that, because a read at a follower brings the commit with it.
        skip_bcast_commit: true,
        // Can make an append whose entries do not follow its index: see `Core::align_append`.
        batch_append: true,
        // The region checks the limit before it proposes, because raft would drop the entry of a whole round.
        max_uncommitted_size: (config.max_uncommitted_bytes + config.max_entry_bytes).max(config.max_message_bytes),
        max_committed_size_per_ready: config.max_apply_bytes,
        ..Config::default()
    }
}
