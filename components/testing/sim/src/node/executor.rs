//! The tasks of one process, in simulated time.

use std::collections::{BTreeMap, VecDeque};
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Wake, Waker};

use layer::{BoxFuture, Executor};
use parking_lot::Mutex;
use runtime::clock::Clock;
use types::Instant;

use crate::chance::Dice;
use crate::node::clock::NodeClock;

/// More polls at one moment mean that a task loops without a wait, and would stop the simulation's clock.
const MOST_POLLS: u64 = 200_000;

/// Owns the tasks of a process. They run only within [`run`](Self::run), and end when the runner is dropped.
pub(crate) struct Runner {
    pub(crate) executor: Arc<SimulatedExecutor>,
    tasks: BTreeMap<u64, (BoxFuture<'static, ()>, Waker)>,
}

/// The side of a [`Runner`] that tasks hold.
pub(crate) struct SimulatedExecutor {
    clock: NodeClock,
    queues: Arc<Mutex<Queues>>,
}

struct Queues {
    /// Of tasks and timers.
    last_number: u64,
    spawned: Vec<(u64, BoxFuture<'static, ()>)>,
    ready: VecDeque<u64>,
    timers: BTreeMap<(Instant, u64), Waker>,
    dice: Dice,
}

impl Runner {
    pub(crate) fn new(clock: NodeClock, dice: Dice) -> Self {
        let (spawned, ready, timers) = Default::default();
        let queues = Arc::new(Mutex::new(Queues { last_number: 0, spawned, ready, timers, dice }));
        Self { executor: Arc::new(SimulatedExecutor { clock, queues }), tasks: BTreeMap::new() }
    }

    /// Polls tasks until all of them wait. Returns the moment of the next timer.
    pub(crate) fn run(&mut self) -> Option<Instant> {
        for _ in 0..MOST_POLLS {
            let now = self.executor.now();
            let mut queues = self.executor.queues.lock();
            for (number, task) in queues.spawned.drain(..) {
                let waker = Arc::new(TaskWaker { number, queues: Arc::downgrade(&self.executor.queues) });
                self.tasks.insert(number, (task, waker.into()));
            }
            if let Some(number) = queues.ready.pop_front() {
                drop(queues);
                self.poll(number);
                continue;
            }
            let timer = queues.timers.first_entry()?;
            if timer.key().0 > now {
                return Some(timer.key().0);
            }
            let waker = timer.remove();
            drop(queues);
            waker.wake();
        }
        panic!("a task loops without a wait");
    }

    fn poll(&mut self, number: u64) {
        if let Some((task, waker)) = self.tasks.get_mut(&number)
            && task.as_mut().poll(&mut Context::from_waker(waker)).is_ready()
        {
            self.tasks.remove(&number);
        }
    }
}

impl Drop for Runner {
    fn drop(&mut self) {
        self.tasks.clear();
        // A dropped task may spawn another one, which owns the queues that own it.
        loop {
            let spawned = std::mem::take(&mut self.executor.queues.lock().spawned);
            if spawned.is_empty() {
                return;
            }
        }
    }
}

impl Queues {
    fn number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }
}

impl Executor for SimulatedExecutor {
    fn now(&self) -> Instant {
        self.clock.now()
    }

    fn sleep_until(&self, at: Instant) -> BoxFuture<'static, ()> {
        let key = (at, self.queues.lock().number());
        Box::pin(Sleep { key, clock: self.clock.clone(), queues: Arc::clone(&self.queues) })
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        let mut queues = self.queues.lock();
        let number = queues.number();
        queues.spawned.push((number, task));
        queues.ready.push_back(number);
    }

    fn seed(&self) -> u64 {
        self.queues.lock().dice.number()
    }
}

struct TaskWaker {
    number: u64,
    queues: Weak<Mutex<Queues>>,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        if let Some(queues) = self.queues.upgrade() {
            queues.lock().ready.push_back(self.number);
        }
    }
}

struct Sleep {
    key: (Instant, u64),
    clock: NodeClock,
    queues: Arc<Mutex<Queues>>,
}

impl Future for Sleep {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        if self.clock.now() >= self.key.0 {
            return Poll::Ready(());
        }
        let _replaced = self.queues.lock().timers.insert(self.key, context.waker().clone());
        Poll::Pending
    }
}

impl Drop for Sleep {
    fn drop(&mut self) {
        let _removed = self.queues.lock().timers.remove(&self.key);
    }
}

#[cfg(test)]
mod tests {
    use futures::channel::oneshot;

    use super::*;

    #[test]
    fn a_task_sleeps_by_its_clock_and_ends_with_its_runner() {
        let clock = NodeClock::default();
        let mut runner = Runner::new(clock.clone(), Dice::fork(1, "tasks", 0));
        let (woke, mut has_woken) = oneshot::channel();
        let (lives, mut is_alive) = oneshot::channel::<()>();
        let executor = Arc::clone(&runner.executor);
        runner.executor.spawn(Box::pin(async move {
            executor.sleep_until(Instant(10)).await;
            _ = woke.send(());
            executor.sleep_until(Instant(20)).await;
            _ = lives.send(());
        }));
        assert_eq!((runner.run(), has_woken.try_recv()), (Some(Instant(10)), Ok(None)));
        clock.show(Instant(10));
        assert_eq!((runner.run(), has_woken.try_recv()), (Some(Instant(20)), Ok(Some(()))));
        drop(runner);
        assert!(is_alive.try_recv().is_err());
    }
}
