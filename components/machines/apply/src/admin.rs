//! Commands of the store itself: log compactions, splits, changes of members, merges, hashes.

use std::sync::Arc;

use engine::meta::{
    self, RegionState, descriptor_key, encode_descriptor, put_freeze, put_range_changes, put_region, read_range_changes,
};
use engine::{ApplyState, ChangeKind, Child, Family, HashTask};
use proto::log::CompactLog;
use types::{
    CommandKind, End, EndedRegion, Freeze, FrozenRegion, Gap, LogIndex, MemberChange, RangeChanges, RegionDescriptor,
    RegionId, RequestError, SplitPlan, SplitRegions, StoreId, planted,
};

use crate::applier::{ApplyError, RegionApplier, compact_log};
use crate::arbiter::Birth;
use crate::entry::{AdminCommand, AdminKind};
use crate::round::{ApplyRound, Truncation};

impl ApplyRound {
    /// Executes a command of the store itself. `state` already counts its entry as applied. A command that is refused
    /// leaves no other trace.
    pub(crate) fn apply_admin(
        &mut self,
        applier: &mut RegionApplier,
        state: &mut ApplyState,
        command: AdminCommand,
    ) -> Result<Option<ChangeKind>, ApplyError> {
        let AdminCommand { epoch, kind } = command;
        let region = Arc::clone(&applier.descriptor);
        let command = kind.command();
        if !region.epoch.admits(command, epoch) {
            let error = RequestError::EpochNotMatch { region: region.id, current: vec![(*region).clone()] };
            return Ok(Some(ChangeKind::Refused(error)));
        }
        if applier.freeze.is_some() && command != CommandKind::Thaw {
            let error = RequestError::ServerIsBusy { reason: "the region ends in its neighbour" };
            return Ok(Some(ChangeKind::Refused(error)));
        }
        let change = match kind {
            AdminKind::CompactLog(compact) => {
                self.compact(applier, state, compact)?;
                None
            }
            AdminKind::Split(plan) => Some(self.split(applier, state, &plan)?),
            AdminKind::ChangeMembers(changes) => Some(self.change_members(applier, changes)),
            AdminKind::Freeze(target, target_epoch) => {
                let last_term = applier.apply_state.applied_term;
                Some(self.freeze(applier, Freeze { index: state.applied, last_term, target, target_epoch }))
            }
            AdminKind::Thaw(of) => Some(self.thaw(applier, of)),
            AdminKind::Absorb(source) => Some(self.absorb(applier, state, source)?),
            AdminKind::ComputeHash => Some(self.ask_hash(applier, state.applied)?),
            AdminKind::VerifyHash(verify) => {
                Some(ChangeKind::HashStated { of: LogIndex(verify.index), hash: verify.hash })
            }
        };
        let refused = matches!(change, Some(ChangeKind::Refused(_)));
        let after = applier.descriptor.epoch;
        assert_eq!(
            after != region.epoch,
            command.changes_epoch() && !refused,
            "region {}, entry {}: epoch {:?} became {after:?}, which the table does not promise",
            region.id,
            state.applied,
            region.epoch,
        );
        Ok(change)
    }

    fn compact(
        &mut self,
        applier: &RegionApplier,
        state: &mut ApplyState,
        compact: CompactLog,
    ) -> Result<(), ApplyError> {
        let region = applier.descriptor.id;
        if compact_log(region, state, compact)? {
            self.outcome.truncations.push(Truncation {
                region,
                peer: applier.peer,
                truncated: state.truncated,
                writer: self.writer,
                round: self.written.next(),
            });
        }
        Ok(())
    }

    /// The parent's new descriptor and its children's records are in the batch that has the parent's apply state (D2).
    fn split(
        &mut self,
        applier: &mut RegionApplier,
        state: &ApplyState,
        plan: &SplitPlan,
    ) -> Result<ChangeKind, ApplyError> {
        let region = &applier.descriptor;
        let index = state.applied;
        let own = region.peers.iter().position(|peer| peer.id == applier.peer);
        let position = own.expect("nothing is applied behind the entry that removes the peer");
        let SplitRegions { derived, children } = match region.split(plan) {
            Ok(regions) => regions,
            Err(error) => return Ok(ChangeKind::Refused(error)),
        };
        let range_changes = self.note_range_change(derived.id, state, None)?;
        let mut born = Vec::with_capacity(children.len());
        for mut descriptor in children {
            if planted!("child-epoch-not-raised") {
                descriptor.epoch.version = region.epoch.version;
            }
            let peer = descriptor.peers[position];
            let parent = derived.id;
            let parent_peer = applier.peer;
            let created = self.arbiter.claim(Birth { child: &descriptor, peer, parent, parent_peer, index });
            if created {
                let records = RegionState { descriptor, apply_state: ApplyState::BORN };
                put_region(&mut self.pending.batch, &records);
                born.push(Child { descriptor: records.descriptor, peer, created });
            } else {
                born.push(Child { descriptor, peer, created });
            }
        }
        Ok(ChangeKind::Split { derived: self.replace(applier, derived), children: born, range_changes })
    }

    /// Adds the entry to the region's last changes of range, by which others learn that it is committed (D9, D10), and
    /// the region that ends by the entry.
    fn note_range_change(
        &mut self,
        region: RegionId,
        state: &ApplyState,
        ended: Option<EndedRegion>,
    ) -> Result<RangeChanges, ApplyError> {
        // The change before it may be pending still, and is then read from nowhere.
        self.write()?;
        let mut changes = read_range_changes(&*self.engine, region)?;
        changes.push(state.applied, state.applied_term, self.capacities.range_changes);
        if let Some(ended) = ended {
            changes.push_ended(ended, &read_range_changes(&*self.engine, ended.region)?, self.capacities.ended_regions);
        }
        put_range_changes(&mut self.pending.batch, region, &changes);
        Ok(changes)
    }

    fn change_members(&mut self, applier: &mut RegionApplier, changes: Vec<MemberChange>) -> ChangeKind {
        match applier.descriptor.change_members(&changes) {
            Ok(descriptor) => ChangeKind::Members { descriptor: self.replace(applier, descriptor), changes },
            Err(error) => ChangeKind::Refused(error),
        }
    }

    fn freeze(&mut self, applier: &mut RegionApplier, freeze: Freeze) -> ChangeKind {
        match applier.descriptor.freeze(freeze.target) {
            Ok(descriptor) => {
                applier.freeze = Some(freeze);
                put_freeze(&mut self.pending.batch, descriptor.id, Some(&freeze));
                ChangeKind::Frozen { descriptor: self.replace(applier, descriptor), freeze }
            }
            Err(error) => ChangeKind::Refused(error),
        }
    }

    fn thaw(&mut self, applier: &mut RegionApplier, of: LogIndex) -> ChangeKind {
        if applier.freeze.is_none_or(|freeze| freeze.index != of) {
            return ChangeKind::Refused(RequestError::Invalid { reason: format!("no freeze of entry {of} holds") });
        }
        applier.freeze = None;
        put_freeze(&mut self.pending.batch, applier.descriptor.id, None);
        ChangeKind::Thawed { descriptor: self.replace(applier, applier.descriptor.thaw()) }
    }

    /// The source's keys become this region's, in the batch that has this region's apply state: no cut of the state
    /// engine shows the keys without a region, or in two regions. No key is touched.
    fn absorb(
        &mut self,
        applier: &mut RegionApplier,
        state: &ApplyState,
        source: FrozenRegion,
    ) -> Result<ChangeKind, ApplyError> {
        let merged = match applier.descriptor.absorb(&source.descriptor) {
            Ok(merged) => merged,
            Err(error) => return Ok(ChangeKind::Refused(error)),
        };
        // What is pending, the source's last entries too, is written before the source's records are read.
        self.write()?;
        let ended = source.ended(&merged);
        // Before the lists change: a gap without a record follows from the list.
        let gap = self.gap_of(merged.id)?.absorb(self.gap_of(ended.region)?);
        let range_changes = self.note_range_change(merged.id, state, Some(ended))?;
        let own = applier.descriptor.peer(applier.peer).expect("nothing is applied behind the peer's removal");
        let gone = self.end_source(&source, own.store_id, merged.id)?.map_err(|cause| ApplyError::Source {
            region: merged.id,
            index: state.applied,
            source_region: source.descriptor.id,
            cause,
        })?;
        meta::put_gone(&mut self.pending.batch, &gone);
        meta::put_end(&mut self.pending.batch, &End { ended, heir: merged.id, is_direct: true });
        meta::put_gap(&mut self.pending.batch, merged.id, ended.version, gap);
        let descriptor = self.replace(applier, merged);
        Ok(ChangeKind::Absorbed { descriptor, ended, source_peer: gone.peer, gap, range_changes })
    }

    fn gap_of(&self, region: RegionId) -> engine::Result<Gap> {
        let changes = read_range_changes(&*self.engine, region)?;
        let kept = meta::read_gap(&*self.engine, region, &changes)?;
        Ok(kept.unwrap_or_else(|| changes.gap(self.capacities.ended_regions)))
    }

    /// What is to be noted of the source's peer here, or why the peer cannot end yet. The peer must have applied every
    /// entry in front of the freeze: the freeze itself may be missing, because the target's log says as well that it
    /// was committed.
    fn end_source(
        &self,
        FrozenRegion { descriptor: source, freeze, .. }: &FrozenRegion,
        store: StoreId,
        target: RegionId,
    ) -> engine::Result<Result<meta::Gone, String>> {
        let Some(found) = meta::read_region(&*self.engine, source.id)? else {
            return Ok(Err("the state engine does not hold it".to_owned()));
        };
        let applied = found.apply_state.applied;
        if applied.next() < *freeze {
            return Ok(Err(format!("its entry {applied} is applied, its freeze is entry {freeze}")));
        }
        let peer = source.peer_on(store).filter(|peer| found.descriptor.peer(peer.id).is_some());
        let (region, range) = (source.id, source.range.clone());
        let gone = peer.map(|peer| meta::Gone { region, peer: peer.id, range, merged_into: Some(target) });
        Ok(gone.ok_or_else(|| "it has another peer here".to_owned()))
    }

    fn replace(&mut self, applier: &mut RegionApplier, descriptor: RegionDescriptor) -> Arc<RegionDescriptor> {
        self.pending.batch.put(Family::Meta, descriptor_key(descriptor.id), encode_descriptor(&descriptor));
        applier.descriptor = Arc::new(descriptor);
        Arc::clone(&applier.descriptor)
    }

    /// Takes a snapshot of exactly what lies before this entry: what is pending is written first, between two entries.
    fn ask_hash(&mut self, applier: &RegionApplier, index: LogIndex) -> Result<ChangeKind, ApplyError> {
        self.write()?;
        let descriptor = Arc::clone(&applier.descriptor);
        Ok(ChangeKind::HashAsked(HashTask { descriptor, index, data: self.engine.snapshot() }))
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests may")]
mod merges;
#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "tests may")]
mod tests;
