//! Tells a store that waits to turn TTL on which stores its cluster has (X7).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use client::PdClient;
use parking_lot::Mutex;
use proto::metapb;
use store::StoreHandle;
use types::StoreId;

/// The time between two questions to the coordinator.
const INTERVAL: Duration = Duration::from_secs(1);

/// Gives a store its census, before the store runs. The future asks the coordinator until TTL is on for good.
pub(crate) fn attach(store: StoreHandle, pd: PdClient) -> impl Future<Output = ()> {
    let known: Arc<Mutex<Option<BTreeSet<StoreId>>>> = Arc::default();
    let shown = Arc::clone(&known);
    store.attach_census(Box::new(move || shown.lock().clone()));
    async move {
        while store.needs_census() {
            // An old list will not do: it could lack a store that has joined since.
            let stores = pd.get_all_stores().await.ok().map(|stores| {
                let live = stores.into_iter().filter(|store| store.state() != metapb::StoreState::Tombstone);
                live.map(|store| StoreId(store.id)).collect()
            });
            *known.lock() = stores;
            tokio::time::sleep(INTERVAL).await;
        }
    }
}
