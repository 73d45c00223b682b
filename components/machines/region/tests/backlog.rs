//! Members that are behind in applying: the region must not wait for a member's backlog, and no member is ahead of its
//! leader.
use region::{RegionConfig, Role};

use crate::support::cluster::{Answer, Cluster};

/// Three members led by the first. The second has all entries of the log and stands still in applying them.
fn with_backlog() -> Cluster {
    // One entry at a time is on its way through apply.
    let mut cluster = Cluster::new(RegionConfig { max_apply_bytes: 1, ..RegionConfig::default() }, &[1, 2, 3], &[]);
    cluster.elect(1);
    cluster.pass(1, 4);
    cluster.member(2).holds_apply = true;
    for key in ["b", "c", "d", "e"] {
        let write = cluster.proposal(cluster.header(), key);
        cluster.round(1, vec![write]);
        cluster.deliver_until_quiet();
    }
    cluster.pass(1, 4);
    let (leader, slow) = (status(&cluster, 1), status(&cluster, 2));
    assert_eq!((slow.last_index, slow.committed), (leader.last_index, leader.committed));
    assert!(slow.committed.0 > slow.apply_state.applied.0 + 1, "{slow:?}");
    cluster
}

fn status(cluster: &Cluster, id: u64) -> region::RegionStatus {
    cluster.members[&id].region.as_ref().unwrap().status()
}

fn leads(cluster: &Cluster, id: u64) -> bool {
    status(cluster, id).role == Role::Leader
}

/// The second member applies what was held back, and goes on by itself.
fn apply_again(cluster: &mut Cluster) {
    cluster.member(2).holds_apply = false;
    cluster.round(2, Vec::new());
    cluster.deliver_until_quiet();
}

fn transfer(cluster: &mut Cluster) {
    let transfer = cluster.transfer(2, "transfer");
    cluster.round(1, vec![transfer]);
    cluster.deliver_until_quiet();
}

fn answer(cluster: &Cluster) -> Option<Answer> {
    let answers = cluster.answers.lock().unwrap();
    answers.iter().find(|(name, _)| name == "transfer").map(|(_, answer)| answer.clone())
}

#[test]
fn a_member_with_a_backlog_campaigns_when_the_backlog_is_applied() {
    let mut cluster = with_backlog();
    cluster.crash(1, 0);
    let term = status(&cluster, 2).term;
    for _ in 0..200 {
        cluster.tick(2);
        assert!(cluster.network.is_empty(), "{:?}", cluster.network);
    }
    assert_eq!(status(&cluster, 2).term, term);
    // The third member's vote is free when as much time has passed there.
    (0..10).for_each(|_| cluster.tick(3));
    apply_again(&mut cluster);
    cluster.pass(2, 2);
    assert!(leads(&cluster, 2));
}

#[test]
fn a_member_with_a_backlog_votes_for_another() {
    let mut cluster = with_backlog();
    cluster.crash(1, 0);
    for _ in 0..40 {
        cluster.tick(2);
        cluster.tick(3);
        cluster.deliver_until_quiet();
    }
    assert!(leads(&cluster, 3));
}

#[test]
fn a_leadership_waits_for_the_backlog_of_its_heir() {
    let mut cluster = with_backlog();
    transfer(&mut cluster);
    assert!(leads(&cluster, 1) && answer(&cluster).is_none());
    apply_again(&mut cluster);
    assert!(leads(&cluster, 2));
    assert_eq!(answer(&cluster), Some(Answer::Done));
}

#[test]
fn a_leader_whose_heir_stays_behind_leads_on() {
    let mut cluster = with_backlog();
    transfer(&mut cluster);
    for _ in 0..25 {
        (1..=3).for_each(|id| cluster.tick(id));
        cluster.deliver_until_quiet();
    }
    assert!(matches!(answer(&cluster), Some(Answer::Error(_))), "{:?}", answer(&cluster));
    // The TimeoutNow is too old by now.
    apply_again(&mut cluster);
    assert!(leads(&cluster, 1));
    let write = cluster.proposal(cluster.header(), "f");
    cluster.round(1, vec![write]);
    cluster.deliver_until_quiet();
    assert!(cluster.answers.lock().unwrap().contains(&("f".to_owned(), Answer::Written)));
}

#[test]
fn members_apply_what_their_leader_has_applied() {
    let mut cluster = Cluster::new(RegionConfig::default(), &[1, 2, 3], &[]);
    cluster.elect(1);
    cluster.pass(1, 4);
    cluster.member(1).holds_apply = true;
    let write = cluster.proposal(cluster.header(), "b");
    cluster.round(1, vec![write]);
    cluster.deliver_until_quiet();
    cluster.pass(1, 8);
    let (leader, member) = (status(&cluster, 1), status(&cluster, 2));
    assert_eq!(leader.committed, leader.last_index);
    assert_eq!((member.last_index, member.committed), (leader.last_index, leader.apply_state.applied));
    cluster.member(1).holds_apply = false;
    cluster.round(1, Vec::new());
    cluster.pass(1, 4);
    assert_eq!(status(&cluster, 2).apply_state.applied, leader.last_index);
}
