//! The seam for threads.

use std::io;
use std::thread;

/// A thread that was started and can be waited for.
pub type Thread = thread::JoinHandle<()>;

/// The processor cores that this process may use, within its affinity and the quota of its control group.
pub fn cores() -> usize {
    thread::available_parallelism().map_or(1, usize::from)
}

/// Starts threads. Code that starts threads gets a spawner, so a test can refuse or count them.
pub trait Spawner: Send + Sync + 'static {
    /// Starts a thread that does `work`.
    ///
    /// # Errors
    /// The operating system's, when it cannot start another thread.
    fn spawn(&self, name: &str, work: Box<dyn FnOnce() + Send>) -> io::Result<Thread>;
}

/// Starts threads of the operating system.
#[derive(Clone, Copy, Debug, Default)]
pub struct ThreadSpawner;

impl Spawner for ThreadSpawner {
    fn spawn(&self, name: &str, work: Box<dyn FnOnce() + Send>) -> io::Result<Thread> {
        thread::Builder::new().name(name.to_owned()).spawn(work)
    }
}
