//! A cluster at a glance.

#![allow(missing_docs, reason = "fields are named as in the JSON that is made of them")]

use std::collections::BTreeMap;

use serde::Serialize;

use crate::answers::{Draining, HexBytes, Label, Operator, Region, Store};
use crate::balance::SchedulerNow;
use crate::collection::{SafePointsRow, Standby};
use crate::condition::{Counts, RegionCondition};
use crate::poll::Poll;
use crate::problem::{Outage, Problem, find, notices};
use crate::summary::{RegionSummary, is_missing};
use crate::watches::HoldRow;

/// Most operators that are shown.
const MAX_OPERATORS: usize = 100;

/// Most holds that are shown.
const MAX_HOLDS: usize = 100;

/// A cluster at a glance.
#[derive(Clone, Debug, Serialize)]
pub struct Overview {
    /// When it was asked, in milliseconds since the Unix epoch.
    pub unix_ms: u64,
    /// Whether the coordinator answers. If not, stores and regions are told by the stores.
    pub placement_driver: bool,
    /// The store that leads a hosted coordinator.
    pub coordinator_store: Option<u64>,
    /// The stores with a voter of a hosted coordinator.
    pub coordinator_voters: Vec<u64>,
    /// `raw`, `txn` or `open`.
    pub kind: String,
    /// Only a transactional cluster has them.
    pub safe_points: Option<SafePointsRow>,
    /// The oldest holds of watches and log backups.
    pub holds: Vec<HoldRow>,
    /// `None` in a primary.
    pub standby: Option<Standby>,
    /// The most severe first.
    pub problems: Vec<Problem>,
    pub outage: Option<Outage>,
    /// Sentences about evictions, pauses, stores that were slow, and resolve-locks passes that are off. These are no
    /// problems.
    pub notices: Vec<String>,
    pub stores: Vec<StoreRow>,
    /// How many regions there are, and how many of them problems were looked for in.
    pub region_count: usize,
    pub regions_checked: usize,
    #[serde(rename = "unwell_regions")]
    pub unhealthy_regions: Counts,
    /// Those that were looked at, by key.
    #[serde(skip)]
    pub regions: Vec<RegionRow>,
    pub operators: Vec<OperatorRow>,
    /// Also those that are not listed.
    pub operator_count: usize,
    pub schedulers: Vec<SchedulerNow>,
}

/// A store. Sizes are in bytes; flows are those of the regions that it leads, since their last reports.
#[derive(Clone, Debug, Default, Serialize)]
pub struct StoreRow {
    pub id: u64,
    pub address: String,
    pub status_address: String,
    pub version: String,
    /// "No answer", or the coordinator's state: Up, Disconnected, Down or Offline.
    pub state: String,
    #[serde(rename = "is_well")]
    pub is_healthy: bool,
    pub leaders: u64,
    pub regions: u64,
    pub disk_capacity: u64,
    pub disk_used: u64,
    pub disk_available: u64,
    pub written_bytes: u64,
    pub read_bytes: u64,
    pub requests_per_second: u64,
    pub labels: Vec<Label>,
    pub is_evicted: bool,
    pub is_low_on_space: bool,
    /// Its regions, while it is drained or replaced.
    pub leaving: Option<Draining>,
}

/// A region. Its size is in MiB.
#[derive(Clone, Debug, Serialize)]
pub struct RegionRow {
    pub id: u64,
    pub start_key: HexBytes,
    pub end_key: HexBytes,
    pub has_quorum: bool,
    #[serde(rename = "ailments")]
    pub conditions: Vec<RegionCondition>,
    /// The store that leads it.
    pub leader: Option<u64>,
    pub members: Vec<Member>,
    pub approximate_size: u64,
    pub approximate_keys: u64,
    pub written_bytes: u64,
    pub read_bytes: u64,
    /// The period of these bytes.
    pub flow_seconds: Option<u64>,
    pub reads_per_second: Option<u64>,
    pub writes_per_second: Option<u64>,
}

/// A region's replica on a store.
#[derive(Clone, Debug, Serialize)]
pub struct Member {
    pub store: u64,
    pub role: String,
    /// "ok", "no answer", "down" or "pending".
    pub state: &'static str,
}

impl Member {
    /// Whether the region has to do without this member.
    pub fn is_missing(&self) -> bool {
        ["no answer", "down"].contains(&self.state)
    }
}

/// Something that is being done with a region.
#[derive(Clone, Debug, Serialize)]
pub struct OperatorRow {
    pub region: u64,
    pub text: String,
    /// The step that is under way.
    pub step: String,
    pub steps_done: usize,
    pub step_count: usize,
    pub age_seconds: Option<f64>,
}

impl Overview {
    /// Makes an overview of the answers that came at a time of day.
    pub fn new(poll: &Poll, unix_ms: u64) -> Self {
        let summary = RegionSummary::of(poll);
        let regions: Vec<RegionRow> = poll.regions.iter().map(|region| region_row(poll, &summary, region)).collect();
        let mut flows: BTreeMap<u64, (u64, u64, u64)> = BTreeMap::new();
        for region in &regions {
            let (written, read, requests) = flows.entry(region.leader.unwrap_or(0)).or_default();
            *written += region.written_bytes;
            *read += region.read_bytes;
            *requests += region.reads_per_second.unwrap_or(0) + region.writes_per_second.unwrap_or(0);
        }
        let store = |store: &Store| {
            let (written_bytes, read_bytes, requests_per_second) =
                flows.get(&store.store.id).copied().unwrap_or_default();
            StoreRow { written_bytes, read_bytes, requests_per_second, ..store_row(poll, store) }
        };
        let problems = find(poll, &summary, unix_ms);
        let region_count = poll.region_count.max(regions.len());
        Self {
            unix_ms,
            placement_driver: poll.pd_error.is_none(),
            coordinator_store: poll.hosting.serving.as_ref().and(poll.hosting.leader),
            coordinator_voters: poll.hosting.voters.clone(),
            kind: poll.kind.to_string(),
            safe_points: poll.safe_points(),
            holds: poll.holds.iter().take(MAX_HOLDS).cloned().collect(),
            standby: poll.standby,
            outage: Outage::find(&problems, summary.counts(), region_count),
            problems,
            notices: notices(poll),
            stores: poll.stores.iter().map(store).collect(),
            region_count,
            regions_checked: regions.len(),
            unhealthy_regions: summary.counts(),
            regions,
            operators: poll.operators.iter().take(MAX_OPERATORS).map(operator_row).collect(),
            operator_count: poll.operators.len(),
            schedulers: poll.balance.schedulers.clone(),
        }
    }

    /// The regions by key, from the one that holds a key on; with a condition, only those that have it.
    pub fn regions_from(&self, key: &[u8], only: Option<RegionCondition>) -> impl Iterator<Item = &RegionRow> {
        let first = self.regions.partition_point(|region| !region.end_key.0.is_empty() && region.end_key.0[..] <= *key);
        self.regions[first..].iter().filter(move |region| only.is_none_or(|only| region.conditions.contains(&only)))
    }

    /// The busiest regions, by bytes written and read since their last reports.
    pub fn busiest(&self, limit: usize) -> Vec<&RegionRow> {
        let flow = |region: &&RegionRow| region.written_bytes + region.read_bytes;
        let mut regions: Vec<&RegionRow> = self.regions.iter().filter(|region| flow(region) > 0).collect();
        regions.sort_by_key(|region| (std::cmp::Reverse(flow(region)), region.id));
        regions.truncate(limit);
        regions
    }
}

fn store_row(poll: &Poll, store: &Store) -> StoreRow {
    let probes = &poll.probes;
    let identity = &store.store;
    let status = &store.status;
    let now = probes.answers.get(&store.id());
    let is_silent = probes.silent.contains(&store.id());
    let state = match identity.state_name.as_str() {
        _ if is_silent => "No answer",
        "" => "Up",
        state => state,
    };
    // The coordinator knows the release of the protocol, which for TiKV's stores is the store's own.
    let version = now.map(|now| if now.version.is_empty() { &identity.version } else { &now.version });
    StoreRow {
        id: identity.id,
        address: identity.address.clone(),
        status_address: identity.status_address.clone(),
        version: version.cloned().unwrap_or_default(),
        state: state.to_owned(),
        is_healthy: !["No answer", "Disconnected", "Down"].contains(&state),
        leaders: now.and_then(|now| now.leaders).unwrap_or(if is_silent { 0 } else { status.leader_count }),
        regions: now.and_then(|now| now.regions).unwrap_or(status.region_count),
        disk_capacity: status.capacity(),
        disk_used: status.used(),
        disk_available: status.available(),
        labels: identity.labels.clone(),
        is_evicted: poll.balance.store(store.id()).is_some_and(|store| store.is_evicted),
        is_low_on_space: status.is_low_on_space,
        leaving: store.draining.clone().or_else(|| store.replacing.clone()),
        ..StoreRow::default()
    }
}

fn region_row(poll: &Poll, summary: &RegionSummary, region: &Region) -> RegionRow {
    let probes = &poll.probes;
    let has_quorum = !summary.lost.contains_key(&region.id);
    // The last report of a silent store would stay for ever.
    let is_current = has_quorum && !region.leader_store().is_some_and(|store| probes.silent.contains(&store));
    let member = |peer: &crate::answers::Peer| {
        let store = peer.store_id;
        let state = if probes.silent.contains(&store.into()) {
            "no answer"
        } else if is_missing(poll, region, peer) {
            "down"
        } else if region.pending_peers.iter().any(|pending| pending.store_id == store) {
            "pending"
        } else {
            "ok"
        };
        Member { store, role: peer.shown_role().to_owned(), state }
    };
    let mut members: Vec<Member> = region.peers.iter().map(member).collect();
    members.sort_by_key(|member| member.store);
    RegionRow {
        id: region.id,
        start_key: region.start_key.clone(),
        end_key: region.end_key.clone(),
        has_quorum,
        conditions: summary.conditions(region.id),
        leader: probes.leader(region).filter(|_| has_quorum).map(|store| store.0),
        members,
        approximate_size: region.approximate_size,
        approximate_keys: region.approximate_keys,
        written_bytes: if is_current { region.written_bytes } else { 0 },
        read_bytes: if is_current { region.read_bytes } else { 0 },
        flow_seconds: region.flow_seconds,
        reads_per_second: region.reads_per_second.filter(|_| is_current),
        writes_per_second: region.writes_per_second.filter(|_| is_current),
    }
}

fn operator_row(operator: &Operator) -> OperatorRow {
    let text = if operator.desc.is_empty() { &operator.brief } else { &operator.desc };
    OperatorRow {
        region: operator.region_id,
        text: text.clone(),
        step: operator.steps.get(operator.current_step).cloned().unwrap_or_default(),
        steps_done: operator.current_step,
        step_count: operator.steps.len(),
        age_seconds: operator.age_seconds,
    }
}
