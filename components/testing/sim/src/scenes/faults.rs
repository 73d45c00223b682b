//! What a script does to the cluster: leaders move, regions split and merge, threads stand still, old versions go.

use std::time::Duration;

use mvcc::key;
use proto::txn::RegionGcRequest;
use types::{Responder, Timestamp};

use super::requests::get;
use super::stage::{MOMENT, Played, StagedCluster, require};
use crate::faults::{self, Fault, orders};
use crate::process::starting;

/// How long a store applies nothing. Long enough for six requests to start.
const STALL: Duration = Duration::from_millis(600);

impl StagedCluster<'_> {
    /// Makes a node the leader of a key.
    pub(super) fn lead(&mut self, key: &str, node: usize) -> Played {
        let to = self.simulation.world.nodes[node].store;
        for _ in 0..100 {
            let (leader, view) = self.leader(key.as_bytes())?;
            if leader == node {
                return Ok(());
            }
            self.simulation.world.run(leader, true, |running, _| {
                running.stepper.handle().transfer_leader(view.descriptor.id, to, Responder::new(|_| {}));
            })?;
            self.pass(MOMENT)?;
        }
        Err(format!("scene: store {to} does not become the leader of key {key}"))
    }

    pub(super) fn split(&mut self, key: &str) -> Played {
        let (leader, view) = self.leader(key.as_bytes())?;
        let row = key::encode(key.as_bytes());
        let region = view.descriptor;
        let keys = vec![row.clone()];
        self.simulation.world.run(leader, true, |running, _| {
            running.stepper.handle().split_at(region.id, region.epoch, keys, Responder::new(|_| {}));
        })?;
        self.until("the region splits", |simulation| {
            simulation.world.led().iter().any(|(_, view)| view.descriptor.range.start == row)
        })
    }

    /// Ends the second region in the first one.
    pub(super) fn merge(&mut self) -> Played {
        let (leader, source) = self.leader(b"x")?;
        let (_, target) = self.leader(b"a")?;
        let into = target.descriptor.id;
        orders::merge_this(&mut self.simulation.world, leader, &source, into)?;
        self.until("the regions merge", |simulation| {
            simulation
                .world
                .led()
                .iter()
                .any(|(_, view)| view.descriptor.id == into && view.descriptor.range.end.is_empty())
        })
    }

    /// The first store applies nothing for a while, so its writes keep their latches.
    pub(super) fn stall_apply(&mut self) {
        faults::rest_apply(&mut self.simulation.world, 0, STALL);
    }

    /// The first store's read workers get no turn for a while. In a scene each write is evaluated there, after its
    /// snapshot.
    pub(super) fn stall_workers(&mut self, lasts: Duration) {
        let until = self.simulation.world.now + lasts;
        self.simulation.world.nodes[0].running_mut().into_iter().for_each(|running| running.reads.free_at = until);
    }

    /// The first store and the other stores do not hear each other for a while. Clients reach all of them.
    pub(super) fn isolate(&mut self, lasts: Duration) -> Played {
        faults::carry_out(
            &mut self.simulation.world,
            Fault::CutOff { node: 0, from_all: false, incoming: true, outgoing: true, lasts },
        )
    }

    /// Waits until another node than the first one leads key `a`.
    pub(super) fn await_successor(&mut self) -> Played {
        let region = self
            .simulation
            .world
            .stores_watch
            .ledger()
            .regions()
            .find(|(_, truth)| !truth.has_ended && truth.replay().descriptor.range.start.is_empty());
        let region = region.map(|(id, _)| id);
        self.until("another store leads", |simulation| {
            simulation.world.led().iter().any(|(node, view)| *node != 0 && Some(view.descriptor.id) == region)
        })
    }

    /// One resolve-locks pass: both safe points pass all that has happened so far. No store knows them yet.
    pub(super) fn resolve_locks(&mut self) -> Played {
        let client = self.client.clone();
        let now = Timestamp(self.timestamp()?);
        let points = self.run("a resolve-locks pass", Box::pin(async move { client.collect(now).await }))?;
        require(points.gc == now, "a resolve-locks pass must reach its target", points)
    }

    /// The third store takes the first region over, learns the safe points by its sync, and runs GC.
    pub(super) fn gc(&mut self) -> Played {
        self.lead("a", 2)?;
        let now = self.timestamp()?;
        self.send(get("first", now))?;
        self.send(RegionGcRequest::default()).map(drop)
    }

    /// Lets every store write all that it has to its disk.
    pub(super) fn flush(&mut self) -> Played {
        self.until("all stores have applied everything", |simulation| {
            let ledger = simulation.world.stores_watch.ledger();
            let stores = &simulation.world.nodes[..simulation.world.home()];
            ledger.regions().all(|(region, truth)| {
                let applied = |store| ledger.state(store, region).map(|state| state.apply_state.applied);
                stores.iter().all(|node| applied(node.store) == Some(truth.frontier()))
            })
        })?;
        (0..self.simulation.world.home()).try_for_each(|node| {
            self.simulation.world.run(node, true, |running, _| {
                running.stepper.handle().engines().state.flush().expect("the disk is sound");
            })
        })
    }

    /// Other programs take all but so many bytes of each store's disk, until the stores have noticed that.
    pub(super) fn leave_free(&mut self, bytes: u64) -> Played {
        (0..25).try_for_each(|_| {
            let stores = &self.simulation.world.nodes[..self.simulation.world.home()];
            stores.iter().for_each(|node| node.disk.set_capacity(node.disk.used_bytes() + bytes));
            self.pass(MOMENT)
        })
    }

    /// Ends a process and starts it again at once.
    pub(super) fn restart(&mut self, node: usize) -> Played {
        self.simulation.world.kill(node, false);
        starting::start(&mut self.simulation.world, node)
    }
}
