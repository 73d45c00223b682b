//! Reads of user data, for gRPC, embedded stores and the simulator.
//!
//! A [`ReadRequest`] names a region and what to read. It has three stages:
//!
//! 1. The read gets a [grant](region::ReadGrant). A valid lease gives the grant at once (`local`). Otherwise the region's
//!    machine asks a quorum, or as a follower its leader, and waits until it has applied all entries that the read must
//!    see. The machine does not know what will be read, and pollers read no user data (V5).
//! 2. Under a lease, the calling thread does this stage for a few keys.
//!    Otherwise a **quick worker** reads for a very short time, and then checks whether the region's extent has ended (V1, V2).
//!    If it has, the request goes back to the machine once, which knows the region's present range. Most reads end in
//!    this stage.
//! 3. A **long worker** continues an unfinished read at its position, on the same snapshot. So a get waits only for
//!    other short reads, however many scans must pass deleted keys.
//!
//! Both kinds of workers have a bounded queue. When it is full, the answer is "busy". Under [`Stepper`](crate::Stepper)
//! the driver of the store does the workers' jobs, one at a time.
//!
//! Reading order: [`query`], `local` with `read_leases`, `worker`, `look` with `pairs`, `walk`.

mod checksum;
mod error;
mod local;
mod look;
mod pairs;
pub mod query;
mod read_leases;
mod walk;
mod worker;

use std::sync::Arc;

use bytes::Bytes;
use engine::RegionSnapshot;
use observe::QueueMetrics;
use observe::metrics::store::Queue;
use region::{Completion, ReadLog};
use runtime::jobs::{Jobs, PushError};
use types::{ColumnFamily, RegionId, RequestError};

use self::local::Detour;
use self::look::Look;
use self::pairs::AnswerBudget;
use self::query::{AnswerResponder, Pair, ReadRequest, Scan};
use self::walk::Slice;
use self::worker::{Asked, Granted, Unfinished};
use crate::env::{Env, catch};
use crate::error::StoreError;
use crate::peer::Router;
use crate::regions::Regions;

pub use self::checksum::Checksum;
pub use crate::config::ReadConfig;

/// What is over in a blink, or begins with one.
enum Quick {
    /// Users' data.
    Data(Granted),
    /// A piece of a log, for members that lag.
    Log(ReadLog),
}

/// The reads that wait for a worker.
struct Queues {
    quick: Jobs<Quick>,
    long: Jobs<Unfinished>,
}

/// The reads of a store.
pub(crate) struct Reads {
    env: Arc<Env>,
    regions: Arc<Regions>,
    router: Arc<Router>,
    /// A read in a mailbox holds the queues alone, so it does not keep the store open.
    queues: Arc<Queues>,
    detour: Detour,
}

impl Reads {
    pub(crate) fn new(env: &Arc<Env>, regions: &Arc<Regions>, router: &Arc<Router>) -> Self {
        let metrics = |queue| QueueMetrics {
            length: env.metrics.queue_length[queue].clone(),
            full: env.metrics.channel_full[queue].clone(),
        };
        let quick = Jobs::new(env.config.reads.max_quick, metrics(Queue::QuickRead));
        let long = Jobs::new(env.config.reads.max_long, metrics(Queue::LongRead));
        let (env, regions, router) = (Arc::clone(env), Arc::clone(regions), Arc::clone(router));
        Self { env, regions, router, queues: Arc::new(Queues { quick, long }), detour: Detour::default() }
    }

    /// See [`StoreHandle::query`](crate::StoreHandle::query).
    pub(crate) fn query(&self, request: ReadRequest, responder: AnswerResponder) {
        let ReadRequest { header, query, deadline, room, replica_read } = request;
        if let Some(error) = self.env.status.refusal() {
            return responder.respond(Err(error));
        }
        let mut asked = Asked::new(self, header, deadline, room, replica_read, responder);
        let Some(leased) = self.leased_for(&header) else { return self.ask_for_grant(asked, query) };
        let grant = leased.read_lease.grant();
        asked.counters = Some(Arc::clone(&leased.counters));
        self.env.metrics.lease_reads.inc();
        let (detour, began) = (&self.detour, asked.since);
        if self.is_short(&query) && detour.is_over(began) {
            Granted { asked, query, grant }.begin(self);
            detour.note_read(began, self.env.clock.now());
        } else {
            Granted { asked, query, grant }.queue(&self.queues);
        }
    }

    /// Has a worker read a piece of a region's log.
    pub(crate) fn read_log(&self, read: ReadLog) {
        if let Err(PushError::Full(Quick::Log(read))) = self.queues.quick.push(Quick::Log(read)) {
            self.answer_log_read(read, false);
        }
    }

    /// How many reads wait.
    pub(crate) fn waiting(&self) -> usize {
        self.queues.quick.len() + self.queues.long.len()
    }

    /// Does what waits first, the quick ones before the others. False when nothing does. A panic goes to `fail`.
    pub(crate) fn step(&self, fail: impl Fn(StoreError)) -> bool {
        if let Some(read) = self.queues.quick.take() {
            guarded(&fail, || self.begin(read));
        } else if let Some(read) = self.queues.long.take() {
            guarded(&fail, || read.finish(self));
        } else {
            return false;
        }
        true
    }

    /// Serves quick reads on this thread until the queues are stopped. A panic goes to `fail`.
    pub(crate) fn run_quick(&self, fail: impl Fn(StoreError)) {
        self.queues.quick.run(|read| guarded(&fail, || self.begin(read)));
    }

    /// Serves long reads on this thread until the queues are stopped. A panic goes to `fail`.
    pub(crate) fn run_long(&self, fail: impl Fn(StoreError)) {
        self.queues.long.run(|read| guarded(&fail, || read.finish(self)));
    }

    /// Lets the workers go. Waiting clients hear that no answer comes.
    pub(crate) fn stop(&self) {
        self.queues.quick.stop();
        self.queues.long.stop();
    }

    fn begin(&self, read: Quick) {
        match read {
            Quick::Data(read) => read.begin(self),
            Quick::Log(read) => self.answer_log_read(read, true),
        }
    }

    /// Reads a piece of a log, unless no worker has time for it, and tells the region.
    fn answer_log_read(&self, read: ReadLog, has_time: bool) {
        let ReadLog { region, peer, generation, term, low, high, max_bytes } = read;
        let read = || self.env.engines.log.entries(region, peer, low, high, max_bytes);
        let entries = if has_time { read() } else { Ok(Vec::new()) };
        self.router.complete(region, generation, Completion::LogRead { term, low, entries });
    }
}

fn guarded(fail: &impl Fn(StoreError), read: impl FnOnce()) {
    if let Err(cause) = catch(read) {
        fail(StoreError::Panic { region: RegionId(0), cause });
    }
}

/// Reads a key of a snapshot, on this thread.
///
/// # Errors
/// `KeyNotInRegion`, or `Invalid` with the engine's words when reading fails.
pub fn get(region: &RegionSnapshot, family: ColumnFamily, key: &Bytes) -> Result<Option<Bytes>, RequestError> {
    Ok(look::value(region, family, key)?)
}

/// Reads pairs of a snapshot, on this thread, however many they are. Also tells whether it was seen that there are no others.
///
/// # Errors
/// `Invalid` with the engine's words when reading fails.
pub fn scan(region: &RegionSnapshot, scan: Scan) -> Result<(Vec<Pair>, bool), RequestError> {
    let mut look = Look::at_pairs(scan, AnswerBudget::Endless);
    while !look.go_on(region, Slice::LONG)? {}
    Ok(look.end().0.into_pairs())
}
