//! Cuts a long run of writes into batches, of which each becomes one transaction or one request.
//!
//! For example, a restore has a million pairs. One transaction cannot hold them, and a transaction for each pair would
//! take hours. Restores, imports and the copy of all keys to a standby cluster all cut their pairs here. A batch whose
//! answer was lost may still be written later, on top of newer data. Each caller must prevent that by itself.

use std::iter::Peekable;

/// The size of a batch or of one of its items, or the limit of that size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchSize {
    /// The number of keys.
    pub pairs: usize,
    /// The bytes of the keys and of their values.
    pub bytes: usize,
}

impl BatchSize {
    /// A transaction within this limit fits one request. So it usually commits in one phase, and leaves no lock behind.
    pub const ONE_REQUEST: Self = Self { pairs: 512, bytes: 192 << 10 };

    /// Returns the size of one pair.
    pub const fn of_pair(bytes: usize) -> Self {
        Self { pairs: 1, bytes }
    }

    /// Cuts items into batches within this limit, and keeps their order. An item above the limit gets a batch of its
    /// own. The items are read only as far as the batches are.
    pub fn cut<I: Iterator>(self, items: I, size: fn(&I::Item) -> Self) -> Batches<I> {
        Batches { items: items.peekable(), size, limit: self }
    }
}

/// The iterator of [`BatchSize::cut`]. No batch is empty.
pub struct Batches<I: Iterator> {
    items: Peekable<I>,
    size: fn(&I::Item) -> BatchSize,
    limit: BatchSize,
}

impl<I: Iterator> Iterator for Batches<I> {
    type Item = Vec<I::Item>;

    fn next(&mut self) -> Option<Self::Item> {
        let first = self.items.next()?;
        let BatchSize { mut pairs, mut bytes } = (self.size)(&first);
        let mut batch = vec![first];
        while let Some(size) = self.items.peek().map(self.size) {
            pairs += size.pairs;
            bytes += size.bytes;
            if pairs > self.limit.pairs || bytes > self.limit.bytes {
                break;
            }
            batch.extend(self.items.next());
        }
        Some(batch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_ends_at_either_limit_and_a_large_item_goes_alone() {
        let limit = BatchSize { pairs: 3, bytes: 10 };
        let batches = limit.cut([1, 1, 1, 4, 6, 1, 11, 0, 2].into_iter(), |bytes| BatchSize::of_pair(*bytes));
        assert_eq!(Vec::from_iter(batches), [&[1, 1, 1][..], &[4, 6], &[1], &[11], &[0, 2]]);
        assert_eq!(limit.cut(std::iter::empty(), |bytes| BatchSize::of_pair(*bytes)).count(), 0);
    }
}
