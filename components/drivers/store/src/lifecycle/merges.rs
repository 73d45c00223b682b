//! Regions that end in their neighbours (D13).
//!
//! The machines of the two regions and apply do the work. This module connects them on one store:
//! 1. A frozen peer asks the neighbour's peer on the same store to absorb the region.
//! 2. The neighbour's peer stops applying before the entry that absorbs the region, until the frozen peer has ended.
//! 3. Apply gives the keys to the neighbour in one batch, and the table of regions changes.
//! 4. The rest of the frozen peer is [removed](super::removal), without the keys.
//!
//! A peer that has missed the merge hears of it from another store, and stays only while the neighbour's peer may need it.

use region::{AbsorbRequest, Absorbed, Evidence, Input, Note, RangeInput, RegionMessage};
use slog::info;
use types::{End, RangeChanges, planted};

use super::{Standing, Task};
use crate::shared::Shared;

/// Gives a frozen peer's request to the neighbour's peer on this store. If the neighbour has itself ended in another
/// region, that region's peer gets the request.
pub(crate) fn ask(shared: &Shared, request: AbsorbRequest) {
    let (claims, target) = (&shared.lifecycle.claims, request.freeze.target);
    // A peer applies all committed entries that it knows of before it goes (D9).
    if claims.has_left(target) && !planted!("full-list-never-declines") {
        let decline = Input::Range(RangeInput::Decline { freeze: request.freeze.index, evidence: Evidence::Local });
        let _ = shared.raft.force_send(request.source.id.0, decline.into());
    }
    let heir = claims.heir(target);
    // The receiver may not exist yet. The frozen peer asks again at the next tick.
    let _ = shared.raft.force_send(heir.0, Input::Range(RangeInput::Absorb(request)).into());
}

/// Updates claims and table after apply has given a region's keys to its neighbour.
pub(crate) fn finish(shared: &Shared, absorbed: &Absorbed) {
    let Absorbed { descriptor, ended, source_peer } = absorbed;
    let source = ended.region;
    info!(shared.around.logger, "region has ended in its neighbour";
        "region_id" => source.0, "peer_id" => source_peer.0, "target_id" => descriptor.id.0, "range" => %descriptor.range);
    // The claims before the table: as soon as the table changes, others may ask for these keys, and must find the new
    // owner.
    shared.lifecycle.claims.absorbs(descriptor.id, descriptor.range.clone(), *ended);
    let (gone, merged) = shared.table.merge(source, descriptor);
    if let Some(view) = gone {
        shared.hidden(&view);
    }
    if let Some(view) = merged {
        shared.around.observer.region_changed(&view);
    }
    // Last: this removes the source's peer, which must own no key by then.
    shared.lifecycle.push(Task::Bury { region: source, peer: *source_peer });
}

/// Notes that a peer's region has ended, and lets the peer go unless the target's peer may still come to the merge in its log.
/// The peer asks again from time to time.
pub(crate) fn settle_ended(shared: &Shared, end: End) {
    let claims = &shared.lifecycle.claims;
    // Before the look at the target: from here on no split and no snapshot gives the target a state from before the merge.
    claims.note_end(end);
    let is_needed = match claims.look(end.heir).0 {
        Standing::Absent | Standing::Newcomer => false,
        _ => shared.table.get(end.heir).is_none_or(|view| view.descriptor.epoch.version < end.ended.version),
    };
    if !is_needed {
        let _ = shared.raft.force_send(end.ended.region.0, Input::Range(RangeInput::Dismiss).into());
    }
}

/// Answers a peer without a leader, if this store knows that the peer's region has ended. An ended region has no leader
/// that could answer. False if the store does not know of such an end.
pub(crate) fn answer(shared: &Shared, message: &RegionMessage) -> bool {
    let end = shared.lifecycle.claims.end(message.region).filter(|_| message.note == Some(Note::WhoAreMembers));
    let Some(end) = end else { return false };
    let Some(range_changes) = RangeChanges::checked(Vec::new(), vec![end.ended]) else { return false };
    shared.around.outbox.send(RegionMessage {
        from: message.to,
        to: message.from,
        note: Some(if end.is_direct { Note::Ended { target: end.heir } } else { Note::Gc }),
        range_changes,
        is_disk_full: false,
        fortification: None,
        ..message.clone()
    })
}
