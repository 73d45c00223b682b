//! The functions of a store's handle for reads.

use std::borrow::Borrow;
use std::sync::Arc;

use bytes::Bytes;
use types::{ColumnFamily, Instant, RegionDescriptor, RegionId, RequestError, RequestHeader, Responder, Term};

use super::StoreHandle;
use crate::reads::query::{AnswerResponder, Query, ReadAnswer, ReadRequest, ReadResponder};
use crate::reads::{FastRead, UncheckedRead};

impl StoreHandle {
    /// Reads a region as it is at some moment between the call and its answer.
    ///
    /// The answer is `RegionNotFound` when the region is not here, `ServerIsBusy` when a queue is full, the deadline
    /// has passed or the store stops, `Invalid` when the answer would be too large or the data cannot be read;
    /// otherwise the region's.
    pub fn query(&self, request: ReadRequest, responder: AnswerResponder) {
        self.parts.reads.query(request, responder);
    }

    /// Gives a linearizable snapshot of a region. Answers like [`query`](Self::query).
    pub fn read(&self, header: RequestHeader, responder: ReadResponder) {
        let give = |answer: Result<ReadAnswer, RequestError>| {
            responder.respond(answer.map(|answer| answer.found.into_snapshot()));
        };
        self.query(ReadRequest::new(header, Query::Snapshot), Responder::new(give));
    }

    /// Answers when this store's replica has applied all that its region has committed before the call (V6).
    pub fn catch_up(&self, header: RequestHeader, deadline: Instant, responder: Responder<Result<(), RequestError>>) {
        let request =
            ReadRequest { deadline: Some(deadline), replica_read: true, ..ReadRequest::new(header, Query::Snapshot) };
        let give = |answer: Result<ReadAnswer, RequestError>| responder.respond(answer.map(drop));
        self.parts.reads.query_any_kind(request, Responder::new(give));
    }

    /// The term in which this store holds the lease of a region at this moment.
    pub fn lease(&self, region: RegionId) -> Option<Term> {
        self.parts.reads.lease(region)
    }

    /// The region of a request, if the store has it in the request's version. Under a read lease this takes no lock
    /// (V3).
    pub fn addressed_region(&self, header: &RequestHeader) -> Option<Arc<RegionDescriptor>> {
        self.parts.reads.addressed_region(header)
    }

    /// Reads a key on this thread, if this store holds the lease of the key's region. After `None` the caller must use
    /// [`query`](Self::query), which also names all errors.
    pub fn get_leased(&self, family: ColumnFamily, key: &Bytes) -> Option<Option<Bytes>> {
        FastRead::begin(self, family, key)?.read_engine(self).finish(self)
    }
}

impl<K: Borrow<Bytes>> FastRead<K> {
    /// Checks the lease of the key's region. `None` when the lease does not hold, or this thread may not read.
    pub fn begin(store: &StoreHandle, family: ColumnFamily, key: K) -> Option<Self> {
        store.parts.reads.begin_fast(family, key)
    }

    /// Reads the engine.
    pub fn read_engine(self, store: &StoreHandle) -> UncheckedRead<K> {
        store.parts.reads.read_fast(self)
    }
}

impl<K: Borrow<Bytes>> UncheckedRead<K> {
    /// Checks the range guard, and counts the read. `None` when the guard has ended or the engine has failed.
    pub fn finish(self, store: &StoreHandle) -> Option<Option<Bytes>> {
        store.parts.reads.finish_fast(self)
    }
}
