//! Faults: how they are drawn from the seed, injected and ended.

pub(crate) mod absence;
pub(crate) mod directives;
pub(crate) mod drains;
pub(crate) mod losses;
pub(crate) mod missed_merges;
pub(crate) mod moves;
pub(crate) mod races;

use std::sync::atomic::Ordering;
use std::time::Duration;

use engine::Disk;
use engine::memory::{Fault as DiskFault, FaultPoint};
use types::{RegionId, Responder, StoreId};

use crate::chance::Dice;
use crate::node::Loss;
use crate::process::hosting::HostingFault;
use crate::setup::profile::{FaultKind, HOSTING, Profile};
use crate::simulation::{Happening, Simulation, Wrong};
use crate::world::wire::{Endpoint, Weather};

/// A fault. Nodes are given by their index; the coordinator is the last node.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Fault {
    /// A region's leader is asked to hand over; which one, and to whom, is taken from the number.
    MoveLeader {
        choice: u64,
    },
    /// Peers of a store begin anew while it runs: all of them, or the one that the number stands for.
    Rebuild {
        node: usize,
        all: bool,
        choice: u64,
    },
    StopInOrder {
        node: usize,
    },
    Weather {
        weather: Weather,
        lasts: Duration,
    },
    /// One direction, or both, between two endpoints.
    Cut {
        left: usize,
        right: usize,
        both: bool,
        lasts: Duration,
    },
    /// Cuts a node off from all endpoints, in one direction or both; or only from the stores, so that clients still reach
    /// it.
    CutOff {
        node: usize,
        from_all: bool,
        incoming: bool,
        outgoing: bool,
        lasts: Duration,
    },
    /// A store is asked to hand its leaders over, and hears nothing of other stores from then on: it goes on leading for a
    /// while beside its successors, and clients reach both.
    StrandLeaders {
        node: usize,
        choice: u64,
        lasts: Duration,
    },
    /// Cuts the endpoints whose bits are set off from the others.
    Split {
        side: u64,
        lasts: Duration,
    },
    SlowWire {
        from: usize,
        to: usize,
        by: Duration,
        lasts: Duration,
    },
    Clog {
        from: usize,
        to: usize,
        lasts: Duration,
    },
    Kill {
        node: usize,
        machine: bool,
    },
    /// Every node whose bit is set.
    KillMany {
        nodes: u64,
        machine: bool,
    },
    /// In the middle of a call of an engine.
    KillInCall {
        node: usize,
        point: FaultPoint,
        nth: u64,
        machine: bool,
    },
    /// Now, and again while it recovers.
    KillInStart {
        node: usize,
        point: FaultPoint,
        nth: u64,
        machine: bool,
    },
    /// The process ends, and the next one is slow to replay.
    ReplaySlowly {
        node: usize,
        machine: bool,
        lasts: Duration,
    },
    Stall {
        node: usize,
        lasts: Duration,
    },
    /// Both engines stall, and every peer of the store is rebuilt meanwhile. So completions arrive long after their writes
    /// began.
    RebuildStalled {
        node: usize,
        lasts: Duration,
    },
    /// The state engine makes a writer wait, and the store, which falls behind with applying, is to lead everything.
    LeadStalled {
        node: usize,
        lasts: Duration,
    },
    /// The state engine makes a writer wait.
    StallWrites {
        node: usize,
        lasts: Duration,
    },
    /// The state engine takes nothing at all, and the log works on.
    RestApply {
        node: usize,
        lasts: Duration,
    },
    /// The processors have other things to do: each thread of the store is late, by itself.
    Crowd {
        node: usize,
        lasts: Duration,
    },
    SlowDisk {
        node: usize,
        slowness: u64,
        lasts: Duration,
    },
    /// Each sync takes so long that the agent calls its store slow (B7): on one store, or without a node on all stores.
    SlowSyncs {
        node: Option<usize>,
        by: Duration,
        lasts: Duration,
    },
    DiskError {
        node: usize,
        point: FaultPoint,
        nth: u64,
        full: bool,
    },
    FullDisk {
        node: usize,
        free_bytes: u64,
        lasts: Duration,
    },
    FlipBit {
        node: usize,
    },
    Wipe {
        node: usize,
    },
    Drift {
        node: usize,
        speed: u64,
        lasts: Duration,
    },
    Jump {
        node: usize,
        by: Duration,
    },
    WallJump {
        by_ms: i64,
    },
    Pause {
        node: usize,
        lasts: Duration,
    },
    /// The machine stands still for as long as leases allow, and its clock does not show that.
    HiddenPause {
        node: usize,
    },
    Hosting(HostingFault),
}

/// The end of a fault.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Undo {
    Weather,
    Wire(Endpoint, Endpoint),
    Slow(Endpoint, Endpoint),
    Clog(Endpoint, Endpoint),
    SlowDisk(usize),
    SlowSyncs(usize),
    FullDisk(usize),
    Clock(usize),
    /// A store comes back whose region was told to do without it.
    Absence(RegionId, StoreId),
    /// A store that was told to leave is told to stay.
    Drain(StoreId),
    /// A store that is away is lost for good now, if that is bearable.
    Lose(usize, Loss),
    /// The disk of a store that the others refuse is thrown away.
    Scrap(usize),
}

/// Draws faults.
pub(crate) struct Faults {
    dice: Dice,
    mixture: Vec<(FaultKind, u64)>,
    /// The usual time between two of them.
    interval: Duration,
    pub(crate) are_over: bool,
}

/// Engine calls in which a process can die.
pub(crate) const KILL_POINTS: [FaultPoint; 11] = [
    FaultPoint::LogWrite,
    FaultPoint::LogSync,
    FaultPoint::LogSync,
    FaultPoint::LogSyncOfMany,
    FaultPoint::LogSyncOfMany,
    FaultPoint::LogSyncOfMany,
    FaultPoint::LogRead,
    FaultPoint::LogCut,
    FaultPoint::StateWrite,
    FaultPoint::StateFlush,
    FaultPoint::StateRead,
];

const ERROR_POINTS: [FaultPoint; 5] =
    [FaultPoint::LogWrite, FaultPoint::LogRead, FaultPoint::StateWrite, FaultPoint::StateFlush, FaultPoint::StateRead];

impl Faults {
    pub(crate) fn new(profile: Profile, mut dice: Dice) -> Self {
        let interval = dice.millis(200, 4000);
        Self { dice, mixture: profile.mixture(), interval, are_over: false }
    }

    /// Adds the faults of a hosted coordinator.
    pub(crate) fn add_hosting(&mut self) {
        let beside = |(kind, weight): &(FaultKind, u64)| {
            HOSTING.iter().find(|(old, _)| old == kind).map(|(_, new)| (*new, *weight))
        };
        let added: Vec<_> = self.mixture.iter().filter_map(beside).collect();
        self.mixture.extend(added);
    }

    /// The next fault, and when the one after it comes. `coordinator` is the node of the coordinator.
    pub(crate) fn next(&mut self, stores: usize, coordinator: usize) -> Option<(Fault, Duration)> {
        if self.are_over {
            return None;
        }
        let interval = self.interval.as_micros() as u64;
        let pause = self.dice.micros(interval / 4, interval * 2);
        Some((self.draw(stores, coordinator), pause))
    }

    fn draw(&mut self, stores: usize, coordinator: usize) -> Fault {
        let total: u64 = self.mixture.iter().map(|(_, weight)| weight).sum();
        let mut at = self.dice.below(total);
        let mut kinds = self.mixture.iter();
        let kind = loop {
            let (kind, weight) = kinds.next().expect("the weights add up to the total");
            if at < *weight {
                break *kind;
            }
            at -= weight;
        };
        self.draw_one(kind, stores, coordinator)
    }

    fn draw_one(&mut self, kind: FaultKind, stores: usize, coordinator: usize) -> Fault {
        let dice = &mut self.dice;
        // The coordinator is struck as often as one store, the clients' wires as well.
        let (store, node, place) = (dice.place(stores), dice.place(stores + 1), dice.place(stores + 2));
        let node = if node == stores { coordinator } else { node };
        let other = (place + 1 + dice.place(stores + 1)) % (stores + 2);
        let lasts = if dice.one_in(4) { dice.millis(2000, 15_000) } else { dice.millis(50, 3000) };
        let machine = dice.one_in(2);
        let nth = if dice.one_in(2) { dice.within(1, 4) } else { dice.within(1, 100) };
        match kind {
            FaultKind::MoveLeader => Fault::MoveLeader { choice: dice.number() },
            FaultKind::Rebuild => Fault::Rebuild { node, all: dice.one_in(2), choice: dice.number() },
            FaultKind::StopInOrder => Fault::StopInOrder { node },
            FaultKind::Weather => {
                let mut draw = |most: u64| if dice.one_in(2) { dice.within(1, most) } else { 0 };
                let weather = Weather {
                    loses: draw(200),
                    doubles: draw(200),
                    overtakes: draw(500),
                    strays: draw(100),
                    garbles: draw(150),
                };
                Fault::Weather { weather, lasts }
            }
            FaultKind::CutOneWay => Fault::Cut { left: place, right: other, both: dice.one_in(3), lasts },
            FaultKind::CutOff => {
                let which = dice.below(3);
                Fault::CutOff { node, from_all: dice.one_in(2), incoming: which != 0, outgoing: which != 1, lasts }
            }
            FaultKind::StrandLeaders => Fault::StrandLeaders { node: store, choice: dice.number(), lasts },
            FaultKind::Split => Fault::Split { side: dice.number(), lasts },
            FaultKind::SlowWire => Fault::SlowWire { from: place, to: other, by: dice.millis(1, 1500), lasts },
            FaultKind::Clog => Fault::Clog { from: place, to: other, lasts },
            FaultKind::KillProcess => Fault::Kill { node, machine: false },
            FaultKind::KillMachine => Fault::Kill { node, machine: true },
            FaultKind::KillMany => Fault::KillMany { nodes: dice.number(), machine },
            FaultKind::KillInCall => Fault::KillInCall { node, point: *dice.pick(&KILL_POINTS), nth, machine },
            FaultKind::KillInStart => {
                Fault::KillInStart { node, point: *dice.pick(&KILL_POINTS), nth: dice.within(1, 12), machine }
            }
            FaultKind::ReplaySlowly => Fault::ReplaySlowly { node, machine, lasts },
            FaultKind::Stall => Fault::Stall { node, lasts },
            FaultKind::RebuildStalled => Fault::RebuildStalled { node: store, lasts },
            FaultKind::LeadStalled => Fault::LeadStalled { node: store, lasts },
            FaultKind::StallWrites => Fault::StallWrites { node, lasts },
            FaultKind::RestApply => Fault::RestApply { node: store, lasts },
            FaultKind::Crowd => Fault::Crowd { node: store, lasts },
            FaultKind::SlowDisk => Fault::SlowDisk { node, slowness: dice.within(2, 100), lasts },
            FaultKind::SlowSyncs => Fault::SlowSyncs {
                node: (!dice.one_in(4)).then_some(store),
                by: dice.millis(260, 500),
                lasts: dice.millis(7000, 20_000),
            },
            FaultKind::IoError => {
                Fault::DiskError { node, point: *dice.pick(&ERROR_POINTS), nth, full: dice.one_in(5) }
            }
            FaultKind::SyncError => Fault::DiskError { node, point: FaultPoint::LogSync, nth, full: false },
            FaultKind::FullDisk => Fault::FullDisk { node, free_bytes: dice.below(8 << 10), lasts },
            FaultKind::FlipBit => Fault::FlipBit { node: store },
            FaultKind::Wipe => Fault::Wipe { node: store },
            // Up to a tenth, as when a time daemon slews the clock.
            FaultKind::Drift => Fault::Drift { node, speed: dice.within(900_000, 1_100_000), lasts },
            FaultKind::Jump => Fault::Jump { node, by: dice.millis(1, 20_000) },
            FaultKind::WallJump => Fault::WallJump { by_ms: dice.within(0, 7_200_000) as i64 - 3_600_000 },
            FaultKind::HiddenPause => Fault::HiddenPause { node: store },
            FaultKind::Pause => Fault::Pause { node, lasts },
            FaultKind::TransferCoordinator => Fault::Hosting(HostingFault::Transfer { choice: dice.number() }),
            FaultKind::MoveVoter => Fault::Hosting(HostingFault::MoveVoter { choice: dice.number() }),
            FaultKind::NewAddresses => {
                let nodes = if dice.one_in(2) { u64::MAX } else { dice.number() };
                Fault::Hosting(HostingFault::NewAddresses {
                    nodes,
                    swaps: dice.one_in(3),
                    to_strangers: dice.one_in(2),
                })
            }
            FaultKind::WrongClock => Fault::Hosting(HostingFault::WrongClock { is_ahead: !dice.one_in(3), lasts }),
            FaultKind::RestTasks => Fault::Hosting(HostingFault::RestTasks { node, lasts }),
        }
    }
}

impl Simulation {
    pub(crate) fn carry_out(&mut self, fault: Fault) -> Result<(), Wrong> {
        match fault {
            Fault::MoveLeader { choice } => self.move_leader(choice)?,
            Fault::Rebuild { node, all, choice } => self.rebuild(node, all, choice)?,
            Fault::StopInOrder { node } => self.stop_in_order(node)?,
            Fault::Hosting(fault) => self.carry_out_hosting(fault)?,
            Fault::Weather { weather, lasts } => {
                self.network.weather = weather;
                self.plan_end(lasts, Undo::Weather);
            }
            Fault::Cut { left, right, both, lasts } => {
                self.cut(left, right, lasts);
                if both {
                    self.cut(right, left, lasts);
                }
            }
            Fault::CutOff { node, from_all, incoming, outgoing, lasts } => {
                let others = if from_all { self.nodes.len() + 1 } else { self.shape.machines };
                for other in (0..others).filter(|other| *other != node) {
                    if incoming {
                        self.cut(other, node, lasts);
                    }
                    if outgoing {
                        self.cut(node, other, lasts);
                    }
                }
            }
            Fault::StrandLeaders { node, choice, lasts } => {
                self.hand_over(node, |peers| peers.get(choice as usize % peers.len().max(1)).copied())?;
                let others = (0..self.shape.machines).filter(|other| *other != node);
                others.for_each(|other| self.cut(other, node, lasts));
            }
            Fault::Split { side, lasts } => {
                let places = 0..=self.nodes.len();
                let pairs = places.clone().flat_map(|left| places.clone().map(move |right| (left, right)));
                for (left, right) in pairs.filter(|(left, right)| side >> left & 1 != side >> right & 1) {
                    self.cut(left, right, lasts);
                }
            }
            Fault::SlowWire { from, to, by, lasts } => {
                let (from, to) = (Endpoint(from), Endpoint(to));
                self.network.slow(from, to, by);
                self.plan_end(lasts, Undo::Slow(from, to));
            }
            Fault::Clog { from, to, lasts } => {
                let (from, to) = (Endpoint(from), Endpoint(to));
                self.network.clog(from, to);
                self.plan_end(lasts, Undo::Clog(from, to));
            }
            Fault::Kill { node, machine } => self.kill(node, machine),
            Fault::KillMany { nodes, machine } => {
                for node in (0..self.nodes.len()).filter(|node| nodes >> node & 1 == 1) {
                    self.kill(node, machine);
                }
            }
            Fault::KillInCall { node, point, nth, machine } => self.kill_in_call(node, point, nth, machine),
            Fault::KillInStart { node, point, nth, machine } => {
                self.kill(node, machine);
                self.kill_in_call(node, point, nth, machine);
            }
            Fault::ReplaySlowly { node, machine, lasts } => {
                self.kill(node, machine);
                self.rest_apply(node, lasts);
            }
            Fault::Stall { node, lasts } => self.nodes[node].cell.set_pace(|pace| pace.stall = lasts),
            Fault::RebuildStalled { node, lasts } => {
                self.nodes[node].cell.set_pace(|pace| pace.write_stall = lasts);
                self.plan(lasts / 2, Happening::Inflict(Fault::Stall { node, lasts }));
                self.plan(lasts / 4 * 3, Happening::Inflict(Fault::Rebuild { node, all: true, choice: 0 }));
            }
            Fault::LeadStalled { node, lasts } => {
                let target = self.nodes[node].store;
                self.nodes[node].cell.set_pace(|pace| pace.write_stall = lasts);
                for other in (0..self.shape.machines).filter(|other| *other != node) {
                    self.hand_over(other, |peers| peers.iter().copied().find(|store| *store == target))?;
                }
            }
            Fault::StallWrites { node, lasts } => self.nodes[node].cell.set_pace(|pace| pace.write_stall = lasts),
            Fault::RestApply { node, lasts } => self.rest_apply(node, lasts),
            Fault::Crowd { node, lasts } => self.nodes[node].is_crowded_until = self.now + lasts,
            Fault::SlowDisk { node, slowness, lasts } => {
                self.nodes[node].cell.set_pace(|pace| pace.slowness = slowness);
                // What rewrites files in the background falls behind.
                self.nodes[node].disk.set_crowded(true);
                self.plan_end(lasts, Undo::SlowDisk(node));
            }
            Fault::SlowSyncs { node, by, lasts } => {
                for node in node.map_or(0..self.shape.machines, |node| node..node + 1) {
                    self.nodes[node].cell.set_pace(|pace| pace.delay = by);
                    self.plan_end(lasts, Undo::SlowSyncs(node));
                }
            }
            Fault::DiskError { node, point, nth, full } => {
                let node = &self.nodes[node];
                node.cell.expect_faults();
                node.disk.inject(point, nth, if full { DiskFault::DiskFull } else { DiskFault::Io });
            }
            Fault::FullDisk { node, free_bytes, lasts } => {
                // What is reserved is safe from those who fill the rest.
                let disk = &self.nodes[node].disk;
                disk.set_capacity(disk.used_bytes() + disk.reserved() + free_bytes);
                self.nodes[node].cell.expect_faults();
                self.plan_end(lasts, Undo::FullDisk(node));
            }
            Fault::FlipBit { node } => self.begin_loss(node, Loss::Damaged),
            Fault::Wipe { node } => self.begin_loss(node, Loss::Wiped),
            Fault::Drift { node, speed, lasts } => {
                self.nodes[node].time.drift(self.now, speed);
                self.plan_end(lasts, Undo::Clock(node));
            }
            Fault::Jump { node, by } => self.nodes[node].time.jump(self.now, by),
            Fault::WallJump { by_ms } => {
                let at = self.coordinator_node();
                self.nodes[at].time.set_wall_offset(by_ms);
            }
            Fault::HiddenPause { node } => {
                let timeout = self.shape.election_timeout();
                // One such pause in the time of a lease is covered, two are not.
                if self.now >= self.nodes[node].paused_until + timeout * 2 && !self.nodes[node].is_down() {
                    let lasts = timeout * 18 / 100;
                    self.nodes[node].time.stop(self.now, lasts);
                    self.carry_out(Fault::Pause { node, lasts })?;
                }
            }
            Fault::Pause { node, lasts } => {
                if !self.nodes[node].is_down() {
                    // What fell due during an earlier pause waits for the end of that one.
                    let paused_until = &mut self.nodes[node].paused_until;
                    *paused_until = (*paused_until).max(self.now + lasts);
                }
            }
        }
        Ok(())
    }

    /// Plans the end of a fault that [`heal`](Self::heal) may end sooner.
    pub(crate) fn plan_end(&mut self, lasts: Duration, undo: Undo) {
        self.plan(lasts, Happening::End { undo, heals: self.heals });
    }

    pub(crate) fn undo(&mut self, undo: Undo) {
        match undo {
            Undo::Weather => self.network.weather = Weather::default(),
            Undo::Wire(from, to) => self.network.cut(from, to, false),
            Undo::Slow(from, to) => self.network.slow(from, to, Duration::ZERO),
            Undo::Clog(from, to) => {
                for packet in self.network.unclog(from, to) {
                    self.schedule.plan(self.now, Happening::Arrive(Box::new(packet)));
                }
            }
            Undo::SlowDisk(node) => {
                self.nodes[node].cell.set_pace(|pace| pace.slowness = 1);
                self.nodes[node].disk.set_crowded(false);
            }
            Undo::SlowSyncs(node) => self.nodes[node].cell.set_pace(|pace| pace.delay = Duration::ZERO),
            Undo::FullDisk(node) => {
                let bytes = if node == self.home() { u64::MAX } else { self.shape.disk_bytes };
                self.nodes[node].disk.set_capacity(bytes);
            }
            Undo::Clock(node) => self.nodes[node].time.mend(self.now),
            Undo::Absence(region, store) => {
                self.is_someone_absent = false;
                self.add_again(region, store);
            }
            Undo::Drain(store) => self.restore(store),
            Undo::Lose(node, loss) => self.lose(node, loss),
            Undo::Scrap(node) => self.scrap(node),
        }
    }

    /// Ends every fault that can be ended, and lets every store that can start.
    pub(crate) fn heal(&mut self) {
        self.faults.are_over = true;
        self.heals += 1;
        self.recorder.tell(0, "heal", String::new());
        for packet in self.network.heal() {
            self.schedule.plan(self.now, Happening::Arrive(Box::new(packet)));
        }
        // Another store may go on leaving. The store of the race is off, and must start.
        if let Some(store) = self.draining.filter(|_| self.burial_race.is_some()) {
            self.restore(store);
        }
        for at in 0..self.nodes.len() {
            let node = &mut self.nodes[at];
            node.disk.clear_faults();
            node.disk.set_capacity(u64::MAX);
            node.disk.set_crowded(false);
            node.cell.calm_disk();
            node.cell.old_store.store(0, Ordering::Relaxed);
            (node.apply_rests_until, node.is_crowded_until) = (self.now, self.now);
            node.time.mend(self.now);
            if node.is_paused(self.now) {
                // Events that wait for the end of the pause are planned for that moment already.
                node.paused_until = node.paused_until.min(self.now + Duration::from_secs(15));
            }
            if node.is_down() && node.is_in_service && !matches!(node.loss, Some(Loss::Damaged | Loss::Scrapped)) {
                self.plan_start(Duration::from_millis(10), at);
            }
        }
    }

    pub(crate) fn cut(&mut self, from: usize, to: usize, lasts: Duration) {
        let (from, to) = (Endpoint(from), Endpoint(to));
        self.network.cut(from, to, true);
        self.plan_end(lasts, Undo::Wire(from, to));
    }

    /// A store applies nothing for a while.
    pub(crate) fn rest_apply(&mut self, at: usize, lasts: Duration) {
        let until = &mut self.nodes[at].apply_rests_until;
        *until = (*until).max(self.now + lasts);
    }

    fn kill_in_call(&mut self, at: usize, point: FaultPoint, nth: u64, machine: bool) {
        let node = &self.nodes[at];
        let (cell, disk) = (node.cell.clone(), node.disk.clone());
        let is_written = matches!(point, FaultPoint::LogSync | FaultPoint::LogSyncOfMany);
        let hook = move || cell.crash_here(&disk, machine, is_written);
        node.disk.inject(point, nth, DiskFault::Stall(Box::new(hook)));
    }

    fn move_leader(&mut self, choice: u64) -> Result<(), Wrong> {
        let led = |at: usize| {
            let views = self.nodes[at].running().map(|running| running.stepper.handle().regions()).unwrap_or_default();
            let led = views.into_iter().filter(|view| view.role == region::Role::Leader);
            led.map(move |view| (at, view)).collect::<Vec<_>>()
        };
        let all: Vec<_> = (0..self.shape.machines).flat_map(led).collect();
        if all.is_empty() {
            return Ok(());
        }
        let (at, view) = &all[(choice % all.len() as u64) as usize];
        let (at, region): (usize, RegionId) = (*at, view.descriptor.id);
        if self.nodes[at].is_paused(self.now) {
            return Ok(());
        }
        let peers = &view.descriptor.peers;
        let to: StoreId = peers[(choice >> 32) as usize % peers.len()].store_id;
        self.run(at, true, |running, _| {
            running.stepper.handle().transfer_leader(region, to, Responder::new(|_| {}));
        })
    }

    /// Asks a store to transfer its leaderships. `pick` chooses each target among the stores of the region's other voters.
    pub(crate) fn hand_over(&mut self, at: usize, pick: impl Fn(&[StoreId]) -> Option<StoreId>) -> Result<(), Wrong> {
        if self.nodes[at].is_paused(self.now) {
            return Ok(());
        }
        let own = self.nodes[at].store;
        self.run(at, true, |running, _| {
            let handle = running.stepper.handle();
            for view in handle.all_regions().iter().filter(|view| view.role == region::Role::Leader) {
                let voters = view.descriptor.peers.iter().filter(|peer| peer.role == types::PeerRole::Voter);
                let others: Vec<StoreId> = voters.map(|peer| peer.store_id).filter(|store| *store != own).collect();
                if let Some(target) = pick(&others) {
                    handle.transfer_leader(view.descriptor.id, target, Responder::new(|_| {}));
                }
            }
        })
    }

    fn rebuild(&mut self, at: usize, all: bool, choice: u64) -> Result<(), Wrong> {
        if self.nodes[at].is_paused(self.now) {
            return Ok(());
        }
        self.run(at, true, |running, _| {
            let handle = running.stepper.handle();
            let regions = handle.all_regions();
            let chosen = choice as usize % regions.len().max(1);
            for (_, view) in regions.iter().enumerate().filter(|(place, _)| all || *place == chosen) {
                handle.rebuild(view.descriptor.id, Responder::new(|_| {}));
            }
        })
    }
}
