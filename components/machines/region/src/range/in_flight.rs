//! The one command of a leader that changes the epoch: when it may be proposed, and which caller waits for it.

use proto::log::admin;
use slog::info;
use types::{CommandKind, LogIndex, RequestError};

use super::{LeaderRange, Range};
use crate::contract::{Answer, Effect, MergeResponder, RegionError, SplitResponder};
use crate::core::Core;

/// A proposed command that changes the epoch, until its entry is applied or the leadership ends.
#[derive(Debug)]
pub(super) struct InFlight {
    index: LogIndex,
    command: InFlightCommand,
}

/// A command that changes the epoch, with the caller that waits for it.
#[derive(Debug)]
pub(crate) enum InFlightCommand {
    Split(SplitResponder),
    /// A step of a change of members. `members` has the caller.
    Members,
    Freeze(MergeResponder),
    Thaw,
    Absorb,
}

impl InFlight {
    /// Whether apply would refuse writes that are proposed now.
    pub(super) fn changes_version(&self) -> bool {
        matches!(self.command, InFlightCommand::Split(_) | InFlightCommand::Freeze(_) | InFlightCommand::Absorb)
    }

    /// The leadership ended before the command was decided.
    pub(super) fn abandon(self, effects: &mut Vec<Effect>) {
        self.command.refuse(leadership_lost(), effects);
    }
}

impl InFlightCommand {
    /// Refuses the caller of the command.
    pub(crate) fn refuse(self, error: RequestError, effects: &mut Vec<Effect>) {
        match self {
            Self::Split(responder) => effects.push(Effect::Answer(Answer::Split(responder, Err(error)))),
            Self::Freeze(responder) => effects.push(Effect::Answer(Answer::Merge(responder, Err(error)))),
            Self::Members | Self::Thaw | Self::Absorb => {}
        }
    }
}

/// The answer to a change that the next leader may finish, or not.
pub(crate) fn leadership_lost() -> RequestError {
    RequestError::Undetermined { reason: "the leadership ended before the change was decided: look at the region" }
}

impl LeaderRange {
    pub(crate) fn has_command_in_flight(&self) -> bool {
        self.in_flight.is_some()
    }

    /// Checks that the leader may propose a change of the epoch now. It must first apply an entry of its own term,
    /// because commands of earlier terms could still change the region.
    pub(crate) fn check_free(&self, core: &Core, range: &Range) -> Result<(), RequestError> {
        let busy = |reason| Err(RequestError::ServerIsBusy { reason });
        if core.has_transferee() {
            return busy("the leadership is being handed over");
        }
        if !core.raft().apply_to_current_term() {
            return busy("the leader has not applied an entry of its term yet");
        }
        if self.is_busy() {
            return busy("another change of the region is on its way");
        }
        if range.is_frozen() { Err(core.try_elsewhere()) } else { Ok(()) }
    }

    /// Proposes a command that changes the epoch. Its caller gets the answer when the command is applied or given up.
    pub(crate) fn propose(
        &mut self,
        core: &mut Core,
        kind: admin::Kind,
        command: InFlightCommand,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RegionError> {
        let change = CommandKind::from(&kind);
        match core.propose_admin(kind)? {
            Some(index) => {
                info!(core.logger(), "a change of the region is proposed"; "index" => index.0, "change" => ?change);
                self.note_proposed(index, command);
            }
            None => command.refuse(core.not_leader(), effects),
        }
        Ok(())
    }

    /// A command that changes the epoch is in the log at this index.
    pub(crate) fn note_proposed(&mut self, index: LogIndex, command: InFlightCommand) {
        assert!(
            self.in_flight.is_none(),
            "entry {index} changes the epoch while {:?} is in flight (D12)",
            self.in_flight
        );
        self.in_flight = Some(InFlight { index, command });
    }

    /// Takes the command in flight, if its entry has this index. In one leadership there is one entry at an index.
    pub(crate) fn settle(&mut self, index: LogIndex) -> Option<InFlightCommand> {
        self.in_flight.take_if(|in_flight| in_flight.index == index).map(|in_flight| in_flight.command)
    }
}
