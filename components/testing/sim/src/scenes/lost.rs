//! What a script does to lose a quorum, and to steer the recovery. These scenes have five stores, and a single
//! coordinator.

use std::time::Duration;

use coordinator::recovery::{Loss, Timing};
use mvcc::key;
use proto::recovery::request::Kind;
use region::RegionMessage;
use types::{MemberChange, NewRegion, PeerId, PeerRole, RegionId, Responder, SplitPlan, StoreId};

use super::requests::get;
use super::stage::{MOMENT, Played, StagedCluster, require};
use crate::chance::Dice;
use crate::profiles::disaster::{self, Disaster};

pub(super) const STORES: usize = 5;

/// Below the ids of a recovery, and above those that the coordinator gives in a scene.
const FIRST_ID: u64 = 500_000;

const TIMING: Timing =
    Timing { silence: Duration::from_secs(1), timeout: Duration::from_secs(6), pause: Duration::from_millis(50) };

pub(super) fn store(node: usize) -> StoreId {
    StoreId(node as u64 + 1)
}

/// Whether a request starts successors.
pub(super) fn has_successors(kind: &Kind) -> bool {
    matches!(kind, Kind::Orders(orders) if orders.orders.iter().any(|order| !order.successors.is_empty()))
}

impl StagedCluster<'_> {
    /// Starts the cluster. Both regions have voters on these nodes, and the first node leads.
    pub(super) fn open_on(&mut self, nodes: &[usize]) -> Played {
        let shape = &mut self.simulation.world.shape;
        (shape.replicas, shape.placement.replica_schedule_limit) = (STORES, 0);
        self.open()?;
        self.place("a", nodes)?;
        self.place("x", nodes)
    }

    fn new_id(&self) -> u64 {
        FIRST_ID + self.simulation.steps * 8
    }

    pub(super) fn region(&mut self, key: &str) -> Played<RegionId> {
        Ok(self.leader(key.as_bytes())?.1.descriptor.id)
    }

    /// Gives the region of a key voters on exactly these nodes. The first one leads.
    pub(super) fn place(&mut self, key: &str, nodes: &[usize]) -> Played {
        let wanted: Vec<StoreId> = nodes.iter().copied().map(store).collect();
        for _ in 0..200 {
            let region = self.leader(key.as_bytes())?.1.descriptor;
            let is_voter = |store: &&StoreId| region.peer_on(**store).is_some_and(|peer| peer.role == PeerRole::Voter);
            let change = match wanted.iter().find(|store| !is_voter(store)) {
                Some(&to) => MemberChange::vote(region.peer_on(to).map_or(PeerId(self.new_id()), |peer| peer.id), to),
                None => {
                    self.lead(key, nodes[0])?;
                    let Some(spare) = region.peers.iter().find(|peer| !wanted.contains(&peer.store_id)) else {
                        return Ok(());
                    };
                    MemberChange::remove(spare.id, spare.store_id)
                }
            };
            self.change(key, change)?;
        }
        Err(format!("scene: key {key} does not get its voters on {wanted:?}"))
    }

    /// Asks a leader for a change of members, and lets it get as far as it can.
    pub(super) fn change(&mut self, key: &str, change: MemberChange) -> Played {
        let (leader, view) = self.leader(key.as_bytes())?;
        self.simulation.world.run(leader, true, |running, _| {
            let handle = running.stepper.handle();
            let region = &view.descriptor;
            handle.change_members(region.id, region.epoch, vec![change], Responder::new(|_| {}));
        })?;
        self.pass(MOMENT)
    }

    /// Asks a leader for a split, and lets it get as far as it can. The region keeps the keys below `key`.
    pub(super) fn cut_at(&mut self, key: &str) -> Played {
        let (leader, view) = self.leader(key.as_bytes())?;
        let id = self.new_id();
        let peers = (1..=view.descriptor.peers.len() as u64).map(|number| PeerId(id + number)).collect();
        let child = NewRegion { key: key::encode(key.as_bytes()), id: RegionId(id), peers };
        self.simulation.world.run(leader, true, |running, _| {
            let plan = SplitPlan { regions: vec![child], right_derive: false };
            running.stepper.handle().split(view.descriptor.id, view.descriptor.epoch, plan, Responder::new(|_| {}));
        })?;
        self.pass(MOMENT)
    }

    /// From now on this function sees each raft message before it arrives, and says whether it does.
    pub(super) fn sift(&mut self, passes: impl Fn(&mut RegionMessage) -> bool + 'static) {
        self.simulation.world.sieve = Some(Box::new(passes));
    }

    /// These nodes get no message of a key's region. All other messages pass.
    pub(super) fn deafen(&mut self, key: &str, nodes: &[usize]) -> Played {
        let region = self.region(key)?;
        let stores: Vec<_> = nodes.iter().copied().map(store).collect();
        self.sift(move |message| message.region != region || !stores.contains(&message.to.store_id));
        Ok(())
    }

    pub(super) fn let_all_pass(&mut self) {
        self.simulation.world.sieve = None;
    }

    /// These nodes are lost for good. At the first call a person begins a recovery, and accepts any loss.
    pub(super) fn lose(&mut self, nodes: &[usize]) {
        if !self.simulation.world.shape.has_disaster {
            self.simulation.world.shape.has_disaster = true;
            self.simulation.world.faults_are_over = true;
            self.simulation.disaster = Disaster::new(Dice::fork(self.simulation.world.dice.number(), "disaster", 0));
            (self.simulation.disaster.person.timing, self.simulation.disaster.person.accept) =
                (TIMING, Some(Loss::All));
            disaster::begin_recovery(&mut self.simulation.world);
        }
        nodes.iter().for_each(|node| self.simulation.disaster.give_up(&mut self.simulation.world, *node));
    }

    /// Waits until the driver sends such a request. All such requests stay on their way, until they are released.
    pub(super) fn hold(&mut self, holds: fn(&Kind) -> bool) -> Played {
        let post = self.simulation.disaster.person.post.clone();
        let before = post.lock().held.len();
        post.lock().holds = Some(holds);
        self.until("the driver sends the request", |_| post.lock().held.len() > before)
    }

    /// The oldest requests that were held go on, at most so many. With the last one, no further request is held.
    pub(super) fn release(&mut self, most: usize) {
        let post = self.simulation.disaster.person.post.clone();
        let count = post.lock().held.len().min(most);
        let letters: Vec<_> = post.lock().held.drain(..count).collect();
        letters.into_iter().for_each(|letter| self.simulation.disaster.send_letter(&mut self.simulation.world, letter));
        let mut post = post.lock();
        post.holds = post.holds.filter(|_| !post.held.is_empty());
    }

    /// Waits for the end of the recovery. These keys must have a value then.
    pub(super) fn recover(&mut self, keys: &[&'static str]) -> Played {
        self.release(usize::MAX);
        self.until("the recovery ends", |simulation| simulation.disaster.open_recovery(&simulation.world).is_none())?;
        keys.iter().try_for_each(|key| {
            let now = self.timestamp()?;
            require(!self.send(get(key, now))?.not_found, "a survivor's key must be kept", format!("no key {key}"))
        })
    }
}
