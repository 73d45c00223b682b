//! Requests to one region as values, so that they can be carried to the store that leads it.

use std::time::Duration;

use bytes::Bytes;
use engine::{IterRange, RegionSnapshot};
use proto::log::Command;
use store::{Found, Query, ReadAnswer, ReadRequest, RegionView, Scan, StoreHandle};
use types::{
    ColumnFamily, CommandOutput, KeyRange, Peer, RegionDescriptor, RequestError, RequestHeader, Responder, StoreId,
};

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
        /// Whether it was seen that there is nothing behind them: the region holds no other pair of the range.
        exhausted: bool,
    },
}

/// Bytes of keys and values with which the answer to a [`RegionRequest::Scan`] ends; one pair comes at least.
pub const MAX_SCAN_BYTES: usize = 4 << 20;

/// Whom to tell.
pub type RegionResponder = Responder<Result<RegionResponse, RequestError>>;

/// The header of a request for a peer of a region, as this store sees the region.
pub(crate) fn header(view: &RegionView, leader: Peer) -> RequestHeader {
    RequestHeader { region_id: view.descriptor.id, peer_id: Some(leader.id), term: None, epoch: view.descriptor.epoch }
}

/// Carries out a request at the store that leads the region; answers like [`StoreHandle::write`] and
/// [`StoreHandle::query`].
pub fn execute(store: &StoreHandle, header: RequestHeader, request: RegionRequest, responder: RegionResponder) {
    execute_with(store, header, request, Reading::default(), responder);
}

/// How a client at the same store wants its reads served.
#[derive(Clone, Copy, Default)]
pub(crate) struct Reading {
    /// How long the client waits.
    pub(crate) within: Option<Duration>,
    /// Whether a follower may serve the read.
    pub(crate) replica_read: bool,
}

/// The same for a client at this store.
pub(crate) fn execute_with(
    store: &StoreHandle,
    header: RequestHeader,
    request: RegionRequest,
    reading: Reading,
    responder: RegionResponder,
) {
    match request {
        RegionRequest::Write(command) => {
            let done = move |result: Result<CommandOutput, RequestError>| {
                responder.respond(result.map(RegionResponse::Written));
            };
            store.write(header, command, Responder::new(done));
        }
        RegionRequest::SwapReserved { expected, value } => {
            let done = move |result: Result<CommandOutput, RequestError>| {
                responder.respond(result.map(RegionResponse::Written));
            };
            store.swap_reserved(header, expected, value, Responder::new(done));
        }
        RegionRequest::Split { keys } => {
            let done = move |result: Result<Vec<RegionDescriptor>, RequestError>| {
                responder.respond(result.map(RegionResponse::Split));
            };
            store.split_at(header.region_id, header.epoch, keys, Responder::new(done));
        }
        RegionRequest::Replace { from, to } => {
            let done = move |result: Result<RegionDescriptor, RequestError>| {
                responder.respond(result.map(RegionResponse::Replaced));
            };
            store.replace_peer(header.region_id, header.epoch, from, to, Responder::new(done));
        }
        RegionRequest::Get { family, key } => {
            let query = Query::Get { family, key };
            read(store, header, query, reading, responder, |found| RegionResponse::Value(found.into_value()));
        }
        RegionRequest::Scan { family, range, limit, reverse, key_only } => {
            let (ranges, max_bytes) = (vec![range], MAX_SCAN_BYTES);
            let query = Query::Scan(Scan { family, ranges, limit, max_bytes, reverse, key_only, skip_cache: false });
            read(store, header, query, reading, responder, |found| {
                let (pairs, exhausted) = found.into_pairs();
                RegionResponse::Pairs { pairs, exhausted }
            });
        }
    }
}

fn read(
    store: &StoreHandle,
    header: RequestHeader,
    query: Query,
    reading: Reading,
    responder: RegionResponder,
    answer: fn(Found) -> RegionResponse,
) {
    let Reading { within, replica_read } = reading;
    let deadline = within.map(|within| store.now() + within);
    let done = move |read: Result<ReadAnswer, RequestError>| responder.respond(read.map(|read| answer(read.found)));
    store.query(ReadRequest { header, query, deadline, room: None, replica_read }, Responder::new(done));
}

/// Reads a key of a region.
///
/// # Errors
/// `KeyNotInRegion`, or `Invalid` with the engine's words when reading fails.
pub fn get(snapshot: &RegionSnapshot, family: ColumnFamily, key: &Bytes) -> Result<Option<Bytes>, RequestError> {
    store::reads::get(snapshot, family, key)
}

/// Reads at most `limit` pairs of a region, ending with the one that reaches `max_bytes`; the range is cut to the
/// region's own. Also tells whether it was seen that there is nothing behind them.
///
/// # Errors
/// `Invalid` with the engine's words when reading fails.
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
