//! Transactional clients. Each store of their cluster runs `mvcc` and the tasks of `txn` (`node::txn`).
//!
//! Invariants:
//! - Nothing here plans an event or draws a number in a raw run.
//! - Tasks belong to a process. They stand still while it does, and end with it.
//! - Every call and every question to the oracle crosses the simulated network, also one for the caller's own store.
//! - This module makes things happen, and `check::txn` judges them.
//!
//! Reading order: this file, `clients`, `jobs`, `bodies`, `attempt` and `foreign` (the programs of clients), `race`
//! (open clusters), and `watcher` with `observed`.

mod attempt;
mod bodies;
mod calls;
pub(crate) mod clients;
mod etcd;
pub(crate) mod follower;
mod foreign;
mod jobs;
mod key_leases;
pub(crate) mod observed;
mod race;
mod user;
mod watcher;

use std::sync::Arc;
use std::time::Duration;

use types::{ClusterKind, Instant};

use self::clients::{Parts, TxnClients};
use self::user::User;
use super::Clients;
use crate::chance::Dice;
use crate::check::txn::TxnEvent;
use crate::node::txn::mix::Mix;
use crate::node::txn::shared::TxnRun;
use crate::node::txn::watchers::draw_journal_bounds;
use crate::setup::Settings;
use crate::setup::feature::Feature;
use crate::world::happening::Happening;
use crate::world::transactions::{self, Transactions};
use crate::world::{World, Wrong, sending};

impl Clients {
    /// Gives a cluster that is not raw its transactional clients, before anything has happened.
    pub(crate) fn add_transactions(&mut self, world: &mut World, settings: &Settings) {
        let mut dice = Dice::fork(settings.seed, "transactions", settings.api as u64);
        let mix = Mix::draw(settings.profile, &mut dice);
        let mix = if settings.feature == Some(Feature::Replicas) { mix.with_replicas() } else { mix };
        self.add_mix(world, mix, dice);
        if let (Some(Feature::Backups), Some(clients)) = (settings.feature, &mut self.transactional) {
            clients.add_worker("log backup", follower::program(&mut Dice::fork(settings.seed, "follower", 0)));
        }
        if settings.feature == Some(Feature::Etcd) {
            self.transactional.iter_mut().for_each(etcd::add_to);
        }
        if let (Some(Feature::Watches), Some(clients)) = (settings.feature, &mut self.transactional) {
            let mut dice = Dice::fork(settings.seed, "watchers", 0);
            (0..dice.within(1, 4)).for_each(|_| clients.add_worker("watcher", watcher::program()));
            transactions::with_state(world, |state| {
                state.watchers.journal_bounds = draw_journal_bounds(&mut dice);
                state.watchers.shuffles_jobs = true;
            });
        }
        if settings.feature == Some(Feature::Leases) {
            self.add_key_leases(world);
        }
    }

    /// Adds the clients of key leases. Each store that starts from now on runs a reaper.
    pub(crate) fn add_key_leases(&mut self, world: &World) {
        self.transactional.iter_mut().for_each(key_leases::add_to);
        transactions::with_state(world, |state| state.has_reapers = true);
    }

    pub(crate) fn add_mix(&mut self, world: &mut World, mix: Mix, mut dice: Dice) {
        world.recorder.tell(0, "mix", format!("{mix:?}"));
        // The layer proposes without being watched, as a guest does.
        world.admit_guests();
        let shared = Arc::new(TxnRun::new(mix, world.recorder.clone()));
        self.transactional = Some(TxnClients::new(Arc::clone(&shared), Dice::fork(dice.number(), "clients", 0)));
        self.raw_clients = self.workload.take().filter(|_| world.shape.kind == ClusterKind::Open);
        world.transactions = Some(Transactions::new(shared, dice));
    }

    /// A client's process without a program. Its tasks run after each step.
    pub(crate) fn add_client(&mut self) -> Parts {
        self.transactional.as_mut().expect("the cluster is not raw").add()
    }

    /// Lets the clients go on, after each event.
    pub(crate) fn run_transactions(&mut self, world: &mut World) -> Result<(), Wrong> {
        self.follow_race(world)?;
        let (now, from) = (world.now, world.clients_endpoint());
        let (Some(transactions), Some(clients)) = (&world.transactions, &mut self.transactional) else { return Ok(()) };
        transactions.shared.clock.show(now);
        let is_new = |next: &Instant| self.wakes_at.is_none_or(|planned| planned <= now || *next < planned);
        if let Some(next) = clients.run().filter(is_new) {
            self.wakes_at = Some(next);
            world.schedule.plan(next, Happening::WakeClients);
        }
        let sent = std::mem::take(&mut *transactions.shared.outbox.lock());
        sent.into_iter().for_each(|envelope| sending::post(world, from, Duration::ZERO, envelope));
        Ok(())
    }

    /// The faults begin, and so do the clients; in an open cluster only the two that race.
    pub(crate) fn start_transactions(&mut self, world: &World) {
        let Some(clients) = &mut self.transactional else { return };
        transactions::with_state(world, |state| state.is_disturbed = true);
        if self.raw_clients.is_some() {
            clients.start_immune(User::race);
        } else {
            self.let_transactions_run(world, true);
        }
        transactions::tell_checkers(world, TxnEvent::Faults(true));
    }

    /// Lets the clients draw jobs, or only finish the ones that they have.
    pub(crate) fn let_transactions_run(&mut self, world: &World, is_working: bool) {
        if let Some(clients) = &mut self.transactional {
            transactions::with_state(world, |state| state.is_working = is_working);
            clients.start();
        }
    }

    /// Stops the etcd fronts, and begins the reset of their port. They start again with the next jobs.
    pub(crate) fn reset_etcd_port(&mut self) {
        self.transactional.iter_mut().for_each(etcd::reset_port);
    }

    /// Starts a watch of all keys, or one of each workload. They run until `WatcherState::is_quiet` is false again.
    pub(crate) fn start_quiet_watches(&mut self, world: &World, are_narrow: bool) {
        let Some(clients) = &mut self.transactional else { return };
        transactions::with_state(world, |state| state.watchers.is_quiet = true);
        if are_narrow {
            clients.start_immune(watcher::watch_each_workload);
        } else {
            clients.start_immune(watcher::watch_quietly);
        }
    }

    /// Starts the clients of the kind that has won the race.
    fn follow_race(&mut self, world: &mut World) -> Result<(), Wrong> {
        let Some(transactions) = &mut world.transactions else { return Ok(()) };
        let mut state = transactions.shared.state.lock();
        if let Some(wrong) = state.other_kind.take().or(state.watchers.wrong.take()) {
            return Err(wrong);
        }
        let (kind, is_disturbed) = (state.decided, state.is_disturbed);
        drop(state);
        match kind {
            Some(ClusterKind::Raw) if self.raw_clients.is_some() => {
                self.workload = self.raw_clients.take();
                self.ask(world, |workload, now, outputs| workload.start(now, outputs));
            }
            Some(_) if self.raw_clients.is_some() => {
                self.raw_clients = None;
                self.let_transactions_run(world, is_disturbed);
            }
            _ => {}
        }
        Ok(())
    }
}
