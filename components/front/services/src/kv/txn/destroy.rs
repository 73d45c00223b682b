//! `UnsafeDestroyRange`: a client asks every store to delete all versions and locks of a range.
//!
//! A store handles each region that it has a peer of, and calls that region's leader. If each store handled only the
//! regions that it leads, a region could be skipped: its leadership might move from a store that is yet to come to one
//! that is done (T15).

use std::sync::Arc;

use futures::{StreamExt, TryStreamExt, stream};
use mvcc::key;
use node::agent::Purpose;
use observe::metrics::server::RequestType;
use proto::kvrpcpb::{UnsafeDestroyRangeRequest, UnsafeDestroyRangeResponse};
use rights::{Keys, Need};
use store::StoreHandle;
use types::{KeyRange, RequestError};

use super::range_deletes::plain_range;
use crate::access::Access;
use crate::kv::evaluate::{Evaluator, InFlight, refused};
use crate::kv::header::request_header;
use crate::kv::moves::ask;

/// One request works on at most this many regions at a time.
const CONCURRENCY: usize = 16;

/// Deletes the range in the store's regions. Clients do not retry after any error, but the user may repeat the request.
pub(in crate::kv) async fn destroy_range(
    evaluator: &Arc<Evaluator>,
    access: &Access,
    request: UnsafeDestroyRangeRequest,
) -> UnsafeDestroyRangeResponse {
    let _in_flight = InFlight::new(evaluator, RequestType::UnsafeDestroyRange);
    let Err(error) = try_destroy(evaluator, access, request).await else {
        return UnsafeDestroyRangeResponse::default();
    };
    evaluator.metrics.failures[RequestType::UnsafeDestroyRange].inc();
    UnsafeDestroyRangeResponse { region_error: None, error: error.to_string() }
}

async fn try_destroy(
    evaluator: &Evaluator,
    access: &Access,
    request: UnsafeDestroyRangeRequest,
) -> Result<(), txn::Error> {
    let admitted = async {
        access.authorize(Need::Write(Keys::Range(&request.start_key, &request.end_key))).map_err(refused)?;
        request_header(request.context.as_ref(), evaluator.store_id())?;
        let ticket = evaluator.admit()?;
        ask(|responder| evaluator.kind.check(Purpose::Transaction, responder)).await?;
        Ok::<_, RequestError>((ticket, evaluator.attached()?))
    };
    let (_ticket, transactions) = admitted.await.map_err(txn::Error::Request)?;
    let parts = parts(evaluator.store(), &key::encode_range(&request.start_key, &request.end_key));
    let parts = parts.map_err(txn::Error::Request)?;
    let keeps_versions = transactions.keeps_range_deletes().await?;
    let client = transactions.client();
    let delete = |part| async move {
        if keeps_versions { client.delete_range(part).await } else { client.destroy_range(part).await }
    };
    stream::iter(parts).map(Ok).try_for_each_concurrent(CONCURRENCY, delete).await
}

/// Returns the parts of an encoded range that lie in the store's regions, with their keys decoded.
fn parts(store: &StoreHandle, range: &KeyRange) -> Result<Vec<KeyRange>, RequestError> {
    let mut parts = Vec::new();
    let mut rest = range.clone();
    while let Some(view) = store.region_before(&rest.end) {
        let part = view.descriptor.range.intersect(&rest);
        if part.is_empty() {
            break;
        }
        parts.extend(plain_range(&part)?);
        if part.start == rest.start {
            break;
        }
        rest.end = part.start;
    }
    Ok(parts)
}
