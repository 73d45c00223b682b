//! Reads an operator step from its message.

use bytes::Bytes;
use proto::eraftpb::ConfChangeType;
use proto::pdpb::{self, CheckPolicy, RegionHeartbeatResponse};
use types::{MemberChange, PeerId, RegionId, StoreId};

/// What the coordinator wants of a region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// One of these stores leads, the first one best.
    TransferLeader(Vec<StoreId>),
    /// These changes of members; none to leave a joint configuration.
    ChangeMembers(Vec<MemberChange>),
    /// A split at these keys; at the middle without keys.
    Split(Vec<Bytes>),
    /// A merge into this neighbour.
    Merge(RegionId),
}

/// The step in an answer to a heartbeat, if it has one.
///
/// # Errors
/// Why this build does not do it.
pub(super) fn decode(answer: &RegionHeartbeatResponse) -> Result<Option<Step>, String> {
    if let Some(change) = &answer.change_peer_v2 {
        let changes: Result<_, _> = change.changes.iter().map(member_change).collect();
        return Ok(Some(Step::ChangeMembers(changes?)));
    }
    if let Some(change) = &answer.change_peer {
        return Ok(Some(Step::ChangeMembers(vec![member_change(change)?])));
    }
    if let Some(transfer) = &answer.transfer_leader {
        // The list, where there is one, begins with the single peer of older protocols.
        let named = if transfer.peers.is_empty() { transfer.peer.as_slice() } else { &transfer.peers };
        return Ok(Some(Step::TransferLeader(named.iter().map(|peer| StoreId(peer.store_id)).collect())));
    }
    if let Some(split) = &answer.split_region {
        let keys = match split.policy() {
            CheckPolicy::Usekey if split.keys.is_empty() => return Err("a split at keys names no key".to_owned()),
            CheckPolicy::Usekey => split.keys.clone(),
            CheckPolicy::Scan | CheckPolicy::Approximate => Vec::new(),
        };
        return Ok(Some(Step::Split(keys)));
    }
    if let Some(merge) = &answer.merge {
        let target = merge.target.as_ref().ok_or("a merge names no region that gets the keys")?;
        return Ok(Some(Step::Merge(RegionId(target.id))));
    }
    if answer.switch_witnesses.is_some() {
        return Err("witnesses are not known to this build".to_owned());
    }
    if answer.change_split.is_some() {
        return Err("splits by size and load are switched by this store's configuration".to_owned());
    }
    Ok(None)
}

fn member_change(change: &pdpb::ChangePeer) -> Result<MemberChange, String> {
    let peer = change.peer.as_ref().ok_or("a change of members names no peer")?;
    if peer.is_witness {
        return Err("witnesses are not known to this build".to_owned());
    }
    let (peer, store) = (PeerId(peer.id), StoreId(peer.store_id));
    Ok(match ConfChangeType::try_from(change.change_type) {
        Ok(ConfChangeType::AddNode) => MemberChange::vote(peer, store),
        Ok(ConfChangeType::AddLearnerNode) => MemberChange::learn(peer, store),
        Ok(ConfChangeType::RemoveNode) => MemberChange::remove(peer, store),
        Err(_) => return Err(format!("change of members {} is not known to this build", change.change_type)),
    })
}

#[cfg(test)]
mod tests {
    use proto::metapb;

    use super::*;

    fn peer(id: u64) -> metapb::Peer {
        metapb::Peer { id, store_id: id - 10, ..Default::default() }
    }

    fn change(kind: ConfChangeType, id: u64) -> pdpb::ChangePeer {
        pdpb::ChangePeer { peer: Some(peer(id)), change_type: kind.into() }
    }

    fn answer() -> RegionHeartbeatResponse {
        RegionHeartbeatResponse { region_id: 1, ..Default::default() }
    }

    #[test]
    fn changes_of_members_in_both_forms() {
        let one = change(ConfChangeType::AddLearnerNode, 14);
        let step = decode(&RegionHeartbeatResponse { change_peer: Some(one), ..answer() });
        assert_eq!(step, Ok(Some(Step::ChangeMembers(vec![MemberChange::learn(PeerId(14), StoreId(4))]))));
        let changes = vec![change(ConfChangeType::AddNode, 14), change(ConfChangeType::RemoveNode, 13)];
        let several = Some(pdpb::ChangePeerV2 { changes });
        let step = decode(&RegionHeartbeatResponse { change_peer_v2: several, ..answer() });
        let expected = vec![MemberChange::vote(PeerId(14), StoreId(4)), MemberChange::remove(PeerId(13), StoreId(3))];
        assert_eq!(step, Ok(Some(Step::ChangeMembers(expected))));
        let leave = Some(pdpb::ChangePeerV2 { changes: Vec::new() });
        let step = decode(&RegionHeartbeatResponse { change_peer_v2: leave, ..answer() });
        assert_eq!(step, Ok(Some(Step::ChangeMembers(Vec::new()))), "a joint configuration is to be left");
    }

    #[test]
    fn leaders_in_both_forms() {
        let mut transfer = pdpb::TransferLeader { peer: Some(peer(12)), peers: Vec::new() };
        let decoded = |transfer: &pdpb::TransferLeader| {
            decode(&RegionHeartbeatResponse { transfer_leader: Some(transfer.clone()), ..answer() })
        };
        assert_eq!(decoded(&transfer), Ok(Some(Step::TransferLeader(vec![StoreId(2)]))));
        transfer.peers = vec![peer(13), peer(12)];
        assert_eq!(decoded(&transfer), Ok(Some(Step::TransferLeader(vec![StoreId(3), StoreId(2)]))));
    }

    #[test]
    fn splits_of_every_policy() {
        let decoded = |policy: CheckPolicy, keys: &[&'static str]| {
            let keys = keys.iter().map(|key| Bytes::from_static(key.as_bytes())).collect();
            let split_region = Some(pdpb::SplitRegion { policy: policy.into(), keys });
            decode(&RegionHeartbeatResponse { split_region, ..answer() })
        };
        assert_eq!(decoded(CheckPolicy::Usekey, &["k"]), Ok(Some(Step::Split(vec!["k".into()]))));
        assert_eq!(decoded(CheckPolicy::Scan, &[]), Ok(Some(Step::Split(vec![]))));
        assert_eq!(decoded(CheckPolicy::Approximate, &["k"]), Ok(Some(Step::Split(vec![]))));
        assert!(decoded(CheckPolicy::Usekey, &[]).is_err());
    }

    #[test]
    fn what_this_build_cannot_do_is_told() {
        let witness = metapb::Peer { is_witness: true, ..peer(14) };
        let witness = pdpb::ChangePeer { peer: Some(witness), change_type: ConfChangeType::AddNode.into() };
        let unknown = pdpb::ChangePeer { peer: Some(peer(14)), change_type: 9 };
        let no_peer = pdpb::ChangePeer { peer: None, change_type: 0 };
        for change in [witness, unknown, no_peer] {
            let answer = RegionHeartbeatResponse { change_peer: Some(change), ..answer() };
            assert!(decode(&answer).is_err(), "{change:?}");
        }
        let merge = |target| decode(&RegionHeartbeatResponse { merge: Some(pdpb::Merge { target }), ..answer() });
        assert!(merge(None).is_err_and(|reason| reason.contains("names no region")));
        assert_eq!(merge(Some(metapb::Region { id: 7, ..Default::default() })), Ok(Some(Step::Merge(RegionId(7)))));
        let switch_witnesses = Some(pdpb::BatchSwitchWitness {
            switch_witnesses: vec![pdpb::SwitchWitness { peer_id: 12, is_witness: true }],
        });
        let switch = decode(&RegionHeartbeatResponse { switch_witnesses, ..answer() });
        assert!(switch.is_err_and(|reason| reason.contains("witnesses")));
        let change_split = Some(pdpb::ChangeSplit::default());
        assert!(decode(&RegionHeartbeatResponse { change_split, ..answer() }).is_err());
        assert_eq!(decode(&answer()), Ok(None), "an answer that asks for nothing");
    }
}
