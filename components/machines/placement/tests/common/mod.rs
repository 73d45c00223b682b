//! A cluster of a few lines: stores and regions that do as they are told, at once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use placement::{
    AdminRequest, CommandKind, DownPeer, Ending, OperatorId, Placement, PlacementConfig, PlacementError, RegionCommand,
    RegionReport, StoreLoad,
};
use types::{
    Instant, KeyRange, MemberChangeKind, Peer, PeerId, PeerRole, RegionDescriptor, RegionEpoch, RegionId, StoreId, Term,
};

pub const GIB: u64 = 1 << 30;

pub struct Bench {
    pub placement: Placement,
    pub now: Instant,
    pub next_id: u64,
    term: Term,
    pub stores: BTreeMap<StoreId, StoreLoad>,
    pub regions: BTreeMap<RegionId, RegionReport>,
    /// Commands for other regions than the one that reported.
    pub pushed: Vec<RegionCommand>,
}

pub fn labels(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

pub fn region(id: u64, stores: &[u64]) -> RegionReport {
    let peers: Vec<Peer> = stores.iter().map(|store| Peer::voter((id * 100 + store).into(), (*store).into())).collect();
    let range = KeyRange::new(vec![id as u8], vec![id as u8 + 1]);
    let descriptor = RegionDescriptor { id: id.into(), range, epoch: RegionEpoch::INITIAL, peers: peers.clone() };
    RegionReport {
        descriptor: Arc::new(descriptor),
        leader: peers[0],
        approximate_bytes: 64 << 20,
        approximate_keys: 1000,
        load: Some(placement::RegionLoad::default()),
        ..RegionReport::default()
    }
}

impl Bench {
    /// Stores 1 to `stores`, all of them heard of.
    pub fn new(config: PlacementConfig, stores: u64) -> Self {
        let mut bench = Self {
            placement: Placement::new(config, Instant::ORIGIN),
            now: Instant::ORIGIN,
            next_id: 10_000,
            term: Term(0),
            stores: BTreeMap::new(),
            regions: BTreeMap::new(),
            pushed: Vec::new(),
        };
        for store in 1..=stores {
            bench.add_store(store, &[]);
        }
        bench.hear_stores();
        bench
    }

    pub fn add_store(&mut self, store: u64, pairs: &[(&str, &str)]) {
        let load = StoreLoad { capacity_bytes: 1000 * GIB, available_bytes: 900 * GIB, ..StoreLoad::default() };
        self.stores.insert(store.into(), load);
        self.placement.set_store(self.now, store.into(), &labels(pairs), false);
    }

    pub fn leave(&mut self, store: u64, pairs: &[(&str, &str)]) {
        self.placement.set_store(self.now, store.into(), &labels(pairs), true);
    }

    pub fn pass(&mut self, duration: Duration) {
        self.now = self.now + duration;
    }

    /// Each store reports, and all wait ten seconds.
    pub fn hear_stores(&mut self) {
        for (store, load) in self.stores.clone() {
            self.hear_store(store, load);
        }
        self.pass(Duration::from_secs(10));
    }

    pub fn hear_store(&mut self, store: StoreId, load: StoreLoad) {
        let Self { placement, now, next_id, pushed, .. } = self;
        placement.store_heartbeat(*now, store, load, &mut || take(next_id), pushed);
    }

    /// A region reports as it is.
    pub fn hear(&mut self, id: u64) -> Option<RegionCommand> {
        let region = self.report(id);
        let Self { placement, now, next_id, pushed, .. } = self;
        placement.region_heartbeat(*now, region, &mut || take(next_id), pushed).unwrap()
    }

    /// A region reports while no id for a new peer is at hand.
    pub fn hear_without_ids(&mut self, region: RegionReport) -> Option<RegionCommand> {
        self.placement.region_heartbeat(self.now, region, &mut || None, &mut Vec::new()).unwrap()
    }

    /// A region's next report. Each report has a new term, so tests may change the leader freely.
    pub fn report(&mut self, id: u64) -> RegionReport {
        self.term.0 += 1;
        RegionReport { term: self.term, ..self.regions[&RegionId(id)].clone() }
    }

    pub fn set(&mut self, region: RegionReport) -> Option<RegionCommand> {
        let id = region.id();
        self.regions.insert(id, region);
        self.hear(id.0)
    }

    /// Gives an admin request, and the command that it made.
    pub fn admin_request(
        &mut self,
        region: u64,
        admin_request: &AdminRequest,
    ) -> Result<(OperatorId, Option<RegionCommand>), PlacementError> {
        let Self { placement, now, next_id, pushed, .. } = self;
        assert!(pushed.is_empty());
        let operator = placement.admin_request(*now, region.into(), admin_request, &mut || take(next_id), pushed)?;
        Ok((operator, self.pushed.pop()))
    }

    pub fn region_mut(&mut self, id: u64) -> &mut RegionReport {
        self.regions.get_mut(&RegionId(id)).unwrap()
    }

    pub fn descriptor_mut(&mut self, id: u64) -> &mut RegionDescriptor {
        Arc::make_mut(&mut self.region_mut(id).descriptor)
    }

    pub fn down(&mut self, id: u64, store: u64, down_seconds: u64) {
        let region = self.region_mut(id);
        let peer = region.peer_on(store.into()).unwrap();
        region.down_peers = vec![DownPeer { peer, down_seconds }].into();
    }

    /// The region does what it is told.
    pub fn obey(&mut self, command: &RegionCommand) {
        let region = self.regions.get_mut(&command.region).unwrap();
        assert_eq!((command.epoch, command.leader.id), (region.descriptor.epoch, region.leader.id), "it is not stale");
        match &command.kind {
            CommandKind::TransferLeader(to) => region.leader = to[0],
            CommandKind::ChangePeer(change) => change_peers(Arc::make_mut(&mut region.descriptor), &[(*change).into()]),
            CommandKind::ChangePeers(changes) => {
                let changes: Vec<_> = changes.iter().map(|change| (*change).into()).collect();
                change_peers(Arc::make_mut(&mut region.descriptor), &changes);
            }
            CommandKind::Split(_) => Arc::make_mut(&mut region.descriptor).epoch.version += 1,
            CommandKind::Merge(target) => self.merge(command.region, target.id),
        }
    }

    /// A region ends, and its neighbour has its keys. The neighbour has not reported yet.
    pub fn merge(&mut self, source: RegionId, target: RegionId) {
        let source = self.regions.remove(&source).unwrap();
        let target = self.regions.get_mut(&target).unwrap();
        let stores = |region: &RegionReport| region.stores().collect::<BTreeSet<_>>();
        assert_eq!(stores(&source), stores(target), "members on the same stores");
        target.approximate_bytes += source.approximate_bytes;
        target.approximate_keys += source.approximate_keys;
        take_over(Arc::make_mut(&mut target.descriptor), &source.descriptor);
        self.placement.forget_region(source.id());
    }

    /// Obeys until there is nothing more to do; one line for each command.
    pub fn obey_all(&mut self, id: u64) -> Vec<String> {
        let mut lines = Vec::new();
        while let Some(command) = self.regions.contains_key(&RegionId(id)).then(|| self.hear(id)).flatten() {
            assert!(lines.len() < 50, "it never ends: {lines:#?}");
            lines.push(line(&command));
            self.obey(&command);
        }
        lines
    }

    pub fn last_ending(&self) -> (&'static str, Ending) {
        let record = self.placement.records().next_back().unwrap();
        (record.operator.name(), record.ending.clone())
    }

    /// The stores of a region, with `L` for learners.
    pub fn members(&self, id: u64) -> Vec<String> {
        let peer = |peer: &Peer| match peer.role {
            PeerRole::Voter => peer.store_id.to_string(),
            PeerRole::Learner => format!("{}L", peer.store_id),
            PeerRole::IncomingVoter => format!("{}+", peer.store_id),
            PeerRole::DemotingVoter => format!("{}-", peer.store_id),
        };
        let mut members: Vec<String> = self.regions[&RegionId(id)].descriptor.peers.iter().map(peer).collect();
        members.sort();
        members
    }
}

fn take(next_id: &mut u64) -> Option<PeerId> {
    *next_id += 1;
    Some(PeerId(*next_id))
}

/// A command as one line.
pub fn line(command: &RegionCommand) -> String {
    let change = |kind: MemberChangeKind, store: StoreId| match kind {
        MemberChangeKind::Vote => format!("voter {store}"),
        MemberChangeKind::Learn => format!("learner {store}"),
        MemberChangeKind::Remove => format!("remove {store}"),
    };
    match &command.kind {
        CommandKind::TransferLeader(to) => {
            format!("transfer to {}", to.iter().map(|peer| peer.store_id.to_string()).collect::<Vec<_>>().join(" or "))
        }
        CommandKind::ChangePeer(one) => format!("simple {}", change(one.kind, one.store)),
        CommandKind::ChangePeers(all) if all.is_empty() => "leave joint".to_owned(),
        CommandKind::ChangePeers(all) => {
            all.iter().map(|one| change(one.kind, one.store)).collect::<Vec<_>>().join(", ")
        }
        CommandKind::Split(policy) => format!("split by {}", policy.name()),
        CommandKind::Merge(target) => format!("merge into {}", target.id),
    }
}

/// Gives a region the keys of a neighbour, as stores do.
pub fn take_over(target: &mut RegionDescriptor, source: &RegionDescriptor) {
    if !source.range.end.is_empty() && source.range.end == target.range.start {
        target.range.start = source.range.start.clone();
    } else {
        assert_eq!(source.range.start, target.range.end, "they are neighbours");
        target.range.end = source.range.end.clone();
    }
    target.epoch.version = target.epoch.version.max(source.epoch.version) + 1;
}

/// A change as the model applies it.
#[derive(Clone, Copy, Debug)]
pub struct Change {
    pub kind: MemberChangeKind,
    pub peer: Peer,
}

impl From<types::MemberChange> for Change {
    fn from(change: types::MemberChange) -> Self {
        Self { kind: change.kind, peer: Peer::voter(change.peer, change.store) }
    }
}

/// Changes a membership as stores do.
pub fn change_peers(region: &mut RegionDescriptor, changes: &[Change]) {
    let is_joint = |peer: &Peer| matches!(peer.role, PeerRole::IncomingVoter | PeerRole::DemotingVoter);
    if changes.is_empty() {
        region.epoch.conf_ver += region.peers.iter().filter(|peer| is_joint(peer)).count() as u64;
        for peer in &mut region.peers {
            peer.role = match peer.role {
                PeerRole::IncomingVoter => PeerRole::Voter,
                PeerRole::DemotingVoter => PeerRole::Learner,
                role => role,
            };
        }
        return;
    }
    assert!(!region.peers.iter().any(is_joint), "one change at a time");
    region.epoch.conf_ver += changes.len() as u64;
    let joint = changes.len() > 1;
    for change in changes {
        let member = region.peers.iter_mut().find(|peer| peer.store_id == change.peer.store_id);
        match (change.kind, member) {
            (MemberChangeKind::Vote, Some(member)) => {
                assert_eq!((member.id, member.role), (change.peer.id, PeerRole::Learner));
                member.role = if joint { PeerRole::IncomingVoter } else { PeerRole::Voter };
            }
            (MemberChangeKind::Learn, Some(member)) => {
                assert_eq!((member.id, member.role), (change.peer.id, PeerRole::Voter));
                member.role = if joint { PeerRole::DemotingVoter } else { PeerRole::Learner };
            }
            (MemberChangeKind::Learn, None) => {
                region.peers.push(Peer { role: PeerRole::Learner, ..change.peer });
            }
            (MemberChangeKind::Remove, Some(member)) => {
                assert!(!joint && member.id == change.peer.id);
                let id = member.id;
                region.peers.retain(|peer| peer.id != id);
            }
            (kind, member) => panic!("{kind:?} of {member:?}"),
        }
    }
}
