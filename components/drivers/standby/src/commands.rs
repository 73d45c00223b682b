//! The commands that set up and maintain a standby: `create`, `verify` and `status` (M12, M15).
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
use types::{ClusterRole, KeyRange, StandbyFault, Timestamp, planted, successor};

use crate::compare::{Difference, Side, compare};
use crate::error::{Error, Result};
use crate::form::is_local;
use crate::owner::Owner;
use crate::record::{Clocks, Known, Lineage, ROLLS_BACK, Record};
use crate::sets::DESTROYS;
use crate::site::{Site, Standby};

/// How far the primary's TSO may be ahead of the standby's. A promotion moves the standby's TSO above the primary's,
/// and that cannot be undone.
pub(crate) const MAX_LEAD: Duration = Duration::from_secs(24 * 3600);
/// The most keys that `verify` names.
const NAMED_KEYS: usize = 10;

const NEEDS_RIGHTS: &str = "rights are on at the primary, and off here, so each client could use all keys: first run \
    `raftyard ctl user add admin --role root` and `raftyard ctl auth enable`, or give --without-rights";
const OTHER_LEASE_PREFIX: &str = "the clusters differ in txn.lease-prefix: give this cluster the prefix of the primary";

/// The state of a standby's replication.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// The addresses of the primary that `create` was given.
    pub address: String,
    /// The addresses of the primary's servers, as the replicator has last seen them.
    pub servers: Vec<String>,
    /// Whether rights were on at the primary when the replicator last asked, unless `create` has accepted a standby
    /// without them.
    pub needs_rights: bool,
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
            servers: record.known.servers.split_terminator(',').map(str::to_owned).collect(),
            needs_rights: record.known.has_rights && !record.known.without_rights,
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
        let findings = self.survey(&primary, self.options.without_rights).await?;
        if findings.lacks_rights() {
            return Err(Error::Refused(NEEDS_RIGHTS.to_owned()));
        }
        self.follow(&primary, findings.known, address, replace).await
    }

    /// Like [`create`](Self::create), for the primary that this standby follows already. If that cluster has become the
    /// standby of a third one, the third one is the new primary.
    ///
    /// # Errors
    /// `Refused` if this cluster follows no primary, and the errors of `create`.
    pub async fn create_again(&self, replace: bool) -> Result<()> {
        let record = Record::needed(Record::newest(&self.own, self.own.role().await?).await?)?;
        let without_rights = self.options.without_rights || record.known.without_rights;
        let first = self.connect(&record).await?;
        let of_first = Record::newest(&first, first.role().await?).await?;
        let (primary, address) = match of_first.filter(|theirs| theirs.primary.cluster != self.own.id.0) {
            Some(theirs) => (self.connect(&theirs).await?, theirs.address),
            None => (first, record.address),
        };
        // Missing rights do not stop this remedy. The next replicator reports them.
        let known = self.survey(&primary, without_rights).await?.known;
        self.follow(&primary, known, &address, replace).await
    }

    async fn follow(&self, primary: &Site, known: Known, address: &str, replace: bool) -> Result<()> {
        let clocks = self.check_new_primary(primary).await?;
        let (own, lineage) = try_join(Lineage::of(&self.own), Lineage::of(primary)).await?;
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
                self.restore_hold(primary, &old).await?;
                Record { address, known, ..old }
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
                let mut record = Record {
                    since,
                    address,
                    primary: lineage,
                    own,
                    needs_full_sync: true,
                    stopped: None,
                    known,
                    ..old
                };
                owner.tear(&mut record).await?;
                record
            }
        };
        owner.save(&record).await?;
        // This command has ended each fault that stops a replicator. The next replicator finds the others again.
        owner.set_fault(None);
        self.outside.report(primary, self.own.id, None).await;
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
            return refuse(OTHER_LEASE_PREFIX);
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

    /// Connects to the primary by the addresses in a record. Fails if another cluster answers there.
    pub(crate) async fn connect(&self, record: &Record) -> Result<Site> {
        let Record { address, known, .. } = record;
        if known.servers.is_empty() || known.servers == *address || planted!("only-typed-address") {
            return self.connect_at(address, record).await;
        }
        match self.connect_at(&known.servers, record).await {
            Ok(primary) => Ok(primary),
            // All servers may have been replaced while no replicator ran. The address that a person has given may be a
            // name that leads to the new ones.
            Err(first) => self.connect_at(address, record).await.map_err(|_| first),
        }
    }

    async fn connect_at(&self, address: &str, record: &Record) -> Result<Site> {
        let site = self.outside.connect(address).await?;
        if record.primary.is_of(&site).await? {
            return Ok(site);
        }
        let cause = format!("{address} is now cluster {}, and not the primary {}", site.id.0, record.primary.cluster);
        Err(Error::unfit(StandbyFault::PrimaryReplaced, cause))
    }

    /// Connects to the primary that a record names. Fails if replication has stopped, or if either cluster was
    /// replaced, or recovered after a lost quorum, since the record was written.
    pub(crate) async fn primary_of(&self, record: &Record) -> Result<Site> {
        check_no_rollback(record)?;
        if Lineage::of(&self.own).await? != record.own {
            return Err(Error::unfit(StandbyFault::StandbyRecovered, StandbyFault::StandbyRecovered.to_string()));
        }
        // Check the primary before the reason of a stop. A recovery ends the primary's history too, but then the
        // standby may be the better copy.
        let primary = self.unchanged_primary(record).await?;
        match record.stopped.as_deref() {
            Some(DESTROYS) => Err(Error::unfit(StandbyFault::Other, DESTROYS)),
            // Release 0.5.0 has stored its advice after a colon, and that advice names a failover.
            Some(cause) => Err(Error::unfit(StandbyFault::NeedsFullSync, cause.split(": ").next().unwrap_or(cause))),
            None => Ok(primary),
        }
    }

    /// Returns the primary if an interrupted switchover has left it fenced, with all its keys. The repeat of that
    /// switchover can then copy these keys, whatever has happened to this standby since. `role` is this standby's.
    pub(crate) async fn primary_of_interrupted(&self, role: ClusterRole, record: &Record) -> Result<Option<Site>> {
        if role.fault != Some(StandbyFault::Switching) {
            return Ok(None);
        }
        check_no_rollback(record)?;
        let primary = self.unchanged_primary(record).await?;
        let theirs = primary.role().await?;
        self.check_not_taken(Record::newest(&primary, theirs).await?.as_ref())?;
        Ok((theirs.is_standby() && theirs.is_consistent()).then_some(primary))
    }

    /// Makes those checks of [`primary_of`](Self::primary_of) that are about the primary.
    async fn unchanged_primary(&self, record: &Record) -> Result<Site> {
        let primary = self.connect(record).await?;
        if Lineage::of(&primary).await? != record.primary {
            let fault = StandbyFault::PrimaryRecovered;
            let fence = fault.remedy_at_primary().map(|step| step.at(primary.id));
            let remedies = fence.into_iter().chain(fault.remedies()).collect();
            return Err(Error::Unfit { fault, cause: fault.to_string(), remedies });
        }
        if primary.client.lease_prefix() != self.own.client.lease_prefix() {
            return Err(Error::unfit(StandbyFault::Other, OTHER_LEASE_PREFIX));
        }
        Ok(primary)
    }

    /// Fails if the primary's own replication record shows that it has become the standby of a third cluster.
    pub(crate) fn check_not_taken(&self, of_primary: Option<&Record>) -> Result<()> {
        match of_primary.map(|record| record.primary.cluster).filter(|third| *third != self.own.id.0) {
            Some(third) => Err(Error::unfit(
                StandbyFault::NeedsFullSync,
                format!("the primary has become a standby of cluster {third}"),
            )),
            None => Ok(()),
        }
    }

    /// Compares all keys with the primary's, at the present checkpoint.
    ///
    /// # Errors
    /// `Refused` if the standby is not consistent; `Unfit` if the primary no longer has the checkpoint.
    pub async fn verify(&self) -> Result<Verified> {
        let own = &LongRead::begin(&self.own.client).await?;
        let role = self.own.role().await?;
        let record = Record::needed(Record::read(&self.own.client.snapshot(own.timestamp()), role).await?)?;
        let (Some(checkpoint), None) = (record.checkpoint.map(Timestamp), record.torn) else {
            return Err(Error::Refused("this standby is not consistent yet: wait for its replicator".to_owned()));
        };
        let primary = self.primary_of(&record).await?;
        let Some(theirs) = LongRead::at(&primary.client, checkpoint).await? else {
            return Err(Error::unfit(StandbyFault::NeedsFullSync, "the primary no longer has the checkpoint"));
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

/// Fails if a failover has begun to roll the standby back.
fn check_no_rollback(record: &Record) -> Result<()> {
    if record.stopped.as_deref() == Some(ROLLS_BACK) { Err(Error::Refused(ROLLS_BACK.to_owned())) } else { Ok(()) }
}
