//! Timeouts, retries and parallel jobs, on a clock that jumps to the end of each sleep.

use std::future::{pending, ready};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::executor::block_on;
use futures::{FutureExt, StreamExt, TryStreamExt};
use routes::Seek;
use types::backoff::Backoff;
use types::{Instant, Peer, PeerId, RegionDescriptor, StoreId};

use crate::{BoxFuture, Executor, Pauses, Retry, SharedRegionCache, in_parallel, strict_timeout, timeout_at};

const MS: Duration = Duration::from_millis(1);
const SEED: u64 = 7;

#[derive(Default)]
struct Jumping {
    now: Arc<AtomicU64>,
    seeds: AtomicU64,
}

impl Jumping {
    fn seeds(&self) -> u64 {
        self.seeds.load(Ordering::Relaxed)
    }

    fn time_of<T>(&self, future: impl Future<Output = T>) -> (T, Duration) {
        let start = self.now();
        (block_on(future), self.now() - start)
    }
}

impl Executor for Jumping {
    fn now(&self) -> Instant {
        Instant(self.now.load(Ordering::Relaxed))
    }

    fn sleep_until(&self, at: Instant) -> BoxFuture<'static, ()> {
        let now = Arc::clone(&self.now);
        Box::pin(async move {
            now.fetch_max(at.0, Ordering::Relaxed);
        })
    }

    fn spawn(&self, _: BoxFuture<'static, ()>) {
        unreachable!("no wait starts a task")
    }

    fn seed(&self) -> u64 {
        self.seeds.fetch_add(1, Ordering::Relaxed);
        SEED
    }
}

#[test]
fn a_timeout_ends_a_future_without_a_result() {
    let clock = Jumping::default();
    assert_eq!(clock.time_of(timeout_at(&clock, Instant::ORIGIN + 5 * MS, pending::<()>())), (None, 5 * MS));
    assert_eq!(clock.time_of(strict_timeout(&clock, 3 * MS, pending::<()>())), (None, 3 * MS));
}

#[test]
fn only_a_strict_timeout_drops_a_result_that_is_seen_late() {
    let clock = Jumping::default();
    assert_eq!(block_on(timeout_at(&clock, Instant::ORIGIN, ready(1))), Some(1));
    assert_eq!(block_on(strict_timeout(&clock, Duration::ZERO, ready(1))), None);
}

#[test]
fn growing_pauses_are_those_of_one_backoff() {
    let clock = Jumping::default();
    let mut retry = Retry::endless(&clock, Pauses::growing_ms(10, 80));
    let mut backoff = Backoff::new(10 * MS, 80 * MS, SEED);
    for _ in 0..2 {
        for _ in 0..6 {
            assert_eq!(clock.time_of(retry.pause_or(())), (Ok(()), backoff.pause()));
        }
        retry.reset();
        backoff.reset();
    }
    assert_eq!(clock.seeds(), 1);
}

#[test]
fn an_operation_without_a_pause_draws_no_seed() {
    let clock = Jumping::default();
    let mut retry = Retry::until(&clock, Pauses::growing_ms(10, 80), Instant::ORIGIN + 100 * MS);
    retry.reset();
    assert_eq!((retry.left(), clock.seeds()), (100 * MS, 0));
    block_on(retry.pause());
    assert_eq!(clock.seeds(), 1);
}

#[test]
fn no_pause_reaches_the_deadline_unless_the_caller_wants_it() {
    let clock = Jumping::default();
    let mut retry = Retry::until(&clock, Pauses::Fixed(5 * MS), Instant::ORIGIN + 10 * MS);
    assert_eq!(clock.time_of(retry.pause_or("late")), (Ok(()), 5 * MS));
    assert_eq!(clock.time_of(retry.pause_or("late")), (Err("late"), Duration::ZERO));
    assert_eq!(clock.time_of(retry.pause()), ((), 5 * MS));
    assert_eq!((retry.left(), clock.seeds()), (Duration::ZERO, 0));
}

#[test]
fn a_job_is_taken_only_when_it_can_start() {
    let taken = AtomicU64::new(0);
    let count = |_: &u64| {
        taken.fetch_add(1, Ordering::Relaxed);
    };
    let waiting = (0..9).inspect(count).map(|_| pending::<()>());
    assert_eq!(in_parallel(3, waiting).next().now_or_never(), None);
    assert_eq!(taken.swap(0, Ordering::Relaxed), 3);

    let jobs = || (0..9).inspect(count).map(|job| ready(if job == 1 { Err(job) } else { Ok(()) }));
    assert_eq!(block_on(in_parallel(3, jobs()).try_collect::<()>()), Err(1));
    assert_eq!(taken.swap(0, Ordering::Relaxed), 4, "the first error ends the work");
    assert_eq!(block_on(in_parallel(3, jobs()).count()), 9);
}

#[test]
fn a_call_that_is_dropped_after_a_long_wait_moves_the_route_on() {
    let cache = SharedRegionCache::default();
    let peers = Vec::from([1, 2].map(|id| Peer::voter(PeerId(id), StoreId(id))));
    let route =
        cache.write().learn(RegionDescriptor { peers, ..RegionDescriptor::default() }, None).expect("it has voters");
    let store = || cache.find(Seek::At(&bytes::Bytes::new())).map(|route| route.peer.store_id);
    drop(cache.awaiting(&route, || 10 * MS));
    cache.awaiting(&route, || 1000 * MS).end();
    assert_eq!(store(), Some(StoreId(1)));
    drop(cache.awaiting(&route, || 1000 * MS));
    assert_eq!(store(), Some(StoreId(2)));
}
