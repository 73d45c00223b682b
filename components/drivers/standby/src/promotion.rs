//! The commands that change a cluster's role: `fence`, `switchover` and `failover` (M16, M17).
//!
//! A switchover swaps the roles of two running clusters, and loses no write. A failover promotes the standby alone, and
//! loses the writes after its *checkpoint*: the primary's timestamp up to which the standby has all changes.
//!
//! To *fence* a cluster is to give it a new *epoch* (a fencing token), after which only the owner of that epoch can
//! write there. A *hold* is a named service GC safe point. A standby is *torn* while it may have only a part of a
//! transaction.
//!
//! A promoted standby begins a new *history* (`begin_history`): its TSO jumps above the old primary's, its holds end,
//! and watches can no longer resume at older timestamps.

use std::sync::OnceLock;
use std::time::Duration;

use futures::future::try_join;
use txn::Transaction;
use txn::watch::WatchHandle;
use types::remedy::Condition;
use types::{Band, ClusterRole, Growth, Remedy, StandbyFault, Timestamp};

use crate::commands::MAX_LEAD;
use crate::compare::full_sync;
use crate::error::{Error, Result, is_taken, retry};
use crate::owner::{Fence, Owner};
use crate::record::{Clocks, KEY, Known, Lineage, ROLLS_BACK, Record};
use crate::run::Run;
use crate::site::{Site, Standby};
use crate::upkeep::Findings;

/// A switchover fences the primary only after a round of catching up has taken at most this time. That keeps the pause
/// of writes short.
const NEAR: Duration = Duration::from_secs(2);
/// The most rounds of catching up, before a switchover gives up.
const APPROACHES: usize = 10;
/// How often a round looks whether the checkpoint has reached its goal.
const LOOK_PERIOD: Duration = Duration::from_millis(10);
/// A failover moves the TSO this far above a timestamp of the old primary, whose TSO jumps forward at each election of
/// its leader.
const MARGIN: Duration = Duration::from_secs(10);
/// The margin above a mere estimate of that timestamp. A recovery after a lost quorum may have moved the old primary's
/// TSO by a minute since the standby has last heard of it. The margins of failovers in a row add up, and the clock
/// never catches up with a lead of five minutes (T17).
const ESTIMATE_MARGIN: Duration = Duration::from_secs(90);
/// How long a failover waits for a timestamp of the old primary.
const OLD_PRIMARY_TIMEOUT: Duration = Duration::from_secs(2);

const NO_ROOM_FOR_ROLLBACK: &str = "the disks are too full for the rollback to the checkpoint: free space on them, or \
    add a store, and repeat the command";
const NOT_REVERSED: &str = "this cluster is now the primary, and no write is lost; but the disks of the old primary are \
    too full to make it a standby: free space there, and run `raftyard ctl standby create ADDRESS --replace` there";

impl Standby<'_> {
    /// Stops all writes of clients, by making this cluster a standby that follows no primary. A cluster that is a
    /// standby already keeps its role and its primary.
    ///
    /// # Errors
    /// After an error, the cluster may already refuse writes.
    pub async fn fence(&self) -> Result<()> {
        Owner::claim(&self.own, self.own.role().await?).await?.release().await
    }

    /// Swaps the roles of this standby and its primary, and loses no write. Returns false if this cluster is a primary
    /// already.
    ///
    /// # Errors
    /// After an error, both clusters may be standbys until the command is repeated.
    pub async fn switchover(&self) -> Result<bool> {
        let role = self.own.role().await?;
        if !role.is_standby() {
            return self.open_for_clients().await.map(|()| false);
        }
        let record = Record::needed(Record::newest(&self.own, role).await?)?;
        if self.own.misses_range_deletes().await? {
            let advice = "range deletes at this cluster leave no trace, so it can have no standby: set \
                          txn.range-deletes = \"versions\" at all its stores";
            return Err(Error::Refused(advice.to_owned()));
        }
        let checked = self.check_switchover(role, &record).await;
        // Health advises a repeat of an interrupted switchover. It must hear of a fault that no repeat can pass.
        if let (Some(StandbyFault::Switching), Err(Error::Unfit { fault, .. })) = (role.fault, &checked) {
            self.publish(*fault, Owner::claim(&self.own, role).await?, &record).await?;
        }
        let (primary, must_sync) = checked?;
        self.outside.copy_policy(&primary).await?;
        if !must_sync {
            self.restore_hold(&primary, &record).await?;
        }
        let Findings { known, standby_has_rights: has_rights, .. } = self.survey(&primary, false).await?;
        self.check_rights(known.has_rights, has_rights)?;
        let band = Band::after(known.band);

        self.tell("step 1 of 4: catching up");
        let owner = Owner::claim(&self.own, role).await?;
        let record = if must_sync { order_full_sync(&owner, &record).await? } else { record };
        let run = Run::begin(self, owner, &primary, &record).await?;
        let fenced_with = OnceLock::new();
        let take_over = async {
            let old = run.beside(Box::pin(self.drain(&run, &primary, &fenced_with))).await?;
            self.tell("step 3 of 4: making the old primary a standby of this cluster");
            // The old primary's gateways may not have heard of the fence yet, and their watches then still report
            // progress. The band tells those revisions apart, and before level 3 the margin does.
            run.owner.begin_history(primary.client.timestamp().await?.plus(ClusterRole::LEASE), band).await?;
            Ok(old)
        };
        let old = match take_over.await {
            Err(Error::Full(cause)) => return Err(give_up(&primary, fenced_with.get().copied(), &cause).await?),
            outcome => outcome?,
        };
        let (checkpoint, theirs) = try_join(self.own.client.timestamp(), primary.client.timestamp()).await?;
        // Set the hold for the new standby only now, because `begin_history` ends all holds of this cluster.
        self.own.client.set_hold(&self.hold_of(&primary), checkpoint).await?;
        let reversed = Record {
            since: old.role().since.get(),
            address: self.own.address.clone(),
            primary: record.own,
            own: record.primary,
            clocks: Clocks { primary: checkpoint.get(), own: theirs.get() },
            checkpoint: Some(checkpoint.get()),
            known: Known { servers: self.own.address.clone(), has_rights, without_rights: false, band: Some(band) },
            ..Record::default()
        };
        // This write uses the epoch that has fenced the old primary. So it fails if that cluster has changed its role
        // since. It must fail then, because that cluster may have taken a client's write, and would no longer equal the
        // checkpoint.
        // If its disks refuse even this write, go on without it. Otherwise neither cluster would serve.
        let is_reversed = is_taken(old.save(&reversed).await)?;

        self.tell("step 4 of 4: making this cluster the primary");
        run.owner.promote().await?;
        self.open_for_clients().await?;
        // Without this release, the replicator of the old primary only begins ten seconds later.
        drop(old.release().await);
        // Remove our hold at the old primary last, because a repeated switchover needs the changes that it protects. A
        // failure does no harm: the replicator of that cluster removes the hold too.
        drop(primary.client.remove_hold(&self.own.hold_name()).await);
        if !is_reversed {
            drop(self.own.client.remove_hold(&primary.hold_name()).await);
            return Err(Error::Full(NOT_REVERSED.to_owned()));
        }
        Ok(true)
    }

    /// Checks both clusters for a switchover. Returns the primary, and whether a full sync must come first.
    ///
    /// For example, a switchover fences the primary and is interrupted, and then the hold ends. No replicator and no
    /// `create` can help, because they need a primary that takes writes. So the repeat copies the keys itself.
    async fn check_switchover(&self, role: ClusterRole, record: &Record) -> Result<(Site, bool)> {
        if let Some(fenced) = self.primary_of_interrupted(role, record).await? {
            let is_history_gone = record.checkpoint < Some(fenced.client.safe_points().await?.txn.get());
            let is_recovered = Lineage::of(&self.own).await? != record.own;
            let must_sync = is_history_gone || is_recovered || record.needs_full_sync || record.stopped.is_some();
            return Ok((fenced, must_sync));
        } else if record.needs_full_sync {
            return Err(Error::Refused("the full sync has not ended: wait for the replicator".to_owned()));
        }
        let primary = self.primary_of(record).await?;
        self.check_not_taken(Record::newest(&primary, primary.role().await?).await?.as_ref())?;
        Ok((primary, false))
    }

    /// Refuses the promotion of a standby at which each client could use all keys (M5).
    ///
    /// # Errors
    /// `Unfit` if rights are on only at the primary, unless the options allow that.
    pub fn check_rights(&self, at_primary: bool, at_standby: bool) -> Result<()> {
        if at_primary && !at_standby && !self.options.without_rights {
            let cause = "rights are on at the primary, and off here, so each client could use all keys, which only \
                         --without-rights accepts";
            return Err(Error::unfit(StandbyFault::RightsOff, cause));
        }
        Ok(())
    }

    /// Catches up, fences the primary, and applies its last changes. Returns the owner of the primary's new epoch.
    /// `fenced_with` gets the request for the fence, unless the primary was fenced already.
    async fn drain<'a>(&self, run: &Run<'_>, primary: &'a Site, fenced_with: &OnceLock<Fence>) -> Result<Owner<'a>> {
        // A replicator's full sync waits for space. This one must fail instead, because the clients wait too.
        if run.record().needs_full_sync {
            run.sync_all_keys().await?;
        }
        let sets = run.open().await?;
        let watch = sets.watch.handle();
        let last = OnceLock::new();
        let fence = async {
            self.approach(run, primary, &watch).await?;
            // If this command stops from now on, health tells the operator to repeat it.
            run.owner.set_fault(Some(StandbyFault::Switching));
            run.owner.report().await?;
            self.tell("step 2 of 4: the primary stops its writes; after an interruption, repeat this command");
            let role = primary.role().await?;
            let old = if role.is_standby() {
                Owner::claim(primary, role).await?
            } else {
                let epoch = primary.client.timestamp().await?;
                fenced_with.get_or_init(|| Fence { expected: role.epoch, epoch });
                Owner::claim_with(primary, role, epoch).await?
            };
            // Ask for the last changes at once, because the clients wait. The watch itself stops before the keys of a
            // third cluster.
            watch.want(*last.get_or_init(|| old.fenced_at));
            let (theirs, ()) = try_join(old.record(), self.outside.copy_policy(primary)).await?;
            self.check_not_taken(theirs.as_ref())?;
            Ok(old)
        };
        let is_drained = || last.get().is_some_and(|last| run.has_reached(*last));
        Ok(try_join(fence, run.follow(sets, Some(&is_drained))).await?.0)
    }

    /// Waits until the standby is close behind the primary. Each round takes a timestamp of the primary, and waits
    /// until the checkpoint has reached it.
    async fn approach(&self, run: &Run<'_>, primary: &Site, watch: &WatchHandle) -> Result<()> {
        let host = self.own.client.host();
        for _ in 0..APPROACHES {
            let (began, goal) = (host.now(), primary.client.timestamp().await?);
            watch.want(goal);
            while !run.has_reached(goal) {
                host.sleep(LOOK_PERIOD).await;
            }
            if host.now().since(began) <= NEAR {
                return Ok(());
            }
        }
        let advice =
            "the standby does not keep up, so writes would stop for long: lower the load, and repeat the command";
        Err(Error::Refused(advice.to_owned()))
    }

    /// Makes this standby a primary, whether the old primary answers or not. Returns `None` if the cluster is a primary
    /// already, and otherwise `Some` with the checkpoint, if there is one.
    ///
    /// # Errors
    /// `Unfit` if the cluster may have a part of a transaction, unless `partial` allows that.
    pub async fn failover(&self, partial: bool) -> Result<Option<Option<Timestamp>>> {
        let role = self.own.role().await?;
        if !role.is_standby() {
            return self.open_for_clients().await.map(|()| None);
        }
        // Check before taking the epoch, so that a refused failover does not interrupt the replicator.
        self.check_failover(partial).await?;
        let owner = Owner::claim(&self.own, role).await?;
        let record = owner.record().await?;
        let checkpoint = record.as_ref().and_then(|record| record.checkpoint).map(Timestamp);
        if let Some(whole_at) = self.fallback(owner.role(), record.as_ref(), partial).await? {
            self.tell("rolling back to the checkpoint");
            // Stop all replicators for good before the rollback writes. If it is interrupted, a replicator could not
            // tell which keys were rolled back.
            let stopped = Some(ROLLS_BACK.to_owned());
            owner.save(&Record { stopped, ..Record::needed(record.clone())? }).await?;
            // Full disks take these puts, because they only bring back what the standby has had before.
            if !is_taken(
                Box::pin(full_sync(&self.own.client, whole_at, &owner, Growth::Frees, &|| ())).await.map(drop),
            )? {
                return Err(Error::Full(NO_ROOM_FOR_ROLLBACK.to_owned()));
            }
            // Record that the data are consistent again. `begin_history` ends the hold on the snapshot at `whole_at`,
            // so a repeated failover must not need that snapshot.
            let (stopped, torn) = (Some(ROLLS_BACK.to_owned()), None);
            owner.save(&Record { stopped, torn, ..Record::needed(record.clone())? }).await?;
        }
        // Copied data have other timestamps than at the primary, so they need a new history. A cluster that was only
        // fenced has its own data, so it keeps its history, and its watches and standbys can go on.
        if record.is_some() || has_had_primary(role) {
            // Without a record, the old primary's band is unknown. It is most likely not this cluster's own.
            let band = record.as_ref().map_or(role.band.unwrap_or(Band::Upper), |it| Band::after(it.known.band));
            owner.begin_history(self.above_old_primary(record.as_ref()).await?, band).await?;
        }
        owner.promote().await?;
        self.open_for_clients().await.map(|()| Some(checkpoint))
    }

    /// Returns a timestamp above all that the old primary has given, so that fencing tokens keep rising.
    async fn above_old_primary(&self, record: Option<&Record>) -> Result<Timestamp> {
        let now = self.own.client.timestamp().await?;
        let Some(record) = record else { return Ok(now.plus(ESTIMATE_MARGIN)) };
        let ask = async {
            let primary = self.connect(record).await.ok()?;
            try_join(primary.role(), async { Ok(primary.client.timestamp().await?) }).await.ok()
        };
        let host = self.own.client.host();
        let answer = host.before(host.now() + OLD_PRIMARY_TIMEOUT, Box::pin(ask)).await.flatten();
        if answer.is_some_and(|(role, _)| !role.is_standby()) {
            self.tell("the old primary answers, and still takes writes");
        }
        // A wrong clock at the old primary must not move this TSO for good. And a recovery there may have lost the
        // bound of its timestamps, so its answer does not replace the estimate.
        let estimate = record.primary_time(now);
        Ok(match answer.filter(|(_, theirs)| theirs.since(now) <= MAX_LEAD) {
            Some((_, theirs)) => theirs.max(estimate).plus(MARGIN),
            None => estimate.plus(ESTIMATE_MARGIN),
        })
    }

    /// Checks whether [`failover`](Self::failover) would be refused, and changes nothing.
    ///
    /// # Errors
    /// `Unfit` if the cluster may have a part of a transaction, unless `partial` allows that.
    pub async fn check_failover(&self, partial: bool) -> Result<()> {
        let role = self.own.role().await?;
        self.fallback(role, Record::newest(&self.own, role).await?.as_ref(), partial).await.map(drop)
    }

    /// Returns the standby's timestamp to which a failover must roll back, or `None` if it takes the data as they are.
    /// Fails if no consistent state is available, unless `partial` is set.
    async fn fallback(&self, role: ClusterRole, record: Option<&Record>, partial: bool) -> Result<Option<Timestamp>> {
        let (own, points) = (Lineage::of(&self.own).await?, self.own.client.safe_points().await?);
        let flaw = match record {
            None if !has_had_primary(role) => return Ok(None),
            Some(Record { own: known, torn, .. }) if *known == own => match torn.map(|torn| torn.whole_at) {
                None => return Ok(None),
                Some(Some(whole_at)) if whole_at >= points.txn.get() => return Ok(Some(Timestamp(whole_at))),
                Some(_) => "its copy is unfinished",
            },
            _ => "a recovery or an unfinished command may have lost some of its keys",
        };
        if partial {
            return Ok(None);
        }
        Err(Error::Unfit {
            fault: StandbyFault::Other,
            cause: format!("this standby may have parts of transactions, because {flaw}"),
            remedies: vec![Remedy::run_irreversible("standby failover --partial", Condition::PrimaryLost)],
        })
    }

    /// Tells all region leaders of the new role, and deletes the replication record. The stores would learn the role by
    /// themselves, but that takes up to ten seconds.
    async fn open_for_clients(&self) -> Result<()> {
        let client = &self.own.client;
        client.spread_epoch(self.own.role().await?.epoch).await?;
        let forget = |txn: Transaction| async move {
            if txn.get(KEY).await?.is_some() {
                txn.delete(KEY);
            }
            Ok(())
        };
        // A primary ignores its record, so the promotion has succeeded even if spent disks refuse this delete.
        is_taken(retry(|| client.transact(forget)).await).map(drop)
    }
}

/// Stores and returns a record with which the next run begins with a full sync. `checked` is the record that the
/// command has read before it took the epoch.
async fn order_full_sync(owner: &Owner<'_>, checked: &Record) -> Result<Record> {
    let stored = Record::needed(owner.record().await?)?;
    if (stored.primary, stored.own, &stored.stopped) != (checked.primary, checked.own, &checked.stopped) {
        return Err(Error::Failed("another command has just changed this standby".to_owned()));
    }
    let mut record = Record { own: Lineage::of(owner.site).await?, needs_full_sync: true, stopped: None, ..stored };
    if record.own != checked.own {
        // A recovery may have lost keys, so a failover has no consistent state to roll back to.
        (record.checkpoint, record.torn) = (None, None);
    }
    owner.tear(&mut record).await?;
    owner.save(&record).await.map(|()| record)
}

/// Ends a switchover that the standby's full disks have stopped, and returns its error. A repeat would stop too, so the
/// primary must serve again if this command has sent a fence.
async fn give_up(primary: &Site, fence: Option<Fence>, cause: &str) -> Result<Error> {
    if let Some(fence) = fence {
        fence.undo(primary).await?;
    }
    let state = if primary.role().await?.is_standby() {
        "the primary is fenced, and `raftyard ctl standby failover` there undoes that"
    } else {
        "the roles stay as they are"
    };
    Ok(Error::Full(format!("{cause}; {state}")))
}

/// Returns whether the role, which the coordinator stores, shows that this standby has followed a primary. The
/// replication record cannot tell: it is an ordinary key, so a recovery after a lost quorum may lose it, while the role
/// stays.
fn has_had_primary(role: ClusterRole) -> bool {
    role.caught_up != Timestamp::ZERO || !role.is_consistent()
}
