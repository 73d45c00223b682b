//! After the recovery the failed stores return together. They reach each other, all other stores, and clients (U11).

use std::collections::BTreeSet;
use std::time::Duration;

use types::StoreId;

use super::INTERVAL;
use crate::observation::{Event, RecoveryEvent};
use crate::run::LIVENESS_BOUND;
use crate::simulation::{Simulation, Wrong};

/// Clients reach the failed stores only after this time. Until its first meeting, a store may serve a client with an old route.
pub(super) const FIRST_MEETING: Duration = Duration::from_secs(2);

/// How long a failed store may run. Its meetings and its heartbeats may be 10 s apart.
const STOP_BOUND: Duration = Duration::from_secs(30);

impl Simulation {
    /// Each of the stores must stop by itself, and leave no trace in a roster.
    pub(super) fn return_together(&mut self) -> Result<(), Wrong> {
        self.until(LIVENESS_BOUND, "the stores of the recovered cluster run", |simulation| {
            let runs =
                |at: usize| simulation.nodes[at].running().is_some() && !simulation.nodes[at].is_paused(simulation.now);
            simulation.survivors().into_iter().all(runs)
        })?;
        let unnamed: Vec<usize> = self.disaster().unnamed.iter().map(|store| store.0 as usize - 1).collect();
        // A loss that leaves all keys served needs no recovery, and bans no store.
        let running = self.survivors().into_iter().filter_map(|at| self.nodes[at].running());
        let banned: BTreeSet<StoreId> = running.flat_map(|running| running.stepper.handle().banned()).collect();
        if !banned.is_superset(&self.disaster().failed) {
            return Ok(());
        }
        let mut lost = [self.failed_nodes(), unnamed].concat();
        lost.retain(|at| self.may_return(*at));

        // New machines may have got the addresses in an old `--join`.
        let mut seeds = self.survivors();
        let first = self.disaster().dice.place(seeds.len());
        seeds.drain(..first);
        let seeds = seeds.into_iter().map(|at| self.nodes[at].address.clone()).collect();
        let seeds = std::mem::replace(&mut self.hosting.seeds, seeds);

        self.disaster().returned_at = Some(self.now);
        for &at in &lost {
            self.recorder.tell(at as u64 + 1, "returns", String::new());
            self.recorder.observe(self.nodes[at].store, Event::Recovery(RecoveryEvent::Returned));
            self.nodes[at].is_away = false;
            self.plan_start(Duration::ZERO, at);
        }
        self.await_stops(&lost)?;
        for &at in &lost {
            self.nodes[at].is_away = true;
            self.kill(at, true);
        }
        self.hosting.seeds = seeds;
        self.disaster().returned_at = None;
        Ok(())
    }

    fn await_stops(&mut self, lost: &[usize]) -> Result<(), Wrong> {
        let (earliest, deadline) = (self.now + FIRST_MEETING, self.now + STOP_BOUND);
        loop {
            self.pass(INTERVAL)?;
            self.check_rosters()?;
            match lost.iter().find(|at| self.nodes[**at].running().is_some()) {
                Some(at) if self.now > deadline => {
                    return Err(format!(
                        "owners: the lost store {} has returned, and still runs",
                        self.nodes[*at].store
                    ));
                }
                None if self.now > earliest => return Ok(()),
                _ => {}
            }
        }
    }

    /// No roster of a member has another member as removed. Clients would find no coordinator while that member leads.
    fn check_rosters(&self) -> Result<(), Wrong> {
        let members = self.homes();
        for at in self.survivors() {
            let Some(roster) = self.nodes[at].hosted().and_then(|hosted| hosted.roster()) else { continue };
            let is_removed = |store: &&StoreId| roster.stores.get(store).is_some_and(|entry| entry.is_removed);
            // A store that joins may have an old roster until it meets a member.
            let is_current = Some(roster.system.id) == self.hosting.region;
            if let Some(member) = members.iter().find(is_removed).filter(|_| is_current) {
                return Err(format!("owners: the roster of store {} lacks the member {member}", self.nodes[at].store));
            }
        }
        Ok(())
    }
}
