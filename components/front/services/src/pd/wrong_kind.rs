//! Protects a transactional client-rust that is connected to a raw cluster by mistake (T26).
//!
//! The borders of a raw cluster's regions are *plain*: they are not in the encoded form of transactional keys.
//! client-rust, and the Python client on top of it, silently drops the keys whose region has a border that it cannot
//! decode. It then reports a commit that has written nothing. So this file removes such borders from the answer to
//! `GetRegion`. The client then sends its keys to a store, which refuses them with a clear error.
//!
//! The client is recognized by its user agent and by its requests. It has one connection to the coordinator, and asks
//! for timestamps there only in its transactional mode. Other clients report a bad border themselves, and may use one
//! connection for raw keys and for timestamps. Their answers are not changed.
//!
//! Only the server that has the connection sees both kinds of requests, and only the coordinator's leader knows the
//! borders. Two headers carry these facts between them.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::extract::{Request, State};
use axum::http::header::USER_AGENT;
use axum::middleware::Next;
use axum::response::Response;
use client::PdClient;
use net::Caller;
use parking_lot::Mutex;
use proto::metapb::RegionEpoch;
use proto::pdpb::{GetRegionResponse, TsoRequest};
use slog::{Logger, warn};
use tonic::Status;

use crate::access::FORWARDED;

/// This header marks a region look-up from a connection that has asked for timestamps.
pub(super) const TRANSACTIONAL: &str = "raftyard-transactional";
/// This header marks an answer with a plain border, if the key that was looked up is encoded.
const PLAIN_BORDER: &str = "raftyard-plain-border";
/// The beginnings of the user agents of the gRPC libraries that client-rust uses.
const USER_AGENTS: [&str; 2] = ["tonic/", "grpc-rust/"];
const MAX_MISLED_MACHINES: usize = 1024;

const REFUSAL: &str = "a transactional client at this address uses a raw cluster, and would report commits that write nothing: \
    use a raw client, or make a new cluster with --api txn";

/// The IP addresses of the transactional clients that have got a plain border, the oldest first.
///
/// If a client's connection breaks within a transaction, it looks its keys up on the new connection before it asks for
/// a timestamp there. So it gets the plain border, and caches it across all later connections. Refusing it timestamps
/// is then the only way to stop it.
#[derive(Clone, Default)]
pub(super) struct Misled(Arc<Mutex<VecDeque<IpAddr>>>);

/// What has happened on one connection.
#[derive(Default)]
struct Notes {
    has_timestamps: AtomicBool,
    has_plain_border: AtomicBool,
    /// Whether a request for timestamps was allowed on this connection.
    was_served: AtomicBool,
}

/// A connection that may belong to client-rust. It is stored in the extensions of the connection's `Tso` request.
#[derive(Clone)]
pub(super) struct Watched {
    ip: IpAddr,
    notes: Arc<Notes>,
    misled: Misled,
}

/// The middleware that records the `Tso` and `GetRegion` requests of a connection, before they are forwarded.
pub(super) async fn watch(State(misled): State<Misled>, mut request: Request, next: Next) -> Response {
    let Some(watched) = Watched::of(&request, misled) else { return next.run(request).await };
    if watched.notes.has_timestamps.load(Ordering::SeqCst) {
        request.headers_mut().insert(TRANSACTIONAL, 1.into());
    }
    request.extensions_mut().insert(watched.clone());
    let response = next.run(request).await;
    watched.notes.has_plain_border.fetch_or(response.headers().contains_key(PLAIN_BORDER), Ordering::SeqCst);
    response
}

impl Watched {
    fn of(request: &Request, misled: Misled) -> Option<Self> {
        let agent = request.headers().get(USER_AGENT)?.as_bytes();
        let is_watched = matches!(request.uri().path(), "/pdpb.PD/Tso" | "/pdpb.PD/GetRegion")
            && USER_AGENTS.iter().any(|name| agent.starts_with(name.as_bytes()))
            && !request.headers().contains_key(FORWARDED);
        if !is_watched {
            return None;
        }
        let caller = request.extensions().get::<Caller>()?;
        Some(Self { ip: caller.ip()?, notes: caller.notes(), misled })
    }

    /// Records a request for timestamps, and decides whether it is allowed.
    ///
    /// # Errors
    /// When the client may be [misled](Misled).
    pub(super) fn check_timestamps(&self, request: &TsoRequest, logger: &Logger) -> Result<(), Status> {
        if request.header.as_ref().is_some_and(|header| header.caller_id == PdClient::CALLER_ID) {
            return Ok(());
        }
        self.notes.has_timestamps.store(true, Ordering::SeqCst);
        let has_plain_border = self.notes.has_plain_border.load(Ordering::SeqCst);
        // A connection that got timestamps before its IP address was listed belongs to another client, and may go on.
        if !has_plain_border && self.notes.was_served.load(Ordering::SeqCst) {
            return Ok(());
        }
        let mut misled = self.misled.0.lock();
        if !misled.contains(&self.ip) {
            if !has_plain_border {
                self.notes.was_served.store(true, Ordering::SeqCst);
                return Ok(());
            }
            // Log the reason, because the client does not show the text of the refusal.
            warn!(logger, "timestamps are refused"; "address" => %self.ip, "reason" => REFUSAL);
            misled.push_back(self.ip);
            if misled.len() > MAX_MISLED_MACHINES {
                misled.pop_front();
            }
        }
        Err(Status::failed_precondition(REFUSAL))
    }
}

/// What a `GetRegion` request reveals about its client: whether its key is encoded, and whether it has asked for
/// timestamps.
pub(super) struct LookUp {
    is_encoded: bool,
    has_timestamps: bool,
}

impl LookUp {
    pub(super) fn new(key: &[u8], headers: &tonic::metadata::MetadataMap) -> Self {
        Self { is_encoded: is_encoded(key), has_timestamps: headers.contains_key(TRANSACTIONAL) }
    }

    /// Removes the borders from an answer if its transactional client could not decode them. If the client has not
    /// asked for timestamps yet, only marks the answer.
    pub(super) fn adapt(&self, mut response: tonic::Response<GetRegionResponse>) -> tonic::Response<GetRegionResponse> {
        let GetRegionResponse { region: Some(region), leader, .. } = response.get_mut() else { return response };
        let decodes = |border: &[u8]| border.is_empty() || is_encoded(border);
        if !self.is_encoded || decodes(&region.start_key) && decodes(&region.end_key) {
            return response;
        }
        if self.has_timestamps {
            region.start_key.clear();
            region.end_key.clear();
            // No store serves a request with this epoch, so the wrong borders can do no harm. A store checks the
            // cluster's kind before the epoch, so the client still gets the error about the kind.
            region.region_epoch = Some(RegionEpoch::default());
            // Name some peer as the leader, because the Python client also drops the keys of a region without one. Any
            // store will refuse the request.
            *leader = leader.or(region.peers.first().copied());
        } else {
            response.metadata_mut().insert(PLAIN_BORDER, 1.into());
        }
        response
    }
}

fn is_encoded(key: &[u8]) -> bool {
    mvcc::key::row(key) == Some(key)
}
