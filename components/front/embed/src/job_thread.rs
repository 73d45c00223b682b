//! The thread for the work of a member with replicas that waits for the disk.

use std::sync::Arc;

use coordinator::discovery::Jobs;
use crossbeam_channel::{Sender, bounded, select, unbounded};
use store::StoreError;
use types::StoreId;

use crate::owned_thread::OwnedThread;

type Job = Box<dyn FnOnce() + Send>;

/// Runs jobs one after another. When it is dropped, the present job ends, and all others are dropped.
pub(crate) struct JobThread {
    /// Without a bound: each part of the member waits for its job before it gives the next one.
    jobs: Sender<Job>,
    _thread: OwnedThread,
}

impl JobThread {
    pub(crate) fn start(store: StoreId) -> Result<Self, StoreError> {
        let (jobs, waiting) = unbounded::<Job>();
        let (stop, stopped) = bounded::<()>(0);
        let work = move || {
            while let Ok(job) = select! { recv(stopped) -> _ => Err(()), recv(waiting) -> job => job.map_err(drop) } {
                job();
            }
            // A job holds its store, and must not stay in the channel.
            waiting.try_iter().for_each(drop);
        };
        Ok(Self { jobs, _thread: OwnedThread::start(&format!("jobs-{store}"), stop, work)? })
    }

    pub(crate) fn jobs(&self) -> Jobs {
        let jobs = self.jobs.clone();
        // After the thread's end the job is dropped here.
        Arc::new(move |job| drop(jobs.send(job)))
    }
}
