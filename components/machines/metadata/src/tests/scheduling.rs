//! Tests ticks, and the pauses of schedulers, evictions of leaders and placement rules that people set. Each is in
//! force only when it is durable, and leaves no record after its end.

use std::collections::BTreeSet;
use std::time::Duration;

use placement::{
    AdminRequest, CommandKind, LabelConstraint, LabelOp, PlacementConfig, Rule, Scheduler, SchedulerState, Slowness,
    TICK,
};
use proto::pdpb::StoreStats;
use types::{KeyRange, StoreId, StoreState};

use super::bench::{Bench, End, Outcomes, description, reply};
use super::operators::{admin_request, bench, configure, hear_stores, region_heartbeat, regions, remove, state};
use crate::{Change, CoordinatorError, MAX_PAUSE, Notice, Pause, Record, Reply, Request, StoreDescription};

const ALL_STORES: [(u64, u32); 4] = [(1, 3), (2, 3), (3, 3), (16, 0)];
const MINUTE: Duration = Duration::from_secs(60);
const DAY_MS: u64 = 24 * 60 * 60 * 1000;

fn pause(bench: &mut Bench, scheduler: Scheduler, duration: Option<Duration>) -> Result<(), CoordinatorError> {
    bench.ask(|reply| Change::PauseScheduler { scheduler, duration, reply })
}

fn resume(bench: &mut Bench, scheduler: Scheduler) {
    bench.ask(|reply| Change::ResumeScheduler { scheduler, reply }).unwrap();
}

fn evict(bench: &mut Bench, store: u64) -> Result<(), CoordinatorError> {
    bench.ask(|reply| Change::EvictStore { store: StoreId(store), reply })
}

fn unevict(bench: &mut Bench, store: u64) -> Result<(), CoordinatorError> {
    bench.ask(|reply| Change::UnevictStore { store: StoreId(store), reply })
}

fn evicted(bench: &Bench) -> Vec<u64> {
    bench.view().placement().evicted().iter().map(|store| store.0).collect()
}

pub fn rule(id: &str, start: &'static str, end: &'static str, replicas: usize) -> Rule {
    let range = KeyRange::new(start, end);
    Rule { id: id.to_owned(), range, replicas, constraints: Vec::new(), leader_constraints: Vec::new() }
}

fn set_rules(bench: &mut Bench, rules: &[Rule]) -> Result<(), CoordinatorError> {
    bench.ask(|reply| Change::SetRules { rules: rules.to_vec(), reply })
}

fn remove_rule(bench: &mut Bench, id: &str) -> Result<(), CoordinatorError> {
    bench.ask(|reply| Change::RemoveRule { id: id.to_owned(), reply })
}

fn rules(bench: &Bench) -> Vec<Rule> {
    let mut rules: Vec<Rule> = bench.view().placement().rules().iter().cloned().collect();
    rules.sort_by(|left, right| left.id.cmp(&right.id));
    rules
}

/// Lets time pass with its ticks, and lets their writes succeed.
fn tick_for(bench: &mut Bench, duration: Duration) {
    for _ in 0..duration.as_millis() / TICK.as_millis() {
        bench.pass(TICK);
        bench.tick();
        bench.settle();
    }
}

/// Returns a bootstrapped coordinator whose regions have not reported, so its schedulers do nothing.
fn quiet() -> Bench {
    let mut bench = Bench::serving();
    bench.lay_out();
    bench
}

#[test]
fn ticks_fill_an_empty_store_unless_the_scheduler_is_paused() {
    let mut bench = bench();
    pause(&mut bench, Scheduler::Fill, None).unwrap();
    pause(&mut bench, Scheduler::Leaders, None).unwrap();
    tick_for(&mut bench, Duration::from_secs(5));
    assert_eq!(bench.commands, []);
    resume(&mut bench, Scheduler::Fill);
    hear_stores(&mut bench, &ALL_STORES);
    assert_eq!(bench.commands, [], "the balancers work only at ticks");
    tick_for(&mut bench, Duration::from_secs(5));
    let CommandKind::ChangePeers(changes) = &bench.commands[0].kind else { panic!("{:?}", bench.commands) };
    assert_eq!(changes[0].store, StoreId(16));
    let peer = changes[0].peer.0;
    let next = bench.ask(|reply| Change::AllocateIds { count: 1, reply }).unwrap();
    assert!((17..next.last).contains(&peer), "peer {peer} has an id of the one sequence");
}

#[test]
fn a_tick_fills_the_reserve_of_ids_and_otherwise_writes_nothing() {
    let mut bench = quiet();
    hear_stores(&mut bench, &ALL_STORES[..3]);
    let before = bench.writes;
    tick_for(&mut bench, 2 * MINUTE);
    assert_eq!(bench.writes, before);
    bench.request(Change::AllocateIds { count: 900, reply: Reply::new(drop) });
    bench.finish(End::Refused);
    assert!(bench.tasks.is_empty());
    tick_for(&mut bench, TICK);
    assert_eq!(bench.writes, before + 1);
}

#[test]
fn a_machine_that_does_not_serve_ignores_ticks() {
    let mut bench = bench();
    pause(&mut bench, Scheduler::Load, Some(Duration::from_secs(1))).unwrap();
    bench.depose();
    let before = bench.writes;
    tick_for(&mut bench, Duration::from_secs(5));
    assert_eq!((bench.writes, bench.commands.len()), (before, 0));
}

#[test]
fn a_pause_ends_on_time_however_the_wall_clock_jumps() {
    let mut bench = quiet();
    pause(&mut bench, Scheduler::Fill, Some(3 * MINUTE)).unwrap();
    let before = bench.writes;
    bench.at.unix_ms += 400 * DAY_MS;
    tick_for(&mut bench, MINUTE);
    assert_eq!(bench.view().pauses().collect::<Vec<_>>(), [(Scheduler::Fill, Pause::For(2 * MINUTE))]);
    bench.at.unix_ms -= 800 * DAY_MS;
    tick_for(&mut bench, 2 * MINUTE - TICK);
    assert_eq!(bench.view().placement().scheduler(bench.at.now, Scheduler::Fill).state, SchedulerState::Paused);
    tick_for(&mut bench, TICK);
    assert!(bench.view().pause(Scheduler::Fill).is_none() && bench.view().placement().paused().is_empty());
    assert_eq!(bench.writes, before + 3, "one write a minute");
    let told = [Notice::Paused(Scheduler::Fill, Pause::For(3 * MINUTE)), Notice::Resumed(Scheduler::Fill)];
    assert_eq!(bench.notices, told);
}

#[test]
fn a_restart_lengthens_a_pause_by_less_than_a_minute() {
    let mut bench = quiet();
    pause(&mut bench, Scheduler::Fill, Some(10 * MINUTE)).unwrap();
    pause(&mut bench, Scheduler::Load, None).unwrap();
    tick_for(&mut bench, 3 * MINUTE + Duration::from_secs(59));
    // The monotonic clock of another process has another origin.
    bench.at.now = types::Instant(1);
    bench.at.unix_ms += DAY_MS;
    bench.notices.clear();
    bench.restart();
    let pauses = [(Scheduler::Load, Pause::UntilResumed), (Scheduler::Fill, Pause::For(7 * MINUTE))];
    assert_eq!(bench.view().pauses().collect::<Vec<_>>(), pauses);
    assert_eq!(bench.notices, pauses.map(|(scheduler, pause)| Notice::Paused(scheduler, pause)));
    assert_eq!(bench.view().placement().paused(), &BTreeSet::from([Scheduler::Load, Scheduler::Fill]));
    tick_for(&mut bench, 7 * MINUTE);
    assert_eq!(bench.view().placement().paused(), &BTreeSet::from([Scheduler::Load]));
}

#[test]
fn a_pause_replaces_the_one_before_and_has_bounds() {
    let mut bench = quiet();
    pause(&mut bench, Scheduler::Fill, None).unwrap();
    pause(&mut bench, Scheduler::Fill, Some(MAX_PAUSE)).unwrap();
    for duration in [Duration::ZERO, MAX_PAUSE + TICK, Duration::MAX] {
        let refused = pause(&mut bench, Scheduler::Fill, Some(duration)).unwrap_err();
        assert!(refused.to_string().contains("give 1ms to 365 days"), "{refused}");
    }
    assert_eq!(bench.view().pause(Scheduler::Fill), Some(Pause::For(MAX_PAUSE)));
    let before = bench.writes;
    resume(&mut bench, Scheduler::Load);
    assert_eq!((bench.writes, bench.notices.len()), (before, 2));
}

#[test]
fn a_pause_lasts_until_its_end_is_written() {
    let mut bench = quiet();
    pause(&mut bench, Scheduler::Fill, Some(TICK)).unwrap();
    bench.pass(2 * TICK);
    bench.tick();
    bench.finish(End::Refused);
    assert!(bench.tasks.is_empty(), "not again before the next tick");
    assert_eq!(bench.view().pause(Scheduler::Fill), Some(Pause::For(Duration::ZERO)));
    tick_for(&mut bench, TICK);
    assert_eq!(bench.view().pause(Scheduler::Fill), None);
}

#[test]
fn an_evicted_store_gives_its_leaders_away() {
    let mut bench = bench();
    pause(&mut bench, Scheduler::Fill, None).unwrap();
    let store = regions(&bench)[0].peers[0].store_id;
    evict(&mut bench, store.0).unwrap();
    tick_for(&mut bench, Duration::from_secs(1));
    let command = &bench.commands[0];
    assert!(command.leader.store_id == store && matches!(command.kind, CommandKind::TransferLeader(_)), "{command:?}");
    unevict(&mut bench, store.0).unwrap();
    assert_eq!(bench.notices[1..], [Notice::Evicted(store), Notice::Unevicted(store)]);
}

#[test]
fn only_stores_of_the_cluster_are_evicted() {
    let mut bench = bench();
    remove(&mut bench, 16).unwrap();
    for change in [evict, unevict] {
        assert_eq!(change(&mut bench, 99), Err(CoordinatorError::StoreNotFound { store: StoreId(99) }));
        assert_eq!(change(&mut bench, 16), Err(CoordinatorError::StoreTombstone { store: StoreId(16) }));
    }
}

#[test]
fn the_last_store_that_can_lead_is_neither_evicted_nor_removed() {
    let last = |store| Err(CoordinatorError::NoStoreToLead { store: StoreId(store) });
    let with_two_evicted = || {
        let mut bench = bench();
        evict(&mut bench, 1).unwrap();
        evict(&mut bench, 2).unwrap();
        bench
    };

    let mut bench = with_two_evicted();
    evict(&mut bench, 16).unwrap();
    assert_eq!(evict(&mut bench, 3), last(3));
    assert_eq!(remove(&mut bench, 3).map(drop), last(3));

    let mut bench = with_two_evicted();
    remove(&mut bench, 3).unwrap();
    assert_eq!(evict(&mut bench, 16), last(16), "the other one leaves");

    let mut bench = with_two_evicted();
    let labels = [("exclusive".to_owned(), "backup".to_owned())].into();
    bench.put_store(StoreDescription { labels, ..description(16) }).unwrap();
    assert_eq!(evict(&mut bench, 3), last(3), "the other one takes no regions");

    let mut bench = with_two_evicted();
    bench.pass(Duration::from_secs(21));
    hear_stores(&mut bench, &ALL_STORES[..3]);
    assert_eq!(evict(&mut bench, 3), last(3), "the other one is silent");
    bench.pass(Duration::from_secs(21));
    assert_eq!(evict(&mut bench, 1), Ok(()), "it is evicted already");
    assert_eq!(evicted(&bench), [1, 2]);
}

#[test]
fn evictions_of_one_write_leave_a_store_that_can_lead() {
    let mut bench = bench();
    let outcomes = Outcomes::default();
    for (store, _) in ALL_STORES {
        bench.request(Change::EvictStore { store: StoreId(store), reply: reply(&outcomes) });
    }
    bench.settle();
    assert_eq!(outcomes.lock().unwrap()[3], Err(CoordinatorError::NoStoreToLead { store: StoreId(16) }));
    assert_eq!(evicted(&bench), [1, 2, 3]);
}

#[test]
fn rules_are_added_replaced_and_removed_by_id() {
    let mut bench = bench();
    let first = rule("a", "", "h", 1);
    let second = rule("b", "q", "", 4);
    let wider = rule("a", "", "q", 2);
    set_rules(&mut bench, &[first.clone(), second.clone()]).unwrap();
    let before = bench.writes;
    set_rules(&mut bench, std::slice::from_ref(&first)).unwrap();
    assert_eq!(bench.writes, before, "nothing changed, nothing is written");
    set_rules(&mut bench, std::slice::from_ref(&wider)).unwrap();
    assert_eq!(rules(&bench), [wider.clone(), second.clone()]);
    assert_eq!(bench.view().placement().replicas(&KeyRange::new("h", "q")), 2);
    remove_rule(&mut bench, "a").unwrap();
    assert_eq!(remove_rule(&mut bench, "a"), Err(CoordinatorError::RuleNotFound { id: "a".to_owned() }));
    assert_eq!(bench.view().placement().replicas(&KeyRange::new("h", "q")), 3);
    assert_eq!(bench.notices[..3], [first, second, wider].map(|rule| Notice::RuleSet(Box::new(rule))));
    assert_eq!(bench.notices[3..], [Notice::RuleRemoved("a".to_owned())]);
}

#[test]
fn rules_are_taken_all_or_none() {
    let mut bench = bench();
    let known = [rule("known", "q", "", 3)];
    set_rules(&mut bench, &known).unwrap();
    let before = bench.writes;
    let on_ssd = vec![LabelConstraint { key: "ssd".to_owned(), op: LabelOp::Exists, values: Vec::new() }];
    for (why, wrong) in [
        ("it overlaps a known rule", rule("b", "h", "r", 3)),
        ("it overlaps the other new rule", rule("b", "g", "i", 3)),
        ("its id comes twice", rule("a", "h", "q", 3)),
        ("there are four stores", rule("b", "h", "q", 5)),
        ("no store has the label", Rule { constraints: on_ssd, ..rule("b", "h", "q", 3) }),
    ] {
        let refused = set_rules(&mut bench, &[rule("a", "", "h", 3), wrong]);
        assert!(matches!(refused, Err(CoordinatorError::Rule(_))), "{why}: {refused:?}");
    }
    assert!(matches!(set_rules(&mut bench, &[]), Err(CoordinatorError::Invalid { .. })));
    assert_eq!((rules(&bench), bench.writes), (known.to_vec(), before));
}

#[test]
fn a_store_does_not_leave_while_a_rule_needs_it() {
    let mut bench = bench();
    set_rules(&mut bench, &[rule("wide", "q", "", 4)]).unwrap();
    let needed = CoordinatorError::TooFewStoresForRule { store: StoreId(3), up: 4, rule: "wide".into(), replicas: 4 };
    assert_eq!(remove(&mut bench, 3), Err(needed));
    remove_rule(&mut bench, "wide").unwrap();
    assert_eq!(remove(&mut bench, 3), Ok(StoreState::Offline));
}

/// A newer build has written the rules. If the coordinator went on, it would place regions against them.
#[test]
fn rules_that_cannot_be_used_stop_it() {
    let mut bench = bench();
    for record in [rule("a", "", "q", 3), rule("b", "h", "", 3)].map(Record::Rule) {
        bench.durable.insert(record.key(), record.encode());
    }
    bench.restart();
    assert!(matches!(&bench.failed, Some(CoordinatorError::Failed { cause }) if cause.contains("rules")));
}

#[test]
fn each_change_is_in_force_exactly_when_it_is_durable() {
    type Case = (fn(Reply<()>) -> Change, fn(&Bench) -> bool);
    let cases: [Case; 6] = [
        (
            |reply| Change::PauseScheduler { scheduler: Scheduler::Fill, duration: Some(MINUTE), reply },
            |bench| bench.view().placement().paused().contains(&Scheduler::Fill),
        ),
        (
            |reply| Change::ResumeScheduler { scheduler: Scheduler::Load, reply },
            |bench| bench.view().placement().paused().is_empty(),
        ),
        (|reply| Change::EvictStore { store: StoreId(2), reply }, |bench| evicted(bench) == [1, 2]),
        (|reply| Change::UnevictStore { store: StoreId(1), reply }, |bench| evicted(bench).is_empty()),
        (|reply| Change::SetRules { rules: vec![rule("b", "q", "", 3)], reply }, |bench| rules(bench).len() == 2),
        (|reply| Change::RemoveRule { id: "a".to_owned(), reply }, |bench| rules(bench).is_empty()),
    ];
    for (index, (change, is_in_force)) in cases.into_iter().enumerate() {
        for end in [End::Applied, End::Refused, End::AppliedUnknown, End::LostUnknown] {
            let mut bench = bench();
            pause(&mut bench, Scheduler::Load, None).unwrap();
            evict(&mut bench, 1).unwrap();
            set_rules(&mut bench, &[rule("a", "", "h", 3)]).unwrap();
            let outcomes = Outcomes::default();
            bench.request(change(reply(&outcomes)));
            assert!(!is_in_force(&bench) && outcomes.lock().unwrap().is_empty(), "change {index}");
            bench.finish(end);
            bench.settle();
            assert_eq!(outcomes.lock().unwrap()[0].is_ok(), end == End::Applied, "change {index}, {end:?}");
            let is_durable = matches!(end, End::Applied | End::AppliedUnknown);
            assert_eq!(is_in_force(&bench), is_durable, "change {index}, {end:?}");
            bench.restart();
            assert_eq!(is_in_force(&bench), is_durable, "change {index}, {end:?}, after a restart");
        }
    }
}

/// The settings that the build of commit e2c77ee knows. That build refuses any other setting, and any record with a tag
/// above `0a`.
const EARLIER_SETTINGS: [&str; 19] = [
    "replication.max-replicas",
    "replication.location-labels",
    "replication.isolation-level",
    "schedule.max-store-down-time",
    "schedule.leader-schedule-limit",
    "schedule.replica-schedule-limit",
    "schedule.max-snapshot-count",
    "schedule.max-pending-peer-count",
    "schedule.store-limit",
    "schedule.low-space-ratio",
    "schedule.max-merge-region-size",
    "schedule.max-merge-region-keys",
    "schedule.merge-schedule-limit",
    "schedule.split-merge-interval",
    "schedule.fast-step-timeout",
    "schedule.slow-step-timeout",
    "schedule.enable-joint-consensus",
    "schedule.enable-location-replacement",
    "schedule.halt-scheduling",
];

fn records_unknown_to_earlier_release(bench: &Bench) -> usize {
    let is_known = |key: &[u8]| match key {
        [0x01..=0x09, ..] => true,
        [0x0A, name @ ..] => EARLIER_SETTINGS.iter().any(|known| known.as_bytes() == name),
        _ => false,
    };
    bench.durable.keys().filter(|key| !is_known(key)).count()
}

#[test]
fn back_at_the_defaults_an_earlier_release_knows_every_record() {
    let mut bench = bench();
    let keys_before: Vec<_> = bench.durable.keys().cloned().collect();
    // This setting gets no record before the cluster's level (its cluster version) is 2. Earlier releases refuse a
    // cluster of that level anyway.
    assert!(configure(&mut bench, &[("schedule.enable-rebuild", "false")]).is_err());
    let is_later = |name: &&str| !EARLIER_SETTINGS.contains(name) && *name != "schedule.enable-rebuild";
    let later: Vec<&str> = placement::config::SETTINGS.into_iter().filter(is_later).collect();
    for name in &later {
        configure(&mut bench, &[(name, "7")]).or_else(|_| configure(&mut bench, &[(name, "7s")])).unwrap();
    }
    pause(&mut bench, Scheduler::Fill, None).unwrap();
    pause(&mut bench, Scheduler::Load, Some(TICK)).unwrap();
    evict(&mut bench, 1).unwrap();
    evict(&mut bench, 16).unwrap();
    set_rules(&mut bench, &[rule("a", "", "h", 3)]).unwrap();
    assert_eq!((later.len(), records_unknown_to_earlier_release(&bench)), (4, 9));

    assert_eq!(remove(&mut bench, 16), Ok(StoreState::Tombstone));
    bench.restart();
    assert_eq!((evicted(&bench), bench.view().placement().config().load_floor), (vec![1], 7));
    tick_for(&mut bench, TICK);
    resume(&mut bench, Scheduler::Fill);
    unevict(&mut bench, 1).unwrap();
    remove_rule(&mut bench, "a").unwrap();
    for name in &later {
        configure(&mut bench, &[(name, &PlacementConfig::default().get(name).unwrap())]).unwrap();
    }
    assert_eq!(records_unknown_to_earlier_release(&bench), 0);
    assert_eq!(bench.durable.keys().cloned().collect::<Vec<_>>(), keys_before);
    assert_eq!(bench.view().placement().config(), &PlacementConfig::default());
}

/// A region may have moved to the store, and may not have reported since. So old reports do not prove that the store is
/// empty (C11).
#[test]
fn a_silent_store_is_not_buried_by_old_reports() {
    let mut bench = bench();
    hear_stores(&mut bench, &[(16, 1)]);
    bench.pass(Duration::from_secs(21));
    hear_stores(&mut bench, &ALL_STORES[..3]);
    assert_eq!(remove(&mut bench, 16), Ok(StoreState::Offline));
    for region in regions(&bench) {
        bench.pass(Duration::from_secs(1));
        hear_stores(&mut bench, &ALL_STORES[..3]);
        assert_eq!(state(&bench, 16), StoreState::Offline);
        region_heartbeat(&mut bench, &region, 0, 6).unwrap();
    }
    hear_stores(&mut bench, &ALL_STORES[..3]);
    assert_eq!(state(&bench, 16), StoreState::Tombstone);
}

#[test]
fn a_store_that_counts_a_peer_is_not_gone_at_once() {
    let mut bench = bench();
    hear_stores(&mut bench, &[(16, 1)]);
    assert_eq!(remove(&mut bench, 16), Ok(StoreState::Offline));
}

#[test]
fn an_empty_store_gets_no_peer_while_its_removal_is_written() {
    let mut bench = bench();
    pause(&mut bench, Scheduler::Leaders, None).unwrap();
    bench.request(Change::RemoveStore { store: StoreId(16), reply: Reply::new(drop) });
    for _ in 0..50 {
        bench.pass(TICK);
        bench.tick();
    }
    assert_eq!(bench.commands, []);
    bench.finish(End::Refused);
    let region = regions(&bench)[0].clone();
    let move_there = AdminRequest::MovePeer { from: region.peers[2].store_id, to: StoreId(16) };
    assert_eq!(admin_request(&mut bench, region.id, move_there), Ok(()), "the store stays");
}

#[test]
fn a_slow_store_is_told_of_once_and_so_is_its_return() {
    let mut bench = bench();
    let store = StoreId(2);
    for _ in 0..3 {
        let stats = Box::new(StoreStats { store_id: store.0, region_count: 3, is_slow: true, ..StoreStats::default() });
        bench.ask(|reply| Request::StoreHeartbeat { stats, reply }).unwrap();
        tick_for(&mut bench, Duration::from_secs(1));
    }
    assert_eq!(bench.notices, [Notice::Slowness(store, Slowness::Slow)]);
    for _ in 0..9 {
        hear_stores(&mut bench, &ALL_STORES);
        tick_for(&mut bench, Duration::from_secs(10));
    }
    let told = [Slowness::Slow, Slowness::Recovering, Slowness::Normal];
    assert_eq!(bench.notices, told.map(|slowness| Notice::Slowness(store, slowness)));
}
