//! The person who runs the driver of a recovery: first a dry run, and then the command, again and again until it
//! succeeds.
//!
//! During the faults a driver may die at any request, and a second one may run beside it.

use std::collections::BTreeMap;
use std::sync::Arc;

use coordinator::discovery::Destination;
use coordinator::recovery::{Directory, Loss, RecoverError, Recovery, RecoveryEnv, Timing, recover};
use futures::channel::oneshot;
use futures::future::{AbortHandle, abortable};
use layer::Executor;
use types::Instant;

use super::Disaster;
use super::wire::{Carrier, Letter, Post, Spy};
use crate::chance::Dice;
use crate::clients::Clients;
use crate::node::clock::NodeClock;
use crate::node::executor::Runner;
use crate::process::members;
use crate::profiles::disaster;
use crate::setup::way_in::WayIn;
use crate::world::happening::Happening;
use crate::world::{World, Wrong};

/// In one step of so many, a second driver starts.
const SECOND_ONE_IN: u64 = 40;

/// The person, and the machine on which `raftyard ctl` runs.
pub(crate) struct Person {
    pub(crate) dice: Dice,
    pub(crate) timing: Timing,
    /// The worst loss that the person accepts; `None` before the first dry run.
    pub(crate) accept: Option<Loss>,
    pub(crate) post: Post,
    /// Whether a run has succeeded, and nothing has happened since that calls for another one.
    pub(crate) is_done: bool,
    /// The letters that have left and not arrived, by their numbers.
    pub(super) in_flight: BTreeMap<u64, Letter>,
    pub(super) last_letter: u64,
    runs: Vec<Run>,
    last_error: Option<RecoverError>,
    runner: Runner,
    clock: NodeClock,
    wakes_at: Option<Instant>,
}

/// One run of the driver. It ends when it is dropped.
struct Run {
    outcome: oneshot::Receiver<Result<Recovery, RecoverError>>,
    abort: AbortHandle,
    is_dry: bool,
    /// Whether the same stores have been off all the time. Otherwise a success proves nothing.
    counts: bool,
}

impl Drop for Run {
    fn drop(&mut self) {
        self.abort.abort();
    }
}

impl Person {
    pub(super) fn new(mut dice: Dice) -> Self {
        // With a short timeout, the driver often takes a healthy region for lost.
        let timeout = if dice.one_in(2) { dice.millis(3500, 5000) } else { dice.millis(5000, 20_000) };
        let timing = Timing { silence: dice.millis(1000, 3000), timeout, pause: dice.millis(20, 250) };
        let clock = NodeClock::default();
        Self {
            timing,
            accept: None,
            post: Post::default(),
            is_done: false,
            in_flight: BTreeMap::new(),
            last_letter: 0,
            runs: Vec::new(),
            last_error: None,
            runner: Runner::new(clock.clone(), Dice::fork(dice.number(), "tasks", 0)),
            clock,
            wakes_at: None,
            dice,
        }
    }

    /// The failed stores have changed, or one of them has run.
    pub(super) fn doubt_runs(&mut self) {
        self.runs.iter_mut().for_each(|run| run.counts = false);
        self.is_done = false;
    }

    pub(super) fn has_sent_ban(&self) -> bool {
        self.post.lock().has_sent_ban
    }

    /// All drivers die.
    pub(crate) fn interrupt(&mut self) {
        self.runs.clear();
    }
}

impl Disaster {
    /// What keeps the recovery from its end, in words.
    pub(crate) fn open_recovery(&self, world: &World) -> Option<String> {
        let Person { is_done, last_error, post, .. } = &self.person;
        let step = &post.lock().last_step;
        (world.shape.has_disaster && !is_done)
            .then(|| format!("the recovery has not ended: its last step is {step:?}, its last error {last_error:?}"))
    }

    /// The person reads what the drivers have printed, looks at the cluster's health, and starts a driver if one is
    /// needed.
    pub(super) fn attend_recovery(&mut self, world: &mut World) -> Result<(), Wrong> {
        for mut run in std::mem::take(&mut self.person.runs) {
            match run.outcome.try_recv() {
                Ok(None) => self.person.runs.push(run),
                Ok(Some(outcome)) => self.take_outcome(world, &run, outcome)?,
                // The member in which the driver ran has ended.
                Err(oneshot::Canceled) => {}
            }
        }
        // A request of another driver may have set a new recovery fence.
        let is_recovery_fenced =
            |at: usize| world.nodes[at].running().is_some_and(|up| up.stepper.handle().cordoned() > 0);
        let is_unfinished = disaster::survivors(world).into_iter().any(is_recovery_fenced);
        let is_disturbed = !world.faults_are_over;
        let person = &mut self.person;
        person.is_done &= !is_unfinished && person.runs.is_empty() && person.in_flight.is_empty();
        if !is_disturbed {
            person.runs.truncate(1);
        }
        let is_second = is_disturbed && person.runs.len() == 1 && person.dice.one_in(SECOND_ONE_IN);
        if is_second || person.runs.is_empty() && !person.is_done { self.start_driver(world) } else { Ok(()) }
    }

    fn take_outcome(
        &mut self,
        world: &mut World,
        run: &Run,
        outcome: Result<Recovery, RecoverError>,
    ) -> Result<(), Wrong> {
        world.recorder.tell(0, "driver ends", format!("{outcome:?}"));
        let person = &mut self.person;
        match outcome {
            Ok(plan) if run.is_dry => person.accept = person.accept.max(plan.loss().or(Some(Loss::Newest))),
            Ok(_) => person.is_done = run.counts,
            Err(RecoverError::NotAccepted(plan)) => person.accept = person.accept.max(plan.loss()),
            Err(RecoverError::Usage(cause)) => return Err(format!("recovery: a right command is refused: {cause}")),
            Err(error) => {
                let is_alive = matches!(error, RecoverError::Alive(_));
                person.last_error = Some(error.clone());
                if let RecoverError::Survivor { store, .. } = error {
                    self.name(store);
                }
                if is_alive {
                    self.switch_failed_off(world);
                }
            }
        }
        Ok(())
    }

    /// Starts `raftyard ctl recover`, or calls `Store::recover` at a member.
    fn start_driver(&mut self, world: &mut World) -> Result<(), Wrong> {
        let mut survivors = disaster::survivors(world);
        let failed = self.failed.clone();
        survivors.retain(|at| *at < world.shape.stores);
        let counts = self.failed_nodes().into_iter().all(|at| world.nodes[at].is_away);
        let at = *self.person.dice.pick(&survivors);
        let seed = self.person.dice.number();
        let Some(around) = (match world.static_cluster {
            Some(_) => members::env_of_recovery(world, at, seed),
            None => Some(self.env_of_ctl(world, at)),
        }) else {
            return Ok(());
        };
        world.recorder.tell(0, "driver starts", format!("without {failed:?}, at node {at}"));
        let recorder = world.recorder.clone();
        let person = &mut self.person;
        let (post, accept) = (person.post.clone(), person.accept);
        let wire = Arc::new(Spy { wire: around.wire.clone(), post: post.clone(), is_dry: accept.is_none() });
        let tell = Arc::new(move |step: &str| {
            let before = std::mem::replace(&mut post.lock().last_step, step.to_owned());
            if before != step {
                recorder.tell(0, "driver", step.to_owned());
            }
        });
        let (sender, outcome) = oneshot::channel();
        let (driver, abort) =
            abortable(recover(RecoveryEnv { wire, tell, timing: person.timing, ..around }, failed, accept));
        person.runs.push(Run { outcome, abort, is_dry: accept.is_none(), counts });
        let task = async move {
            if let Ok(outcome) = driver.await {
                _ = sender.send(outcome);
            }
        };
        if world.static_cluster.is_some() {
            return members::spawn_at_member(world, at, task);
        }
        self.person.runner.executor.spawn(Box::pin(task));
        Ok(())
    }

    /// The person gives the address of one survivor, or those of all first stores.
    fn env_of_ctl(&mut self, world: &mut World, at: usize) -> RecoveryEnv {
        let seeds = if self.person.dice.one_in(2) { at..at + 1 } else { 0..world.shape.stores };
        let seeds = seeds.map(|at| Destination::at(&world.nodes[at].address)).collect();
        let is_single = world.hosting.way == WayIn::Single;
        let person = &mut self.person;
        let carrier = Arc::new(Carrier { post: person.post.clone(), executor: person.runner.executor.clone() });
        RecoveryEnv {
            executor: person.runner.executor.clone(),
            wire: carrier.clone(),
            seeds,
            directory: is_single.then_some(carrier as Arc<dyn Directory>),
            tell: Arc::new(|_| {}),
            timing: Timing::default(),
        }
    }

    /// Lets the drivers go on, and takes up what they have sent and heard.
    pub(crate) fn run_drivers(&mut self, world: &mut World, clients: &mut Clients) -> Result<(), Wrong> {
        if !world.shape.has_disaster {
            return Ok(());
        }
        let now = world.now;
        let person = &mut self.person;
        person.clock.show(now);
        person.wakes_at.take_if(|planned| *planned <= now);
        if let Some(next) = person.runner.run().filter(|next| person.wakes_at.is_none_or(|planned| *next < planned)) {
            person.wakes_at = Some(next);
            world.schedule.plan(next, Happening::WakeClients);
        }
        self.empty_post(world, clients)
    }
}
