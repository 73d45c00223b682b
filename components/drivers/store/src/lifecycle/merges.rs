//! Regions that end in their neighbours (D13).
//!
//! The machines of the two regions and apply do the work. This module connects them on one store:
//! 1. A frozen peer asks the neighbour's peer on the same store to absorb the region.
//! 2. The neighbour's peer stops applying before the entry that absorbs the region, until the frozen peer has ended.
//! 3. Apply gives the keys to the neighbour in one batch, and the table of regions changes.
//! 4. The rest of the frozen peer is [removed](super::removal), without the keys.
//!
//! A peer that has missed the merge hears of it from another store, and stays only while the neighbour's peer may need
//! it.

use region::{AbsorbRequest, Absorbed, Drain, Evidence, Note, RangeInput, RegionMessage, Yielded};
use slog::info;
use types::{End, RangeChanges};

use super::{Lifecycle, PeerState, Task};

impl Lifecycle {
    /// Gives a frozen peer's request to the neighbour's peer on this store. If the neighbour has itself ended in
    /// another region, that region's peer gets the request.
    pub(super) fn ask_to_absorb(&self, request: Box<AbsorbRequest>) {
        let target = request.freeze.target;
        // A peer applies all committed entries that it knows of before it goes (D9).
        if self.claims.has_left(target) {
            self.tell(
                request.source.id,
                RangeInput::Decline { freeze: request.freeze.index, evidence: Evidence::Local },
            );
        }
        // The receiver may not exist yet. The frozen peer asks again at the next tick.
        self.tell(self.claims.heir(target), RangeInput::Absorb(request));
    }

    /// Has the source's peer end, because the target's log has come to the merge.
    pub(super) fn drain(&self, Drain { region, ended, merged }: Drain) {
        if self.claims.has_left(ended.region) && self.recovery_fences().newest() > 0 {
            // The target has nothing more to replay, so the store's start must not wait for it.
            self.env.status.removed(region);
            self.claims.strand(region);
            return self.tell(region, RangeInput::SourceGone);
        }
        // Before the source is told: from its answer on, apply relies on its records.
        self.claims.await_source(ended.region);
        self.tell(ended.region, RangeInput::Yield { ended, to: region, merged: Some(merged) });
    }

    /// Tells the neighbour that S holds everything that the source's peer has applied.
    pub(super) fn report_drained(&self, Yielded { region, to, is_quarantined }: Yielded) {
        // The region has nothing more to replay, so the store's start must not wait for it.
        self.env.status.removed(region);
        // Before the neighbour is told: it may absorb the source at once, and release the claim (D13).
        if self.claims.drained(region) {
            self.tell(to, RangeInput::Drained { source: region, is_quarantined });
        }
    }

    /// Updates claims and table after apply has given a region's keys to its neighbour.
    pub(super) fn finish_merge(&self, absorbed: &Absorbed) {
        let Absorbed { descriptor, ended, source_peer } = absorbed;
        let source = ended.region;
        info!(self.env.logger, "region has ended in its neighbour";
            "region_id" => source.0, "peer_id" => source_peer.0, "target_id" => descriptor.id.0, "range" => %descriptor.range);
        // The claims before the table: as soon as the table changes, others may ask for these keys, and must find the
        // new owner (D11).
        self.claims.absorbs(descriptor.id, descriptor.range.clone(), *ended);
        self.regions.merge(source, descriptor);
        // Last: this removes the source's peer, which must own no key by then (D13).
        self.push(Task::RemoveMerged { region: source, peer: *source_peer });
    }

    /// Notes that a peer's region has ended, and lets the peer go unless the target's peer may still come to the merge
    /// in its log. The peer asks again from time to time.
    pub(super) fn settle_ended(&self, end: End) {
        // Before the target is checked: from here on no split and no snapshot gives it a state from before the merge
        // (D13).
        self.claims.note_end(end);
        let is_needed = match self.claims.state(end.heir).0 {
            PeerState::Absent | PeerState::Uninitialized => false,
            _ => {
                self.regions.table().get(end.heir).is_none_or(|view| view.descriptor.epoch.version < end.ended.version)
            }
        };
        if !is_needed {
            self.tell(end.ended.region, RangeInput::Dismiss);
        }
    }

    /// Answers a peer without a leader, if this store knows that the peer's region has ended. An ended region has no
    /// leader that could answer. False if the store does not know of such an end.
    pub(super) fn answer_for_ended(&self, message: &RegionMessage) -> bool {
        let end = self.claims.end(message.region).filter(|_| message.note == Some(Note::WhoAreMembers));
        let Some(end) = end else { return false };
        let Some(range_changes) = RangeChanges::checked(Vec::new(), vec![end.ended]) else { return false };
        self.env.outbox.send(RegionMessage {
            from: message.to,
            to: message.from,
            note: Some(if end.is_direct { Note::Ended { target: end.heir } } else { Note::Gc }),
            range_changes,
            is_disk_full: false,
            is_disk_spent: false,
            is_damaged: false,
            fortification: None,
            ..message.clone()
        })
    }
}
