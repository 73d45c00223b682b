//! Scenes of key leases: outages, elections and wrong clocks end no lease, and a renewal wins against a reaper (X10
//! to X13).

use std::time::Duration;

use engine::Reserve;
use proto::kvrpcpb::{Op, PrewriteRequest};
use txn::{Error, Lease};

use super::actors::Mishap;
use super::requests::{mutation, one_phase};
use super::stage::{MOMENT, Played, StagedCluster, require};
use crate::check::txn::{TxnEvent, value_of};
use crate::faults::{self, Fault};
use crate::node::txn::shared::key_leases;
use crate::observation::key_leases::{LeaseEvent, living};
use crate::world::transactions::with_state;

const SECOND: Duration = Duration::from_secs(1);
const TTL: Duration = Duration::from_secs(6);

impl StagedCluster<'_> {
    /// Opens the cluster with a reaper at each store, and grants a lease. The first store leads the records.
    fn open_with_lease(&mut self) -> Played<Lease> {
        self.simulation.clients.add_key_leases(&self.simulation.world);
        self.open()?;
        let leases = key_leases(&self.client);
        self.run("a grant", Box::pin(async move { leases.grant(TTL).await }))
    }

    fn strike(&mut self, fault: Fault) -> Played {
        faults::carry_out(&mut self.simulation.world, fault)
    }

    /// A lease whose record has TTL slack.
    fn open_with_ttl_slack(&mut self) -> Played<Lease> {
        let id = self.open_with_lease()?.id();
        let lease = key_leases(&self.client).with_ttl_slack().lease(id);
        self.renew(&lease).map(|()| lease)
    }

    /// The checker hears of an acknowledged renewal.
    fn try_renewal(&mut self, lease: &Lease) -> Played<Result<Duration, Error>> {
        let called = self.simulation.world.now;
        let renewed = lease.clone();
        let renewal = self.spawn(Box::pin(async move { renewed.keep_alive().await }))?;
        let result = self.wait(renewal)?;
        if result.is_ok() {
            self.tell(TxnEvent::Lease(LeaseEvent::Promised { key: living(lease.id().0), called, ttl: TTL }));
        }
        Ok(result)
    }

    fn renew(&mut self, lease: &Lease) -> Played {
        self.try_renewal(lease)?.map(drop).map_err(|error| format!("scene: a renewal fails: {error:?}"))
    }

    /// The lease lives, and ends by itself after one more renewal.
    fn outlast(&mut self, lease: &Lease) -> Played {
        self.renew(lease)?;
        self.pass(TTL + SECOND / 2)?;
        let asked = lease.clone();
        let left = self.run("a question", Box::pin(async move { asked.time_to_live().await }))?;
        require(left.is_none(), "a lease must end soon after its time", left)
    }
}

/// The coordinator stands still for longer than the time to live.
pub(super) fn the_coordinator_is_away_for_a_lease(stage: &mut StagedCluster<'_>) -> Played {
    let lease = stage.open_with_lease()?;
    stage.pass(SECOND / 2)?;
    stage.strike(Fault::Pause { node: stage.simulation.world.home(), lasts: 2 * TTL })?;
    stage.pass(2 * TTL + TTL / 2)?;
    stage.outlast(&lease)
}

/// The region of the records has no quorum for longer than the time to live, and then gets another leader. The reaper
/// of the third store runs all the time.
pub(super) fn a_region_is_away_for_a_lease(stage: &mut StagedCluster<'_>) -> Played {
    let lease = stage.open_with_lease()?;
    stage.pass(SECOND / 2)?;
    (0..2).try_for_each(|node| stage.strike(Fault::Pause { node, lasts: 2 * TTL }))?;
    stage.pass(2 * TTL + SECOND)?;
    stage.lead("a", 2)?;
    stage.outlast(&lease)
}

/// The timestamps jump ahead by 50 minutes, and the clock of a reaper by 24 s. Then another reaper starts.
pub(super) fn clocks_jump_under_a_lease(stage: &mut StagedCluster<'_>) -> Played {
    let lease = stage.open_with_lease()?;
    stage.pass(MOMENT)?;
    stage.strike(Fault::WallJump { by_ms: 3_000_000 })?;
    stage.strike(Fault::Jump { node: 0, by: 4 * TTL })?;
    stage.restart(1)?;
    stage.pass(TTL / 2)?;
    stage.lead("a", 0)?;
    stage.outlast(&lease)
}

/// A renewal is written just before the end, and applied only after it. So the reapers have not seen the renewal when
/// they act. It is a transaction, as an earlier release sends it, so the leader has not noted its arrival.
pub(super) fn a_renewal_races_the_reaper(stage: &mut StagedCluster<'_>) -> Played {
    let lease = stage.open_with_lease()?;
    stage.pass(TTL - 2 * MOMENT)?;
    let (client, tap) = stage.tapped_client();
    tap.set(Mishap::RefusesCommands);
    stage.stall_apply();
    stage.outlast(&key_leases(&client).lease(lease.id()))
}

/// The same with a renewal that is a command.
pub(super) fn a_command_races_the_reaper(stage: &mut StagedCluster<'_>) -> Played {
    let lease = stage.open_with_lease()?;
    stage.pass(TTL - 2 * MOMENT)?;
    stage.stall_apply();
    stage.outlast(&lease)
}

/// Only the old leader knows of the last renewal.
pub(super) fn a_leader_changes_under_a_credit(stage: &mut StagedCluster<'_>) -> Played {
    let lease = stage.open_with_ttl_slack()?;
    stage.pass(TTL - SECOND)?;
    stage.renew(&lease)?;
    stage.lead("a", 2)?;
    stage.pass(TTL - 2 * SECOND)?;
    stage.outlast(&lease)
}

/// The leader's clock passes the last renewal's time while no owner can renew.
pub(super) fn the_coordinator_is_away_for_a_credit(stage: &mut StagedCluster<'_>) -> Played {
    let lease = stage.open_with_ttl_slack()?;
    stage.pass(TTL - SECOND)?;
    stage.renew(&lease)?;
    stage.strike(Fault::Pause { node: stage.simulation.world.home(), lasts: 2 * TTL })?;
    stage.pass(2 * TTL + TTL / 2)?;
    stage.outlast(&lease)
}

/// A renewal comes when the leader has allowed the revoke, and the reaper waits for its start timestamp.
pub(super) fn a_credit_races_the_reaper(stage: &mut StagedCluster<'_>) -> Played {
    let lease = stage.open_with_ttl_slack()?;
    stage.pass(TTL - SECOND / 2)?;
    // With this, the renewal's start timestamp is in stock, and passes the gate without a question.
    let leases = key_leases(&stage.client);
    stage.run("a grant", Box::pin(async move { leases.grant(TTL).await }))?;
    with_state(&stage.simulation.world, |state| state.oracle_delays = Some([SECOND / 4, Duration::ZERO]));
    stage.pass(SECOND / 2 + MOMENT)?;
    with_state(&stage.simulation.world, |state| state.oracle_delays = None);
    // Either one may win.
    drop(stage.try_renewal(&lease)?);
    stage.pass(TTL + SECOND)
}

/// A client revokes a lease whose TTL slack is open.
pub(super) fn a_lease_is_revoked_under_a_credit(stage: &mut StagedCluster<'_>) -> Played {
    let lease = stage.open_with_ttl_slack()?;
    stage.tell(TxnEvent::Lease(LeaseEvent::Revokes(lease.id().0)));
    let revoked = lease.clone();
    stage.run("a revoke", Box::pin(async move { revoked.revoke().await }))?;
    let result = stage.try_renewal(&lease)?;
    require(matches!(result, Err(Error::LeaseEnded { .. })), "a revoked lease must refuse a renewal", result)
}

/// Full disks take a renewal. Then they refuse all writes for longer than the time to live, and the owner goes on
/// renewing (X12).
pub(super) fn disks_are_full_under_a_lease(stage: &mut StagedCluster<'_>) -> Played {
    const KEPT_BACK: u64 = 64 << 10;
    stage.simulation.world.shape.store.reserve = Reserve { percent: 100, max_bytes: KEPT_BACK };
    let lease = stage.open_with_lease()?;
    let start_ts = stage.timestamp()?;
    let mutations = vec![mutation(Op::Put, "a", value_of(&[start_ts], KEPT_BACK as usize))];
    stage.send(PrewriteRequest { mutations, ..one_phase("a", start_ts) })?;
    stage.flush()?;
    // Each step takes two seconds.
    for quarters in [3, 1, 1, 1, 1] {
        stage.leave_free(KEPT_BACK * quarters / 4)?;
        let result = stage.try_renewal(&lease)?;
        require(result.is_ok() == (quarters == 3), "only a spent disk must refuse a renewal", result)?;
    }
    stage.leave_free(1 << 30)?;
    stage.outlast(&lease)
}

/// Full disks refuse all renewals for longer than the time to live. Then they have space again, and another store leads
/// before the next renewal (X12).
pub(super) fn a_leader_changes_on_full_disks(stage: &mut StagedCluster<'_>) -> Played {
    const KEPT_BACK: u64 = 1 << 20;
    // The disks are smaller than their reserve, so only so high a share lets the bound in bytes decide.
    stage.simulation.world.shape.store.reserve = Reserve { percent: 1000, max_bytes: KEPT_BACK };
    let lease = stage.open_with_lease()?;
    stage.leave_free(KEPT_BACK * 11 / 32)?;
    // The reaper asks once during these renewals, and again within a time to live after the last one.
    for _ in 0..8 {
        stage.pass(SECOND)?;
        let result = stage.try_renewal(&lease)?;
        require(result.is_err(), "a spent disk must refuse a renewal", result)?;
    }
    stage.leave_free(1 << 30)?;
    stage.lead("a", 2)?;
    stage.pass(TTL / 2)?;
    stage.outlast(&lease)
}

/// Only the clients of key leases run, for some times to live. Without other work and without faults they meet each
/// other often.
pub(super) fn leases_and_locks_are_contended(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_with_lease()?;
    stage.simulation.clients.let_transactions_run(&stage.simulation.world, true);
    stage.pass(4 * SECOND)
}
