//! The agent of a running store: it gives each input to the part that waits for it.

use std::sync::Arc;

use proto::metapb;
use types::error::WAS_BANNED;
use types::{Instant, StoreId};

use super::call::{CallId, Caller, Outcome};
use super::config::AgentConfig;
use super::consistency::ConsistencyChecks;
use super::contract::{AgentEnv, Input, Output};
use super::inbox::{Event, News};
use super::join::Registration;
use super::kind::{KindQuestions, Kinds};
use super::operators::Operators;
use super::orphans::Orphans;
use super::reports::{RegionReports, StoreReports};
use super::splits::{IdCalls, SplitRequests};

/// Reports a running store to the coordinator, and carries out the coordinator's operator steps.
///
/// The driver calls [`step`](Self::step) with each input, at the [`deadline`](Self::deadline), and after the inbox has
/// woken it.
pub struct Agent {
    env: AgentEnv,
    registration: Registration,
    kind: KindQuestions,
    store_reports: StoreReports,
    region_reports: RegionReports,
    operators: Operators,
    id_calls: IdCalls,
    orphans: Orphans,
    consistency: ConsistencyChecks,
}

impl Agent {
    /// The agent of a store. From now on the store gets the ids for its splits through the agent.
    ///
    /// `unregistered` describes a store whose start has not reached the coordinator. The agent then registers the
    /// store.
    pub fn new(now: Instant, config: AgentConfig, env: AgentEnv, unregistered: Option<metapb::Store>) -> Self {
        env.store.attach_split_ids(Arc::new(env.inbox.clone()));
        let requests = SplitRequests::default();
        Self {
            registration: Registration::new(now, unregistered, &env),
            kind: KindQuestions::new(now, &env.store),
            store_reports: StoreReports::new(now, config, &env.store),
            region_reports: RegionReports::new(now, config),
            operators: Operators::new(config.election_timeout(), requests.clone()),
            id_calls: IdCalls::new(config.split, requests),
            orphans: Orphans::default(),
            consistency: ConsistencyChecks::new(now, config.consistency_interval),
            env,
        }
    }

    /// Gives the agent what the store says of itself, for a coordinator that has lost the store's record.
    #[must_use]
    pub fn with_description(mut self, description: metapb::Store) -> Self {
        self.registration.describe(description, &self.env.store);
        self
    }

    /// The list for each [`RequestedSplit`](super::RequestedSplit) of this store.
    pub fn split_requests(&self) -> SplitRequests {
        self.id_calls.requests().clone()
    }

    /// The way to the kind of the cluster, for the requests of clients.
    pub fn kinds(&self) -> Kinds {
        Kinds::new(&self.env)
    }

    /// When the agent needs its next step if nothing else happens.
    pub fn deadline(&self) -> Option<Instant> {
        let deadlines = [
            self.registration.deadline(),
            self.kind.deadline(),
            Some(self.store_reports.deadline()),
            self.region_reports.deadline(),
            self.operators.deadline(),
            self.consistency.deadline(),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Takes an input and the news of the inbox, and begins all work that is due. Appends the driver's part to `out`.
    pub fn step(&mut self, now: Instant, input: Input, out: &mut Vec<Output>) {
        match input {
            Input::Wake => {}
            Input::StreamOpened => {
                self.registration.renew(now, &self.env.store);
                self.region_reports.report_all(&self.env.store);
            }
            Input::OperatorStep(message) => {
                if let Some(message) = self.kind.hold(&self.env.store, *message) {
                    self.operators.begin(&self.env, &message, out);
                }
            }
            Input::Answer(id, outcome) => self.take_answer(now, id, outcome, out),
        }
        let News { changed, orphans, events } = self.env.inbox.take();
        for event in events {
            self.take_event(now, event, out);
        }
        // After the answers and events: a part that they have freed begins its next work in this step.
        let env = &self.env;
        let coordinator = self.store_reports.coordinator();
        self.registration.advance(now, out);
        for message in self.kind.advance(now, env, out) {
            self.operators.begin(env, &message, out);
        }
        self.store_reports.advance(now, env, out);
        self.operators.advance(now, env, coordinator, &changed);
        self.region_reports.advance(now, env, coordinator, changed);
        self.orphans.advance(orphans, out);
        self.consistency.advance(now, env);
    }

    fn take_answer(&mut self, now: Instant, CallId(caller): CallId, outcome: Outcome, out: &mut Vec<Output>) {
        let env = &self.env;
        if outcome.as_ref().is_err_and(|error| error.to_string().contains(WAS_BANNED)) {
            let store = env.store.clone();
            // A store with a membership list hears of its ban by gossip, which also shows whose ban it is (U11).
            out.push(Output::job(move || {
                if matches!(store::stored_membership_list(store.engines()), Ok(None)) {
                    store.hear_of_ban(StoreId(0));
                }
            }));
        }
        match caller {
            Caller::Registration => self.registration.answered(now, outcome, &env.logger),
            Caller::Kind => self.kind.answered(now, env, outcome, out),
            Caller::StoreReports => self.store_reports.answered(env, outcome, out),
            Caller::Orphans(region) => self.orphans.answered(env, region, outcome, out),
            Caller::Operators(region) => self.operators.answered(env, region, outcome, out),
            Caller::SplitIds(number) => self.id_calls.answered(env, number, outcome),
        }
    }

    fn take_event(&mut self, now: Instant, event: Event, out: &mut Vec<Output>) {
        let env = &self.env;
        match event {
            Event::Inspected(statuses) => self.region_reports.inspected(now, env, statuses, out),
            Event::Measured(sizes) => self.region_reports.measured(now, env, sizes, out),
            Event::Confirmed(statuses) => self.store_reports.confirmed(env, &statuses),
            Event::EnginesRead(figures) => self.store_reports.engines_read(figures),
            Event::Remembered => self.store_reports.remembered(),
            Event::Operator(region, progress) => self.operators.go_on(now, env, region, progress, out),
            Event::KindWanted(wanted, responder) => self.kind.wanted(wanted, responder),
            Event::KindWritten(kind) => self.kind.end(now, env, kind),
            Event::IdsWanted(request) => self.id_calls.ask(env, request, out),
        }
    }
}

impl Drop for Agent {
    fn drop(&mut self) {
        self.env.inbox.close();
    }
}
