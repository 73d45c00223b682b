//! What a script does to a cluster with a hosted coordinator. The first three stores have the voters, and three more
//! are spare.

use std::time::Duration;

use types::{RequestError, SafePoints, Timestamp};

use super::stage::{MOMENT, Played, StagedCluster};
use crate::faults::{hosted, losses};
use crate::oversight::system;
use crate::phases::founding;
use crate::process::starting;

/// How many spare stores there are.
pub(super) const SPARES: usize = 3;

/// After so long without a heartbeat a store counts as disconnected.
pub(super) const SILENCE: Duration = Duration::from_secs(21);

impl StagedCluster<'_> {
    /// Starts the cluster, and waits until the first store leads a system region of three voters.
    pub(super) fn open_hosted(&mut self) -> Played {
        self.simulation.world.shape.store_interval = Duration::from_secs(1);
        founding::found(self.simulation)?;
        self.settle()?;
        // A new voter does not campaign at once, and the membership lists get the new stores within a second.
        self.pass(Duration::from_millis(1500))?;
        self.host_at(0)
    }

    /// Waits until the system region has its voters, and the coordinator and all stores know each other.
    pub(super) fn settle(&mut self) -> Played {
        for _ in 0..400 {
            if system::open_hosting(&self.simulation.world, &self.simulation.directives, &self.simulation.scheduling)
                .is_none()
            {
                return Ok(());
            }
            self.pass(MOMENT)?;
        }
        system::open_hosting(&self.simulation.world, &self.simulation.directives, &self.simulation.scheduling)
            .map_or(Ok(()), |open| Err(format!("settling: {open}")))
    }

    /// Makes a node the leader of the system region, and waits until its coordinator serves.
    pub(super) fn host_at(&mut self, node: usize) -> Played {
        for _ in 0..100 {
            if self.simulation.world.coordinator_node() != node {
                hosted::transfer_coordinator(&mut self.simulation.world, node)?;
            } else if self.simulation.world.ask_coordinator(|_| ()).is_some() {
                return Ok(());
            }
            self.pass(MOMENT)?;
        }
        Err(format!("scene: the coordinator does not serve at node {node}"))
    }

    /// Turns the next spare store on, and waits until it has joined.
    pub(super) fn join(&mut self) -> Played {
        losses::buy(&mut self.simulation.world, Duration::ZERO);
        self.await_stores()
    }

    pub(super) fn await_stores(&mut self) -> Played {
        self.until("all stores run", |simulation| {
            simulation.world.nodes.iter().all(|node| !node.is_expected() || node.is_away || node.running().is_some())
        })
    }

    /// A machine goes off, and stays off.
    pub(super) fn turn_off(&mut self, node: usize) {
        self.simulation.world.kill(node, true);
        self.simulation.world.nodes[node].is_away = true;
    }

    pub(super) fn turn_on(&mut self, node: usize) -> Played {
        self.simulation.world.nodes[node].is_away = false;
        starting::start(&mut self.simulation.world, node)
    }

    /// Asks one node once for a timestamp.
    pub(super) fn timestamp_at(&mut self, node: usize) -> Played<Result<Timestamp, RequestError>> {
        self.simulation.world.hosting.entrance = Some(node);
        let pending = self.spawn(self.parts.oracle.timestamps(1))?;
        self.simulation.world.hosting.entrance = None;
        self.wait(pending)
    }

    /// Takes a timestamp at one node, and moves the transaction safe point there.
    pub(super) fn advance_at(&mut self, node: usize) -> Played {
        self.simulation.world.hosting.entrance = Some(node);
        let txn = Timestamp(self.timestamp()?);
        self.run(
            "an advance",
            self.parts.oracle.advance(SafePoints { txn, gc: Timestamp::ZERO, ..SafePoints::default() }),
        )?;
        self.simulation.world.hosting.entrance = None;
        Ok(())
    }
}
