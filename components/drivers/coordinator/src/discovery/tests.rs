//! The pure parts: membership lists, what a store makes of gossip, and the cluster's clock.

#![allow(clippy::unwrap_used)]

use std::sync::Arc;
use std::time::Duration;

use engine::StoreIdent;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use proto::cluster::{self, Gossip};
use runtime::clock::{Clock, ManualClock, ManualWallClock, WallClock};
use types::{ClusterId, ClusterKind, KeyRange, Peer, PeerRole, RegionDescriptor, RegionEpoch, StoreId, Term};

use super::clock::{Clocks, ClusterClock, differing, median};
use super::gossip::in_turn;
use super::local_view::{JoinState, LocalView};
use super::membership::{Entry, MembershipList};

const CLUSTER: ClusterId = ClusterId(7);

fn system(voters: u64, epoch: RegionEpoch) -> RegionDescriptor {
    let peers = (1..=voters).map(|store| Peer::voter((10 + store).into(), store.into())).collect();
    RegionDescriptor { id: 10.into(), range: KeyRange::system(), epoch, peers }
}

fn entry(instance: u64, start: u64, address: &str) -> Entry {
    Entry { instance: instance.into(), start, address: address.to_owned(), ..Entry::default() }
}

fn membership_list(stores: impl IntoIterator<Item = (u64, Entry)>) -> MembershipList {
    let stores = stores.into_iter().map(|(store, entry)| (StoreId(store), entry)).collect();
    MembershipList { cluster: CLUSTER, system: system(3, RegionEpoch::INITIAL), stores }
}

/// As in a cluster, one epoch has one descriptor.
fn membership_lists() -> impl Strategy<Value = MembershipList> {
    let live =
        (0..2_u64, 0..3_u64, 0..3_usize).prop_map(|(disk, start, at)| entry(disk, start, ["", "a:1", "b:1"][at]));
    let entries = prop_oneof![4 => live, 1 => Just(Entry { is_removed: true, ..Entry::default() })];
    (1..4_u64, 1..3_u64, prop::collection::btree_map(1..6_u64, entries, 0..5)).prop_map(
        |(conf_ver, version, stores)| MembershipList {
            system: system(conf_ver, RegionEpoch { conf_ver, version }),
            ..membership_list(stores)
        },
    )
}

fn merged(left: &MembershipList, right: &MembershipList) -> MembershipList {
    let mut merged = left.clone();
    merged.merge(right);
    merged
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Default::default() })]

    #[test]
    fn the_order_of_merges_does_not_matter(a in membership_lists(), b in membership_lists(), c in membership_lists()) {
        let both = merged(&a, &b);
        prop_assert_eq!(&both, &merged(&b, &a));
        prop_assert_eq!(&both, &merged(&both, &a));
        prop_assert_eq!(merged(&both, &c), merged(&a, &merged(&b, &c)));
        prop_assert_eq!(a == b, a.digest() == b.digest());
    }

    #[test]
    fn a_merge_keeps_removals_and_the_higher_start_and_version(a in membership_lists(), b in membership_lists()) {
        let both = merged(&a, &b);
        prop_assert!(both.system.epoch.version >= a.system.epoch.version);
        for (store, before) in a.stores.iter().filter(|_| a.version() >= b.version()) {
            let after = &both.stores[store];
            prop_assert!(after.is_removed || !before.is_removed);
            prop_assert!(after.is_removed || after.instance > before.instance || after.start >= before.start);
        }
    }

    #[test]
    fn damaged_bytes_give_an_error_or_a_sound_membership_list(membership in membership_lists(), at: usize, byte: u8, cut: usize) {
        let mut bytes = membership.encode().to_vec();
        prop_assert_eq!(MembershipList::decode(&bytes), Ok(membership));
        let length = bytes.len();
        bytes[at % length] = byte;
        for damaged in [&bytes[..], &bytes[..cut % length]] {
            if let Ok(found) = MembershipList::decode(damaged) {
                prop_assert!(found.system.is_system() && found.voters().next().is_some());
                prop_assert_eq!(MembershipList::decode(&found.encode()), Ok(found));
            }
        }
    }

    #[test]
    fn no_minority_takes_the_median_into_the_future(
        voters in 1..8_u64,
        clocks in prop::collection::btree_map(1..10_u64, 0..20_u64, 0..9),
    ) {
        let clocks: Clocks = clocks.into_iter().map(|(store, clock)| (StoreId(store), clock)).collect();
        let mut told: Vec<u64> = clocks.range(..=StoreId(voters)).map(|(_, clock)| *clock).collect();
        told.sort_by(|left, right| right.cmp(left));
        let expected = told.get(voters as usize / 2).copied();
        prop_assert_eq!(median(&system(voters, RegionEpoch::INITIAL), &clocks), expected);
    }
}

#[test]
fn the_bytes_of_a_membership_list_never_change() {
    let mut membership =
        membership_list([(1, entry(5, 2, "a:1")), (2, Entry { is_removed: true, ..Entry::default() })]);
    membership.system = system(1, RegionEpoch::INITIAL);
    let bytes = b"\x08\x07\x12\x14\x08\x0a\x12\x01\x01\x1a\x01\x01\x22\x04\x08\x01\x10\x01\x2a\x04\x08\x0b\x10\x01\
                  \x1a\x0b\x08\x01\x10\x05\x1a\x03a:1\x28\x02\x1a\x04\x08\x02\x30\x01";
    assert_eq!(membership.encode()[..], bytes[..]);
}

#[test]
fn impossible_membership_lists_are_refused() {
    let changes: [fn(&mut cluster::MembershipList); 6] = [
        |message| message.cluster_id = 0,
        |message| message.system = None,
        |message| message.system.as_mut().unwrap().end_key.clear(),
        |message| message.stores[0].store_id = 0,
        |message| message.stores[0].store_id = 2,
        |message| message.stores[0].address = "a".repeat(1 << 20),
    ];
    for (number, change) in changes.into_iter().enumerate() {
        let mut message = membership_list([(1, entry(1, 0, "a:1")), (2, entry(2, 0, "b:1"))]).to_message();
        change(&mut message);
        assert!(MembershipList::from_message(message).is_err(), "change {number}");
    }
}

/// Store 1 with instance 5, at `new:1`.
fn member() -> LocalView {
    let ident = StoreIdent { cluster: CLUSTER, store: StoreId(1), instance: 5.into(), kind: ClusterKind::Raw };
    LocalView::new(JoinState::Member(ident), "new:1".to_owned(), String::new())
}

fn from(store_id: u64) -> Gossip {
    Gossip { cluster_id: CLUSTER.0, store_id, ..Gossip::default() }
}

#[test]
fn a_store_raises_its_start_number_only_above_entries_that_it_has_not_written() {
    let mut known = member();
    for (heard, start) in [(entry(5, 3, "old:1"), 4), (entry(5, 4, "new:1"), 4), (entry(5, 4, "zone:1"), 5)] {
        known.hear(&from(2), Some(&membership_list([(1, heard)])));
        assert_eq!(known.membership_list().unwrap().stores[&StoreId(1)], entry(5, start, "new:1"));
    }
    known.hear(&from(2), Some(&membership_list([(1, Entry { is_removed: true, ..Entry::default() })])));
    assert_eq!(known.membership_list().unwrap().live().count(), 0);
}

#[test]
fn a_store_does_not_enter_a_membership_list_by_itself() {
    for stores in [vec![], vec![(1, entry(6, 1, "old:1"))]] {
        let mut known = member();
        let membership = membership_list(stores);
        known.hear(&from(2), Some(&membership));
        assert_eq!(known.membership_list(), None);
        known.searches = true;
        known.hear(&from(2), Some(&membership));
        assert_eq!(**known.membership_list().unwrap(), membership);
    }
}

#[test]
fn an_empty_store_takes_a_membership_list_only_as_the_seed_of_a_member() {
    for (store, is_for_seed, takes) in [(2, false, false), (0, true, false), (2, true, true)] {
        let mut known = LocalView::new(JoinState::Empty, String::new(), String::new());
        known.hear(&Gossip { is_for_seed, ..from(store) }, Some(&membership_list([])));
        assert_eq!(known.cluster().is_some(), takes);
        known.enter(JoinState::Joining(ClusterId(8)));
        assert_eq!(known.membership_list(), None);
    }
}

#[test]
fn a_cluster_with_the_same_id_and_other_disks_gives_neither_stores_nor_a_leader() {
    let mut known = member();
    known.merge(&membership_list([(1, entry(5, 0, "new:1"))]));
    let before = known.digest();
    let other = membership_list([(1, entry(6, 9, "a:1")), (2, entry(7, 9, "b:1"))]);
    let leader = Some(cluster::Leader { store_id: 2, term: 99, is_doubted: false });
    for sent in [None, Some(&other)] {
        assert!(!known.hear(&Gossip { leader, digest: Some(other.digest()), ..from(2) }, sent));
        assert_eq!((known.digest(), known.leader()), (before, None));
    }
}

#[test]
fn only_the_leader_or_a_successor_ends_a_doubt() {
    let mut known = member();
    known.merge(&membership_list([(1, entry(5, 0, "new:1"))]));
    let hear = |known: &mut LocalView, teller, store_id, term| {
        let leader = Some(cluster::Leader { store_id, term, is_doubted: false });
        known.hear(&Gossip { leader, digest: known.digest(), ..from(teller) }, None);
        known.leader().map(|leader| leader.store.0)
    };
    assert_eq!(hear(&mut known, 3, 2, 6), Some(2));
    assert_eq!(hear(&mut known, 3, 3, 5), Some(2));
    known.doubt(Term(6));
    assert_eq!(hear(&mut known, 3, 2, 6), None);
    assert_eq!(hear(&mut known, 2, 2, 6), Some(2));
    assert_eq!(hear(&mut known, 2, 3, 7), Some(3));
    known.doubt(Term(6));
    assert!(known.leader().is_some());
    assert_eq!(hear(&mut known, 2, 1, 8), None, "the store led before its restart");
}

#[test]
fn a_joint_configuration_needs_no_more_clocks_than_votes() {
    let mut system = system(4, RegionEpoch::INITIAL);
    (system.peers[2].role, system.peers[3].role) = (PeerRole::DemotingVoter, PeerRole::IncomingVoter);
    let clocks = Clocks::from([(StoreId(1), 20_000), (StoreId(2), 10_000)]);
    assert_eq!(median(&system, &clocks), Some(10_000));
    assert_eq!(differing(&clocks, 10_000), [(StoreId(1), 10_000)].into());
}

#[test]
fn a_jump_of_the_own_clock_between_two_readings_is_not_believed() {
    let monotonic = ManualClock::new();
    let own = ManualWallClock::new(104_000);
    let clock = ClusterClock::new(Arc::new(monotonic.clone()), Arc::new(own.clone()));
    clock.set(100_000, monotonic.now());
    assert_eq!(clock.unix_ms(), 104_000);
    monotonic.advance(Duration::from_secs(2));
    for jumped in [107_001, 96_999] {
        own.set(jumped);
        assert_eq!(clock.unix_ms(), 102_000);
    }
}

#[test]
fn each_store_gets_its_turn() {
    let mut cursor = StoreId(0);
    let mut next = || in_turn([2, 5, 9].map(StoreId).into(), &mut cursor, 2);
    assert_eq!([next(), next(), next()].concat(), [2, 5, 9, 2, 5, 9].map(StoreId));
}
