//! Peers that are gone, and machines that have come to their end: what must not come back, and what must not be done
//! twice. Most of this was a bug elsewhere.
use engine::ApplyState;
use raft::eraftpb::{Message, MessageType, Snapshot};
use region::{
    Completion, Effect, Input, MembersEffect, Note, RangeInput, Region, RegionConfig, RegionMessage, SnapshotEffect,
    StoreInput,
};
use types::{Generation, LogIndex, MemberChange, Peer, PeerId, ReadyNumber, RequestError, StoreId};

use crate::support::cluster::{Answer, Cluster, REGION};
use crate::support::member::Member;

fn three() -> Cluster {
    let mut cluster = Cluster::new(RegionConfig::default(), &[1, 2, 3], &[]);
    cluster.elect(1);
    cluster.trace.clear();
    cluster
}

fn voter(id: u64) -> Peer {
    Peer::voter(PeerId(id), StoreId(id))
}

/// What member 1, the leader, says to member 3.
fn from_leader(cluster: &Cluster, kind: MessageType, change: impl FnOnce(&mut Message)) -> RegionMessage {
    let mut raft = Message { from: 1, to: 3, term: 6, ..Message::default() };
    raft.set_msg_type(kind);
    change(&mut raft);
    let epoch = cluster.region_of(1).epoch;
    RegionMessage {
        region: REGION,
        from: voter(1),
        to: voter(3),
        epoch,
        raft,
        note: None,
        range: None,
        range_changes: Default::default(),
        is_disk_full: false,
        is_disk_spent: false,
        is_damaged: false,
        fortification: None,
    }
}

/// The leader of newer members, of which member 3 is none, tells it to go.
fn gc(cluster: &Cluster) -> RegionMessage {
    let mut message = from_leader(cluster, MessageType::MsgHup, |raft| *raft = Message::default());
    message.epoch.conf_ver += 1;
    message.note = Some(Note::Gc);
    message
}

fn snapshot(cluster: &Cluster, index: u64) -> RegionMessage {
    let region = cluster.region_of(1);
    from_leader(cluster, MessageType::MsgSnapshot, |raft| {
        let mut snapshot = Snapshot { data: engine::meta::encode_descriptor(&region), ..Snapshot::default() };
        let metadata = snapshot.mut_metadata();
        (metadata.index, metadata.term) = (index, 6);
        metadata.mut_conf_state().set_voters(vec![1, 2, 3]);
        raft.set_snapshot(snapshot);
    })
}

fn message(message: RegionMessage) -> Input {
    Input::Message(Box::new(message))
}

/// One round, and what the machine wants.
fn step(region: &mut Region, inputs: Vec<Input>) -> Vec<Effect> {
    let mut effects = Vec::new();
    for input in inputs {
        region.step(input, &mut effects).unwrap();
    }
    region.finish_round(&mut effects).unwrap();
    effects
}

/// Everything that can happen to a peer beside requests and snapshots.
fn everything(cluster: &Cluster, generation: Generation) -> Vec<Input> {
    use MessageType::{MsgAppend, MsgHeartbeat, MsgRequestPreVote, MsgRequestVote, MsgTimeoutNow};
    let mut inputs: Vec<Input> = [MsgAppend, MsgHeartbeat, MsgRequestPreVote, MsgRequestVote, MsgTimeoutNow]
        .map(|kind| message(from_leader(cluster, kind, |raft| (raft.term, raft.index, raft.log_term) = (7, 6, 6))))
        .into();
    inputs.push(message(gc(cluster)));
    let who = RegionMessage { note: Some(Note::WhoAreMembers), ..gc(cluster) };
    inputs.push(message(who));
    let to = PeerId(2);
    inputs.extend([
        Input::Range(RangeInput::Campaign),
        Input::Range(RangeInput::CheckConsistency),
        Input::Store(StoreInput::Unreachable { peer: to }),
        Input::Members { epoch: cluster.region_of(1).epoch, members: vec![voter(4)] },
        Input::Completed(generation, Completion::Persisted { ready: ReadyNumber(99) }),
        Input::Completed(generation, Completion::Applied { apply_state: ApplyState::BORN, changes: Vec::new() }),
        Input::Completed(generation, Completion::HashComputed { index: LogIndex(6), hash: 1 }),
        Input::Completed(generation, Completion::SnapshotBuilt { to, built: None }),
        Input::Completed(generation, Completion::SnapshotSent { to, delivered: true }),
    ]);
    inputs.extend((0..2000).map(|_| Input::Tick));
    inputs
}

/// A discarded peer that goes on handling messages answers for a log that is replaced, takes a snapshot twice, or
/// destroys what its successor owns.
#[test]
fn behind_its_end_a_machine_wants_nothing() {
    for ends_with in [gc, |cluster: &Cluster| snapshot(cluster, 20)] {
        let mut cluster = three();
        let generation = Generation(cluster.member(3).generation);
        let mut region = cluster.member(3).region.take().unwrap();
        let end = step(&mut region, vec![message(ends_with(&cluster))]);
        assert!(
            matches!(
                end.last(),
                Some(Effect::Members(MembersEffect::Destroy(_)) | Effect::Snapshot(SnapshotEffect::Apply(_)))
            ),
            "{end:?}"
        );
        assert!(region.has_ended());

        let wanted = step(&mut region, everything(&cluster, generation));
        assert!(wanted.is_empty(), "{wanted:?}");
        // Its data lies somewhere, and must not stay there.
        let wanted = step(&mut region, vec![message(snapshot(&cluster, 30))]);
        assert!(
            matches!(wanted[..], [Effect::Snapshot(SnapshotEffect::Decline(declined))] if declined.index == LogIndex(30))
        );

        let header = cluster.header();
        let requests = vec![
            cluster.proposal(header, "b"),
            cluster.read(header, "r"),
            cluster.transfer(2, "t"),
            cluster.split(&cluster.region_of(1), &[("m", 2)], true, "s"),
            cluster.change_members(&cluster.region_of(1), Vec::new(), "c"),
        ];
        for effect in step(&mut region, requests) {
            match effect {
                Effect::Answer(region::Answer::Write(responder, error)) => responder.respond(Err(error)),
                Effect::Answer(region::Answer::Read(responder, Err(error))) => responder.respond(Err(error)),
                Effect::Answer(region::Answer::Transfer(responder, result)) => responder.respond(result),
                Effect::Answer(region::Answer::Split(responder, result)) => responder.respond(result),
                Effect::Answer(region::Answer::Members(responder, result)) => responder.respond(result),
                other => panic!("a machine that has ended wants {other:?}"),
            }
        }
        let answers = cluster.answers.lock().unwrap();
        let names: Vec<&str> = answers.iter().map(|(name, _)| name.as_str()).collect();
        assert_eq!(names, ["b", "r", "t", "s", "c"]);
        let elsewhere = |answer: &Answer| matches!(answer, Answer::Error(RequestError::NotLeader { leader: None, .. }));
        assert!(answers.iter().all(|(_, answer)| elsewhere(answer)), "{answers:?}");
    }
}

/// A store that forgets who was here lets a stale message make an older peer again, which votes a second time.
#[test]
fn a_peer_that_knew_nothing_but_its_name_leaves_its_number() {
    let mut cluster = three();
    let change = cluster.change_members(&cluster.region_of(1), vec![MemberChange::learn(PeerId(4), StoreId(4))], "add");
    cluster.round(1, vec![change]);
    cluster.member(1).holds_build = true;
    cluster.deliver_until_quiet();
    assert!(cluster.members.get(&4).is_some_and(|member| !member.is_initialized()));

    let remove = MemberChange::remove(PeerId(4), StoreId(4));
    let change = cluster.change_members(&cluster.region_of(1), vec![remove], "remove");
    cluster.round(1, vec![change]);
    cluster.deliver_until_quiet();
    cluster.pass(1, 4);
    assert!(!cluster.members.contains_key(&4), "peer 4 was not told to go");

    // Votes that were asked for long ago, of this peer and of an earlier one of the store.
    for old in [4, 3] {
        let mut late = from_leader(&cluster, MessageType::MsgRequestVote, |raft| (raft.to, raft.term) = (old, 9));
        late.to = Peer::voter(PeerId(old), StoreId(4));
        cluster.deliver(late);
        assert!(!cluster.members.contains_key(&4) && cluster.network.is_empty(), "peer {old} came back");
    }
}

/// A heartbeat that leaves in the round of a removal has the epoch after the removal, and may still create the peer.
#[test]
fn a_peer_that_was_created_under_the_epoch_of_its_removal_goes() {
    let mut cluster = three();
    let change = cluster.change_members(&cluster.region_of(1), vec![MemberChange::learn(PeerId(4), StoreId(4))], "add");
    cluster.round(1, vec![change]);
    cluster.member(1).holds_build = true;
    cluster.deliver_until_quiet();
    for (older, stays) in [(1, true), (0, false)] {
        let mut order = RegionMessage { to: voter(4), ..gc(&cluster) };
        order.epoch.conf_ver = cluster.region_of(1).epoch.conf_ver - older;
        cluster.round(4, vec![message(order)]);
        assert_eq!(cluster.members.contains_key(&4), stays, "a leader that is {older} changes behind");
    }
}

/// The order to go was meant for another peer of the store: the one before, whose removal took its time, or a later
/// one. Obeying it removes a member that is alive.
#[test]
fn a_word_to_another_peer_of_the_store_destroys_nobody() {
    for other in [2, 7] {
        let mut cluster = three();
        let mut order = gc(&cluster);
        order.to.id = PeerId(other);
        cluster.round(3, vec![message(order)]);
        assert!(!cluster.member(3).region.as_ref().unwrap().has_ended(), "obeyed what was said to {other}");
        cluster.round(3, vec![message(gc(&cluster))]);
        assert!(!cluster.members.contains_key(&3));
    }
}

/// It has applied its own removal, and the order to go got lost: it does not wait as long as one that may only be
/// slow.
#[test]
fn a_peer_that_knows_of_its_removal_asks_soon() {
    let mut cluster = three();
    let remove =
        cluster.change_members(&cluster.region_of(1), vec![MemberChange::remove(PeerId(3), StoreId(3))], "remove");
    cluster.round(1, vec![remove]);
    while let Some(message) = cluster.network.pop_front() {
        if message.note != Some(Note::Gc) {
            cluster.deliver(message);
        }
    }
    cluster.cut.extend([(1, 3), (3, 1), (2, 3), (3, 2)]);
    cluster.pass(1, 4);
    assert!(cluster.region_of(3).peer(PeerId(3)).is_none() && cluster.members.contains_key(&3));

    cluster.cut.clear();
    cluster.pass(3, 4 * u64::from(RegionConfig::default().election_ticks));
    assert!(!cluster.members.contains_key(&3));
}

/// The store has, or had, a later peer of the child: the split leaves it alone, and neither range nor routing of this
/// store hears of the child.
#[test]
fn a_split_begins_no_peer_that_its_store_must_not_have() {
    let mut cluster = three();
    cluster.next_peers.raise(types::RegionId(2), StoreId(3), PeerId(24));
    let split = cluster.split(&cluster.region_of(1), &[("m", 2)], true, "split");
    cluster.round(1, vec![split]);
    cluster.pass(1, 4);
    let begun: Vec<u64> = cluster.members.keys().copied().filter(|id| *id > 3).collect();
    assert_eq!(begun, [21, 22]);
    for id in 1..=3 {
        assert_eq!(cluster.region_of(id).range, types::KeyRange::new("m", "z"), "member {id}");
    }
    assert_eq!(cluster.answers.lock().unwrap().last().unwrap().1, Answer::Split(vec![2, 1]));
    assert!(cluster.members.values().all(Member::is_initialized));
}

/// The peer has room for two contacts, and has met two later peers. So it forgets member 4 as soon as an answer names
/// that member.
#[test]
fn a_peer_with_full_contacts_asks_a_named_member_once_in_an_interval() {
    let mut config = RegionConfig::default();
    config.capacities.contacts = 2;
    let interval = config.stale_ticks;
    let mut cluster = Cluster::new(config, &[1, 2, 3], &[]);
    let mut epoch = cluster.region_of(1).epoch;
    epoch.conf_ver += 1;
    let mut region = cluster.member(3).region.take().unwrap();
    let answer = |region: &mut Region, members: &[u64]| -> Vec<u64> {
        let members = members.iter().copied().map(voter).collect();
        let asked = |effect| match effect {
            Effect::Send(message) if message.note == Some(Note::WhoAreMembers) => Some(message.to.id.0),
            _ => None,
        };
        step(region, vec![Input::Members { epoch, members }]).into_iter().filter_map(asked).collect()
    };
    let pass_interval = |region: &mut Region| step(region, (0..interval).map(|_| Input::Tick).collect());

    pass_interval(&mut region);
    assert_eq!(answer(&mut region, &[8, 9]), [8, 9]);
    assert_eq!(answer(&mut region, &[4, 9]), [4]);
    assert_eq!(answer(&mut region, &[4, 9]), [0; 0]);
    pass_interval(&mut region);
    assert_eq!(answer(&mut region, &[4, 9]), [4]);
}
