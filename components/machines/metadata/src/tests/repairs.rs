//! Tests how the coordinator replaces a damaged store (H5). Store 3 is the damaged one, and store 1 leads the only
//! region. To *rebuild*, a server sets its data aside and joins as a new store. That needs the cluster's only *permit*.

use std::time::Duration;

use placement::RegionReport;
use proto::coordinator::suspicion::Left;
use proto::coordinator::{Damage, Proof, Quorum, Repair, Server, Soundness, Suspicion};
use proto::pdpb::StoreStats;
use types::{KeyRange, Peer, PeerRole, RegionDescriptor, RegionEpoch, StoreId, StoreState, Term, level};

use super::bench::{Bench, config, description};
use crate::{Change, CoordinatorConfig, CoordinatorError, Request, StoreDescription, StoreHealth};

const GIB: u64 = 1 << 30;
const SECOND: Duration = Duration::from_secs(1);

struct Cluster {
    bench: Bench,
    region: RegionDescriptor,
    /// The undamaged stores that send heartbeats.
    sound: Vec<u64>,
    /// The stores whose members are up to date, according to the region's leader.
    keeps_up: Vec<u64>,
    scrubbed_ago_ms: Option<u64>,
    damaged: StoreStats,
    /// The other damaged stores. They report before store 3.
    also_damaged: Vec<u64>,
}

fn stats(store_id: u64, address: u64, damage: Option<Damage>, set_aside: &[u64]) -> StoreStats {
    let server = Server { address: description(address).address, set_aside: set_aside.to_vec(), ..Server::default() };
    let soundness = Some(Soundness { damage, server: Some(server), ..Soundness::default() });
    let (capacity, available, used_size) = (10 * GIB, 8 * GIB, 2 * GIB);
    StoreStats { store_id, capacity, available, used_size, region_count: 1, soundness, ..StoreStats::default() }
}

fn damage() -> Option<Damage> {
    Some(Damage { kind: "unreadable".to_owned(), cause: "12.sst".to_owned() })
}

impl Cluster {
    fn at_level(level: u32) -> Self {
        let mut bench = Bench::fresh(CoordinatorConfig { level, split_keys: Vec::new(), ..config() });
        bench.restart();
        bench.ask(|reply| Change::AllocateIds { count: 5, reply }).unwrap();
        let region = RegionDescriptor::default();
        let damaged = stats(3, 3, damage(), &[]);
        let mut cluster = Self {
            bench,
            region,
            sound: vec![1, 2],
            keeps_up: vec![1, 2, 3],
            scrubbed_ago_ms: Some(0),
            damaged,
            also_damaged: Vec::new(),
        };
        for store in 1..=3 {
            cluster.register(store, store).unwrap();
            cluster.bench.get_layout(store, store).unwrap();
        }
        let id = cluster.bench.view().regions().next().unwrap().descriptor().id;
        cluster.region =
            RegionDescriptor { id, range: KeyRange::all(), epoch: RegionEpoch::INITIAL, peers: Vec::new() };
        cluster.set_members(&[1, 2, 3].map(|store| (store, PeerRole::Voter)));
        cluster
    }

    fn new() -> Self {
        Self::at_level(level::REBUILD)
    }

    /// The stores from 1 on stand in these zones.
    fn in_zones(zones: &[&str]) -> Self {
        let mut cluster = Self::new();
        cluster.configure("replication.location-labels", "zone").unwrap();
        (1..).zip(zones).for_each(|(store, zone)| cluster.label(store, "zone", zone));
        cluster.sound.extend(4..=zones.len() as u64);
        cluster
    }

    fn register(&mut self, store: u64, address: u64) -> Result<(), CoordinatorError> {
        self.bench.put_store(StoreDescription { id: store.into(), level: level::NEWEST, ..description(address) })
    }

    /// A store starts at its usual address, with one label.
    fn label(&mut self, store: u64, key: &str, value: &str) {
        let labels = [(key.to_owned(), value.to_owned())].into();
        self.bench.put_store(StoreDescription { labels, level: level::NEWEST, ..description(store) }).unwrap();
    }

    fn set_members(&mut self, members: &[(u64, PeerRole)]) {
        let peer =
            |(store, role): &(u64, PeerRole)| Peer { id: (store + 900).into(), store_id: (*store).into(), role: *role };
        self.region.peers = members.iter().map(peer).collect();
        self.region.epoch.conf_ver += 1;
        self.report_region();
    }

    fn report_region(&mut self) {
        let (descriptor, leader) = (self.region.clone().into(), self.region.peers[0]);
        let report = Box::new(RegionReport { descriptor, leader, term: Term(9), ..RegionReport::default() });
        self.bench.ask(|reply| Request::RegionHeartbeat { report, reply }).unwrap();
    }

    fn report(&mut self, stats: StoreStats) -> Repair {
        self.bench.ask(|reply| Request::StoreHeartbeat { stats: Box::new(stats), reply }).unwrap().repair
    }

    /// Lets all stores report for some seconds. Returns whether the damaged store may rebuild in the end.
    fn run(&mut self, seconds: u32) -> bool {
        (0..seconds).fold(false, |_, _| {
            self.bench.pass(SECOND);
            for store in self.sound.clone() {
                let mut stats = stats(store, store, None, &[]);
                let Some(inquiry) = self.report(stats.clone()).inquiry else { continue };
                let (region_id, conf_ver) = (self.region.id.0, self.region.epoch.conf_ver);
                let quorums = vec![Quorum { region_id, conf_ver, stores: self.keeps_up.clone() }];
                let proof = Proof {
                    inquiry: Some(inquiry),
                    scrubbed_ago_ms: self.scrubbed_ago_ms,
                    quorums,
                    ..Proof::default()
                };
                stats.soundness.as_mut().unwrap().proof = Some(proof);
                self.report(stats);
            }
            for store in self.also_damaged.clone() {
                self.report(stats(store, store, damage(), &[]));
            }
            self.report(self.damaged.clone()).may_rebuild
        })
    }

    fn spoil(&mut self, store: u64) {
        self.sound.retain(|sound| *sound != store);
        self.also_damaged.push(store);
    }

    fn add_server(&mut self, store: u64) {
        self.register(store, store).unwrap();
        self.sound.push(store);
    }

    fn server(&mut self) -> &mut Server {
        self.damaged.soundness.as_mut().unwrap().server.as_mut().unwrap()
    }

    fn order(&mut self, store: u64) -> Result<(), String> {
        self.bench.ask(|reply| Change::RebuildStore { store: store.into(), reply }).map_err(|error| error.to_string())
    }

    fn configure(&mut self, name: &str, value: &str) -> Result<(), CoordinatorError> {
        let settings = vec![(name.to_owned(), value.to_owned())];
        self.bench.ask(|reply| Change::Configure { settings, reply })
    }

    fn state(&self, store: u64) -> StoreState {
        self.bench.view().store(store.into()).unwrap().record.state
    }

    #[track_caller]
    fn shows(&self, store: u64, state: &str, words: &str) {
        let status = self.bench.view().repair(store.into()).unwrap();
        assert!(status.state == state && status.detail.contains(words), "{status:?}");
    }

    /// Store 3 gets the permit, and its server joins as store 4.
    fn succeed(&mut self) {
        assert!(self.register(4, 3).is_err(), "the address is taken");
        assert!(self.run(3));
        self.register(4, 3).unwrap();
        assert_eq!(self.state(3), StoreState::Up, "the cluster may need it until its server has let it go");
        assert!(self.report(stats(4, 3, None, &[3])).replaced.is_empty());
        assert_eq!(self.state(3), StoreState::Offline);
    }
}

#[test]
fn a_suspicion_waits_for_an_order_and_its_end_ends_the_order() {
    let mut cluster = Cluster::new();
    let suspicion = Some(Suspicion { cause: "12.sst".to_owned(), left: Some(Left::Seconds(590)) });
    let suspects = |cluster: &mut Cluster, suspicion| {
        let soundness = cluster.damaged.soundness.as_mut().unwrap();
        (soundness.damage, soundness.suspicion) = (None, suspicion);
    };
    suspects(&mut cluster, suspicion.clone());
    assert!(!cluster.run(5));
    cluster.shows(3, "suspected", "store rebuild 3");
    let remedies = cluster.bench.view().repair(3.into()).unwrap().remedies;
    assert!(matches!(remedies[0], types::Remedy::Wait { left: 590, .. }), "{remedies:?}");
    cluster.order(3).unwrap();
    assert!(cluster.run(5));

    suspects(&mut cluster, None);
    assert!(!cluster.run(2));
    assert!(cluster.bench.view().repair(3.into()).is_none());
    suspects(&mut cluster, suspicion);
    assert!(!cluster.run(5), "the order has ended with the first suspicion");
}

#[test]
fn a_suspicion_names_no_order_that_would_delete_diverged_writes() {
    let mut cluster = Cluster::new();
    let soundness = cluster.damaged.soundness.as_mut().unwrap();
    soundness.damage = None;
    soundness.suspicion = Some(Suspicion { cause: "12.sst".to_owned(), left: Some(Left::Seconds(590)) });
    cluster.server().has_diverged = true;
    assert!(!cluster.run(2));
    let remedies = cluster.bench.view().repair(3.into()).unwrap().remedies;
    assert!(matches!(remedies[..], [types::Remedy::Wait { .. }]), "{remedies:?}");
}

#[test]
fn no_rebuild_rests_on_a_store_whose_disk_may_be_away() {
    let mut cluster = Cluster::new();
    cluster.sound = vec![1];
    let run = |cluster: &mut Cluster, left| {
        (0..5).fold(false, |_, _| {
            let mut stats = stats(2, 2, None, &[]);
            stats.soundness.as_mut().unwrap().suspicion = Some(Suspicion { cause: "7.sst".to_owned(), left });
            let inquiry = cluster.report(stats.clone()).inquiry;
            stats.soundness.as_mut().unwrap().proof = Some(Proof { inquiry, ..Proof::default() });
            cluster.report(stats);
            cluster.run(1)
        })
    };
    assert!(!run(&mut cluster, None));
    cluster.shows(3, "waiting", "that of store 2 has ended. Wait for its disk");
    cluster.order(3).unwrap();
    assert!(!run(&mut cluster, None));
    assert!(run(&mut cluster, Some(Left::Seconds(590))), "a store with one bad file still votes");
}

#[test]
fn a_disk_that_stays_away_is_replaced_if_the_others_have_a_quorum() {
    let last_resort = |cluster: &Cluster| cluster.bench.view().repair(3.into()).unwrap().remedies.pop().unwrap();
    let mut cluster = Cluster::new();
    let soundness = cluster.damaged.soundness.as_mut().unwrap();
    soundness.damage = None;
    soundness.suspicion = Some(Suspicion { cause: "12.sst".to_owned(), left: None });
    cluster.run(2);
    let only_if = Some(types::remedy::Condition::LostForGood);
    assert_eq!(last_resort(&cluster), types::Remedy::ReplaceDisk { store: Some(StoreId(3)), only_if });
    cluster.sound = vec![1];
    cluster.run(25);
    assert!(matches!(last_resort(&cluster), types::Remedy::Inspect { .. }), "store 2 is silent");
    cluster.spoil(2);
    cluster.run(2);
    assert!(matches!(last_resort(&cluster), types::Remedy::Inspect { .. }), "store 2 is damaged");
}

#[test]
fn a_disk_without_room_is_replaced_only_after_the_checks_of_a_rebuild() {
    type Prepare = fn(&mut Cluster);
    let cases: [(&str, Prepare, bool); 9] = [
        ("another disk", |_| {}, true),
        ("store 1 has read all", |cluster| cluster.scrubbed_ago_ms = Some(3_600_000), false),
        ("a quorum of whole replicas", |cluster| cluster.keeps_up = vec![1, 3], false),
        ("a quorum of whole replicas", |cluster| cluster.sound = vec![1], false),
        ("halt", |cluster| cluster.configure("schedule.halt-scheduling", "true").unwrap(), false),
        ("a limit is 0", |cluster| cluster.configure("schedule.replica-schedule-limit", "0").unwrap(), false),
        ("store 2 is damaged too", |cluster| cluster.spoil(2), false),
        ("last copy", |cluster| cluster.server().has_diverged = true, false),
        ("new address", |cluster| cluster.server().has_moved = true, false),
    ];
    for (words, prepare, is_replaced) in cases {
        let mut cluster = Cluster::new();
        (cluster.damaged.available, cluster.damaged.used_size) = (GIB, 9 * GIB);
        cluster.run(3);
        prepare(&mut cluster);
        assert!(!cluster.run(7), "{words}");
        cluster.shows(3, "needs-operator", words);
        let remedies = cluster.bench.view().repair(3.into()).unwrap().remedies;
        assert!(matches!(remedies[..], [types::Remedy::FreeSpace { .. }, _, ..]), "{remedies:?}");
        let replace = types::Remedy::ReplaceDisk { store: Some(StoreId(3)), only_if: None };
        assert_eq!(remedies.contains(&replace), is_replaced, "{words}");
        assert_eq!(remedies[1..] == [replace], is_replaced, "{remedies:?}");
    }
}

#[test]
fn no_repair_waits_for_the_verdict_of_a_dead_store() {
    let mut cluster = Cluster::new();
    cluster.register(4, 4).unwrap();
    let mut suspect = stats(4, 4, None, &[]);
    suspect.soundness.as_mut().unwrap().suspicion = Some(Suspicion { cause: "7.sst".to_owned(), left: None });
    cluster.report(suspect);
    assert!(!cluster.run(5));
    cluster.shows(3, "waiting", "that of store 4 has ended");
    assert!(!cluster.run(20));
    cluster.shows(3, "needs-operator", "store rebuild 3");
    cluster.order(3).unwrap();
    assert!(cluster.run(5));
}

#[test]
fn the_permit_needs_a_fresh_proof_of_a_scrubbed_quorum() {
    let mut cluster = Cluster::new();
    cluster.scrubbed_ago_ms = Some(3_600_000);
    assert!(!cluster.run(3));
    cluster.shows(3, "scrubbing", "store 1");
    (cluster.scrubbed_ago_ms, cluster.keeps_up) = (Some(0), vec![1, 3]);
    assert!(!cluster.run(3));
    cluster.shows(3, "waiting", "a quorum of whole replicas");
    cluster.keeps_up.push(2);
    assert!(cluster.run(2));

    cluster.sound = vec![1];
    assert!(!cluster.run(6), "the permit does not help while store 2 is silent");
    assert!(!cluster.run(20));
    cluster.shows(3, "waiting", "no quorum without it");
    assert!(cluster.order(3).unwrap_err().contains("no quorum without it"));
}

#[test]
fn both_halves_of_a_joint_configuration_need_their_quorum() {
    use PeerRole::{DemotingVoter, IncomingVoter, Voter};
    let mut cluster = Cluster::new();
    cluster.configure("schedule.replica-schedule-limit", "0").unwrap();
    cluster.server().is_shut = true;
    cluster.register(4, 4).unwrap();
    cluster.sound.push(4);
    cluster.run(1);
    cluster.order(3).unwrap();
    cluster.set_members(&[(1, Voter), (2, DemotingVoter), (3, Voter), (4, IncomingVoter)]);
    let region = cluster.region.id;
    for (keeps_up, may_rebuild) in [(vec![1, 2, 3], false), (vec![1, 3, 4], false), (vec![1, 2, 4], true)] {
        cluster.keeps_up = keeps_up;
        let outcomes = (0..3).map(|_| {
            let _it_may_have_no_operator = cluster.bench.ask(|reply| Request::CancelOperator { region, reply });
            cluster.run(1)
        });
        assert_eq!(outcomes.collect::<Vec<_>>()[2], may_rebuild, "{:?}", cluster.keeps_up);
    }
}

#[test]
fn doubtful_cases_wait_for_an_order() {
    type Prepare = fn(&mut Cluster);
    let cases: [(&str, Prepare); 6] = [
        ("last copy", |cluster| cluster.server().has_diverged = true),
        ("enable-rebuild", |cluster| cluster.configure("schedule.enable-rebuild", "false").unwrap()),
        ("new address", |cluster| cluster.server().has_moved = true),
        ("new address", |cluster| cluster.server().address = "elsewhere:1".to_owned()),
        ("no room", |cluster| (cluster.damaged.available, cluster.damaged.used_size) = (5 * GIB, 5 * GIB)),
        ("store 4 is damaged too", |cluster| {
            cluster.register(4, 4).unwrap();
            cluster.report(StoreStats {
                soundness: Some(Soundness { damage: damage(), ..Soundness::default() }),
                ..stats(4, 4, None, &[])
            });
        }),
    ];
    for (words, prepare) in cases {
        let mut cluster = Cluster::new();
        prepare(&mut cluster);
        assert!(!cluster.run(5), "{words}");
        cluster.shows(3, "needs-operator", words);
        assert!(cluster.order(1).unwrap_err().contains("reports no damage"));
        cluster.order(3).unwrap();
        cluster.bench.restart();
        cluster.report_region();
        assert!(cluster.run(3), "the order outlives its coordinator: {words}");
    }
}

#[test]
fn nothing_is_written_before_the_level_or_for_a_store_that_only_reports() {
    let mut cluster = Cluster::at_level(level::REBUILD - 1);
    assert!(!cluster.run(5));
    cluster.shows(3, "needs-operator", "upgrade finish");
    assert!(cluster.order(3).is_err() && cluster.configure("schedule.enable-rebuild", "false").is_err());

    let mut cluster = Cluster::new();
    cluster.register(4, 4).unwrap();
    cluster.sound.push(4);
    cluster.damaged.soundness.as_mut().unwrap().server = None;
    assert!(!cluster.run(5) && cluster.order(3).is_err());
    assert_eq!(cluster.state(3), StoreState::Up);
}

#[test]
fn a_store_that_only_reports_is_told_one_step_that_is_accepted() {
    let remedies = |cluster: &Cluster| cluster.bench.view().repair(StoreId(3)).unwrap().remedies;
    let mut cluster = Cluster::new();
    cluster.damaged.soundness.as_mut().unwrap().server = None;
    cluster.run(2);
    assert!(matches!(remedies(&cluster)[..], [types::Remedy::AddServer { .. }]), "{:?}", remedies(&cluster));
    cluster.register(4, 4).unwrap();
    cluster.sound.push(4);
    cluster.run(2);
    assert_eq!(remedies(&cluster), [types::Remedy::run("store remove 3")]);

    cluster.bench.admission = Some(crate::Admission::Closed);
    cluster.bench.restart();
    cluster.run(2);
    assert_eq!(remedies(&cluster), [types::Remedy::inspect("docs/backup.md#restore-a-backup")]);
}

#[test]
fn a_store_that_only_reports_is_not_removed_before_its_zone_has_another() {
    let remedies = |cluster: &Cluster| cluster.bench.view().repair(StoreId(3)).unwrap().remedies;
    let mut cluster = Cluster::in_zones(&["a", "b", "c", "a"]);
    cluster.damaged.soundness.as_mut().unwrap().server = None;
    cluster.run(2);
    assert_eq!(remedies(&cluster), [types::Remedy::add_server([("zone".into(), "c".into())].into(), "")]);
    cluster.label(5, "zone", "c");
    cluster.sound.push(5);
    cluster.run(2);
    assert_eq!(remedies(&cluster), [types::Remedy::run("store remove 3")]);
}

#[test]
fn a_spare_store_takes_the_replicas_unless_it_is_unfit() {
    let cases = [(10 * GIB, StoreState::Offline, "draining"), (100_000 * GIB, StoreState::Up, "scrubbing")];
    for (capacity, state, repair) in cases {
        let mut cluster = Cluster::new();
        cluster.scrubbed_ago_ms = None;
        cluster.register(4, 4).unwrap();
        cluster.report(StoreStats { capacity, region_count: 0, ..stats(4, 4, None, &[]) });
        assert!(!cluster.run(4));
        assert_eq!(cluster.state(3), state);
        cluster.shows(3, repair, "");
    }
}

#[test]
fn a_drain_whose_spare_store_has_filled_up_becomes_a_rebuild() {
    let mut cluster = Cluster::new();
    cluster.configure("schedule.replica-schedule-limit", "0").unwrap();
    cluster.register(4, 4).unwrap();
    let spare = StoreStats { region_count: 0, ..stats(4, 4, None, &[]) };
    cluster.report(spare.clone());
    cluster.run(2);
    cluster.shows(3, "draining", "");
    cluster.report(StoreStats { capacity: 100_000 * GIB, ..spare });
    cluster.configure("schedule.replica-schedule-limit", "64").unwrap();
    assert!(cluster.run(4));
}

#[test]
fn the_only_store_of_a_zone_is_rebuilt_and_not_drained() {
    for (spare_zone, is_rebuilt) in [("a", true), ("c", false), ("d", false)] {
        let mut cluster = Cluster::in_zones(&["a", "b", "c", spare_zone]);
        assert_eq!(cluster.run(4), is_rebuilt, "{spare_zone}");
        assert_eq!(cluster.state(3), if is_rebuilt { StoreState::Up } else { StoreState::Offline }, "{spare_zone}");
    }
}

#[test]
fn a_zone_is_kept_also_while_its_rebuild_waits_for_an_order() {
    let mut cluster = Cluster::in_zones(&["a", "b", "c", "a"]);
    (cluster.damaged.available, cluster.damaged.used_size) = (5 * GIB, 5 * GIB);
    assert!(!cluster.run(4));
    cluster.shows(3, "needs-operator", "no room");
    cluster.label(5, "zone", "c");
    cluster.sound.push(5);
    cluster.run(2);
    cluster.shows(3, "draining", "");
}

#[test]
fn people_are_told_of_a_drain_for_a_day_also_by_a_new_leader() {
    let mut cluster = Cluster::new();
    cluster.register(4, 4).unwrap();
    cluster.sound.push(4);
    cluster.run(3);
    cluster.shows(3, "draining", "");
    cluster.set_members(&[1, 2, 4].map(|store| (store, PeerRole::Voter)));
    for _ in 0..60 {
        cluster.bench.pass(SECOND);
        cluster.report_region();
        [1, 2, 4].into_iter().for_each(|store| drop(cluster.report(stats(store, store, None, &[]))));
    }
    assert_eq!(cluster.state(3), StoreState::Tombstone);
    cluster.bench.restart();
    cluster.shows(3, "drained", "check its disk before its server joins");
    cluster.bench.pass(25 * 3600 * SECOND);
    assert_eq!(cluster.bench.view().repair(StoreId(3)), None);
}

#[test]
fn a_damaged_store_gets_no_leader_and_no_replica() {
    let mut cluster = Cluster::new();
    cluster.run(1);
    let region = cluster.region.id;
    let refusal = |cluster: &mut Cluster, request| {
        let admin_request = Box::new(request);
        cluster.bench.ask(|reply| Request::Admin { region, admin_request, reply }).unwrap_err().to_string()
    };
    let transfer = placement::AdminRequest::TransferLeader { to: StoreId(3) };
    assert!(refusal(&mut cluster, transfer).contains("it is damaged"));
    cluster.set_members(&[(1, PeerRole::Voter), (2, PeerRole::Voter)]);
    assert!(cluster.bench.view().placement().operator(region).is_none());
    let obstacles = cluster.bench.view().placement().unplaced();
    assert!(obstacles.keys().any(|obstacle| obstacle.why().contains("damaged")), "{obstacles:?}");
}

#[test]
fn a_shut_store_is_not_connected_and_a_copy_does_not_speak_for_the_original() {
    let mut cluster = Cluster::new();
    (cluster.server().is_shut, cluster.server().address) = (true, "elsewhere:1".to_owned());
    cluster.sound.push(3);
    assert!(!cluster.run(25) && cluster.bench.view().repair(3.into()).is_none());
    cluster.sound.pop();
    assert!(!cluster.run(25));
    cluster.shows(3, "needs-operator", "may be a copy");
    assert_eq!(cluster.bench.view().store(3.into()).unwrap().health, StoreHealth::Disconnected);
}

#[test]
fn the_old_data_and_the_permit_go_last_and_a_second_rebuild_waits() {
    let mut cluster = Cluster::new();
    cluster.succeed();
    cluster.shows(3, "rebuilding", "as store 4");
    cluster.bench.pass(30 * SECOND);
    for store in [1, 2] {
        cluster.report(stats(store, store, None, &[]));
    }
    // A person declares the old store lost, while the region still lacks its new replica.
    cluster.bench.ask(|reply| Change::LoseStore { store: 3.into(), reply }).unwrap();
    assert!(cluster.report(stats(4, 3, None, &[3])).replaced.is_empty());
    assert!(cluster.bench.view().repair(4.into()).is_none());

    cluster.set_members(&[1, 2, 4].map(|store| (store, PeerRole::Voter)));
    assert_eq!(cluster.report(stats(4, 3, None, &[3])).replaced, [3]);
    cluster.shows(4, "rebuilt", "store 3");
    cluster.bench.pass(Duration::from_secs(25 * 3600));
    assert!(cluster.bench.view().repair(4.into()).is_none());

    cluster.damaged = stats(4, 3, damage(), &[]);
    assert!(!cluster.run(5));
    cluster.shows(4, "needs-operator", "30 days");
    cluster.bench.pass(Duration::from_secs(30 * 24 * 3600));
    assert!(cluster.run(3));
}

#[test]
fn a_permit_that_cannot_be_used_goes_to_the_ordered_store() {
    let mut cluster = Cluster::new();
    assert!(cluster.run(3));
    cluster.sound = vec![1];
    cluster.report(stats(2, 2, damage(), &[]));
    cluster.order(2).unwrap();
    let waits_for_store_3 = (0..30).map(|_| {
        assert!(!cluster.run(1));
        cluster.report(stats(2, 2, damage(), &[])).detail.contains("that of store 3")
    });
    assert_eq!(waits_for_store_3.filter(|waits| *waits).count(), 20);
}

#[test]
fn the_data_of_a_banned_store_are_kept() {
    let mut cluster = Cluster::new();
    cluster.succeed();
    cluster.bench.ask(|reply| Change::BanStore { store: 3.into(), reply }).unwrap();
    cluster.set_members(&[1, 2, 4].map(|store| (store, PeerRole::Voter)));
    assert!(cluster.report(stats(4, 3, None, &[3])).replaced.is_empty());
    cluster.shows(4, "rebuilt", "store 3");
}

#[test]
fn a_store_that_is_mended_gives_the_permit_back() {
    let mut cluster = Cluster::new();
    assert!(cluster.run(3));
    cluster.report(stats(3, 3, None, &[]));
    assert!(cluster.bench.view().repair(3.into()).is_none() && cluster.register(4, 3).is_err());
}

#[test]
fn a_store_that_votes_is_not_set_aside_while_no_replica_may_be_copied() {
    for (name, off, on) in
        [("schedule.replica-schedule-limit", "0", "64"), ("schedule.halt-scheduling", "true", "false")]
    {
        let mut cluster = Cluster::new();
        cluster.configure(name, off).unwrap();
        assert!(!cluster.run(5), "{name}");
        cluster.shows(3, "waiting", &format!("config set {name} {on}"));
        cluster.configure(name, on).unwrap();
        assert!(cluster.run(3), "{name}");
    }
}

#[test]
fn a_rebuilt_store_inherits_the_labels_unless_its_start_has_some() {
    let zone =
        |cluster: &Cluster| cluster.bench.view().store(4.into()).unwrap().record.description.labels["zone"].clone();
    let mut cluster = Cluster::new();
    cluster.label(3, "zone", "c");
    cluster.succeed();
    assert_eq!(zone(&cluster), "c");
    cluster.label(4, "zone", "d");
    cluster.register(4, 3).unwrap();
    assert_eq!(zone(&cluster), "d");
}

#[test]
fn a_store_that_is_set_aside_cannot_be_kept() {
    let mut cluster = Cluster::new();
    cluster.succeed();
    let refusal = cluster.bench.ask(|reply| Change::RestoreStore { store: 3.into(), reply }).unwrap_err();
    assert!(refusal.to_string().contains("now runs store 4"), "{refusal}");
    assert_eq!(cluster.state(3), StoreState::Offline);
}

#[test]
fn three_damaged_stores_need_a_server_and_then_one_of_them_is_drained() {
    let mut cluster = Cluster::new();
    cluster.spoil(1);
    cluster.spoil(2);
    cluster.run(3);
    for store in 1..=3 {
        cluster.shows(store, "needs-operator", "Add a store");
        assert!(cluster.order(store).unwrap_err().contains("Add a store"));
    }
    cluster.add_server(4);
    cluster.run(3);
    cluster.shows(1, "draining", "");
    for store in [2, 3] {
        cluster.shows(store, "waiting", "that of store 1");
        assert_eq!(cluster.state(store), StoreState::Up);
    }
}

#[test]
fn an_order_that_a_third_damage_has_overtaken_does_not_hold_the_drain() {
    let mut cluster = Cluster::new();
    cluster.scrubbed_ago_ms = None;
    cluster.spoil(2);
    cluster.run(2);
    [2, 3].into_iter().for_each(|store| cluster.order(store).unwrap());
    cluster.spoil(1);
    cluster.run(2);
    cluster.shows(2, "needs-operator", "Add a store");
    cluster.add_server(4);
    cluster.run(2);
    cluster.shows(2, "draining", "");
}

#[test]
fn a_drain_that_needs_a_person_is_named_for_one_store_at_a_time() {
    let mut cluster = Cluster::new();
    cluster.configure("schedule.enable-rebuild", "false").unwrap();
    cluster.spoil(1);
    cluster.spoil(2);
    cluster.run(2);
    cluster.add_server(4);
    cluster.run(3);
    cluster.shows(1, "needs-operator", "store remove 1");
    cluster.shows(2, "waiting", "that of store 1");
    cluster.bench.ask(|reply| Change::RemoveStore { store: 1.into(), reply }).unwrap();
    cluster.run(1);
    cluster.shows(1, "draining", "");
}

#[test]
fn no_order_is_named_that_would_be_refused() {
    // Of two replicas, none can be missed.
    let mut cluster = Cluster::in_zones(&["a", "a", "c"]);
    cluster.configure("replication.max-replicas", "2").unwrap();
    cluster.set_members(&[1, 3].map(|store| (store, PeerRole::Voter)));
    cluster.server().has_diverged = true;
    cluster.run(2);
    cluster.shows(3, "needs-operator", "Add a store with `--labels zone=c`");

    // Store 3 does not vote, so store 2 must stay until store 3 is rebuilt.
    let mut cluster = Cluster::new();
    cluster.server().is_shut = true;
    cluster.spoil(2);
    cluster.run(25);
    cluster.shows(3, "needs-operator", "store rebuild 3");
    cluster.shows(2, "waiting", "store rebuild 3");
    assert!(cluster.order(2).unwrap_err().contains("that of store 3"));
}
