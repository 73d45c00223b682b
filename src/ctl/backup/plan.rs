//! What a backup or a restore will take, before it begins: its workers, its rate and its time (K23).

use std::time::Duration;

use backup::{BackupError, DEFAULT_RATE, WORKERS, manifest_share};
use bytes::Bytes;
use client::admin::{AdminClient, AskError};
use overview::answers::Region;
use types::{ClusterKind, KeyRange};

use crate::ctl::keys::Notation;
use crate::ctl::output::{bytes, duration};

/// With more workers the program would need more than 256 MiB.
const MAX_WORKERS: usize = 5;
/// What one worker reads and writes in a second on a small machine.
const READ_RATE: u64 = 16 << 20;
const WRITE_RATE: u64 = 5 << 20;
/// The ranges that a refusal proposes fill their manifests to this share: the data grow, and the sizes are estimates.
const RANGE_SHARE: f64 = 0.7;
/// The census takes the regions in pages, so it holds few of them, and ends with the range.
const PAGE_REGIONS: usize = 1024;
/// A store that is silent for so long is left out of the estimate.
const USAGE_TIMEOUT: Duration = Duration::from_secs(2);

/// The speed of a copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Speed {
    pub workers: usize,
    /// The default limit of a backup.
    pub rate: u64,
}

impl Speed {
    /// A user who may not list the stores gets the speed of three.
    pub(super) async fn of(admin: &AdminClient, workers: Option<u8>) -> Self {
        let stores = if admin.is_caller_limited() { Vec::new() } else { admin.stores().await.unwrap_or_default() };
        Self::of_stores(stores.iter().filter(|store| store.store.state_name == "Up").count(), workers)
    }

    fn of_stores(stores: usize, workers: Option<u8>) -> Self {
        let stores = stores.max(WORKERS);
        let rate = DEFAULT_RATE * stores as u64 / WORKERS as u64;
        Self { workers: workers.map_or(stores.min(MAX_WORKERS), usize::from), rate }
    }

    pub(super) fn of_backup(self, amount: u64, limit: Option<u64>) -> String {
        self.estimate("the backup has about", amount, READ_RATE, limit)
    }

    pub(super) fn of_restore(self, amount: u64, limit: Option<u64>) -> String {
        self.estimate("the restore has", amount, WRITE_RATE, limit)
    }

    fn estimate(self, subject: &str, amount: u64, of_worker: u64, limit: Option<u64>) -> String {
        let rate = (of_worker * self.workers as u64).min(limit.unwrap_or(u64::MAX)).max(1);
        let time = duration(Duration::from_secs(amount.div_ceil(rate).max(1)));
        format!("{subject} {}: that takes about {time}, at {}/s", bytes(amount), bytes(rate))
    }
}

/// The regions of a backup, by the sizes that their stores have reported.
#[derive(Debug, Default)]
pub(super) struct Census {
    pub bytes: u64,
    /// The most replicas of one region.
    replicas: usize,
    /// How many manifests they fill.
    manifests: f64,
    /// Where to cut them into backups that fit.
    borders: Vec<Bytes>,
}

impl Census {
    pub(super) async fn of(admin: &AdminClient, kind: ClusterKind, range: &KeyRange) -> Result<Self, AskError> {
        let is_raw = kind == ClusterKind::Raw;
        let stored = if is_raw { range.clone() } else { mvcc::key::encode_range(&range.start, &range.end) };
        let mut census = Self::default();
        let mut from = Some(stored.start.clone());
        while let Some(start) = from.take() {
            for region in admin.regions(&start, PAGE_REGIONS).await? {
                let Region { start_key, end_key, approximate_size, peers, .. } = region;
                census.replicas = census.replicas.max(peers.len());
                let border = if is_raw { start_key.0 } else { mvcc::key::decode(&start_key.0).unwrap_or_default() };
                // The sizes are rounded up to MiB, so an empty region has one.
                census.add(border, if approximate_size > 1 { approximate_size << 20 } else { 0 });
                from = Some(end_key.0).filter(|end| *end > start && stored.is_below_end(end));
                if from.is_none() {
                    break;
                }
            }
        }
        // The reports lag behind an import by a minute. The stores know their present sizes, but only by prefix.
        if *range == KeyRange::prefix(&range.start)
            && let Ok((usage, _)) = admin.with_timeout(USAGE_TIMEOUT).usage(&range.start, false, USAGE_TIMEOUT).await
        {
            let all = usage.other.bytes + usage.prefixes.iter().map(|row| row.amount.bytes).sum::<u64>();
            census.bytes = census.bytes.max(all / census.replicas.max(1) as u64);
        }
        Ok(census)
    }

    fn add(&mut self, start: Bytes, bytes: u64) {
        let share = manifest_share(bytes, start.len());
        if self.manifests >= RANGE_SHARE * (self.borders.len() + 1) as f64 {
            self.borders.push(start);
        }
        self.bytes += bytes;
        self.manifests += share;
    }

    /// Refuses a backup that could not end.
    pub(super) fn check(&self, keys: Notation) -> Result<(), BackupError> {
        if self.manifests <= 1.0 {
            return Ok(());
        }
        let borders = Vec::from_iter(self.borders.iter().map(|border| keys.quote(border)));
        Err(BackupError::Usage(format!(
            "the range has about {}, and its list of files would not fit one manifest: make {} backups with --from and \
             --to, with the borders {}",
            bytes(self.bytes),
            borders.len() + 1,
            borders.join(", ")
        )))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn the_speed_follows_the_stores() {
        let speeds = [1, 3, 4, 12].map(|stores| Speed::of_stores(stores, None)).map(|it| (it.workers, it.rate >> 20));
        assert_eq!(speeds, [(3, 32), (3, 32), (4, 42), (5, 128)]);
        let speed = Speed::of_stores(12, Some(12));
        let wanted = "the backup has about 1.00 TiB: that takes about 2 h 16 min, at 128.00 MiB/s";
        assert_eq!(speed.of_backup(1 << 40, Some(speed.rate)), wanted);
        assert!(speed.of_restore(0, None).ends_with("at 60.00 MiB/s"));
    }

    #[test]
    fn a_backup_that_cannot_end_is_refused_with_ranges_that_can() {
        let census = |regions: std::ops::Range<u64>, key_bytes: usize| {
            let mut census = Census::default();
            regions.for_each(|number| census.add(format!("{number:0key_bytes$}").into(), 256 << 20));
            census
        };
        census(0..8_000, 16).check(Notation::Escaped).unwrap();
        assert!(census(0..8_000, 1024).check(Notation::Escaped).is_err(), "long keys fill it sooner");
        let all = census(0..20_000, 16);
        assert!(all.check(Notation::Escaped).unwrap_err().to_string().contains("make 3 backups"));
        let first: u64 = str::from_utf8(&all.borders[0]).unwrap().parse().unwrap();
        census(0..first, 16).check(Notation::Escaped).unwrap();
    }
}
