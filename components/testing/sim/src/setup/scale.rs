//! The settings of production at a small scale, for runs about space (D18).
//!
//! Whether a full store survives depends on proportions. On a disk of 2 GiB the reserve has 205 MiB, an entry has up to
//! 8 MiB, and a region has 256 MiB. A run cannot write so much, so it divides all sizes by one number. It also shortens
//! `gc.life-time`, and the other periods of many minutes with it. Ticks and most short periods stay.

use std::time::Duration;

use super::shape::Shape;

/// Each byte stands for so many bytes of production.
pub(crate) const SCALE: u64 = 128;

/// The long periods are so many times shorter.
const HASTE: u32 = 60;

/// `gc.life-time`.
pub(crate) const LIFE_TIME: Duration = Duration::from_secs(600 / HASTE as u64);

/// Stands for 2 GiB.
pub(crate) const DISK_BYTES: u64 = (2 << 30) / SCALE;

impl Shape {
    /// Takes the settings of production to the shape's scale.
    pub(crate) fn scale_down(&mut self) {
        if self.scale == 1 {
            return;
        }
        let Self { store, placement, scale, .. } = self;
        let split = store::SplitConfig::default();
        store.split = split.with_region_bytes(split.region_bytes / *scale);
        for bytes in [
            &mut store.region.max_message_bytes,
            &mut store.region.max_entry_bytes,
            &mut store.region.max_apply_bytes,
            &mut store.region.max_uncommitted_bytes,
            &mut store.region.entry_cache_bytes,
            &mut store.region.compact_bytes,
            &mut store.region.max_log_bytes,
            &mut store.max_unwritten_bytes,
            &mut store.max_unflushed_log_bytes,
            &mut store.reserve.max_bytes,
            &mut store.snapshots.build.max_file_bytes,
            &mut store.snapshots.bytes_per_second,
        ] {
            *bytes /= *scale;
        }
        store.snapshots.build.inline_bytes /= *scale as usize;
        // A chunk of production would take more than a second.
        store.snapshots.send.chunk_bytes /= 16;
        for time in [
            &mut store.split.check_interval,
            &mut store.max_unflushed_age,
            &mut placement.replica_rest_time,
            &mut placement.split_merge_interval,
        ] {
            *time /= HASTE;
        }
        // On a full disk each upkeep lets one more write pass, so GC needs many upkeeps in a life time.
        store.upkeep_interval /= 5;
        placement.store_limit *= u64::from(HASTE);
    }
}
