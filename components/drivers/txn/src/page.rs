//! Chooses the length of a *page*: how many pairs or locks one request of a scan asks for.

use proto::kvrpcpb::{KvPair, LockInfo};
use types::RequestError;

use crate::error::Error;

/// The most entries in a page.
pub const MAX_PAGE_LENGTH: usize = 4096;
/// The bytes that a page should have at most.
pub const PAGE_BYTES: usize = 4 << 20;
/// A page grows to at most this many times the number of entries in the last one, because a few short entries say
/// little about the next ones.
pub const GROWTH: usize = 32;
/// After a store has refused a page as too large, the length is divided by this number.
const SHRINKAGE: usize = 16;

/// The length of the next page. A store may return as many entries as requested, whatever their size. So the client
/// bounds the bytes itself, by the sizes that it has seen in the last page.
pub struct PageSize(usize);

impl PageSize {
    pub fn new(first: usize) -> Self {
        Self(first)
    }

    /// Returns the length of the next page for a caller that needs at most `wanted` entries.
    pub fn at_most(&self, wanted: usize) -> usize {
        self.0.min(wanted)
    }

    /// Adapts the length to the last answer. `sizes` has the bytes of each of its entries. `used` is the number of
    /// those entries that the caller has not dropped: for example, a scan drops the pairs that follow a lock, and reads
    /// them again. The length rises to at most `GROWTH` times `used`.
    pub fn fit(&mut self, sizes: impl Iterator<Item = usize>, used: usize) {
        if let Some(largest) = sizes.max() {
            let most = self.0.max(GROWTH * used).min(MAX_PAGE_LENGTH);
            self.0 = (PAGE_BYTES / largest.max(1)).clamp(1, most);
        }
    }

    /// Takes the result of a request for `asked` entries. Returns `None` if the store has refused the page as too
    /// large. The caller then retries, and the next page is shorter.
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

/// Returns the size of a pair, or of the lock that the store has returned in its place.
pub fn pair_bytes(pair: &KvPair) -> usize {
    let lock = pair.error.as_ref().and_then(|error| error.locked.as_deref());
    pair.key.len() + pair.value.len() + lock.map_or(0, lock_bytes)
}

pub fn lock_bytes(lock: &LockInfo) -> usize {
    lock.secondaries.iter().chain([&lock.key, &lock.primary_lock]).map(|key| size_of_val(key) + key.len()).sum()
}
