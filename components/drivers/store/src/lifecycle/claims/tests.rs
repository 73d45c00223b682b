use types::{LogIndex, Peer, RegionDescriptor, RegionEpoch, StoreId};

use super::*;

const PARENT: RegionId = RegionId(1);
const CHILD: RegionId = RegionId(2);

fn range(start: &'static str, end: &'static str) -> KeyRange {
    KeyRange::new(start, end)
}

/// One region that has all keys.
fn claims() -> Claims {
    Claims::new([(PARENT, Claim::new(PeerState::Live, Some(PeerId(10)), PeerId(11), Some(KeyRange::all())))])
}

fn is_claimed(claims: &Claims, peer: u64) -> bool {
    let peer = Peer::voter(PeerId(peer), StoreId(1));
    let epoch = RegionEpoch::INITIAL;
    let peers = vec![peer];
    let child = RegionDescriptor { id: CHILD, range: range("", "m"), epoch, peers };
    claims.claim(Birth { child: &child, peer, parent: PARENT, parent_peer: PeerId(10), index: LogIndex(9) })
}

/// The table of the module's documentation. `peer` is the one that is here, or was the last to be here.
#[test]
fn every_request_has_an_answer_in_every_state() {
    let peer = PeerId(20);
    let making = |how| PeerState::Splitting(Making { parent: PARENT, how });
    let merging = PeerState::Merging { is_drained: false };
    let table = [
        // state, a message makes a peer, a split makes a child, a snapshot takes its place or it goes or its region
        // ends in another
        (PeerState::Absent, Some(PeerState::Uninitialized), Some(making(How::Anew)), false),
        (PeerState::Uninitialized, None, Some(making(How::TakingOver)), true),
        (PeerState::Dormant, None, Some(making(How::Awaking)), false),
        (making(How::Anew), None, Some(making(How::Anew)), false),
        (making(How::TakingOver), None, Some(making(How::TakingOver)), false),
        (making(How::Awaking), None, Some(making(How::Awaking)), false),
        (PeerState::Creating, None, None, false),
        (PeerState::Live, None, None, true),
        (PeerState::Replacing, None, None, false),
        (PeerState::Fenced, None, None, true),
        (PeerState::Leaving, None, None, false),
        (merging.clone(), None, None, false),
    ];
    for (before, invited, born, may_end) in table {
        let found = || {
            let here = (before != PeerState::Absent).then_some(peer);
            Claims::new([(CHILD, Claim::new(before.clone(), here, peer, None))])
        };
        let is_left_alone = |claims: &Claims| claims.state(CHILD) == found().state(CHILD);
        let after = |claims: &Claims, expected: Option<PeerState>| match expected {
            Some(expected) => claims.state(CHILD) == (expected, Some(peer)),
            None => is_left_alone(claims),
        };
        let claims = found();
        assert_eq!(claims.invite(CHILD, peer, &range("", "m"), &[]).is_none(), invited.is_some(), "{before:?}");
        assert!(after(&claims, invited), "{before:?}: {:?}", claims.state(CHILD));
        let claims = found();
        assert_eq!(is_claimed(&claims, peer.0), born.is_some(), "{before:?}");
        assert!(after(&claims, born), "{before:?}: {:?}", claims.state(CHILD));
        let claims = found();
        assert_eq!(claims.is_free_for(CHILD, peer, &range("", "m"), &[]), may_end, "{before:?}");
        assert_eq!(claims.reserve(CHILD, peer, (Generation(1), 1), &[range("", "m")], &[]), may_end, "{before:?}");
        assert!(after(&claims, may_end.then_some(PeerState::Replacing)), "{before:?}: {:?}", claims.state(CHILD));
        let claims = found();
        assert_eq!(claims.leaves(CHILD), may_end, "{before:?}");
        assert!(after(&claims, may_end.then_some(PeerState::Leaving)), "{before:?}: {:?}", claims.state(CHILD));
        let claims = found();
        assert_eq!(claims.yields(CHILD), may_end, "{before:?}");
        assert!(after(&claims, may_end.then(|| merging.clone())), "{before:?}: {:?}", claims.state(CHILD));
    }
}

#[test]
fn a_split_makes_its_child_once_and_says_so_again() {
    let claims = claims();
    assert!(is_claimed(&claims, 20) && is_claimed(&claims, 20));
    assert_eq!(claims.making(CHILD), Some(How::Anew));
    assert!(claims.has_pending_children(PARENT) && !claims.has_pending_children(CHILD));
    assert!(!is_claimed(&claims, 21), "another peer of it is on its way");
    claims.lives(CHILD, PeerId(20), range("", "m"));
    assert!(!claims.has_pending_children(PARENT));
    assert!(!is_claimed(&claims, 20) && claims.making(CHILD).is_none(), "it is there");
}

#[test]
fn a_message_waits_for_the_range() {
    let claims = claims();
    assert!(claims.invite(CHILD, PeerId(20), &range("a", "m"), &[]).is_some(), "the parent has not split yet");
    claims.shrinks(PARENT, claims.revision(PARENT), range("m", ""));
    assert_eq!(claims.invite(CHILD, PeerId(20), &range("a", "m"), &[]), None);
    assert!(claims.invite(CHILD, PeerId(21), &range("a", "m"), &[]).is_some(), "one incarnation at a time");
}

#[test]
fn a_split_that_is_written_late_leaves_a_newer_range_alone() {
    let ended = EndedRegion { region: RegionId(3), last: LogIndex(9), last_term: types::Term(6), version: 4 };
    let changes: [&dyn Fn(&Claims); 3] = [
        &|claims| claims.absorbs(PARENT, range("m", ""), ended),
        &|claims| assert!(claims.reserve(PARENT, PeerId(10), (Generation(1), 1), &[range("m", "")], &[])),
        &|claims| claims.lives(PARENT, PeerId(10), range("m", "")),
    ];
    for change in changes {
        let claims = claims();
        claims.lives(PARENT, PeerId(10), range("", "t"));
        let revision = claims.revision(PARENT);
        change(&claims);
        claims.shrinks(PARENT, revision, range("m", "t"));
        assert_eq!(claims.ranges(PARENT), [range("m", "")]);
    }
}

#[test]
fn two_splits_of_one_round_both_shrink_the_parent() {
    let claims = claims();
    let revision = claims.revision(PARENT);
    claims.shrinks(PARENT, revision, range("m", ""));
    claims.shrinks(PARENT, revision, range("t", ""));
    assert_eq!(claims.ranges(PARENT), [range("t", "")]);
}

#[test]
fn a_split_takes_over_what_a_message_made() {
    let claims = claims();
    claims.shrinks(PARENT, claims.revision(PARENT), range("m", ""));
    assert_eq!(claims.invite(CHILD, PeerId(20), &range("a", "m"), &[]), None);
    assert!(!is_claimed(&claims, 19) && !is_claimed(&claims, 21));
    assert!(is_claimed(&claims, 20));
    assert_eq!(claims.making(CHILD), Some(How::TakingOver));
    assert!(!claims.leaves(CHILD), "a peer that a split needs does not go");
    let generation = claims.next_generation(CHILD);
    assert!(
        !claims.reserve(CHILD, PeerId(20), (generation, 1), &[range("a", "m")], &[]),
        "nor does a snapshot replace it"
    );
}

#[test]
fn who_is_gone_does_not_come_back() {
    let claims = claims();
    claims.shrinks(PARENT, claims.revision(PARENT), range("m", ""));
    assert_eq!(claims.invite(CHILD, PeerId(20), &range("a", "m"), &[]), None);
    assert!(claims.leaves(CHILD) && !claims.leaves(CHILD));
    assert!(!is_claimed(&claims, 20), "not while it goes");
    assert!(claims.invite(CHILD, PeerId(30), &range("a", "m"), &[]).is_some(), "no later one either");
    claims.left(CHILD, PeerId(21));
    assert!(!is_claimed(&claims, 20));
    assert!(claims.invite(CHILD, PeerId(20), &range("a", "m"), &[]).is_some());
    assert_eq!(claims.invite(CHILD, PeerId(21), &range("a", "m"), &[]), None);
}

#[test]
fn a_snapshot_keeps_its_ranges_to_itself() {
    let claims = claims();
    claims.shrinks(PARENT, claims.revision(PARENT), range("m", ""));
    assert_eq!(claims.invite(CHILD, PeerId(20), &range("a", "m"), &[]), None);
    let generation = claims.next_generation(CHILD);
    let reserve = |generation, ranges: &[KeyRange]| claims.reserve(CHILD, PeerId(20), (generation, 1), ranges, &[]);
    assert!(!reserve(generation, &[range("a", "z")]), "another region has a part of it");
    assert!(!reserve(Generation(generation.0 - 1), &[range("a", "m")]), "the peer has begun anew since");
    assert!(!claims.reserve(CHILD, PeerId(19), (generation, 1), &[range("a", "m")], &[]), "it is another peer's");
    assert!(claims.is_free_for(CHILD, PeerId(20), &range("a", "m"), &[]) && !claims.is_owned(&range("a", "m")));
    assert!(reserve(generation, &[range("a", "m"), range("", "a")]));
    assert!(claims.is_owned(&range("", "a")) && !reserve(generation, &[range("a", "m")]));
    assert!(!claims.is_free_for(CHILD, PeerId(20), &range("a", "m"), &[]), "one at a time");
    assert!(claims.invite(RegionId(3), PeerId(30), &range("b", "c"), &[]).is_some());
    claims.lives(CHILD, PeerId(20), range("a", "m"));
    assert!(!claims.is_owned(&range("", "a")), "what it does not have is free again");
}

/// A peer that missed splits has far more than its snapshot brings, and all of it is cleared.
#[test]
fn keys_on_both_sides_of_a_snapshots_range_are_kept_for_it() {
    let claims = Claims::default();
    claims.lives(CHILD, PeerId(20), range("a", "z"));
    let generation = claims.next_generation(CHILD);
    assert!(claims.reserve(CHILD, PeerId(20), (generation, 1), &[range("c", "d"), range("a", "z")], &[]));
    for other in [range("b", "c"), range("c", "d"), range("m", "n")] {
        assert!(claims.is_owned(&other), "{other}");
    }
    claims.lives(CHILD, PeerId(20), range("c", "d"));
    assert!(!claims.is_owned(&range("b", "c")) && !claims.is_owned(&range("m", "n")));
}

#[test]
fn a_dormant_child_wakes_with_its_parents_replay_alone() {
    let dormant = Claim::new(PeerState::Dormant, Some(PeerId(20)), PeerId(21), None);
    let claims = Claims::new([(CHILD, dormant)]);
    assert!(claims.invite(CHILD, PeerId(20), &range("", "m"), &[]).is_some());
    assert!(claims.invite(CHILD, PeerId(30), &range("", "m"), &[]).is_some());
    assert!(!claims.leaves(CHILD), "it has a log that its parent's replay will need");
    assert!(!is_claimed(&claims, 30) && is_claimed(&claims, 20));
    assert_eq!(claims.making(CHILD), Some(How::Awaking));
}

/// A key space of a few keys, cut again and again; each region ends and comes back now and then.
#[test]
fn whose_keys_they_are_is_found_as_by_looking_at_everyone() {
    let key = |at: u64| if at == 0 || at >= 40 { Bytes::new() } else { Bytes::from(format!("{at:02}")) };
    let by_all = |claims: &Claims, region: RegionId, range: &KeyRange| {
        let inner = claims.inner.lock();
        let mut others = inner.regions.iter().filter(|(id, _)| **id != region);
        others.any(|(_, claim)| claim.ranges.iter().any(|other| other.overlaps(range)))
    };
    let mut found = 0;
    for seed in 0..50 {
        let mut rng = types::seed::Rng::new(seed);
        let claims = claims();
        let mut spans = vec![(PARENT, 0, 40)];
        for id in 2..30 {
            let at = rng.below(spans.len() as u64) as usize;
            let (parent, start, end) = spans[at];
            let mut look = |claims: &Claims| {
                let from = rng.below(40);
                let to = rng.below(41);
                let region = RegionId(rng.below(30));
                let range = KeyRange { start: key(from), end: key(to) };
                let is_found = by_all(claims, region, &range);
                assert_eq!(claims.inner.lock().overlaps(&range, &[region]), is_found, "seed {seed}: {region} {range}");
                found += usize::from(is_found);
            };
            if end - start < 3 || id % 7 == 0 {
                let was_there = claims.leaves(parent);
                claims.left(parent, PeerId(id));
                (0..8).for_each(|_| look(&claims));
                if was_there && id % 2 == 0 {
                    claims.lives(parent, PeerId(id), KeyRange { start: key(start), end: key(end) });
                }
                continue;
            }
            let peer = Peer::voter(PeerId(100 + id), StoreId(1));
            let middle = (start + end) / 2;
            let range = KeyRange { start: key(start), end: key(middle) };
            let epoch = RegionEpoch::INITIAL;
            let peers = vec![peer];
            let child = RegionDescriptor { id: RegionId(id), range: range.clone(), epoch, peers };
            claims.claim(Birth { child: &child, peer, parent, parent_peer: PeerId(10), index: LogIndex(9) });
            (0..8).for_each(|_| look(&claims));
            claims.shrinks(parent, claims.revision(parent), KeyRange { start: key(middle), end: key(end) });
            (0..8).for_each(|_| look(&claims));
            claims.lives(child.id, peer.id, range);
            (0..8).for_each(|_| look(&claims));
            spans[at] = (parent, middle, end);
            spans.push((child.id, start, middle));
        }
    }
    assert!(found > 1000, "{found} found");
}

#[test]
fn who_has_ended_in_a_region_keeps_no_key_from_it() {
    let ended = |region| EndedRegion { region, last: LogIndex(9), last_term: types::Term(6), version: 4 };
    let claims = claims();
    // The parent's peer was never here: its region has ended in another one, which now greets this store.
    let heir = RegionId(3);
    assert!(claims.invite(heir, PeerId(30), &range("a", "m"), &[]).is_some());
    assert_eq!(claims.invite(heir, PeerId(30), &range("a", "m"), &[ended(PARENT), ended(CHILD)]), None);
    let generation = claims.next_generation(heir);
    let sources = [ended(PARENT), ended(CHILD)];
    assert!(claims.is_free_for(heir, PeerId(30), &range("a", "m"), &sources));
    assert_eq!(claims.drained_peers(&sources), Err(vec![ended(PARENT)]), "it runs");
    assert!(claims.yields(PARENT));
    assert_eq!(claims.drained_peers(&sources), Err(vec![ended(PARENT)]), "it has yet to apply something");
    claims.drained(PARENT);
    let peers = claims.drained_peers(&sources).expect("all have drained");
    assert_eq!(peers, [(PARENT, PeerId(10))]);
    assert!(!claims.reserve(heir, PeerId(30), (generation, 1), &[range("a", "m")], &[]));
    assert!(claims.reserve(heir, PeerId(30), (generation, 1), &[range("a", "m")], &peers));
    assert_eq!(claims.ranges(heir), [range("a", "m"), KeyRange::all()], "all of what the source had is cleared");
    assert_eq!((claims.state(PARENT).0, claims.ranges(PARENT)), (PeerState::Leaving, vec![]));
}

#[test]
fn a_region_is_followed_to_its_heir() {
    let claims = claims();
    let [first, second, third] = [4, 5, 6].map(RegionId);
    let ended = |region| EndedRegion { region, last: LogIndex(9), last_term: types::Term(6), version: 4 };
    claims.absorbs(second, range("a", "m"), ended(first));
    claims.absorbs(third, range("a", "z"), ended(second));
    assert_eq!([first, second, third, PARENT].map(|region| claims.heir(region)), [third, third, third, PARENT]);
    // What another store says may lead in a circle.
    claims.inherits(first, &[ended(third)]);
    claims.heir(first);
}

fn ended_in(region: u64, heir: u64, version: u64) -> End {
    let ended = EndedRegion { region: RegionId(region), last: LogIndex(9), last_term: types::Term(6), version };
    End { ended, heir: RegionId(heir), is_direct: true }
}

#[test]
fn a_target_gets_no_state_from_before_a_known_merge() {
    let claims = claims().knowing(vec![ended_in(9, CHILD.0, 4)]);
    assert!(!is_claimed(&claims, 20), "the split makes the child at version 1");
    claims.shrinks(PARENT, claims.revision(PARENT), range("m", ""));
    assert_eq!(claims.invite(CHILD, PeerId(20), &range("a", "m"), &[]), None);
    assert!(!is_claimed(&claims, 20), "nor does the split take an uninitialized peer over");
    let reserve = |version| claims.reserve(CHILD, PeerId(20), (Generation(1), version), &[range("a", "m")], &[]);
    assert!(!reserve(3) && reserve(4));
    // A child with a log needs its parent's replay, and its source has stayed for it.
    let dormant = Claim::new(PeerState::Dormant, Some(PeerId(20)), PeerId(21), None);
    assert!(is_claimed(&Claims::new([(CHILD, dormant)]).knowing(vec![ended_in(9, CHILD.0, 4)]), 20));
}

#[test]
fn sources_that_no_list_names_are_found_through_each_other() {
    let claims = Claims::default();
    for (region, start, end) in [(3, "a", "b"), (4, "b", "c"), (5, "c", "d"), (6, "d", "e")] {
        claims.lives(RegionId(region), PeerId(region * 10), range(start, end));
    }
    let ends = [ended_in(3, 4, 5), ended_in(4, 1, 7), ended_in(5, 1, 9), ended_in(6, 2, 3), ended_in(7, 1, 2)];
    ends.into_iter().for_each(|end| claims.note_end(end));
    let sources = |version| claims.sources(PARENT, version, &[]).iter().map(|ended| ended.region.0).collect::<Vec<_>>();
    assert_eq!((sources(6), sources(7), sources(9)), (vec![], vec![4, 3], vec![4, 5, 3]));
    assert_eq!(claims.rivals(PARENT, &range("aa", "d"), &[ends[1].ended]), [3, 5].map(RegionId).into());
    claims.left(RegionId(5), PeerId(51));
    assert_eq!(sources(9), [4, 3]);
    assert_eq!(claims.end(RegionId(5)), Some(ends[2]));
}

#[test]
fn a_quarantine_stays_with_the_data() {
    for is_early in [true, false] {
        let claims = claims();
        // The verdict on the whole parent comes before the split, or after it.
        let verdict = || claims.quarantine(&KeyRange::all());
        assert!(!is_early || verdict() == [PARENT]);
        assert!(is_claimed(&claims, 20));
        claims.shrinks(PARENT, claims.revision(PARENT), range("m", ""));
        claims.lives(CHILD, PeerId(20), range("", "m"));
        assert!(is_early || verdict() == [PARENT, CHILD]);
        assert!(claims.is_quarantined(PARENT) && claims.is_quarantined(CHILD));
        assert!(claims.reserve(PARENT, PeerId(10), (Generation(1), 2), &[range("m", "")], &[]));
        assert!(!claims.is_quarantined(PARENT), "a snapshot replaces the data");
        claims.absorbs(PARENT, KeyRange::all(), ended_in(CHILD.0, PARENT.0, 4).ended);
        assert!(claims.is_quarantined(PARENT));
    }
}
