//! Parallel clients that repeat a request, and their figures.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::task::JoinSet;

/// Keeps a client from spinning while its server is down.
const PAUSE_AFTER_ERROR: Duration = Duration::from_millis(20);

/// The leading bits of a latency that are kept. They bound the size of a tally, and its error to 0.2 %.
const LATENCY_BITS: u32 = 10;

/// The figures of a phase.
#[derive(Debug, Default)]
pub struct Tally {
    /// The requests that succeeded.
    pub requests: u64,
    /// The requests that failed.
    pub errors: u64,
    /// The cause of the first of those.
    pub first_error: Option<String>,
    /// The time until the last client had ended.
    pub elapsed: Duration,
    requests_by_micros: BTreeMap<u64, u64>,
}

impl Tally {
    fn note(&mut self, outcome: Result<(), String>, latency: Duration) {
        if let Err(cause) = outcome {
            self.errors += 1;
            self.first_error.get_or_insert(cause);
            return;
        }
        let micros = latency.as_micros() as u64;
        let dropped = (u64::BITS - micros.leading_zeros()).saturating_sub(LATENCY_BITS);
        *self.requests_by_micros.entry((micros >> dropped) << dropped).or_default() += 1;
        self.requests += 1;
    }

    /// Successful requests in a second.
    pub fn rate(&self) -> f64 {
        self.requests as f64 / self.elapsed.as_secs_f64().max(f64::EPSILON)
    }

    /// A percentile of the successful requests, if there are any.
    pub fn latency_ms(&self, percent: u64) -> Option<f64> {
        let mut seen = 0;
        for (micros, requests) in &self.requests_by_micros {
            seen += *requests;
            if seen * 100 >= self.requests * percent {
                return Some(*micros as f64 / 1000.0);
            }
        }
        None
    }
}

/// How far a phase is.
pub struct Progress {
    /// The share that is done.
    pub percent: u64,
    /// The requests that succeeded.
    pub requests: u64,
    /// The requests that failed.
    pub errors: u64,
}

#[derive(Clone, Copy)]
pub(super) enum Until {
    /// Or until the first error.
    Requests(u64),
    Elapsed(Duration),
}

/// Makes the request with a number. The numbers count from zero.
pub(super) type Requests = Box<dyn Fn(u64) -> BoxFuture<'static, Result<(), String>> + Send + Sync>;

struct Shared {
    request: Requests,
    until: Until,
    began: Instant,
    next: AtomicU64,
    is_stopped: AtomicBool,
    tally: Mutex<Tally>,
}

/// Clients that run as tasks of tokio.
pub struct Phase {
    shared: Arc<Shared>,
    clients: JoinSet<()>,
}

impl Phase {
    pub(super) fn begin(clients: u64, until: Until, request: Requests) -> Self {
        let began = Instant::now();
        let shared =
            Shared { request, until, began, next: 0.into(), is_stopped: false.into(), tally: Mutex::default() };
        let shared = Arc::new(shared);
        let clients = (0..clients).map(|_| repeat(Arc::clone(&shared))).collect();
        Self { shared, clients }
    }

    /// Begins no further request. Running requests go on: a cancelled write could take effect after its key's delete.
    pub fn stop(&self) {
        self.shared.is_stopped.store(true, Ordering::Relaxed);
    }

    /// The state at this moment.
    pub fn progress(&self) -> Progress {
        let tally = self.shared.tally.lock();
        let percent = match self.shared.until {
            Until::Requests(all) => tally.requests * 100 / all.max(1),
            Until::Elapsed(all) => (self.shared.began.elapsed().div_duration_f64(all) * 100.0) as u64,
        };
        Progress { percent, requests: tally.requests, errors: tally.errors }
    }

    /// Waits for all clients, and takes their figures. The wait may be cancelled and repeated.
    pub async fn end(&mut self) -> Tally {
        while let Some(ended) = self.clients.join_next().await {
            if let Err(panic) = ended {
                self.shared.tally.lock().note(Err(panic.to_string()), Duration::ZERO);
            }
        }
        let tally = std::mem::take(&mut *self.shared.tally.lock());
        Tally { elapsed: self.shared.began.elapsed(), ..tally }
    }
}

async fn repeat(shared: Arc<Shared>) {
    while !shared.is_stopped.load(Ordering::Relaxed) {
        let number = shared.next.fetch_add(1, Ordering::Relaxed);
        let sent = Instant::now();
        let is_over = match shared.until {
            Until::Requests(all) => number >= all || shared.tally.lock().errors > 0,
            Until::Elapsed(all) => sent - shared.began >= all,
        };
        if is_over {
            return;
        }
        let outcome = (shared.request)(number).await;
        let latency = sent.elapsed();
        let has_failed = outcome.is_err();
        shared.tally.lock().note(outcome, latency);
        if has_failed {
            tokio::time::sleep(PAUSE_AFTER_ERROR).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_count_in_no_rate_and_no_latency() {
        let mut tally = Tally { elapsed: Duration::from_secs(2), ..Tally::default() };
        tally.note(Err("first".to_owned()), Duration::from_secs(9));
        tally.note(Err("second".to_owned()), Duration::ZERO);
        assert_eq!((tally.requests, tally.latency_ms(50)), (0, None));
        (1..=100).for_each(|step| tally.note(Ok(()), Duration::from_micros(step * 10)));
        assert_eq!((tally.rate(), tally.errors, tally.first_error.as_deref()), (50.0, 2, Some("first")));
        assert_eq!([50, 99, 100].map(|percent| tally.latency_ms(percent)), [0.5, 0.99, 1.0].map(Some));
    }
}
