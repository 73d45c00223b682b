//! Work that must not hold up the caller's thread.

use std::io;

use backup::Work;
use futures::channel::oneshot;
use runtime::spawn::{Spawner, ThreadSpawner};

/// Does the work on a thread of its own, because a sync may take seconds.
pub(crate) async fn on_thread<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let (sender, receiver) = oneshot::channel();
    // The caller may have left.
    ThreadSpawner.spawn("backup-io", Box::new(move || drop(sender.send(work()))))?;
    receiver.await.map_err(io::Error::other)?
}

/// See [`Folder::compute`](backup::Folder::compute).
pub(crate) fn compute(work: Work) {
    // Without a thread the work is dropped, and its caller fails.
    drop(ThreadSpawner.spawn("backup-work", work));
}
