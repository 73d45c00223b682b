//! What members send each other, with the disk that it comes from (D14).

use engine::StoreIdent;
use store::StoreHandle;
use types::StoreId;

/// Something on its way from one member to another. It opens only at a store that has [met](super::member::introduce)
/// its sender, and with the same disk: a [`Network`](super::Network) carries it and cannot forget to compare.
#[derive(Clone, Debug)]
pub struct Sealed<T> {
    from: StoreIdent,
    content: T,
}

impl<T> Sealed<T> {
    pub(crate) const fn new(from: StoreIdent, content: T) -> Self {
        Self { from, content }
    }

    /// The sender.
    pub const fn from(&self) -> StoreId {
        self.from.store
    }

    /// The sender with its disk, and the content: for a network that carries them as bytes.
    pub fn unseal(self) -> (StoreIdent, T) {
        (self.from, self.content)
    }

    /// What has come as bytes from this sender.
    pub const fn received(from: StoreIdent, content: T) -> Self {
        Self { from, content }
    }

    /// The content, for the store that it has come to; `None` when that store knows the sender by another disk, or not
    /// at all. Does not block.
    pub fn open(self, at: &StoreHandle) -> Option<T> {
        (at.instance_of(self.from.store) == Some(self.from.instance)).then_some(self.content)
    }
}
