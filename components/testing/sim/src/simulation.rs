//! The cluster and its clock: takes the next event, lets it happen, and lets the checkers look.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use coordinator::home_region;
use engine::memory::MemDisk;
use runtime::clock::Clock;
use types::cordon::CORDON_STEP;
use types::{Instant, RegionId, StoreId};

use crate::call::{Call, CallId, ClientId, Reply, Wires};
use crate::chance::Dice;
use crate::check::{self, Watch};
use crate::clients::txn::Transactions;
use crate::clients::workload::{self, Workload};
use crate::faults::directives::Directives;
use crate::faults::drains::BurialRace;
use crate::faults::missed_merges::Laggard;
use crate::faults::moves::Moves;
use crate::faults::races::{Fallen, HeldSnapshot, Overtaken};
use crate::faults::{Fault, Undo};
use crate::node::cell::{Cell, Outgoing};
use crate::node::clock::Timepiece;
use crate::node::guests::{Guests, NoGuests};
use crate::node::{HOME, Node, Part, Process, Running, Turn, draw_cpu};
use crate::observation::recorder::Recorder;
use crate::observation::{Event, Observation};
use crate::oversight::health::HealthCheck;
use crate::oversight::scheduling::Scheduling;
use crate::process::agent::Calls;
use crate::process::hosting::{Hosting, WayIn};
use crate::process::streams::StreamId;
use crate::profiles::balance::Balance;
use crate::profiles::disaster::{Disaster, Letter};
use crate::profiles::static_mode::StaticCluster;
use crate::setup::shape::Shape;
use crate::world::schedule::Schedule;
use crate::world::wire::{Cargo, Endpoint, Fate, Network, Packet};

/// Something that will happen to one process of a node.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Due {
    Tick,
    Upkeep,
    /// The coordinator's own tick.
    Schedule,
    Raft(usize),
    Apply(usize),
    /// The log writer takes what waits.
    TakeRounds,
    /// And has written it.
    WriteRounds,
    /// A guest wants to go on.
    Guests,
    /// A timer of the tasks of transactions, by the process's own clock.
    Tasks(Instant),
    /// A timer of the tasks of a hosted coordinator, by the process's own clock.
    Hosted(Instant),
    /// The store knows a leader of the system region, and wants a stream of heartbeats to it.
    OpenReports,
    /// The store has handed its coordinator over, and stops.
    Stop,
    /// A new store looks again for a coordinator.
    Search,
    /// The agent's inbox has news.
    AgentNews,
    /// The agent's deadline, by the process's own clock.
    AgentDeadline(Instant),
    /// The agent's oldest job runs.
    AgentJob,
    /// This attempt of a call to the coordinator has had its time.
    AttemptFailed(u64),
    /// The store looks whether a region is to be split.
    SplitCheck,
    /// The pause of a store that joins is over.
    JoinPause,
    /// A Hello has had no answer.
    ConnectTimeout {
        to: usize,
        attempt: u64,
    },
    /// The pause after a lost connection is over.
    Reconnect {
        to: usize,
    },
    /// A cut connection is noticed.
    Break {
        to: usize,
    },
    /// Reads that were confirmed are served.
    Reads,
    /// The thread of a fast read has stood still, and goes on.
    FastRead {
        number: u64,
    },
    /// The lifecycle's queue, and what it waits for.
    Lifecycle,
    /// The snapshots that are built and looked through.
    Snapshots,
    /// A snapshot is offered on a new stream.
    OpenStream {
        shipment: u64,
    },
    /// Its next chunk leaves.
    StepShipment {
        shipment: u64,
    },
    /// Is anybody there?
    StreamSilence {
        shipment: u64,
    },
    /// What waits of a stream is taken.
    Unload {
        from: usize,
        stream: StreamId,
    },
    /// Does it go on?
    IntakeSilence {
        from: usize,
        stream: StreamId,
    },
}

/// Something that will happen.
pub(crate) enum Happening {
    Node {
        node: usize,
        life: u64,
        due: Due,
    },
    Arrive(Box<Packet>),
    /// A packet that was held back leaves.
    Leave(Box<Packet>),
    /// The operator starts a node.
    Start(usize),
    Fault,
    /// Somebody moves something.
    Move,
    /// A person gives the coordinator a directive.
    Direct,
    /// One more store wants to join.
    Newcomer,
    /// A store is to leave, because the newcomer has come.
    Retire,
    /// The administrator of a static cluster takes a step.
    Administer,
    /// The administrator and the checkers look at a hosted coordinator.
    Oversee,
    /// The person who recovers the cluster takes a step.
    Recover,
    /// A request of `raftyard ctl recover` arrives.
    Deliver(Box<Letter>),
    /// What another fault has led to.
    Inflict(Fault),
    Undo(Undo),
    /// The end of a fault that began after so many heals.
    End {
        undo: Undo,
        heals: u32,
    },
    WakeClient(ClientId),
    /// A timer of the transactional clients, of a script, or of the driver of a recovery.
    WakeClients,
    /// How far are a region and the snapshot that waits for its children?
    LookAtHeld(Box<HeldSnapshot>),
    /// What has become of the peer of a machine that is off?
    LookAtFallen(Fallen),
    /// How far is the region of a member that applies nothing?
    LookAtOvertaken(Overtaken),
    /// How far is the region whose merges a member misses?
    LookAtLaggard(Laggard),
    /// Has the newcomer its unreported voter?
    LookAtBurial,
}

/// A run that went wrong: what must not be was.
pub(crate) type Wrong = String;

type Sieve = Box<dyn Fn(&mut region::RegionMessage) -> bool>;

pub(crate) struct Simulation {
    pub(crate) now: Instant,
    pub(crate) schedule: Schedule<Happening>,
    pub(crate) shape: Shape,
    /// The stores in the order of their ids, then the coordinator.
    pub(crate) nodes: Vec<Node>,
    pub(crate) network: Network,
    pub(crate) recorder: Recorder,
    /// Clients; none where guests do what is to be done.
    pub(crate) workload: Option<Workload>,
    /// What was said of the workload at the end.
    pub(crate) judged: Option<workload::Report>,
    /// What lives in the stores' processes beside the stores.
    pub(crate) guests: Box<dyn Guests>,
    /// Only in the profile `static`.
    pub(crate) static_cluster: Option<StaticCluster>,
    /// Only in a cluster that does not begin raw.
    pub(crate) transactions: Option<Transactions>,
    /// Only in the profile `disaster` and its scenes.
    pub(crate) disaster: Option<Disaster>,
    pub(crate) hosting: Hosting,
    pub(crate) dice: Dice,
    pub(crate) faults: crate::faults::Faults,
    pub(crate) moves: Moves,
    pub(crate) directives: Directives,
    pub(crate) scheduling: Scheduling,
    pub(crate) balance: Balance,
    /// The store that was told to leave, and may be told to stay.
    pub(crate) draining: Option<StoreId>,
    pub(crate) burial_race: Option<BurialRace>,
    /// Whether a store is away whose peer is being removed meanwhile.
    pub(crate) is_someone_absent: bool,
    /// Snapshots that wait for the children of their regions, by the stores that they are for.
    pub(crate) held: BTreeSet<(RegionId, StoreId)>,
    /// A region whose messages to one store get lost.
    pub(crate) unheard: Option<(RegionId, StoreId)>,
    /// A scene's choice of the raft messages that arrive. It may lower their commit index, as a late leader does (D17).
    pub(crate) sieve: Option<Sieve>,
    pub(crate) steps: u64,
    /// How many of them were at the present moment.
    steps_now: u64,
    /// Messages that the stores' regions have sent, and ticks that they have wanted or got.
    pub(crate) stirs: u64,
    /// How often all faults were healed.
    pub(crate) heals: u32,
    /// Pairs of nodes that know each other's lives.
    pub(crate) met: BTreeSet<(usize, usize)>,
    pub(crate) stores_watch: Watch,
    home_watch: Watch,
    pub(crate) health: HealthCheck,
    seen: Vec<Observation>,
    wishes: Wishes,
    pub(crate) probe_replies: Vec<(CallId, Reply)>,
}

/// What clients want done; done when they have had their say.
#[derive(Default)]
pub(crate) struct Wishes {
    calls: Vec<(CallId, Call)>,
    wakes: Vec<(ClientId, Instant)>,
}

impl Wires for Wishes {
    fn call(&mut self, id: CallId, call: Call) {
        self.calls.push((id, call));
    }

    fn wake_at(&mut self, client: ClientId, at: Instant) {
        self.wakes.push((client, at));
    }
}

/// Calls from here on are the simulation's own probes, and not the clients'.
pub(crate) const FIRST_PROBE: u64 = 1 << 60;

/// More events at one moment are a loop, which would keep a run from ending.
const MOST_STEPS_AT_ONCE: u64 = 1_000_000;

const TICKS: crate::observation::trace::Kind = crate::observation::trace::Kind { name: "tick", numbers: "" };

impl Simulation {
    /// A cluster in which nothing runs yet.
    pub(crate) fn new(
        seed: u64,
        shape: Shape,
        faults: crate::faults::Faults,
        workload: Option<Workload>,
        guests: Box<dyn Guests>,
        aloud: bool,
    ) -> Self {
        let recorder = Recorder::new(aloud);
        let stores = (1..=shape.machines as u64).map(|id| (Part::Store, StoreId(id)));
        let nodes = stores.chain([(Part::Coordinator, HOME)]).enumerate().map(|(at, (part, store))| {
            let number = at as u64 + 1;
            let mut dice = Dice::fork(seed, "node", number);
            let origin = Instant(dice.within(1, 1_000_000_000_000));
            let cell = Cell::new(number, store, recorder.clone(), Dice::fork(seed, "disk", number));
            cell.old_store.store(shape.old_store.map_or(0, |store| store.0), Ordering::Relaxed);
            let disk = MemDisk::new(shape.disk);
            if part == Part::Store {
                disk.set_capacity(shape.disk_bytes);
            }
            Node {
                part,
                store,
                cell,
                disk,
                time: Timepiece::new(origin),
                process: Process::Down,
                address: format!("store-{store}:20160"),
                tasks: None,
                paused_until: Instant::ORIGIN,
                apply_rests_until: Instant::ORIGIN,
                is_crowded_until: Instant::ORIGIN,
                loss: None,
                is_in_service: part == Part::Coordinator || at < shape.stores,
                has_left: false,
                is_away: false,
                is_starting: false,
                intent: None,
                calls: Calls::default(),
                birth_regions: Vec::new(),
                dice,
            }
        });
        let nodes: Vec<Node> = nodes.collect();
        let checkers = || check::all(&check::Config { store: shape.store.clone() });
        Self {
            now: Instant::ORIGIN,
            schedule: Schedule::default(),
            network: Network::new(nodes.len() + 1, Dice::fork(seed, "network", 0)),
            nodes,
            recorder,
            workload,
            judged: None,
            guests,
            static_cluster: None,
            transactions: None,
            disaster: None,
            hosting: Hosting::new(WayIn::Single, seed, shape.stores),
            dice: Dice::fork(seed, "schedule", 0),
            faults,
            moves: Moves::none(),
            directives: Directives::none(),
            scheduling: Scheduling::default(),
            balance: Balance::default(),
            draining: None,
            burial_race: None,
            is_someone_absent: false,
            held: BTreeSet::new(),
            unheard: None,
            sieve: None,
            steps: 0,
            steps_now: 0,
            stirs: 0,
            heals: 0,
            met: BTreeSet::new(),
            stores_watch: Watch::new(checkers()),
            home_watch: Watch::new(checkers()),
            health: HealthCheck::default(),
            seen: Vec::new(),
            wishes: Wishes::default(),
            probe_replies: Vec::new(),
            shape,
        }
    }

    /// The node that is the coordinator.
    pub(crate) fn home(&self) -> usize {
        self.shape.machines
    }

    /// Where all clients are.
    pub(crate) fn clients_endpoint(&self) -> Endpoint {
        Endpoint(self.nodes.len())
    }

    pub(crate) fn plan(&mut self, after: Duration, what: Happening) {
        self.schedule.plan(self.now + after, what);
    }

    pub(crate) fn plan_due(&mut self, after: Duration, node: usize, life: u64, due: Due) {
        self.plan(after, Happening::Node { node, life, due });
    }

    /// Plans something that a node's own clock brings about.
    pub(crate) fn plan_by_own_clock(&mut self, after: Duration, node: usize, life: u64, due: Due) {
        let after = self.nodes[node].time.stretch(after);
        self.plan_due(after, node, life, due);
    }

    /// Lets the next thing happen.
    ///
    /// # Errors
    /// When something happened that must not.
    pub(crate) fn step(&mut self) -> Result<(), Wrong> {
        let Some((at, what)) = self.schedule.next() else {
            return Err("nothing is left to happen: the simulation stands still".to_owned());
        };
        self.steps_now = if at == self.now { self.steps_now + 1 } else { 1 };
        if self.steps_now > MOST_STEPS_AT_ONCE {
            return Err(format!("{MOST_STEPS_AT_ONCE} events happened at one moment: the time stands still"));
        }
        self.now = at;
        self.recorder.set_now(at);
        self.steps += 1;
        match what {
            Happening::Node { node, life, due } => self.node_due(node, life, due, at)?,
            Happening::Arrive(packet) => self.arrive(*packet)?,
            Happening::Leave(packet) => self.send(Duration::ZERO, *packet),
            Happening::Start(node) => self.start(node)?,
            Happening::Fault => self.strike()?,
            Happening::Move => self.move_on()?,
            Happening::Direct => self.direct(),
            Happening::Newcomer => self.add_newcomer(),
            Happening::Retire => self.retire(),
            Happening::Administer => self.administer()?,
            Happening::Oversee => self.oversee()?,
            Happening::Recover => self.recover()?,
            Happening::Deliver(letter) => self.deliver(*letter)?,
            Happening::Inflict(fault) if !self.faults.are_over => self.inflict(fault)?,
            Happening::Inflict(_) => {}
            // This fault has been healed. Its end must not end a later fault of the same kind.
            Happening::End { heals, .. } if heals != self.heals => {}
            Happening::Undo(undo) | Happening::End { undo, .. } => self.undo(undo),
            Happening::LookAtHeld(held) => self.look_at_held(*held)?,
            Happening::LookAtFallen(fallen) => self.look_at_fallen(fallen)?,
            Happening::LookAtOvertaken(overtaken) => self.look_at_overtaken(overtaken)?,
            Happening::LookAtLaggard(laggard) => self.look_at_laggard(laggard)?,
            Happening::LookAtBurial => self.look_at_burial(),
            Happening::WakeClient(client) => {
                self.ask_clients(|workload, now, wishes| workload.on_wake(now, client, wishes));
            }
            Happening::WakeClients => {}
        }
        self.run_clients()?;
        self.run_drivers()?;
        self.look()?;
        self.check_health()
    }

    /// Lets the checkers look at what happened.
    pub(crate) fn look(&mut self) -> Result<(), Wrong> {
        self.recorder.take(&mut self.seen);
        self.observe_rivals();
        self.recorder.take(&mut self.seen);
        for observation in self.seen.drain(..) {
            match &observation.event {
                Event::Sent { message } if Some(message.region) != self.hosting.region => self.stirs += 1,
                Event::RegionChanged { view } => self.hosting.region_changed(view),
                _ => {}
            }
            // The answers of a single coordinator must fit those of the hosted one that follows it.
            let is_answer = matches!(observation.event, Event::Given { .. } | Event::IdsGiven { .. });
            // No answer of a failed store reaches a client.
            if is_answer && self.stores_watch.ledger().is_given_up(observation.store) {
                continue;
            }
            let watch =
                if observation.store == HOME && !is_answer { &mut self.home_watch } else { &mut self.stores_watch };
            watch.observe(&observation).map_err(|violation| violation.to_string())?;
            if let Some(transactions) = self.transactions.as_mut().filter(|_| observation.store != HOME) {
                transactions.observe(&observation, watch.ledger())?;
            }
        }
        let violation = self.workload.as_ref().and_then(Workload::violation);
        violation.map_or(Ok(()), |violation| Err(violation.to_string()))
    }

    /// At the moment of an election, asks all stores for a lease of the region. Clients would seldom read just then.
    fn observe_rivals(&self) {
        for observation in self.seen.iter().filter(|observation| observation.store != HOME) {
            let Event::RegionChanged { view } = &observation.event else { continue };
            for node in self.nodes.iter().filter(|node| node.part == Part::Store && view.role == region::Role::Leader) {
                if let Some(running) = node.running() {
                    node.show(self.now);
                    running.life.observe_lease(&running.stepper.handle(), view.descriptor.id);
                }
            }
            if view.role == region::Role::Leader && view.descriptor.epoch.version >= CORDON_STEP {
                self.observe_old_owners(&view.descriptor);
            }
        }
    }

    /// Lets the checkers judge the whole.
    pub(crate) fn finish(&mut self) -> Result<(), Wrong> {
        // What is still in queues and caches counts as of now.
        (0..self.nodes.len()).try_for_each(|at| self.upkeep(at))?;
        self.look()?;
        self.stores_watch.finish().map_err(|violation| violation.to_string())?;
        if self.nodes[self.home()].is_in_service {
            self.home_watch.finish().map_err(|violation| violation.to_string())?;
        }
        if let Some(transactions) = &mut self.transactions {
            transactions.finish(self.stores_watch.ledger())?;
        }
        let judged = self.workload.as_ref().map(Workload::check).transpose();
        self.judged = judged.map_err(|violation| violation.to_string())?;
        Ok(())
    }

    fn node_due(&mut self, at: usize, life: u64, due: Due, now: Instant) -> Result<(), Wrong> {
        let node = &self.nodes[at];
        if node.life().is_none_or(|current| current.number != life) {
            return Ok(());
        }
        if node.is_paused(now) {
            self.schedule.plan(node.paused_until, Happening::Node { node: at, life, due });
            return Ok(());
        }
        match due {
            Due::Tick => {
                self.recorder.note(at as u64 + 1, TICKS, &[]);
                self.plan_by_own_clock(self.shape.store.tick, at, life, due);
                let mut awake = 0;
                self.run(at, true, |running, _| {
                    for (poller, turn) in running.raft.iter().enumerate() {
                        running.stepper.set_raft_busy(poller, turn.free_at > now);
                    }
                    let had_work = running.stepper.has_raft_work();
                    running.stepper.tick();
                    // The system region gets each tick (C1).
                    let has_woken = !had_work && running.stepper.has_raft_work() && !running.has_system_peer();
                    running.life.observe(|| Event::Ticked);
                    awake = running.awake_regions() + u64::from(has_woken);
                })?;
                self.stirs += if at == self.home() { 0 } else { awake };
                Ok(())
            }
            Due::Upkeep => {
                self.plan_by_own_clock(self.shape.store.upkeep_interval, at, life, due);
                self.upkeep(at)
            }
            Due::Schedule => self.tick_coordinator(life),
            Due::Raft(poller) => self.raft_round(at, poller),
            Due::Apply(poller) => self.apply_round(at, poller),
            Due::TakeRounds => self.take_rounds(at, life),
            Due::WriteRounds => self.run(at, false, |running, _| {
                running.stepper.write_rounds();
                running.writer.is_planned = false;
            }),
            Due::Guests => self.run(at, true, |running, _| running.guests_at = None),
            Due::Tasks(moment) => self.wake_tasks(at, moment),
            Due::Hosted(moment) => self.wake_hosted(at, moment),
            Due::OpenReports => {
                self.open_reports(at, life);
                Ok(())
            }
            Due::Stop => self.stop(at),
            Due::Search => self.begin_join(at),
            Due::AgentNews => self.agent_news(at),
            Due::AgentDeadline(deadline) => self.agent_deadline(at, deadline),
            Due::AgentJob => self.agent_job(at),
            Due::AttemptFailed(number) => self.attempt_failed(at, number),
            Due::SplitCheck => self.check_splits(at, life),
            Due::JoinPause => self.step_join(at, Ok(node::agent::Answer::Done)),
            Due::ConnectTimeout { to, attempt } => {
                let connecting =
                    self.nodes[at].running_mut().is_some_and(|running| running.session(to).is_connecting(attempt));
                if connecting { self.lose_connection(at, to) } else { Ok(()) }
            }
            Due::Reconnect { to } => {
                if let Some(running) = self.nodes[at].running_mut() {
                    running.session(to).retry();
                    self.push_session(at, to, Duration::ZERO);
                }
                Ok(())
            }
            Due::Break { to } => {
                if let Some(running) = self.nodes[at].running_mut() {
                    running.session(to).break_planned = false;
                }
                self.lose_connection(at, to)
            }
            Due::Reads => self.serve_reads(at),
            Due::FastRead { number } => self.resume_fast_read(at, number),
            Due::Lifecycle => self.lifecycle_step(at),
            Due::Snapshots => self.snapshots_step(at),
            Due::OpenStream { shipment } => self.open_stream(at, life, shipment),
            Due::StepShipment { shipment } => self.step_shipment(at, life, shipment),
            Due::StreamSilence { shipment } => self.check_silence(at, life, shipment),
            Due::Unload { from, stream } => self.unload(from, at, stream),
            Due::IntakeSilence { from, stream } => self.check_intake(from, at, stream),
        }
    }

    /// A node's own time now.
    pub(crate) fn local_now(&mut self, at: usize) -> Instant {
        let node = &self.nodes[at];
        node.show(self.now);
        node.cell.now()
    }

    /// Lets a running process do something, and takes up what it gave away, how long it took and how it ended.
    pub(crate) fn run(
        &mut self,
        at: usize,
        sync_takes_time: bool,
        work: impl FnOnce(&mut Running, &mut Dice),
    ) -> Result<(), Wrong> {
        let now = self.now;
        let node = &mut self.nodes[at];
        let Process::Running(running) = &mut node.process else { return Ok(()) };
        node.cell.clock.show(node.time.local(now));
        node.cell.wall_clock.show(node.time.unix_ms(now));
        node.cell.begin_event(draw_cpu(&mut self.dice), sync_takes_time);
        work(running, &mut self.dice);
        let wakes = self.run_guests(at);
        self.run_tasks(at);
        self.run_hosted(at);
        self.take_up(at)?;
        if let Some((after, life)) = wakes {
            self.plan_by_own_clock(after, at, life, Due::Guests);
        }
        Ok(())
    }

    /// From now on guests may propose, before anything has happened.
    pub(crate) fn admit_guests(&mut self) {
        self.stores_watch = Watch::new(check::of_guests(&check::Config { store: self.shape.store.clone() }));
    }

    /// Ends all guests.
    pub(crate) fn dismiss_guests(&mut self) {
        for node in self.nodes.iter().filter(|node| node.part == Part::Store) {
            self.guests.moved_out(node.store);
        }
        self.guests = Box::new(NoGuests);
    }

    /// Lets a store's guests go on, and tells when they have to be woken, if that is news.
    fn run_guests(&mut self, at: usize) -> Option<(Duration, u64)> {
        let node = &mut self.nodes[at];
        let Process::Running(running) = &mut node.process else { return None };
        if node.part != Part::Store || !running.life.is_alive() {
            return None;
        }
        let next = self.guests.run(node.store)?;
        if running.guests_at.is_some_and(|planned| planned <= next) {
            return None;
        }
        running.guests_at = Some(next);
        Some((next.since(node.cell.clock.now()), running.life.number))
    }

    /// Takes up what a process gave away, and whether it is still there.
    pub(crate) fn take_up(&mut self, at: usize) -> Result<(), Wrong> {
        let (outgoing, _) = self.nodes[at].cell.end_event();
        self.take_up_end(at)?;
        for (after, what) in outgoing {
            match what {
                Outgoing::Frame(to, messages) => self.send_frame(at, to, messages, after),
                Outgoing::Signal(signal) => self.send_signal(at, signal, after),
                Outgoing::Reply(id, reply) => {
                    let (to, reply) = (self.clients_endpoint(), Box::new(reply));
                    self.send(after, Packet { from: Endpoint(at), to, cargo: Cargo::Reply { id, reply } });
                }
                Outgoing::ToStore(store, answer) => {
                    let to = Endpoint(store.0 as usize - 1);
                    self.send(after, Packet { from: Endpoint(at), to, cargo: Cargo::FromCoordinator(answer) });
                }
                Outgoing::RemoteCall(store, remote_call) => {
                    // One for a store that does not exist is lost like any other.
                    if let Some(to) = self.nodes.iter().position(|node| node.part == Part::Store && node.store == store)
                    {
                        let (from, to) = (Endpoint(at), Endpoint(to));
                        self.send(after, Packet { from, to, cargo: Cargo::RemoteCall(remote_call) });
                    }
                }
                Outgoing::Shipment(shipment) => self.ship(at, *shipment, after),
                Outgoing::Exchange(exchange) => self.send_exchange(at, after, *exchange),
                Outgoing::Due(due) => {
                    if let Some(life) = self.nodes[at].life().map(|life| life.number) {
                        self.plan_due(after, at, life, due);
                    }
                }
                Outgoing::Agent(output) => self.agent_output(at, output, after),
                Outgoing::Txn(envelope) => self.post(Endpoint(at), after, *envelope),
            }
        }
        self.wake_pollers(at);
        Ok(())
    }

    /// Plans rounds for the pollers that have work.
    pub(crate) fn wake_pollers(&mut self, at: usize) {
        let now = self.now;
        let apply_from = self.nodes[at].apply_rests_until;
        let is_crowded = self.now < self.nodes[at].is_crowded_until;
        let Process::Running(running) = &mut self.nodes[at].process else { return };
        let mut planned: Vec<(Instant, Due)> = Vec::new();
        let mut wake = |turn: &mut Turn, due: Due, dice: &mut Dice| {
            if !turn.is_planned {
                turn.is_planned = true;
                let latest = if is_crowded { 30_000 } else { 20 };
                planned.push((turn.free_at.max(now + dice.micros(1, latest)), due));
            }
        };
        if running.stepper.has_raft_work() {
            for (poller, turn) in running.raft.iter_mut().enumerate() {
                wake(turn, Due::Raft(poller), &mut self.dice);
            }
        }
        if running.stepper.has_apply_work() {
            for (poller, turn) in running.apply.iter_mut().enumerate() {
                turn.free_at = turn.free_at.max(apply_from);
                wake(turn, Due::Apply(poller), &mut self.dice);
            }
        }
        if running.stepper.has_log_work() {
            wake(&mut running.writer, Due::TakeRounds, &mut self.dice);
        }
        if running.stepper.waiting_reads() > 0 {
            wake(&mut running.reads, Due::Reads, &mut self.dice);
        }
        if running.stepper.has_lifecycle_work() {
            wake(&mut running.lifecycle, Due::Lifecycle, &mut self.dice);
        }
        if running.stepper.has_snapshot_work() {
            wake(&mut running.snapshots, Due::Snapshots, &mut self.dice);
        }
        if let Some(agent) = running.agent.as_mut().filter(|_| running.life.inbox.has_news()) {
            wake(&mut agent.turn, Due::AgentNews, &mut self.dice);
        }
        let life = running.life.number;
        for (when, due) in planned {
            self.schedule.plan(when, Happening::Node { node: at, life, due });
        }
    }

    /// Sends a packet some time after now.
    pub(crate) fn send(&mut self, after: Duration, packet: Packet) {
        let (from, to) = (packet.from, packet.to);
        match self.network.send(self.now + after, packet) {
            Fate::Arrives(arrivals) => {
                for (when, packet) in arrivals {
                    self.schedule.plan(when, Happening::Arrive(Box::new(packet)));
                }
            }
            Fate::Held | Fate::Lost { cut: false } => {}
            Fate::Lost { cut: true } => self.notice_cut(from, to),
        }
    }

    /// Lets the clients do something, sends what they want sent, and wakes them when they want it.
    pub(crate) fn ask_clients(&mut self, work: impl FnOnce(&mut Workload, Instant, &mut Wishes)) {
        let Some(workload) = &mut self.workload else { return };
        let mut wishes = std::mem::take(&mut self.wishes);
        work(workload, self.now, &mut wishes);
        for (id, call) in wishes.calls.drain(..) {
            self.send_call(id, call);
        }
        for (client, at) in wishes.wakes.drain(..) {
            self.schedule.plan(at.max(self.now), Happening::WakeClient(client));
        }
        self.wishes = wishes;
    }

    pub(crate) fn send_call(&mut self, id: CallId, call: Call) {
        if self.static_cluster.is_some() {
            return self.call_member(id, call);
        }
        let to = match &call {
            Call::Region { to, .. } => Endpoint(to.0 as usize - 1),
            _ => self.entrance(),
        };
        let cargo = Cargo::Call { id, call: Box::new(call) };
        self.send(Duration::ZERO, Packet { from: self.clients_endpoint(), to, cargo });
    }

    /// Hands a reply to whoever asked.
    pub(crate) fn answer_client(&mut self, id: CallId, reply: Reply) {
        if id.0 >= FIRST_PROBE {
            self.probe_replies.push((id, reply));
        } else {
            self.ask_clients(|workload, now, wishes| workload.on_reply(now, id, reply, wishes));
        }
    }

    /// Makes a fault happen when its time has come, and plans the next.
    fn strike(&mut self) -> Result<(), Wrong> {
        let coordinator = self.coordinator_node();
        let Some((fault, next)) = self.faults.next(self.shape.machines, coordinator) else { return Ok(()) };
        self.plan(next, Happening::Fault);
        if self.disaster.as_ref().is_some_and(|disaster| disaster.is_calm) {
            return Ok(());
        }
        self.inflict(fault)
    }

    pub(crate) fn home_regions() -> [types::RegionDescriptor; 1] {
        [home_region(HOME)]
    }

    fn inflict(&mut self, fault: Fault) -> Result<(), Wrong> {
        self.recorder.tell(0, "fault", format!("{fault:?}"));
        self.carry_out(fault)
    }
}
