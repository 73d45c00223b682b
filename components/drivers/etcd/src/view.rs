//! Reads the keys of etcd's clients at one timestamp, with the transaction's own writes on top. Also accounts for the
//! memory of a request.

use std::collections::BTreeMap;
use std::ops::Bound;

use bytes::Bytes;
use proto::etcdserverpb::KeyValue;
use txn::{Snapshot, Transaction, VersionScan};
use types::{KeyRange, RequestError, Timestamp, successor};

use crate::error::{Error, Stop};
use crate::records::{self, KEYS};

/// A request may use this much memory without asking the server's budget.
const FREE_BYTES: usize = 64 << 10;
/// The most keys in one batch read. Their values arrive before their memory is counted, so a batch must be small.
const MAX_AHEAD: usize = 16;

/// A callback that reserves the given number of further bytes from the server's memory for responses, or refuses.
pub type Budget<'a> = &'a (dyn Fn(usize) -> Result<(), RequestError> + Sync);

/// The memory account of one request.
pub struct Room<'a> {
    budget: Budget<'a>,
    /// The bytes that the request holds.
    pub used: usize,
    /// The most bytes that the request has held, or may hold for free. Memory returns to the budget only when the
    /// request ends.
    granted: usize,
}

impl<'a> Room<'a> {
    pub fn new(budget: Budget<'a>) -> Self {
        Self::with(FREE_BYTES, budget)
    }

    /// Creates an account that asks its budget only for the memory beyond `granted` bytes.
    pub fn with(granted: usize, budget: Budget<'a>) -> Self {
        Self { budget, used: 0, granted }
    }

    pub fn take(&mut self, bytes: usize) -> Result<(), Error> {
        self.used += bytes;
        if self.used > self.granted {
            (self.budget)(self.used - self.granted).map_err(Error::of_bound)?;
            self.granted = self.used;
        }
        Ok(())
    }
}

type Pairs = BTreeMap<Bytes, Option<KeyValue>>;

/// A snapshot with the transaction's own writes on top. The methods take and return keys as the client sees them,
/// without the stored prefix.
pub struct View {
    snapshot: Snapshot,
    /// The transaction whose commit must validate the reads. `None` for a plain Range.
    txn: Option<Transaction>,
    /// The single keys that were read, as the snapshot has them.
    read: Pairs,
    /// The keys that were prefetched. The commit validates them only if they are used.
    ahead: Pairs,
    /// The transaction's own writes; `None` is a delete.
    own: Pairs,
}

/// The position of a scan over a range, page by page.
pub struct Pages {
    /// The stored keys that are still to read.
    rest: Option<KeyRange>,
    is_backward: bool,
}

impl Pages {
    pub fn has_ended(&self) -> bool {
        self.rest.is_none()
    }
}

impl View {
    pub fn new(snapshot: Snapshot, txn: Option<Transaction>) -> Self {
        Self { snapshot, txn, read: Pairs::new(), ahead: Pairs::new(), own: Pairs::new() }
    }

    pub fn snapshot(&self) -> &Snapshot {
        &self.snapshot
    }

    /// Returns the snapshot's timestamp if the view belongs to no transaction. Such a view has no own writes, and no
    /// commit validates its reads.
    pub fn plain_timestamp(&self) -> Option<Timestamp> {
        self.txn.is_none().then(|| self.snapshot.timestamp())
    }

    pub fn has_writes(&self) -> bool {
        !self.own.is_empty()
    }

    pub fn write(&mut self, key: Bytes, pair: Option<KeyValue>) {
        self.own.insert(key, pair);
    }

    /// Reads one key. In a Txn the pair is charged to `room`, because the view keeps it until the Txn ends. A plain
    /// Range reads only one pair, and charges it with its response.
    pub(crate) async fn get(&mut self, key: &Bytes, room: &mut Room<'_>) -> Result<Option<KeyValue>, Stop> {
        if let Some(known) = self.own.get(key).or_else(|| self.read.get(key)) {
            return Ok(known.clone());
        }
        let (pair, has_room) = match self.ahead.remove(key) {
            Some(pair) => (pair, true),
            None => (self.snapshot.get_versioned(records::stored_key(key)).await?.map(records::decode), false),
        };
        if let Some(txn) = &self.txn {
            let stored = records::stored_key(key);
            txn.depend_on(KeyRange::new(stored.clone(), successor(&stored)));
            room.take(if has_room { 0 } else { pair.as_ref().map_or(0, records::weight) })?;
        }
        self.read.insert(key.clone(), pair.clone());
        Ok(pair)
    }

    /// Reads keys in batches, for later calls of [`get`](Self::get).
    pub(crate) async fn prefetch(&mut self, mut keys: Vec<Bytes>, room: &mut Room<'_>) -> Result<(), Stop> {
        keys.retain(|key| !self.read.contains_key(key) && !self.ahead.contains_key(key));
        keys.sort();
        keys.dedup();
        if keys.len() < 2 {
            return Ok(());
        }
        for keys in keys.chunks(MAX_AHEAD) {
            let stored = Vec::from_iter(keys.iter().map(|key| records::stored_key(key)));
            let mut found = self.snapshot.batch_get_versioned(stored.clone()).await?;
            for (key, stored) in keys.iter().zip(stored) {
                let pair = found.remove(&stored).map(records::decode);
                room.take(pair.as_ref().map_or(0, records::weight))?;
                self.ahead.insert(key.clone(), pair);
            }
        }
        Ok(())
    }

    /// Begins a scan. The commit validates the whole range, even if the scan stops early.
    pub fn pages(&self, keys: &KeyRange, is_backward: bool) -> Pages {
        let rest = Some(records::stored_range(keys)).filter(|range| !range.is_empty());
        if let (Some(txn), Some(range)) = (&self.txn, &rest) {
            txn.depend_on(range.clone());
        }
        Pages { rest, is_backward }
    }

    /// Returns how many keys are left in a scan.
    pub async fn count(&self, mut pages: Pages) -> Result<i64, txn::Error> {
        if !self.has_writes()
            && let Some(rest) = pages.rest.take()
        {
            return Ok(self.snapshot.count(rest).await? as i64);
        }
        let mut count = 0;
        while let Some(pairs) = self.next(&mut pages, usize::MAX, true).await? {
            count += pairs.len() as i64;
        }
        Ok(count)
    }

    /// Returns the next pairs of a scan, or `None` at its end. These are at most `limit` stored pairs, and the own
    /// writes among them. With `keys_only`, only the keys of the pairs are valid.
    pub async fn next(
        &self,
        pages: &mut Pages,
        limit: usize,
        keys_only: bool,
    ) -> Result<Option<Vec<KeyValue>>, txn::Error> {
        let Some(range) = pages.rest.take() else { return Ok(None) };
        let is_backward = pages.is_backward;
        let (found, rest) =
            self.snapshot.scan_versioned(range.clone(), VersionScan { limit, is_backward, keys_only }).await?;
        let covered = match &rest {
            None => range,
            Some(rest) if is_backward => KeyRange::new(rest.end.clone(), range.end),
            Some(rest) => KeyRange::new(range.start, rest.start.clone()),
        };
        pages.rest = rest;
        let mut pairs: Vec<KeyValue> = found.into_iter().map(records::decode).collect();

        if self.has_writes() {
            let start = covered.start.strip_prefix(KEYS).unwrap_or_default();
            let end = covered.end.strip_prefix(KEYS).map_or(Bound::Unbounded, Bound::Excluded);
            pairs.retain(|pair| !self.own.contains_key(&pair.key));
            pairs.extend(self.own.range::<[u8], _>((Bound::Included(start), end)).filter_map(|(_, pair)| pair.clone()));
            pairs.sort_by(|one, other| if is_backward { other.key.cmp(&one.key) } else { one.key.cmp(&other.key) });
        }
        Ok(Some(pairs))
    }
}
