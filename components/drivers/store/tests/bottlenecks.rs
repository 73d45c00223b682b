//! A busy region splits at a costly border only if it is a bottleneck, or has twice the usual size (B12).

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use bytes::Bytes;
use layer::{Access, Call, Layer, Mutation, ReadError, Step, Turn, WriteBatch};
use runtime::clock::{Clock, ManualClock};
use store::{SplitConfig, StoreConfig};
use types::{ClusterKind, ColumnFamily, RegionDescriptor, Responder, Term};

use crate::splits::Ids;
use crate::support::{Cluster, SECOND, local};

/// Requests in each second.
const RATE: u32 = 260;

/// A layer whose requests take time, and may store a value. A row has two bytes, and the borders below `c` are costly.
struct Toil(ManualClock);

#[derive(Clone, Copy, Debug)]
struct Request {
    row: [u8; 2],
    is_write: bool,
    takes: Duration,
    value_bytes: usize,
}

struct Done;

local!(Request, Done);

impl Layer for Toil {
    const NAME: &'static str = "toil";
    type Request = Request;
    type Answer = Done;
    type Memory = ();
    type Progress = ();

    fn row(key: &[u8]) -> Option<&[u8]> {
        key.get(..2)
    }

    fn is_costly_border(row: &[u8]) -> bool {
        row.starts_with(b"c")
    }

    fn begin(&self, _: &RegionDescriptor, _: Term) {}

    fn declare(&self, (): &(), request: &Request, (): &mut ()) -> Access {
        let rows = vec![Bytes::copy_from_slice(&request.row)];
        if request.is_write { Access::Write { rows, blocks_from: None } } else { Access::Read { rows, at: 0 } }
    }

    fn evaluate(&self, (): &(), request: &Request, (): &mut (), _: &Turn<'_>) -> Result<Step<Done>, ReadError> {
        self.0.advance(request.takes);
        if request.value_bytes == 0 {
            return Ok(Step::Answer(Done));
        }
        let put =
            Mutation::Put(ColumnFamily::Default, request.row.to_vec().into(), vec![7; request.value_bytes].into());
        Ok(Step::Write(WriteBatch { mutations: vec![put], ..WriteBatch::default() }, Some(Done)))
    }
}

/// A store with one region, and the way to send a request to its layer.
fn start(split: SplitConfig) -> (Cluster, impl Fn(&mut Cluster, Request)) {
    let config = StoreConfig { split, ..StoreConfig::default() };
    let mut cluster = Cluster::of_kind(ClusterKind::from_name(Toil::NAME).unwrap(), 1, 0, 1, config);
    let layer = cluster.handle(0).attach_layer(Toil(cluster.clock.clone()));
    cluster.handle(0).attach_split_ids(Arc::new(Ids(Arc::new(AtomicU64::new(5_000)))));
    cluster.elect_all();
    check(&mut cluster);
    let send = move |cluster: &mut Cluster, request| {
        let call = Call { header: cluster.header("aa"), deadline: None, is_background: false, request };
        layer.call(call, Responder::new(drop));
        cluster.settle();
    };
    (cluster, send)
}

/// Runs one pass of the split checker. Returns whether the region has split.
fn check(cluster: &mut Cluster) -> bool {
    cluster.nodes[0].stepper.as_mut().unwrap().run_split_check();
    cluster.settle();
    cluster.handle(0).regions().len() > 1
}

/// Whether a region of a store with two cores splits. Each second's requests take so many per cent of a core.
fn splits(prefix: u8, is_write: bool, percents: &[u32]) -> bool {
    let split =
        SplitConfig { busy_requests_per_second: 100, busy_checks: 2, cores: 2, ..SplitConfig::default().never() };
    let (mut cluster, send) = start(split);
    percents.iter().any(|percent| {
        let end = cluster.clock.now() + SECOND;
        let takes = SECOND * *percent / 100 / RATE;
        for number in 0..RATE {
            send(&mut cluster, Request { row: [prefix, (number * 37 % 100) as u8], is_write, takes, value_bytes: 0 });
        }
        cluster.clock.advance(end.since(cluster.clock.now()));
        check(&mut cluster)
    })
}

/// Writes up to so many rows of 1 kB to a region that is too large from 15 kB on. Returns the row that has split it.
fn fill(prefix: u8, rows: u8) -> (Cluster, Option<u8>) {
    let (mut cluster, send) = start(SplitConfig::default().never().with_region_bytes(10_000));
    let last = (1..=rows).find(|row| {
        send(&mut cluster, Request { row: [prefix, *row], is_write: true, takes: Duration::ZERO, value_bytes: 1000 });
        check(&mut cluster)
    });
    (cluster, last)
}

#[test]
fn a_costly_border_waits_for_twice_the_size_while_writes_go_on() {
    assert_eq!((fill(b'd', 40).1, fill(b'c', 40).1), (Some(15), Some(30)));
    let (mut cluster, _) = fill(b'c', 20);
    assert!((0..200).any(|_| check(&mut cluster)), "a quiet region splits at the usual size");
}

#[test]
fn a_costly_border_needs_writes_that_take_half_a_core() {
    assert!(!splits(b'c', true, &[45; 5]));
    assert!(splits(b'c', true, &[55; 2]));
    assert!(!splits(b'c', true, &[55, 10, 55, 10, 55]), "a peak is no bottleneck");
}

#[test]
fn a_costly_border_needs_reads_that_take_a_third_of_the_cores() {
    assert!(!splits(b'c', false, &[60; 5]));
    assert!(splits(b'c', false, &[70; 2]));
}

#[test]
fn any_other_border_needs_only_requests() {
    assert!(splits(b'd', true, &[0; 2]));
}
