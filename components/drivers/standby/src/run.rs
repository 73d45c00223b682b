//! The replicator's work under one epoch: a full sync if one is ordered, and then the changes (M12 to M15).

use std::convert::Infallible;
use std::pin::pin;
use std::time::Duration;

use futures::FutureExt;
use futures::channel::oneshot;
use futures::future::{Either, join, ready, select, try_join};
use parking_lot::Mutex;
use types::{Timestamp, planted};

use crate::compare::full_sync;
use crate::owner::Owner;
use crate::record::{Clocks, Record};
use crate::sets::{Set, Sets};
use crate::site::{Error, Result, Site, Standby};

/// How often both clusters hear of the checkpoint.
pub(crate) const REPORT_PERIOD: Duration = Duration::from_secs(1);
const POLICY_PERIOD: Duration = Duration::from_secs(5);
/// Changes that come within this time share a transaction.
const WRITE_PERIOD: Duration = Duration::from_millis(50);

pub(crate) struct Run<'a> {
    standby: &'a Standby<'a>,
    pub(crate) owner: Owner<'a>,
    primary: &'a Site,
    /// As it is committed.
    record: Mutex<Record>,
    /// The primary must keep its history from here on. It is zero until a full sync has its timestamp.
    held: Mutex<Timestamp>,
}

impl<'a> Run<'a> {
    /// `checked` is the record by which the caller has checked both clusters.
    pub(crate) async fn begin(
        standby: &'a Standby<'a>,
        owner: Owner<'a>,
        primary: &'a Site,
        checked: &Record,
    ) -> Result<Self> {
        let record = Record::needed(owner.record().await?)?;
        // The last owner of the epoch may have written until now.
        if (record.primary, record.own, &record.stopped) != (checked.primary, checked.own, &None) {
            return Err(Error::Failed("another command has just changed this standby".to_owned()));
        }
        // A killed command may have left these two.
        standby.own.client.remove_hold(&primary.hold_name()).await?;
        if record.torn.is_none() {
            owner.drop_fallback().await?;
        }
        let held = if record.needs_full_sync { Timestamp::ZERO } else { Timestamp(record.checkpoint.unwrap_or(0)) };
        Ok(Self { standby, owner, primary, record: Mutex::new(record), held: Mutex::new(held) })
    }

    pub(crate) fn record(&self) -> Record {
        self.record.lock().clone()
    }

    /// Whether the standby equals the primary at this timestamp, or at a later one.
    pub(crate) fn has_reached(&self, at: Timestamp) -> bool {
        let record = self.record.lock();
        record.torn.is_none() && record.checkpoint >= Some(at.get())
    }

    /// Does some work, and meanwhile reports, moves the hold and copies the policy. These three do not wait for each
    /// other, because the primary may be out of reach.
    pub(crate) async fn beside<T>(&self, work: impl Future<Output = Result<T>>) -> Result<T> {
        let upkeep = try_join(self.keep_reporting(), try_join(self.keep_history(), self.keep_policy()));
        let outcome = match select(pin!(work), pin!(upkeep)).await {
            Either::Left((outcome, _)) => outcome,
            Either::Right((Err(error), _)) => Err(error),
        };
        // For the status. And a setting may be right again at the next start, and the deleted keys would stay.
        if let Err(Error::Broken(cause)) = &outcome {
            self.owner.commit(&[], &Record { stopped: Some(cause.clone()), ..self.stored().await? }).await?;
        }
        outcome
    }

    /// The record after a dropped write, which may still commit.
    async fn stored(&self) -> Result<Record> {
        self.owner.site.client.enforce_epoch(self.owner.role().epoch).await?;
        Record::needed(self.owner.record().await?)
    }

    async fn pause(&self, time: Duration) {
        self.owner.site.client.host().sleep(time).await;
    }

    async fn keep_reporting(&self) -> Result<Infallible> {
        loop {
            self.owner.report().await?;
            self.pause(REPORT_PERIOD).await;
        }
    }

    async fn keep_history(&self) -> Result<Infallible> {
        let client = &self.primary.client;
        loop {
            let at = *self.held.lock();
            // The question also keeps the estimate of the primary's time fresh.
            let renewed = match client.timestamp().await {
                Ok(_) if at == Timestamp::ZERO => Ok(()),
                Ok(_) => client.set_hold(&self.standby.hold_of(self.owner.site), at).await,
                Err(error) => Err(error.into()),
            };
            if let Err(error) = renewed {
                self.standby.tell(&format!("the hold at the primary is not renewed: {error}"));
            }
            self.pause(REPORT_PERIOD).await;
        }
    }

    /// The keys matter more, so they go on without the policy.
    async fn keep_policy(&self) -> Result<Infallible> {
        loop {
            match self.standby.outside.copy_policy(self.primary).await {
                Err(Error::Failed(cause)) => self.standby.tell(&format!("the users are not copied: {cause}")),
                outcome => outcome?,
            }
            self.pause(POLICY_PERIOD).await;
        }
    }

    /// Makes the full sync, if one is ordered. Gives the reader of the changes since the checkpoint.
    pub(crate) async fn open(&self) -> Result<Sets<'a>> {
        if self.record().needs_full_sync {
            let at = self.primary.client.timestamp().await?;
            // Before the first read, and for the changes that come during the copy.
            self.primary.client.set_hold(&self.standby.hold_of(self.owner.site), at).await?;
            *self.held.lock() = at;
            self.standby.tell("the full sync begins");
            let pairs = Box::pin(full_sync(&self.primary.client, at, &self.owner)).await?;
            self.apply(Set { writes: Vec::new(), at, is_whole: true }, true).await?;
            self.standby.tell(&format!("the full sync has ended, with {pairs} keys"));
        }
        let after = *self.held.lock();
        Sets::open(self.standby, self.primary, after).await
    }

    /// Applies sets until `is_enough` says yes. It reads the next set while it writes one.
    pub(crate) async fn follow(&self, mut sets: Sets<'_>, is_enough: &(dyn Fn() -> bool + Sync)) -> Result<()> {
        let mut set = sets.next(ready(())).await?;
        loop {
            let (written, is_written) = oneshot::channel::<()>();
            let write = pin!(async {
                let (outcome, ()) = join(self.apply(set, false), self.pause(WRITE_PERIOD)).await;
                drop(written);
                outcome
            });
            // A write is never dropped for the reader's sake, so the record in memory stays the committed one.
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

    async fn apply(&self, Set { writes, at, is_whole }: Set, ends_full_sync: bool) -> Result<()> {
        let mut record = self.record();
        let was_torn = record.torn.is_some();
        let is_above_parts = record.torn.is_none_or(|torn| at.get() >= torn.until || planted!("first-mark-is-whole"));
        if ends_full_sync || is_whole && is_above_parts {
            assert!(ends_full_sync || record.checkpoint <= Some(at.get()), "M13: only a full sync lowers a checkpoint");
            (record.checkpoint, record.torn, record.needs_full_sync) = (Some(at.get()), None, false);
        } else if !is_whole {
            self.owner.tear(&mut record).await?;
            record.torn.iter_mut().for_each(|torn| torn.until = torn.until.max(at.get()));
        }
        let own = self.owner.site.client.timestamp().await?.get();
        record.clocks = Clocks { primary: at.plus(self.primary.client.age_of(at)).get(), own };
        self.owner.commit(&writes, &record).await?;
        // After the commit, or a kill would let the safe point pass changes that the standby lacks (K14).
        *self.held.lock() = Timestamp(record.checkpoint.unwrap_or(0));
        let is_mended = was_torn && record.torn.is_none();
        *self.record.lock() = record;
        if is_mended {
            self.owner.report().await?;
            self.owner.drop_fallback().await?;
        }
        Ok(())
    }
}
