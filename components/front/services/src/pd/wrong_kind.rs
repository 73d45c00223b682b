//! Leads a transactional client-rust at a raw cluster to a store, which refuses it (T26).
//!
//! That client, and Python's on top of it, drops the keys whose region has a border that it cannot decode. It then
//! reports a commit that has written nothing. It has one connection to the coordinator, and only in its transactional
//! mode does it ask for timestamps there. Other clients report such a border, and may share a connection between raw
//! keys and timestamps. They are left alone.
//!
//! The server that has the connection watches it, and the coordinator's leader knows the borders. Two headers carry
//! what each knows.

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

/// Marks a look-up on a connection that has asked for timestamps.
pub(super) const TRANSACTIONAL: &str = "raftyard-transactional";
/// Marks the answer to an encoded key if a border is not encoded.
const PLAIN_BORDER: &str = "raftyard-plain-border";
/// How the libraries of gRPC under client-rust begin their names.
const USER_AGENTS: [&str; 2] = ["tonic/", "grpc-rust/"];
const MAX_MISLED_MACHINES: usize = 1024;

const REFUSAL: &str = "a transactional client at this address uses a raw cluster, and would report commits that write nothing: \
    use a raw client, or make a new cluster with --api txn";

/// The machines with a transactional client that has got a plain border, the oldest first.
///
/// A client whose connection breaks within a transaction looks its keys up before it asks for a timestamp again. It
/// keeps that answer over all later connections. So only the lack of timestamps can stop it.
#[derive(Clone, Default)]
pub(super) struct Misled(Arc<Mutex<VecDeque<IpAddr>>>);

/// What has happened on one connection.
#[derive(Default)]
struct Notes {
    has_timestamps: AtomicBool,
    has_plain_border: AtomicBool,
    /// Whether a question for timestamps has passed.
    was_served: AtomicBool,
}

/// A connection that may be client-rust's. Stands in the extensions of its stream of timestamps.
#[derive(Clone)]
pub(super) struct Watched {
    ip: IpAddr,
    notes: Arc<Notes>,
    misled: Misled,
}

/// Watches the requests of a connection, before they are forwarded.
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

    /// Notes a question for timestamps.
    ///
    /// # Errors
    /// When the client may be [misled](Misled).
    pub(super) fn check_timestamps(&self, request: &TsoRequest, logger: &Logger) -> Result<(), Status> {
        if request.header.as_ref().is_some_and(|header| header.caller_id == PdClient::CALLER_ID) {
            return Ok(());
        }
        self.notes.has_timestamps.store(true, Ordering::SeqCst);
        let has_plain_border = self.notes.has_plain_border.load(Ordering::SeqCst);
        // A connection that is older than the refusals of its machine belongs to another client.
        if !has_plain_border && self.notes.was_served.load(Ordering::SeqCst) {
            return Ok(());
        }
        let mut misled = self.misled.0.lock();
        if !misled.contains(&self.ip) {
            if !has_plain_border {
                self.notes.was_served.store(true, Ordering::SeqCst);
                return Ok(());
            }
            // The client does not show the text of the refusal.
            warn!(logger, "timestamps are refused"; "address" => %self.ip, "reason" => REFUSAL);
            misled.push_back(self.ip);
            if misled.len() > MAX_MISLED_MACHINES {
                misled.pop_front();
            }
        }
        Err(Status::failed_precondition(REFUSAL))
    }
}

/// What the look-up of a key tells of its client.
pub(super) struct LookUp {
    is_encoded: bool,
    has_timestamps: bool,
}

impl LookUp {
    pub(super) fn new(key: &[u8], headers: &tonic::metadata::MetadataMap) -> Self {
        Self { is_encoded: is_encoded(key), has_timestamps: headers.contains_key(TRANSACTIONAL) }
    }

    /// Takes the borders out of an answer that its transactional client could not decode.
    pub(super) fn adapt(&self, mut response: tonic::Response<GetRegionResponse>) -> tonic::Response<GetRegionResponse> {
        let GetRegionResponse { region: Some(region), leader, .. } = response.get_mut() else { return response };
        let decodes = |border: &[u8]| border.is_empty() || is_encoded(border);
        if !self.is_encoded || decodes(&region.start_key) && decodes(&region.end_key) {
            return response;
        }
        if self.has_timestamps {
            region.start_key.clear();
            region.end_key.clear();
            // No store serves a request under this epoch, so the wrong borders can do no harm. The cluster's kind is
            // checked earlier.
            region.region_epoch = Some(RegionEpoch::default());
            // Any store refuses, and Python's client drops the keys of a region without a leader too.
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
