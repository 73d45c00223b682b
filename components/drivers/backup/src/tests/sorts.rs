//! The external sort (K22).

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::executor::block_on;
use types::KeyRange;
use types::seed::Rng;

use super::model::{MemoryScratch, some_bytes};
use crate::cluster::behind_part;
use crate::replay::ChangeSet;
use crate::sort::Sorter;

#[test]
fn the_parts_have_the_last_change_of_each_key_and_read_each_byte_at_most_once() {
    for seed in 0..200 {
        let rng = &mut Rng::new(seed);
        let scratch = MemoryScratch::default();
        let set_bytes = [1, 2_000, 100_000][rng.below(3) as usize];
        let mut sorter = Sorter::new(&scratch, 1 << 40, set_bytes);
        let mut expected = BTreeMap::new();
        for run in 0..rng.below(8) {
            let mut set = ChangeSet::default();
            for _ in 0..rng.below(100) {
                let key = some_bytes(rng);
                let bytes = [0, 10, 900, 5_000][rng.below(4) as usize];
                let value = (!rng.one_in(4)).then(|| Bytes::from(vec![run as u8; bytes]));
                set.insert(&key, value.clone());
                expected.insert(key, value);
            }
            block_on(sorter.add(set)).unwrap();
        }
        let mut found = Vec::new();
        let mut rest = Some(KeyRange::all());
        while let Some(range) = rest {
            let (part, set) = block_on(sorter.next_part(range.clone())).unwrap();
            assert!(set.bytes() < set_bytes + 5_200 && part.start == range.start, "seed {seed}");
            found.extend(set.into_changes().inspect(|(key, _)| assert!(part.contains(key), "seed {seed}")));
            rest = behind_part(&range, &part);
        }
        assert!(found == Vec::from_iter(expected), "seed {seed}");
        assert!(*scratch.1.lock() <= scratch.0.lock().len(), "seed {seed}");
    }
}
