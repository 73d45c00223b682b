//! Hashes and checks all passwords on one thread, so that logins cannot take more than one core (J17).
//!
//! The logins of one user name from one IP address (a *machine*) form a queue, and run one at a time. So a client that
//! guesses passwords fills only its own queue. A cache of the last good password makes repeated logins cheap.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Weak, mpsc};

use etcd::Error;
use parking_lot::Mutex;
use rights::{Password, Secret};
use ring::hmac;
use runtime::{Spawner, ThreadSpawner};
use tokio::sync::{OwnedMutexGuard, oneshot};

use crate::access::random_secret;

/// The limits on the number of queues: in all, and for one IP address. Each queue has at most one job at the thread.
const MAX_QUEUES: usize = 256;
const MAX_QUEUES_OF_MACHINE: usize = 64;
/// At most this many logins wait in one queue.
const MAX_WAITING: usize = 8192;
/// The cache is cleared at this size. A policy cannot hold more users with a password, so only deleted users can fill
/// the cache.
const MAX_KNOWN: usize = 4096;
/// With this nice value the thread gets a quarter of a busy core. With a smaller part, logins would time out on a busy
/// server.
const NICENESS: i32 = 5;

pub(super) type Machine = Option<IpAddr>;
type Queue = tokio::sync::Mutex<()>;
type Job = Box<dyn FnOnce() + Send>;

pub(super) struct Logins {
    queues: Mutex<BTreeMap<(Machine, String), Weak<Queue>>>,
    /// The cache. For each user it has the stored hash, and the HMAC of the password that has matched this hash.
    known: Arc<Mutex<BTreeMap<String, (Password, Secret)>>>,
    key: hmac::Key,
    /// Sends jobs to the thread. The thread starts with the first job, and ends when this sender is dropped.
    jobs: Mutex<Option<mpsc::Sender<Job>>>,
}

impl Logins {
    pub(super) fn new() -> Self {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &random_secret().0);
        Self { queues: Mutex::default(), known: Arc::default(), key, jobs: Mutex::default() }
    }

    /// Hashes a new password. All new passwords from one IP address share a queue, which has the empty user name.
    pub(super) async fn hash(&self, from: Machine, password: String, level: u32) -> Result<Password, Error> {
        let turn = self.queue(from, "")?.lock_owned().await;
        self.run(turn, move || Password::at_level(level, &password, random_secret())).await
    }

    /// Returns whether `guess` is the password of the hash `stored`.
    pub(super) async fn fits(&self, from: Machine, name: &str, guess: String, stored: Password) -> Result<bool, Error> {
        let turn = self.queue(from, name)?.lock_owned().await;
        // Look at the cache only at the head of the queue. If a right password were answered before the wait, the lack
        // of a quick answer would reveal a wrong guess without the cost of a hash.
        let mut digest = Secret::default();
        digest.0.copy_from_slice(hmac::sign(&self.key, guess.as_bytes()).as_ref());
        if self.known.lock().get(name) == Some(&(stored, digest)) {
            return Ok(true);
        }
        let known = Arc::clone(&self.known);
        let name = name.to_owned();
        let check = move || {
            let fits = stored.fits(&guess);
            if fits {
                let mut known = known.lock();
                if known.len() >= MAX_KNOWN {
                    known.clear();
                }
                known.insert(name, (stored, digest));
            }
            fits
        };
        self.run(turn, check).await
    }

    fn queue(&self, from: Machine, name: &str) -> Result<Arc<Queue>, Error> {
        let key = (from, name.to_owned());
        let mut queues = self.queues.lock();
        if let Some(queue) = queues.get(&key).and_then(Weak::upgrade) {
            return if Arc::strong_count(&queue) > MAX_WAITING { Err(Error::TooManyRequests) } else { Ok(queue) };
        }
        queues.retain(|_, queue| queue.strong_count() > 0);
        let of_machine = queues.keys().filter(|(machine, _)| *machine == from).count();
        if queues.len() >= MAX_QUEUES || of_machine >= MAX_QUEUES_OF_MACHINE {
            return Err(Error::TooManyRequests);
        }
        let queue = Arc::new(Queue::new(()));
        queues.insert(key, Arc::downgrade(&queue));
        Ok(queue)
    }

    /// Runs `work` on the thread. The queue stays locked until the work ends, even if the caller disconnects.
    async fn run<T: Send + 'static>(
        &self,
        turn: OwnedMutexGuard<()>,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        let (done, result) = oneshot::channel();
        self.send(Box::new(move || {
            let _ = done.send(work());
            drop(turn);
        }));
        result.await.map_err(|_| Error::TooManyRequests)
    }

    /// Sends a job to the thread, and starts the thread if necessary. Drops the job if the system cannot start a
    /// thread.
    fn send(&self, job: Job) {
        let mut jobs = self.jobs.lock();
        if jobs.is_none() {
            let (sender, waiting) = mpsc::channel::<Job>();
            let work = move || {
                // On Linux each thread has its own priority.
                let _ = rustix::process::nice(NICENESS);
                waiting.into_iter().for_each(|job| job());
            };
            *jobs = ThreadSpawner.spawn("passwords", Box::new(work)).ok().map(|_| sender);
        }
        if let Some(jobs) = &*jobs {
            let _ = jobs.send(job);
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use futures::FutureExt;
    use futures::future::BoxFuture;

    use super::*;

    /// Returns `Logins` whose jobs the test runs itself, so that it sees each hash.
    fn without_thread() -> (Logins, mpsc::Receiver<Job>) {
        let (sender, jobs) = mpsc::channel();
        (Logins { jobs: Mutex::new(Some(sender)), ..Logins::new() }, jobs)
    }

    fn poll(login: &mut BoxFuture<'_, Result<bool, Error>>) -> Option<Result<bool, Error>> {
        login.now_or_never()
    }

    #[test]
    fn many_logins_cost_one_hash_and_each_wrong_guess_costs_one() {
        let (logins, jobs) = without_thread();
        let stored = Password::new("right", Secret([1; 32]));
        let login = |guess: &str, stored: Password| logins.fits(None, "one", guess.to_owned(), stored).boxed();
        let mut all = Vec::from_iter((0..5000).map(|_| login("right", stored)));
        assert!(all.iter_mut().all(|login| poll(login).is_none()));
        jobs.try_recv().unwrap()();
        assert!(all.iter_mut().all(|login| poll(login) == Some(Ok(true))));
        assert!(jobs.try_recv().is_err());

        for _ in 0..2 {
            assert_eq!(poll(&mut login("wrong", stored)), None);
            let mut next = login("right", stored);
            assert_eq!(poll(&mut next), None, "the wrong guess keeps its turn after its caller has left");
            let elsewhere = logins.fits(Some([127, 0, 0, 2].into()), "one", "right".to_owned(), stored);
            assert_eq!(elsewhere.now_or_never(), Some(Ok(true)));
            jobs.try_recv().unwrap()();
            assert_eq!(poll(&mut next), Some(Ok(true)));
        }
        assert_eq!(poll(&mut login("right", Password::default())), None, "the cache is of the old password");
    }

    #[test]
    fn the_queues_are_bounded_and_no_machine_takes_all() {
        let logins = Logins::new();
        let queue = |machine: u8, name: usize| logins.queue(Some([127, 0, 0, machine].into()), &name.to_string()).ok();
        let held = [1, 2, 3, 4, 5].map(|machine| Vec::from_iter((0..999).filter_map(|name| queue(machine, name))));
        assert_eq!(held.each_ref().map(Vec::len), [64, 64, 64, 64, 0]);
        assert_eq!(Vec::from_iter((0..9999).filter_map(|_| queue(1, 0))).len(), MAX_WAITING - 1);
        drop(held);
        assert!(queue(5, 0).is_some());
    }
}
