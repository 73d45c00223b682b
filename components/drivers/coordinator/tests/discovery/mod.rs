//! Stores found a cluster, find each other and their leader, and agree on a clock.

mod bench;
mod identity;

use coordinator::discovery::{Decision, Founding, HostedError, Leader};
use engine::StoreIdent;
use futures::FutureExt;
use futures::channel::oneshot;
use layer::BoxFuture;
use metadata::records::first_records::for_members;
use metadata::{Change, CoordinatorConfig, Member, Reply, Request, StoreDescription};
use proto::cluster::refusal::Code;
use proto::cluster::{Answer, Question, answer, question};
use types::{ClusterId, ClusterKind, InstanceId, MemberChange, PeerId, Responder, StoreId};

use self::bench::{BEGIN_MS, Bench};
use crate::common::description;

const CLUSTER: ClusterId = ClusterId(7);
const SEEDS: [&str; 3] = ["a:1", "b:1", "c:1"];
const YEAR_MS: u64 = 365 * 86_400_000;

impl Bench {
    fn with_seeds(seed: u64) -> Self {
        let mut bench = Self::new(seed);
        bench.start_seeds(1, &SEEDS);
        bench
    }

    /// Starts a server at each seed, on the disks from `first` on.
    fn start_seeds(&mut self, first: u64, seeds: &[&str]) {
        for (disk, address) in (first..).zip(seeds) {
            self.start(disk, address, seeds);
        }
    }

    #[track_caller]
    fn assert_empty(&self) {
        for process in self.processes.values() {
            assert_eq!(
                (store::bootstrapped(&process.engines).unwrap(), process.hosted.membership_list()),
                (None, None)
            );
        }
    }

    fn init(&self, disk: u64) -> BoxFuture<'static, Result<StoreIdent, HostedError>> {
        let process = &self.processes[&disk];
        process.hosted.found(Founding {
            engines: process.engines.clone(),
            instance: InstanceId(disk),
            store: StoreDescription { address: process.address.clone(), ..description(0) },
            replicas: 3,
            kind: self.kind(disk),
            asks_seeds: true,
        })
    }

    fn found(&mut self, disk: u64) -> Result<StoreIdent, HostedError> {
        self.finish(self.init(disk))
    }

    /// Four running stores at `old:1` to `old:4`, without membership lists. The decision has voters on the first three.
    fn before_decision(&mut self) -> Decision {
        for disk in 1..=4 {
            let ident =
                StoreIdent { cluster: CLUSTER, store: disk.into(), instance: disk.into(), kind: ClusterKind::Raw };
            self.start(disk, "", &[]);
            store::bootstrap(&self.processes[&disk].engines, ident, &[]).unwrap();
            self.kill(disk);
            self.start(disk, &format!("old:{disk}"), &[]);
            self.open(disk);
        }
        let member = |disk: u64| Member { store: disk.into(), instance: Some(disk.into()), is_removed: false };
        for_members(&CoordinatorConfig::new(CLUSTER), &[1, 2, 3, 4].map(member), 100, BEGIN_MS).unwrap().into()
    }

    fn cluster(mut self) -> Self {
        let decision = self.before_decision();
        self.finish(self.hosted(1).adopt(decision));
        self.leader(5);
        self.pass(3);
        self
    }

    /// Waits until all processes name one leader that runs.
    #[track_caller]
    fn leader(&mut self, seconds: u64) -> Leader {
        self.within(seconds, |bench| {
            let mut named = bench.processes.values().map(|process| process.hosted.leader());
            let leader = named.next()?.filter(|leader| bench.processes.contains_key(&leader.store.0))?;
            named.all(|other| other.as_ref() == Some(&leader)).then_some(leader)
        })
    }

    /// The physical part of a timestamp of the leader.
    fn timestamp_ms(&mut self) -> u64 {
        for _ in 0..50 {
            let (leader, (done, answer)) = (self.leader(5), oneshot::channel());
            let reply = Reply::new(move |result| drop(done.send(result)));
            self.hosted(leader.store.0).coordinator().unwrap().request(Request::Timestamps { count: 1, reply });
            match self.finish(answer.boxed()).unwrap() {
                Ok(timestamp) => return timestamp.physical_ms(),
                Err(_) => self.step(),
            }
        }
        panic!("no coordinator serves");
    }
}

#[test]
fn of_founders_at_the_same_time_at_most_one_succeeds() {
    let mut founded = 0;
    for seed in 0..24 {
        let mut bench = Bench::with_seeds(seed);
        let first = bench.init(1);
        (0..seed % 6).for_each(|_| bench.step());
        let results = [first, bench.init(2)].map(|init| bench.finish(init));
        match results.iter().flatten().count() {
            0 => assert!(bench.found(3).is_ok(), "seed {seed}: both have given up, and no mark may stay"),
            1 => founded += 1,
            _ => panic!("seed {seed}: two clusters"),
        }
    }
    assert!((1..24).contains(&founded), "both ends must occur");
}

#[test]
fn a_founder_needs_all_its_seeds_empty_and_with_its_list() {
    let mut bench = Bench::with_seeds(1);
    bench.start(4, "d:1", &SEEDS);
    assert!(matches!(bench.found(4), Err(HostedError::NoSeed { .. })));
    bench.kill(3);
    assert!(matches!(bench.found(1), Err(HostedError::SeedSilent { address, .. }) if address == "c:1"));
    bench.start(3, "c:1", &SEEDS[1..]);
    assert!(matches!(bench.found(1), Err(HostedError::OtherSeeds { address, .. }) if address == "c:1"));
    bench.kill(3);
    assert!(bench.start(3, "c:1", &SEEDS).join(CLUSTER));
    assert!(matches!(bench.found(1), Err(HostedError::InCluster { cluster: CLUSTER, .. })));
    assert!(matches!(bench.found(3), Err(HostedError::InCluster { cluster: CLUSTER, .. })));
}

#[test]
fn seeds_that_ask_for_different_kinds_found_nothing() {
    const TXN: ClusterKind = ClusterKind::TXN;
    use ClusterKind::{Open, Raw};
    for (kinds, agree) in [([Raw, TXN, TXN], false), ([Open, Raw, TXN], false), ([Open, TXN, Open], true)] {
        let mut bench = Bench::new(1);
        bench.kinds.extend((1..).zip(kinds));
        bench.start_seeds(1, &SEEDS);
        match bench.found(1) {
            Ok(_) => assert!(agree, "{kinds:?}"),
            Err(HostedError::OtherKinds { kind: Raw, other: TXN, .. }) if !agree => bench.assert_empty(),
            Err(error) => panic!("{kinds:?}: {error}"),
        }
    }
}

#[test]
fn seeds_whose_clocks_differ_found_nothing() {
    for (wrong, ahead_ms, words) in [(1, YEAR_MS, Some("behind")), (2, 6000, Some("ahead of")), (2, 5000, None)] {
        let mut bench = Bench::new(1);
        bench.ahead_ms.insert(wrong, ahead_ms);
        bench.start_seeds(1, &SEEDS);
        match (bench.found(1), words) {
            (Ok(_), None) => {}
            (Err(error @ HostedError::OtherClock { .. }), Some(words)) => {
                assert!(error.to_string().contains(words) && !error.is_retryable(), "{error}");
                bench.assert_empty();
            }
            (outcome, _) => panic!("clock {wrong} is {ahead_ms} ms ahead: {outcome:?}"),
        }
    }
}

#[test]
fn a_voter_passes_its_decision_on_after_a_restart() {
    let mut bench = Bench::new(1);
    let decision = Some(question::Kind::Decision(bench.before_decision().to_message()));
    bench.finish(bench.hosted(3).answer(Question { cluster_id: CLUSTER.0, kind: decision })).unwrap();
    let seeds = ["old:2", "old:3", "new:3"];
    // The second voter takes the address of the first one, and a store without a voter takes that of the second one.
    let addresses = ["old:3", "old:1", "new:3", "old:2"];
    (1..=4).for_each(|disk| drop(bench.kill(disk)));
    for (disk, address) in (1..).zip(addresses) {
        bench.start(disk, address, &seeds);
        bench.open(disk);
    }
    bench.leader(10);
    assert!(bench.timestamp_ms() >= BEGIN_MS);
}

#[test]
fn a_founder_finds_itself_under_another_name_and_stays_a_member() {
    let mut bench = Bench::new(1);
    let hosted = bench.start(1, "own:1", &["alias:1"]);
    bench.world.listeners.lock().unwrap().insert("alias:1".to_owned(), Some(hosted.clone()));
    let ident = bench.found(1).unwrap();
    assert_eq!(bench.finish(hosted.founded()), ident);
    assert!(!hosted.join(CLUSTER));
    bench.kill(1);

    let hosted = bench.start(1, "new:1", &[]);
    assert_eq!((hosted.check_single(), hosted.address_of(ident.store)), (Ok(()), Some("new:1".to_owned())));
    bench.open(1);
    assert!(bench.timestamp_ms() >= BEGIN_MS);
}

#[test]
fn seeds_that_lose_their_disks_found_no_second_cluster() {
    let mut bench = Bench::new(1).cluster();
    for disk in 1..=4 {
        bench.kill(disk);
    }
    bench.start_seeds(5, &SEEDS);
    assert!(matches!(bench.start(4, "old:4", &SEEDS).check_single(), Err(HostedError::NotAlone { .. })));
    bench.pass(2);
    assert!(matches!(bench.found(5), Err(HostedError::InCluster { cluster: CLUSTER, .. })));
}

#[test]
fn stores_without_a_membership_list_are_silent_and_write_nothing() {
    let mut bench = Bench::new(1);
    bench.before_decision();
    bench.start(5, "e:1", &["old:1"]);
    bench.pass(11);
    assert_eq!(*bench.world.questions.lock().unwrap(), 0);
    assert!(bench.processes.values().all(|process| store::stored_membership_list(&process.engines).unwrap().is_none()));
}

#[test]
fn a_decision_is_refused_by_another_cluster_and_when_it_is_damaged() {
    let mut bench = Bench::new(1);
    let decision = bench.before_decision().to_message();
    let mut damaged = decision.clone();
    damaged.records.clear();
    for (cluster_id, decision, code) in [(8, decision, Code::OtherCluster), (7, damaged, Code::Invalid)] {
        let answer = bench.hosted(1).answer(Question { cluster_id, kind: Some(question::Kind::Decision(decision)) });
        let Ok(Answer { kind: Some(answer::Kind::Refusal(refusal)) }) = bench.finish(answer) else { panic!("taken") };
        assert_eq!((refusal.code(), bench.hosted(1).membership_list()), (code, None));
    }
}

#[test]
fn all_stores_find_each_other_at_new_addresses_beside_another_cluster() {
    let mut bench = Bench::new(1).cluster();
    for disk in 1..=4 {
        let store = bench.processes[&disk].stepper.as_ref().unwrap().handle();
        assert_eq!(store.instance_of(StoreId(disk % 4 + 1)), Some(InstanceId(disk % 4 + 1)));
        drop(store);
        bench.kill(disk);
    }
    bench.start(9, "old:1", &["old:1"]);
    let other = bench.found(9).unwrap().cluster;

    // No store is open, so there is no leader.
    for disk in 1..=4 {
        bench.start(disk, &format!("new:{disk}"), &["old:1", "new:4"]);
    }
    let knows =
        |bench: &Bench, (at, of): (u64, u64)| bench.hosted(at).address_of(of.into()) == Some(format!("new:{of}"));
    bench.within(8, |bench| (0..16).all(|pair| knows(bench, (pair / 4 + 1, pair % 4 + 1))).then_some(()));
    assert_eq!(
        bench.hosted(9).membership_list().map(|membership| (membership.cluster, membership.stores.len())),
        Some((other, 1))
    );
}

#[test]
fn a_successor_tells_the_stores_that_wait_for_a_vanished_leader() {
    let mut bench = Bench::new(1).cluster();
    let old = bench.leader(0);
    let address = bench.kill(old.store.0);
    bench.world.listeners.lock().unwrap().insert(address, None);
    let question = bench.hosted(4).ask_leader(Question::default());
    assert!(matches!(bench.finish(question), Err(types::RequestError::Undetermined { .. })));
    assert!(bench.hosted(4).leader().is_some_and(|leader| leader.term > old.term), "the wait ends before its timeout");
    assert_eq!(bench.hosted(4).former_leader(), Some(old.store));
}

/// A coordinator serves only after it has gossiped with its voters, so their addresses must not need a coordinator.
#[test]
fn a_new_member_of_the_system_region_enters_the_membership_list_without_a_coordinator() {
    let mut bench = Bench::new(1).cluster();
    let (leader, (done, registered)) = (bench.leader(0).store.0, oneshot::channel());
    let store = Box::new(StoreDescription { instance: Some(InstanceId(5)), ..description(5) });
    let reply = Reply::new(move |result| drop(done.send(result)));
    bench.hosted(leader).coordinator().unwrap().request(Change::PutStore { store, kind: ClusterKind::Raw, reply });
    bench.finish(registered.boxed()).unwrap().unwrap();
    let store = bench.processes[&leader].stepper.as_ref().unwrap().handle();
    let (system, learner) = (store.system_region().unwrap().descriptor, MemberChange::learn(PeerId(9999), StoreId(5)));
    store.change_members(system.id, system.epoch, vec![learner], Responder::new(drop));
    drop(store);

    let follower = leader % 3 + 1;
    bench.within(1, |bench| bench.hosted(follower).membership_list().unwrap().system.peer_on(StoreId(5)).map(drop));
    (1..=3).filter(|disk| *disk != follower).for_each(|disk| drop(bench.kill(disk)));
    assert_eq!(bench.within(2, |bench| bench.hosted(follower).address_of(StoreId(5))), description(5).address);
}

#[test]
fn a_question_without_a_leader_waits_and_has_no_effect() {
    let mut bench = Bench::new(1).cluster();
    for disk in 1..=3 {
        bench.kill(disk);
    }
    let question = bench.hosted(4).ask_leader(Question::default());
    assert!(matches!(bench.finish(question), Err(types::RequestError::ServerIsBusy { .. })));
    assert_eq!(bench.hosted(4).leader(), None);
}

#[test]
fn a_leader_whose_clock_is_a_year_ahead_gives_true_timestamps_and_says_so() {
    let mut has_led = false;
    for ahead in 1..=3 {
        let mut bench = Bench::new(1);
        bench.ahead_ms.insert(ahead, YEAR_MS);
        let mut bench = bench.cluster();
        for _ in 0..2 {
            let leader = bench.leader(2).store;
            has_led |= leader.0 == ahead;
            assert!((BEGIN_MS..BEGIN_MS + 60_000).contains(&bench.timestamp_ms()));
            bench.pass(1);
            let off = bench.hosted(leader.0).status().clocks_off_ms;
            assert!(off.len() == 1 && off[&StoreId(ahead)].abs_diff(YEAR_MS as i64) < 1000, "{off:?}");
            bench.finish(bench.hosted(leader.0).hand_over());
            bench.pass(1);
            assert_ne!(bench.leader(2).store, leader);
        }
    }
    assert!(has_led);
}
