//! Addresses that are used again (C14), and copies of a data directory (C15).

use coordinator::discovery::HostedError;
use engine::StoreIdent;
use futures::FutureExt;
use proto::cluster::{Answer, Gossip, Question, answer, question};
use types::{ClusterKind, StoreId};

use super::CLUSTER;
use super::bench::Bench;

const OLD_SEEDS: [&str; 3] = ["old:1", "old:2", "old:3"];

impl Bench {
    /// Only store 4 is left. It calls its three seeds, which its membership list still names.
    fn without_seeds() -> Self {
        let mut bench = Self::new(1).cluster();
        (1..=4).for_each(|disk| drop(bench.kill(disk)));
        bench.start(4, "old:4", &OLD_SEEDS);
        bench
    }

    fn gossip(&mut self, disk: u64, gossip: Gossip) -> Gossip {
        let question = Question { cluster_id: gossip.cluster_id, kind: Some(question::Kind::Gossip(gossip)) };
        match self.finish(self.hosted(disk).answer(question)) {
            Ok(Answer { kind: Some(answer::Kind::Gossip(gossip)) }) => gossip,
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn a_new_cluster_on_old_seeds_neither_joins_nor_is_founded_while_a_member_calls() {
    for seeds in [&["new:1", "new:2", "old:3"][..], &["old:2", "old:3"], &["old:3"]] {
        let mut bench = Bench::without_seeds();
        bench.start_seeds(5, seeds);
        bench.pass(3);
        let disks = 5..5 + seeds.len() as u64;
        for disk in disks.clone() {
            assert_eq!(bench.hosted(disk).membership_list(), None, "{seeds:?}");
            let refusal = bench.found(disk).unwrap_err();
            assert!(
                matches!(&refusal, HostedError::SeedOfOther { cluster: CLUSTER, caller, .. } if caller == "old:4"),
                "{seeds:?}: {refusal}"
            );
        }
        assert!(bench.hosted(disks.end - 1).check_callers().is_err());

        bench.kill(4);
        bench.pass(31);
        let new = bench.found(5).unwrap().cluster;
        bench.start(4, "old:4", &[seeds[0]]);
        bench.pass(3);
        assert_eq!([4, 5].map(|disk| bench.hosted(disk).membership_list().unwrap().cluster), [CLUSTER, new]);
    }
}

#[test]
fn an_empty_seed_with_the_same_seeds_in_another_order_takes_the_membership_list() {
    let mut bench = Bench::without_seeds();
    bench.start(5, "old:3", &["old:3", "old:1", "old:2"]);
    assert_eq!(bench.within(3, |bench| bench.hosted(5).membership_list()).cluster, CLUSTER);
    assert_eq!(bench.hosted(5).check_callers(), Ok(()));
}

#[test]
fn a_caller_of_an_earlier_release_is_followed_only_if_its_membership_list_names_all_seeds() {
    for (seeds, takes) in [(&OLD_SEEDS[..], true), (&["old:2", "old:3", "new:1"], false)] {
        let mut bench = Bench::without_seeds();
        let told = bench.gossip(4, Gossip::default());
        bench.start(5, "old:3", seeds);
        bench.gossip(5, Gossip { is_for_seed: true, seeds: Vec::new(), uptime_us: None, ..told });
        assert_eq!(
            (bench.hosted(5).membership_list().is_some(), bench.hosted(5).check_callers().is_ok()),
            (takes, takes)
        );
    }
}

#[test]
fn an_empty_store_joins_no_cluster_while_its_seeds_lead_to_two() {
    let mut bench = Bench::without_seeds();
    bench.start(9, "new:1", &["new:1"]);
    let new = bench.found(9).unwrap().cluster;
    let both = bench.start(5, "new:5", &["new:1", "old:4"]);
    for found in [CLUSTER, new] {
        assert!(matches!(bench.finish(both.check_cluster(found)), Err(HostedError::TwoClusters { .. })));
    }
    // Empty and silent seeds name no cluster.
    let one = bench.start(6, "new:6", &["new:5", "new:7", "old:4"]);
    assert_eq!(bench.finish(one.check_cluster(CLUSTER)), Ok(()));

    // Another cluster may have the address of the leader that a member has named.
    let met = bench.start(7, "old:3", &OLD_SEEDS);
    bench.within(3, |_| met.membership_list());
    assert!(matches!(bench.finish(met.check_cluster(new)), Err(HostedError::TwoClusters { other: CLUSTER, .. })));
}

#[test]
fn a_copy_does_not_start_while_the_store_runs_at_its_former_address() {
    let mut bench = Bench::new(1).cluster();
    // Its answers outlive its disk, which then stands for the copy.
    let original = bench.hosted(4).clone();
    bench.kill(4);
    bench.world.listeners.lock().unwrap().insert("old:4".to_owned(), Some(original));
    let copy = bench.start(4, "copy:4", &OLD_SEEDS);
    let refusal = HostedError::Copy { store: StoreId(4), address: "old:4".to_owned() };
    assert_eq!(bench.finish(copy.check_original()), Err(refusal));
    bench.pass(3);
    assert_eq!(bench.hosted(1).address_of(StoreId(4)).as_deref(), Some("old:4"));
}

#[test]
fn a_store_that_reaches_itself_or_another_store_at_its_former_address_is_no_copy() {
    for heir in [4, 3] {
        let mut bench = Bench::new(1).cluster();
        bench.kill(4);
        let moved = bench.start(4, "new:4", &OLD_SEEDS);
        bench.world.listeners.lock().unwrap().insert("old:4".to_owned(), Some(bench.hosted(heir).clone()));
        assert_eq!(bench.finish(moved.check_original()), Ok(()));
    }
}

#[test]
fn of_two_copies_that_meet_in_the_membership_list_the_later_one_ends() {
    let mut bench = Bench::new(1).cluster();
    let ident = StoreIdent { cluster: CLUSTER, store: StoreId(4), instance: 4.into(), kind: ClusterKind::Raw };
    bench.start(5, "", &[]);
    store::bootstrap(&bench.processes[&5].engines, ident, &[]).unwrap();
    bench.kill(5);
    let copy = bench.start(5, "copy:4", &OLD_SEEDS);
    copy.search();
    assert!(matches!(bench.finish(copy.next_copy()), HostedError::Copy { address, .. } if address == "old:4"));
    bench.pass(12);
    assert_eq!(bench.hosted(4).next_copy().now_or_never(), None);
    bench.kill(5);
    bench.within(12, |bench| bench.hosted(1).address_of(StoreId(4)).filter(|address| address == "old:4"));
}
