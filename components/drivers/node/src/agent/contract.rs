//! The contract between the agent and its driver.

use std::fmt;
use std::sync::Arc;

use observe::{ServerMetrics, StoreMetrics};
use proto::pdpb::{RegionHeartbeatRequest, RegionHeartbeatResponse};
use runtime::clock::WallClock;
use slog::Logger;
use store::StoreHandle;

use super::call::{Call, CallId, Caller, Outcome};
use super::inbox::Inbox;

/// What the driver tells the agent.
#[derive(Debug)]
pub enum Input {
    /// The agent's deadline has come, or its inbox has news. Harmless at any other time.
    Wake,
    /// The stream of region heartbeats is open, for the first time or again. The coordinator may know no region.
    StreamOpened,
    /// A message has come on that stream: an operator step, or a refusal of a heartbeat. It may be stale.
    OperatorStep(Box<RegionHeartbeatResponse>),
    /// A call has ended.
    Answer(CallId, Outcome),
}

/// What the driver does for the agent.
#[derive(Debug)]
pub enum Output {
    /// Send this on the stream of region heartbeats. It may get lost: the next heartbeat makes up for it.
    RegionHeartbeat(Box<RegionHeartbeatRequest>),
    /// Make this call, and give its outcome as [`Input::Answer`].
    Call(CallId, Call),
    /// Run this on a thread that may wait for the disk.
    Job(Job),
}

impl Output {
    pub(super) fn call(caller: Caller, call: Call) -> Self {
        Self::Call(CallId(caller), call)
    }

    pub(super) fn job(work: impl FnOnce() + Send + 'static) -> Self {
        Self::Job(Job(Box::new(work)))
    }
}

/// Work that reads or writes an engine. It posts its result to the inbox, also when it is dropped.
pub struct Job(Box<dyn FnOnce() + Send>);

impl Job {
    /// Does the work. Blocks.
    pub fn run(self) {
        (self.0)();
    }
}

impl fmt::Debug for Job {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Job")
    }
}

/// Which program the coordinator is. Only ours gives bounds in its answer to a store's heartbeat. Before the first
/// answer, the agent takes the coordinator for ours.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum CoordinatorKind {
    #[default]
    Ours,
    PdServer,
}

/// What an agent works with.
pub struct AgentEnv {
    /// The store.
    pub store: StoreHandle,
    /// The inbox, which must get the events of the store's observer.
    pub inbox: Inbox,
    /// The time of day, for the intervals that heartbeats name.
    pub wall_clock: Arc<dyn WallClock>,
    /// The store's metrics.
    pub store_metrics: Arc<StoreMetrics>,
    /// The metrics that count operator steps.
    pub server_metrics: Arc<ServerMetrics>,
    /// The store's logger.
    pub logger: Logger,
}

impl AgentEnv {
    pub(super) fn unix_seconds(&self) -> u64 {
        self.wall_clock.unix_ms() / 1000
    }
}
