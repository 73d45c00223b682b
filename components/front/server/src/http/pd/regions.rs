//! Regions over HTTP.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use axum::Json;
use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::extract::{Path, Query, State};
use axum::http::Uri;
use metadata::contract::kind::border;
use metadata::routing::PAGE_REGIONS;
use metadata::{CoordinatorError, View};
use overview::answers::{self, Descriptor, Peer, Region};
use percent_encoding::percent_decode_str;
use placement::{DownPeer, RegionInfo};
use serde::Deserialize;
use serde_json::json;
use services::pd::bridge::Bridge;
use services::pd::regions::scan_all;
use types::{KeyRange, RegionId, StoreId};

use super::{Answer, from_hex, no_path};

#[derive(Debug, Deserialize)]
pub(super) struct Page {
    key: Option<String>,
    end_key: Option<String>,
    limit: Option<usize>,
    format: Option<String>,
}

/// Regions that are told where TiKV's tools do not say how many they want.
const FEW: usize = 16;

fn many(found: &[RegionInfo]) -> Answer {
    let regions: Vec<Region> = found.iter().map(shown).collect();
    Ok(Json(json!({ "count": regions.len(), "regions": regions })))
}

async fn scan(bridge: &Bridge, range: KeyRange, limit: usize) -> Result<Vec<RegionInfo>, CoordinatorError> {
    let kind = bridge.kind().await?;
    let range = KeyRange { start: border(kind, range.start), end: border(kind, range.end) };
    scan_all(bridge, vec![range], limit, |view, ranges, limit| Ok(view.scan_regions(&ranges[0], limit))).await
}

/// Hands all regions to `take`, page by page (C6).
pub(super) async fn walk(bridge: &Bridge, mut take: impl FnMut(Vec<RegionInfo>)) -> Result<(), CoordinatorError> {
    let mut rest = KeyRange::all();
    loop {
        let range = rest.clone();
        let query = move |view: View<'_>| Ok(view.scan_regions(&range, PAGE_REGIONS).into_iter().cloned().collect());
        let page: Vec<RegionInfo> = bridge.query(query).await?;
        rest.start = page.last().map(|last| last.descriptor().range.end.clone()).unwrap_or_default();
        take(page);
        if rest.start.is_empty() {
            return Ok(());
        }
    }
}

/// By key.
pub(super) async fn list(State(bridge): State<Bridge>, page: Result<Query<Page>, QueryRejection>) -> Answer {
    let Page { key, limit, .. } = page?.0;
    let start = from_hex(key.as_deref().unwrap_or_default())?;
    many(&scan(&bridge, KeyRange::new(start, Vec::new()), limit.unwrap_or(0)).await?)
}

/// By key, as TiKV's tools ask for a few of them.
pub(super) async fn from_key(State(bridge): State<Bridge>, page: Result<Query<Page>, QueryRejection>) -> Answer {
    let Page { key, end_key, limit, format } = page?.0;
    let bytes = |key: Option<String>| match key.unwrap_or_default() {
        key if format.as_deref() == Some("hex") => from_hex(&key),
        key => Ok(key.into_bytes()),
    };
    let range = KeyRange::new(bytes(key)?, bytes(end_key)?);
    many(&scan(&bridge, range, limit.unwrap_or(FEW).max(1)).await?)
}

pub(super) async fn count(State(bridge): State<Bridge>) -> Answer {
    let count = bridge.query(|view| Ok(view.region_counts().known)).await?;
    Ok(Json(json!({ "count": count, "regions": [] })))
}

pub(super) async fn on_store(State(bridge): State<Bridge>, store: Result<Path<u64>, PathRejection>) -> Answer {
    let store = StoreId(store?.0);
    let is_there = move |info: &RegionInfo| info.descriptor().peer_on(store).is_some();
    let mut found = Vec::new();
    walk(&bridge, |page| found.extend(page.into_iter().filter(is_there))).await?;
    many(&found)
}

/// Those with the most of something; the first of them has the most.
pub(super) async fn top(
    State(bridge): State<Bridge>,
    measure: Result<Path<String>, PathRejection>,
    page: Result<Query<Page>, QueryRejection>,
) -> Answer {
    let measure: fn(&RegionInfo) -> u64 = match measure?.0.as_str() {
        "size" => |info| info.report.approximate_bytes,
        "keys" => |info| info.report.approximate_keys,
        "writeflow" => |info| info.report.flow.bytes_written,
        "readflow" => |info| info.report.flow.bytes_read,
        "confver" => |info| info.descriptor().epoch.conf_ver,
        "version" => |info| info.descriptor().epoch.version,
        _ => return Err(no_path()),
    };
    let limit = page?.0.limit.unwrap_or(FEW);
    let mut best = BTreeMap::new();
    let take = |page: Vec<RegionInfo>| {
        for info in page {
            best.insert((Reverse(measure(&info)), info.descriptor().id), info);
            if best.len() > limit {
                best.pop_last();
            }
        }
    };
    walk(&bridge, take).await?;
    many(&best.into_values().collect::<Vec<_>>())
}

pub(super) async fn by_id(State(bridge): State<Bridge>, id: Result<Path<u64>, PathRejection>) -> Answer {
    let id = RegionId(id?.0);
    let found = bridge.query(move |view| Ok(view.region(id).cloned())).await?;
    Ok(Json(json!(found.as_ref().map(shown))))
}

#[derive(Debug, Deserialize)]
pub(super) struct Format {
    format: Option<String>,
}

fn last_segment(path: &str) -> Vec<u8> {
    let segment = path.rsplit('/').next().unwrap_or_default().replace('+', " ");
    percent_decode_str(&segment).collect()
}

/// The key as it stands in the path, encoded as in a form: with percent signs, and a plus for a space. In hex with
/// `?format=hex`.
pub(super) async fn by_key(
    State(bridge): State<Bridge>,
    uri: Uri,
    format: Result<Query<Format>, QueryRejection>,
) -> Answer {
    let key = last_segment(uri.path());
    let is_hex = format?.0.format.as_deref() == Some("hex");
    let key = if is_hex { from_hex(&String::from_utf8_lossy(&key))? } else { key };
    let found = bridge.query(move |view| Ok(view.region_at(&border(view.kind(), key.into())).cloned())).await?;
    Ok(Json(json!(found.as_ref().map(shown))))
}

fn shown(info: &RegionInfo) -> Region {
    let peer = Peer::of_coordinator;
    let down = |down: &DownPeer| answers::DownPeer { peer: peer(&down.peer), down_seconds: down.down_seconds };
    Region {
        leader: info.leader().as_ref().map(peer),
        down_peers: info.report.down_peers.iter().map(down).collect(),
        pending_peers: info.report.pending_peers.iter().map(peer).collect(),
        written_bytes: info.report.flow.bytes_written,
        read_bytes: info.report.flow.bytes_read,
        written_keys: info.report.flow.keys_written,
        read_keys: info.report.flow.keys_read,
        flow_seconds: info.report.sample.map(|sample| sample.seconds.into()),
        reads_per_second: info.report.sample.map(|sample| sample.rates.reads.into()),
        writes_per_second: info.report.sample.map(|sample| sample.rates.writes.into()),
        approximate_size: info.report.approximate_bytes.div_ceil(1 << 20),
        approximate_keys: info.report.approximate_keys,
        ..Descriptor::new(info.descriptor(), peer).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_in_paths_are_encoded_as_in_forms() {
        assert_eq!(last_segment("/region/key/a+b%2Bc%2F%FF"), b"a b+c/\xFF");
        assert_eq!(last_segment("/region/key/%"), b"%");
    }
}
