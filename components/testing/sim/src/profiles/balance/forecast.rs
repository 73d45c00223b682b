//! A copy of the coordinator's placement, run for hours against a cluster without processes.
//!
//! Whole stores would need minutes for those hours. Here each step of an operator is one change of a report.

use std::sync::Arc;
use std::time::Duration;

use placement::{Placement, RegionCommand, RegionReport, Step};
use types::{Instant, Peer, PeerId, PeerRole, RegionId, Term};

use super::steady::Steady;
use super::swings::Swings;
use crate::world::Wrong;

/// The longest time between two heartbeats of a store. It must stay connected.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(15);

/// The ids of new peers begin above all ids of the simulation.
const FIRST_PEER: u64 = 1 << 48;

/// The copy and its cluster.
pub(super) struct Forecast {
    pub(crate) placement: Placement,
    pub(super) cluster: Steady,
    /// By the coordinator's clock.
    pub(crate) now: Instant,
    /// The system region is no part of the steady cluster, because no score sees it.
    system: Option<RegionReport>,
    swings: Swings,
    last_peer: u64,
}

impl Forecast {
    pub(super) fn new(placement: Placement, cluster: Steady, now: Instant, swings: Swings) -> Self {
        let system = placement.cluster().system().cloned();
        Self { placement, cluster, now, system, swings, last_peer: FIRST_PEER }
    }

    /// Gives the copy one input. Its commands are dropped, because the steps of its operators say the same.
    fn input<T>(
        &mut self,
        give: impl FnOnce(&mut Placement, Instant, &mut dyn FnMut() -> Option<PeerId>, &mut Vec<RegionCommand>) -> T,
    ) -> T {
        let mut ids = || {
            self.last_peer += 1;
            Some(PeerId(self.last_peer))
        };
        give(&mut self.placement, self.now, &mut ids, &mut Vec::new())
    }

    /// Lets time pass, with the heartbeats of all stores.
    pub(crate) fn pass(&mut self, time: Duration) {
        let end = self.now + time;
        let loads = self.cluster.loads().collect::<Vec<_>>();
        while self.now < end {
            self.now = end.min(self.now + HEARTBEAT_INTERVAL);
            for &(store, load) in &loads {
                self.swings.hear_figures(store, load.capacity_bytes, load.available_bytes, load.is_slow);
                self.input(|placement, now, ids, commands| placement.store_heartbeat(now, store, load, ids, commands));
            }
        }
    }

    /// All regions report.
    pub(super) fn report_all(&mut self) -> Result<(), Wrong> {
        let regions: Vec<RegionId> = self.cluster.regions.keys().copied().collect();
        regions.into_iter().try_for_each(|region| self.report(region))
    }

    fn report(&mut self, region: RegionId) -> Result<(), Wrong> {
        let report = self.report_of(region).expect("only the regions of the cluster report").clone();
        let taken = self.input(|placement, now, ids, commands| placement.region_heartbeat(now, report, ids, commands));
        taken.map(drop).map_err(|error| format!("rest: a true report of region {region} is refused: {error:?}"))
    }

    fn report_of(&mut self, region: RegionId) -> Option<&mut RegionReport> {
        let system = self.system.as_mut().filter(|system| system.id() == region);
        system.or_else(|| self.cluster.regions.get_mut(&region).map(|region| &mut region.report))
    }

    /// Ticks at the real pace, until there is an operator, or each store has had a tick. `swings` judges the moves.
    ///
    /// One tick has the budget for a few sources. After a long pause, it would always ask the same ones.
    pub(super) fn search(&mut self) -> Result<(), Wrong> {
        for _ in 0..self.placement.cluster().stores().count() {
            self.input(|placement, now, ids, commands| placement.tick(now, ids, commands));
            self.swings.look(&self.placement)?;
            if self.placement.operators().len() > 0 {
                break;
            }
            self.now = self.now + placement::TICK;
        }
        Ok(())
    }

    /// Carries out all steps of the operators that are under way.
    pub(super) fn finish_operators(&mut self) -> Result<(), Wrong> {
        let operators: Vec<_> = self.placement.operators().cloned().collect();
        for operator in operators {
            let id = operator.region();
            for step in operator.steps().skip(operator.current()) {
                // A more urgent operator may have taken the region meanwhile.
                if self.placement.operator(id).is_none_or(|running| running.id() != operator.id()) {
                    break;
                }
                self.report_of(id).and_then(|report| carry_out(step, report)).ok_or_else(|| {
                    format!("rest: region {id} of a steady cluster gets the operator {}", operator.name())
                })?;
                self.report(id)?;
            }
        }
        Ok(())
    }
}

/// Changes a report as a step changes its region. `None` for splits and merges, which a steady cluster does not need.
fn carry_out(step: &Step, report: &mut RegionReport) -> Option<()> {
    let descriptor = Arc::make_mut(&mut report.descriptor);
    let (members, peers) = (descriptor.peers.clone(), &mut descriptor.peers);
    let mut turn = |changed: &[Peer], role: PeerRole| {
        let turned = peers.iter_mut().filter(|peer| changed.iter().any(|changed| changed.id == peer.id));
        turned.for_each(|peer| peer.role = role);
        changed.len()
    };
    let changes = match step {
        Step::TransferLeader { to } => {
            (report.leader, report.term) = (*to.first()?, Term(report.term.0 + 1));
            0
        }
        Step::AddLearner { peer } => {
            peers.push(Peer { role: PeerRole::Learner, ..*peer });
            1
        }
        Step::RemovePeer { peer } => {
            peers.retain(|member| member.id != peer.id);
            1
        }
        Step::Promote { peer } => turn(&[*peer], PeerRole::Voter),
        Step::Demote { peer } => turn(&[*peer], PeerRole::Learner),
        Step::EnterJoint { promote, demote } => {
            turn(promote, PeerRole::IncomingVoter) + turn(demote, PeerRole::DemotingVoter)
        }
        Step::LeaveJoint => {
            let with_role = |role| members.iter().copied().filter(|peer| peer.role == role).collect::<Vec<Peer>>();
            turn(&with_role(PeerRole::IncomingVoter), PeerRole::Voter)
                + turn(&with_role(PeerRole::DemotingVoter), PeerRole::Learner)
        }
        Step::Split { .. } | Step::Merge { .. } => return None,
    };
    descriptor.epoch.conf_ver += changes as u64;
    report.leader = *descriptor.peer(report.leader.id)?;
    Some(())
}
