//! Connects the gRPC handlers, which are futures, to the coordinator (PD), which answers by callbacks on its own
//! thread.
//!
//! Each call waits for its answer on a oneshot channel, so no thread of the runtime ever blocks. If the client has
//! gone, the answer is dropped. The coordinator is *single* if it is a process of its own, and *hosted* if it runs
//! inside the stores.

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

/// A refusal with "not leader" is delayed until this time after the last `GetMembers`. For a second after it has found
/// a leader, TiKV's Rust client looks for no other one. An earlier refusal would make it use up all its retries at
/// once.
const SEARCH_PAUSE: Duration = Duration::from_millis(1200);

/// The handle by which all PD services reach the coordinator. Cheap to clone.
#[derive(Clone)]
pub struct Bridge(Arc<BridgeState>);

/// The process in which the services run: a single coordinator, or a store.
pub(crate) enum Home {
    Single(Coordinator, Member),
    Store(Relay),
}

struct BridgeState {
    home: Home,
    /// The coordinator of this process. At a store it exists only once the store has the cluster's membership list.
    coordinator: OnceLock<Coordinator>,
    commands: CommandStreams,
    activity: OnceLock<Arc<Activity>>,
    env: CoordinatorEnv,
    /// The time of the last answer to `GetMembers`, after which a client may have chosen this process as the leader.
    named_at: Mutex<Option<Instant>>,
}

impl Bridge {
    pub(crate) fn new(home: Home, env: CoordinatorEnv) -> Self {
        let (coordinator, commands, activity, named_at) = Default::default();
        let bridge = Self(Arc::new(BridgeState { home, coordinator, commands, activity, env, named_at }));
        // Connect the coordinator to the command streams now, because a single coordinator can give commands before the
        // first call.
        drop(bridge.coordinator());
        bridge
    }

    /// Makes the services of a store report slow requests for timestamps to its slow log. Only the first call has an
    /// effect.
    pub fn report_to(&self, activity: &Arc<Activity>) {
        self.0.activity.get_or_init(|| Arc::clone(activity));
    }

    pub(super) fn activity(&self) -> Option<&Arc<Activity>> {
        self.0.activity.get()
    }

    /// Returns the forwarder to the coordinator's leader. Only a store has one.
    pub fn relay(&self) -> Option<&Relay> {
        match &self.0.home {
            Home::Single(..) => None,
            Home::Store(relay) => Some(relay),
        }
    }

    pub(crate) fn commands(&self) -> &CommandStreams {
        &self.0.commands
    }

    /// Returns the members of the coordinator, and names this process as their leader. The caller must check that this
    /// process leads.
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

    /// Returns the coordinator's logger.
    pub fn logger(&self) -> &Logger {
        &self.0.env.logger
    }

    fn now(&self) -> Instant {
        self.0.env.clock.now()
    }

    /// Returns the time of day, in milliseconds since the Unix epoch.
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

    /// Reads the coordinator's state. The coordinator does nothing else while `query` runs. So `query` should only copy
    /// its data, and leave conversions to the caller.
    pub async fn query<T: Send + 'static>(
        &self,
        query: impl FnOnce(View<'_>) -> Result<T, CoordinatorError> + Send + 'static,
    ) -> Result<T, CoordinatorError> {
        let (tell, told) = oneshot::channel();
        self.coordinator()?.query(move |view| drop(tell.send(view.and_then(query))));
        // A coordinator that has stopped drops the query without an answer.
        self.delay_refusal(told.await.unwrap_or(Err(CoordinatorError::NotLeader))).await
    }

    /// Works like [`query`](Self::query), but need not wait until a slow quorum has confirmed the leadership. Use it
    /// for data that may be stale, such as the location of a region (C5).
    pub(crate) async fn look_up<T: Send + 'static>(
        &self,
        query: impl FnOnce(View<'_>) -> Result<T, CoordinatorError> + Send + 'static,
    ) -> Result<T, CoordinatorError> {
        let (tell, told) = oneshot::channel();
        self.coordinator()?.look_up(move |view| drop(tell.send(view.and_then(query))));
        self.delay_refusal(told.await.unwrap_or(Err(CoordinatorError::NotLeader))).await
    }

    /// Delays "not leader" of a single coordinator until its clients are willing to look for another leader (see
    /// `SEARCH_PAUSE`). This matters when the coordinator has just handed its state over to the stores, and will never
    /// lead again. A hosted coordinator needs no delay, because its store forwards requests to the leader.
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

    /// Waits a short time until `is_known` holds. A new leader of a hosted coordinator knows no region until the
    /// regions' heartbeats arrive (C9).
    pub async fn wait_for(&self, is_known: impl Fn(View<'_>) -> bool + Send + 'static) -> Result<(), CoordinatorError> {
        if self.relay().is_none() {
            return Ok(());
        }
        let (tell, told) = oneshot::channel();
        self.coordinator()?.query_when(ROUTE_TIMEOUT, is_known, move |view| drop(tell.send(view.map(drop))));
        told.await.unwrap_or(Err(CoordinatorError::NotLeader))
    }

    /// Returns whether the coordinator of this process leads and serves.
    pub async fn serves(&self) -> bool {
        self.cluster().await.is_ok()
    }

    /// Returns the cluster's id. Fails unless this coordinator leads.
    pub async fn cluster(&self) -> Result<ClusterId, CoordinatorError> {
        self.query(|view| Ok(view.cluster_id())).await
    }

    /// Returns the cluster's kind: raw, transactional, or *open* in a new cluster that has not become either yet.
    pub async fn kind(&self) -> Result<ClusterKind, CoordinatorError> {
        self.query(|view| Ok(view.kind())).await
    }

    /// Returns the GC safe points. The read is linearizable, like that of a timestamp (T17).
    pub(crate) async fn safe_points(&self) -> Result<SafePoints, CoordinatorError> {
        self.ask(|reply| Request::SafePoints { reply }).await
    }

    /// Counts a request as in flight until the result is dropped.
    pub(crate) fn measure(&self, kind: CoordinatorRequest) -> Measure {
        self.metrics().in_flight[kind].inc();
        Measure { bridge: self.clone(), kind, begun: self.now() }
    }
}

/// The metrics of a request that is being answered. Dropping it records the duration.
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
