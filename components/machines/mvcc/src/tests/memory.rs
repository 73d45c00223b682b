//! Tests of the locks in a leader's memory (T28 to T31): the *index*, which is a copy of the locks in the engine, and
//! the *unstored* pessimistic locks, which exist only in memory and may be lost.

use engine::{StateBatch, StateRead};
use layer::{Layer, Step, Turn};
use observe::metrics::txn::LockMemory;
use proto::kvrpcpb::prewrite_request::PessimisticAction;
use proto::kvrpcpb::{
    BatchGetRequest, BatchRollbackRequest, CheckSecondaryLocksRequest, CheckTxnStatusRequest, CleanupRequest,
    DeleteRangeRequest, PessimisticLockRequest, PessimisticLockWakeUpMode, PessimisticRollbackRequest,
    ResolveLockRequest, ScanLockRequest, ScanRequest, TxnHeartBeatRequest,
};
use types::Growth;

use super::locking::{holding, lock};
use super::steps::{Slice, spent};
use super::*;
use crate::lock_table::REQUESTS_BETWEEN_LOADS;
use crate::record::Lock;
use crate::{CommandProgress, Request, key};

const NO_MEMORY: LockBounds =
    LockBounds { region_index_bytes: 0, store_index_bytes: 0, region_unstored_bytes: 0, store_unstored_bytes: 0 };

/// Returns a request for pessimistic locks, as client-go sends it.
fn lock_once(keys: &[&str], start_ts: u64, for_update_ts: u64) -> PessimisticLockRequest {
    PessimisticLockRequest { min_commit_ts: for_update_ts + 1, wait_timeout: -1, ..lock(keys, start_ts, for_update_ts) }
}

fn get(key: &str, version: u64) -> GetRequest {
    GetRequest { key: bytes(key), version, ..Default::default() }
}

/// A request that has its snapshot. The test decides what happens before its evaluation.
struct Paused {
    request: Request,
    progress: CommandProgress,
    data: Arc<dyn StateRead>,
}

impl Paused {
    fn new(region: &Region, request: impl Into<Request>) -> Self {
        let sandbox = &region.sandbox;
        let request = request.into();
        let mut progress = CommandProgress::default();
        sandbox.layer().declare(sandbox.memory(), &request, &mut progress);
        sandbox.layer().prepare(sandbox.memory(), &request, &mut progress);
        Self { request, progress, data: sandbox.state().snapshot() }
    }

    /// Evaluates the request. Returns its step, and how many gets and moves of cursors it took.
    fn evaluate(&mut self, region: &Region) -> (Step<Answer>, usize) {
        let sandbox = &region.sandbox;
        let turn = Turn::new(sandbox.region(), &*self.data, &Slice::FIRST);
        let step = sandbox.layer().evaluate(sandbox.memory(), &self.request, &mut self.progress, &turn).unwrap();
        (step, spent(&turn, &*self.data))
    }

    fn settle(&mut self, region: &Region, is_applied: bool) {
        region.sandbox.layer().settle(region.sandbox.memory(), &mut self.progress, is_applied);
    }
}

/// Serves requests one after the other. Returns how many reads of the engine and how many raft entries they took.
fn cost(region: &Region, requests: impl IntoIterator<Item = Request>) -> (usize, usize) {
    let mut reads = 0;
    let mut entries = 0;
    for request in requests {
        let mut paused = Paused::new(region, request);
        let (step, steps) = paused.evaluate(region);
        reads += steps;
        let Step::Write(batch, _) = step else { continue };
        entries += usize::from(!batch.is_empty());
        let mut changes = StateBatch::default();
        for mutation in batch.mutations {
            match mutation {
                layer::Mutation::Put(family, key, value) => changes.put(family, key, value),
                layer::Mutation::Delete(family, key) => changes.delete(family, key),
                layer::Mutation::DeleteRange(family, range) => changes.delete_range(family, range),
            }
        }
        region.sandbox.state().write(&changes).unwrap();
        paused.settle(region, true);
    }
    (reads, entries)
}

fn has_index(region: &Region) -> bool {
    region.sandbox.memory().locks.stored_among(&[]).is_some()
}

fn listed(region: &mut Region) -> Vec<(Bytes, u64)> {
    let locks = region.call(ScanLockRequest { max_version: MAX, ..Default::default() }).locks;
    locks.into_iter().map(|lock| (lock.key, lock.lock_version)).collect()
}

#[test]
fn the_memory_saves_reads_and_entries() {
    const KEYS: [&str; 5] = ["a", "b", "c", "d", "e"];
    let costs = |bounds| {
        let mut region = Region::with_bounds(bounds);
        region.write(put("k", "1"), 2, 3);
        let puts = || KEYS.map(|key| put(key, "1")).to_vec();
        let commit = CommitRequest { keys: all(&KEYS), start_version: 10, commit_version: 11, ..Default::default() };
        let locks = KEYS.map(|key| lock_once(&[key], 30, 30).into());
        let pessimistic_actions = vec![PessimisticAction::DoPessimisticCheck.into(); KEYS.len()];
        let last = PrewriteRequest { for_update_ts: 30, pessimistic_actions, ..one_phase(prewrite(puts(), 30)) };
        let costs = [
            cost(&region, [get("k", 5).into()]),
            cost(&region, [ScanRequest { version: 5, limit: 1, ..Default::default() }.into()]),
            cost(&region, [prewrite(puts(), 10).into(), commit.into()]),
            cost(&region, [one_phase(prewrite(puts(), 20)).into()]),
            cost(&region, locks.into_iter().chain([last.into()])),
        ];
        assert_eq!(region.stored(), [0, 0, 16]);
        costs
    };
    assert_eq!(costs(NO_MEMORY), [(2, 0), (2, 0), (20, 2), (10, 1), (20, 6)]);
    assert_eq!(costs(LockBounds::default().in_log()), [(1, 0), (1, 0), (5, 2), (5, 1), (5, 6)]);
    assert_eq!(costs(LockBounds::default()), [(1, 0), (1, 0), (5, 2), (5, 1), (5, 1)]);
}

#[test]
fn a_reader_sees_a_lock_that_ends_after_its_snapshot() {
    let mut region = Region::new();
    region.call(prewrite(vec![put("a", "1")], 10));
    let scan = |reverse| ScanRequest { version: 20, limit: 9, reverse, ..Default::default() };
    let requests: [Request; 3] = [get("a", 20).into(), scan(false).into(), scan(true).into()];
    let readers = requests.map(|request| Paused::new(&region, request));
    assert_eq!(region.commit(&["a"], 10, 11), None);
    for mut reader in readers {
        let error = match reader.evaluate(&region).0 {
            Step::Answer(Answer::Get(response)) => response.error,
            Step::Answer(Answer::Scan(mut response)) => response.pairs.remove(0).error,
            step => panic!("{step:?}"),
        };
        assert_eq!(error.unwrap().locked.unwrap().lock_version, 10);
    }
}

#[test]
fn a_load_keeps_the_writes_that_follow_its_snapshot() {
    let mut region = Region::new();
    for (key, start_ts) in [("ended", 10), ("kept", 11), ("replaced", 12)] {
        region.call(prewrite(vec![put(key, "1")], start_ts));
    }
    let mut region = region.next_tenure();
    let mut loader = Paused::new(&region, get("a", 5));
    assert_eq!([region.commit(&["ended"], 10, 13), region.commit(&["replaced"], 12, 13)], [None, None]);
    region.call(prewrite(vec![put("new", "1"), put("replaced", "2")], 14));
    assert!(!has_index(&region));
    assert!(matches!(loader.evaluate(&region).0, Step::Again) && has_index(&region));
    assert_eq!(listed(&mut region), [(bytes("kept"), 11), (bytes("new"), 14), (bytes("replaced"), 14)]);
    assert_eq!(region.call(prewrite(vec![put("ended", "2")], 15)).errors, []);
    assert_eq!(region.commit(&["replaced"], 14, 16), None);
}

#[test]
fn an_index_that_was_given_up_is_loaded_again_later() {
    let bounds = LockBounds { region_index_bytes: 400, ..LockBounds::default() };
    let mut overflowed = Region::with_bounds(bounds);
    overflowed.call(prewrite(vec![put("a", "1"), put("b", "1"), put("c", "1")], 10));
    assert_eq!(overflowed.commit(&["a", "b"], 10, 11), None);
    assert_eq!(overflowed.sandbox.layer().metrics().lock_memory_full[LockMemory::Index].get(), 1);
    let interrupted = overflowed.next_tenure();
    drop(Paused::new(&interrupted, get("a", 5)));
    for mut region in [overflowed, interrupted] {
        (0..REQUESTS_BETWEEN_LOADS).for_each(|_| assert!(region.sandbox.memory().locks.begin_load().is_none()));
        assert!(!has_index(&region));
        assert!(region.get("c", 20).error.is_some() && has_index(&region));
    }
}

#[test]
fn a_refused_batch_changes_no_lock() {
    let mut region = Region::new();
    region.call(lock_once(&["a"], 10, 10));
    let rollback = BatchRollbackRequest { keys: all(&["a"]), start_version: 10, ..Default::default() };
    let requests: [Request; 3] =
        [holding("a", 10, 10).into(), prewrite(vec![put("b", "1")], 11).into(), rollback.into()];
    for request in requests {
        let mut paused = Paused::new(&region, request);
        let Step::Write(batch, _) = paused.evaluate(&region).0 else { panic!("the request writes") };
        assert_ne!(batch.growth, Growth::Ends, "no stored lock bounds such batches on a full disk");
        paused.settle(&region, false);
    }
    assert_eq!(listed(&mut region), [(bytes("a"), 10)]);
    assert_eq!(region.call(prewrite(vec![put("b", "2")], 12)).errors, []);
}

#[test]
fn a_commit_corrects_a_record_that_came_under_its_lock() {
    let mut region = Region::new();
    region.call(lock_once(&["a"], 10, 10));
    region.call(BatchRollbackRequest { keys: all(&["a"]), start_version: 20, ..Default::default() });
    region.call(PrewriteRequest { try_one_pc: false, use_async_commit: false, ..holding("a", 10, 10) });
    assert_eq!(region.commit(&["a"], 10, 11), None);
    assert_eq!(region.value("a", 30).as_deref(), Some("new"));
}

#[test]
fn the_tenures_of_a_store_share_its_bound_and_give_their_memory_back() {
    let mut region = Region::with_bounds(LockBounds { store_unstored_bytes: 200, ..LockBounds::default() });
    region.call(lock_once(&["a"], 10, 10));
    let mvcc = region.sandbox.layer().clone();
    let first = std::mem::replace(&mut region.sandbox, Sandbox::new(mvcc.clone(), RegionDescriptor::default()));
    region.call(lock_once(&["b"], 10, 10));
    assert_eq!((region.stored()[1], mvcc.metrics().lock_memory_full[LockMemory::Pessimistic].get()), (1, 1));
    drop(first);
    region.call(lock_once(&["c"], 10, 10));
    assert_eq!((region.stored()[1], mvcc.metrics().lost_locks.get()), (1, 1));
}

#[test]
fn a_waiter_is_woken_when_an_unstored_lock_goes() {
    let mut region = Region::new();
    region.call(lock_once(&["a"], 10, 10));
    let mut waiting = region.send(lock(&["a"], 11, 11));
    assert!(waiting.poll().is_none());
    region.call(PessimisticRollbackRequest { start_version: 10, for_update_ts: 10, ..Default::default() });
    assert!(waiting.poll().is_some());
}

/// The transaction reads a key under its lock, the leader dies, and another transaction tries to write the key.
#[test]
fn no_update_is_lost_with_a_lock() {
    let wake_up_mode = PessimisticLockWakeUpMode::WakeUpModeForceLock.into();
    let forced = PessimisticLockRequest { wake_up_mode, ..lock_once(&["a"], 10, 10) };
    let retried = PessimisticLockRequest { for_update_ts: 11, ..forced.clone() };
    let requests = [
        // Three ways to take the lost lock again: a late copy of client-go's request, client-rust's second request, and
        // a late copy of a request in the mode `ForceLock`.
        (vec![lock_once(&["a"], 10, 10)], lock_once(&["a"], 10, 10)),
        (vec![lock(&["a"], 10, 10)], lock(&["a"], 10, 30)),
        (vec![forced.clone()], forced),
        // The `ForceLock` request meets the lock of a failed statement, whose rollback is still on its way.
        (vec![lock_once(&["a"], 10, 10), retried.clone()], retried),
    ];
    for (first, second) in requests {
        let mut region = Region::new();
        first.into_iter().for_each(|request| assert_eq!(region.call(request).errors, []));
        let mut region = region.next_tenure();
        let is_overwritten = region.call(one_phase(prewrite(vec![put("a", "other")], 20))).errors.is_empty();
        region.call(second);
        let is_committed = region.call(holding("a", 10, 30)).errors.is_empty();
        assert_ne!(is_committed, is_overwritten);
    }
}

/// Returns a random request of a few transactions on a few keys. It may break the rules that real clients follow.
fn some_request(rng: &mut Rng, now: u64) -> Request {
    const KEYS: [&str; 5] = ["a", "b", "c", "d", "e"];
    let start_version = at(now / 8 * 8 - 8 * rng.below(3));
    let mut keys = [rng.below(5), rng.below(5)].map(|number| KEYS[number as usize]).to_vec();
    keys.dedup();
    let key = bytes(keys[0]);
    let now = at(now) + 1;
    let some_keys = if rng.one_in(2) { all(&keys) } else { Vec::new() };
    let current_ts = if rng.one_in(3) { now + at(5000) } else { now };
    match rng.below(24) {
        0..=5 => lock_once(&keys, start_version, now).into(),
        6 => PessimisticLockRequest { min_commit_ts: 0, ..lock_once(&keys, start_version, now) }.into(),
        7..=10 => {
            let change = |key: &&str| if rng.one_in(3) { mutation(Op::Lock, key) } else { put(key, &now.to_string()) };
            let request = prewrite(keys.iter().map(change).collect(), start_version);
            let request = [one_phase, asynchronous, std::convert::identity][rng.below(3) as usize](request);
            let pessimistic_actions = vec![PessimisticAction::DoPessimisticCheck.into(); keys.len()];
            PrewriteRequest { for_update_ts: now * rng.below(3).min(1), pessimistic_actions, ..request }.into()
        }
        11 | 12 => CommitRequest { keys: all(&keys), start_version, commit_version: now, ..Default::default() }.into(),
        13 => BatchRollbackRequest { keys: all(&KEYS), start_version, ..Default::default() }.into(),
        14 => PessimisticRollbackRequest { keys: some_keys, start_version, for_update_ts: now, ..Default::default() }
            .into(),
        15 | 16 => {
            let commit_version = (start_version + 1) * rng.below(2);
            ResolveLockRequest { keys: some_keys, start_version, commit_version, ..Default::default() }.into()
        }
        17 => {
            TxnHeartBeatRequest { primary_lock: key, start_version, advise_lock_ttl: 4000, ..Default::default() }.into()
        }
        18 => CheckTxnStatusRequest {
            primary_key: key,
            lock_ts: start_version,
            caller_start_ts: now,
            current_ts,
            rollback_if_not_exist: rng.one_in(2),
            resolving_pessimistic_lock: rng.one_in(2),
            verify_is_primary: true,
            ..Default::default()
        }
        .into(),
        19 => CheckSecondaryLocksRequest { keys: all(&keys), start_version, ..Default::default() }.into(),
        20 => CleanupRequest { key, start_version, current_ts: now, ..Default::default() }.into(),
        21 => DeleteRangeRequest { start_key: key, end_key: bytes("d"), ..Default::default() }.into(),
        22 => BatchGetRequest { keys: all(&KEYS), version: now, ..Default::default() }.into(),
        _ => ScanRequest { version: now, limit: 3, reverse: rng.one_in(2), ..Default::default() }.into(),
    }
}

/// Returns the answer to a request. Whenever the request asks for a transaction's outcome, it is told "rolled back".
fn answer(region: &mut Region, request: Request) -> Answer {
    let (sender, mut receiver) = oneshot::channel();
    region.sandbox.call(request, false, Responder::new(|answer| drop(sender.send(answer))));
    region.pass(0);
    region.resolves.drain(..).for_each(|(_, responder)| responder.respond(Some(Outcome::RolledBack)));
    region.pass(0);
    receiver.try_recv().unwrap().expect("the request does not wait").unwrap()
}

fn records(region: &Region) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut cursor = region.sandbox.state().iter(ColumnFamily::Write.into(), IterRange::new(KeyRange::all())).unwrap();
    let mut records = Vec::new();
    let mut is_on_key = cursor.seek_to_first().unwrap();
    while is_on_key {
        records.push((cursor.key().to_vec(), cursor.value().to_vec()));
        is_on_key = cursor.next().unwrap();
    }
    records
}

#[test]
fn a_region_with_memory_answers_like_one_without() {
    let mut lost = 0;
    for seed in 0..40 {
        let mut rng = Rng::new(seed);
        let mut region = Region::with_bounds(some_bounds(&mut rng));
        let mut plain = Region::with_bounds(NO_MEMORY);
        let mut loader: Option<Paused> = None;
        for now in 100..250 {
            if rng.one_in(15) {
                // A lost lock must act like a released one, so release it in the region without memory.
                for (row, lock) in region.sandbox.memory().unstored_locks() {
                    let keys = vec![key::decode(&row).unwrap()];
                    let start_version = Lock::decode(&lock).unwrap().start_ts.0;
                    plain.call(PessimisticRollbackRequest {
                        keys,
                        start_version,
                        for_update_ts: MAX,
                        ..Default::default()
                    });
                    lost += 1;
                }
                region = region.next_tenure();
                plain = plain.next_tenure();
                loader = (region.bounds.region_index_bytes > 0).then(|| Paused::new(&region, get("a", 1)));
            }
            if let Some(mut loader) = loader.take_if(|_| rng.one_in(4)) {
                assert!(matches!(loader.evaluate(&region).0, Step::Again));
            }
            let request = some_request(&mut rng, now);
            let listing = ScanLockRequest { max_version: MAX, limit: 4, ..Default::default() };
            for request in [request, listing.into()] {
                region.oracle.0 = at(now + 6000);
                plain.oracle.0 = region.oracle.0;
                let expected = answer(&mut plain, request.clone());
                assert_eq!(answer(&mut region, request.clone()), expected, "seed {seed} at {now}: {request:?}");
            }
        }
        assert_eq!(records(&region), records(&plain), "seed {seed}");
    }
    assert!(lost > 20, "only {lost} locks were lost");
}
