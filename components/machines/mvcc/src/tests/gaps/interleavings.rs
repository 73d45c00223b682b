//! Runs requests whose stages interleave at random. Each read has a *twin*: the same read on the same snapshot, but
//! without the leader's caches: gaps (ranges of deleted keys) and cached counts (numbers of keys in ranges). Both must
//! give the same answer.

use layer::latches::{Granted, Latches, Ticket};
use proto::kvrpcpb::{
    BatchRollbackRequest, DeleteRangeRequest, IsolationLevel, PessimisticLockRequest, ResolveLockRequest,
};
use proto::txn::RegionGcRequest;
use types::seed::Rng;

use super::*;
use crate::gaps::Gaps;

const KEYS: u64 = 20;
/// A read's timestamp lies at most this far in the past. The GC safe point lies at least half as far in the past.
const PAST: u64 = 400;

/// What a request does next.
enum Stage {
    Declare,
    Snapshot,
    Evaluate,
    Apply(WriteBatch, Option<Answer>),
    Release(Option<Answer>),
    /// The request has released its latches, but its state is not dropped yet.
    End(Answer),
}

struct Task {
    running: Running,
    stage: Stage,
    ticket: Option<Ticket>,
    twin: Option<Running>,
    expected: Option<Answer>,
}

struct World {
    tenure: Tenure,
    rng: Rng,
    /// Whether most scans count, and most writes put.
    is_counted: bool,
    latches: Latches<Task>,
    /// The requests that wait for no latch.
    tasks: Vec<Task>,
    /// The start timestamps of the transactions that have not ended.
    open: Vec<u64>,
    /// The transactions whose prewrite is answered, with their keys and the least commit timestamp.
    prewritten: Vec<(u64, Vec<Bytes>, u64)>,
}

impl World {
    fn key(&mut self) -> Bytes {
        if self.rng.one_in(2) { Bytes::new() } else { bytes(&name(self.rng.below(KEYS))) }
    }

    fn read_timestamp(&mut self) -> u64 {
        let now = self.tenure.timestamp();
        if self.rng.one_in(3) { now.saturating_sub(self.rng.below(PAST)) } else { now }
    }

    fn request(&mut self) -> Request {
        match self.rng.below(32) {
            0..=10 if self.is_counted => {
                // Some reads use a timestamp that the TSO has not given. A later two-phase commit may lie below it
                // (T11).
                let version = self.read_timestamp() + if self.rng.one_in(20) { 100 } else { 0 };
                let skip = if self.rng.one_in(4) { 1 + self.rng.below(6) as u32 } else { 100 };
                ScanRequest { skip, start_key: self.key(), end_key: self.key(), ..scan(version, 100, false) }.into()
            }
            11 if self.is_counted => {
                let start_version = self.tenure.timestamp();
                let mutations = mutations(Op::PessimisticLock, [self.rng.below(KEYS)]);
                self.open.push(start_version);
                PessimisticLockRequest {
                    primary_lock: mutations[0].key.clone(),
                    mutations,
                    start_version,
                    for_update_ts: start_version,
                    // A pessimistic lock with a `min_commit_ts` stays in the leader's memory (T31).
                    min_commit_ts: if self.rng.one_in(2) { start_version + 1 } else { 0 },
                    wait_timeout: -1,
                    ..Default::default()
                }
                .into()
            }
            0..=12 => {
                let version = if self.rng.one_in(10) { MAX } else { self.read_timestamp() };
                let level = if self.rng.one_in(8) { IsolationLevel::RcCheckTs } else { IsolationLevel::Si };
                let context = Some(kvrpcpb::Context { isolation_level: level.into(), ..Default::default() });
                let all = scan(version, 1 + self.rng.below(6) as u32, self.rng.one_in(2));
                ScanRequest { context, start_key: self.key(), end_key: self.key(), ..all }.into()
            }
            13..=15 => {
                let ranges = (0..2).map(|_| kvrpcpb::KeyRange { start_key: self.key(), end_key: self.key() }).collect();
                ValidateRequest { ranges, start_ts: self.read_timestamp(), commit_ts: self.tenure.timestamp() }.into()
            }
            16 => {
                let oldest = self.open.iter().copied().fold(self.tenure.now.saturating_sub(PAST / 2), u64::min);
                self.tenure.region.learn(oldest.saturating_sub(1));
                RegionGcRequest::default().into()
            }
            17 if self.rng.one_in(4) => {
                DeleteRangeRequest { start_key: self.key(), end_key: self.key(), ..Default::default() }.into()
            }
            _ if !self.prewritten.is_empty() && !self.rng.one_in(3) => {
                let (start_version, keys, least) = self.prewritten.remove(0);
                let commit_version = self.tenure.timestamp().max(least);
                if self.rng.one_in(4) {
                    BatchRollbackRequest { start_version, keys, ..Default::default() }.into()
                } else if self.is_counted && self.rng.one_in(3) {
                    ResolveLockRequest { start_version, keys, commit_version, ..Default::default() }.into()
                } else {
                    CommitRequest { start_version, keys, commit_version, ..Default::default() }.into()
                }
            }
            _ => {
                let op = [Op::Put, Op::Put, Op::Del, Op::Del, Op::Del, Op::Del, Op::Lock][self.rng.below(7) as usize];
                let op = if self.is_counted && self.rng.one_in(2) { Op::Put } else { op };
                let first = self.rng.below(KEYS);
                let count = if op == Op::Del { 1 + self.rng.below(4) } else { 1 };
                let start_ts = self.tenure.timestamp();
                self.open.push(start_ts);
                let request = prewrite(mutations(op, first..first + count), start_ts);
                [one_phase, one_phase, asynchronous, |request| request][self.rng.below(4) as usize](request).into()
            }
        }
    }

    fn grant(&mut self, granted: impl IntoIterator<Item = Granted<Task>>) {
        self.tasks.extend(granted.into_iter().map(|(task, ticket)| Task { ticket, stage: Stage::Snapshot, ..task }));
    }

    /// Declares a read once more, with the leader's gaps and cached counts hidden, and returns that twin.
    fn twin(&mut self, request: &Request) -> Running {
        let none = Arc::new(Gaps::new(GapBounds { min_rows: u64::MAX, cached_count_keys: 0, ..GapBounds::default() }));
        let gaps = std::mem::replace(&mut self.tenure.memory.gaps, none);
        let mut twin = Running::new(request.clone());
        self.tenure.declare(&mut twin);
        self.tenure.memory.gaps = gaps;
        twin
    }

    /// Moves a random request by one stage.
    fn advance(&mut self, seed: u64) {
        let mut task = self.tasks.swap_remove(self.rng.below(self.tasks.len() as u64) as usize);
        task.stage = match std::mem::replace(&mut task.stage, Stage::Declare) {
            Stage::Declare => {
                let access = self.tenure.declare(&mut task.running);
                let is_read = matches!(task.running.request, Request::Scan(_) | Request::Validate(_));
                task.twin = is_read.then(|| self.twin(&task.running.request));
                let granted = self.latches.acquire(access.into(), task);
                return self.grant(granted);
            }
            Stage::Snapshot => {
                self.tenure.take_snapshot(&mut task.running);
                task.expected = task.twin.take().map(|mut twin| {
                    self.tenure.take_snapshot(&mut twin);
                    self.tenure.finish(twin).0
                });
                Stage::Evaluate
            }
            Stage::Evaluate => match self.tenure.evaluate(&mut task.running, self.rng.below(40) as usize).0 {
                Step::More => Stage::Evaluate,
                Step::Answer(answer) => Stage::Release(Some(answer)),
                Step::Write(batch, answer) => Stage::Apply(batch, answer),
                Step::Again => Stage::Release(None),
                Step::Wait(_) | Step::Hold(_) => panic!("seed {seed}: {:?} waits", task.running.request),
            },
            Stage::Apply(batch, answer) => {
                self.tenure.apply(batch);
                Stage::Release(answer)
            }
            Stage::Release(answer) => {
                self.tenure.settle(&mut task.running);
                let granted = task.ticket.take().map(|ticket| self.latches.release(ticket));
                self.grant(granted.unwrap_or_default());
                answer.map_or(Stage::Declare, Stage::End)
            }
            Stage::End(answer) => return self.end(task, answer, seed),
        };
        self.tasks.push(task);
    }

    fn end(&mut self, task: Task, answer: Answer, seed: u64) {
        let request = task.running.request;
        let is_too_old = match &answer {
            Answer::Scan(response) => response.error.as_ref().is_some_and(|error| !error.abort.is_empty()),
            Answer::Validate(response) => response.error.as_ref().is_some_and(|error| !error.abort.is_empty()),
            _ => false,
        };
        if let Some(expected) = task.expected.filter(|_| !is_too_old) {
            if matches!(&request, Request::Scan(scan) if scan.skip > 0) {
                assert_eq!(counted(&answer), counted(&expected), "seed {seed}: {request:?}");
            } else {
                assert_eq!(answer, expected, "seed {seed}: {request:?}");
            }
        }
        let ended = match (request, answer) {
            (Request::Prewrite(request), Answer::Prewrite(answer))
                if answer.errors.is_empty() && !request.try_one_pc =>
            {
                let keys = request.mutations.into_iter().map(|mutation| mutation.key).collect();
                return self.prewritten.push((request.start_version, keys, answer.min_commit_ts));
            }
            // The commit of a pessimistic lock only removes the lock.
            (Request::PessimisticLock(request), _) => {
                return self.prewritten.push((request.start_version, vec![request.primary_lock], 0));
            }
            (Request::Prewrite(request), _) => request.start_version,
            (Request::ResolveLock(request), _) => request.start_version,
            (Request::Commit(request), _) => request.start_version,
            (Request::BatchRollback(request), _) => request.start_version,
            _ => return,
        };
        self.open.retain(|start_ts| *start_ts != ended);
    }
}

/// Returns what a client takes from the answer of a count: the number of keys before the first lock, and the pairs from
/// that lock on.
fn counted(answer: &Answer) -> (usize, &[kvrpcpb::KvPair]) {
    let Answer::Scan(response) = answer else { panic!("{answer:?} answers a scan") };
    let read = response.pairs.iter().take_while(|pair| pair.error.is_none()).count();
    (response.skipped as usize + read, &response.pairs[read..])
}

/// Runs random requests under random bounds. Returns the leader's state, so that the caller can check its metrics.
fn run(seed: u64, is_counted: bool) -> Tenure {
    let mut rng = Rng::new(seed);
    let max_journal_bytes = [100, 10_000][rng.below(2) as usize];
    let bounds = GapBounds {
        min_rows: 1 + rng.below(3),
        max_gaps: 1 + rng.below(8) as usize,
        max_holes: rng.below(8) as usize,
        rows_per_hole: 1 + rng.below(2),
        max_dead_holes: rng.below(2) as usize,
        max_journal_bytes,
        cached_count_keys: 1 + rng.below(4),
        max_changed_rows: 1 + rng.below(6) as usize,
        ..GapBounds::default()
    };
    let most_tasks = 2 + rng.below(5) as usize;
    let (latches, tasks, open, prewritten) = Default::default();
    let mut world = World { tenure: Tenure::new(bounds), rng, is_counted, latches, tasks, open, prewritten };
    let mut requests = 0..300;
    while !requests.is_empty() || !world.tasks.is_empty() {
        if world.tasks.len() < most_tasks && !requests.is_empty() {
            requests.start += 1;
            let running = Running::new(world.request());
            world.tasks.push(Task { running, stage: Stage::Declare, ticket: None, twin: None, expected: None });
        }
        world.advance(seed);
        let [gaps, _, journal] = world.tenure.memory.gaps.counts();
        assert!(gaps <= bounds.max_gaps && journal * size_of::<Bytes>() <= max_journal_bytes, "seed {seed}");
    }
    assert_eq!(world.tenure.memory.gaps.counts()[1..], [0, 0], "seed {seed}");
    world.tenure
}

const EVENTS: [GapEvent; 3] = [GapEvent::Found, GapEvent::Skipped, GapEvent::Lost];

#[test]
fn gaps_change_no_answer() {
    let tenures: Vec<_> = (0..120).map(|seed| run(seed, false)).collect();
    let events = EVENTS.map(|event| tenures.iter().map(|tenure| tenure.events(event)).sum::<u64>());
    assert!(events.iter().all(|sum| *sum > 100), "found, skipped, lost: {events:?}");
}

#[test]
fn cached_counts_change_no_count() {
    let mut events = [0; 3];
    for seed in 0..80 {
        let tenure = run(seed, true);
        for (sum, event) in events.iter_mut().zip(EVENTS) {
            *sum += tenure.mvcc().metrics().tallies[event].get();
        }
    }
    assert!(events.iter().all(|sum| *sum > 100), "found, skipped, lost: {events:?}");
}
