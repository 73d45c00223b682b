//! Removing a peer and its data (D9).
//!
//! | step | durable after the step | after a crash before the next step |
//! |---|---|---|
//! | S: records deleted, `gone` written | nothing yet | the peer exists as before, and is told to go again |
//! | flush fence | S has only the note `gone` | the restart continues with L |
//! | L: log and records deleted | L has only the smallest id for a future peer | the restart clears the data |
//! | S: data cleared | nothing more | the restart clears the data again |
//!
//! A peer whose region has ended in a neighbour takes the same steps from the flush fence on, but its keys stay: apply
//! has written `gone` in one batch with the neighbour's new range.

use engine::{Durability, Family, LogBatch, LogOp, StateBatch, StateRead, meta};
use slog::info;
use types::{EndedRegion, KeyRange, PeerId, RegionDescriptor, RegionId, planted};

use super::sources::{Sources, record_end};
use super::worker::{Context, Step};
use super::{Lifecycle, clear};
use crate::error::StoreError;

/// Deletes a peer from L, after the flush fence. A fenced peer also has a snapshot marker.
pub(crate) fn forget(region: RegionId, next_peer: PeerId) -> [LogOp; 2] {
    [LogOp::Remove { region, next_peer }, LogOp::DropMarker { region }]
}

/// Adds the last step to a batch: the data are cleared, in one batch with the deletion of the note `gone`.
pub(crate) fn clear_gone(batch: &mut StateBatch, region: RegionId, peer: PeerId, ranges: &[KeyRange]) {
    ranges.iter().for_each(|range| clear(batch, range));
    batch.delete(Family::Meta, meta::gone_key(region, peer));
}

/// Closes the mailboxes of a removed peer, and releases its claim.
pub(super) fn close(lifecycle: &Lifecycle, region: RegionId, next_peer: PeerId) {
    lifecycle.router.close(region);
    lifecycle.snapshots.forget(region);
    // Last (D9): from here on a new peer of the region may be created, with new mailboxes under the same id.
    lifecycle.claims.left(region, next_peer);
}

/// What S has of a peer that is being removed.
enum Had {
    /// Nothing: the peer never had a range.
    Nothing,
    /// Records and data, with the range that the peer's machine knew.
    Range(KeyRange),
    /// The note `gone`, which a merge or a succession has written.
    Note,
}

struct Leaver {
    region: RegionId,
    peer: PeerId,
    had: Had,
}

impl Leaver {
    /// The smallest id that a future peer of the region may have on this store.
    fn next_peer(&self) -> PeerId {
        PeerId(self.peer.0 + 1)
    }

    /// Adds the note `gone` to a batch, in place of the peer's records.
    fn note(&self, batch: &mut StateBatch, state: &dyn StateRead) -> Result<(), StoreError> {
        let Had::Range(known) = &self.had else { return Ok(()) };
        // S has the newest range. The machine may have ended before it learned of its last split, and the children own
        // a part of `known` now.
        let applied = meta::read_descriptor(state, self.region)?;
        let range = applied.map_or_else(|| known.clone(), |applied| applied.range);
        meta::put_gone(batch, &meta::Gone { region: self.region, peer: self.peer, range, merged_into: None });
        Ok(())
    }
}

enum RemovalStep {
    Begin,
    Forget,
    Clear,
}

/// The removal of a peer, together with the peers of regions that have ended in its region. Their machines have ended,
/// and both engines have completed all their writes.
pub(super) struct Removal {
    region: RegionId,
    leavers: Vec<Leaver>,
    sources: Sources,
    stage: RemovalStep,
}

impl Removal {
    pub(super) fn new(
        descriptor: &RegionDescriptor,
        peer: PeerId,
        ended: &[EndedRegion],
        lifecycle: &Lifecycle,
    ) -> Self {
        let had = if descriptor.peers.is_empty() { Had::Nothing } else { Had::Range(descriptor.range.clone()) };
        Self::of(descriptor.id, peer, had, lifecycle.claims.sources(descriptor.id, u64::MAX, ended))
    }

    /// The removal of a peer whose keys belong to its neighbour now.
    pub(super) fn merged(region: RegionId, peer: PeerId) -> Self {
        Self::of(region, peer, Had::Note, Vec::new())
    }

    /// The removal of a peer whose keys belong to its successors now (U8).
    pub(super) fn succeeded(region: RegionId, peer: PeerId, lifecycle: &Lifecycle) -> Self {
        Self::of(region, peer, Had::Note, lifecycle.claims.sources(region, u64::MAX, &[]))
    }

    fn of(region: RegionId, peer: PeerId, had: Had, ended: Vec<EndedRegion>) -> Self {
        let leavers = vec![Leaver { region, peer, had }];
        Self { region, leavers, sources: Sources::new(ended), stage: RemovalStep::Begin }
    }

    pub(super) fn step(&mut self, context: &mut Context<'_>) -> Result<Step, StoreError> {
        match self.stage {
            RemovalStep::Begin => self.begin(context),
            RemovalStep::Forget => self.forget(context),
            RemovalStep::Clear => self.clear(context),
        }
    }

    fn begin(&mut self, context: &mut Context<'_>) -> Result<Step, StoreError> {
        let lifecycle = context.lifecycle;
        self.sources.spare_recovery_fenced(lifecycle)?;
        let Some(sources) = self.sources.gather(lifecycle, self.region) else { return Ok(Step::Blocked) };
        // The children of these peers' splits must exist first (D9): without the parent's log, no replay could create
        // them.
        let mut regions = sources.iter().map(|(source, _)| *source).chain([self.region]);
        if regions.any(|region| lifecycle.claims.has_pending_children(region)) {
            return Ok(Step::Blocked);
        }
        for (region, peer) in sources {
            lifecycle.regions.hide(region);
            let range = lifecycle.claims.goes(region);
            self.leavers.push(Leaver { region, peer, had: range.map_or(Had::Nothing, Had::Range) });
        }
        let mut batch = StateBatch::default();
        // The snapshot of a fenced peer was also to replace peers of merged regions. Their records are still in S.
        for marker in lifecycle.env.engines.log.markers()?.iter().filter(|marker| marker.region() == self.region) {
            marker.absorbed.iter().for_each(|(region, _)| meta::delete_region(&mut batch, *region));
        }
        for leaver in &self.leavers {
            leaver.note(&mut batch, &*lifecycle.env.engines.state)?;
            // Apply has recorded the end with its note.
            if !matches!(leaver.had, Had::Note) {
                record_end(lifecycle, &mut batch, leaver.region);
            }
        }
        self.stage = RemovalStep::Forget;
        if !batch.is_empty() {
            context.write(batch)?;
        }
        let has_records = self.leavers.iter().any(|leaver| !matches!(leaver.had, Had::Nothing));
        planted!("removal-unfenced", has_records = false);
        Ok(if has_records { Step::FlushFence } else { Step::Done })
    }

    fn forget(&mut self, context: &mut Context<'_>) -> Result<Step, StoreError> {
        // After the flush fence: if L lost the log first, and a crash then undid the note in S, S would have a region
        // without a log, and the store would not start (D8).
        let mut batch = LogBatch::default();
        for leaver in &self.leavers {
            context.lifecycle.watermark.forget(leaver.region);
            let next_peer = leaver.next_peer();
            planted!("next-peer-forgotten", next_peer = PeerId(0));
            batch.ops.extend(forget(leaver.region, next_peer));
        }
        context.lifecycle.env.engines.log.write(batch, Durability::Synced)?;
        self.stage = RemovalStep::Clear;
        Ok(Step::Done)
    }

    fn clear(&mut self, context: &mut Context<'_>) -> Result<Step, StoreError> {
        let lifecycle = context.lifecycle;
        let mut batch = StateBatch::default();
        for Leaver { region, peer, had } in &self.leavers {
            if !matches!(had, Had::Nothing) {
                // Empty if a neighbour has the keys.
                let mut ranges = lifecycle.claims.ranges(*region);
                if planted!("merged-keys-cleared") && matches!(had, Had::Note) {
                    let gone = meta::read_gone(&*lifecycle.env.engines.state)?.into_iter();
                    ranges.extend(gone.filter(|gone| gone.region == *region).map(|gone| gone.range));
                }
                clear_gone(&mut batch, *region, *peer, &ranges);
            }
        }
        if !batch.is_empty() {
            context.write(batch)?;
        }
        // After the clearing is written: `close` releases the keys, and a tombstone after that would delete the data of
        // their next owner (D9).
        for leaver in &self.leavers {
            close(lifecycle, leaver.region, leaver.next_peer());
            info!(lifecycle.env.logger, "peer removed"; "region_id" => leaver.region.0, "peer_id" => leaver.peer.0);
        }
        Ok(Step::Ended)
    }
}
