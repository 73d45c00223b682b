//! Keeps the large buffers of one backup or restore. The allocator returns a block of this size to the system at once,
//! so each new one would cost a fault for each of its pages.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use parking_lot::Mutex;

/// A full chunk fits, packed or plain, unless its last value is very large.
pub(crate) const BUFFER_BYTES: usize = 18 << 20;
/// Smaller contents get a buffer of their own size.
const SMALL_BYTES: usize = 4 << 20;
/// The most buffers that wait for their next use.
const MAX_SPARE: usize = 3;

type Spare = Mutex<Vec<Vec<u8>>>;

/// Large buffers that are used again. Clones share them. The default keeps none.
#[derive(Clone, Default)]
pub struct Buffers(Option<Arc<Spare>>);

impl Buffers {
    pub(crate) fn keeping() -> Self {
        Self(Some(Arc::default()))
    }

    /// An empty buffer with room for at least so many bytes.
    pub fn take(&self, bytes: usize) -> Vec<u8> {
        match self.0.as_ref().filter(|_| (SMALL_BYTES..=BUFFER_BYTES).contains(&bytes)) {
            Some(spare) => spare.lock().pop().unwrap_or_else(|| Vec::with_capacity(BUFFER_BYTES)),
            None => Vec::with_capacity(bytes),
        }
    }

    /// The content of a buffer. The buffer comes back when no part of the content is in use.
    pub fn share(&self, buffer: Vec<u8>) -> Bytes {
        match self.0.as_ref().filter(|_| buffer.capacity() == BUFFER_BYTES) {
            Some(spare) => Bytes::from_owner(Shared { buffer, spare: Arc::downgrade(spare) }),
            None => buffer.into(),
        }
    }

    /// Frees the buffers that are not in use.
    pub(crate) fn free(&self) {
        self.0.iter().for_each(|spare| spare.lock().clear());
    }
}

struct Shared {
    buffer: Vec<u8>,
    spare: Weak<Spare>,
}

impl AsRef<[u8]> for Shared {
    fn as_ref(&self) -> &[u8] {
        &self.buffer
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        let Some(spare) = self.spare.upgrade() else { return };
        let mut spare = spare.lock();
        if spare.len() < MAX_SPARE {
            self.buffer.clear();
            spare.push(std::mem::take(&mut self.buffer));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_few_large_buffers_come_back_empty_after_their_last_use() {
        let buffers = Buffers::keeping();
        let spare = || buffers.0.as_ref().map_or(0, |spare| spare.lock().len());
        let filled = |bytes| {
            let mut buffer = buffers.take(bytes);
            buffer.extend_from_slice(b"pairs");
            buffers.share(buffer)
        };
        drop([filled(SMALL_BYTES - 1), filled(BUFFER_BYTES + 1)]);
        let part = filled(BUFFER_BYTES).slice(..1);
        assert_eq!(spare(), 0);
        let place = part.as_ptr();
        drop(part);
        assert_eq!(spare(), 1);
        let again = filled(SMALL_BYTES);
        assert_eq!((again.as_ptr(), &again[..]), (place, &b"pairs"[..]));
        drop([BUFFER_BYTES; MAX_SPARE + 1].map(filled));
        assert_eq!(spare(), MAX_SPARE);
    }
}
