//! An operator who knows nothing but the remedies, and the facts that a person can see at the machines.
//!
//! For example, health says of a silent store: start it, or remove it if it is lost for good. The operator starts the
//! server if its machine lives, and otherwise removes the store. The operator never reads a problem's text.

use std::collections::BTreeMap;
use std::time::Duration;

use types::seed::Rng;

use super::advice::{Act, Problem, Remedy, remedies_in};
use super::clients::Clients;
use super::facts::{Facts, cuts_of, targets};
use super::machine::State;
use super::probe::Sight;
use super::site::Site;
use super::tenant::Tenant;

/// The operator acts on a problem that has lasted so long, and rests so long after each act.
const REACTION: Duration = Duration::from_secs(15);

/// The operator gives an act so much time to work, before doing the same again.
const PATIENCE: Duration = Duration::from_secs(90);

/// What the operator sees to do about one problem.
#[derive(Clone, Debug)]
pub struct Choice {
    pub problem: Problem,
    pub act: Act,
}

pub struct Operator {
    /// With this the operator takes any possible remedy, and otherwise the first one.
    whim: Option<Rng>,
    /// For each present problem by its identity: since when it lasts, and the number that picks its remedy.
    known: BTreeMap<String, (Duration, u64)>,
    /// When each act was done last, with the place of the machine that has asked for it.
    done: BTreeMap<(Act, Option<usize>), Duration>,
    last_act: Duration,
}

impl Operator {
    pub fn new(whim: Option<Rng>) -> Self {
        Self { whim, known: BTreeMap::new(), done: BTreeMap::new(), last_act: Duration::ZERO }
    }

    /// Chooses a remedy for each problem that has lasted, and that has a possible one.
    pub fn choose(&mut self, problems: &[Problem], site: &Site, clients: &Clients, sight: &Sight) -> Vec<Choice> {
        let now = site.clock.now();
        self.known.retain(|known, _| problems.iter().any(|problem| problem.identity() == *known));
        let mut choices = Vec::new();
        let minds_quotas = clients.tenant.as_ref().is_none_or(Tenant::needs_operator);
        for problem in problems.iter().filter(|problem| minds_quotas || !problem.is_about_quota()) {
            let pick = self.whim.as_mut().map_or(0, Rng::next_u64);
            let (since, pick) = *self.known.entry(problem.identity()).or_insert((now, pick));
            let facts = Facts { site, clients, sight, problem };
            let possible = Vec::from_iter(problem.remedies.iter().filter(|remedy| facts.allow(remedy)));
            if now - since >= REACTION && !possible.is_empty() {
                let act = possible[(pick % possible.len() as u64) as usize].act.clone();
                choices.push(Choice { problem: problem.clone(), act });
            }
        }
        choices
    }

    /// The most severe choice that is work, and that the operator has not just done.
    pub fn next<'a>(&mut self, choices: &'a [Choice], now: Duration) -> Option<&'a Choice> {
        let key = |choice: &Choice| (choice.act.clone(), choice.problem.place);
        let is_due = |choice: &&Choice| {
            !matches!(choice.act, Act::Wait { .. })
                && self.done.get(&key(choice)).is_none_or(|at| now - *at >= PATIENCE)
        };
        let choice = choices.iter().find(is_due).filter(|_| now - self.last_act >= REACTION)?;
        self.done.insert(key(choice), now);
        self.last_act = now;
        Some(choice)
    }
}

/// Does what the choice says. The error is the output of a refused command.
pub async fn act(choice: &Choice, site: &mut Site, clients: &Clients, first_fault: Duration) -> Result<(), String> {
    let Choice { problem, act } = choice;
    site.clock.tell(format_args!("ACT {act:?} for {}", problem.identity()));
    for place in targets(site, problem, act) {
        let machine = &mut site.machines[place];
        match act {
            Act::Start { .. } if machine.state != State::Running => machine.start(),
            Act::Stop { .. } => machine.halt(State::Retired),
            Act::ReplaceDisk { .. } => {
                machine.halt(State::Off);
                machine.empty_disk();
                machine.start();
            }
            Act::FreeSpace { .. } if machine.disk.has_foreign_file() => machine.disk.remove_foreign_file(),
            _ => {}
        }
    }
    match act {
        Act::Run { args } => {
            let Err(said) = run(args, site, clients, first_fault).await else { return Ok(()) };
            // For example, a recovery has found a worse loss than health has foreseen.
            match said.lines().find_map(remedies_in).as_deref() {
                Some([Remedy { act: Act::Run { args }, .. }, ..]) => run(args, site, clients, first_fault).await?,
                _ => return Err(said),
            }
        }
        Act::RestoreFiles { path } => {
            site.machines.iter_mut().filter(|it| it.misses(path)).for_each(|it| it.restore(path))
        }
        Act::RepairLink { stores } => {
            cuts_of(site, stores).into_iter().for_each(|(one, other)| site.set_cut(one, other, false))
        }
        Act::AddServer { labels } => {
            let spare =
                site.machines.iter_mut().find(|machine| machine.state == State::Spare).expect("it was possible");
            spare.commission(labels.get("zone").and_then(|zone| zone.chars().next()));
        }
        Act::DeleteKeys { prefix, etcd: Some(true) } => {
            let tenant = clients.tenant.as_ref().expect("it was possible");
            if let Err(error) = tenant.delete(site, prefix).await {
                site.clock.tell(format_args!("a delete fails: {error}"));
            }
        }
        Act::DeleteKeys { .. } => {
            if let Some(machine) = site.in_use().find(|machine| machine.state == State::Running) {
                clients.delete_junk(&machine.etcd_address).await;
            }
        }
        _ => {}
    }
    Ok(())
}

async fn run(args: &[String], site: &Site, clients: &Clients, first_fault: Duration) -> Result<(), String> {
    let words = Vec::from_iter(["--json"].into_iter().chain(args.iter().map(String::as_str)));
    let outcome = site.ctl(&words).await;
    // A recovery that has failed halfway may have lost writes too.
    match words.windows(2).find(|pair| pair[0] == "--accept").map(|pair| pair[1]) {
        // A survivor may have missed all writes since the first fault.
        Some("newest") => clients.forgive(first_fault.saturating_sub(REACTION)),
        Some(_) => clients.forgive(Duration::ZERO),
        None => {}
    }
    outcome.map(drop)
}
