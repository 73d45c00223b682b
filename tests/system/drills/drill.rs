//! One drill from its beginning to its verdict.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use types::seed::Rng;

use super::advice::{self, Problem};
use super::clients::{Clients, PREFIXES};
use super::clock::Clock;
use super::equipment::Equipment;
use super::faults::Striker;
use super::judge::{Failure, Judge, Oracle};
use super::network::Network;
use super::operator::{self, Operator};
use super::plan::Plan;
use super::probe::{Probe, Sight};
use super::site::{DOWN_TIME, Site};
use super::words::{Fault, Feature};
use crate::support::wait::until;

/// The pause between two looks at the cluster.
const PAUSE: Duration = Duration::from_secs(6);

/// The operator comes so long after the first fault. A late one needs three times the store's down time.
const ARRIVAL: Duration = Duration::from_secs(30);

/// A second fault strikes within this time after the first one.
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
    site: Site,
    clients: Clients,
    probe: Probe,
    judge: Judge,
    outcome: Outcome,
    /// What the story has told last of the problems and of the flaws, without the numbers.
    told: BTreeSet<String>,
}

pub async fn play(plan: &Plan, network: Network, speed: u32) -> Outcome {
    println!("{plan}");
    // The directory comes first, because the processes use it until they end.
    let mut dir = tempfile::tempdir().unwrap();
    let equipment = Equipment::new(Clock::start(speed), network, dir.path(), plan.has_fault(Fault::MissingCertificate));
    let site = Site::found(plan, Rc::new(equipment)).await;
    let clients = Clients::new(&site, plan);
    let probe = Probe::new(&plan.zones);
    let mut drill = Drill {
        plan,
        site,
        clients,
        probe,
        judge: Judge::default(),
        outcome: Outcome::default(),
        told: BTreeSet::new(),
    };
    let sight = drill.prepare().await;
    let work = tokio::spawn(drill.clients.clone().work());
    let verdict = drill.run(sight).await;
    work.abort();
    if let Err(failure) = drill.check_logs().and(verdict) {
        drill.site.clock.tell(format_args!("FAILED {failure}\n{}", failure.details));
        drill.outcome.failure = Some(failure.to_string());
        dir.disable_cleanup(true);
        println!("the servers' logs are left in {}", dir.path().display());
    }
    drill.outcome
}

impl Drill<'_> {
    /// Fills the cluster, and turns the features on.
    async fn prepare(&mut self) -> Sight {
        for prefix in &PREFIXES[1..] {
            self.site.insist(&["split", "--etcd", prefix]).await;
        }
        self.clients.write_documents().await;
        self.until_whole().await;
        if !self.plan.has(Feature::Young) {
            for machine in self.site.in_use() {
                let compact = async || {
                    self.site.http.post_patiently(&machine.process.status_address, "/compact", "{}".into()).await
                };
                until("the store compacts", compact).await;
            }
        }
        for feature in &self.plan.features {
            self.site.turn_on(*feature).await;
        }
        self.until_whole().await
    }

    async fn until_whole(&mut self) -> Sight {
        until("the cluster is whole before the first fault", async || {
            let sight = self.probe.look(&mut self.site, &self.clients).await;
            let problems = advice::read(&self.site).await;
            // An eviction during a pause is the operator's first problem.
            if sight.flaws.is_empty() && problems.iter().all(|problem| problem.kind == "eviction-stalled") {
                return Ok(sight);
            }
            self.site.clock.sleep(PAUSE).await;
            Err(format!("{:?} {problems:?}", sight.flaws))
        })
        .await
    }

    async fn run(&mut self, mut sight: Sight) -> Result<(), Failure> {
        let (clock, mut rng) = (self.site.clock, Rng::new(!self.plan.seed));
        let mut striker = Striker::aim(self.plan, &self.site, Rng::new(rng.next_u64())).await;
        let mut operator = Operator::new(self.plan.has(Feature::AnyRemedy).then(|| Rng::new(rng.next_u64())));
        self.judge = Judge::new(&sight);
        let tenant = self.clients.tenant.clone();
        if let Some(tenant) = &tenant {
            tenant.fill(&self.site).await;
        }
        let first_fault = clock.now();
        let arrival = first_fault + if self.plan.has(Feature::Late) { DOWN_TIME * 3 } else { ARRIVAL };
        let mut next_fault = first_fault;
        loop {
            self.supervise()?;
            if !striker.is_done() && next_fault <= clock.now() {
                striker.strike_next(&mut self.site, &self.clients, &sight).await;
                self.judge.note_fault(clock.now());
                next_fault = clock.now() + Duration::from_secs(rng.below(MAX_GAP_SECONDS));
            }
            clock.sleep(PAUSE).await;
            self.supervise()?;
            sight = self.probe.look(&mut self.site, &self.clients).await;
            let problems = advice::read(&self.site).await;
            self.tell(&sight, &problems);
            if self.judge.note_sight(&sight, &problems, &self.site)? && striker.is_done() {
                return self.audit().await;
            }

            if let Some(tenant) = &tenant {
                tenant.follow_advice(&self.site).await?;
            }
            let is_early = clock.now() < arrival;
            let choices =
                if is_early { Vec::new() } else { operator.choose(&problems, &self.site, &self.clients, &sight) };
            self.outcome.acts.extend(
                choices.iter().map(|choice| choice.act.name()).filter(|name| *name == "wait").map(str::to_owned),
            );
            self.judge.note_choices(&choices, is_early, clock.now())?;
            if let Some(choice) = operator.next(&choices, clock.now()) {
                self.outcome.acts.insert(choice.act.name().to_owned());
                let outcome = operator::act(choice, &mut self.site, &self.clients, first_fault).await;
                if let Err(said) = &outcome {
                    clock.tell(format_args!("the command is refused: {said}"));
                }
                self.judge.note_act(choice, outcome, clock.now())?;
            }
            match self.judge.check_progress(&problems, clock.now()) {
                // Only a backup brings such keys back.
                Err(_) if striker.has_destroyed_last_copy && choices.is_empty() => {
                    clock.tell("PASSED: the faults have destroyed a last copy, and health says that it is not well");
                    return Ok(());
                }
                progress => progress?,
            }
        }
    }

    fn supervise(&mut self) -> Result<(), Failure> {
        for (place, machine) in self.site.machines.iter_mut().enumerate() {
            if let Some(last_line) = machine.supervise() {
                self.judge.note_exit(place, &last_line)?;
            }
        }
        Ok(())
    }

    /// Adds to the story what is new among the problems and the flaws.
    fn tell(&mut self, sight: &Sight, problems: &[Problem]) {
        let of_health = || problems.iter().filter(|problem| problem.place.is_none());
        self.outcome.kinds.extend(of_health().map(|problem| problem.kind.clone()));
        let mut lines = BTreeSet::from_iter(of_health().map(|problem| format!("{}: {}", problem.kind, problem.text)));
        lines.insert(format!("probe: {}", sight.flaws.first().map_or("the cluster is whole", String::as_str)));
        let wording = |line: &String| line.replace(|letter: char| letter.is_ascii_digit(), "");
        lines.iter().filter(|line| !self.told.contains(&wording(line))).for_each(|line| self.site.clock.tell(line));
        self.told = lines.iter().map(wording).collect();
    }

    async fn audit(&self) -> Result<(), Failure> {
        let port = &self.site.in_use().next().expect("a whole cluster has a server").etcd_address;
        self.clients.audit(port).await.map_err(|lost| Failure::new(Oracle::NothingLost, "keys are lost", lost))?;
        self.site.clock.tell("PASSED: the cluster is whole, and has all keys");
        Ok(())
    }

    fn check_logs(&self) -> Result<(), Failure> {
        for machine in &self.site.machines {
            if let Some(line) = machine.process.whole_log().lines().find(|line| line.contains("panicked at")) {
                return Err(Failure::new(Oracle::NoHarm, "a server panics", line));
            }
        }
        Ok(())
    }
}
