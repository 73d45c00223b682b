//! Rules of splits and changes of members that need a hand on the inputs rather than a script.
use std::sync::{Arc, Mutex};

use apply::RegionApplier;
use engine::StateBatch;
use region::{
    Completion, ConsistencyEffect, Effect, Input, RangeInput, Read, ReadGrant, RegionConfig, RegionStatus, Request,
    Role,
};
use types::{ColumnFamily, KeyRange, MemberChange, PeerId, PeerRole, RequestError, Responder, StoreId};

use crate::support::cluster::{Answer, Cluster};

fn cluster(voters: &[u64], learners: &[u64]) -> Cluster {
    let mut cluster = Cluster::new(RegionConfig::default(), voters, learners);
    cluster.elect(voters[0]);
    cluster.trace.clear();
    cluster
}

fn three() -> Cluster {
    cluster(&[1, 2, 3], &[])
}

fn vote(id: u64) -> MemberChange {
    MemberChange::vote(PeerId(id), StoreId(id))
}

fn learn(id: u64) -> MemberChange {
    MemberChange::learn(PeerId(id), StoreId(id))
}

fn remove(id: u64) -> MemberChange {
    MemberChange::remove(PeerId(id), StoreId(id))
}

fn answer(cluster: &Cluster, name: &str) -> Option<Answer> {
    let answers = cluster.answers.lock().unwrap();
    answers.iter().find(|(other, _)| other == name).map(|(_, answer)| answer.clone())
}

/// The text of a refusal.
fn refusal(cluster: &Cluster, name: &str) -> String {
    match answer(cluster, name) {
        Some(Answer::Error(error)) => error.to_string(),
        other => panic!("{name} was not refused: {other:?}"),
    }
}

fn split(cluster: &mut Cluster, id: u64, cuts: &[(&str, u64)], name: &str) {
    let input = cluster.split(&cluster.region_of(id), cuts, true, name);
    cluster.round(id, vec![input]);
}

fn change(cluster: &mut Cluster, id: u64, changes: Vec<MemberChange>, name: &str) {
    let input = cluster.change_members(&cluster.region_of(id), changes, name);
    cluster.round(id, vec![input]);
}

/// Lets the leader's clock run while it hears of everyone who is not cut off.
fn run(cluster: &mut Cluster, leader: u64, ticks: u32) {
    for _ in 0..ticks {
        cluster.tick(leader);
        cluster.deliver_until_quiet();
    }
}

fn members(cluster: &Cluster, id: u64) -> Vec<(u64, PeerRole)> {
    cluster.region_of(id).peers.iter().map(|peer| (peer.id.0, peer.role)).collect()
}

/// Hanging writes hold memory that other regions need.
#[test]
fn a_write_without_a_quorum_ends_as_unknown_and_new_ones_are_refused_before() {
    let mut cluster = three();
    cluster.cut.extend([(1, 2), (2, 1), (1, 3), (3, 1)]);
    let proposal = cluster.proposal(cluster.header(), "a");
    cluster.round(1, vec![proposal]);
    run(&mut cluster, 1, 25);
    let proposal = cluster.proposal(cluster.header(), "b");
    cluster.round(1, vec![proposal]);
    assert!(refusal(&cluster, "b").contains("not the leader"), "{}", refusal(&cluster, "b"));
    assert_eq!(answer(&cluster, "a"), None);
    run(&mut cluster, 1, 300);
    assert!(refusal(&cluster, "a").contains("lost its quorum"));
}

#[test]
fn commands_of_the_store_wait_for_an_entry_of_the_leaders_term() {
    let mut cluster = three();
    cluster.member(2).holds_apply = true;
    cluster.elect(2);
    split(&mut cluster, 2, &[("m", 2)], "split");
    change(&mut cluster, 2, vec![remove(3)], "members");
    assert!(refusal(&cluster, "split").contains("has not applied an entry of its term"));
    assert!(refusal(&cluster, "members").contains("has not applied an entry of its term"));
}

#[test]
fn one_command_that_changes_the_epoch_is_in_flight_at_a_time() {
    let mut cluster = three();
    split(&mut cluster, 1, &[("m", 2)], "first");
    split(&mut cluster, 1, &[("p", 3)], "second");
    change(&mut cluster, 1, vec![remove(3)], "third");
    for name in ["second", "third"] {
        assert!(refusal(&cluster, name).contains("another change of the region is on its way"));
    }
    cluster.deliver_until_quiet();
    assert_eq!(answer(&cluster, "first"), Some(Answer::Split(vec![2, 1])));
    assert_eq!(cluster.region_of(1).range, KeyRange::new("m", "z"));
}

#[test]
fn another_epoch_is_refused_before_anything_is_proposed() {
    let mut cluster = three();
    let before = cluster.region_of(1);
    split(&mut cluster, 1, &[("m", 2)], "first");
    cluster.deliver_until_quiet();
    let last = cluster.member(1).region.as_ref().unwrap().status().last_index;
    let late = cluster.split(&before, &[("p", 3)], true, "late");
    cluster.round(1, vec![late]);
    let Some(Answer::Error(RequestError::EpochNotMatch { current, .. })) = answer(&cluster, "late") else {
        panic!("the split was not refused for its epoch")
    };
    // A client finds the other half of its keys in the answer.
    let ranges: Vec<_> = current.iter().map(|region| (region.id.0, region.range.clone())).collect();
    assert_eq!(ranges, [(1, KeyRange::new("m", "z")), (2, KeyRange::new("a", "m"))]);
    assert_eq!(cluster.member(1).region.as_ref().unwrap().status().last_index, last);
}

#[test]
fn splits_that_cannot_be_are_refused_before_anything_is_proposed() {
    let mut cluster = three();
    let long = "m".repeat(types::limits::MAX_KEY_BYTES + 1);
    let many: Vec<String> = (0..=types::limits::MAX_SPLIT_REGIONS).map(|n| format!("m{n:04}")).collect();
    let many: Vec<(&str, u64)> = many.iter().zip(10..).map(|(key, id)| (key.as_str(), id)).collect();
    let cases: [(&[(&str, u64)], &str); 5] = [
        (&[("m", 1 << 60)], "is no id of a region or a peer"),
        (&[("m", 2), ("c", 3)], "must ascend"),
        (&[("m", 1)], "given twice"),
        (&[(&long, 2)], "longer than the limit"),
        (&many, "split in steps"),
    ];
    for (number, (cuts, reason)) in cases.into_iter().enumerate() {
        let name = number.to_string();
        split(&mut cluster, 1, cuts, &name);
        assert!(refusal(&cluster, &name).contains(reason), "{}", refusal(&cluster, &name));
    }
    assert!(cluster.network.is_empty());
}

/// A read that was asked for before a split is not answered with what the parent kept.
#[test]
fn a_read_that_meets_a_split_is_refused() {
    let mut cluster = three();
    cluster.member(1).holds_apply = true;
    split(&mut cluster, 1, &[("m", 2)], "split");
    cluster.deliver_until_quiet();
    // Committed and not applied: the read is confirmed at the split's index or behind it.
    let read = cluster.read(cluster.header_of(1), "read");
    cluster.round(1, vec![read]);
    cluster.deliver_until_quiet();
    assert_eq!(answer(&cluster, "read"), None);
    cluster.member(1).holds_apply = false;
    cluster.round(1, Vec::new());
    assert!(matches!(answer(&cluster, "read"), Some(Answer::Error(RequestError::EpochNotMatch { .. }))));
}

/// A split that apply refuses keeps the version, so only the tenure tells that a waiting write has lost its latches
/// (T2).
#[test]
fn a_write_that_waits_behind_a_refused_split_has_lost_its_tenure() {
    let mut cluster = cluster(&[1], &[]);
    let (header, tenure) = (cluster.header_of(1), granted(&mut cluster, 1).tenure);
    let Input::Request(Request::Write(mut bound)) = cluster.proposal(header, "bound") else { unreachable!() };
    bound.tenure = Some(tenure.expect("the member leads"));
    let split = cluster.split(&cluster.region_of(1), &[("m", 2)], false, "split");
    // Apply knows a later change of members, and so refuses the split.
    let mut later = (*cluster.region_of(1)).clone();
    later.epoch.conf_ver += 1;
    let member = cluster.member(1);
    member.applier = RegionApplier::new(Arc::new(later), PeerId(1), member.apply_state());

    let inputs = vec![split, Input::Request(Request::Write(bound)), cluster.proposal(header, "free")];
    cluster.round(1, inputs);
    assert!(matches!(answer(&cluster, "split"), Some(Answer::Error(RequestError::EpochNotMatch { .. }))));
    assert!(matches!(answer(&cluster, "bound"), Some(Answer::Error(RequestError::StaleCommand { .. }))));
    assert_eq!(answer(&cluster, "free"), Some(Answer::Written));
}

/// The next read that a member grants: what it may be read by is taken away from it.
fn granted(cluster: &mut Cluster, id: u64) -> ReadGrant {
    let header = cluster.header_of(id);
    let grant = Arc::new(Mutex::new(None));
    let slot = Arc::clone(&grant);
    let responder = Responder::new(move |granted: Result<ReadGrant, RequestError>| {
        *slot.lock().unwrap() = Some(granted.unwrap());
    });
    cluster.round(id, vec![Input::Request(Request::Read(Read { header, responder }))]);
    cluster.deliver_until_quiet();
    let mut grant = grant.lock().unwrap();
    grant.take().unwrap()
}

/// V2. A reader with a grant reads later, beside the machine.
#[test]
fn an_extent_ends_before_apply_can_see_its_split() {
    let mut cluster = three();
    let grant = granted(&mut cluster, 1);
    assert!(!grant.range_guard.has_ended());
    cluster.member(1).holds_apply = true;
    run(&mut cluster, 1, 1);
    assert!(!grant.range_guard.has_ended(), "what users write leaves the data whole");
    split(&mut cluster, 1, &[("m", 2)], "split");
    cluster.deliver_until_quiet();
    assert!(!cluster.member(1).applying.is_empty() && grant.range_guard.has_ended());

    cluster.member(1).holds_apply = false;
    cluster.round(1, Vec::new());
    assert_eq!(answer(&cluster, "split"), Some(Answer::Split(vec![2, 1])));
    let next = granted(&mut cluster, 1);
    assert!(!next.range_guard.has_ended() && grant.range_guard.has_ended());
    assert_eq!(next.range_guard.descriptor, cluster.region_of(1));
}

/// A read that was confirmed before the split, and has to wait for an entry before it.
#[test]
fn a_confirmed_read_waits_for_the_split_that_is_on_its_way() {
    let mut cluster = three();
    cluster.member(1).holds_apply = true;
    let (write, read) = (cluster.proposal(cluster.header_of(1), "b"), cluster.read(cluster.header_of(1), "read"));
    cluster.round(1, vec![write]);
    cluster.deliver_until_quiet();
    cluster.round(1, vec![read]);
    cluster.deliver_until_quiet();
    split(&mut cluster, 1, &[("m", 2)], "split");
    cluster.deliver_until_quiet();
    assert_eq!(answer(&cluster, "read"), None);
    // What it waited for is applied, and the split is not.
    cluster.apply(1);
    assert_eq!((answer(&cluster, "b"), answer(&cluster, "read")), (Some(Answer::Written), None));
    cluster.member(1).holds_apply = false;
    cluster.round(1, Vec::new());
    let Some(Answer::Error(RequestError::EpochNotMatch { current, .. })) = answer(&cluster, "read") else {
        panic!("{:?}", answer(&cluster, "read"));
    };
    assert_eq!(current.len(), 2, "a client is told who has its keys now");
}

#[test]
fn an_extent_survives_a_change_of_members_and_ends_with_its_machine() {
    let mut cluster = three();
    let grant = granted(&mut cluster, 1);
    change(&mut cluster, 1, vec![learn(3)], "learn");
    cluster.deliver_until_quiet();
    assert_eq!(answer(&cluster, "learn"), Some(Answer::Done));
    assert!(!grant.range_guard.has_ended());
    let region = cluster.member(1).region.take().unwrap();
    region.shut_down(&mut Vec::new());
    assert!(grant.range_guard.has_ended());
}

#[test]
fn a_child_campaigns_once_and_only_while_nobody_led_or_voted() {
    let mut cluster = three();
    split(&mut cluster, 1, &[("m", 2)], "split");
    run(&mut cluster, 1, 3);
    run(&mut cluster, 21, 3);
    let terms =
        |cluster: &Cluster| [21, 22, 23].map(|id| cluster.members[&id].region.as_ref().unwrap().status().term.0);
    assert_eq!(terms(&cluster), [6; 3]);
    for id in [21, 22] {
        cluster.round(id, vec![Input::Range(RangeInput::Campaign)]);
        cluster.deliver_until_quiet();
    }
    assert_eq!(terms(&cluster), [6; 3], "a later call disturbs no member");
    assert_eq!(cluster.members[&21].region.as_ref().unwrap().status().role, Role::Leader);
}

#[test]
fn a_change_that_would_lose_the_quorum_is_refused() {
    let mut cluster = three();
    run(&mut cluster, 1, 2);
    cluster.crash(3, 0);
    run(&mut cluster, 1, 25);
    for (name, changes) in [("remove", vec![remove(2)]), ("demote", vec![learn(2)])] {
        change(&mut cluster, 1, changes, name);
        assert!(refusal(&cluster, name).contains("the region would lose its quorum"), "{}", refusal(&cluster, name));
    }
    // What gets rid of the silent member is no risk.
    change(&mut cluster, 1, vec![remove(3)], "silent");
    cluster.deliver_until_quiet();
    assert_eq!(answer(&cluster, "silent"), Some(Answer::Done));
    assert_eq!(members(&cluster, 1), [(1, PeerRole::Voter), (2, PeerRole::Voter)]);
}

#[test]
fn a_leader_with_nobody_to_follow_it_stays() {
    let mut cluster = three();
    run(&mut cluster, 1, 2);
    cluster.crash(3, 0);
    run(&mut cluster, 1, 25);
    cluster.crash(2, 0);
    change(&mut cluster, 1, vec![learn(1), learn(2)], "demote");
    cluster.tick(1);
    // Member 2 was heard of a moment ago; but it is demoted as well, and member 3 is silent.
    assert!(refusal(&cluster, "demote").contains("no other voter is fit to lead"));
}

#[test]
fn what_is_true_already_counts_as_done() {
    let mut cluster = cluster(&[1, 2, 3], &[4]);
    let last = cluster.member(1).region.as_ref().unwrap().status().last_index;
    let wanted = vec![vote(2), learn(4), MemberChange::remove(PeerId(9), StoreId(9))];
    for (name, changes) in [("nothing", vec![]), ("as it is", wanted)] {
        change(&mut cluster, 1, changes, name);
        assert_eq!(answer(&cluster, name), Some(Answer::Done));
    }
    assert_eq!(cluster.member(1).region.as_ref().unwrap().status().last_index, last);
}

/// The leader dies between the two halves of a joint change: its successor ends it.
#[test]
fn every_leader_ends_a_joint_configuration_that_it_finds() {
    let mut cluster = cluster(&[1, 2, 3], &[4]);
    change(&mut cluster, 1, vec![vote(4), learn(3)], "members");
    cluster.answer_roll_call();
    // The joint entry reaches every member, and its commit reaches none.
    let appends: Vec<_> = cluster.network.drain(..).collect();
    for append in appends {
        cluster.deliver(append);
    }
    cluster.crash(1, 0);
    cluster.network.clear();
    assert_eq!(members(&cluster, 2)[2], (3, PeerRole::Voter));
    cluster.elect(2);
    cluster.deliver_until_quiet();
    let expected = [(1, PeerRole::Voter), (2, PeerRole::Voter), (3, PeerRole::Learner), (4, PeerRole::Voter)];
    assert_eq!(members(&cluster, 2), expected);
    cluster.start(1, true);
    run(&mut cluster, 2, 4);
    for id in 1..=4 {
        assert_eq!(members(&cluster, id), expected, "member {id}");
    }
}

/// The operator steps of a coordinator that makes the new peer the leader in between.
#[test]
fn a_joint_configuration_may_wait_for_its_end_to_be_ordered() {
    let config = RegionConfig { joint_ticks: 30, ..RegionConfig::default() };
    let mut cluster = Cluster::new(config, &[1, 2, 3], &[4]);
    cluster.elect(1);
    run(&mut cluster, 1, 2);
    change(&mut cluster, 1, vec![vote(4), learn(1)], "members");
    run(&mut cluster, 1, 3);
    assert_eq!(answer(&cluster, "members"), Some(Answer::Done), "the rest is for others to order");
    let roles = |cluster: &Cluster, id| members(cluster, id).into_iter().map(|(_, role)| role).collect::<Vec<_>>();
    let joint = [PeerRole::DemotingVoter, PeerRole::Voter, PeerRole::Voter, PeerRole::IncomingVoter];
    assert_eq!(roles(&cluster, 1), joint, "the leader leads on, though it will not vote afterwards");
    cluster.elect(4);
    run(&mut cluster, 4, 3);
    assert_eq!(roles(&cluster, 4), joint, "a new leader waits as well");
    change(&mut cluster, 4, vec![], "leave");
    run(&mut cluster, 4, 1);
    assert_eq!(answer(&cluster, "leave"), Some(Answer::Done));
    let left = [PeerRole::Learner, PeerRole::Voter, PeerRole::Voter, PeerRole::Voter];
    assert_eq!(roles(&cluster, 4), left);

    change(&mut cluster, 4, vec![vote(1), learn(2)], "forgotten");
    run(&mut cluster, 4, 25);
    assert_eq!(roles(&cluster, 4)[1], PeerRole::DemotingVoter);
    run(&mut cluster, 4, 10);
    assert_eq!(roles(&cluster, 4)[1], PeerRole::Learner, "no wait is without end");

    // Member 3 is of a build that does not wait.
    cluster.config.joint_ticks = 0;
    cluster.crash(3, 0);
    cluster.start(3, true);
    run(&mut cluster, 4, 12);
    change(&mut cluster, 4, vec![vote(2), learn(1)], "mixed");
    run(&mut cluster, 4, 3);
    assert_eq!(roles(&cluster, 4)[0], PeerRole::DemotingVoter);
    cluster.elect(3);
    run(&mut cluster, 3, 3);
    assert_eq!(roles(&cluster, 4), [PeerRole::Learner, PeerRole::Voter, PeerRole::Voter, PeerRole::Voter]);
}

/// A demoting voter that became leader hands over before it ends the joint configuration.
#[test]
fn a_demoting_leader_does_not_end_the_joint_configuration_itself() {
    let mut cluster = cluster(&[1, 2, 3], &[4]);
    change(&mut cluster, 1, vec![vote(4), learn(3)], "members");
    cluster.answer_roll_call();
    let appends: Vec<_> = cluster.network.drain(..).collect();
    for append in appends {
        cluster.deliver(append);
    }
    cluster.crash(1, 0);
    cluster.network.clear();
    for id in [2, 4] {
        (0..10).for_each(|_| cluster.tick(id));
    }
    while cluster.network.is_empty() {
        cluster.tick(3);
    }
    cluster.deliver_until_quiet();
    run(&mut cluster, 3, 3);
    let leader =
        [2, 4].into_iter().find(|id| cluster.members[id].region.as_ref().unwrap().status().role == Role::Leader);
    let leader = leader.expect("member 3 handed the leadership over");
    run(&mut cluster, leader, 3);
    assert_eq!(members(&cluster, leader)[2], (3, PeerRole::Learner));
    assert!(cluster.committed.values().filter(|entry| entry.data.is_empty() && !entry.context.is_empty()).count() == 1);
}

#[test]
fn roles_change_what_an_election_takes() {
    let mut cluster = three();
    change(&mut cluster, 1, vec![learn(2), learn(3)], "members");
    cluster.deliver_until_quiet();
    assert_eq!(answer(&cluster, "members"), Some(Answer::Done));
    cluster.crash(2, 0);
    cluster.crash(3, 0);
    // The only voter left needs no other member.
    let write = cluster.proposal(cluster.header_of(1), "b");
    cluster.round(1, vec![write]);
    assert_eq!(answer(&cluster, "b"), Some(Answer::Written));
    cluster.start(2, true);
    run(&mut cluster, 1, 4);
    (0..80).for_each(|_| cluster.tick(2));
    assert_eq!(cluster.members[&2].region.as_ref().unwrap().status().role, Role::Follower, "a learner campaigned");
}

/// A member's data is damaged beside its log, then all are compared.
fn compare_with_damage(member: u64) -> Cluster {
    let mut cluster = three();
    damage_and_compare(&mut cluster, member);
    cluster
}

fn damage_and_compare(cluster: &mut Cluster, member: u64) {
    let write = cluster.proposal(cluster.header_of(1), "b");
    cluster.round(1, vec![write]);
    run(cluster, 1, 3);
    let mut damage = StateBatch::default();
    damage.put(ColumnFamily::Default, "b", "w");
    let state = Arc::clone(&cluster.member(member).state);
    state.write(&damage).unwrap();
    cluster.round(1, vec![Input::Range(RangeInput::CheckConsistency)]);
    run(cluster, 1, 4);
}

/// V2. Reads that were confirmed before are about data that are wrong.
#[test]
fn the_extent_of_a_replica_that_differs_ends_at_once() {
    let mut cluster = three();
    let grant = granted(&mut cluster, 1);
    damage_and_compare(&mut cluster, 1);
    assert!(status(&cluster, 1).quarantined && grant.range_guard.has_ended());
}

fn status(cluster: &Cluster, member: u64) -> RegionStatus {
    cluster.members[&member].region.as_ref().unwrap().status()
}

#[test]
fn a_replica_that_differs_is_found_and_does_not_lead() {
    let mut cluster = compare_with_damage(3);
    assert_eq!(cluster.inconsistent, [3]);
    assert!(status(&cluster, 3).quarantined && !status(&cluster, 1).quarantined && !status(&cluster, 2).quarantined);
    (0..80).for_each(|_| cluster.tick(3));
    assert_eq!(status(&cluster, 3).role, Role::Follower);
    let transfer = cluster.transfer(3, "hand over");
    cluster.round(1, vec![transfer]);
    (0..30).for_each(|_| run(&mut cluster, 1, 1));
    assert_eq!((status(&cluster, 1).role, status(&cluster, 3).role), (Role::Leader, Role::Follower));
    // Its log is as good as the others': it goes on acknowledging.
    cluster.crash(2, 0);
    let write = cluster.proposal(cluster.header_of(1), "c");
    cluster.round(1, vec![write]);
    cluster.deliver_until_quiet();
    assert_eq!(answer(&cluster, "c"), Some(Answer::Written));
}

/// A log may hold any number of questions, and a peer that replays meets them all at once: each answer takes a moment
/// of the state engine, and as long as reading the region.
#[test]
fn a_region_is_hashed_once_at_a_time() {
    let mut cluster = three();
    let asks = |region: &mut region::Region, inputs| {
        let mut effects = Vec::new();
        for input in inputs {
            region.step(input, &mut effects).unwrap();
        }
        let asked = effects.into_iter().filter_map(|effect| match effect {
            Effect::Consistency(ConsistencyEffect::Hash(generation, task)) => Some((generation, task.index)),
            _ => None,
        });
        asked.collect::<Vec<_>>()
    };
    let (descriptor, data) = (cluster.region_of(3), cluster.member(3).state.snapshot());
    let member = cluster.member(3);
    let (state, generation) = (member.apply_state(), types::Generation(member.generation));
    let region = member.region.as_mut().unwrap();
    let question = |index: u64| {
        let task = engine::HashTask { descriptor: descriptor.clone(), index: index.into(), data: data.clone() };
        let changes = vec![engine::Change { index: index.into(), kind: engine::ChangeKind::HashAsked(task) }];
        Input::Completed(generation, Completion::Applied { apply_state: state, changes })
    };
    let first = asks(region, (1..=3).map(question).collect());
    assert_eq!(first, [(generation, 1.into())]);
    let hashed = |index: u64| Input::Completed(generation, Completion::HashComputed { index: index.into(), hash: 7 });
    assert_eq!(asks(region, vec![hashed(1)]), [(generation, 3.into())], "the newest of those that wait");
    assert_eq!(asks(region, vec![hashed(3)]), []);
    assert_eq!(asks(region, vec![question(4)]), [(generation, 4.into())]);
}

#[test]
fn a_leader_that_differs_from_most_others_hands_over() {
    let mut cluster = compare_with_damage(1);
    assert!(status(&cluster, 1).quarantined && !status(&cluster, 2).quarantined && !status(&cluster, 3).quarantined);
    assert!(cluster.inconsistent.contains(&1), "{:?}", cluster.inconsistent);
    let leads = |cluster: &Cluster, member| status(cluster, member).role == Role::Leader;
    let next = if leads(&cluster, 2) { 2 } else { 3 };
    assert!(leads(&cluster, next) && !leads(&cluster, 1), "at once, without a timeout");
    let write = cluster.proposal(cluster.header_of(next), "c");
    cluster.round(next, vec![write]);
    cluster.deliver_until_quiet();
    assert_eq!(answer(&cluster, "c"), Some(Answer::Written));
}

/// Only what changes the range makes writes wait: a change of members leaves their epoch valid.
#[test]
fn writes_go_on_while_members_change() {
    let mut cluster = three();
    let header = cluster.header_of(1);
    change(&mut cluster, 1, vec![remove(3)], "members");
    let write = cluster.proposal(header, "b");
    cluster.round(1, vec![write]);
    assert_eq!((answer(&cluster, "members"), answer(&cluster, "b")), (None, None));
    cluster.deliver_until_quiet();
    assert_eq!((answer(&cluster, "members"), answer(&cluster, "b")), (Some(Answer::Done), Some(Answer::Written)));
    // And behind it, under the conf_ver from before.
    let write = cluster.proposal(header, "c");
    cluster.round(1, vec![write]);
    cluster.deliver_until_quiet();
    assert_eq!(answer(&cluster, "c"), Some(Answer::Written));
}
