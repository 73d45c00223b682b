//! Requests that wait without latches, until a moment or a wake-up.

use std::sync::Arc;

use layer::Alarm;
use parking_lot::Mutex;
use types::Instant;

use super::task::Running;

const NEVER: Instant = Instant(u64::MAX);

/// One request's place for its waits. The request's wakers share it.
pub(super) struct Sleeper(Mutex<State>);

struct State {
    /// The request, while it waits.
    request: Option<Running>,
    /// The end of the present or the next wait.
    due: Instant,
    is_listed: bool,
}

impl State {
    fn take(&mut self) -> Option<Running> {
        let request = self.request.take();
        if request.is_some() {
            self.due = NEVER;
        }
        request
    }
}

impl Default for Sleeper {
    fn default() -> Self {
        Self(Mutex::new(State { request: None, due: NEVER, is_listed: false }))
    }
}

impl Sleeper {
    /// Lets the wait end at a moment. Gives the request if it waits, and the moment is now.
    fn end_at(&self, at: Instant) -> Option<Running> {
        let mut state = self.0.lock();
        state.due = state.due.min(at);
        if at == Instant::ORIGIN { state.take() } else { None }
    }
}

impl Alarm for Sleeper {
    fn set(self: Arc<Self>, at: Instant) {
        if let Some(request) = self.end_at(at) {
            request.wake();
        }
    }

    fn ring_here(self: Arc<Self>) {
        if let Some(request) = self.end_at(Instant::ORIGIN) {
            request.wake_here();
        }
    }
}

/// The sleepers that the tick looks at; `None` after the store's stop.
pub(super) struct Sleepers(Mutex<Option<Vec<Arc<Sleeper>>>>);

impl Sleepers {
    pub(super) fn new() -> Self {
        Self(Mutex::new(Some(Vec::new())))
    }

    /// Lets a request wait, unless it was woken already.
    pub(super) fn sleep(&self, sleeper: &Arc<Sleeper>, request: Running, until: Instant, now: Instant) {
        let mut list = self.0.lock();
        let Some(sleepers) = &mut *list else {
            // Before the request is dropped: its responder may call the store.
            return drop(list);
        };
        let mut state = sleeper.0.lock();
        (state.request, state.due) = (Some(request), state.due.min(until));
        let woken = if state.due <= now { state.take() } else { None };
        if woken.is_none() && !state.is_listed {
            state.is_listed = true;
            sleepers.push(Arc::clone(sleeper));
        }
        drop((state, list));
        if let Some(request) = woken {
            request.wake();
        }
    }

    /// Ends the waits that are due.
    pub(super) fn tick(&self, now: Instant) {
        let mut due = Vec::new();
        if let Some(sleepers) = &mut *self.0.lock() {
            sleepers.retain(|sleeper| {
                let mut state = sleeper.0.lock();
                if state.due <= now || state.request.as_ref().is_some_and(|request| request.is_overdue(now)) {
                    due.extend(state.take());
                }
                state.is_listed = state.request.is_some();
                state.is_listed
            });
        }
        due.into_iter().for_each(Running::wake);
    }

    /// Drops all requests that wait, now and later.
    pub(super) fn stop(&self) {
        let sleepers = self.0.lock().take().unwrap_or_default();
        let mut requests: Vec<Running> = Vec::new();
        for sleeper in &sleepers {
            requests.extend(sleeper.0.lock().take());
        }
        drop(requests);
    }
}
