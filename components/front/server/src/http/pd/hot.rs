//! Hot regions and the stores' flows in PD's shapes, for `pd-ctl hot`. All figures are for one second.
//!
//! Queries are the smoothed rates by which the load is balanced: a request counts 1, and 1 more for each 4 KiB. Bytes
//! and keys are those of the last report.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use axum::Json;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use metadata::View;
use placement::{Rates, RegionInfo};
use serde::Serialize;
use serde_json::json;
use services::pd::bridge::Bridge;
use types::{PeerRole, RegionId};

use super::{Answer, bad};

/// Most regions of one answer: the hottest. The coordinator does nothing else while it lists them.
const MAX_REGIONS: usize = 4096;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Access {
    Read,
    Write,
}

impl Access {
    fn queries(self, rates: Rates) -> u32 {
        if self == Self::Read { rates.reads } else { rates.writes }
    }
}

/// The peer of a hot region.
#[derive(Clone, Debug, Serialize)]
struct HotPeer {
    store_id: u64,
    stores: Vec<u64>,
    is_leader: bool,
    is_learner: bool,
    region_id: u64,
    flow_bytes: u64,
    flow_keys: u64,
    flow_query: u64,
}

/// The hot peers of a store, the hottest first.
#[derive(Debug, Default, Serialize)]
struct HotStore {
    total_flow_bytes: u64,
    total_flow_keys: u64,
    total_flow_query: u64,
    regions_count: usize,
    statistics: Vec<HotPeer>,
}

/// What stands behind the question mark; `store_id` may come more than once.
type Wanted = Result<Query<Vec<(String, String)>>, QueryRejection>;

pub(super) async fn read(State(bridge): State<Bridge>, wanted: Wanted) -> Answer {
    regions(&bridge, Access::Read, wanted).await
}

pub(super) async fn write(State(bridge): State<Bridge>, wanted: Wanted) -> Answer {
    regions(&bridge, Access::Write, wanted).await
}

async fn regions(bridge: &Bridge, access: Access, wanted: Wanted) -> Answer {
    let ids = wanted?.0.into_iter().filter(|(word, _)| word == "store_id");
    let id = |(_, id): (String, String)| id.parse().map_err(|_| bad(format!("store_id is {id:?}: give a number")));
    let stores: BTreeSet<u64> = ids.map(id).collect::<Result<_, _>>()?;
    let mut peers = bridge.query(move |view| Ok(hot_peers(&view, access, &stores))).await?;
    peers.sort_by_key(|peer| (Reverse(peer.flow_query), peer.region_id));
    let as_leader = by_store(peers.iter().filter(|peer| peer.is_leader).cloned());
    Ok(Json(json!({ "as_leader": as_leader, "as_peer": by_store(peers) })))
}

/// The peers of the hottest regions on these stores, or on all stores if none is named.
fn hot_peers(view: &View<'_>, access: Access, stores: &BTreeSet<u64>) -> Vec<HotPeer> {
    let is_wanted = |store: u64| stores.is_empty() || stores.contains(&store);
    let mut hot: Vec<(RegionId, Rates)> = view.placement().table().hot().collect();
    hot.sort_by_key(|(_, rates)| Reverse(access.queries(*rates)));
    let regions = hot.into_iter().filter_map(|(region, rates)| Some((view.region(region)?, rates)));
    let wanted = regions.filter(|(info, _)| info.report.stores().any(|store| is_wanted(store.0)));
    let listed = wanted.take(MAX_REGIONS).flat_map(|(info, rates)| peers(info, rates, access));
    listed.filter(|peer| is_wanted(peer.store_id)).collect()
}

/// The queries of the hot regions that each store leads.
fn led_queries(view: &View<'_>, access: Access) -> BTreeMap<u64, u64> {
    let mut queries = BTreeMap::new();
    for (region, rates) in view.placement().table().hot() {
        if let Some(leader) = view.region(region).and_then(RegionInfo::leader) {
            *queries.entry(leader.store_id.0).or_default() += u64::from(access.queries(rates));
        }
    }
    queries
}

/// The peers that do the work: the leader reads, and all peers write.
fn peers(info: &RegionInfo, rates: Rates, access: Access) -> Vec<HotPeer> {
    let flow = &info.report.flow;
    let descriptor = info.descriptor();
    let queries = access.queries(rates);
    let (bytes, keys) = match access {
        Access::Read => (flow.bytes_read, flow.keys_read),
        Access::Write => (flow.bytes_written, flow.keys_written),
    };
    let seconds = info.report.sample.map_or(0, |sample| u64::from(sample.seconds));
    let hot_peer = |peer: &types::Peer| HotPeer {
        store_id: peer.store_id.0,
        stores: descriptor.peers.iter().map(|peer| peer.store_id.0).collect(),
        is_leader: info.leader().is_some_and(|leader| leader.id == peer.id),
        is_learner: peer.role == PeerRole::Learner,
        region_id: descriptor.id.0,
        flow_bytes: bytes.checked_div(seconds).unwrap_or(0),
        flow_keys: keys.checked_div(seconds).unwrap_or(0),
        flow_query: u64::from(queries),
    };
    let works = |peer: &HotPeer| queries > 0 && (peer.is_leader || access == Access::Write);
    descriptor.peers.iter().map(hot_peer).filter(works).collect()
}

fn by_store(peers: impl IntoIterator<Item = HotPeer>) -> BTreeMap<u64, HotStore> {
    let mut stores: BTreeMap<u64, HotStore> = BTreeMap::new();
    for peer in peers {
        let store = stores.entry(peer.store_id).or_default();
        store.total_flow_bytes = store.total_flow_bytes.saturating_add(peer.flow_bytes);
        store.total_flow_keys = store.total_flow_keys.saturating_add(peer.flow_keys);
        store.total_flow_query += peer.flow_query;
        store.regions_count += 1;
        store.statistics.push(peer);
    }
    stores
}

/// Bytes and keys are those of each store's last heartbeat. Queries are those of the hot regions that the store leads.
pub(super) async fn stores(State(bridge): State<Bridge>) -> Answer {
    let query = |view: View<'_>| {
        let read = led_queries(&view, Access::Read);
        let written = led_queries(&view, Access::Write);
        let mut rates: BTreeMap<&'static str, BTreeMap<u64, u64>> = BTreeMap::new();
        for store in view.stores(true) {
            let id = store.record.description.id.0;
            let stats = store.stats.cloned().unwrap_or_default();
            let seconds = stats.interval.map_or(0, |time| time.end_timestamp.saturating_sub(time.start_timestamp));
            let rate = |amount: u64| amount.checked_div(seconds).unwrap_or(0);
            let queries = |stores: &BTreeMap<u64, u64>| stores.get(&id).copied().unwrap_or_default();
            for (name, rate) in [
                ("bytes-read-rate", rate(stats.bytes_read)),
                ("bytes-write-rate", rate(stats.bytes_written)),
                ("keys-read-rate", rate(stats.keys_read)),
                ("keys-write-rate", rate(stats.keys_written)),
                ("query-read-rate", queries(&read)),
                ("query-write-rate", queries(&written)),
            ] {
                rates.entry(name).or_default().insert(id, rate);
            }
        }
        Ok(rates)
    };
    Ok(Json(json!(bridge.query(query).await?)))
}
