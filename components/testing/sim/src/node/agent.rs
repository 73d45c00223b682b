//! The state of a store's agent, and of the node's calls to the coordinator.

use std::collections::{BTreeMap, VecDeque};

use node::agent::{Agent, Call, CallId, Job};
use types::Instant;

use super::Turn;

/// The agent of a running store.
pub(crate) struct AgentDriver {
    pub(crate) agent: Agent,
    /// The step for the news in the inbox.
    pub(crate) turn: Turn,
    /// The planned step for a deadline, by the process's own clock.
    pub(crate) wakes_at: Option<Instant>,
    pub(crate) jobs: VecDeque<Job>,
    /// The stream of heartbeats, by the single coordinator's life or by the hosted one's term; zero before the first
    /// one.
    pub(crate) stream: u64,
}

/// The open calls of a node, by the numbers of their present attempts. A number is never used again, also not by a
/// later process.
#[derive(Default)]
pub(crate) struct Calls {
    pub(crate) last_number: u64,
    pub(crate) open: BTreeMap<u64, OpenCall>,
}

pub(crate) struct OpenCall {
    /// `None` for the call of a store that joins.
    pub(crate) id: Option<CallId>,
    pub(crate) call: Call,
    pub(crate) deadline: Instant,
}

impl Calls {
    /// The process has ended.
    pub(crate) fn clear(&mut self) {
        self.open.clear();
    }
}
