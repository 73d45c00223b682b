//! The remedies of problems, as programs get them.

use std::time::Duration;

use types::StandbyFault;
use types::remedy::{Advice, Condition, GENERAL_PAGE};

use super::*;
use crate::collection::Standby;

/// The JSON of the remedies of the first problem of a kind.
#[track_caller]
fn remedies(poll: &Poll, kind: Kind) -> Value {
    let problem = find(poll).into_iter().find(|problem| problem.kind == kind);
    json!(problem.unwrap_or_else(|| panic!("no {kind:?} in {:?}", texts(poll))).remedies)
}

/// The acts of these remedies.
#[track_caller]
fn acts(poll: &Poll, kind: Kind) -> String {
    let remedies = remedies(poll, kind);
    Vec::from_iter(remedies.as_array().unwrap().iter().map(|remedy| remedy["do"].as_str().unwrap())).join(" ")
}

fn if_lost(command: &str) -> Value {
    let args = Vec::from_iter(command.split(' '));
    json!({ "do": "run", "args": args, "if": "lost-for-good", "irreversible": true })
}

/// Adds an empty store that runs.
fn join(poll: &mut Poll, id: u64, address: &str) {
    let mut store = poll.stores[0].clone();
    (store.store.id, store.store.address) = (id, address.to_owned());
    poll.stores.push(store);
    poll.probes.answers.insert(StoreId(id), StoreNow { vitals: Some(Vitals::default()), ..StoreNow::default() });
}

/// [`hosted`], in which store 3 has been silent for a minute.
fn without_third() -> Poll {
    let mut poll = hosted();
    silence(&mut poll, &[3]);
    poll.stores[2].store.state_name = "Disconnected".to_owned();
    poll
}

/// Removes store 3 as lost. Its regions still name it.
fn give_up_third(poll: &mut Poll) {
    let third = poll.stores.remove(2);
    poll.removed.push(third);
}

#[test]
fn each_remedy_has_its_json_and_its_words() {
    let store = Some(StoreId(3));
    let lost = Some(Condition::LostForGood);
    let labels = [("zone".to_owned(), "a".to_owned())].into();
    let all = [
        (Remedy::run("store evict 3"), json!({ "do": "run", "args": ["store", "evict", "3"] })),
        (Remedy::start(StoreId(3)), json!({ "do": "start", "store": 3 })),
        (Remedy::Stop { store: None }, json!({ "do": "stop" })),
        (Remedy::run_irreversible("store remove 3 --lost", Condition::LostForGood), if_lost("store remove 3 --lost")),
        (Remedy::RestoreFiles { path: "/data/log".into() }, json!({ "do": "restore-files", "path": "/data/log" })),
        (Remedy::FreeSpace { store, bytes: 2048 }, json!({ "do": "free-space", "store": 3, "bytes": 2048 })),
        (
            Remedy::ReplaceDisk { store, only_if: lost },
            json!({ "do": "replace-disk", "store": 3, "if": "lost-for-good" }),
        ),
        (Remedy::RepairLink { stores: vec![StoreId(1), StoreId(2)] }, json!({ "do": "repair-link", "stores": [1, 2] })),
        (
            Remedy::add_server(labels, "host"),
            json!({ "do": "add-server", "labels": { "zone": "a" }, "new_label": "host" }),
        ),
        (
            Remedy::delete_any_keys(),
            json!({ "do": "delete-keys", "prefix": "", "if": "not-wanted", "irreversible": true }),
        ),
        (
            Remedy::wait("copies", 12, Duration::from_secs(600)),
            json!({ "do": "wait", "for": "copies", "left": 12, "within_seconds": 600 }),
        ),
        (Remedy::inspect("docs/failures.md#recover"), json!({ "do": "inspect", "page": "docs/failures.md#recover" })),
    ];
    for (remedy, json) in &all {
        assert_eq!((&json!(remedy), &serde_json::from_value::<Remedy>(json.clone()).unwrap()), (json, remedy));
    }
    let all = all.map(|(remedy, _)| remedy);
    let expected = [
        "Run `raftyard ctl store evict 3`, or start store 3, or stop the server and keep its data.",
        "If store 3 is lost for good, run `raftyard ctl store remove 3 --lost` (this cannot be undone).",
        "Bring back /data/log, or free 2.00 KiB on the disk of store 3.",
        "If its data are lost for good, start the server of store 3 with an empty data directory, and keep the old one aside.",
        "Repair the network between stores 1 and 2, or add a store with `--labels zone=a` and a new value of the label \"host\".",
        "If some keys are no longer needed, delete them (this cannot be undone).",
        "Wait for copies (12 are left).",
        "See docs/failures.md#recover.",
    ];
    assert_eq!(Advice(&all).to_string(), expected.join(" "));
}

#[test]
fn a_remedy_that_is_not_fully_understood_becomes_a_page() {
    for json in [
        json!({ "do": "dance", "store": "three" }),
        json!({ "do": "run", "args": ["store"], "if": "it-rains" }),
        json!({ "do": "run", "args": ["store"], "irreversible": true }),
        json!({ "do": "start", "store": 3, "if": "lost-for-good" }),
        json!("start"),
    ] {
        assert_eq!(serde_json::from_value::<Remedy>(json.clone()).unwrap(), Remedy::inspect(GENERAL_PAGE), "{json}");
    }
}

#[test]
fn the_words_of_an_earlier_server_are_shown_with_a_page() {
    let mut poll = proven();
    let detail = "store 2 is damaged too; `raftyard ctl store rebuild 3` rebuilds it";
    let repair = json!({ "kind": "unreadable", "cause": "7.sst", "state": "needs-operator", "detail": detail });
    poll.stores[2].repair = serde_json::from_value(repair).unwrap();
    let because = "every store has a replica already: add a store";
    let waiting = json!([{ "regions": 2, "because": because, "needs_people": true }]);
    poll.stores[0].draining = serde_json::from_value(json!({ "regions": 2, "moving": 0, "waiting": waiting })).unwrap();
    for (kind, words) in [(Kind::StoreDamaged, &detail[1..]), (Kind::RepairsStalled, because)] {
        assert_eq!(remedies(&poll, kind), json!([{ "do": "inspect", "page": kind.page() }]));
        assert!(text(&poll, kind).contains(words), "{}", text(&poll, kind));
    }
}

#[test]
fn a_silent_store_is_given_up_only_when_the_coordinator_would_accept_that() {
    let mut poll = without_third();
    assert_eq!(acts(&poll, Kind::StoreSilent), "start repair-link run replace-disk");
    assert_eq!(remedies(&poll, Kind::StoreSilent)[2], if_lost("store remove 3 --lost"));
    assert_eq!(remedies(&poll, Kind::StoreSilent)[3]["if"], "lost-for-good");

    let separate = Poll { hosting: Hosting::default(), ..poll.clone() };
    assert_eq!(acts(&separate, Kind::StoreSilent), "start repair-link run");

    type Change = fn(&mut Poll);
    let refusals: [Change; 4] = [
        |poll| poll.stores[2].store.state_name = "Up".to_owned(),
        |poll| silence(poll, &[1]),
        |poll| poll.regions.truncate(1),
        |poll| poll.pd_error = Some("not leader".to_owned()),
    ];
    for change in refusals {
        let mut poll = poll.clone();
        change(&mut poll);
        for problem in find(&poll).iter().filter(|problem| problem.kind == Kind::StoreSilent) {
            assert!(problem.remedies.iter().all(|remedy| remedy.condition().is_none()), "{problem:?}");
        }
    }

    (poll.stores[2].store.state_name, poll.stores[2].draining) = ("Offline".to_owned(), Some(Default::default()));
    assert_eq!(acts(&poll, Kind::StoreSilent), "start repair-link");
    poll.stores[0].store.last_heartbeat = 21_000_000_000;
    assert_eq!(remedies(&poll, Kind::StoreSilent)[2], if_lost("store remove 3 --lost"));
}

#[test]
fn a_dead_store_whose_replicas_are_replaced_is_no_critical_problem() {
    let mut poll = without_third();
    join(&mut poll, 4, "store-4:1");
    poll.regions.iter_mut().for_each(|region| region.peers[2].store_id = 4);
    assert_eq!(kinds(&poll)[0], Kind::StoreSilent, "it has a voter of the coordinator");
    poll.hosting.voters[2] = 4;
    let [problem] = &find(&poll)[..] else { panic!("{:?}", texts(&poll)) };
    assert!(problem.kind == Kind::StoreVacant && !problem.is_critical && lasting(&poll).outage.is_none());
    assert_eq!(json!(problem.remedies.last()), if_lost("store remove 3 --lost"));

    let repair = json!({ "state": "waiting", "finding": "its server does not report", "cause": "7.sst" });
    poll.stores[2].repair = serde_json::from_value(repair).unwrap();
    assert_eq!(kinds(&poll), [Kind::StoreVacant], "its damage no longer matters");
}

#[test]
fn nobody_waits_for_a_store_whose_labels_keep_it_for_others() {
    let any_server = json!([{ "do": "add-server", "labels": {} }]);
    let mut poll = without_third();
    give_up_third(&mut poll);
    join(&mut poll, 4, "store-4:1");
    let label = |poll: &mut Poll, key: &str, value: &str| {
        poll.stores[2].store.labels = vec![Label { key: key.into(), value: value.into() }];
    };
    label(&mut poll, "exclusive", "coordinator");
    assert_eq!(remedies(&poll, Kind::ReplicasMissing), any_server);
    assert_eq!(acts(&poll, Kind::CoordinatorVotersMissing), "wait");
    label(&mut poll, "$disk", "ssd");
    assert_eq!(remedies(&poll, Kind::ReplicasMissing), any_server);
    assert_eq!(remedies(&poll, Kind::CoordinatorVotersMissing), any_server);

    let rule = json!({ "replicas": 3, "label_constraints": [{ "key": "$disk", "op": "exists" }] });
    poll.balance.rules = vec![serde_json::from_value(rule).unwrap()];
    assert_eq!(acts(&poll, Kind::ReplicasMissing), "wait", "the rule names the label");
    poll.stores[2].status.is_low_on_space = true;
    assert_eq!(remedies(&poll, Kind::ReplicasMissing), json!([{ "do": "add-server", "labels": { "$disk": "ssd" } }]));
}

#[test]
fn an_emptied_disk_leads_to_the_removal_of_its_old_store() {
    let mut poll = without_third();
    join(&mut poll, 4, "store-3:1");
    assert_eq!(remedies(&poll, Kind::StoreSilent), json!([if_lost("store remove 3 --lost")]));
    assert!(find(&poll).iter().all(|problem| !problem.remedies.contains(&Remedy::start(StoreId(3)))));
    give_up_third(&mut poll);
    assert_eq!(remedies(&poll, Kind::ReplicasMissing), json!([Remedy::wait_for_copied_mib(2)]));
}

#[test]
fn nobody_is_told_to_start_a_store_that_its_server_has_set_aside() {
    let mut poll = without_third();
    join(&mut poll, 4, "elsewhere:1");
    let repair = json!({ "state": "rebuilding", "finding": "it has joined", "remedies": [Remedy::wait_for_copies(2)] });
    poll.stores[2].repair = serde_json::from_value(repair).unwrap();
    poll.stores[2].draining = Some(Default::default());
    assert_eq!(kinds(&poll), [Kind::StoreDamaged, Kind::ReplicasMissing, Kind::CoordinatorVotersMissing]);
    for problem in find(&poll) {
        assert!(matches!(problem.remedies[..], [Remedy::Wait { .. }]), "{problem:?}");
    }
}

#[test]
fn a_recovery_is_the_last_resort_and_only_for_stores_that_take_a_quorum() {
    let mut poll = without_third();
    vitals(&mut poll, 2).led.remove(&7);
    assert_eq!(acts(&poll, Kind::NoQuorum), "start repair-link", "two voters of three run");
    silence(&mut poll, &[2]);
    assert_eq!(acts(&poll, Kind::NoQuorum), "start start repair-link repair-link run");
    assert_eq!(remedies(&poll, Kind::NoQuorum)[4], if_lost("recover --failed 2,3 --accept newest"));
    poll.regions[1].peers.remove(0);
    assert_eq!(remedies(&poll, Kind::NoQuorum)[4], if_lost("recover --failed 2,3 --accept all"));
    silence(&mut poll, &[1]);
    assert!(!acts(&poll, Kind::NoQuorum).contains("run"), "no store is left to recover from");
}

#[test]
fn no_copy_is_awaited_when_the_last_whole_replica_was_given_up() {
    let mut poll = without_third();
    join(&mut poll, 4, "store-4:1");
    let regions = Vec::from_iter(poll.regions.iter().map(|region| region.id));
    for store in [1, 2] {
        let damage = serde_json::from_value(json!({ "cause": "bad", "regions": regions })).unwrap();
        poll.probes.answers.get_mut(&StoreId(store)).unwrap().damage = damage;
    }
    let has_lost_keys = |poll: &Poll| find(poll).iter().any(|problem| problem.kind == Kind::NoWholeReplica);
    assert!(!has_lost_keys(&poll), "store 3 may return");

    give_up_third(&mut poll);
    assert!(has_lost_keys(&poll));
    assert_eq!(acts(&poll, Kind::ReplicasMissing), "inspect");

    poll.probes.answers.get_mut(&StoreId(2)).unwrap().damage = None;
    assert!(!has_lost_keys(&poll));
    assert_eq!(acts(&poll, Kind::ReplicasMissing), "wait");
}

#[test]
fn a_new_server_gets_the_zone_that_its_regions_have_lost() {
    let in_zone_c = json!([{ "do": "add-server", "labels": { "zone": "c" } }]);
    let mut poll = located(without_third(), "zone", ["a/1", "b/1", "c/1"]);
    give_up_third(&mut poll);
    assert_eq!(remedies(&poll, Kind::CoordinatorVotersMissing), in_zone_c);
    // Release 0.5.0 forgets the labels of a removed store.
    let forgetful = Poll { removed: Vec::new(), ..poll.clone() };
    let in_new_zone = json!([{ "do": "add-server", "labels": {}, "new_label": "zone" }]);
    assert_eq!(remedies(&forgetful, Kind::ReplicasMissing), in_new_zone);
    join(&mut poll, 4, "store-4:1");
    assert_eq!(remedies(&poll, Kind::ReplicasMissing), in_zone_c, "store 4 is in zone a");

    poll.settings.isolation_level.clear();
    assert_eq!(acts(&poll, Kind::ReplicasMissing), "wait");
    poll.regions.iter_mut().for_each(|region| region.peers[2].store_id = 4);
    poll.hosting.voters[2] = 4;
    assert_eq!(remedies(&poll, Kind::NotIsolated), in_zone_c);
    join(&mut poll, 5, "store-5:1");
    poll.stores[3].store.labels = poll.removed[0].store.labels.clone();
    assert_eq!(acts(&poll, Kind::NotIsolated), "wait");
}

#[test]
fn a_new_server_is_asked_for_the_label_of_the_isolation_level() {
    let mut poll = located(without_third(), "host", ["a/1", "b/2", "a/3"]);
    give_up_third(&mut poll);
    join(&mut poll, 4, "store-4:1");
    poll.stores[2].store.labels.clear();
    let on_new_host = json!([{ "do": "add-server", "labels": {}, "new_label": "host" }]);
    assert_eq!(remedies(&poll, Kind::ReplicasMissing), on_new_host);
    assert_eq!(remedies(&poll, Kind::CoordinatorVotersMissing), on_new_host, "store 4 may be on any host");
}

#[test]
fn an_unmet_rule_asks_for_a_server_with_its_labels() {
    let ssd = json!({ "replicas": 3, "label_constraints": [{ "key": "disk", "op": "in", "values": ["ssd"] }] });
    let mut poll = balanced(json!({ "unfit_regions": 2, "rules": [ssd] }));
    for store in &mut poll.stores[..2] {
        store.store.labels = vec![Label { key: "disk".into(), value: "ssd".into() }];
    }
    assert_eq!(remedies(&poll, Kind::RuleUnmet), json!([{ "do": "add-server", "labels": { "disk": "ssd" } }]));
    join(&mut poll, 4, "store-4:1");
    silence(&mut poll, &[4]);
    assert_eq!(acts(&poll, Kind::RuleUnmet), "start repair-link add-server");
}

#[test]
fn a_full_disk_asks_for_a_server_only_if_that_helps() {
    let mut poll = hosted();
    poll.stores[2].status.available_bytes = Some(0);
    assert_eq!(acts(&poll, Kind::DiskFull), "free-space add-server delete-keys");
    assert_eq!(remedies(&poll, Kind::DiskFull)[0]["bytes"], 333, "a quarter of the larger disk is free");

    let mut single = poll.clone();
    single.hosting.serving.as_mut().unwrap().is_single = true;
    assert_eq!(acts(&single, Kind::DiskFull), "free-space delete-keys");
    join(&mut poll, 4, "store-4:1");
    assert_eq!(acts(&poll, Kind::DiskFull), "free-space delete-keys");
}

#[test]
fn a_cluster_that_is_off_is_started() {
    let mut poll = Poll { pd_error: Some("no server answers".to_owned()), ..Poll::default() };
    assert_eq!(acts(&poll, Kind::PdSilent), "inspect");
    poll.is_unreachable = true;
    assert_eq!(remedies(&poll, Kind::PdSilent)[0], json!({ "do": "start" }));
}

#[test]
fn no_keys_are_deleted_for_a_full_store_that_does_not_compact() {
    let mut poll = proven();
    poll.probes.answers.get_mut(&StoreId(3)).unwrap().disk_full = true;
    assert!(text(&poll, Kind::DiskFull).contains("delete them"));
    let damage = json!({ "cause": "7.sst", "is_lasting": true });
    poll.probes.answers.get_mut(&StoreId(3)).unwrap().damage = serde_json::from_value(damage).unwrap();
    let advice = text(&poll, Kind::DiskFull);
    assert!(advice.contains("on the disk of store 3") && !advice.contains("delete them"), "{advice}");
}

#[test]
fn deletes_wait_for_the_verdict_on_a_nearly_full_store() {
    for (state, available, advises_deletes) in [("suspected", 1, false), ("suspected", 50, true), ("waiting", 1, true)]
    {
        let mut poll = proven();
        poll.probes.answers.get_mut(&StoreId(1)).unwrap().disk_full = true;
        poll.probes.answers.get_mut(&StoreId(3)).unwrap().damage = serde_json::from_value(json!({})).unwrap();
        let store = &mut poll.stores[2];
        store.repair = serde_json::from_value(json!({ "state": state, "cause": "7.sst" })).unwrap();
        (store.status.capacity_bytes, store.status.available_bytes) = (Some(100 << 30), Some(available << 30));
        assert_eq!(text(&poll, Kind::DiskFull).contains("delete them"), advises_deletes, "{state} {available}");
    }
}

#[test]
fn a_damaged_store_says_that_it_does_not_compact() {
    let mut poll = proven();
    for (is_lasting, is_shut, compacts) in [(false, false, true), (true, false, false), (true, true, true)] {
        let damage = json!({ "cause": "7.sst", "is_lasting": is_lasting, "is_shut": is_shut });
        poll.probes.answers.get_mut(&StoreId(3)).unwrap().damage = serde_json::from_value(damage).unwrap();
        assert_eq!(text(&poll, Kind::StoreDamaged).contains("does not compact"), !compacts, "{is_lasting} {is_shut}");
    }
}

#[test]
fn a_disk_is_not_replaced_twice() {
    let mut poll = proven();
    let store = Some(StoreId(3));
    let steps = [Remedy::FreeSpace { store, bytes: 1 << 30 }, Remedy::ReplaceDisk { store, only_if: None }];
    let repair = json!({ "state": "needs-operator", "finding": "its disk has no room", "remedies": steps });
    poll.stores[2].repair = serde_json::from_value(repair).unwrap();
    assert_eq!(acts(&poll, Kind::StoreDamaged), "wait inspect", "the server reports no damage any more");
    let damage = json!({ "cause": "7.sst", "is_lasting": true });
    poll.probes.answers.get_mut(&StoreId(3)).unwrap().damage = serde_json::from_value(damage).unwrap();
    assert_eq!(acts(&poll, Kind::StoreDamaged), "free-space replace-disk");
}

#[test]
fn nobody_waits_for_the_copy_of_a_region_without_a_whole_replica() {
    let mut poll = proven();
    let repair = json!({ "state": "draining", "finding": "it is drained", "remedies": [Remedy::wait_for_copies(2)] });
    poll.stores[0].repair = serde_json::from_value(repair).unwrap();
    for (store, expected) in [(1, "wait"), (2, "wait"), (3, "inspect")] {
        let damage = json!({ "cause": "7.sst", "is_lasting": true, "regions": [9] });
        poll.probes.answers.get_mut(&StoreId(store)).unwrap().damage = serde_json::from_value(damage).unwrap();
        assert_eq!(acts(&poll, Kind::StoreDamaged), expected, "{store} damaged replicas");
    }
}

#[test]
fn a_wait_is_not_offered_where_nothing_advances() {
    let mut poll = proven();
    vitals(&mut poll, 3).behind = [9].into();
    assert_eq!(acts(&poll, Kind::MembersPending), "wait inspect");
    poll.probes.answers.get_mut(&StoreId(3)).unwrap().disk_full = true;
    assert_eq!(acts(&poll, Kind::MembersPending), "free-space");
    let mut shut = poll.clone();
    let damage = json!({ "cause": "MANIFEST", "is_lasting": true, "is_shut": true });
    shut.probes.answers.get_mut(&StoreId(3)).unwrap().damage = serde_json::from_value(damage).unwrap();
    let repair = json!({ "state": "needs-operator", "remedies": [Remedy::run("store rebuild 3")] });
    shut.stores[2].repair = serde_json::from_value(repair).unwrap();
    assert_eq!(acts(&shut, Kind::MembersPending), "run");
    for (state, expected) in [("starting", "wait inspect"), ("failed", "inspect"), ("removed", "replace-disk")] {
        poll.probes.answers.get_mut(&StoreId(3)).unwrap().state = state.to_owned();
        assert_eq!(acts(&poll, Kind::StoreNotServing), expected);
    }
}

#[test]
fn the_name_of_a_hold_stays_one_argument() {
    let text = |name: &str| {
        let holds = vec![HoldRow {
            name: name.to_owned(),
            timestamp: 1,
            age_seconds: 9000,
            left_seconds: 100,
            standby_fault: None,
        }];
        text(&Poll { holds, ..collecting(|_, _| {}) }, Kind::HoldForgotten)
    };
    assert!(text("it's; $(true)").contains(r"`raftyard ctl hold remove 'it'\''s; $(true)'`"));
    assert!(text("--yes").contains("`raftyard ctl hold remove -- --yes`"));
    assert!(!text("a`b").contains("hold remove") && !text("a\nb").contains('\n'));
}

#[test]
fn a_full_disk_names_the_holds_that_keep_garbage_before_the_deletes() {
    let hold = |name: &str, age_seconds, left_seconds| HoldRow {
        name: name.to_owned(),
        timestamp: 1,
        age_seconds,
        left_seconds,
        standby_fault: None,
    };
    let holds = vec![hold("expired", 9000, 0), hold("standby/7", 700, 100), hold("young", 500, 100)];
    let mut poll = Poll { holds, ..collecting(|_, _| {}) };
    poll.probes.answers.get_mut(&StoreId(1)).unwrap().disk_full = true;
    assert!(acts(&poll, Kind::DiskFull).ends_with(" run delete-keys"), "{}", acts(&poll, Kind::DiskFull));
    let remedies = remedies(&poll, Kind::DiskFull);
    let removals = Vec::from_iter(remedies.as_array().unwrap().iter().filter(|remedy| remedy["do"] == "run"));
    let args = ["hold", "remove", "standby/7"];
    assert_eq!(removals, [&json!({ "do": "run", "args": args, "if": "not-wanted", "irreversible": true })]);
}

fn standby_with(fault: Option<StandbyFault>, silent_seconds: u64) -> Poll {
    let standby = Standby { lag_seconds: Some(100), silent_seconds, is_consistent: true, fault };
    Poll { standby: Some(standby), ..collecting(|_, _| {}) }
}

#[test]
fn a_failover_is_listed_only_where_it_is_accepted_and_makes_no_second_primary() {
    let failover = json!({ "do": "run", "args": ["standby", "failover"], "if": "primary-lost", "irreversible": true });
    let silent = json!([{ "do": "start-replicator" }, { "do": "repair-site-link" }, failover]);
    assert_eq!(remedies(&standby_with(None, 60), Kind::StandbyBehind), silent);
    assert_eq!(acts(&standby_with(None, 1), Kind::StandbyBehind), "inspect", "the replicator hears the primary");

    let upgrade = Some(crate::upgrade::Upgrade { level: 2, newest_level: 3, ..Default::default() });
    let unfinished = remedies(&Poll { upgrade, ..standby_with(None, 60) }, Kind::StandbyBehind);
    assert_eq!(unfinished[2]["args"], json!(["upgrade", "finish"]), "the primary may have the higher level");

    let open = standby_with(Some(StandbyFault::RightsOff), 60);
    assert_eq!(remedies(&open, Kind::StandbyUnfit), json!([{ "do": "run", "args": ["auth", "enable"] }]));
    assert_eq!(acts(&open, Kind::StandbyBehind), "start-replicator repair-site-link");

    assert_eq!(kinds(&standby_with(Some(StandbyFault::NeedsFullSync), 60)), [Kind::StandbyUnfit]);
    let lost = remedies(&standby_with(Some(StandbyFault::NeedsFullSync), 60), Kind::StandbyUnfit);
    assert_eq!(
        [&lost[0]["if"], &lost[1]["args"], &lost[1]["if"]],
        [&json!("not-wanted"), &failover["args"], &json!("lost-for-good")]
    );
    assert_eq!(kinds(&standby_with(Some(StandbyFault::Switching), 1)), [Kind::StandbyBehind]);
    let stopped = remedies(&standby_with(Some(StandbyFault::Switching), 60), Kind::StandbyUnfit);
    assert_eq!(stopped[0], json!({ "do": "run", "args": ["standby", "switchover"], "if": "no-takeover" }));

    let fenced = |silent_seconds| {
        let standby = Standby { lag_seconds: None, silent_seconds, is_consistent: true, fault: None };
        acts(&Poll { standby: Some(standby), ..collecting(|_, _| {}) }, Kind::StandbyBehind)
    };
    assert_eq!(
        [fenced(1), fenced(60)],
        ["inspect", "run inspect"],
        "a switchover may be about to promote the other one"
    );
}

#[test]
fn a_fenced_primary_takes_over_again_only_if_its_standby_is_lost() {
    let name = "standby/7".to_owned();
    let hold = HoldRow { name, timestamp: 1, age_seconds: 99, left_seconds: 0, standby_fault: None };
    for (lag_seconds, holds) in [(None, Vec::new()), (Some(99), vec![hold])] {
        let standby = Some(Standby { lag_seconds, silent_seconds: 60, is_consistent: true, fault: None });
        let listed = remedies(&Poll { standby, holds, ..collecting(|_, _| {}) }, Kind::StandbyBehind);
        let failover = listed.as_array().unwrap().iter().find(|step| step["args"] == json!(["standby", "failover"]));
        assert_eq!(failover.unwrap()["if"], "lost-for-good", "{listed}");
    }
}

#[test]
fn a_primary_names_the_steps_at_its_unfit_standby() {
    let at_primary = |fault| {
        let standby_fault = Some(fault);
        let hold =
            HoldRow { name: "standby/7".to_owned(), timestamp: 1, age_seconds: 1, left_seconds: 9, standby_fault };
        remedies(&Poll { holds: vec![hold], ..collecting(|_, _| {}) }, Kind::StandbyUnfit)
    };
    assert_eq!(
        at_primary(StandbyFault::RightsOff),
        json!([{ "do": "run-at", "cluster": 7, "args": ["auth", "enable"] }])
    );
    let recovered = at_primary(StandbyFault::PrimaryRecovered);
    assert_eq!(recovered[0], json!({ "do": "run", "args": ["standby", "fence"], "if": "not-wanted" }));
    assert_eq!(recovered[1]["args"], json!(["standby", "create", "--replace"]));
    for fault in StandbyFault::ALL {
        let listed = at_primary(fault);
        assert!(!listed.to_string().contains("failover"), "{fault:?}: {listed}");
        let read: Vec<types::Remedy> = serde_json::from_value(listed.clone()).unwrap();
        assert_eq!(json!(read), listed);
    }
    assert_eq!(Kind::StandbyUnfit.page(), StandbyFault::PAGE);
}
