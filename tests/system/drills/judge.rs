//! The rules that a drill must keep (its oracles). The judge follows the drill, and says when it is over.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use super::advice::{Act, Problem, remedies_in};
use super::operator::{Choice, Deed};
use super::probe::{Role, Sight};
use super::site::Site;
use super::survey::View;
use super::words::Side;
use super::world::World;

/// The cluster must be whole for so long without an act. It may have a flaw for so long while health is green.
const MINUTE: Duration = Duration::from_secs(60);

/// The cluster is stuck when the operator has had nothing to do and nothing to wait for during this time.
const IDLE: Duration = Duration::from_secs(4 * 60);

/// The cluster must be whole so long after the last fault. Five bad sectors, and five rebuilds with slow snapshots,
/// take half an hour.
const BOUND: Duration = Duration::from_secs(40 * 60);

/// The same act must not be needed so often.
const REPETITIONS: u32 = 3;

/// A process must not fail so often without a remedy in its last line.
const EXITS: u32 = 5;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Oracle {
    /// Nothing that was acknowledged is lost, beyond what an accepted recovery or failover has named. A denied key
    /// stays denied.
    NothingLost,
    /// In the end the probe passes and health is green, and both stay so.
    WholeEnd,
    /// Health is not green while the probe keeps failing.
    NoFalseGreen,
    /// A command is not refused, a remedy is not needed again and again, a wait makes progress, and a process that
    /// keeps failing names a remedy.
    AdviceWorks,
    /// No act and no repair takes a region out of a zone that has a working server, no second primary arises, and no
    /// process panics.
    NoHarm,
}

#[derive(Clone, Debug)]
pub struct Failure {
    pub oracle: Oracle,
    /// The same words for all failures of one family, without ids.
    pub family: String,
    pub details: String,
}

impl Failure {
    pub fn new(oracle: Oracle, family: impl Into<String>, details: impl Into<String>) -> Self {
        Self { oracle, family: family.into(), details: details.into() }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.oracle, self.family)
    }
}

/// The looks in a row at which a condition has held.
#[derive(Default)]
struct Streak {
    since: Duration,
    looks: u32,
}

impl Streak {
    /// Two slow looks may be a minute apart, and say nothing of the time between them.
    const LEAST_LOOKS: u32 = 4;

    /// Takes a look. Returns whether the condition has held for a minute.
    fn lasts(&mut self, holds: bool, now: Duration) -> bool {
        self.looks = if holds { self.looks + 1 } else { 0 };
        if self.looks == 1 {
            self.since = now;
        }
        self.looks >= Self::LEAST_LOOKS && now - self.since >= MINUTE
    }
}

#[derive(Default)]
pub struct Judge {
    last_fault: Duration,
    /// The last fault or act.
    last_event: Duration,
    /// The last time at which the operator had something to do or to wait for, or was not there yet.
    last_busy: Duration,
    whole: Streak,
    falsely_green: Streak,
    /// How often each deed was done since the last fault.
    acts: BTreeMap<Deed, u32>,
    refused: BTreeSet<Deed>,
    /// For each wait: its last number, and when that number fell last.
    waits: BTreeMap<String, (u64, Duration)>,
    /// For each process by its name: its failures without a remedy.
    exits: BTreeMap<String, u32>,
    /// For each machine in the east: since when its port serves, and its disk has room.
    serving_since: BTreeMap<usize, Duration>,
    /// For each region in the east with learners: since when it has them.
    copying_since: BTreeMap<u64, Duration>,
    last_view: View,
}

impl Judge {
    /// Begins with the view of the whole sites before the first fault.
    pub fn new(view: &View) -> Self {
        let serving_since = view[Side::East].serving.iter().map(|place| (*place, Duration::ZERO)).collect();
        Self { serving_since, last_view: view.clone(), ..Self::default() }
    }

    pub fn note_fault(&mut self, now: Duration) {
        (self.last_fault, self.last_event, self.last_busy) = (now, now, now);
        self.whole = Streak::default();
        self.acts.clear();
    }

    pub fn note_act(&mut self, choice: &Choice, outcome: Result<(), String>, now: Duration) -> Result<(), Failure> {
        let Choice { problem, act, .. } = choice;
        // An act may take minutes, such as the deletes on full disks.
        (self.last_event, self.last_busy) = (now, now);
        self.whole = Streak::default();
        // The cluster may have changed between the advice and the command. So the first refusal is forgiven.
        if let Err(said) = outcome
            && !self.refused.insert(choice.deed())
        {
            let family = format!("the command for {} is refused", problem.kind);
            return Err(Failure::new(Oracle::AdviceWorks, family, format!("{act:?}: {said}")));
        }
        let count = self.acts.entry(choice.deed()).or_default();
        *count += 1;
        if *count < REPETITIONS {
            return Ok(());
        }
        let family = format!("{} does not end {}", act.name(), problem.kind);
        Err(Failure::new(Oracle::AdviceWorks, family, &problem.text))
    }

    /// Full disks refuse deletes until GC has freed the space of earlier ones. So the operator comes back to the rest
    /// of the keys, and that is no repetition.
    pub fn note_further_deletes(&mut self, choice: &Choice) {
        self.acts.remove(&choice.deed());
    }

    pub fn note_exit(&mut self, name: &str, last_line: &str) -> Result<(), Failure> {
        let count = self.exits.entry(name.to_owned()).or_default();
        *count += u32::from(remedies_in(last_line).is_none());
        if *count < EXITS {
            return Ok(());
        }
        Err(Failure::new(Oracle::AdviceWorks, "a process keeps failing, and names no remedy", last_line))
    }

    /// Takes what the probe and health show. Returns whether the sites have been whole for long enough.
    pub fn note_view(&mut self, view: &View, problems: &[Problem], world: &World) -> Result<bool, Failure> {
        let now = world.clock.now();
        if let Some(wrong) = view.sights.iter().find_map(|sight| sight.wrong_answer.as_ref()) {
            return Err(Failure::new(Oracle::NothingLost, "a read is wrong", wrong));
        }
        // An old primary that has just returned is one until the manual's steps have fenced it. No client uses it.
        let mut valid = world.present().filter(|site| world.outdated != Some(site.side)).map(|site| &view[site.side]);
        if valid.clone().filter(|sight| sight.role == Some(Role::Primary)).count() > 1 {
            return Err(Failure::new(Oracle::NoHarm, "both sites are primaries", ""));
        }
        if let Some(machine) = valid.find_map(|sight| sight.open_to_stranger.as_ref()) {
            return Err(Failure::new(Oracle::NothingLost, "a user without rights reads a key", machine));
        }
        self.check_zones(&view[Side::East], &world[Side::East])?;
        self.last_view = view.clone();
        if self.falsely_green.lasts(problems.is_empty() && !view.flaws.is_empty(), now) {
            return Err(Failure::new(Oracle::NoFalseGreen, "health is green", view.flaws.join("; ")));
        }
        Ok(self.whole.lasts(problems.is_empty() && view.flaws.is_empty(), now))
    }

    /// A zone counts if one of its servers has served with room on its disk for a minute, and already did so when the
    /// copy began. A region that lacks a replica is right to take any zone while the server of its own zone is down. A
    /// move to a zone that the region lacks does no harm.
    fn check_zones(&mut self, sight: &Sight, site: &Site) -> Result<(), Failure> {
        let now = site.clock.now();
        for (id, region) in &sight.regions {
            let Some(before) = self.last_view[site.side].regions.get(id) else { continue };
            let began = self.copying_since.remove(id).unwrap_or(now);
            let working = self.serving_since.iter().filter(|(_, since)| now - **since >= MINUTE && **since < began);
            let zones = BTreeSet::from_iter(working.filter_map(|(place, _)| site.machines[*place].zone));
            if region.zones.len() < before.zones.len()
                && let Some(zone) = before.zones.difference(&region.zones).find(|zone| zones.contains(zone))
            {
                let details = format!("region {id} has left zone {zone}");
                return Err(Failure::new(Oracle::NoHarm, "a region leaves a zone with a working server", details));
            }
            if !region.learners.is_empty() {
                self.copying_since.insert(*id, if region.learners == before.learners { began } else { now });
            }
        }
        let since = |place: &usize| (*place, self.serving_since.get(place).copied().unwrap_or(now));
        // A full store loses the replicas that have missed the deletes. That frees its disk, so it may have room now.
        let with_room = sight.serving.iter().filter(|place| !site.machines[**place].disk.is_nearly_full());
        self.serving_since = with_room.map(since).collect();
        Ok(())
    }

    /// Checks that the number of each wait falls in time. `is_early` says that the operator has not come yet.
    pub fn note_choices(&mut self, choices: &[Choice], is_early: bool, now: Duration) -> Result<(), Failure> {
        if is_early || !choices.is_empty() {
            self.last_busy = now;
        }
        let mut waits = BTreeMap::new();
        for Choice { problem, act, .. } in choices {
            let Act::Wait { r#for, left, within_seconds } = act else { continue };
            let name = format!("{} {for}", problem.identity());
            let unchanged = self.waits.get(&name).filter(|(earlier, _)| earlier <= left);
            let since = unchanged.map_or(now, |(_, since)| *since).max(self.last_event);
            if now - since > Duration::from_secs(*within_seconds) {
                return Err(Failure::new(
                    Oracle::AdviceWorks,
                    format!("the wait for {} stands still", problem.kind),
                    &problem.text,
                ));
            }
            waits.insert(name, (*left, since));
        }
        self.waits = waits;
        Ok(())
    }

    /// Checks that the cluster may still become whole.
    pub fn check_progress(&self, problems: &[Problem], now: Duration) -> Result<(), Failure> {
        let is_idle = now - self.last_busy > IDLE && !problems.is_empty();
        if !is_idle && now - self.last_fault <= BOUND {
            return Ok(());
        }
        let kind = problems.first().map_or("a flaw that comes and goes", |problem| &problem.kind);
        let family =
            if is_idle { format!("no remedy of {kind} is possible") } else { format!("the time ends with {kind}") };
        let texts = problems.iter().map(|problem| &problem.text).chain(&self.last_view.flaws);
        Err(Failure::new(Oracle::WholeEnd, family, Vec::from_iter(texts.cloned()).join("\n")))
    }
}
