//! Scenes of the day on which a standby is needed: clients that come late, lost servers and routes, and the advice of a
//! replicator that has stopped (M11, M12, M17, M19, M20).

use std::time::Duration;

use etcd::Front;
use futures::{StreamExt, stream};
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{
    LeaseGrantRequest, LeaseTimeToLiveRequest, PutRequest, RangeRequest, WatchCreateRequest, WatchRequest,
};
use standby::{KEY, Options, Site};
use txn::{Client, Transaction};
use types::{ClusterRole, RoleChange, StandbyFault, etcd_keys, level};

use super::actors::Mishap;
use super::sites::{Both, Sites, with_sites};
use super::stage::{Played, StagedCluster, require};
use super::standbys::put;
use crate::faults::{self, Fault};
use crate::fronts::ANY_MEMORY;
use crate::node::txn::shared::key_leases;

const SECOND: Duration = Duration::from_secs(1);
const KEY_OF_CLIENT: &str = "leader";

/// Puts the client's key, and returns the revision.
async fn put_at(front: Front) -> Result<i64, etcd::Error> {
    // As the probe of a server does.
    front.sync().await?;
    let answer = front.put(PutRequest { key: KEY_OF_CLIENT.into(), ..Default::default() }, ANY_MEMORY).await?;
    Ok(answer.header.unwrap_or_default().revision)
}

/// Resumes a watch after `seen`, and puts its key. Returns `None` if an event arrives, and otherwise the revision that
/// the answer "compacted" names.
async fn resume(front: Front, seen: i64) -> Result<Option<i64>, etcd::Error> {
    let create = WatchCreateRequest { key: KEY_OF_CLIENT.into(), start_revision: seen + 1, ..Default::default() };
    let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let mut answers = front.watch(stream::iter([request]).chain(stream::pending()).boxed(), false);
    put_at(front).await?;
    loop {
        for answer in answers.next(&mut |_| true).await? {
            if answer.canceled || !answer.events.is_empty() {
                return Ok(answer.canceled.then_some(answer.compact_revision));
            }
        }
    }
}

async fn put_stored(client: &Client, key: &'static [u8], value: Vec<u8>) -> Result<(), txn::Error> {
    let put = |txn: Transaction| {
        txn.put(key, value.clone());
        async { Ok(()) }
    };
    client.transact(put).await
}

impl Sites<'_> {
    /// Waits until both sites know this fault of the second one.
    fn expect_fault(&mut self, fault: Option<StandbyFault>) -> Played {
        self.until(&format!("the primary must hear {fault:?}"), |sites| sites.both.setup.lock().reported == fault)?;
        self.pass(2 * SECOND)?;
        let role = self.run("a question", |both| async move { both.client(1).safe_points().await })?.role;
        require(role.fault == fault, "the standby must know its fault", role)
    }
}

/// The old primary runs on, until its revisions have passed the point to which the failover has compacted. Its client
/// then comes to the new primary. Afterwards the same happens in the other direction.
pub(super) fn a_client_stays_at_the_old_primary(stage: &mut StagedCluster<'_>) -> Played {
    with_sites(stage, |sites| {
        sites.excuse_leases();
        let fronts = [sites.start_front(0), sites.start_front(1)];
        let front = |site: usize| fronts[site].clone();
        sites.run("a put", |_| put_at(front(0)))?;
        for (old, new) in [(0, 1), (1, 0)] {
            sites.run("create", |both| async move { both.at(new).create(&old.to_string(), true).await })?;
            let replicator = sites.replicate(new, Options::default());
            sites.catch_up(new)?;
            drop(replicator);
            sites.fail_over(new)?;
            let own = sites.run("a put", |_| put_at(front(new)))?;
            sites.pass(30 * SECOND)?;
            let foreign = sites.run("a put", |_| put_at(front(old)))?;
            require(foreign > own, "the old primary must have passed the failover", (foreign, own))?;

            let named = sites.run("a watch", |_| resume(front(new), foreign))?;
            require(named.is_some(), "a watch of the old primary must be compacted", foreign)?;
            for seen in [own, own - 1, named.unwrap_or_default() - 1] {
                let named = sites.run("a watch", |_| resume(front(new), seen))?;
                require(named.is_none(), "a watch of the new primary must resume", (seen, named))?;
            }
            let reader = front(new);
            let read = RangeRequest { key: KEY_OF_CLIENT.into(), revision: foreign, ..Default::default() };
            let read = sites.outcome("a get", |_| async move { reader.range(read, ANY_MEMORY).await })?;
            require(read == Err(etcd::Error::Compacted), "a revision of the old primary must not be read", read)?;
        }
        Ok(())
    })
}

/// The primary's timestamps jump ahead while no replicator runs. First they jump as far as a recovery moves them, and
/// the primary is lost. After a switch back they jump by an hour, and the primary answers.
pub(super) fn timestamps_jump_before_a_failover(stage: &mut StagedCluster<'_>) -> Played {
    with_sites(stage, |sites| {
        for (by_ms, is_lost) in [(65_000, true), (3_600_000, false)] {
            sites.both.setup.lock().lost.clear();
            drop(sites.create()?);
            faults::carry_out(&mut sites.stages[0].simulation.world, Fault::WallJump { by_ms })?;
            let token = sites.run("the oracle", |both| async move { both.client(0).timestamp().await })?;
            sites.both.setup.lock().lost.extend(is_lost.then(|| "0".to_owned()));
            sites.fail_over(1)?;
            let next = sites.run("the oracle", |both| async move { both.client(1).timestamp().await })?;
            require(next > token, "fencing tokens must rise", (token, next))?;
        }
        Ok(())
    })
}

/// The server that `create` was given dies. Later all servers are replaced.
pub(super) fn the_primary_gets_other_servers(stage: &mut StagedCluster<'_>) -> Played {
    with_sites(stage, |sites| {
        let mut replicator = sites.create()?;
        for (gone, next) in [("0", "0 second"), ("0 second", "0 third")] {
            sites.both.setup.lock().servers = Some(next.to_owned());
            sites.pass(8 * SECOND)?;
            sites.both.setup.lock().lost.push(gone.to_owned());
            drop(replicator);
            replicator = sites.replicate(1, Options::default());
            sites.catch_up(1)?;
        }
        sites.switch_to(1)
    })
}

/// The active replicator loses its route to the primary's coordinator. The next one loses its route to the stores.
pub(super) fn a_replicator_loses_its_route(stage: &mut StagedCluster<'_>) -> Played {
    with_sites(stage, |sites| {
        drop(sites.create()?);
        for mishap in [Mishap::HoldsTimestamps, Mishap::HoldsRequests] {
            let (client, tap) = sites.stages[0].tapped_client();
            let mut tapped = sites.both.clone();
            tapped.sites[0] = Site { client: key_leases(&client).client().clone(), ..tapped.sites[0].clone() };
            let _active = sites.start(|_| async move { drop(tapped.at(1).replicate().await) });
            sites.catch_up(1)?;
            let _spare = sites.replicate(1, Options::default());
            tap.set(mishap);
            sites.pass(2 * SECOND)?;
            sites.run("a put", |both| async move { put(both.client(0), "a").await })?;
            sites.catch_up(1)?;
        }
        Ok(())
    })
}

/// Rights are turned on at the primary alone, and then the copy of the users fails for a while. A person accepts a
/// standby without rights, which counts only until the rights are equal again. In the end the primary is fenced.
pub(super) fn both_sites_hear_of_a_fault(stage: &mut StagedCluster<'_>) -> Played {
    with_sites(stage, |sites| {
        let _replicator = sites.create()?;
        sites.both.setup.lock().has_rights = [true, false];
        sites.expect_fault(Some(StandbyFault::RightsOff))?;
        let status = sites.run("the status", |both| async move { both.at(1).status().await })?;
        require(status.as_ref().is_some_and(|it| it.needs_rights), "a failover must know of the rights", status)?;
        let refused = sites.outcome("a switchover", |both| async move { both.at(1).switchover().await })?;
        let is_refused = matches!(refused, Err(standby::Error::Unfit { fault: StandbyFault::RightsOff, .. }));
        require(is_refused, "a switchover must not open all keys", refused)?;
        sites.both.setup.lock().has_rights = [false, true];
        sites.expect_fault(Some(StandbyFault::RightsOn))?;
        sites.both.setup.lock().fails_policy = true;
        sites.expect_fault(Some(StandbyFault::UsersLate))?;
        sites.both.setup.lock().has_rights = [true, true];
        sites.both.setup.lock().fails_policy = false;
        sites.expect_fault(None)?;

        sites.both.setup.lock().has_rights = [true, false];
        sites.expect_fault(Some(StandbyFault::RightsOff))?;
        sites.run("create", |both| async move {
            let options = Options { without_rights: true, ..Options::default() };
            standby::Standby::new(both.sites[1].clone(), &both, options).create_again(false).await
        })?;
        sites.pass(20 * SECOND)?;
        sites.expect_fault(None)?;
        sites.both.setup.lock().has_rights = [true, true];
        sites.pass(10 * SECOND)?;
        sites.both.setup.lock().has_rights = [true, false];
        sites.expect_fault(Some(StandbyFault::RightsOff))?;

        sites.run("a fence", |both| async move { both.at(0).fence().await })?;
        sites.expect_fault(Some(StandbyFault::PrimaryFenced))
    })
}

/// The primary is fenced while no replicator runs. Later the fence is undone.
pub(super) fn a_new_replicator_finds_a_fence(stage: &mut StagedCluster<'_>) -> Played {
    with_sites(stage, |sites| {
        drop(sites.create()?);
        sites.run("a fence", |both| async move { both.at(0).fence().await })?;
        let _replicator = sites.replicate(1, Options::default());
        sites.expect_fault(Some(StandbyFault::PrimaryFenced))?;
        sites.catch_up(1)?;
        sites.run("the end of the fence", |both| async move { both.at(0).failover(false).await })?;
        sites.expect_fault(None)
    })
}

/// The standby's hold is removed, and later the primary's history ends. The primary stays whole, so the remedies must
/// bring the standby back, and none may be a failover.
pub(super) fn a_stopped_replicator_is_brought_back(stage: &mut StagedCluster<'_>) -> Played {
    with_sites(stage, |sites| {
        drop(sites.create()?);
        let remove_hold = |both: Both| async move { both.client(0).remove_hold("standby/2").await };
        sites.run("the removal", remove_hold)?;
        follow_remedy(sites, StandbyFault::HoldRemoved)?;

        sites.run("the end of the history", end_history)?;
        follow_remedy(sites, StandbyFault::NeedsFullSync)
    })
}

/// Lets the first cluster forget all its earlier changes. It keeps its role.
pub(super) async fn end_history(both: Both) -> Result<ClusterRole, txn::Error> {
    let client = both.client(0);
    let (old, epoch) = (client.safe_points().await?.role, client.timestamp().await?);
    let role = ClusterRole { epoch, ..old };
    client.change_role(RoleChange { expected: old.epoch, role, above: Some(epoch) }).await
}

/// Kills a switchover to the second cluster as soon as that switchover has fenced the primary.
fn interrupt_switchover(sites: &mut Sites<'_>) -> Played {
    let killed = sites.start(|both| async move { drop(both.at(1).switchover().await) });
    sites.run("the fence", |both| async move {
        let client = both.client(0);
        while !client.safe_points().await?.role.is_standby() {
            client.host().sleep(Duration::from_millis(1)).await;
        }
        Ok::<_, txn::Error>(())
    })?;
    drop(killed);
    sites.pass(SECOND)
}

/// The standby lacks the last writes of its fenced primary, and can no longer get them as changes. The repeated
/// switchover must still lose none of them.
pub(super) fn the_history_ends_after_an_interrupted_switchover(stage: &mut StagedCluster<'_>) -> Played {
    with_sites(stage, |sites| {
        let _transfers = sites.start_transfers();
        drop(sites.create()?);
        interrupt_switchover(sites)?;
        sites.run("the end of the history", end_history)?;
        sites.switch_to(1)?;
        // The old primary takes only later changes. So this comparison would find a write that the switchover has lost.
        let _replicator = sites.replicate(0, Options::default());
        sites.catch_up(0)
    })
}

/// The standby loses a key, and its record no longer fits it, as after a recovery. A replicator sees that first.
pub(super) fn the_standby_is_recovered_after_an_interrupted_switchover(stage: &mut StagedCluster<'_>) -> Played {
    with_sites(stage, |sites| {
        sites.run("a put", |both| async move { put(both.client(0), "lost").await })?;
        drop(sites.create()?);
        interrupt_switchover(sites)?;
        sites.run("the loss", |both| async move {
            let client = both.client(1).under_epoch(both.client(1).safe_points().await?.role.epoch);
            let lose = |txn: Transaction| async move {
                let record = txn.get(KEY).await?.unwrap_or_default();
                let of_other =
                    String::from_utf8_lossy(&record).replace(r#""own":{"cluster":2,"#, r#""own":{"cluster":4,"#);
                assert!(of_other.contains(r#""cluster":4,"#), "{of_other}");
                txn.put(KEY, of_other);
                txn.delete("lost");
                Ok::<_, txn::Error>(())
            };
            client.transact(lose).await
        })?;
        let _replicators = [0, 1].map(|site| sites.replicate(site, Options::default()));
        sites.pass(20 * SECOND)?;
        sites.switch_to(1)?;
        sites.catch_up(0)
    })
}

/// No replicator runs that could find the fault. So the repeated switchover must store it, or health would go on
/// advising that repeat.
pub(super) fn the_primary_is_replaced_after_an_interrupted_switchover(stage: &mut StagedCluster<'_>) -> Played {
    with_sites(stage, |sites| {
        drop(sites.create()?);
        interrupt_switchover(sites)?;
        sites.both.sites[0].id = types::ClusterId(3);
        let refused = sites.outcome("a switchover", |both| async move { both.at(1).switchover().await })?;
        let points = sites.run("the role", |both| async move { both.client(1).safe_points().await })?;
        require(points.role.fault == Some(StandbyFault::PrimaryReplaced), "health must show the new fault", refused)
    })
}

fn follow_remedy(sites: &mut Sites<'_>, fault: StandbyFault) -> Played {
    let end = sites.outcome("a replicator", |both| async move { both.at(1).replicate().await })?.to_string();
    require(
        end.contains("standby create --replace`") && !end.contains("failover"),
        "the advice must make no second primary",
        end,
    )?;
    sites.expect_fault(Some(fault))?;
    sites.run("create", |both| async move { both.at(1).create_again(true).await })?;
    sites.expect_fault(None)?;
    let _replicator = sites.replicate(1, Options::default());
    sites.catch_up(1)
}

/// Another cluster answers at the primary's address. No command may copy from it unless a person names it.
pub(super) fn a_stranger_takes_the_address_of_the_primary(stage: &mut StagedCluster<'_>) -> Played {
    with_sites(stage, |sites| {
        drop(sites.create()?);
        sites.both.sites[0].id = types::ClusterId(3);
        let end = sites.outcome("a replicator", |both| async move { both.at(1).replicate().await })?.to_string();
        require(end.contains("failover") && !end.contains("--replace"), "the only copy must not be given up", end)?;
        let refused = sites.outcome("create", |both| async move { both.at(1).create_again(true).await })?;
        require(refused.is_err(), "a stranger must not be copied", refused)
    })
}

/// A backup of a standby has a replication record that names its primary, and a restore brings that record back.
pub(super) fn a_restore_brings_a_record_back(stage: &mut StagedCluster<'_>) -> Played {
    with_sites(stage, |sites| {
        let _replicator = sites.create()?;
        sites.run("a restore", |both| async move {
            let client = both.client(1);
            let record = client.snapshot(client.timestamp().await?).get(KEY).await?.unwrap_or_default();
            let of_third = String::from_utf8_lossy(&record).replace(r#""cluster":1,"#, r#""cluster":3,"#);
            assert!(of_third.contains(r#""primary":{"cluster":3,"#), "{of_third}");
            put_stored(both.client(0), b"raftyard/standby", of_third.into()).await
        })?;
        sites.catch_up(1)
    })
}

/// The standby takes over while a reset of the etcd port is pending, and another time in the middle of a restore. Its
/// gateway has run all the time.
pub(super) fn a_standby_takes_over_unfinished_work(stage: &mut StagedCluster<'_>) -> Played {
    with_sites(stage, |sites| {
        sites.excuse_leases();
        let (old, new) = (sites.start_front(0), sites.start_front(1));
        let front = || new.clone();
        sites.run("a put", |_| put_at(front()))?;
        sites.run("a grant", |_| async move { old.grant(LeaseGrantRequest { ttl: 600, id: 7 }, None).await })?;
        let _replicator = sites.create()?;
        sites.run("a reset", |both| async move { etcd::reset(both.client(0), level::NEWEST).await })?;
        sites.catch_up(1)?;
        sites.fail_over(1)?;
        sites.run("a put", |_| put_at(front()))?;
        let (asker, question) = (front(), LeaseTimeToLiveRequest { id: 7, keys: false });
        let left = sites.run("a question", |_| async move { asker.time_to_live(question, ANY_MEMORY).await })?;
        require(left.ttl == -1, "a pending reset must end the leases", left)?;

        sites
            .run("a restore", |both| async move { put_stored(both.client(0), etcd_keys::RESTORING, vec![1]).await })?;
        drop(sites.create()?);
        sites.fail_over(1)?;
        let refused = sites.outcome("a put", |_| put_at(front()))?;
        let trouble = new.trouble().unwrap_or_default();
        require(refused.is_err() && trouble.contains("not finished"), "half a restore must not be served", refused)
    })
}

/// The stores of a standby do not answer its gateway for a while.
pub(super) fn a_standby_has_an_outage(stage: &mut StagedCluster<'_>) -> Played {
    with_sites(stage, |sites| {
        sites.excuse_leases();
        let (client, tap) = sites.stages[0].tapped_client();
        let front = sites.start_front_on(0, &client);
        sites.run("a put", |_| put_at(front.clone()))?;
        sites.run("a fence", |both| async move { both.at(0).fence().await })?;
        sites.pass(5 * SECOND)?;
        tap.set(Mishap::HoldsRequests);
        sites.pass(25 * SECOND)?;
        tap.set(Mishap::None);
        sites.pass(15 * SECOND)?;
        require(front.lease_trouble().is_none(), "a standby must be healthy after an outage", front.lease_trouble())
    })
}

/// The writes of a client stop for less than the time for which gateways trust their role.
pub(super) fn a_switchover_waits_for_no_gateway(stage: &mut StagedCluster<'_>) -> Played {
    with_sites(stage, |sites| {
        let _replicator = sites.create()?;
        let switchover = sites.start(|both| async move { drop(both.at(1).switchover().await) });
        sites.until("the fence must begin", |sites| sites.both.told.lock().contains("step 2"))?;
        let began = sites.stages[0].simulation.world.now;
        sites.until("the switchover must end", |_| switchover.has_ended())?;
        sites.run("a put", |both| async move { put(both.client(1), "a").await })?;
        let pause = sites.stages[0].simulation.world.now.since(began);
        require(pause < types::ClusterRole::LEASE, "a switchover must skip the time of the gateways", pause)
    })
}
