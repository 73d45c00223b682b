//! The workers that read.

use std::sync::Arc;

use bytes::Bytes;
use engine::{RegionSnapshot, StateRead};
use observe::StoreMetrics;
use observe::metrics::store::ProposalKind;
use region::{GrantResponder, Input, Read, ReadGrant, Request};
use runtime::clock::Clock;
use runtime::jobs::PushError;
use slog::error;
use types::{Instant, RegionDescriptor, RequestError, RequestHeader, planted};

use super::error::ReadError;
use super::look::{Look, Seen, seen_key, value};
use super::pairs::AnswerBudget;
use super::query::{AnswerResponder, Found, MemoryBudget, Query, ReadAnswer};
use super::walk::Slice;
use super::{Queues, Quick, Reads};
use crate::env::metrics;
use crate::regions::RequestKind;
use crate::regions::flow::Counters;

/// Who asked for a read, and what the metrics count.
pub(super) struct Asked {
    header: RequestHeader,
    deadline: Option<Instant>,
    room: AnswerBudget,
    replica_read: bool,
    /// The kind under which the read is counted, once the read has begun.
    kind: Option<RequestKind>,
    pub(super) since: Instant,
    /// The region's counters, if they came with a permit.
    pub(super) counters: Option<Arc<Counters>>,
    /// Whether an extent has ended under it.
    is_repeated: bool,
    responder: AnswerResponder,
    metrics: Arc<StoreMetrics>,
    clock: Arc<dyn Clock>,
}

impl Asked {
    pub(super) fn new(
        reads: &Reads,
        header: RequestHeader,
        deadline: Option<Instant>,
        room: Option<Arc<dyn MemoryBudget>>,
        replica_read: bool,
        responder: AnswerResponder,
    ) -> Self {
        let (metrics, clock) = (Arc::clone(&reads.env.metrics), Arc::clone(&reads.env.clock));
        metrics.proposals[ProposalKind::Read].inc();
        let since = clock.now();
        let room = room.map_or(AnswerBudget::Own, AnswerBudget::Shared);
        Self {
            header,
            deadline,
            room,
            replica_read,
            kind: None,
            since,
            counters: None,
            is_repeated: false,
            responder,
            metrics,
            clock,
        }
    }

    /// Whether the client waits no more.
    fn is_late(&self) -> bool {
        self.deadline.is_some_and(|deadline| self.clock.now() >= deadline)
    }

    fn respond(self, answer: Result<ReadAnswer, RequestError>) {
        let took = self.clock.now().since(self.since);
        self.metrics.request_duration[ProposalKind::Read].observe(took.as_secs_f64());
        self.responder.respond(answer);
    }

    /// The region does not serve it. The refusal was counted where it was made.
    fn refuse(self, error: RequestError) {
        self.respond(Err(error));
    }

    /// The workers do not serve it.
    fn turn_away(self, reason: &'static str) {
        let error = RequestError::ServerIsBusy { reason };
        metrics::refused(&self.metrics, &error);
        self.refuse(error);
    }

    fn answer(mut self, reads: &Reads, region: Arc<RegionDescriptor>, found: Found, seen: &Seen) {
        let counters = self.counters.take().unwrap_or_else(|| reads.regions.flows().open(region.id));
        counters.note_read(self.kind, || seen.range.clone(), seen.keys, seen.bytes);
        self.respond(Ok(ReadAnswer { region, found }));
    }

    fn fail(self, reads: &Reads, error: ReadError) {
        if let ReadError::Engine(error) = &error {
            error!(reads.env.logger, "the state engine cannot be read";
                "region_id" => self.header.region_id.0, "code" => error.code().0, "error" => %error);
        }
        self.refuse(error.into());
    }

    /// The region has changed under the read: its machine knows what it is now, or soon will.
    fn ask_again(mut self, reads: &Reads, query: Query) {
        if std::mem::replace(&mut self.is_repeated, true) {
            return self.turn_away("the region changes faster than it can be read");
        }
        reads.ask_for_grant(self, query);
    }
}

/// A read that its region has confirmed.
pub(super) struct Granted {
    pub(super) asked: Asked,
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
            read.asked.turn_away(reason);
        }
    }

    /// Reads for a blink. Most reads are over then.
    pub(super) fn begin(self, reads: &Reads) {
        let Self { mut asked, query, grant: ReadGrant { range_guard, applied } } = self;
        asked.kind = query.kind();
        if asked.is_late() {
            return asked.turn_away(LATE);
        }
        let (state, descriptor) = (&reads.env.engines.state, Arc::clone(&range_guard.descriptor));
        if let Query::Get { family, key } = query {
            // Without a snapshot, which would take a lock that all of the engine's readers and writers share.
            let data: Arc<dyn StateRead> = state.clone();
            let region = RegionSnapshot { descriptor, applied, data };
            let read = value(&region, family, &key).and_then(|value| {
                asked.room.take_at_once(value.as_ref().map_or(0, Bytes::len))?;
                Ok(value)
            });
            if range_guard.has_ended() && !planted!("clock-before-read") {
                return asked.ask_again(reads, Query::Get { family, key });
            }
            return match read {
                Ok(value) => {
                    let seen = seen_key(&key, value.as_ref());
                    asked.answer(reads, region.descriptor, Found::Value(value), &seen);
                }
                Err(error) => asked.fail(reads, error),
            };
        }
        let region = RegionSnapshot { descriptor, applied, data: state.snapshot() };
        // Behind the snapshot (V1): later changes of the region are not in the snapshot.
        if range_guard.has_ended() {
            return asked.ask_again(reads, query);
        }
        let look = match query {
            Query::Get { .. } => unreachable!("it was answered"),
            Query::Snapshot => {
                let descriptor = Arc::clone(&region.descriptor);
                // What the caller reads is unknown. But the region is in use, and must not count as quiet.
                let seen = Seen { range: descriptor.range.clone(), keys: 0, bytes: 0 };
                return asked.answer(reads, descriptor, Found::Snapshot(region), &seen);
            }
            Query::MultiGet { family, keys } => Look::at_keys(family, keys, asked.room.clone()),
            Query::Scan(scan) => Look::at_pairs(scan, asked.room.clone()),
            Query::Checksum { ranges } => Look::at_everything(ranges),
        };
        let Some(unfinished) = (Unfinished { asked, region, look }).go_on(reads, Slice::QUICK) else { return };
        match reads.queues.long.push(unfinished) {
            Ok(()) => {}
            Err(PushError::Full(read)) => read.asked.turn_away("too many long reads wait"),
            Err(PushError::Stopped(read)) => read.asked.turn_away(STOPPED),
        }
    }
}

/// A read that goes on, on the snapshot on which it began.
pub(super) struct Unfinished {
    asked: Asked,
    region: RegionSnapshot,
    look: Look,
}

impl Unfinished {
    /// Reads for a slice, and answers if that was the last one.
    fn go_on(mut self, reads: &Reads, slice: Slice) -> Option<Self> {
        match self.look.go_on(&self.region, slice) {
            Ok(false) => return Some(self),
            Ok(true) => {
                let (found, seen) = self.look.end();
                self.asked.answer(reads, self.region.descriptor, found, &seen);
            }
            Err(error) => self.asked.fail(reads, error),
        }
        None
    }

    /// Reads to the end, unless the client waits no more or the store stops.
    pub(super) fn finish(mut self, reads: &Reads) {
        loop {
            if self.asked.is_late() {
                return self.asked.turn_away(LATE);
            }
            if reads.queues.long.is_stopped() {
                return self.asked.turn_away(STOPPED);
            }
            match self.go_on(reads, Slice::LONG) {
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
    pub(super) fn ask_for_grant(&self, asked: Asked, query: Query) {
        let (header, metrics) = (asked.header, Arc::clone(&asked.metrics));
        let request = if asked.replica_read { Request::ReplicaRead } else { Request::Read };
        metrics.read_index_pending.inc();
        // Not the store itself: a read that waits must not keep it open.
        let queues = Arc::clone(&self.queues);
        let responder = GrantResponder::new(move |granted| {
            metrics.read_index_pending.dec();
            match granted {
                Ok(grant) => Granted { asked, query, grant }.queue(&queues),
                Err(error) => asked.refuse(error),
            }
        });
        self.router.ask(header.region_id, Input::Request(request(Read { header, responder })));
    }
}
