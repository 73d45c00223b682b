//! How a raw request of the protocol becomes a request to a region.

use node::agent::Purpose;
use node::serve::{Request, Response};
use observe::metrics::server::RequestType;
use proto::convert::Refusal;
use proto::kvrpcpb::Context;
use proto::log::Command;
use store::{Query, StoreHandle};
use types::{ColumnFamily, KeyRange, RequestError, RequestHeader};

/// The message of a raw request. `messages` has a row for each.
pub(crate) trait RawMessage: Clone + Send + 'static {
    /// Its answer.
    type Response: RawResponse;
    /// Its label in the metrics.
    const KIND: RequestType;
    /// The meaning of the request for the kind of the cluster (T21).
    const PURPOSE: Purpose;

    /// The context, which names the region.
    fn context(&self) -> Option<&Context>;
}

/// A raw request of a client.
pub(crate) trait RawRequest: RawMessage {
    /// Whether all clients of this read try again after "busy". Some of TiKV's clients give up.
    const WAITS_WHEN_BUSY: bool = false;

    /// How many bytes of keys and values it wants to write.
    fn write_bytes(&self) -> usize {
        0
    }

    /// Whether an answer says that a compare has failed.
    fn is_conflict(_: &Self::Response) -> bool {
        false
    }

    /// The request to the region.
    ///
    /// # Errors
    /// When the request is wrong in itself.
    fn plan(self, target: &Target<'_>) -> Result<Plan<Self::Response>, RequestError>;
}

/// The answer to a raw request.
pub(crate) trait RawResponse: prost::Message + Default + Send + 'static {
    /// The answer of a request that was not served.
    fn refused(refusal: Refusal) -> Self;
}

/// A request for the [entrance](node::serve), and how its response becomes the client's answer.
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
    /// The region's range, if the store knows the region as the request does.
    pub(crate) fn range(&self) -> Option<KeyRange> {
        self.store.addressed_region(self.header).map(|region| region.range.clone())
    }
}

/// The column family that a request names.
pub(crate) fn column_family(name: &str) -> Result<ColumnFamily, RequestError> {
    name.parse().map_err(|error: types::column_family::UnknownColumnFamily| invalid(error.to_string()))
}

pub(crate) fn invalid(reason: impl Into<String>) -> RequestError {
    RequestError::Invalid { reason: reason.into() }
}
