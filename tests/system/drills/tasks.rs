//! The tasks of `docs/standby.md`, which a person does without a word from health.
//!
//! One task is a switchover. The other one follows each failover: the old primary is fenced, and becomes a standby.

use std::time::Duration;

use types::seed::Rng;

use super::judge::{Failure, Oracle};
use super::probe::Role;
use super::site::Fate;
use super::survey::View;
use super::words::Task;
use super::world::World;

/// A person interrupts a switchover that takes longer.
const SWITCHOVER_PATIENCE: Duration = Duration::from_secs(90);

/// A switchover announces so many steps.
const STEPS: u64 = 4;

/// A refused step after a failover is tried again after this time.
const RETRY_PAUSE: Duration = Duration::from_secs(20);

pub struct Tasks {
    /// A switchover that has failed. It is repeated when both sites are whole.
    postponed: Option<Task>,
    next_try: Duration,
    rng: Rng,
}

impl Tasks {
    pub fn new(rng: Rng) -> Self {
        Self { postponed: None, next_try: Duration::ZERO, rng }
    }

    /// Tries a switchover, whatever state the sites are in.
    pub async fn begin(&mut self, task: Task, world: &mut World) {
        self.postponed = self.switch_over(task, world).await.is_err().then_some(task);
    }

    /// Does what has waited for a whole cluster. Returns false if nothing has.
    pub async fn resume(&mut self, world: &mut World) -> Result<bool, Failure> {
        if let Some(side) = world.sites.iter().find(|site| site.fate == Fate::Dark).map(|site| site.side) {
            world.clock.tell(format_args!("the site {} returns", side.word()));
            world.set_sites_cut(false);
            world[side].revive();
            world.outdated = Some(side);
            return Ok(true);
        }
        let Some(task) = self.postponed.take() else { return Ok(false) };
        let refusal = |said| Failure::new(Oracle::AdviceWorks, "a switchover between healthy sites fails", said);
        self.switch_over(task, world).await.map_err(refusal)?;
        Ok(true)
    }

    async fn switch_over(&mut self, task: Task, world: &mut World) -> Result<(), String> {
        let clock = world.clock;
        let Some(standby) = world.standby().filter(|_| !world[world.primary].is_lost()) else {
            clock.tell("TASK a site is lost, so there is no switchover");
            return Ok(());
        };
        let last_step = (task == Task::KilledSwitchover).then(|| format!("step {} of", 1 + self.rng.below(STEPS)));
        let is_killed = |said: &str| last_step.as_ref().is_some_and(|step| said.contains(step));
        let (side, deadline) = (standby.side, clock.now() + SWITCHOVER_PATIENCE);
        clock.tell(format_args!("TASK {} to {}", task.word(), side.word()));
        let job = standby.start_ctl(&["standby", "switchover"]);
        match job.finish_unless(|said| is_killed(said) || clock.now() > deadline).await {
            Ok(_) => {
                world.primary = side;
                world.forget_complaints();
            }
            Err(said) if is_killed(&said) => clock.tell(format_args!("the switchover is killed: {}", last_line(&said))),
            Err(said) => {
                clock.tell(format_args!("the switchover fails: {}", last_line(&said)));
                return Err(said);
            }
        }
        Ok(())
    }

    /// Makes an outdated site the standby of the other one, as soon as that one is the primary.
    pub async fn follow_failover(&mut self, world: &mut World, view: &View) {
        let Some(side) = world.outdated.filter(|side| !world[*side].is_lost()) else { return };
        if view[side.other()].role != Some(Role::Primary) || world.clock.now() < self.next_try {
            return;
        }
        let address = world[side.other()].addresses().join(",");
        let outcome = async {
            world.command(side, &["standby", "fence"]).await?;
            world.command(side, &["standby", "create", &address, "--replace"]).await
        };
        match outcome.await {
            Ok(_) => {
                world.clock.tell(format_args!("TASK {} is fenced, and follows the new primary", side.word()));
                world.outdated = None;
            }
            Err(said) => world.clock.tell(format_args!("TASK a step after the failover fails: {}", last_line(&said))),
        }
        self.next_try = world.clock.now() + RETRY_PAUSE;
    }
}

fn last_line(said: &str) -> &str {
    said.lines().last().unwrap_or_default()
}
