//! How many pairs or locks one request asks for.

use proto::kvrpcpb::{KvPair, LockInfo};
use types::RequestError;

use crate::error::Error;

/// The most entries of a page.
pub const MAX_PAGE_LENGTH: usize = 4096;
/// The bytes that a page should have at most.
pub const PAGE_BYTES: usize = 4 << 20;
/// A few short entries say little about the next ones, so a page grows to at most so many times their number.
pub const GROWTH: usize = 32;
/// A refused page is followed by one that is so many times shorter.
const SHRINKAGE: usize = 16;

/// The length of the next page. A store may fill the whole page, so the client bounds its bytes: by the sizes in the
/// last page.
pub struct PageSize(usize);

impl PageSize {
    pub fn new(first: usize) -> Self {
        Self(first)
    }

    /// The length for a caller that wants at most so many entries.
    pub fn at_most(&self, wanted: usize) -> usize {
        self.0.min(wanted)
    }

    /// Learns from an answer: the bytes of each of its entries, and how many of the entries were of use.
    pub fn fit(&mut self, sizes: impl Iterator<Item = usize>, used: usize) {
        if let Some(largest) = sizes.max() {
            let most = self.0.max(GROWTH * used).min(MAX_PAGE_LENGTH);
            self.0 = (PAGE_BYTES / largest.max(1)).clamp(1, most);
        }
    }

    /// The answer to a request for `asked` entries. `None` if the store has refused it as too large: the next page is
    /// shorter.
    pub fn accept<T>(&mut self, asked: usize, result: Result<T, Error>) -> Result<Option<T>, Error> {
        match result {
            Err(error) if error.is_denied() => Err(error),
            Err(Error::Request(RequestError::Invalid { .. })) if asked > 1 => {
                self.0 = asked.div_ceil(SHRINKAGE);
                Ok(None)
            }
            result => result.map(Some),
        }
    }
}

/// The size of a pair, or of the lock in its place.
pub fn pair_bytes(pair: &KvPair) -> usize {
    let lock = pair.error.as_ref().and_then(|error| error.locked.as_deref());
    pair.key.len() + pair.value.len() + lock.map_or(0, lock_bytes)
}

pub fn lock_bytes(lock: &LockInfo) -> usize {
    lock.secondaries.iter().chain([&lock.key, &lock.primary_lock]).map(|key| size_of_val(key) + key.len()).sum()
}
