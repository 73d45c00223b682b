//! Members whose logs lag: how long the leader keeps its log for them, and what may depend on them meanwhile.
use std::collections::VecDeque;

use engine::EntryType;
use region::{Input, MessageType, RegionConfig, RegionMessage, RegionStatus, StoreInput};
use types::{LogIndex, MemberChange, PeerId, StoreId};

use crate::support::cluster::{Answer, Cluster};

fn cluster(config: RegionConfig, voters: &[u64]) -> Cluster {
    let mut cluster = Cluster::new(config, voters, &[]);
    cluster.elect(1);
    cluster.pass(1, 2);
    cluster.trace.clear();
    cluster
}

fn status(cluster: &Cluster, id: u64) -> RegionStatus {
    cluster.members[&id].region.as_ref().unwrap().status()
}

fn propose(cluster: &mut Cluster, key: &str) {
    let write = cluster.proposal(cluster.header_of(1), key);
    cluster.round(1, vec![write]);
}

fn change(cluster: &mut Cluster, changes: Vec<MemberChange>, name: &str) {
    let input = cluster.change_members(&cluster.region_of(1), changes, name);
    cluster.round(1, vec![input]);
}

fn refusal(cluster: &Cluster, name: &str) -> Option<String> {
    let answers = cluster.answers.lock().unwrap();
    match answers.iter().find(|(other, _)| other == name) {
        Some((_, Answer::Error(error))) => Some(error.to_string()),
        _ => None,
    }
}

fn cut(cluster: &mut Cluster, id: u64) {
    let others: Vec<u64> = cluster.members.keys().copied().filter(|other| *other != id).collect();
    cluster.cut.extend(others.into_iter().flat_map(|other| [(id, other), (other, id)]));
}

fn remove(id: u64) -> MemberChange {
    MemberChange::remove(PeerId(id), StoreId(id))
}

/// It moves, so that there is always something to compact, and falls behind all the same.
#[test]
fn a_member_that_comes_forward_too_slowly_is_left_to_a_snapshot() {
    let limit = 8_000;
    let config = RegionConfig { compact_entries: 2, max_log_bytes: limit, ..RegionConfig::default() };
    let mut cluster = cluster(config, &[1, 2, 3]);
    let mut slow: VecDeque<RegionMessage> = VecDeque::new();
    for round in 0..60 {
        for number in 0..8 {
            propose(&mut cluster, &format!("k{}", "x".repeat(200)));
            while let Some(message) = cluster.network.pop_front() {
                let is_append = message.raft.get_msg_type() == MessageType::MsgAppend;
                match message.to.id.0 {
                    3 if is_append => slow.push_back(message),
                    _ => cluster.deliver(message),
                }
            }
            // Half as fast as the others.
            if number % 2 == 0 {
                cluster.deliver(slow.pop_front().unwrap());
            }
        }
        cluster.tick(1);
        let kept = status(&cluster, 1).log_bytes;
        assert!(kept < 2 * limit, "round {round}: {kept} bytes of log are kept for a member that never catches up");
    }
    assert!(status(&cluster, 3).last_index > LogIndex(200), "it did move");
}

/// A region whose log is compacted at a hundred bytes if no member needs it, and kept for member 3, which is away.
fn one_away() -> Cluster {
    let mut cluster = cluster(RegionConfig { compact_bytes: 100, ..RegionConfig::default() }, &[1, 2, 3]);
    cut(&mut cluster, 3);
    cluster
}

/// Writes so many bytes, and returns the most log that the leader had meanwhile.
fn longest_log(cluster: &mut Cluster, bytes: u64) -> u64 {
    let mut longest = 0;
    for _ in 0..bytes / 200 {
        propose(cluster, &format!("k{}", "x".repeat(200)));
        cluster.pass(1, 1);
        longest = longest.max(status(cluster, 1).log_bytes);
    }
    longest
}

#[test]
fn no_more_log_is_kept_for_a_member_than_its_region_is_worth() {
    let mut cluster = one_away();
    cluster.round(1, vec![Input::Store(StoreInput::Measured { bytes: 20_000 })]);
    let longest = longest_log(&mut cluster, 30_000);
    assert!((9_000..12_000).contains(&longest), "half of the data: {longest}");
    cluster.round(1, vec![Input::Store(StoreInput::Measured { bytes: 10 })]);
    longest_log(&mut cluster, 2_000);
    let longest = longest_log(&mut cluster, 10_000);
    assert!((1_400..2_500).contains(&longest), "for a short absence: {longest}");
}

#[test]
fn a_busy_region_keeps_its_share_of_log_but_more_for_an_absent_member() {
    let mut cluster = cluster(RegionConfig::default(), &[1, 2, 3]);
    cluster.round(1, vec![Input::Store(StoreInput::LogShare { bytes: 20_000 })]);
    let longest = longest_log(&mut cluster, 30_000);
    assert!((20_000..22_000).contains(&longest), "its share: {longest}");
    cluster.round(1, vec![Input::Store(StoreInput::LogShare { bytes: 0 })]);
    longest_log(&mut cluster, 1_000);
    let longest = longest_log(&mut cluster, 10_000);
    assert!((32 * 200..32 * 350).contains(&longest), "32 entries: {longest}");
    cut(&mut cluster, 3);
    assert!(longest_log(&mut cluster, 30_000) > 30_000);
}

#[test]
fn logs_of_absent_members_leave_room_on_the_disk() {
    let mut cluster = one_away();
    cluster.round(1, vec![Input::Store(StoreInput::FreeDisk { bytes: 128 * 5_000 })]);
    let longest = longest_log(&mut cluster, 20_000);
    assert!((4_500..6_500).contains(&longest), "a share of what is free: {longest}");
    cluster.round(1, vec![Input::Store(StoreInput::FreeDisk { bytes: 0 })]);
    longest_log(&mut cluster, 1_000);
    let longest = longest_log(&mut cluster, 5_000);
    assert!(longest < 1_200, "next to nothing: {longest}");
}

#[test]
fn a_short_absence_needs_no_snapshot() {
    let mut cluster = one_away();
    cluster.round(1, vec![Input::Store(StoreInput::Measured { bytes: 10 })]);
    longest_log(&mut cluster, 1_000);
    cluster.cut.clear();
    cluster.pass(1, 8);
    assert_eq!(status(&cluster, 3).last_index, status(&cluster, 1).last_index);
    assert_eq!(cluster.installed, 0);
}

/// A small region is written so fast that much more than its data follows each snapshot.
#[test]
fn one_snapshot_is_enough_however_much_follows_it() {
    let mut cluster = one_away();
    cluster.round(1, vec![Input::Store(StoreInput::Measured { bytes: 10 })]);
    longest_log(&mut cluster, 5_000);
    cluster.cut.clear();
    cluster.member(1).holds_build = true;
    cluster.pass(1, 4);
    assert!(!cluster.members[&1].building.is_empty());
    longest_log(&mut cluster, 10_000);
    cluster.member(1).holds_build = false;
    cluster.round(1, Vec::new());
    cluster.deliver_until_quiet();
    assert_eq!(cluster.installed, 1);
    // It is silent while it takes the snapshot in.
    cut(&mut cluster, 3);
    longest_log(&mut cluster, 10_000);
    cluster.cut.clear();
    cluster.pass(1, 8);
    assert_eq!(status(&cluster, 3).last_index, status(&cluster, 1).last_index);
    assert_eq!(cluster.installed, 1);
    longest_log(&mut cluster, 1_000);
    assert!(status(&cluster, 1).log_bytes < 1_000, "what it has caught up with goes");
    cut(&mut cluster, 3);
    assert!(longest_log(&mut cluster, 10_000) < 2_500, "it is away as any other member");
}

/// It answers, and yet the leader has nothing to send to it that it could acknowledge.
#[test]
fn a_quorum_does_not_depend_on_a_member_that_needs_a_snapshot() {
    let mut cluster =
        cluster(RegionConfig { compact_entries: 2, max_log_bytes: 250, ..RegionConfig::default() }, &[1, 2, 3]);
    cut(&mut cluster, 3);
    for key in ["a", "b", "c"] {
        propose(&mut cluster, key);
        cluster.pass(1, 2);
    }
    cluster.cut.clear();
    cluster.member(1).holds_build = true;
    cluster.pass(1, 4);
    assert!(!cluster.members[&1].building.is_empty());

    change(&mut cluster, vec![remove(2)], "remove");
    let refused = refusal(&cluster, "remove").expect("the region would have stood still");
    assert!(refused.contains("the region would lose its quorum"), "{refused}");
    cluster.member(1).holds_build = false;
    cluster.round(1, Vec::new());
    cluster.pass(1, 8);
    change(&mut cluster, vec![remove(2)], "again");
    cluster.pass(1, 2);
    assert_eq!(refusal(&cluster, "again"), None);
    assert_eq!(cluster.region_of(1).peers.len(), 2);
}

/// The log that was kept for it is of no use to anybody, once it leads; its own is too short to say so.
#[test]
fn a_leader_that_began_from_a_snapshot_has_the_others_compacted() {
    let config = RegionConfig { compact_entries: 1_000, max_log_bytes: 8_000, ..RegionConfig::default() };
    let mut cluster = cluster(config, &[1, 2, 3]);
    cut(&mut cluster, 3);
    while status(&cluster, 1).apply_state.truncated == LogIndex(5) {
        propose(&mut cluster, &format!("k{}", "x".repeat(200)));
        cluster.pass(1, 1);
    }
    cluster.cut.clear();
    cluster.pass(1, 8);
    let began = status(&cluster, 3).apply_state.truncated;
    assert_eq!(cluster.installed, 1);
    assert!(status(&cluster, 2).apply_state.truncated < began && status(&cluster, 2).log_bytes > 2_000);

    cluster.elect(3);
    cluster.pass(3, 6);
    for id in [1, 2] {
        let status = status(&cluster, id);
        assert!(status.apply_state.truncated >= began, "member {id}");
        assert!(status.log_bytes < 1_000, "member {id} keeps {} bytes", status.log_bytes);
    }
    let last = status(&cluster, 3).last_index;
    cluster.pass(3, 20);
    assert_eq!(status(&cluster, 3).last_index, last, "once is enough");
}

/// The other voter stays, as the request says, and is no new peer: no member would lead the region after the change.
#[test]
fn a_leader_does_not_remove_itself_before_its_successor_has_caught_up() {
    for staying in [vec![], vec![MemberChange::vote(PeerId(2), StoreId(2))]] {
        let mut cluster = cluster(RegionConfig::default(), &[1, 2]);
        for number in 0..300 {
            propose(&mut cluster, &format!("k{number}"));
        }
        change(&mut cluster, [staying, vec![remove(1)]].concat(), "remove");
        let refused = refusal(&cluster, "remove").expect("member 2 is far behind");
        assert!(refused.contains("no other voter is fit to lead"), "{refused}");
        cluster.deliver_until_quiet();
        assert!(!cluster.committed.values().any(|entry| entry.entry_type == EntryType::EntryConfChangeV2));
        assert_eq!(cluster.region_of(1).peers.len(), 2);
    }
}
