//! Tests how many steps (gets and cursor moves) a scan takes over deleted keys, and when it must not use a gap. A *gap*
//! is a cached range of deleted keys, and belongs to a *tenure*: a leadership of one range in one term.

use engine::{EngineError, Family, StateIterator};
use proto::txn::RegionGcRequest;

use super::*;
use crate::gaps::Gaps;

const DEAD: u64 = 1000;

impl Tenure {
    /// Returns a tenure in which each of the keys `1..=DEAD` was put and then deleted.
    fn with_dead_rows(bounds: GapBounds) -> Self {
        let mut tenure = Self::new(bounds);
        tenure.commit(Op::Put, 1..=DEAD);
        tenure.commit(Op::Del, 1..=DEAD);
        tenure
    }

    pub(super) fn commit(&mut self, op: Op, numbers: impl IntoIterator<Item = u64>) {
        let start_ts = self.timestamp();
        let (answer, _) = self.serve(one_phase(prewrite(mutations(op, numbers), start_ts)));
        assert_eq!(PrewriteRequest::response(answer).unwrap().errors, []);
    }

    /// Scans at a new timestamp. Returns the keys that were found, and the number of steps.
    pub(super) fn scan_now(&mut self, limit: u32, reverse: bool) -> (Vec<u64>, usize) {
        let version = self.timestamp();
        numbers(self.serve(scan(version, limit, reverse)))
    }
}

fn numbers((answer, steps): (Answer, usize)) -> (Vec<u64>, usize) {
    let number = |pair: kvrpcpb::KvPair| std::str::from_utf8(&pair.key[1..]).unwrap().parse().unwrap();
    (ScanRequest::response(answer).unwrap().pairs.into_iter().map(number).collect(), steps)
}

#[test]
fn a_dead_row_costs_a_step_for_each_version_and_then_none() {
    for reverse in [false, true] {
        let mut tenure = Tenure::with_dead_rows(GapBounds::default());
        tenure.commit(Op::Put, [0, DEAD + 1]);
        let (first, first_steps) = tenure.scan_now(10, reverse);
        let (second, second_steps) = tenure.scan_now(10, !reverse);
        assert!(first.len() == 2 && first.iter().eq(second.iter().rev()));
        assert!((2 * DEAD..2 * DEAD + 20).contains(&(first_steps as u64)), "{first_steps}");
        assert!(second_steps <= 6, "{second_steps}");
        assert_eq!(tenure.events(GapEvent::Skipped), 1);
        assert_eq!(tenure.memory.gaps.counts()[1..], [0, 0]);
    }
}

#[test]
fn a_few_dead_rows_are_no_gap() {
    let mut tenure = Tenure::new(GapBounds::default());
    tenure.commit(Op::Del, 0..GapBounds::default().min_rows - 1);
    tenure.scan_now(1, false);
    assert_eq!(tenure.memory.gaps.counts(), [0, 0, 0]);
}

#[test]
fn the_gaps_of_all_tenures_share_one_bound() {
    // Each tenure finds one gap, which takes 1 KiB.
    let bounds = GapBounds { min_rows: 1, max_store_bytes: 4 << 10, ..GapBounds::default() };
    let mut tenure = Tenure::new(bounds);
    tenure.commit(Op::Del, 1..=3);
    let mut all = Vec::new();
    for _ in 0..6 {
        tenure.memory.gaps = Arc::new(Gaps::new(bounds));
        tenure.scan_now(1, false);
        all.push(Arc::clone(&tenure.memory.gaps));
    }
    let counts = || all.iter().map(|gaps| gaps.counts()[0]).collect::<Vec<_>>();
    assert_eq!(counts(), [0, 0, 1, 1, 1, 1]);
    assert_eq!(tenure.events(GapEvent::Lost), 2);

    // A write with a long key cuts the last gap, so that gap needs more memory.
    drop(all[5].write(vec![crate::key::encode(&[b'z'; 1024])], tenure.mvcc().shared_by_gaps()));
    assert_eq!(counts(), [0, 0, 0, 1, 1, 1]);

    // A tenure finds its lost gap again.
    tenure.memory.gaps = Arc::clone(&all[0]);
    tenure.scan_now(1, false);
    assert_eq!(counts(), [1, 0, 0, 0, 1, 1]);
}

#[test]
fn the_polls_of_a_queue_stay_short() {
    for reverse in [false, true] {
        let mut tenure = Tenure::new(GapBounds { max_gaps: 16, ..GapBounds::default() });
        let place = |number: u64| if reverse { 9999 - number } else { number };
        tenure.commit(Op::Del, (0..DEAD).map(place));
        assert!(tenure.scan_now(1, reverse).0.is_empty());
        let mut head = DEAD;
        let mut tail = DEAD;
        let mut rounds = Vec::new();
        for round in 0..120 {
            // The queue grows, and runs empty again.
            let count = if round % 8 < 4 { 2 } else { 0 };
            for _ in 0..count {
                tenure.commit(Op::Put, [place(tail)]);
                tail += 1;
            }
            let (found, steps) = tenure.scan_now(1, reverse);
            assert!(found == [place(head)] && steps < 20, "round {round}: {found:?} in {steps} steps");
            tenure.commit(Op::Del, found);
            head += 1;
            let (found, steps) = tenure.scan_now(1, reverse);
            assert!(found.is_empty() == (head == tail) && steps < 20, "round {round}: {found:?} in {steps} steps");
            rounds.push(tenure.now);
        }
        // A reader with a slightly old timestamp can still skip all gaps but the newest ones.
        let late = rounds[rounds.len() - 4];
        let (found, steps) = numbers(tenure.serve(scan(late, 1, reverse)));
        assert!(found == [place(head - 3)] && steps < 60, "{found:?} in {steps} steps");
        assert_eq!(tenure.events(GapEvent::Lost), 0);
        assert!(tenure.memory.gaps.counts()[0] <= 16);
    }
}

#[test]
fn a_write_into_a_gap_shows_and_loses_no_dead_row() {
    for number in [0, 1, 400, DEAD, DEAD + 1] {
        let mut tenure = Tenure::with_dead_rows(GapBounds::default());
        tenure.scan_now(9, false);
        tenure.commit(Op::Put, [number]);
        let (found, steps) = tenure.scan_now(9, false);
        assert!(found == [number] && steps < 10, "{number}: {steps} steps");
    }
}

/// Each round adds a job, lists the waiting jobs, and deletes the oldest one.
#[test]
fn the_lists_of_a_queue_with_random_names_stay_short() {
    const WAITING: usize = 20;
    let name_of = |job: u64| job * 7919 % 20_011;
    for reverse in [false, true] {
        let mut tenure = Tenure::new(GapBounds { max_dead_holes: 4, ..GapBounds::default() });
        let (mut head, mut tail) = (5000, 5000 + WAITING as u64);
        tenure.commit(Op::Del, (0..head).map(name_of));
        tenure.commit(Op::Put, (head..tail).map(name_of));
        tenure.scan_now(100, reverse);
        for round in 0..300 {
            tenure.commit(Op::Put, [name_of(tail)]);
            tail += 1;
            let (mut found, steps) = tenure.scan_now(100, reverse);
            found.sort_unstable();
            let mut waiting = Vec::from_iter((head..tail).map(name_of));
            waiting.sort_unstable();
            assert!(found == waiting && steps < 5 * WAITING, "round {round}: {found:?} in {steps} steps");
            tenure.commit(Op::Del, [name_of(head)]);
            head += 1;
        }
        assert_eq!(tenure.events(GapEvent::Lost), 0);
    }
}

#[test]
fn a_hole_closes_only_when_its_delete_is_old() {
    let mut tenure = Tenure::with_dead_rows(GapBounds::default());
    tenure.scan_now(9, false);
    tenure.commit(Op::Put, [400]);
    let before = tenure.timestamp();
    tenure.commit(Op::Del, [400]);
    tenure.scan_now(9, false);
    let (found, steps) = numbers(tenure.serve(scan(before, 9, false)));
    assert!(found == [400] && steps < 10, "a reader that is a little late must keep the gap: {steps} steps");

    tenure.now = Timestamp(tenure.now).plus(std::time::Duration::from_secs(3)).get();
    tenure.scan_now(9, false);
    assert_eq!(tenure.scan_now(9, false), (Vec::new(), 0));
    assert_eq!(numbers(tenure.serve(scan(before, 9, false))).0, [400]);
}

#[test]
fn a_gap_with_too_many_holes_is_dropped() {
    let few = GapBounds { max_holes: 8, ..GapBounds::default() };
    for (bounds, most) in [(few, 8), (GapBounds::default(), 50)] {
        let mut tenure = Tenure::new(bounds);
        tenure.commit(Op::Del, 0..400);
        tenure.scan_now(9, false);
        tenure.commit(Op::Put, 100..100 + most);
        assert_eq!(tenure.memory.gaps.counts()[0], 1);
        tenure.commit(Op::Put, [300]);
        assert_eq!((tenure.memory.gaps.counts()[0], tenure.events(GapEvent::Lost)), (0, 1));
    }
}

#[test]
fn holes_do_not_outlive_the_dead_rows_around_them() {
    let mut tenure = Tenure::with_dead_rows(GapBounds::default());
    tenure.scan_now(99, false);
    tenure.commit(Op::Put, 100..120);
    assert_eq!(tenure.memory.gaps.holes(), 20);
    tenure.region.learn(tenure.now);
    tenure.serve(RegionGcRequest::default());
    for _ in 0..2 {
        assert_eq!(tenure.scan_now(99, false).0, Vec::from_iter(100..120));
        assert_eq!(tenure.memory.gaps.holes(), 0);
    }
}

/// A step of a cursor is much cheaper than the seek for a hole.
#[test]
fn the_waiting_jobs_of_an_ordered_queue_become_no_holes() {
    let mut tenure = Tenure::with_dead_rows(GapBounds::default());
    tenure.commit(Op::Put, DEAD + 1..DEAD + 11);
    tenure.scan_now(100, false);
    tenure.commit(Op::Put, DEAD + 11..DEAD + 21);
    assert_eq!(tenure.scan_now(100, false).0.len(), 20);
    assert_eq!(tenure.memory.gaps.holes(), 0);
}

#[test]
fn a_write_that_the_snapshot_lacks_stays_out_of_the_gap() {
    let small = GapBounds { max_journal_bytes: 0, ..GapBounds::default() };
    for (bounds, ends_first) in [(GapBounds::default(), false), (GapBounds::default(), true), (small, true)] {
        let mut tenure = Tenure::with_dead_rows(bounds);
        let version = tenure.timestamp();
        let start_ts = tenure.timestamp();
        let write = tenure.begin(one_phase(prewrite(mutations(Op::Put, [400]), start_ts)));
        let read = tenure.begin(scan(version, 9, false));
        for running in if ends_first { [write, read] } else { [read, write] } {
            tenure.finish(running);
        }
        assert_eq!(tenure.events(GapEvent::Lost) > 0, bounds.max_journal_bytes == 0);
        assert_eq!(tenure.scan_now(9, false).0, [400]);
    }
}

#[test]
fn a_reader_below_the_deletes_uses_no_gap() {
    let mut tenure = Tenure::new(GapBounds::default());
    tenure.commit(Op::Put, 1..=DEAD);
    let before = tenure.timestamp();
    tenure.commit(Op::Del, 1..=DEAD);
    tenure.scan_now(9, false);
    let now = tenure.timestamp();
    assert_eq!(numbers(tenure.serve(scan(before, 2, false))).0, [1, 2]);
    let fails =
        |start_ts| ValidateRequest::response(tenure.serve(validate(start_ts, now + 1)).0).unwrap().error.is_some();
    assert!(fails(before) && tenure.events(GapEvent::Skipped) == 0);
    assert!(!fails(now) && tenure.events(GapEvent::Skipped) == 1);
}

/// GC has removed the deletes, so a gap that is found later lacks their timestamps. An older snapshot must not use it.
#[test]
fn a_scan_uses_no_gap_from_after_its_snapshot() {
    let mut tenure = Tenure::new(GapBounds { min_rows: 1, ..GapBounds::default() });
    tenure.commit(Op::Put, 1..=3);
    let version = tenure.timestamp();
    let mut old = tenure.begin(scan(version, 9, false));
    assert!(matches!(tenure.evaluate(&mut old, 0).0, Step::More));
    tenure.commit(Op::Del, 1..=3);
    let safe_point = tenure.timestamp();
    tenure.region.learn(safe_point);
    tenure.serve(RegionGcRequest::default());
    tenure.commit(Op::Lock, [4]);
    tenure.scan_now(9, false);
    assert_eq!(tenure.events(GapEvent::Found), 1);
    assert_eq!(numbers(tenure.finish(old)).0, [1, 2, 3]);
}

#[test]
fn gaps_outlive_gc() {
    let mut tenure = Tenure::with_dead_rows(GapBounds::default());
    tenure.scan_now(9, false);
    tenure.region.learn(tenure.now);
    tenure.serve(RegionGcRequest::default());
    assert_eq!((tenure.region.stored(), tenure.scan_now(9, false)), ([0; 3], (Vec::new(), 0)));
}

#[test]
fn the_tombstones_of_the_engine_become_a_gap() {
    /// An engine whose column family `write` has more tombstones than a scan may pass in its first attempt.
    struct Crowded(Arc<dyn StateRead>);

    impl StateRead for Crowded {
        fn get(&self, family: Family, key: &[u8]) -> engine::Result<Option<Bytes>> {
            self.0.get(family, key)
        }

        fn iter(&self, family: Family, range: IterRange) -> engine::Result<Box<dyn StateIterator + '_>> {
            let gives_up = family == ColumnFamily::Write.into() && range.max_dead != 0;
            if gives_up { Err(EngineError::Unfinished) } else { self.0.iter(family, range) }
        }
    }

    let mut tenure = Tenure::new(GapBounds::default());
    let version = tenure.timestamp();
    let mut read = tenure.begin(scan(version, 9, false));
    read.data = Some(Arc::new(Crowded(read.data.unwrap())));
    tenure.finish(read);
    assert_eq!(tenure.scan_now(9, false), (Vec::new(), 0));
}

#[test]
fn the_smallest_gap_goes_at_the_bound() {
    let mut tenure = Tenure::new(GapBounds { min_rows: 2, max_gaps: 2, max_holes: 0, ..GapBounds::default() });
    tenure.commit(Op::Del, 0..100);
    tenure.commit(Op::Put, [40, 45]);
    tenure.scan_now(9, false);
    assert_eq!((tenure.memory.gaps.counts()[0], tenure.events(GapEvent::Lost)), (2, 1));
    assert!(tenure.scan_now(9, false).1 < 15);
}

#[test]
fn a_border_that_is_longer_than_any_key_is_not_kept() {
    let mut tenure = Tenure::new(GapBounds { min_rows: 1, ..GapBounds::default() });
    tenure.commit(Op::Del, [1]);
    let version = tenure.timestamp();
    tenure.serve(ScanRequest { end_key: vec![b'z'; 100_000].into(), ..scan(version, 9, false) });
    assert_eq!(tenure.memory.gaps.counts(), [0, 0, 0]);
}

#[test]
fn a_page_that_ends_at_its_bytes_reads_little_beyond_its_end() {
    let mut tenure = Tenure::new(GapBounds::default());
    for first in (0..4000).step_by(100) {
        let puts = (first..first + 100).map(|number| put(&name(number), &"v".repeat(2000)));
        let start_ts = tenure.timestamp();
        tenure.serve(one_phase(prewrite(puts.collect(), start_ts)));
    }
    let version = tenure.timestamp();
    let (found, steps) = numbers(tenure.serve(ScanRequest { max_bytes: 2 << 20, ..scan(version, 4000, false) }));
    let (counted, least_steps) = numbers(tenure.serve(scan(version, found.len() as u32, false)));
    assert!(found == counted && found.len() > 1000 && steps <= least_steps + 10, "{steps} and not {least_steps} steps");
}
