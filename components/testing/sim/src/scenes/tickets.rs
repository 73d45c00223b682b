//! Scenes of leased puts as two commands: they race revokes and sweeps (X16 to X19). The keys of the etcd port are led
//! by the first store, and its leases by the second. As a rule the checker `etcd-leases` judges the end.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use etcd::{Config, Error, Front};
use proto::etcdserverpb::compare::CompareTarget;
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{
    CampaignRequest, Compare, LeaseGrantRequest, LeaseRevokeRequest, LeaseTimeToLiveRequest, PutRequest, RequestOp,
    TxnRequest,
};
use proto::kvrpcpb::{Op, PrewriteRequest};
use txn::Leases;
use types::{StoreId, level};

use super::actors::{Mishap, Tap};
use super::requests::{commit, mutation, prewrite};
use super::stage::{MOMENT, Pending, Played, StagedCluster, require};
use crate::fronts::{ANY_MEMORY, start_front};
use crate::observation::etcd::VALUE_BYTES;
use crate::setup::shape::CLUSTER;

const NEVER: Duration = Duration::from_secs(3600);

/// A front, and the tap on its connections.
struct Actor {
    front: Front,
    tap: Tap,
}

/// Whether the compare of a Txn has held.
type Written = Pending<Result<bool, Error>>;

impl StagedCluster<'_> {
    fn open_apart(&mut self) -> Played<Actor> {
        self.open()?;
        self.divide()?;
        self.actor(level::TICKETS)
    }

    fn divide(&mut self) -> Played {
        self.split("etcd/l/")?;
        self.lead("etcd/l/", 1)?;
        self.lead("a", 0)?;
        // The sync of a new tenure would refuse the first ticket, and hide the lack of a seal.
        self.put("a")
    }

    fn actor(&mut self, level: u32) -> Played<Actor> {
        let (client, tap) = self.tapped_client();
        let config = Config {
            cluster: CLUSTER,
            store: StoreId(1),
            max_request_bytes: 1 << 20,
            max_txn_operations: 1000,
            history_period: NEVER,
            level: Arc::new(level.into()),
            ..Config::default()
        };
        let front = start_front(&client, config);
        let started = front.clone();
        self.run("the start of a front", Box::pin(async move { started.sync().await }))?;
        Ok(Actor { front, tap })
    }

    fn grant(&mut self, actor: &Actor) -> Played<i64> {
        let front = actor.front.clone();
        let grant = async move { front.grant(LeaseGrantRequest { ttl: 600, id: 0 }, None).await };
        Ok(self.run("a grant", Box::pin(grant))?.id)
    }

    fn new_value(&self) -> Bytes {
        format!("{:0VALUE_BYTES$}", self.simulation.world.recorder.number_request()).into()
    }

    /// Puts keys, unless the key `unless` exists. Lets the Txn get as far as it can.
    fn start_puts(&mut self, actor: &Actor, keys: &[String], lease: i64, unless: Option<&str>) -> Played<Written> {
        let is_new = |key| Compare { key, target: CompareTarget::Create.into(), ..Default::default() };
        let put = |key: &String| {
            let put = PutRequest { key: key.clone().into(), value: self.new_value(), lease, ..Default::default() };
            RequestOp { request: Some(Request::RequestPut(put)) }
        };
        let compare = Vec::from_iter(unless.map(|key| is_new(key.to_owned().into())));
        let request = TxnRequest { compare, success: keys.iter().map(put).collect(), failure: Vec::new() };
        let front = actor.front.clone();
        let written = self.spawn(Box::pin(async move { Ok(front.txn(request, ANY_MEMORY).await?.succeeded) }))?;
        self.pass(2 * MOMENT).map(|()| written)
    }

    fn attach(&mut self, actor: &Actor, key: &str, lease: i64) -> Played {
        let written = self.start_puts(actor, &[key.into()], lease, None)?;
        self.demand(written, &[Ok(true)])
    }

    /// A put that has its ticket, and waits until the actor's tap lets it go.
    fn start_late_put(&mut self, actor: &Actor, key: &str, lease: i64) -> Played<Written> {
        actor.tap.set(Mishap::HoldsSecondCommands);
        self.start_puts(actor, &[key.into()], lease, None)
    }

    /// The checker says whether the put may succeed.
    fn end_late_put(&mut self, actor: &Actor, put: Written) -> Played {
        actor.tap.set(Mishap::None);
        self.demand(put, &[Ok(true), Err(Error::LeaseNotFound)])
    }

    fn demand(&mut self, written: Written, results: &[Result<bool, Error>]) -> Played {
        let result = self.wait(written)?;
        require(results.contains(&result), &format!("a call must give one of {results:?}"), result)
    }

    fn start_revoke(&mut self, actor: &Actor, id: i64) -> Played<Written> {
        let front = actor.front.clone();
        let revoke =
            self.spawn(Box::pin(async move { front.revoke(LeaseRevokeRequest { id }).await.map(|_| true) }))?;
        self.pass(2 * MOMENT).map(|()| revoke)
    }

    fn revoke(&mut self, actor: &Actor, id: i64) -> Played {
        let revoke = self.start_revoke(actor, id)?;
        self.demand(revoke, &[Ok(true)])
    }

    /// Gives the number of removed entries.
    fn start_sweep(&mut self, mishap: Mishap) -> Played<(Pending<Result<usize, txn::Error>>, Tap)> {
        let (client, tap) = self.tapped_client();
        tap.set(mishap);
        let leases = Leases::new(&client.with_unique_commits(), CLUSTER, etcd::LEASES);
        let sweep = self.spawn(Box::pin(async move { leases.sweep_now().await }))?;
        self.pass(2 * MOMENT).map(|()| (sweep, tap))
    }

    /// How many commands and prewrites a leased put, a Lock and an Unlock take.
    fn count_writes(&mut self, actor: &Actor, lease: i64) -> Played<[usize; 3]> {
        // The first puts learn the borders, and the fences of new tenures.
        (0..2).try_for_each(|_| self.attach(actor, "k", lease))?;
        actor.tap.take_writes();
        self.attach(actor, "k", lease)?;
        let put = actor.tap.take_writes();
        let front = actor.front.clone();
        let request = CampaignRequest { name: "lock".into(), lease, value: self.new_value() };
        let won = self.run("a lock", Box::pin(async move { front.enlist(request, None).await?.win().await }))?;
        let lock = actor.tap.take_writes();
        let front = actor.front.clone();
        self.run("an unlock", Box::pin(async move { front.unlock(won.leader.unwrap_or_default().key).await }))?;
        Ok([put, lock, actor.tap.take_writes()])
    }
}

/// Within one region each write is one command. Across regions a leased put has two, and an unlock still one.
pub(super) fn leased_writes_are_commands(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let actor = stage.actor(level::TICKETS)?;
    let lease = stage.grant(&actor)?;
    let writes = stage.count_writes(&actor, lease)?;
    require(writes == [1, 1, 1], "one region must take one command for each write", writes)?;
    stage.divide()?;
    let writes = stage.count_writes(&actor, lease)?;
    require(writes == [2, 2, 1], "two regions must take no transaction", writes)?;
    stage.revoke(&actor, lease)
}

/// A whole revoke runs between the two commands of a put. The key is new, or has the lease already by a transaction.
/// Then the key's region gets another tenure before the put arrives.
pub(super) fn a_put_is_late_for_a_revoke(stage: &mut StagedCluster<'_>) -> Played {
    let writer = stage.open_apart()?;
    let before_the_level = stage.actor(level::TICKETS - 1)?;
    for key in ["new", "owned", "elected", "split"] {
        let lease = stage.grant(&writer)?;
        if key == "owned" {
            stage.attach(&before_the_level, key, lease)?;
        }
        let put = stage.start_late_put(&writer, key, lease)?;
        stage.revoke(&before_the_level, lease)?;
        match key {
            "elected" => stage.lead("a", 2)?,
            "split" => stage.split("etcd/k/s").and_then(|()| stage.lead("etcd/k/s", 0))?,
            _ => {}
        }
        stage.end_late_put(&writer, put)?;
    }
    Ok(())
}

/// The seal of a slow revoke is older than a ticket, and arrives after the seal of a quick revoke.
pub(super) fn an_old_seal_comes_late(stage: &mut StagedCluster<'_>) -> Played {
    let writer = stage.open_apart()?;
    let slow = stage.actor(level::TICKETS)?;
    let lease = stage.grant(&writer)?;
    stage.attach(&writer, "first", lease)?;
    slow.tap.set(Mishap::HoldsSeals);
    let revoke = stage.start_revoke(&slow, lease)?;
    let put = stage.start_late_put(&writer, "second", lease)?;
    stage.revoke(&writer, lease)?;
    slow.tap.set(Mishap::None);
    stage.demand(revoke, &[Err(Error::LeaseNotFound)])?;
    stage.end_late_put(&writer, put)
}

/// A put comes between a revoke's start and its seal. The second time, the put still has its latch when the seal
/// arrives.
pub(super) fn a_put_overtakes_a_seal(stage: &mut StagedCluster<'_>) -> Played {
    let writer = stage.open_apart()?;
    let revoker = stage.actor(level::TICKETS)?;
    for key in ["applied", "latched"] {
        let lease = stage.grant(&writer)?;
        let put = stage.start_late_put(&writer, key, lease)?;
        revoker.tap.set(Mishap::HoldsSeals);
        let revoke = stage.start_revoke(&revoker, lease)?;
        if key == "latched" {
            stage.stall_apply();
        }
        writer.tap.set(Mishap::None);
        stage.pass(2 * MOMENT)?;
        revoker.tap.set(Mishap::None);
        stage.demand(put, &[Ok(true)])?;
        stage.demand(revoke, &[Ok(true)])?;
    }
    Ok(())
}

/// Three keys have left a lease: by a plain put, for another lease, and by a committed transaction whose lock is still
/// there.
pub(super) fn keys_leave_before_a_revoke(stage: &mut StagedCluster<'_>) -> Played {
    let actor = stage.open_apart()?;
    let [lease, other] = [stage.grant(&actor)?, stage.grant(&actor)?];
    ["plain", "moved", "locked", "stays"].into_iter().try_for_each(|key| stage.attach(&actor, key, lease))?;
    stage.attach(&actor, "plain", 0)?;
    stage.attach(&actor, "moved", other)?;
    let start_ts = stage.timestamp()?;
    stage.send(prewrite("a", start_ts))?;
    let mutations = vec![mutation(Op::Put, "etcd/k/locked", stage.new_value())];
    stage.send(PrewriteRequest { mutations, ..prewrite("a", start_ts) })?;
    let commit_ts = stage.timestamp()?;
    stage.send(commit("a", start_ts, commit_ts))?;
    stage.revoke(&actor, lease)
}

/// A sweep removes the ticket of a put on its way. Then a whole put runs between a sweep's seal and its commit.
pub(super) fn puts_race_a_sweep(stage: &mut StagedCluster<'_>) -> Played {
    let actor = stage.open_apart()?;
    let lease = stage.grant(&actor)?;
    let put = stage.start_late_put(&actor, "late", lease)?;
    let (sweep, _) = stage.start_sweep(Mishap::None)?;
    let removed = stage.wait(sweep)?;
    require(removed == Ok(1), "a sweep must remove a ticket without a key", removed)?;
    actor.tap.set(Mishap::None);
    stage.demand(put, &[Ok(true)])?;

    stage.attach(&actor, "again", lease)?;
    stage.attach(&actor, "again", 0)?;
    let (sweep, tap) = stage.start_sweep(Mishap::HoldsSealed)?;
    stage.attach(&actor, "again", lease)?;
    tap.set(Mishap::None);
    let removed = stage.wait(sweep)?;
    require(removed.is_ok(), "a conflict must be no failure of a sweep", removed)?;
    stage.revoke(&actor, lease)
}

/// Txns take tickets for a branch that does not run: for a key that the lease has, for another key, and with an ended
/// lease.
pub(super) fn compares_fail_beside_tickets(stage: &mut StagedCluster<'_>) -> Played {
    let actor = stage.open_apart()?;
    let id = stage.grant(&actor)?;
    stage.attach(&actor, "plain", 0)?;
    stage.attach(&actor, "owned", id)?;
    let create = |stage: &mut StagedCluster<'_>, key: &str| {
        let written = stage.start_puts(&actor, &[key.into()], id, Some(key))?;
        stage.demand(written, &[Ok(false)])
    };
    create(stage, "plain")?;
    let front = actor.front.clone();
    let question = async move { front.time_to_live(LeaseTimeToLiveRequest { id, keys: true }, ANY_MEMORY).await };
    let keys = stage.run("a question", Box::pin(question))?.keys;
    require(keys == ["owned"], "a lease must name only the keys that it has", keys)?;
    create(stage, "owned")?;
    stage.revoke(&actor, id)?;
    create(stage, "plain")
}

/// More stale tickets than one transaction deletes lie between the two keys of a lease.
pub(super) fn a_list_is_long_and_stale(stage: &mut StagedCluster<'_>) -> Played {
    let actor = stage.open_apart()?;
    let lease = stage.grant(&actor)?;
    ["a", "z"].into_iter().try_for_each(|key| stage.attach(&actor, key, lease))?;
    for part in 0..5 {
        let keys = Vec::from_iter((0..830).map(|number| format!("m{part}/{number}")));
        let written = stage.start_puts(&actor, &keys, lease, Some("a"))?;
        stage.demand(written, &[Ok(false)])?;
    }
    stage.revoke(&actor, lease)
}
