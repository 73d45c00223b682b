//! Deletes the files of snapshots that are no longer needed.

use std::sync::{Arc, OnceLock};

use crossbeam_channel::{Receiver, Sender, unbounded};

/// Values that another thread drops. Dropping a snapshot deletes its files, which may take long, and all regions of a
/// poller would wait. Clones share the queue. Bounded by the limit of snapshots in flight.
#[derive(Clone, Default)]
pub(super) struct Discards {
    elsewhere: Arc<OnceLock<Sender<Box<dyn Send>>>>,
}

impl Discards {
    /// Returns a queue of discarded values, which the caller must drop. Before this call, and after the receiver is
    /// gone, a discarded value is dropped at once.
    ///
    /// # Panics
    /// When called twice.
    pub(super) fn take_over(&self) -> Receiver<Box<dyn Send>> {
        let (sender, discarded) = unbounded();
        assert!(self.elsewhere.set(sender).is_ok(), "one thread drops what is discarded");
        discarded
    }

    /// Drops something, elsewhere if there is such a place.
    pub(super) fn discard(&self, what: impl Send + 'static) {
        if let Some(elsewhere) = self.elsewhere.get() {
            drop(elsewhere.send(Box::new(what)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct Files(Sender<&'static str>);

    impl Drop for Files {
        fn drop(&mut self) {
            let _ = self.0.send("removed");
        }
    }

    #[test]
    fn what_is_discarded_goes_where_somebody_takes_it() {
        let (sender, removed) = unbounded();
        let discards = Discards::default();
        let discard = || discards.clone().discard(Files(sender.clone()));
        discard();
        assert_eq!(removed.len(), 1, "no thread takes it");
        let discarded = discards.take_over();
        discard();
        assert_eq!((removed.len(), discarded.len()), (1, 1), "not where it was discarded");
        drop(discarded.try_recv());
        assert_eq!(removed.len(), 2);
        drop(discarded);
        discard();
        assert_eq!(removed.len(), 3, "no thread takes it any more");
    }
}
