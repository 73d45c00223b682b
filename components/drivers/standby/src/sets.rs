//! Reads the primary's changes by a watch, and groups them into *sets* (M13, M14).
//!
//! A set has the last value of each changed key, and becomes one transaction at the standby. A *whole* set ends at a
//! resolved ts (`mark` in the code), so it has only complete transactions of the primary. If too many bytes arrive
//! without a resolved ts, the set ends early, and is called a *part*.
//!
//! A key is attached to a lease by an *ownership record* `o/key` and an *entry* `k/id/key`. These records lie below a
//! key prefix, called a *space*. A later write without a lease detaches the key, but may leave these records behind. So
//! a set checks them before they are copied; see `form.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{Either, FusedFuture, select};
use txn::watch::{Batch, ByteWatch, Change, Order, Stall, Start, WatchOptions};
use txn::{Client, LeaseRecords, Versioned};
use types::range::copied;
use types::{Instant, KeyRange, StandbyFault, Timestamp, planted, successor};

use crate::error::{Error, Result, retry};
use crate::form::{Form, is_local};
use crate::owner::Write;
use crate::record::{KEY, Record};
use crate::site::{Site, Standby};

/// The estimated memory of a change, without its key and its value.
pub(crate) const CHANGE_BYTES: usize = 256;

/// A replicator ends its run, and so gives way to a spare one, when the primary, or one of its regions, has not
/// answered for this time. The time is longer than an election at the primary, and below the lag that health reports.
pub(crate) const PRIMARY_TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) const DESTROYS: &str = "range deletes at the primary leave no trace, so the standby would keep their keys: \
    set txn.range-deletes = \"versions\" at all its stores, and run `raftyard ctl standby create ADDRESS --replace`";

/// The changes for one transaction at the standby.
#[derive(Clone)]
pub(crate) struct Set {
    pub(crate) writes: Vec<Write>,
    /// No write is newer than this timestamp of the primary.
    pub(crate) at: Timestamp,
    /// Whether `at` is a resolved ts, so that no change up to `at` is missing. Otherwise the set is a part.
    pub(crate) is_whole: bool,
}

/// Reads the primary's changes, one set after the other.
pub(crate) struct Sets<'a> {
    standby: &'a Standby<'a>,
    primary: &'a Site,
    /// A client of the primary whose reads keep no old versions there. Only the replicator's hold does.
    client: Client,
    form: Form,
    pub(crate) watch: ByteWatch,
    /// The highest resolved ts so far, or the start of the watch.
    last_mark: Timestamp,
    /// Whether the last set was a part. The standby is then inconsistent anyway, so the next parts can be small.
    is_in_parts: bool,
    /// Since when the watch has waited for a region or for the coordinator of the primary.
    unanswered_since: Option<Instant>,
    /// For the prefix of each space, a range that encloses all its ownership records. A changed key whose record would
    /// lie outside that range has no lease, which saves a read for most keys.
    ownerships: BTreeMap<Bytes, KeyRange>,
}

/// A set that is being collected: the last value of each key, or `None` for a delete.
#[derive(Default)]
struct Folded {
    values: BTreeMap<Bytes, Option<Bytes>>,
    /// The memory of the changes. Replaced values count too, because they may share a buffer with the remaining ones.
    bytes: usize,
    /// The resolved ts at which the changes end. `None` before the first one, and while the watch is in the middle of a
    /// large transaction, or of a catch-up that delivers in key order.
    mark: Option<Timestamp>,
}

impl<'a> Sets<'a> {
    pub(crate) async fn open(
        standby: &'a Standby<'a>,
        primary: &'a Site,
        after: Timestamp,
        order: Order,
    ) -> Result<Self> {
        let client = primary.client.relying_on_hold();
        let options = WatchOptions::default().order(order).limits(standby.options.watch.clone());
        let watch = client.watch(primary.id, KeyRange::all(), Start::After(after), options).await?;
        let (form, snapshot) = (Form::new(&client), client.snapshot(after));
        let ownerships = retry(|| form.ownerships(&snapshot)).await?;
        Ok(Self {
            standby,
            primary,
            client,
            form,
            watch,
            last_mark: after,
            is_in_parts: false,
            unanswered_since: None,
            ownerships,
        })
    }

    /// Collects the next set. The set ends at a resolved ts, once the previous set is written (`writer_is_free`) or
    /// this one has `set_bytes`. Without a resolved ts it ends at `part_bytes`, and after a part at `set_bytes`.
    pub(crate) async fn next(&mut self, writer_is_free: impl Future<Output = ()>) -> Result<Set> {
        let options = &self.standby.options;
        let part_bytes = if self.is_in_parts { options.part_bytes.min(options.set_bytes) } else { options.part_bytes };
        let mut is_free = pin!(writer_is_free.fuse());
        let mut folded = Folded::default();
        while match folded.mark {
            Some(_) => !is_free.is_terminated() && folded.bytes < options.set_bytes,
            None => folded.bytes < part_bytes,
        } {
            let batch = match select(&mut is_free, pin!(self.watch.next())).await {
                Either::Left(_) => continue,
                Either::Right((batch, _)) => batch.expect("a watch ends only after an error")?,
            };
            self.check(&batch).await?;
            self.fold(&mut folded, batch);
        }
        self.is_in_parts = folded.mark.is_none();
        let at = match folded.mark {
            Some(mark) => mark,
            None => self.primary.client.timestamp().await?,
        };
        let mut values = folded.values;
        self.judge_ownerships(&mut values, at).await?;
        Ok(Set { writes: values.into_iter().collect(), at, is_whole: folded.mark.is_some() })
    }

    /// Fails if the changes of a batch must not be copied, or if the primary has not answered for long.
    async fn check(&mut self, batch: &Batch) -> Result<()> {
        if batch.misses_range_deletes {
            return Err(Error::unfit(StandbyFault::Other, DESTROYS));
        }
        for change in batch.changes.iter().filter(|change| change.key == KEY) {
            check_role(self.standby, self.primary, change).await?;
        }
        batch.stall.iter().for_each(|stall| self.standby.tell(&format!("at the primary, {stall}")));
        let Some(stall) = batch.stall.as_ref().filter(|stall| !matches!(stall, Stall::Lock { .. })) else {
            self.unanswered_since = None;
            return Ok(());
        };
        let now = self.client.host().now();
        if now.since(*self.unanswered_since.get_or_insert(now)) >= PRIMARY_TIMEOUT
            && !planted!("cut-off-replicator-stays")
        {
            return Err(Error::Failed(format!("at the primary, {stall}")));
        }
        Ok(())
    }

    fn fold(&mut self, folded: &mut Folded, batch: Batch) {
        // A stalled watch sends empty batches that repeat the last resolved ts. These are no progress.
        let mark = batch.resolved.filter(|mark| *mark > self.last_mark);
        if mark.is_some() || !batch.changes.is_empty() {
            folded.mark = mark;
            self.last_mark = mark.unwrap_or(self.last_mark);
        }
        for Change { key, value, commit, .. } in batch.changes {
            if !is_local(&key) {
                folded.bytes += key.len() + value.as_ref().map_or(0, Bytes::len) + CHANGE_BYTES;
                let value = value.map(|value| self.form.value(Versioned { key: key.clone(), value, commit }));
                folded.values.insert(key, value);
            }
        }
    }

    /// Checks each ownership record that has changed, or whose key has changed, against the primary at `at`. Adds the
    /// records of a valid lease attachment to `values`, and a delete for a stale ownership record.
    async fn judge_ownerships(&mut self, values: &mut BTreeMap<Bytes, Option<Bytes>>, at: Timestamp) -> Result<()> {
        let mut names = BTreeSet::new();
        for name in values.iter().filter_map(|(name, value)| value.as_ref().and(Some(name))) {
            let Some(space) = self.form.space_of_ownership(name) else { continue };
            let own = KeyRange::new(copied(name), successor(name));
            let span = self.ownerships.entry(copied(space)).or_insert_with(|| own.clone());
            *span = KeyRange::new(own.start.min(span.start.clone()), own.end.max(span.end.clone()));
            names.insert(name.clone());
        }
        for (space, span) in &self.ownerships {
            let records = LeaseRecords::new(space.clone());
            let keys = [&span.start, &span.end].map(|name| name.slice(records.ownership(&[]).len()..));
            let changed = values.range(keys[0].clone()..keys[1].clone()).map(|(key, _)| key);
            names.extend(changed.filter(|key| key.len() <= records.longest_key()).map(|key| records.ownership(key)));
        }
        let snapshot = self.client.snapshot(at);
        let found = retry(|| snapshot.batch_get(names.clone())).await?;
        let pairs = Vec::from_iter(names.into_iter().zip(found).filter_map(|(name, value)| Some((name, value?))));
        for (name, attachment) in retry(|| self.form.attachments(&snapshot, &pairs)).await? {
            // Overwrite the entry with an empty value. If this standby was the primary before, its entry may still name
            // the start timestamp of an earlier put, and the key would then seem to have lost its lease.
            values.extend(attachment.iter().map(|attachment| (attachment.entry.clone(), Some(Bytes::new()))));
            values.insert(name, attachment.map(|attachment| attachment.ownership));
        }
        Ok(())
    }
}

/// Fails if a replication record among the primary's changes shows that the primary now follows a third cluster.
///
/// The primary's own replicator then writes that record before any data of the third cluster. So this check stops
/// us before we copy any of those data (M12). The record of a switchover names this cluster, and is
/// harmless.
async fn check_role(standby: &Standby<'_>, primary: &Site, change: &Change) -> Result<()> {
    let Some(record) = change.value.as_deref().and_then(Record::decode) else { return Ok(()) };
    // A record that was committed in the primary's present time as a primary is a client's data. For example, the
    // backup of a standby has a record, and a restore brings it back.
    let role = primary.role().await?;
    if !role.is_standby() && change.commit > role.epoch && !planted!("restored-record-stops-standby") {
        return Ok(());
    }
    standby.check_not_taken(Some(&record))
}
