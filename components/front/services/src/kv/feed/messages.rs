//! Converts between the gRPC messages of a watch and the types of its *reader*. The reader is in `txn::watch`, and
//! fetches the committed changes from the regions' leaders. A *cursor* is a position from which a watch can resume.

use client::feed::OLDEST_METADATA;
use proto::feed::{Change, WatchRequest, WatchResponse, watch_request};
use tonic::{Code, Status};
use txn::watch::{Batch, Cursor, Limits, Order, Spare, Start, WatchError, WatchOptions};
use types::{ClusterId, KeyRange, RequestError, Timestamp};

/// The size limit of a response, unless one change is larger. gRPC clients accept 4 MiB by default.
pub(super) const BATCH_BYTES: usize = 256 << 10;
/// The memory that a reader may use for one round of reads while it catches up. For more, it needs a permit from the
/// server's shared budget (`Spare`).
const ROUND_BYTES: usize = 1 << 20;

/// A decoded watch request: the watched range, where the watch starts, and its options.
pub(super) struct WatchParameters {
    pub(super) range: KeyRange,
    pub(super) start: Start,
    pub(super) options: WatchOptions,
}

impl WatchParameters {
    pub(super) fn read(request: WatchRequest, spare: Spare) -> Result<Self, Status> {
        let start = match request.start {
            None | Some(watch_request::Start::Snapshot(false)) => Start::Now,
            Some(watch_request::Start::Snapshot(true)) => Start::Snapshot,
            Some(watch_request::Start::AfterTs(after)) => Start::After(Timestamp(after)),
            Some(watch_request::Start::Cursor(cursor)) => {
                Start::Resume(Cursor::from_bytes(&cursor).map_err(status_of)?)
            }
        };
        let range = match (&start, KeyRange::new(request.start_key, request.end_key)) {
            (Start::Resume(cursor), range) if range == KeyRange::all() => cursor.range().clone(),
            (_, range) => range,
        };
        let order = if request.any_order { Order::Cheapest } else { Order::Commit };
        let limits = Limits { batch_bytes: BATCH_BYTES, catch_up_bytes: ROUND_BYTES };
        let options =
            WatchOptions { previous: request.previous, order, limits, spare: Some(spare), ..WatchOptions::default() };
        Ok(Self { range, start, options })
    }
}

pub(super) fn check_cluster(cursor: &Cursor, cluster: ClusterId) -> Result<(), Status> {
    if cursor.cluster() == cluster {
        return Ok(());
    }
    Err(status_of(WatchError::OtherCluster { cursor: cursor.cluster(), cluster }))
}

pub(super) fn response_of(batch: Batch) -> WatchResponse {
    let change = |change: txn::watch::Change| Change {
        key: change.key,
        value: change.value,
        start_ts: change.start.get(),
        commit_ts: change.commit.get(),
        previous_commit_ts: change.previous.as_ref().map_or(0, |previous| previous.commit.get()),
        previous_value: change.previous.map(|previous| previous.value),
    };
    WatchResponse {
        changes: batch.changes.into_iter().map(change).collect(),
        resolved_ts: batch.resolved.map_or(0, Timestamp::get),
        cursor: batch.cursor.to_bytes(),
        is_snapshot: batch.is_snapshot,
        misses_range_deletes: batch.misses_range_deletes,
        stall: batch.stall.map(|stall| stall.to_string()).unwrap_or_default(),
    }
}

/// Converts an error of a watch into a gRPC status. `UNAVAILABLE` stands for each error after which a resume may
/// succeed, here or at another server.
pub(super) fn status_of(error: WatchError) -> Status {
    let code = match &error {
        WatchError::HistoryGone { .. } => Code::OutOfRange,
        WatchError::OtherCluster { .. } | WatchError::HoldRemoved { .. } => Code::FailedPrecondition,
        WatchError::Invalid { .. } => Code::InvalidArgument,
        WatchError::LateVersion { .. } => Code::DataLoss,
        WatchError::Failed(txn::Error::Aborted { .. } | txn::Error::Request(RequestError::Invalid { .. })) => {
            Code::FailedPrecondition
        }
        _ => Code::Unavailable,
    };
    let mut status = Status::new(code, format!("{error} [{}]", error.code()));
    if let WatchError::HistoryGone { oldest } = error {
        status.metadata_mut().insert(OLDEST_METADATA, oldest.get().into());
    }
    status
}
