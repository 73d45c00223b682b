//! Serves `SplitRegion`, by which clients split regions where they expect load.

use mvcc::key::encode;
use proto::convert::Refusal;
use proto::kvrpcpb::{KeyError, SplitRegionRequest, SplitRegionResponse};
use proto::metapb;
use region::Role;
use rights::Need;
use store::{RegionView, StoreHandle};
use types::{RegionDescriptor, RequestError, RequestHeader};

use super::evaluate::{self, Evaluator};
use super::header::request_header;
use super::moves::Splits;
use crate::access::Access;

/// Splits a region as a client asks.
pub(super) async fn split(
    evaluator: &Evaluator,
    splits: &Splits,
    access: &Access,
    request: SplitRegionRequest,
) -> SplitRegionResponse {
    // Only root may split. client-go splits before a large commit. The refusal has no regions and no region error, so
    // client-go goes on with the commit.
    if let Err(refusal) = access.authorize(Need::Root) {
        return refused(&evaluate::refused(refusal));
    }
    match try_split(evaluator, splits, request).await {
        Ok(regions) => {
            let regions: Vec<metapb::Region> = regions.iter().map(metapb::Region::from).collect();
            // Older clients read only the fields `left` and `right`.
            let ends = (regions.len() > 1).then(|| (regions[0].clone(), regions[regions.len() - 1].clone()));
            let (left, right) = ends.unzip();
            #[allow(deprecated)]
            SplitRegionResponse { left, right, regions, ..SplitRegionResponse::default() }
        }
        Err(error) => refused(&error),
    }
}

async fn try_split(
    evaluator: &Evaluator,
    splits: &Splits,
    request: SplitRegionRequest,
) -> Result<Vec<RegionDescriptor>, RequestError> {
    let _ticket = evaluator.admit()?;
    let store = evaluator.store();
    let header = request_header(request.context.as_ref(), store.ident().store)?;
    let view = led(store, &header)?;
    // Older clients send a single key in `split_key`.
    let mut keys = request.split_keys;
    if keys.is_empty() && !request.split_key.is_empty() {
        keys.push(request.split_key);
    }
    if !request.is_raw_kv {
        keys = keys.iter().map(|key| encode(key)).collect();
    }
    splits.split(&view.descriptor, keys).await
}

/// Returns the region of the request, if this store leads it and has the version that the client knows.
fn led(store: &StoreHandle, header: &RequestHeader) -> Result<RegionView, RequestError> {
    let region = header.region_id;
    let view = store.region(region).ok_or(RequestError::RegionNotFound { region })?;
    if view.role != Role::Leader {
        return Err(RequestError::NotLeader { region, leader: view.leader });
    }
    if let Some(requested) = header.peer_id.filter(|peer| *peer != view.peer.id) {
        return Err(RequestError::MismatchPeerId { requested, actual: view.peer.id });
    }
    if view.descriptor.epoch.version != header.epoch.version {
        return Err(RequestError::EpochNotMatch { region, current: vec![(*view.descriptor).clone()] });
    }
    Ok(view)
}

fn refused(error: &RequestError) -> SplitRegionResponse {
    match Refusal::from(error) {
        Refusal::Region(error) => SplitRegionResponse { region_error: Some(error), ..Default::default() },
        Refusal::Text(abort) => {
            SplitRegionResponse { errors: vec![KeyError { abort, ..KeyError::default() }], ..Default::default() }
        }
    }
}
