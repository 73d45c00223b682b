//! The snapshots that backups read page by page (K1).

use std::sync::Arc;

use bytes::Bytes;
use proto::backup::{Export, Moment, Page};
use store::{Query, ReadRequest, Stepper};
use types::{ColumnFamily, RequestError, Responder};

use crate::support::moves::{config, lead, split, taken};
use crate::support::{Answer, Cluster, SECOND, pairs};

fn cluster() -> Cluster {
    let mut cluster = Cluster::with_config(3, 1, config());
    cluster.elect_all();
    cluster.put_all(&pairs(20, "before"));
    cluster
}

fn ask(cluster: &mut Cluster, family: ColumnFamily, at: Option<Moment>) -> Result<Page, RequestError> {
    let (answer, header) = (Answer::default(), cluster.header("key0000"));
    let (slot, leader) = (Arc::clone(&answer), cluster.leader(header.region_id).unwrap());
    let export = Export { column_family: family as u32, start: Bytes::new(), end: Bytes::new(), at, with_ends: false };
    let responder = Responder::new(move |read| *slot.lock().unwrap() = Some(read));
    cluster.handle(leader).query(ReadRequest::new(header, Query::Export(export)), responder);
    cluster.settle();
    taken(&answer).map(|read: store::ReadAnswer| read.found.into_page())
}

/// Takes the present moment, and lets the region move on.
fn begin(cluster: &mut Cluster) -> Result<Page, RequestError> {
    let page = ask(cluster, ColumnFamily::Default, None);
    cluster.put_all(&pairs(20, "after"));
    page
}

fn is_lost(cluster: &mut Cluster, page: &Page) -> bool {
    ask(cluster, ColumnFamily::Lock, page.at).unwrap().is_lost
}

fn wait(cluster: &mut Cluster, seconds: u32) {
    let until = cluster.handle(0).now() + seconds * SECOND;
    while cluster.handle(0).now() < until {
        cluster.tick();
    }
    cluster.nodes.iter_mut().filter_map(|node| node.stepper.as_mut()).for_each(Stepper::run_upkeep);
}

#[test]
fn a_moment_outlasts_writes_and_a_split_and_ends_with_its_last_page() {
    let mut cluster = cluster();
    let first = begin(&mut cluster).unwrap();
    assert_eq!((first.pairs.len(), &first.pairs[0].value[..], first.has_more), (20, &b"before-0"[..], false));
    split(&mut cluster, "key0000", &[("key0500", 9000)]);
    assert_eq!(ask(&mut cluster, ColumnFamily::Default, first.at).unwrap(), first);
    assert!(!ask(&mut cluster, ColumnFamily::Write, first.at).unwrap().is_lost);
    assert!(is_lost(&mut cluster, &first));
}

#[test]
fn another_leader_does_not_go_on_with_other_data() {
    let mut cluster = cluster();
    let (first, region) = (begin(&mut cluster).unwrap(), cluster.regions[0].id);
    let next = (cluster.leader(region).unwrap() + 1) % 3;
    lead(&mut cluster, region, next);
    assert!(is_lost(&mut cluster, &first));
}

#[test]
fn snapshots_are_bounded_in_number_and_time() {
    let mut cluster = cluster();
    let kept: Vec<Page> = (0..8).map(|_| begin(&mut cluster).unwrap()).collect();
    assert!(matches!(begin(&mut cluster), Err(RequestError::ServerIsBusy { .. })));
    wait(&mut cluster, 6);
    assert!(!is_lost(&mut cluster, &kept[0]));
    begin(&mut cluster).unwrap();
    assert_eq!([0, 1, 2].map(|at| is_lost(&mut cluster, &kept[at])), [false, true, false]);
    wait(&mut cluster, 62);
    assert!(is_lost(&mut cluster, &kept[0]));
}
