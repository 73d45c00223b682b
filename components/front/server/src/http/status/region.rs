//! Regions as JSON.

use overview::answers::{Descriptor, Peer, StoreRegion};
use region::{MemberStatus, RegionStatus, Role};
use serde_json::{Value, json};
use store::RegionView;

/// A region as of its last change.
pub(super) fn view(view: &RegionView) -> StoreRegion {
    StoreRegion {
        region: Descriptor::new(&view.descriptor, Peer::of_store),
        peer: Peer::of_store(&view.peer),
        role: role(view.role).to_owned(),
        term: view.term.0,
        leader: view.leader.as_ref().map(Peer::of_store),
    }
}

/// A region as it answered.
pub(super) fn status(status: &RegionStatus) -> Value {
    let apply = &status.apply_state;
    json!({
        "region": Descriptor::new(&status.descriptor, Peer::of_store),
        "peer": Peer::of_store(&status.peer),
        "role": role(status.role),
        "term": status.term.0,
        "leader": status.leader.as_ref().map(Peer::of_store),
        "committed_index": status.committed.0,
        "applied_index": apply.applied.0,
        "applied_term": apply.applied_term.0,
        "truncated_index": apply.truncated.0,
        "truncated_term": apply.truncated_term.0,
        "last_index": status.last_index.0,
        "log_bytes": status.log_bytes,
        "fenced": status.fenced,
        "quarantined": status.quarantined,
        "members": status.members.iter().map(member).collect::<Vec<_>>(),
    })
}

fn member(member: &MemberStatus) -> Value {
    json!({ "peer": Peer::of_store(&member.peer), "matched_index": member.matched.0, "active": member.active })
}

fn role(role: Role) -> &'static str {
    match role {
        Role::Leader => "leader",
        Role::PreCandidate => "pre_candidate",
        Role::Candidate => "candidate",
        Role::Follower => "follower",
    }
}
