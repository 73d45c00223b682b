//! The inputs that wait for a member's agent.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Context;

use futures::task::AtomicWaker;
use node::agent::Input;
use parking_lot::Mutex;
use proto::pdpb::RegionHeartbeatResponse;

/// Orders are dropped while so many inputs wait. The coordinator gives an order again when its region reports.
const MAX_INPUTS: usize = 4096;

/// Any thread posts, and the agent's task takes.
#[derive(Default)]
pub(super) struct Mailbox {
    inputs: Mutex<VecDeque<Input>>,
    has_news: AtomicBool,
    waker: AtomicWaker,
}

impl Mailbox {
    /// For inputs whose number the agent bounds itself.
    pub(super) fn post(&self, input: Input) {
        self.inputs.lock().push_back(input);
        self.waker.wake();
    }

    pub(super) fn post_orders(&self, orders: Vec<RegionHeartbeatResponse>) {
        let mut inputs = self.inputs.lock();
        let room = MAX_INPUTS.saturating_sub(inputs.len());
        inputs.extend(orders.into_iter().take(room).map(|order| Input::OperatorStep(Box::new(order))));
        drop(inputs);
        self.waker.wake();
    }

    /// Says that the agent's inbox has news from the store.
    pub(super) fn post_news(&self) {
        self.has_news.store(true, Ordering::Release);
        self.waker.wake();
    }

    /// The next input. The task is woken by each later post.
    pub(super) fn take(&self, context: &Context<'_>) -> Option<Input> {
        self.waker.register(context.waker());
        let input = self.inputs.lock().pop_front();
        input.or_else(|| self.has_news.swap(false, Ordering::Acquire).then_some(Input::Wake))
    }
}
