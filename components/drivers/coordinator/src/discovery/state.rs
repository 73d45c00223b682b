//! The state that the tasks of one store share, and the way to wait for its changes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::channel::oneshot;
use layer::{BoxFuture, Executor};
use metadata::{Admission, CoordinatorConfig};
use parking_lot::Mutex;
use proto::cluster::Caller;
use store::{StoreHandle, WeakStoreHandle};
use types::{Instant, StoreId};

use super::error::HostedError;
use super::local_view::LocalView;
use super::wire::{Destination, Wire};
use crate::{CommandSink, Coordinator};

/// Runs work that waits for the disk, on a thread that may block.
pub type Jobs = Arc<dyn Fn(Box<dyn FnOnce() + Send>) + Send + Sync>;

/// What a store's part of the hosted coordinator needs from outside.
pub struct DiscoveryEnv {
    /// Runs the tasks. When it drops them, the store is let go.
    pub executor: Arc<dyn Executor>,
    /// The way to other stores.
    pub wire: Arc<dyn Wire>,
    /// The way to the disk.
    pub jobs: Jobs,
    /// The store's own clocks, its logger, and the coordinator's metrics.
    pub machine: crate::CoordinatorEnv,
    /// The coordinator's settings. The cluster's id and first regions count only at a founder.
    pub config: CoordinatorConfig,
    /// The stores that this one turns to first.
    pub seeds: Vec<Destination>,
    /// Where clients and stores reach this store.
    pub address: String,
    /// Where its status port is; empty for none.
    pub status_address: String,
    /// Which stores the coordinator takes in.
    pub admission: Admission,
    /// Takes the coordinator's commands to the stores.
    pub commands: Option<Arc<dyn CommandSink>>,
}

#[derive(Default)]
pub(super) struct State {
    pub(super) known: LocalView,
    pub(super) store: Option<WeakStoreHandle>,
    /// Whether the store joins through a hosted coordinator, whose leader will send the membership list.
    pub(super) expects_membership_list: bool,
    /// Whether the observer has seen the store's system peer.
    pub(super) has_seen_peer: bool,
    /// The store whose membership list has shut this one out, until the open store has heard of that (U11).
    pub(super) banned_by: Option<StoreId>,
    pub(super) coordinator: Option<Coordinator>,
    /// Whether the coordinator has asked to hand the leadership over.
    pub(super) must_hand_over: bool,
    /// While the store leads: the voters whose clocks differ, once a quorum has told its clocks (C13).
    pub(super) clocks_off_ms: Option<BTreeMap<StoreId, i64>>,
    /// The last member with other seeds that has called this empty store, and when the store forgets it (C14).
    pub(super) caller: Option<(Caller, Instant)>,
    /// Whether no earlier process runs as this store; `None` until the first check has ended (C15).
    pub(super) original: Option<Result<(), HostedError>>,
    waiting: Vec<oneshot::Sender<()>>,
}

pub(super) struct Discovery {
    pub(super) env: DiscoveryEnv,
    /// Tells this process from all others.
    pub(super) process: u64,
    started: Instant,
    /// Never held across a call into the store, the coordinator or the wire.
    state: Mutex<State>,
}

impl Discovery {
    pub(super) fn new(env: DiscoveryEnv, known: LocalView) -> Self {
        let state = State { known, ..State::default() };
        Self { process: env.executor.seed(), started: env.executor.now(), env, state: Mutex::new(state) }
    }

    pub(super) fn read<T>(&self, read: impl FnOnce(&State) -> T) -> T {
        read(&self.state.lock())
    }

    /// Changes the state, and wakes all tasks that wait.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.state.lock();
        let result = change(&mut state);
        let waiting = std::mem::take(&mut state.waiting);
        drop(state);
        drop(waiting);
        result
    }

    /// Waits until `find` finds something in the state.
    pub(super) async fn until<T>(&self, find: &(dyn Fn(&State) -> Option<T> + Sync)) -> T {
        loop {
            let changed = {
                let mut state = self.state.lock();
                if let Some(found) = find(&state) {
                    return found;
                }
                if state.waiting.len() == state.waiting.capacity() {
                    state.waiting.retain(|waiter| !waiter.is_canceled());
                }
                let (waiter, changed) = oneshot::channel();
                state.waiting.push(waiter);
                changed
            };
            // A change drops the sender.
            let _ = changed.await;
        }
    }

    pub(super) fn store(&self) -> Option<StoreHandle> {
        self.read(|state| state.store.clone())?.upgrade()
    }

    pub(super) fn executor(&self) -> &dyn Executor {
        &*self.env.executor
    }

    pub(super) fn logger(&self) -> &slog::Logger {
        &self.env.machine.logger
    }

    pub(super) fn uptime_us(&self) -> u64 {
        self.executor().now().since(self.started).as_micros() as u64
    }

    pub(super) fn sleep(&self, time: Duration) -> BoxFuture<'static, ()> {
        self.executor().sleep_until(self.executor().now() + time)
    }

    /// The result of work on the disk; `None` if the process ends first.
    pub(super) async fn job<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        let (done, result) = oneshot::channel();
        (self.env.jobs)(Box::new(move || drop(done.send(work()))));
        result.await.ok()
    }

    /// The seeds' addresses, as stores compare them.
    pub(super) fn seed_list(&self) -> Vec<String> {
        let mut seeds: Vec<String> = self.env.seeds.iter().map(|seed| seed.address.clone()).collect();
        seeds.sort();
        seeds.dedup();
        seeds
    }
}
