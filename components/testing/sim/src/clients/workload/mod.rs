//! Simulated clients: their requests, their routing, their observations, and the check of these observations.
//!
//! The caller drives a [`Workload`]. It calls [`Workload::on_reply`] for each answer and [`Workload::on_wake`] for each
//! requested wake-up, and transports messages through [`Wires`]. A workload reads no clock, and takes random numbers
//! only from the seed.
//!
//! Clients behave like real ones. Each has the gRPC client's cache of regions, and asks the coordinator if the cache
//! does not help. It repeats a request only if the request certainly had no effect. A write without an answer in time,
//! or with an unknown outcome, stays unknown. If the answer comes later, the client still records it.
//!
//! A run has these phases: [`start`](Workload::start) lets the clients work, [`stop`](Workload::stop) lets them finish,
//! [`probe`](Workload::probe) asks whether every region serves, and [`read_back`](Workload::read_back) reads every
//! register once more, so [`check`](Workload::check) finds every lost write.
//!
//! The memory of a run is bounded: a register with enough operations is checked, forgotten and replaced by a new one.

mod client;
mod config;
mod layout;
mod pick;
mod record;
mod report;
mod requests;
mod required;
mod retry;
mod shared;
mod task;
mod value;
mod verdict;

use types::{Instant, KeyRange, KeySet};

pub use config::WorkloadConfig;
pub use report::{ProbeReport, Report, Tally};

use client::{Client, Context};
use required::RequiredTask;
use shared::{Mode, WorkloadState};
use task::Task;

use crate::call::{CallId, ClientId, Reply, Wires};
use crate::check::Violation;
use crate::check::linearizability::Verdict;
use crate::history::History;

/// Simulated clients and what they saw.
#[derive(Debug)]
pub struct Workload {
    clients: Vec<Client>,
    shared: WorkloadState,
}

impl Workload {
    /// Clients that have not begun yet. What they will do follows from the configuration and the seed.
    ///
    /// # Panics
    /// When the configuration has no clients or no registers.
    pub fn new(config: WorkloadConfig, seed: u64) -> Self {
        assert!(config.clients > 0, "a workload needs clients");
        let count = config.clients;
        let shared = WorkloadState::new(config);
        let clients = (0..count).map(|number| Client::new(ClientId(number), seed, &shared)).collect();
        Self { clients, shared }
    }

    /// Lets the clients work, for the first time or again.
    pub fn start(&mut self, now: Instant, wires: &mut dyn Wires) {
        self.shared.mode = Mode::Work;
        self.shared.required.clear();
        self.start_idle(now, wires);
    }

    /// An answer came over the network.
    pub fn on_reply(&mut self, now: Instant, id: CallId, reply: Reply, wires: &mut dyn Wires) {
        let Some(pending) = self.shared.answered(id) else { return };
        let client = &mut self.clients[pending.client.0 as usize];
        if client.waits_for(id) {
            client.answered(id, &pending, reply, &mut Context { now, shared: &mut self.shared, wires });
        } else {
            self.shared.late(id, &pending, &reply, now);
        }
    }

    /// A client is woken. One that did not ask for it, or asked for a later moment, does not mind.
    pub fn on_wake(&mut self, now: Instant, client: ClientId, wires: &mut dyn Wires) {
        self.clients[client.0 as usize].wake(&mut Context { now, shared: &mut self.shared, wires });
    }

    /// Lets the clients finish their present tasks, and begin nothing else.
    ///
    /// They need answers and wake-ups for that, until [`is_idle`](Self::is_idle).
    pub fn stop(&mut self) {
        self.shared.mode = Mode::Rest;
        self.shared.required.clear();
    }

    /// A recovery may take writes of these keys back. Checks their registers, and puts new ones in their place.
    pub fn excuse(&mut self, keys: &KeySet) {
        let WorkloadState { layout, history, .. } = &mut self.shared;
        let is_lost = |id| history.register(id).keys.iter().any(|key| keys.ranges().any(|range| range.contains(key)));
        let lost: Vec<_> = layout.registers().enumerate().filter(|(_, id)| is_lost(*id)).collect();
        let verdict = lost.iter().try_for_each(|(_, id)| verdict::check_register(history.register(*id)).map(drop));
        for (slot, id) in lost {
            history.excuse(id);
            layout.renew(slot, history);
        }
        self.shared.note(verdict);
    }

    /// Whether no client has anything to do.
    pub fn is_idle(&self) -> bool {
        self.shared.required.is_empty() && self.clients.iter().all(Client::is_idle)
    }

    /// Writes a key in each of these ranges, and reads it, again and again until it succeeds or the clients are
    /// stopped. [`probe_report`](Self::probe_report) tells how it goes.
    pub fn probe(&mut self, now: Instant, regions: &[KeyRange], wires: &mut dyn Wires) {
        self.shared.begin_probe(regions);
        self.start_idle(now, wires);
    }

    /// Which of the probed regions have served.
    pub fn probe_report(&self) -> ProbeReport {
        self.shared.probe_report()
    }

    /// Reads every key of every register that is in use, again and again until it succeeds or the clients are stopped.
    pub fn read_back(&mut self, now: Instant, wires: &mut dyn Wires) {
        self.shared.mode = Mode::Required;
        for (id, register) in self.shared.history.live() {
            let reads = (0..register.keys.len()).map(|key| Task::Get { register: id, key });
            self.shared.required.extend(reads.map(|task| RequiredTask { task, probe: None }));
        }
        self.start_idle(now, wires);
    }

    /// The first thing that was found wrong so far. It costs nothing to ask after each step.
    pub fn violation(&self) -> Option<&Violation> {
        self.shared.found()
    }

    /// What clients did and heard so far.
    pub const fn tally(&self) -> &Tally {
        &self.shared.tally
    }

    /// What clients saw, as far as it is remembered.
    pub const fn history(&self) -> &History {
        &self.shared.history
    }

    /// Judges everything that was seen.
    ///
    /// # Errors
    /// The first thing that was found wrong during the run, or else the first register or scan that no order explains.
    pub fn check(&self) -> Result<Report, Violation> {
        if let Some(violation) = self.shared.found() {
            return Err(violation.clone());
        }
        let history = &self.shared.history;
        let mut report = Report {
            tally: self.shared.tally,
            calls: self.shared.calls(),
            snapshots: history.snapshots().len(),
            ..Report::default()
        };
        for (_, register) in history.live() {
            let verdict = verdict::check_register(register)?;
            report.tally.undecided_registers += u64::from(verdict == Verdict::Undecided);
            report.operations += register.operations.len();
            report.registers += 1;
        }
        verdict::check_snapshots(history)?;
        Ok(report)
    }

    /// Starts the idle clients.
    fn start_idle(&mut self, now: Instant, wires: &mut dyn Wires) {
        for client in self.clients.iter_mut().filter(|client| client.is_idle()) {
            client.rest(&mut Context { now, shared: &mut self.shared, wires: &mut *wires });
        }
    }
}
