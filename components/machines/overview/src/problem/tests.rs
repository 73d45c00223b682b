#![allow(clippy::unwrap_used)]
mod quotas;
mod remedies;

use serde_json::{Value, json};

use super::*;
use crate::answers::{Label, Region, Store, StoreNow, Vitals};
use crate::collection::{Barrier, Collection, GcState, StaleLocks};
use crate::findings::GRACE;
use crate::heat::Measure;
use crate::hosting::{Address, Clock, Hosting, Mode, Serving};
use crate::upgrade::{StoreLevels, Upgrade};
use crate::watches::{HoldRow, StalledWatch, Watches};
use crate::{Overview, PendingFindings, RegionCondition, Selection};
use types::Timestamp;
use types::{ClusterKind, Instant};

const NOW_SECONDS: u64 = 1_800_000_000;

/// The overview when the same answers have come for long.
fn lasting(poll: &Poll) -> Overview {
    let mut poll = poll.clone();
    let mut findings = PendingFindings::default();
    findings.track(&mut poll, Instant::ORIGIN);
    findings.track(&mut poll, Instant::ORIGIN + GRACE);
    assert!(!findings.is_open(Instant::ORIGIN));
    Overview::new(&poll, NOW_SECONDS * 1000)
}

fn find(poll: &Poll) -> Vec<Problem> {
    lasting(poll).problems
}

fn kinds(poll: &Poll) -> Vec<Kind> {
    find(poll).into_iter().map(|problem| problem.kind).collect()
}

fn counts(poll: &Poll) -> [usize; 4] {
    let conditions =
        [RegionCondition::NoQuorum, RegionCondition::Frozen, RegionCondition::Stalled, RegionCondition::LacksReplica];
    conditions.map(|condition| lasting(poll).unhealthy_regions.of(condition))
}

/// Regions 7 and 9, led by store 2, on stores that give their evidence.
fn proven() -> Poll {
    let mut poll = poll(regions([7, 9]));
    poll.regions[0].end_key.0 = "m".into();
    poll.regions[1].start_key.0 = "m".into();
    poll.settings.replicas = Some(3);
    for (store, now) in &mut poll.probes.answers {
        let silence_ms = (1..=3).filter(|other| *other != store.0).map(|other| (other, 0)).collect();
        now.vitals = Some(Vitals { silence_ms, ..Vitals::default() });
    }
    vitals(&mut poll, 2).led = [7, 9].into();
    assert_eq!(find(&poll), []);
    poll
}

fn vitals(poll: &mut Poll, store: u64) -> &mut Vitals {
    poll.probes.answers.get_mut(&StoreId(store)).unwrap().vitals.as_mut().unwrap()
}

/// Three stores of an earlier release that are healthy, with free space on their disks.
fn poll(regions: Value) -> Poll {
    let store = |id: u64| -> Store {
        let identity = json!({ "id": id, "address": format!("store-{id}:1"), "state_name": "Up" });
        let status = json!({ "capacity_bytes": 1000, "available_bytes": 500 });
        serde_json::from_value(json!({ "store": identity, "status": status })).unwrap()
    };
    let mut poll = Poll { stores: vec![store(1), store(2), store(3)], ..Poll::default() };
    poll.probes.answers = [1, 2, 3].map(|id| (StoreId(id), StoreNow::default())).into();
    poll.regions = serde_json::from_value(regions).unwrap();
    poll
}

fn regions(ids: impl IntoIterator<Item = u64>) -> Value {
    let peers = [1, 2, 3].map(|store| json!({ "store_id": store, "role_name": "Voter" }));
    ids.into_iter().map(|id| json!({ "id": id, "peers": peers, "leader": { "store_id": 2 } })).collect()
}

fn silence(poll: &mut Poll, stores: &[u64]) {
    for store in stores.iter().copied().map(StoreId) {
        poll.probes.answers.remove(&store);
        poll.probes.unanswered.insert(store, "refused".to_owned());
        poll.probes.silent.insert(store);
    }
}

fn texts(poll: &Poll) -> Vec<String> {
    find(poll).iter().map(|problem| own_text(problem).to_owned()).collect()
}

/// Without the hint of its kind, and without its remedies.
fn own_text(problem: &Problem) -> &str {
    problem.finding.strip_suffix(problem.kind.hint().unwrap_or_default()).unwrap().trim_end()
}

#[test]
fn a_cluster_that_is_well_has_no_problem() {
    assert_eq!(find(&poll(regions([7, 9]))), []);
}

#[test]
fn rows_show_the_roles_that_stores_tell() {
    let peers = json!([
        { "store_id": 1, "role": 0, "role_name": "Voter" },
        { "store_id": 2, "role": "learner" },
        { "store_id": 3, "role": "incoming_voter" },
    ]);
    let overview = Overview::new(&poll(json!([{ "id": 7, "peers": peers }])), 0);
    let roles: Vec<&str> = overview.regions[0].members.iter().map(|member| member.role.as_str()).collect();
    assert_eq!(roles, ["Voter", "Learner", "IncomingVoter"]);
}

#[test]
fn regions_without_a_quorum_come_first() {
    let mut poll = poll(regions([7, 9]));
    silence(&mut poll, &[2, 3]);
    let problems = find(&poll);
    let kinds: Vec<Kind> = problems.iter().map(|problem| problem.kind).collect();
    assert_eq!(kinds, [Kind::NoQuorum, Kind::StoreSilent, Kind::StoreSilent, Kind::ReplicasMissing]);
    let expected = "Regions 7 and 9 have no quorum: stores 2 and 3 do not answer. The keys can be neither read nor written. \
        Before a recovery, read its plan with `raftyard ctl recover --failed 2,3`, and switch the stores off for good. \
        Start stores 2 and 3, or repair the network of stores 2 and 3. If the failed stores are lost for good, \
        run `raftyard ctl recover --failed 2,3 --accept newest` (this cannot be undone).";
    assert_eq!(problems[0].text, expected);
    assert_eq!((&problems[0].region_ids[..], &problems[0].store_ids[..]), (&[7, 9][..], &[2, 3][..]));
    assert_eq!(
        problems[1].text,
        "Store 2 (store-2:1) does not answer: refused. Start store 2, or repair the network of store 2."
    );
}

#[test]
fn one_silent_store_of_three_costs_no_quorum() {
    let mut poll = poll(regions([7]));
    silence(&mut poll, &[2]);
    assert_eq!(
        texts(&poll),
        [
            "Store 2 (store-2:1) does not answer: refused.",
            "Region 7 lacks a replica: the members on store 2 are out of reach."
        ]
    );
}

#[test]
fn many_regions_make_one_sentence() {
    let mut poll = poll(regions(1..=500));
    silence(&mut poll, &[2, 3]);
    let problem = &find(&poll)[0];
    assert!(problem.text.starts_with("Regions 1, 2, 3, 4, 5, 6, 7, 8, 9, 10 and 490 more have"), "{problem:?}");
    assert_eq!(problem.region_ids.len(), LISTED);
}

#[test]
fn regions_that_were_not_looked_at_are_told_by_the_stores() {
    let mut poll = poll(regions([7]));
    let lacking = StoreNow { regions_without_leader: vec![800], ..StoreNow::default() };
    poll.probes.answers.insert(StoreId(1), lacking.clone());
    assert_eq!(find(&poll), [], "store 1 may be cut off");
    poll.probes.answers.insert(StoreId(2), lacking);
    assert!(texts(&poll)[0].starts_with("Region 800 has no quorum: the members elect no leader."));
}

#[test]
fn disks_are_judged_by_what_is_free() {
    let mut poll = poll(regions([7]));
    poll.stores[0].status.available_bytes = Some(0);
    poll.stores[1].status.available_bytes = Some(49);
    poll.stores[2].status.available_bytes = Some(50);
    let full = StoreNow { disk_full: true, ..StoreNow::default() };
    let found = texts(&poll);
    assert_eq!(found.len(), 2, "{found:?}");
    assert!(found[0].starts_with("The disk of store 1 is full"), "{found:?}");
    assert_eq!(found[1], "The disk of store 2 is nearly full: 4 % of it is free.");
    poll.probes.answers.insert(StoreId(3), full);
    assert!(texts(&poll)[1].starts_with("The disk of store 3 is full"));
    // A store that has not reported yet has a disk of no size.
    poll.stores[0].status.capacity_bytes = Some(0);
    assert_eq!(texts(&poll).len(), 2);
}

#[test]
fn unhealthy_members_and_replicas_are_named() {
    let mut poll = poll(regions([7, 9]));
    for region in &mut poll.regions {
        region.down_peers = serde_json::from_value(json!([{ "peer": { "store_id": 3 } }])).unwrap();
    }
    let pending = json!([{ "store_id": 1 }, { "store_id": 2, "role_name": "Learner" }]);
    poll.regions[0].pending_peers = serde_json::from_value(pending).unwrap();
    let now = json!({ "differing_regions": [{ "region_id": 9 }], "state": "starting" });
    poll.probes.answers.insert(StoreId(1), serde_json::from_value(now).unwrap());
    poll.pd_error = Some("refused".to_owned());
    let expected = [
        "On store 1 the replicas of region 9 differ from those of the leaders.",
        "Store 1 does not serve: its state is \"starting\".",
        "The coordinator does not answer (refused). Transactions and new clients wait, and no region is moved.",
        "Regions 7 and 9 lack a replica: the members on store 3 are out of reach.",
        "The members of regions 7 and 9 on store 3 are down.",
        "The member of region 7 on store 1 is not up to date yet.",
    ];
    assert_eq!(texts(&poll), expected);
}

#[test]
fn a_store_that_only_the_placement_driver_misses_is_a_problem() {
    let mut poll = poll(regions([7]));
    poll.stores[0].store.state_name = "Disconnected".to_owned();
    assert!(texts(&poll)[0].starts_with("Store 1 (store-1:1) is Disconnected"));
}

#[test]
fn frozen_and_stalled_regions_are_named() {
    let mut poll = proven();
    (vitals(&mut poll, 2).frozen, vitals(&mut poll, 2).stalled) = ([7].into(), [9].into());
    vitals(&mut poll, 1).behind = [9].into();
    let expected = [
        "Region 7 is frozen for a merge that does not end. The keys can be neither read nor written.",
        "Region 9 takes no write: the leader's entries are not committed or not applied.",
    ];
    assert_eq!((texts(&poll), counts(&poll)), (expected.map(String::from).to_vec(), [0, 1, 1, 0]));
}

#[test]
fn a_region_without_proof_is_a_problem_though_no_store_complains() {
    let mut poll = proven();
    vitals(&mut poll, 2).led = [9].into();
    vitals(&mut poll, 2).unproven = [9].into();
    assert_eq!((kinds(&poll), counts(&poll)), (vec![Kind::NoQuorum, Kind::RegionsStalled], [1, 0, 1, 0]));
    vitals(&mut poll, 2).unproven.clear();
    poll.probes.answers.insert(StoreId(3), StoreNow::default());
    assert_eq!(kinds(&poll), [], "a store of an earlier release may lead the region");
}

#[test]
fn elections_splits_and_merges_that_end_are_no_problem() {
    let mut findings = PendingFindings::default();
    let first = Instant::ORIGIN;
    // Each look meets another region in a change, for much longer than a finding may last.
    for look in 0..10 {
        let mut poll = proven();
        let at = look as usize % 2;
        let region = poll.regions[at].id;
        vitals(&mut poll, 2).unproven = [region].into();
        poll.regions[at].pending_peers = poll.regions[at].peers[..1].to_vec();
        poll.regions[at].end_key.0 = ["g", "z"][at].into();
        findings.track(&mut poll, first + GRACE / 2 * look);
        assert_eq!(findings.is_open(first), look == 0, "only the first look's findings delay the verdict");
        assert_eq!(Overview::new(&poll, 0).problems, []);
    }
}

#[test]
fn an_outage_is_not_forgotten_when_its_cause_goes() {
    let unled = || {
        let mut poll = proven();
        vitals(&mut poll, 2).led = [9].into();
        poll
    };
    let mut without_quorum = unled();
    let mut unknown = unled();
    vitals(&mut without_quorum, 2).leaderless = [7].into();
    unknown.probes.answers.remove(&StoreId(3));
    unknown.probes.unanswered.insert(StoreId(3), "refused".to_owned());
    for mut poll in [without_quorum, unknown] {
        let mut findings = PendingFindings::default();
        let first = Instant::ORIGIN;
        findings.track(&mut poll, first);
        assert!(!findings.is_open(first), "this look has a verdict");
        let mut poll = unled();
        findings.track(&mut poll, first + GRACE / 2);
        assert!(findings.is_open(first), "region 7 has not served yet");
        findings.track(&mut poll, first + GRACE);
        assert_eq!(Overview::new(&poll, 0).problems[0].kind, Kind::NoQuorum);
    }
}

#[test]
fn what_a_silent_placement_driver_has_hidden_delays_the_verdict() {
    let mut findings = PendingFindings::default();
    let first = Instant::ORIGIN;
    findings.track(&mut Poll { pd_error: Some("no answer".to_owned()), ..Poll::default() }, first);
    let mut poll = proven();
    poll.regions[0].end_key.0 = "g".into();
    for (look, is_open) in [(2, true), (3, true), (4, false)] {
        findings.track(&mut poll, first + GRACE / 2 * look);
        assert_eq!(findings.is_open(first), is_open);
        assert_eq!(Overview::new(&poll, 0).problems.is_empty(), is_open);
    }
}

#[test]
fn a_finding_follows_its_keys_from_a_region_to_a_gap_that_shrinks() {
    let mut findings = PendingFindings::default();
    let first = Instant::ORIGIN;
    let mut poll = proven();
    vitals(&mut poll, 2).led = [9].into();
    findings.track(&mut poll, first);
    for (look, end, kinds) in [(1, "c", &[][..]), (2, "g", &[Kind::NoRegion])] {
        let mut poll = proven();
        poll.regions[0].end_key.0 = end.into();
        findings.track(&mut poll, first + GRACE / 2 * look);
        assert_eq!(findings.is_open(first), kinds.is_empty());
        assert_eq!(Overview::new(&poll, 0).problems.iter().map(|problem| problem.kind).collect::<Vec<_>>(), kinds);
    }
}

#[test]
fn keys_without_a_region_are_named() {
    let mut poll = proven();
    poll.regions[0].end_key.0 = "g".into();
    poll.regions[1].end_key.0 = "z".into();
    assert!(texts(&poll)[0].contains("keys from 67 (hex) to 6D (hex), and for 1 more"), "{:?}", texts(&poll));
    poll.regions.clear();
    assert!(texts(&poll)[0].contains("from the first key to the last key"));
}

#[test]
fn two_stores_that_do_not_hear_each_other_are_named() {
    let mut poll = proven();
    vitals(&mut poll, 3).silence_ms.insert(1, 700);
    assert_eq!(texts(&poll), ["Stores 1 and 3 are cut off from each other."]);
    vitals(&mut poll, 2).silence_ms.insert(1, 700);
    assert_eq!(counts(&poll), [0, 0, 0, 2], "the leader does not reach store 1");
}

#[test]
fn a_dead_store_leads_nothing_does_not_catch_up_and_has_no_busy_regions() {
    let mut poll = proven();
    poll.probes.answers.remove(&StoreId(2));
    poll.probes.unanswered.insert(StoreId(2), "refused".to_owned());
    poll.stores[1].status.leader_count = 2;
    vitals(&mut poll, 1).led = [7, 9].into();
    for region in &mut poll.regions {
        (region.written_bytes, region.pending_peers) = (1 << 20, region.peers[1..2].to_vec());
    }
    // The coordinator has heard of the store a moment ago, but both neighbours miss it.
    [1, 3].into_iter().for_each(|store| _ = vitals(&mut poll, store).silence_ms.insert(2, 700));
    poll.probes.judge(&poll.stores, true);
    assert_eq!((kinds(&poll), counts(&poll)), (vec![Kind::StoreSilent, Kind::ReplicasMissing], [0, 0, 0, 2]));
    let overview = lasting(&poll);
    assert_eq!((overview.stores[1].leaders, overview.regions[0].leader, overview.busiest(10).len()), (0, Some(1), 0));
    let listed = overview.regions_from(b"n", Some(RegionCondition::LacksReplica));
    assert_eq!(listed.map(|region| region.id).collect::<Vec<_>>(), [9]);
}

#[test]
fn members_on_a_store_that_was_given_up_are_missing() {
    let mut poll = proven();
    poll.stores.truncate(2);
    poll.probes.answers.remove(&StoreId(3));
    poll.regions[0].pending_peers = poll.regions[0].peers[2..].to_vec();
    poll.probes.miss_lost_stores(&poll.stores, &poll.regions);
    let expected = "Regions 7 and 9 lack a replica: store 3 was given up, and no other store has taken over yet.";
    assert_eq!(texts(&poll), [expected]);
    assert_eq!(counts(&poll), [0, 0, 0, 2]);
}

#[test]
fn a_slow_repair_names_its_rate_and_timeouts_and_asks_for_no_server() {
    let mut poll = proven();
    poll.regions.truncate(1);
    poll.regions[0].approximate_size = 256;
    poll.regions[0].peers[2].role_name = "Learner".to_owned();
    for left_mib in [200_u64, 199] {
        let copies = json!({ "left_bytes": { "7": left_mib << 20 }, "bytes_per_second": 3 << 19, "timed_out": 2 });
        poll.stores[2].status.copies = serde_json::from_value(copies).unwrap();
        poll.stores[2].status.is_low_on_space = true;
        let problems = lasting(&poll).problems;
        let problem = problems.iter().find(|problem| problem.kind == Kind::ReplicasMissing).unwrap();
        assert!(problem.text.contains("One copy is under way at 1.5MiB a second"), "{}", problem.text);
        assert!(problem.text.contains("2 copies have timed out"), "{}", problem.text);
        assert_eq!(problem.remedies, [types::Remedy::wait_for_copied_mib(left_mib + 1)]);
    }
}

#[test]
fn a_region_with_too_few_voters_lacks_a_replica() {
    let mut poll = proven();
    poll.regions[1].peers[0].role_name = "Learner".to_owned();
    assert_eq!(
        texts(&poll),
        ["Region 9 lacks a replica: there are fewer voters than replication.max-replicas asks for."]
    );
}

#[test]
fn voters_that_do_not_catch_up_are_named() {
    let mut poll = proven();
    (vitals(&mut poll, 2).lagging, vitals(&mut poll, 3).behind) = ([7, 9].into(), [9].into());
    let expected = [
        "Region 7 has a voter that does not catch up with the leader.",
        "The member of region 9 on store 3 is not up to date yet.",
    ];
    assert_eq!(texts(&poll), expected);
}

#[test]
fn much_garbage_in_blob_files_that_stays_is_a_warning() {
    let found = |mib: u64, stuck_seconds: u64, obstacle: Option<&str>| {
        let mut poll = proven();
        let garbage = json!({ "bytes": mib << 20, "stuck_seconds": stuck_seconds, "obstacle": obstacle });
        poll.probes.answers.get_mut(&StoreId(3)).unwrap().blob_garbage = serde_json::from_value(garbage).unwrap();
        find(&poll)
    };
    assert_eq!([found(63, 3600, None), found(64, 3599, None)], [[], []]);
    for (obstacle, cause) in [(Some("no-space"), "no space"), (Some("pinned"), "a long read"), (None, "too slow")] {
        let [problem] = &found(64, 3600, obstacle)[..] else { panic!("one problem for {obstacle:?}") };
        assert!(problem.kind == Kind::BlobGarbageStays && !problem.is_critical && problem.store_ids == [3]);
        assert!(problem.text.contains("64 MiB") && problem.text.contains(cause), "{problem:?}");
    }
}

#[test]
fn expiry_that_is_behind_and_its_clocks_are_warnings() {
    let with = |expiry: Value| {
        let mut poll = proven();
        poll.probes.answers.get_mut(&StoreId(3)).unwrap().expiry = serde_json::from_value(expiry).unwrap();
        poll
    };
    assert_eq!(kinds(&with(json!({ "state": "on", "lag_seconds": 599, "clock_offset_ms": -2000 }))), []);
    assert_eq!(kinds(&with(json!({ "state": "on", "lag_seconds": 600 }))), [Kind::ExpiryBehind]);
    let without_time = texts(&with(json!({ "state": "on", "lag_seconds": 600 })));
    assert!(without_time[0].contains("hears the clock of no other store"), "{without_time:?}");
    assert_eq!(kinds(&with(json!({ "state": "left-out" }))), [Kind::TtlMissing]);
    let behind = texts(&with(json!({ "state": "on", "clock_offset_ms": -61_000 })));
    assert!(behind[0].starts_with("The clock of store 3 is 61 s behind the time"), "{behind:?}");
    let waits = with(json!({ "state": "waits", "waits_for": 2 }));
    assert_eq!(kinds(&waits), []);
    assert_eq!(super::notices(&waits), ["TTL is not on until store 2 runs with `storage.enable-ttl = true`."]);
}

#[test]
fn a_damaged_store_is_named_with_its_next_step() {
    let text = |is_lasting: bool, repair: Value| {
        let mut poll = proven();
        let damage = json!({ "cause": "bad 000012.sst", "is_lasting": is_lasting, "regions": [9] });
        poll.probes.answers.get_mut(&StoreId(3)).unwrap().damage = serde_json::from_value(damage).unwrap();
        poll.stores[2].repair = serde_json::from_value(repair).unwrap();
        let [problem] = &find(&poll)[..] else { panic!("one problem") };
        assert!(problem.kind == Kind::StoreDamaged && problem.is_critical && problem.region_ids == [9]);
        problem.text.clone()
    };
    assert!(text(false, Value::Null).starts_with("Store 3 cannot read its data in region 9: bad 000012.sst. It tries"));
    assert!(text(true, Value::Null).contains("replace it"));
    let repair = json!({ "cause": "bad 000012.sst", "state": "scrubbing", "detail": "it waits" });
    assert_eq!(
        text(true, repair),
        "Store 3 is damaged in region 9: bad 000012.sst. It does not compact meanwhile, so its disk fills. It waits. \
         See docs/failures.md#a-stores-disk-is-damaged-or-lost."
    );
    assert!(text(false, json!({ "state": "suspected" })).starts_with("Store 3 may be damaged in region 9"));

    let mut poll = proven();
    poll.stores[2].repair = serde_json::from_value(json!({ "state": "rebuilt", "detail": "check its disk" })).unwrap();
    assert_eq!((kinds(&poll), super::notices(&poll)), (vec![], vec!["Store 3 is new: check its disk.".to_owned()]));
    let drained = json!({ "store": { "id": 9 }, "repair": { "state": "drained", "cause": "7.sst", "detail": "look" } });
    poll.removed = vec![serde_json::from_value(drained).unwrap()];
    assert_eq!((kinds(&poll), &*super::notices(&poll)[1]), (vec![], "Store 9 was damaged: 7.sst. Look."));
    poll.probes.answers.get_mut(&StoreId(1)).unwrap().scrub_error = Some("no space".to_owned());
    assert_eq!(kinds(&poll), [Kind::NotChecked]);
}

#[test]
fn stores_with_shut_engines_are_named_for_a_recovery() {
    let mut poll = proven();
    for store in [2, 3] {
        let damage = json!({ "cause": "a lost tail", "is_lasting": true, "is_shut": true });
        let now = serde_json::from_value(json!({ "state": "starting", "damage": damage })).unwrap();
        poll.probes.answers.insert(StoreId(store), now);
    }
    let problems = find(&poll);
    let says = |words: &str| problems.iter().any(|problem| problem.text.contains(words));
    assert!(says("Store 2 is damaged: a lost tail. It stays shut") && says("recover --failed 2,3"), "{problems:?}");
}

#[test]
fn stores_that_wait_for_their_disks_get_no_recovery_and_no_repair_of_the_network() {
    let mut poll = proven();
    for store in [2, 3] {
        let damage = json!({ "cause": "Input/output error", "is_shut": true });
        let now = serde_json::from_value(json!({ "state": "starting", "damage": damage })).unwrap();
        poll.probes.answers.insert(StoreId(store), now);
        poll.stores[store as usize - 1].store.state_name = "Disconnected".to_owned();
    }
    let problems = find(&poll);
    assert!(problems.iter().any(|problem| problem.kind == Kind::StoreDamaged), "{problems:?}");
    assert!(problems.iter().flat_map(|problem| &problem.remedies).all(types::Remedy::is_passive), "{problems:?}");
}

#[test]
fn keys_without_a_whole_replica_or_with_two_histories_are_named() {
    let mut poll = proven();
    for (store, regions) in [(1, vec![7, 9]), (2, vec![7, 9]), (3, vec![9])] {
        let damage = serde_json::from_value(json!({ "cause": "bad", "regions": regions })).unwrap();
        poll.probes.answers.get_mut(&StoreId(store)).unwrap().damage = damage;
    }
    let first = find(&poll).remove(0);
    assert!(first.text.starts_with("Region 9, between 6D (hex) and the last key, has no whole replica"), "{first:?}");
    assert_eq!((first.kind, first.region_ids), (Kind::NoWholeReplica, vec![9]));

    for (region, start) in [(7, "Region 7, between the first key and 6D (hex), has two"), (2, "Region 2 has two")] {
        let mut poll = proven();
        vitals(&mut poll, 3).diverged = [region].into();
        let [problem] = &find(&poll)[..] else { panic!("one problem") };
        assert!(problem.kind == Kind::HistoryDiverged && problem.store_ids == [3] && problem.text.starts_with(start));
    }
}

#[test]
fn disks_that_are_slow_or_hang_are_named() {
    let mut poll = proven();
    vitals(&mut poll, 1).log_write_ms = 280;
    // The score falls slowly. A store that tells its recent writes knows better.
    poll.stores[2].status.slow_score = 100;
    let slow = "The disk of store 1 is slow: a write of its log takes 280 ms or more. Look at its disk.";
    assert_eq!(texts(&poll), [slow]);
    poll.probes.answers.insert(StoreId(3), StoreNow::default());
    let scored = "The disk of store 3 is slow: its slow score is 100. Look at its disk.";
    assert_eq!(find(&poll)[0].remedies, [Remedy::run("store evict 1")]);
    assert_eq!(texts(&poll)[1], scored);
    let mut poll = proven();
    vitals(&mut poll, 2).hangs_ms = 9000;
    vitals(&mut poll, 1).silence_ms.insert(2, 9000);
    assert_eq!(kinds(&poll), [Kind::RegionsStalled, Kind::StoreHangs]);
}

#[test]
fn repairs_that_cannot_proceed_are_named() {
    let drain = |because: &str, needs_people: Option<bool>| {
        let mut poll = proven();
        let drain = json!({ "regions": 2, "waiting": [{ "because": because, "needs_people": needs_people }] });
        poll.stores[0].draining = serde_json::from_value(drain).unwrap();
        texts(&poll)
    };
    for flag in [Some(true), None] {
        assert_eq!(drain("no room", flag), ["The drain of store 1 is stuck: no room."]);
    }
    assert!(drain("busy", Some(false)).is_empty() && drain("see schedule.store-limit", None).is_empty());
    let mut poll = proven();
    poll.stores[2].status.is_low_on_space = true;
    poll.settings.halted_by = Some("schedule.halt-scheduling");
    assert_eq!(kinds(&poll), [Kind::RepairsStalled, Kind::LowOnSpace]);
}

#[test]
fn an_operator_stands_still_unless_it_copies_data() {
    let after = |seconds: f64, snapshots: u64| {
        let mut poll = proven();
        poll.regions[0].peers.push(serde_json::from_value(json!({ "store_id": 4, "role_name": "Learner" })).unwrap());
        poll.stores[1].status.sending_snap_count = snapshots;
        poll.operators = serde_json::from_value(json!([{ "region_id": 7, "standstill_seconds": seconds }])).unwrap();
        kinds(&poll) == [Kind::RepairsStalled]
    };
    assert_eq!([after(29.0, 0), after(31.0, 0), after(31.0, 1), after(601.0, 1)], [false, true, false, true]);
}

#[test]
fn certificates_are_named_thirty_days_before_their_end() {
    let mut poll = proven();
    for (now, left) in poll.probes.answers.values_mut().zip([30 * 86_400, 30 * 86_400 - 1, 0]) {
        now.certificate_expires_at = Some(NOW_SECONDS + left);
    }
    poll.coordinator.certificate_expires_at = Some(NOW_SECONDS + 60);
    let expected = [
        "The certificate of store 2 expires in 29 days: renew it.",
        "The certificate of store 3 has expired: renew it.",
        "The certificate of the coordinator expires within a day: renew it.",
    ];
    assert_eq!(texts(&poll), expected);
}

#[test]
fn what_was_not_examined_is_not_well() {
    let mut poll = proven();
    poll.unanswered.push(("its operators", "refused".to_owned()));
    poll.region_count = 3;
    assert_eq!(kinds(&poll), [Kind::NotChecked, Kind::NotChecked]);
}

/// [`proven`] under a coordinator that tells this of its schedulers.
fn balanced(balance: Value) -> Poll {
    Poll { balance: serde_json::from_value(balance).unwrap(), ..proven() }
}

#[test]
fn replicas_are_counted_by_the_rule_of_their_region() {
    let rules = |first: u64, second: u64| json!({ "rules": [{ "end_key": "6D", "replicas": first }, { "start_key": "6D", "replicas": second }] });
    assert_eq!(
        texts(&balanced(rules(3, 5))),
        ["Region 9 lacks a replica: there are fewer voters than a rule asks for."]
    );
    let mut poll = balanced(rules(1, 3));
    poll.regions[0].peers.retain(|peer| peer.store_id == 2);
    assert_eq!(find(&poll), []);
    poll.balance.rules.remove(0);
    assert_eq!(find(&poll)[0].region_ids, [7]);
}

#[test]
fn slow_and_shedding_stores_are_named_once() {
    let mut poll = balanced(json!({ "stores": [{ "id": 1, "slowness": "slow" }, { "id": 3, "is_shedding": true }] }));
    for log_write_ms in [0, 400] {
        vitals(&mut poll, 1).log_write_ms = log_write_ms;
        let found: Vec<_> =
            find(&poll).into_iter().map(|found| (found.kind, found.store_ids, found.is_critical)).collect();
        assert_eq!(found, [(Kind::StoreSlow, vec![1], false), (Kind::StoreSheds, vec![3], false)]);
    }
    let poll =
        balanced(json!({ "stores": [{ "id": 1, "slowness": "overloaded" }, { "id": 2, "slowness": "overloaded" }] }));
    assert_eq!(kinds(&poll), [Kind::StoresOverloaded]);
    assert!(texts(&poll)[0].starts_with("Stores 1 and 2 are slow."));
}

#[test]
fn an_unmet_rule_and_a_long_wait_for_reports_are_problems() {
    assert_eq!(kinds(&balanced(json!({ "unfit_regions": 2 }))), [Kind::RuleUnmet]);
    assert_eq!(kinds(&balanced(json!({ "waiting_seconds": 119 }))), []);
    assert_eq!(kinds(&balanced(json!({ "waiting_seconds": 120 }))), [Kind::SchedulersWait]);
}

#[test]
fn a_coordinator_against_its_rule_is_a_problem_only_if_it_cannot_move() {
    let poll = |will_move| balanced(json!({ "misplaced_coordinator": { "store_id": 2, "will_move": will_move } }));
    assert_eq!((kinds(&poll(false)), super::notices(&poll(false)).len()), (vec![Kind::RuleUnmet], 0));
    assert_eq!((kinds(&poll(true)), super::notices(&poll(true)).len()), (vec![], 1));
}

#[test]
fn evictions_and_pauses_are_shown_and_healthy() {
    let overview = lasting(&balanced(json!({
        "schedulers": [
            { "name": "load", "is_paused": true, "pause_left_seconds": 61 },
            { "name": "fill", "is_paused": true },
            { "name": "leaders" },
        ],
        "stores": [{ "id": 1, "is_evicted": true }, { "id": 3, "slowness": "recovering" }],
    })));
    assert_eq!(overview.problems, []);
    let expected = [
        "Store 1 is evicted: `raftyard ctl scheduler unevict 1` lets store 1 lead again.",
        "The scheduler load is paused for 2 more minutes.",
        "The scheduler fill is paused until `raftyard ctl scheduler resume fill`.",
        "Store 3 was slow a while ago, and gets no leaders yet.",
    ];
    assert_eq!(overview.notices, expected);
}

#[test]
fn an_eviction_is_a_problem_only_while_it_stands_still() {
    let evicted = |leaders: u64| {
        balanced(json!({
            "schedulers": [{ "name": "evict", "state": "working", "refusal": "no peer has caught up" }],
            "stores": [{ "id": 2, "is_evicted": true, "leaders": leaders }],
        }))
    };
    assert_eq!(texts(&evicted(2)), ["Store 2 is evicted, and still leads 2 regions: no peer has caught up."]);
    let mut findings = PendingFindings::default();
    let mut later = evicted(1);
    findings.track(&mut evicted(2), Instant::ORIGIN);
    findings.track(&mut later, Instant::ORIGIN + GRACE);
    assert!(!findings.is_open(Instant::ORIGIN) && later.lasting.is_empty());

    let mut poll = evicted(2);
    (poll.balance.schedulers[0].state, poll.balance.schedulers[0].refusal) = ("paused".to_owned(), None);
    assert!(texts(&poll)[0].contains("resume evict"), "{:?}", texts(&poll));
    poll.probes.answers.get_mut(&StoreId(2)).unwrap().leaders = Some(0);
    assert_eq!(kinds(&poll), [], "the store knows better than its reports");
    silence(&mut poll, &[2]);
    assert!(!kinds(&poll).contains(&Kind::EvictionStalled));
}

/// A healthy cluster whose stores have served transactions for a day, with a life time of ten minutes.
fn collecting(change: impl Fn(u64, &mut Collection)) -> Poll {
    let mut poll = proven();
    for (store, now) in &mut poll.probes.answers {
        let collection = now.collection.insert(Collection {
            gc_safe_point: 50,
            txn_safe_point: 50,
            age_seconds: Some(1400),
            serving_seconds: 86_400,
            life_time_seconds: 600,
            walks: true,
            ..Collection::default()
        });
        change(store.0, collection);
    }
    poll
}

#[test]
fn a_safe_point_stands_still_only_after_stores_had_time_to_move_it() {
    assert_eq!(lasting(&proven()).safe_points, None);
    assert_eq!(kinds(&collecting(|_, _| {})), []);
    for age in [Some(3600), None] {
        assert_eq!(kinds(&collecting(|_, now| now.age_seconds = age)), [Kind::SafePointStill]);
        assert_eq!(kinds(&collecting(|_, now| (now.age_seconds, now.serving_seconds) = (age, 60))), []);
        let by_others = lasting(&collecting(|_, now| (now.age_seconds, now.walks) = (age, false)));
        assert!(by_others.problems.is_empty() && by_others.notices[0].contains("gc.walks is off"), "{by_others:?}");
    }
    let one_is_behind = collecting(|store, now| {
        if store == 3 {
            (now.gc_safe_point, now.age_seconds) = (40, Some(3600));
        }
    });
    assert_eq!((kinds(&one_is_behind), lasting(&one_is_behind).safe_points.unwrap().gc), (vec![], 50));
}

#[test]
fn gc_passes_that_fail_are_a_problem_while_the_safe_point_moves() {
    let found = find(&collecting(|store, now| now.last_gc_error = (store == 2).then(|| "damage".to_owned())));
    let found: Vec<_> = found.iter().map(|problem| (problem.kind, own_text(problem))).collect();
    assert_eq!(found, [(Kind::SweepsFail, "Store 2 cannot delete old versions: damage.")]);
}

#[test]
fn a_store_below_the_level_of_its_cluster_is_a_problem() {
    let store = |store_id, program_level| StoreLevels { store_id, program_level, ..Default::default() };
    let stores = vec![store(1, Some(1)), store(2, Some(0)), store(3, None)];
    let upgrade = Upgrade { level: 1, demanded_level: 1, newest_level: 1, stores };
    let found = find(&Poll { upgrade: Some(upgrade), ..collecting(|_, _| ()) });
    let found: Vec<_> = found.iter().map(|problem| (problem.kind, &problem.store_ids[..])).collect();
    assert_eq!(found, [(Kind::StoreTooOld, &[2][..])]);
}

#[test]
fn prefixes_of_leases_must_not_differ() {
    let problems = |prefixes: [Option<&str>; 3]| {
        find(&collecting(|store, now| now.lease_prefix = prefixes[store as usize % 3].map(str::to_owned)))
    };
    assert_eq!(problems([Some("a"), None, Some("a")]), []);
    assert_eq!(problems([Some("a"), None, Some("b")])[0].store_ids, [2, 3]);
}

#[test]
fn a_stuck_etcd_port_is_a_problem() {
    let found = find(&collecting(|store, now| now.etcd_trouble = (store == 2).then(|| "no answer".to_owned())));
    let found: Vec<_> = found.iter().map(|problem| (problem.kind, own_text(problem))).collect();
    assert_eq!(found, [(Kind::EtcdStuck, "The etcd port of store 2 is stuck: no answer.")]);
}

#[test]
fn a_reaper_that_is_behind_is_a_problem() {
    let found = find(&collecting(|store, now| now.lease_trouble = (store == 2).then(|| "no answer".to_owned())));
    let found: Vec<_> = found.iter().map(|problem| (problem.kind, own_text(problem))).collect();
    assert_eq!(found, [(Kind::KeyLeasesStay, "Store 2 is behind with the expiry of key leases: no answer.")]);
}

#[test]
fn a_safe_point_that_stands_still_names_the_cause() {
    let text = |poll: &Poll| find(poll).into_iter().find(|problem| problem.kind == Kind::SafePointStill).unwrap().text;
    let still = collecting(|store, now| {
        now.age_seconds = Some(3600);
        now.last_error = (store == 2).then(|| "no answer".to_owned());
    });
    let barrier = |name: &str, safe_point, expired_at| Barrier {
        name: name.to_owned(),
        safe_point,
        expired_at,
        standby_fault: None,
    };
    let harmless = vec![barrier("later", 52, i64::MAX), barrier("expired", 50, 1)];
    let said = text(&Poll { barriers: harmless, ..still.clone() });
    assert!(said.contains("of the last 60 minutes are kept. Store 2 says: no answer. See"), "{said}");
    for (name, expected) in
        [("backup", r#"The barrier "backup" holds it"#), ("raftyard-store-3-77", "still uses store 3:")]
    {
        let said = text(&Poll { barriers: vec![barrier(name, 51, i64::MAX)], ..still.clone() });
        assert!(said.contains(expected) && !said.contains("says"), "{said}");
    }
    let mut frozen = still.clone();
    vitals(&mut frozen, 2).frozen = [9].into();
    assert!(text(&frozen).contains("Region 9 is unavailable"), "{}", text(&frozen));
    let mixed = collecting(|store, now| (now.age_seconds, now.walks) = (Some(3600), store != 2));
    assert!(text(&mixed).contains("gc.walks is off at store 2"), "{}", text(&mixed));
}

#[test]
fn a_hold_or_a_backup_within_its_time_is_no_problem() {
    let barrier =
        |name: &str| Barrier { name: name.to_owned(), safe_point: 51, expired_at: i64::MAX, standby_fault: None };
    let is_stuck = |seconds, is_held_back, names: &[&str]| {
        let old = collecting(|_, now| {
            (now.age_seconds, now.serving_seconds, now.is_held_back) = (Some(seconds), seconds, is_held_back);
        });
        kinds(&Poll { barriers: names.iter().copied().map(barrier).collect(), ..old }).contains(&Kind::SafePointStill)
    };
    let (hold, backup) = ("raftyard-hold-backup-once/7", "raftyard-backup-51");
    assert!(!is_stuck(200_000, false, &[hold]) && !is_stuck(3600, true, &[backup]));
    assert!(!is_stuck(3600, true, &[]), "the hold has just moved");
    let store = "raftyard-store-1-40";
    assert!(is_stuck(3600, true, &[store]) && !is_stuck(3600, true, &[hold, store]), "the hold's owner reads there");
    assert!(is_stuck(200_000, true, &[backup]) && is_stuck(3600, true, &[hold, "forgotten"]));
}

#[test]
fn only_pd_server_lists_its_safe_point_as_a_barrier() {
    for (kind, barriers) in [("", 0), ("txn", 1)] {
        let answer = json!({ "kind": kind, "service_gc_safe_points": [{ "service_id": "gc_worker" }] });
        assert_eq!(serde_json::from_value::<GcState>(answer).unwrap().barriers().len(), barriers);
    }
}

#[test]
fn locks_below_the_safe_point_are_a_problem() {
    let poll = collecting(|store, now| {
        if store > 1 {
            now.stale_locks = StaleLocks { count: store, regions: [2 * store + 3].into() };
        }
    });
    let [problem] = &find(&poll)[..] else { panic!("{:?}", find(&poll)) };
    assert!(problem.kind == Kind::StaleLocks && problem.text.contains("5 locks in regions 7 and 9"), "{problem:?}");
}

/// The id of the system region in [`hosted`].
const SYSTEM: u64 = 5;

/// A healthy cluster whose three stores host the coordinator.
fn hosted() -> Poll {
    let serving = Some(Serving { wanted_voters: 3, is_ready: true, ..Serving::default() });
    let region_id = Some(SYSTEM);
    let leader = Some(2);
    let voters = vec![1, 2, 3];
    let mut poll = proven();
    poll.hosting = Hosting { mode: Mode::Hosted, region_id, leader, voters, serving, ..Hosting::default() };
    vitals(&mut poll, 2).led.insert(SYSTEM);
    assert_eq!(find(&poll), []);
    poll
}

fn text(poll: &Poll, kind: Kind) -> String {
    find(poll).into_iter().find(|problem| problem.kind == kind).unwrap_or_else(|| panic!("{:?}", texts(poll))).text
}

#[test]
fn a_hosted_coordinator_needs_all_of_its_voters() {
    type Change = fn(&mut Poll);
    let changes: [(Change, &str); 5] = [
        (|poll| silence(poll, &[3]), "2 of 3 voters: store 3 is out of reach"),
        (|poll| _ = vitals(poll, 1).leaderless.insert(SYSTEM), "2 of 3 voters: store 1 is out of reach"),
        (|poll| _ = vitals(poll, 1).behind.insert(SYSTEM), "2 of 3 voters: store 1 is out of reach"),
        (|poll| poll.hosting.voters[0] = 8, "2 of 3 voters: store 8 is out of reach"),
        (|poll| poll.hosting.voters = vec![2], "1 of 3 voters: `raftyard ctl operator`"),
    ];
    for (change, expected) in changes {
        let mut poll = hosted();
        change(&mut poll);
        let text = text(&poll, Kind::CoordinatorVotersMissing);
        assert!(text.contains(expected), "{text}");
    }
    let mut poll = hosted();
    poll.hosting.serving = None;
    assert_eq!(kinds(&poll), [Kind::NotChecked]);
}

#[test]
fn an_election_of_the_coordinator_is_waited_for_and_no_region_is_blamed() {
    let mut poll = hosted();
    (poll.pd_error, poll.hosting.serving) = (Some("not leader".to_owned()), None);
    for now in poll.probes.answers.values_mut() {
        now.regions_without_leader.push(SYSTEM);
    }
    vitals(&mut poll, 2).stalled.insert(SYSTEM);
    let mut findings = PendingFindings::default();
    findings.track(&mut poll.clone(), Instant::ORIGIN);
    assert!(findings.is_open(Instant::ORIGIN));
    vitals(&mut poll, 2).unproven.insert(SYSTEM);
    assert_eq!((kinds(&poll), counts(&poll)), (vec![Kind::CoordinatorLeaderless], [0; 4]));
    silence(&mut poll, &[1, 3]);
    assert!(text(&poll, Kind::CoordinatorLeaderless).contains("Start stores 1 and 3, or"));
}

#[test]
fn a_new_cluster_says_what_it_waits_for() {
    let hosting = Hosting { mode: Mode::Empty, ..Hosting::default() };
    let empty = Poll { pd_error: Some("no such path".to_owned()), hosting, ..Poll::default() };
    assert_eq!(kinds(&empty), [Kind::NotFounded]);

    let mut poll = hosted();
    poll.hosting.serving.as_mut().unwrap().is_ready = false;
    assert!(text(&poll, Kind::AwaitsCopies).contains("copies under way"));
    poll.stores.pop();
    assert!(text(&poll, Kind::AwaitsCopies).contains("2 of 3 stores run. It needs 1 more store"));
}

#[test]
fn a_coordinator_that_has_moved_names_the_stores() {
    let mut poll = Poll { pd_error: Some("not leader".to_owned()), ..Poll::default() };
    poll.coordinator.moved_to = Some(vec!["a:1".to_owned(), "b:1".to_owned()]);
    assert_eq!(texts(&poll), ["This coordinator has moved into the stores: ask them with --pd a:1,b:1."]);
}

#[test]
fn a_clock_that_differs_is_named() {
    let mut poll = hosted();
    poll.hosting.serving.as_mut().unwrap().clocks = vec![Clock { store_id: 3, ahead_ms: -7400 }];
    assert_eq!(texts(&poll), ["The clock of store 3 is 7 s behind the cluster's clock: set the time on its machine."]);
}

#[test]
fn without_any_answer_nothing_is_claimed_about_the_stores() {
    let poll = Poll { pd_error: Some("no server answers at a:1, b:1".to_owned()), ..Poll::default() };
    assert_eq!(texts(&poll), ["The cluster cannot be examined: no server answers at a:1, b:1."]);
}

#[test]
fn calls_of_a_new_client_that_fail_for_long_are_critical() {
    let mut poll = hosted();
    poll.trial.refusals = [1, 3].map(|store| (StoreId(store), "not leader".to_owned())).into();
    poll.trial.failure = Some("no timestamp".to_owned());
    assert_eq!(Overview::new(&poll, 0).problems, [], "an election lets calls fail for a moment");
    let expected = [
        "A new client cannot connect at stores 1 and 3. GetMembers at store 1: not leader.",
        "The coordinator does not serve a new client: no timestamp.",
    ];
    assert_eq!(texts(&poll), expected);
    assert!(find(&poll).iter().all(|problem| problem.kind == Kind::ClientsRefused && problem.is_critical));
}

#[test]
fn membership_lists_are_compared_with_the_records() {
    let entry = |id: u64| Address { id, address: format!("store-{id}:1"), ..Address::default() };
    let mut poll = hosted();
    poll.trial.membership_lists = [1, 2, 3].map(|store| (StoreId(store), vec![entry(1), entry(2), entry(3)])).into();
    assert_eq!(find(&poll), []);
    poll.trial.membership_lists.get_mut(&StoreId(2)).unwrap().remove(0);
    poll.trial.membership_lists.get_mut(&StoreId(1)).unwrap()[2].address = "elsewhere:1".to_owned();
    let said = text(&poll, Kind::MembershipDiffers);
    assert!(
        said.starts_with("The membership lists of stores 1 and 2 lack") && said.contains("for stores 1 and 3."),
        "{said}"
    );
    silence(&mut poll, &[3]);
    assert!(text(&poll, Kind::MembershipDiffers).starts_with("The membership list of store 2 lacks"));
}

#[test]
fn two_stores_that_lead_the_same_keys_are_named() {
    let leading = |id: u64, from: &str, to: &str| {
        let mut poll = hosted();
        vitals(&mut poll, 3).led.insert(id);
        let other: Region = serde_json::from_value(json!({ "id": id, "start_key": from, "end_key": to })).unwrap();
        poll.led = poll.regions.iter().map(|region| (StoreId(2), region.clone())).collect();
        poll.led.push((StoreId(3), other));
        poll
    };
    let old = leading(4, "6E", "70");
    assert!(!old.needs_led() && Overview::new(&old, 0).problems.is_empty(), "the claim may come of a split");
    let [problem] = &find(&old)[..] else { panic!("{:?}", texts(&old)) };
    assert_eq!(
        (problem.kind, &problem.store_ids[..], &problem.region_ids[..]),
        (Kind::RegionsOverlap, &[2, 3][..], &[4, 9][..])
    );
    assert!(problem.is_critical && problem.text.contains("the leaders on store 3. Stop store 3"), "{problem:?}");
    assert_eq!(find(&leading(7, "", "6D"))[0].region_ids, [7], "two leaders of one region");

    let mut split = leading(4, "6E", "");
    split.led[1].1.end_key.0 = "n".into();
    assert_eq!(find(&split), [], "the coordinator has only missed a split");

    let mut slow = leading(4, "6D", "");
    slow.regions[1].epoch.version = 1;
    assert_eq!(find(&slow), [], "store 3 has not applied the split that has made region 9");
    slow.regions[1].peers[2].role_name = "Learner".to_owned();
    assert!(kinds(&slow).contains(&Kind::RegionsOverlap), "a lost store returns, and is to get a copy");
}

#[test]
fn a_merge_after_a_recovery_is_no_problem() {
    let mut poll = proven();
    poll.hosting.region_id = Some(2_000_000_000);
    vitals(&mut poll, 1).banned = [4].into();
    // The coordinator has heard of the merge before the source's leader has ended.
    vitals(&mut poll, 3).led = [5].into();
    assert_eq!(Overview::new(&poll, 0).problems, []);
}

#[test]
fn timestamps_are_compared_with_most_clocks() {
    const DAY: u64 = 86_400_000;
    const NOW: u64 = NOW_SECONDS * 1000;
    let at = |timestamp: u64, clocks: [Option<u64>; 3]| {
        let mut poll = Poll { kind: ClusterKind::TXN, ..proven() };
        poll.trial.timestamp_ms = Some(timestamp);
        poll.stores[0].store.last_heartbeat = NOW * 1_000_000;
        poll.probes.answers.values_mut().zip(clocks).for_each(|(now, clock)| now.unix_ms = clock);
        poll
    };
    let right = [Some(NOW); 3];
    assert_eq!(find(&at(NOW + 300_000, right)), [], "as after a recovery");
    assert_eq!(find(&at(NOW, [Some(NOW), Some(0), Some(NOW + DAY)])), []);
    assert_eq!(find(&at(NOW, [Some(0), None, None])), [], "one clock of three says nothing");
    for clocks in [right, [None; 3]] {
        let said = text(&at(NOW + 365 * DAY, clocks), Kind::TimestampsAhead);
        assert!(said.starts_with("Timestamps are 365 days ahead"), "{said}");
    }
    assert!(text(&at(NOW - DAY, right), Kind::ClockDiffers).starts_with("Timestamps are 24 hours behind"));
    let raw = lasting(&Poll { kind: ClusterKind::Raw, ..at(NOW + DAY, right) });
    assert!(raw.problems.is_empty() && raw.notices[0].contains("24 hours ahead"), "{raw:?}");
}

/// Stores with the labels `zone` and `host`, each written as `zone/host`. An empty value is no label.
fn located(mut poll: Poll, level: &str, locations: [&str; 3]) -> Poll {
    poll.settings.location_labels = vec!["zone".to_owned(), "host".to_owned()];
    poll.settings.isolation_level = level.to_owned();
    for (store, location) in poll.stores.iter_mut().zip(locations) {
        let labels = ["zone", "host"].into_iter().zip(location.split('/')).filter(|(_, value)| !value.is_empty());
        store.store.labels = labels.map(|(key, value)| Label { key: key.into(), value: value.into() }).collect();
    }
    poll
}

#[test]
fn replicas_that_fail_together_are_counted() {
    // Whether the regions break the level, and whether their majority is in one zone.
    for (level, locations, expected) in [
        ("zone", ["a/1", "b/1", "c/1"], [false, false]),
        ("zone", ["a/1", "A/2", "b/1"], [true, true]),
        ("zone", ["a/1", "b/1", "/1"], [true, false]),
        ("host", ["a/1", "a/2", "b/1"], [false, true]),
        ("", ["a/1", "a/2", "b/1"], [false, true]),
        ("host", ["a/1", "a/2", "a/3"], [false, false]),
        ("host", ["a/1", "a/2", "a/2"], [true, false]),
    ] {
        let poll = located(proven(), level, locations);
        let says =
            |words: &str| texts(&poll).iter().any(|text| text.starts_with("Regions 7 and 9") && text.contains(words));
        assert_eq!(["isolation-level", "most voters"].map(says), expected, "{level:?} {locations:?}");
        let count = lasting(&poll).unhealthy_regions.of(RegionCondition::NotIsolated);
        assert_eq!(count, if expected.contains(&true) { 2 } else { 0 }, "{level:?} {locations:?}");
    }
    let rule = json!({ "replicas": 3, "label_constraints": [{ "key": "zone", "op": "in", "values": ["a", "b"] }] });
    assert_eq!(find(&located(balanced(json!({ "rules": [rule] })), "", ["a/1", "a/2", "b/1"])), []);
    let hosted = located(hosted(), "", ["a/1", "a/2", "b/1"]);
    assert!(texts(&hosted).iter().any(|text| text.starts_with("The coordinator has most voters")));
}

#[test]
fn one_outage_is_one_message_and_hides_no_other_problem() {
    let mut poll = poll(regions([7, 9]));
    poll.stores[1].status.available_bytes = Some(10);
    poll.regions[0].down_peers = serde_json::from_value(json!([{ "peer": { "store_id": 1 } }])).unwrap();
    assert_eq!(lasting(&poll).outage, None);
    silence(&mut poll, &[2, 3]);
    let outage = lasting(&poll).outage.unwrap();
    assert_eq!(outage.cause, "Stores 2 and 3 are out of reach");
    assert!(!outage.serves);
    assert_eq!(outage.effect, "2 of 2 regions have no quorum, and do not serve. 2 of 2 regions lack a replica.");
    let others = kinds(&poll).into_iter().enumerate().filter(|(nth, _)| !outage.problems.contains(nth));
    assert_eq!(others.map(|(_, kind)| kind).collect::<Vec<_>>(), [Kind::DiskNearlyFull, Kind::MembersDown]);
}

#[test]
fn a_cluster_without_one_of_three_stores_is_only_degraded() {
    let mut poll = poll(regions([7, 9]));
    silence(&mut poll, &[3]);
    assert!(lasting(&poll).outage.unwrap().serves);
}

#[test]
fn regions_are_filtered_and_sorted() {
    let mut poll = proven();
    poll.regions[0].peers.pop();
    (poll.regions[0].reads_per_second, poll.regions[1].writes_per_second) = (Some(5), Some(8));
    poll.regions[1].approximate_size = 2;
    let overview = lasting(&poll);
    let all = Selection::default;
    let ids = |selection: Selection| selection.of(&overview).iter().map(|region| region.id).collect::<Vec<_>>();
    assert_eq!(ids(Selection { to: "m".into(), ..all() }), [7]);
    assert_eq!(ids(Selection { from: "m".into(), to: "n".into(), ..all() }), [9]);
    assert_eq!(ids(Selection { is_unhealthy: true, ..all() }), [7]);
    assert_eq!(ids(Selection { store: Some(3), ..all() }), [9]);
    let sorted = [Measure::Reads, Measure::Writes, Measure::Size].map(|by| ids(Selection { sort: Some(by), ..all() }));
    assert_eq!(sorted, [[7, 9], [9, 7], [9, 7]]);
    assert_eq!(overview.stores.iter().map(|store| store.requests_per_second).collect::<Vec<_>>(), [0, 13, 0]);
    silence(&mut poll, &[2]);
    assert_eq!(lasting(&poll).regions[1].writes_per_second, None, "the last report of a silent store");
}

#[test]
fn a_hold_is_a_problem_when_its_owner_should_have_moved_it() {
    const NOW_S: u64 = 1_000_000;
    let with_hold = |name: &str, age: u64, left: i64| {
        let safe_point = Timestamp::from_parts((NOW_S - age) * 1000, 0).get();
        let barrier =
            Barrier { name: name.to_owned(), safe_point, expired_at: NOW_S as i64 + left, standby_fault: None };
        let state = GcState { entries: Some(vec![barrier]), ..GcState::default() };
        Poll { holds: HoldRow::all(&state, NOW_S * 1000), ..collecting(|_, _| {}) }
    };
    for (name, healthy_age, kind) in [
        ("raftyard-hold-cache", 750, Kind::HoldForgotten),
        ("raftyard-hold-backup/7f", 60, Kind::BackupBehind),
        ("raftyard-hold-backup-once/7f", 5000, Kind::BackupBehind),
    ] {
        let shown = format!("{:?}", name.trim_start_matches("raftyard-hold-"));
        let healthy = lasting(&with_hold(name, healthy_age, 5000));
        assert!(healthy.problems.is_empty() && healthy.notices[0].contains(&shown), "{healthy:?}");
        let old = lasting(&with_hold(name, healthy_age + 1, 5000));
        assert!(
            old.problems[0].kind == kind && old.problems[0].text.contains(&shown) && old.notices.is_empty(),
            "{old:?}"
        );
        assert_eq!(with_hold(name, 9000, -1).holds, [], "it has expired");
    }
    assert_eq!(with_hold("export", 9000, 5000).holds, []);
}

#[test]
fn a_watch_that_stands_still_for_long_is_a_problem() {
    let stalled_for = |seconds| {
        let mut poll = collecting(|_, _| {});
        let stalled = vec![StalledWatch { seconds, reason: "key 61 is locked".to_owned() }];
        poll.probes.answers.get_mut(&StoreId(2)).unwrap().watches =
            Some(Watches { streams: 3, stalled, lag_seconds: 0 });
        texts(&poll)
    };
    assert!(stalled_for(9).is_empty());
    assert_eq!(stalled_for(40), ["A watch at store 2 has been stuck for 40 seconds: key 61 is locked."]);
}

#[test]
fn both_clusters_tell_the_lag_of_a_standby() {
    let told = |poll: Poll| {
        let found = lasting(&poll);
        assert!(found.problems.iter().all(|problem| problem.kind == Kind::StandbyBehind), "{:?}", found.problems);
        (found.problems.len(), found.problems.iter().map(|it| &it.text).chain(&found.notices).cloned().collect())
    };
    let at_standby = |lag_seconds, silent_seconds, is_consistent| {
        let standby = Some(crate::collection::Standby { lag_seconds, silent_seconds, is_consistent, fault: None });
        told(Poll { standby, ..collecting(|_, _| {}) })
    };
    let at_primary = |age_seconds, left_seconds| {
        let holds = vec![HoldRow {
            name: "standby/7".to_owned(),
            timestamp: 1,
            age_seconds,
            left_seconds,
            standby_fault: None,
        }];
        told(Poll { holds, ..collecting(|_, _| {}) })
    };
    let cases: [((usize, String), usize, &str); 9] = [
        (at_standby(Some(60), 1, true), 0, "It is 60 seconds behind"),
        (at_standby(Some(61), 1, true), 1, "If the replicator runs"),
        (at_standby(Some(61), 61, true), 1, "No replicator has worked for 61 seconds"),
        (at_standby(Some(1), 1, false), 1, "is not consistent"),
        (at_standby(None, 1, false), 1, "full sync has not ended"),
        (at_standby(None, 1, true), 1, "without a primary"),
        (at_primary(60, 100), 0, "cluster 7, is 60 seconds behind"),
        (at_primary(9000, 100), 1, "Old versions fill the disks"),
        (at_primary(9000, 0), 1, "Its hold has ended"),
    ];
    for ((problems, text), expected, part) in cases {
        assert!(problems == expected && text.contains(part), "{problems} problems, and no {part:?} in: {text}");
    }
}

#[test]
fn a_standby_that_is_behind_names_its_full_disks() {
    let standby =
        Some(crate::collection::Standby { lag_seconds: Some(61), silent_seconds: 1, is_consistent: true, fault: None });
    let mut poll = Poll { standby, ..collecting(|_, _| {}) };
    poll.probes.answers.values_mut().for_each(|answer| answer.disk_full = true);
    let found = lasting(&poll);
    let behind = found.problems.iter().find(|problem| problem.kind == Kind::StandbyBehind).unwrap();
    assert!(behind.text.contains("Its disks are full") && !behind.text.contains("wait for it"), "{}", behind.text);
}

#[test]
fn a_log_backup_stays_a_problem_after_the_end_of_its_hold() {
    let hold = Barrier {
        name: "raftyard-hold-backup/7f".to_owned(),
        safe_point: Timestamp::from_parts(1000, 0).get(),
        expired_at: 0,
        standby_fault: None,
    };
    let state = GcState { stopped_log_backups: vec![hold], ..GcState::default() };
    let found = lasting(&Poll { holds: HoldRow::all(&state, 2000), ..collecting(|_, _| {}) });
    assert!(
        found.problems[0].kind == Kind::BackupBehind && found.problems[0].text.contains("has stopped"),
        "{found:?}"
    );
}

#[test]
fn a_late_policy_a_failed_renewal_and_a_refused_caller_are_told() {
    let mut poll = proven();
    for (store, now) in &mut poll.probes.answers {
        now.policy_revision = [None, Some(4), Some(5)][store.0 as usize - 1];
        now.failed_renewal = (store.0 == 3).then(|| "another name".to_owned());
    }
    let found = Vec::from_iter(find(&poll).into_iter().map(|problem| (problem.kind, problem.store_ids[0])));
    assert_eq!(found, [(Kind::PolicyLate, 1), (Kind::PolicyLate, 2), (Kind::RenewalFailed, 3)]);
    assert!(find(&poll)[0].text.starts_with("Store 1 has an outdated copy of the users and roles: "));
    assert_eq!(Overview::new(&poll, NOW_SECONDS * 1000).problems.len(), 1, "a change may be on its way");

    let refused = Poll { pd_error: Some("permission denied".to_owned()), is_denied: true, ..Poll::default() };
    assert_eq!(kinds(&refused), [Kind::NotChecked]);
}

#[test]
fn a_port_without_tls_is_a_problem_only_if_no_operator_has_accepted_it() {
    use crate::answers::OpenPorts::{Exposed, Forced, Loopback};
    for (ports, is_problem) in [(Exposed, true), (Forced, false), (Loopback, false)] {
        let mut poll = collecting(|_, _| {});
        poll.probes.answers.get_mut(&StoreId(2)).unwrap().open_ports = Some(ports);
        assert_eq!(kinds(&poll), Vec::from_iter(is_problem.then_some(Kind::RightsUnenforced)));
        let is_noticed =
            notices(&poll).iter().any(|notice| notice.starts_with("Rights are on, but store 2 has no TLS"));
        assert_eq!(is_noticed, !is_problem);
    }
}
