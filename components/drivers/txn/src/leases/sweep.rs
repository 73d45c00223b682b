//! The *sweep*: a background pass that removes stale entries from the key lists of leases (X19).
//!
//! Each lease has a *list* with one *entry* for each of its keys. A write that takes a key from its lease may leave the
//! entry behind, which is then *stale*. A lease that is kept alive for ever would collect such entries without bound.
//!
//! A *ticket* is an entry that is written ahead of its key's put, so it looks stale while that put is on its way.
//! Before the sweep deletes a ticket, it *seals* the lease at the key's region leader, which then refuses all puts with
//! older tickets.

use std::time::Duration;

use observe::LeaseMetrics;
use slog::{Logger, warn};
use types::{KeyRange, planted, successor};

use super::registry::{Leases, options};
use super::tickets::sealed_claims;
use crate::claims::claims;
use crate::error::Error;
use crate::snapshot::{Snapshot, VersionScan, Versioned};
use crate::transaction::Transaction;

/// The scan for one page of entries. Each page is swept in one transaction.
const PAGE: VersionScan = VersionScan { limit: 256, is_backward: false, keys_only: false };
/// The pause after a page, for each entry that is checked and stays. Stale and young entries cause no pause, so the
/// sweep gets quicker when they pile up.
const PAUSE: Duration = Duration::from_millis(2);

impl Leases {
    /// Returns a handle for the same leases, whose reaper (the task that revokes expired leases) also sweeps their
    /// lists. The sweep rests for `period` between two passes. It leaves entries that are younger than `period` alone,
    /// because most of those are used again.
    #[must_use]
    pub fn with_sweep(mut self, period: Duration) -> Self {
        self.sweep_period = Some(period);
        self
    }

    /// Sweeps the lists again and again. Skips its work while `is_mine` returns false. Two sweeps at a time only waste
    /// work.
    pub(super) async fn sweep(&self, is_mine: impl Fn() -> bool, metrics: &LeaseMetrics, logger: &Logger) {
        let Some(period) = self.sweep_period else { return };
        let mut rest = None;
        let mut pause = period;
        loop {
            self.client.host().sleep(pause).await;
            pause = period;
            if !is_mine() {
                continue;
            }
            let is_first_page = rest.is_none();
            let range = rest.clone().unwrap_or_else(|| self.records.all_listed());
            let swept = async {
                let (snapshot, page, beyond) = self.page(range, period).await?;
                // Advance the position before the listed keys are read. Otherwise one unavailable region would stop the
                // sweep at this page for ever.
                rest = match beyond {
                    // A pass ends at the entry that was the last one at its start. Otherwise it could follow new
                    // entries for ever, and would never return to the earlier ones.
                    Some(beyond) if is_first_page => up_to_last_key(&snapshot, beyond).await?,
                    beyond => beyond,
                };
                Ok::<_, Error>((page.len(), self.remove_stale(&snapshot, &page).await?))
            };
            match swept.await {
                Ok((listed, removed)) => {
                    metrics.swept.inc_by(removed as u64);
                    pause = if rest.is_some() { PAUSE * (listed - removed) as u32 } else { period };
                }
                Err(error) => warn!(logger, "the sweep of the lists of leases pauses"; "reason" => %error),
            }
        }
    }

    /// Sweeps the first page of entries now, whatever their age. Returns how many entries it has removed.
    #[doc(hidden)]
    pub async fn sweep_now(&self) -> Result<usize, Error> {
        let (snapshot, page, _) = self.page(self.records.all_listed(), Duration::ZERO).await?;
        self.remove_stale(&snapshot, &page).await
    }

    /// Reads the first page of `range` in a fresh snapshot. Returns the snapshot, the entries of the page that are at
    /// least `min_age` old, and the rest of the range if there is one.
    async fn page(
        &self,
        range: KeyRange,
        min_age: Duration,
    ) -> Result<(Snapshot, Vec<Versioned>, Option<KeyRange>), Error> {
        let cluster = self.client.cluster().in_background();
        let snapshot = Snapshot::new(cluster.clone(), cluster.timestamp().await?);
        let (mut page, rest) = snapshot.scan_versioned(range, PAGE).await?;
        page.retain(|entry| snapshot.timestamp().since(entry.commit) >= min_age);
        Ok((snapshot, page, rest))
    }

    /// Deletes the stale entries of a page. Returns how many it has deleted.
    async fn remove_stale(&self, snapshot: &Snapshot, page: &[Versioned]) -> Result<usize, Error> {
        let cluster = snapshot.cluster.clone();
        let start_ts = snapshot.timestamp();
        let mut listed = Vec::from_iter(page.iter().map(|entry| (entry.key.clone(), entry.value.clone())));
        // Find the stale entries by a plain read first, and seal only their leases. A seal makes the leased puts that
        // are on their way retry.
        let mut stale = claims(snapshot, &listed).await?;
        stale.retain(|(_, attachment)| attachment.is_stale());
        if !planted!("sweep-unfenced") {
            listed.retain(|(name, _)| stale.iter().any(|(entry, _)| entry.name == name));
            stale = sealed_claims(snapshot, &listed).await?;
            stale.retain(|(_, attachment)| attachment.is_stale());
        }
        // The transaction takes the snapshot's timestamp, which is also that of the seal, as its start timestamp. A
        // ticket that was written again after the seal is still valid, and makes this commit fail with a conflict. The
        // `planted!` line is a deliberate bug for tests, and does nothing in production.
        planted!("sweep-blind", start_ts = cluster.timestamp().await?);
        let txn = Transaction::new(cluster, options(), Some(start_ts));
        stale.iter().for_each(|(entry, attachment)| self.unlist(&txn, entry, attachment));
        match txn.commit().await {
            // The next pass finds the entries that are still stale.
            Err(error) if error.is_conflict() => Ok(0),
            result => result.map(|_| stale.len()),
        }
    }
}

/// Cuts a range behind its last key. Returns `None` if the range has no key.
async fn up_to_last_key(snapshot: &Snapshot, range: KeyRange) -> Result<Option<KeyRange>, Error> {
    let scan = VersionScan { limit: 1, is_backward: true, keys_only: true };
    let (last, _) = snapshot.scan_versioned(range.clone(), scan).await?;
    Ok(last.first().map(|last| KeyRange::new(range.start, successor(&last.key))))
}
