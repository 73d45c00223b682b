//! Scenes of reaper slots and turns: a lease ends soon after the death of a reaper, and never early (X20, X21).

use std::sync::atomic::Ordering;
use std::time::Duration;

use observe::{LeaseMetrics, Registry};
use txn::Lease;
use types::Instant;

use super::lost::{STORES, store};
use super::stage::{MOMENT, Played, StagedCluster, require};
use crate::check::txn::TxnEvent;
use crate::node::txn::shared::key_leases;
use crate::observation::key_leases::{LeaseEvent, living};
use crate::phases::sleep;
use crate::world::transactions::with_state;

const SECOND: Duration = Duration::from_secs(1);
const TTL: Duration = Duration::from_secs(20);
/// The longest time from the death of a reaper until another one does its work.
const TAKEOVER: Duration = Duration::from_secs(5);

impl StagedCluster<'_> {
    /// Opens five stores with reapers. The first one leads the records, and each has a replica of them.
    fn open_with_slots(&mut self) -> Played {
        self.simulation.clients.add_key_leases(&self.simulation.world);
        self.open_on(&Vec::from_iter(0..STORES))?;
        self.pass(3 * SECOND)?;
        self.holders().map(drop)
    }

    /// The running nodes in the first, the second and the third slot.
    fn holders(&self) -> Played<[usize; 3]> {
        let world = &self.simulation.world;
        let slot = |node| with_state(world, |state| Some(state.reapers.get(&store(node))?.seat.get())).flatten();
        let running = (0..STORES).filter(|node| world.nodes[*node].running().is_some());
        let mut slots = Vec::from_iter(running.filter_map(|node| Some((slot(node).filter(|slot| *slot > 0)?, node))));
        slots.sort_unstable();
        match slots[..] {
            [(1, first), (2, second), (3, third)] => Ok([first, second, third]),
            _ => Err(format!("scene: three reapers must have the three seats, and here is {slots:?}")),
        }
    }

    /// Gives the lease, and the end of its time. The checker hears of that promise.
    fn grant_lease(&mut self) -> Played<(Lease, Instant)> {
        let called = self.simulation.world.now;
        let leases = key_leases(&self.client);
        let lease = self.run("a grant", Box::pin(async move { leases.grant(TTL).await }))?;
        self.tell(TxnEvent::Lease(LeaseEvent::Promised { key: living(lease.id().0), called, ttl: TTL }));
        Ok((lease, self.simulation.world.now + TTL))
    }

    fn pass_until(&mut self, moment: Instant) -> Played {
        self.pass(moment.since(self.simulation.world.now))
    }

    fn kill_for_good(&mut self, node: usize) {
        self.simulation.world.nodes[node].is_away = true;
        self.simulation.world.kill(node, false);
    }

    fn require_end_by(&mut self, lease: Lease, moment: Instant) -> Played {
        self.pass_until(moment)?;
        let left = self.run("a question", Box::pin(async move { lease.time_to_live().await }))?;
        require(left.is_none(), "a lease must not end so late", left)
    }
}

/// The leader's store has no reaper. The reaper in the first slot dies in the middle of a revoke.
pub(super) fn a_reaper_dies_in_its_turn(stage: &mut StagedCluster<'_>) -> Played {
    with_state(&stage.simulation.world, |state| state.without_reaper = Some(store(0)));
    stage.open_with_slots()?;
    let [first, ..] = stage.holders()?;
    let (lease, end) = stage.grant_lease()?;
    stage.pass(TTL - 2 * MOMENT)?;
    stage.stall_apply();
    stage.pass_until(end + 3 * MOMENT)?;
    stage.kill_for_good(first);
    let takeover = stage.simulation.world.now + TAKEOVER;
    stage.require_end_by(lease, takeover)?;
    stage.holders().map(drop)
}

/// The leader dies with the first slot. The two other holders keep their slots in the next tenure, and their counts.
pub(super) fn a_leader_dies_with_its_reaper(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_with_slots()?;
    let holders = stage.holders()?;
    require(holders[0] == 0, "the leader's reaper must have the first seat", holders)?;
    let (lease, end) = stage.grant_lease()?;
    stage.pass(TTL - SECOND)?;
    stage.kill_for_good(0);
    stage.require_end_by(lease, end + TAKEOVER)?;
    stage.holders().map(drop)
}

/// The records get leaders whose reapers have had no slot. These take the first slot, and the oldest holder stays.
pub(super) fn leaders_without_a_seat_take_over(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_with_slots()?;
    let (lease, end) = stage.grant_lease()?;
    for _ in 0..4 {
        let holders = stage.holders()?;
        let leader = (0..STORES).find(|node| !holders.contains(node)).expect("there are more stores than seats");
        stage.lead("a", leader)?;
        stage.pass(4 * SECOND)?;
        let holders = stage.holders()?;
        require(holders[0] == leader, "the leader's reaper must have the first seat", holders)?;
    }
    stage.require_end_by(lease, end + 2 * SECOND)
}

/// All holders start anew within a second, so nobody has a count. The checker requires that the lease lives its time.
pub(super) fn all_holders_lose_their_counts(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_with_slots()?;
    let (lease, _) = stage.grant_lease()?;
    stage.pass(TTL / 4)?;
    for node in stage.holders()? {
        stage.restart(node)?;
        stage.pass(SECOND / 4)?;
    }
    let takeover = stage.simulation.world.now + TAKEOVER;
    stage.require_end_by(lease, takeover + TTL)
}

/// Five processes reap, and the limit is two leases. Those without a slot refuse a third lease too.
pub(super) fn the_leases_reach_their_limit(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let processes = [(); 5].map(|()| {
        let leases = key_leases(&stage.client);
        leases.records().limit.store(2, Ordering::Relaxed);
        (leases.start_reaper(LeaseMetrics::new(&Registry::new(), store(0)), &observe::discard_logger()), leases)
    });
    stage.grant_lease()?;
    stage.grant_lease()?;
    stage.pass(4 * SECOND)?;
    for (_, leases) in &processes {
        let leases = leases.clone();
        let grant = stage.spawn(Box::pin(async move { leases.grant(TTL).await.map(|lease| lease.id()) }))?;
        let result = stage.wait(grant)?;
        let is_refused = result.as_ref().is_err_and(|error| error.to_string().contains("there are 2 leases"));
        require(is_refused, "each process must refuse a grant at the limit", result)?;
    }
    Ok(())
}

/// The requests for slots wake no region.
pub(super) fn regions_sleep_under_reapers(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_with_slots()?;
    sleep::check_silence(stage.simulation)?;
    stage.holders().map(drop)
}
