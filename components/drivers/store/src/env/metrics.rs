//! Counts the events of a store in its metrics.

use observe::StoreMetrics;
use observe::metrics::Refusal;
use observe::metrics::store::{ElectionOutcome, MessageType, ReadyKind, StoreStateLabel};
use raft::eraftpb::MessageType as RaftType;
use region::{Answer, Effect, MembersEffect, Note, RegionMessage, Role, RoleChange};
use types::{Instant, RequestError};

use super::{RegionView, StoreState};

/// What a message between peers is counted as.
pub(crate) fn message_type(message: &RegionMessage) -> MessageType {
    match &message.note {
        None => {}
        Some(Note::Gc | Note::Ended { .. }) => return MessageType::Gc,
        Some(Note::AskIndex { .. } | Note::Index { .. }) => return MessageType::ReadIndex,
        // The raft message of a note is empty.
        Some(_) => return MessageType::Other,
    }
    match message.raft.get_msg_type() {
        RaftType::MsgAppend => MessageType::Append,
        RaftType::MsgAppendResponse => MessageType::AppendResponse,
        RaftType::MsgHeartbeat => MessageType::Heartbeat,
        RaftType::MsgHeartbeatResponse => MessageType::HeartbeatResponse,
        RaftType::MsgRequestVote => MessageType::Vote,
        RaftType::MsgRequestVoteResponse => MessageType::VoteResponse,
        RaftType::MsgRequestPreVote => MessageType::PreVote,
        RaftType::MsgRequestPreVoteResponse => MessageType::PreVoteResponse,
        RaftType::MsgSnapshot => MessageType::Snapshot,
        RaftType::MsgTimeoutNow => MessageType::TimeoutNow,
        RaftType::MsgReadIndex | RaftType::MsgReadIndexResp => MessageType::ReadIndex,
        RaftType::MsgTransferLeader => MessageType::TransferLeader,
        _ => MessageType::Other,
    }
}

/// What an effect is counted as; refusals and answers are counted where they are given.
pub(crate) fn ready_kind(effect: &Effect) -> Option<ReadyKind> {
    match effect {
        Effect::Persist(_) => Some(ReadyKind::Persist),
        Effect::Send(_) => Some(ReadyKind::Message),
        Effect::Apply(_) => Some(ReadyKind::Apply),
        Effect::Answer(Answer::Read(_, Ok(_))) => Some(ReadyKind::Read),
        Effect::Members(MembersEffect::RoleChanged(_)) => Some(ReadyKind::RoleChange),
        _ => None,
    }
}

/// The error of an answer, if the error counts as a refusal.
pub(super) fn counted_refusal(answer: &Answer) -> Option<&RequestError> {
    match answer {
        Answer::Write(_, error)
        | Answer::Read(_, Err(error))
        | Answer::Split(_, Err(error))
        | Answer::Members(_, Err(error)) => Some(error),
        _ => None,
    }
}

/// Counts a request that was refused.
pub(crate) fn refused(metrics: &StoreMetrics, error: &RequestError) {
    metrics.refusals[Refusal::from(error)].inc();
}

/// The label of a state.
pub(super) fn state_label(state: StoreState) -> StoreStateLabel {
    match state {
        StoreState::Starting => StoreStateLabel::Starting,
        StoreState::Serving => StoreStateLabel::Serving,
        StoreState::Stopping => StoreStateLabel::Stopping,
        StoreState::Failed => StoreStateLabel::Failed,
        StoreState::Stopped => StoreStateLabel::Stopped,
    }
}

/// Counts what a change of role means for elections and leaders. `before` is the region as it was; `campaigning` is
/// since when the peer has been campaigning, and is kept up to date.
pub(crate) fn role_changed(
    metrics: &StoreMetrics,
    before: &RegionView,
    change: &RoleChange,
    campaigning: &mut Option<Instant>,
    now: Instant,
) {
    let was_leader = before.role == Role::Leader;
    let is_leader = change.role == Role::Leader;
    metrics.leaders.add(i64::from(is_leader) - i64::from(was_leader));
    match change.role {
        Role::PreCandidate | Role::Candidate => {
            if campaigning.is_none() {
                *campaigning = Some(now);
                metrics.elections[ElectionOutcome::Started].inc();
            }
        }
        Role::Leader | Role::Follower => {
            if let Some(since) = campaigning.take() {
                let outcome = if is_leader { ElectionOutcome::Won } else { ElectionOutcome::Lost };
                metrics.elections[outcome].inc();
                metrics.election_duration.observe(now.since(since).as_secs_f64());
            }
        }
    }
}
