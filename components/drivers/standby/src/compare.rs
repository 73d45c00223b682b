//! Compares all keys of two snapshots, and finds the writes that make the second one equal to the first (M12, M13,
//! M15).
//!
//! A full sync applies these writes to copy the primary to the standby. A failover applies them to roll the standby
//! back to an older snapshot of its own. `verify` only counts them.
//!
//! Some values depend on the timestamps of their cluster, such as those with an etcd revision, and so must change when
//! they are copied to another cluster. `form.rs` converts them into this *form of a copy*.

use std::cmp::Ordering;
use std::collections::VecDeque;
use std::sync::OnceLock;

use futures::TryStreamExt;
use futures::future::try_join;
use layer::{BoxFuture, in_parallel};
use txn::{Client, LongRead, Snapshot, VersionScan};
use types::{Growth, KeyRange, Timestamp};

use crate::error::{Error, Result, retry};
use crate::form::{Form, Pair, is_local};
use crate::owner::{Owner, Write};

/// The most regions that are compared at a time.
const WORKERS: usize = 4;
const PAGE: VersionScan = VersionScan { limit: 4096, is_backward: false, keys_only: false };

/// One side of a comparison: a cluster at one timestamp. The caller protects that timestamp from GC.
#[derive(Clone, Copy)]
pub(crate) struct Side<'a> {
    pub(crate) client: &'a Client,
    pub(crate) at: Timestamp,
    /// Whether the pairs are compared as they are stored. Otherwise they are first converted into the form of a copy.
    pub(crate) is_stored: bool,
}

/// A key in which the two sides differ.
pub(crate) struct Difference {
    /// The write that would make the `found` side equal to the `wanted` side.
    pub(crate) write: Write,
    /// Whether the `found` side has a value.
    is_found: bool,
}

/// A callback for each compared page.
type OnPage<'a> = &'a (dyn Fn(Vec<Difference>) -> BoxFuture<'a, Result<()>> + Sync);

/// Compares all keys, and passes the differences to `on_page`. Returns the number of pairs on the `wanted` side.
pub(crate) async fn compare(wanted: Side<'_>, found: Side<'_>, on_page: OnPage<'_>) -> Result<u64> {
    let form = &Form::new(wanted.client);
    let compare_part = |range: KeyRange| async move {
        let (mut wanted, mut found) = (Pages::new(wanted, form, &range), Pages::new(found, form, &range));
        loop {
            try_join(wanted.fill(), found.fill()).await?;
            if wanted.pairs.is_empty() && found.pairs.is_empty() {
                return Ok(wanted.count);
            }
            on_page(differences(&mut wanted, &mut found)).await?;
        }
    };
    let parts = Vec::from_iter(wanted.client.parts(KeyRange::all()).await?.into_iter().map(compare_part));
    in_parallel(WORKERS, parts.into_iter()).try_collect::<Vec<u64>>().await.map(|counts| counts.iter().sum())
}

/// Makes a standby equal to the snapshot of `client` at `at`, and returns the number of pairs in that snapshot. The
/// writes take many transactions, so the standby's stored replication record must already mark it as inconsistent
/// (*torn*). `growth` is the class of the puts, and `on_progress` is called after each page that is done.
///
/// Once full disks have refused a page, the comparison goes on without puts. It deletes each key that differs, because
/// that may free the space for the next try. It then ends with the refusal.
pub(crate) async fn full_sync(
    client: &Client,
    at: Timestamp,
    owner: &Owner<'_>,
    growth: Growth,
    on_progress: &(dyn Fn() + Sync),
) -> Result<u64> {
    let read = &LongRead::begin(&owner.site.client).await?;
    let found = Side { client: &owner.site.client, at: read.timestamp(), is_stored: true };
    let refusal = &OnceLock::new();
    let load = move |page: Vec<Difference>| -> BoxFuture<'_, Result<()>> {
        Box::pin(async move {
            if refusal.get().is_none() {
                match owner.load(&Vec::from_iter(page.iter().map(|it| it.write.clone())), growth).await {
                    Err(error @ Error::Full(_)) => drop(refusal.set(error)),
                    outcome => outcome?,
                }
            }
            if refusal.get().is_some() {
                let stale = page.into_iter().filter(|difference| difference.is_found);
                owner.delete_on_full_disks(stale.map(|it| it.write.0)).await?;
            }
            read.note_progress();
            on_progress();
            Ok(())
        })
    };
    let pairs = compare(Side { client, at, is_stored: false }, found, &load).await?;
    refusal.get().cloned().map_or(Ok(pairs), Err)
}

/// Reads one side of a comparison within one range, page by page.
struct Pages<'a> {
    snapshot: Snapshot,
    form: Option<&'a Form>,
    rest: Option<KeyRange>,
    pairs: VecDeque<Pair>,
    count: u64,
}

impl<'a> Pages<'a> {
    fn new(side: Side<'_>, form: &'a Form, range: &KeyRange) -> Self {
        let snapshot = side.client.snapshot(side.at);
        let form = if side.is_stored { None } else { Some(form) };
        Self { snapshot, form, rest: Some(range.clone()), pairs: VecDeque::new(), count: 0 }
    }

    /// Reads pages until `pairs` is not empty, or the range has ended.
    async fn fill(&mut self) -> Result<()> {
        while self.pairs.is_empty()
            && let Some(range) = self.rest.clone()
        {
            let (snapshot, form, range) = (&self.snapshot, self.form, &range);
            let read = || async move {
                let (mut page, rest) = snapshot.scan_versioned(range.clone(), PAGE).await?;
                page.retain(|pair| !is_local(&pair.key));
                match form {
                    Some(form) => Ok((form.page(snapshot, page).await?, rest)),
                    None => Ok((page.into_iter().map(|pair| (pair.key, pair.value)).collect(), rest)),
                }
            };
            let (pairs, rest): (Vec<Pair>, _) = retry(read).await?;
            self.count += pairs.len() as u64;
            (self.pairs, self.rest) = (pairs.into(), rest);
        }
        Ok(())
    }

    fn needs_page(&self) -> bool {
        self.pairs.is_empty() && self.rest.is_some()
    }
}

/// Consumes pairs of both sides in key order, until one side needs its next page. Returns the keys that differ.
fn differences(wanted: &mut Pages<'_>, found: &mut Pages<'_>) -> Vec<Difference> {
    let mut differences = Vec::new();
    while !wanted.needs_page() && !found.needs_page() {
        let order = match (wanted.pairs.front(), found.pairs.front()) {
            (Some(wanted), Some(found)) => wanted.0.cmp(&found.0),
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (None, None) => break,
        };
        let old = if order.is_ge() { found.pairs.pop_front() } else { None };
        match if order.is_le() { wanted.pairs.pop_front() } else { None } {
            new if new == old => {}
            Some((key, value)) => differences.push(Difference { write: (key, Some(value)), is_found: old.is_some() }),
            None => differences.extend(old.map(|(key, _)| Difference { write: (key, None), is_found: true })),
        }
    }
    differences
}
