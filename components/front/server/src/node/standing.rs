//! Ends a store that has opened without its cluster (C7), and then learns that it must not run.

use std::future::pending;
use std::time::Duration;

use client::PdClient;
use coordinator::hosted::Hosted;
use node::agent::Membership;
use proto::metapb::StoreState;
use tokio::time::sleep;
use types::StoreId;

use super::error::NodeError;

/// The pause between two questions to a coordinator that does not answer.
const PAUSE: Duration = Duration::from_secs(1);

/// Waits for a reason to end the store. A store that is removed while it runs goes on, and shows the state `removed`.
pub(super) fn objection(
    hosted: &Hosted,
    pd: &PdClient,
    membership: &Membership,
) -> impl Future<Output = NodeError> + use<> {
    let (copy, pd) = (hosted.next_copy(), pd.clone());
    let store = membership.ident.store;
    // The coordinator registers no removed store.
    let is_registered = membership.unregistered.is_none();
    async move {
        let removal = async {
            if is_registered || !is_removed(&pd, store).await {
                pending::<()>().await;
            }
        };
        tokio::select! {
            error = copy => error.into(),
            () = removal => NodeError::Removed { store },
        }
    }
}

/// The coordinator's first answer. No record on the disk decides: a recovery may need this store's replicas.
async fn is_removed(pd: &PdClient, store: StoreId) -> bool {
    loop {
        match pd.get_store(store).await {
            Ok(found) => return found.state() == StoreState::Tombstone,
            Err(_) => sleep(PAUSE).await,
        }
    }
}
