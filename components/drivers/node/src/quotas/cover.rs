//! The stored keys of a prefix, and the proof that the stores' answers have measured each of them once.

use types::{ClusterKind, KeyRange};

/// Returns the range of the stored keys that have a plain prefix.
pub(super) fn stored(kind: ClusterKind, prefix: &[u8]) -> KeyRange {
    let plain = KeyRange::prefix(prefix);
    if kind == ClusterKind::TXN { mvcc::key::encode_range(&plain.start, &plain.end) } else { plain }
}

/// Returns a checksum of a range: the hash of its end minus the hash of its start. So the checksums of adjoining ranges
/// add up to the checksum of their union.
pub(super) fn cover(range: &KeyRange) -> u32 {
    // The empty start and the open end are both empty keys, but must have different hashes.
    let end = range.end_bound().map_or(1, crc32fast::hash);
    end.wrapping_sub(crc32fast::hash(&range.start))
}

/// Returns whether the parts with these checksums hold each key of a range exactly once. An election, a split or a
/// store that does not answer leaves a gap or an overlap.
pub(super) fn is_covered(range: &KeyRange, covers: impl Iterator<Item = u32>) -> bool {
    covers.fold(0, u32::wrapping_add) == cover(range)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_parts_without_a_gap_and_an_overlap_cover_a_prefix() {
        let covers = |prefix: &str, parts: &[(&'static str, &'static str)]| {
            let covers = parts.iter().map(|(start, end)| cover(&KeyRange::new(*start, *end)));
            is_covered(&stored(ClusterKind::Raw, prefix.as_bytes()), covers)
        };
        assert!(covers("a", &[("am", "b"), ("a", "am")]) && covers("", &[("", "m"), ("m", "")]));
        assert!(!covers("a", &[("a", "am")]) && !covers("a", &[("a", "b"), ("am", "b")]));
        assert!(!covers("", &[]) && !covers("", &[("", ""), ("", "")]));
    }
}
