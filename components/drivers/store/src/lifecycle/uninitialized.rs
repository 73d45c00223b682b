//! Uninitialized peers: peers that a message creates (D7).

use engine::{Birth, Durability, HardState, Invitation, LogBatch, LogOp};
use region::{Input, MessageType, RangeInput, RegionMessage, Restored};
use slog::{debug, info};
use types::limits::INITIAL_LOG_TERM;
use types::{EndedRegion, KeyRange, PeerId};

use super::Lifecycle;
use crate::error::StoreError;
use crate::peer::RaftMessage;

impl Lifecycle {
    /// Makes each peer that holds a sender's keys on this store ask whether it is still a member. Its own region may
    /// have ended, or moved to other stores, while this store was away.
    pub(super) fn contest(&self, message: &RegionMessage, range: &KeyRange, ended: &[EndedRegion]) {
        for rival in self.claims.rivals(message.region, range, ended) {
            self.router.send(rival, Input::Range(RangeInput::Contested(message.from)));
        }
    }

    /// Creates the peer that a message is for, if the claims allow it, and gives the message to the peer.
    ///
    /// The new peer has no range. A snapshot, or the split of its parent, gives it one.
    pub(super) fn create_peer(&self, message: RegionMessage) -> Result<(), StoreError> {
        let (region, to) = (message.region, message.to);
        let Some(range) = message.range.clone().filter(KeyRange::fits_a_region) else { return Ok(()) };
        // The largest id is refused, because no later peer could have a larger one.
        let possible = to.id.0 > 0 && to.id.0 < u64::MAX && region.0 > 0;
        if !possible
            || message.from.store_id == to.store_id
            || self.recovery_fences().cover_range(&range, message.epoch.version)
        {
            return Ok(());
        }
        // An uninitialized peer would keep the decision out, and a majority of such peers could never elect a leader
        // (C2). A campaign beyond the first term has passed a pre-vote, so a majority of the voters has the decision.
        let is_vote = message.raft.get_msg_type() != MessageType::MsgHeartbeat;
        if range.is_system() && is_vote && message.raft.term <= INITIAL_LOG_TERM + 1 {
            return Ok(());
        }
        if let Some(reason) = self.claims.invite(region, to.id, &range, message.range_changes.ended()) {
            debug!(self.env.logger, "no peer is made for a message";
                "region_id" => region.0, "peer_id" => to.id.0, "from_peer" => message.from.id.0, "reason" => reason);
            self.contest(&message, &range, message.range_changes.ended());
            // A split may have created the peer since the message was queued.
            if let Err(error) = self.router.raft().send(region.0, Input::Message(Box::new(message)).into())
                && let RaftMessage::Input(Input::Message(message)) = error.into_inner()
            {
                self.keep_early_vote(*message);
            }
            return Ok(());
        }
        if range.is_system() {
            // Before the peer's first record (C1).
            self.env.engines.log.raise_format()?;
        }
        let invitation =
            Invitation { by: message.from.id, store: message.from.store_id, conf_ver: message.epoch.conf_ver };
        let birth = Birth::Invited(invitation);
        let lifecycle = engine::Lifecycle { peer: Some(to.id), next_peer: PeerId(to.id.0 + 1), birth };
        let hard_state = HardState::default();
        let ops = vec![
            LogOp::PutLifecycle { region, lifecycle },
            LogOp::Append { region, peer: to.id, entries: Vec::new(), hard_state },
        ];
        // Before the peer starts: after a crash the store must remember the peer, and every vote that the peer has
        // given (D7).
        self.env.engines.log.write(LogBatch { ops }, Durability::Synced)?;
        info!(self.env.logger, "peer made by a message";
            "region_id" => region.0, "peer_id" => to.id.0, "from_peer" => message.from.id.0);
        let generation = self.claims.next_generation(region);
        let restored = Restored::uninitialized(region, to, hard_state, Some(invitation), generation, false);
        self.start(self.new_peer(restored, None)?);
        self.router.send(region, Input::Message(Box::new(message)));
        Ok(())
    }
}
