//! Owns the world and its parts: takes the next event, hands it to its part, and lets the checkers look.

use std::time::Duration;

use crate::chance::Dice;
use crate::clients::Clients;
use crate::clients::workload::Workload;
use crate::faults::directives::Directives;
use crate::faults::drains::Drains;
use crate::faults::moves::Moves;
use crate::faults::races::Races;
use crate::faults::{self, Faults};
use crate::node::due::Due;
use crate::node::guests::Guests;
use crate::oversight::health::HealthCheck;
use crate::oversight::scheduling::Scheduling;
use crate::oversight::system;
use crate::process::{agent, delivery, hosted_tasks, joining, serving, starting, stores, streams, txn_messages};
use crate::profiles::balance::Balance;
use crate::profiles::disaster::Disaster;
use crate::profiles::static_mode::admin;
use crate::setup::shape::Shape;
use crate::world::happening::Happening;
use crate::world::{World, Wrong, sending};

/// More events at one moment are a loop, which would keep a run from ending.
const MOST_STEPS_AT_ONCE: u64 = 1_000_000;

/// The world, and the parts that act on it. Each part has its own state, and borrows the world for one event.
pub(crate) struct Simulation {
    pub(crate) world: World,
    pub(crate) clients: Clients,
    pub(crate) faults: Faults,
    pub(crate) moves: Moves,
    races: Races,
    pub(crate) drains: Drains,
    pub(crate) directives: Directives,
    pub(crate) balance: Balance,
    /// Idle, unless the shape has a disaster.
    pub(crate) disaster: Disaster,
    pub(crate) scheduling: Scheduling,
    pub(crate) health: HealthCheck,
    pub(crate) steps: u64,
    /// How many of them were at the present moment.
    steps_now: u64,
}

impl Simulation {
    /// A cluster in which nothing runs yet.
    pub(crate) fn new(
        seed: u64,
        shape: Shape,
        faults: Faults,
        workload: Option<Workload>,
        guests: Box<dyn Guests>,
        aloud: bool,
    ) -> Self {
        let balance = Balance::default();
        Self {
            world: World::new(seed, shape, guests, Box::new(balance.clone()), aloud),
            clients: Clients::new(workload),
            faults,
            moves: Moves::none(),
            races: Races::default(),
            drains: Drains::default(),
            directives: Directives::none(),
            balance,
            disaster: Disaster::new(Dice::fork(0, "disaster", 0)),
            scheduling: Scheduling::default(),
            health: HealthCheck::default(),
            steps: 0,
            steps_now: 0,
        }
    }

    /// Lets the next thing happen.
    ///
    /// # Errors
    /// When something happened that must not.
    pub(crate) fn step(&mut self) -> Result<(), Wrong> {
        let Some((at, what)) = self.world.schedule.next() else {
            return Err("nothing is left to happen: the simulation stands still".to_owned());
        };
        self.steps_now = if at == self.world.now { self.steps_now + 1 } else { 1 };
        if self.steps_now > MOST_STEPS_AT_ONCE {
            return Err(format!("{MOST_STEPS_AT_ONCE} events happened at one moment: the time stands still"));
        }
        self.world.now = at;
        self.world.recorder.set_now(at);
        self.steps += 1;
        self.dispatch(what)?;
        self.clients.run_transactions(&mut self.world)?;
        self.disaster.run_drivers(&mut self.world, &mut self.clients)?;
        self.look()?;
        self.health.check(&self.world)
    }

    /// Hands an event to its part.
    fn dispatch(&mut self, what: Happening) -> Result<(), Wrong> {
        let Self { world, clients, faults, moves, races, drains, directives, balance, disaster, scheduling, .. } = self;
        match what {
            Happening::Node { node, life, due } => self.node_due(node, life, due)?,
            Happening::Arrive(packet) if disaster.is_severed(world, packet.from, packet.to) => {}
            Happening::Arrive(packet) if packet.to == world.clients_endpoint() => {
                clients.take_packet(world, *packet)?
            }
            Happening::Arrive(packet) => delivery::arrive(world, *packet)?,
            Happening::Leave(packet) => world.send(Duration::ZERO, *packet),
            Happening::Start(node) => starting::start(world, node)?,
            Happening::Fault => faults.strike(world, disaster.is_calm)?,
            Happening::Action(action) => action(world)?,
            Happening::Move => moves.move_on(world, races, drains, directives)?,
            Happening::Direct => directives.direct(world),
            Happening::Newcomer => drains.add_newcomer(world, directives),
            Happening::Retire => drains.retire(world, directives),
            Happening::EndDrain(store) => drains.restore(world, directives, store),
            Happening::LookAtBurial => drains.look_at_burial(world, directives),
            Happening::EndAbsence(region, store) => races.end_absence(world, drains, region, store),
            Happening::LookAtHeld(region, store) => races.look_at_held(world, region, store)?,
            Happening::LookAtFallen => races.look_at_fallen(world)?,
            Happening::LookAtOvertaken => races.look_at_overtaken(world)?,
            Happening::LookAtLaggard => races.look_at_laggard(world)?,
            Happening::Administer => admin::administer(world, clients)?,
            Happening::Oversee => system::oversee(world, drains, directives, balance, scheduling)?,
            Happening::Recover => disaster.recover(world)?,
            Happening::Deliver(number) => disaster.deliver(world, number)?,
            Happening::WakeClient(client) => {
                clients.ask(world, |workload, now, outputs| workload.on_wake(now, client, outputs));
            }
            Happening::WakeClients => {}
        }
        Ok(())
    }

    /// Hands an event to a process, unless the process has ended or stands still.
    fn node_due(&mut self, at: usize, life: u64, due: Due) -> Result<(), Wrong> {
        let Self { world, drains, directives, balance, scheduling, .. } = self;
        let node = &world.nodes[at];
        if node.life().is_none_or(|current| current.number != life) {
            return Ok(());
        }
        if node.is_paused(world.now) {
            world.schedule.plan(node.paused_until, Happening::Node { node: at, life, due });
            return Ok(());
        }
        match due {
            Due::Tick => stores::tick(world, at, life),
            Due::Upkeep => {
                world.plan_by_own_clock(world.shape.store.upkeep_interval, at, life, due);
                stores::upkeep(world, at)
            }
            Due::Schedule => scheduling.tick_coordinator(world, drains, directives, balance, life),
            Due::Raft(poller) => stores::raft_round(world, at, poller),
            Due::Apply(poller) => stores::apply_round(world, at, poller),
            Due::TakeRounds(writer) => stores::take_rounds(world, at, life, writer),
            Due::WriteRounds(writer) => world.run(at, false, |running, _| {
                running.stepper.write_rounds(writer);
                running.writers[writer].is_planned = false;
            }),
            Due::Guests => world.run(at, true, |running, _| running.guests_at = None),
            Due::Tasks(moment) => txn_messages::wake_tasks(world, at, moment),
            Due::Hosted(moment) => hosted_tasks::wake_hosted(world, at, moment),
            Due::OpenReports => {
                agent::open_reports(world, at, life);
                Ok(())
            }
            Due::Stop => stores::stop(world, at),
            Due::Search => joining::begin_join(world, at),
            Due::AgentNews => agent::agent_news(world, at),
            Due::AgentDeadline(deadline) => agent::agent_deadline(world, at, deadline),
            Due::AgentJob => agent::agent_job(world, at),
            Due::AttemptFailed(number) => agent::attempt_failed(world, at, number),
            Due::SplitCheck => stores::check_splits(world, at, life),
            Due::JoinPause => joining::step_join(world, at, Ok(node::agent::Answer::Done)),
            Due::ConnectTimeout { to, attempt } => {
                let connecting =
                    world.nodes[at].running_mut().is_some_and(|running| running.session(to).is_connecting(attempt));
                if connecting { delivery::lose_connection(world, at, to) } else { Ok(()) }
            }
            Due::Reconnect { to } => {
                if let Some(running) = world.nodes[at].running_mut() {
                    running.session(to).retry();
                    sending::push_session(world, at, to, Duration::ZERO);
                }
                Ok(())
            }
            Due::Break { to } => {
                if let Some(running) = world.nodes[at].running_mut() {
                    running.session(to).break_planned = false;
                }
                delivery::lose_connection(world, at, to)
            }
            Due::Reads => stores::serve_reads(world, at),
            Due::FastRead { number } => serving::resume_fast_read(world, at, number),
            Due::Lifecycle => stores::lifecycle_step(world, at),
            Due::Snapshots => stores::snapshots_step(world, at),
            Due::OpenStream { shipment } => streams::open_stream(world, at, life, shipment),
            Due::StepShipment { shipment } => streams::step_shipment(world, at, life, shipment),
            Due::StreamSilence { shipment } => streams::check_silence(world, at, life, shipment),
            Due::Unload { from, stream } => streams::unload(world, from, at, stream),
            Due::IntakeSilence { from, stream } => streams::check_intake(world, from, at, stream),
        }
    }

    /// Lets the checkers look at what happened, also those of the clients.
    pub(crate) fn look(&mut self) -> Result<(), Wrong> {
        self.world.look()?;
        let violation = self.clients.workload.as_ref().and_then(Workload::violation);
        violation.map_or(Ok(()), |violation| Err(violation.to_string()))
    }

    /// Ends every fault that can be ended.
    pub(crate) fn heal(&mut self) {
        faults::heal(&mut self.world, &mut self.drains, &mut self.directives);
    }

    /// Lets the checkers judge the whole.
    pub(crate) fn finish(&mut self) -> Result<(), Wrong> {
        // What is still in queues and caches counts as of now.
        (0..self.world.nodes.len()).try_for_each(|at| stores::upkeep(&mut self.world, at))?;
        self.look()?;
        self.world.stores_watch.finish().map_err(|violation| violation.to_string())?;
        if self.world.nodes[self.world.home()].is_in_service {
            self.world.home_watch.finish().map_err(|violation| violation.to_string())?;
        }
        if let Some(transactions) = &mut self.world.transactions {
            transactions.finish(self.world.stores_watch.ledger())?;
        }
        let judged = self.clients.workload.as_ref().map(Workload::check).transpose();
        self.clients.judged = judged.map_err(|violation| violation.to_string())?;
        Ok(())
    }

    /// Steps for a while.
    pub(crate) fn pass(&mut self, time: Duration) -> Result<(), Wrong> {
        let end = self.world.now + time;
        while self.world.now < end {
            self.step()?;
        }
        Ok(())
    }

    /// Steps until something is so.
    pub(crate) fn until(
        &mut self,
        bound: Duration,
        what: &str,
        mut is_so: impl FnMut(&mut Self) -> bool,
    ) -> Result<(), Wrong> {
        let deadline = self.world.now + bound;
        while !is_so(self) {
            if self.world.now > deadline {
                return Err(format!("not within {} simulated seconds: {what}", bound.as_secs()));
            }
            self.step()?;
        }
        Ok(())
    }
}
