//! Where other stores are.

use std::sync::Arc;
use std::time::Duration;

use client::{PdClient, PdError};
use futures::FutureExt;
use futures::future::BoxFuture;
use proto::pdpb::ErrorType;
use tokio::time::timeout;
use transport::{AddressResolver, ResolveError};
use types::StoreId;

use super::address_cache::{AddressCache, peer_address};

/// How long the placement driver may take for an address before the one that is remembered is tried.
const PATIENCE: Duration = Duration::from_secs(1);

/// Asks the placement driver where stores are, and remembers it for when there is none.
pub(super) struct PdResolver {
    pub(super) pd: PdClient,
    pub(super) met: Arc<AddressCache>,
}

impl AddressResolver for PdResolver {
    fn resolve(&self, store: StoreId) -> BoxFuture<'static, Result<String, ResolveError>> {
        let (pd, met) = (self.pd.clone(), Arc::clone(&self.met));
        let resolve = async move {
            let cause = match timeout(PATIENCE, pd.get_store(store)).await {
                Ok(Ok(found)) => {
                    met.meet(&found);
                    return Ok(peer_address(&found));
                }
                Ok(Err(PdError::Refused { kind: ErrorType::Unknown, .. })) => return Err(ResolveError::Unknown(store)),
                Ok(Err(error)) => error.to_string(),
                Err(_) => "the placement driver does not answer".to_owned(),
            };
            // Should another store be there by now, then that one says so.
            met.peer_address(store).ok_or(ResolveError::Unavailable { store, cause })
        };
        resolve.boxed()
    }
}
