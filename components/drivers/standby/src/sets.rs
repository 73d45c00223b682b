//! Folds the primary's changes into *sets*: the last value of each key, up to a mark (M13, M14).

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{Either, FusedFuture, select};
use txn::watch::{Batch, ByteWatch, Change, Order, Start, WatchOptions};
use txn::{LeaseRecords, Versioned};
use types::range::copied;
use types::{KeyRange, Timestamp, successor};

use crate::form::{Form, is_local};
use crate::owner::Write;
use crate::record::{KEY, Record};
use crate::site::{Error, Result, Site, Standby, retry};

/// About the memory of a change, beside its key and its value.
const CHANGE_BYTES: usize = 256;

pub(crate) const DESTROYS: &str = "range deletes at the primary leave no trace, so the standby would keep their keys: \
    set txn.range-deletes = \"versions\" at all its stores, and run `raftyard ctl standby create ADDRESS --replace`";

pub(crate) struct Set {
    pub(crate) writes: Vec<Write>,
    /// No write is newer than this timestamp of the primary.
    pub(crate) at: Timestamp,
    /// Whether that is a mark. Otherwise the set is a part.
    pub(crate) is_whole: bool,
}

/// The reader of the primary.
pub(crate) struct Sets<'a> {
    standby: &'a Standby<'a>,
    primary: &'a Site,
    form: Form,
    pub(crate) watch: ByteWatch,
    last_mark: Timestamp,
    /// By the prefix of their space, ranges with all records `o/key`. Most keys then need no look for such a record.
    ownerships: BTreeMap<Bytes, KeyRange>,
}

/// The last value of each key.
#[derive(Default)]
struct Folded {
    values: BTreeMap<Bytes, Option<Bytes>>,
    /// Also counts the values that were replaced, because they may share a buffer with the others.
    bytes: usize,
    /// `None` while a transaction or a window is open.
    mark: Option<Timestamp>,
}

impl<'a> Sets<'a> {
    pub(crate) async fn open(standby: &'a Standby<'a>, primary: &'a Site, after: Timestamp) -> Result<Self> {
        // With plans, a watch may never catch up (W15).
        let options = WatchOptions::default().order(Order::Cheapest).limits(standby.options.watch.clone());
        let watch = primary.client.watch(primary.id, KeyRange::all(), Start::After(after), options).await?;
        let (form, snapshot) = (Form::new(&primary.client), primary.client.snapshot(after));
        let ownerships = retry(|| form.ownerships(&snapshot)).await?;
        Ok(Self { standby, primary, form, watch, last_mark: after, ownerships })
    }

    /// Collects changes until the writer is free, or the set is full.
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
        // A batch of a watch that waits repeats the last mark.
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

    /// Each replicator writes its record before any data. So no part of its work passes on to this standby (M12). A
    /// switchover names this cluster there, and a restored backup of a standby names the primary itself.
    fn check_role(&self, record: Option<Record>) -> Result<()> {
        match record.map(|record| record.primary.cluster) {
            Some(third) if third != self.standby.own.id.0 && third != self.primary.id.0 => {
                Err(Error::broken(&format!("the primary has become a standby of cluster {third}")))
            }
            _ => Ok(()),
        }
    }

    /// Judges each record `o/key` that has changed, or whose key has.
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
        let snapshot = self.primary.client.snapshot(at);
        let found = retry(|| snapshot.batch_get(names.clone())).await?;
        let pairs = Vec::from_iter(names.into_iter().zip(found).filter_map(|(name, value)| Some((name, value?))));
        for (name, tie) in retry(|| self.form.ties(&snapshot, &pairs)).await? {
            // At an old primary, the entry may still name the writer of an earlier put.
            values.extend(tie.iter().map(|tie| (tie.entry.clone(), Some(Bytes::new()))));
            values.insert(name, tie.map(|tie| tie.ownership));
        }
        Ok(())
    }
}
