//! An operator who knows nothing but the remedies, and the facts that a person can see at the machines.
//!
//! For example, health says of a silent store: start it, or remove it if it is lost for good. The operator starts the
//! server if its machine lives, and otherwise removes the store. The operator never reads a problem's text.

use std::collections::BTreeMap;
use std::time::Duration;

use types::seed::Rng;

use super::advice::{Act, Problem, Remedy};
use super::clients::Clients;
use super::facts::Facts;
use super::survey::View;
use super::tenant::Tenant;
use super::words::Side;
use super::world::World;

/// The operator acts on a problem that has lasted so long, and rests so long after each act.
pub const REACTION: Duration = Duration::from_secs(15);

/// The operator gives an act so much time to work, before doing the same again.
const PATIENCE: Duration = Duration::from_secs(90);

/// What the operator sees to do about one problem.
#[derive(Clone, Debug)]
pub struct Choice {
    pub problem: Problem,
    pub act: Act,
    /// The site at which the act is done.
    pub side: Side,
}

/// An act with its site, and with the place of the server that has asked for it.
pub type Deed = (Act, Side, Option<usize>);

impl Choice {
    /// The choice of a remedy, if the facts allow it.
    pub fn of(remedy: &Remedy, facts: &Facts) -> Option<Self> {
        Some(Self { side: facts.allow(remedy)?, problem: facts.problem.clone(), act: remedy.act.clone() })
    }

    /// A command is the same deed, whichever site has named it.
    pub fn deed(&self) -> Deed {
        let act = match &self.act {
            Act::RunAt { args, .. } => Act::Run { args: args.clone() },
            act => act.clone(),
        };
        (act, self.side, self.problem.place())
    }
}

pub struct Operator {
    /// With this the operator takes any possible remedy, and otherwise the first one.
    whim: Option<Rng>,
    /// For each present problem by its identity: since when it lasts, and the number that picks its remedy.
    known: BTreeMap<String, (Duration, u64)>,
    /// When each deed was done last.
    done: BTreeMap<Deed, Duration>,
    last_act: Duration,
}

impl Operator {
    pub fn new(whim: Option<Rng>) -> Self {
        Self { whim, known: BTreeMap::new(), done: BTreeMap::new(), last_act: Duration::ZERO }
    }

    /// Chooses a remedy for each problem that has lasted, and that has a possible one.
    pub fn choose(&mut self, problems: &[Problem], world: &World, clients: &Clients, view: &View) -> Vec<Choice> {
        let now = world.clock.now();
        self.known.retain(|known, _| problems.iter().any(|problem| problem.identity() == *known));
        let mut choices = Vec::new();
        let minds_quotas = clients.tenant.as_ref().is_none_or(Tenant::needs_operator);
        for problem in problems.iter().filter(|problem| minds_quotas || !problem.is_about_quota()) {
            let pick = self.whim.as_mut().map_or(0, Rng::next_u64);
            let (since, pick) = *self.known.entry(problem.identity()).or_insert((now, pick));
            let facts = Facts { world, clients, view, problem };
            let possible = Vec::from_iter(problem.remedies.iter().filter_map(|remedy| Choice::of(remedy, &facts)));
            if now - since >= REACTION && !possible.is_empty() {
                choices.push(possible[(pick % possible.len() as u64) as usize].clone());
            }
        }
        choices
    }

    /// The most severe choice that is work, and that the operator has not just done.
    pub fn next<'a>(&mut self, choices: &'a [Choice], now: Duration) -> Option<&'a Choice> {
        let is_due = |choice: &&Choice| {
            !matches!(choice.act, Act::Wait { .. })
                && self.done.get(&choice.deed()).is_none_or(|at| now - *at >= PATIENCE)
        };
        let choice = choices.iter().find(is_due).filter(|_| now - self.last_act >= REACTION)?;
        self.done.insert(choice.deed(), now);
        self.last_act = now;
        Some(choice)
    }
}
