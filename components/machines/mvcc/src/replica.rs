//! What a follower remembers, so that it can serve reads without asking the leader each time (V9 to V11).
//!
//! A follower may serve a read at a timestamp under two conditions:
//! - Its data are *closed* at that timestamp: each write that commits at or below it is there, as a version or as a
//!   lock. For that the leader closes the range, and the follower then *catches up*: it applies all committed entries.
//! - GC has not removed the versions that the read needs. A *sweep* is a raft entry that deletes versions, and a
//!   follower may apply it before it hears of the safe point. So the store counts the sweeps. Its safe points *cover* a
//!   count if it has requested them from the TSO after that many sweeps.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use layer::Waker;
use observe::metrics::txn::ReplicaEvent;
use parking_lot::Mutex;
use types::{RegionDescriptor, Responder, Timestamp};

use crate::state::Mvcc;
use crate::tasks::LayerTask;

/// A follower's memory for one range. It begins empty, and is replaced when the follower's range changes or its data
/// are replaced.
#[derive(Default)]
pub(crate) struct Replica {
    /// The timestamp at which the follower's own data are closed.
    closed: AtomicU64,
    /// The timestamp at which the leader's data are closed. After a catch-up that begins now, the follower's data are
    /// closed at it too.
    closed_at_leader: Arc<Rising>,
    /// The smallest count of sweeps that the store's safe points do not cover. It begins at zero, so even the first
    /// read must request the safe points: GC may have run on the data before they arrived at this follower.
    uncovered_sweeps: Arc<Rising>,
}

impl Replica {
    pub(crate) fn closed(&self) -> Timestamp {
        Timestamp(self.closed.load(Ordering::SeqCst))
    }

    pub(crate) fn closed_at_leader(&self) -> Timestamp {
        Timestamp(self.closed_at_leader.get())
    }

    /// Notes that the follower has caught up after its leader had closed the range at this timestamp.
    pub(crate) fn note_closed(&self, at: Timestamp) {
        self.closed.fetch_max(at.get(), Ordering::SeqCst);
    }

    /// Asks the leader to close the range at `at`. The waker is called after the next answer or failure.
    pub(crate) fn close(&self, mvcc: &Mvcc, region: &RegionDescriptor, at: Timestamp, waker: Waker) {
        let Some((wanted, done)) = self.closed_at_leader.ask(at.get(), waker) else { return };
        mvcc.metrics().replica_reads[ReplicaEvent::AskedLeader].inc();
        let responder = Responder::new(move |closed: Option<Timestamp>| done.respond(closed.map(Timestamp::get)));
        mvcc.queue(LayerTask::Close { region: region.clone(), wanted: Timestamp(wanted), responder });
    }

    /// Returns whether the store has safe points that it requested after the count of sweeps had reached `sweeps`.
    pub(crate) fn covers(&self, sweeps: u64) -> bool {
        sweeps < self.uncovered_sweeps.get()
    }

    /// Requests the safe points from the TSO, to cover `sweeps`. The waker is called after the next answer or failure.
    pub(crate) fn cover(&self, mvcc: &Mvcc, sweeps: u64, waker: Waker) {
        let Some((uncovered, done)) = self.uncovered_sweeps.ask(sweeps + 1, waker) else { return };
        let layer = mvcc.clone();
        mvcc.queue(LayerTask::Sync(Responder::new(move |answer: Option<(Timestamp, _)>| {
            // Learn the safe points before the count rises: a read that sees the new count relies on them.
            if let Some((_, safe_points)) = answer {
                layer.learn(safe_points);
            }
            done.respond(answer.map(|_| uncovered));
        })));
    }
}

/// A number that only rises, by the answers of the leader or the TSO. One request for it is in flight at a time, and
/// the reads that come meanwhile share the next request.
#[derive(Default)]
struct Rising {
    value: AtomicU64,
    asking: Mutex<Asking>,
}

#[derive(Default)]
struct Asking {
    /// The largest number that a read has wanted since the last request was sent.
    wanted: u64,
    /// The waiting reads. The list is empty while no request is in flight.
    wakers: Vec<Waker>,
}

impl Rising {
    fn get(&self) -> u64 {
        self.value.load(Ordering::SeqCst)
    }

    /// Adds a read to the waiters. Returns `None` if a request is in flight. Otherwise returns the number that the
    /// caller must now request, and the responder to which it must give the answer.
    fn ask(self: &Arc<Self>, wanted: u64, waker: Waker) -> Option<(u64, Responder<Option<u64>>)> {
        let mut asking = self.asking.lock();
        asking.wanted = asking.wanted.max(wanted);
        asking.wakers.push(waker);
        if asking.wakers.len() > 1 {
            return None;
        }
        let this = Arc::clone(self);
        let done = Responder::new(move |answer: Option<u64>| {
            this.value.fetch_max(answer.unwrap_or(0), Ordering::SeqCst);
            let wakers = std::mem::take(&mut this.asking.lock().wakers);
            wakers.iter().for_each(Waker::wake);
        });
        Some((std::mem::take(&mut asking.wanted), done))
    }
}
