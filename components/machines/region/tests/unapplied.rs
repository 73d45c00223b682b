//! What a peer applies before it takes a snapshot or goes: all of its own log that is committed, as far as the peer
//! knows or is told.
use raft::eraftpb::{Message, MessageType, Snapshot};
use region::{Input, Note, RegionConfig, RegionMessage, RegionStatus};
use types::{LogIndex, Peer, PeerId, RangeChanges, StoreId, Term};

use crate::support::cluster::{Cluster, REGION};

/// The split's index; its term is 6.
const SPLIT: u64 = 7;

/// Member 2 has acknowledged a split, and never heard that it is committed. The others have applied it.
fn unheard() -> Cluster {
    let mut cluster = Cluster::new(RegionConfig::default(), &[1, 2, 3], &[]);
    cluster.elect(1);
    let split = cluster.split(&cluster.region_of(1), &[("m", 2)], true, "split");
    cluster.round(1, vec![split]);
    let appends: Vec<_> = cluster.network.drain(..).collect();
    appends.into_iter().for_each(|append| cluster.deliver(append));
    cluster.cut.extend([(1, 2), (21, 22), (23, 22)]);
    cluster.deliver_until_quiet();
    assert_eq!((status(&cluster).committed, status(&cluster).last_index), (LogIndex(SPLIT - 1), LogIndex(SPLIT)));
    assert!(cluster.members.contains_key(&21) && cluster.members.contains_key(&23));
    cluster.trace.clear();
    cluster
}

/// What member 2 says of itself.
fn status(cluster: &Cluster) -> RegionStatus {
    cluster.members[&2].region.as_ref().unwrap().status()
}

fn message(cluster: &Cluster, raft: Message, note: Option<Note>, changes: &[(u64, u64)]) -> Input {
    let peer = |id| Peer::voter(PeerId(id), StoreId(id));
    let changes = changes.iter().map(|(index, term)| (LogIndex(*index), Term(*term)));
    Input::Message(Box::new(RegionMessage {
        region: REGION,
        from: peer(1),
        to: peer(2),
        epoch: cluster.region_of(1).epoch,
        raft,
        note,
        range: None,
        range_changes: RangeChanges::checked(changes.collect(), Vec::new()).unwrap(),
        is_disk_full: false,
        is_disk_spent: false,
        is_damaged: false,
        fortification: None,
    }))
}

/// A snapshot of what is behind the split.
fn snapshot(cluster: &Cluster, changes: &[(u64, u64)]) -> Input {
    let mut snapshot = Snapshot { data: engine::meta::encode_descriptor(&cluster.region_of(1)), ..Snapshot::default() };
    let metadata = snapshot.mut_metadata();
    (metadata.index, metadata.term) = (30, 6);
    metadata.mut_conf_state().set_voters(vec![1, 2, 3]);
    let mut raft = Message { from: 1, to: 2, term: 6, ..Message::default() };
    raft.set_msg_type(MessageType::MsgSnapshot);
    raft.set_snapshot(snapshot);
    message(cluster, raft, None, changes)
}

/// The leader of newer members, of which member 2 is none, tells it to go.
fn gc(cluster: &Cluster, changes: &[(u64, u64)]) -> Input {
    let Input::Message(mut message) = message(cluster, Message::default(), Some(Note::Gc), changes) else {
        unreachable!("it makes a message")
    };
    message.epoch.conf_ver += 1;
    Input::Message(message)
}

#[test]
fn a_snapshot_waits_for_a_split_that_its_message_tells_of() {
    let mut cluster = unheard();
    cluster.member(2).holds_apply = true;
    let generation = cluster.member(2).generation;
    for _ in 0..2 {
        cluster.round(2, vec![snapshot(&cluster, &[(SPLIT, 6)])]);
        assert!(cluster.trace.iter().any(|line| line == "  2 does not want the snapshot at 30"), "{:?}", cluster.trace);
        cluster.trace.clear();
    }
    assert_eq!(status(&cluster).committed, LogIndex(SPLIT));
    assert_eq!(cluster.member(2).hard_state().commit, LogIndex(SPLIT), "a restart knows it too (D1)");

    cluster.member(2).holds_apply = false;
    cluster.round(2, Vec::new());
    assert!(cluster.members.contains_key(&22), "the child has begun");
    assert_eq!(cluster.member(2).generation, generation);
    cluster.round(2, vec![snapshot(&cluster, &[(SPLIT, 6)])]);
    assert_eq!(cluster.member(2).generation, generation + 1, "it has ended for the snapshot");
}

/// They are of another log, or damaged: nothing is committed, and nothing keeps the peer from the snapshot.
#[test]
fn changes_that_the_own_log_does_not_hold_commit_nothing() {
    let lists: &[&[(u64, u64)]] = &[
        &[],
        &[(SPLIT, 5)],
        &[(SPLIT + 1, 6)],
        &[(30, 6)],
        &[(1, 1), (2, 1), (3, 2), (SPLIT - 1, 5), (SPLIT, 5), (SPLIT + 1, 5), (29, 6), (30, 6)],
        &[(SPLIT - 1, 6)],
    ];
    for changes in lists {
        let mut cluster = unheard();
        let generation = cluster.member(2).generation;
        cluster.round(2, vec![snapshot(&cluster, changes)]);
        assert_eq!(cluster.member(2).generation, generation + 1, "{changes:?} kept it from the snapshot");
        assert_eq!(status(&cluster).committed, LogIndex(SPLIT - 1), "{changes:?}");
    }
    // Of changes behind the snapshot itself no leader can tell.
    for changes in [[(31, 6)], [(u64::MAX, 6)], [(SPLIT, 7)]] {
        let mut cluster = unheard();
        let before = status(&cluster);
        cluster.round(2, vec![snapshot(&cluster, &changes)]);
        assert_eq!(status(&cluster), before, "{changes:?}");
    }
}

/// A list holds nothing but changes of range.
#[test]
fn a_damaged_list_does_not_commit_an_ordinary_entry() {
    let mut cluster = Cluster::new(RegionConfig::default(), &[1, 2, 3], &[]);
    cluster.elect(1);
    let write = cluster.proposal(cluster.header(), "b");
    cluster.round(1, vec![write]);
    let append = cluster.network.iter().find(|message| message.to.id == PeerId(2)).cloned().unwrap();
    cluster.deliver(append);
    assert_eq!(status(&cluster).last_index, LogIndex(SPLIT));
    cluster.round(2, vec![snapshot(&cluster, &[(SPLIT, 6)])]);
    assert_eq!(status(&cluster).committed, LogIndex(SPLIT - 1));
}

#[test]
fn a_peer_that_is_told_to_go_applies_the_split_first() {
    let mut cluster = unheard();
    cluster.member(2).holds_apply = true;
    cluster.round(2, vec![gc(&cluster, &[(3, 1), (SPLIT, 6)])]);
    cluster.tick(2);
    assert!(cluster.members.contains_key(&2) && !cluster.members.contains_key(&22));
    cluster.member(2).holds_apply = false;
    cluster.round(2, Vec::new());
    assert!(!cluster.members.contains_key(&2) && cluster.members.contains_key(&22));
    // Nothing of the list is in the log: there is nothing to wait for.
    let mut cluster = unheard();
    cluster.round(2, vec![gc(&cluster, &[(u64::MAX - 1, 6), (u64::MAX, u64::MAX)])]);
    assert!(!cluster.members.contains_key(&2) && !cluster.members.contains_key(&22));
}

/// The peer knows that the entry is committed, and apply has not reached it.
#[test]
fn a_peer_that_is_slow_to_apply_waits_without_being_told() {
    for goes in [false, true] {
        let mut cluster = Cluster::new(RegionConfig::default(), &[1, 2, 3], &[]);
        cluster.elect(1);
        cluster.member(2).holds_apply = true;
        let write = cluster.proposal(cluster.header(), "b");
        cluster.round(1, vec![write]);
        cluster.deliver_until_quiet();
        cluster.pass(1, 2);
        let generation = cluster.member(2).generation;
        let input = if goes { gc(&cluster, &[]) } else { snapshot(&cluster, &[]) };
        cluster.round(2, vec![input]);
        assert_eq!(cluster.member(2).generation, generation);
        cluster.member(2).holds_apply = false;
        cluster.round(2, Vec::new());
        assert_eq!(cluster.members.contains_key(&2), !goes);
    }
}

/// A leader after a snapshot or a restart tells the same.
#[test]
fn a_leader_tells_of_what_its_state_holds() {
    let mut cluster = unheard();
    let told = |cluster: &mut Cluster| {
        let removed = Peer::voter(PeerId(9), StoreId(9));
        let question = message(cluster, Message::default(), Some(Note::WhoAreMembers), &[]);
        let Input::Message(mut question) = question else { unreachable!("it makes a message") };
        (question.from, question.to) = (removed, Peer::voter(PeerId(3), StoreId(3)));
        cluster.round(3, vec![Input::Message(question)]);
        let answer = cluster.network.pop_back().unwrap();
        assert_eq!((answer.note, answer.to), (Some(Note::Gc), removed));
        answer.range_changes.newest()
    };
    cluster.elect(3);
    assert_eq!(told(&mut cluster), Some((LogIndex(SPLIT), Term(6))));
    cluster.crash(3, 0);
    cluster.start(3, true);
    (0..10).for_each(|_| cluster.tick(3));
    cluster.elect(3);
    assert_eq!(told(&mut cluster), Some((LogIndex(SPLIT), Term(6))));
}

#[test]
fn a_split_counts_that_comes_in_the_round_of_the_order_to_go() {
    let mut cluster = Cluster::new(RegionConfig::default(), &[1, 2, 3], &[]);
    cluster.elect(1);
    let split = cluster.split(&cluster.region_of(1), &[("m", 2)], true, "split");
    cluster.round(1, vec![split]);
    let append = cluster.network.iter().find(|message| message.to.id == PeerId(2)).unwrap().clone();
    cluster.round(2, vec![Input::Message(Box::new(append)), gc(&cluster, &[(SPLIT, 6)])]);
    assert!(cluster.members.contains_key(&22), "the child has begun");
    assert!(!cluster.members.contains_key(&2), "the parent has gone afterwards");
}
