//! A read at a follower: the checks before and after the evaluation that a leader would do too (V9 to V12).
//!
//! Before the read, the follower's data must be *closed* at the read's timestamp: each write that commits at or below
//! it is there, as a version or as a lock. For that the leader closes the range, and the follower then *catches up*: it
//! applies all committed entries (V10).
//!
//! After the read, the follower must know that GC has removed no version that the read needed. A *sweep* is a raft
//! entry that deletes versions. So the read is checked against safe points that were requested from the TSO after the
//! last sweep in its snapshot (V11).

use std::time::Duration;

use layer::{ReadError, Step, Turn, Waker};
use observe::metrics::txn::ReplicaEvent;
use proto::kvrpcpb::IsolationLevel;
use types::{Instant, RequestError, Timestamp, planted};

use crate::message::{Answer, Request};
use crate::range_deletes::BACKUP_SOURCE;
use crate::replica::Replica;
use crate::state::Mvcc;

/// The longest time that a read waits for the leader and the TSO. After that it gets `NotLeader`, and the client asks
/// the leader.
const TIMEOUT: Duration = Duration::from_secs(1);
/// The most waits of one read. To learn a closed timestamp, the read usually waits twice: for the answer to a request
/// that was in flight already, and for the answer to its own request. It waits twice more for the safe points.
const MOST_WAITS: u8 = 6;

/// Returns the timestamp of a read that a follower may serve, or `None` for any other request. The client must have
/// allowed a follower read or a stale read. A read at `MAX` is excluded, because no closed timestamp reaches it.
pub(super) fn timestamp(request: &Request) -> Option<Timestamp> {
    let (context, version) = match request {
        Request::Get(get) => (&get.context, get.version),
        Request::BatchGet(get) => (&get.context, get.version),
        Request::Scan(scan) => (&scan.context, scan.version),
        _ => return None,
    };
    let context = context.as_ref().filter(|context| context.replica_read || context.stale_read)?;
    // Only snapshot isolation is served: the other levels ignore locks, or look above the timestamp. A backup must hear
    // of range deletes, which only the leader knows (K10).
    let is_plain = context.isolation_level == IsolationLevel::Si as i32 && context.request_source != BACKUP_SOURCE;
    Some(Timestamp(version)).filter(|at| is_plain && at.is_finite())
}

/// The progress of a read at a follower. It begins anew if the follower's range changes.
#[derive(Default)]
pub(super) struct ReplicaRead {
    /// The timestamp at which the present snapshot is closed.
    closed: Timestamp,
    /// While the follower catches up for this read, the timestamp at which its data will be closed afterwards.
    awaited: Option<Timestamp>,
    has_caught_up: bool,
    /// An answer that waits for the safe points, with the count of sweeps that was taken after its snapshot.
    unchecked: Option<(Answer, u64)>,
    waits: u8,
    gives_up_at: Option<Instant>,
}

/// The parts of one evaluation at a follower.
#[derive(Clone, Copy)]
pub(super) struct AtReplica<'a> {
    pub(super) mvcc: &'a Mvcc,
    pub(super) replica: &'a Replica,
    pub(super) turn: &'a Turn<'a>,
    pub(super) at: Timestamp,
}

impl ReplicaRead {
    /// Notes the follower's closed timestamp. Call this before the snapshot: a later closed timestamp may rest on
    /// entries that the snapshot lacks.
    pub(super) fn prepare(&mut self, replica: &Replica) {
        if let Some(closed) = self.awaited.take() {
            self.has_caught_up = true;
            replica.note_closed(closed);
        }
        self.closed = replica.closed();
    }

    /// Takes the next step of the read. `read` is the evaluation that a leader would do. After [`Step::Again`] the
    /// store lets the follower catch up, and the caller must reset the progress of `read`.
    pub(super) fn evaluate(
        &mut self,
        here: AtReplica<'_>,
        read: impl FnOnce() -> Result<Step<Answer>, ReadError>,
    ) -> Result<Step<Answer>, ReadError> {
        let AtReplica { mvcc, replica, turn, at } = here;
        if let Some((answer, sweeps)) = self.unchecked.take() {
            return self.check_sweeps(here, answer, sweeps);
        }
        if at > self.closed {
            let at_leader = replica.closed_at_leader();
            planted!("index-without-close", at_leader = at);
            if at <= at_leader {
                return Ok(self.catch_up(at_leader));
            }
            return self.wait(here, |waker| replica.close(mvcc, turn.region(), at, waker));
        }
        match read()? {
            // Catch up before a lock is reported. The leader may have removed it long ago, and the client would resolve
            // it again and again (V12).
            Step::Answer(answer) if !self.has_caught_up && is_locked(&answer) => Ok(self.catch_up(self.closed)),
            Step::Answer(answer) => self.check_sweeps(here, answer, turn.sweeps()),
            step => Ok(step),
        }
    }

    fn catch_up(&mut self, closed: Timestamp) -> Step<Answer> {
        self.awaited = Some(closed);
        Step::Again
    }

    /// Returns the answer if GC has removed no version that the read needed (V11). If newer safe points are needed to
    /// know that, the answer is kept and the read is not repeated. So new sweeps cannot starve it.
    fn check_sweeps(&mut self, here: AtReplica<'_>, answer: Answer, sweeps: u64) -> Result<Step<Answer>, ReadError> {
        let AtReplica { mvcc, replica, at, .. } = here;
        if !replica.covers(sweeps) && !planted!("replica-ignores-sweep") {
            self.unchecked = Some((answer, sweeps));
            return self.wait(here, |waker| replica.cover(mvcc, sweeps, waker));
        }
        // Read the safe point only now, after the check of `sweeps`: the safe point may have risen since the
        // evaluation.
        if at < mvcc.safe_points().txn {
            return Err(here.refuse());
        }
        mvcc.metrics().replica_reads[ReplicaEvent::Served].inc();
        Ok(Step::Answer(answer))
    }

    fn wait(&mut self, here: AtReplica<'_>, ask: impl FnOnce(Waker)) -> Result<Step<Answer>, ReadError> {
        let now = here.turn.now();
        let end = *self.gives_up_at.get_or_insert(now + TIMEOUT);
        if now >= end || self.waits == MOST_WAITS {
            return Err(here.refuse());
        }
        self.waits += 1;
        ask(here.turn.waker());
        Ok(Step::Wait(end))
    }
}

impl AtReplica<'_> {
    fn refuse(self) -> ReadError {
        self.mvcc.metrics().replica_reads[ReplicaEvent::Refused].inc();
        RequestError::NotLeader { region: self.turn.region().id, leader: None }.into()
    }
}

fn is_locked(answer: &Answer) -> bool {
    answer.first_key_error().is_some_and(|error| error.locked.is_some())
}
