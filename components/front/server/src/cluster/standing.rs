//! Ends a store that has opened without its cluster (C7), and then learns that it must not run.

use std::future::pending;
use std::time::Duration;

use client::PdClient;
use coordinator::discovery::Hosted;
use node::agent::Membership;
use proto::metapb::StoreState;
use tokio::time::sleep;
use types::StoreId;

use crate::error::NodeError;

/// The pause between two questions to a coordinator that does not answer.
const PAUSE: Duration = Duration::from_secs(1);

/// Waits for a reason to end the store. This covers no store that is removed while it runs.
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
