//! Data of coordinators and stores that were processes, read through the public protocol.

use std::collections::BTreeMap;

use bytes::Bytes;
use client::ScanOptions;
use types::KeyRange;
use types::seed::Seed;

use super::archive::unpack;
use crate::expiry;
use crate::support::process::Process;
use crate::support::program::{self, answer};
use crate::support::{Cluster, ClusterShape, run};

type Pairs = BTreeMap<Bytes, Bytes>;

/// What the playground of that version loaded: so many keys, with values that its run alone had.
fn load(keys: u64, value_bytes: u64, run: Seed) -> Pairs {
    let value = |number: u64| {
        (0..value_bytes / 16).map(|word| format!("{:016x}", run.hash(&[number, word]))).collect::<String>()
    };
    let key = |number: u64| format!("{:016x}", Seed::default().hash(&[number]));
    (0..keys).map(|number| (key(number).into(), value(number).into())).collect()
}

fn with(mut pairs: Pairs, more: &[(&'static str, &'static str)]) -> Pairs {
    pairs.extend(more.iter().map(|(key, value)| (Bytes::from(*key), Bytes::from(*value))));
    pairs
}

async fn check(cluster: &Cluster, expected: &Pairs) {
    let client = cluster.raw_client().await;
    let pairs = client.scan(KeyRange::all(), usize::MAX, ScanOptions::default()).await.unwrap();
    let found: Pairs = pairs.into_iter().collect();
    assert!(found == *expected, "{} keys are there of {}, or some differ", found.len(), expected.len());
}

/// Opens a cluster, and goes on with it; `end` ends a process.
async fn go_on(name: &str, split_keys: &[&str], stores: usize, mut expected: Pairs, end: impl AsyncFn(&mut Process)) {
    let shape = ClusterShape {
        stores,
        split_keys: split_keys.iter().copied().map(str::to_owned).collect(),
        ..ClusterShape::default()
    };
    let mut cluster = Cluster::resume(shape, unpack(name)).await;
    check(&cluster, &expected).await;
    let starts: Vec<_> = cluster.routes().await.into_iter().map(|route| route.descriptor.range.start).collect();
    assert_eq!(starts, [&[""], split_keys].concat());

    let client = cluster.raw_client().await;
    for number in 0..200 {
        let (key, value) = (Bytes::from(format!("{:02x}/new", number % 100)), Bytes::from(number.to_string()));
        client.put(key.clone(), value.clone()).await.unwrap();
        expected.insert(key, value);
    }
    client.delete("fruit").await.unwrap();
    expected.remove("fruit".as_bytes());
    for _ in 0..2 {
        for process in cluster.stores.iter_mut().chain([&mut cluster.coordinator]) {
            end(process).await;
        }
        cluster.coordinator.start();
        cluster.stores.iter_mut().for_each(Process::start);
        cluster.ready().await;
        check(&cluster, &expected).await;
    }
    expiry::turn_on(&mut cluster).await;
    expiry::see_a_key_expire(&cluster).await;
    check(&cluster, &expected).await;
    cluster.assert_no_panic();
}

#[test]
fn a_cluster_that_was_stopped_goes_on() {
    let written = [("fruit", "apple"), ("a b", "c d"), ("emoji", "🍎")];
    let expected = with(load(3000, 128, Seed(0x839f_8b8b_5640_61c1)), &written);
    let regions = ["4000", "8000", "c000", "fruit", "veg"];
    run(go_on("format-1/cluster", &regions, 4, expected, async |process| {
        process.stop().await;
    }));
}

#[test]
fn a_cluster_that_was_killed_has_all_that_it_acknowledged() {
    let written = [("fruit", "apple"), ("veg", "leek"), ("nut", "hazel")];
    let expected = with(load(2000, 128, Seed(0x560d_d2a2_0b54_1e67)), &written);
    run(go_on("format-1/killed", &["5555", "aaaa", "m"], 3, expected, async |process| process.kill()));
}

#[test]
fn a_cluster_that_was_killed_after_merges_has_all_that_it_acknowledged() {
    let written = [("veg", "leek"), ("nut", "hazel"), ("last", "word")];
    let expected = with(load(2000, 64, Seed(0x353f_4344_d49d_bc44)), &written);
    let regions = ["9000", "a000", "c000", "d000", "e000", "f000", "fruit", "veg"];
    run(go_on("format-1/merged", &regions, 3, expected, async |process| process.kill()));
}

#[test]
fn a_playground_goes_on_under_its_single_coordinator() {
    let data = unpack("format-1/killed");
    let arguments = ["playground", "--data-dir", data.path().to_str().unwrap()];
    let (status, said) = program::run(&arguments, "get nut\nkill 1\nput nut pecan\nquit\n");
    assert_eq!((status, answer(&said, "get nut").as_str()), (Some(0), "hazel"), "{said}");
    assert!(!said.contains("the stores host"), "{said}");
}
