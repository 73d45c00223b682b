//! Scenes of disks that go back (H3, H4). Their keys are raw, and the third store is the one that is put to the test.

use std::sync::atomic::Ordering;
use std::time::Duration;

use apply::build;
use bytes::Bytes;
use engine::memory::MemDisk;
use engine::{DamageKind, Disk, Family};
use node::serve::{Request, Response};
use store::{Query, RegionProblem};
use types::ColumnFamily;

use super::lost::store;
use super::stage::{MOMENT, Played, StagedCluster, require};
use crate::call::{Call, CallId, Reply};
use crate::clients::{self, FIRST_PROBE};
use crate::faults::rollbacks::roll_back;

const FAMILY: ColumnFamily = ColumnFamily::Default;

/// Time for several elections.
const LONG: Duration = Duration::from_secs(10);

/// Only the first and the third store have a write. The third one loses it, and the first one dies. The second store
/// would win with the third one's vote.
pub(super) fn a_leader_dies_after_a_lost_tail(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_on(&[0, 1, 2])?;
    let earlier = stage.copy_disk(2)?;
    stage.deafen("a", &[1])?;
    stage.write_at_leader("a", "acknowledged")?;
    stage.pass(Duration::from_secs(1))?;
    roll_back(&mut stage.simulation.world, 2, earlier);
    stage.turn_off(0);
    stage.let_all_pass();
    stage.turn_on(2)?;
    stage.pass(LONG)?;
    stage.is_out(2, "has heard")?;
    stage.turn_on(0)?;
    stage.heals("a", "acknowledged")
}

/// The same, but no store has heard the third one's position. Only the first region shows the loss, and the vote
/// would be in the second one.
pub(super) fn one_region_shows_a_lost_tail(stage: &mut StagedCluster<'_>) -> Played {
    stage.simulation.world.nodes.iter().for_each(|node| node.cell.old_store.store(store(2).0, Ordering::Relaxed));
    stage.open_on(&[0, 1, 2])?;
    let earlier = stage.copy_disk(2)?;
    stage.deafen("x", &[1])?;
    stage.write_at_leader("a", "acknowledged")?;
    stage.write_at_leader("x", "acknowledged")?;
    stage.pass(Duration::from_millis(300))?;
    roll_back(&mut stage.simulation.world, 2, earlier);
    let second = stage.region("x")?;
    stage.sift(move |message| message.region != second || message.to.store_id == store(0));
    stage.turn_on(2)?;
    stage.pass(Duration::from_secs(3))?;
    stage.turn_off(0);
    stage.let_all_pass();
    stage.pass(LONG)?;
    stage.is_out(2, "has acknowledged entry")?;
    stage.turn_on(0)?;
    stage.heals("x", "acknowledged")
}

/// A volume returns from before a restart of its store. The store stays out when no other one remembers it any more.
pub(super) fn an_old_volume_is_restored(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_on(&[0, 1, 2])?;
    let earlier = stage.copy_disk(2)?;
    stage.write_at_leader("a", "old")?;
    stage.restart(2)?;
    stage.write_at_leader("a", "acknowledged")?;
    stage.pass(LONG)?;
    roll_back(&mut stage.simulation.world, 2, earlier);
    stage.turn_on(2)?;
    stage.pass(LONG)?;
    stage.is_out(2, "has heard")?;
    (0..stage.simulation.world.home()).filter(|node| *node != 2).try_for_each(|node| stage.restart(node))?;
    stage.turn_on(2)?;
    stage.pass(LONG)?;
    stage.is_out(2, "has heard")?;
    stage.heals("a", "acknowledged")
}

/// All volumes return, and the two older ones start first. The third one has the last copy of some writes.
pub(super) fn all_volumes_return_from_different_moments(stage: &mut StagedCluster<'_>) -> Played {
    const WRITES: usize = 20;
    stage.open()?;
    let older = [stage.copy_disk(0)?, stage.copy_disk(1)?];
    (0..WRITES).try_for_each(|_| stage.write_at_leader("b", "last copy"))?;
    stage.flush()?;
    let newest = stage.copy_disk(2)?;
    for (node, disk) in older.into_iter().chain([newest]).enumerate() {
        roll_back(&mut stage.simulation.world, node, disk);
    }
    stage.turn_on(0)?;
    stage.turn_on(1)?;
    // The new log stays shorter than the third store's, and this entry is too large for a probe.
    stage.write_at_leader("a", vec![0; 8 << 10])?;
    stage.pass(LONG)?;
    stage.turn_on(2)?;
    stage.pass(LONG)?;
    let at_once = stage.diverged_regions(2);
    (0..2 * WRITES).try_for_each(|_| stage.write_at_leader("a", "new"))?;
    stage.pass(LONG)?;
    // No leader speaks to the next process, so only its disk can tell it.
    stage.deafen("a", &[2])?;
    stage.restart(2)?;
    stage.pass(LONG)?;
    let after_restart = stage.diverged_regions(2);
    stage.let_all_pass();
    stage.pass(LONG)?;
    let pairs = stage.simulation.world.nodes[2].disk.peek_state();
    let keys: Vec<_> =
        pairs.iter().filter(|(family, ..)| *family == Family::User(FAMILY)).map(|pair| &pair.1).collect();
    require(keys == ["b"], "the last copy must stay as it is", keys)?;
    require([at_once, after_restart] == [1, 1], "the store must report one region", [at_once, after_restart])?;
    stage.write_at_leader("a", "served")?;
    // The other region has one history, and still has all three replicas.
    stage.turn_off(0);
    stage.write_at_leader("x", "served")
}

impl StagedCluster<'_> {
    /// A snapshot of a node's volume, after the writes so far have arrived.
    fn copy_disk(&mut self, node: usize) -> Played<MemDisk> {
        self.pass(Duration::from_secs(1))?;
        Ok(self.simulation.world.nodes[node].disk.duplicate())
    }

    /// A node must be down, and its disk marked with this proof.
    fn is_out(&self, node: usize, proof: &str) -> Played {
        let node = &self.simulation.world.nodes[node];
        let damage = node.disk.damage();
        let is_marked = damage.as_ref().is_some_and(|it| it.kind == DamageKind::WentBack && it.cause.contains(proof));
        require(is_marked && node.running().is_none(), "a disk that has gone back must stop its store", damage)
    }

    /// A key must have its value. Then the fourth store replaces the third one, and the first one may fail.
    fn heals(&mut self, key: &'static str, value: &'static str) -> Played {
        self.has_value(key, value)?;
        self.place("a", &[0, 1, 3])?;
        self.place("x", &[0, 1, 3])?;
        self.turn_off(0);
        self.has_value(key, value)?;
        self.write_at_leader("a", "served")?;
        self.write_at_leader("x", "served")
    }

    fn diverged_regions(&self, node: usize) -> usize {
        let vitals = self.simulation.world.nodes[node].running().map(|running| running.stepper.handle().vitals());
        vitals.map_or(0, |vitals| vitals.regions(RegionProblem::Diverged).count())
    }

    fn has_value(&mut self, key: &'static str, value: &'static str) -> Played {
        let read = self.ask_until_served(key, Request::Read(Query::Get { family: FAMILY, key: key.into() }))?;
        let found = read.into_found().into_value();
        require(found.as_deref() == Some(value.as_bytes()), "an acknowledged write must stay", found)
    }

    fn write_at_leader(&mut self, key: &'static str, value: impl Into<Bytes>) -> Played {
        self.ask_until_served(key, Request::Write(build::batch(vec![build::put(FAMILY, key, value.into())]))).map(drop)
    }

    /// Repeats a request until a leader serves it.
    fn ask_until_served(&mut self, key: &str, request: Request) -> Played<Response> {
        let mut last = None;
        for _ in 0..100 {
            let (leader, _) = self.leader(key.as_bytes())?;
            let header = self.header(key.as_bytes())?;
            let world = &mut self.simulation.world;
            let id = CallId(FIRST_PROBE + world.recorder.number_request());
            let to = world.nodes[leader].store;
            clients::send_call(world, id, Call::Region { to, header, request: request.clone(), replica_read: false });
            self.pass(MOMENT)?;
            last = self.simulation.clients.probe_replies.drain(..).find(|(of, _)| *of == id).map(|(_, reply)| reply);
            if let Some(Reply::Region(Ok(response))) = last {
                return Ok(response);
            }
        }
        Err(format!("scene: key {key} is not served: {last:?}"))
    }
}
