//! Replacing a region's member on one store by a new member on another.

use region::MembersResponder;
use types::{MemberChange, PeerId, PeerRole, RegionEpoch, RegionId, RequestError, Responder, StoreId};

use super::StoreHandle;

impl StoreHandle {
    /// Has a region live on store `to` instead of store `from`, under a peer id that the store asks for by itself. Only
    /// on the leader's store. A region that does not live on `from` stays as it is, unless a recovery has banned
    /// `from`: the region then gets the new member in place of the one that it has lost.
    ///
    /// Answers as [`change_members`](Self::change_members) does: when the new member has the data and votes, and the
    /// old one is gone. `ServerIsBusy` when there are no ids now.
    pub fn replace_peer(
        &self,
        region: RegionId,
        epoch: RegionEpoch,
        from: StoreId,
        to: StoreId,
        responder: MembersResponder,
    ) {
        let Some(view) = self.region(region) else {
            return responder.respond(Err(RequestError::RegionNotFound { region }));
        };
        let descriptor = view.descriptor;
        let new = descriptor.peer_on(to).copied();
        let changes = move |old: Option<PeerId>, new: PeerId| {
            let removal = old.map(|old| MemberChange::remove(old, from));
            [Some(MemberChange::vote(new, to)), removal].into_iter().flatten().collect()
        };
        match (descriptor.peer_on(from).map(|peer| peer.id), new) {
            (None, None) if !self.is_banned(from) => responder.respond(Ok((*descriptor).clone())),
            (None, Some(new)) if new.role == PeerRole::Voter => responder.respond(Ok((*descriptor).clone())),
            (old, Some(new)) => self.change_members(region, epoch, changes(old, new.id), responder),
            (old, None) => {
                let Some(ids) = self.parts.env.split_ids() else {
                    let reason = "this store is given no ids for new peers".to_owned();
                    return responder.respond(Err(RequestError::Invalid { reason }));
                };
                let has_successor =
                    descriptor.peers.iter().any(|peer| peer.store_id != from && peer.role == PeerRole::Voter);
                // The source of ids may keep the responder for long: the responder must not keep the store open.
                let store = self.downgrade();
                let answer = Responder::new(move |id: Option<PeerId>| match (store.upgrade(), id, old) {
                    (Some(store), Some(id), _) => store.change_members(region, epoch, changes(old, id), responder),
                    // A store that leaves may have lost its way to the ids with an earlier region. A leader never
                    // removes itself: this request only hands the leadership over, and sends the caller to the
                    // successor.
                    (Some(store), None, Some(old)) if from == store.ident().store && has_successor => {
                        store.change_members(region, epoch, vec![MemberChange::remove(old, from)], responder);
                    }
                    _ => responder
                        .respond(Err(RequestError::ServerIsBusy { reason: "there are no ids for new peers now" })),
                });
                ids.ask_peer(&descriptor, answer);
            }
        }
    }
}
