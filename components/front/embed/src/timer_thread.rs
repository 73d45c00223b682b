//! The thread that wakes the operations of a store when their waits are over.

use std::sync::Arc;

use crossbeam_channel::{Receiver, after, bounded, never, select};
use node::route::Timers;
use runtime::clock::Clock;
use store::StoreError;
use types::StoreId;

use crate::owned_thread::OwnedThread;

/// Drives [`Timers`]. When it is dropped, the thread ends and all waits are cancelled.
pub(crate) struct TimerThread {
    timers: Timers,
    thread: Option<OwnedThread>,
}

impl TimerThread {
    pub(crate) fn start(store: StoreId, clock: Arc<dyn Clock>) -> Result<Self, StoreError> {
        let (notify, notified) = bounded(1);
        let (stop, stopped) = bounded::<()>(0);
        let timers = Timers::notifying(clock, notify);
        let driven = timers.clone();
        let work = move || run(&driven, &stopped, &notified);
        Ok(Self { timers, thread: Some(OwnedThread::start(&format!("timer-{store}"), stop, work)?) })
    }

    pub(crate) fn timers(&self) -> Timers {
        self.timers.clone()
    }
}

fn run(timers: &Timers, stopped: &Receiver<()>, notified: &Receiver<()>) {
    loop {
        let tick = timers.pause().map_or_else(never, after);
        select! {
            recv(stopped) -> _ => return,
            recv(notified) -> _ => {}
            recv(tick) -> _ => timers.beat(),
        }
    }
}

impl Drop for TimerThread {
    fn drop(&mut self) {
        self.thread = None;
        self.timers.close();
    }
}

#[cfg(test)]
mod tests {
    use crossbeam_channel::unbounded;
    use node::route::RESOLUTION;
    use runtime::clock::ManualClock;

    use super::*;

    /// Otherwise a program that begins an operation every millisecond keeps all retries and timeouts of its store
    /// waiting.
    #[test]
    fn later_operations_do_not_interrupt_the_pause_of_the_thread() {
        let (notify, notified) = unbounded();
        let timers = Timers::notifying(Arc::new(ManualClock::new()), notify);
        for _ in 0..2 {
            assert_eq!(timers.pause(), None);
            (0..3).for_each(|_| drop(timers.sleep(RESOLUTION)));
            assert_eq!(notified.try_iter().count(), 1);
            assert_eq!(timers.pause(), Some(RESOLUTION));
            timers.beat();
            assert_eq!(timers.next(), None);
        }
    }

    /// The tasks of a member with replicas always sleep, and its process shall be idle all the same.
    #[test]
    fn the_thread_rests_until_a_sleeper_is_due_or_a_new_one_comes() {
        let (notify, notified) = unbounded();
        let timers = Timers::notifying(Arc::new(ManualClock::new()), notify);
        let _long = timers.sleep(RESOLUTION * 100);
        assert_eq!([timers.pause(), timers.pause()], [Some(RESOLUTION), Some(RESOLUTION * 100)]);
        let _short = timers.sleep(RESOLUTION * 2);
        assert_eq!((notified.try_iter().count(), timers.pause()), (1, Some(RESOLUTION)));
    }
}
