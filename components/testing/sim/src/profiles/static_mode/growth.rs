//! The administrator of members with `replicas`. He restarts one member after the other with that setting. When the cluster has its
//! coordinator, he turns new machines on, and later removes members until the cluster has its first size.
//!
//! A member whose disk is lost is removed too, and a spare machine joins in its place.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::channel::oneshot;
use types::{Instant, StoreId};

use crate::chance::Dice;
use crate::faults::races::Topic;
use crate::node::Loss;
use crate::setup::shape::Shape;
use crate::simulation::{Simulation, Wrong};

/// The largest cluster of a run about growth.
const MOST_MEMBERS: usize = 30;

/// How long a run about growth may take to shrink again, under its faults.
const GROWTH_BOUND: Duration = Duration::from_secs(3600);

/// In one step of so many, a member is restarted with `replicas`, or a member joins or begins to leave.
const CHANGES_ONE_IN: u64 = 2;

/// In one step of so many, a machine that has not joined yet is restarted. Its seeds may have left.
const RESTARTS_ONE_IN: u64 = 50;

/// How far the administrator has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum GrowthStep {
    /// The cluster is static until this moment at least.
    Static(Instant),
    /// Members are restarted with `replicas`, and the coordinator does not lead yet.
    Asking,
    Growing,
    Shrinking,
    /// Only lost disks and a scenario's calls change the members.
    Done,
}

/// What the administrator knows and plans.
pub(crate) struct Growth {
    stage: GrowthStep,
    /// The number of members at which the cluster stops growing.
    peak: usize,
    /// The members that have `replicas` in their configuration, while not all have it.
    asking: BTreeSet<StoreId>,
    /// The members that are to leave, each with the outcome of the last call for that.
    leaving: BTreeMap<StoreId, Option<oneshot::Receiver<bool>>>,
    /// A member whose questions to the coordinator get lost, until it loses its disk. So it never registers (C8).
    pub(super) unregistered: Option<StoreId>,
}

impl Growth {
    /// For a cluster that is founded with `replicas`, and does not grow by itself.
    pub(crate) fn by_hand(founders: usize) -> Self {
        let asking = (1..=founders as u64).map(StoreId).collect();
        Self { stage: GrowthStep::Asking, peak: 0, asking, leaving: BTreeMap::new(), unregistered: None }
    }

    /// The plan of a run, and its shape. In half of the runs without a topic the members stay static.
    pub(crate) fn draw(shape: &mut Shape, topic: Option<Topic>, dice: &mut Dice) -> Option<Self> {
        let peak = match topic {
            Some(Topic::Growth) => MOST_MEMBERS.max(shape.stores),
            Some(Topic::Replicas) => shape.stores + 1,
            None if dice.one_in(2) => shape.stores + dice.within(1, 4) as usize,
            _ => return None,
        };
        shape.allow_growth(shape.stores.min(3), peak - shape.stores);
        if topic.is_none() && dice.one_in(4) {
            shape.placement.split_merge_interval = shape.store.split.merge_quiet_after;
        }
        let mut growth = Self { peak, ..Self::by_hand(shape.stores) };
        if !dice.one_in(3) {
            (growth.stage, growth.asking) =
                (GrowthStep::Static(Instant::ORIGIN + dice.millis(0, 8000)), BTreeSet::new());
        }
        growth.unregistered = (topic == Some(Topic::Replicas)).then(|| StoreId(dice.within(1, shape.stores as u64)));
        Some(growth)
    }

    /// Whether the coordinator has led.
    pub(super) fn is_hosted(&self) -> bool {
        !matches!(self.stage, GrowthStep::Static(_) | GrowthStep::Asking)
    }

    /// Whether members are still replaced as in a static cluster.
    pub(super) fn is_static(&self) -> bool {
        matches!(self.stage, GrowthStep::Static(_))
    }

    pub(super) fn has_replicas(&self, store: StoreId) -> bool {
        self.is_hosted() || self.asking.contains(&store)
    }

    pub(super) fn is_leaving(&self, store: StoreId) -> bool {
        self.leaving.contains_key(&store)
    }

    /// The change that has not ended yet, in words.
    pub(super) fn open(&self) -> Option<String> {
        let unhosted = (!self.is_hosted()).then(|| "the members have no coordinator".to_owned());
        unhosted.or_else(|| self.leaving.keys().next().map(|store| format!("store {store} has not left")))
    }
}

impl Shape {
    /// Gives the cluster more machines, and a coordinator that moves regions within a run.
    pub(crate) fn allow_growth(&mut self, replicas: usize, joiners: usize) {
        (self.replicas, self.machines) = (replicas, self.stores + joiners + super::SPARES);
        (self.placement.halt_scheduling, self.placement.replica_schedule_limit) = (false, 64);
        self.store_interval = Duration::from_secs(1);
        (self.placement.leader_rest_time, self.placement.replica_rest_time) =
            (self.store_interval, self.store_interval);
    }
}

impl Simulation {
    fn growth(&mut self) -> &mut Growth {
        self.cluster().growth.as_mut().expect("the members ask for replicas")
    }

    /// One step of the administrator.
    pub(super) fn administer_growth(&mut self) -> Result<(), Wrong> {
        let (now, is_disturbed) = (self.now, !self.faults.are_over);
        let is_due = self.cluster().dice.one_in(CHANGES_ONE_IN);
        let members: Vec<StoreId> = self.cluster().members.iter().copied().collect();
        let staying: Vec<StoreId> = members.iter().copied().filter(|store| !self.growth().is_leaving(*store)).collect();
        let stage = self.growth().stage;
        match stage {
            GrowthStep::Static(until) if (now >= until || !is_disturbed) && self.are_members_sound(None) => {
                self.growth().stage = GrowthStep::Asking;
            }
            GrowthStep::Asking if self.ask_coordinator(|_| ()).is_some() && self.are_members_sound(None) => {
                let growth = self.growth();
                growth.stage = if growth.peak == 0 { GrowthStep::Done } else { GrowthStep::Growing };
            }
            GrowthStep::Asking if is_due => {
                if let Some(store) = members.into_iter().find(|store| self.growth().asking.insert(*store)) {
                    self.recorder.tell(store.0, "replicas", String::new());
                    self.kill(store.0 as usize - 1, false);
                }
            }
            GrowthStep::Growing | GrowthStep::Shrinking if !is_disturbed => self.growth().stage = GrowthStep::Done,
            GrowthStep::Growing if is_due => {
                let has_joined = staying.len() < self.growth().peak && self.join_member().is_ok();
                if !has_joined && self.have_all_regions(&staying) {
                    self.growth().stage = GrowthStep::Shrinking;
                }
            }
            GrowthStep::Shrinking if is_due && staying.len() > self.shape.stores => {
                let store = *self.cluster().dice.pick(&staying);
                // A member that still joins is asked again later.
                _ = self.dismiss_member(store);
            }
            GrowthStep::Shrinking if members.len() <= self.shape.stores => self.growth().stage = GrowthStep::Done,
            _ => {}
        }
        if !is_disturbed {
            self.growth().unregistered = None;
        }
        let unregistered = self.growth().unregistered;
        self.cluster().processes.mute(unregistered);
        if self.growth().is_hosted() { self.follow_members() } else { Ok(()) }
    }

    /// Whether each of these members has a region, as far as there are enough replicas.
    fn have_all_regions(&self, members: &[StoreId]) -> bool {
        let regions = self.led_regions();
        let holders: BTreeSet<StoreId> =
            regions.iter().flat_map(|region| &region.peers).map(|peer| peer.store_id).collect();
        holders.len() >= members.len().min(regions.len() * self.shape.replicas) && !regions.is_empty()
    }

    /// Takes in the machines that were turned on, and removes the members that are lost or leave.
    fn follow_members(&mut self) -> Result<(), Wrong> {
        if let Some(store) = self.growth().unregistered {
            let at = store.0 as usize - 1;
            self.begin_loss(at, Loss::Wiped);
            if self.nodes[at].loss.is_some() {
                self.growth().unregistered = None;
            }
        }
        let sound = self.sound_members();
        self.cluster().members.extend(&sound);
        for store in self.cluster().members.clone() {
            if !sound.contains(&store) {
                self.growth().leaving.entry(store).or_default();
            } else if !self.cluster().begun.contains(&store) && self.cluster().dice.one_in(RESTARTS_ONE_IN) {
                self.kill(store.0 as usize - 1, false);
            }
        }
        let leaving: Vec<StoreId> = self.growth().leaving.keys().copied().collect();
        leaving.into_iter().try_for_each(|store| self.continue_removal(store))
    }

    /// Repeats the call at any member until it succeeds. Then the machine of the removed member is turned off.
    fn continue_removal(&mut self, store: StoreId) -> Result<(), Wrong> {
        let outcome = self.growth().leaving.get_mut(&store).and_then(Option::as_mut);
        match outcome.map(oneshot::Receiver::try_recv) {
            Some(Ok(None)) => {}
            Some(Ok(Some(true))) => {
                self.recorder.tell(store.0, "removed", String::new());
                self.growth().leaving.remove(&store);
                self.turn_off(store);
            }
            None | Some(Ok(Some(false)) | Err(_)) => {
                let outcome = self.at_any_member(None, |process| process.cluster.remove(store))?;
                self.growth().leaving.insert(store, Some(outcome));
            }
        }
        Ok(())
    }

    /// Turns a spare machine on, which joins the members.
    pub(crate) fn join_member(&mut self) -> Result<StoreId, Wrong> {
        // Each disk that is being lost takes a spare machine in the end.
        let promised = self.nodes.iter().filter(|node| node.is_away || node.loss == Some(Loss::Wiped)).count();
        let spares: Vec<usize> = self.spares().collect();
        if spares.len() <= promised {
            return Err("no spare machine is left: give the scenario more spares".to_owned());
        }
        self.buy(Duration::ZERO);
        let store = self.nodes[spares[0]].store;
        self.cluster().members.insert(store);
        Ok(store)
    }

    /// Begins to remove a member that has joined.
    pub(crate) fn dismiss_member(&mut self, store: StoreId) -> Result<(), Wrong> {
        let (staying, replicas) = (self.staying_members(), self.shape.replicas);
        let others = staying.iter().filter(|other| **other != store).count();
        if !staying.contains(&store) || !self.cluster().begun.contains(&store) {
            return Err(format!("store {store} is no member, has not joined yet, or leaves already"));
        } else if others < replicas {
            return Err(format!("without store {store}, {others} members would be too few for {replicas} replicas"));
        }
        self.recorder.tell(store.0, "remove", String::new());
        self.growth().leaving.insert(store, None);
        Ok(())
    }

    /// The members that do not leave.
    pub(crate) fn staying_members(&self) -> Vec<StoreId> {
        let Some(cluster) = &self.static_cluster else { return Vec::new() };
        let stays = |store: &StoreId| cluster.growth.as_ref().is_none_or(|growth| !growth.is_leaving(*store));
        cluster.members.iter().copied().filter(stays).collect()
    }

    /// Steps until the members have their coordinator.
    pub(crate) fn await_coordinator(&mut self, bound: Duration) -> Result<(), Wrong> {
        self.until(bound, "the members have a coordinator", |simulation| simulation.growth().is_hosted())
    }

    /// Steps until the cluster has grown and shrunk.
    pub(crate) fn await_growth(&mut self) -> Result<(), Wrong> {
        self.until(GROWTH_BOUND, "the cluster grows and shrinks", |simulation| {
            simulation.growth().stage == GrowthStep::Done
        })
    }
}
