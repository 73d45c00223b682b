//! A cache of the changes, with their values, that the polls of watches have read last. Several watches of one range
//! then share the reads of the engine (W10).

use std::collections::BTreeMap;

use proto::txn::Change;

use super::Listed;
use crate::feed_reads::change_bytes;

const MAX_BYTES: usize = 4 << 20;

/// The cached changes. Each is at or below a resolved ts, so neither it nor the version before it can change, and no
/// entry goes stale.
#[derive(Default)]
pub(crate) struct Recent {
    /// The key is the commit timestamp and the row, and whether the change includes the previous value.
    changes: BTreeMap<(Listed, bool), Change>,
    bytes: usize,
}

impl Recent {
    pub(crate) fn get(&self, listed: &Listed, has_previous: bool) -> Option<Change> {
        self.changes.get(&(listed.clone(), has_previous)).cloned()
    }

    pub(crate) fn add(&mut self, listed: &Listed, has_previous: bool, change: &Change) {
        let bytes = |((_, row), _): &(Listed, bool), change: &Change| row.len() + change_bytes(change);
        let key = (listed.clone(), has_previous);
        let added = bytes(&key, change);
        let is_new = self.changes.insert(key, change.clone()).is_none();
        self.bytes += if is_new { added } else { 0 };
        while self.bytes > MAX_BYTES
            && let Some((key, oldest)) = self.changes.pop_first()
        {
            self.bytes -= bytes(&key, &oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use types::Timestamp;

    use super::*;

    #[test]
    fn the_oldest_changes_go_and_a_previous_value_is_kept_apart() {
        let listed = |commit_ts| (Timestamp(commit_ts), "row".into());
        let change = Change { value: Some(vec![0; MAX_BYTES / 3].into()), ..Change::default() };
        let mut recent = Recent::default();
        [1, 2, 2, 3].into_iter().for_each(|commit_ts| recent.add(&listed(commit_ts), false, &change));
        assert_eq!([1, 2, 3].map(|commit_ts| recent.get(&listed(commit_ts), false).is_some()), [false, true, true]);
        assert_eq!(recent.get(&listed(3), true), None);
    }
}
