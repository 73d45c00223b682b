//! The pessimistic locks that are only in a leader's memory: what the checkers see of them, and the counts of their
//! ends.

use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use mvcc::record::Lock;
use parking_lot::Mutex;
use types::{RegionDescriptor, Term};

use super::shared::TxnRun;
use super::spy::Spy;
use crate::check::txn::TxnEvent;
use crate::node::cell::Life;
use crate::observation::Event;
use crate::observation::txn::{KeptLocks, TenureId};

/// How a tenure has ended while it had locks only in memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockLoss {
    /// The process has crashed, or has stopped as the leader.
    Crash,
    /// The tenure has ended without a handover, as a rule by an election.
    Election,
    /// The handover has failed.
    FailedHandover,
    /// The tenure has ended during the handover.
    LateHandover,
}

impl LockLoss {
    /// All ways.
    pub const ALL: [Self; 4] = [Self::Crash, Self::Election, Self::FailedHandover, Self::LateHandover];
}

/// What became of the pessimistic locks of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LockCounts {
    /// Locks that were kept in memory.
    pub kept: u64,
    /// Complete handovers. None of them has left a lock in memory.
    pub handovers: u64,
    /// The locks that handovers have written.
    pub handed_over: u64,
    /// Locks that were lost, in the order of [`LockLoss::ALL`].
    pub lost: [u64; LockLoss::ALL.len()],
    /// Batches of locks that went through the log, because the memory for them was full.
    pub full_memories: u64,
    /// Indexes of locks that were given up at their bound.
    pub full_indexes: u64,
}

impl LockCounts {
    /// Adds the counts of another run.
    pub fn add(&mut self, other: &Self) {
        self.kept += other.kept;
        self.handovers += other.handovers;
        self.handed_over += other.handed_over;
        self.lost.iter_mut().zip(other.lost).for_each(|(sum, lost)| *sum += lost);
        self.full_memories += other.full_memories;
        self.full_indexes += other.full_indexes;
    }
}

impl fmt::Display for LockCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kept, handovers, handed_over, lost: [crash, election, failed, late], full_memories, full_indexes } =
            self;
        write!(f, "{kept} locks in memory, {handed_over} written by {handovers} handovers, ")?;
        write!(
            f,
            "lost: {crash} by crashes, {election} by elections, {failed} by failed and {late} by late handovers; "
        )?;
        write!(f, "{full_memories} full memories and {full_indexes} full indexes of locks")
    }
}

/// What goes wrong in a handover.
#[derive(Clone, Copy, Debug)]
pub(crate) enum HandoverFault {
    Fails,
    /// It stands still for so long before its first batch.
    Waits(Duration),
}

/// The memory of a tenure, under watch.
pub(super) struct WatchedMemory {
    pub(super) inner: mvcc::Memory,
    tenure: TenureId,
    seen: Mutex<Seen>,
    life: Life,
    /// Ends before a store stops in order.
    server: Weak<()>,
    shared: Arc<TxnRun>,
}

struct Seen {
    locks: KeptLocks,
    /// How the locks would be lost if the tenure ended now, in a process that goes on.
    loss: LockLoss,
}

impl WatchedMemory {
    pub(super) fn new(inner: mvcc::Memory, region: &RegionDescriptor, term: Term, spy: &Spy) -> Self {
        let Spy { life, server, shared, .. } = spy.clone();
        let number = shared.recorder.number_request();
        let tenure = TenureId { region: region.id, term, version: region.epoch.version, number };
        let seen = Mutex::new(Seen { locks: KeptLocks::new(), loss: LockLoss::Election });
        let memory = Self { inner, tenure, seen, life, server, shared };
        memory.tell(KeptLocks::new());
        memory
    }

    /// Shows the checkers each change of the locks. Returns how many locks have left the memory.
    pub(super) fn look(&self) -> u64 {
        let decode = |(row, lock): (Bytes, Bytes)| {
            let key = mvcc::key::decode(&row).expect("a lock lies at a row");
            (key, Lock::decode(&lock).expect("the layer has encoded the lock").start_ts)
        };
        let locks: KeptLocks = self.inner.unstored_locks().into_iter().map(decode).collect();
        let mut seen = self.seen.lock();
        if seen.locks == locks {
            return 0;
        }
        let added = locks.keys().filter(|key| !seen.locks.contains_key(*key)).count();
        let removed = seen.locks.len() + added - locks.len();
        if added > 0 {
            // The layer keeps new locks only when no end is planned.
            seen.loss = LockLoss::Election;
        }
        self.shared.state.lock().locks.kept += added as u64;
        seen.locks = locks.clone();
        self.tell(locks);
        removed as u64
    }

    /// A handover is under way, or has failed.
    pub(super) fn risk(&self, loss: LockLoss) {
        self.seen.lock().loss = loss;
    }

    pub(super) fn note_handed_over(&self) {
        self.shared.state.lock().locks.handovers += 1;
        self.life.observe(|| Event::Txn(TxnEvent::HandedOver { tenure: self.tenure }));
    }

    /// Also after the end of the process, which ends the locks.
    fn tell(&self, locks: KeptLocks) {
        self.shared.recorder.observe(self.life.cell.store, Event::Txn(TxnEvent::Keeps { tenure: self.tenure, locks }));
    }
}

impl Drop for WatchedMemory {
    fn drop(&mut self) {
        let Seen { locks, loss } = &*self.seen.lock();
        if locks.is_empty() {
            return;
        }
        let goes_on = self.life.is_alive() && self.server.strong_count() > 0;
        let loss = if goes_on { *loss } else { LockLoss::Crash };
        self.shared.state.lock().locks.lost[loss as usize] += locks.len() as u64;
        self.tell(KeptLocks::new());
    }
}
