//! One client: it does one thing after the other, and finds its way like a real one.

use node::serve::Response;
use routes::{RegionCache, Route, Seek};
use store::{Found, ReadAnswer};
use types::backoff::Backoff;
use types::seed::{Rng, Seed};
use types::{Instant, RequestError};

use super::requests::covered;
use super::required::RequiredTask;
use super::retry::{other_member, refused};
use super::shared::{Mode, Pending, Purpose, WorkloadState};
use super::task::Task;
use crate::call::{Call, CallId, ClientId, Reply, Wires};
use crate::history::{Moment, OperationId};

/// One of the workload's clients.
#[derive(Debug)]
pub struct Client {
    id: ClientId,
    rng: Rng,
    regions: RegionCache,
    backoff: Backoff,
    state: State,
    /// When it gives up its wait, or goes on after a pause.
    until: Instant,
}

#[derive(Debug)]
enum State {
    /// There is nothing to do.
    Idle,
    /// Between two tasks.
    Resting,
    /// It waits for the coordinator to say where a key is.
    Routing(CallId, Job),
    /// It waits for a store, or for timestamps or ids.
    Asking(CallId, Option<Route>, Job),
    /// Between two attempts.
    Pausing(Job),
}

/// A client's present task.
#[derive(Debug)]
struct Job {
    task: Task,
    /// Set if the task is required: it is repeated until it succeeds.
    required: Option<RequiredTask>,
    give_up_at: Instant,
    /// The write, if it was attempted and all attempts so far certainly had no effect.
    operation: Option<OperationId>,
}

/// What a client uses while it acts.
pub struct Context<'a> {
    pub now: Instant,
    pub shared: &'a mut WorkloadState,
    pub wires: &'a mut dyn Wires,
}

impl Client {
    pub fn new(id: ClientId, seed: u64, shared: &WorkloadState) -> Self {
        let (shortest, longest) = shared.config.backoff;
        let seed = Seed(seed);
        Self {
            id,
            rng: Rng::new(seed.hash(&[u64::from(id.0), 0])),
            regions: RegionCache::default(),
            backoff: Backoff::new(shortest, longest, seed.hash(&[u64::from(id.0), 1])),
            state: State::Idle,
            until: Instant::ORIGIN,
        }
    }

    /// Whether it has nothing under way.
    pub fn is_idle(&self) -> bool {
        matches!(self.state, State::Idle)
    }

    /// Whether it waits for this call.
    pub fn waits_for(&self, id: CallId) -> bool {
        matches!(self.state, State::Routing(call, _) | State::Asking(call, ..) if call == id)
    }

    /// Rests before the next random task, or begins the next required one.
    pub fn rest(&mut self, context: &mut Context<'_>) {
        self.state = State::Idle;
        match context.shared.mode {
            Mode::Rest => {}
            Mode::Required => self.next(context),
            Mode::Work => {
                let longest = 2 * context.shared.config.rest.as_nanos() as u64;
                self.until = Instant(context.now.0 + self.rng.below(longest.max(1)));
                self.state = State::Resting;
                context.wires.wake_at(self.id, self.until);
            }
        }
    }

    /// Begins the next task.
    fn next(&mut self, context: &mut Context<'_>) {
        let required = match context.shared.mode {
            Mode::Work => None,
            Mode::Rest => return,
            Mode::Required => match context.shared.required.pop_front() {
                Some(required) => Some(required),
                None => return,
            },
        };
        let task = required.as_ref().map(|required| required.task.clone());
        let task = task.unwrap_or_else(|| context.shared.pick(&mut self.rng));
        if let Some(register) = task.register() {
            context.shared.history.register_mut(register).users += 1;
        }
        if self.rng.one_in(context.shared.config.forgets_one_in) {
            self.regions = RegionCache::default();
        }
        self.backoff.reset();
        let give_up_at = context.now + context.shared.config.give_up_after;
        self.attempt(Job { task, required, give_up_at, operation: None }, context);
    }

    /// Ends the task, and begins the next one in time.
    fn finish(&mut self, job: Job, done: Result<(), &str>, context: &mut Context<'_>) {
        if let Some(register) = job.task.register() {
            context.shared.history.register_mut(register).users -= 1;
        }
        if let Some(required) = job.required {
            context.shared.required_ended(required, done);
        }
        self.rest(context);
    }

    /// Sends what the task needs next.
    fn attempt(&mut self, job: Job, context: &mut Context<'_>) {
        let Some(key) = context.shared.routing_key(&job.task) else { return self.ask_coordinator(job, context) };
        match self.regions.find(Seek::At(&key)) {
            Some(route) => self.ask_region(job, route, context),
            None => {
                let pending = Pending { client: self.id, begin: Moment::ORIGIN, purpose: Purpose::Read };
                let call = context.shared.call(pending, Call::Route { key }, context.wires);
                self.state = State::Routing(call, job);
                self.wait(context.shared.config.route_timeout, context);
            }
        }
    }

    fn ask_coordinator(&mut self, job: Job, context: &mut Context<'_>) {
        let (purpose, call) = match job.task {
            Task::Ids { count } => (Purpose::Ids(count), Call::Ids { count }),
            Task::Timestamps { count } => (Purpose::Timestamps(count), Call::Timestamps { count }),
            _ => unreachable!("every other task has a key"),
        };
        let pending = Pending { client: self.id, begin: context.shared.history.moment(context.now), purpose };
        let call = context.shared.call(pending, call, context.wires);
        self.state = State::Asking(call, None, job);
        self.wait(context.shared.config.timeout, context);
    }

    fn ask_region(&mut self, mut job: Job, mut route: Route, context: &mut Context<'_>) {
        let Some((request, action)) = context.shared.request(&job.task, &route.region.range) else {
            // A batch whose keys are no longer in one region cannot be atomic.
            context.shared.tally.skipped_batches += 1;
            return self.finish(job, Err("its keys are in several regions"), context);
        };
        let (begin, purpose) = match (action, job.operation) {
            (None, _) => (context.shared.history.moment(context.now), Purpose::Read),
            (Some(_), Some(operation)) => {
                context.shared.history.begin_again(operation, context.now);
                (Moment::ORIGIN, Purpose::Write(operation))
            }
            (Some(action), None) => {
                let register = job.task.register().expect("a write is about a register");
                let operation = context.shared.history.begin(register, self.id, action, context.now);
                job.operation = Some(operation);
                (Moment::ORIGIN, Purpose::Write(operation))
            }
        };
        let replica_read =
            matches!(purpose, Purpose::Read) && self.rng.one_in(context.shared.config.replica_reads_one_in);
        if replica_read {
            route = other_member(&route, self.rng.next_u64()).unwrap_or(route);
        }
        let pending = Pending { client: self.id, begin, purpose };
        let call = Call::Region { to: route.peer.store_id, header: route.header(), request, replica_read };
        self.state = State::Asking(context.shared.call(pending, call, context.wires), Some(route), job);
        self.wait(context.shared.config.timeout, context);
    }

    fn wait(&mut self, longest: std::time::Duration, context: &mut Context<'_>) {
        self.until = context.now + longest;
        context.wires.wake_at(self.id, self.until);
    }

    fn pause(&mut self, job: Job, context: &mut Context<'_>) {
        let pause = self.backoff.pause();
        self.state = State::Pausing(job);
        self.wait(pause, context);
    }

    /// It is woken: because it asked for it, or for nothing.
    pub fn wake(&mut self, context: &mut Context<'_>) {
        if context.now < self.until {
            return;
        }
        match std::mem::replace(&mut self.state, State::Idle) {
            State::Idle => {}
            State::Resting => self.next(context),
            State::Pausing(job) => self.attempt(job, context),
            State::Routing(_, job) => self.no_route(job, context),
            State::Asking(_, route, job) => self.not_answered(route, job, context),
        }
    }

    /// The coordinator does not say where a key is: the client uses the last known route, or asks again.
    fn no_route(&mut self, job: Job, context: &mut Context<'_>) {
        if context.now >= job.give_up_at {
            return self.give_up(job, "the coordinator does not say where the key is", context);
        }
        if let Some(key) = context.shared.routing_key(&job.task) {
            self.regions.recall(Seek::At(&key));
        }
        self.pause(job, context);
    }

    fn not_answered(&mut self, route: Option<Route>, mut job: Job, context: &mut Context<'_>) {
        context.shared.tally.timeouts += 1;
        if let Some(route) = route {
            self.regions.failed(&route);
        }
        match job.operation.take() {
            // Its outcome is unknown, and stays so unless the answer comes late.
            Some(_) => context.shared.tally.unknown_writes += 1,
            None => context.shared.tally.failed_reads += 1,
        }
        self.finish(job, Err("no answer in time"), context);
    }

    /// Ends a task of which nothing has taken effect.
    fn give_up(&mut self, mut job: Job, why: &str, context: &mut Context<'_>) {
        match job.operation.take() {
            Some(operation) => context.shared.refused(operation),
            None => context.shared.tally.failed_reads += 1,
        }
        self.finish(job, Err(why), context);
    }

    /// The answer that it waits for.
    pub fn answered(&mut self, id: CallId, pending: &Pending, reply: Reply, context: &mut Context<'_>) {
        match (std::mem::replace(&mut self.state, State::Idle), reply) {
            (State::Routing(_, job), Reply::Route(Some(found))) => self.routed(found, job, context),
            (State::Routing(_, job), Reply::Route(None) | Reply::Refused(_)) => self.no_route(job, context),
            (State::Asking(_, Some(route), job), Reply::Region(Ok(reply))) => {
                self.served(id, route, pending, reply, job, context);
            }
            (State::Asking(_, Some(route), job), Reply::Region(Err(error))) => {
                self.refused(route, &error, job, context);
            }
            (State::Asking(_, None, job), reply) => {
                let done = if matches!(reply, Reply::Refused(_)) { Err("refused") } else { Ok(()) };
                context.shared.handed_out(id, pending, &reply, context.now);
                self.finish(job, done, context);
            }
            (State::Routing(_, job) | State::Asking(_, _, job), reply) => {
                context.shared.wrong_kind(id, &reply);
                self.finish(job, Err("an answer of another kind"), context);
            }
            (state @ (State::Idle | State::Resting | State::Pausing(_)), _) => self.state = state,
        }
    }

    fn routed(&mut self, found: crate::call::Route, job: Job, context: &mut Context<'_>) {
        let fits = context.shared.routing_key(&job.task).is_some_and(|key| found.region.range.contains(&key));
        match self.regions.learn(found.region, found.leader).filter(|_| fits) {
            Some(route) => self.ask_region(job, route, context),
            // The answer is about other keys. Without a pause, the client would ask for ever.
            None => self.no_route(job, context),
        }
    }

    fn refused(&mut self, route: Route, error: &RequestError, mut job: Job, context: &mut Context<'_>) {
        refused(&mut self.regions, &route, error);
        if let RequestError::DiskFull { .. } = error {
            context.shared.tally.full_disks += 1;
            if !job.task.grows() {
                context.shared.wrong("room", format!("{:?} is refused although it makes room: {error}", job.task));
            }
        }
        let is_over = !error.is_retryable() || context.now >= job.give_up_at;
        if !is_over {
            context.shared.tally.retries += 1;
            return self.pause(job, context);
        }
        match job.operation.take() {
            Some(operation) => context.shared.not_written(operation, error),
            None => context.shared.tally.failed_reads += 1,
        }
        self.finish(job, Err(&error.to_string()), context);
    }

    fn served(
        &mut self,
        id: CallId,
        route: Route,
        pending: &Pending,
        reply: Response,
        mut job: Job,
        context: &mut Context<'_>,
    ) {
        self.regions.clear_failures(&route);
        match (&mut job.task, reply, job.operation) {
            (_, Response::Written(output), Some(operation)) => {
                context.shared.written(operation, &output, context.now);
                self.finish(job, Ok(()), context);
            }
            (Task::Get { register, .. }, Response::Read(ReadAnswer { found: Found::Value(value), .. }), None) => {
                context.shared.read(*register, value.as_ref(), pending, context.now);
                self.finish(job, Ok(()), context);
            }
            (Task::Swap { register, swap }, Response::Read(ReadAnswer { found: Found::Value(value), .. }), None) => {
                let register = *register;
                let Some(found) = context.shared.read(register, value.as_ref(), pending, context.now) else {
                    return self.finish(job, Err("what was read is damaged"), context);
                };
                let kind = context.shared.history.register(register).kind;
                *swap = Some((found, context.shared.successor(kind, found, &mut self.rng)));
                self.attempt(job, context);
            }
            (
                Task::Scan { family, walk, limit },
                Response::Read(ReadAnswer { region, found: Found::Pairs { pairs, .. } }),
                None,
            ) => {
                let range = walk.rest().expect("a scan ends with its walk").clone();
                let covered = covered(&range, &region.range, &pairs, *limit);
                if !covered.contains(&range.start) {
                    self.regions.invalidate(&route);
                    return self.pause(job, context);
                }
                context.shared.scanned(*family, &covered, &pairs, pending, context.now);
                walk.advance(&region.range, pairs.last().filter(|_| pairs.len() == *limit).map(|(key, _)| key));
                // `covered` does not use the walk, so it can judge the walk.
                let next = walk.rest().map(|rest| &rest.start);
                if next != (covered.end != range.end).then_some(&covered.end) {
                    context.shared.wrong("scans", format!("after {covered}, a scan of {range} goes on at {next:?}"));
                }
                if next.is_some() { self.attempt(job, context) } else { self.finish(job, Ok(()), context) }
            }
            (_, reply, _) => {
                context.shared.wrong_kind(id, &reply);
                self.finish(job, Err("an answer of another kind"), context);
            }
        }
    }
}
