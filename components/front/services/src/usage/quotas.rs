//! A store's part in quotas of disk space (J21). For each key prefix with a quota, the store measures the keys in the
//! regions that it leads, and the coordinator's leader adds these sizes up. The store also compacts prefixes that are
//! *full*, which means that they have used up their quota.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use client::admin::Borders;
use proto::cluster::prefix_sizes::Size;
use region::Role;
use store::StoreHandle;
use types::{ClusterKind, KeyRange};

/// A full prefix with more bytes than this is not compacted here. It waits for the engine's own compactions.
const MAX_COMPACTED_BYTES: u64 = 1 << 30;
/// The pause after a compaction is `PAUSE_FACTOR` times its duration, and at least `MIN_PAUSE`. `MAX_PAUSE` limits the
/// separate backoff of each prefix.
const PAUSE_FACTOR: u32 = 20;
const MIN_PAUSE: Duration = Duration::from_secs(10);
const MAX_PAUSE: Duration = Duration::from_secs(600);

fn stored(kind: ClusterKind, prefix: &[u8]) -> KeyRange {
    Borders::of(kind).stored_range(KeyRange::prefix(prefix))
}

/// Returns a checksum of a range: the hash of its end minus the hash of its start. So the checksums of adjoining ranges
/// add up to the checksum of their union.
fn cover(range: &KeyRange) -> u32 {
    // The empty start and the open end are both empty keys, but must have different hashes.
    let end = range.end_bound().map_or(1, crc32fast::hash);
    end.wrapping_sub(crc32fast::hash(&range.start))
}

/// Returns whether the answers of all stores have counted each key of a prefix exactly once. An election, a split or a
/// store that does not answer leaves a gap or an overlap.
pub fn is_covered(kind: ClusterKind, prefix: &[u8], sizes: impl Iterator<Item = Size>) -> bool {
    sizes.fold(0_u32, |sum, size| sum.wrapping_add(size.cover)) == cover(&stored(kind, prefix))
}

/// Returns, for each prefix, the estimated size of the part whose regions this store leads. Blocks.
///
/// # Errors
/// When the engine fails.
pub fn led_sizes(store: &StoreHandle, prefixes: &[Bytes]) -> engine::Result<Vec<Size>> {
    let led = store.regions().into_iter().filter(|view| view.role == Role::Leader && !view.descriptor.is_system());
    let mut ranges = Vec::from_iter(led.map(|view| view.descriptor.range.clone()));
    ranges.sort_by(|one, other| one.start.cmp(&other.start));
    // Join adjoining regions, so that the engine is asked once for all of them.
    ranges.dedup_by(|next, last| {
        let adjoins = last.end_bound() == Some(&next.start[..]);
        last.end = if adjoins { next.end.clone() } else { last.end.clone() };
        adjoins
    });
    let size = |prefix: &Bytes| {
        let wanted = stored(store.kind(), prefix);
        let first = ranges.partition_point(|range| !range.is_below_end(&wanted.start));
        let mut size = Size::default();
        for part in ranges[first..].iter().map(|range| range.intersect(&wanted)).take_while(|part| !part.is_empty()) {
            size.bytes += store.engines().state.approximate_bytes(&part)?;
            size.cover = size.cover.wrapping_add(cover(&part));
        }
        Ok(size)
    };
    prefixes.iter().map(size).collect()
}

/// Compacts full prefixes after deletes. Deleted keys count until a compaction, and a prefix without puts may never
/// get one.
#[derive(Default)]
pub struct Reclaimer {
    compacted: BTreeMap<Bytes, Compacted>,
    pause_end: Option<Instant>,
}

/// The last compaction of a prefix.
#[derive(Clone, Copy)]
struct Compacted {
    /// The count of deletes before the compaction. It includes the deletes of other keys in the same regions.
    deletes: u64,
    /// The least time until the next compaction of the prefix. It doubles after each compaction that frees nothing,
    /// because the deletes may all be those of other keys.
    pause: Duration,
    due: Instant,
}

impl Reclaimer {
    /// Compacts at most one of the full prefixes, if it has had deletes since its last compaction. Blocks.
    ///
    /// # Errors
    /// Why that compaction has failed.
    pub fn step(&mut self, store: &StoreHandle, full: &[Bytes]) -> Result<(), String> {
        self.compacted.retain(|prefix, _| full.contains(prefix));
        let began = Instant::now();
        if self.pause_end.is_some_and(|end| began < end) {
            return Ok(());
        }
        let changed = full.iter().filter_map(|prefix| {
            let range = stored(store.kind(), prefix);
            let (deletes, last) = (store.deletes_near(&range), self.compacted.get(prefix).copied());
            last.is_none_or(|last| last.deletes != deletes && last.due <= began)
                .then_some((last, prefix, range, deletes))
        });
        let next = changed.min_by_key(|(last, ..)| last.map(|last| last.due));
        let Some((last, prefix, range, deletes)) = next else { return Ok(()) };
        let size = || store.engines().state.approximate_bytes(&range).unwrap_or(u64::MAX);
        let before = size();
        let outcome = if before <= MAX_COMPACTED_BYTES { store.compact(&range) } else { Ok(()) };
        let pause = match last {
            Some(last) if size() > before - before / 100 => (2 * last.pause).min(MAX_PAUSE),
            _ => MIN_PAUSE,
        };
        self.compacted.insert(prefix.clone(), Compacted { deletes, pause, due: began + pause });
        self.pause_end = Some(Instant::now() + (PAUSE_FACTOR * began.elapsed()).max(MIN_PAUSE));
        outcome
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_parts_without_a_gap_and_an_overlap_cover_a_prefix() {
        let covers = |prefix: &str, parts: &[(&'static str, &'static str)]| {
            let sizes = parts.iter().map(|(start, end)| Size { bytes: 0, cover: cover(&KeyRange::new(*start, *end)) });
            is_covered(ClusterKind::Raw, prefix.as_bytes(), sizes)
        };
        assert!(covers("a", &[("am", "b"), ("a", "am")]) && covers("", &[("", "m"), ("m", "")]));
        assert!(!covers("a", &[("a", "am")]) && !covers("a", &[("a", "b"), ("am", "b")]));
        assert!(!covers("", &[]) && !covers("", &[("", ""), ("", "")]));
    }
}
