//! Regions whose replicas on this store differ from their leaders', for `/status`.

use node::agent::Differing;
use region::Inconsistency;
use serde_json::{Value, json};
use types::range::HexKey;

pub(super) fn to_json(differing: &Differing) -> Value {
    differing.findings().iter().map(shown).collect()
}

fn shown(found: &Inconsistency) -> Value {
    let region = &found.descriptor;
    json!({
        "region_id": region.id.0,
        "start_key": HexKey(&region.range.start).to_string(),
        "end_key": HexKey(&region.range.end).to_string(),
        "peer_id": found.peer.0,
        "index": found.index.0,
        "hash": format!("{:016x}", found.ours),
        "leaders_hash": format!("{:016x}", found.leaders),
    })
}
