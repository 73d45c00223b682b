//! A read at a follower: what comes before and after its usual evaluation (V9 to V12).

use std::time::Duration;

use layer::{ReadError, Step, Turn, Waker};
use observe::metrics::txn::ReplicaEvent;
use proto::kvrpcpb::IsolationLevel;
use types::{Instant, RequestError, Timestamp, planted};

use crate::message::{Answer, Request};
use crate::range_deletes::BACKUP_SOURCE;
use crate::replica::Replica;
use crate::state::Mvcc;

/// A read waits so long for the leader and the oracle. Then the leader serves it better.
const PATIENCE: Duration = Duration::from_secs(1);
/// A read waits for two answers as a rule: the question that was on its way, and its own. It needs both for V10, and
/// again for V11.
const MOST_WAITS: u8 = 6;

/// The timestamp of a read that its client has allowed at a follower, and that a statement can cover.
pub(super) fn timestamp(request: &Request) -> Option<Timestamp> {
    let (context, version) = match request {
        Request::Get(get) => (&get.context, get.version),
        Request::BatchGet(get) => (&get.context, get.version),
        Request::Scan(scan) => (&scan.context, scan.version),
        _ => return None,
    };
    let context = context.as_ref().filter(|context| context.replica_read || context.stale_read)?;
    // The other levels pass locks, or look above the timestamp. Only a leader knows the range deletes that a backup
    // must hear of (K10).
    let is_plain = context.isolation_level == IsolationLevel::Si as i32 && context.request_source != BACKUP_SOURCE;
    Some(Timestamp(version)).filter(|at| is_plain && at.is_finite())
}

/// How far a read has come under one range guard.
#[derive(Default)]
pub(super) struct ReplicaRead {
    /// The statement for the present snapshot.
    closed: Timestamp,
    /// While the follower catches up for this read: the statement that holds afterwards.
    awaited: Option<Timestamp>,
    has_caught_up: bool,
    /// An answer that waits for the safe points, with the count of sweeps after its snapshot.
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
    /// Notes the statement, before the snapshot. A later statement may need entries that the snapshot lacks.
    pub(super) fn prepare(&mut self, replica: &Replica) {
        if let Some(closed) = self.awaited.take() {
            self.has_caught_up = true;
            replica.note_closed(closed);
        }
        self.closed = replica.closed();
    }

    /// `read` is the evaluation that a leader would do. After [`Step::Again`] it must begin anew.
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
            // The lock may have gone long ago, and the client would resolve it again and again (V12).
            Step::Answer(answer) if !self.has_caught_up && is_locked(&answer) => Ok(self.catch_up(self.closed)),
            Step::Answer(answer) => self.check_sweeps(here, answer, turn.sweeps()),
            step => Ok(step),
        }
    }

    fn catch_up(&mut self, closed: Timestamp) -> Step<Answer> {
        self.awaited = Some(closed);
        Step::Again
    }

    /// Gives the answer if no sweep in its snapshot has passed its timestamp (V11). The answer waits, so new sweeps
    /// cannot starve it.
    fn check_sweeps(&mut self, here: AtReplica<'_>, answer: Answer, sweeps: u64) -> Result<Step<Answer>, ReadError> {
        let AtReplica { mvcc, replica, at, .. } = here;
        if !replica.covers(sweeps) && !planted!("replica-ignores-sweep") {
            self.unchecked = Some((answer, sweeps));
            return self.wait(here, |waker| replica.cover(mvcc, sweeps, waker));
        }
        // After the look at the count: the safe points may have come since the evaluation.
        if at < mvcc.safe_points().txn {
            return Err(here.refuse());
        }
        mvcc.metrics().replica_reads[ReplicaEvent::Served].inc();
        Ok(Step::Answer(answer))
    }

    fn wait(&mut self, here: AtReplica<'_>, ask: impl FnOnce(Waker)) -> Result<Step<Answer>, ReadError> {
        let now = here.turn.now();
        let end = *self.gives_up_at.get_or_insert(now + PATIENCE);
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
