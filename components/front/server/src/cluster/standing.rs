//! What a store does when it learns that it is removed, or is a copy. It ends if it has opened without its cluster
//! (C7). Otherwise it only stops serving clients (J18).

use std::future::pending;
use std::time::Duration;

use client::PdClient;
use coordinator::discovery::Hosted;
use node::agent::Membership;
use proto::metapb::StoreState;
use services::access::Judge;
use store::StoreHandle;
use tokio::time::sleep;
use types::StoreId;

use crate::error::NodeError;

/// The pause between two looks at the membership list, or two questions to a coordinator that does not answer.
const PAUSE: Duration = Duration::from_secs(1);

/// Waits for a reason to end the store. A store that is removed while it runs goes on, and shows the state `removed`.
pub(crate) fn objection(
    hosted: &Hosted,
    pd: &PdClient,
    membership: &Membership,
) -> impl Future<Output = NodeError> + use<> {
    let copy = hosted.next_copy();
    let hosted = hosted.clone();
    let pd = pd.clone();
    let store = membership.ident.store;
    // The coordinator registers no removed store.
    let is_registered = membership.unregistered.is_none();
    async move {
        let removal = async {
            if is_registered || !is_removed(&hosted, &pd, store).await {
                pending::<()>().await;
            }
        };
        tokio::select! {
            error = copy => error.into(),
            () = removal => NodeError::Removed { store },
        }
    }
}

/// Whether changes of the policy wait for a store that has joined. The membership list counts before the answers to
/// heartbeats, which may come from a lost coordinator (U11).
pub(crate) fn is_member(hosted: &Hosted, store: &StoreHandle) -> bool {
    !hosted.membership_list().map_or_else(|| store.is_removed(), |list| list.has_removed(store.ident().store))
}

/// Tells the judge of a removal, and of a recovery that takes the store back. Never ends.
pub(crate) async fn follow_membership(hosted: Hosted, judge: Judge, store: StoreHandle, on_removal: impl Fn()) {
    loop {
        let is_member = is_member(&hosted, &store);
        let has_changed = judge.set_member(is_member);
        if has_changed && !is_member {
            on_removal();
        }
        sleep(PAUSE).await;
        // The leader sends its list to no store that was removed right after it joined.
        if hosted.awaits_membership_list() {
            hosted.search();
        }
    }
}

/// The coordinator's answer, if the store's membership list agrees: a lost coordinator may still answer at the seeds
/// (U11). No record on the disk decides alone, because a recovery may need this store's replicas.
async fn is_removed(hosted: &Hosted, pd: &PdClient, store: StoreId) -> bool {
    loop {
        let membership_list_agrees = hosted.membership_list().is_none_or(|membership| membership.has_removed(store));
        match pd.get_store(store).await {
            Ok(found) if found.state() != StoreState::Tombstone => return false,
            Ok(_) if membership_list_agrees => return true,
            _ => sleep(PAUSE).await,
        }
    }
}
