//! Replacing a peer's log and state by a snapshot (D10).
//!
//! | step | durable after the step | after a crash before the next step |
//! |---|---|---|
//! | reserve the keys, first flush fence | all earlier changes of ownership of the keys | the peer exists as before, and gets another snapshot |
//! | mark | L has the marker and an empty log; the files are kept | the restart installs the snapshot |
//! | install | the files | the restart installs the snapshot again, from the clearing on |
//! | second flush fence | S has the region | the same |
//! | unmark | nothing more | |

use engine::{Birth, Durability, LogBatch, LogOp, SnapshotMarker, StateBatch};
use observe::metrics::SnapshotOutcome;
use region::ApplySnapshot;
use slog::{info, warn};
use snapshot::{Received, Transfer};
use types::{KeyRange, PeerId, RegionId, planted};

use super::sources::{Sources, record_end};
use super::worker::{Context, Step};
use super::{Lifecycle, PeerState, install, removal};
use crate::error::StoreError;
use crate::peer::RaftMessage;

enum ReplacementStep {
    Reserve,
    Mark,
    Install,
    Unmark,
}

/// The replacement of a peer's log and state. The peer's machine has ended, and both engines have completed all its
/// writes.
pub(super) struct Replacement {
    apply: ApplySnapshot,
    stage: ReplacementStep,
    /// The received files; there from the reservation on.
    arrived: Option<(Received, Transfer)>,
    marker: Option<SnapshotMarker>,
    sources: Sources,
    /// The peers of merged regions that the snapshot also replaces.
    absorbed: Vec<(RegionId, PeerId)>,
}

impl Replacement {
    pub(super) fn new(apply: ApplySnapshot, lifecycle: &Lifecycle) -> Self {
        let region = &apply.descriptor;
        let listed = apply.range_changes.ended();
        let sources = Sources::new(lifecycle.claims.sources(region.id, region.epoch.version, listed));
        Self { apply, stage: ReplacementStep::Reserve, arrived: None, marker: None, sources, absorbed: Vec::new() }
    }

    pub(super) fn step(&mut self, context: &mut Context<'_>) -> Result<Step, StoreError> {
        match self.stage {
            // S has too many small files, and each snapshot brings more. Nothing has changed yet, so the peer can wait.
            ReplacementStep::Reserve if context.lifecycle.env.engines.state.is_crowded() => Ok(Step::Blocked),
            ReplacementStep::Reserve => self.reserve(context),
            ReplacementStep::Mark => self.mark(context),
            ReplacementStep::Install => self.install(context),
            ReplacementStep::Unmark => self.unmark(context),
        }
    }

    /// The ranges to clear: the new one, and the old one if the new one does not enclose it.
    fn ranges(&self) -> Vec<KeyRange> {
        let old = &self.apply.old;
        let new = &self.apply.descriptor.range;
        if planted!("snapshot-clears-new-range") {
            return vec![new.clone()];
        }
        if old.peers.is_empty() || new.encloses(&old.range) {
            return vec![new.clone()];
        }
        vec![new.clone(), old.range.clone()]
    }

    fn reserve(&mut self, context: &mut Context<'_>) -> Result<Step, StoreError> {
        let lifecycle = context.lifecycle;
        let region = self.apply.descriptor.id;
        let recovery_fences = lifecycle.recovery_fences();
        let is_covered = recovery_fences.cover(&self.apply.old) || recovery_fences.cover(&self.apply.descriptor);
        let must_give_up = if is_covered { true } else { self.sources.spare_recovery_fenced(lifecycle)? };
        if must_give_up {
            lifecycle.snapshots.forget(region);
            return Ok(self.give_up(lifecycle, "a recovery has fenced off its keys"));
        }
        if planted!("merged-end-apart") {
            self.sources = Sources::new(Vec::new());
        }
        let Some(sources) = self.sources.gather(lifecycle, region) else { return Ok(Step::Blocked) };
        // Until the children of its last split have started, a peer's claim has their keys too (D11). The snapshot
        // would take the whole claim, and clear it.
        let mut regions = sources.iter().map(|(source, _)| *source).chain([region]);
        let has_pending_children = regions.any(|region| lifecycle.claims.has_pending_children(region));
        planted!("snapshot-before-births", has_pending_children = false);
        if has_pending_children {
            return Ok(Step::Blocked);
        }
        let from = self.apply.from.id;
        let index = self.apply.apply_state.applied;
        self.arrived = lifecycle.snapshots.take(region, from, index);
        let reserved = self.arrived.is_some()
            && lifecycle.claims.reserve(
                region,
                self.apply.peer.id,
                (self.apply.generation, self.apply.descriptor.epoch.version),
                &self.ranges(),
                &sources,
            );
        if !reserved {
            return Ok(self.give_up(lifecycle, "its keys are not free, or its data is gone"));
        }
        let mut ends = StateBatch::default();
        for (source, _) in &sources {
            lifecycle.regions.hide(*source);
            record_end(lifecycle, &mut ends, *source);
        }
        if !ends.is_empty() {
            context.write(ends)?;
        }
        self.absorbed = sources;
        self.stage = ReplacementStep::Mark;
        if planted!("snapshot-unfenced") {
            return Ok(Step::Done);
        }
        // The reservation comes before the flush fence. So no other operation can change the keys after the flush
        // fence, and the flush fence makes every earlier change durable: a crash cannot bring back an older owner on
        // top of the ingested files (D6).
        Ok(Step::FlushFence)
    }

    /// Ends the operation before it has changed anything. Dropping the operation deletes the received files.
    fn give_up(&self, lifecycle: &Lifecycle, reason: &str) -> Step {
        let region = self.apply.descriptor.id;
        let index = self.apply.apply_state.applied;
        warn!(lifecycle.env.logger, "snapshot given up: {reason}"; "region_id" => region.0, "index" => index.0);
        // The send fails if the region is gone, which then needs no new machine.
        lifecycle.router.force_send(region, RaftMessage::Renew(self.apply.generation));
        Step::Ended
    }

    fn mark(&mut self, context: &mut Context<'_>) -> Result<Step, StoreError> {
        let (received, _) = self.arrived.as_mut().expect("it was taken when the keys were reserved");
        // Before the marker is written: once L has the marker, a restart needs the files (D10).
        received.keep();
        let ApplySnapshot { peer, descriptor, apply_state, hard_state, range_changes, .. } = &self.apply;
        let region = descriptor.id;
        let log = &context.lifecycle.env.engines.log;
        let known = log.region(region)?.and_then(|log| log.lifecycle);
        let next_peer = PeerId(peer.id.0 + 1).max(known.map_or(PeerId(0), |known| known.next_peer));
        let birth = known.map_or(Birth::Message, |known| known.birth);
        let lifecycle = engine::Lifecycle { peer: Some(peer.id), next_peer, birth };
        // If the peer was fenced, its earlier snapshot may also have replaced peers of merged regions. The new marker
        // must name them too.
        let earlier = log.markers()?.into_iter().find(|marker| marker.region() == region);
        let earlier = earlier.into_iter().flat_map(|marker| marker.absorbed);
        let marker = SnapshotMarker {
            peer: peer.id,
            descriptor: descriptor.clone(),
            index: apply_state.applied,
            term: apply_state.applied_term,
            number: received.key().number,
            clear: context.lifecycle.claims.ranges(region),
            absorbed: earlier.chain(self.absorbed.iter().copied()).collect(),
            range_changes: range_changes.clone(),
        };
        assert!(marker.clear.contains(&descriptor.range), "files are ingested only into reserved keys (D6)");
        // One batch: L must never have an empty log without a marker, or a peer without the vote and term that it has
        // promised (D10).
        let mut ops = vec![
            LogOp::PutMarker(Box::new(marker.clone())),
            LogOp::Remove { region, next_peer },
            LogOp::PutLifecycle { region, lifecycle },
            LogOp::Append { region, peer: peer.id, entries: Vec::new(), hard_state: *hard_state },
        ];
        for (source, peer) in &self.absorbed {
            context.lifecycle.watermark.forget(*source);
            ops.extend(removal::forget(*source, PeerId(peer.0 + 1)));
        }
        context.lifecycle.watermark.forget(region);
        log.write(LogBatch { ops }, Durability::Synced)?;
        self.marker = Some(marker);
        self.stage = ReplacementStep::Install;
        Ok(Step::Done)
    }

    fn install(&mut self, context: &mut Context<'_>) -> Result<Step, StoreError> {
        let marker = self.marker.as_ref().expect("it was written");
        let (received, _) = self.arrived.as_mut().expect("it was taken when the keys were reserved");
        let claim = context.lifecycle.claims.state(marker.region());
        assert_eq!(claim, (PeerState::Replacing, Some(marker.peer)), "no machine runs while files are ingested (D6)");
        install(context.writer, marker, received)?;
        context.lifecycle.snapshots.note_installed();
        // After the installation: a tap's owner reads the range anew (W9).
        marker.clear.iter().for_each(|range| context.lifecycle.env.taps.replaced(range));
        // Before the flush fence: the flush fence waits only for rounds that the watermark knows (D4).
        context.note();
        self.stage = ReplacementStep::Unmark;
        if planted!("marker-dropped-early") {
            return Ok(Step::Done);
        }
        Ok(Step::FlushFence)
    }

    fn unmark(&mut self, context: &mut Context<'_>) -> Result<Step, StoreError> {
        let ApplySnapshot { peer, descriptor, apply_state, .. } = &self.apply;
        let lifecycle = context.lifecycle;
        let region = descriptor.id;
        // After the second flush fence: without the marker, nothing would repeat an installation that a crash has
        // undone in S (D10).
        let batch = LogBatch { ops: vec![LogOp::DropMarker { region }] };
        lifecycle.env.engines.log.write(batch, Durability::Synced)?;
        if let Some((received, transfer)) = self.arrived.take() {
            // After the marker is deleted: a restart that finds a marker without its files must fence the peer (D10).
            received.remove()?;
            transfer.finish(SnapshotOutcome::Received, lifecycle.env.clock.now());
        }
        for (source, peer) in &self.absorbed {
            removal::close(lifecycle, *source, PeerId(peer.0 + 1));
        }
        lifecycle.claims.lives(region, peer.id, descriptor.range.clone());
        info!(lifecycle.env.logger, "snapshot applied"; "region_id" => region.0, "index" => apply_state.applied.0);
        // Last: the next `RawNode` starts from what both engines hold now. The send fails only if the store is
        // stopping.
        lifecycle.router.force_send(region, RaftMessage::Renew(self.apply.generation));
        Ok(Step::Ended)
    }
}
