//! Hashing a region, so that replicas can be compared.

use engine::{Family, HashTask, IterRange, meta};
use xxhash_rust::xxh3::Xxh3Default;

/// The hash of a region at one index: of its descriptor, and of every key and value of its range in all column
/// families. The system region has its records instead (C1).
///
/// Two replicas that applied the same entries have the same hash. Reads the whole region: not for a poller.
///
/// # Errors
/// The engine's.
pub fn hash_region(task: &HashTask) -> engine::Result<u64> {
    let mut hash = Xxh3Default::new();
    hash.update(&meta::encode_descriptor(&task.descriptor));
    if task.descriptor.is_system() {
        for (key, value) in meta::read_records(&*task.data, task.descriptor.id)? {
            add_pair(&mut hash, &key, &value);
        }
        return Ok(hash.digest());
    }
    for family in Family::OF_REGIONS {
        let range = IterRange { skip_cache: true, ..IterRange::new(task.descriptor.range.clone()) };
        let mut iter = task.data.iter(family, range)?;
        let mut valid = iter.seek_to_first()?;
        while valid {
            hash.update(&[family.number()]);
            add_pair(&mut hash, iter.key(), iter.value());
            valid = iter.next()?;
        }
    }
    Ok(hash.digest())
}

fn add_pair(hash: &mut Xxh3Default, key: &[u8], value: &[u8]) {
    // Lengths first: else the border between two neighbours could move unnoticed.
    for part in [key, value] {
        hash.update(&(part.len() as u64).to_be_bytes());
        hash.update(part);
    }
}
