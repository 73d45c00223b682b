//! Compares scans and GC with a model that keeps every version.

use std::collections::{BTreeMap, BTreeSet};

use proto::kvrpcpb::{BatchGetRequest, BatchRollbackRequest, KvPair, ScanRequest};
use proto::txn::RegionGcRequest;

use super::*;

/// A key with its value. The value is missing if the key is locked.
type Seen = (Bytes, Option<Bytes>);

fn seen(pairs: Vec<KvPair>) -> Vec<Seen> {
    pairs
        .into_iter()
        .map(|pair| pair.error.map_or((pair.key, Some(pair.value)), |error| (error.locked.unwrap().key, None)))
        .collect()
}

fn scan(region: &mut Region, (low, high): (&str, &str), version: u64, limit: u32, reverse: bool) -> Vec<Seen> {
    let (start_key, end_key) = if reverse { (bytes(high), bytes(low)) } else { (bytes(low), bytes(high)) };
    seen(region.call(ScanRequest { start_key, end_key, version, limit, reverse, ..Default::default() }).pairs)
}

/// Runs GC on the whole region, and returns the number of requests.
fn gc(region: &mut Region) -> usize {
    std::iter::successors(Some(Bytes::new()), |start_row| {
        region.call(RegionGcRequest { start_row: start_row.clone() }).next_row
    })
    .count()
}

#[test]
fn reads_equal_the_history_before_and_after_gc() {
    const KEYS: [&str; 8] = ["", "a", "a\0", "abcdefg", "abcdefgh", "abcdefgh\0", "b", "c"];
    for seed in 0..30 {
        let mut rng = Rng::new(seed);
        let mut region = Region::with_bounds(some_bounds(&mut rng));
        let mut history = BTreeMap::<&str, Vec<(u64, Option<Bytes>)>>::new();
        let mut locked = BTreeSet::new();
        let mut safe_point = 0;
        for now in (10..1000).step_by(4) {
            if rng.one_in(20) {
                region = region.next_tenure();
            }
            let mut pick = || KEYS[rng.below(8) as usize];
            let key = pick();
            let range = (pick(), pick());
            let value = format!("{now}").repeat([1, 100][rng.below(2) as usize]);
            match rng.below(16) {
                _ if locked.contains(key) => {}
                0..=7 => {
                    region.write(put(key, &value), now, now + 1);
                    history.entry(key).or_default().push((now + 1, Some(bytes(&value))));
                }
                8..=10 => {
                    region.write(mutation(Op::Del, key), now, now + 1);
                    history.entry(key).or_default().push((now + 1, None));
                }
                11 | 12 => region.write(mutation(Op::Lock, key), now, now + 1),
                13 if now > 900 => {
                    assert!(region.call(prewrite(vec![put(key, &value)], now)).errors.is_empty() && locked.insert(key))
                }
                13 | 14 => drop(region.call(BatchRollbackRequest {
                    start_version: now,
                    keys: all(&[key]),
                    ..Default::default()
                })),
                _ if locked.is_empty() => {
                    safe_point += rng.below(now - safe_point);
                    region.learn(safe_point);
                    gc(&mut region);
                }
                _ => {}
            }
            let version = if locked.is_empty() { safe_point + rng.below(now + 2 - safe_point) } else { now + 1 };
            let state = |key: &&str| match history
                .get(key)
                .and_then(|versions| versions.iter().rfind(|(commit_ts, _)| *commit_ts <= version))
            {
                _ if locked.contains(key) => Some((bytes(key), None)),
                Some((_, Some(value))) => Some((bytes(key), Some(value.clone()))),
                _ => None,
            };
            let pairs = region.call(BatchGetRequest { keys: all(&KEYS), version, ..Default::default() }).pairs;
            assert_eq!(seen(pairs), KEYS.iter().filter_map(state).collect::<Vec<_>>(), "seed {seed} at {version}");
            let limit = rng.below(6) as u32;
            let reverse = rng.one_in(2);
            let mut expected: Vec<Seen> = KEYS
                .iter()
                .filter(|key| **key >= range.0 && (range.1.is_empty() || **key < range.1))
                .filter_map(state)
                .collect();
            if reverse {
                expected.reverse();
            }
            expected.truncate(limit as usize);
            assert_eq!(
                scan(&mut region, range, version, limit, reverse),
                expected,
                "seed {seed} at {version}: {range:?}, {reverse}"
            );
        }
        if locked.is_empty() {
            region.learn(2000);
            gc(&mut region);
            let values: Vec<&Bytes> = history.values().filter_map(|versions| versions.last()?.1.as_ref()).collect();
            assert_eq!(
                region.stored(),
                [values.iter().filter(|value| value.len() > 255).count(), 0, values.len()],
                "seed {seed}"
            );
        }
    }
}

#[test]
fn a_page_is_filled_across_slices_of_deleted_keys_and_of_locks() {
    let mut region = Region::new();
    let keys = |prefix: &'static str| (0..5000).map(move |number| format!("{prefix}{number:04}"));
    region.call(one_phase(prewrite(
        keys("d").map(|key| mutation(Op::Del, &key)).chain([put("a", "1"), put("z", "1")]).collect(),
        5,
    )));
    region.call(prewrite(keys("l").map(|key| put(&key, "1")).collect(), 20));
    for reverse in [false, true] {
        assert_eq!(scan(&mut region, ("", ""), 10, 3, reverse).len(), 2);
        let page = scan(&mut region, ("", ""), 30, 9000, reverse);
        assert!(page.len() == 5002 && page.is_sorted_by(|left, right| (left.0 < right.0) != reverse));
    }
}

#[test]
fn a_deleted_key_stays_deleted_between_the_batches_of_its_gc() {
    let mut region = Region::new();
    for start_ts in (2..6000).step_by(2) {
        region.call(one_phase(prewrite(
            vec![put("hot", "1"), put(&format!("wide{start_ts}"), &"x".repeat(500))],
            start_ts,
        )));
    }
    region.write(mutation(Op::Del, "hot"), 7000, 7001);
    assert_eq!((gc(&mut region), region.stored()[2]), (1, 5999), "without a safe point nothing goes");
    region.learn(8000);
    assert_eq!((gc(&mut region), region.stored()[2], region.value("hot", 8000)), (2, 2999, None));
}
