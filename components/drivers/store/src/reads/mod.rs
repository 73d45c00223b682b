//! Reads of user data, for gRPC, embedded stores and the simulator.
//!
//! A [`ReadRequest`] names a region and what to read. It has three stages:
//!
//! 1. The read gets a [grant](region::ReadGrant). A valid lease gives the grant at once (`local`). Otherwise the
//!    region's machine asks a quorum, or as a follower its leader, and waits until it has applied all entries that the
//!    read must see. The machine does not know what will be read, and pollers read no user data (V5).
//! 2. A **quick worker** reads one key or takes a snapshot, checks the region's range guard, and reads a short first
//!    slice. Under a lease, the calling thread does this for a few keys and for most scans (V8). If the guard has
//!    ended, the request goes back to the machine once, which knows the region's present range. Most reads end in this
//!    stage.
//! 3. A **long worker** continues an unfinished read at its position, on the same snapshot. So a get waits only for
//!    other short reads, however many scans must pass deleted keys.
//!
//! A [`FastRead`] is the first two stages for one key, without a request. Under [`Stepper`](crate::Stepper) the driver
//! of the store does the workers' jobs, one at a time.
//!
//! Invariants:
//! - No user data leave the store before the check of the range guard (V1). `unchecked` is the one place of this rule.
//! - Both kinds of workers have a bounded queue. When it is full, the answer is "busy".
//!
//! Reading order: [`query`], `unchecked`, `local` with `read_leases` and `detour`, `fast`, `worker`, `cursor` with
//! `pairs`, `scanner`. The reads of a hosted coordinator are in `system`, and the snapshots of backups in `exports`.
//! `unexpired` finds the keys that are due.

mod checksum;
mod cursor;
mod detour;
mod exports;
mod fast;
mod local;
mod pairs;
pub mod query;
mod read_leases;
mod scanner;
mod system;
mod unchecked;
mod unexpired;
mod worker;

use std::sync::Arc;

use bytes::Bytes;
use engine::RegionSnapshot;
use observe::QueueMetrics;
use observe::metrics::store::Queue;
use region::{Completion, ReadLog};
use runtime::jobs::{Jobs, PushError};
use types::{ColumnFamily, Instant, RegionId, RequestError};

use self::cursor::Cursor;
use self::detour::Detours;
use self::exports::Exports;
use self::pairs::AnswerBudget;
use self::query::{AnswerResponder, Pair, ReadRequest, Scan};
use self::scanner::Slice;
use self::worker::{Granted, Meter, PendingRead, Unfinished};
use crate::disk::{DiskWatch, Watermark};
use crate::env::{Env, catch};
use crate::error::StoreError;
use crate::expiry::Expiry;
use crate::peer::Router;
use crate::regions::Regions;
use crate::repair::Repair;

pub use self::checksum::Checksum;
pub use self::fast::{FastRead, UncheckedRead};
pub(crate) use self::pairs::AnswerRoom;
pub use crate::config::ReadConfig;

/// The job of a quick worker.
enum Quick {
    /// Users' data.
    Data(Granted),
    /// A piece of a log, for members that lag.
    Log(ReadLog),
    /// A step of a layer's request.
    Layer(Job),
}

/// The job of a long worker.
enum Long {
    /// Users' data.
    Data(Unfinished),
    /// A step of a layer's request.
    Layer(Job),
}

/// Work of another part for the read workers.
pub(crate) type Job = Box<dyn FnOnce() + Send>;

/// The reads that wait for a worker.
struct Queues {
    quick: Jobs<Quick>,
    long: Jobs<Long>,
    meter: Meter,
}

/// The reads of a store.
pub(crate) struct Reads {
    env: Arc<Env>,
    regions: Arc<Regions>,
    router: Arc<Router>,
    repair: Arc<Repair>,
    expiry: Arc<Expiry>,
    watermark: Arc<Watermark>,
    disk: Arc<DiskWatch>,
    /// A read in a mailbox holds the queues alone, so it does not keep the store open.
    queues: Arc<Queues>,
    detours: Detours,
    exports: Exports,
}

impl Reads {
    pub(crate) fn new(
        env: &Arc<Env>,
        regions: &Arc<Regions>,
        router: &Arc<Router>,
        repair: &Arc<Repair>,
        expiry: &Arc<Expiry>,
        watermark: &Arc<Watermark>,
        disk: &Arc<DiskWatch>,
    ) -> Self {
        let metrics = |queue| QueueMetrics {
            length: env.metrics.queue_length[queue].clone(),
            full: env.metrics.channel_full[queue].clone(),
        };
        let quick = Jobs::new(env.config.reads.max_quick, metrics(Queue::QuickRead));
        let long = Jobs::new(env.config.reads.max_long, metrics(Queue::LongRead));
        let meter = Meter::new(env);
        let env = Arc::clone(env);
        let regions = Arc::clone(regions);
        let router = Arc::clone(router);
        Self {
            env,
            regions,
            router,
            repair: Arc::clone(repair),
            expiry: Arc::clone(expiry),
            watermark: Arc::clone(watermark),
            disk: Arc::clone(disk),
            queues: Arc::new(Queues { quick, long, meter }),
            detours: Detours::default(),
            exports: Exports::default(),
        }
    }

    /// Where failed reads are reported.
    pub(crate) fn repair(&self) -> &Repair {
        &self.repair
    }

    /// See [`StoreHandle::query`](crate::StoreHandle::query).
    pub(crate) fn query(&self, request: ReadRequest, responder: AnswerResponder) {
        match self.env.kind.check_raw_read() {
            Ok(()) => self.query_any_kind(request, responder),
            Err(error) => responder.respond(Err(self.env.status.refusal().unwrap_or(error))),
        }
    }

    /// The same in a cluster of any kind, for a caller that shows no data.
    pub(crate) fn query_any_kind(&self, request: ReadRequest, responder: AnswerResponder) {
        let ReadRequest { header, query, deadline, budget, replica_read } = request;
        if let Some(error) = self.env.status.refusal() {
            return responder.respond(Err(error));
        }
        let mut pending = PendingRead::new(self.meter(), header, deadline, budget, replica_read, responder);
        let Some(leased) = self.leased_for(&header) else { return self.ask_for_grant(pending, query) };
        let grant = leased.read_lease.grant();
        let is_short = self.is_short(&query, &leased);
        pending.leased = Some(leased);
        self.env.metrics.lease_reads.inc();
        let detour = self.detours.of_this_thread();
        let began = pending.since;
        if is_short && detour.is_over(began) {
            Granted { pending, query, grant }.begin(self);
            detour.note_read(began, self.env.clock.now());
        } else {
            Granted { pending, query, grant }.queue(&self.queues);
        }
    }

    /// Has a worker read a piece of a region's log.
    pub(crate) fn read_log(&self, read: ReadLog) {
        if let Err(PushError::Full(Quick::Log(read))) = self.queues.quick.push(Quick::Log(read)) {
            self.answer_log_read(read, false);
        }
    }

    /// Has a quick worker do a job. The caller bounds the number of its jobs. A store that stops drops the job.
    pub(crate) fn run_soon(&self, job: Job) {
        self.queues.quick.force_push(Quick::Layer(job));
    }

    /// The same for a long worker.
    pub(crate) fn run_later(&self, job: Job) {
        self.queues.long.force_push(Long::Layer(job));
    }

    /// Does a read of so many keys on this thread if that is allowed now, and otherwise on a quick worker.
    pub(crate) fn run_here(&self, keys: usize, job: impl FnOnce() + Send + 'static) {
        let began = self.env.clock.now();
        let detour = self.detours.of_this_thread();
        if self.may_read_here(keys) && detour.is_over(began) {
            job();
            detour.note_read(began, self.env.clock.now());
        } else {
            self.run_soon(Box::new(job));
        }
    }

    /// Ends the snapshots that no backup reads.
    pub(crate) fn expire_exports(&self, now: Instant) {
        self.exports.expire(now);
    }

    /// How many reads wait.
    pub(crate) fn waiting(&self) -> usize {
        self.queues.quick.len() + self.queues.long.len()
    }

    /// Does the oldest job, quick jobs first. False when no job waits. A panic goes to `fail`.
    pub(crate) fn step(&self, fail: impl Fn(StoreError)) -> bool {
        if let Some(read) = self.queues.quick.take() {
            guarded(&fail, || self.begin(read));
        } else if let Some(read) = self.queues.long.take() {
            guarded(&fail, || self.finish(read));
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
        self.queues.long.run(|read| guarded(&fail, || self.finish(read)));
    }

    /// Lets the workers go. Waiting clients hear that no answer comes.
    pub(crate) fn stop(&self) {
        self.queues.quick.stop();
        self.queues.long.stop();
    }

    fn meter(&self) -> &Meter {
        &self.queues.meter
    }

    fn begin(&self, read: Quick) {
        match read {
            Quick::Data(read) => read.begin(self),
            Quick::Log(read) => self.answer_log_read(read, true),
            Quick::Layer(job) => job(),
        }
    }

    fn finish(&self, read: Long) {
        match read {
            Long::Data(read) => read.finish(self),
            Long::Layer(job) => job(),
        }
    }

    /// Reads a piece of a log, unless no worker has time for it, and tells the region.
    fn answer_log_read(&self, read: ReadLog, has_time: bool) {
        let ReadLog { region, peer, generation, term, low, high, max_bytes } = read;
        let read = || self.env.engines.log.entries(region, peer, low, high, max_bytes);
        let entries = if has_time { read() } else { Ok(Vec::new()) };
        // Only another member needs these entries, and another leader can send them (H1).
        let entries = entries.or_else(|error| if self.repair.mark(None, &error) { Ok(Vec::new()) } else { Err(error) });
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
    Ok(cursor::value(region, family, key)?)
}

/// Reads pairs of a snapshot, on this thread, however many they are. Also tells whether it was seen that there are no
/// others.
///
/// # Errors
/// `Invalid` with the engine's words when reading fails.
pub fn scan(region: &RegionSnapshot, scan: Scan) -> Result<(Vec<Pair>, bool), RequestError> {
    let mut cursor = Cursor::scan(scan, AnswerBudget::Endless);
    while !cursor.advance(region, Slice::LONG)? {}
    Ok(cursor.end().0.into_pairs())
}
