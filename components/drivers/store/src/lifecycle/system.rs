//! Creating a first peer of the system region in a store that runs (C2, C3).
//!
//! | step | durable after the step | after a crash before the next step |
//! |---|---|---|
//! | claim, raise the format | the format | the store has no peer, and takes the decision again |
//! | S: descriptor, apply state and records | nothing yet | the same, or as after the flush fence |
//! | flush fence | S has the region | the restart writes the records of L (D8) |
//! | L: lifecycle and hard state | all | the peer starts like any other |
//!
//! The region has no keys, so no step can meet another operation of the lifecycle. So the caller's thread does the
//! steps.

use bytes::Bytes;
use engine::{ApplyState, StateBatch, WriterId, meta};
use slog::info;
use types::RegionDescriptor;

use super::Lifecycle;
use crate::disk::{flush_fence, read_round};
use crate::error::StoreError;

impl Lifecycle {
    /// Creates and starts this store's peer, unless the store has or had a peer of the region. The birth must be
    /// checked.
    pub(crate) fn create_system_peer(
        &self,
        descriptor: RegionDescriptor,
        records: &[(Bytes, Bytes)],
    ) -> Result<(), StoreError> {
        let region = descriptor.id;
        let engines = &self.env.engines;
        let Some(peer) = descriptor.peer_on(self.env.ident.store).map(|peer| peer.id) else { return Ok(()) };
        // Before the claim: a repetition then returns only when the peer is durable.
        let _one_writer = self.creation.lock();
        if self.recovery_fences().cover(&descriptor) {
            return Ok(());
        }
        if !self.claims.creates(region, peer) {
            return Ok(());
        }
        // Before the batch, which any flush may make durable (C1).
        engines.log.raise_format()?;
        let round = read_round(&*engines.state, WriterId::Bootstrap)?.next();
        let mut batch = StateBatch::default();
        meta::put_region(
            &mut batch,
            &meta::RegionState { descriptor: descriptor.clone(), apply_state: ApplyState::BORN },
        );
        meta::replace_records(&mut batch, region, records);
        batch.set_round(WriterId::Bootstrap, round);
        engines.state.write(&batch)?;
        flush_fence(&*engines.state, &[(WriterId::Bootstrap, round)])?;
        info!(self.env.logger, "peer of the system region made"; "region_id" => region.0, "peer_id" => peer.0);
        self.start_newborn(&descriptor, peer)
    }
}
