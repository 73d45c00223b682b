//! Moves that combine two events which random moves hardly ever combine.
//!
//! - A snapshot is delayed until the children of its region reach the receiving store.
//! - A peer is replaced, or needs a snapshot, while its machine is off. Its successor's first heartbeat, or the
//!   snapshot, then arrives during the replay.
//! - The same happens to a peer whose store runs but applies nothing, with a split in the log.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use engine::Birth;
use store::RegionView;
use types::{LogIndex, MemberChangeKind, Peer, RegionId, StoreId};

use super::absence::{self, KeptLog};
use super::drains::Drains;
use super::missed_merges::Laggard;
use super::orders::{self, Choice};
use crate::faults;
use crate::node::Part;
use crate::node::direct_moves::Wanted;
use crate::process::streams;
use crate::world::happening::Happening;
use crate::world::{World, Wrong};

/// How often a held snapshot and its region are polled.
const POLL_INTERVAL: Duration = Duration::from_millis(4);

/// After so many polls the snapshot goes on in any case.
const MOST_POLLS: u32 = 600;

/// How often the region of a machine that is off is asked for the next step.
const ASK_INTERVAL: Duration = Duration::from_millis(150);

/// After so many requests the machine is on again in any case.
const MOST_ASKS: u32 = 60;

/// Most polls while no entry waits for apply.
const FILLING_POLLS: u32 = 20;

/// After how many polls a region is asked again to split.
const SPLIT_POLLS: u32 = 5;

/// How many polls a member gets to learn what its region has done.
const HEARING_POLLS: u32 = 10;

/// What becomes of a peer while its machine is off, or applies nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Until {
    /// It is removed, and another one is to take its place on its store.
    Replaced,
    /// Its region no longer keeps a log for it.
    LeftBehind,
}

/// A machine that is off until something has become of its peer of a region.
#[derive(Clone, Copy, Debug)]
struct Fallen {
    region: RegionId,
    /// The peer that it had.
    peer: Peer,
    until: Until,
    /// How long it applies nothing when it is on again.
    replays: Duration,
    polls: u32,
    kept: KeptLog,
}

/// A member whose store applies nothing while its region is split.
#[derive(Clone, Copy, Debug)]
struct Overtaken {
    region: RegionId,
    peer: Peer,
    until: Until,
    choice: u64,
    stage: OvertakeStep,
    polls: u32,
}

/// How far a region is that overtakes a member.
#[derive(Clone, Copy, Debug)]
enum OvertakeStep {
    /// Entries pile up in front of the member's apply, so that the split will wait behind them.
    Fills,
    /// The region, which had this version, is told to split.
    Splits { version: u64 },
    /// The split is applied elsewhere, and lies before this index. The member's log follows.
    Follows { to: LogIndex },
    /// The split stands in the member's log, and the region does without that log.
    Holds,
    /// The member hears of it.
    Hears { since: u32 },
}

/// A learner whose snapshot waits until its region's children have been heard of.
#[derive(Clone, Debug)]
struct HeldSnapshot {
    choice: u64,
    cuts: u64,
    right_derive: bool,
    /// The uninitialized peers that the store had when the region was told to split.
    before: Option<BTreeSet<RegionId>>,
    polls: u32,
}

/// The races that are under way.
#[derive(Default)]
pub(crate) struct Races {
    /// Whether a member is away, applies nothing or hears nothing. Only one such race runs at a time.
    pub(super) is_someone_absent: bool,
    /// By their regions, and the stores that they are for.
    snapshots: BTreeMap<(RegionId, StoreId), HeldSnapshot>,
    fallen: Option<Fallen>,
    overtaken: Option<Overtaken>,
    pub(super) laggard: Option<Laggard>,
}

impl Races {
    /// Adds a learner whose snapshot will be held up.
    pub(super) fn split_behind_snapshot(
        &mut self,
        world: &mut World,
        drains: &Drains,
        choice: u64,
        cuts: u64,
        right_derive: bool,
    ) -> Result<(), Wrong> {
        let mut chosen = Choice(choice);
        let led = world.led();
        let with_room: Vec<_> = led.iter().filter(|(_, view)| !drains.free_homes(world, view).is_empty()).collect();
        let Some((at, view)) = with_room.get(chosen.below(with_room.len())).map(|found| (*found).clone()) else {
            return make_room(world, chosen);
        };
        let region = view.descriptor.id;
        let Some(home) = chosen.pick(&drains.free_homes(world, &view)) else { return Ok(()) };
        if world.faults_are_over || world.held.contains(&(region, home)) {
            return Ok(());
        }
        world.held.insert((region, home));
        orders::ask_members(world, at, &view, vec![Wanted::new_peer(MemberChangeKind::Learn, home)]);
        let held = HeldSnapshot { choice, cuts, right_derive, before: None, polls: 0 };
        self.snapshots.insert((region, home), held);
        world.plan(POLL_INTERVAL, Happening::LookAtHeld(region, home));
        Ok(())
    }

    /// Splits the region once the snapshot waits, and lets the snapshot go once a child has come before it.
    pub(crate) fn look_at_held(&mut self, world: &mut World, region: RegionId, home: StoreId) -> Result<(), Wrong> {
        let mut held = self.snapshots.remove(&(region, home)).expect("a look is planned only for a held snapshot");
        held.polls += 1;
        let uninitialized_peers = uninitialized_peers(world, home);
        let has_come =
            held.before.as_ref().is_some_and(|before| uninitialized_peers.difference(before).next().is_some());
        if world.faults_are_over || held.polls > MOST_POLLS || has_come {
            world.held.remove(&(region, home));
            let step = if has_come {
                "behind a child"
            } else if held.before.is_some() {
                "behind a split"
            } else {
                "alone"
            };
            world.recorder.tell(0, "held", format!("the snapshot of region {region} for store {home} goes on {step}"));
            return Ok(());
        }
        if held.before.is_none() && streams::is_shipping(world, region, home) {
            let led = world.led().into_iter().find(|(_, view)| view.descriptor.id == region);
            if let Some((at, view)) = led {
                held.before = Some(uninitialized_peers);
                orders::split_this(world, at, &view, Choice(held.choice), held.cuts, held.right_derive)?;
            }
        }
        self.snapshots.insert((region, home), held);
        world.plan(POLL_INTERVAL, Happening::LookAtHeld(region, home));
        Ok(())
    }

    /// A member whose store runs and is not the leader's, if something may befall it now.
    pub(super) fn pick_sound(
        &self,
        world: &World,
        choice: &mut Choice,
        leader: usize,
        view: &RegionView,
    ) -> Option<Peer> {
        let is_sound = |peer: &&Peer| {
            let node = &world.nodes[peer.store_id.0 as usize - 1];
            let runs = node.part == Part::Store && node.loss.is_none() && node.running().is_some();
            runs && peer.store_id != world.nodes[leader].store
        };
        let others: Vec<Peer> = view.descriptor.peers.iter().filter(is_sound).copied().collect();
        let may = !world.faults_are_over && !self.is_someone_absent;
        choice.pick(&others).filter(|_| may)
    }

    /// A machine goes off, and is on again when something has become of its peer of a region. Then it replays for a
    /// while.
    pub(super) fn fall(
        &mut self,
        world: &mut World,
        choice: u64,
        until: Until,
        replays: Duration,
    ) -> Result<(), Wrong> {
        let mut choice = Choice(choice);
        let Some((at, view)) = orders::pick_led(world, &mut choice) else { return Ok(()) };
        let Some(peer) = self.pick_sound(world, &mut choice, at, &view) else { return Ok(()) };
        self.is_someone_absent = true;
        let fallen = peer.store_id.0 as usize - 1;
        world.kill(fallen, true);
        world.nodes[fallen].is_away = true;
        let fallen = Fallen { region: view.descriptor.id, peer, until, replays, polls: 0, kept: KeptLog::default() };
        self.fallen = Some(fallen);
        world.plan(Duration::ZERO, Happening::LookAtFallen);
        if until == Until::LeftBehind {
            // The peer also misses a split, so its snapshot has a smaller range than its old state.
            return orders::split_this(world, at, &view, choice, 1, replays.as_micros().is_multiple_of(2));
        }
        Ok(())
    }

    /// Asks for what is still to be done before a machine is on again.
    pub(crate) fn look_at_fallen(&mut self, world: &mut World) -> Result<(), Wrong> {
        let mut fallen = self.fallen.take().expect("a look is planned only during its race");
        let Fallen { region, peer, until, .. } = fallen;
        fallen.polls += 1;
        let led = world.led().into_iter().find(|(_, view)| view.descriptor.id == region);
        let present = led.as_ref().and_then(|(_, view)| view.descriptor.peer_on(peer.store_id).copied());
        let has_become = match until {
            Until::Replaced => present.is_some_and(|present| present.id != peer.id),
            Until::LeftBehind => led.as_ref().is_some_and(|(at, _)| is_left_behind(world, *at, region, peer.store_id)),
        };
        if world.faults_are_over || has_become || fallen.polls > MOST_ASKS {
            let how = if has_become { "" } else { "not " };
            world.recorder.tell(0, "risen", format!("peer {} of region {region} is {how}{until:?}", peer.id));
            self.rise(world, &fallen);
            return Ok(());
        }
        if let Some((at, _)) = &led
            && world.shape.has_long_absences
        {
            absence::look_at_kept_log(world, *at, region, &mut fallen.kept)?;
        }
        if let Some((at, view)) = led.filter(|_| until == Until::Replaced) {
            replace(world, at, &view, peer.store_id);
        }
        self.fallen = Some(fallen);
        world.plan(ASK_INTERVAL, Happening::LookAtFallen);
        Ok(())
    }

    fn rise(&mut self, world: &mut World, fallen: &Fallen) {
        let at = fallen.peer.store_id.0 as usize - 1;
        self.is_someone_absent = false;
        world.nodes[at].end_absence();
        let after = world.dice.millis(1, 100);
        if !world.faults_are_over {
            faults::rest_apply(world, at, after + fallen.replays);
        }
        world.plan_start(after, at);
    }

    /// A member's store applies nothing from now on, until the region of the member has been split and does without it.
    pub(super) fn overtake(&mut self, world: &mut World, choice: u64, until: Until) {
        let mut chosen = Choice(choice);
        let Some((at, view)) = orders::pick_led(world, &mut chosen) else { return };
        let Some(peer) = self.pick_sound(world, &mut chosen, at, &view) else { return };
        self.is_someone_absent = true;
        let region = view.descriptor.id;
        let choice = chosen.0;
        let overtaken = Overtaken { region, peer, until, choice, stage: OvertakeStep::Fills, polls: 0 };
        self.overtaken = Some(overtaken);
        world.plan(Duration::ZERO, Happening::LookAtOvertaken);
    }

    /// Goes on with the region of a member that applies nothing.
    pub(crate) fn look_at_overtaken(&mut self, world: &mut World) -> Result<(), Wrong> {
        let mut overtaken = self.overtaken.take().expect("a look is planned only during its race");
        let Overtaken { region, peer, until, choice, stage, polls } = overtaken;
        let store = peer.store_id;
        let at = peer.store_id.0 as usize - 1;
        let has_heard = matches!(stage, OvertakeStep::Hears { since } if polls > since + HEARING_POLLS);
        if world.faults_are_over || has_heard || polls > MOST_ASKS {
            world.recorder.tell(0, "overtaken", format!("peer {} of region {region}: {stage:?}", peer.id));
            self.is_someone_absent = false;
            return Ok(());
        }
        faults::rest_apply(world, at, ASK_INTERVAL * 2);
        let led = world.led().into_iter().find(|(_, view)| view.descriptor.id == region);
        if let Some((leader, view)) = led {
            let version = view.descriptor.epoch.version;
            overtaken.stage = match stage {
                OvertakeStep::Fills if polls < FILLING_POLLS && !has_unapplied(world, region, store) => stage,
                OvertakeStep::Fills => {
                    orders::split_this(world, leader, &view, Choice(choice), 1, choice.is_multiple_of(2))?;
                    OvertakeStep::Splits { version }
                }
                OvertakeStep::Splits { version: before } if version == before => {
                    // The region may have been busy, or the key was its first one.
                    if polls.is_multiple_of(SPLIT_POLLS) {
                        let choice = choice.wrapping_add(u64::from(polls));
                        orders::split_this(world, leader, &view, Choice(choice), 1, choice.is_multiple_of(2))?;
                    }
                    stage
                }
                OvertakeStep::Splits { .. } => {
                    let applied = world.stores_watch.ledger().region(region).map(|truth| truth.frontier());
                    OvertakeStep::Follows { to: applied.unwrap_or_default() }
                }
                OvertakeStep::Follows { to } => {
                    let last = world.stores_watch.ledger().log(store, region).map(|log| log.last_index());
                    if last >= Some(to) { OvertakeStep::Holds } else { stage }
                }
                OvertakeStep::Holds if until == Until::Replaced => {
                    replace(world, leader, &view, store);
                    if view.descriptor.peer(peer.id).is_some() { stage } else { OvertakeStep::Hears { since: polls } }
                }
                OvertakeStep::Holds if is_left_behind(world, leader, region, store) => {
                    OvertakeStep::Hears { since: polls }
                }
                OvertakeStep::Holds => {
                    for other in (0..world.shape.machines).filter(|other| *other != at) {
                        faults::cut(world, other, at, ASK_INTERVAL);
                        faults::cut(world, at, other, ASK_INTERVAL);
                    }
                    stage
                }
                OvertakeStep::Hears { .. } => stage,
            };
        }
        overtaken.polls += 1;
        self.overtaken = Some(overtaken);
        world.plan(ASK_INTERVAL, Happening::LookAtOvertaken);
        Ok(())
    }

    pub(super) fn remove_stranded(&mut self, world: &mut World, choice: u64, lasts: Duration) -> Result<(), Wrong> {
        let mut choice = Choice(choice);
        let Some((at, view)) = orders::pick_led(world, &mut choice) else { return Ok(()) };
        let own = world.nodes[at].store;
        let others: Vec<Peer> = view.descriptor.peers.iter().filter(|peer| peer.store_id != own).copied().collect();
        // One at a time: where most stores are away, nothing else can move.
        let Some(peer) = choice.pick(&others).filter(|_| !self.is_someone_absent) else { return Ok(()) };
        if !world.faults_are_over {
            self.is_someone_absent = true;
            let stranded = peer.store_id.0 as usize - 1;
            for other in (0..world.shape.machines).filter(|other| *other != stranded) {
                faults::cut(world, other, stranded, lasts);
                faults::cut(world, stranded, other, lasts);
            }
            world.plan(lasts + lasts / 2, Happening::EndAbsence(view.descriptor.id, peer.store_id));
        }
        orders::ask_members(world, at, &view, vec![Wanted::of(MemberChangeKind::Remove, peer)]);
        Ok(())
    }

    /// A stranded store is back. The region gets a voter there again, if it has room for one.
    pub(crate) fn end_absence(&mut self, world: &mut World, drains: &Drains, region: RegionId, store: StoreId) {
        self.is_someone_absent = false;
        let led = world.led().into_iter().find(|(_, view)| view.descriptor.id == region);
        let Some((at, view)) = led.filter(|_| !world.moves_are_over) else { return };
        if view.descriptor.peers.len() < world.shape.replicas && drains.free_homes(world, &view).contains(&store) {
            orders::ask_members(world, at, &view, vec![Wanted::new_peer(MemberChangeKind::Vote, store)]);
        }
    }
}

/// Every store has a peer of every region: one goes, so that one can come.
fn make_room(world: &mut World, mut choice: Choice) -> Result<(), Wrong> {
    let Some((at, view)) = orders::pick_led(world, &mut choice) else { return Ok(()) };
    let own = world.nodes[at].store;
    let others: Vec<Peer> = view.descriptor.peers.iter().filter(|peer| peer.store_id != own).copied().collect();
    if let Some(peer) = choice.pick(&others) {
        orders::ask_members(world, at, &view, vec![Wanted::of(MemberChangeKind::Remove, peer)]);
    }
    Ok(())
}

/// The regions of which a message has made a peer on a store.
fn uninitialized_peers(world: &World, store: StoreId) -> BTreeSet<RegionId> {
    let Some(account) = world.stores_watch.ledger().store(store) else { return BTreeSet::new() };
    let logs = account.log.durable().regions.iter();
    let invited = logs.filter(|(_, log)| {
        log.lifecycle.is_some_and(|lifecycle| matches!(lifecycle.birth, Birth::Message | Birth::Invited(_)))
    });
    invited.map(|(region, _)| *region).collect()
}

/// Asks for the next step towards another peer on a store.
fn replace(world: &mut World, leader: usize, view: &RegionView, store: StoreId) {
    let wanted = match view.descriptor.peer_on(store).copied() {
        Some(present) => Wanted::of(MemberChangeKind::Remove, present),
        None => Wanted::new_peer(MemberChangeKind::Learn, store),
    };
    orders::ask_members(world, leader, view, vec![wanted]);
}

/// Whether a store's log of a region is longer than what is applied there.
fn has_unapplied(world: &World, region: RegionId, store: StoreId) -> bool {
    let ledger = world.stores_watch.ledger();
    let applied = ledger.state(store, region).map(|state| state.apply_state.applied);
    ledger.log(store, region).map(|log| log.last_index()) > applied
}

/// Whether a leader's log begins behind the end of another store's.
fn is_left_behind(world: &World, leader: usize, region: RegionId, store: StoreId) -> bool {
    let ledger = world.stores_watch.ledger();
    let first = ledger.log(world.nodes[leader].store, region).and_then(|log| log.bounds()).map(|(first, _)| first);
    let last = ledger.log(store, region).map(|log| log.last_index());
    first.zip(last).is_some_and(|(first, last)| first > last.next())
}
