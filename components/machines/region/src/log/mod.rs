//! The life of the log's entries: on their way to the log engine, on their way through apply, and until a compaction.
//!
//! Invariants:
//! - applied ≤ handed out ≤ committed, and an entry is durable before it is handed out (D1).
//! - A message that relies on a write waits here until the write is durable (D1).
//! - A leader compacts only what it has applied. A member gets one snapshot at a time.

mod applies;
mod compaction;
pub(crate) mod install;
mod laggards;
mod persists;
mod snapshots;

use std::collections::BTreeMap;

use engine::{ApplyState, Entry, HardState};
use raft::Ready;
use raft::eraftpb::Message;
use types::{LogIndex, PeerId, ReadyNumber, Term, planted};

use self::applies::Applies;
use self::compaction::CatchUp;
pub(crate) use self::laggards::Laggards;
use self::persists::Persists;
use self::snapshots::Outgoing;
use crate::contract::{RegionError, Restored, entries_bytes};
use crate::core::{CommittedReads, Core, PIECE_BYTES, from_raft_hard_state};

/// The entries in progress, and the size of the log.
#[derive(Debug)]
pub(crate) struct Log {
    persists: Persists,
    applies: Applies,
    /// The approximate size of the log.
    bytes: u64,
    /// The approximate size of the region's data, and the free space of the store's disk. Both bound the log once the
    /// store has told them.
    data_bytes: u64,
    free_bytes: u64,
    /// The region's share of the log engine's memory.
    share_bytes: u64,
    /// The index of the snapshot with which the log begins, until this peer has compacted as leader. Other members may
    /// have much longer logs.
    began_at: Option<LogIndex>,
}

/// A leader's compaction and snapshots.
#[derive(Debug, Default)]
pub(crate) struct LeaderLog {
    /// The entry of the proposed compaction.
    compaction: Option<LogIndex>,
    /// Snapshots on their way to members.
    snapshots: BTreeMap<PeerId, Outgoing>,
    /// Members that catch up with the entries after their snapshots.
    catching_up: BTreeMap<PeerId, CatchUp>,
}

/// What a ready needs from the log engine.
pub(crate) struct ReadyWrite {
    /// The hard state to write with the ready's entries; `None` if the ready needs no write.
    pub(crate) hard_state: Option<HardState>,
    /// Whether the ready is durable already, because neither it nor an earlier ready waits for a write.
    pub(crate) is_complete: bool,
}

impl Log {
    /// The restored log. Reads the uncommitted entries, to find those whose commit must be written (D1).
    pub(crate) fn new(core: &Core, restored: &Restored) -> Result<Self, RegionError> {
        let &Restored { apply_state, hard_state, last_index, log_bytes, .. } = restored;
        let mut persists = Persists::new(hard_state, &core.config().capacities);
        let mut low = hard_state.commit.next();
        while low <= last_index {
            let entries = core.storage().read(low, last_index.next(), PIECE_BYTES)?;
            persists.note_entries(&entries);
            low = LogIndex(low.0 + entries.len() as u64);
        }
        let began_from_snapshot = last_index == apply_state.truncated && last_index > ApplyState::BORN.truncated;
        let mut log = Self {
            persists,
            applies: Applies::new(apply_state.applied, core.config().max_apply_bytes),
            bytes: log_bytes,
            data_bytes: u64::MAX,
            free_bytes: u64::MAX,
            share_bytes: u64::MAX,
            began_at: began_from_snapshot.then_some(last_index),
        };
        log.stop_if_removed(core);
        Ok(log)
    }

    pub(crate) fn assert_invariants(&self, core: &Core) {
        let indexes = [core.apply_state().applied, self.handed_out(), core.committed(), core.last_index()];
        assert!(indexes.is_sorted(), "applied, handed out, committed and last index are not in order: {indexes:?}");
    }

    pub(crate) fn prefetch(&self) {
        self.persists.prefetch();
        self.applies.prefetch();
    }

    pub(crate) fn prefetch_messages(&self) {
        self.persists.prefetch_messages();
    }

    /// Whether another write may be outstanding.
    pub(crate) fn can_persist(&self) -> bool {
        self.persists.has_capacity()
    }

    /// Whether raft's next ready may be taken. A ready without a write waits for no write, so commits and reads go on
    /// (D19).
    pub(crate) fn can_take_ready(&self, core: &Core) -> bool {
        let raft = core.raft();
        let needs_write = || {
            let commit = LogIndex(raft.raft_log.committed);
            !raft.raft_log.unstable_entries().is_empty()
                || self.persists.needs_barrier(Term(raft.term), PeerId(raft.vote), commit)
        };
        self.can_persist() || !needs_write()
    }

    /// Bounds the messages that raft keeps for a ready that waits.
    pub(crate) fn bound_unsent(&mut self, core: &mut Core) {
        self.persists.bound(&mut core.raft_mut().msgs);
    }

    /// Whether apply may get more entries.
    pub(crate) fn can_apply(&self) -> bool {
        self.applies.has_capacity()
    }

    /// Takes raft's ready, with as many committed entries as apply may get. It must be [checked](Self::check_ready).
    #[inline]
    pub(crate) fn next_ready(&self, core: &mut Core) -> Ready {
        let purpose = if self.can_apply() { CommittedReads::HandOut } else { CommittedReads::Withhold };
        core.storage_mut().set_committed_reads(purpose);
        core.node_mut().ready()
    }

    /// Must follow [`next_ready`](Self::next_ready) at once. It is a call of its own, because a ready is large to move.
    pub(crate) fn check_ready(&mut self, core: &mut Core, ready: &Ready) -> Result<(), RegionError> {
        // Outside of `ready`, raft reads committed entries to find changes of members.
        core.storage_mut().set_committed_reads(CommittedReads::FindChanges);
        // Before any use of the ready: after a failed read, raft has built it from a false answer.
        core.check_storage()?;
        if let Some(index) = core.storage().take_held() {
            self.applies.hold(index);
        }
        assert!(ready.snapshot().is_empty(), "the machine continued after it had taken a snapshot");
        Ok(())
    }

    /// Adds a ready's entries to the log in memory, from which raft reads them.
    pub(crate) fn append(&mut self, core: &mut Core, entries: &[Entry]) {
        self.persists.note_entries(entries);
        let replaced = core.storage_mut().append(entries);
        self.bytes = (self.bytes + entries_bytes(entries)).saturating_sub(replaced);
    }

    /// Decides what a ready must write, and makes later messages wait for that write. The ready's entries must be
    /// [appended](Self::append).
    pub(crate) fn begin_write(&mut self, core: &Core, ready: &Ready, has_entries: bool) -> ReadyWrite {
        // Raft's present hard state, not the ready's: an earlier ready that changed only the commit index was not
        // written (D1).
        let mut hard_state = from_raft_hard_state(&core.raft().hard_state());
        let mut demand = self.persists.demand(hard_state.term, hard_state.vote, hard_state.commit, has_entries);
        if demand.write {
            // A recovery takes only the applied records of the system region, and not the rest of its log (U7).
            let is_exact = demand.barrier || core.descriptor().is_system();
            let least_step = if is_exact { 1 } else { core.config().capacities.unrecorded_commits };
            hard_state.commit = self.persists.record_commit(hard_state.commit, least_step);
        }
        if planted!("ready-hard-state") && has_entries {
            hard_state = ready.hs().map(from_raft_hard_state).unwrap_or_default();
        }
        if planted!("vote-not-persisted") {
            hard_state.vote = PeerId(0);
        }
        if planted!("lone-voter-sends-early") {
            demand.barrier = false;
        }
        let is_complete = self.persists.begin(ReadyNumber(ready.number()), demand);
        planted!("applied-before-durable", is_complete = true);
        ReadyWrite { hard_state: demand.write.then_some(hard_state), is_complete }
    }

    /// Returns messages that need not wait for their own ready, or holds them behind a barrier (D1).
    pub(crate) fn pass_early(&mut self, messages: Vec<Message>) -> Vec<Message> {
        self.persists.pass_early(messages)
    }

    /// Returns messages if all readies are durable, or holds them until they are (D1).
    pub(crate) fn pass_late(&mut self, messages: Vec<Message>) -> Vec<Message> {
        self.persists.pass_late(messages)
    }

    /// The log engine has synced all readies up to this one. Tells raft, and returns the messages that may leave now.
    pub(crate) fn complete_write(&mut self, core: &mut Core, durable: ReadyNumber) -> Vec<Message> {
        let (complete, released) = self.persists.complete(durable);
        if let Some(number) = complete {
            core.node_mut().on_persist_ready(number.0);
        }
        released
    }

    /// The newest write that is not known to be durable.
    pub(crate) fn unfinished_write(&self) -> Option<ReadyNumber> {
        self.persists.newest_outstanding()
    }

    /// Whether a new term, a vote, or the commit of a change of the region is not durable yet.
    pub(crate) fn has_barrier(&self) -> bool {
        self.persists.has_barrier()
    }

    /// A single voter becomes leader in the step in which it campaigns, and raft asserts that its whole log is durable
    /// then. All others first ask for votes, and these requests wait for the log (D1).
    pub(crate) fn allows_campaign(&self, core: &Core) -> bool {
        self.persists.is_idle() && core.is_log_durable() || !core.raft().prs().is_singleton()
    }

    /// Notes committed entries that go to apply now.
    pub(crate) fn hand_out(&mut self, core: &Core, entries: &[Entry]) {
        self.applies.hand_out(entries);
        let durable = LogIndex(core.raft().raft_log.persisted);
        assert!(self.handed_out() <= durable, "entry {} goes to apply before it is durable (D1)", self.handed_out());
    }

    /// The newest entry that was handed to apply, or was applied before the start.
    pub(crate) fn handed_out(&self) -> LogIndex {
        self.applies.handed_out()
    }

    /// Apply has finished the entries up to an index.
    pub(crate) fn complete_apply(&mut self, applied: LogIndex) {
        self.applies.applied(applied);
    }

    /// Tells raft how far the log is applied and compacted, and drops the entries that the peer no longer needs in
    /// memory.
    pub(crate) fn advance_apply(&mut self, core: &mut Core, state: ApplyState) -> Result<(), RegionError> {
        core.node_mut().advance_apply_to(state.applied.0);
        // A follower keeps no applied entries. If the follower comes to lead a member that lags, a worker reads them
        // again.
        let members = core.leads().then(|| core.raft().prs().iter()).into_iter().flatten();
        let needless = members.map(|(_, progress)| LogIndex(progress.matched)).fold(state.applied, Ord::min);
        let storage = core.storage_mut();
        let is_compacted = state.truncated > storage.apply_state().truncated;
        storage.set_apply_state(state);
        storage.release(needless);
        if is_compacted {
            // Counted anew: cache and engine measure an entry differently, so a difference would add up.
            self.bytes = storage.bytes()?;
        }
        Ok(())
    }

    /// A removed peer applies nothing after its own removal (D9).
    pub(crate) fn stop_if_removed(&mut self, core: &Core) {
        if core.is_removed() {
            self.applies.stop();
        }
    }

    /// Whether more is committed than apply may get. Otherwise the unapplied entries are those on their way through
    /// apply, and `max_apply_bytes` bounds them.
    pub(crate) fn has_backlog(&self, core: &Core) -> bool {
        !self.can_apply() && self.handed_out() < core.committed()
    }

    /// The entry that is held back from apply, because it absorbs a neighbour (D13).
    pub(crate) fn held(&self) -> Option<LogIndex> {
        self.applies.held()
    }

    /// The held entry, at most once in a tick, and only after all entries before it are applied: they may decide about
    /// it.
    pub(crate) fn poll_held(&mut self, core: &Core) -> Option<LogIndex> {
        let held = self.applies.held()?;
        if self.is_at_held(core) && !core.is_removed() && self.applies.may_ask() { Some(held) } else { None }
    }

    /// Whether an entry is held back, and all entries before it are applied.
    pub(crate) fn is_at_held(&self, core: &Core) -> bool {
        self.applies.held() == Some(core.apply_state().applied.next())
    }

    /// Lets the held entry go to apply.
    pub(crate) fn release(&mut self, core: &mut Core, index: LogIndex) {
        self.applies.release(index);
        core.storage_mut().let_go(index);
    }

    /// One tick passed.
    pub(crate) fn tick(&mut self) {
        self.applies.tick();
    }

    /// Drops durable entries from memory, as far as the cache is above its bound.
    pub(crate) fn trim_cache(&self, core: &mut Core) {
        let bound = core.config().entry_cache_bytes;
        let durable = LogIndex(core.raft().raft_log.persisted);
        core.storage_mut().evict(bound, durable);
    }

    /// Frees the memory that a burst of work has left.
    pub(crate) fn free_memory(&mut self, core: &mut Core) {
        self.persists.shrink();
        self.applies.shrink();
        core.raft_mut().raft_log.unstable.entries.shrink_to_fit();
        core.raft_mut().maybe_free_inflight_buffers();
        self.shed_cache(core);
    }

    /// Drops the entries from memory that apply has got.
    pub(crate) fn shed_cache(&self, core: &mut Core) {
        // A follower may still wait for the commit of its last entries, and would have to read them from the disk.
        core.storage_mut().evict(0, self.handed_out());
    }

    /// The approximate size of the log.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The store's free space, as the store told it last.
    pub(crate) fn free_bytes(&self) -> u64 {
        self.free_bytes
    }

    pub(crate) fn note_free_bytes(&mut self, bytes: u64) {
        self.free_bytes = bytes;
    }

    pub(crate) fn share_bytes(&self) -> u64 {
        self.share_bytes
    }

    pub(crate) fn note_share_bytes(&mut self, bytes: u64) {
        self.share_bytes = bytes;
    }

    pub(crate) fn note_data_bytes(&mut self, bytes: u64) {
        self.data_bytes = bytes;
    }
}

impl LeaderLog {
    /// Whether a member gets a snapshot, or catches up after one.
    pub(crate) fn is_busy(&self) -> bool {
        !self.snapshots.is_empty() || !self.catching_up.is_empty()
    }
}
