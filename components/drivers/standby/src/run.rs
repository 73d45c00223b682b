//! One run of the replicator: a full sync if `create` has ordered one, and then the stream of changes (M12 to M15).
//!
//! A run lasts as long as its *epoch*, the standby's fencing token. It writes the primary's changes in *sets*, one
//! transaction for each. A *whole* set ends at a resolved ts, which becomes the new *checkpoint*. Any other set is a
//! *part*, and leaves the standby *torn*: it may then have only a part of one of the primary's transactions. A *full
//! sync* compares all keys, and writes the differences.
//!
//! A *hold* (a named service GC safe point) at the primary keeps the changes after the checkpoint. `upkeep.rs`
//! renews that hold, and `full_disks.rs` takes over while the standby's disks refuse the sets.

use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt;
use futures::channel::oneshot;
use futures::future::{Either, join, ready, select};
use parking_lot::Mutex;
use txn::watch::Order;
use types::{Growth, Timestamp, planted};

use crate::compare::full_sync;
use crate::error::{Error, Result, is_taken};
use crate::owner::{Owner, Write};
use crate::record::{Clocks, Known, Record};
use crate::sets::{Set, Sets};
use crate::site::{Site, Standby};
use crate::stored;

/// The least time between the starts of two writes. Changes that arrive within this time share a transaction.
const WRITE_PERIOD: Duration = Duration::from_millis(50);
/// The pause before the primary is read again, when full disks have not taken what was read.
pub(crate) const READ_AGAIN_PAUSE: Duration = Duration::from_secs(10);

const SYNC_WAITS: &str = "the full sync waits, because the disks of this standby are full: delete keys at the primary, \
    or follow `raftyard ctl health` here";

/// Returns whether a command has followed the primary far enough.
pub(crate) type Goal<'a> = &'a (dyn Fn() -> bool + Sync);

/// A run without a goal goes on for ever.
pub(crate) fn is_reached(goal: Option<Goal<'_>>) -> bool {
    goal.is_some_and(|goal| goal())
}

/// Removes the holds that an interrupted command may have left at the standby: the one that a switchover sets for the
/// other cluster, and the one on the last consistent state.
///
/// The epoch does not fence the removal of a hold. A switchover may have taken over while `owner` waited in its claim,
/// and then needs the hold that it has set. So this looks for the hold first, and then checks the epoch by a report.
async fn drop_needless_holds(owner: &Owner<'_>, primary: &Site, record: &Record) -> Result<()> {
    let (client, name) = (&owner.site.client, primary.hold_name());
    let may_exist = client.has_hold(&name).await? != Some(false);
    if !planted!("displaced-replicator-removes-hold") {
        owner.report().await?;
    }
    if may_exist {
        client.remove_hold(&name).await?;
    }
    if record.torn.is_none() {
        owner.drop_fallback().await?;
    }
    Ok(())
}

pub(crate) struct Run<'a> {
    pub(crate) standby: &'a Standby<'a>,
    pub(crate) owner: Owner<'a>,
    pub(crate) primary: &'a Site,
    /// The replication record, as it was last committed at the standby.
    record: Mutex<Record>,
    /// The timestamp of the hold: the primary must keep its history from here on. It is zero while a full sync is
    /// ordered and has not chosen its snapshot yet.
    pub(crate) held: Mutex<Timestamp>,
    /// Whether the standby has taken a write, or a full sync has done a page, since the hold was last renewed.
    pub(crate) has_progress: AtomicBool,
    /// Whether the standby was torn when the present reading of the changes began. It then has some of them already.
    reads_again: AtomicBool,
    /// The newest facts about the primary. Each commit stores them in the record.
    pub(crate) known: Mutex<Known>,
}

impl<'a> Run<'a> {
    /// Begins a run. `checked` is the record against which the caller has checked both clusters, before it took the
    /// epoch.
    pub(crate) async fn begin(
        standby: &'a Standby<'a>,
        owner: Owner<'a>,
        primary: &'a Site,
        checked: &Record,
    ) -> Result<Self> {
        let record = Record::needed(owner.record().await?)?;
        // The previous owner of the epoch may have changed the record after the caller's check.
        if (record.primary, record.own, &record.stopped) != (checked.primary, checked.own, &None) {
            return Err(Error::Failed("another command has just changed this standby".to_owned()));
        }
        drop_needless_holds(&owner, primary, &record).await?;
        let held = if record.needs_full_sync { Timestamp::ZERO } else { Timestamp(record.checkpoint.unwrap_or(0)) };
        // Survey before the first commit, so that no checkpoint is stored without the facts that a failover needs.
        let known = standby.survey(primary, record.known.without_rights).await?.known;
        Ok(Self {
            standby,
            owner,
            primary,
            known: Mutex::new(known),
            record: Mutex::new(record),
            held: Mutex::new(held),
            has_progress: AtomicBool::new(false),
            reads_again: AtomicBool::new(false),
        })
    }

    pub(crate) fn record(&self) -> Record {
        self.record.lock().clone()
    }

    /// Returns whether the standby equals the primary at this timestamp, or at a later one.
    pub(crate) fn has_reached(&self, at: Timestamp) -> bool {
        let record = self.record.lock();
        record.torn.is_none() && record.checkpoint >= Some(at.get())
    }

    pub(crate) async fn pause(&self, time: Duration) {
        self.owner.site.client.host().sleep(time).await;
    }

    fn note_progress(&self) {
        self.has_progress.store(true, Ordering::Relaxed);
    }

    /// Runs the full sync, if one is ordered. Returns the reader of the changes after the checkpoint.
    pub(crate) async fn open(&self) -> Result<Sets<'a>> {
        while self.record().needs_full_sync {
            if !is_taken(self.sync_all_keys().await)? {
                self.standby.tell(SYNC_WAITS);
                self.pause(READ_AGAIN_PAUSE).await;
            }
        }
        // Let a catch-up deliver in key order, which needs only one scan. Commit order needs repeated scans of all
        // keys, so under load the watch might never catch up (W15).
        self.read_from_checkpoint(Order::Cheapest).await
    }

    pub(crate) async fn sync_all_keys(&self) -> Result<()> {
        let client = &self.primary.client;
        let at = client.timestamp().await?;
        // Set the hold before the first read. It protects the snapshot, and the changes that commit during the copy. A
        // further try only moves the hold, so that it does not undo a removal.
        let lasts_until = if *self.held.lock() == Timestamp::ZERO { Timestamp::ZERO } else { Timestamp::MAX };
        client.renew_hold(&self.standby.hold_of(self.owner.site), at, lasts_until).await?;
        *self.held.lock() = at;
        self.standby.tell("the full sync begins");
        let pairs = Box::pin(full_sync(client, at, &self.owner, Growth::Grows, &|| self.note_progress())).await?;
        let record = Record { checkpoint: Some(at.get()), torn: None, needs_full_sync: false, ..self.record() };
        self.commit(&[], record, at, Growth::Frees).await?;
        self.standby.tell(&format!("the full sync has ended, with {pairs} keys"));
        Ok(())
    }

    pub(crate) async fn read_from_checkpoint(&self, order: Order) -> Result<Sets<'a>> {
        let after = *self.held.lock();
        self.reads_again.store(self.record.lock().torn.is_some(), Ordering::Relaxed);
        Sets::open(self.standby, self.primary, after, order).await
    }

    /// Applies the primary's changes until `goal` is reached, or without a goal for ever.
    pub(crate) async fn follow(&self, mut sets: Sets<'a>, goal: Option<Goal<'_>>) -> Result<()> {
        let is_enough = || is_reached(goal);
        while !is_taken(self.stream(sets, &is_enough).await)? {
            Box::pin(self.follow_on_full_disks(goal)).await?;
            if is_enough() {
                break;
            }
            self.standby.tell("the disks of this standby have space again");
            sets = self.open().await?;
        }
        Ok(())
    }

    /// Applies sets until `is_enough` returns true. The next set is read while the previous one is written.
    async fn stream(&self, mut sets: Sets<'_>, is_enough: Goal<'_>) -> Result<()> {
        let mut set = sets.next(ready(())).await?;
        loop {
            let (written, is_written) = oneshot::channel::<()>();
            let write = pin!(async {
                let (outcome, ()) = join(self.apply(set, Growth::Grows), self.pause(WRITE_PERIOD)).await;
                drop(written);
                outcome
            });
            // If the reader fails or finishes first, still wait for the write. A cancelled write might commit, and the
            // record in memory would then differ from the stored one.
            set = match select(write, pin!(sets.next(is_written.map(drop)))).await {
                Either::Left((outcome, _)) if outcome.is_err() || is_enough() => return outcome,
                Either::Left((_, next)) => next.await?,
                Either::Right((next, write)) => write.await.and(next)?,
            };
            if is_enough() {
                return Ok(());
            }
        }
    }

    /// Writes a set together with the updated record, in one transaction. If full disks refuse it, the standby stays as
    /// it was.
    pub(crate) async fn apply(&self, Set { mut writes, at, is_whole }: Set, growth: Growth) -> Result<()> {
        let mut record = self.record();
        // A torn standby keeps all versions. So each repeated reading would add one more copy of the same values.
        if record.torn.is_some() && self.reads_again.load(Ordering::Relaxed) && !planted!("torn-standby-rewrites") {
            writes = stored::differences(&self.owner.site.client, &writes).await?;
        }
        // After a restart, the first resolved ts may lie below changes that an earlier run has written as parts. The
        // standby then stays torn. (`planted!` is a deliberate bug for mutation tests, and is false in production.)
        let is_above_parts = record.torn.is_none_or(|torn| at.get() >= torn.until || planted!("first-mark-is-whole"));
        let tears = !is_whole && record.torn.is_none();
        if is_whole && is_above_parts {
            assert!(record.checkpoint <= Some(at.get()), "M13: only a full sync lowers a checkpoint");
            (record.checkpoint, record.torn) = (Some(at.get()), None);
        } else if !is_whole {
            if tears {
                // A report that the standby is torn ends its log backups. So first see whether the disks take a write.
                self.owner.commit(&[], &record, growth).await?;
            }
            self.owner.tear(&mut record).await?;
            record.torn.iter_mut().for_each(|torn| torn.until = torn.until.max(at.get()));
        }
        let committed = self.commit(&writes, record, at, growth).await;
        if tears && matches!(committed, Err(Error::Full(_))) {
            self.owner.mend(&self.record()).await?;
        }
        committed
    }

    /// Commits writes and the next record. `at` is a recent timestamp of the primary.
    async fn commit(&self, writes: &[Write], mut record: Record, at: Timestamp, growth: Growth) -> Result<()> {
        let own = self.owner.site.client.timestamp().await?.get();
        record.clocks = Clocks { primary: at.plus(self.primary.client.age_of(at)).get(), own };
        record.known = self.known.lock().clone();
        self.owner.commit(writes, &record, growth).await?;
        // Move the hold only after the commit. Otherwise, after a crash, the primary's GC could remove changes that the
        // standby lacks (K14).
        *self.held.lock() = Timestamp(record.checkpoint.unwrap_or(0));
        self.note_progress();
        let is_mended = self.record.lock().torn.is_some() && record.torn.is_none();
        *self.record.lock() = record;
        if is_mended {
            self.owner.report().await?;
            self.owner.drop_fallback().await?;
        }
        Ok(())
    }
}
