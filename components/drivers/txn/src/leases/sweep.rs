//! Removes stale entries from the lists of leases (X19). A write that takes a key from its lease may leave the entry,
//! and a lease that is renewed for ever would collect them.

use std::time::Duration;

use observe::LeaseMetrics;
use slog::{Logger, warn};
use types::{KeyRange, planted};

use super::registry::{Leases, options};
use super::tickets::sealed_claims;
use crate::claims::claims;
use crate::error::Error;
use crate::snapshot::{Snapshot, VersionScan, Versioned};
use crate::transaction::Transaction;

/// The entries of one transaction.
const PAGE: VersionScan = VersionScan { limit: 256, is_backward: false, keys_only: false };
/// The pause for each entry that stays. Stale entries cause none, so the sweep gets quicker when they pile up.
const PAUSE: Duration = Duration::from_millis(2);

impl Leases {
    /// The same leases, whose reaper sweeps their lists. It rests for `period` between two walks, and leaves younger
    /// entries alone: most of those are used again.
    #[must_use]
    pub fn with_sweep(mut self, period: Duration) -> Self {
        self.sweep_period = Some(period);
        self
    }

    /// Walks the lists again and again, while `is_mine` says yes. Two sweeps at a time only waste work.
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
            let range = rest.clone().unwrap_or_else(|| self.records.all_listed());
            let swept = async {
                let (snapshot, page, beyond) = self.page(range).await?;
                // Before the keys are read: one absent region must not stop the walk at its page.
                rest = beyond;
                Ok::<_, Error>((page.len(), self.remove_stale(&snapshot, &page, period).await?))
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

    /// Sweeps the first entries now, whatever their age. Returns how many it has removed.
    #[doc(hidden)]
    pub async fn sweep_now(&self) -> Result<usize, Error> {
        let (snapshot, page, _) = self.page(self.records.all_listed()).await?;
        self.remove_stale(&snapshot, &page, Duration::ZERO).await
    }

    /// The present, its first entries in a range, and the rest of the range.
    async fn page(&self, range: KeyRange) -> Result<(Snapshot, Vec<Versioned>, Option<KeyRange>), Error> {
        let cluster = self.client.cluster().in_background();
        let snapshot = Snapshot::new(cluster.clone(), cluster.timestamp().await?);
        let (page, rest) = snapshot.scan_versioned(range, PAGE).await?;
        Ok((snapshot, page, rest))
    }

    /// Returns how many entries it has removed.
    async fn remove_stale(&self, snapshot: &Snapshot, page: &[Versioned], min_age: Duration) -> Result<usize, Error> {
        let cluster = snapshot.cluster.clone();
        let start_ts = snapshot.timestamp();
        let old = page.iter().filter(|entry| start_ts.since(entry.commit) >= min_age);
        let mut listed = Vec::from_iter(old.map(|entry| (entry.key.clone(), entry.value.clone())));
        // A read first, because a seal refuses the puts of its lease that are on their way.
        let mut stale = claims(snapshot, &listed).await?;
        stale.retain(|(_, attachment)| attachment.is_stale());
        if !planted!("sweep-unfenced") {
            listed.retain(|(name, _)| stale.iter().any(|(entry, _)| entry.name == name));
            stale = sealed_claims(snapshot, &listed).await?;
            stale.retain(|(_, attachment)| attachment.is_stale());
        }
        // The transaction starts at the seal. So each ticket that the seal has not ended is a conflict.
        planted!("sweep-blind", start_ts = cluster.timestamp().await?);
        let txn = Transaction::new(cluster, options(), Some(start_ts));
        stale.iter().for_each(|(entry, attachment)| self.unlist(&txn, entry, attachment));
        match txn.commit().await {
            // The next walk finds what is still stale.
            Err(error) if error.is_conflict() => Ok(0),
            result => result.map(|_| stale.len()),
        }
    }
}
