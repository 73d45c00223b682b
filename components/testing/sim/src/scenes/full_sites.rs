//! Scenes of a primary and its standby on full disks, and of the hold between them (M13, M16 to M18).
//!
//! Other programs fill the disks here, so deletes do not end the lack of space.

use std::ops::Range;
use std::time::Duration;

use engine::Reserve;
use standby::{Error, Options};
use txn::Transaction;
use txn::watch::Limits;
use types::{ClusterRole, RoleChange, StandbyFault, Timestamp};

use super::failovers::end_history;
use super::requests::one_phase;
use super::sites::{Both, Process, Sites, with_opened_sites};
use super::stage::{Played, StagedCluster, require};
use super::standbys::put;
use crate::faults::{self, Fault};
use crate::node::txn::shared::key_leases;

const SECOND: Duration = Duration::from_secs(1);
/// The reserve of each disk. It is much larger than the data of a scene, so no write moves a disk across a border.
const KEPT_BACK: u64 = 16 << 20;
/// The free bytes of a disk that takes only what adds no data, of one that takes not even that, and of one with space.
const FULL: u64 = KEPT_BACK * 3 / 4;
const SPENT: u64 = KEPT_BACK * 11 / 32;
const AMPLE: u64 = KEPT_BACK * 4;
const VALUE: [u8; 1000] = [7; 1000];
/// The name of the hold that the first site keeps for the second one.
const HOLD: &str = "standby/2";

fn with_reserves(stage: &mut StagedCluster<'_>, script: fn(&mut Sites<'_>) -> Played) -> Played {
    let open = |_, stage: &mut StagedCluster<'_>| {
        // The disks are smaller than their reserve, so only so high a share lets the bound in bytes decide.
        stage.simulation.world.shape.store.reserve = Reserve { percent: 1000, max_bytes: KEPT_BACK };
        stage.open()
    };
    with_opened_sites(stage, open, script)
}

impl Sites<'_> {
    fn leave_free(&mut self, site: usize, bytes: u64) -> Played {
        let world = &self.stages[site].simulation.world;
        world.nodes[..world.home()].iter().for_each(|node| node.disk.set_capacity(node.disk.used_bytes() + bytes));
        self.pass(3 * SECOND)
    }

    /// Puts or deletes numbered keys, each in a transaction of its own.
    fn write(&mut self, site: usize, prefix: &'static str, numbers: Range<u32>, is_put: bool) -> Played {
        self.run("a write", |both| async move {
            for number in numbers {
                let key = &format!("{prefix}/{number}");
                let write = |txn: Transaction| async move {
                    if is_put {
                        txn.put(key, VALUE)
                    } else {
                        txn.delete(key)
                    }
                    Ok::<_, txn::Error>(())
                };
                both.client(site).transact(write).await?;
            }
            Ok::<_, txn::Error>(())
        })
    }

    fn put_keys(&mut self, site: usize, prefix: &'static str, numbers: Range<u32>) -> Played {
        self.write(site, prefix, numbers, true)
    }

    fn delete_keys(&mut self, site: usize, prefix: &'static str, numbers: Range<u32>) -> Played {
        self.write(site, prefix, numbers, false)
    }

    fn has_key(&mut self, site: usize, key: &'static str) -> Played<bool> {
        self.run("a get", |both| async move {
            let client = both.client(site);
            client.snapshot(client.timestamp().await?).get(key).await.map(|value| value.is_some())
        })
    }

    /// Returns since when the standby has been consistent.
    fn consistent_from(&mut self) -> Played<Timestamp> {
        Ok(self.run("a question", |both| async move { both.client(1).safe_points().await })?.role.consistent_from)
    }

    /// Gives a standby that has the keys `old/N`, and whose disks are full.
    fn create_full_standby(&mut self, old_keys: u32) -> Played<Process> {
        self.put_keys(0, "old", 0..old_keys)?;
        let replicator = self.create()?;
        self.leave_free(1, FULL).map(|()| replicator)
    }

    fn await_words(&mut self, words: &str) -> Played {
        self.until(&format!("a command must say {words:?}"), |sites| sites.both.told.lock().contains(words))?;
        self.both.told.lock().clear();
        Ok(())
    }
}

/// Requires that a switchover has stopped for lack of space, with these words.
fn require_full(outcome: Result<bool, Error>, words: &str) -> Played {
    let is_full = matches!(&outcome, Err(Error::Full(text)) if text.contains(words));
    require(is_full, "a switchover must name the full disks", outcome)
}

/// The primary adds keys and overwrites others, and deletes some later. The replicator restarts in between.
pub(super) fn a_full_standby_folds_its_backlog(stage: &mut StagedCluster<'_>) -> Played {
    with_reserves(stage, |sites| {
        sites.excuse_leases();
        let lease = sites.run("a grant", |both| async move { key_leases(both.client(0)).grant(600 * SECOND).await })?;
        let replicator = sites.create_full_standby(8)?;
        let consistent_from = sites.consistent_from()?;
        sites.run("a renewal", |_| async move { lease.keep_alive().await })?;
        sites.catch_up(1)?;

        sites.put_keys(0, "new", 0..4)?;
        sites.put_keys(0, "old", 0..2)?;
        sites.delete_keys(0, "never", 0..8)?;
        sites.delete_keys(0, "old", 7..8)?;
        sites.pass(3 * SECOND)?;
        let is_copied = sites.has_key(1, "new/0")? || !sites.has_key(1, "old/7")?;
        require(!is_copied, "a full standby must take no set that grows, and no later delete", is_copied)?;

        drop(replicator);
        sites.delete_keys(0, "new", 1..4)?;
        let _replicator = sites.replicate(1, Options::default());
        sites.delete_keys(0, "old", 5..7)?;
        sites.catch_up(1)?;

        sites.put_keys(0, "new", 4..8)?;
        sites.pass(SECOND)?;
        sites.leave_free(1, AMPLE)?;
        sites.catch_up(1)?;
        let since = sites.consistent_from()?;
        require(since == consistent_from, "a full standby must never be torn", since)
    })
}

/// The replicator is away during more puts than its memory takes, and later during as many deletes.
pub(super) fn a_backlog_outgrows_the_memory(stage: &mut StagedCluster<'_>) -> Played {
    with_reserves(stage, |sites| {
        drop(sites.create_full_standby(60)?);
        let consistent_from = sites.consistent_from()?;
        let watch = Limits { batch_bytes: 500, catch_up_bytes: 2000 };
        let options = Options { part_bytes: 8 << 10, backlog_bytes: 8 << 10, watch, ..Options::default() };
        sites.put_keys(0, "new", 0..20)?;
        sites.delete_keys(0, "new", 0..20)?;
        let replicator = sites.replicate(1, options.clone());
        sites.await_words("too large")?;
        sites.catch_up(1)?;

        drop(replicator);
        sites.delete_keys(0, "old", 0..50)?;
        // Their journals would give the changes in the order of the commits.
        (0..3).try_for_each(|node| sites.stages[0].restart(node))?;
        let _replicator = sites.replicate(1, options);
        sites.catch_up(1)?;
        let since = sites.consistent_from()?;
        require(since == consistent_from, "a full standby must never be torn", since)?;

        // These puts stay, so only space helps.
        sites.put_keys(0, "new", 0..20)?;
        sites.await_words("too large")?;
        sites.leave_free(1, AMPLE)?;
        sites.catch_up(1)
    })
}

/// A full sync has puts that do not fit, and deletes behind them.
pub(super) fn a_full_sync_deletes_on_full_disks(stage: &mut StagedCluster<'_>) -> Played {
    with_reserves(stage, |sites| {
        sites.put_keys(0, "a", 0..4)?;
        sites.put_keys(1, "junk", 0..4)?;
        sites.leave_free(1, FULL)?;
        sites.run("create", |both| async move { both.at(1).create("0", true).await })?;
        let _replicator = sites.replicate(1, Options::default());
        sites.await_words("the full sync waits")?;
        let is_wrong = sites.has_key(1, "junk/3")? || sites.has_key(1, "a/0")?;
        require(!is_wrong, "a full sync on full disks must delete, and must not put", is_wrong)?;
        sites.leave_free(1, AMPLE)?;
        sites.catch_up(1)
    })
}

/// The standby is stuck for longer than its hold lasts, while its replicator runs.
pub(super) fn a_stuck_standby_lets_its_hold_end(stage: &mut StagedCluster<'_>) -> Played {
    with_reserves(stage, |sites| {
        let collect = |both: Both| async move {
            let now = both.client(0).timestamp().await?.minus(2 * SECOND);
            both.client(0).collect(now).await.map(|points| points.txn == now)
        };
        drop(sites.create_full_standby(1)?);
        let _replicator = sites.replicate(1, Options { hold: 8 * SECOND, ..Options::default() });
        sites.catch_up(1)?;
        sites.pass(2 * SECOND)?;
        sites.put_keys(0, "new", 0..1)?;
        sites.pass(5 * SECOND)?;
        require(!sites.run("a pass of GC", collect)?, "a hold must keep its whole time", ())?;
        sites.pass(6 * SECOND)?;
        require(sites.run("a pass of GC", collect)?, "a hold must end without progress", ())?;
        // The backlog is in the replicator's memory, so the standby can still go on.
        sites.delete_keys(0, "new", 0..1)?;
        sites.catch_up(1)
    })
}

/// An operator removes the hold of a standby that follows, and later that of one that is stuck.
pub(super) fn a_removed_hold_stays_removed(stage: &mut StagedCluster<'_>) -> Played {
    with_reserves(stage, |sites| {
        let mut replicator = sites.create_full_standby(1)?;
        for new_keys in [0, 1] {
            sites.put_keys(0, "new", 0..new_keys)?;
            sites.pass(2 * SECOND)?;
            sites.run("a removal", |both| async move { both.client(0).remove_hold(HOLD).await })?;
            sites.await_words("the replicator ends: the hold")?;
            drop(replicator);
            let _restarted = sites.replicate(1, Options::default());
            sites.await_words("the replicator ends: the hold")?;
            let exists = sites.run("a question", |both| async move { both.client(0).has_hold(HOLD).await })?;
            require(exists == Some(false), "no replicator must set a removed hold", exists)?;

            sites.run("create", |both| async move { both.at(1).create("0", false).await })?;
            replicator = sites.replicate(1, Options::default());
            sites.delete_keys(0, "new", 0..new_keys)?;
            sites.catch_up(1)?;
        }
        Ok(())
    })
}

/// Both sites are full. They switch, switch back, and fail over, and the old primary follows again.
pub(super) fn roles_change_on_full_disks(stage: &mut StagedCluster<'_>) -> Played {
    with_reserves(stage, |sites| {
        // With these keys, a promotion writes the records of the etcd port.
        (0..2)
            .try_for_each(|site| sites.run("a put", |both| async move { put(both.client(site), "etcd/id").await }))?;
        let _replicators = [sites.create_full_standby(8)?, sites.replicate(0, Options::default())];
        sites.leave_free(0, FULL)?;
        for (site, key) in [(1, 0), (0, 1)] {
            sites.switch_to(site)?;
            sites.delete_keys(site, "old", key..key + 1)?;
            sites.catch_up(1 - site)?;
        }
        sites.fail_over(1)?;
        sites.delete_keys(1, "old", 2..4)?;
        sites.run("create", |both| async move { both.at(0).create("1", true).await })?;
        sites.catch_up(0)
    })
}

/// A switchover meets a full standby that lacks a put: before the fence, and after it. Then the old primary has no
/// room even for its record. One site must serve after each try.
pub(super) fn full_disks_stop_a_switchover(stage: &mut StagedCluster<'_>) -> Played {
    with_reserves(stage, |sites| {
        let switch = |both: Both| async move { both.at(1).switchover().await };
        let _replicator = sites.create_full_standby(1)?;
        sites.put_keys(0, "new", 0..1)?;
        require_full(sites.outcome("a switchover", switch)?, "the roles stay")?;
        sites.delete_keys(0, "new", 0..1)?;

        let start_ts = sites.stages[0].timestamp()?;
        let _switchover = sites.start(|both| async move {
            let outcome = switch(both.clone()).await;
            both.told.lock().push_str(&format!("{outcome:?}"));
        });
        sites.await_words("step 2")?;
        // The stores learn of the fence from the coordinator, so this put comes before it.
        let world = &mut sites.stages[0].simulation.world;
        faults::carry_out(world, Fault::Pause { node: world.home(), lasts: SECOND / 2 })?;
        sites.stages[0].send(one_phase("late", start_ts))?;
        sites.await_words("the roles stay")?;
        sites.put_keys(0, "new", 0..1)?;

        sites.leave_free(1, AMPLE)?;
        sites.leave_free(0, SPENT)?;
        require_full(sites.outcome("a switchover", switch)?, "this cluster is now the primary")?;
        require(sites.has_key(1, "late")? && sites.has_key(1, "new/0")?, "a switchover must lose no write", ())?;
        sites.put_keys(1, "new", 1..2)
    })
}

/// The repeat of an interrupted switchover needs a full sync, which the standby's disks refuse.
pub(super) fn full_disks_stop_the_sync_of_a_switchover(stage: &mut StagedCluster<'_>) -> Played {
    with_reserves(stage, |sites| {
        let switch = |both: Both| async move { both.at(1).switchover().await };
        drop(sites.create_full_standby(1)?);
        sites.put_keys(0, "new", 0..1)?;
        sites.run("a fence", |both| async move { both.at(0).fence().await })?;
        sites.run("the fault of a switchover", |both| async move {
            let client = both.client(1);
            let (old, epoch) = (client.safe_points().await?.role, client.timestamp().await?);
            let role = ClusterRole { epoch, fault: Some(StandbyFault::Switching), ..old };
            client.change_role(RoleChange { expected: old.epoch, role, above: None }).await
        })?;
        sites.run("the end of the history", end_history)?;
        require_full(sites.outcome("a switchover", switch)?, "`raftyard ctl standby failover` there undoes that")?;
        sites.leave_free(1, AMPLE)?;
        sites.switch_to(1)?;
        require(sites.has_key(1, "new/0")?, "a switchover must lose no write", ())
    })
}
