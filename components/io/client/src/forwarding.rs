//! Calls that one store hands on to another one.

use tonic::Request;
use tonic::metadata::AsciiMetadataValue;

/// Names the address of the store that a request is for.
pub const HOST: &str = "tikv-forwarded-host";
/// Marks the failure of a request that has not left the first store.
pub const NOT_SENT: &str = "raftyard-not-sent";
/// Marks the refusal for a read-only certificate. Its code is `UNAVAILABLE`, so that TiKV's clients try another way.
pub const REFUSED: &str = "raftyard-forwarding-refused";

/// The address of a store, if its connection leads to another one.
#[derive(Clone, Default)]
pub(crate) struct ForwardedHost(pub(crate) Option<AsciiMetadataValue>);

impl ForwardedHost {
    pub(crate) fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(host) = &self.0 {
            request.metadata_mut().insert(HOST, host.clone());
        }
        request
    }
}
