//! The PD calls that change regions: ids for splits, splitting and scattering on request, and the status of an
//! operator.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use coordinator::api::convert::detached;
use metadata::contract::kind::is_plain;
use metadata::{Change, CoordinatorError, Request, View};
use placement::{AdminRequest, Ending, Operator, Origin, PlacementError, SplitPolicy, Step};
use proto::metapb;
use proto::pdpb::*;
use slog::debug;
use tokio::time::{Instant, sleep_until};
use types::{ClusterKind, NewRegionIds, RegionDescriptor, RegionId, limits};

use super::bridge::Bridge;
use super::refusal::Refusal;
use super::stores::check_bootstrapped;

/// One call may split at no more than this many keys, because each may need an operator.
pub(super) const MAX_SPLIT_KEYS: usize = 4096;

/// An administrator's command waits at most `NEXT_REPORT_TIMEOUT` for the heartbeat that says that a region's peers
/// have caught up. It retries after each `NEXT_REPORT_PAUSE`. Stores check for such a change four times a second.
const NEXT_REPORT_TIMEOUT: Duration = Duration::from_secs(1);
const NEXT_REPORT_PAUSE: Duration = Duration::from_millis(50);

/// One call scatters at most this many regions.
pub const MAX_SCATTERED: usize = 16 << 10;

/// How long a call waits for its splits. Clients wait about as long.
const SPLIT_TIMEOUT: Duration = Duration::from_secs(20);

/// A call checks at this interval whether its splits are done.
const SPLIT_POLL: Duration = Duration::from_millis(50);

/// The name of the operator that clients look for when they wait for scattering.
const SCATTER: &str = "scatter-region";

async fn ask_ids(bridge: &Bridge, region: Option<metapb::Region>, count: u32) -> Result<Vec<NewRegionIds>, Refusal> {
    check_bootstrapped(bridge).await?;
    let region = region.ok_or_else(|| Refusal::invalid("the request names no region"))?;
    let region = Box::new(RegionDescriptor::try_from(region)?);
    Ok(bridge.ask(|reply| Change::AskSplit { region, count, reply }).await?)
}

pub(super) async fn ask_batch_split(
    bridge: Bridge,
    request: AskBatchSplitRequest,
) -> Result<AskBatchSplitResponse, Refusal> {
    let ids = ask_ids(&bridge, request.region, request.split_count).await?;
    Ok(AskBatchSplitResponse { ids: ids.into_iter().map(SplitId::from).collect(), ..Default::default() })
}

/// Serves the older form of `AskBatchSplit`, which asks for the ids of one new region.
pub(super) async fn ask_split(bridge: Bridge, request: AskSplitRequest) -> Result<AskSplitResponse, Refusal> {
    let ids = ask_ids(&bridge, request.region, 1).await?;
    let SplitId { new_region_id, new_peer_ids } = ids.into_iter().map(SplitId::from).next().unwrap_or_default();
    Ok(AskSplitResponse { new_region_id, new_peer_ids, ..Default::default() })
}

/// Only logs the report. The coordinator learns of splits from region heartbeats.
pub(super) async fn report_batch_split(
    bridge: Bridge,
    request: ReportBatchSplitRequest,
) -> Result<ReportBatchSplitResponse, Refusal> {
    check_bootstrapped(&bridge).await?;
    log_split(&bridge, request.regions.iter());
    Ok(ReportBatchSplitResponse::default())
}

/// Serves the older form of `ReportBatchSplit`, which has two regions.
pub(super) async fn report_split(bridge: Bridge, request: ReportSplitRequest) -> Result<ReportSplitResponse, Refusal> {
    check_bootstrapped(&bridge).await?;
    log_split(&bridge, request.left.iter().chain(&request.right));
    Ok(ReportSplitResponse::default())
}

fn log_split<'a>(bridge: &Bridge, regions: impl Iterator<Item = &'a metapb::Region>) {
    let ids: Vec<u64> = regions.map(|region| region.id).collect();
    debug!(bridge.logger(), "region split reported"; "regions" => ?ids);
}

pub(super) async fn split(bridge: Bridge, request: SplitRegionsRequest) -> Result<SplitRegionsResponse, Refusal> {
    let done = split_at(&bridge, request.split_keys).await?;
    Ok(SplitRegionsResponse {
        finished_percentage: done.percentage(),
        regions_id: done.regions.iter().map(|region| region.0).collect(),
        ..Default::default()
    })
}

pub(super) async fn split_and_scatter(
    bridge: Bridge,
    request: SplitAndScatterRegionsRequest,
) -> Result<SplitAndScatterRegionsResponse, Refusal> {
    let done = split_at(&bridge, request.split_keys).await?;
    let regions: Vec<RegionId> = done.regions.iter().copied().collect();
    let failed = scatter_all(&bridge, &regions, &request.group).await?;
    Ok(SplitAndScatterRegionsResponse {
        split_finished_percentage: done.percentage(),
        scatter_finished_percentage: percentage(regions.len() - failed.len(), regions.len()),
        regions_id: regions.into_iter().map(|region| region.0).collect(),
        ..Default::default()
    })
}

fn percentage(part: usize, whole: usize) -> u64 {
    (part * 100).checked_div(whole).map_or(100, |percent| percent as u64)
}

/// The result of a request for splits, which may be incomplete.
pub(super) struct SplitDone {
    asked: usize,
    /// The regions that begin at keys that were asked for.
    pub(super) regions: BTreeSet<RegionId>,
}

impl SplitDone {
    fn percentage(&self) -> u64 {
        percentage(self.regions.len(), self.asked)
    }
}

/// Splits at keys, and waits until leaders report the new regions, or until [`SPLIT_TIMEOUT`].
async fn split_at(bridge: &Bridge, keys: Vec<Bytes>) -> Result<SplitDone, Refusal> {
    check_bootstrapped(bridge).await?;
    let is_fine = |key: &Bytes| (1..=limits::MAX_KEY_BYTES).contains(&key.len());
    if keys.is_empty() || keys.len() > MAX_SPLIT_KEYS || !keys.iter().all(is_fine) {
        let message = format!("give 1 to {MAX_SPLIT_KEYS} keys of 1 to {} bytes to split at", limits::MAX_KEY_BYTES);
        return Err(Refusal::invalid(message));
    }
    let keys: BTreeSet<Bytes> = keys.iter().map(detached).collect();
    let end = Instant::now() + SPLIT_TIMEOUT;
    loop {
        // Look all keys up each time. A region that began at one key may begin at another one after a split.
        let found = begins_at(bridge, keys.clone()).await?;
        if found.begun.len() == keys.len() || Instant::now() >= end {
            return Ok(SplitDone { asked: keys.len(), regions: found.begun });
        }
        for (region, keys) in found.inside {
            let admin_request = AdminRequest::Split { policy: SplitPolicy::Keys(keys) };
            match submit(bridge, region, admin_request).await {
                // Try again in the next round if another operator is running on the region, whichever call has started
                // it, or if a limit holds the split back.
                Ok(()) => {}
                Err(CoordinatorError::Placement(refused))
                    if refused.is_retryable() || matches!(refused, PlacementError::SplitKeys { .. }) => {}
                Err(error) => return Err(error.into()),
            }
        }
        sleep_until(Instant::now() + SPLIT_POLL).await;
    }
}

/// Submits an administrator's command, and retries for a short time while the region has pending peers. The command may
/// come right after a transfer of leadership. A new leader sends its first heartbeat before its followers have
/// answered, so they count as pending until its next one. Only then is a refusal for their health final.
pub async fn submit_with_retry(
    bridge: &Bridge,
    region: RegionId,
    admin_request: AdminRequest,
) -> Result<(), CoordinatorError> {
    let deadline = Instant::now() + NEXT_REPORT_TIMEOUT;
    loop {
        // Check before the attempt. After it, the next heartbeat may already have cleared the peers that caused the
        // refusal.
        let has_pending =
            move |view: View<'_>| Ok(view.region(region).is_some_and(|info| !info.report.pending_peers.is_empty()));
        let may_wait = bridge.query(has_pending).await? && Instant::now() < deadline;
        match submit(bridge, region, admin_request.clone()).await {
            Err(CoordinatorError::Placement(
                PlacementError::LosesQuorum { .. } | PlacementError::StoreUnfit { .. },
            )) if may_wait => {
                sleep_until(Instant::now() + NEXT_REPORT_PAUSE).await;
            }
            outcome => return outcome,
        }
    }
}

async fn submit(bridge: &Bridge, region: RegionId, admin_request: AdminRequest) -> Result<(), CoordinatorError> {
    // A new cluster is neither raw nor transactional yet. Only a raw cluster may have a region border that is not in
    // the memcomparable encoding. So a split at such a key first asks to make the cluster raw, which changes nothing if
    // its kind is already decided (T21).
    if let AdminRequest::Split { policy: SplitPolicy::Keys(keys) } = &admin_request
        && keys.iter().any(|key| is_plain(key))
    {
        bridge.ask(|reply| Change::DecideKind { wanted: ClusterKind::Raw, reply }).await?;
    }
    let admin_request = Box::new(admin_request);
    bridge.ask(|reply| Request::Admin { region, admin_request, reply }).await.map(drop)
}

/// The split keys, sorted by whether a region already begins at them.
struct Found {
    /// The regions that begin at one of the keys.
    begun: BTreeSet<RegionId>,
    /// The other keys in ascending order, by the region that holds them. Keys in no known region are left out.
    inside: BTreeMap<RegionId, Vec<Bytes>>,
}

async fn begins_at(bridge: &Bridge, keys: BTreeSet<Bytes>) -> Result<Found, CoordinatorError> {
    let query = move |view: View<'_>| {
        let mut found = Found { begun: BTreeSet::new(), inside: BTreeMap::new() };
        for key in keys {
            let Some(info) = view.region_at(&key) else { continue };
            if info.descriptor().range.start == key {
                found.begun.insert(info.descriptor().id);
            } else {
                found.inside.entry(info.descriptor().id).or_default().push(key);
            }
        }
        Ok(found)
    };
    bridge.query(query).await
}

/// Scatters regions, and returns those that could not be scattered. A region that needs no move counts as a success.
pub async fn scatter_all(
    bridge: &Bridge,
    regions: &[RegionId],
    group: &str,
) -> Result<Vec<RegionId>, CoordinatorError> {
    let mut failed = Vec::new();
    for region in regions {
        match submit(bridge, *region, AdminRequest::Scatter { group: group.to_owned() }).await {
            Ok(()) | Err(CoordinatorError::Placement(PlacementError::Nothing { .. })) => {}
            Err(CoordinatorError::Placement(_)) => failed.push(*region),
            Err(error) => return Err(error),
        }
    }
    Ok(failed)
}

/// The longest name of a scatter group, in bytes.
pub const MAX_GROUP_BYTES: usize = 1024;

pub(super) async fn scatter(bridge: Bridge, request: ScatterRegionRequest) -> Result<ScatterRegionResponse, Refusal> {
    check_bootstrapped(&bridge).await?;
    // Older clients name one region, in either of two fields.
    let one = request.region.map_or(request.region_id, |region| region.id);
    let asked = if request.regions_id.is_empty() { vec![one] } else { request.regions_id };
    if asked.len() > MAX_SCATTERED || request.group.len() > MAX_GROUP_BYTES {
        let message = format!("give at most {MAX_SCATTERED} regions and {MAX_GROUP_BYTES} bytes of a group's name");
        return Err(Refusal::invalid(message));
    }
    let regions: Vec<RegionId> = asked.into_iter().map(RegionId).collect();
    let failed = scatter_all(&bridge, &regions, &request.group).await?;
    if let ([region], [_]) = (&regions[..], &failed[..]) {
        // If the only region has failed, submit it again, so that the client gets the reason as the error.
        submit(&bridge, *region, AdminRequest::Scatter { group: request.group }).await?;
    }
    Ok(ScatterRegionResponse {
        finished_percentage: percentage(regions.len() - failed.len(), regions.len()),
        failed_regions_id: failed.into_iter().map(|region| region.0).collect(),
        ..Default::default()
    })
}

/// Returns the kind of an operator, in the words that PD's clients know.
pub fn kind(operator: &Operator) -> String {
    let has = |wanted: fn(&Step) -> bool| operator.steps().any(wanted);
    let words = [
        (operator.origin() == Origin::People && operator.name() != SCATTER, "admin"),
        (has(|step| matches!(step, Step::TransferLeader { .. })), "leader"),
        (has(|step| matches!(step, Step::Split { .. })), "split"),
        (has(|step| matches!(step, Step::Merge { .. })), "merge"),
        (has(|step| !matches!(step, Step::TransferLeader { .. } | Step::Split { .. } | Step::Merge { .. })), "region"),
        (operator.origin() == Origin::Checker, "replica"),
    ];
    words.into_iter().filter_map(|(is_so, word)| is_so.then_some(word)).collect::<Vec<_>>().join(",")
}

/// Converts the way in which an operator has ended into PD's status.
pub fn ending(ending: &Ending) -> OperatorStatus {
    match ending {
        Ending::Finished => OperatorStatus::Success,
        Ending::TimedOut(_) => OperatorStatus::Timeout,
        Ending::Cancelled(_) => OperatorStatus::Cancel,
        Ending::Replaced(_) => OperatorStatus::Replace,
    }
}

pub(super) async fn operator(bridge: Bridge, request: GetOperatorRequest) -> Result<GetOperatorResponse, Refusal> {
    let region = RegionId(request.region_id);
    let query = move |view: View<'_>| {
        view.check_bootstrapped()?;
        let placement = view.placement();
        let told = |operator: &Operator, status| (operator.name(), kind(operator), status);
        let running = placement.operator(region).map(|operator| told(operator, OperatorStatus::Running));
        let ended = || {
            let record = placement.records().rev().find(|record| record.operator.region() == region)?;
            Some(told(&record.operator, ending(&record.ending)))
        };
        Ok(running.or_else(ended))
    };
    let Some((name, kind, status)) = bridge.query(query).await? else {
        let message = format!("region {region} has no operator");
        return Err(Refusal::header(ErrorType::RegionNotFound, message));
    };
    Ok(GetOperatorResponse {
        region_id: region.0,
        desc: Bytes::from_static(name.as_bytes()),
        kind: kind.into(),
        status: status.into(),
        ..Default::default()
    })
}
