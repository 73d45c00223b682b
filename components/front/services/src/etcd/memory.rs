//! Makes calls at the etcd port wait for the memory of their answers, in the order of their arrival (E16).
//!
//! The size of an answer becomes known only while the keys are read. So a call takes memory as it reads. If there is
//! none, the call gives back what it has, joins a queue, and runs again from the start when it is the first there.
//! Running again is safe for a write too, because memory is always refused before the commit.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use store::MemoryBudget;
use tokio::sync::{Mutex, MutexGuard, Semaphore, SemaphorePermit};
use tokio::time::{sleep, timeout};
use types::RequestError;

use crate::kv::{Answers, Reservation};

/// At most this many calls wait in a queue. Each also counts against the server's limit of requests in progress.
const MAX_WAITING: usize = 4096;
const MAX_WAIT: Duration = Duration::from_secs(60);
/// The first call in the queue checks at this interval whether memory is free.
const PAUSE: Duration = Duration::from_millis(5);
/// If an answer of at most this size is refused memory, its call tries the budget `Pool::spare` before it joins the
/// queue. So it does not wait behind large answers.
const SHORT_BYTES: usize = 1 << 20;

/// A budget of memory for answers, with the queue of the calls that wait for it.
pub(super) struct Pool {
    answers: Arc<Answers>,
    /// A further, smaller budget for answers of at most `SHORT_BYTES`.
    spare: Arc<Answers>,
    /// Each call in the queue holds one permit of this semaphore.
    places: Semaphore,
    /// The first call in the queue holds this mutex, and the others wait for it in order.
    first: Mutex<()>,
}

/// A memory permit: one call's part of a pool.
pub(super) struct Permit<'a> {
    pool: &'a Pool,
    pub(super) reservation: Arc<Reservation>,
    /// The bytes that the last run needed when it was refused memory, or 0 if it was not refused.
    lacking: AtomicUsize,
    turn: Option<(SemaphorePermit<'a>, MutexGuard<'a, ()>)>,
}

impl Pool {
    pub(super) fn new(answers: Arc<Answers>) -> Self {
        Self { spare: answers.quarter(), answers, places: Semaphore::new(MAX_WAITING), first: Mutex::new(()) }
    }

    pub(super) fn permit(&self) -> Permit<'_> {
        Permit { pool: self, reservation: self.answers.reserve(), lacking: AtomicUsize::new(0), turn: None }
    }
}

impl Permit<'_> {
    fn is_short(&self) -> bool {
        Arc::ptr_eq(self.reservation.answers(), &self.pool.spare)
    }

    /// Takes memory for more bytes of the answer. A call that has no memory yet is refused while others wait.
    pub(super) fn take(&self, bytes: usize) -> Result<(), RequestError> {
        let has_begun = self.turn.is_some() || self.reservation.is_taken();
        let may_take = if self.is_short() {
            self.reservation.bytes() + bytes <= SHORT_BYTES
        } else {
            has_begun || self.pool.places.available_permits() == MAX_WAITING
        };
        let taken = if may_take {
            self.reservation.take(bytes)
        } else {
            Err(RequestError::ServerIsBusy { reason: "earlier calls wait for memory" })
        };
        if let Err(RequestError::ServerIsBusy { .. }) = taken {
            self.lacking.store(self.reservation.bytes() + bytes, Ordering::Relaxed);
        }
        taken
    }

    /// Waits for memory after a failed run. Returns true if the run failed for lack of memory, and there is now room to
    /// run again.
    pub(super) async fn wait(&mut self) -> bool {
        let lacking = std::mem::take(self.lacking.get_mut());
        let pool = self.pool;
        if (1..=SHORT_BYTES).contains(&lacking) && self.turn.is_none() && !self.is_short() {
            self.reservation = pool.spare.reserve();
            return true;
        }
        // Give the old memory back before the wait. Calls that kept their memory would wait for each other for ever.
        self.reservation = pool.answers.reserve();
        let wait = async {
            if self.turn.is_none() {
                self.turn = Some((pool.places.try_acquire().ok()?, pool.first.lock().await));
            }
            while !pool.answers.has_room(2 * lacking) {
                sleep(PAUSE).await;
            }
            Some(())
        };
        lacking > 0 && timeout(MAX_WAIT, wait).await == Ok(Some(()))
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn only_a_short_answer_passes_one_that_waits() {
        let pool = Pool::new(Answers::new(100 << 20, 1000 << 20));
        let [held, mut large, mut later] = [(); 3].map(|()| pool.permit());
        assert!(held.take(30 << 20).is_ok() && large.take(500 << 20).is_err());
        let mut first = large.wait().boxed();
        assert_eq!((&mut first).now_or_never(), None);
        assert!(later.take(1).is_err() && later.wait().await && later.take(SHORT_BYTES).is_ok());
        assert!(later.take(1).is_err());
        let mut second = later.wait().boxed();
        drop(held);
        assert_eq!((&mut second).now_or_never(), None);
        assert!(first.await && large.take(500 << 20).is_ok());
        assert!(large.take(501 << 20).is_err() && !large.wait().await, "no wait helps an answer above its own bound");
        drop(large);
        assert!(second.await && later.take(2 << 20).is_ok());
    }
}
