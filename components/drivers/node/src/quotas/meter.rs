//! A store's part in quotas: it measures the prefixes in the regions that it leads.
//!
//! Far from its quota, a prefix is measured by the engine's estimate, which costs next to nothing. Near its quota, the
//! meter also [counts](super::count) each *piece*, which is the part of the prefix in one region. A piece is then
//! charged with its last count and the growth of its estimate since, but never with more than the estimate.

use std::collections::BTreeMap;

use bytes::Bytes;
use parking_lot::Mutex;
use proto::cluster::prefix_sizes::Size;
use proto::cluster::{PrefixSizes, Prefixes};
use region::Role;
use store::{RegionView, StoreHandle};
use types::{ClusterKind, KeyRange, Term, Timestamp};

use super::count::{Count, Counted};
use super::cover::{cover, stored};

/// After each measurement the counts may read so many bytes. Urgent counts may read more.
const CALM_BYTES: u64 = 4 << 20;
const URGENT_BYTES: u64 = 64 << 20;
/// The pieces take turns in slices of so many bytes, so that a small prefix does not wait for a large one.
const SLICE_BYTES: u64 = 1 << 20;
/// A slice costs at least so much, also if it finds no key.
const LEAST_SLICE_BYTES: u64 = 16 << 10;
/// A new safe point makes a count urgent if it may free one in so many bytes of the piece.
const URGENT_SHARE: u64 = 8;

/// Measures the prefixes with quotas at one store. All functions block.
pub struct Meter {
    compresses: bool,
    pieces: Mutex<Pieces>,
    /// Held while the counts read. It has the number of slices so far.
    slices: Mutex<u64>,
}

/// By the start and the end of their ranges.
type Pieces = BTreeMap<(Bytes, Bytes), Piece>;

/// Changes with each write of a region. A new term stands for the writes that a raft snapshot may have brought.
type Writes = (Term, u64);

#[derive(Default)]
struct Piece {
    estimate: u64,
    /// The sum of all rises of the estimate. A fall is no gain: a compaction removes what no count has charged.
    growth: u64,
    writes: Writes,
    last: Option<(Begun, Counted)>,
    running: Option<(Begun, Count)>,
    /// The number of its last slice.
    turn: u64,
}

/// The state of a piece at the beginning of a count.
#[derive(Clone, Copy)]
struct Begun {
    growth: u64,
    writes: Writes,
    safe_point: Timestamp,
}

/// How soon a piece must be counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Need {
    Urgent,
    Calm,
}

impl Meter {
    /// `compresses` says whether the state engine compresses its data.
    pub fn new(compresses: bool) -> Self {
        Self { compresses, pieces: Mutex::default(), slices: Mutex::default() }
    }

    /// Answers the coordinator's leader, and tells the store which keys are near their quotas. Call
    /// [`count`](Self::count) afterwards.
    ///
    /// # Errors
    /// When the engine fails.
    pub fn measure(&self, store: &StoreHandle, question: &Prefixes) -> engine::Result<PrefixSizes> {
        let mut led = store.regions();
        led.retain(|view| view.role == Role::Leader && !view.descriptor.is_system());
        led.sort_by(|one, other| one.descriptor.range.start.cmp(&other.descriptor.range.start));
        let joined = joined(&led);
        let estimate = |part: &KeyRange| store.engines().state.approximate_bytes(part);

        let mut earlier = self.pieces.lock();
        let mut pieces = Pieces::new();
        let mut near = Vec::new();
        let mut sizes = Vec::new();
        for (at, prefix) in question.prefixes.iter().enumerate() {
            let wanted = stored(store.kind(), prefix);
            let mut size = Size::default();
            if question.are_near.get(at) == Some(&true) {
                for (view, part) in parts(&led, &wanted, |view| &view.descriptor.range) {
                    // Nested prefixes may have the same piece.
                    let name = (part.start.clone(), part.end.clone());
                    let piece = pieces.entry(name).or_insert_with_key(|name| earlier.remove(name).unwrap_or_default());
                    let written_keys = store.region_flow(view.descriptor.id).unwrap_or_default().written_keys;
                    piece.note(estimate(&part)?, (view.term, written_keys));
                    piece.add_to(&mut size);
                    size.cover = size.cover.wrapping_add(cover(&part));
                }
                near.push(wanted);
            } else {
                for (_, part) in parts(&joined, &wanted, |range| range) {
                    size.bytes += estimate(&part)?;
                    size.cover = size.cover.wrapping_add(cover(&part));
                }
            }
            sizes.push(size);
        }
        *earlier = pieces;
        store.set_near_quotas(near);
        Ok(PrefixSizes { sizes })
    }

    /// Goes on with the counts, for a bounded number of bytes. `safe_point` is the GC safe point that the store knows.
    /// Returns at once while another call is running.
    ///
    /// # Errors
    /// When the engine fails. The piece's count then begins again in its next turn.
    pub fn count(&self, store: &StoreHandle, safe_point: Timestamp) -> engine::Result<()> {
        let Some(mut slices) = self.slices.try_lock() else { return Ok(()) };
        let of_versions = (store.kind() == ClusterKind::TXN).then_some(safe_point);
        let mut read_bytes = 0;
        while read_bytes < URGENT_BYTES {
            let least_need = if read_bytes < CALM_BYTES { Need::Calm } else { Need::Urgent };
            let (name, begun, mut count) = {
                let mut pieces = self.pieces.lock();
                let due = pieces.iter_mut().filter_map(|(name, piece)| Some((piece.need(safe_point)?, name, piece)));
                let next = due.filter(|(need, ..)| *need <= least_need).min_by_key(|(_, _, piece)| piece.turn);
                let Some((_, name, piece)) = next else { break };
                *slices += 1;
                piece.turn = *slices;
                let (begun, count) = piece.running.take().unwrap_or_else(|| {
                    let range = KeyRange::new(name.0.clone(), name.1.clone());
                    let begun = Begun { growth: piece.growth, writes: piece.writes, safe_point };
                    (begun, Count::new(range, of_versions, self.compresses))
                });
                (name.clone(), begun, count)
            };
            // Without the lock, so that no measurement waits for the disk.
            let mut left_bytes = SLICE_BYTES;
            let counted = count.advance(&*store.engines().state.snapshot(), &mut left_bytes)?;
            read_bytes += (SLICE_BYTES - left_bytes).max(LEAST_SLICE_BYTES);
            if let Some(piece) = self.pieces.lock().get_mut(&name).filter(|piece| piece.turn == *slices) {
                match counted {
                    Some(counted) => piece.last = Some((begun, counted)),
                    None => piece.running = Some((begun, count)),
                }
            }
        }
        Ok(())
    }
}

impl Piece {
    fn note(&mut self, estimate: u64, writes: Writes) {
        self.growth += estimate.saturating_sub(self.estimate);
        self.estimate = estimate;
        self.writes = writes;
    }

    fn add_to(&self, size: &mut Size) {
        let Some((begun, counted)) = self.last else {
            size.bytes += self.estimate;
            size.awaits_count |= self.estimate > 0;
            return;
        };
        let bytes = self.estimate.min(counted.bytes + (self.growth - begun.growth));
        let staying_bytes = counted.bytes - counted.waiting_bytes + (self.growth - begun.growth);
        size.bytes += bytes;
        size.waiting_bytes += bytes.saturating_sub(staying_bytes);
        size.uncharged_bytes += self.estimate - bytes;
    }

    /// `None` if a new count would find the same as the last one.
    fn need(&self, safe_point: Timestamp) -> Option<Need> {
        let Some((begun, counted)) = self.last else { return Some(Need::Urgent) };
        let may_free =
            if safe_point > begun.safe_point { counted.waiting_bytes + (self.growth - begun.growth) } else { 0 };
        if may_free > counted.bytes / URGENT_SHARE {
            return Some(Need::Urgent);
        }
        // The estimate also rises without a write, for example when a flush adds the blocks' own bytes.
        (may_free > 0 || self.writes != begun.writes || self.growth != begun.growth).then_some(Need::Calm)
    }
}

/// Joins the ranges of adjoining regions, so that the engine is asked once for all of them.
fn joined(sorted: &[RegionView]) -> Vec<KeyRange> {
    let mut ranges = Vec::from_iter(sorted.iter().map(|view| view.descriptor.range.clone()));
    ranges.dedup_by(|next, last| {
        let adjoins = last.end_bound() == Some(&next.start[..]);
        if adjoins {
            last.end = next.end.clone();
        }
        adjoins
    });
    ranges
}

/// The items whose ranges overlap the wanted one, each with that overlap.
fn parts<'a, T>(
    sorted: &'a [T],
    wanted: &'a KeyRange,
    range: fn(&T) -> &KeyRange,
) -> impl Iterator<Item = (&'a T, KeyRange)> {
    let first = sorted.partition_point(|item| !range(item).is_below_end(&wanted.start));
    sorted[first..]
        .iter()
        .map(move |item| (item, range(item).intersect(wanted)))
        .take_while(|(_, part)| !part.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAFE_POINT: Timestamp = Timestamp(5);
    const WRITES: Writes = (Term(1), 7);

    /// A piece with an estimate of 1,000 bytes, and a count of 400.
    fn counted(waiting_bytes: u64) -> Piece {
        let mut piece = Piece::default();
        piece.note(1000, WRITES);
        let begun = Begun { growth: piece.growth, writes: WRITES, safe_point: SAFE_POINT };
        Piece { last: Some((begun, Counted { bytes: 400, waiting_bytes })), ..piece }
    }

    #[test]
    fn a_piece_is_charged_with_its_count_and_its_growth_up_to_its_estimate() {
        let mut piece = counted(100);
        let charged = [1000, 1200, 900, 1000, 500].map(|estimate| {
            let mut size = Size::default();
            piece.note(estimate, WRITES);
            piece.add_to(&mut size);
            assert_eq!(size.bytes + size.uncharged_bytes, estimate);
            (size.bytes, size.waiting_bytes)
        });
        assert_eq!(charged, [(400, 100), (600, 100), (600, 100), (700, 100), (500, 0)]);
    }

    #[test]
    fn a_piece_is_counted_again_only_after_a_change() {
        let later = SAFE_POINT.next();
        assert_eq!(Piece::default().need(SAFE_POINT), Some(Need::Urgent));
        assert_eq!(counted(100).need(SAFE_POINT), None);
        let needs = [0, 10, 100].map(|waiting_bytes| counted(waiting_bytes).need(later));
        assert_eq!(needs, [None, Some(Need::Calm), Some(Need::Urgent)]);
        let mut written = counted(0);
        written.note(1000, (Term(1), 8));
        assert_eq!(written.need(SAFE_POINT), Some(Need::Calm));
    }
}
