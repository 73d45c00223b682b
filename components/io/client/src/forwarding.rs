//! Calls that one store hands on to another one, and the name of their client.

use tonic::Request;
use tonic::metadata::AsciiMetadataValue;

/// Names the address of the store that a request is for.
pub const HOST: &str = "tikv-forwarded-host";
/// Marks the failure of a request that has not left the first store.
pub const NOT_SENT: &str = "raftyard-not-sent";
/// Marks the refusal for a read-only certificate. Its code is `UNAVAILABLE`, so that TiKV's clients try another way.
pub const REFUSED: &str = "raftyard-forwarding-refused";
/// Has the name that a client gives itself, for `ctl top` and the slow log.
pub const CLIENT_NAME: &str = "raftyard-client";
/// The longest such name.
pub const MAX_NAME_BYTES: usize = 64;

/// The headers of each call to one store.
#[derive(Clone, Default)]
pub(crate) struct ForwardedHost {
    /// The address of the store, if its connection leads to another one.
    pub(crate) address: Option<AsciiMetadataValue>,
    pub(crate) client: Option<AsciiMetadataValue>,
}

impl ForwardedHost {
    pub(crate) fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        if let Some(host) = &self.address {
            request.metadata_mut().insert(HOST, host.clone());
        }
        if let Some(name) = &self.client {
            request.metadata_mut().insert(CLIENT_NAME, name.clone());
        }
        request
    }
}
