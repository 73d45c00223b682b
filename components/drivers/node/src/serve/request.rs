//! The requests of embedded stores, in the public form that travels to the store of the leader.

use std::time::Duration;

use bytes::Bytes;
use engine::{IterRange, RegionSnapshot};
use layer::slow::{Phase, Phases, Slow};
use proto::backup::{Export, Page};
use proto::log::{Command, command};
use store::{Found, Query, RegionView, Scan, StoreHandle};
use types::{
    ColumnFamily, CommandOutput, KeyRange, Peer, RegionDescriptor, RequestError, RequestHeader, Responder, StoreId, Ttl,
};

use super::{Admin, Call, Request, Response, serve};

/// A key and its value.
pub type Pair = (Bytes, Bytes);

/// What is asked of a region.
#[derive(Clone, Debug)]
pub enum RegionRequest {
    /// Apply a command.
    Write(Command),
    /// Cut the region at keys, under ids that the leader's store asks for.
    Split {
        /// The keys, in any order; those at which the region begins or ends are cut already.
        keys: Vec<Bytes>,
    },
    /// Have the region live on one store instead of another.
    Replace {
        /// The store that it leaves.
        from: StoreId,
        /// The store that it comes to.
        to: StoreId,
    },
    /// Swap what the store itself keeps under the [reserved key](types::reserved): the counter of ids.
    SwapReserved {
        /// What must be there for the swap.
        expected: Option<Bytes>,
        /// What is there afterwards.
        value: Bytes,
    },
    /// Read the value of a key.
    Get {
        /// Where to look.
        family: ColumnFamily,
        /// The key.
        key: Bytes,
    },
    /// Read the pairs of a range, in order.
    Scan {
        /// Where to look.
        family: ColumnFamily,
        /// Which keys; what lies outside of the region is left out.
        range: KeyRange,
        /// The most pairs to return.
        limit: usize,
        /// From the last key to the first.
        reverse: bool,
        /// Leave the values out.
        key_only: bool,
    },
    /// Have the store's layer serve a request.
    Layer {
        /// The request, in the layer's encoding.
        request: Bytes,
        /// How long the caller still waits.
        timeout: Option<Duration>,
        /// Whether the call is upkeep.
        is_background: bool,
    },
    /// Read a page of a backup.
    Export(Export),
    /// Read keys at one moment. The answer has the pairs of those with a value.
    GetMany {
        /// Where to look.
        family: ColumnFamily,
        /// The keys.
        keys: Vec<Bytes>,
    },
    /// Read the time to live of a key of `default`.
    Ttl {
        /// The key.
        key: Bytes,
    },
}

impl RegionRequest {
    /// Whether the request is sure to change nothing.
    pub fn is_read(&self) -> bool {
        matches!(self, Self::Get { .. } | Self::GetMany { .. } | Self::Scan { .. } | Self::Export(_) | Self::Ttl { .. })
    }

    /// Whether only a cluster with TTL on knows the request.
    pub(crate) fn needs_ttl(&self) -> bool {
        matches!(self, Self::Write(Command { kind: Some(command::Kind::Timed(_)) }) | Self::Ttl { .. })
    }
}

/// What a region answers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RegionResponse {
    /// A command was applied.
    Written(CommandOutput),
    /// The region was cut: the regions that hold its range now, in the order of their keys.
    Split(Vec<RegionDescriptor>),
    /// The region's members were changed: the region as it is now.
    Replaced(RegionDescriptor),
    /// A key's value, if it has one.
    Value(Option<Bytes>),
    /// Pairs of a range.
    Pairs {
        /// In the order asked for.
        pairs: Vec<Pair>,
        /// Whether the scan has reached its end: the region holds no other pair of the range.
        exhausted: bool,
    },
    /// The layer's answer, in its encoding.
    Layer(Bytes),
    /// A page of a backup.
    Page(Page),
    /// A key's time to live.
    Ttl(Ttl),
}

/// Bytes of keys and values with which the answer to a [`RegionRequest::Scan`] ends; one pair comes at least.
pub const MAX_SCAN_BYTES: usize = 4 << 20;

/// Gets the result of a request.
pub type RegionResponder = Responder<Result<RegionResponse, RequestError>>;

/// The header of a request for a peer of a region, as this store sees the region.
pub(crate) fn header(view: &RegionView, leader: Peer) -> RequestHeader {
    RequestHeader { region_id: view.descriptor.id, peer_id: Some(leader.id), term: None, epoch: view.descriptor.epoch }
}

/// Carries out a request at the store that leads the region; answers like [`StoreHandle::write`] and
/// [`StoreHandle::query`].
pub fn execute(store: &StoreHandle, header: RequestHeader, request: RegionRequest, responder: RegionResponder) {
    let deadline = match request {
        RegionRequest::Layer { timeout: Some(timeout), .. } => Some(store.now() + timeout),
        _ => None,
    };
    execute_call(store, Call { deadline, ..Call::new(header, request.into()) }, responder);
}

/// The same for a call that was made from a [`RegionRequest`].
pub(crate) fn execute_call(store: &StoreHandle, call: Call, responder: RegionResponder) {
    let region = call.header.region_id;
    let subject = store.slow_log().zip(call.request.subject());
    let timed = subject.map(|(log, (key, phase))| (log.clone(), log.now(), key.clone(), phase));
    serve(store, call, move |result| {
        if let Some((log, since, key, phase)) = timed {
            let total = log.now().since(since);
            if log.is_slow(total) {
                let kind = if phase == Phase::Read { "raw_read" } else { "raw_write" };
                let phases = Phases::take().filled(phase, total);
                let error = result.as_ref().err().map(ToString::to_string);
                log.tell(&Slow { kind, key: &key, region, total, phases, error, ..Slow::default() });
            }
        }
        responder.respond(result.map(region_response));
    });
}

impl From<RegionRequest> for Request {
    fn from(request: RegionRequest) -> Self {
        match request {
            RegionRequest::Write(command) => Self::Write(command),
            RegionRequest::Get { family, key } => Self::Read(Query::Get { family, key }),
            RegionRequest::Scan { family, range, limit, reverse, key_only } => {
                let ranges = vec![range];
                let max_bytes = MAX_SCAN_BYTES;
                Self::Read(Query::Scan(Scan { family, ranges, limit, max_bytes, reverse, key_only, skip_cache: false }))
            }
            RegionRequest::GetMany { family, keys } => Self::Read(Query::MultiGet { family, keys }),
            RegionRequest::Ttl { key } => Self::Read(Query::Ttl { key }),
            RegionRequest::Export(export) => Self::Read(Query::Export(export)),
            RegionRequest::Split { keys } => Self::Admin(Admin::Split { keys }),
            RegionRequest::Replace { from, to } => Self::Admin(Admin::Replace { from, to }),
            RegionRequest::SwapReserved { expected, value } => Self::Admin(Admin::SwapReserved { expected, value }),
            RegionRequest::Layer { request, is_background, .. } => Self::Layer { request, is_background },
        }
    }
}

fn region_response(response: Response) -> RegionResponse {
    match response {
        Response::Written(output) => RegionResponse::Written(output),
        Response::Read(read) => match read.found {
            Found::Value(value) => RegionResponse::Value(value),
            Found::Pairs { pairs, exhausted } => RegionResponse::Pairs { pairs, exhausted },
            Found::Ttl(ttl) => RegionResponse::Ttl(ttl),
            Found::Page(page) => RegionResponse::Page(page),
            Found::Encoded(_) | Found::Checksum(_) | Found::Snapshot(_) => {
                unreachable!("a `RegionRequest` reads only values and pairs")
            }
        },
        Response::Split(regions) => RegionResponse::Split(regions),
        Response::Replaced(region) => RegionResponse::Replaced(region),
        Response::Layer(answer) => RegionResponse::Layer(answer),
    }
}

/// Reads a key of a region.
///
/// # Errors
/// `KeyNotInRegion`, or `Invalid` with the engine's message when reading fails.
pub fn get(snapshot: &RegionSnapshot, family: ColumnFamily, key: &Bytes) -> Result<Option<Bytes>, RequestError> {
    store::reads::get(snapshot, family, key)
}

/// Reads at most `limit` pairs of a region, ending with the one that reaches `max_bytes`; the range is cut to the
/// region's own. Also tells whether the scan has reached the end of the range.
///
/// # Errors
/// `Invalid` with the engine's message when reading fails.
pub fn scan(
    snapshot: &RegionSnapshot,
    family: ColumnFamily,
    options: IterRange,
    limit: usize,
    max_bytes: usize,
    reverse: bool,
) -> Result<(Vec<Pair>, bool), RequestError> {
    let IterRange { range, key_only, skip_cache, .. } = options;
    let scan = Scan { family, ranges: vec![range], limit, max_bytes, reverse, key_only, skip_cache };
    store::reads::scan(snapshot, scan)
}
