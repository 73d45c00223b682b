//! Decides about a snapshot that another store offers, before any of its data are taken (D10, D13).
//!
//! The decision only saves a useless transfer. The claims are checked again when the snapshot reserves its keys.

use bytes::Bytes;
use engine::{EngineError, meta};
use region::{MessageType, RegionMessage};
use snapshot::{Announced, Reception, Refusal, RefusalKind};
use types::ttl::TTL_SETTING;
use types::{LogIndex, RegionId, StoreId, planted};

use super::{Lifecycle, PeerState};

fn refusal(kind: RefusalKind, reason: &str) -> Refusal {
    Refusal { kind, reason: reason.to_owned() }
}

impl Lifecycle {
    /// Judges a snapshot by its head: raft's message and the manifest.
    pub(crate) fn offer_snapshot(
        &self,
        from_store: StoreId,
        message: &RegionMessage,
        manifest: Bytes,
    ) -> Result<Reception, Refusal> {
        let store = self.env.ident.store;
        let snapshot = message.raft.get_snapshot();
        let addressed = message.to.store_id == store && message.from.store_id == from_store;
        if !addressed || message.note.is_some() || message.raft.get_msg_type() != MessageType::MsgSnapshot {
            return Err(refusal(RefusalKind::Unwanted, "its head is no snapshot's message for this store"));
        }
        if !self.env.status.is_running() {
            return Err(refusal(RefusalKind::Later, "the store is stopping"));
        }
        if snapshot::needs_expiry(&manifest) && !self.env.engines.state.keeps_ends() {
            let reason = format!("the cluster has TTL on: start store {store} with {TTL_SETTING}");
            return Err(refusal(RefusalKind::Unwanted, &reason));
        }
        let descriptor = meta::decode_descriptor(&snapshot.data)
            .map_err(|_| refusal(RefusalKind::Damaged, "its head does not say where the region lies"))?;
        if descriptor.id != message.region || descriptor.peer(message.to.id).is_none() {
            return Err(refusal(RefusalKind::Unwanted, "its receiver is not among the region's members"));
        }
        if descriptor.epoch.version < self.claims.floor(message.region) {
            return Err(refusal(RefusalKind::Unwanted, "it is older than a merge whose source may be gone here"));
        }
        let ended = &self.claims.sources(message.region, descriptor.epoch.version, message.range_changes.ended());
        let is_recovery_fenced = |region| self.is_recovery_fenced_source(region).unwrap_or(false);
        if self.recovery_fences().cover(&descriptor) || ended.iter().any(|source| is_recovery_fenced(source.region)) {
            return Err(refusal(RefusalKind::Later, "a recovery has fenced off its keys here"));
        }
        if !self.claims.is_free_for(message.region, message.to.id, &descriptor.range, ended) {
            self.contest(message, &descriptor.range, ended);
            return Err(refusal(RefusalKind::Later, "the peer or its keys are not free for it here"));
        }
        // If an engine does not answer, the peer itself decides.
        if self.is_behind_its_log(message.region).unwrap_or(false) {
            return Err(refusal(RefusalKind::Later, "the peer has yet to apply what its own log holds"));
        }
        let metadata = snapshot.get_metadata();
        let announced = Announced {
            region: message.region,
            store,
            peer: message.to.id,
            index: metadata.index.into(),
            term: metadata.term.into(),
        };
        self.snapshots.begin_reception(from_store, announced, manifest)
    }

    /// Whether a peer has not applied what its log engine knows to be committed. Its machine would decline every
    /// snapshot until then (D10), with all of the data here.
    fn is_behind_its_log(&self, region: RegionId) -> Result<bool, EngineError> {
        if planted!("split-skipped") {
            return Ok(false);
        }
        // The state of a fenced peer is missing: what S may still hold of it says nothing.
        // A stranded peer can apply no more (U10).
        if self.claims.holding(region).is_none_or(|holding| holding.state != PeerState::Live || holding.is_stranded) {
            return Ok(false);
        }
        let log = self.env.engines.log.region(region)?;
        let state = meta::read_region(&*self.env.engines.state, region)?;
        let Some((log, state)) = log.zip(state) else { return Ok(false) };
        let written = log.state.map_or(LogIndex(0), |state| state.hard_state.commit);
        Ok(state.apply_state.applied < written.max(log.commit_floor))
    }
}
