//! Commands of the store itself: when each may be proposed, and what follows when it is applied.
//!
//! A leader has at most one command in flight that changes the epoch. During a split, users' writes wait in the region,
//! because a write in the log after the split would be refused. After the split is applied, the waiting writes get the
//! answer `EpochNotMatch`, with the regions that have the range now.

use engine::{Change, ChangeKind};
use proto::log::admin;
use slog::info;
use types::{CommandKind, LogIndex, RequestError};

use crate::effect::{Absorbed, Answer, Effect};
use crate::input::{MergeResponder, SplitResponder};
use crate::machine::{Region, RegionError};
use crate::role::Leader;

/// A proposed command that changes the epoch, until its entry is applied or the leadership ends.
#[derive(Debug)]
pub(crate) struct InFlight {
    index: LogIndex,
    what: InFlightCommand,
}

#[derive(Debug)]
pub(crate) enum InFlightCommand {
    /// A split, with the client that waits for it.
    Split(SplitResponder),
    /// A step of a change of members.
    Members,
    /// The region is to stand still. The responder hears of that.
    Freeze(MergeResponder),
    /// It is to serve again.
    Thaw,
    /// A neighbour is to end in the region.
    Absorb,
}

impl InFlight {
    pub(crate) fn new(index: LogIndex, what: InFlightCommand) -> Self {
        Self { index, what }
    }

    /// Whether writes that are proposed now would be refused behind it.
    fn changes_version(&self) -> bool {
        matches!(self.what, InFlightCommand::Split(_) | InFlightCommand::Freeze(_) | InFlightCommand::Absorb)
    }

    /// The leadership ended before it was known what became of it.
    pub(crate) fn abandon(self, effects: &mut Vec<Effect>) {
        self.what.refuse(leadership_lost(), effects);
    }
}

impl InFlightCommand {
    /// Answers the request behind the command. A change of members has a plan, which does so.
    pub(crate) fn refuse(self, error: RequestError, effects: &mut Vec<Effect>) {
        match self {
            Self::Split(responder) => effects.push(Effect::Answer(Answer::Split(responder, Err(error)))),
            Self::Freeze(responder) => effects.push(Effect::Answer(Answer::Merge(responder, Err(error)))),
            Self::Members | Self::Thaw | Self::Absorb => {}
        }
    }
}

/// What was begun may be finished by the next leader, or not.
pub(crate) fn leadership_lost() -> RequestError {
    RequestError::Undetermined { reason: "the leadership ended before the change was decided: look at the region" }
}

impl Region {
    /// Checks that this peer may propose a command of the store now. Before an entry of its own term is applied it may
    /// not: earlier terms' commands could still change what the region is.
    pub(crate) fn check_admin(&self) -> Result<(), RequestError> {
        let busy = |reason| Err(RequestError::ServerIsBusy { reason });
        let Some(leader) = self.leader() else { return Err(self.not_leader()) };
        let raft = &self.node.raft;
        if raft.lead_transferee.is_some() {
            return busy("the leadership is being handed over");
        }
        if !raft.apply_to_current_term() {
            return busy("the leader has not applied an entry of its term yet");
        }
        if leader.in_flight.is_some() || leader.levelling.is_some() {
            return busy("another change of the region is on its way");
        }
        if self.freeze.is_some() { Err(self.elsewhere()) } else { Ok(()) }
    }

    /// Proposes a command that changes the epoch. What waits for the command hears of it when it is applied or given up.
    pub(crate) fn propose_change(
        &mut self,
        kind: admin::Kind,
        what: InFlightCommand,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RegionError> {
        let command = CommandKind::from(&kind);
        match self.propose_admin(kind)? {
            Some(index) => {
                info!(self.logger, "a change of the region is proposed"; "index" => index.0, "change" => ?command);
                if let Some(leader) = self.leader_mut() {
                    leader.in_flight = Some(InFlight::new(index, what));
                }
            }
            None => what.refuse(self.not_leader(), effects),
        }
        Ok(())
    }

    /// Whether what users write has to wait for a command in flight.
    pub(crate) fn parks_writes(&self) -> bool {
        let changes = |leader: &Leader| leader.in_flight.as_ref().is_some_and(InFlight::changes_version);
        self.leader().is_some_and(|leader| self.freeze.is_some() || leader.levelling.is_some() || changes(leader))
    }

    /// Takes over what applied entries changed about the region, before raft hears that they are applied (D12).
    pub(crate) fn adopt(&mut self, changes: Vec<Change>, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        for Change { index, kind } in changes {
            match kind {
                ChangeKind::Split { derived, children, range_changes } => {
                    self.range_changes = range_changes;
                    self.adopt_split(index, derived, children, effects);
                }
                ChangeKind::Members { descriptor, changes } => {
                    self.adopt_members(index, descriptor, &changes, effects)?;
                }
                ChangeKind::Frozen { descriptor, freeze } => self.adopt_freeze(index, descriptor, freeze, effects),
                ChangeKind::Thawed { descriptor } => self.adopt_thaw(index, descriptor, effects),
                ChangeKind::Absorbed { descriptor, ended, source_peer, gap, range_changes } => {
                    (self.gap, self.range_changes) = (gap, range_changes);
                    self.adopt_absorbed(index, Absorbed { descriptor, ended, source_peer }, effects);
                }
                ChangeKind::HashAsked(task) => self.adopt_hash_task(task, effects),
                ChangeKind::HashStated { of, hash } => self.adopt_stated_hash(of, hash, effects),
                ChangeKind::Refused(error) => self.adopt_refusal(index, error, effects),
            }
        }
        Ok(())
    }

    fn adopt_refusal(&mut self, index: LogIndex, error: RequestError, effects: &mut Vec<Effect>) {
        info!(self.logger, "a command of the store was refused"; "index" => index.0, "error" => %error);
        match self.settle_in_flight(index) {
            Some(InFlightCommand::Members) => self.end_plan(Err(error), effects),
            Some(what) => what.refuse(error, effects),
            None => {}
        }
    }

    /// The command in flight, if its entry is the one at this index. In one leadership there is one entry at an index.
    pub(crate) fn settle_in_flight(&mut self, index: LogIndex) -> Option<InFlightCommand> {
        let leader = self.leader_mut()?;
        if leader.in_flight.as_ref()?.index != index {
            return None;
        }
        leader.in_flight.take().map(|in_flight| in_flight.what)
    }

    /// The answer to a request under another epoch: the region as it is, and the neighbours that it was cut off from last,
    /// so that a client finds its keys without asking the placement driver.
    pub(crate) fn epoch_not_match(&self) -> RequestError {
        let own = std::iter::once(&*self.descriptor);
        let current = own.chain(self.siblings.iter()).cloned().collect();
        RequestError::EpochNotMatch { region: self.descriptor.id, current }
    }

    /// Checks a command's epoch before it is proposed; apply checks it again.
    pub(crate) fn check_epoch(&self, kind: CommandKind, stated: types::RegionEpoch) -> Result<(), RequestError> {
        if self.descriptor.epoch.admits(kind, stated) { Ok(()) } else { Err(self.epoch_not_match()) }
    }
}
