//! Tests that the cost of a read does not grow with the number of versions and rollbacks of its key. The cost is
//! counted in *steps*: gets, and moves of cursors.

use layer::{Caller, Layer, Step, Turn, Waker};
use proto::kvrpcpb::{self, BatchRollbackRequest, ScanRequest};
use proto::txn::ValidateRequest;
use types::Instant;

use super::*;
use crate::{CommandProgress, Request, key};

/// A stand-in for the store in one evaluation (a *slice*) of a request.
pub(super) struct Slice {
    pub(super) is_long: bool,
}

impl Slice {
    pub(super) const FIRST: Self = Self { is_long: false };
}

impl Caller for Slice {
    fn now(&self) -> Instant {
        Instant::ORIGIN
    }

    fn is_background(&self) -> bool {
        false
    }

    fn is_long(&self) -> bool {
        self.is_long
    }

    fn waker(&self) -> Waker {
        struct Unheard;
        impl layer::Alarm for Unheard {
            fn set(self: Arc<Self>, _: Instant) {}
        }
        Waker::new(Arc::new(Unheard))
    }

    fn take_room(&self, _: usize) -> Result<(), RequestError> {
        Ok(())
    }
}

/// Returns how many steps a request takes. Its batch is not written.
fn steps(region: &mut Region, request: Request) -> usize {
    let mvcc = region.sandbox.layer().clone();
    let descriptor = RegionDescriptor::default();
    let memory = crate::Memory::default();
    let data = region.sandbox.state().snapshot();
    memory.sync(&mvcc, Slice::FIRST.waker());
    region.pass(0);
    let turn = Turn::new(&descriptor, &*data, &Slice::FIRST);
    let mut progress = CommandProgress::default();
    mvcc.declare(&memory, &request, &mut progress);
    let step = mvcc.evaluate(&memory, &request, &mut progress, &turn).unwrap();
    assert!(matches!(step, Step::Answer(_) | Step::Write(_, Some(_))), "{step:?}");
    spent(&turn, &*data)
}

/// Returns how many steps a request's first slice has taken.
pub(super) fn spent(turn: &Turn<'_>, data: &dyn engine::StateRead) -> usize {
    // A `Turn` only tells when its budget of steps is used up. So count the steps that are left, and compare with a new
    // one.
    let left = |turn: &Turn<'_>| {
        std::iter::from_fn(|| (!turn.is_slice_over()).then(|| turn.get(ColumnFamily::Lock, b"").unwrap())).count()
    };
    left(&Turn::new(turn.region(), data, &Slice::FIRST)) - left(turn)
}

fn roll_back(region: &mut Region, start_version: u64) {
    region.call(BatchRollbackRequest { start_version, keys: all(&["k"]), ..Default::default() });
}

#[test]
fn locks_rollbacks_and_versions_do_not_slow_the_reads_of_their_key() {
    const NOW: u64 = 10_000;
    let records: [fn(&mut Region, u64); 6] = [
        |region, at| region.write(mutation(Op::Lock, "k"), at, at + 1),
        |region, at| drop(region.call(one_phase(prewrite(vec![mutation(Op::Lock, "k")], at)))),
        roll_back,
        |region, at| roll_back(region, NOW - at),
        |region, at| {
            region.call(prewrite(vec![put("k", "undone")], at));
            roll_back(region, at);
        },
        |region, at| region.write(put("k", "1"), at, at + 1),
    ];
    let ranges = vec![kvrpcpb::KeyRange::default()];
    let mut requests: Vec<Request> = vec![
        ValidateRequest { ranges, start_ts: NOW, commit_ts: NOW + 1 }.into(),
        prewrite(vec![mutation(Op::Insert, "k")], NOW).into(),
        prewrite(vec![mutation(Op::Lock, "k")], NOW).into(),
        one_phase(prewrite(vec![mutation(Op::Lock, "k")], NOW)).into(),
        one_phase(prewrite(vec![put("k", "2")], NOW)).into(),
    ];
    for version in [5, 60, NOW] {
        requests.push(GetRequest { key: bytes("k"), version, ..Default::default() }.into());
        requests.extend(
            [false, true].map(|reverse| ScanRequest { version, limit: 9, reverse, ..Default::default() }.into()),
        );
    }
    for (number, record) in records.into_iter().enumerate() {
        let mut region = Region::new();
        region.write(put("k", "1"), 2, 3);
        (10..1000).step_by(2).for_each(|at| record(&mut region, at));
        for request in &requests {
            let steps = steps(&mut region, request.clone());
            assert!((1..30).contains(&steps), "{steps} steps behind the records {number} for {request:?}");
        }
        assert_eq!(region.value("k", NOW).as_deref(), Some("1"));
    }
}

#[test]
fn a_commit_below_later_records_is_not_passed() {
    for seed in 0..200 {
        let mut region = Region::new();
        let mut rng = Rng::new(seed);
        region.oracle.0 = 1000;
        let mut starts = Vec::from_iter((1..20).map(|number| 10 * number));
        let mut values = Vec::new();
        while !starts.is_empty() {
            let start_ts = starts.swap_remove(rng.below(starts.len() as u64) as usize);
            // Without a check for conflicts, a version may land below existing records of its key.
            let blind = |mutation| PrewriteRequest { for_update_ts: start_ts, ..prewrite(vec![mutation], start_ts) };
            match rng.below(4) {
                0 => {
                    region.call(blind(put("k", &start_ts.to_string())));
                    roll_back(&mut region, start_ts + rng.below(2) + 1);
                    values.push(start_ts);
                }
                1 => drop(region.call(blind(mutation(Op::Lock, "k")))),
                _ => roll_back(&mut region, start_ts),
            }
            region.commit(&["k"], start_ts, start_ts + 1);
            for version in (1..200).step_by(5) {
                let newest = values.iter().filter(|start_ts| **start_ts < version).max();
                assert_eq!(region.value("k", version), newest.map(u64::to_string), "seed {seed} at {version}");
            }
        }
    }
}

#[test]
fn a_last_change_is_stored_where_earlier_releases_do_not_look() {
    let mut region = Region::new();
    region.write(put("k", "1"), 2, 3);
    region.write(mutation(Op::Lock, "k"), 4, 5);
    roll_back(&mut region, 6);
    region.call(prewrite(vec![put("k", "2")], 7));
    roll_back(&mut region, 9);
    let row = key::encode(b"k");
    let keys = [key::commit(&row, Timestamp(5)), key::rollback(&row, Timestamp(6)), key::rollback(&row, Timestamp(9))];
    let stored = keys.map(|key| region.sandbox.state().get(ColumnFamily::Write.into(), &key).unwrap().unwrap());
    assert_eq!(
        stored.map(|bytes| types::range::HexKey(&bytes).to_string()),
        ["01020000000000000004010000000000000003", "010000000000000003", "01"]
    );
}

/// A rollback record points readers to the previous put or delete. If a lock were committed below that record, a leader
/// of an earlier release would not correct the pointer, and readers would skip the new version. So an async commit that
/// begins its prewrite after the rollback must not get a commit timestamp below it.
#[test]
fn an_async_lock_cannot_commit_below_an_earlier_rollback() {
    for is_prewritten in [false, true] {
        let mut region = Region::new();
        if is_prewritten {
            region.call(prewrite(vec![put("k", "undone")], 20));
        }
        roll_back(&mut region, 20);
        assert_eq!(region.call(asynchronous(prewrite(vec![put("k", "1")], 10))).min_commit_ts, 20);
        assert_eq!(region.commit(&["k"], 10, 20), None);
        assert_eq!(region.value("k", 30).as_deref(), Some("1"));
    }
}
