//! Tests how many steps (gets and cursor moves) a count of keys takes, and when a cached count must be dropped (G5,
//! G6).
//!
//! A *cached count* is a leader's note of how many keys a range has, by default about 256. It lists its *changed rows*,
//! the keys that were written since, and a later count reads only these.

use proto::kvrpcpb::{BatchRollbackRequest, DeleteRangeRequest, ScanResponse};
use proto::txn::RegionGcRequest;

use super::*;

const KEYS: u64 = 10_000;

fn count(version: u64) -> ScanRequest {
    ScanRequest { skip: 1 << 20, key_only: true, ..scan(version, 128, false) }
}

impl Tenure {
    /// Returns a leader with values for the even keys below `2 * keys`, which it has counted once.
    fn counted(keys: u64) -> Self {
        let mut tenure = Self::new(GapBounds::default());
        tenure.commit(Op::Put, (0..keys).map(|number| 2 * number));
        let (counted, steps) = tenure.count_now();
        assert!(counted == keys && steps as u64 >= keys, "{counted} keys in {steps} steps");
        tenure
    }

    fn ask(&self, request: ScanRequest) -> (ScanResponse, usize) {
        let (answer, steps) = self.serve(request);
        (ScanRequest::response(answer).unwrap(), steps)
    }

    /// Runs a count that returns no pairs. Returns the number of keys, and the number of steps.
    fn count(&self, request: ScanRequest) -> (u64, usize) {
        let (response, steps) = self.ask(request);
        assert_eq!((response.error, response.pairs), (None, Vec::new()));
        (response.skipped.into(), steps)
    }

    fn count_now(&mut self) -> (u64, usize) {
        let version = self.timestamp();
        self.count(count(version))
    }
}

#[test]
fn a_second_count_reads_only_the_edges_of_its_range() {
    let mut tenure = Tenure::counted(KEYS);
    let mut rng = Rng::new(1);
    for _ in 0..50 {
        let (first, end) = (rng.below(KEYS / 2), KEYS / 2 + rng.below(KEYS / 2));
        let (start_key, end_key) = (bytes(&name(2 * first)), bytes(&name(2 * end)));
        let version = tenure.timestamp();
        let (keys, steps) = tenure.count(ScanRequest { start_key, end_key, ..count(version) });
        assert!(keys == end - first && steps <= 512 + 2, "{keys} keys from {first} to {end} in {steps} steps");
    }
    let (keys, steps) = tenure.count_now();
    assert!(keys == KEYS && steps as u64 <= KEYS % 256 + 2, "{keys} keys in {steps} steps");
    assert_eq!(tenure.memory.gaps.counts()[1..], [0, 0]);
}

#[test]
fn a_count_reads_each_changed_row_once() {
    let mut tenure = Tenure::counted(8192);
    let mut rng = Rng::new(2);
    let mut model: std::collections::BTreeSet<u64> = (0..8192).map(|number| 2 * number).collect();
    // Over all rounds, each cached count gets far more changed rows than it may hold at one time.
    for _ in 0..200 {
        for _ in 0..10 {
            let (number, is_put) = (rng.below(16_000), rng.one_in(2));
            _ = if is_put { model.insert(number) } else { model.remove(&number) };
            tenure.commit(if is_put { Op::Put } else { Op::Del }, [number]);
        }
        let (keys, steps) = tenure.count_now();
        assert!(keys == model.len() as u64 && steps <= 2 * 10 + 1, "{keys} keys in {steps} steps");
    }
    assert_eq!(tenure.count_now().1, 1);
}

#[test]
fn a_small_range_gets_no_cached_count_and_nor_does_a_scan() {
    assert!(Tenure::counted(255).memory.gaps.cached_counts().is_empty());
    let mut tenure = Tenure::new(GapBounds::default());
    tenure.commit(Op::Put, 0..1000);
    tenure.scan_now(1000, false);
    assert_eq!(tenure.count(count(MAX)).0, 1000);
    assert!(tenure.memory.gaps.cached_counts().is_empty());
}

#[test]
fn cached_counts_are_divided_when_they_grow_and_joined_when_they_shrink() {
    let mut tenure = Tenure::counted(1024);
    for number in 0..600 {
        let start_ts = tenure.timestamp();
        tenure.serve(one_phase(prewrite(vec![put(&format!("{}/{number}", name(0)), "")], start_ts)));
        assert_eq!(tenure.count_now().0, 1025 + number);
        assert!(tenure.memory.gaps.cached_counts().iter().all(|keys| *keys <= 513));
    }
    let before = tenure.memory.gaps.cached_counts().len();
    for number in 256..1024 {
        tenure.commit(Op::Del, [2 * number]);
        tenure.count_now();
    }
    assert_eq!(tenure.count_now().0, 856);
    assert!(tenure.memory.gaps.cached_counts().len() <= before - 2, "{:?}", tenure.memory.gaps.cached_counts());
}

#[test]
fn too_many_changes_cost_one_cached_count() {
    let mut tenure = Tenure::counted(1024);
    tenure.commit(Op::Del, (300..317).map(|number| 2 * number));
    assert_eq!(tenure.memory.gaps.cached_counts(), [256; 3]);
    assert_eq!(tenure.count_now().0, 1007);
    assert_eq!(tenure.count_now(), (1007, 1));
}

#[test]
fn a_count_of_the_past_leaves_the_cached_counts_of_the_present() {
    let mut tenure = Tenure::counted(1024);
    let past = tenure.timestamp();
    tenure.commit(Op::Put, [1]);
    tenure.count_now();
    let (keys, steps) = tenure.count(count(past));
    assert!(keys == 1024 && steps < 300, "{keys} keys in {steps} steps");
    assert_eq!(tenure.count_now(), (1025, 1));
}

#[test]
fn only_keys_that_are_read_count_for_the_bound_of_a_request() {
    let mut tenure = Tenure::new(GapBounds::default());
    tenure.commit(Op::Put, 0..2000);
    let request = ScanRequest { skip: 512, max_bytes: 1 << 20, ..count(tenure.timestamp()) };
    for skipped in [512, 1024, 1536] {
        let (response, _) = tenure.ask(request.clone());
        assert_eq!((response.skipped, response.pairs.len(), response.is_full), (skipped, 1, Some(true)));
        assert_eq!(response.pairs[0].key, name(skipped.into()));
    }
    assert_eq!(tenure.count(request).0, 2000);
}

#[test]
fn a_cached_count_without_changes_outlives_the_safe_point() {
    let mut tenure = Tenure::counted(1024);
    let safe_point = tenure.timestamp();
    tenure.region.learn(safe_point);
    assert_eq!(tenure.count_now(), (1024, 1));
    tenure.commit(Op::Del, [0]);
    assert_eq!(tenure.count_now(), (1023, 3));
}

#[test]
fn the_history_point_keeps_only_the_cached_counts_of_its_keys() {
    for (prefix, is_kept) in [("etcd/k/", true), ("etcd/l/", false)] {
        let mut tenure = Tenure::new(GapBounds { cached_count_keys: 100, ..GapBounds::default() });
        let write = |tenure: &mut Tenure, op: Op, numbers: std::ops::Range<u64>| {
            let mutations = numbers.map(|number| mutation(op, &format!("{prefix}{number:03}"))).collect();
            let start_ts = tenure.timestamp();
            tenure.serve(one_phase(prewrite(mutations, start_ts)));
        };
        let collect_and_count = |tenure: &mut Tenure, history: Option<Timestamp>| {
            let point = Timestamp(tenure.timestamp());
            tenure.mvcc().learn(SafePoints { gc: point, txn: point, history, ..SafePoints::default() });
            tenure.serve(RegionGcRequest::default());
            let KeyRange { start, end } = KeyRange::prefix(prefix);
            let version = tenure.timestamp();
            tenure.count(ScanRequest { start_key: start, end_key: end, ..count(version) })
        };
        write(&mut tenure, Op::Put, 0..100);
        collect_and_count(&mut tenure, Some(Timestamp(1)));
        write(&mut tenure, Op::Del, 0..1);
        let (keys, steps) = collect_and_count(&mut tenure, Some(Timestamp(1)));
        assert_eq!((keys, steps < 10), (99, is_kept), "{prefix}: {steps} steps");
        write(&mut tenure, Op::Del, 1..2);
        assert_eq!(collect_and_count(&mut tenure, None).0, 98, "{prefix}");
    }
}

#[test]
fn a_commit_below_an_invented_timestamp_takes_the_cached_count_away() {
    let mut tenure = Tenure::new(GapBounds::default());
    tenure.commit(Op::Put, 1..=256);
    let invented = tenure.now + 1000;
    tenure.count(count(invented));
    let start_version = tenure.timestamp();
    tenure.serve(prewrite(mutations(Op::Put, [0]), start_version));
    let commit_version = tenure.timestamp();
    tenure.serve(CommitRequest { keys: all(&[&name(0)]), start_version, commit_version, ..Default::default() });
    assert_eq!(tenure.count(count(invented + 1)).0, 257);
}

#[test]
fn a_count_ends_at_a_lock_that_blocks_it() {
    let mut tenure = Tenure::counted(1024);
    let before = tenure.timestamp();
    let start_version = tenure.timestamp();
    tenure.serve(prewrite(mutations(Op::Put, [601]), start_version));
    assert_eq!(tenure.count(count(before)).0, 1024);
    let version = tenure.timestamp();
    let (response, _) = tenure.ask(count(version));
    assert_eq!((response.skipped, response.pairs[0].error.is_some()), (301, true));
    tenure.serve(BatchRollbackRequest { keys: all(&[&name(601)]), start_version, ..Default::default() });
    assert_eq!(tenure.count_now().0, 1024);
    assert_eq!(tenure.count_now(), (1024, 1));
}

#[test]
fn a_range_delete_takes_only_its_own_cached_counts() {
    let mut tenure = Tenure::counted(1024);
    let (start_key, end_key) = (bytes(&name(600)), bytes(&name(610)));
    tenure.serve(DeleteRangeRequest { start_key, end_key, ..Default::default() });
    assert_eq!(tenure.memory.gaps.cached_counts(), [256; 3]);
    assert_eq!(tenure.count_now().0, 1019);
}

#[test]
fn cached_counts_count_for_the_memory_of_the_store() {
    for (max_store_bytes, cached_counts) in [(1 << 20, 200), (16 << 10, 0)] {
        let mut tenure = Tenure::new(GapBounds { cached_count_keys: 2, max_store_bytes, ..GapBounds::default() });
        tenure.commit(Op::Put, 0..400);
        assert_eq!(tenure.count_now().0, 400);
        assert_eq!(tenure.memory.gaps.cached_counts().len(), cached_counts);
    }
}
