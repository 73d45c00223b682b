//! Random delivery, loss, reordering, duplication, slow disks, crashes, partitions, splits, changes of members,
//! snapshots and their loss, from one seed each.
//!
//! What must hold, always: a region's term has one leader; members apply the same entries, and compare equal; a client
//! is answered once; a write that was refused is never applied, one that was acknowledged is; a read sees every write
//! of its range that was acknowledged before it was asked. When the chaos ends, the regions cover the whole range
//! without overlap, no configuration is joint, no removed peer is left, all members have the same data, and each region
//! serves.
use std::collections::{BTreeMap, BTreeSet};

use raft::eraftpb::MessageType;
use region::{Input, RangeInput, Region, RegionConfig, RegionStatus, Role, StoreInput};
use types::seed::{Rng, Seed};
use types::{Capacities, MemberChange, PeerId, PeerRole, RegionDescriptor, RegionId, RequestError, StoreId};

use crate::support::cluster::{Answer, Cluster};
use crate::support::describe;
use crate::support::member::keys;

const STEPS: usize = 8000;
const SEEDS: u64 = 100;
/// Stores on which members may live.
const STORES: u64 = 5;
/// Regions that a run may have.
const MAX_REGIONS: u64 = 9;

/// How much of everything a run saw; chaos that serves nothing proves nothing.
#[derive(Debug, Default)]
struct Seen {
    written: usize,
    terms: usize,
    splits: usize,
    changes: usize,
    snapshots: usize,
    damaged: usize,
    destroyed: usize,
}

struct Chaos {
    cluster: Cluster,
    rng: Rng,
    asked: usize,
    regions: u64,
    added_peers: u64,
    /// Whether regions split and change members.
    lives: bool,
    /// For each read, how many answers had been given when it was asked.
    reads: BTreeMap<String, usize>,
}

impl Chaos {
    fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let voters = 1 + rng.below(5);
        let learners = rng.below(2).min(STORES - voters);
        let config = RegionConfig {
            compact_entries: 1 + rng.below(20),
            max_log_bytes: 1000 + rng.below(4000),
            max_entry_bytes: 150,
            max_message_bytes: 1 + rng.below(300),
            max_inflight_messages: 1 + rng.below(4) as usize,
            max_apply_bytes: 1 + rng.below(400),
            max_uncommitted_bytes: 1000,
            entry_cache_bytes: rng.below(1000),
            newcomer_ticks: 60,
            stale_ticks: 30,
            joint_ticks: if seed.is_multiple_of(2) { 0 } else { 20 },
            capacities: Capacities { unrecorded_commits: 1 + seed % 3 * 8, ..Capacities::DEFAULT },
            seed: Seed(seed),
            ..RegionConfig::default()
        };
        let ids: Vec<u64> = (1..=voters + learners).collect();
        let many = voters >= 3;
        let (voters, learners) = ids.split_at(voters as usize);
        let mut cluster = Cluster::new(config, voters, learners);
        // All that a stale peer knows may be gone.
        cluster.has_coordinator = true;
        let lives = rng.below(4) > 0;
        // A voter without its state helps no quorum, and the leader does not know that at once.
        cluster.spares_voters = lives || !many;
        Self { cluster, rng, asked: 0, regions: 1, added_peers: 0, lives, reads: BTreeMap::new() }
    }

    fn ids(&self) -> Vec<u64> {
        self.cluster.members.keys().copied().collect()
    }

    fn some_member(&mut self) -> u64 {
        let ids = self.ids();
        ids[self.rng.below(ids.len() as u64) as usize]
    }

    fn step(&mut self) {
        // Members that came since the last step have slow disks as well.
        for member in self.cluster.members.values_mut() {
            (member.holds_persist, member.holds_apply, member.holds_build) = (true, true, true);
        }
        let id = self.some_member();
        self.damage(id);
        match self.rng.below(100) {
            0..45 => self.deliver(),
            45..56 => self.cluster.tick(id),
            56..70 => self.cluster.persist(id),
            70..80 => self.cluster.apply(id),
            80 => self.cluster.build(id),
            81 if self.lives => self.split(),
            82..85 if self.lives => self.change_members(),
            85..89 => self.propose(),
            89..93 => self.read(),
            93 => self.transfer(id),
            94 if self.rng.one_in(3) => self.crash(id),
            95 => self.restart(id),
            96 if self.rng.one_in(3) => self.cut(id),
            97 => self.cluster.cut.clear(),
            98 if self.rng.one_in(2) => {
                let peer = PeerId(self.some_member());
                self.cluster.round(id, vec![Input::Store(StoreInput::Unreachable { peer })]);
            }
            98 => self.cluster.round(id, vec![Input::Range(RangeInput::CheckConsistency)]),
            _ => self.ids().into_iter().for_each(|id| self.cluster.persist(id)),
        }
    }

    /// Decides whether the next snapshot that this member takes is lost. One member at a time is without its state.
    fn damage(&mut self, id: u64) {
        let whole = self.cluster.members.values().all(|member| member.marker.is_none());
        self.cluster.members.values_mut().for_each(|member| member.loses_files &= whole);
        self.cluster.member(id).loses_files = whole && self.rng.one_in(3);
    }

    fn deliver(&mut self) {
        let waiting = self.cluster.network.len() as u64;
        if waiting == 0 {
            return;
        }
        // Mostly in order, sometimes not, sometimes twice, sometimes never.
        let reach = if self.rng.one_in(4) { waiting } else { waiting.min(3) };
        let position = self.rng.below(reach) as usize;
        let message = self.cluster.network.remove(position).unwrap();
        match self.rng.below(20) {
            0 if message.raft.get_msg_type() == MessageType::MsgSnapshot => {
                self.cluster.report_snapshot(&message, false);
            }
            0 => {}
            1 => {
                self.cluster.network.push_back(message.clone());
                self.cluster.deliver(message);
            }
            _ => self.cluster.deliver(message),
        }
    }

    /// A leader, more often than not; there may be several, of different terms and regions.
    fn likely_leader(&mut self) -> u64 {
        let leads = |id: &u64| self.status(*id).is_some_and(|status| status.role == Role::Leader);
        let leaders: Vec<u64> = self.ids().into_iter().filter(leads).collect();
        match leaders.len() as u64 {
            0 => self.some_member(),
            _ if self.rng.one_in(4) => self.some_member(),
            count => leaders[self.rng.below(count) as usize],
        }
    }

    fn status(&self, id: u64) -> Option<RegionStatus> {
        self.cluster.members[&id].region.as_ref().map(Region::status)
    }

    fn name(&mut self, kind: char) -> String {
        self.asked += 1;
        format!("{kind}{:04}", self.asked)
    }

    fn letter(&mut self) -> char {
        char::from(b'a' + self.rng.below(25) as u8)
    }

    /// A key of the region as this member knows it; any key, if it does not.
    fn key_of(&mut self, id: u64) -> String {
        let range = self.cluster.region_of(id).range.clone();
        let inside: Vec<char> = ('a'..='y').filter(|letter| range.contains(&[*letter as u8])).collect();
        let letter = match inside.len() as u64 {
            0 => self.letter(),
            count => inside[self.rng.below(count) as usize],
        };
        self.name(letter)
    }

    fn propose(&mut self) {
        let id = self.likely_leader();
        let header = self.cluster.header_of(id);
        let count = 1 + self.rng.below(3);
        let keys: Vec<String> = (0..count).map(|_| self.key_of(id)).collect();
        let inputs = keys.iter().map(|key| self.cluster.proposal(header, key)).collect();
        self.cluster.round(id, inputs);
    }

    fn read(&mut self) {
        let id = self.likely_leader();
        let name = self.name('*');
        self.reads.insert(name.clone(), self.cluster.answers.lock().unwrap().len());
        let input = self.cluster.read(self.cluster.header_of(id), &name);
        self.cluster.round(id, vec![input]);
    }

    fn transfer(&mut self, id: u64) {
        let (name, to) = (self.name('>'), self.some_member());
        let input = self.cluster.transfer(to, &name);
        self.cluster.round(id, vec![input]);
    }

    fn split(&mut self) {
        let id = self.likely_leader();
        let leads = self.status(id).is_some_and(|status| status.role == Role::Leader);
        if !leads || self.regions >= MAX_REGIONS || self.rng.one_in(2) {
            return;
        }
        let region = self.cluster.region_of(id);
        let key = self.letter().to_string();
        // An id is asked for once, and lost if the split fails.
        self.regions += 1;
        let (cut, right_derive, name) = (self.regions, self.rng.one_in(2), self.name('/'));
        let input = self.cluster.split(&region, &[(&key, cut)], right_derive, &name);
        self.cluster.round(id, vec![input]);
    }

    fn change_members(&mut self) {
        let id = self.likely_leader();
        let region = self.cluster.region_of(id);
        let mut changes = Vec::new();
        let free: Vec<u64> = (1..=STORES).filter(|store| region.peer_on(StoreId(*store)).is_none()).collect();
        if !free.is_empty() && self.rng.one_in(2) {
            let store = StoreId(free[self.rng.below(free.len() as u64) as usize]);
            self.added_peers += 1;
            let peer = PeerId(1000 + self.added_peers);
            let votes = self.rng.below(3) > 0;
            changes.push(if votes { MemberChange::vote(peer, store) } else { MemberChange::learn(peer, store) });
        }
        for peer in &region.peers {
            let (id, store) = (peer.id, peer.store_id);
            match self.rng.below(8) {
                0 => changes.push(MemberChange::remove(id, store)),
                1 => changes.push(MemberChange::learn(id, store)),
                2 => changes.push(MemberChange::vote(id, store)),
                _ => {}
            }
        }
        let name = self.name('=');
        let input = self.cluster.change_members(&region, changes, &name);
        self.cluster.round(id, vec![input]);
    }

    fn crash(&mut self, id: u64) {
        let writes = self.cluster.member(id).writing.len() as u64;
        let done = self.rng.below(writes + 1) as usize;
        self.cluster.crash(id, done);
        if self.rng.one_in(3) {
            self.cluster.member(id).lose_state();
        }
    }

    fn restart(&mut self, id: u64) {
        if self.cluster.member(id).region.is_none() {
            self.cluster.start(id, true);
        }
    }

    fn cut(&mut self, id: u64) {
        for other in self.ids() {
            if other != id && self.rng.one_in(2) {
                self.cluster.cut.insert((id, other));
            }
            if other != id && self.rng.one_in(2) {
                self.cluster.cut.insert((other, id));
            }
        }
    }

    /// The chaos ends: everyone is up, every disk works, every message arrives. Every region must serve a write.
    fn settle(&mut self) {
        self.cluster.cut.clear();
        self.ids().into_iter().for_each(|id| self.restart(id));
        for _ in 0..300 {
            for id in self.ids() {
                self.release(id);
                if self.cluster.members.contains_key(&id) {
                    self.cluster.tick(id);
                    self.cluster.deliver_until_quiet();
                }
            }
        }
        let written = |chaos: &Self| {
            let answers = chaos.cluster.answers.lock().unwrap();
            answers.iter().filter(|(_, answer)| *answer == Answer::Written).count()
        };
        for (region, leader) in self.leaders() {
            let before = written(self);
            for _ in 0..5 {
                let (key, header) = (self.key_of(leader), self.cluster.header_of(leader));
                let input = self.cluster.proposal(header, &key);
                self.cluster.round(leader, vec![input]);
                self.cluster.tick(leader);
                self.cluster.deliver_until_quiet();
            }
            assert!(written(self) > before, "region {region} serves no write");
            for _ in 0..5 {
                self.cluster.tick(leader);
                self.cluster.deliver_until_quiet();
            }
        }
        self.check_regions();
    }

    fn release(&mut self, id: u64) {
        let Some(member) = self.cluster.members.get_mut(&id) else { return };
        (member.holds_persist, member.holds_apply, member.holds_build) = (false, false, false);
        member.loses_files = false;
        if member.region.is_none() {
            self.cluster.start(id, true);
        }
        self.cluster.round(id, Vec::new());
    }

    /// Each region's leader.
    fn leaders(&self) -> BTreeMap<RegionId, u64> {
        let mut leaders = BTreeMap::new();
        let mut regions = BTreeSet::new();
        for (id, member) in &self.cluster.members {
            regions.insert(member.id);
            if self.status(*id).is_some_and(|status| status.role == Role::Leader) {
                let other = leaders.insert(member.id, *id);
                assert!(other.is_none(), "region {} has the leaders {other:?} and {id}", member.id);
            }
        }
        let without: Vec<_> = regions.iter().filter(|region| !leaders.contains_key(region)).collect();
        assert!(without.is_empty(), "no leader emerged in {without:?}");
        leaders
    }

    fn check_regions(&self) {
        assert!(self.cluster.inconsistent.is_empty(), "replicas differ: {:?}", self.cluster.inconsistent);
        let mut regions: Vec<RegionDescriptor> = Vec::new();
        for (id, leader) in self.leaders() {
            let region = self.cluster.region_of(leader);
            assert!(!region.is_joint(), "region {id} is still joint: {region:?}");
            let here = self.cluster.members.values().filter(|member| member.id == id);
            let here: BTreeSet<PeerId> = here.map(|member| member.peer.id).collect();
            let members: BTreeSet<PeerId> = region.peers.iter().map(|peer| peer.id).collect();
            assert_eq!(here, members, "region {id}: who is here, and who is a member");
            for peer in &region.peers {
                self.check_member(peer.id.0, leader, &region);
            }
            regions.push((*region).clone());
        }
        regions.sort_by(|left, right| left.range.start.cmp(&right.range.start));
        assert_eq!((&regions[0].range.start[..], &regions[regions.len() - 1].range.end[..]), (&b"a"[..], &b"z"[..]));
        for pair in regions.windows(2) {
            assert_eq!(pair[0].range.end, pair[1].range.start, "regions {} and {}", pair[0].id, pair[1].id);
        }
    }

    fn check_member(&self, id: u64, leader: u64, region: &RegionDescriptor) {
        let (member, other) = (&self.cluster.members[&id], &self.cluster.members[&leader]);
        assert_eq!(member.apply_state().applied, other.apply_state().applied, "member {id} did not catch up");
        assert_eq!(*member.applier.descriptor, *region, "member {id} knows another region");
        assert_eq!(keys(&*member.state, region), keys(&*other.state, region), "member {id} has other data");
        let role = region.peer(PeerId(id)).map(|peer| peer.role);
        assert!(matches!(role, Some(PeerRole::Voter | PeerRole::Learner)));
    }

    /// All keys that there are.
    fn content(&self) -> BTreeSet<String> {
        let leaders = self.leaders();
        leaders.values().flat_map(|id| keys(&*self.cluster.members[id].state, &self.cluster.region_of(*id))).collect()
    }

    fn check(&self) {
        let answers = self.cluster.answers.lock().unwrap().clone();
        let mut by_name = BTreeMap::new();
        for (position, (name, answer)) in answers.iter().enumerate() {
            let before = by_name.insert(name.as_str(), (position, answer));
            assert!(before.is_none(), "{name} was answered twice");
        }
        assert_eq!(by_name.len(), self.asked, "someone got no answer");

        let mut logged: BTreeMap<String, usize> = BTreeMap::new();
        for entry in self.cluster.committed.values() {
            for key in describe::commands(entry) {
                *logged.entry(key).or_default() += 1;
            }
        }
        let content = self.content();
        for (name, (_, answer)) in &by_name {
            let (times, there) = (logged.get(*name).copied().unwrap_or_default(), content.contains(*name));
            match answer {
                Answer::Written => assert!(times == 1 && there, "{name} was acknowledged"),
                Answer::Error(RequestError::Undetermined { .. }) => assert!(times <= 1, "{name} was logged twice"),
                // Apply refuses what was proposed just before a split.
                Answer::Error(RequestError::EpochNotMatch { .. }) => assert!(!there, "{name} was refused"),
                Answer::Error(error) => assert!(times == 0 && !there, "{name} was refused: {error}"),
                Answer::Done | Answer::Split(_) => {}
                Answer::Read { keys, range, .. } => {
                    let asked_at = self.reads[*name];
                    let acknowledged = answers[..asked_at].iter().filter(|(_, answer)| *answer == Answer::Written);
                    for (write, _) in acknowledged.filter(|(write, _)| range.contains(write.as_bytes())) {
                        assert!(keys.contains(write), "{name} misses {write}");
                    }
                }
            }
        }
    }

    fn seen(&self) -> Seen {
        let answers = self.cluster.answers.lock().unwrap();
        let count =
            |matches: fn(&str, &Answer) -> bool| answers.iter().filter(|(name, answer)| matches(name, answer)).count();
        Seen {
            written: count(|_, answer| *answer == Answer::Written),
            terms: self.cluster.leaders.len(),
            splits: count(|_, answer| matches!(answer, Answer::Split(_))),
            changes: count(|name, answer| name.starts_with('=') && *answer == Answer::Done),
            snapshots: self.cluster.installed,
            damaged: self.cluster.fenced,
            destroyed: self.cluster.destroyed,
        }
    }
}

/// Runs one seed and gives what happened.
fn run(seed: u64) -> (Vec<String>, Seen) {
    let mut chaos = Chaos::new(seed);
    for _ in 0..STEPS {
        chaos.step();
    }
    chaos.settle();
    chaos.check();
    let seen = chaos.seen();
    (std::mem::take(&mut chaos.cluster.trace), seen)
}

#[test]
fn invariants_hold_in_chaos() {
    let mut all = Seen::default();
    for seed in 0..SEEDS {
        let outcome = std::panic::catch_unwind(|| run(seed));
        let Ok((_, seen)) = outcome else { panic!("seed {seed} failed, see above") };
        all.written += seen.written;
        all.terms += seen.terms;
        all.splits += seen.splits;
        all.changes += seen.changes;
        all.snapshots += seen.snapshots;
        all.damaged += seen.damaged;
        all.destroyed += seen.destroyed;
    }
    let seeds = SEEDS as usize;
    assert!(all.written > seeds * 50 && all.terms > seeds * 3, "{all:?}");
    assert!(
        all.splits > seeds / 4 && all.changes > seeds && all.snapshots > seeds && all.destroyed > seeds / 4,
        "{all:?}"
    );
    assert!(all.damaged > seeds / 10, "{all:?}");
}

#[test]
fn the_same_seed_gives_the_same_trace() {
    for seed in [3, 4] {
        assert!(run(seed).0 == run(seed).0, "seed {seed} gave two traces");
    }
}
