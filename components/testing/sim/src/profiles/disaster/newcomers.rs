//! Servers join, and are lost with the others. The survivors may be off meanwhile, so their rosters lack these stores (U11).

use std::time::Duration;

use metadata::{Change, Reply};
use types::StoreId;

use super::INTERVAL;
use crate::node::Node;
use crate::simulation::{Simulation, Wrong};

/// Most newcomers of a run.
pub(super) const MOST: usize = 2;

/// How long the person waits for the newcomers.
const JOIN_BOUND: Duration = Duration::from_secs(10);

/// How long the person tries to remove a survivor that is off. The coordinator wants 20 s of silence first.
const REMOVAL_BOUND: Duration = Duration::from_secs(30);

impl Simulation {
    /// The `doomed` stores fail together with the newcomers, at any moment of their joins or soon afterwards.
    pub(super) fn strike_with_newcomers(&mut self, survivors: &[usize], doomed: &[usize]) -> Result<(), Wrong> {
        let are_off = survivors.len() < doomed.len() && !self.disaster().dice.one_in(4);
        if are_off {
            survivors.iter().for_each(|at| self.switch(*at, false));
            if self.hosting.is_on() && self.disaster().dice.one_in(2) {
                self.remove_survivor(self.nodes[survivors[0]].store, doomed)?;
            }
        }
        let newcomers: Vec<usize> = self.spares().take(MOST).collect();
        newcomers.iter().for_each(|_| self.buy(Duration::ZERO));
        if !self.disaster().dice.one_in(4) {
            let has_roster =
                |node: &Node| node.running().is_some() && node.hosted().is_none_or(|own| own.roster().is_some());
            self.pass_calmly(JOIN_BOUND, |simulation| {
                Ok(newcomers.iter().all(|at| has_roster(&simulation.nodes[*at])))
            })?;
        }
        let time = self.disaster().dice.millis(0, 3000);
        self.pass(time)?;

        doomed.iter().chain(&newcomers).for_each(|at| self.give_up(*at));
        for at in newcomers {
            let (store, has_joined) = (self.nodes[at].store, self.may_return(at));
            let disaster = self.disaster();
            if !has_joined || !disaster.dice.one_in(3) {
                disaster.unnamed.extend(disaster.failed.take(&store));
            }
        }
        if are_off {
            survivors.iter().for_each(|at| self.switch(*at, true));
        }
        Ok(())
    }

    /// `ctl store remove --lost`, until one of the `others` has the removal in its roster. Clients rest, because the wait is long.
    fn remove_survivor(&mut self, store: StoreId, others: &[usize]) -> Result<(), Wrong> {
        self.disaster().has_removed_survivor = true;
        self.excuse_burial(store);
        self.ask_clients(|workload, _, _| workload.stop());
        self.let_transactions_run(false);
        let is_removed = |node: &Node| {
            let roster = node.hosted().and_then(|hosted| hosted.roster());
            roster.is_some_and(|roster| roster.stores.get(&store).is_some_and(|entry| entry.is_removed))
        };
        self.pass_calmly(REMOVAL_BOUND, |simulation| {
            let removal = Change::LoseStore { store, reply: Reply::new(drop) };
            simulation.tell_operator(|coordinator| coordinator.request(removal))?;
            Ok(others.iter().any(|at| is_removed(&simulation.nodes[*at])))
        })?;
        self.ask_clients(|workload, now, wishes| workload.start(now, wishes));
        self.let_transactions_run(true);
        Ok(())
    }

    /// Lets time pass without new faults, until a try succeeds. It may never do so: the system region may have lost its quorum.
    fn pass_calmly(
        &mut self,
        bound: Duration,
        mut succeeds: impl FnMut(&mut Self) -> Result<bool, Wrong>,
    ) -> Result<(), Wrong> {
        let deadline = self.now + bound;
        self.disaster().is_calm = true;
        while self.now < deadline {
            if succeeds(self)? {
                break;
            }
            self.pass(INTERVAL * 5)?;
        }
        self.disaster().is_calm = false;
        Ok(())
    }

    /// Whether a lost store has finished its join. Any other one would come back as a new store.
    pub(super) fn may_return(&self, at: usize) -> bool {
        let node = &self.nodes[at];
        let has_ident = self.stores_watch.ledger().store(node.store).is_some_and(|disk| disk.instance().0 != 0);
        at < self.shape.stores || has_ident && node.intent.is_none()
    }
}
