//! Opening connections to another store.

use std::time::Duration;

use net::{Protocol, grpc};
use proto::transport::{Hello, Welcome};
use tokio::time::timeout;
use tonic::Status;
use tonic::transport::Channel;
use types::StoreId;

use crate::collaborators::{InstanceError, ResolveError};
use crate::context::{OtherKind, TransportContext};
use crate::frames::{Frames, Purpose};
use crate::wire;

/// Why a stream to a store could not be opened, or ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DialError {
    #[error(transparent)]
    Resolve(#[from] ResolveError),
    #[error(transparent)]
    Connect(#[from] net::DialError),
    #[error("no answer while {0} within the connect timeout")]
    Timeout(&'static str),
    #[error("the stream was ended: {:?}: {}", .0.code(), .0.message())]
    Ended(#[from] Status),
    #[error("the stream was closed by the other side")]
    Closed,
    #[error("store {found} answers at this address")]
    OtherStore { found: StoreId },
    #[error(transparent)]
    Kind(#[from] OtherKind),
    #[error(transparent)]
    Instance(#[from] InstanceError),
}

/// The two ends of a stream.
pub(crate) struct Dial<'a> {
    pub(crate) context: &'a TransportContext,
    pub(crate) store: StoreId,
}

impl Dial<'_> {
    async fn address(&self) -> Result<String, DialError> {
        let resolving = self.context.collaborators.resolver.resolve(self.store);
        Ok(within(self.context.config.connect_timeout, "looking up the address", resolving).await??)
    }

    /// A connection of its own for gRPC.
    pub(crate) async fn grpc(&self) -> Result<Channel, DialError> {
        let config = &self.context.config;
        Ok(grpc::connect(&self.address().await?, config.connect_timeout, &config.security).await?)
    }

    /// A connection of its own for frames, on which the other store said Welcome.
    pub(crate) async fn frames(&self, purpose: Purpose) -> Result<Frames, DialError> {
        let begun = self.begin_frames(purpose).await;
        if begun.is_err() {
            self.context.forget_frames(self.store);
        }
        begun
    }

    /// The same, for a purpose whose failure says nothing about the store's release.
    pub(crate) async fn begin_frames(&self, purpose: Purpose) -> Result<Frames, DialError> {
        let config = &self.context.config;
        let limit = config.connect_timeout;
        let connection = net::connect(&self.address().await?, Protocol::Frames, limit, &config.security).await?;
        let mut frames = Frames::open(connection, purpose, config.max_frame_bytes);
        frames.send(&self.hello());
        let welcome: Welcome = within(limit, "waiting for Welcome", frames.next()).await??.ok_or(DialError::Closed)?;
        if purpose == Purpose::Calls {
            // Members that have not met yet introduce themselves with calls.
            self.check_store(&welcome)?;
        } else {
            self.check(welcome).await?;
        }
        Ok(frames)
    }

    /// What a stream begins with.
    pub(crate) fn hello(&self) -> Hello {
        let identity = &self.context.identity;
        Hello {
            cluster_id: identity.cluster.0,
            from_store: identity.store.0,
            from_instance: identity.instance.0,
            to_store: self.store.0,
            version: wire::VERSION,
            features: self.context.own_features(),
            kind: self.context.own_kind(),
            heard: self.context.heard_of(self.store),
        }
    }

    fn check_store(&self, welcome: &Welcome) -> Result<StoreId, DialError> {
        let found = StoreId(welcome.store_id);
        if found == self.store { Ok(found) } else { Err(DialError::OtherStore { found }) }
    }

    /// Whether the right store answered the Hello, with the right kind and disk.
    pub(crate) async fn check(&self, welcome: Welcome) -> Result<(), DialError> {
        let found = self.check_store(&welcome)?;
        self.context.check_kind(found, &welcome.kind)?;
        self.context.check_disks(found, welcome.instance.into(), welcome.heard).await?;
        self.context.learn_features(found, welcome.features);
        Ok(())
    }
}

/// Waits for something that comes within the limit.
pub(crate) async fn within<F: Future>(limit: Duration, doing: &'static str, future: F) -> Result<F::Output, DialError> {
    timeout(limit, future).await.map_err(|_| DialError::Timeout(doing))
}
