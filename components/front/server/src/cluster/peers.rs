//! Where other stores are.

use std::sync::Arc;
use std::time::Duration;

use client::{PdClient, PdError};
use coordinator::discovery::Hosted;
use futures::FutureExt;
use futures::future::{BoxFuture, ready};
use proto::pdpb::ErrorType;
use tokio::time::timeout;
use transport::{AddressResolver, ResolveError};
use types::StoreId;

use super::address_cache::{AddressCache, peer_address};

/// How long the coordinator may take for an address before the cached address is tried.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(1);

/// Takes addresses from the membership list (C7). For other stores it asks the coordinator, and caches the answers for
/// times without one.
pub(crate) struct PdResolver {
    pub(crate) hosted: Hosted,
    pub(crate) pd: PdClient,
    pub(crate) addresses: Arc<AddressCache>,
}

impl AddressResolver for PdResolver {
    fn resolve(&self, store: StoreId) -> BoxFuture<'static, Result<String, ResolveError>> {
        if let Some(address) = self.hosted.address_of(store) {
            return ready(Ok(address)).boxed();
        }
        let pd = self.pd.clone();
        let addresses = Arc::clone(&self.addresses);
        let resolve = async move {
            let cause = match timeout(RESOLVE_TIMEOUT, pd.get_store(store)).await {
                Ok(Ok(found)) => {
                    addresses.insert(&found);
                    return Ok(peer_address(&found));
                }
                Ok(Err(PdError::Refused { kind: ErrorType::Unknown, .. })) => return Err(ResolveError::Unknown(store)),
                Ok(Err(error)) => error.to_string(),
                Err(_) => "the coordinator does not answer".to_owned(),
            };
            // If another store has the address by now, that store refuses the connection.
            addresses.peer_address(store).ok_or(ResolveError::Unavailable { store, cause })
        };
        resolve.boxed()
    }
}
