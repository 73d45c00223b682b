//! Tells the coordinator of the start of a store that is a member already. Reads and writes need no coordinator, so a
//! store that finds none serves, and registers later.

use std::time::Duration;

use proto::metapb::{self, NodeState};
use slog::{Logger, error, info, warn};
use store::StoreHandle;
use types::Instant;

use crate::agent::call::{Call, CallErrorKind, Caller, Outcome};
use crate::agent::contract::{AgentEnv, Output};

/// How long one attempt waits for the coordinator. A start makes one attempt.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The time between two attempts.
const PAUSE: Duration = Duration::from_secs(1);

/// One attempt.
pub(super) fn call(store: metapb::Store) -> Call {
    Call::PutStore { store: Box::new(store), timeout: Some(TIMEOUT) }
}

/// Tries to register a running store until the coordinator takes it. The store serves meanwhile, also when it is
/// refused: the refusal may come from another cluster.
pub(in crate::agent) struct Registration {
    /// Has the id 0 while the description is not known.
    store: metapb::Store,
    /// `None` while no further attempt is planned.
    next_attempt: Option<Instant>,
    last_refusal: String,
}

impl Registration {
    pub(in crate::agent) fn new(now: Instant, unregistered: Option<metapb::Store>, env: &AgentEnv) -> Self {
        // A store with a membership list always starts before it registers (C7).
        if unregistered.is_some() && !matches!(store::stored_membership_list(env.store.engines()), Ok(Some(_))) {
            warn!(env.logger, "the store serves without a coordinator, and looks for it");
        }
        let next_attempt = unregistered.is_some().then_some(now);
        Self { store: unregistered.unwrap_or_default(), next_attempt, last_refusal: String::new() }
    }

    pub(in crate::agent) fn describe(&mut self, description: metapb::Store, store: &StoreHandle) {
        if self.store.id == 0 {
            let id = store.ident().store.0;
            let instance = store.ident().instance.0;
            let kind = store.kind().to_string();
            self.store = metapb::Store { id, instance, kind, node_state: NodeState::Serving.into(), ..description };
        }
    }

    /// The store has reached a new leader. A recovered coordinator may lack its labels and its version (U7).
    pub(in crate::agent) fn renew(&mut self, now: Instant, store: &StoreHandle) {
        if self.store.id != 0 && store.has_recovered_coordinator() {
            self.next_attempt = Some(now);
        }
    }

    pub(in crate::agent) fn deadline(&self) -> Option<Instant> {
        self.next_attempt
    }

    pub(in crate::agent) fn advance(&mut self, now: Instant, out: &mut Vec<Output>) {
        if self.next_attempt.take_if(|at| *at <= now).is_some() {
            out.push(Output::call(Caller::Registration, call(self.store.clone())));
        }
    }

    pub(in crate::agent) fn answered(&mut self, now: Instant, outcome: Outcome, logger: &Logger) {
        let Err(error) = outcome else { return info!(logger, "the coordinator knows that the store is back") };
        self.next_attempt = Some(now + PAUSE);
        if error.kind != CallErrorKind::Unreachable && error.to_string() != self.last_refusal {
            self.last_refusal = error.to_string();
            error!(logger, "the coordinator does not take the store, which serves all the same"; "reason" => %error);
        }
    }
}
