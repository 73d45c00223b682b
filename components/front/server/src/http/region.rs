//! A region's descriptor as JSON. Keys are upper-case hex, as TiKV's tools print them.

use serde_json::{Value, json};
use types::range::HexKey;
use types::{KeyRange, Peer, PeerRole, RegionDescriptor, RegionEpoch};

use types::hex;

/// A region's range, epoch and members, each as `peer` shows it.
pub(crate) fn descriptor(region: &RegionDescriptor, peer: fn(&Peer) -> Value) -> Value {
    json!({
        "id": region.id.0,
        "start_key": HexKey(&region.range.start).to_string(),
        "end_key": HexKey(&region.range.end).to_string(),
        "epoch": { "conf_ver": region.epoch.conf_ver, "version": region.epoch.version },
        "peers": region.peers.iter().map(peer).collect::<Vec<_>>(),
    })
}

/// Reads what [`descriptor`] shows with each member as [`peer`] does; `None` when it is something else.
pub(crate) fn read_descriptor(shown: &Value) -> Option<RegionDescriptor> {
    let key = |name: &str| hex::decode(shown[name].as_str()?);
    let epoch = &shown["epoch"];
    let read_peer = |shown: &Value| {
        let role = PEER_ROLES.into_iter().find(|role| shown["role"] == role_name(*role))?;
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

const fn role_name(role: PeerRole) -> &'static str {
    match role {
        PeerRole::Voter => "voter",
        PeerRole::Learner => "learner",
        PeerRole::IncomingVoter => "incoming_voter",
        PeerRole::DemotingVoter => "demoting_voter",
    }
}

/// A member as stores show it.
pub(crate) fn peer(peer: &Peer) -> Value {
    json!({ "id": peer.id.0, "store_id": peer.store_id.0, "role": role_name(peer.role) })
}

/// A member as the coordinator shows it: TiKV's tools look for the role's number, and for the name of the protocol.
pub(crate) fn numbered_peer(peer: &Peer) -> Value {
    let role_name = proto::metapb::Peer::from(*peer).role().as_str_name();
    json!({ "id": peer.id.0, "store_id": peer.store_id.0, "role": peer.role as u8, "role_name": role_name })
}

#[cfg(test)]
mod tests {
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
        let shown = descriptor(&region, peer);
        assert_eq!(read_descriptor(&shown), Some(region.clone()));
        for field in ["id", "start_key", "end_key", "epoch", "peers"] {
            let mut without = shown.clone();
            without[field] = Value::Null;
            assert_eq!(read_descriptor(&without), None, "{field}");
        }
        assert_eq!(read_descriptor(&descriptor(&region, numbered_peer)), None, "a coordinator's");
    }
}
