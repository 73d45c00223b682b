//! Tests of requests that do not fit into one raft entry, and so are written in several batches (T25).

use std::cell::Cell;

use layer::{Caller, Layer, Turn, Waker};
use proto::kvrpcpb::{
    BatchRollbackRequest, CheckSecondaryLocksRequest, CheckTxnStatusRequest, PessimisticLockRequest,
    PessimisticRollbackRequest, ResolveLockRequest, ScanLockRequest,
};
use types::Instant;

use super::*;
use crate::{CommandProgress, Memory, Request};

const KEYS: usize = 200;
/// The primary key sorts last, so it stands last in each request, and the leader must move it into the first batch.
const PRIMARY: &str = "00199";

fn keys(count: usize) -> Vec<Bytes> {
    (0..count).map(|number| bytes(&format!("{number:05}"))).collect()
}

fn puts(count: usize) -> PrewriteRequest {
    let put = |key: Bytes| Mutation { value: key.clone(), key, ..Default::default() };
    PrewriteRequest { primary_lock: bytes(PRIMARY), ..prewrite(keys(count).into_iter().map(put).collect(), 10) }
}

fn async_puts(count: usize) -> PrewriteRequest {
    let secondaries = keys(count).into_iter().filter(|key| key != PRIMARY).collect();
    PrewriteRequest { use_async_commit: true, secondaries, ..puts(count) }
}

fn locks() -> PessimisticLockRequest {
    let PrewriteRequest { mutations, primary_lock, start_version, .. } = puts(KEYS);
    PessimisticLockRequest { mutations, primary_lock, start_version, for_update_ts: 10, ..Default::default() }
}

fn commit(count: usize) -> CommitRequest {
    CommitRequest { keys: keys(count), start_version: 10, commit_version: 20, ..Default::default() }
}

fn rollback(count: usize) -> BatchRollbackRequest {
    BatchRollbackRequest { keys: keys(count), start_version: 10, ..Default::default() }
}

fn status() -> CheckTxnStatusRequest {
    CheckTxnStatusRequest { primary_key: bytes(PRIMARY), lock_ts: 10, current_ts: 11, ..Default::default() }
}

impl Region {
    fn with_small_entries(mut self) -> Self {
        self.sandbox.set_max_entry_bytes(4 << 10);
        self
    }

    /// Lets the leader die after the first batch of a request that needs several. Returns the region under its next
    /// leader.
    fn interrupt<C: Command>(mut self, request: C) -> Self {
        self.sandbox.die_after(1);
        let answer = self.send(request).0.try_recv().unwrap().unwrap();
        assert!(matches!(answer, Err(RequestError::Undetermined { .. })), "{answer:?}");
        self.next_tenure().with_small_entries()
    }
}

fn prewritten() -> Region {
    let mut region = Region::new().with_small_entries();
    assert_eq!(region.call(puts(KEYS)).errors, []);
    assert_eq!(region.stored(), [0, KEYS, 0]);
    region
}

#[test]
fn a_prewrite_locks_the_primary_first_and_answers_the_largest_timestamp_of_its_locks() {
    let mut region = Region::new().with_small_entries().interrupt(async_puts(KEYS));
    assert_eq!(region.call(status()).lock_info.unwrap().min_commit_ts, 11);
    region.oracle.0 = 30;
    assert_eq!(region.call(async_puts(KEYS)).min_commit_ts, 31);
    assert_eq!(region.stored(), [0, KEYS, 0]);
}

#[test]
fn a_conflict_at_a_late_key_lets_no_batch_through() {
    let mut region = Region::new().with_small_entries();
    region.oracle.0 = 12;
    region.write(put("00198", "newer"), 11, 12);
    assert!(region.call(puts(KEYS)).errors[0].conflict.is_some());
    assert!(region.call(locks()).errors[0].conflict.is_some());
    assert_eq!(region.stored(), [0, 0, 1]);

    let mut region = prewritten();
    assert!(region.call(commit(KEYS + 1)).error.unwrap().txn_lock_not_found.is_some());
    assert_eq!(region.stored(), [0, KEYS, 0]);
}

#[test]
fn a_one_phase_commit_is_never_divided() {
    let mut region = Region::new().with_small_entries();
    region.sandbox.die_after(1);
    assert_eq!(region.call(one_phase(puts(KEYS))).one_pc_commit_ts, 11);
    assert_eq!(region.stored(), [0, 0, KEYS]);
}

/// A real store refuses the one oversized batch, and so writes nothing. The sandbox accepts it, so the test can see
/// that it has both keys.
#[test]
fn a_prewrite_with_a_value_that_fits_no_entry_is_not_divided() {
    let mut region = Region::new().with_small_entries();
    region.sandbox.die_after(1);
    assert_eq!(region.call(prewrite(vec![put("a", "1"), put("b", &"x".repeat(5000))], 10)).errors, []);
    assert_eq!(region.stored(), [1, 2, 0]);
}

#[test]
fn a_commit_decides_in_its_first_batch() {
    let mut region = prewritten().interrupt(commit(KEYS));
    assert_eq!(region.call(status()).commit_version, 20);
    assert_eq!(region.call(commit(KEYS)).error, None);
    assert_eq!(region.stored(), [0, 0, KEYS]);
}

#[test]
fn a_rollback_decides_in_its_first_batch() {
    let mut region = prewritten().interrupt(rollback(KEYS));
    assert!(region.commit(&[PRIMARY], 10, 20).unwrap().txn_lock_not_found.is_some());
    assert_eq!(region.call(rollback(KEYS + 100)).error, None);
    assert_eq!(region.stored(), [0, 0, KEYS + 100]);
}

#[test]
fn a_rollback_whose_first_part_lacks_the_primary_asks_the_resolver() {
    let mut region = prewritten();
    assert_eq!(region.commit(&[PRIMARY], 10, 20), None);
    let mut request = rollback(KEYS - 1);
    request.keys.extend((0..40_000).map(|number| bytes(&format!("untouched/{number}"))).chain([bytes(PRIMARY)]));
    let mut pending = region.send(request);
    assert_eq!(region.stored(), [0, KEYS - 1, 1]);
    region.resolves.pop().unwrap().1.respond(Some(Outcome::Committed(Timestamp(20))));
    region.pass(0);
    assert!(pending.poll().unwrap().error.unwrap().abort.starts_with("Committed"));
    assert_eq!(region.value("00000", 20).unwrap(), "00000");
}

#[test]
fn locks_are_resolved_in_parts_with_and_without_keys() {
    for keys in [keys(KEYS), Vec::new()] {
        let resolve = ResolveLockRequest { keys, start_version: 10, commit_version: 20, ..Default::default() };
        let mut region = prewritten().interrupt(resolve.clone());
        assert_eq!(region.call(resolve).error, None);
        assert_eq!(region.stored(), [0, 0, KEYS]);
    }
}

#[test]
fn pessimistic_locks_come_and_go_in_parts_and_each_value_is_told_once() {
    let mut region = Region::new().with_small_entries();
    region.write(put("00001", "old"), 5, 6);
    let mut region = region.interrupt(locks());
    let response = region.call(PessimisticLockRequest { return_values: true, ..locks() });
    assert_eq!((response.values.len(), response.not_founds.len()), (KEYS, KEYS));
    assert_eq!(response.values[1], "old");
    assert_eq!(region.stored(), [0, KEYS, 1]);

    let release =
        PessimisticRollbackRequest { keys: keys(KEYS), start_version: 10, for_update_ts: 10, ..Default::default() };
    let mut region = region.interrupt(release.clone());
    assert_eq!(region.call(release).errors, []);
    assert_eq!(region.stored(), [0, 0, 1]);
}

/// The requests have more keys than client-java puts into one, and more than the leader latches at a time.
#[test]
fn a_large_async_commit_is_checked_and_rolled_back() {
    const MANY: usize = 60_000;
    let mut region = Region::new();
    assert_eq!(region.call(async_puts(MANY)).min_commit_ts, 11);
    let keys = region.call(status()).lock_info.unwrap().secondaries;
    let check = CheckSecondaryLocksRequest { keys: keys.clone(), start_version: 10, ..Default::default() };
    assert!(region.call(check).locks.iter().map(|lock| &lock.key).eq(&keys) && keys.len() == MANY - 1);

    // The list of secondaries is left out: a few such lists would make an answer too large for its client.
    assert!(region.get(PRIMARY, 20).error.unwrap().locked.unwrap().secondaries.is_empty());
    let listed = region.call(ScanLockRequest { max_version: 10, limit: KEYS as u32, ..Default::default() }).locks;
    assert!(listed[KEYS - 1].key == PRIMARY && listed[KEYS - 1].secondaries.is_empty());

    assert_eq!(region.call(rollback(MANY)).error, None);
    assert_eq!(region.stored(), [0, 0, MANY]);
}

/// A stand-in for the store that counts the bytes which an answer reserves.
#[derive(Default)]
struct Room(Cell<usize>);

impl Caller for Room {
    fn now(&self) -> Instant {
        Instant::ORIGIN
    }

    fn is_background(&self) -> bool {
        false
    }

    fn is_long(&self) -> bool {
        false
    }

    fn waker(&self) -> Waker {
        unreachable!("a status check does not wait")
    }

    fn take_room(&self, bytes: usize) -> Result<(), RequestError> {
        self.0.set(self.0.get() + bytes);
        Ok(())
    }
}

/// The memory limit of an answer is only three times the size of the largest lock. So an answer must not reserve much
/// more than the lock's encoded size, or that lock could never be resolved.
#[test]
fn short_secondary_keys_take_no_more_room_in_an_answer_than_in_their_lock() {
    const COUNT: usize = 70_000;
    let mut region = Region::new();
    let request = asynchronous(prewrite(vec![put(PRIMARY, "1")], 10));
    assert_eq!(region.call(PrewriteRequest { secondaries: vec![bytes("abc"); COUNT], ..request }).errors, []);
    assert!(region.get(PRIMARY, 20).error.unwrap().locked.unwrap().secondaries.is_empty());

    let mvcc = region.sandbox.layer();
    let descriptor = RegionDescriptor::default();
    let memory = Memory::default();
    let data = region.sandbox.state().snapshot();
    let request: Request = status().into();
    let mut progress = CommandProgress::default();
    let room = Room::default();
    mvcc.declare(&memory, &request, &mut progress);
    mvcc.evaluate(&memory, &request, &mut progress, &Turn::new(&descriptor, &*data, &room)).unwrap();
    assert!((3 * COUNT..7 * COUNT).contains(&room.0.get()), "{}", room.0.get());
}
