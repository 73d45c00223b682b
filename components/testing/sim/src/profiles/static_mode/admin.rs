//! The administrator of a static cluster: replaces members as `docs/embedded-clusters.md` says, splits regions by hand, and pauses
//! the clients.
//!
//! One member is replaced at a time, because all other members must run while a new one joins.

use std::time::Duration;

use bytes::Bytes;
use futures::channel::oneshot;
use node::route::Operation;
use types::StoreId;

use super::process::MemberProcess;
use crate::node::{Loss, Node};
use crate::setup::shape::border;
use crate::simulation::{Happening, Simulation, Wrong};

/// The time between two steps of the administrator.
const INTERVAL: Duration = Duration::from_millis(200);

/// In one step of so many, a sound member is retired, regions are split, or the clients pause.
const RETIRES_ONE_IN: u64 = 80;
const SPLITS_ONE_IN: u64 = 3;
const PAUSES_ONE_IN: u64 = 12;

/// A member whose regions move to a new member.
pub(super) struct Replacement {
    pub(super) from: StoreId,
    to: StoreId,
    /// Whether the last call has succeeded. It is cancelled when its process ends.
    outcome: Option<oneshot::Receiver<bool>>,
}

impl Simulation {
    /// One step of the administrator.
    pub(crate) fn administer(&mut self) -> Result<(), Wrong> {
        self.plan(INTERVAL, Happening::Administer);
        self.check_members()?;
        if self.cluster().growth.is_some() {
            self.administer_growth()?;
        }
        if self.cluster().replacement.is_none() && self.cluster().is_static() {
            self.begin_replacement();
        }
        self.continue_replacement()?;
        self.pause_clients();
        self.split_by_hand()
    }

    /// No member with its own disk is refused, and no member with an emptied disk takes part (D14).
    fn check_members(&mut self) -> Result<(), Wrong> {
        let Some(cluster) = &mut self.static_cluster else { return Ok(()) };
        for node in &self.nodes {
            let Some(process) = cluster.processes.get(node.store) else { continue };
            let has_begun = process.network.member().is_some_and(|member| member.has_begun());
            // A member stops when it hears that it is removed.
            let stays = cluster.growth.as_ref().is_none_or(|growth| !growth.is_leaving(node.store));
            match (node.loss, process.node.failure()) {
                (None, Some(failure)) if stays => {
                    return Err(format!("members: store {} has stopped: {failure}", node.store));
                }
                (Some(Loss::Wiped), _) if has_begun => {
                    return Err(format!("members: store {} takes part with an emptied disk", node.store));
                }
                _ => cluster.begun.extend(has_begun.then_some(node.store)),
            }
        }
        Ok(())
    }

    /// Whether a static cluster can replace the member `at`: all members have begun, and no other member is being lost or replaced.
    pub(crate) fn can_replace(&self, at: usize) -> bool {
        let Some(cluster) = &self.static_cluster else { return true };
        // While only some members ask for `replicas`, a new member could join in neither way.
        (cluster.is_static() || cluster.is_hosted()) && cluster.members.len() > 1 && self.are_members_sound(Some(at))
    }

    /// Whether all members have begun, and none is being lost or replaced. The member `away` may be away.
    pub(super) fn are_members_sound(&self, away: Option<usize>) -> bool {
        let Some(cluster) = &self.static_cluster else { return true };
        let is_sound = |store: &StoreId| {
            let at = store.0 as usize - 1;
            cluster.begun.contains(store)
                && self.nodes[at].loss.is_none()
                && (!self.nodes[at].is_away || away == Some(at))
        };
        cluster.replacement.is_none() && cluster.members.iter().all(is_sound)
    }

    /// The change of members that has not ended yet, in words.
    pub(crate) fn open_replacement(&self) -> Option<String> {
        let cluster = self.static_cluster.as_ref()?;
        let Some(Replacement { from, to, .. }) = &cluster.replacement else {
            // The administrator may restart a machine until it has joined.
            let joins = cluster.members.difference(&cluster.begun).next();
            return cluster.growth.as_ref()?.open().or_else(|| Some(format!("store {} has not joined", joins?)));
        };
        Some(format!("store {from} is not replaced by store {to}"))
    }

    fn begin_replacement(&mut self) {
        let (sound, may_retire) = (self.sound_members(), !self.faults.are_over && self.disaster.is_none());
        let cluster = self.cluster();
        let members: Vec<StoreId> = cluster.members.iter().copied().collect();
        let lost = members.iter().copied().find(|member| !sound.contains(member));
        let bought = sound.iter().copied().find(|store| !members.contains(store));
        let (retires, retired) = (may_retire && cluster.dice.one_in(RETIRES_ONE_IN), *cluster.dice.pick(&members));
        let (at, spare) = (retired.0 as usize - 1, self.spares().next());
        let (from, to) = match (lost.zip(bought), spare) {
            (Some(pair), _) => pair,
            (None, Some(spare)) if retires && !self.nodes[at].is_away && self.can_replace(at) => {
                self.buy(Duration::ZERO);
                (retired, self.nodes[spare].store)
            }
            _ => return,
        };
        self.recorder.tell(0, "replace", format!("store {from} by store {to}"));
        self.cluster().replacement = Some(Replacement { from, to, outcome: None });
    }

    /// Repeats the call at an old member until it succeeds. Then the machine of the replaced member is turned off.
    fn continue_replacement(&mut self) -> Result<(), Wrong> {
        let Some(mut replacement) = self.cluster().replacement.take() else { return Ok(()) };
        let (from, to) = (replacement.from, replacement.to);
        match replacement.outcome.as_mut().map(oneshot::Receiver::try_recv) {
            Some(Ok(None)) => {}
            Some(Ok(Some(true))) => {
                self.recorder.tell(0, "replaced", format!("store {from} by store {to}"));
                self.cluster().members.insert(to);
                self.turn_off(from);
                return Ok(());
            }
            None | Some(Ok(Some(false)) | Err(_)) => {
                replacement.outcome = Some(self.at_any_member(Some(from), |at| at.node.writer().replace(from, to))?);
            }
        }
        self.cluster().replacement = Some(replacement);
        Ok(())
    }

    /// Turns the machine of a former member off for good.
    pub(super) fn turn_off(&mut self, store: StoreId) {
        let at = store.0 as usize - 1;
        self.cluster().members.remove(&store);
        self.kill(at, false);
        self.nodes[at].loss.get_or_insert(Loss::Scrapped);
    }

    /// Stops the clients now and then, and starts them again. Only quiet regions merge.
    fn pause_clients(&mut self) {
        if self.moves.are_over {
            return;
        }
        match self.cluster().dice.below(PAUSES_ONE_IN) {
            0 => {
                self.ask_clients(|workload, _, _| workload.stop());
                self.let_transactions_run(false);
            }
            1 => {
                self.ask_clients(|workload, now, wishes| workload.start(now, wishes));
                self.let_transactions_run(true);
            }
            _ => {}
        }
    }

    fn split_by_hand(&mut self) -> Result<(), Wrong> {
        let cluster = self.cluster();
        let is_due = cluster.splits_by_hand && cluster.dice.one_in(SPLITS_ONE_IN);
        if !is_due || self.moves.are_over || self.has_all_regions() {
            return Ok(());
        }
        let dice = &mut self.cluster().dice;
        let keys: Vec<String> = (0..dice.within(1, 3)).map(|_| format!("key{:04}", dice.below(10_000))).collect();
        let keys: Vec<Bytes> = keys.into_iter().map(|key| border(self.shape.kind, key.into())).collect();
        self.at_any_member(None, |at| at.node.writer().split(keys)).map(drop)
    }

    /// Runs an operation at a member other than `but`. The receiver tells whether it has succeeded.
    pub(super) fn at_any_member(
        &mut self,
        but: Option<StoreId>,
        operate: impl FnOnce(&MemberProcess) -> Operation<()>,
    ) -> Result<oneshot::Receiver<bool>, Wrong> {
        let (cluster, (sender, receiver)) = (self.cluster(), oneshot::channel());
        let members: Vec<StoreId> = cluster.members.iter().copied().filter(|store| Some(*store) != but).collect();
        let store = *cluster.dice.pick(&members);
        let at = store.0 as usize - 1;
        let is_awake = |node: &Node| !node.is_paused(self.now) && node.loss != Some(Loss::Failed);
        let process = self.static_cluster.as_ref().and_then(|cluster| cluster.processes.get(store));
        if let Some(operation) = process.filter(|_| is_awake(&self.nodes[at])).map(|process| operate(&process)) {
            self.spawn_at_member(at, async move { _ = sender.send(operation.await.is_ok()) })?;
        }
        Ok(receiver)
    }
}
