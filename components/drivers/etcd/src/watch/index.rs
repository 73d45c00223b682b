//! An index that finds the watchers of a key among all watchers of a stream.
//!
//! Nearly all watches are for one key or for a prefix. So the index files each range under the longest prefix that
//! encloses it, and a lookup tries each prefix length that is in use.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use types::KeyRange;

/// Maps the length of a prefix, and then the prefix, to the ids of its watchers. The watchers of single keys are filed
/// under the length `None`.
#[derive(Default)]
pub struct Index(BTreeMap<Option<usize>, BTreeMap<Bytes, BTreeSet<i64>>>);

impl Index {
    pub fn insert(&mut self, keys: &KeyRange, id: i64) {
        let (length, name) = place(keys);
        self.0.entry(length).or_default().entry(name).or_default().insert(id);
    }

    pub fn remove(&mut self, keys: &KeyRange, id: i64) {
        let (length, name) = place(keys);
        let Some(names) = self.0.get_mut(&length) else { return };
        if names.get_mut(&name).is_some_and(|ids| ids.remove(&id) && ids.is_empty()) {
            names.remove(&name);
        }
        if names.is_empty() {
            self.0.remove(&length);
        }
    }

    /// Returns all watchers of a key. The result may also have watchers whose range is no prefix and lacks the key, so
    /// the caller must check each one.
    pub fn candidates(&self, key: &[u8]) -> impl Iterator<Item = i64> {
        let lengths = self.0.range(..=Some(key.len()));
        lengths.filter_map(|(length, names)| names.get(&key[..length.unwrap_or(key.len())])).flatten().copied()
    }
}

/// Returns where a range is filed: the length of its prefix (`None` for a single key), and the prefix or key.
fn place(KeyRange { start, end }: &KeyRange) -> (Option<usize>, Bytes) {
    let common = start.iter().zip(end).take_while(|(one, other)| one == other).count();
    let length = match (&start[common..], &end[common..]) {
        ([], [0]) => return (None, start.clone()),
        ([first, ..], [last]) if first.checked_add(1) == Some(*last) => common + 1,
        _ => common,
    };
    (Some(length), start.slice(..length))
}

#[cfg(test)]
mod tests {
    use types::seed::Rng;
    use types::successor;

    use super::*;

    #[test]
    fn each_watcher_of_a_key_is_found() {
        let mut rng = Rng::new(3);
        let mut key = || Bytes::from_iter((0..rng.below(4)).map(|_| [0, 1, 2, 255][rng.below(4) as usize]));
        let ranges = Vec::from_iter((0..500).map(|id| (KeyRange::new(key(), key()), id)));
        let mut index = Index::default();
        ranges.iter().for_each(|(keys, id)| index.insert(keys, *id));
        for key in (0..500).map(|_| key()) {
            let found = BTreeSet::from_iter(index.candidates(&key));
            assert!(ranges.iter().all(|(keys, id)| !keys.contains(&key) || found.contains(id)), "{key:?}");
        }
        ranges.iter().for_each(|(keys, id)| index.remove(keys, *id));
        assert!(index.0.is_empty());
    }

    #[test]
    fn no_watcher_of_another_key_or_prefix_is_visited() {
        let mut index = Index::default();
        for id in 1..5000 {
            let name = Bytes::from(format!("app/{id}/"));
            index.insert(&KeyRange::prefix(&name), id);
            index.insert(&KeyRange::new(name.clone(), successor(&name)), -id);
        }
        assert_eq!(Vec::from_iter(index.candidates(b"app/12/")), [-12, 12]);
        assert_eq!(Vec::from_iter(index.candidates(b"app/123/a")), [123]);
    }
}
