//! Tests of scans that read page by page, and return one pair at a time (T32).

use std::collections::BTreeMap;

use bytes::Bytes;
use mvcc::Request;
use types::KeyRange;
use types::seed::Rng;

use super::world::{World, text};
use crate::{Error, Protocol, Scan};

fn key(number: u64) -> Bytes {
    format!("{number:03}").into()
}

#[test]
fn a_scan_equals_a_map_while_its_transaction_writes_and_regions_split() {
    let mut given = 0;
    for seed in 0..40 {
        let mut chance = Rng::new(seed);
        let mut world = World::new(&["030", "031"]);
        let mut model: BTreeMap<_, _> = (0..70).map(|_| (key(chance.below(100)), Bytes::from("old"))).collect();
        world.write(|txn| model.iter().for_each(|(key, value)| txn.put(key, value))).unwrap();
        let txn = world.begin(Protocol::OnePhase);
        let range = KeyRange::from(key(chance.below(50))..key(40 + chance.below(70)));
        let is_reverse = chance.one_in(2);
        let limit = if chance.one_in(2) { usize::MAX } else { chance.below(30) as usize };
        let scan = txn.range(range.clone()).limit(limit);
        let mut stream = if is_reverse { scan.reverse() } else { scan }.stream();
        let mut last = None::<Bytes>;
        for count in 0.. {
            let written = key(chance.below(100));
            if chance.one_in(2) {
                txn.delete(&written);
                model.remove(&written);
            } else {
                txn.put(&written, "own");
                model.insert(written, "own".into());
            }
            if count == 5 {
                world.shared.split("060");
            }
            let is_ahead =
                |key: &Bytes| last.as_ref().is_none_or(|last| if is_reverse { key < last } else { key > last });
            let mut ahead = model.clone().into_iter().filter(|(key, _)| range.contains(key) && is_ahead(key));
            let expected = if is_reverse { ahead.next_back() } else { ahead.next() }.filter(|_| count < limit);
            assert_eq!(world.run(stream.next()).transpose(), Ok(expected.clone()), "seed {seed}");
            let Some((key, _)) = expected else { break };
            last = Some(key);
            given += 1;
        }
    }
    assert!(given > 400, "{given}");
}

#[test]
fn only_the_part_that_was_given_out_conflicts() {
    for (is_reverse, pairs, conflicts) in [(false, 2, "bcd"), (true, 2, "defg"), (false, 4, "bcdefg"), (true, 0, "")] {
        for written in ["a", "b", "c", "d", "e", "f", "g", "h"] {
            let mut world = World::new(&["e"]);
            world.put(&["b", "d", "f"], "1");
            let txn = world.begin(Protocol::OnePhase);
            let scan = txn.range("b".."h");
            let mut stream = if is_reverse { scan.reverse() } else { scan }.stream();
            (0..pairs).for_each(|_| drop(world.run(stream.next())));
            world.put(&[written], "2");
            txn.put("z", "own");
            let expected = conflicts.contains(written).then(|| Error::Conflict { key: written.into() });
            assert_eq!(world.run(txn.commit()).err(), expected, "{is_reverse} {pairs} {written}");
        }
    }
}

#[test]
fn a_scan_goes_on_at_the_moment_of_a_lock() {
    let mut world = World::new(&[]);
    world.put(&["a", "b", "x"], "old");
    let txn = world.begin(Protocol::OnePhase);
    let mut stream = txn.range(.."c").stream();
    world.run(stream.next());
    world.put(&["b", "x"], "new");
    assert_eq!(world.run(txn.get_for_update("x")), Ok(Some("new".into())));
    assert_eq!(world.run(stream.next()), Some(Ok(("b".into(), "new".into()))));
}

#[test]
fn a_long_scan_reads_few_pages_of_one_moment_and_a_short_one_reads_little() {
    let mut world = World::new(&[]);
    world.write(|txn| (0..900).for_each(|number| txn.put(key(number), "1"))).unwrap();
    let limits = |world: &World| -> Vec<u32> {
        let sent = std::mem::take(&mut *world.shared.sent.lock());
        sent.iter().filter_map(|sent| if let Request::Scan(scan) = sent { Some(scan.limit) } else { None }).collect()
    };
    let first = world.run(Scan::new(&world.client, "005"..).first()).unwrap();
    assert_eq!((text(Vec::from_iter(first)).as_str(), limits(&world)), ("005=1", vec![1]));
    let mut stream = Scan::new(&world.client, ..).key_only().stream();
    world.run(stream.next());
    world.put(&["x"], "later");
    assert_eq!(world.run(futures::StreamExt::count(stream)), 899);
    assert_eq!(limits(&world), [16, 512, 4096]);
}

#[test]
fn a_count_passes_borders_deletes_and_locks() {
    let mut world = World::new(&["k3"]);
    world.write(|txn| (0..900).for_each(|number| txn.put(format!("k{number:03}"), ""))).unwrap();
    // The secondary locks of this commit stay.
    let txn = world.begin(crate::Protocol::TwoPhase);
    ["k001", "k050", "k700"].iter().for_each(|key| txn.delete(key));
    txn.put("k0505", "");
    let at = world.run(txn.commit()).unwrap();
    world.shared.forget_new_tasks();
    world.put(&["k0205"], "later");
    let snapshot = world.client.snapshot(at);
    for (start, end, count) in [("", "", 898), ("k040", "k060", 20), ("k299", "k301", 2), ("k5", "k4", 0)] {
        assert_eq!(world.run(snapshot.count(types::KeyRange::new(start, end))).unwrap(), count, "from {start}");
    }
}

#[test]
fn a_count_asks_sixteen_regions_at_a_time() {
    let borders: Vec<String> = (1..32).map(|number| format!("{:03}", 10 * number)).collect();
    let mut world = World::new(&borders.iter().map(String::as_str).collect::<Vec<_>>());
    world.write(|txn| (0..320).for_each(|number| txn.put(key(number), ""))).unwrap();
    world.pass(super::world::SECOND);
    let client = world.client.clone();
    let snapshot = client.snapshot(world.run(client.timestamp()).unwrap());
    let mut time = |range: KeyRange, keys| {
        let began = client.host().now();
        assert_eq!(world.run(snapshot.count(range)).unwrap(), keys);
        client.host().now().since(began)
    };
    let one = time(KeyRange::new("001", "009"), 8);
    assert!(!one.is_zero());
    assert_eq!([time(KeyRange::new("", "160"), 160), time(KeyRange::new("", "161"), 161)], [one, 2 * one]);
    // The client does not know these borders yet.
    ["005", "315"].into_iter().for_each(|border| world.shared.split(border));
    assert_eq!(world.run(snapshot.count(KeyRange::all())).unwrap(), 320);
}

#[test]
fn a_repeated_count_takes_one_request_in_each_region() {
    let mut world = World::new(&[]);
    world.write(|txn| (0..900).for_each(|number| txn.put(key(number), ""))).unwrap();
    world.pass(super::world::SECOND);
    let client = world.client.clone();
    let snapshot = client.snapshot(world.run(client.timestamp()).unwrap());
    let requests = [(); 2].map(|()| {
        world.shared.sent.lock().clear();
        assert_eq!(world.run(snapshot.count(KeyRange::all())).unwrap(), 900);
        world.count(|sent| matches!(sent, Request::Scan(_)))
    });
    assert_eq!(requests, [2, 1]);
}

#[test]
fn a_page_is_one_request_and_ends_at_its_bytes() {
    let mut world = World::new(&[]);
    world.write(|txn| (0..500).for_each(|number| txn.put(key(number), ""))).unwrap();
    world.write(|txn| (500..506).for_each(|number| txn.put(key(number), vec![0; 1 << 20]))).unwrap();
    let client = world.client.clone();
    let snapshot = client.snapshot(world.run(client.timestamp()).unwrap());
    let scan = crate::VersionScan { limit: usize::MAX, is_backward: false, keys_only: false };
    world.pass(super::world::SECOND);
    world.shared.sent.lock().clear();
    let (first, rest) = world.run(snapshot.scan_versioned(KeyRange::all(), scan)).unwrap();
    let (second, rest) = world.run(snapshot.scan_versioned(rest.unwrap(), scan)).unwrap();
    assert_eq!((first.len(), second.len(), rest), (504, 2, None));
    assert_eq!(world.shared.sent.lock().iter().filter(|sent| matches!(sent, Request::Scan(_))).count(), 2);
}

#[test]
fn an_old_store_gets_short_pages_and_stops_no_commands() {
    let mut world = World::new(&[]);
    world.write(|txn| (0..200).for_each(|number| txn.put(key(number), ""))).unwrap();
    world.shared.is_released.store(true, std::sync::atomic::Ordering::SeqCst);
    let snapshot = world.client.snapshot(types::Timestamp::MAX);
    let scan = crate::VersionScan { limit: usize::MAX, is_backward: false, keys_only: false };
    for short_pages in [0, 1] {
        assert_eq!(world.run(snapshot.scan_versioned(KeyRange::all(), scan)).unwrap().0.len(), 200);
        assert_eq!(world.count(|sent| matches!(sent, Request::Scan(scan) if scan.limit == 16)), short_pages);
    }
    assert_eq!(world.run(snapshot.count(KeyRange::all())).unwrap(), 200);
    assert!(!world.client.has_met_old_store());
}

#[test]
fn a_scan_gives_each_key_its_own_long_value() {
    let mut world = World::new(&[]);
    let mut rng = types::seed::Rng::new(1);
    let mut model = std::collections::BTreeMap::new();
    let mut snapshots = Vec::new();
    for round in 0..12 {
        let txn = world.begin(crate::Protocol::OnePhase);
        for number in (0..60).filter(|number| (number + round) % (1 + round / 2) == 0) {
            let length = if rng.one_in(80) { 20_000 } else { [1, 1100, 1100, 2000][rng.below(4) as usize] };
            let value = bytes::Bytes::from(vec![rng.next_u64() as u8; length]);
            txn.put(key(number), &value);
            model.insert(key(number), value);
        }
        snapshots.push((world.run(txn.commit()).unwrap(), Vec::from_iter(model.clone())));
        for (at, pairs) in &snapshots {
            let snapshot = world.client.snapshot(*at);
            assert!(world.run(snapshot.scan(KeyRange::all(), 99)).unwrap() == *pairs, "round {round}");
        }
    }
}
