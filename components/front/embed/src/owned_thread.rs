//! A thread that ends with its owner.

use std::thread;

use runtime::spawn::{Spawner, Thread, ThreadSpawner};
use store::StoreError;

/// When it is dropped, it tells its thread to end, and waits for that.
pub(crate) struct OwnedThread(Option<(Box<dyn Send + Sync>, Thread)>);

impl OwnedThread {
    /// `work` must end when `stop` is dropped: that is the sender of a channel which `work` watches.
    pub(crate) fn start(
        name: &str,
        stop: impl Send + Sync + 'static,
        work: impl FnOnce() + Send + 'static,
    ) -> Result<Self, StoreError> {
        let thread = ThreadSpawner.spawn(name, Box::new(work)).map_err(StoreError::Thread)?;
        Ok(Self(Some((Box::new(stop), thread))))
    }
}

impl Drop for OwnedThread {
    fn drop(&mut self) {
        let Some((stop, thread)) = self.0.take() else { return };
        drop(stop);
        // A task may hold the last reference to its store. The thread then cannot wait for itself.
        if thread.thread().id() != thread::current().id() {
            // A panic of the thread was reported when it happened.
            drop(thread.join());
        }
    }
}
