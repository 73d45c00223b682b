//! A store's part in a recovery after a lost quorum: bans and recovery fences (U3, U4), [`survey`]s (U2, U5), and
//! [`succession`]s (U8, U9).
//!
//! The lifecycle's worker takes all these requests. So no snapshot reserves keys, and no removal begins, between a
//! check and its step.

pub(super) mod succession;
pub(super) mod survey;

use std::sync::Arc;

use engine::{Family, StateBatch, meta};
use proto::recovery::{Orders, Response, Survey};
use region::Input;
use slog::warn;
use types::{KeySet, PeerId, RecoveryFences, RegionId, RequestError, Responder};

use super::worker::{Context, Step};
use super::{Lifecycle, PeerState, Task};
use crate::error::StoreError;
use crate::peer::RecoveryResponder;

const OUTBID: RequestError = RequestError::ServerIsBusy { reason: "another recovery has set a newer cordon" };

/// A request of a recovery's driver.
pub(crate) enum RecoveryTask {
    Survey(Survey),
    RecoveryFence(u64, KeySet),
    Orders(Orders),
    /// Other work that may wait for an engine.
    Job(Box<dyn FnOnce() -> Result<Response, StoreError> + Send>),
}

impl Lifecycle {
    pub(crate) fn recover(&self, task: RecoveryTask, responder: RecoveryResponder) {
        self.push(Task::Recover(Box::new(task), responder));
    }

    pub(crate) fn recovery_fences(&self) -> Arc<RecoveryFences> {
        Arc::clone(&self.recovery_fences.read())
    }

    /// See [`Claims::is_gone`](super::Claims::is_gone).
    pub(crate) fn is_gone(&self, region: RegionId, peer: PeerId) -> bool {
        self.claims.is_gone(region, peer)
    }

    /// Whether a merge's source may hold the last copy of lost keys. No snapshot or removal of its target may end it
    /// then (U4).
    pub(super) fn is_recovery_fenced_source(&self, region: RegionId) -> Result<bool, StoreError> {
        let recovery_fences = self.recovery_fences();
        if recovery_fences.newest() == 0 {
            return Ok(false);
        }
        Ok(meta::read_descriptor(&*self.env.engines.state, region)?
            .is_some_and(|source| recovery_fences.cover(&source)))
    }

    /// How many peers are recovery-fenced. Removed and fenced peers are in no table, and keep their keys too.
    pub(crate) fn recovery_fenced(&self) -> Result<usize, StoreError> {
        let recovery_fences = self.recovery_fences();
        let table = self.regions.table();
        if recovery_fences.newest() == 0 {
            return Ok(0);
        }
        let mut count = survey::fenced_states(self)?.filter(|state| recovery_fences.cover(&state.descriptor)).count();
        for (region, _) in self.claims.holdings().into_iter().filter(|(_, held)| held.state == PeerState::Live) {
            let stored = || meta::read_descriptor(&*self.env.engines.state, region);
            count += usize::from(match table.get(region) {
                Some(view) => recovery_fences.cover(&view.descriptor),
                None => stored()?.is_some_and(|descriptor| recovery_fences.cover(&descriptor)),
            });
        }
        Ok(count)
    }

    /// Whether orders are under way.
    fn has_orders(&self) -> bool {
        let mut receipts = self.receipts.lock();
        receipts.retain(|receipt| receipt.strong_count() > 0);
        !receipts.is_empty()
    }
}

/// A recovery fence that is durable. Its answer waits for the snapshots and orders that had begun before it.
pub(super) struct RecoveryFencing {
    keys: KeySet,
    responder: Option<RecoveryResponder>,
}

impl RecoveryFencing {
    /// Sets a recovery fence, or refuses it.
    pub(super) fn begin(
        context: &mut Context<'_>,
        version: u64,
        keys: KeySet,
        responder: RecoveryResponder,
    ) -> Result<Option<Self>, StoreError> {
        let lifecycle = context.lifecycle;
        let mut recovery_fences = RecoveryFences::clone(&lifecycle.recovery_fences());
        if version <= recovery_fences.newest() {
            responder.respond(Err(OUTBID));
            return Ok(None);
        }
        recovery_fences.add(version, &keys);
        let mut batch = StateBatch::default();
        batch.put(Family::Meta, meta::recovery_fences_key(), meta::encode_recovery_fences(&recovery_fences));
        context.write(batch)?;
        context.writer.flush_fence()?;
        warn!(lifecycle.env.logger, "a recovery has fenced off keys"; "version" => version, "ranges" => keys.ranges().count());
        *lifecycle.recovery_fences.write() = Arc::new(recovery_fences);
        // After the change, and before the answer: a peer finds the recovery fence before any message that is sent
        // after the answer.
        for region in lifecycle.claims.holdings().into_keys() {
            lifecycle.router.force_send(region, Input::Inspect(Responder::new(drop)));
        }
        Ok(Some(Self { keys, responder: Some(responder) }))
    }

    pub(super) fn step(&mut self, lifecycle: &Lifecycle) -> Step {
        let mut holdings = lifecycle.claims.holdings().into_values();
        if lifecycle.has_orders()
            || holdings.any(|holding| holding.state == PeerState::Replacing && holding.overlaps(&self.keys))
        {
            return Step::Blocked;
        }
        self.responder.take().into_iter().for_each(|responder| responder.respond(Ok(Response::default())));
        Step::Ended
    }
}
