//! The commands that set up and maintain a standby: `create`, `replicate`, `verify` and `status` (M11, M12, M15).
//!
//! A *replicator* copies the changes of a primary cluster to its standby. The standby stores a replication *record*. It
//! names the primary, and has the *checkpoint*: the primary's timestamp up to which the standby has all changes. A
//! *full sync* compares all keys, and writes the differences. Before a command or a replicator writes, it takes a new
//! *epoch*, the standby's fencing token, which shuts out all other writers.

use std::time::Duration;

use bytes::Bytes;
use futures::future::{ready, try_join};
use layer::BoxFuture;
use parking_lot::Mutex;
use txn::LongRead;
use types::{KeyRange, Timestamp, planted, successor};

use crate::compare::{Difference, Side, compare};
use crate::form::is_local;
use crate::owner::Owner;
use crate::promotion::ROLLS_BACK;
use crate::record::{Clocks, Lineage, Record};
use crate::run::{REPORT_PERIOD, Run};
use crate::sets::DESTROYS;
use crate::site::{Error, Result, Site, Standby};

/// A replicator takes over when the owner of the epoch has sent no heartbeat to the coordinator for this time.
const SILENCE: Duration = Duration::from_secs(10);
/// How far the primary's TSO may be ahead of the standby's. A promotion moves the standby's TSO above the primary's,
/// and that cannot be undone.
const MAX_LEAD: Duration = Duration::from_secs(24 * 3600);
/// The most keys that `verify` names.
const NAMED_KEYS: usize = 10;

/// The state of a standby's replication.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// Where the replicator reaches the primary.
    pub address: String,
    /// The id of the primary.
    pub primary: u64,
    /// The primary's timestamp of the last consistent state that the standby has had.
    pub checkpoint: Option<Timestamp>,
    /// The time since the checkpoint.
    pub lag: Option<Duration>,
    /// Whether the standby's data equal the primary's at the checkpoint. False during a copy that needs several
    /// transactions.
    pub is_consistent: bool,
    /// The reason why replication has stopped until an operator acts, if it has.
    pub stopped: Option<String>,
}

/// The result of `verify`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verified {
    /// The timestamp of the primary that was compared.
    pub checkpoint: Timestamp,
    /// How many keys the primary has at that timestamp.
    pub keys: u64,
    /// How many keys differ.
    pub differences: u64,
    /// The first few differing keys that were found.
    pub differing: Vec<Bytes>,
}

impl Standby<'_> {
    /// Returns the state of the replication, or `None` in a primary, and in a standby that follows no primary.
    ///
    /// # Errors
    /// When the cluster does not answer.
    pub async fn status(&self) -> Result<Option<Status>> {
        let record = Record::newest(&self.own, self.own.role().await?).await?;
        let now = self.own.client.timestamp().await?;
        Ok(record.map(|record| Status {
            primary: record.primary.cluster,
            checkpoint: record.checkpoint.map(Timestamp),
            lag: record.caught_up().map(|at| now.since(at)),
            is_consistent: record.torn.is_none(),
            address: record.address,
            stopped: record.stopped,
        }))
    }

    /// Makes this cluster a standby of the primary at `address`, and orders a full sync, which the replicator then
    /// runs. If the cluster already follows that primary and `replace` is false, only the stored address changes, and
    /// a hold that was removed at the primary is set again.
    ///
    /// # Errors
    /// After `Refused` the cluster is unchanged, unless the text of the error says otherwise.
    pub async fn create(&self, address: &str, replace: bool) -> Result<()> {
        let primary = self.outside.connect(address).await?;
        let clocks = self.check_new_primary(&primary).await?;
        let (own, lineage) = try_join(Lineage::of(&self.own), Lineage::of(&primary)).await?;
        let is_kept = |old: &Record| (old.primary, old.own) == (lineage, own) && old.stopped.is_none() && !replace;
        let role = self.own.role().await?;
        let must_be_empty = !replace && !Record::newest(&self.own, role).await?.is_some_and(|old| is_kept(&old));
        if must_be_empty && self.has_keys().await? {
            return Err(Error::Refused("this cluster has keys: give --replace to lose them".to_owned()));
        }
        let owner = Owner::claim(&self.own, role).await?;
        let address = address.to_owned();
        let record = match owner.record().await? {
            Some(old) if is_kept(&old) => {
                self.restore_hold(&primary, &old).await?;
                Record { address, ..old }
            }
            // Check again: a client may have written between the first check and the new epoch.
            _ if !replace && self.has_keys().await? => {
                let advice = "a client has just written to this cluster, which now takes no writes: give --replace to \
                              lose its keys, or run `raftyard ctl standby failover` to keep them";
                return Err(Error::Refused(advice.to_owned()));
            }
            old => {
                // Keep the old checkpoint, so that a failover can roll back to it until the full sync ends.
                let old = old.filter(|old| old.own == own).unwrap_or(Record { clocks, ..Record::default() });
                let since = owner.role().since.get();
                let mut record =
                    Record { since, address, primary: lineage, own, needs_full_sync: true, stopped: None, ..old };
                owner.tear(&mut record).await?;
                record
            }
        };
        owner.save(&record).await?;
        owner.release().await
    }

    /// Sets the hold at the primary again, if somebody has removed it. Only a person's command may do so.
    pub(crate) async fn restore_hold(&self, primary: &Site, record: &Record) -> Result<()> {
        let hold = self.hold_of(&self.own);
        if let Some(checkpoint) = record.checkpoint.filter(|_| !record.needs_full_sync)
            && primary.client.has_hold(&hold.name).await? == Some(false)
        {
            primary.client.set_hold(&hold, Timestamp(checkpoint)).await?;
        }
        Ok(())
    }

    /// Checks that this cluster can follow `primary`. Returns the present timestamps of both clusters.
    async fn check_new_primary(&self, primary: &Site) -> Result<Clocks> {
        let refuse = |text: &str| Err(Error::Refused(text.to_owned()));
        if primary.id == self.own.id {
            return refuse(
                "the primary has the id of this cluster: name the standby with --pd, and another cluster here",
            );
        } else if primary.client.lease_prefix() != self.own.client.lease_prefix() {
            return refuse("the clusters differ in txn.lease-prefix: give this cluster the prefix of the primary");
        } else if primary.role().await?.is_standby() {
            return refuse("that cluster is a standby itself: name its primary");
        }
        let (theirs, own) = try_join(primary.client.timestamp(), self.own.client.timestamp()).await?;
        if theirs.since(own) > MAX_LEAD {
            return refuse("the primary's timestamps are more than a day ahead of this cluster's: set the clocks");
        }
        if primary.misses_range_deletes().await? {
            return refuse(DESTROYS);
        }
        Ok(Clocks { primary: theirs.get(), own: own.get() })
    }

    async fn has_keys(&self) -> Result<bool> {
        let snapshot = self.own.client.snapshot(self.own.client.timestamp().await?);
        let mut rest = KeyRange::all();
        while let Some((key, _)) = snapshot.scan(rest.clone(), 1).await?.pop() {
            if !is_local(&key) {
                return Ok(true);
            }
            rest.start = successor(&key);
        }
        Ok(false)
    }

    /// Connects to the primary that a record names. Fails if replication has stopped, or if either cluster was
    /// replaced, or recovered after a lost quorum, since the record was written.
    pub(crate) async fn primary_of(&self, record: &Record) -> Result<Site> {
        if let Some(cause) = &record.stopped {
            return Err(Error::Refused(cause.clone()));
        }
        let primary = self.outside.connect(&record.address).await?;
        let (own, theirs) = try_join(Lineage::of(&self.own), Lineage::of(&primary)).await?;
        let cause = if own != record.own {
            "a recovery of this cluster may have lost copied keys".to_owned()
        } else if theirs.cluster != record.primary.cluster {
            format!("{} is now cluster {}, and not {}", record.address, theirs.cluster, record.primary.cluster)
        } else if theirs != record.primary {
            "a recovery of the primary may have lost keys that this cluster has".to_owned()
        } else {
            return Ok(primary);
        };
        Err(Error::broken(&cause))
    }

    /// Runs the replicator. It waits while this cluster is a primary, or while another replicator is active. It returns
    /// only with an error that needs an operator.
    pub async fn replicate(&self) -> Error {
        let mut epoch = Timestamp::ZERO;
        let mut last_address = None;
        loop {
            match Box::pin(self.replicate_once(&mut epoch, &mut last_address)).await {
                Ok(reason) => self.tell(&format!("the replicator waits: {reason}")),
                Err(Error::Failed(cause) | Error::Full(cause)) => {
                    self.tell(&format!("the replicator begins again: {cause}"))
                }
                Err(refusal) => return refusal,
            }
            self.own.client.host().sleep(REPORT_PERIOD).await;
        }
    }

    /// Replicates under one epoch until an error occurs, or returns the reason why the replicator must wait.
    ///
    /// `epoch` is the last epoch that this replicator has tried to take. If the standby still has it, the replicator
    /// need not wait for a missed heartbeat.
    async fn replicate_once(&self, epoch: &mut Timestamp, last_address: &mut Option<String>) -> Result<&'static str> {
        let role = self.own.role().await?;
        let Some(record) = Record::newest(&self.own, role).await? else {
            // `planted!` switches on a deliberate bug for mutation tests. In production this branch never runs.
            if let Some(address) = last_address.as_ref().filter(|_| planted!("replicator-orders-full-sync")) {
                self.create(address, true).await?;
            }
            return Ok(if role.is_standby() { "this standby has no primary" } else { "this cluster is a primary" });
        };
        *last_address = Some(record.address.clone());
        if role.epoch != *epoch && self.own.client.timestamp().await?.since(role.heard) < SILENCE {
            return Ok("another replicator or command is at work, or was until a moment ago");
        } else if record.stopped.as_deref() == Some(ROLLS_BACK) {
            // A failover is rolling this standby back to its checkpoint. Wait, and do not exit: this cluster needs its
            // replicator again when it becomes a standby later. Do not take over either, although the failover sends no
            // heartbeats while it rolls back.
            return Ok(ROLLS_BACK);
        }
        let primary = self.primary_of(&record).await?;
        if primary.role().await?.is_standby() {
            return Ok("the primary is a standby too: if a switchover has stopped, repeat it");
        }
        *epoch = self.own.client.timestamp().await?;
        let run = Run::begin(self, Owner::claim_with(&self.own, role, *epoch).await?, &primary, &record).await?;
        let work = async {
            let sets = run.open().await?;
            self.tell(&format!("the replicator follows cluster {} at {}", primary.id.0, primary.address));
            run.follow(sets, None).await
        };
        run.beside(Box::pin(work)).await.map(|()| "it has followed enough")
    }

    /// Compares all keys with the primary's, at the present checkpoint.
    ///
    /// # Errors
    /// `Refused` if the standby is not consistent; `Broken` if the primary no longer has the checkpoint.
    pub async fn verify(&self) -> Result<Verified> {
        let own = &LongRead::begin(&self.own.client).await?;
        let role = self.own.role().await?;
        let record = Record::needed(Record::read(&self.own.client.snapshot(own.timestamp()), role).await?)?;
        let (Some(checkpoint), None) = (record.checkpoint.map(Timestamp), record.torn) else {
            return Err(Error::Refused("this standby is not consistent yet: wait for its replicator".to_owned()));
        };
        let primary = self.primary_of(&record).await?;
        let Some(theirs) = LongRead::at(&primary.client, checkpoint).await? else {
            return Err(Error::broken("the primary no longer has the checkpoint"));
        };
        let verified = Mutex::new(Verified { checkpoint, ..Verified::default() });
        let count = |differences: Vec<Difference>| -> BoxFuture<'_, Result<()>> {
            [own, &theirs].into_iter().for_each(LongRead::note_progress);
            let mut verified = verified.lock();
            verified.differences += differences.len() as u64;
            let room = NAMED_KEYS - verified.differing.len();
            verified.differing.extend(differences.into_iter().take(room).map(|difference| difference.write.0));
            Box::pin(ready(Ok(())))
        };
        let wanted = Side { client: &primary.client, at: checkpoint, is_stored: false };
        let keys = compare(wanted, Side { client: &self.own.client, at: own.timestamp(), ..wanted }, &count).await;
        theirs.end().await;
        Ok(Verified { keys: keys?, ..verified.into_inner() })
    }
}
