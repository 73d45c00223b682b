//! A region's descriptor out of the JSON of another store.

use overview::answers::role_names;
use serde_json::Value;
use types::{KeyRange, Peer, PeerRole, RegionDescriptor, RegionEpoch, hex};

/// Reads a [`Descriptor`](overview::answers::Descriptor) that a store has written. No field has a default here: `None`
/// when one is missing, or is something else.
pub(crate) fn read_descriptor(shown: &Value) -> Option<RegionDescriptor> {
    let key = |name: &str| hex::decode(shown[name].as_str()?);
    let epoch = &shown["epoch"];
    let read_peer = |shown: &Value| {
        let role = PEER_ROLES.into_iter().find(|role| shown["role"] == role_names(*role).0)?;
        Some(Peer { id: shown["id"].as_u64()?.into(), store_id: shown["store_id"].as_u64()?.into(), role })
    };
    Some(RegionDescriptor {
        id: shown["id"].as_u64()?.into(),
        range: KeyRange::new(key("start_key")?, key("end_key")?),
        epoch: RegionEpoch { conf_ver: epoch["conf_ver"].as_u64()?, version: epoch["version"].as_u64()? },
        peers: shown["peers"].as_array()?.iter().map(read_peer).collect::<Option<_>>()?,
    })
}

const PEER_ROLES: [PeerRole; 4] =
    [PeerRole::Voter, PeerRole::Learner, PeerRole::IncomingVoter, PeerRole::DemotingVoter];

#[cfg(test)]
mod tests {
    use overview::answers::{self, Descriptor};
    use serde_json::json;
    use types::RegionId;

    use super::*;

    #[test]
    fn what_is_shown_is_read() {
        let region = RegionDescriptor {
            id: RegionId(7),
            range: KeyRange::new("a", &b"\x00\xFF"[..]),
            epoch: RegionEpoch { conf_ver: 3, version: 9 },
            peers: PEER_ROLES.map(|role| Peer { id: (role as u64 + 70).into(), store_id: 1.into(), role }).to_vec(),
        };
        let shown = json!(Descriptor::new(&region, answers::Peer::of_store));
        assert_eq!(read_descriptor(&shown), Some(region.clone()));
        for field in ["id", "start_key", "end_key", "epoch", "peers"] {
            let mut without = shown.clone();
            without[field] = Value::Null;
            assert_eq!(read_descriptor(&without), None, "{field}");
        }
        assert_eq!(
            read_descriptor(&json!(Descriptor::new(&region, answers::Peer::of_coordinator))),
            None,
            "a coordinator's"
        );
    }
}
