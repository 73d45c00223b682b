//! The refusal of pd-server's unsafe recovery. pdpb has no message for a refusal, so pd-server would wait for the store
//! without end.

use proto::metapb;
use proto::pdpb::{PeerReport, StoreReport};
use proto::raft_serverpb::RegionLocalState;
use types::{KeyRange, Peer, PeerId, RegionDescriptor, RegionEpoch, RegionId, StoreId};

/// A report of a store's peers that no plan of recovery can be built on: an old region holds all keys, and a newer one
/// all but the first. pd-server would have to make an empty region where data lie, which it refuses to do.
pub(super) fn refusal(store: StoreId, step: u64) -> StoreReport {
    let peer = |id, version, start: &'static [u8]| {
        let id = RegionId(id);
        let epoch = RegionEpoch { conf_ver: 1, version };
        let peers = vec![Peer::voter(PeerId(id.0), store)];
        let region = metapb::Region::from(&RegionDescriptor { id, range: KeyRange::new(start, ""), epoch, peers });
        PeerReport { region_state: Some(RegionLocalState { region: Some(region) }) }
    };
    StoreReport { peer_reports: vec![peer(1, 1, b""), peer(2, 2, b"\0")], step }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_recovery_can_be_planned_on_the_report() {
        let report = refusal(StoreId(3), 7);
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
