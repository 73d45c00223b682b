//! A queue of jobs that would block a poller, and the threads that do them.
//!
//! Jobs come in bursts, when a poller ends a part of its round, and most jobs take less time than waking a thread. So a
//! push wakes at most one thread, and none while another one is waking up. A thread that takes a job wakes the next
//! thread if more jobs wait. A burst costs the pushing thread only one wake-up.

use std::collections::VecDeque;
use std::fmt;

use observe::QueueMetrics;
use parking_lot::{Condvar, Mutex};

/// Why a job was not accepted; gives it back.
#[derive(PartialEq, Eq, thiserror::Error)]
pub enum PushError<J> {
    /// The queue is at its bound.
    #[error("too many jobs wait; push this one again later")]
    Full(J),
    /// The queue is stopped.
    #[error("the queue is stopped; nothing that is pushed is done any more")]
    Stopped(J),
}

impl<J> fmt::Debug for PushError<J> {
    /// Names the reason only: few jobs can be printed.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Full(_) => "Full",
            Self::Stopped(_) => "Stopped",
        })
    }
}

struct Inner<J> {
    waiting: VecDeque<J>,
    /// Threads that wait for a job.
    idle: usize,
    /// Whether one of them was woken and has not come yet.
    is_waking: bool,
    is_stopped: bool,
}

impl<J> Inner<J> {
    /// Whether an idle thread is to be woken for what waits.
    fn wants_thread(&mut self) -> bool {
        let wanted = !self.is_waking && self.idle > 0 && !self.waiting.is_empty();
        self.is_waking |= wanted;
        wanted
    }
}

/// A bounded queue of jobs, done in the order in which they came: by threads ([`Jobs::run`]), or by a driver that
/// [takes](Jobs::take) them.
///
/// No lock is held while a job is done or dropped, so that it may push others.
pub struct Jobs<J> {
    inner: Mutex<Inner<J>>,
    has_jobs: Condvar,
    capacity: usize,
    metrics: QueueMetrics,
}

impl<J> Jobs<J> {
    /// A queue in which at most `capacity` jobs wait.
    ///
    /// # Panics
    /// When the capacity is zero: no job could ever wait.
    pub fn new(capacity: usize, metrics: QueueMetrics) -> Self {
        assert!(capacity > 0, "a queue without capacity takes no jobs");
        let inner = Inner { waiting: VecDeque::new(), idle: 0, is_waking: false, is_stopped: false };
        Self { inner: Mutex::new(inner), has_jobs: Condvar::new(), capacity, metrics }
    }

    /// Queues a job. Never blocks.
    ///
    /// # Errors
    /// The job comes back with the reason.
    pub fn push(&self, job: J) -> Result<(), PushError<J>> {
        self.push_within(job, self.capacity)
    }

    /// Queues a job also when the queue is full, for a caller that bounds its own jobs. A stopped queue drops the job.
    pub fn force_push(&self, job: J) {
        drop(self.push_within(job, usize::MAX));
    }

    fn push_within(&self, job: J, capacity: usize) -> Result<(), PushError<J>> {
        let wanted = {
            let mut inner = self.inner.lock();
            if inner.is_stopped {
                return Err(PushError::Stopped(job));
            }
            if inner.waiting.len() >= capacity {
                self.metrics.full.inc();
                return Err(PushError::Full(job));
            }
            inner.waiting.push_back(job);
            self.metrics.length.set(inner.waiting.len() as i64);
            inner.wants_thread()
        };
        if wanted {
            self.has_jobs.notify_one();
        }
        Ok(())
    }

    /// The oldest job, without waiting for one.
    pub fn take(&self) -> Option<J> {
        self.next(&mut self.inner.lock())
    }

    /// How many jobs wait.
    pub fn len(&self) -> usize {
        self.inner.lock().waiting.len()
    }

    /// Whether no job waits.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Does jobs until [`Jobs::stop`], waiting where there is none. Any number of threads may do so.
    pub fn run(&self, mut work: impl FnMut(J)) {
        while let Some(job) = self.wait() {
            work(job);
        }
    }

    /// The oldest job, as soon as there is one; nothing once the queue is stopped.
    fn wait(&self) -> Option<J> {
        let mut inner = self.inner.lock();
        let job = loop {
            if inner.is_stopped {
                return None;
            }
            if let Some(job) = self.next(&mut inner) {
                break job;
            }
            inner.idle += 1;
            self.has_jobs.wait(&mut inner);
            inner.idle -= 1;
            inner.is_waking = false;
        };
        let wanted = inner.wants_thread();
        drop(inner);
        if wanted {
            self.has_jobs.notify_one();
        }
        Some(job)
    }

    fn next(&self, inner: &mut Inner<J>) -> Option<J> {
        let job = inner.waiting.pop_front();
        self.metrics.length.set(inner.waiting.len() as i64);
        job
    }

    /// Stops the queue for good: threads leave behind their present job, those that wait are dropped, and nothing is
    /// accepted any more.
    pub fn stop(&self) {
        let waiting = {
            let mut inner = self.inner.lock();
            inner.is_stopped = true;
            self.metrics.length.set(0);
            std::mem::take(&mut inner.waiting)
        };
        self.has_jobs.notify_all();
        drop(waiting);
    }

    /// Whether [`Jobs::stop`] was called; for jobs that take long.
    pub fn is_stopped(&self) -> bool {
        self.inner.lock().is_stopped
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::sync::Arc;

    use crossbeam_channel::{Receiver, Sender, bounded};

    use super::*;
    use crate::spawn::{Spawner, Thread, ThreadSpawner};

    fn jobs(capacity: usize) -> Arc<Jobs<u32>> {
        Arc::new(Jobs::new(capacity, QueueMetrics::unregistered()))
    }

    /// A thread that tells of each of its jobs, and waits for leave to end it.
    fn thread(jobs: &Arc<Jobs<u32>>, began: &Sender<u32>, go_on: &Receiver<()>) -> Thread {
        let jobs = Arc::clone(jobs);
        let began = began.clone();
        let go_on = go_on.clone();
        let work = move |job| {
            began.send(job).unwrap();
            go_on.recv().unwrap();
        };
        ThreadSpawner.spawn("jobs", Box::new(move || jobs.run(work))).unwrap()
    }

    #[test]
    fn jobs_are_taken_in_order_within_a_bound() {
        let jobs = jobs(2);
        assert_eq!(jobs.take(), None);
        jobs.push(1).unwrap();
        jobs.push(2).unwrap();
        assert_eq!(jobs.push(3), Err(PushError::Full(3)));
        assert_eq!((jobs.metrics.length.get(), jobs.metrics.full.get()), (2, 1));
        assert_eq!(jobs.take(), Some(1));
        jobs.push(4).unwrap();
        assert_eq!((jobs.take(), jobs.take(), jobs.take()), (Some(2), Some(4), None));
        assert_eq!((jobs.len(), jobs.metrics.length.get()), (0, 0));
    }

    #[test]
    fn a_job_that_takes_long_holds_up_none_behind_it() {
        let jobs = jobs(10);
        let (began, begun) = bounded(10);
        let (go_on, leave) = bounded(10);
        let threads = [(); 2].map(|()| thread(&jobs, &began, &leave));
        // A burst wakes one thread, which wakes the other one.
        (1..=3).for_each(|job| jobs.push(job).unwrap());
        let mut first = [begun.recv().unwrap(), begun.recv().unwrap()];
        first.sort_unstable();
        assert_eq!((first, jobs.len()), ([1, 2], 1));
        go_on.send(()).unwrap();
        assert_eq!(begun.recv(), Ok(3));
        jobs.stop();
        (0..2).for_each(|_| go_on.send(()).unwrap());
        assert!(threads.into_iter().all(|thread| thread.join().is_ok()));
    }

    #[test]
    fn a_stopped_queue_ends_its_jobs_and_drops_the_rest() {
        let jobs = jobs(10);
        let (began, begun) = bounded(10);
        let (go_on, leave) = bounded(10);
        let thread = thread(&jobs, &began, &leave);
        jobs.push(1).unwrap();
        assert_eq!(begun.recv(), Ok(1));
        jobs.push(2).unwrap();
        jobs.stop();
        go_on.send(()).unwrap();
        assert!(thread.join().is_ok());
        drop(began);
        assert!(begun.recv().is_err(), "the second job was never begun");
        assert_eq!((jobs.push(3), jobs.len(), jobs.is_stopped()), (Err(PushError::Stopped(3)), 0, true));
    }
}
