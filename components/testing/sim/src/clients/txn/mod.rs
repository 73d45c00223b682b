//! Transactional clusters: each store runs `mvcc` and the tasks of `txn`, and clients run transactions.
//!
//! Invariants:
//! - Nothing here plans an event or draws a number in a raw run.
//! - Tasks belong to a process. They stand still while it does, and end with it.
//! - Every call and every question to the oracle crosses the simulated network, also one for the caller's own store.
//! - This module makes things happen, and `check::txn` judges them.
//!
//! Reading order: `mix` (the choices for a run), `phases`, `network` with `message` and `port` (calls and their mishaps),
//! `server` with `spy` (stores), `oracle`; then `clients`, `jobs`, `bodies`, `attempt` and `foreign` (the programs of clients),
//! and `race` (open clusters).

mod attempt;
mod bodies;
mod clients;

mod foreign;
mod jobs;
mod message;
mod mix;
mod network;
mod oracle;
mod phases;
mod port;
mod race;
mod server;
mod shared;
mod spy;
mod user;

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use txn::GcConfig;
use types::{ClusterKind, Instant};

use self::clients::Clients;
pub(crate) use self::clients::Parts;
pub(crate) use self::message::{Envelope, Message};
use self::mix::Mix;
use self::oracle::OwnOracle;
pub(crate) use self::server::{Server, Unattached};
use self::shared::TxnRun;
use crate::chance::Dice;
use crate::check::{self, Checker};
use crate::clients::workload::Workload;
use crate::faults::Faults;
use crate::ledger::Ledger;
use crate::node::cell::Life;
use crate::node::guests::NoGuests;
use crate::observation::Observation;
use crate::run::Settings;
use crate::setup::profile::Profile;
use crate::setup::shape::Shape;
use crate::simulation::{Simulation, Wrong};

/// Which clients a run has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Api {
    /// Raw ones.
    Raw,
    /// Transactional ones.
    Txn,
    /// The cluster begins open, and a client of each kind races for the decision. The profiles `static` and `disaster` are transactional instead.
    Open,
}

impl Api {
    /// All of them.
    pub const ALL: [Self; 3] = [Self::Raw, Self::Txn, Self::Open];

    /// The kind with which a cluster of this profile begins.
    pub(crate) fn kind(self, profile: Profile) -> ClusterKind {
        match self {
            Self::Raw => ClusterKind::Raw,
            Self::Open if !matches!(profile, Profile::Static | Profile::Disaster) => ClusterKind::Open,
            Self::Txn | Self::Open => ClusterKind::TXN,
        }
    }
}

impl fmt::Display for Api {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.kind(Profile::Calm).name())
    }
}

impl FromStr for Api {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let api = Self::ALL.into_iter().find(|api| api.to_string() == name);
        api.ok_or_else(|| format!("there is no api {name:?}; there are raw, txn and open"))
    }
}

/// The part of a simulation that only a run with transactions has.
pub(crate) struct Transactions {
    shared: Arc<TxnRun>,
    clients: Clients,
    /// The planned run of the clients.
    wakes_at: Option<Instant>,
    /// They watch the stores, unless the cluster has become raw.
    checkers: Vec<Box<dyn Checker>>,
    /// While the race for the kind is open: the clients that work if the raw client wins.
    raw_clients: Option<Workload>,
    oracle: OwnOracle,
    dice: Dice,
}

impl Transactions {
    /// The layer for a new process of a store.
    pub(crate) fn layer(&mut self, life: &Life) -> Unattached {
        Unattached::new(&self.shared, life, Dice::fork(self.dice.number(), "server", 0))
    }

    /// Shows the checkers what has happened among stores and clients.
    pub(crate) fn observe(&mut self, observation: &Observation, ledger: &Ledger) -> Result<(), Wrong> {
        if self.shared.state.lock().decided == Some(ClusterKind::Raw) {
            self.checkers.clear();
        }
        let verdict = self.checkers.iter_mut().try_for_each(|checker| checker.observe(observation, ledger));
        verdict.map_err(|violation| violation.to_string())
    }

    /// Lets the checkers judge the whole run.
    pub(crate) fn finish(&mut self, ledger: &Ledger) -> Result<(), Wrong> {
        self.checkers
            .iter_mut()
            .try_for_each(|checker| checker.finish(ledger))
            .map_err(|violation| violation.to_string())
    }

    /// How many transactions with writes were acknowledged.
    pub(crate) fn commits(&self) -> u64 {
        self.shared.state.lock().commits
    }
}

impl Simulation {
    /// Gives a cluster that is not raw its transactional clients, before anything has happened.
    pub(crate) fn add_transactions(&mut self, settings: &Settings) {
        let mut dice = Dice::fork(settings.seed, "transactions", settings.api as u64);
        self.add_mix(Mix::draw(settings.profile, &mut dice), dice);
    }

    fn add_mix(&mut self, mix: Mix, mut dice: Dice) {
        self.recorder.tell(0, "mix", format!("{mix:?}"));
        // The layer proposes without being watched, as a guest does.
        self.admit_guests();
        let shared = Arc::new(TxnRun::new(mix, self.recorder.clone()));
        self.transactions = Some(Transactions {
            clients: Clients::new(Arc::clone(&shared), Dice::fork(dice.number(), "clients", 0)),
            shared,
            wakes_at: None,
            checkers: check::txn::all(),
            raw_clients: self.workload.take().filter(|_| self.shape.kind == ClusterKind::Open),
            oracle: OwnOracle::default(),
            dice,
        });
    }

    /// From now on no checker judges the transactions. The next transfer founds the bank again.
    pub(crate) fn excuse_transactions(&mut self) {
        if let Some(transactions) = &mut self.transactions {
            transactions.checkers.clear();
            let mut state = transactions.shared.state.lock();
            (state.has_bank, state.is_bank_broken) = (false, true);
        }
    }

    /// A client's process without a program. Its tasks run after each step.
    pub(crate) fn add_client(&mut self) -> Parts {
        self.transactions.as_mut().expect("the cluster is not raw").clients.add()
    }
}

/// Some stores and some spare ones, with a border at `m`, and without clients, faults, moves or schedulers. Nothing runs yet.
pub(crate) fn prepare_scene(
    seed: u64,
    (stores, spares): (usize, usize),
    kind: ClusterKind,
    gc: GcConfig,
    verbose: bool,
) -> Simulation {
    let borders = vec![bytes::Bytes::from_static(b"m")];
    let mut shape = Shape::with_split_keys(stores, borders, false, &mut Dice::fork(seed, "shape", 0)).with_kind(kind);
    (shape.machines, shape.balances, shape.old_store) = (shape.stores + spares, false, None);
    let faults = Faults::new(Profile::Calm, Dice::fork(seed, "faults", 0));
    let mut simulation = Simulation::new(seed, shape, faults, None, Box::new(NoGuests), verbose);
    simulation.add_mix(Mix::none(gc), Dice::fork(seed, "transactions", 0));
    simulation
}
