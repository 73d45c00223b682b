//! The commands that change the role: `fence`, `switchover` and `failover` (M16, M17).

use std::sync::OnceLock;
use std::time::Duration;

use futures::future::try_join;
use txn::Transaction;
use txn::watch::WatchHandle;
use types::{ClusterRole, Timestamp};

use crate::compare::full_sync;
use crate::owner::Owner;
use crate::record::{Clocks, KEY, Lineage, Record};
use crate::run::Run;
use crate::site::{Error, Result, Site, Standby, retry};

/// A switchover fences the primary when the standby has caught up within this time. It tries that so often.
const NEAR: Duration = Duration::from_secs(2);
const APPROACHES: usize = 10;
const LOOK_PERIOD: Duration = Duration::from_millis(10);
/// A failover does not know the primary's timestamps, which jump at each election.
const MARGIN: Duration = Duration::from_secs(10);

pub(crate) const ROLLS_BACK: &str =
    "a failover has begun to roll this standby back: repeat `raftyard ctl standby failover`";

impl Standby<'_> {
    /// Makes this cluster a standby without a primary. A standby stays as it is.
    ///
    /// # Errors
    /// Writes may be refused already.
    pub async fn fence(&self) -> Result<()> {
        Owner::claim(&self.own, self.own.role().await?).await?.release().await
    }

    /// Swaps the roles of this standby and its primary, without a loss. False if this cluster is a primary already.
    ///
    /// # Errors
    /// Both clusters may be standbys, until the command is repeated.
    pub async fn switchover(&self) -> Result<bool> {
        let role = self.own.role().await?;
        if !role.is_standby() {
            return self.open_for_clients().await.map(|()| false);
        }
        let record = Record::needed(Record::newest(&self.own, role).await?)?;
        if record.needs_full_sync {
            return Err(Error::Refused("the full sync has not ended: wait for the replicator".to_owned()));
        } else if self.own.misses_range_deletes().await? {
            let advice = "range deletes at this cluster leave no trace, so it can have no standby: set \
                          txn.range-deletes = \"versions\" at all its stores";
            return Err(Error::Refused(advice.to_owned()));
        }
        let primary = self.primary_of(&record).await?;
        self.check_not_taken(Record::newest(&primary, primary.role().await?).await?)?;
        self.outside.copy_policy(&primary).await?;

        self.tell("step 1 of 4: catching up");
        let run = Run::begin(self, Owner::claim(&self.own, role).await?, &primary, &record).await?;
        let old = run.beside(Box::pin(self.drain(&run, &primary))).await?;
        self.outside.copy_policy(&primary).await?;

        self.tell("step 3 of 4: making the old primary a standby of this cluster");
        run.owner.begin_history(primary.client.timestamp().await?).await?;
        let (checkpoint, theirs) = try_join(self.own.client.timestamp(), primary.client.timestamp()).await?;
        // After the end of the history, which ends all holds.
        self.own.client.set_hold(&self.hold_of(&primary), checkpoint).await?;
        let reversed = Record {
            since: old.role().since.get(),
            address: self.own.address.clone(),
            primary: record.own,
            own: record.primary,
            clocks: Clocks { primary: checkpoint.get(), own: theirs.get() },
            checkpoint: Some(checkpoint.get()),
            ..Record::default()
        };
        // Under the epoch of the fence, so this fails if the old primary may have taken a write since.
        old.commit(&[], &reversed).await?;
        old.release().await?;

        self.tell("step 4 of 4: making this cluster the primary");
        run.owner.promote().await?;
        self.open_for_clients().await?;
        // Only now: a repeated command needs the history. The replicator there removes the hold too.
        drop(primary.client.remove_hold(&self.own.hold_name()).await);
        Ok(true)
    }

    fn check_not_taken(&self, of_primary: Option<Record>) -> Result<()> {
        match of_primary.map(|record| record.primary.cluster).filter(|third| *third != self.own.id.0) {
            Some(third) => Err(Error::Refused(format!(
                "the primary has become a standby of cluster {third}: run `raftyard ctl standby create ADDRESS --replace` \
                 with the address of that cluster"
            ))),
            None => Ok(()),
        }
    }

    /// Catches up, fences the primary, and applies its last changes. Gives the owner of the primary's epoch.
    async fn drain<'a>(&self, run: &Run<'_>, primary: &'a Site) -> Result<Owner<'a>> {
        let sets = run.open().await?;
        let watch = sets.watch.handle();
        let last = OnceLock::new();
        let fence = async {
            self.approach(run, primary, &watch).await?;
            self.tell("step 2 of 4: the primary stops its writes; after an interruption, repeat this command");
            let old = Owner::claim(primary, primary.role().await?).await?;
            self.check_not_taken(old.record().await?)?;
            watch.want(*last.get_or_init(|| old.fenced_at));
            Ok(old)
        };
        let is_drained = || last.get().is_some_and(|last| run.has_reached(*last));
        Ok(try_join(fence, run.follow(sets, &is_drained)).await?.0)
    }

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

    /// Makes this standby a primary, without a call to the old one. Gives the checkpoint, if there is one; `None` if
    /// the cluster is a primary already.
    ///
    /// # Errors
    /// `Refused` if the cluster may have a part of a transaction, unless `partial` allows that.
    pub async fn failover(&self, partial: bool) -> Result<Option<Option<Timestamp>>> {
        let role = self.own.role().await?;
        if !role.is_standby() {
            return self.open_for_clients().await.map(|()| None);
        }
        // Before the claim, which would stop the replicator for a while.
        self.check_failover(partial).await?;
        let owner = Owner::claim(&self.own, role).await?;
        let record = owner.record().await?;
        let checkpoint = record.as_ref().and_then(|record| record.checkpoint).map(Timestamp);
        if let Some(whole_at) = self.fallback(owner.role(), record.as_ref(), partial).await? {
            self.tell("rolling back to the checkpoint");
            // First: a replicator could not tell which keys the rollback has reached.
            let stopped = Some(ROLLS_BACK.to_owned());
            owner.commit(&[], &Record { stopped, ..Record::needed(record.clone())? }).await?;
            Box::pin(full_sync(&self.own.client, whole_at, &owner)).await?;
            // The next step ends the hold, and a repeated command must not need it.
            let (stopped, torn) = (Some(ROLLS_BACK.to_owned()), None);
            owner.commit(&[], &Record { stopped, torn, ..Record::needed(record.clone())? }).await?;
        }
        // The keys of a cluster that was only fenced are its own, and its standbys may go on.
        if record.is_some() || has_had_primary(role) {
            let now = self.own.client.timestamp().await?;
            owner.begin_history(record.map_or(now, |record| record.primary_time(now)).plus(MARGIN)).await?;
        }
        owner.promote().await?;
        self.open_for_clients().await.map(|()| Some(checkpoint))
    }

    /// Makes the check of [`failover`](Self::failover), and changes nothing.
    ///
    /// # Errors
    /// The same.
    pub async fn check_failover(&self, partial: bool) -> Result<()> {
        let role = self.own.role().await?;
        self.fallback(role, Record::newest(&self.own, role).await?.as_ref(), partial).await.map(drop)
    }

    /// The timestamp to which a failover must roll back, if any.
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
        Err(Error::Refused(format!(
            "this standby may have parts of transactions, because {flaw}: give --partial to take it as it is"
        )))
    }

    /// The stores would learn of the role by themselves, but only within ten seconds.
    async fn open_for_clients(&self) -> Result<()> {
        let client = &self.own.client;
        client.spread_epoch(self.own.role().await?.epoch).await?;
        let forget = |txn: Transaction| async move {
            if txn.get(KEY).await?.is_some() {
                txn.delete(KEY);
            }
            Ok(())
        };
        retry(|| client.transact(forget)).await
    }
}

/// A recovery may lose the record, and leave the role.
fn has_had_primary(role: ClusterRole) -> bool {
    role.caught_up != Timestamp::ZERO || !role.is_consistent()
}
