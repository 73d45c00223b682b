//! The way from a call to the coordinator and back.
//!
//! The coordinator answers by callbacks on the thread that steps it; each call waits for its own through a channel
//! of one, so no thread of the runtime ever blocks. A client that went away drops its end, and the answer with it.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use coordinator::{Coordinator, CoordinatorEnv, ROUTE_TIMEOUT};
use metadata::{CoordinatorError, Reply, Request, View};
use observe::CoordinatorMetrics;
use observe::metrics::coordinator::CoordinatorRequest;
use parking_lot::Mutex;
use slog::Logger;
use tokio::sync::oneshot;
use types::{ClusterId, ClusterKind, Instant, SafePoints};

use super::commands::CommandStreams;
use super::member::{Member, Members};
use super::relay::Relay;
use crate::activity::Activity;

/// For a second after it has found a leader, TiKV's client for Rust looks for no other one, and spends all its tries at
/// once.
const SEARCH_PAUSE: Duration = Duration::from_millis(1200);

/// What all services share; cheap to clone.
#[derive(Clone)]
pub struct Bridge(Arc<BridgeState>);

/// The process that serves.
pub(crate) enum Home {
    Single(Coordinator, Member),
    Store(Relay),
}

struct BridgeState {
    home: Home,
    /// A store gets its coordinator with its membership list.
    coordinator: OnceLock<Coordinator>,
    commands: CommandStreams,
    activity: OnceLock<Arc<Activity>>,
    env: CoordinatorEnv,
    /// When a client may last have chosen this process as the leader.
    named_at: Mutex<Option<Instant>>,
}

impl Bridge {
    pub(crate) fn new(home: Home, env: CoordinatorEnv) -> Self {
        let (coordinator, commands, activity, named_at) = Default::default();
        let bridge = Self(Arc::new(BridgeState { home, coordinator, commands, activity, env, named_at }));
        // The single coordinator gives commands before the first call.
        drop(bridge.coordinator());
        bridge
    }

    /// Has a store's services report slow requests for timestamps. Only the first call counts.
    pub fn report_to(&self, activity: &Arc<Activity>) {
        self.0.activity.get_or_init(|| Arc::clone(activity));
    }

    pub(super) fn activity(&self) -> Option<&Arc<Activity>> {
        self.0.activity.get()
    }

    /// The way to the leader, at a store.
    pub fn relay(&self) -> Option<&Relay> {
        match &self.0.home {
            Home::Single(..) => None,
            Home::Store(relay) => Some(relay),
        }
    }

    pub(crate) fn commands(&self) -> &CommandStreams {
        &self.0.commands
    }

    /// The members of the coordinator, with this process as their leader.
    pub fn members(&self) -> Result<Members, CoordinatorError> {
        self.note_search();
        match &self.0.home {
            Home::Single(_, member) => Ok(Members::alone(member.clone())),
            Home::Store(relay) => Members::of_store(relay).ok_or(CoordinatorError::NotLeader),
        }
    }

    /// Notes an answer to `GetMembers`. The client may keep its connection to this process, even if the answer names
    /// another leader.
    pub(crate) fn note_search(&self) {
        *self.0.named_at.lock() = Some(self.now());
    }

    fn coordinator(&self) -> Result<&Coordinator, CoordinatorError> {
        if let Some(coordinator) = self.0.coordinator.get() {
            return Ok(coordinator);
        }
        let coordinator = match &self.0.home {
            Home::Single(coordinator, _) => coordinator.clone(),
            Home::Store(relay) => relay.hosted.coordinator().ok_or(CoordinatorError::NotLeader)?,
        };
        Ok(self.0.coordinator.get_or_init(|| {
            coordinator.send_commands_by(Arc::new(self.0.commands.clone()));
            coordinator
        }))
    }

    fn metrics(&self) -> &CoordinatorMetrics {
        &self.0.env.metrics
    }

    /// The coordinator's log.
    pub fn logger(&self) -> &Logger {
        &self.0.env.logger
    }

    fn now(&self) -> Instant {
        self.0.env.clock.now()
    }

    /// The time of day, in milliseconds since the Unix epoch.
    pub fn unix_ms(&self) -> u64 {
        self.0.env.wall_clock.unix_ms()
    }

    /// Asks the coordinator for something and waits for its answer.
    pub async fn ask<T, R>(&self, make: impl FnOnce(Reply<T>) -> R) -> Result<T, CoordinatorError>
    where
        T: Send + 'static,
        R: Into<Request>,
    {
        let (tell, told) = oneshot::channel();
        // The receiver is gone when the client went away.
        let reply = Reply::new(move |outcome| drop(tell.send(outcome)));
        self.coordinator()?.request(make(reply));
        self.delay_refusal(told.await.unwrap_or(Err(CoordinatorError::Undetermined))).await
    }

    /// Looks at the coordinator's state. `query` runs while the coordinator stands still: it copies its data, and
    /// leaves conversions to afterwards.
    pub async fn query<T: Send + 'static>(
        &self,
        query: impl FnOnce(View<'_>) -> Result<T, CoordinatorError> + Send + 'static,
    ) -> Result<T, CoordinatorError> {
        let (tell, told) = oneshot::channel();
        self.coordinator()?.query(move |view| drop(tell.send(view.and_then(query))));
        // A coordinator that is lost drops the question.
        self.delay_refusal(told.await.unwrap_or(Err(CoordinatorError::NotLeader))).await
    }

    /// A [`query`](Self::query) for what may be stale, such as a route (C5).
    pub(crate) async fn look_up<T: Send + 'static>(
        &self,
        query: impl FnOnce(View<'_>) -> Result<T, CoordinatorError> + Send + 'static,
    ) -> Result<T, CoordinatorError> {
        let (tell, told) = oneshot::channel();
        self.coordinator()?.look_up(move |view| drop(tell.send(view.and_then(query))));
        self.delay_refusal(told.await.unwrap_or(Err(CoordinatorError::NotLeader))).await
    }

    /// Delays the refusal of a single coordinator that has just been sealed. A store forwards the request instead.
    async fn delay_refusal<T>(&self, outcome: Result<T, CoordinatorError>) -> Result<T, CoordinatorError> {
        if matches!(outcome, Err(CoordinatorError::NotLeader)) && self.relay().is_none() {
            self.let_clients_search().await;
        }
        outcome
    }

    /// Waits until every client of this process is willing to look for another leader.
    pub(crate) async fn let_clients_search(&self) {
        let named_at = *self.0.named_at.lock();
        if let Some(at) = named_at {
            Box::pin(tokio::time::sleep((at + SEARCH_PAUSE).since(self.now()))).await;
        }
    }

    /// Waits a short time for a report: a new leader of a hosted coordinator knows no region yet (C9).
    pub async fn wait_for(&self, is_known: impl Fn(View<'_>) -> bool + Send + 'static) -> Result<(), CoordinatorError> {
        if self.relay().is_none() {
            return Ok(());
        }
        let (tell, told) = oneshot::channel();
        self.coordinator()?.query_when(ROUTE_TIMEOUT, is_known, move |view| drop(tell.send(view.map(drop))));
        told.await.unwrap_or(Err(CoordinatorError::NotLeader))
    }

    /// Whether the coordinator of this process leads and serves.
    pub async fn serves(&self) -> bool {
        self.cluster().await.is_ok()
    }

    /// The cluster, which only a coordinator that leads knows for sure.
    pub async fn cluster(&self) -> Result<ClusterId, CoordinatorError> {
        self.query(|view| Ok(view.cluster_id())).await
    }

    /// What the cluster stores.
    pub async fn kind(&self) -> Result<ClusterKind, CoordinatorError> {
        self.query(|view| Ok(view.kind())).await
    }

    /// The safe points, as sure as a timestamp (T17).
    pub(crate) async fn safe_points(&self) -> Result<SafePoints, CoordinatorError> {
        self.ask(|reply| Request::SafePoints { reply }).await
    }

    /// Counts a request until the measure is dropped.
    pub(crate) fn measure(&self, kind: CoordinatorRequest) -> Measure {
        self.metrics().in_flight[kind].inc();
        Measure { bridge: self.clone(), kind, begun: self.now() }
    }
}

/// A request that is being answered.
pub(crate) struct Measure {
    bridge: Bridge,
    kind: CoordinatorRequest,
    begun: Instant,
}

impl Measure {
    pub(crate) fn failed(&self) {
        self.bridge.metrics().failures[self.kind].inc();
    }
}

impl Drop for Measure {
    fn drop(&mut self) {
        let metrics = self.bridge.metrics();
        let lasted = self.bridge.now().since(self.begun);
        metrics.request_duration[self.kind].observe(lasted.as_secs_f64());
        metrics.in_flight[self.kind].dec();
    }
}
