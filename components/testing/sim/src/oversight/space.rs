//! What `raftyard ctl health` says about space: full disks, and the holds that keep garbage on them.

use std::collections::BTreeSet;

use bytes::Bytes;
use metadata::{Barrier, View};
use overview::collection::{self, Collection, GcState};
use overview::problem::Problem;
use overview::watches::HoldRow;
use overview::{Overview, PendingFindings};
use types::Remedy;

use super::health::HealthCheck;
use crate::setup::scale::LIFE_TIME;
use crate::world::World;

/// The problems of one look. Those that must last before health names them are missing.
pub(crate) fn problems(world: &World) -> Vec<Problem> {
    let mut poll = HealthCheck::default().poll(world);
    for store in &mut poll.stores {
        let node = world.nodes.iter().find(|node| node.store == store.id());
        let Some(disk) = node.and_then(|node| node.running()).map(|running| running.stepper.handle().disk()) else {
            continue;
        };
        store.status.capacity_bytes = Some(disk.capacity * world.shape.scale);
        store.status.available_bytes = Some(disk.available * world.shape.scale);
        if let Some(now) = poll.probes.answers.get_mut(&store.id()) {
            now.disk_full = disk.is_full;
            now.collection = Some(Collection { life_time_seconds: LIFE_TIME.as_secs(), ..Collection::default() });
        }
    }
    if let Some(state) = world.ask_coordinator(gc_state) {
        poll.kind = world.shape.kind;
        poll.holds = HoldRow::all(&state, 0);
        poll.standby = state.standby;
        poll.barriers = state.barriers();
    }
    PendingFindings::default().track(&mut poll, world.now);
    Overview::new(&poll, 0).problems
}

/// The holds whose removal is a remedy.
pub(crate) fn named_holds(world: &World) -> BTreeSet<String> {
    let hold = |remedy: Remedy| match remedy {
        Remedy::RunIrreversible { args, .. } if args.first().is_some_and(|it| it == "hold") => args.last().cloned(),
        _ => None,
    };
    problems(world).into_iter().flat_map(|problem| problem.remedies).filter_map(hold).collect()
}

/// The coordinator's answer about safe points.
fn gc_state(view: View<'_>) -> GcState {
    let (present, points) = (view.present(), view.safe_points());
    let is_expired = |(_, barrier): &(&Bytes, &Barrier)| barrier.is_expired(present.physical_ms());
    let shown = |(name, barrier): (&Bytes, &Barrier)| collection::Barrier {
        name: String::from_utf8_lossy(name).into_owned(),
        safe_point: barrier.at.get(),
        expired_at: barrier.expires_unix_ms.div_ceil(1000).cast_signed(),
        standby_fault: barrier.fault,
    };
    GcState {
        kind: view.kind().name().to_owned(),
        present: present.get(),
        gc_safe_point: points.gc.get(),
        txn_safe_point: points.txn.get(),
        entries: Some(view.barriers().filter(|barrier| !is_expired(barrier)).map(shown).collect()),
        stopped_log_backups: view.log_backups().filter(is_expired).map(shown).collect(),
        stopped_standbys: view.standbys().filter(is_expired).map(shown).collect(),
        standby: collection::Standby::of(points.role, present),
        ..GcState::default()
    }
}
