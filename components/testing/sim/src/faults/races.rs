//! Moves that combine two events which random moves hardly ever combine.
//!
//! - A snapshot is delayed until the children of its region reach the receiving store.
//! - A peer is replaced, or needs a snapshot, while its machine is off. Its successor's first heartbeat, or the
//!   snapshot, then arrives during the replay.
//! - The same happens to a peer whose store runs but applies nothing, with a split in the log.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use engine::Birth;
use store::RegionView;
use types::{LogIndex, MemberChangeKind, Peer, RegionId, StoreId};

use crate::faults::absence::KeptLog;
use crate::faults::moves::Choice;
use crate::node::Part;
use crate::node::direct_moves::Wanted;
use crate::simulation::{Happening, Simulation, Wrong};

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

/// What a run may be about: something that chance alone brings too seldom.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Topic {
    /// The children of a region come to a store that waits for the region's snapshot.
    SplitBehindSnapshot = 11,
    /// A peer is removed while its machine is off.
    RemoveFallen = 12,
    /// A peer is left to a snapshot while its machine is off.
    LeaveBehind = 13,
    /// A peer that applies nothing is removed, or left to a snapshot, behind a split.
    Overtake = 14,
    /// Regions end in their neighbours.
    Merge = 15,
    /// A member misses the merges of its region, and is left to a snapshot.
    MissMerges = 16,
    /// Disks fill up.
    SmallDisks,
    /// A machine is off while its regions are written to.
    LongAbsence,
    /// A store dies and is told to leave before the coordinator has heard of its voter.
    Burial,
    /// The disk of one store is slow for many seconds.
    SlowDisk,
    /// In the profile `static`: the members ask for `replicas`, and one loses its disk before it has registered.
    Replicas,
    /// In the profile `static`: the cluster grows to 30 members and shrinks again, while the faults go on.
    Growth,
}

impl Topic {
    /// Every topic.
    pub const ALL: [Self; 12] = [
        Self::SplitBehindSnapshot,
        Self::RemoveFallen,
        Self::LeaveBehind,
        Self::Overtake,
        Self::Merge,
        Self::MissMerges,
        Self::SmallDisks,
        Self::LongAbsence,
        Self::Burial,
        Self::SlowDisk,
        Self::Replicas,
        Self::Growth,
    ];

    /// The name, as it is written on the command line.
    pub const fn name(self) -> &'static str {
        match self {
            Self::SplitBehindSnapshot => "split-behind-snapshot",
            Self::RemoveFallen => "remove-fallen",
            Self::LeaveBehind => "leave-behind",
            Self::Overtake => "overtake",
            Self::Merge => "merge",
            Self::MissMerges => "miss-merges",
            Self::SmallDisks => "small-disks",
            Self::LongAbsence => "long-absence",
            Self::Burial => "burial",
            Self::SlowDisk => "slow-disk",
            Self::Replicas => "replicas",
            Self::Growth => "growth",
        }
    }

    /// The number of the move that brings it.
    pub(crate) fn number(self) -> Option<usize> {
        match self {
            Self::SmallDisks | Self::Burial | Self::SlowDisk | Self::Replicas | Self::Growth => None,
            Self::LongAbsence => Some(Self::LeaveBehind as usize),
            others => Some(others as usize),
        }
    }
}

impl fmt::Display for Topic {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Topic {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let names = || Self::ALL.map(Self::name).join(", ");
        let found = Self::ALL.into_iter().find(|topic| topic.name() == name);
        found.ok_or_else(|| format!("there is no topic {name:?}; there are {}", names()))
    }
}

/// What becomes of a peer while its machine is off, or applies nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Until {
    /// It is removed, and another one is to take its place on its store.
    Replaced,
    /// Its region keeps no log for it any more.
    LeftBehind,
}

/// A machine that is off until something has become of its peer of a region.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Fallen {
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
pub(crate) struct Overtaken {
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
pub(crate) struct HeldSnapshot {
    region: RegionId,
    /// The learner's store.
    home: StoreId,
    choice: u64,
    cuts: u64,
    right_derive: bool,
    /// The uninitialized peers that the store had when the region was told to split.
    before: Option<BTreeSet<RegionId>>,
    polls: u32,
}

impl Simulation {
    /// Adds a learner whose snapshot will be held up.
    pub(crate) fn split_behind_snapshot(&mut self, choice: u64, cuts: u64, right_derive: bool) -> Result<(), Wrong> {
        let mut chosen = Choice(choice);
        let led = self.led();
        let with_room: Vec<_> = led.iter().filter(|(_, view)| !self.free_homes(view).is_empty()).collect();
        let Some((at, view)) = with_room.get(chosen.below(with_room.len())).map(|found| (*found).clone()) else {
            return self.make_room(chosen);
        };
        let region = view.descriptor.id;
        let Some(home) = chosen.pick(&self.free_homes(&view)) else { return Ok(()) };
        if self.faults.are_over || !self.held.insert((region, home)) {
            return Ok(());
        }
        self.ask_members(at, &view, vec![Wanted::new_peer(MemberChangeKind::Learn, home)]);
        let held = HeldSnapshot { region, home, choice, cuts, right_derive, before: None, polls: 0 };
        self.plan(POLL_INTERVAL, Happening::LookAtHeld(Box::new(held)));
        Ok(())
    }

    /// Every store has a peer of every region: one goes, so that one can come.
    fn make_room(&mut self, mut choice: Choice) -> Result<(), Wrong> {
        let Some((at, view)) = self.pick_led(&mut choice) else { return Ok(()) };
        let own = self.nodes[at].store;
        let others: Vec<Peer> = view.descriptor.peers.iter().filter(|peer| peer.store_id != own).copied().collect();
        if let Some(peer) = choice.pick(&others) {
            self.ask_members(at, &view, vec![Wanted::of(MemberChangeKind::Remove, peer)]);
        }
        Ok(())
    }

    /// Splits the region once the snapshot waits, and lets the snapshot go once a child has come before it.
    pub(crate) fn look_at_held(&mut self, mut held: HeldSnapshot) -> Result<(), Wrong> {
        held.polls += 1;
        let (region, home) = (held.region, held.home);
        let uninitialized_peers = self.uninitialized_peers(home);
        let has_come =
            held.before.as_ref().is_some_and(|before| uninitialized_peers.difference(before).next().is_some());
        if self.faults.are_over || held.polls > MOST_POLLS || has_come {
            self.held.remove(&(region, home));
            let step = if has_come {
                "behind a child"
            } else if held.before.is_some() {
                "behind a split"
            } else {
                "alone"
            };
            self.recorder.tell(0, "held", format!("the snapshot of region {region} for store {home} goes on {step}"));
            return Ok(());
        }
        if held.before.is_none() && self.is_shipping(region, home) {
            let led = self.led().into_iter().find(|(_, view)| view.descriptor.id == region);
            if let Some((at, view)) = led {
                held.before = Some(uninitialized_peers);
                self.split_this(at, &view, Choice(held.choice), held.cuts, held.right_derive)?;
            }
        }
        self.plan(POLL_INTERVAL, Happening::LookAtHeld(Box::new(held)));
        Ok(())
    }

    /// The regions of which a message has made a peer on a store.
    fn uninitialized_peers(&self, store: StoreId) -> BTreeSet<RegionId> {
        let Some(account) = self.stores_watch.ledger().store(store) else { return BTreeSet::new() };
        let logs = account.log.durable().regions.iter();
        let invited = logs.filter(|(_, log)| {
            log.lifecycle.is_some_and(|lifecycle| matches!(lifecycle.birth, Birth::Message | Birth::Invited(_)))
        });
        invited.map(|(region, _)| *region).collect()
    }

    /// A member whose store runs and is not the leader's, if something may befall it now.
    pub(crate) fn pick_sound(&self, choice: &mut Choice, leader: usize, view: &RegionView) -> Option<Peer> {
        let is_sound = |peer: &&Peer| {
            let node = &self.nodes[peer.store_id.0 as usize - 1];
            let runs = node.part == Part::Store && node.loss.is_none() && node.running().is_some();
            runs && peer.store_id != self.nodes[leader].store
        };
        let others: Vec<Peer> = view.descriptor.peers.iter().filter(is_sound).copied().collect();
        let may = !self.faults.are_over && !self.is_someone_absent;
        choice.pick(&others).filter(|_| may)
    }

    /// A machine goes off, and is on again when something has become of its peer of a region. Then it replays for a while.
    pub(crate) fn fall(&mut self, choice: u64, until: Until, replays: Duration) -> Result<(), Wrong> {
        let mut choice = Choice(choice);
        let Some((at, view)) = self.pick_led(&mut choice) else { return Ok(()) };
        let Some(peer) = self.pick_sound(&mut choice, at, &view) else { return Ok(()) };
        self.is_someone_absent = true;
        let fallen = peer.store_id.0 as usize - 1;
        self.kill(fallen, true);
        self.nodes[fallen].is_away = true;
        let fallen = Fallen { region: view.descriptor.id, peer, until, replays, polls: 0, kept: KeptLog::default() };
        self.plan(Duration::ZERO, Happening::LookAtFallen(fallen));
        if until == Until::LeftBehind {
            // The peer also misses a split, so its snapshot has a smaller range than its old state.
            return self.split_this(at, &view, choice, 1, replays.as_micros().is_multiple_of(2));
        }
        Ok(())
    }

    /// Asks for what is still to be done before a machine is on again.
    pub(crate) fn look_at_fallen(&mut self, mut fallen: Fallen) -> Result<(), Wrong> {
        let Fallen { region, peer, until, .. } = fallen;
        fallen.polls += 1;
        let led = self.led().into_iter().find(|(_, view)| view.descriptor.id == region);
        let present = led.as_ref().and_then(|(_, view)| view.descriptor.peer_on(peer.store_id).copied());
        let has_become = match until {
            Until::Replaced => present.is_some_and(|present| present.id != peer.id),
            Until::LeftBehind => led.as_ref().is_some_and(|(at, _)| self.is_left_behind(*at, region, peer.store_id)),
        };
        if self.faults.are_over || has_become || fallen.polls > MOST_ASKS {
            let how = if has_become { "" } else { "not " };
            self.recorder.tell(0, "risen", format!("peer {} of region {region} is {how}{until:?}", peer.id));
            self.rise(&fallen);
            return Ok(());
        }
        if let Some((at, _)) = &led
            && self.shape.has_long_absences
        {
            self.look_at_kept_log(*at, region, &mut fallen.kept)?;
        }
        if let Some((at, view)) = led.filter(|_| until == Until::Replaced) {
            self.replace(at, &view, peer.store_id);
        }
        self.plan(ASK_INTERVAL, Happening::LookAtFallen(fallen));
        Ok(())
    }

    /// Asks for the next step towards another peer on a store.
    fn replace(&mut self, leader: usize, view: &RegionView, store: StoreId) {
        let wanted = match view.descriptor.peer_on(store).copied() {
            Some(present) => Wanted::of(MemberChangeKind::Remove, present),
            None => Wanted::new_peer(MemberChangeKind::Learn, store),
        };
        self.ask_members(leader, view, vec![wanted]);
    }

    /// Whether a store's log of a region is longer than what is applied there.
    fn has_unapplied(&self, region: RegionId, store: StoreId) -> bool {
        let ledger = self.stores_watch.ledger();
        let applied = ledger.state(store, region).map(|state| state.apply_state.applied);
        ledger.log(store, region).map(|log| log.last_index()) > applied
    }

    /// Whether a leader's log begins behind the end of another store's.
    fn is_left_behind(&self, leader: usize, region: RegionId, store: StoreId) -> bool {
        let ledger = self.stores_watch.ledger();
        let first = ledger.log(self.nodes[leader].store, region).and_then(|log| log.bounds()).map(|(first, _)| first);
        let last = ledger.log(store, region).map(|log| log.last_index());
        first.zip(last).is_some_and(|(first, last)| first > last.next())
    }

    fn rise(&mut self, fallen: &Fallen) {
        let at = fallen.peer.store_id.0 as usize - 1;
        self.is_someone_absent = false;
        self.nodes[at].is_away = false;
        let after = self.dice.millis(1, 100);
        if !self.faults.are_over {
            self.rest_apply(at, after + fallen.replays);
        }
        self.plan_start(after, at);
    }

    /// A member's store applies nothing from now on, until the region of the member has been split and does without it.
    pub(crate) fn overtake(&mut self, choice: u64, until: Until) {
        let mut chosen = Choice(choice);
        let Some((at, view)) = self.pick_led(&mut chosen) else { return };
        let Some(peer) = self.pick_sound(&mut chosen, at, &view) else { return };
        self.is_someone_absent = true;
        let (region, choice) = (view.descriptor.id, chosen.0);
        let overtaken = Overtaken { region, peer, until, choice, stage: OvertakeStep::Fills, polls: 0 };
        self.plan(Duration::ZERO, Happening::LookAtOvertaken(overtaken));
    }

    /// Goes on with the region of a member that applies nothing.
    pub(crate) fn look_at_overtaken(&mut self, mut overtaken: Overtaken) -> Result<(), Wrong> {
        let Overtaken { region, peer, until, choice, stage, polls } = overtaken;
        let (store, at) = (peer.store_id, peer.store_id.0 as usize - 1);
        let has_heard = matches!(stage, OvertakeStep::Hears { since } if polls > since + HEARING_POLLS);
        if self.faults.are_over || has_heard || polls > MOST_ASKS {
            self.recorder.tell(0, "overtaken", format!("peer {} of region {region}: {stage:?}", peer.id));
            self.is_someone_absent = false;
            return Ok(());
        }
        self.rest_apply(at, ASK_INTERVAL * 2);
        let led = self.led().into_iter().find(|(_, view)| view.descriptor.id == region);
        if let Some((leader, view)) = led {
            let version = view.descriptor.epoch.version;
            overtaken.stage = match stage {
                OvertakeStep::Fills if polls < FILLING_POLLS && !self.has_unapplied(region, store) => stage,
                OvertakeStep::Fills => {
                    self.split_this(leader, &view, Choice(choice), 1, choice.is_multiple_of(2))?;
                    OvertakeStep::Splits { version }
                }
                OvertakeStep::Splits { version: before } if version == before => {
                    // The region may have been busy, or the key was its first one.
                    if polls.is_multiple_of(SPLIT_POLLS) {
                        let choice = choice.wrapping_add(u64::from(polls));
                        self.split_this(leader, &view, Choice(choice), 1, choice.is_multiple_of(2))?;
                    }
                    stage
                }
                OvertakeStep::Splits { .. } => {
                    let applied = self.stores_watch.ledger().region(region).map(|truth| truth.frontier());
                    OvertakeStep::Follows { to: applied.unwrap_or_default() }
                }
                OvertakeStep::Follows { to } => {
                    let last = self.stores_watch.ledger().log(store, region).map(|log| log.last_index());
                    if last >= Some(to) { OvertakeStep::Holds } else { stage }
                }
                OvertakeStep::Holds if until == Until::Replaced => {
                    self.replace(leader, &view, store);
                    if view.descriptor.peer(peer.id).is_some() { stage } else { OvertakeStep::Hears { since: polls } }
                }
                OvertakeStep::Holds if self.is_left_behind(leader, region, store) => {
                    OvertakeStep::Hears { since: polls }
                }
                OvertakeStep::Holds => {
                    for other in (0..self.shape.machines).filter(|other| *other != at) {
                        self.cut(other, at, ASK_INTERVAL);
                        self.cut(at, other, ASK_INTERVAL);
                    }
                    stage
                }
                OvertakeStep::Hears { .. } => stage,
            };
        }
        overtaken.polls += 1;
        self.plan(ASK_INTERVAL, Happening::LookAtOvertaken(overtaken));
        Ok(())
    }
}
