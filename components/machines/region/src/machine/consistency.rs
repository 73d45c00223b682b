//! The steps of a consistency check, and of a quarantine. `consistency/mod.rs` explains the protocol.

use proto::log::{ComputeHash, VerifyHash, admin};
use slog::{error, info};
use types::{LogIndex, PeerId};

use super::Region;
use crate::contract::{ConsistencyEffect, Effect, Inconsistency, Note, RegionError};

impl Region {
    /// Quarantines a machine before its first input, because its data are known to differ from most others'.
    pub fn begin_in_quarantine(&mut self) {
        self.consistency.quarantine();
        self.range.end_guard();
    }

    /// Proposes that all replicas hash the region.
    pub(super) fn on_check_consistency(&mut self) -> Result<(), RegionError> {
        if self.leader.is_none() || self.range.is_frozen() || !self.core.raft().apply_to_current_term() {
            return Ok(());
        }
        if let Some(index) = self.core.propose_admin(admin::Kind::ComputeHash(ComputeHash {}))? {
            info!(self.core.logger(), "consistency check begins"; "index" => index.0);
        }
        Ok(())
    }

    /// This replica's hash has arrived. A leader writes it to the log, and a follower sends it to its leader.
    pub(super) fn on_hash_computed(
        &mut self,
        index: LogIndex,
        hash: u64,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RegionError> {
        if !self.consistency.note_own_hash(&self.core, index, hash, effects) {
            return Ok(());
        }
        if self.leader.is_some() {
            // Before the count, which may end this leadership.
            self.core.propose_admin(admin::Kind::VerifyHash(VerifyHash { index: index.0, hash }))?;
            self.on_members_hash(self.core.peer().id, index, hash, effects);
        } else if let Some(leader) = self.core.known_leader() {
            self.core.send_note(leader, Note::Hash { index, hash }, effects);
        }
        self.consistency.compare(&self.core, effects);
        Ok(())
    }

    /// A member has sent its hash to the leader.
    pub(super) fn on_members_hash(&mut self, member: PeerId, index: LogIndex, hash: u64, effects: &mut Vec<Effect>) {
        let Some((majority, differing)) = self.consistency.count_hash(&self.core, member, index, hash) else { return };
        for peer in differing {
            if peer != self.core.peer().id {
                if let Some(peer) = self.core.descriptor().peer(peer) {
                    self.core.send_note(*peer, Note::Differs { index, hash: majority }, effects);
                }
            } else if let Some(found) = self.consistency.newest_against(&self.core, majority) {
                self.quarantine(found, effects);
            }
        }
    }

    /// A leader says that this replica differs from most others.
    pub(super) fn on_differs(&mut self, from: PeerId, index: LogIndex, hash: u64, effects: &mut Vec<Effect>) {
        if self.core.leader_id() == Some(from)
            && let Some(found) = self.consistency.newest_against(&self.core, hash)
            && found.index == index
            && found.ours != hash
        {
            self.quarantine(found, effects);
        }
    }

    /// Data that differ from most others' have come to this replica by a merge or a split.
    pub(super) fn inherit_quarantine(&mut self, effects: &mut Vec<Effect>) {
        if !self.consistency.is_quarantined() {
            self.begin_in_quarantine();
            self.step_down(|_| true, effects);
        }
    }

    /// This replica's own hash differs from the hash of most voters.
    fn quarantine(&mut self, found: Inconsistency, effects: &mut Vec<Effect>) {
        let range = &found.descriptor.range;
        let majority = found.leaders;
        error!(
            self.core.logger(), "this replica differs from most others and does not lead any more: replace it";
            "index" => found.index.0, "range" => %range, "ours" => found.ours, "theirs" => majority,
        );
        // Before any effect: the data here are not the region's data, so no further read may succeed (V2).
        self.begin_in_quarantine();
        effects.push(Effect::Consistency(ConsistencyEffect::Quarantined(range.clone())));
        // A follower has reported the difference when it compared itself with its leader.
        if self.core.leads() {
            let agreeing = self.consistency.members_with(majority);
            self.step_down(|peer| agreeing.contains(&peer.id), effects);
            effects.push(Effect::Consistency(ConsistencyEffect::Inconsistent(found)));
        }
    }
}
