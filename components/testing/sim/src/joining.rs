//! Drives the join of each store, as `server` does.
//!
//! The coordinator gives a layout, so no store founds the cluster with a region of its own.

use node::agent::{Answer, Call, CallErrorKind, Join, JoinError, JoinOutput, JoinRecords, JoinWrite, Outcome};
use proto::metapb;
use proto::pdpb::ErrorType;

use crate::node::{Loss, Process};
use crate::shape::CLUSTER;
use crate::simulation::{Due, Simulation, Wrong};

impl Simulation {
    /// A store's process has opened its engines, and turns to the coordinator.
    pub(crate) fn begin_join(&mut self, at: usize) -> Result<(), Wrong> {
        let node = &mut self.nodes[at];
        let Process::Joining(joining) = &mut node.process else { return Ok(()) };
        let bootstrapped = joining.bootstrapped.then_some(joining.ident);
        let records = JoinRecords { bootstrapped, intent: node.intent, ..JoinRecords::default() };
        let (address, version) = (format!("store-{}:20160", node.store), "8.5.6".to_owned());
        let label = |(key, value): (&str, &str)| metapb::StoreLabel { key: key.to_owned(), value: value.to_owned() };
        let labels = crate::rules::labels(node.store).into_iter().map(label).collect();
        let description = metapb::Store { address, version, labels, ..metapb::Store::default() };
        joining.join =
            Some(Join::new(records, CLUSTER, joining.ident.instance, description, observe::discard_logger()));
        self.step_join(at, Ok(Answer::Done))
    }

    /// Goes on with the join until it waits or ends.
    pub(crate) fn step_join(&mut self, at: usize, mut outcome: Outcome) -> Result<(), Wrong> {
        loop {
            let node = &mut self.nodes[at];
            let Process::Joining(joining) = &mut node.process else { return Ok(()) };
            let (Some(join), life) = (&mut joining.join, joining.life.number) else { return Ok(()) };
            match join.step(std::mem::replace(&mut outcome, Ok(Answer::Done))) {
                // The ids of all stores were taken when the cluster was founded, because they also number the nodes.
                Ok(JoinOutput::Call(Call::AllocId)) => outcome = Ok(Answer::Id(node.store.0)),
                Ok(JoinOutput::Call(call)) => break self.call_coordinator(at, None, call),
                Ok(JoinOutput::Pause(pause)) => break self.plan_by_own_clock(pause, at, life, Due::JoinPause),
                Ok(JoinOutput::Write(write)) => self.write_for_join(at, write)?,
                Ok(JoinOutput::Joined(membership)) => return self.open_store(at, membership.unregistered),
                Err(error) => break self.fail_join(at, &error),
            }
        }
        Ok(())
    }

    fn write_for_join(&mut self, at: usize, write: JoinWrite) -> Result<(), Wrong> {
        match write {
            JoinWrite::Intent(ident) => self.nodes[at].intent = Some(ident),
            JoinWrite::ForgetIntent => self.nodes[at].intent = None,
            JoinWrite::Bootstrap(ident, regions) => {
                let shaped: Vec<_> = regions.into_iter().map(|region| self.shape.shaped(region)).collect();
                self.nodes[at].birth_regions.clone_from(&shaped);
                self.write_bootstrap(at, ident, &shaped)?;
            }
            JoinWrite::FirstRegion(_) | JoinWrite::ForgetFirstRegion => {
                return Err(format!("store {} wants to found the cluster", self.nodes[at].store));
            }
        }
        Ok(())
    }

    /// The process ends. The operator starts it again, unless the store has left the cluster.
    fn fail_join(&mut self, at: usize, error: &JoinError) {
        self.recorder.tell(at as u64 + 1, "not joined", error.to_string());
        self.kill(at, false);
        if matches!(error, JoinError::Call(error) if error.kind == CallErrorKind::Refused(ErrorType::StoreTombstone)) {
            (self.nodes[at].has_left, self.nodes[at].loss) = (true, Some(Loss::Scrapped));
        }
    }
}
