//! Values that no compression makes small.

use types::seed::Rng;

/// The same bytes for the same seed. `length` is a multiple of 8.
pub fn noise(seed: u64, length: usize) -> Vec<u8> {
    // Tests are not optimised, and an iterator of bytes would cost as much as the stores do.
    let (mut rng, mut bytes) = (Rng::new(seed), Vec::with_capacity(length));
    while bytes.len() < length {
        bytes.extend_from_slice(&rng.next_u64().to_be_bytes());
    }
    bytes
}
