//! The outcome of a layer's call as a message, and back.

use bytes::Bytes;
use proto::convert::Refusal;
use proto::errorpb;
use proto::txn::LayerResponse;
use types::{KeyRange, Peer, RegionDescriptor, RegionId, RequestError};

/// The message for an encoded answer, or for an error.
pub fn response(outcome: Result<Bytes, RequestError>) -> LayerResponse {
    let none = LayerResponse::default();
    match outcome {
        Ok(answer) => LayerResponse { answer, ..none },
        Err(RequestError::Undetermined { .. }) => LayerResponse { is_undetermined: true, ..none },
        Err(RequestError::Invalid { reason }) if !reason.is_empty() => LayerResponse { invalid: reason, ..none },
        // The region error has no field for the limit.
        Err(error @ RequestError::EntryTooLarge { .. }) => LayerResponse { invalid: error.to_string(), ..none },
        Err(error) => match Refusal::from(&error) {
            Refusal::Region(error) => LayerResponse { region_error: Some(error), ..none },
            Refusal::Text(invalid) => LayerResponse { invalid, ..none },
        },
    }
}

/// What a response to a call of this region says.
///
/// # Errors
/// The store's.
pub fn outcome(region: RegionId, response: LayerResponse) -> Result<Bytes, RequestError> {
    match response {
        LayerResponse { is_undetermined: true, .. } => {
            Err(RequestError::Undetermined { reason: "the store does not know the outcome" })
        }
        LayerResponse { region_error: Some(error), .. } => Err(region_error(region, *error)),
        LayerResponse { invalid: reason, .. } if !reason.is_empty() => Err(RequestError::Invalid { reason }),
        LayerResponse { answer, .. } => Ok(answer),
    }
}

fn region_error(region: RegionId, error: errorpb::Error) -> RequestError {
    match error {
        errorpb::Error { not_leader: Some(error), .. } => {
            RequestError::NotLeader { region, leader: error.leader.and_then(|peer| Peer::try_from(peer).ok()) }
        }
        errorpb::Error { epoch_not_match: Some(error), .. } => {
            let current: Result<_, _> = error.current_regions.into_iter().map(RegionDescriptor::try_from).collect();
            RequestError::EpochNotMatch { region, current: current.unwrap_or_default() }
        }
        errorpb::Error { key_not_in_region: Some(error), .. } => RequestError::KeyNotInRegion {
            key: error.key,
            region,
            range: KeyRange::new(error.start_key, error.end_key),
        },
        errorpb::Error { store_not_match: Some(error), .. } => RequestError::StoreNotMatch {
            requested: error.request_store_id.into(),
            actual: error.actual_store_id.into(),
        },
        errorpb::Error { mismatch_peer_id: Some(error), .. } => {
            RequestError::MismatchPeerId { requested: error.request_peer_id.into(), actual: error.store_peer_id.into() }
        }
        errorpb::Error { disk_full: Some(error), .. } => {
            RequestError::DiskFull { region, stores: error.store_id.into_iter().map(Into::into).collect() }
        }
        errorpb::Error { server_is_busy: Some(_), .. } => RequestError::ServerIsBusy {
            reason: "the region's leader has too much to do, or waits for the coordinator",
        },
        errorpb::Error { stale_command: Some(_), .. } => RequestError::StaleCommand { region },
        // Also for an error of a later release: the caller looks the region up again.
        _ => RequestError::RegionNotFound { region },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const REGION: RegionId = RegionId(7);

    fn carried(error: RequestError) -> Result<Bytes, RequestError> {
        outcome(REGION, response(Err(error)))
    }

    #[test]
    fn errors_that_steer_the_caller_arrive_unchanged() {
        let region = REGION;
        let peer = Peer::voter(8.into(), 2.into());
        let current = vec![RegionDescriptor { id: region, peers: vec![peer], ..RegionDescriptor::default() }];
        for error in [
            RequestError::NotLeader { region, leader: Some(peer) },
            RequestError::NotLeader { region, leader: None },
            RequestError::EpochNotMatch { region, current },
            RequestError::KeyNotInRegion { key: "z".into(), region, range: KeyRange::new("a", "b") },
            RequestError::StoreNotMatch { requested: 1.into(), actual: 2.into() },
            RequestError::MismatchPeerId { requested: 1.into(), actual: 2.into() },
            RequestError::DiskFull { region, stores: vec![1.into(), 3.into()] },
            RequestError::StaleCommand { region },
            RequestError::RegionNotFound { region },
            RequestError::Invalid { reason: "the key is too long".to_owned() },
        ] {
            assert_eq!(carried(error.clone()), Err(error));
        }
    }

    #[test]
    fn other_errors_keep_their_promise() {
        assert!(matches!(carried(RequestError::Undetermined { reason: "" }), Err(RequestError::Undetermined { .. })));
        assert!(matches!(carried(RequestError::ServerIsBusy { reason: "" }), Err(RequestError::ServerIsBusy { .. })));
        assert!(matches!(carried(RequestError::Invalid { reason: String::new() }), Err(RequestError::Invalid { .. })));
        let large = carried(RequestError::EntryTooLarge { region: REGION, size: 99, limit: 42 });
        assert!(matches!(large, Err(RequestError::Invalid { reason }) if reason.contains("42")));
        assert_eq!(outcome(REGION, response(Ok(Bytes::new()))), Ok(Bytes::new()));
    }
}
