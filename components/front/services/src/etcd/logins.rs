//! All hashing of passwords, on one thread (J17).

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

/// The most queues, and the most of one machine. Each has at most one job at the thread.
const MAX_QUEUES: usize = 256;
const MAX_QUEUES_OF_MACHINE: usize = 64;
/// The most logins in a queue.
const MAX_WAITING: usize = 8192;
/// More users with a password do not fit a policy, so only deleted users fill the cache.
const MAX_KNOWN: usize = 4096;
/// The thread gets a quarter of a busy core. With less, a busy server would let logins time out.
const NICENESS: i32 = 5;

pub(super) type Machine = Option<IpAddr>;
type Queue = tokio::sync::Mutex<()>;
type Job = Box<dyn FnOnce() + Send>;

pub(super) struct Logins {
    queues: Mutex<BTreeMap<(Machine, String), Weak<Queue>>>,
    /// For each user: a stored hash, and the HMAC of the password that fits it.
    known: Arc<Mutex<BTreeMap<String, (Password, Secret)>>>,
    key: hmac::Key,
    /// The thread begins with the first job, and ends with this sender.
    jobs: Mutex<Option<mpsc::Sender<Job>>>,
}

impl Logins {
    pub(super) fn new() -> Self {
        let key = hmac::Key::new(hmac::HMAC_SHA256, &random_secret().0);
        Self { queues: Mutex::default(), known: Arc::default(), key, jobs: Mutex::default() }
    }

    /// Hashes a new password. All those of a machine share the queue of the empty name.
    pub(super) async fn hash(&self, from: Machine, password: String, level: u32) -> Result<Password, Error> {
        let turn = self.queue(from, "")?.lock_owned().await;
        self.run(turn, move || Password::at_level(level, &password, random_secret())).await
    }

    pub(super) async fn fits(&self, from: Machine, name: &str, guess: String, stored: Password) -> Result<bool, Error> {
        let turn = self.queue(from, name)?.lock_owned().await;
        // Only in the turn: otherwise the lack of a quick answer would tell of a wrong guess for free.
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

    /// The turn lasts to the end of the work, also if the caller leaves.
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

    /// Drops the job if the system gives no thread.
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

    /// The test stands in for the thread, and so sees each hash.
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
