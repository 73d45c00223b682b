//! The PD calls that look regions up: by key, by id and by range. A *route* is the coordinator's entry for the region
//! that holds a key.

use bytes::Bytes;
use coordinator::api::convert;
use futures::FutureExt;
use metadata::routing::PAGE_REGIONS;
use metadata::{CoordinatorError, View};
use observe::metrics::coordinator::CoordinatorRequest;
use placement::RegionInfo;
use proto::pdpb::pd_client::PdClient;
use proto::pdpb::*;
use tonic::{Status, Streaming};
use types::{KeyRange, RegionId};

use super::bridge::Bridge;
use super::call::{answer, check_cluster};
use super::exchange::Exchange;
use super::forward::Conversation;
use super::refusal::Refusal;
use super::stores::check_bootstrapped;

/// A look-up first waits a short time until the coordinator knows the routes of its keys. It waits for at most this
/// many keys, because the coordinator checks all awaited keys again and again.
const MAX_AWAITED_KEYS: usize = 16;

async fn find(
    bridge: &Bridge,
    find: impl FnOnce(View<'_>) -> Option<&RegionInfo> + Send + 'static,
) -> Result<GetRegionResponse, Refusal> {
    let query = |view: View<'_>| {
        view.check_bootstrapped()?;
        Ok(find(view).cloned())
    };
    let found = bridge.look_up(query).await?;
    // An unknown region gives an empty answer, and no error. The client asks again, and heartbeats may have arrived by
    // then.
    Ok(found.map(|info| convert::region_answer(&info)).unwrap_or_default())
}

/// Waits a short time until the coordinator knows the regions that hold `keys`, and the regions before `next_keys`. A
/// new leader of the coordinator must first get their heartbeats.
async fn wait_for_routes(bridge: &Bridge, keys: Vec<Bytes>, next_keys: Vec<Bytes>) -> Result<(), CoordinatorError> {
    let are_known = move |view: View<'_>| {
        // No key lies before the empty key.
        let is_known = |key: &Bytes| key.is_empty() || view.route_before(key).is_some();
        keys.iter().all(|key| view.route_at(key).is_some()) && next_keys.iter().all(is_known)
    };
    bridge.wait_for(are_known).await
}

pub(super) async fn by_key(bridge: Bridge, request: GetRegionRequest) -> Result<GetRegionResponse, Refusal> {
    wait_for_routes(&bridge, vec![request.region_key.clone()], Vec::new()).await?;
    find(&bridge, move |view| view.route_at(&request.region_key)).await
}

pub(super) async fn by_next_key(bridge: Bridge, request: GetRegionRequest) -> Result<GetRegionResponse, Refusal> {
    wait_for_routes(&bridge, Vec::new(), vec![request.region_key.clone()]).await?;
    find(&bridge, move |view| view.route_before(&request.region_key)).await
}

pub(super) async fn by_id(bridge: Bridge, request: GetRegionByIdRequest) -> Result<GetRegionResponse, Refusal> {
    find(&bridge, move |view| view.region(RegionId(request.region_id))).await
}

/// Converts a client's limit. Zero or less means no limit, and becomes zero.
fn limit(limit: i32) -> usize {
    usize::try_from(limit).unwrap_or(0)
}

/// Returns the regions of the ascending `ranges`: at most `limit`, or all if that is zero. It reads them in pages of at
/// most [`PAGE_REGIONS`], because the coordinator does nothing else while one `scan` runs.
pub async fn scan_all<S>(
    bridge: &Bridge,
    mut ranges: Vec<KeyRange>,
    limit: usize,
    scan: S,
) -> Result<Vec<RegionInfo>, CoordinatorError>
where
    S: for<'a> Fn(&View<'a>, &[KeyRange], usize) -> Result<Vec<&'a RegionInfo>, CoordinatorError>,
    S: Copy + Send + 'static,
{
    let mut found: Vec<RegionInfo> = Vec::new();
    loop {
        let missing = if limit == 0 { usize::MAX } else { limit - found.len() };
        let part = ranges.clone();
        let wanted = missing.min(PAGE_REGIONS);
        let query = move |view: View<'_>| Ok(scan(&view, &part, wanted)?.into_iter().cloned().collect::<Vec<_>>());
        let page = bridge.query(query).await?;
        let is_whole = page.len() < wanted || page.len() == missing;
        found.extend(page);
        let rest = found.last().map(|last| behind(&ranges, &last.descriptor().range.end)).unwrap_or_default();
        if is_whole || rest.is_empty() || rest == ranges {
            return Ok(found);
        }
        ranges = rest;
    }
}

/// Returns the parts of the ranges that lie at or after a region's `end`.
fn behind(ranges: &[KeyRange], end: &Bytes) -> Vec<KeyRange> {
    let reaches = |range: &&KeyRange| !end.is_empty() && (range.end.is_empty() || range.end > *end);
    let rest = |range: &KeyRange| KeyRange { start: range.start.clone().max(end.clone()), end: range.end.clone() };
    ranges.iter().filter(reaches).map(rest).collect()
}

pub(super) async fn scan_routes(bridge: Bridge, request: ScanRegionsRequest) -> Result<ScanRegionsResponse, Refusal> {
    let range = KeyRange { start: request.start_key, end: request.end_key };
    check_bootstrapped(&bridge).await?;
    wait_for_routes(&bridge, vec![range.start.clone()], Vec::new()).await?;
    let limit = limit(request.limit);
    let scan = scan_all(&bridge, vec![range], limit, |view, ranges, limit| Ok(view.scan_routes(&ranges[0], limit)));
    let found = scan.await?;
    let regions: Vec<Region> = found.iter().map(convert::region).collect();
    Ok(ScanRegionsResponse {
        region_metas: regions.iter().filter_map(|region| region.region.clone()).collect(),
        // This list has one entry for each region, in the same order. A region without a leader has an empty entry.
        leaders: regions.iter().map(|region| region.leader.unwrap_or_default()).collect(),
        regions,
        ..Default::default()
    })
}

pub(super) async fn batch_scan(
    bridge: Bridge,
    request: BatchScanRegionsRequest,
) -> Result<BatchScanRegionsResponse, Refusal> {
    let range = |range: proto::pdpb::KeyRange| KeyRange { start: range.start_key, end: range.end_key };
    let ranges: Vec<KeyRange> = request.ranges.into_iter().map(range).collect();
    check_bootstrapped(&bridge).await?;
    wait_for_routes(&bridge, ranges.iter().take(1).map(|range| range.start.clone()).collect(), Vec::new()).await?;
    let contain_all = request.contain_all_key_range;
    let scan = scan_all(&bridge, ranges, limit(request.limit), move |view, ranges, limit| {
        view.batch_scan_routes(ranges, limit, contain_all)
    });
    let found = scan.await?;
    Ok(BatchScanRegionsResponse { regions: found.iter().map(convert::region).collect(), ..Default::default() })
}

/// A client's `QueryRegion` stream.
pub(super) struct QueryExchange {
    pub(super) conversation: Conversation,
    pub(super) requests: Streaming<QueryRegionRequest>,
}

impl Exchange for QueryExchange {
    type Answer = QueryRegionResponse;

    async fn next(&mut self) -> Result<Option<QueryRegionResponse>, Status> {
        let Some(request) = self.requests.message().await? else { return Ok(None) };
        let conversation @ Conversation { bridge, cluster, .. } = &self.conversation;
        let measure = bridge.measure(CoordinatorRequest::Region);
        let here = || async {
            check_cluster(&request, *cluster)?;
            answer(*cluster, query(bridge, request.clone()).await)
        };
        let there = |mut pd: PdClient, one| async move { pd.query_region(one).await }.boxed();
        let outcome = conversation.answer(&request, here, there).await;
        if !outcome.as_ref().is_ok_and(|found| found.header.as_ref().is_some_and(|header| header.error.is_none())) {
            measure.failed();
        }
        outcome.map(Some)
    }
}

async fn query(bridge: &Bridge, request: QueryRegionRequest) -> Result<QueryRegionResponse, Refusal> {
    let QueryRegionRequest { ids, keys, prev_keys, .. } = request;
    let first = |keys: &[Bytes]| keys.iter().take(MAX_AWAITED_KEYS).cloned().collect();
    wait_for_routes(bridge, first(&keys), first(&prev_keys)).await?;
    let ids: Vec<RegionId> = ids.into_iter().map(RegionId).collect();
    let query = move |view: View<'_>| {
        view.check_bootstrapped()?;
        let found = view.query_regions(&ids, &keys, &prev_keys)?;
        let regions: Vec<RegionInfo> = found.regions.into_values().cloned().collect();
        Ok((found.by_key, found.by_previous_key, regions))
    };
    let (by_key, by_previous_key, regions) = bridge.look_up(query).await?;
    let numbers = |ids: Vec<Option<RegionId>>| ids.into_iter().map(|id| id.map_or(0, RegionId::get)).collect();
    let by_id = |info: &RegionInfo| (info.descriptor().id.0, convert::region_by_id(info));
    Ok(QueryRegionResponse {
        key_id_map: numbers(by_key),
        prev_key_id_map: numbers(by_previous_key),
        regions_by_id: regions.iter().map(by_id).collect(),
        ..Default::default()
    })
}

/// Reads a store's stream of bucket reports to its end, and discards them. Answers about regions have no buckets.
pub(super) async fn report_buckets(
    bridge: Bridge,
    mut reports: Streaming<ReportBucketsRequest>,
) -> Result<ReportBucketsResponse, Status> {
    let _measure = bridge.measure(CoordinatorRequest::Other);
    let cluster = bridge.cluster().await.map_err(|error| super::refusal::status(&error))?;
    while let Some(report) = reports.message().await? {
        check_cluster(&report, cluster)?;
    }
    answer(cluster, Ok(ReportBucketsResponse::default()))
}
