//! The task of a hosted coordinator during one term: it ticks, and asks for a successor when the store cannot serve
//! (C6).
//!
//! The task never steps the machine itself, so it outlives a panic of the machine.

use std::sync::{Arc, Weak};
use std::time::Duration;

use layer::Executor;
use placement::{LEAST_LEADERSHIP, TICK};
use types::Term;

use super::env::HandOver;
use super::mailbox::Question;
use super::turn::DriverState;

/// The coordinator hands over when its store has let it wait for so long.
const STALL: Duration = Duration::from_secs(1);

/// The time between two attempts to hand over.
const HAND_OVER_PAUSE: Duration = Duration::from_secs(1);

/// After so many vain attempts a machine that has panicked is replaced in its own term: the region may have no other
/// voter.
const ATTEMPTS_AFTER_PANIC: u32 = 5;

pub(super) async fn lead(me: Weak<DriverState>, executor: Arc<dyn Executor>, term: Term) {
    let mut may_hand_over = executor.now() + LEAST_LEADERSHIP;
    let mut attempts = 0;
    loop {
        executor.sleep_until(executor.now() + TICK).await;
        let Some(driver) = me.upgrade().filter(|driver| driver.mailbox.lock().term == Some(term)) else { return };
        let Some(hosted) = &driver.hosted else { return };
        if let Some(reason) = reason_to_hand_over(&driver).filter(|_| executor.now() >= may_hand_over) {
            may_hand_over = executor.now() + HAND_OVER_PAUSE;
            (hosted.hosting.hand_over)(reason);
            attempts += u32::from(reason == HandOver::Failed);
        }
        let mut mailbox = driver.mailbox.lock();
        if mailbox.is_lost && attempts > ATTEMPTS_AFTER_PANIC && mailbox.term == Some(term) {
            attempts = 0;
            driver.elect(mailbox, term);
        } else if !mailbox.is_lost && !mailbox.has_tick {
            mailbox.has_tick = true;
            mailbox.ask(Question::Tick, true, &*driver.env.clock);
            driver.wake(mailbox);
        }
    }
}

fn reason_to_hand_over(driver: &DriverState) -> Option<HandOver> {
    let now = driver.env.clock.now();
    let mailbox = driver.mailbox.lock();
    if mailbox.is_lost || mailbox.has_failed {
        return Some(HandOver::Failed);
    }
    let is_stalled = mailbox.waits_since().is_some_and(|since| now.since(since) >= STALL);
    is_stalled.then_some(HandOver::Stalled)
}
