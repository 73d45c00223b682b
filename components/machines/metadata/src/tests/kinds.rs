//! Tests that a cluster keeps one kind (raw or transactional) for life (T21).

use bytes::Bytes;
use mvcc::key::encode;
use placement::{AdminRequest, Rule, SplitPolicy};
use types::{ClusterKind, KeyRange};

use super::bench::{Bench, End, Outcomes, config_of, description, reply};
use crate::{Change, CoordinatorError, Notice, Request};

const OPEN: ClusterKind = ClusterKind::Open;
const RAW: ClusterKind = ClusterKind::Raw;
const TXN: ClusterKind = ClusterKind::TXN;

fn decide(bench: &mut Bench, wanted: ClusterKind) -> Result<ClusterKind, CoordinatorError> {
    bench.ask(|reply| Change::DecideKind { wanted, reply })
}

fn register(bench: &mut Bench, store: u64, kind: ClusterKind) -> Result<ClusterKind, CoordinatorError> {
    bench.ask(|reply| Change::PutStore { store: Box::new(description(store)), kind, reply })
}

/// Returns a cluster that is bootstrapped on three stores, which accept any kind. A fourth store id is allocated too.
fn laid_out(kind: ClusterKind) -> Bench {
    let mut bench = Bench::of_kind(kind);
    bench.ask(|reply| Change::AllocateIds { count: 4, reply }).unwrap();
    for store in 1..=3 {
        assert_eq!(register(&mut bench, store, OPEN), Ok(kind));
        bench.get_layout(store, 10 + store).unwrap();
    }
    bench
}

fn is_wrong_kind<T>(outcome: &Result<T, CoordinatorError>) -> bool {
    matches!(outcome, Err(CoordinatorError::WrongKind { .. }))
}

#[test]
fn the_first_wanted_kind_decides_by_one_write() {
    for (first, second) in [(RAW, TXN), (TXN, RAW)] {
        let mut bench = Bench::of_kind(OPEN);
        let before = bench.writes;
        let outcomes = Outcomes::default();
        assert_eq!(decide(&mut bench, OPEN), Ok(OPEN));
        for wanted in [first, second] {
            bench.request(Change::DecideKind { wanted, reply: reply(&outcomes) });
        }
        assert!(outcomes.lock().unwrap().is_empty(), "not before it is durable");
        bench.settle();
        assert_eq!((&outcomes.lock().unwrap()[..], bench.writes - before), (&[Ok(first), Ok(first)][..], 1));
        assert_eq!(bench.notices, [Notice::KindDecided(first)]);
        bench.restart();
        assert_eq!(decide(&mut bench, second), Ok(first));
        assert_eq!(bench.durable[&[1_u8][..]][0], if first == RAW { 1 } else { 2 }, "the record's version");
    }
}

#[test]
fn a_decision_with_an_unknown_outcome_holds_or_never_was() {
    for (end, kind) in [(End::AppliedUnknown, TXN), (End::LostUnknown, RAW), (End::Refused, RAW)] {
        let mut bench = Bench::of_kind(OPEN);
        let outcomes = Outcomes::default();
        bench.request(Change::DecideKind { wanted: TXN, reply: reply(&outcomes) });
        bench.finish(end);
        assert!(outcomes.lock().unwrap()[0].is_err());
        bench.settle();
        assert_eq!(decide(&mut bench, RAW), Ok(kind), "{end:?}");
    }
}

#[test]
fn the_setting_decides_only_an_open_cluster() {
    let mut bench = Bench::of_kind(OPEN);
    assert!(is_wrong_kind(&decide(&mut bench, ClusterKind::from_name("queue").unwrap())));
    for configured in [TXN, OPEN, RAW] {
        bench.config = config_of(configured);
        bench.restart();
        assert_eq!(bench.view().kind(), TXN);
    }
    assert_eq!(bench.notices, [Notice::KindDecided(TXN), Notice::KindKept { kind: TXN, configured: RAW }]);
}

#[test]
fn a_store_of_one_kind_decides_or_is_refused() {
    for (first, second) in [(RAW, TXN), (TXN, RAW)] {
        let mut bench = laid_out(OPEN);
        assert!(register(&mut bench, 999_999, second).is_err(), "a store that is refused decides nothing");
        assert_eq!(register(&mut bench, 1, first), Ok(first));
        let refused = register(&mut bench, 4, second);
        assert!(is_wrong_kind(&refused));
        assert_eq!(refused.unwrap_err().to_string().contains("without --etcd-addr"), second == TXN);
        assert_eq!((bench.view().stores(false).count(), register(&mut bench, 4, OPEN)), (3, Ok(first)));
    }
}

#[test]
fn only_a_raw_cluster_gets_plain_borders() {
    let set_rule = |bench: &mut Bench, start: Bytes, replicas| {
        let range = KeyRange { start, end: Bytes::new() };
        let rule =
            Rule { id: "a".to_owned(), range, replicas, constraints: Vec::new(), leader_constraints: Vec::new() };
        bench.ask(|reply| Change::SetRules { rules: vec![rule], reply })
    };
    for kind in [OPEN, TXN] {
        let mut bench = laid_out(kind);
        let region = bench.view().region_at(b"m").unwrap().descriptor().id;
        let admin_request = Box::new(AdminRequest::Split { policy: SplitPolicy::Keys(vec!["m".into()]) });
        assert!(is_wrong_kind(&bench.ask(|reply| Request::Admin { region, admin_request, reply })));
        assert_eq!(set_rule(&mut bench, encode(b"m"), 3), Ok(()));
        assert!(set_rule(&mut bench, "m".into(), 0).is_err());
        assert_eq!(bench.view().kind(), kind, "neither rule has decided");
        let plain = set_rule(&mut bench, "m".into(), 3);
        assert_eq!((is_wrong_kind(&plain), bench.view().kind()), if kind == OPEN { (false, RAW) } else { (true, TXN) });
    }
}
