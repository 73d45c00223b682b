//! One drill from its beginning to its verdict.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use types::seed::Rng;

use super::acts::Actor;
use super::advice::{self, Act, Problem, Source};
use super::clients::Clients;
use super::clock::Clock;
use super::equipment::Equipment;
use super::facts::Facts;
use super::faults::Striker;
use super::features::{self, DOWN_TIME};
use super::judge::{Failure, Judge};
use super::network::Network;
use super::operator::{Choice, Operator};
use super::plan::{Event, Plan};
use super::survey::{OPEN_STANDBY, Survey, View};
use super::tasks::Tasks;
use super::words::{Feature, Side};
use super::world::World;
use super::{audit, outages};
use crate::support::wait::until;

/// The pause between two looks at the cluster.
const PAUSE: Duration = Duration::from_secs(6);

/// The operator comes so long after the first fault. A late one needs three times the store's down time.
const ARRIVAL: Duration = Duration::from_secs(30);

/// Each further event of the plan comes within this time after the one before.
const MAX_GAP_SECONDS: u64 = 90;

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Outcome {
    /// The oracle and the family of the failure, if the drill has failed.
    pub failure: Option<String>,
    /// The kinds of problems that health has shown.
    pub kinds: BTreeSet<String>,
    /// The remedies that the operator has followed.
    pub acts: BTreeSet<String>,
}

struct Drill<'a> {
    plan: &'a Plan,
    world: World,
    clients: Clients,
    survey: Survey,
    /// One for each site, from the first fault on.
    strikers: Vec<Striker>,
    tasks: Tasks,
    judge: Judge,
    outcome: Outcome,
    /// What the story has told last of the problems and of the flaws, without the numbers.
    told: BTreeSet<String>,
}

pub async fn play(plan: &Plan, network: Network, speed: u32) -> Outcome {
    println!("{plan}");
    // The directory comes first, because the processes use it until they end.
    let mut dir = tempfile::tempdir().unwrap();
    let equipment = Equipment::new(Clock::start(speed), network, dir.path(), plan.has_tls());
    let mut drill = Drill {
        plan,
        clients: Clients::new(&equipment, plan),
        world: World::found(plan, equipment).await,
        survey: Survey::default(),
        strikers: Vec::new(),
        tasks: Tasks::new(Rng::new(plan.seed)),
        judge: Judge::default(),
        outcome: Outcome::default(),
        told: BTreeSet::new(),
    };
    let view = drill.prepare().await;
    let work = tokio::spawn(drill.clients.clone().work());
    let verdict = drill.run(view).await;
    work.abort();
    if let Err(failure) = audit::check_logs(&drill.world).and(verdict) {
        drill.world.clock.tell(format_args!("FAILED {failure}\n{}", failure.details));
        drill.outcome.failure = Some(failure.to_string());
        dir.disable_cleanup(true);
        println!("the logs are left in {}", dir.path().display());
    }
    drill.outcome
}

impl Drill<'_> {
    /// Fills the cluster, and turns the features on.
    async fn prepare(&mut self) -> View {
        self.clients.move_to(&self.world[Side::East]);
        self.clients.write_documents().await;
        self.until_whole().await;
        if !self.plan.has(Feature::Young) {
            self.world[Side::East].flush().await;
        }
        for feature in &self.plan.features {
            features::turn_on(*feature, self.plan, &mut self.world).await;
        }
        self.until_whole().await
    }

    async fn until_whole(&mut self) -> View {
        until("the sites are whole before the first fault", async || {
            self.world.supervise();
            let view = self.survey.look(&mut self.world, &self.clients).await;
            let problems = advice::read(&self.world).await;
            // An eviction during a pause, and rights at only one site, are the operator's first problems.
            let findings = Vec::from_iter(view.flaws.iter().chain(&view.doubts));
            let is_open = findings == [OPEN_STANDBY];
            let is_planned = |it: &Problem| it.kind == "eviction-stalled" || (is_open && it.kind == "standby-unfit");
            if (findings.is_empty() || is_open) && problems.iter().all(is_planned) {
                return Ok(view);
            }
            self.world.clock.sleep(PAUSE).await;
            Err(format!("{findings:?} {problems:?}"))
        })
        .await
    }

    async fn run(&mut self, mut view: View) -> Result<(), Failure> {
        let (clock, mut rng) = (self.world.clock, Rng::new(!self.plan.seed));
        for site in &self.world.sites {
            self.strikers.push(Striker::aim(site, Rng::new(rng.next_u64())).await);
        }
        let mut operator = Operator::new(self.plan.has(Feature::AnyRemedy).then(|| Rng::new(rng.next_u64())));
        self.judge = Judge::new(&view);
        let tenant = self.clients.tenant.clone();
        if let Some(tenant) = &tenant {
            tenant.fill(&self.world[Side::East]).await;
        }
        let first_fault = clock.now();
        let arrival = first_fault + if self.plan.has(Feature::Late) { DOWN_TIME * 3 } else { ARRIVAL };
        let mut events = self.plan.events.iter().peekable();
        let mut next_event = first_fault;
        loop {
            self.supervise()?;
            if let Some(event) = events.next_if(|_| next_event <= clock.now()) {
                self.let_happen(*event, &view).await;
                self.judge.note_fault(clock.now());
                next_event = clock.now() + Duration::from_secs(rng.below(MAX_GAP_SECONDS));
            }
            self.clients.move_to(&self.world[self.world.primary]);
            clock.sleep(PAUSE).await;
            self.supervise()?;
            view = self.survey.look(&mut self.world, &self.clients).await;
            let problems = advice::read(&self.world).await;
            self.tell(&view, &problems);
            if self.judge.note_view(&view, &problems, &self.world)? && events.peek().is_none() {
                if !self.tasks.resume(&mut self.world).await? {
                    audit::check_keys(&self.world, &self.clients).await?;
                    clock.tell("PASSED: the cluster is whole, and has all keys");
                    return Ok(());
                }
                self.judge.note_fault(clock.now());
                continue;
            }

            if let Some(tenant) = tenant.as_ref().filter(|_| !self.world[self.world.primary].is_lost()) {
                tenant.follow_advice(&self.world[self.world.primary]).await?;
            }
            let is_early = clock.now() < arrival;
            let choices =
                if is_early { Vec::new() } else { operator.choose(&problems, &self.world, &self.clients, &view) };
            let waits = choices.iter().filter(|choice| matches!(choice.act, Act::Wait { .. }));
            self.outcome.acts.extend(waits.map(|choice| choice.act.name().to_owned()));
            self.judge.note_choices(&choices, is_early, clock.now())?;
            match operator.next(&choices, clock.now()) {
                Some(choice) => self.act(choice, &view, first_fault).await?,
                None => self.tasks.follow_failover(&mut self.world, &view).await,
            }
            match self.judge.check_progress(&problems, clock.now()) {
                // Only a backup brings such keys back.
                Err(_) if self.has_lost_last_copy() && choices.is_empty() => {
                    clock.tell("PASSED: the faults have destroyed a last copy, and health says that it is not well");
                    return Ok(());
                }
                progress => progress?,
            }
        }
    }

    async fn let_happen(&mut self, event: Event, view: &View) {
        match event {
            Event::Machines(fault, side, victim) => {
                let striker = &mut self.strikers[side as usize];
                striker.strike(fault, victim, &mut self.world[side], &self.clients, &view[side]).await;
            }
            Event::Site(fault, side) => outages::strike_site(fault, side, &mut self.world).await,
            Event::Service(fault, duty) => outages::strike_service(fault, duty, &mut self.world),
            Event::Task(task) => self.tasks.begin(task, &mut self.world).await,
        }
    }

    async fn act(&mut self, choice: &Choice, view: &View, first_fault: Duration) -> Result<(), Failure> {
        self.outcome.acts.insert(choice.act.name().to_owned());
        let junk = self.clients.junk_left();
        let outcome = Actor { world: &mut self.world, clients: &self.clients, view, first_fault }.follow(choice).await;
        if self.clients.junk_left() < junk {
            self.judge.note_further_deletes(choice);
        }
        if let Err(said) = &outcome {
            self.world.clock.tell(format_args!("the command is refused: {said}"));
            // Health cannot see the link to the other site while no replicator runs. Only such a refusal names it.
            let facts = Facts { world: &self.world, clients: &self.clients, view, problem: &choice.problem };
            let remedies = said.lines().last().and_then(advice::remedies_in).unwrap_or_default();
            if remedies.iter().any(|remedy| remedy.act == Act::RepairSiteLink && facts.allow(remedy).is_some()) {
                self.world.clock.tell("ACT RepairSiteLink for the refusal");
                self.world.set_sites_cut(false);
            }
        }
        self.judge.note_act(choice, outcome, self.world.clock.now())
    }

    fn has_lost_last_copy(&self) -> bool {
        self.world.present().any(|site| self.strikers[site.side as usize].has_destroyed_last_copy)
    }

    fn supervise(&mut self) -> Result<(), Failure> {
        self.world.supervise().iter().try_for_each(|(name, last_line)| self.judge.note_exit(name, last_line))
    }

    /// Adds to the story what is new among the problems and the flaws.
    fn tell(&mut self, view: &View, problems: &[Problem]) {
        let of_health = || problems.iter().filter(|problem| problem.source == Source::Health);
        self.outcome.kinds.extend(of_health().map(|problem| problem.kind.clone()));
        let line = |problem: &Problem| format!("{}, {}: {}", problem.side.word(), problem.kind, problem.text);
        let mut lines = BTreeSet::from_iter(of_health().map(line));
        lines.insert(format!("probe: {}", view.flaws.first().map_or("the cluster is whole", String::as_str)));
        let wording = |line: &String| line.replace(|letter: char| letter.is_ascii_digit(), "");
        lines.iter().filter(|line| !self.told.contains(&wording(line))).for_each(|line| self.world.clock.tell(line));
        self.told = lines.iter().map(wording).collect();
    }
}
