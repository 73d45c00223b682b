//! A recovery-fenced peer becomes its successors, in place (U8).
//!
//! | step | durable after the step | after a crash before the next step |
//! |---|---|---|
//! | S: the tail, the note `gone`, the successors' records | nothing yet | the peer is recovery-fenced as before, or as after the flush fence |
//! | flush fence | S has the successors | the restart finishes the removal, and starts the successors (D8) |
//! | the rest of the peer's removal (D9) | L has forgotten the peer | the restart starts the successors |
//! | L: the successors' records | all | the successors start like any other peer |

use std::collections::BTreeSet;
use std::sync::Arc;

use engine::id_counter::IdCounter;
use engine::{ApplyState, StateBatch, meta};
use proto::recovery::{self, Orders};
use region::{RangeInput, Region};
use slog::warn;
use types::reserved::{RESERVED_FAMILY, RESERVED_KEY};
use types::system::check_birth;
use types::{KeySet, Peer, PeerId, RegionDescriptor, RegionId, planted};

use super::OUTBID;
use super::survey::{describe, fenced_states};
use crate::error::StoreError;
use crate::lifecycle::removal::Removal;
use crate::lifecycle::worker::{Context, Step};
use crate::lifecycle::{Lifecycle, Task, clear};
use crate::peer::{Order, RaftMessage, Receipt, RecoveryResponder};

impl Lifecycle {
    /// Checks orders, and sends each one to its peer.
    pub(in crate::lifecycle) fn take_orders(
        &self,
        Orders { recovery_fence, orders }: Orders,
        responder: RecoveryResponder,
    ) -> Result<(), StoreError> {
        if recovery_fence < self.recovery_fences().newest() {
            responder.respond(Err(OUTBID));
            return Ok(());
        }
        let receipt = Receipt::new(orders.len(), responder);
        self.receipts.lock().push(Arc::downgrade(&receipt));
        let mut ids = BTreeSet::new();
        for asked in orders {
            let Some(order) = read_order(&asked, &receipt).filter(|order| self.is_sound(order, recovery_fence)) else {
                continue;
            };
            // No order has claimed its ids yet.
            if !order.successors.iter().all(|new| ids.insert(new.id)) {
                continue;
            }
            match order.ends.as_ref().zip(asked.replica) {
                Some(((_, region), named)) if !self.is_as_named(region, &named)? => {}
                Some(((_, region), _)) if !self.claims.leaves_abandoned(region.id) => {
                    self.router.force_send(region.id, RaftMessage::Retire(order));
                }
                _ => self.push(Task::Retire(order)),
            }
        }
        Ok(())
    }

    /// Whether the successors are new regions with one voter here, and with recovery-fenced keys of the peer that ends.
    fn is_sound(&self, order: &Order, recovery_fence: u64) -> bool {
        let ends = order.ends.as_ref().map(|(_, region)| region);
        let recovery_fences = self.recovery_fences();
        let newer = recovery_fences.iter().filter(|(version, _)| *version >= recovery_fence);
        let wanted: KeySet = order.successors.iter().map(|new| new.range.clone()).collect();
        let recovery_fenced: KeySet =
            newer.flat_map(|(_, keys)| order.successors.iter().flat_map(|new| keys.within(&new.range))).collect();
        let is_newborn = |new: &RegionDescriptor| {
            matches!(new.peers[..], [peer] if peer == Peer::voter(peer.id, self.env.ident.store) && (1..u64::MAX).contains(&peer.id.0))
                && new.id.0 > 0
                && new.epoch.version == recovery_fence
                && (!new.is_system() || check_birth(new, &order.records).is_ok())
        };
        order.successors.iter().all(is_newborn)
            && order.successors.is_sorted_by(|left, right| left.id < right.id)
            && wanted.ranges().count() == order.successors.len()
            && recovery_fenced == wanted
            && ends.is_none_or(|region| KeySet::from_iter([region.range.clone()]).encloses(&wanted))
            && (order.next_id.is_none() || order.successors.iter().any(|new| new.range.contains(&RESERVED_KEY)))
            && self.claims.has_room(ends.map(|region| region.id), &order.successors)
    }

    /// Whether a recovery-fenced peer is as the store has reported it. An uninitialized peer has nothing to compare.
    fn is_as_named(&self, region: &RegionDescriptor, named: &recovery::Replica) -> Result<bool, StoreError> {
        let fenced = fenced_states(self)?.find(|state| state.descriptor.id == region.id);
        // From a snapshot, because apply may write the region's records between two reads.
        let Some(state) = fenced.or(meta::read_region(&*self.env.engines.state.snapshot(), region.id)?) else {
            return Ok(region.peers.is_empty());
        };
        let is_same = describe(self, &state)?.as_ref() == Some(named);
        Ok(is_same && self.recovery_fences().cover(region))
    }

    /// Claims the peer of a running machine for an order. False if the peer has changed since the order was checked.
    pub(crate) fn claim_retiring(&self, machine: &Region, order: &Order) -> bool {
        order.ends.as_ref().is_some_and(|(peer, region)| {
            if (*peer, region.epoch) != (machine.peer().id, machine.descriptor().epoch) {
                return false;
            }
            self.claims.leaves(region.id)
        })
    }
}

/// `None` if the order makes no sense.
fn read_order(asked: &recovery::Order, receipt: &Arc<Receipt>) -> Option<Box<Order>> {
    let recovery::Order { replica, successors, records, next_id } = asked.clone();
    let successors: Vec<_> = successors.into_iter().map(|new| new.try_into().ok()).collect::<Option<_>>()?;
    let ends = match replica {
        Some(replica) => {
            let region = RegionDescriptor::try_from(replica.region?).ok()?;
            let has_data = !replica.is_fenced && !region.peers.is_empty();
            Some((has_data || successors.is_empty()).then_some((PeerId(replica.peer_id), region))?)
        }
        None => None,
    };
    let records = records.into_iter().map(|record| Some((record.key, record.value?))).collect::<Option<_>>()?;
    Some(Box::new(Order { ends, successors, records, next_id, receipt: Arc::clone(receipt) }))
}

enum SuccessionStep {
    Write,
    Remove(Removal),
    Start,
}

/// An order whose peer has ended, with all its writes complete.
pub(in crate::lifecycle) struct Succession {
    order: Box<Order>,
    stage: SuccessionStep,
}

impl Succession {
    pub(in crate::lifecycle) fn new(order: Box<Order>, lifecycle: &Lifecycle) -> Self {
        let mut stage = SuccessionStep::Write;
        if let Some((peer, region)) = &order.ends {
            lifecycle.regions.hide(region.id);
            lifecycle.env.status.removed(region.id);
            if order.successors.is_empty() {
                stage = SuccessionStep::Remove(Removal::new(region, *peer, &[], lifecycle));
            }
        }
        Self { order, stage }
    }

    pub(in crate::lifecycle) fn step(&mut self, context: &mut Context<'_>) -> Result<Step, StoreError> {
        match &mut self.stage {
            SuccessionStep::Write => self.write(context),
            SuccessionStep::Remove(removal) => match removal.step(context)? {
                Step::Ended => {
                    self.stage = SuccessionStep::Start;
                    Ok(Step::Done)
                }
                step => Ok(step),
            },
            SuccessionStep::Start => self.start(context.lifecycle),
        }
    }

    fn write(&mut self, context: &mut Context<'_>) -> Result<Step, StoreError> {
        let lifecycle = context.lifecycle;
        let Order { ends, successors, records, next_id, .. } = &*self.order;
        let mut batch = StateBatch::default();
        match ends {
            // Until its children have started, a peer's claim has their keys too (D11).
            Some((_, region)) if lifecycle.claims.has_pending_children(region.id) => return Ok(Step::Blocked),
            Some((peer, region)) => batch = end_peer(lifecycle, *peer, region, successors)?,
            // A copy of this order may have come first.
            None if !lifecycle.claims.has_room(None, successors) => return Ok(Step::Ended),
            None => successors.iter().filter(|new| !new.is_system()).for_each(|new| clear(&mut batch, &new.range)),
        }
        for new in successors {
            meta::put_region(&mut batch, &meta::RegionState { descriptor: new.clone(), apply_state: ApplyState::BORN });
            if new.is_system() {
                meta::replace_records(&mut batch, new.id, records);
            }
        }
        if let Some(next_id) = next_id {
            batch.put(RESERVED_FAMILY, RESERVED_KEY, IdCounter(*next_id).encode());
        }
        context.write(batch)?;
        // The tail has not gone through apply (W9).
        successors.iter().for_each(|new| lifecycle.env.taps.replaced(&new.range));
        // After the write: a tombstone must not follow the release of its keys (D9).
        lifecycle.claims.succeed(self.ended_region(), successors);
        let Some((peer, region)) = ends else {
            self.stage = SuccessionStep::Start;
            return Ok(Step::FlushFence);
        };
        // The removal begins with the flush fence.
        self.stage = SuccessionStep::Remove(Removal::succeeded(region.id, *peer, lifecycle));
        Ok(Step::Done)
    }

    fn start(&self, lifecycle: &Lifecycle) -> Result<Step, StoreError> {
        for new in &self.order.successors {
            warn!(lifecycle.env.logger, "peer made by a recovery"; "region_id" => new.id.0, "range" => %new.range,
                "from_region" => self.ended_region().map(RegionId::get));
            lifecycle.start_newborn(new, new.peers[0].id)?;
            lifecycle.tell(new.id, RangeInput::Campaign);
        }
        self.order.receipt.count();
        Ok(Step::Ended)
    }

    fn ended_region(&self) -> Option<RegionId> {
        self.order.ends.as_ref().map(|(_, region)| region.id)
    }
}

/// The batch that executes a peer's tail, clears the keys that the peer has not won, and notes the peer as gone.
fn end_peer(
    lifecycle: &Lifecycle,
    peer: PeerId,
    region: &RegionDescriptor,
    successors: &[RegionDescriptor],
) -> Result<StateBatch, StoreError> {
    let engines = &lifecycle.env.engines;
    let state = meta::read_region(&*engines.state, region.id)?.expect("only a peer with data has successors");
    assert_eq!(state.descriptor.range, region.range, "a settled peer keeps its range (U5)");
    let applied = state.apply_state.applied;
    let tail = match engines.log.region(region.id)?.and_then(|log| log.bounds) {
        _ if planted!("tail-dropped") => Vec::new(),
        Some((_, last)) if last > applied => {
            engines.log.entries(region.id, peer, applied.next(), last.next(), u64::MAX)?
        }
        _ => Vec::new(),
    };
    let mut batch = apply::execute_tail(&*engines.state, region, tail)?;
    // After the tail, which writes to the whole range.
    let mut rest = KeySet::from_iter([region.range.clone()]);
    successors.iter().for_each(|new| rest.remove(&new.range));
    rest.ranges().for_each(|range| clear(&mut batch, &range));
    let merged_into = successors.first().map(|new| new.id);
    meta::put_gone(&mut batch, &meta::Gone { region: region.id, peer, range: region.range.clone(), merged_into });
    Ok(batch)
}
