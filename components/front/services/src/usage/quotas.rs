//! A store's part in the measurement of quotas (J21).

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use client::admin::Borders;
use proto::cluster::prefix_sizes::Size;
use region::Role;
use store::StoreHandle;
use types::{ClusterKind, KeyRange};

/// A larger prefix waits for the engine's own compactions.
const MAX_COMPACTED_BYTES: u64 = 1 << 30;
/// The pause after a compaction is so many times as long as the compaction, and at least so long.
const PAUSE_FACTOR: u32 = 20;
const MIN_PAUSE: Duration = Duration::from_secs(10);
const MAX_PAUSE: Duration = Duration::from_secs(600);

fn stored(kind: ClusterKind, prefix: &[u8]) -> KeyRange {
    Borders::of(kind).stored_range(KeyRange::prefix(prefix))
}

/// The covers of ranges that adjoin add up to the cover of the whole.
fn cover(range: &KeyRange) -> u32 {
    // The empty start and the open end are not the same border.
    let end = range.end_bound().map_or(1, crc32fast::hash);
    end.wrapping_sub(crc32fast::hash(&range.start))
}

/// Whether the answers of all stores have counted each key of a prefix once. An election, a split or a silent store
/// leaves a gap or an overlap.
pub fn is_covered(kind: ClusterKind, prefix: &[u8], sizes: impl Iterator<Item = Size>) -> bool {
    sizes.fold(0_u32, |sum, size| sum.wrapping_add(size.cover)) == cover(&stored(kind, prefix))
}

/// The parts of each prefix whose regions the store leads. Blocks.
///
/// # Errors
/// The engine's.
pub fn led_sizes(store: &StoreHandle, prefixes: &[Bytes]) -> engine::Result<Vec<Size>> {
    let led = store.regions().into_iter().filter(|view| view.role == Role::Leader && !view.descriptor.is_system());
    let mut ranges = Vec::from_iter(led.map(|view| view.descriptor.range.clone()));
    ranges.sort_by(|one, other| one.start.cmp(&other.start));
    // One question to the engine for all regions that adjoin.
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
    /// The count of deletes before it. It includes those of other keys in the same regions.
    deletes: u64,
    /// So the pause doubles each time that a compaction frees nothing.
    pause: Duration,
    due: Instant,
}

impl Reclaimer {
    /// Compacts at most one of the prefixes. Blocks.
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
