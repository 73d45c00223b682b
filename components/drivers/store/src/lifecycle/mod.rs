//! Creating, replacing and removing peers while the store runs.
//!
//! A split, a message, a snapshot and a removal all ask [`Claims`] before they create, replace or remove a peer. There
//! are two kinds of changes:
//! - **Removals ([`removal`]) and snapshots ([`replacement`])** cannot be replayed from a raft log. They are machines
//!   of durable steps, and one thread per store does the steps one at a time (D6). After a crash between two steps, the
//!   restart continues from what L and S hold (D8, `restart`).
//! - **Splits ([`splits`]) and merges ([`merges`])** replay from the raft log. Children start in the round of their
//!   parent. A merged region's peer is removed after its neighbour has the keys.
//!
//! The first peers of the system region come from a decision outside the store ([`system`]). So do the steps of a
//! [`recovery`] after a lost quorum.
//!
//! Several operations can be under way at once, and those that wait for a flush fence (D4) share one flush. Each
//! operation reserves its key ranges from beginning to end, so two operations never touch the same keys.
//!
//! Invariants:
//! - Each key is owned or reserved by one claim at a time, and only this module changes the claims (D11).
//! - While a region's machine runs, only the region's poller writes the region's log. While the machine rests, the
//!   poller leaves the log to this module.

mod claims;
mod early;
mod ends;
mod merges;
mod offers;
mod recovery;
pub(crate) mod removal;
mod replacement;
pub(crate) mod restore;
mod sources;
mod splits;
mod start;
mod steps;
mod system;
mod uninitialized;
mod worker;

use std::sync::{Arc, Weak};

use crossbeam_channel::{Receiver, Sender, unbounded};
use engine::meta;
use parking_lot::{Mutex, RwLock};
use region::{ApplySnapshot, ConsistencyEffect, Destroy, Input, RangeEffect, RangeInput, RegionConfig, RegionMessage};
use types::{KeyRange, PeerId, RecoveryFences, RegionId};

use self::early::EarlyVotes;
use crate::disk::Watermark;
use crate::env::Env;
use crate::error::StoreError;
use crate::liveness::Liveness;
use crate::peer::{Ending, Next, Order, Receipt, RecoveryResponder, Router};
use crate::regions::Regions;
use crate::snapshots::Snapshots;

pub(crate) use self::claims::{Claim, Claims, PeerState};
pub(crate) use self::recovery::RecoveryTask;
pub(crate) use self::splits::PendingSplit;
pub(crate) use self::steps::{StateWriter, birth_records, clear, holds_keys, install};
pub(crate) use self::worker::LifecycleWorker;

/// A task for the lifecycle's queue.
pub(crate) enum Task {
    /// A message for a region without a peer on this store. The message may create the peer.
    Create(Box<RegionMessage>),
    /// Replaces a peer's log and state by a received snapshot. The peer's machine has ended, and its writes are
    /// complete.
    Replace(Box<ApplySnapshot>),
    /// Removes a peer. The peer's machine has ended, and its writes are complete.
    Remove(Box<Destroy>),
    /// Removes the rest of a peer whose region has ended in its neighbour. The neighbour has the keys.
    RemoveMerged {
        /// The region.
        region: RegionId,
        /// The peer.
        peer: PeerId,
    },
    /// Clears a range, if no region owns it by then. A split created the range for a child that this store may not
    /// have.
    Clear(KeyRange),
    /// A request of a recovery.
    Recover(Box<RecoveryTask>, RecoveryResponder),
    /// Carries out an order of a recovery. The peer's machine has ended, and its writes are complete.
    Retire(Box<Order>),
}

/// The store's claims, and the way into the lifecycle's queue.
pub(crate) struct Lifecycle {
    env: Arc<Env>,
    regions: Arc<Regions>,
    router: Arc<Router>,
    liveness: Arc<Liveness>,
    watermark: Arc<Watermark>,
    snapshots: Arc<Snapshots>,
    claims: Claims,
    /// One copy of the settings for all machines.
    region_config: Arc<RegionConfig>,
    /// Bounded by the number of regions, and by `Capacities::strangers`.
    tasks: Sender<Task>,
    queue: Receiver<Task>,
    early: EarlyVotes,
    /// Held while a system peer is created, because a writer of S writes one batch at a time (D3).
    creation: Mutex<()>,
    /// Only the worker changes them.
    recovery_fences: RwLock<Arc<RecoveryFences>>,
    /// The requests of a recovery whose orders may be under way.
    receipts: Mutex<Vec<Weak<Receipt>>>,
}

impl Lifecycle {
    pub(crate) fn new(
        env: &Arc<Env>,
        regions: &Arc<Regions>,
        router: &Arc<Router>,
        liveness: &Arc<Liveness>,
        watermark: &Arc<Watermark>,
        snapshots: &Arc<Snapshots>,
        claims: Claims,
    ) -> Result<Self, StoreError> {
        let (tasks, queue) = unbounded();
        let recovery_fences = meta::read_recovery_fences(&*env.engines.state)?;
        Ok(Self {
            env: Arc::clone(env),
            regions: Arc::clone(regions),
            router: Arc::clone(router),
            liveness: Arc::clone(liveness),
            watermark: Arc::clone(watermark),
            snapshots: Arc::clone(snapshots),
            claims,
            region_config: Arc::new(env.config.region.clone()),
            tasks,
            queue,
            early: EarlyVotes::new(env.config.region.capacities.early_votes),
            creation: Mutex::default(),
            recovery_fences: RwLock::new(Arc::new(recovery_fences)),
            receipts: Mutex::default(),
        })
    }

    /// How many tasks wait.
    pub(crate) fn waiting(&self) -> usize {
        self.queue.len()
    }

    /// Carries out an effect of a split or a merge. A split goes to `splits`, and waits there for the write of its
    /// round (D7). Returns why the peer's machine has ended, if it has.
    pub(crate) fn carry_out(&self, effect: RangeEffect, splits: &mut Vec<PendingSplit>) -> Option<Ending> {
        match effect {
            RangeEffect::Split(split) => splits.push(PendingSplit::new(split, self)),
            RangeEffect::AskToAbsorb(request) => self.ask_to_absorb(request),
            RangeEffect::Decline(region::Decline { source, freeze, evidence }) => {
                self.tell(source, RangeInput::Decline { freeze, evidence });
            }
            RangeEffect::Thawed(descriptor) => self.regions.change_descriptor(descriptor),
            RangeEffect::Drain(drain) => self.drain(drain),
            RangeEffect::Yielded(yielded) => return Some(Ending::Yield(yielded)),
            RangeEffect::Ended(end) => self.settle_ended(end),
            RangeEffect::Absorbed(absorbed) => self.finish_merge(&absorbed),
        }
        None
    }

    /// Carries out an effect of a comparison of replicas. A quarantine follows the keys, so the claims keep it.
    pub(crate) fn carry_out_check(&self, effect: ConsistencyEffect) {
        match effect {
            ConsistencyEffect::Hash(generation, task) => self.snapshots.request_hash(generation, task),
            ConsistencyEffect::Quarantined(range) => {
                self.claims.quarantine(&range).into_iter().for_each(|region| self.tell(region, RangeInput::Quarantine));
            }
            ConsistencyEffect::Diverged { region, peer } => {
                // The peer has changed nothing. So after a crash before this write it meets the same conflict again.
                if let Err(error) = self.env.engines.disk.mark_diverged(region, peer) {
                    slog::error!(self.env.logger, "the file DIVERGED is not written: copy the data directory before the next start";
                        "region_id" => region.0, "error" => %error);
                }
            }
            ConsistencyEffect::Inconsistent(inconsistency) => {
                self.env.metrics.inconsistent_regions.inc();
                self.env.observer.replicas_differ(&inconsistency);
            }
        }
    }

    /// Claims a peer whose machine has ended. Returns the step that follows when the machine's writes are complete.
    pub(crate) fn claim_ending(&self, ending: Ending) -> Next {
        let may_end = match &ending {
            // A snapshot claims the peer together with its keys, in its first step (D10).
            Ending::Replace(_) => true,
            Ending::Remove(destroy) if self.recovery_fences().cover(&destroy.descriptor) => false,
            Ending::Remove(destroy) => self.claims.leaves(destroy.descriptor.id),
            Ending::Retire(_) => unreachable!("no effect of a machine retires its peer"),
            Ending::Yield(yielded) => self.claims.yields(yielded.region),
        };
        // Otherwise a split needs the peer and takes it over (D11). Later the peer is told to go again, and is removed
        // with its data.
        if may_end { Next::End(ending) } else { Next::Renew }
    }

    /// Takes a peer whose machine has ended, after both engines have completed the machine's writes.
    pub(crate) fn take_ended(&self, ending: Ending) {
        match ending {
            Ending::Replace(apply) => self.push(Task::Replace(apply)),
            Ending::Remove(destroy) => self.push(Task::Remove(destroy)),
            Ending::Yield(yielded) => self.report_drained(yielded),
            Ending::Retire(order) => self.push(Task::Retire(order)),
        }
    }

    /// Takes a message for a region without a peer here. False when the message is dropped.
    pub(crate) fn receive(&self, message: Box<RegionMessage>) -> bool {
        if self.answer_for_ended(&message) {
            return true;
        }
        let is_taken = message.may_make_a_peer() && self.queue.len() < self.env.config.region.capacities.strangers;
        if is_taken {
            self.push(Task::Create(message));
        }
        is_taken
    }

    fn push(&self, task: Task) {
        self.tasks.send(task).expect("the queue's other end lives as long as this one");
    }

    /// Sends an input to a region of this store, if it has a peer here.
    fn tell(&self, region: RegionId, input: RangeInput) {
        self.router.force_send(region, Input::Range(input));
    }
}
