//! `UnsafeDestroyRange`: a client asks every store to delete all versions and locks of a range.
//!
//! A store calls the leader of each region that it has a peer of. If a store took only the regions that it leads, a change of leader
//! between two stores' turns would skip a region (T15).

use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use mvcc::key;
use node::agent::Purpose;
use observe::metrics::server::RequestType;
use proto::kvrpcpb::{UnsafeDestroyRangeRequest, UnsafeDestroyRangeResponse};
use store::StoreHandle;
use types::{KeyRange, RequestError};

use crate::kv::evaluate::{Evaluator, InFlight};
use crate::kv::header::request_header;
use crate::kv::moves::ask;

/// Most regions that one request works on at a time.
const CONCURRENCY: usize = 16;

/// Deletes the range in the store's regions. Clients take every error as final, and the user may repeat the request.
pub(in crate::kv) async fn destroy_range(
    evaluator: &Arc<Evaluator>,
    request: UnsafeDestroyRangeRequest,
) -> UnsafeDestroyRangeResponse {
    let _in_flight = InFlight::new(evaluator, RequestType::UnsafeDestroyRange);
    let Err(error) = try_destroy(evaluator, request).await else { return UnsafeDestroyRangeResponse::default() };
    evaluator.metrics.failures[RequestType::UnsafeDestroyRange].inc();
    UnsafeDestroyRangeResponse { region_error: None, error: error.to_string() }
}

async fn try_destroy(evaluator: &Evaluator, request: UnsafeDestroyRangeRequest) -> Result<(), txn::Error> {
    let admitted = async {
        request_header(request.context.as_ref(), evaluator.store_id())?;
        let ticket = evaluator.admit()?;
        ask(|responder| evaluator.kind.check(Purpose::Transaction, responder)).await?;
        Ok::<_, RequestError>((ticket, evaluator.attached()?.client()))
    };
    let (_ticket, client) = admitted.await.map_err(txn::Error::Request)?;
    let parts = parts(evaluator.store(), &key::encode_range(&request.start_key, &request.end_key));
    let parts = parts.map_err(txn::Error::Request)?;
    stream::iter(parts).map(Ok).try_for_each_concurrent(CONCURRENCY, |part| client.destroy_range(part)).await
}

/// The parts of an encoded range that lie in the store's regions, as plain ranges.
fn parts(store: &StoreHandle, range: &KeyRange) -> Result<Vec<KeyRange>, RequestError> {
    let mut parts = Vec::new();
    let mut rest = range.clone();
    while let Some(view) = store.region_before(&rest.end) {
        let part = view.descriptor.range.intersect(&rest);
        if part.is_empty() {
            break;
        }
        let start = plain(&part.start)?;
        let end = plain(&part.end)?;
        // The row of the empty key may be a border. As a plain end it would mean "no end"; and no key lies before it.
        if part.end.is_empty() || !end.is_empty() {
            parts.push(KeyRange { start, end });
        }
        if part.start == rest.start {
            break;
        }
        rest.end = part.start;
    }
    Ok(parts)
}

fn plain(border: &Bytes) -> Result<Bytes, RequestError> {
    let no_row = || RequestError::Invalid { reason: format!("the border {border:?} of a region is no encoded key") };
    if border.is_empty() { Ok(Bytes::new()) } else { key::decode(border).ok_or_else(no_row) }
}
