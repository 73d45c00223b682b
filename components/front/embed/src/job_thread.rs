//! The thread for the work of a member with replicas that waits for the disk.

use std::sync::Arc;

use coordinator::discovery::Jobs;
use crossbeam_channel::{Sender, bounded, select, unbounded};
use runtime::spawn::{Spawner, Thread};
use store::StoreError;
use types::StoreId;

type Job = Box<dyn FnOnce() + Send>;

/// Runs jobs one after another. When it is dropped, the present job ends, and all others are dropped.
pub(crate) struct JobThread {
    /// Without a bound: each part of the member waits for its job before it gives the next one.
    jobs: Sender<Job>,
    stop: Option<Sender<()>>,
    thread: Option<Thread>,
}

impl JobThread {
    pub(crate) fn start(spawner: &dyn Spawner, store: StoreId) -> Result<Self, StoreError> {
        let ((jobs, waiting), (stop, stopped)) = (unbounded::<Job>(), bounded::<()>(0));
        let work = move || {
            while let Ok(job) = select! { recv(stopped) -> _ => Err(()), recv(waiting) -> job => job.map_err(drop) } {
                job();
            }
            // A job holds its store, and must not stay in the channel.
            waiting.try_iter().for_each(drop);
        };
        let thread = spawner.spawn(&format!("jobs-{store}"), Box::new(work)).map_err(StoreError::Thread)?;
        Ok(Self { jobs, stop: Some(stop), thread: Some(thread) })
    }

    pub(crate) fn jobs(&self) -> Jobs {
        let jobs = self.jobs.clone();
        // After the thread's end the job is dropped here.
        Arc::new(move |job| drop(jobs.send(job)))
    }
}

impl Drop for JobThread {
    fn drop(&mut self) {
        self.stop = None;
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}
