//! What a follower remembers for follower reads: the closed timestamp of its range, and which GC entries (sweeps) its
//! safe points cover (V9 to V11).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use layer::Waker;
use observe::metrics::txn::ReplicaEvent;
use parking_lot::Mutex;
use types::{RegionDescriptor, Responder, Timestamp};

use crate::state::Mvcc;
use crate::tasks::LayerTask;

/// The memory of one range guard. It begins empty.
#[derive(Default)]
pub(crate) struct Replica {
    /// The statement: the follower's own data are closed at this timestamp.
    closed: AtomicU64,
    /// The leader's data are closed at this timestamp. A catch-up that begins now makes that a statement.
    closed_at_leader: Arc<Rising>,
    /// The store's safe points cover each count of sweeps *below* this one. So a new range guard needs a question too.
    uncovered_sweeps: Arc<Rising>,
}

impl Replica {
    pub(crate) fn closed(&self) -> Timestamp {
        Timestamp(self.closed.load(Ordering::SeqCst))
    }

    pub(crate) fn closed_at_leader(&self) -> Timestamp {
        Timestamp(self.closed_at_leader.get())
    }

    /// The follower has caught up, after its leader had closed the range at this timestamp.
    pub(crate) fn note_closed(&self, at: Timestamp) {
        self.closed.fetch_max(at.get(), Ordering::SeqCst);
    }

    /// Asks the leader to close the range. The waker is used after the next answer or failure.
    pub(crate) fn close(&self, mvcc: &Mvcc, region: &RegionDescriptor, at: Timestamp, waker: Waker) {
        let Some((wanted, done)) = self.closed_at_leader.ask(at.get(), waker) else { return };
        mvcc.metrics().replica_reads[ReplicaEvent::AskedLeader].inc();
        let responder = Responder::new(move |closed: Option<Timestamp>| done.respond(closed.map(Timestamp::get)));
        mvcc.queue(LayerTask::Close { region: region.clone(), wanted: Timestamp(wanted), responder });
    }

    /// Whether the store's safe points come from a question that left after so many sweeps.
    pub(crate) fn covers(&self, sweeps: u64) -> bool {
        sweeps < self.uncovered_sweeps.get()
    }

    /// Asks the oracle for the safe points. The waker is used after the next answer or failure.
    pub(crate) fn cover(&self, mvcc: &Mvcc, sweeps: u64, waker: Waker) {
        let Some((uncovered, done)) = self.uncovered_sweeps.ask(sweeps + 1, waker) else { return };
        let layer = mvcc.clone();
        mvcc.queue(LayerTask::Sync(Responder::new(move |answer: Option<(Timestamp, _)>| {
            // First: a read that sees the new count relies on the safe points.
            if let Some((_, safe_points)) = answer {
                layer.learn(safe_points);
            }
            done.respond(answer.map(|_| uncovered));
        })));
    }
}

/// A number that answers from elsewhere raise. One question is on its way at a time, and the requests that come
/// meanwhile share the next one.
#[derive(Default)]
struct Rising {
    value: AtomicU64,
    asking: Mutex<Asking>,
}

#[derive(Default)]
struct Asking {
    /// The largest number that a request has wanted since the last question left.
    wanted: u64,
    /// Empty while no question is on its way.
    wakers: Vec<Waker>,
}

impl Rising {
    fn get(&self) -> u64 {
        self.value.load(Ordering::SeqCst)
    }

    /// Lets a request wait. If no question is on its way, the caller must ask for the number in the result, and report
    /// the answer.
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
