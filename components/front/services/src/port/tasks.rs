//! Runs the calls of one connection in the task of that connection (E20).
//!
//! A Tokio task for each call costs a short call more than its work: another thread wakes up, and both threads compete
//! for the mutex of the HTTP/2 connection. Here one thread reads a batch of requests, serves them, and writes all
//! answers at once.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use futures::future::{BoxFuture, FutureExt};
use futures::stream::{FuturesUnordered, StreamExt};
use futures::task::AtomicWaker;
use parking_lot::Mutex;

/// At most this many calls of one batch begin in the connection's task. A task can use only one core, and a longer
/// batch shows that the task is behind. So the further calls get tasks of their own.
pub(super) const MAX_BATCH: usize = 64;
/// After this many polls in a row, the connection's task yields to other tasks.
const MAX_PASSES: usize = 4;

type Call = BoxFuture<'static, ()>;

thread_local! {
    /// Whether the call that this thread is polling has asked for a task of its own. It is `None` unless the thread
    /// polls a call inside a connection's task.
    static WANTS_TASK: Cell<Option<bool>> = const { Cell::new(None) };
}

/// Moves the running call to a task of its own, unless it has one. A call awaits this before long work.
pub(crate) fn own_task() -> impl Future<Output = ()> {
    poll_fn(|task| {
        if WANTS_TASK.get().is_none() {
            return Poll::Ready(());
        }
        WANTS_TASK.set(Some(true));
        task.waker().wake_by_ref();
        Poll::Pending
    })
}

/// The calls that a connection has read, and that have not begun.
#[derive(Default)]
pub(super) struct Calls(Mutex<Vec<Call>>);

impl Calls {
    pub(super) fn push(&self, call: impl Future<Output = ()> + Send + 'static) {
        self.0.lock().push(call.boxed());
    }

    /// Runs a connection to its end, together with the calls that it reads. The calls that are still in this task are
    /// cancelled then.
    pub(super) async fn run_beside(&self, connection: impl Future<Output = ()>) {
        let mut connection = pin!(connection);
        let mut running = FuturesUnordered::new();
        without_own_wakes(|task| {
            if connection.as_mut().poll(task).is_ready() {
                return Poll::Ready(());
            }
            for (place, call) in self.0.lock().drain(..).enumerate() {
                if place < MAX_BATCH {
                    running.push(until_it_leaves(call));
                } else {
                    tokio::spawn(call);
                }
            }
            while let Poll::Ready(Some(())) = running.poll_next_unpin(task) {}
            Poll::Pending
        })
        .await;
    }
}

/// Polls a call until it ends, or moves to [its own task](own_task).
fn until_it_leaves(call: Call) -> impl Future<Output = ()> {
    let mut call = Some(call);
    poll_fn(move |task| {
        WANTS_TASK.set(Some(false));
        let polled = call.as_mut().map_or(Poll::Ready(()), |call| call.poll_unpin(task));
        let leaves = WANTS_TASK.take() == Some(true) && polled.is_pending();
        if leaves && let Some(call) = call.take() {
            tokio::spawn(call);
            return Poll::Ready(());
        }
        polled
    })
}

/// Drives `poll` to its end, and polls again at once if it was woken while it ran. Each answer wakes its connection in
/// that way. Without this function, Tokio would put the task back into a queue, and wake another thread for it.
async fn without_own_wakes(mut poll: impl FnMut(&mut Context<'_>) -> Poll<()>) {
    let wakes = Arc::new(Wakes::default());
    let waker = Waker::from(Arc::clone(&wakes));
    poll_fn(|task| {
        wakes.task.register(task.waker());
        for _ in 0..MAX_PASSES {
            // A swap, and not a store: if it overwrites `WOKEN`, this pass must see all that was written before that
            // wake-up.
            wakes.state.swap(Wakes::POLLING, Ordering::AcqRel);
            let polled = poll(&mut Context::from_waker(&waker));
            let rest =
                || wakes.state.compare_exchange(Wakes::POLLING, Wakes::IDLE, Ordering::AcqRel, Ordering::Acquire);
            if polled.is_ready() || rest().is_ok() {
                return polled;
            }
        }
        task.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

/// A waker that wakes the task only while the task is idle. During a poll it just records the wake-up.
#[derive(Default)]
struct Wakes {
    state: AtomicU8,
    task: AtomicWaker,
}

impl Wakes {
    const IDLE: u8 = 0;
    const POLLING: u8 = 1;
    const WOKEN: u8 = 2;
}

impl Wake for Wakes {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.state.swap(Self::WOKEN, Ordering::AcqRel) == Self::IDLE {
            self.task.wake();
        }
    }
}
