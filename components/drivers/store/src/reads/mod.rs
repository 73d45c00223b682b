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
pub(crate) mod local;
mod look;
mod pairs;
pub mod query;
mod read_leases;
mod walk;
mod worker;

use std::sync::Arc;

use bytes::Bytes;
use engine::RegionSnapshot;
use observe::metrics::store::Queue;
use observe::{QueueMetrics, StoreMetrics};
use region::{Completion, Input, ReadLog};
use runtime::jobs::{Jobs, PushError};
use types::{ColumnFamily, RequestError, RequestHeader, Responder};

use self::local::Detour;
use self::look::Look;
use self::pairs::AnswerBudget;
use self::query::{AnswerResponder, Pair, Query, ReadRequest, ReadResponder, Scan};
use self::walk::Slice;
use self::worker::{Asked, Granted, Unfinished};
use crate::drive::guarded;
use crate::handle::StoreHandle;
use crate::shared::Shared;

pub use self::checksum::Checksum;

/// The number of read workers, and the limits of their queues.
#[derive(Clone, Copy, Debug)]
pub struct ReadConfig {
    /// Threads for the first blink of each read. While one waits for the disk, the others go on.
    pub quick_threads: usize,
    /// Threads for what takes longer, each with one read at a time.
    pub long_threads: usize,
    /// Most confirmed reads that wait for their first blink.
    pub max_quick: usize,
    /// Most reads that wait for a thread on which they go on. Each holds a snapshot of the state engine.
    pub max_long: usize,
    /// Most keys that the calling thread reads by itself under a lease. With 0 all reads go to the workers.
    pub max_inline_keys: usize,
}

impl Default for ReadConfig {
    fn default() -> Self {
        Self { quick_threads: 2, long_threads: 4, max_quick: 16 << 10, max_long: 1 << 10, max_inline_keys: 64 }
    }
}

/// What is over in a blink, or begins with one.
enum Quick {
    /// Users' data.
    Data(Granted),
    /// A piece of a log, for members that lag.
    Log(ReadLog),
}

/// Reads a piece of a log, unless no worker has time for it, and tells the region.
fn answer_log_read(shared: &Shared, read: ReadLog, has_time: bool) {
    let ReadLog { region, peer, generation, term, low, high, max_bytes } = read;
    let read = || shared.engines.log.entries(region, peer, low, high, max_bytes);
    let entries = if has_time { read() } else { Ok(Vec::new()) };
    // A region that is gone needs no answer.
    let _ = shared
        .raft
        .force_send(region.0, Input::Completed(generation, Completion::LogRead { term, low, entries }).into());
}

/// The reads that wait for a worker.
pub(crate) struct Reads {
    quick: Jobs<Quick>,
    long: Jobs<Unfinished>,
    detour: Detour,
}

impl Reads {
    pub(crate) fn new(config: &ReadConfig, metrics: &StoreMetrics) -> Self {
        let queue = |queue| QueueMetrics {
            length: metrics.queue_length[queue].clone(),
            full: metrics.channel_full[queue].clone(),
        };
        let quick = Jobs::new(config.max_quick, queue(Queue::QuickRead));
        Self { detour: Detour::default(), quick, long: Jobs::new(config.max_long, queue(Queue::LongRead)) }
    }

    /// How many reads wait.
    pub(crate) fn waiting(&self) -> usize {
        self.quick.len() + self.long.len()
    }

    /// Does what waits first, the quick ones before the others. False when nothing does.
    pub(crate) fn step(shared: &Arc<Shared>) -> bool {
        let reads = &shared.reads;
        if let Some(read) = reads.quick.take() {
            Self::begin(shared, read);
        } else if let Some(read) = reads.long.take() {
            Self::finish(shared, read);
        } else {
            return false;
        }
        true
    }

    fn begin(shared: &Arc<Shared>, read: Quick) {
        guarded(shared, || {
            match read {
                Quick::Data(read) => read.begin(shared),
                Quick::Log(read) => answer_log_read(shared, read, true),
            }
            Ok(true)
        });
    }

    /// Has a worker read a piece of a region's log.
    pub(crate) fn read_log(shared: &Shared, read: ReadLog) {
        if let Err(PushError::Full(Quick::Log(read))) = shared.reads.quick.push(Quick::Log(read)) {
            answer_log_read(shared, read, false);
        }
    }

    fn finish(shared: &Shared, read: Unfinished) {
        guarded(shared, || {
            read.finish(shared);
            Ok(true)
        });
    }

    /// Serves quick reads on this thread until the queues are stopped.
    pub(crate) fn run_quick(shared: &Arc<Shared>) {
        shared.reads.quick.run(|read| Self::begin(shared, read));
    }

    /// Serves long reads on this thread until the queues are stopped.
    pub(crate) fn run_long(shared: &Arc<Shared>) {
        shared.reads.long.run(|read| Self::finish(shared, read));
    }

    /// Lets the workers go. Waiting clients hear that no answer comes.
    pub(crate) fn stop(&self) {
        self.quick.stop();
        self.long.stop();
    }
}

impl StoreHandle {
    /// Reads a region as it is at some moment between the call and its answer.
    ///
    /// The answer is `RegionNotFound` when the region is not here, `ServerIsBusy` when a queue is full, the deadline has passed or
    /// the store stops, `Invalid` when the answer would be too large or the data cannot be read; otherwise the region's.
    pub fn query(&self, request: ReadRequest, responder: AnswerResponder) {
        let ReadRequest { header, query, deadline, room, replica_read } = request;
        if let Some(error) = self.refusal() {
            return responder.respond(Err(error));
        }
        let mut asked = Asked::new(&self.shared, header, deadline, room, replica_read, responder);
        let Some(leased) = self.leased_for(&header) else { return self.ask_for_grant(asked, query) };
        let grant = leased.read_lease.grant();
        asked.counters = Some(Arc::clone(&leased.counters));
        self.shared.around.metrics.lease_reads.inc();
        let (detour, began) = (&self.shared.reads.detour, asked.since);
        if self.is_short(&query) && detour.is_over(began) {
            Granted { asked, query, grant }.begin(&self.shared);
            detour.note_read(began, self.now());
        } else {
            Granted { asked, query, grant }.queue(&self.shared.reads);
        }
    }

    /// Gives a linearizable snapshot of a region. Answers like [`query`](Self::query).
    pub fn read(&self, header: RequestHeader, responder: ReadResponder) {
        let give = |answer: Result<query::ReadAnswer, RequestError>| {
            responder.respond(answer.map(|answer| answer.found.into_snapshot()));
        };
        self.query(ReadRequest::new(header, Query::Snapshot), Responder::new(give));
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
