//! A peer gets a leadership only when it has caught up, and the region takes writes until then (B7).

use region::{MessageType, RegionConfig, RegionMessage, RegionStatus, Role};
use types::RequestError;

use crate::support::cluster::{Answer, Cluster};

/// More ticks than a leader waits for the target.
const TOO_LONG: usize = 45;

/// Three members led by the first.
fn cluster() -> Cluster {
    let mut cluster = Cluster::new(RegionConfig::default(), &[1, 2, 3], &[]);
    cluster.elect(1);
    cluster.pass(1, 4);
    cluster
}

fn status(cluster: &Cluster, id: u64) -> RegionStatus {
    cluster.members[&id].region.as_ref().unwrap().status()
}

fn answer(cluster: &Cluster, name: &str) -> Option<Answer> {
    let answers = cluster.answers.lock().unwrap();
    answers.iter().find(|(other, _)| other == name).map(|(_, answer)| answer.clone())
}

fn is_busy(answer: Option<Answer>) -> bool {
    matches!(answer, Some(Answer::Error(RequestError::ServerIsBusy { .. })))
}

/// Asks the first member to hand over. Delivers nothing.
fn ask(cluster: &mut Cluster, to: u64, name: &str) {
    let transfer = cluster.transfer_when_caught_up(to, name);
    cluster.round(1, vec![transfer]);
}

/// Writes at the first member, which must take the write.
fn write(cluster: &mut Cluster) {
    let key = format!("key{}", cluster.answers.lock().unwrap().len());
    let write = cluster.proposal(cluster.header(), &key);
    cluster.round(1, vec![write]);
    cluster.deliver_until_quiet();
    assert_eq!(answer(cluster, &key), Some(Answer::Written));
}

/// The first member takes a write in each of its next ticks, and begins no new term.
fn serve(cluster: &mut Cluster, ticks: usize) {
    let term = status(cluster, 1).term;
    for _ in 0..ticks {
        write(cluster);
        cluster.pass(1, 1);
    }
    assert_eq!((status(cluster, 1).role, status(cluster, 1).term), (Role::Leader, term));
}

fn assert_transferred(cluster: &Cluster) {
    assert_eq!((status(cluster, 2).role, answer(cluster, "transfer")), (Role::Leader, Some(Answer::Done)));
}

#[test]
fn a_target_that_has_caught_up_leads_without_a_tick() {
    let mut cluster = cluster();
    ask(&mut cluster, 2, "transfer");
    cluster.deliver_until_quiet();
    assert_transferred(&cluster);
}

#[test]
fn a_dead_target_costs_no_write() {
    let mut cluster = cluster();
    cluster.crash(2, 0);
    ask(&mut cluster, 2, "transfer");
    serve(&mut cluster, TOO_LONG);
    assert!(is_busy(answer(&cluster, "transfer")));
}

#[test]
fn a_target_that_has_just_started_leads_when_it_may_campaign() {
    let mut cluster = cluster();
    cluster.crash(2, 0);
    cluster.start(2, true);
    ask(&mut cluster, 2, "transfer");
    for _ in 0..cluster.config.election_ticks {
        serve(&mut cluster, 1);
        cluster.tick(2);
    }
    cluster.pass(1, 3);
    assert_transferred(&cluster);
}

#[test]
fn a_target_with_a_backlog_leads_when_the_backlog_is_applied() {
    let mut cluster = cluster();
    cluster.member(2).holds_apply = true;
    write(&mut cluster);
    ask(&mut cluster, 2, "transfer");
    serve(&mut cluster, 20);
    assert_eq!(answer(&cluster, "transfer"), None);
    cluster.member(2).holds_apply = false;
    cluster.round(2, Vec::new());
    cluster.pass(1, 3);
    assert_transferred(&cluster);
}

#[test]
fn a_target_that_applies_too_slowly_does_not_lead() {
    let mut cluster = cluster();
    cluster.member(2).holds_apply = true;
    serve(&mut cluster, 12);
    let asked_at = status(&cluster, 1).apply_state.applied;
    ask(&mut cluster, 2, "transfer");
    for _ in 0..TOO_LONG {
        serve(&mut cluster, 1);
        cluster.apply(2);
    }
    assert!(status(&cluster, 2).apply_state.applied > asked_at, "the first question alone would have let it lead");
    assert!(is_busy(answer(&cluster, "transfer")));
}

#[test]
fn a_target_that_is_a_moment_behind_leads_under_load() {
    let mut cluster = cluster();
    cluster.member(2).holds_apply = true;
    write(&mut cluster);
    ask(&mut cluster, 2, "transfer");
    write(&mut cluster);
    cluster.apply(2);
    write(&mut cluster);
    assert!(status(&cluster, 2).apply_state.applied < status(&cluster, 2).committed);
    cluster.pass(1, 1);
    cluster.member(2).holds_apply = false;
    cluster.round(2, Vec::new());
    cluster.deliver_until_quiet();
    assert_transferred(&cluster);
}

#[test]
fn the_answer_of_an_earlier_release_counts_when_the_log_is_there() {
    let mut cluster = cluster();
    cluster.cut.insert((1, 2));
    write(&mut cluster);
    cluster.cut.clear();
    // Such a peer returns every context.
    let answer_blindly = |cluster: &mut Cluster| {
        let place = cluster.network.iter().position(RegionMessage::is_pre_transfer).unwrap();
        let mut message = cluster.network.remove(place).unwrap();
        (message.from, message.to) = (message.to, message.from);
        (message.raft.from, message.raft.to, message.raft.commit) = (2, 1, 0);
        message.raft.set_msg_type(MessageType::MsgHeartbeatResponse);
        cluster.deliver(message);
    };
    ask(&mut cluster, 2, "transfer");
    answer_blindly(&mut cluster);
    write(&mut cluster);
    cluster.tick(1);
    answer_blindly(&mut cluster);
    cluster.deliver_until_quiet();
    assert_transferred(&cluster);
}

#[test]
fn a_request_that_cannot_succeed_is_answered_at_once() {
    let mut cluster = cluster();
    ask(&mut cluster, 1, "itself");
    ask(&mut cluster, 9, "no member");
    ask(&mut cluster, 2, "first");
    ask(&mut cluster, 3, "second");
    assert_eq!((answer(&cluster, "itself"), answer(&cluster, "first")), (Some(Answer::Done), None));
    assert!(matches!(answer(&cluster, "no member"), Some(Answer::Error(RequestError::Invalid { .. }))));
    assert!(is_busy(answer(&cluster, "second")));
}

#[test]
fn the_wait_ends_with_the_leadership() {
    let mut cluster = cluster();
    cluster.crash(2, 0);
    ask(&mut cluster, 2, "transfer");
    let other = cluster.transfer(3, "other");
    cluster.round(1, vec![other]);
    cluster.deliver_until_quiet();
    assert!(matches!(answer(&cluster, "transfer"), Some(Answer::Error(RequestError::NotLeader { .. }))));
}
