//! Regions whose replicas on this store differ from their leaders', for `/status`.

use overview::answers::{Differing, HexBytes};
use region::Inconsistency;

pub(super) fn shown(found: &Inconsistency) -> Differing {
    let region = &found.descriptor;
    Differing {
        region_id: region.id.0,
        start_key: HexBytes(region.range.start.clone()),
        end_key: HexBytes(region.range.end.clone()),
        peer_id: found.peer.0,
        index: found.index.0,
        hash: format!("{:016x}", found.ours),
        leaders_hash: format!("{:016x}", found.leaders),
        ..Differing::default()
    }
}
