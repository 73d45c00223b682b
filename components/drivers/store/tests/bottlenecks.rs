//! A busy region splits at a costly border only if it is a bottleneck (B12).

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use bytes::Bytes;
use layer::{Access, Call, Layer, ReadError, Step, Turn};
use runtime::clock::{Clock, ManualClock};
use store::{SplitConfig, StoreConfig};
use types::{ClusterKind, RegionDescriptor, Responder, Term};

use crate::splits::Ids;
use crate::support::{Cluster, SECOND, local};

/// Requests in each second.
const RATE: u32 = 260;

/// A layer whose requests only take time. A row has two bytes, and the borders below `c` are costly.
struct Toil(ManualClock);

#[derive(Clone, Copy, Debug)]
struct Request {
    row: [u8; 2],
    is_write: bool,
    takes: Duration,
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
        Ok(Step::Answer(Done))
    }
}

/// Whether a region of a store with two cores splits. Each second's requests take so many per cent of a core.
fn splits(prefix: u8, is_write: bool, percents: &[u32]) -> bool {
    let split =
        SplitConfig { busy_requests_per_second: 100, busy_checks: 2, cores: 2, ..SplitConfig::default().never() };
    let config = StoreConfig { split, ..StoreConfig::default() };
    let mut cluster = Cluster::of_kind(ClusterKind::from_name(Toil::NAME).unwrap(), 1, 0, 1, config);
    let layer = cluster.handle(0).attach_layer(Toil(cluster.clock.clone()));
    cluster.handle(0).attach_split_ids(Arc::new(Ids(Arc::new(AtomicU64::new(5_000)))));
    cluster.elect_all();
    let check = |cluster: &mut Cluster| {
        cluster.nodes[0].stepper.as_mut().unwrap().run_split_check();
        cluster.settle();
    };
    check(&mut cluster);
    for percent in percents {
        let end = cluster.clock.now() + SECOND;
        for number in 0..RATE {
            let request =
                Request { row: [prefix, (number * 37 % 100) as u8], is_write, takes: SECOND * *percent / 100 / RATE };
            let call = Call { header: cluster.header("aa"), deadline: None, is_background: false, request };
            layer.call(call, Responder::new(drop));
            cluster.settle();
        }
        cluster.clock.advance(end.since(cluster.clock.now()));
        check(&mut cluster);
    }
    cluster.handle(0).regions().len() > 1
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
