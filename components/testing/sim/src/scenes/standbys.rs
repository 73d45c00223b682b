//! Scenes of a standby cluster: its fence, its replicator, and the changes of its role (M8 to M17).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use etcd::{Config, Front};
use proto::etcdserverpb::{KeyValue, LeaseGrantRequest, LeaseRevokeRequest, PutRequest, RangeRequest};
use proto::kvrpcpb::PrewriteRequest;
use standby::{Options, Outside};
use txn::watch::{Limits, Start, WatchOptions};
use txn::{Client, Error, LeaseId, Transaction};
use types::{ClusterRole, KeyRange, StoreId, level};

use super::actors::Mishap;
use super::requests::{commit, prewrite};
use super::sites::{Both, Sites, audit, with_sites};
use super::stage::{MOMENT, Played, StagedCluster, require};
use crate::faults::{self, Fault};
use crate::fronts::{ANY_MEMORY, start_front};
use crate::node::txn::shared::key_leases;
use crate::world::transactions::excuse_transactions;

const SECOND: Duration = Duration::from_secs(1);
const TTL: Duration = Duration::from_secs(8);

pub(super) async fn put(client: &Client, key: &'static str) -> Result<(), Error> {
    let put = |txn: Transaction| async move {
        txn.put(key, "value");
        Ok(())
    };
    client.transact(put).await
}

async fn has(client: &Client, key: &'static str) -> Result<bool, Error> {
    Ok(client.snapshot(client.timestamp().await?).get(key).await?.is_some())
}

impl Sites<'_> {
    /// The checkers of one cluster know no lease that another cluster has granted or revoked.
    pub(super) fn excuse_leases(&mut self) {
        self.stages.iter_mut().for_each(|stage| excuse_transactions(&mut stage.simulation.world));
    }

    pub(super) fn fail_over(&mut self, site: usize) -> Played {
        self.run("a failover", |both| async move { both.at(site).failover(false).await }).map(drop)
    }

    /// Leaves the standby with the first parts of a window, and without a replicator. Gives the transfers that the
    /// standby has had as a whole.
    fn tear(&mut self) -> Played<i64> {
        let whole = self.bank.lock().transfers;
        let transfers = self.start_transfers();
        self.until("transfers must pass", |sites| sites.bank.lock().transfers > whole + 20)?;
        drop(transfers);
        // Their journals would give the changes in the order of the commits.
        (0..3).try_for_each(|node| self.stages[0].restart(node))?;
        let watch = Limits { batch_bytes: 1, catch_up_bytes: 1 };
        let _replicator = self.replicate(1, Options { part_bytes: 1, watch, ..Options::default() });
        self.run("the first part", |both| async move {
            while both.at(1).status().await?.is_some_and(|status| status.is_consistent) {}
            Ok::<_, standby::Error>(())
        })?;
        self.pass(4 * MOMENT).map(|()| whole)
    }

    pub(super) fn start_front(&self, site: usize) -> Front {
        self.start_front_on(site, &self.stages[site].client)
    }

    pub(super) fn start_front_on(&self, site: usize, client: &Client) -> Front {
        let config = Config {
            cluster: self.both.sites[site].id,
            store: StoreId(1),
            max_request_bytes: 1 << 20,
            max_txn_operations: 8,
            max_watchers: 8,
            ring_bytes: 1 << 20,
            history_period: 60 * SECOND,
            level: Arc::new(level::NEWEST.into()),
            checks_role: true,
            ..Config::default()
        };
        start_front(client, config)
    }
}

/// The clocks are a minute apart. Each switchover is killed in another step, and repeated. Stores restart in between.
pub(super) fn roles_switch_under_kills(stage: &mut StagedCluster<'_>) -> Played {
    with_sites(stage, |sites| {
        faults::carry_out(&mut sites.stages[0].simulation.world, Fault::WallJump { by_ms: 60_000 })?;
        let _clients = [sites.start_transfers(), sites.start_audits(0), sites.start_audits(1)];
        let _replicators = [sites.create()?, sites.replicate(0, Options::default())];
        for (step, site) in [(1, 1), (2, 0), (3, 1), (4, 0)] {
            sites.both.told.lock().clear();
            let killed = sites.start(|both| async move { drop(both.at(site).switchover().await) });
            sites.until("the step must begin", |sites| sites.both.told.lock().contains(&format!("step {step}")))?;
            let longest = if step == 1 { 2_200_000 } else { 150_000 };
            let delay = sites.stages[0].simulation.world.dice.micros(0, longest);
            sites.pass(delay)?;
            drop(killed);
            sites.switch_to(site)?;
            sites.stages[1 - site].restart(step % 3)?;
            let before = sites.bank.lock().transfers;
            sites.until("transfers must go on", |sites| sites.bank.lock().transfers > before + 3)?;
            sites.catch_up(1 - site)?;
        }
        let told = sites.both.told.lock().clone();
        require(!told.contains("full sync"), "the way back must need no full sync", told)
    })
}

/// The replicator of the old primary begins during the checks of the second switchover.
pub(super) fn a_drill_goes_back_at_once(stage: &mut StagedCluster<'_>) -> Played {
    with_sites(stage, |sites| {
        let _running = [sites.start_transfers(), sites.create()?];
        sites.switch_to(1)?;
        sites.both.connect_time = 4 * SECOND;
        let _replicator = sites.replicate(0, Options::default());
        sites.pass(SECOND)?;
        sites.switch_to(0)
    })
}

/// A replicator takes the epoch after a command has read the role, and before the command claims it.
pub(super) fn a_replicator_races_a_command(stage: &mut StagedCluster<'_>) -> Played {
    with_sites(stage, |sites| {
        sites.run("create", |both| async move { both.at(1).create("0", true).await })?;
        let (client, tap) = sites.stages[1].tapped_client();
        tap.set(Mishap::HoldsTimestamps);
        let command = sites.start(|mut both| async move {
            both.sites[1].client = client;
            let outcome = both.at(1).fence().await;
            both.tell(&format!("the fence ends with {outcome:?}"));
        });
        sites.pass(SECOND)?;
        let _replicator = sites.replicate(1, Options::default());
        sites.until("the replicator must begin", |sites| sites.both.told.lock().contains("the replicator follows"))?;
        tap.set(Mishap::None);
        sites.until("the fence must end", |_| command.has_ended())?;
        let told = sites.both.told.lock().clone();
        require(told.contains("the fence ends with Ok"), "a command must displace a replicator", told)
    })
}

/// A replicator stalls in its claim. It goes on when a switchover has set the hold for the old primary.
pub(super) fn a_replicator_wakes_in_a_switchover(stage: &mut StagedCluster<'_>) -> Played {
    with_sites(stage, |sites| {
        let _transfers = sites.start_transfers();
        drop(sites.create()?);
        sites.run("a fence", |both| async move { both.at(1).fence().await })?;
        let (client, tap) = sites.stages[1].tapped_client();
        let _replicator = sites.start(|mut both| async move {
            both.sites[1].client = key_leases(&client).client().clone();
            both.at(1).replicate().await;
        });
        sites.pass(SECOND)?;
        tap.set(Mishap::HoldsTimestamps);
        let killed = sites.start(|both| async move { drop(both.at(1).switchover().await) });
        sites.until("the last step must begin", |sites| sites.both.told.lock().contains("step 4"))?;
        drop(killed);
        tap.set(Mishap::None);
        sites.pass(3 * SECOND)?;
        let name = format!("{}{}", ClusterRole::STANDBY_HOLD, sites.both.sites[0].id.0);
        let exists = sites.run("a question", |both| async move { both.client(1).has_hold(&name).await })?;
        require(exists == Some(true), "the old primary must keep its hold", exists)
    })
}

/// No store waits for its next question about the role. Later, a replicator of the standby's time writes.
pub(super) fn a_fence_stops_all_writers(stage: &mut StagedCluster<'_>) -> Played {
    with_sites(stage, |sites| {
        sites.run("a fence", |both| async move { both.at(0).fence().await })?;
        // The last store has led nothing at the fence.
        for (key, node) in [("a", 0), ("x", 1), ("a", 2)] {
            sites.stages[0].lead(key, node)?;
            let refused = sites.outcome("a put", |both| async move { put(both.client(0), key).await })?;
            require(refused == Err(Error::Standby), "a standby must refuse a put", refused)?;
        }
        let destroy = |both: Both| async move { both.client(0).destroy_range(KeyRange::all()).await };
        let refused = sites.outcome("a range delete", destroy)?;
        require(refused.is_err(), "a standby must refuse a range delete", refused)?;
        let epoch = sites.run("a question", |both| async move { both.client(0).safe_points().await })?.role.epoch;
        sites.fail_over(0)?;
        sites.run("a put", |both| async move { put(both.client(0), "a").await })?;
        let late = sites.outcome("a put", |both| async move { put(&both.client(0).under_epoch(epoch), "b").await })?;
        require(late.is_err(), "a primary must refuse a late replicator", late)
    })
}

/// A transaction has all its locks before the switchover, and commits after it.
pub(super) fn a_commit_comes_after_a_switchover(stage: &mut StagedCluster<'_>) -> Played {
    with_sites(stage, |sites| {
        let _replicator = sites.create()?;
        let start_ts = sites.stages[0].timestamp()?;
        sites.stages[0].send(PrewriteRequest { lock_ttl: 600_000, ..prewrite("a", start_ts) })?;
        sites.switch_to(1)?;
        let commit_ts = sites.stages[0].timestamp()?;
        let answer = sites.stages[0].send(commit("a", start_ts, commit_ts))?;
        require(answer.error.is_some(), "an old primary must acknowledge no commit", answer)
    })
}

/// A cluster is fenced for longer than a lease with TTL slack lives.
pub(super) fn a_lease_outlasts_a_standby(stage: &mut StagedCluster<'_>) -> Played {
    stage.simulation.clients.add_key_leases(&stage.simulation.world);
    with_sites(stage, |sites| {
        sites.excuse_leases();
        let leases = |both: &Both| key_leases(both.client(0)).with_ttl_slack();
        let id = sites.run("a grant", |both| async move { leases(&both).grant(TTL).await })?.id();
        let renew = move |both: Both| async move { leases(&both).keep_alive(id).await };
        let left = move |both: Both| async move { leases(&both).time_to_live(id).await };
        sites.run("a renewal", renew)?;
        sites.run("a fence", |both| async move { both.at(0).fence().await })?;
        let refused = sites.outcome("a renewal", renew)?;
        require(refused == Err(Error::Standby), "a standby must refuse a renewal", refused)?;
        sites.pass(2 * TTL)?;
        sites.fail_over(0)?;
        sites.pass(TTL - SECOND)?;
        require(sites.run("a question", left)?.is_some(), "a lease must get its whole time at a promotion", id)?;
        sites.pass(TTL)?;
        require(sites.run("a question", left)?.is_none(), "a lease must end at the new primary", id)
    })
}

/// The replicator is killed in a window, twice. First another one goes on, and then a failover rolls back.
pub(super) fn a_replicator_dies_in_a_window(stage: &mut StagedCluster<'_>) -> Played {
    with_sites(stage, |sites| {
        drop(sites.create()?);
        let _audits = sites.start_audits(1);
        sites.tear()?;
        let watch = Limits { batch_bytes: 1, ..Limits::default() };
        let replicator = sites.replicate(1, Options { set_bytes: 1, watch, ..Options::default() });
        sites.catch_up(1)?;
        drop(replicator);
        let whole = sites.run("an audit", |both| async move { audit(both.client(1)).await })?;
        sites.tear()?;
        sites.fail_over(1)?;
        let after = sites.run("an audit", |both| async move { audit(both.client(1)).await })?;
        require(after == whole && after.is_some(), "a failover must roll back to the checkpoint", after)
    })
}

/// The replicator runs on beside a failover, and the old primary is still there. Later that one follows the new one.
pub(super) fn a_replicator_outlives_a_failover(stage: &mut StagedCluster<'_>) -> Played {
    with_sites(stage, |sites| {
        let _replicators = [sites.create()?, sites.replicate(0, Options::default())];
        let cursor = sites.run("the oracle", |both| async move { both.client(0).timestamp().await })?;
        sites.fail_over(1)?;
        sites.run("a put", |both| async move { put(both.client(1), "new").await })?;
        sites.run("a put", |both| async move { put(both.client(0), "lost").await })?;
        let resumed = sites.outcome("a watch", |both| async move {
            let (start, options) = (Start::After(cursor), WatchOptions::default());
            let mut watch = both.client(1).watch(both.sites[1].id, KeyRange::all(), start, options).await?;
            watch.next().await.transpose().map(drop)
        })?;
        let is_gone = resumed.as_ref().is_err_and(|error| error.is_history_gone());
        require(is_gone, "a cursor of the old primary must fail", resumed)?;
        sites.pass(10 * SECOND)?;
        let has_new = sites.run("a get", |both| async move { has(both.client(1), "new").await })?;
        require(has_new, "a new primary must keep its writes", has_new)?;
        let refused = sites.outcome("create", |both| async move { both.at(0).create("1", false).await })?;
        require(refused.is_err(), "keys must go only with `replace`", refused)?;
        sites.run("create", |both| async move { both.at(0).create("1", true).await })?;
        sites.catch_up(0)?;
        let has_lost = sites.run("a get", |both| async move { has(both.client(0), "lost").await })?;
        require(!has_lost, "a full sync must delete", has_lost)
    })
}

/// The keys of one round: one with a lease, one that a plain put has freed, and one of the etcd port.
async fn attach(client: &Client, front: &Front, lease: LeaseId, keys: [&'static str; 3]) -> Result<(), etcd::Error> {
    let leased = |txn: Transaction| async move {
        txn.put_leased(keys[0], "value", lease).await?;
        txn.put_leased(keys[1], "value", lease).await
    };
    client.transact(leased).await?;
    put(client, keys[1]).await?;
    front.put(PutRequest { key: keys[2].into(), lease: 7, ..Default::default() }, ANY_MEMORY).await.map(drop)
}

async fn pairs_at(front: Front) -> Result<Vec<KeyValue>, etcd::Error> {
    // As the probe of a server does.
    front.sync().await?;
    let all = RangeRequest { key: "\0".into(), range_end: "\0".into(), ..Default::default() };
    Ok(front.range(all, ANY_MEMORY).await?.kvs)
}

/// Leased keys come by the full sync, by changes, and with tickets. The clusters switch, and switch back.
pub(super) fn leased_keys_change_clusters(stage: &mut StagedCluster<'_>) -> Played {
    with_sites(stage, |sites| {
        sites.excuse_leases();
        let fronts = [sites.start_front(0), sites.start_front(1)];
        let front = |site: usize| fronts[site].clone();
        let lease = sites.run("a grant", |both| async move { key_leases(both.client(0)).grant(75 * TTL).await })?.id();
        let (granter, grant) = (front(0), LeaseGrantRequest { ttl: 600, id: 7 });
        sites.run("a grant", |_| async move { granter.grant(grant, None).await })?;
        let round = |sites: &mut Sites<'_>, site: usize, keys| {
            let front = front(site);
            sites.run("leased puts", |both| async move { attach(both.client(site), &front, lease, keys).await })
        };
        round(sites, 0, ["leased 1", "freed 1", "1"])?;
        let _replicators = [sites.create()?, sites.replicate(0, Options::default())];
        round(sites, 0, ["leased 2", "freed 2", "2"])?;
        sites.stages[0].split("etcd/l/")?;
        round(sites, 0, ["leased 3", "freed 3", "3"])?;
        for site in [1, 0] {
            let before = sites.run("a range", |_| pairs_at(front(1 - site)))?;
            sites.switch_to(site)?;
            let (stale, put) = (front(1 - site), RangeRequest { key: "1".into(), ..Default::default() });
            let refused = sites.outcome("a get", |_| async move { stale.range(put, ANY_MEMORY).await })?;
            require(refused == Err(etcd::Error::Standby), "the port of a standby must serve no key", refused)?;
            let after = sites.run("a range", |_| pairs_at(front(site)))?;
            require(after == before && after.len() == 3, "all fields of etcd must stay", after)?;
            // At the old primary these keys have entries that name its own writers.
            round(sites, site, ["leased 1", "freed 1", "1"])?;
            sites.catch_up(1 - site)?;
        }
        sites.switch_to(1)?;
        let revoker = front(1);
        let left = sites.run("the revokes", |both| async move {
            let client = both.client(1);
            key_leases(client).lease(lease).revoke().await?;
            revoker.sync().await?;
            revoker.revoke(LeaseRevokeRequest { id: 7 }).await?;
            let pairs = client.snapshot(client.timestamp().await?).scan(KeyRange::all(), 100).await?;
            let is_of_round = |key: &Bytes| key.contains(&b' ') || key.starts_with(b"etcd/k/");
            Ok::<_, etcd::Error>(Vec::from_iter(pairs.into_iter().map(|(key, _)| key).filter(is_of_round)))
        })?;
        require(left == ["freed 1", "freed 2", "freed 3"], "a revoke must delete its own keys, and no other", left)
    })
}
