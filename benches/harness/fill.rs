//! Writes the keys that a turn needs before it begins.

use std::ops::Range;
use std::time::Duration;

use futures::{StreamExt, stream};
use tokio::runtime::Runtime;

/// Reads go to so many keys in each region.
pub const READ_KEYS: u64 = 4096;
/// Reads begin when the flushes and compactions of their fill have rested for so long.
pub const AFTER_FILL: Duration = Duration::from_millis(300);
/// The keys of one request, and the requests at once.
const BATCH_KEYS: u64 = 64;
const FILLERS: usize = 16;

/// Writes so many keys into each region. `write` gets a region and the numbers of some keys, and says whether it has
/// succeeded.
pub fn fill<F: Future<Output = bool>>(
    regions: usize,
    keys: u64,
    runtime: &Runtime,
    mut write: impl FnMut(usize, Range<u64>) -> F,
) -> Result<(), String> {
    let firsts = (0..keys).step_by(BATCH_KEYS as usize);
    let batches = firsts.flat_map(|first| (0..regions).map(move |region| (region, first)));
    let writes = batches.map(|(region, first)| write(region, first..keys.min(first + BATCH_KEYS)));
    let is_filled = runtime.block_on(stream::iter(writes).buffer_unordered(FILLERS).all(std::future::ready));
    if is_filled { Ok(()) } else { Err("a write of the fill failed".to_owned()) }
}
