//! Saying no to TiKV's placement driver. Its protocol has no word for that, so it would wait for what never comes, for half an
//! hour or for good; what is said here ends its plans at once.

use std::time::Duration;

use client::http::{Method, request};
use client::{PdClient, SplitReason};
use proto::metapb;
use proto::pdpb::{PeerReport, StoreReport};
use proto::raft_serverpb::RegionLocalState;
use types::{KeyRange, Peer, PeerId, RegionDescriptor, RegionEpoch, RegionId, StoreId};

/// How long the placement driver may take for an answer over HTTP.
const PATIENCE: Duration = Duration::from_secs(5);

/// Ends the operator that merges a region.
///
/// # Errors
/// Why the placement driver goes on with it.
pub(super) async fn merge(pd: &PdClient, region: &RegionDescriptor) -> Result<(), String> {
    // First: a region for which ids are asked is about to be split, and nobody plans to merge it for `split-merge-interval`.
    // Without that the next such operator would follow at once. No id is taken.
    pd.ask_batch_split(region, 0, SplitReason::Admin).await.map_err(|error| error.to_string())?;
    let leader = pd.get_members().await.map_err(|error| error.to_string())?.leader.unwrap_or_default();
    let address = leader.client_urls.first().ok_or("its leader has no address")?;
    let path = format!("/pd/api/v1/operators/{}", region.id);
    let answer = request(address, Method::Delete, &path, None, PATIENCE, pd.security()).await;
    let answer = answer.map_err(|error| error.to_string())?;
    if answer.status == 200 { Ok(()) } else { Err(String::from_utf8_lossy(&answer.body).into_owned()) }
}

/// A report of a store's peers that no plan of recovery can be built on: an old region holds all keys, and a newer one all
/// but the first. The placement driver would have to make an empty region where data lie, which it refuses to do.
pub(super) fn recovery(store: StoreId, step: u64) -> StoreReport {
    let peer = |id, version, start: &'static [u8]| {
        let (id, epoch) = (RegionId(id), RegionEpoch { conf_ver: 1, version });
        let peers = vec![Peer::voter(PeerId(id.0), store)];
        let region = metapb::Region::from(&RegionDescriptor { id, range: KeyRange::new(start, ""), epoch, peers });
        PeerReport { region_state: Some(RegionLocalState { region: Some(region) }) }
    };
    StoreReport { peer_reports: vec![peer(1, 1, b""), peer(2, 2, b"\0")], step }
}

#[cfg(test)]
mod tests {
    use types::RegionDescriptor;

    use super::*;

    #[test]
    fn no_recovery_can_be_planned_on_the_report() {
        let report = recovery(StoreId(3), 7);
        assert_eq!(report.step, 7);
        let regions = report.peer_reports.into_iter().filter_map(|peer| peer.region_state?.region);
        let regions: Vec<RegionDescriptor> = regions.filter_map(|region| region.try_into().ok()).collect();
        let [old, new] = &regions[..] else { panic!("{regions:?}") };
        // The newer region counts, and leaves a key in front without a region that the older one has.
        assert!(new.epoch.version > old.epoch.version && old.range == KeyRange::all());
        assert!(!new.range.start.is_empty() && new.range.end.is_empty());
        assert!(regions.iter().all(|region| region.peer_on(StoreId(3)).is_some()));
    }
}
