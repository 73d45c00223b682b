//! A read from its request to its answer: it waits for a grant, reads a first slice, and goes on if that was not all.

use std::sync::Arc;

use bytes::Bytes;
use engine::{DiskUsage, RegionSnapshot, ends};
use layer::ReadError;
use layer::slow::{Phase, Phases};
use observe::StoreMetrics;
use observe::metrics::store::ProposalKind;
use proto::backup::Page;
use region::{GrantResponder, Input, Read, ReadGrant, Request};
use runtime::clock::Clock;
use runtime::jobs::PushError;
use types::{
    Instant, KeyRange, RegionDescriptor, RequestError, RequestHeader, Responder, Ttl, WriteResult, planted, successor,
};

use super::cursor::{Cursor, ReadStats, check_key};
use super::exports::OpenPage;
use super::pairs::AnswerBudget;
use super::query::{AnswerResponder, Found, MemoryBudget, Query, ReadAnswer};
use super::scanner::Slice;
use super::unchecked::{self, Value};
use super::unexpired::Unexpired;
use super::{Long, Queues, Quick, Reads};
use crate::env::{Env, metrics};
use crate::expiry::DueKeys;
use crate::regions::{Leased, RequestKind};

/// Most entries that one read waits for, to delete the due keys in its way. Then it is refused as busy, and its next
/// try goes on.
const MAX_EXPIRIES: u8 = 64;

/// The clock and the metrics of reads. A read borrows them: all threads would contend for their reference counts.
pub(super) struct Meter {
    metrics: Arc<StoreMetrics>,
    clock: Arc<dyn Clock>,
}

impl Meter {
    pub(super) fn new(env: &Env) -> Self {
        Self { metrics: Arc::clone(&env.metrics), clock: Arc::clone(&env.clock) }
    }
}

/// A read that is not answered yet.
pub(super) struct PendingRead {
    header: RequestHeader,
    deadline: Option<Instant>,
    budget: AnswerBudget,
    replica_read: bool,
    /// The kind under which the read is counted, once the read has begun.
    kind: Option<RequestKind>,
    pub(super) since: Instant,
    /// When the region's machine has granted or refused the read. Under a lease it is `since`.
    confirmed: Instant,
    /// The read lease, with the region's counters, if the read began under a lease.
    pub(super) leased: Option<Arc<Leased>>,
    /// Whether a range guard has ended under the read.
    is_repeated: bool,
    /// How many entries have deleted due keys for the read, and the time of the first one.
    expiries: u8,
    expiry_ms: u64,
    responder: AnswerResponder,
}

impl PendingRead {
    pub(super) fn new(
        meter: &Meter,
        header: RequestHeader,
        deadline: Option<Instant>,
        budget: Option<Arc<dyn MemoryBudget>>,
        replica_read: bool,
        responder: AnswerResponder,
    ) -> Self {
        meter.metrics.proposals[ProposalKind::Read].inc();
        let since = meter.clock.now();
        let budget = budget.map_or(AnswerBudget::Own, AnswerBudget::Shared);
        Self {
            header,
            deadline,
            budget,
            replica_read,
            kind: None,
            since,
            confirmed: since,
            leased: None,
            is_repeated: false,
            expiries: 0,
            expiry_ms: 0,
            responder,
        }
    }

    /// Whether the client waits no more.
    fn is_late(&self, meter: &Meter) -> bool {
        self.deadline.is_some_and(|deadline| meter.clock.now() >= deadline)
    }

    fn respond(self, meter: &Meter, answer: Result<ReadAnswer, RequestError>) {
        let took = meter.clock.now().since(self.since);
        meter.metrics.request_duration[ProposalKind::Read].observe(took.as_secs_f64());
        if self.confirmed == self.since {
            return self.responder.respond(answer);
        }
        let phases = Phases::default().with(Phase::Leader, self.confirmed.since(self.since));
        phases.hand_over(|| self.responder.respond(answer));
    }

    /// The region does not serve it. The refusal was counted where it was made.
    fn refuse(self, meter: &Meter, error: RequestError) {
        self.respond(meter, Err(error));
    }

    /// The workers do not serve it.
    fn refuse_as_busy(self, meter: &Meter, reason: &'static str) {
        let error = RequestError::ServerIsBusy { reason };
        metrics::refused(&meter.metrics, &error);
        self.refuse(meter, error);
    }

    /// Counts the read as load of its region. Only a sampled read needs its range.
    fn count(&self, reads: &Reads, region: &RegionDescriptor, range: impl FnOnce() -> KeyRange, keys: u64, bytes: u64) {
        match &self.leased {
            Some(leased) => leased.counters.note_read(self.kind, range, keys, bytes),
            None => reads.regions.flows().open(region.id).note_read(self.kind, range, keys, bytes),
        }
    }

    fn answer(self, reads: &Reads, region: Arc<RegionDescriptor>, found: Found, stats: ReadStats) {
        self.count(reads, &region, || stats.range, stats.keys, stats.bytes);
        self.respond(reads.meter(), Ok(ReadAnswer { region, found }));
    }

    /// A backup is no load of its region: it must not make the coordinator move or split the region.
    fn answer_page(self, meter: &Meter, region: Arc<RegionDescriptor>, page: Page) {
        self.respond(meter, Ok(ReadAnswer { region, found: Found::Page(page) }));
    }

    fn answer_get(self, reads: &Reads, region: Arc<RegionDescriptor>, key: &Bytes, value: Value) {
        let value = check_key(&region, key).and_then(|()| {
            let value = value?;
            self.budget.take_at_once(value.as_ref().map_or(0, Bytes::len))?;
            Ok(value)
        });
        match value {
            Ok(value) => {
                let bytes = value.as_ref().map_or(0, |value| (key.len() + value.len()) as u64);
                let range = || KeyRange { start: key.clone(), end: successor(key) };
                self.count(reads, &region, range, value.is_some().into(), bytes);
                self.respond(reads.meter(), Ok(ReadAnswer { region, found: Found::Value(value) }));
            }
            Err(error) => self.fail(reads, error),
        }
    }

    fn fail(self, reads: &Reads, error: ReadError) {
        let queues = Arc::clone(&reads.queues);
        reads.repair.refuse(self.header.region_id, error, move |error| self.refuse(&queues.meter, error));
    }

    /// The time at which the read must meet no due key, if its region may have one. A repeated read keeps its time:
    /// otherwise further keys would be due at each try.
    fn due_time(&self, reads: &Reads, query: &Query) -> Option<u64> {
        if matches!(query, Query::Export(_) | Query::Snapshot) {
            return None;
        }
        match &self.leased {
            _ if self.expiries > 0 => Some(self.expiry_ms),
            Some(leased) => reads.expiry.due_time(&leased.counters),
            None => reads.expiry.due_time(&reads.regions.flows().open(self.header.region_id)),
        }
    }

    /// Has due keys deleted, and then reads again under the same grant: the data only get newer (X3).
    fn expire(mut self, reads: &Reads, query: Query, grant: ReadGrant, due: &mut DueKeys) {
        // On a full disk, deletes wait for room. Many readers would fill that queue with the same keys, so they take
        // turns. A get costs no more than a client's delete of its key (D18).
        let needs_turn = reads.disk.found() != DiskUsage::Ample && (self.expiries > 0 || due.len() > 1);
        let turn = needs_turn.then(|| reads.regions.flows().open(self.header.region_id));
        if self.expiries >= MAX_EXPIRIES || turn.as_ref().is_some_and(|counters| !counters.ends.take_turn()) {
            return self.refuse_as_busy(reads.meter(), "the read has met many expired keys, which are being deleted");
        }
        self.expiries += 1;
        self.expiry_ms = due.now_ms;
        let header = self.header;
        let queues = Arc::clone(&reads.queues);
        let go_on = move |result: WriteResult| {
            turn.iter().for_each(|counters| counters.ends.end_turn());
            match result {
                Ok(_) => Granted { pending: self, query, grant }.queue(&queues),
                Err(RequestError::Undetermined { reason }) => self.refuse_as_busy(&queues.meter, reason),
                Err(error) => self.refuse(&queues.meter, error),
            }
        };
        due.propose(&reads.router, header, Responder::new(go_on));
    }

    /// The region has changed under the read: its machine knows what it is now, or soon will.
    fn ask_again(mut self, reads: &Reads, query: Query) {
        let was_repeated = std::mem::replace(&mut self.is_repeated, true);
        if was_repeated {
            return self.refuse_as_busy(reads.meter(), "the region changes faster than it can be read");
        }
        reads.ask_for_grant(self, query);
    }
}

/// A read that its region has confirmed.
pub(super) struct Granted {
    pub(super) pending: PendingRead,
    pub(super) query: Query,
    pub(super) grant: ReadGrant,
}

impl Granted {
    /// Hands the read to the quick workers.
    pub(super) fn queue(self, queues: &Queues) {
        let (reason, refused) = match queues.quick.push(Quick::Data(self)) {
            Ok(()) => return,
            Err(PushError::Full(read)) => ("too many reads wait", read),
            Err(PushError::Stopped(read)) => (STOPPED, read),
        };
        if let Quick::Data(read) = refused {
            read.pending.refuse_as_busy(&queues.meter, reason);
        }
    }

    /// Reads the first slice. Most reads are over then.
    pub(super) fn begin(self, reads: &Reads) {
        let Self { mut pending, query, grant } = self;
        let meter = reads.meter();
        pending.kind = query.kind();
        if pending.is_late(meter) {
            return pending.refuse_as_busy(meter, LATE);
        }
        let state = &*reads.env.engines.state;
        let now_ms = if reads.expiry.has_ends() { pending.due_time(reads, &query) } else { None };
        // The end before the value: a value that is written in between is not due yet. A due key takes the way of the
        // other queries.
        let is_due = |key| now_ms.is_some_and(|now_ms| ends::is_due(state, key, now_ms).unwrap_or(true));
        if let Query::Get { family, key } = &query
            && !is_due(key)
        {
            return match unchecked::get(grant, state, *family, key).check() {
                Some((grant, value)) => pending.answer_get(reads, grant.range_guard.descriptor, key, value),
                None => pending.ask_again(reads, query),
            };
        }
        let Some((grant, data)) = unchecked::snapshot(grant, state).check() else {
            return pending.ask_again(reads, query);
        };
        let expiring = now_ms.map(|now_ms| {
            let snapshot = Arc::new(Unexpired::new(Arc::clone(&data), DueKeys::new(&reads.env, now_ms)));
            Box::new(Expiring { snapshot, query: query.clone(), grant: grant.clone() })
        });
        let data = expiring.as_ref().map_or(data, |expiring| expiring.snapshot.clone());
        let mut region = RegionSnapshot { descriptor: grant.range_guard.descriptor, applied: grant.applied, data };
        let mut page = None;
        let cursor = match query {
            Query::Get { family, key } => Cursor::Get { family, key, found: None },
            Query::Ttl { key } => match reads.expiry.switch.check() {
                Ok(()) => Cursor::Ttl { key, now_ms: reads.expiry.time().map(|time| time.now_ms), found: Ttl::Absent },
                Err(error) => return pending.refuse(meter, error),
            },
            Query::Snapshot => {
                let descriptor = Arc::clone(&region.descriptor);
                // What the caller reads is unknown. But the region is in use, and must not count as quiet.
                let stats = ReadStats { range: descriptor.range.clone(), keys: 0, bytes: 0 };
                return pending.answer(reads, descriptor, Found::Snapshot(region), stats);
            }
            Query::MultiGet { family, keys } => Cursor::multi_get(family, keys, pending.budget.clone()),
            Query::Scan(scan) => Cursor::scan(scan, pending.budget.clone()),
            Query::EncodedScan(scan) => Cursor::encoded_scan(scan, pending.budget.clone()),
            Query::Checksum { ranges } => Cursor::checksum(ranges),
            Query::Export(export) => match reads.exports.open(export, region.clone(), meter.clock.now()) {
                Ok(Some((snapshot, scan, open))) => {
                    (region, page) = (snapshot, Some(open));
                    Cursor::scan(scan, pending.budget.clone())
                }
                Ok(None) => {
                    return pending.answer_page(meter, region.descriptor, Page { is_lost: true, ..Page::default() });
                }
                Err(error) => return pending.fail(reads, error),
            },
        };
        let Some(unfinished) = (Unfinished { pending, region, cursor, page, expiring }).advance(reads, Slice::QUICK)
        else {
            return;
        };
        match reads.queues.long.push(Long::Data(unfinished)) {
            Err(PushError::Full(Long::Data(read))) => read.pending.refuse_as_busy(meter, "too many long reads wait"),
            Err(PushError::Stopped(Long::Data(read))) => read.pending.refuse_as_busy(meter, STOPPED),
            _ => {}
        }
    }
}

/// A read that goes on, on the snapshot on which it began.
pub(super) struct Unfinished {
    pending: PendingRead,
    region: RegionSnapshot,
    cursor: Cursor,
    /// Only for a backup.
    page: Option<OpenPage>,
    /// Only in a region that may have a due key.
    expiring: Option<Box<Expiring>>,
}

/// The due keys that a read has met, and all that its next try needs.
struct Expiring {
    snapshot: Arc<Unexpired>,
    query: Query,
    grant: ReadGrant,
}

impl Unfinished {
    /// Reads for a slice, and answers if that was the last one.
    fn advance(mut self, reads: &Reads, slice: Slice) -> Option<Self> {
        match self.cursor.advance(&self.region, slice) {
            Ok(false) => return Some(self),
            Ok(true) => {
                let expiring = self.expiring.filter(|expiring| !expiring.snapshot.due.lock().is_empty());
                planted!("read-hides-key", expiring = None);
                if let Some(expiring) = expiring {
                    let Expiring { snapshot, query, grant } = *expiring;
                    self.pending.expire(reads, query, grant, &mut snapshot.due.lock());
                    return None;
                }
                let (found, stats) = self.cursor.end();
                match self.page.map(|page| (page, reads.expiry.time().map_or(0, |time| time.now_ms))) {
                    Some((page, now_ms)) => match reads.exports.close(page, &self.region, found) {
                        Ok(page) => {
                            self.pending.answer_page(reads.meter(), self.region.descriptor, Page { now_ms, ..page })
                        }
                        Err(error) => self.pending.fail(reads, error),
                    },
                    None => self.pending.answer(reads, self.region.descriptor, found, stats),
                }
            }
            Err(error) => self.pending.fail(reads, error),
        }
        None
    }

    /// Reads to the end, unless the client waits no more or the store stops.
    pub(super) fn finish(mut self, reads: &Reads) {
        let meter = reads.meter();
        loop {
            if self.pending.is_late(meter) {
                return self.pending.refuse_as_busy(meter, LATE);
            }
            if reads.queues.long.is_stopped() {
                return self.pending.refuse_as_busy(meter, STOPPED);
            }
            match self.advance(reads, Slice::LONG) {
                Some(unfinished) => self = unfinished,
                None => return,
            }
        }
    }
}

const LATE: &str = "the deadline of the read has passed";
const STOPPED: &str = "the store is stopping";

impl Reads {
    /// Asks a region's machine to confirm a read, which then goes to a worker.
    pub(super) fn ask_for_grant(&self, mut pending: PendingRead, query: Query) {
        let header = pending.header;
        let request = if pending.replica_read { Request::ReplicaRead } else { Request::Read };
        self.env.metrics.read_index_pending.inc();
        // Not the store itself: a read that waits must not keep it open.
        let queues = Arc::clone(&self.queues);
        let responder = GrantResponder::new(move |granted| {
            queues.meter.metrics.read_index_pending.dec();
            pending.confirmed = queues.meter.clock.now();
            match granted {
                Ok(grant) => Granted { pending, query, grant }.queue(&queues),
                Err(error) => pending.refuse(&queues.meter, error),
            }
        });
        self.router.ask(header.region_id, Input::Request(request(Read { header, responder })));
    }
}
