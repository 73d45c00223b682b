//! Forwards requests to another store, for a client that cannot reach that store itself. The client names the target in
//! the header `tikv-forwarded-host`. client-java does so whenever a leader does not answer.

use std::collections::BTreeMap;

use client::forwarding::{HOST, NOT_SENT};
use net::{Security, grpc, limits};
use parking_lot::Mutex;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::transport::Channel;
use types::causes::with_causes;

use crate::access::{CALLER, caller_header};

/// A function that returns whether an address belongs to a store of this cluster.
type Known = dyn Fn(&str) -> bool + Send + Sync;

/// Forwards requests, but only to stores of this cluster.
pub struct Forwarder {
    security: Security,
    is_store: Box<Known>,
    /// The open connections by address, at most one for each store.
    channels: Mutex<BTreeMap<String, Channel>>,
}

fn not_sent(mut status: Status) -> Status {
    status.metadata_mut().insert(NOT_SENT, 1.into());
    status
}

impl Forwarder {
    /// Creates a forwarder for the addresses for which `is_store` returns true.
    pub fn new(security: Security, is_store: impl Fn(&str) -> bool + Send + Sync + 'static) -> Self {
        Self { security, is_store: Box::new(is_store), channels: Mutex::default() }
    }

    /// Sends a request to the store at `address`, and returns its response unchanged. Without a response it returns
    /// `UNAVAILABLE`, so that the client tries another way.
    pub(super) async fn forward(&self, address: &str, mut request: http::Request<Body>) -> http::Response<Body> {
        // Remove the header, so that the next store serves the request and does not forward it again.
        request.headers_mut().remove(HOST);
        let caller = caller_header(request.extensions());
        request.headers_mut().insert(CALLER, caller);
        let mut channel = match self.channel(address) {
            Ok(channel) => channel,
            Err(refused) => return not_sent(refused).into_http(),
        };
        let answer = async {
            std::future::poll_fn(|cx| channel.poll_ready(cx)).await?;
            channel.call(request).await
        };
        answer.await.unwrap_or_else(|error| {
            let cause = with_causes(&error);
            let status = Status::unavailable(format!("this store does not reach the one at {address} either: {cause}"));
            if grpc::dial_error(&error).is_some() { not_sent(status) } else { status }.into_http()
        })
    }

    fn channel(&self, address: &str) -> Result<Channel, Status> {
        let unknown = || Status::unavailable(format!("{address:?} is no store of this cluster that is known here"));
        let mut channels = self.channels.lock();
        // Drop the connections to addresses at which no store is any more, such as the old address of a store that has
        // moved.
        channels.retain(|known, _| (self.is_store)(known));
        if let Some(channel) = channels.get(address) {
            return Ok(channel.clone());
        }
        if !(self.is_store)(address) {
            return Err(unknown());
        }
        let channel = grpc::connect_lazily(address, limits::CONNECT_TIMEOUT, &self.security).ok_or_else(unknown)?;
        channels.insert(address.to_owned(), channel.clone());
        Ok(channel)
    }
}
