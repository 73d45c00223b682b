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

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{Either, FusedFuture, select};
use txn::watch::{Batch, ByteWatch, Change, Order, Start, WatchOptions};
use txn::{Client, LeaseRecords, Versioned};
use types::range::copied;
use types::{KeyRange, Timestamp, successor};

use crate::form::{Form, is_local};
use crate::owner::Write;
use crate::record::{KEY, Record};
use crate::site::{Error, Result, Site, Standby, retry};

/// The estimated memory of a change, without its key and its value.
pub(crate) const CHANGE_BYTES: usize = 256;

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
        Ok(Self { standby, primary, client, form, watch, last_mark: after, ownerships })
    }

    /// Collects the next set. The set ends at a resolved ts, once the previous set is written (`writer_is_free`) or
    /// this one has `set_bytes`. Without a resolved ts it ends at `part_bytes`.
    pub(crate) async fn next(&mut self, writer_is_free: impl Future<Output = ()>) -> Result<Set> {
        let options = &self.standby.options;
        let mut is_free = pin!(writer_is_free.fuse());
        let mut folded = Folded::default();
        while match folded.mark {
            Some(_) => !is_free.is_terminated() && folded.bytes < options.set_bytes,
            None => folded.bytes < options.part_bytes,
        } {
            let batch = match select(&mut is_free, pin!(self.watch.next())).await {
                Either::Left(_) => continue,
                Either::Right((batch, _)) => batch.expect("a watch ends only after an error")?,
            };
            self.fold(&mut folded, batch)?;
        }
        let at = match folded.mark {
            Some(mark) => mark,
            None => self.primary.client.timestamp().await?,
        };
        let mut values = folded.values;
        self.judge_ownerships(&mut values, at).await?;
        Ok(Set { writes: values.into_iter().collect(), at, is_whole: folded.mark.is_some() })
    }

    fn fold(&mut self, folded: &mut Folded, batch: Batch) -> Result<()> {
        if batch.misses_range_deletes {
            return Err(Error::Broken(DESTROYS.to_owned()));
        }
        batch.stall.iter().for_each(|stall| self.standby.tell(&format!("at the primary, {stall}")));
        // A stalled watch sends empty batches that repeat the last resolved ts. These are no progress.
        let mark = batch.resolved.filter(|mark| *mark > self.last_mark);
        if mark.is_some() || !batch.changes.is_empty() {
            folded.mark = mark;
            self.last_mark = mark.unwrap_or(self.last_mark);
        }
        for Change { key, value, commit, .. } in batch.changes {
            if key == KEY {
                self.check_role(value.as_deref().and_then(Record::decode))?;
            }
            if !is_local(&key) {
                folded.bytes += key.len() + value.as_ref().map_or(0, Bytes::len) + CHANGE_BYTES;
                let value = value.map(|value| self.form.value(Versioned { key: key.clone(), value, commit }));
                folded.values.insert(key, value);
            }
        }
        Ok(())
    }

    /// Fails if a replication record among the primary's changes shows that the primary now follows a third cluster.
    ///
    /// The primary's own replicator then writes that record before any data of the third cluster. So this check stops
    /// us before we copy any of those data (M12). Two records are harmless: a switchover writes one that names this
    /// cluster, and a restored backup of a standby has one that names the primary itself.
    fn check_role(&self, record: Option<Record>) -> Result<()> {
        match record.map(|record| record.primary.cluster) {
            Some(third) if third != self.standby.own.id.0 && third != self.primary.id.0 => {
                Err(Error::broken(&format!("the primary has become a standby of cluster {third}")))
            }
            _ => Ok(()),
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
