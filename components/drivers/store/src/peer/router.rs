//! Routes inputs to the mailboxes of regions.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use apply::ApplyTask;
use proto::log::command;
use region::{Apply, Completion, Input, RegionMessage, Request, Role, is_quorum};
use runtime::system::{SendError, System, SystemConfig};
use types::{Generation, RegionDescriptor, RegionId, RequestError};

use super::actor::{ApplyActor, ApplyMessage, RaftActor, RaftMessage};
use super::unwritten::Unwritten;
use crate::env::{Env, metrics};
use crate::regions::Regions;

/// Why a message from another store is in no mailbox.
pub(crate) enum Undelivered {
    /// The region has no peer here.
    NoPeer(Box<RegionMessage>),
    /// A bound is reached, or the peer or the store has ended.
    Dropped,
}

/// The mailboxes of all peers of a store.
pub(crate) struct Router {
    env: Arc<Env>,
    regions: Arc<Regions>,
    raft: Arc<System<RaftActor>>,
    apply: Arc<System<ApplyActor>>,
    unwritten: Arc<Unwritten>,
    /// The log has hung for so long that other stores have taken the leaders over (P8, P11).
    hangs: AtomicBool,
}

impl Router {
    pub(crate) fn new(env: &Arc<Env>, regions: &Arc<Regions>) -> Self {
        let config = &env.config;
        let store = env.ident.store;
        let system = SystemConfig {
            mailbox_capacity: config.mailbox_capacity,
            actors_per_round: config.regions_per_round,
            messages_per_round: config.messages_per_round,
        };
        let raft = SystemConfig { actors_per_round: config.regions_per_raft_round(), ..system };
        Self {
            env: Arc::clone(env),
            regions: Arc::clone(regions),
            raft: System::new(format!("raft-{store}"), raft, env.metrics.raft_system.clone()),
            apply: System::new(format!("apply-{store}"), system, env.metrics.apply_system.clone()),
            unwritten: Unwritten::new(config.max_unwritten_bytes, &env.metrics, env.logger.clone()),
            hangs: AtomicBool::new(false),
        }
    }

    /// The raft mailboxes, to poll or count them.
    pub(crate) fn raft(&self) -> &Arc<System<RaftActor>> {
        &self.raft
    }

    /// The apply mailboxes, to poll or count them.
    pub(crate) fn apply(&self) -> &Arc<System<ApplyActor>> {
        &self.apply
    }

    /// Opens the mailboxes of a new peer.
    pub(crate) fn open(&self, raft: RaftActor, apply: ApplyActor) {
        let region = raft.id();
        // Apply first: a raft poller may hand out entries as soon as the raft mailbox exists.
        self.open_apply(region, apply);
        self.raft.register(region.0, raft);
    }

    /// Gives a peer a new apply mailbox, for its next machine.
    pub(crate) fn open_apply(&self, region: RegionId, apply: ApplyActor) {
        assert_eq!(apply.applier.descriptor.id, region, "both mailboxes of a peer belong to one region");
        self.apply.register(region.0, apply);
    }

    /// Closes the mailboxes of a peer, and drops their messages.
    pub(crate) fn close(&self, region: RegionId) {
        self.raft.close(region.0);
        self.apply.close(region.0);
    }

    /// Closes all mailboxes for good.
    pub(crate) fn stop(&self) {
        self.raft.stop();
        self.apply.stop();
    }

    /// Sends a message that may get lost. False if the mailbox is full, or the region is not here.
    pub(crate) fn send(&self, region: RegionId, message: impl Into<RaftMessage>) -> bool {
        self.raft.send(region.0, message.into()).is_ok()
    }

    /// Sends a message also to a full mailbox. False if the region is not here.
    pub(crate) fn force_send(&self, region: RegionId, message: impl Into<RaftMessage>) -> bool {
        self.raft.force_send(region.0, message.into()).is_ok()
    }

    /// Returns the result of an effect to its machine. A region that is gone needs no completion.
    pub(crate) fn complete(&self, region: RegionId, generation: Generation, completion: Completion) {
        self.force_send(region, Input::Completed(generation, completion));
    }

    /// Like [`complete`](Self::complete), but the completion may wait in the mailbox for the peer's next input (Q6).
    pub(crate) fn complete_lazily(&self, region: RegionId, generation: Generation, completion: Completion) {
        let _ = self.raft.send_lazily(region.0, Input::Completed(generation, completion).into());
    }

    /// Sends a caller's input. If the input is a request that cannot be delivered, the caller gets the reason.
    pub(crate) fn ask(&self, region: RegionId, input: Input) {
        // A client would otherwise wait for its timeout, once for each region.
        if self.hangs()
            && matches!(input, Input::Request(Request::Write(_) | Request::Read(_) | Request::ReplicaRead(_)))
            && self.regions.table().get(region).is_some_and(|view| self.others_can_serve(&view.descriptor))
        {
            return self.refuse(Some(input), RequestError::NotLeader { region, leader: None });
        }
        let (input, error) = match self.admit(input) {
            Ok(message) => match self.raft.send(region.0, message) {
                Ok(()) => return,
                Err(SendError::Unknown(message) | SendError::Closed(message)) => {
                    (message.into_input(), RequestError::RegionNotFound { region })
                }
                Err(SendError::Full(message)) => {
                    (message.into_input(), RequestError::ServerIsBusy { reason: "the region's queue is full" })
                }
            },
            Err(input) => {
                (Some(input), RequestError::ServerIsBusy { reason: "too many bytes wait for the store's disk" })
            }
        };
        self.refuse(input, self.redirect(region, error));
    }

    /// Only a leader at work may answer "busy": a client then asks the same store again (P11).
    pub(crate) fn redirect(&self, region: RegionId, error: RequestError) -> RequestError {
        if !matches!(error, RequestError::ServerIsBusy { .. }) {
            return error;
        }
        match self.regions.table().get(region) {
            Some(view) if view.role != Role::Leader => RequestError::NotLeader { region, leader: view.leader },
            Some(view) if self.hangs() && self.others_can_serve(&view.descriptor) => {
                RequestError::NotLeader { region, leader: None }
            }
            _ => error,
        }
    }

    /// The bytes of writes and entries that wait for one of the engines.
    pub(crate) fn unwritten_bytes(&self) -> u64 {
        self.unwritten.bytes()
    }

    /// Each tick tells whether the log hangs for long.
    pub(crate) fn set_hangs(&self, hangs: bool) {
        self.hangs.store(hangs, Ordering::Relaxed);
    }

    fn hangs(&self) -> bool {
        self.hangs.load(Ordering::Relaxed)
    }

    /// Whether the region has users' keys, and a quorum without this store (P11).
    fn others_can_serve(&self, region: &RegionDescriptor) -> bool {
        !region.is_system() && is_quorum(&region.peers, |_, peer| peer.store_id != self.env.ident.store)
    }

    fn refuse(&self, input: Option<Input>, error: RequestError) {
        metrics::refused(&self.env.metrics, &error);
        // Other inputs have no waiting caller, or tell the caller by being dropped.
        if let Some(Input::Request(request)) = input {
            request.refuse(error).deliver();
        }
    }

    /// Sends a message from another store.
    pub(crate) fn deliver(&self, message: Box<RegionMessage>) -> Result<(), Undelivered> {
        let region = message.region;
        let message = self.admit(Input::Message(message)).map_err(|_| Undelivered::Dropped)?;
        self.raft.send(region.0, message).map_err(|error| match error {
            SendError::Unknown(message) => match message.into_input() {
                Some(Input::Message(message)) => Undelivered::NoPeer(message),
                _ => Undelivered::Dropped,
            },
            SendError::Closed(_) | SendError::Full(_) => Undelivered::Dropped,
        })
    }

    /// Hands committed entries to the region's apply poller.
    pub(crate) fn send_to_apply(&self, apply: Apply) {
        let Apply { region, generation, entries, waiting } = apply;
        let message = ApplyMessage {
            since: self.env.clock.now(),
            charge: self.unwritten.force(region::entries_bytes(&entries)),
            task: ApplyTask { region, generation, entries, waiting },
        };
        // The apply queue of a region is bounded by the region itself, which hands out a bounded number of bytes at a
        // time. When the store stops, the task is dropped, and the waiting clients get *unknown*.
        let _ = self.apply.force_send(region.0, message);
    }

    /// Counts the bytes that an input brings for the log. Gives the input back when too many bytes wait already.
    fn admit(&self, input: Input) -> Result<RaftMessage, Input> {
        let Some(bytes) = input.log_bytes() else { return Ok(input.into()) };
        // Users' writes must not keep the coordinator's few records out (C1).
        if matches!(&input, Input::Request(Request::Write(write)) if matches!(write.command.kind, Some(command::Kind::Records(_))))
        {
            return Ok(RaftMessage::Charged(input, self.unwritten.force(bytes)));
        }
        match self.unwritten.admit(bytes) {
            Some(charge) => Ok(RaftMessage::Charged(input, charge)),
            None => Err(input),
        }
    }
}
