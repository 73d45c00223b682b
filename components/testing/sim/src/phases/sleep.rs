//! The checker `sleep`: a cluster without work becomes still, and a still cluster notices the loss of a store (Q1 to Q4, P8,
//! P9).

use std::time::Duration;

use region::Role;

use crate::faults::Fault;
use crate::node::{Node, Part, Running};
use crate::setup::profile::Profile;
use crate::simulation::{Simulation, Wrong};

/// How long the regions may take to fall asleep. The coordinator may still merge and move some of them.
const BOUND: Duration = Duration::from_secs(300);
/// After so long the coordinator trusts every store that was slow (B7).
const LONGEST_DISTRUST: Duration = Duration::from_secs(3600);
/// How long they must stay asleep: in the profile `idle`, and in the others.
const LONG_SLEEP: Duration = Duration::from_secs(600);
const SHORT_SLEEP: Duration = Duration::from_secs(3);
/// Longer than each sync of a sound disk.
const LONG_WRITE: Duration = Duration::from_millis(10);
/// Election timeouts in which all regions must have replaced the leaders of a lost store. Enough for one split vote.
const TAKE_OVER_TIMEOUTS: u32 = 8;

impl Simulation {
    /// Runs on a settled cluster without clients, and leaves the cluster settled.
    pub(crate) fn check_sleep(&mut self, profile: Profile) -> Result<(), Wrong> {
        // Without leases each read of a walk needs a quorum, and so wakes its region.
        if !self.shape.store.region.sleep || self.is_transactional() && !self.shape.store.region.lease_reads {
            return Ok(());
        }
        // Every region must be able to lose a store.
        self.remove_rules(|rule| rule.replicas < 3);
        self.settle()?;
        self.stay_still(if profile == Profile::Idle { LONG_SLEEP } else { SHORT_SLEEP })?;
        // The coordinator may write at any moment, also while all regions of the stores sleep.
        if !self.is_at_rest(false)? {
            return Err("sleep: a region sleeps while a member lacks entries or their commit".to_owned());
        }
        // A store routes its clients, and asks for its followers (Q4), by the leader that its table shows.
        let stores = self.nodes.iter().filter(|node| node.part == Part::Store).filter_map(|node| node.running());
        let mut views = stores.flat_map(|running| running.stepper.handle().regions());
        if let Some(view) = views.find(|view| view.leader.is_none()) {
            return Err(format!("sleep: peer {} sleeps, and its store shows no leader", view.peer.id));
        }

        if self.shape.replicas >= 3 && self.what_is_open()?.is_none() {
            self.lose_a_store()?;
            self.heal();
            self.start_again()?;
        }
        if matches!(profile, Profile::Calm | Profile::Idle) {
            self.settle()?;
            self.rebuild_a_store()?;
        }
        self.settle()
    }

    /// A follower's new machine knows no leader, and a sleeping leader shows itself only when asked (Q4).
    fn rebuild_a_store(&mut self) -> Result<(), Wrong> {
        self.stay_still(SHORT_SLEEP)?;
        let node = self.dice.place(self.shape.stores);
        self.carry_out(Fault::Rebuild { node, all: true, choice: 0 })?;
        let bound = self.shape.election_timeout() * TAKE_OVER_TIMEOUTS;
        self.await_others(None, bound, "not all peers know a leader after a rebuild", |stores| {
            stores.iter().flat_map(|running| running.stepper.handle().regions()).all(|view| view.leader.is_some())
        })
    }

    /// Waits until no region has sent a message or got a tick for a while.
    fn stay_still(&mut self, lasts: Duration) -> Result<(), Wrong> {
        // Settling gives stores up sooner than they report. Balancers would pass over each store between its heartbeats.
        self.configure(&[("schedule.max-store-down-time", "20s")])?;
        let (start, mut deadline) = (self.now, self.now + BOUND);
        let (mut since, mut stirs) = (self.now, self.stirs);
        while self.now < since + lasts {
            self.step()?;
            // A store that stands still, or hangs in its disk, is not asleep. The coordinator writes for each walk (T19).
            let hangs = |node: &Node| {
                // A voter of the system region may write for it at any time, so only a long write counts there.
                let is_long =
                    |running: &Running| !running.has_system_peer() || running.written_at > self.now + LONG_WRITE;
                let writes = node.running().is_some_and(|running| running.writer.is_planned && is_long(running));
                node.is_paused(self.now) || writes && (node.part == Part::Store || !self.is_transactional())
            };
            if self.stirs != stirs || self.nodes.iter().any(hangs) {
                (since, stirs) = (self.now, self.stirs);
            }
            // A store that was slow gets its leaders back when it is trusted again.
            if !self.scheduling.distrusted.is_empty() {
                deadline = self.now.min(start + LONGEST_DISTRUST) + BOUND;
            }
            if since > deadline {
                return Err(format!("sleep: regions still stir after {} simulated seconds of peace", BOUND.as_secs()));
            }
        }
        Ok(())
    }

    /// The leader's store of some region dies, hangs in its log, or hears no other store.
    fn lose_a_store(&mut self) -> Result<(), Wrong> {
        let regions = self.led_regions();
        let region = self.dice.pick(&regions).id;
        let leads = |at: &usize| self.nodes[*at].running().is_some_and(|running| running.leads(region));
        let Some(node) = (0..self.shape.machines).find(leads) else { return Ok(()) };
        let bound =
            self.shape.election_timeout() * TAKE_OVER_TIMEOUTS + Duration::from_millis(5) * regions.len() as u32;
        let fault = *self.dice.pick(&[
            Fault::Kill { node, machine: true },
            Fault::Stall { node, lasts: bound * 2 },
            Fault::CutOff { node, from_all: false, incoming: true, outgoing: false, lasts: BOUND * 2 },
        ]);
        self.recorder.tell(0, "fault", format!("{fault:?}"));
        self.nodes[node].is_away = true;
        self.carry_out(fault)?;
        // A write, so that the log has something to hang in.
        self.run(node, true, |running, _| running.stepper.handle().check_consistency(region))?;
        self.await_others(Some(node), bound, &format!("not all regions have a leader after {fault:?}"), |others| {
            let mut views = others.iter().flat_map(|running| running.stepper.handle().regions());
            views
                .all(|view| view.role == Role::Leader || others.iter().any(|running| running.leads(view.descriptor.id)))
        })?;
        self.await_others(Some(node), BOUND, &format!("regions stay awake after {fault:?}"), |others| {
            others.iter().all(|running| running.awake_regions() == 0)
        })?;
        self.nodes[node].is_away = false;
        Ok(())
    }

    /// Steps until something is true of all stores, or of all but one.
    fn await_others(
        &mut self,
        but: Option<usize>,
        bound: Duration,
        otherwise: &str,
        is_so: impl Fn(&[&Running]) -> bool,
    ) -> Result<(), Wrong> {
        let deadline = self.now + bound;
        while self.now < deadline {
            let poll_at = self.now + self.shape.store.tick * 2;
            while self.now < poll_at {
                self.step()?;
            }
            let others =
                self.nodes.iter().enumerate().filter(|(at, node)| Some(*at) != but && node.part == Part::Store);
            if is_so(&others.filter_map(|(_, node)| node.running()).collect::<Vec<_>>()) {
                return Ok(());
            }
        }
        Err(format!("sleep: {otherwise}, for {bound:?}"))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use metadata::{Change, Reply};

    use super::*;
    use crate::chance::Dice;
    use crate::faults::Faults;
    use crate::node::guests::NoGuests;
    use crate::setup::shape::Shape;

    const STALL: Duration = Duration::from_secs(40);

    /// A cluster of one region, which sleeps.
    fn asleep() -> Simulation {
        let mut shape = Shape::with_split_keys(3, Vec::new(), false, &mut Dice::fork(1, "shape", 0));
        (shape.store.region.sleep, shape.store.log_writer_thread, shape.old_store) = (true, true, None);
        let faults = Faults::new(Profile::Calm, Dice::fork(1, "faults", 0));
        let mut simulation = Simulation::new(1, shape, faults, None, Box::new(NoGuests), false);
        simulation.found().unwrap();
        simulation.until(BOUND, "the region has a leader", |simulation| !simulation.led().is_empty()).unwrap();
        simulation.settle().unwrap();
        simulation.stay_still(SHORT_SLEEP).unwrap();
        simulation
    }

    #[test]
    fn a_store_whose_log_writer_hangs_is_not_asleep() {
        let _guard = runtime::clock::simulate();
        let mut simulation = asleep();
        let (start, (node, view)) = (simulation.now, simulation.led().remove(0));
        simulation.carry_out(Fault::Stall { node, lasts: STALL }).unwrap();
        simulation
            .run(node, true, |running, _| running.stepper.handle().check_consistency(view.descriptor.id))
            .unwrap();
        simulation.stay_still(SHORT_SLEEP).unwrap();
        assert!(simulation.now > start + STALL);
    }

    #[test]
    fn a_write_of_the_coordinator_is_no_lag_of_a_member() {
        let _guard = runtime::clock::simulate();
        let mut simulation = asleep();
        let home = simulation.home();
        simulation.carry_out(Fault::Stall { node: home, lasts: STALL }).unwrap();
        let settings = vec![("schedule.store-limit".to_owned(), "7".to_owned())];
        let change = Change::Configure { settings, reply: Reply::new(drop) };
        simulation.tell_operator(|coordinator| coordinator.request(change)).unwrap();
        let end = simulation.now + SHORT_SLEEP;
        simulation.until(STALL, "the time", |simulation| simulation.now > end).unwrap();
        assert_eq!((simulation.is_at_rest(true), simulation.is_at_rest(false)), (Ok(false), Ok(true)));
    }
}
