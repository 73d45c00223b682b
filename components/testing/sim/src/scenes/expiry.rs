//! Scenes of raw keys that expire (X2 to X5). The first store leads their keys.

use std::time::Duration;

use apply::build;
use bytes::Bytes;
use engine::{Family, Reserve, ends};
use node::serve::{Request, Response};
use store::{Query, TtlState};
use types::{ColumnFamily, CommandOutput};

use super::stage::{MOMENT, Played, StagedCluster, require};
use crate::call::{Call, CallId, Reply};
use crate::clients::{self, FIRST_PROBE};
use crate::faults::{self, Fault};
use crate::observation::true_unix_ms;

const FAMILY: ColumnFamily = ColumnFamily::Default;

/// A put without a TTL waits for apply. A read finds the old value due, so its `Expire` comes behind the put.
pub(super) fn a_key_is_written_before_its_expiry(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_with_due_key()?;
    stage.stall_apply();
    let write = stage.begin_raw(put("a", "new", 0))?;
    stage.pass(MOMENT)?;
    stage.get_raw("a")?;
    stage.await_raw(write)?;
    let value = stage.get_raw("a")?;
    require(value.as_deref() == Some(b"new"), "the new value must stay", value)
}

/// A read finds a key due. Then all clocks are set back before the key's end.
pub(super) fn the_clocks_go_back_after_a_read(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_with_due_key()?;
    let value = stage.get_raw("a")?;
    require(value.is_none(), "a read must not show a due key", value)?;
    stage.stays_gone("a")
}

/// The same with a swap, whose answer says that the key is gone.
pub(super) fn a_swap_fails_on_a_due_key(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_with_due_key()?;
    let swap = build::compare_and_swap(FAMILY, "a", Some("old".into()), Some("new".into()));
    let answer = stage.raw(Request::Write(swap))?;
    let is_absent = matches!(answer, Response::Written(CommandOutput::Compared { swapped: false, previous: None }));
    require(is_absent, "a swap must take a due key as absent", answer)?;
    stage.stays_gone("a")
}

/// The leader hears both other stores late, so their times are old when they arrive.
pub(super) fn the_clocks_of_the_others_come_late(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_with_ttl()?;
    for from in [1, 2] {
        let slow = Fault::SlowWire { from, to: 0, by: Duration::from_millis(400), lasts: Duration::from_secs(60) };
        faults::carry_out(&mut stage.simulation.world, slow)?;
    }
    stage.pass(Duration::from_secs(3))?;
    let earliest_ms = true_unix_ms(stage.simulation.world.now) + 60_000;
    stage.raw(put("a", "old", 60_000))?;
    let pairs = stage.simulation.world.nodes[0].disk.peek_state();
    let end = pairs.iter().find(|(family, ..)| *family == Family::Expiry).and_then(|(.., end)| ends::decode(end).ok());
    require(end >= Some(earliest_ms), &format!("the key must not end before {earliest_ms}"), end)
}

/// The due keys have twice as many bytes as the disks can still write. A pass and a reader both want them deleted.
pub(super) fn keys_expire_on_spent_disks(stage: &mut StagedCluster<'_>) -> Played {
    const KEPT_BACK: u64 = 256 << 10;
    let config = &mut stage.simulation.world.shape.store;
    config.reserve = Reserve { percent: 100, max_bytes: KEPT_BACK };
    config.region.compact_bytes = 16 << 10;
    stage.open_with_ttl()?;
    // The reserve is at most the whole disk, so the disk must hold much other data.
    stage.raw(Request::Write(build::batch(vec![build::put(FAMILY, "b", vec![0; KEPT_BACK as usize])])))?;
    let keys: Vec<Bytes> = (0..128).map(|number| format!("a{number:0500}").into()).collect();
    let puts = keys.iter().map(|key| build::put(FAMILY, key.clone(), "old")).collect();
    stage.raw(Request::Write(build::with_ttls(build::batch(puts), vec![10_000; keys.len()])))?;
    stage.pass(Duration::from_secs(5))?;
    stage.flush()?;
    stage.leave_free(KEPT_BACK / 8)?;
    for _ in 0..60 {
        stage.begin_raw(Request::Read(Query::MultiGet { family: FAMILY, keys: keys.clone() }))?;
        stage.pass(Duration::from_secs(1))?;
    }
    let pairs = stage.simulation.world.nodes[0].disk.peek_state();
    let left = pairs.iter().filter(|(family, ..)| *family == Family::Expiry).count();
    require(left == 0, "all due keys must go", left)
}

/// Twenty keys fall due in each second, so nearly each read meets several of them before the next pass does.
pub(super) fn a_read_expires_keys_on_full_disks(stage: &mut StagedCluster<'_>) -> Played {
    const KEPT_BACK: u64 = 256 << 10;
    let config = &mut stage.simulation.world.shape.store;
    config.reserve = Reserve { percent: 100, max_bytes: KEPT_BACK };
    config.region.compact_bytes = 16 << 10;
    stage.open_with_ttl()?;
    stage.raw(Request::Write(build::batch(vec![build::put(FAMILY, "b", vec![0; KEPT_BACK as usize])])))?;
    let keys: Vec<Bytes> = (0..400).map(|number| format!("a{number:03}").into()).collect();
    let puts = keys.iter().map(|key| build::put(FAMILY, key.clone(), "old")).collect();
    let ttls_ms = (0..keys.len() as u64).map(|number| 10_000 + 50 * number).collect();
    stage.raw(Request::Write(build::with_ttls(build::batch(puts), ttls_ms)))?;
    stage.pass(Duration::from_secs(5))?;
    stage.flush()?;
    stage.leave_free(KEPT_BACK / 4)?;
    (0..40).try_for_each(|_| {
        stage.raw(Request::Read(Query::MultiGet { family: FAMILY, keys: keys.clone() }))?;
        stage.pass(Duration::from_millis(300))
    })
}

fn put(key: &'static str, value: &'static str, ttl_ms: u64) -> Request {
    Request::Write(build::with_ttls(build::batch(vec![build::put(FAMILY, key, value)]), vec![ttl_ms]))
}

impl StagedCluster<'_> {
    fn open_with_ttl(&mut self) -> Played {
        faults::expiry::enable(&mut self.simulation.world);
        self.open()?;
        self.until("TTL is on", |simulation| {
            let expiry = simulation.world.nodes[0].running().map(|running| running.stepper.handle().expiry());
            expiry.is_some_and(|expiry| expiry.state == TtlState::On && expiry.clock_offset_ms.is_some())
        })
    }

    /// Key `a` is past its end, and the region rests from its first pass for a while longer.
    fn open_with_due_key(&mut self) -> Played {
        self.open_with_ttl()?;
        self.raw(put("a", "old", 300))?;
        self.pass(Duration::from_millis(350))
    }

    fn stays_gone(&mut self, key: &'static str) -> Played {
        self.simulation.world.nodes.iter_mut().for_each(|node| node.time.set_wall_offset(-60_000));
        self.pass(Duration::from_secs(3))?;
        let value = self.get_raw(key)?;
        require(value.is_none(), "an expired key must not come back", value)
    }

    fn get_raw(&mut self, key: &'static str) -> Played<Option<Bytes>> {
        Ok(self.raw(Request::Read(Query::Get { family: FAMILY, key: key.into() }))?.into_found().into_value())
    }

    /// Sends a request for the first region to the first store.
    pub(super) fn raw(&mut self, request: Request) -> Played<Response> {
        let call = self.begin_raw(request)?;
        self.await_raw(call)
    }

    fn begin_raw(&mut self, request: Request) -> Played<CallId> {
        let header = self.header(b"a")?;
        let world = &mut self.simulation.world;
        let id = CallId(FIRST_PROBE + world.recorder.number_request());
        let call = Call::Region { to: world.nodes[0].store, header, request, replica_read: false };
        clients::send_call(world, id, call);
        Ok(id)
    }

    fn await_raw(&mut self, call: CallId) -> Played<Response> {
        let place = |replies: &[(CallId, Reply)]| replies.iter().position(|(id, _)| *id == call);
        self.until("a raw request is answered", |simulation| place(&simulation.clients.probe_replies).is_some())?;
        let replies = &mut self.simulation.clients.probe_replies;
        match replies.swap_remove(place(replies).expect("it was just found")).1 {
            Reply::Region(Ok(response)) => Ok(response),
            other => Err(format!("scene: a raw request fails: {other:?}")),
        }
    }
}
