//! The traits by which a raw request of TiKV's protocol becomes a `Plan`: a request to a region, and a function that
//! builds the answer.

use node::agent::Purpose;
use node::serve::{Request, Response};
use observe::metrics::server::RequestType;
use proto::convert::Refusal;
use proto::kvrpcpb::Context;
use proto::log::Command;
use store::{Query, StoreHandle};
use types::{ColumnFamily, KeyRange, RequestError, RequestHeader};

/// The protobuf message of a raw request. The table in `messages.rs` implements this trait for each one.
pub(crate) trait RawMessage: Clone + Send + 'static {
    /// The type of the request's response.
    type Response: RawResponse;
    /// The request's label in the metrics.
    const KIND: RequestType;
    /// Says whether the request reads, writes or deletes. That matters in a cluster that is not raw (T21). A
    /// transactional cluster refuses most raw requests. A new cluster is neither raw nor transactional yet: a raw write
    /// makes it raw for good, but a read or a delete does not.
    const PURPOSE: Purpose;

    /// Returns the context, which names the region.
    fn context(&self) -> Option<&Context>;
}

/// A raw request of a client.
pub(crate) trait RawRequest: RawMessage {
    /// Whether all clients of this read retry after "busy". Other reads get "not leader" in its place, because some of
    /// TiKV's clients give up.
    const WAITS_WHEN_BUSY: bool = false;

    /// Returns how many bytes of keys and values the request writes.
    fn write_bytes(&self) -> usize {
        0
    }

    /// Returns whether a response says that a compare has failed.
    fn is_conflict(_: &Self::Response) -> bool {
        false
    }

    /// Converts the request into its plan.
    ///
    /// # Errors
    /// When the request is invalid, whatever the state of the region is.
    fn plan(self, target: &Target<'_>) -> Result<Plan<Self::Response>, RequestError>;
}

/// The answer to a raw request.
pub(crate) trait RawResponse: prost::Message + Default + Send + 'static {
    /// Returns the response for a request that was not served.
    fn refused(refusal: Refusal) -> Self;
}

/// A request for [`node::serve`], and the function that turns the region's response into the client's answer.
pub(crate) struct Plan<R> {
    pub(crate) request: Request,
    pub(crate) answer: fn(Response) -> R,
}

impl<R> Plan<R> {
    pub(crate) fn write(command: Command, answer: fn(Response) -> R) -> Self {
        Self { request: Request::Write(command), answer }
    }

    pub(crate) fn read(query: Query, answer: fn(Response) -> R) -> Self {
        Self { request: Request::Read(query), answer }
    }
}

/// The region that a request is meant for.
pub(crate) struct Target<'a> {
    pub(crate) header: &'a RequestHeader,
    pub(crate) store: &'a StoreHandle,
}

impl Target<'_> {
    /// Returns the region's range, if the store has the region in the version that the request names.
    pub(crate) fn range(&self) -> Option<KeyRange> {
        self.store.addressed_region(self.header).map(|region| region.range.clone())
    }
}

/// Parses the name of a column family in a request.
pub(crate) fn column_family(name: &str) -> Result<ColumnFamily, RequestError> {
    name.parse().map_err(|error: types::column_family::UnknownColumnFamily| invalid(error.to_string()))
}

pub(crate) fn invalid(reason: impl Into<String>) -> RequestError {
    RequestError::Invalid { reason: reason.into() }
}
