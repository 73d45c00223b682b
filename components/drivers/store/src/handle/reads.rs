//! The functions of a store's handle for reads.

use bytes::Bytes;
use types::{ColumnFamily, RegionId, RequestError, RequestHeader, Responder, Term};

use super::StoreHandle;
use crate::reads::query::{AnswerResponder, Query, ReadAnswer, ReadRequest, ReadResponder};

impl StoreHandle {
    /// Reads a region as it is at some moment between the call and its answer.
    ///
    /// The answer is `RegionNotFound` when the region is not here, `ServerIsBusy` when a queue is full, the deadline has passed or
    /// the store stops, `Invalid` when the answer would be too large or the data cannot be read; otherwise the region's.
    pub fn query(&self, request: ReadRequest, responder: AnswerResponder) {
        self.shared.reads.query(request, responder);
    }

    /// Gives a linearizable snapshot of a region. Answers like [`query`](Self::query).
    pub fn read(&self, header: RequestHeader, responder: ReadResponder) {
        let give = |answer: Result<ReadAnswer, RequestError>| {
            responder.respond(answer.map(|answer| answer.found.into_snapshot()));
        };
        self.query(ReadRequest::new(header, Query::Snapshot), Responder::new(give));
    }

    /// The term in which this store holds the lease of a region at this moment.
    pub fn lease(&self, region: RegionId) -> Option<Term> {
        self.shared.reads.lease(region)
    }

    /// Reads a key on this thread, if this store holds the lease of the key's region. After `None` the caller must use
    /// [`query`](Self::query), which also names all errors.
    pub fn get_leased(&self, family: ColumnFamily, key: &Bytes) -> Option<Option<Bytes>> {
        self.shared.reads.get_leased(family, key)
    }
}
