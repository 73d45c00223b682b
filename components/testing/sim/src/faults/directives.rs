//! What people tell the coordinator: pauses, evictions, rules, and stores that leave (B7, B8).
//!
//! One directive is under way at a time, and is repeated until its answer is certain. The checker `directives` requires
//! that the coordinator has exactly the acknowledged pauses, evictions and rules, also after each of its restarts.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use metadata::{Change, CoordinatorError, Reply, View};
use parking_lot::Mutex;
use placement::{Rule, Scheduler};
use types::StoreId;

use super::Fault;
use crate::chance::Dice;
use crate::faults;
use crate::node::cell::Life;
use crate::setup::rules::{RULE_IDS, draw_rule};
use crate::setup::shape::Shape;
use crate::world::happening::Happening;
use crate::world::{World, Wrong, hosting};

/// No directive is drawn while so many wait.
const MOST_WAITING: usize = 4;

/// One request of a person.
#[derive(Clone, Debug)]
pub(crate) enum Directive {
    /// For a time, or until the scheduler is resumed.
    Pause(Scheduler, Option<Duration>),
    Resume(Scheduler),
    Evict(StoreId),
    Unevict(StoreId),
    SetRule(Rule),
    RemoveRule(String),
    RemoveStore(StoreId),
    RestoreStore(StoreId),
}

type Outcome = Result<(), CoordinatorError>;

/// The attempt of the oldest directive.
struct Attempt {
    /// The coordinator's process that was asked.
    life: Life,
    outcome: Arc<Mutex<Option<Outcome>>>,
}

/// The directives that wait, and the acknowledged ones.
pub(crate) struct Directives {
    dice: Dice,
    /// The usual time between two drawn directives; none in a run without them.
    interval: Option<Duration>,
    waiting: VecDeque<Directive>,
    attempt: Option<Attempt>,
    /// Whether an earlier attempt of the oldest directive may have taken effect.
    is_in_doubt: bool,
    /// Each pause, and whether it lasts until the scheduler is resumed. The others may have ended.
    pub(crate) paused: BTreeMap<Scheduler, bool>,
    pub(crate) evicted: BTreeSet<StoreId>,
    pub(crate) rules: BTreeMap<String, Rule>,
}

impl Directive {
    fn change(self, life: Life, outcome: Arc<Mutex<Option<Outcome>>>) -> Change {
        // The answer of a dead process reaches no person.
        let tell = move |answer: Outcome| *outcome.lock() = life.is_alive().then_some(answer);
        match self {
            Self::Pause(scheduler, duration) => Change::PauseScheduler { scheduler, duration, reply: Reply::new(tell) },
            Self::Resume(scheduler) => Change::ResumeScheduler { scheduler, reply: Reply::new(tell) },
            Self::Evict(store) => Change::EvictStore { store, reply: Reply::new(tell) },
            Self::Unevict(store) => Change::UnevictStore { store, reply: Reply::new(tell) },
            Self::SetRule(rule) => Change::SetRules { rules: vec![rule], reply: Reply::new(tell) },
            Self::RemoveRule(id) => Change::RemoveRule { id, reply: Reply::new(tell) },
            Self::RemoveStore(store) => {
                Change::RemoveStore { store, reply: Reply::new(move |state: Result<_, _>| tell(state.map(drop))) }
            }
            Self::RestoreStore(store) => Change::RestoreStore { store, reply: Reply::new(tell) },
        }
    }
}

impl Directives {
    /// Directives are drawn in half of the runs.
    pub(crate) fn new(mut dice: Dice) -> Self {
        let interval = dice.one_in(2).then(|| dice.millis(200, 3000));
        Self { dice, interval, ..Self::none() }
    }

    /// No directive is drawn.
    pub(crate) fn none() -> Self {
        Self {
            dice: Dice::fork(0, "directives", 0),
            interval: None,
            waiting: VecDeque::new(),
            attempt: None,
            is_in_doubt: false,
            paused: BTreeMap::new(),
            evicted: BTreeSet::new(),
            rules: BTreeMap::new(),
        }
    }

    /// Gives a directive after those that wait.
    pub(crate) fn order(&mut self, directive: Directive) {
        self.waiting.push_back(directive);
    }

    /// The oldest directive without a certain answer.
    pub(crate) fn open(&self) -> Option<&Directive> {
        self.waiting.front()
    }

    /// The time until the next drawn directive.
    pub(crate) fn pause(&mut self) -> Option<Duration> {
        let interval = self.interval?.as_micros() as u64;
        Some(self.dice.micros(interval / 4, interval * 2))
    }

    fn draw(&mut self, shape: &Shape, stores: usize) -> Directive {
        let dice = &mut self.dice;
        let scheduler = *dice.pick(&Scheduler::ALL);
        let store = StoreId(dice.within(1, shape.machines as u64));
        let evicted = self.evicted.iter().nth(dice.place(self.evicted.len().max(1)));
        let paused = self.paused.keys().nth(dice.place(self.paused.len().max(1)));
        match dice.below(12) {
            0 => Directive::Pause(scheduler, None),
            1 => Directive::Pause(scheduler, Some(dice.millis(100, 10_000))),
            2 | 3 => Directive::Resume(paused.copied().unwrap_or(scheduler)),
            4 | 5 => Directive::Evict(store),
            6 => Directive::Unevict(evicted.copied().unwrap_or(store)),
            7 => Directive::RemoveRule((*dice.pick(&RULE_IDS)).to_owned()),
            _ => Directive::SetRule(draw_rule(stores, shape, dice)),
        }
    }

    /// The oldest directive with its answer, as soon as the answer is certain. Ends an attempt that has failed.
    fn take_answer(&mut self) -> Option<(Directive, Outcome)> {
        let attempt = self.attempt.as_ref()?;
        let lost = (!attempt.life.is_alive()).then_some(Err(CoordinatorError::Undetermined));
        let outcome = attempt.outcome.lock().take().or(lost)?;
        self.attempt = None;
        match outcome {
            Err(CoordinatorError::NotLeader | CoordinatorError::Busy { .. } | CoordinatorError::NotWritten(_)) => None,
            Err(CoordinatorError::Undetermined) => {
                self.is_in_doubt = true;
                None
            }
            outcome => Some((self.waiting.pop_front()?, outcome)),
        }
    }

    fn acknowledge(&mut self, directive: Directive, outcome: &Outcome) {
        let was_in_doubt = std::mem::take(&mut self.is_in_doubt);
        match (directive, outcome) {
            (Directive::Pause(scheduler, duration), Ok(())) => _ = self.paused.insert(scheduler, duration.is_none()),
            (Directive::Resume(scheduler), Ok(())) => _ = self.paused.remove(&scheduler),
            (Directive::Evict(store), Ok(())) => _ = self.evicted.insert(store),
            (Directive::Unevict(store), Ok(())) => _ = self.evicted.remove(&store),
            (Directive::SetRule(rule), Ok(())) => _ = self.rules.insert(rule.id.clone(), rule),
            (Directive::RemoveRule(id), Ok(())) => _ = self.rules.remove(&id),
            // In these two cases the earlier attempt may be in force, although the last attempt is refused.
            (Directive::RemoveRule(id), Err(_)) if was_in_doubt => _ = self.rules.remove(&id),
            (Directive::SetRule(rule), Err(_)) if was_in_doubt => {
                self.waiting.push_front(Directive::RemoveRule(rule.id));
                self.is_in_doubt = true;
            }
            _ => {}
        }
    }

    /// How the coordinator's state differs from the acknowledged directives.
    fn difference(&self, kept: &Kept) -> Option<String> {
        // The eviction of a store ends with the store.
        let evicted: BTreeSet<StoreId> = self.evicted.intersection(&kept.stores).copied().collect();
        let is_lifted = |(scheduler, lasts): (&Scheduler, &bool)| *lasts && !kept.paused.contains(scheduler);
        if kept.rules != self.rules {
            Some(format!("the rules {:?} in place of {:?}", kept.rules, self.rules))
        } else if kept.evicted != evicted {
            Some(format!("the evictions {:?} in place of {evicted:?}", kept.evicted))
        } else if self.paused.iter().any(is_lifted) || kept.paused.iter().any(|it| !self.paused.contains_key(it)) {
            Some(format!("the pauses {:?} in place of {:?}", kept.paused, self.paused))
        } else {
            None
        }
    }

    /// Draws a directive when its time has come, and plans the next one.
    pub(crate) fn direct(&mut self, world: &mut World) {
        let Some(pause) = self.pause().filter(|_| !world.faults_are_over) else { return };
        world.plan(pause, Happening::Direct);
        if self.waiting.len() >= MOST_WAITING {
            return;
        }
        let stores = world.homes().len();
        let directive = self.draw(&world.shape, stores);
        self.order(directive);
        if self.dice.one_in(12) {
            let after = self.dice.millis(0, 300);
            faults::plan_fault(world, after, Fault::StopInOrder { node: world.coordinator_node() });
        }
    }

    /// Takes the answer to the oldest directive. For a store that was told to stay, returns the store and whether it
    /// has left.
    pub(crate) fn hear_answer(&mut self, world: &mut World) -> Option<(StoreId, bool)> {
        let (directive, outcome) = self.take_answer()?;
        world.recorder.tell(0, "directive", format!("{directive:?}: {outcome:?}"));
        let restored = if let Directive::RestoreStore(store) = directive { Some(store) } else { None };
        self.acknowledge(directive, &outcome);
        Some((restored?, matches!(outcome, Err(CoordinatorError::StoreTombstone { .. }))))
    }

    /// Sends the oldest directive. Without a directive, checks the coordinator.
    pub(crate) fn follow(&mut self, world: &mut World) -> Result<(), Wrong> {
        let Some(directive) = self.open().cloned() else {
            // A store may lead again before its coordinator has noticed the end of the earlier term.
            let kept = world
                .ask_coordinator(|view| hosting::is_newest_term(world, view.term()).then(|| Kept::of(view)))
                .flatten();
            let difference = kept.and_then(|kept| self.difference(&kept));
            return difference
                .map_or(Ok(()), |difference| Err(format!("directives: the coordinator has {difference}")));
        };
        let process = world.nodes[world.coordinator_node()].life().cloned();
        let Some(process) = process.filter(|_| self.attempt.is_none()) else { return Ok(()) };
        // A process that is paused or has no coordinator gets no request, so no attempt waits for its answer.
        world.tell_operator(|coordinator| {
            let outcome = Arc::new(Mutex::new(None));
            self.attempt = Some(Attempt { life: process.clone(), outcome: Arc::clone(&outcome) });
            coordinator.request(directive.change(process, outcome));
        })
    }

    /// People resume the schedulers, and remove the rules that the remaining stores cannot keep. Timed pauses end by
    /// themselves.
    pub(crate) fn repair(&mut self, world: &World) {
        if self.open().is_some() {
            return;
        }
        let lasting = self.paused.iter().filter(|(_, lasts)| **lasts);
        let resumed: Vec<_> = lasting.map(|(scheduler, _)| Directive::Resume(*scheduler)).collect();
        self.waiting.extend(resumed);
        let homes = world.homes();
        self.remove_rules(|rule| !crate::setup::rules::can_be_kept(rule, &homes));
    }

    /// People remove some rules.
    pub(crate) fn remove_rules(&mut self, goes: impl Fn(&Rule) -> bool) {
        let Directives { rules, waiting, .. } = self;
        waiting.extend(rules.values().filter(|rule| goes(rule)).map(|rule| Directive::RemoveRule(rule.id.clone())));
    }

    /// A directive without an answer, a store that still leaves, or a pause that has not ended, in words.
    pub(crate) fn open_directive(&self, world: &World) -> Option<String> {
        if let Some(directive) = self.open() {
            return Some(format!("{directive:?} has no answer"));
        }
        if let Some(store) = world.draining {
            return Some(format!("store {store} leaves"));
        }
        let paused = world.ask_coordinator(|view| view.placement().paused().first().copied())??;
        Some(format!("the scheduler {} is paused", paused.name()))
    }
}

/// What the coordinator keeps of directives, and its stores.
struct Kept {
    paused: BTreeSet<Scheduler>,
    evicted: BTreeSet<StoreId>,
    rules: BTreeMap<String, Rule>,
    stores: BTreeSet<StoreId>,
}

impl Kept {
    fn of(view: View<'_>) -> Self {
        let placement = view.placement();
        Self {
            paused: placement.paused().clone(),
            evicted: placement.evicted().clone(),
            rules: placement.rules().iter().map(|rule| (rule.id.clone(), rule.clone())).collect(),
            stores: placement.cluster().stores().map(|store| store.id).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::calm;

    #[test]
    fn a_directive_that_is_lost_or_comes_back_is_seen() {
        let mut directives = Directives::none();
        let store = StoreId(1);
        let dice = &mut Dice::fork(1, "rule", 0);
        let rule = draw_rule(3, &Shape::draw(3, 1, dice), dice);
        let kept = || Kept {
            paused: [Scheduler::Fill].into(),
            evicted: [store].into(),
            rules: [(rule.id.clone(), rule.clone())].into(),
            stores: [store].into(),
        };
        assert!(directives.difference(&kept()).is_some());
        for directive in
            [Directive::Pause(Scheduler::Fill, None), Directive::Evict(store), Directive::SetRule(rule.clone())]
        {
            directives.acknowledge(directive, &Ok(()));
        }
        assert_eq!(directives.difference(&kept()), None);
        for (wrong, words) in [
            (Kept { paused: BTreeSet::new(), ..kept() }, "the pauses"),
            (Kept { paused: [Scheduler::Fill, Scheduler::Load].into(), ..kept() }, "the pauses"),
            (Kept { evicted: BTreeSet::new(), ..kept() }, "the evictions"),
            (Kept { rules: BTreeMap::new(), ..kept() }, "the rules"),
        ] {
            assert!(directives.difference(&wrong).is_some_and(|difference| difference.starts_with(words)), "{words}");
        }
    }

    #[test]
    fn a_directive_for_a_paused_coordinator_is_sent_later() {
        let _guard = runtime::clock::simulate();
        let mut simulation = calm::settled(calm::shape(1), crate::WayIn::Init);
        let pause = Fault::Pause { node: simulation.world.coordinator_node(), lasts: Duration::from_millis(10) };
        faults::carry_out(&mut simulation.world, pause).unwrap();
        simulation.directives.order(Directive::Evict(StoreId(1)));
        simulation.directives.follow(&mut simulation.world).unwrap();
        simulation
            .until(Duration::from_secs(10), "an answer", |simulation| simulation.directives.open().is_none())
            .unwrap();
    }

    #[test]
    fn only_a_coordinator_of_an_earlier_term_may_lack_a_directive() {
        let _guard = runtime::clock::simulate();
        let mut simulation = calm::settled(calm::shape(1), crate::WayIn::Init);
        let running = simulation.world.nodes[simulation.world.coordinator_node()].running().unwrap();
        let mut views = running.stepper.handle().all_regions().into_iter();
        let mut system = views.find(|view| view.descriptor.is_system()).unwrap();
        simulation.directives.acknowledge(Directive::Evict(StoreId(1)), &Ok(()));
        calm::assert_fails(
            simulation.directives.follow(&mut simulation.world),
            "directives: the coordinator has the evictions",
        );

        // The same store leads again, and its coordinator has not noticed that yet.
        system.term.0 += 1;
        simulation.world.hosting.region_changed(&system);
        assert_eq!(simulation.directives.follow(&mut simulation.world), Ok(()));
    }
}
