//! A server of a layer watches its links to all stores, also to those with which it shares no region (B11).
//!
//! It calls the coordinator and any leader. Only liveness heartbeats show that such a link is broken.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use coordinator::discovery::Hosted;
use store::StoreHandle;
use tokio::time::sleep;
use types::{ClusterKind, StoreId};

use super::address_cache::AddressCache;

const PERIOD: Duration = Duration::from_secs(1);

/// Tells the store of all other stores. Runs until it is dropped.
pub(crate) async fn watch_links(store: StoreHandle, hosted: Hosted, addresses: Arc<AddressCache>) {
    loop {
        let all: BTreeSet<StoreId> = match hosted.membership_list() {
            _ if !matches!(store.kind(), ClusterKind::Layer(_)) => BTreeSet::new(),
            Some(list) => list.stores.iter().filter(|(_, entry)| !entry.is_removed).map(|(id, _)| *id).collect(),
            None => addresses.to_ask().iter().map(|known| known.id()).collect(),
        };
        store.watch_links(all);
        sleep(PERIOD).await;
    }
}
