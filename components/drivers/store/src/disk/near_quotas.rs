//! The keys whose quotas are nearly used, as the coordinator's leader has last named them (J21).

use std::time::Duration;

use parking_lot::Mutex;
use types::{Instant, KeyRange};

/// The list counts for so long. The leader repeats it with each measurement, and measures nothing after the last quota
/// is removed.
const VALIDITY: Duration = Duration::from_secs(60);

/// Ranges of stored keys, and the time at which they were named.
#[derive(Default)]
pub(crate) struct NearQuotas(Mutex<(Vec<KeyRange>, Instant)>);

impl NearQuotas {
    pub(crate) fn set(&self, ranges: Vec<KeyRange>, now: Instant) {
        *self.0.lock() = (ranges, now);
    }

    /// The smallest part of a range that holds all its keys with such a quota, if it has any.
    pub(crate) fn part_of(&self, range: &KeyRange, now: Instant) -> Option<KeyRange> {
        let (ranges, named_at) = &*self.0.lock();
        if now.since(*named_at) > VALIDITY {
            return None;
        }
        let parts = || ranges.iter().filter(|near| near.overlaps(range)).map(|near| near.intersect(range));
        let start = parts().map(|part| part.start).min()?;
        // An empty end is open, and so lies behind all others.
        let end = parts().map(|part| part.end).max_by_key(|end| (end.is_empty(), end.clone()))?;
        Some(KeyRange { start, end })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_spans_the_near_keys_of_its_range_while_the_list_is_repeated() {
        let near = NearQuotas::default();
        let now = Instant::ORIGIN;
        near.set(vec![KeyRange::prefix("b"), KeyRange::prefix("d"), KeyRange::new("x", "")], now);
        let part = |start: &'static str, end: &'static str| near.part_of(&KeyRange::new(start, end), now);
        assert_eq!(part("a", "c"), Some(KeyRange::new("b", "c")));
        assert_eq!(part("bb", "m"), Some(KeyRange::new("bb", "e")));
        assert_eq!(part("c", ""), Some(KeyRange::new("d", "")));
        assert_eq!(part("e", "x"), None);
        assert_eq!(near.part_of(&KeyRange::all(), now + 2 * VALIDITY), None);
    }
}
