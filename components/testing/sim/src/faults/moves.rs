//! Moves: regions split and change their members, stores are emptied, and replicas are compared, under load and faults.
//!
//! The simulator sends some moves directly to leaders, with ids from the coordinator. Others are operators of the
//! coordinator, whose steps the leaders' agents carry out. All ids come from the same source, so a store never creates
//! a peer with a smaller id than an earlier one.

use std::collections::BTreeSet;
use std::time::Duration;

use metadata::{Reply, Request};
use placement::{AdminRequest, SplitPolicy};
use store::RegionView;
use types::{MemberChangeKind, Peer, PeerRole};

use super::directives::Directives;
use super::drains::Drains;
use super::orders::{self, Choice};
use super::races::{Races, Until};
use crate::chance::Dice;
use crate::node::direct_moves::{Wanted, keys_in};
use crate::setup::topic::Topic;
use crate::world::happening::Happening;
use crate::world::{World, Wrong};

/// Most keys of one split.
const MOST_CUTS: u64 = 4;

const KINDS: usize = 18;

/// Something that is asked for. Which region, store or key is meant is taken from the number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Move {
    /// A region is cut into several.
    Split { choice: u64, cuts: u64, right_derive: bool },
    /// A voter is added on a store that has no peer.
    AddVoter { choice: u64 },
    /// A learner is.
    AddLearner { choice: u64 },
    /// A member goes, whichever it is.
    Remove { choice: u64 },
    /// A voter on another store takes the place of a member, in one change.
    Replace { choice: u64 },
    /// A voter becomes a learner.
    Demote { choice: u64 },
    /// A learner becomes a voter.
    Promote { choice: u64 },
    /// A region gets as many voters as it should have.
    Fill { choice: u64 },
    /// A member is removed while its store is cut off; and comes back there under another id, if it may.
    RemoveStranded { choice: u64, lasts: Duration },
    /// A learner is added, and its region is split while the learner's snapshot is on the way: what comes of the
    /// children comes before it.
    SplitBehindSnapshot { choice: u64, cuts: u64, right_derive: bool },
    /// A member is removed while its machine is off, and gets a successor there, which is greeted while the old one
    /// replays.
    RemoveFallen { choice: u64, lasts: Duration },
    /// A member's machine is off until its region has left it to a snapshot, which comes while it replays.
    LeaveBehind { choice: u64, lasts: Duration },
    /// A region is split while a member applies nothing, and then has that member replaced, or leaves it to a snapshot.
    Overtake { choice: u64, until: Until },
    /// The replicas of a region are compared.
    Compare { choice: u64 },
    /// The coordinator is asked for an operator.
    Operator { choice: u64 },
    /// A region is to end in its neighbour, or gets the neighbour's stores first.
    Merge { choice: u64 },
    /// Neighbours end in a region while one of its members hears nothing, and that member is left to a snapshot.
    MissMerges { choice: u64 },
    /// A store is told to leave, and to stay after a while, if it is still there.
    Drain { choice: u64, lasts: Duration },
}

/// Draws moves.
pub(crate) struct Moves {
    dice: Dice,
    /// The usual time between two; none where nothing moves.
    interval: Option<Duration>,
    weights: [u64; KINDS],
}

impl Moves {
    /// How often what happens is drawn for each run: in some nothing moves at all, in some hardly anything else. A run
    /// may be about one of them.
    pub(crate) fn new(mut dice: Dice, about: Option<Topic>) -> Self {
        let interval = match dice.below(8) {
            0 if about.is_none() => None,
            1 | 2 => Some(dice.millis(30, 200)),
            _ => Some(dice.millis(100, 1500)),
        };
        let mut weights = [0; KINDS].map(|_: u64| dice.within(0, 4));
        // One kind comes as often as all others: a run has too few moves for the rare ones to meet what they are for.
        let most = dice.below(KINDS as u64) as usize;
        weights[about.and_then(Topic::number).unwrap_or(most)] += 2 * KINDS as u64;
        // Splits move everybody; without any there is little to see.
        weights[0] += 1;
        if about == Some(Topic::LongAbsence) {
            // A region that gets its neighbour's data is worth a longer log.
            (weights[Topic::Merge as usize], weights[Topic::MissMerges as usize]) = (0, 0);
        }
        Self { dice, interval, weights }
    }

    /// None at all.
    pub(crate) fn none() -> Self {
        Self { dice: Dice::fork(0, "moves", 0), interval: None, weights: [1; KINDS] }
    }

    /// When the next one comes.
    pub(crate) fn pause(&mut self) -> Option<Duration> {
        let interval = self.interval?.as_micros() as u64;
        Some(self.dice.micros(interval / 4, interval * 2))
    }

    pub(crate) fn draw(&mut self) -> Move {
        let total = self.weights.iter().sum();
        let mut at = self.dice.below(total);
        let kind = self.weights.iter().position(|weight| {
            let is_it = at < *weight;
            at = at.saturating_sub(*weight);
            is_it
        });
        let dice = &mut self.dice;
        let choice = dice.number();
        let lasts = dice.millis(300, 12_000);
        match kind.unwrap_or(0) {
            0 => {
                let cuts = if dice.one_in(3) { dice.within(2, MOST_CUTS) } else { 1 };
                Move::Split { choice, cuts, right_derive: dice.one_in(2) }
            }
            1 => Move::AddVoter { choice },
            2 => Move::AddLearner { choice },
            3 => Move::Remove { choice },
            4 => Move::Replace { choice },
            5 => Move::Demote { choice },
            6 => Move::Promote { choice },
            7 => Move::Fill { choice },
            8 => Move::RemoveStranded { choice, lasts },
            9 => Move::Compare { choice },
            10 => Move::Operator { choice },
            // The numbers of topics stand in `Topic`.
            11 => Move::SplitBehindSnapshot { choice, cuts: dice.within(1, 2), right_derive: dice.one_in(2) },
            12 => Move::RemoveFallen { choice, lasts: lasts / 4 },
            13 => Move::LeaveBehind { choice, lasts: lasts / 4 },
            14 => Move::Overtake { choice, until: if dice.one_in(2) { Until::Replaced } else { Until::LeftBehind } },
            15 => Move::Merge { choice },
            16 => Move::MissMerges { choice },
            _ => Move::Drain { choice, lasts: lasts * 3 },
        }
    }

    /// Makes a move when its time has come, and plans the next.
    pub(crate) fn move_on(
        &mut self,
        world: &mut World,
        races: &mut Races,
        drains: &mut Drains,
        directives: &mut Directives,
    ) -> Result<(), Wrong> {
        if world.moves_are_over {
            return Ok(());
        }
        let Some(pause) = self.pause() else { return Ok(()) };
        world.plan(pause, Happening::Move);
        let next = self.draw();
        make(world, races, drains, directives, next)
    }
}

fn make(
    world: &mut World,
    races: &mut Races,
    drains: &mut Drains,
    directives: &mut Directives,
    what: Move,
) -> Result<(), Wrong> {
    world.recorder.tell(0, "move", format!("{what:?}"));
    match what {
        Move::Split { choice, cuts, right_derive } => split_region(world, choice, cuts, right_derive),
        Move::AddVoter { choice } => add_member(world, drains, choice, MemberChangeKind::Vote),
        Move::AddLearner { choice } => add_member(world, drains, choice, MemberChangeKind::Learn),
        Move::Remove { choice } => remove_member(world, choice),
        Move::Replace { choice } => replace_member(world, drains, choice),
        Move::Demote { choice } => change_role(world, choice, PeerRole::Voter, MemberChangeKind::Learn),
        Move::Promote { choice } => change_role(world, choice, PeerRole::Learner, MemberChangeKind::Vote),
        Move::Fill { choice } => fill_region(world, drains, choice),
        Move::RemoveStranded { choice, lasts } => races.remove_stranded(world, choice, lasts),
        Move::SplitBehindSnapshot { choice, cuts, right_derive } => {
            races.split_behind_snapshot(world, drains, choice, cuts, right_derive)
        }
        Move::RemoveFallen { choice, lasts } => races.fall(world, choice, Until::Replaced, lasts),
        Move::LeaveBehind { choice, lasts } => races.fall(world, choice, Until::LeftBehind, lasts),
        Move::Overtake { choice, until } => {
            races.overtake(world, choice, until);
            Ok(())
        }
        Move::Compare { choice } => compare(world, choice),
        Move::Operator { choice } => ask_operator(world, choice),
        Move::Merge { choice } => merge_region(world, choice),
        Move::MissMerges { choice } => {
            races.miss_merges(world, choice);
            Ok(())
        }
        Move::Drain { choice, lasts } => {
            drains.drain(world, directives, choice, lasts);
            Ok(())
        }
    }
}

fn split_region(world: &mut World, choice: u64, cuts: u64, right_derive: bool) -> Result<(), Wrong> {
    let mut choice = Choice(choice);
    if world.has_all_regions() {
        return Ok(());
    }
    let Some((at, view)) = orders::pick_led(world, &mut choice) else { return Ok(()) };
    orders::split_this(world, at, &view, choice, cuts, right_derive)
}

/// Has a region end in one of its neighbours. Where no two neighbours have the same stores, one gets the other's.
fn merge_region(world: &mut World, choice: u64) -> Result<(), Wrong> {
    let mut choice = Choice(choice);
    let led = world.led();
    let mut pairs = Vec::new();
    for (at, source) in &led {
        let own = &source.descriptor.range;
        let is_neighbour = |(_, other): &&(usize, RegionView)| {
            let other = &other.descriptor.range;
            !own.end.is_empty() && own.end == other.start || !own.start.is_empty() && own.start == other.end
        };
        pairs.extend(led.iter().filter(is_neighbour).map(|(_, target)| (*at, source, target)));
    }
    let stores = |view: &RegionView| view.descriptor.peers.iter().map(|peer| peer.store_id).collect::<BTreeSet<_>>();
    let fits = |(_, source, target): &&(usize, &RegionView, &RegionView)| stores(source) == stores(target);
    let fitting: Vec<_> = pairs.iter().filter(fits).copied().collect();
    let pair = choice.pick(&fitting).or(choice.pick(&pairs));
    if let Some((_, source, target)) = pair
        && choice.below(3) == 0
    {
        // The coordinator moves the region's peers where the neighbour's are, and orders the merge then.
        let region = source.descriptor.id;
        let command = AdminRequest::Merge { into: target.descriptor.id };
        return world.tell_operator(move |coordinator| {
            let command = Box::new(command);
            let reply = Reply::new(|_| {});
            coordinator.request(Request::Admin { region, admin_request: command, reply });
        });
    }
    if let Some((at, source, target)) = choice.pick(&fitting) {
        // A second merge may compete for the target, or end the target itself. One of the two must thaw.
        let ids =
            |(_, source, target): &(usize, &RegionView, &RegionView)| [source.descriptor.id, target.descriptor.id];
        let competes = |other: &&_| ids(other).contains(&target.descriptor.id) && ids(other)[0] != source.descriptor.id;
        let rivals: Vec<_> = fitting.iter().filter(competes).copied().collect();
        let rival = match choice.pick(&rivals) {
            Some(rival) if choice.below(2) == 0 => Some(rival),
            _ => None,
        };
        let mut merges = rival.into_iter().chain([(at, source, target)]);
        return merges.try_for_each(|(at, source, target)| orders::merge_this(world, at, source, target.descriptor.id));
    }
    let Some((at, source, target)) = choice.pick(&pairs) else { return Ok(()) };
    let new_stores = stores(target).difference(&stores(source)).copied().collect::<Vec<_>>();
    let leavers = source.descriptor.peers.iter().filter(|peer| target.descriptor.peer_on(peer.store_id).is_none());
    let wanted = new_stores.into_iter().map(|store| Wanted::new_peer(MemberChangeKind::Vote, store));
    let wanted = wanted.chain(leavers.map(|peer| Wanted::of(MemberChangeKind::Remove, *peer))).collect();
    let source = source.clone();
    orders::ask_members(world, at, &source, wanted);
    Ok(())
}

fn add_member(world: &mut World, drains: &Drains, choice: u64, kind: MemberChangeKind) -> Result<(), Wrong> {
    let mut choice = Choice(choice);
    let Some((at, view)) = orders::pick_led(world, &mut choice) else { return Ok(()) };
    if let Some(home) = choice.pick(&drains.free_homes(world, &view)) {
        orders::ask_members(world, at, &view, vec![Wanted::new_peer(kind, home)]);
    }
    Ok(())
}

fn remove_member(world: &mut World, choice: u64) -> Result<(), Wrong> {
    let mut choice = Choice(choice);
    let Some((at, view)) = orders::pick_led(world, &mut choice) else { return Ok(()) };
    if let Some(peer) = choice.pick(&view.descriptor.peers) {
        orders::ask_members(world, at, &view, vec![Wanted::of(MemberChangeKind::Remove, peer)]);
    }
    Ok(())
}

fn replace_member(world: &mut World, drains: &Drains, choice: u64) -> Result<(), Wrong> {
    let mut choice = Choice(choice);
    let Some((at, view)) = orders::pick_led(world, &mut choice) else { return Ok(()) };
    let peer = choice.pick(&view.descriptor.peers);
    let home = choice.pick(&drains.free_homes(world, &view));
    if let Some((peer, home)) = peer.zip(home) {
        let leaves = Wanted::of(MemberChangeKind::Remove, peer);
        orders::ask_members(world, at, &view, vec![leaves, Wanted::new_peer(MemberChangeKind::Vote, home)]);
    }
    Ok(())
}

fn change_role(world: &mut World, choice: u64, from: PeerRole, to: MemberChangeKind) -> Result<(), Wrong> {
    let mut choice = Choice(choice);
    let Some((at, view)) = orders::pick_led(world, &mut choice) else { return Ok(()) };
    let peers: Vec<Peer> = view.descriptor.peers.iter().filter(|peer| peer.role == from).copied().collect();
    if let Some(peer) = choice.pick(&peers) {
        orders::ask_members(world, at, &view, vec![Wanted::of(to, peer)]);
    }
    Ok(())
}

/// All that is missing, or all that is too much, at once.
fn fill_region(world: &mut World, drains: &Drains, choice: u64) -> Result<(), Wrong> {
    let mut choice = Choice(choice);
    let Some((at, view)) = orders::pick_led(world, &mut choice) else { return Ok(()) };
    let mut wanted = Vec::new();
    let target = world.shape.replicas;
    let (voters, learners): (Vec<Peer>, Vec<Peer>) =
        view.descriptor.peers.iter().partition(|peer| peer.role == PeerRole::Voter);
    let mut missing = target.saturating_sub(voters.len());
    for learner in learners {
        let kind = if missing > 0 { MemberChangeKind::Vote } else { MemberChangeKind::Remove };
        missing = missing.saturating_sub(1);
        wanted.push(Wanted::of(kind, learner));
    }
    let new_voter = |store| Wanted::new_peer(MemberChangeKind::Vote, store);
    wanted.extend(drains.free_homes(world, &view).into_iter().take(missing).map(new_voter));
    let extra = voters.len().saturating_sub(target);
    wanted.extend(voters.iter().rev().take(extra).map(|peer| Wanted::of(MemberChangeKind::Remove, *peer)));
    if !wanted.is_empty() {
        orders::ask_members(world, at, &view, wanted);
    }
    Ok(())
}

fn compare(world: &mut World, choice: u64) -> Result<(), Wrong> {
    let Some((at, view)) = orders::pick_led(world, &mut Choice(choice)) else { return Ok(()) };
    world.run(at, true, |running, _| running.stepper.handle().check_consistency(view.descriptor.id))
}

fn ask_operator(world: &mut World, choice: u64) -> Result<(), Wrong> {
    let mut choice = Choice(choice);
    let Some((at, view)) = orders::pick_led(world, &mut choice) else { return Ok(()) };
    let region = view.descriptor.id;
    let homes = world.homes();
    let kind = choice.below(7);
    let Some(from) = choice.pick(&view.descriptor.peers).map(|peer| peer.store_id) else { return Ok(()) };
    let Some(to) = choice.pick(&homes) else { return Ok(()) };
    let command = match kind {
        0 => AdminRequest::TransferLeader { to: from },
        1 => AdminRequest::AddPeer { to },
        2 => AdminRequest::AddLearner { to },
        3 => AdminRequest::RemovePeer { from },
        4 => AdminRequest::MovePeer { from, to },
        5 if world.has_all_regions() => return Ok(()),
        5 => {
            let mut keys = Vec::new();
            world.run(at, true, |running, _| keys = keys_in(&running.stepper.handle(), &view.descriptor))?;
            let key = keys.get(choice.below(keys.len())).cloned();
            let policy = match key {
                Some(key) if choice.below(2) == 0 => SplitPolicy::Keys(vec![key]),
                _ => SplitPolicy::Scan,
            };
            AdminRequest::Split { policy }
        }
        _ => AdminRequest::Scatter { group: "all".to_owned() },
    };
    world.tell_operator(move |coordinator| {
        let command = Box::new(command);
        let reply = Reply::new(|_| {});
        coordinator.request(Request::Admin { region, admin_request: command, reply });
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_is_drawn_where_anything_moves() {
        let mut kinds = std::collections::BTreeSet::new();
        for seed in 0..20 {
            let mut moves = Moves::new(Dice::fork(seed, "moves", 0), None);
            for _ in 0..200 {
                let text = format!("{:?}", moves.draw());
                kinds.insert(text.split(' ').next().map(str::to_owned));
            }
        }
        assert_eq!(kinds.len(), KINDS);
    }

    #[test]
    fn in_some_runs_nothing_moves() {
        let mut still = 0;
        for seed in 0..64 {
            if Moves::new(Dice::fork(seed, "moves", 0), None).pause().is_none() {
                still += 1;
            }
        }
        assert!((1..32).contains(&still), "{still}");
    }
}
