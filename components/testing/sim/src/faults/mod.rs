//! Faults: how they are drawn from the seed, injected and ended.
//!
//! This file has the single faults, and `hosted` those of a hosted coordinator. `losses` takes stores for good. `moves`
//! changes regions through `orders`. `races` with `missed_merges` and `absence`, and `drains`, combine moves with
//! faults. `directives` is what people tell the coordinator. `expiry` has the clocks and the late settings of runs
//! whose keys expire. `rollbacks` lets disks go back, in scenes.

mod absence;
pub(crate) mod directives;
pub(crate) mod drains;
pub(crate) mod expiry;
pub(crate) mod hosted;
pub(crate) mod losses;
mod missed_merges;
pub(crate) mod moves;
pub(crate) mod orders;
pub(crate) mod races;
pub(crate) mod rollbacks;

use std::sync::atomic::Ordering;
use std::time::Duration;

use engine::Disk;
use engine::memory::{Fault as DiskFault, FaultPoint, TableFault};
use types::{KeyRange, RegionId, Responder, StoreId};

use self::directives::Directives;
use self::drains::Drains;
use self::hosted::HostingFault;
use crate::chance::Dice;
use crate::node::{Endpoint, Loss};
use crate::observation::key_leases::LeaseEvent;
use crate::process::hosted_tasks;
use crate::setup::feature::Feature;
use crate::setup::profile::{FaultKind, HOSTING, Profile};
use crate::world::happening::Happening;
use crate::world::wire::Weather;
use crate::world::{World, Wrong, transactions};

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
    /// Cuts a node off from all endpoints, in one direction or both; or only from the stores, so that clients still
    /// reach it.
    CutOff {
        node: usize,
        from_all: bool,
        incoming: bool,
        outgoing: bool,
        lasts: Duration,
    },
    /// A store is asked to hand its leaders over, and hears nothing of other stores from then on: it goes on leading
    /// for a while beside its successors, and clients reach both.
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
    /// Both engines stall, and every peer of the store is rebuilt meanwhile. So completions arrive long after their
    /// writes began.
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
    /// Each raft poller hangs in a round, so the store's peers learn nothing. Its other threads go on.
    HangPollers {
        node: usize,
        lasts: Duration,
    },
    DiskError {
        node: usize,
        point: FaultPoint,
        nth: u64,
        full: bool,
    },
    /// Each read of a user's key fails there.
    ReadErrors {
        node: usize,
        lasts: Duration,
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

/// Draws faults.
pub(crate) struct Faults {
    dice: Dice,
    mixture: Vec<(FaultKind, u64)>,
    /// The usual time between two of them.
    interval: Duration,
}

impl Faults {
    pub(crate) fn new(profile: Profile, mut dice: Dice) -> Self {
        let interval = dice.millis(200, 4000);
        Self { dice, mixture: profile.mixture(), interval }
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
    pub(crate) fn next(&mut self, stores: usize, coordinator: usize) -> (Fault, Duration) {
        let interval = self.interval.as_micros() as u64;
        let pause = self.dice.micros(interval / 4, interval * 2);
        (self.draw(stores, coordinator), pause)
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
        let store = dice.place(stores);
        let node = dice.place(stores + 1);
        let place = dice.place(stores + 2);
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

    /// Makes a fault happen when its time has come, and plans the next. In a calm time the fault is drawn and dropped.
    pub(crate) fn strike(&mut self, world: &mut World, is_calm: bool) -> Result<(), Wrong> {
        if world.faults_are_over {
            return Ok(());
        }
        let (fault, next) = self.next(world.shape.machines, world.coordinator_node());
        world.plan(next, Happening::Fault);
        if is_calm { Ok(()) } else { inflict(world, fault) }
    }
}

/// Begins a fault, and plans its end.
pub(crate) fn carry_out(world: &mut World, fault: Fault) -> Result<(), Wrong> {
    match fault {
        Fault::MoveLeader { choice } => move_leader(world, choice)?,
        Fault::Rebuild { node, all, choice } => rebuild(world, node, all, choice)?,
        Fault::StopInOrder { node } => hosted_tasks::stop_in_order(world, node)?,
        Fault::Hosting(fault) => hosted::carry_out_hosting(world, fault)?,
        Fault::Weather { weather, lasts } => {
            world.network.weather = weather;
            plan_end(world, lasts, |world| world.network.weather = Weather::default());
        }
        Fault::Cut { left, right, both, lasts } => {
            cut(world, left, right, lasts);
            if both {
                cut(world, right, left, lasts);
            }
        }
        Fault::CutOff { node, from_all, incoming, outgoing, lasts } => {
            let others = if from_all { world.nodes.len() + 1 } else { world.shape.machines };
            for other in (0..others).filter(|other| *other != node) {
                if incoming {
                    cut(world, other, node, lasts);
                }
                if outgoing {
                    cut(world, node, other, lasts);
                }
            }
        }
        Fault::StrandLeaders { node, choice, lasts } => {
            hand_over(world, node, |peers| peers.get(choice as usize % peers.len().max(1)).copied())?;
            let others = (0..world.shape.machines).filter(|other| *other != node);
            others.for_each(|other| cut(world, other, node, lasts));
        }
        Fault::Split { side, lasts } => {
            let places = 0..=world.nodes.len();
            let pairs = places.clone().flat_map(|left| places.clone().map(move |right| (left, right)));
            for (left, right) in pairs.filter(|(left, right)| side >> left & 1 != side >> right & 1) {
                cut(world, left, right, lasts);
            }
        }
        Fault::SlowWire { from, to, by, lasts } => {
            let from = Endpoint(from);
            let to = Endpoint(to);
            world.network.slow(from, to, by);
            plan_end(world, lasts, move |world| world.network.slow(from, to, Duration::ZERO));
        }
        Fault::Clog { from, to, lasts } => {
            let from = Endpoint(from);
            let to = Endpoint(to);
            world.network.clog(from, to);
            plan_end(world, lasts, move |world| {
                for packet in world.network.unclog(from, to) {
                    world.plan(Duration::ZERO, Happening::Arrive(Box::new(packet)));
                }
            });
        }
        Fault::Kill { node, machine } => world.kill(node, machine),
        Fault::KillMany { nodes, machine } => {
            for node in (0..world.nodes.len()).filter(|node| nodes >> node & 1 == 1) {
                world.kill(node, machine);
            }
        }
        Fault::KillInCall { node, point, nth, machine } => kill_in_call(world, node, point, nth, machine),
        Fault::KillInStart { node, point, nth, machine } => {
            world.kill(node, machine);
            kill_in_call(world, node, point, nth, machine);
        }
        Fault::ReplaySlowly { node, machine, lasts } => {
            world.kill(node, machine);
            rest_apply(world, node, lasts);
        }
        Fault::Stall { node, lasts } => world.nodes[node].cell.set_pace(|pace| pace.stall = lasts),
        Fault::RebuildStalled { node, lasts } => {
            world.nodes[node].cell.set_pace(|pace| pace.write_stall = lasts);
            plan_fault(world, lasts / 2, Fault::Stall { node, lasts });
            plan_fault(world, lasts / 4 * 3, Fault::Rebuild { node, all: true, choice: 0 });
        }
        Fault::LeadStalled { node, lasts } => {
            let target = world.nodes[node].store;
            world.nodes[node].cell.set_pace(|pace| pace.write_stall = lasts);
            for other in (0..world.shape.machines).filter(|other| *other != node) {
                hand_over(world, other, |peers| peers.iter().copied().find(|store| *store == target))?;
            }
        }
        Fault::StallWrites { node, lasts } => world.nodes[node].cell.set_pace(|pace| pace.write_stall = lasts),
        Fault::RestApply { node, lasts } => rest_apply(world, node, lasts),
        Fault::Crowd { node, lasts } => world.nodes[node].is_crowded_until = world.now + lasts,
        Fault::SlowDisk { node, slowness, lasts } => {
            world.nodes[node].cell.set_pace(|pace| pace.slowness = slowness);
            // What rewrites files in the background falls behind.
            world.nodes[node].disk.set_crowded(true);
            plan_end(world, lasts, move |world| {
                world.nodes[node].cell.set_pace(|pace| pace.slowness = 1);
                world.nodes[node].disk.set_crowded(false);
            });
        }
        Fault::SlowSyncs { node, by, lasts } => {
            for node in node.map_or(0..world.shape.machines, |node| node..node + 1) {
                world.nodes[node].cell.set_pace(|pace| pace.delay = by);
                plan_end(world, lasts, move |world| {
                    world.nodes[node].cell.set_pace(|pace| pace.delay = Duration::ZERO)
                });
            }
        }
        Fault::HangPollers { node, lasts } => {
            let pollers = world.nodes[node].running_mut().into_iter().flat_map(|running| &mut running.raft);
            pollers.for_each(|turn| turn.free_at = world.now + lasts);
        }
        Fault::DiskError { node, point, nth, full } => {
            let node = &world.nodes[node];
            node.cell.expect_faults();
            node.disk.inject(point, nth, if full { DiskFault::DiskFull } else { DiskFault::Io });
        }
        Fault::FullDisk { node, free_bytes, lasts } => {
            // What is reserved is safe from those who fill the rest.
            let disk = &world.nodes[node].disk;
            disk.set_capacity(disk.used_bytes() + disk.reserved() + free_bytes);
            world.nodes[node].cell.expect_faults();
            plan_end(world, lasts, move |world| {
                let bytes = if node == world.home() { u64::MAX } else { world.shape.disk_bytes };
                world.nodes[node].disk.set_capacity(bytes);
            });
        }
        Fault::ReadErrors { node, lasts } => {
            // The store stops if apply must read.
            world.nodes[node].cell.expect_faults();
            world.nodes[node].disk.set_bad_table(Some((KeyRange::all(), TableFault::Io)));
            plan_end(world, lasts, move |world| world.nodes[node].disk.set_bad_table(None));
        }
        Fault::FlipBit { node } => losses::begin_loss(world, node, Loss::Damaged),
        Fault::Wipe { node } => losses::begin_loss(world, node, Loss::Wiped),
        Fault::Drift { node, speed, lasts } => {
            world.nodes[node].time.drift(world.now, speed);
            plan_end(world, lasts, move |world| world.nodes[node].time.repair(world.now));
        }
        Fault::Jump { node, by } => {
            world.nodes[node].time.jump(world.now, by);
            transactions::tell_of_clock(world, LeaseEvent::Jumped(by));
        }
        // Keys expire early if two stores have wrong clocks, and `expiry` has chosen its one.
        Fault::WallJump { .. }
            if world.shape.feature == Some(Feature::Expiry) && world.coordinator_node() != world.home() => {}
        Fault::WallJump { by_ms } => {
            let at = world.coordinator_node();
            world.nodes[at].time.set_wall_offset(by_ms);
        }
        Fault::HiddenPause { node } => {
            let timeout = world.shape.election_timeout();
            // One such pause in the time of a lease is covered, two are not.
            if world.now >= world.nodes[node].paused_until + timeout * 2 && !world.nodes[node].is_down() {
                let lasts = timeout * 18 / 100;
                world.nodes[node].time.stop(world.now, lasts);
                carry_out(world, Fault::Pause { node, lasts })?;
            }
        }
        Fault::Pause { node, lasts } => {
            if !world.nodes[node].is_down() {
                // What fell due during an earlier pause waits for the end of that one.
                let paused_until = &mut world.nodes[node].paused_until;
                *paused_until = (*paused_until).max(world.now + lasts);
            }
        }
    }
    Ok(())
}

/// Plans a fault. It does not happen if the faults are over by then.
fn plan_fault(world: &mut World, after: Duration, fault: Fault) {
    world.plan_action(after, move |world| if world.faults_are_over { Ok(()) } else { inflict(world, fault) });
}

/// Plans the end of a fault that [`heal`] may end sooner.
fn plan_end(world: &mut World, lasts: Duration, end: impl FnOnce(&mut World) + 'static) {
    let heals = world.heals;
    world.plan_action(lasts, move |world| {
        // The end of a healed fault must not end a later fault of the same kind.
        if world.heals == heals {
            end(world);
        }
        Ok(())
    });
}

/// Ends every fault that can be ended, and lets every store that can start.
pub(crate) fn heal(world: &mut World, drains: &mut Drains, directives: &mut Directives) {
    world.faults_are_over = true;
    world.heals += 1;
    world.recorder.tell(0, "heal", String::new());
    for packet in world.network.heal() {
        world.schedule.plan(world.now, Happening::Arrive(Box::new(packet)));
    }
    // Another store may go on leaving. The store of the race is off, and must start.
    if let Some(store) = world.draining.filter(|_| drains.is_racing()) {
        drains.restore(world, directives, store);
    }
    for at in 0..world.nodes.len() {
        let node = &mut world.nodes[at];
        node.disk.clear_faults();
        node.disk.set_capacity(u64::MAX);
        node.disk.set_crowded(false);
        node.cell.calm_disk();
        node.cell.old_store.store(0, Ordering::Relaxed);
        (node.apply_rests_until, node.is_crowded_until) = (world.now, world.now);
        node.time.repair(world.now);
        if node.is_paused(world.now) {
            // Events that wait for the end of the pause are planned for that moment already.
            node.paused_until = node.paused_until.min(world.now + Duration::from_secs(15));
        }
        if node.is_down() && node.is_in_service && !matches!(node.loss, Some(Loss::Damaged | Loss::Scrapped)) {
            world.plan_start(Duration::from_millis(10), at);
        }
    }
}

pub(crate) fn cut(world: &mut World, from: usize, to: usize, lasts: Duration) {
    let from = Endpoint(from);
    let to = Endpoint(to);
    world.network.cut(from, to, true);
    plan_end(world, lasts, move |world| world.network.cut(from, to, false));
}

/// A store applies nothing for a while.
pub(crate) fn rest_apply(world: &mut World, at: usize, lasts: Duration) {
    let until = &mut world.nodes[at].apply_rests_until;
    *until = (*until).max(world.now + lasts);
}

fn kill_in_call(world: &mut World, at: usize, point: FaultPoint, nth: u64, machine: bool) {
    let node = &world.nodes[at];
    let (cell, disk) = (node.cell.clone(), node.disk.clone());
    let is_written = matches!(point, FaultPoint::LogSync | FaultPoint::LogSyncOfMany);
    let hook = move || cell.crash_here(&disk, machine, is_written);
    node.disk.inject(point, nth, DiskFault::Stall(Box::new(hook)));
}

fn move_leader(world: &mut World, choice: u64) -> Result<(), Wrong> {
    let led = |at: usize| {
        let views = world.nodes[at].running().map(|running| running.stepper.handle().regions()).unwrap_or_default();
        let led = views.into_iter().filter(|view| view.role == region::Role::Leader);
        led.map(move |view| (at, view)).collect::<Vec<_>>()
    };
    let all: Vec<_> = (0..world.shape.machines).flat_map(led).collect();
    if all.is_empty() {
        return Ok(());
    }
    let (at, view) = &all[(choice % all.len() as u64) as usize];
    let at: usize = *at;
    let region: RegionId = view.descriptor.id;
    if world.nodes[at].is_paused(world.now) {
        return Ok(());
    }
    let peers = &view.descriptor.peers;
    let to: StoreId = peers[(choice >> 32) as usize % peers.len()].store_id;
    world.run(at, true, |running, _| {
        running.stepper.handle().transfer_leader(region, to, Responder::new(|_| {}));
    })
}

/// Asks a store to transfer its leaderships. `pick` chooses each target among the stores of the region's other voters.
pub(crate) fn hand_over(
    world: &mut World,
    at: usize,
    pick: impl Fn(&[StoreId]) -> Option<StoreId>,
) -> Result<(), Wrong> {
    if world.nodes[at].is_paused(world.now) {
        return Ok(());
    }
    let own = world.nodes[at].store;
    world.run(at, true, |running, _| {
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

fn rebuild(world: &mut World, at: usize, all: bool, choice: u64) -> Result<(), Wrong> {
    if world.nodes[at].is_paused(world.now) {
        return Ok(());
    }
    world.run(at, true, |running, _| {
        let handle = running.stepper.handle();
        let regions = handle.all_regions();
        let chosen = choice as usize % regions.len().max(1);
        for (_, view) in regions.iter().enumerate().filter(|(place, _)| all || *place == chosen) {
            handle.rebuild(view.descriptor.id, Responder::new(|_| {}));
        }
    })
}

/// In a run about a slow disk, one store becomes slow early.
pub(crate) fn plan_slow_disk(world: &mut World) {
    let node = Some(world.dice.place(world.shape.stores));
    let by = world.dice.millis(260, 500);
    let after = world.dice.millis(1000, 3000);
    let lasts = world.dice.millis(7000, 20_000);
    plan_fault(world, after, Fault::SlowSyncs { node, by, lasts });
}

/// Begins a fault, and notes it in the trace.
pub(crate) fn inflict(world: &mut World, fault: Fault) -> Result<(), Wrong> {
    world.recorder.tell(0, "fault", format!("{fault:?}"));
    carry_out(world, fault)
}
