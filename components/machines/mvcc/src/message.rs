//! The requests and answers of the transactional layer. Most are TiKV's own messages, so the gRPC service converts
//! nothing.
//!
//! Keys in requests and answers are plain: they are not in the memcomparable encoding. Of a request's `Context` the
//! layer reads only `isolation_level`, `resolved_locks`, `resolved_primaries`, `committed_locks`, `replica_read`,
//! `stale_read`, `request_source` and `resource_group_tag`. The layer never sets `region_error`.
//!
//! Some requests serve etcd's leases. A *reaper* is the task of a store that revokes expired leases. A *ticket* is an
//! entry in a lease's list of keys, which allows a key in another region to be attached to the lease.
//!
//! A *stored procedure* is a small built-in transaction that runs at the region's leader, such as etcd's Txn.

use bytes::Bytes;
use layer::{Wire, WireError};
use prost::Message;
use proto::{kvrpcpb, txn};

/// A protobuf message that can be sent as a [`Request`]. The trait ties it to the type of its answer.
pub trait Command: Into<Request> + Clone + Send + Sync + 'static {
    /// The message of its answer.
    type Response: Default + Send + 'static;

    /// Returns the message in an answer, or `None` if the answer belongs to another kind of request.
    fn response(answer: Answer) -> Option<Self::Response>;
}

macro_rules! messages {
    ($($(#[$doc:meta])* $tag:literal $name:ident($request:ty) -> $response:ty;)*) => {
        /// A request to one region, or to a store.
        #[derive(Clone, Debug, PartialEq)]
        pub enum Request {
            $($(#[$doc])* $name($request),)*
        }

        /// The answer to the [`Request`] of the same name.
        #[derive(Clone, Debug, PartialEq)]
        pub enum Answer {
            $($(#[$doc])* $name($response),)*
        }

        $(
            impl From<$request> for Request {
                fn from(request: $request) -> Self {
                    Self::$name(request)
                }
            }

            impl Command for $request {
                type Response = $response;

                fn response(answer: Answer) -> Option<$response> {
                    if let Answer::$name(response) = answer { Some(response) } else { None }
                }
            }
        )*

        messages!(@wire Request $($tag $name)*);
        messages!(@wire Answer $($tag $name)*);
    };
    (@wire $enum:ident $($tag:literal $name:ident)*) => {
        /// The encoding is the protobuf message, followed by one byte for its kind.
        impl Wire for $enum {
            fn encode(&self) -> Bytes {
                let (mut bytes, tag) = match self {
                    $(Self::$name(message) => (message.encode_to_vec(), $tag),)*
                };
                bytes.push(tag);
                bytes.into()
            }

            fn decode(bytes: Bytes) -> Result<Self, WireError> {
                let message = bytes.slice(..bytes.len().saturating_sub(1));
                let decoded = match bytes.last() {
                    $(Some($tag) => Message::decode(message).map(Self::$name),)*
                    tag => return Err(WireError::unknown_kind(tag)),
                };
                decoded.map_err(|error| WireError(error.to_string()))
            }
        }
    };
}

messages! {
    /// Reads a key.
    1 Get(kvrpcpb::GetRequest) -> kvrpcpb::GetResponse;
    /// Reads keys.
    2 BatchGet(kvrpcpb::BatchGetRequest) -> kvrpcpb::BatchGetResponse;
    /// Reads the region's part of a range. Fewer pairs than the limit mean that this part has no more keys, unless the
    /// page has reached `max_bytes`.
    3 Scan(kvrpcpb::ScanRequest) -> kvrpcpb::ScanResponse;
    /// Locks keys with their new values, or commits them at once.
    4 Prewrite(kvrpcpb::PrewriteRequest) -> kvrpcpb::PrewriteResponse;
    /// Turns locks into versions.
    5 Commit(kvrpcpb::CommitRequest) -> kvrpcpb::CommitResponse;
    /// Rolls keys back. A prewritten secondary key is rolled back only with its primary key, or after it (T14).
    6 BatchRollback(kvrpcpb::BatchRollbackRequest) -> kvrpcpb::BatchRollbackResponse;
    /// Rolls an expired lock back, for old clients.
    7 Cleanup(kvrpcpb::CleanupRequest) -> kvrpcpb::CleanupResponse;
    /// Extends the TTL of a primary lock.
    8 HeartBeat(kvrpcpb::TxnHeartBeatRequest) -> kvrpcpb::TxnHeartBeatResponse;
    /// Checks the status of a transaction at its primary key.
    9 CheckTxnStatus(kvrpcpb::CheckTxnStatusRequest) -> kvrpcpb::CheckTxnStatusResponse;
    /// Checks the secondary keys of an async commit.
    10 CheckSecondaryLocks(kvrpcpb::CheckSecondaryLocksRequest) -> kvrpcpb::CheckSecondaryLocksResponse;
    /// Commits or rolls back the locks of decided transactions.
    11 ResolveLock(kvrpcpb::ResolveLockRequest) -> kvrpcpb::ResolveLockResponse;
    /// Lists the locks up to a start timestamp.
    12 ScanLock(kvrpcpb::ScanLockRequest) -> kvrpcpb::ScanLockResponse;
    /// Locks keys before their prewrite, and waits for other locks.
    13 PessimisticLock(kvrpcpb::PessimisticLockRequest) -> kvrpcpb::PessimisticLockResponse;
    /// Removes pessimistic locks.
    14 PessimisticRollback(kvrpcpb::PessimisticRollbackRequest) -> kvrpcpb::PessimisticRollbackResponse;
    /// Deletes all versions and locks in the region's part of a range (T15).
    15 DeleteRange(kvrpcpb::DeleteRangeRequest) -> kvrpcpb::DeleteRangeResponse;
    /// Checks the reads of a serializable transaction (T24).
    16 Validate(txn::ValidateRequest) -> txn::ValidateResponse;
    /// Deletes old versions (T20).
    17 Gc(txn::RegionGcRequest) -> txn::RegionGcResponse;
    /// Adds an edge to the deadlock detector's wait-for graph, or withdraws one (T16).
    18 Detect(txn::DetectRequest) -> txn::DetectResponse;
    /// Lists the requests that wait for a lock in the region.
    19 Waits(txn::WaitsRequest) -> txn::WaitsResponse;
    /// Reads a page of the versions between two timestamps, for a watch (W11).
    20 Changes(txn::ChangesRequest) -> txn::ChangesResponse;
    /// Waits for a new version in a watched range. It is addressed to a store, and not to a region (W11).
    21 News(txn::NewsRequest) -> txn::NewsResponse;
    /// Advances the resolved ts of a watched range, and reads its new versions. It is addressed to a store, and not to
    /// a region (W5).
    22 Poll(txn::PollRequest) -> txn::PollResponse;
    /// Takes, renews or releases an advisory range lock (A1).
    23 RangeLock(txn::RangeLockRequest) -> txn::RangeLockResponse;
    /// Runs a stored procedure at the leader (N1). It must not be repeated, or the procedure could run twice.
    24 Command(txn::CommandRequest) -> txn::CommandResponse;
    /// Runs the queued `Command`s of a region as one group commit (N2). It must not be repeated either.
    25 Group(txn::GroupRequest) -> txn::GroupResponse;
    /// Finds out whether a `Command` whose answer was lost has committed, and keeps it from running later (N5).
    26 Retire(txn::RetireRequest) -> txn::RetireResponse;
    /// Asks how long a lease still lives, counted from the last keep-alive that the leader has received but not written
    /// (X12).
    27 Renewal(txn::RenewalRequest) -> txn::RenewalResponse;
    /// Invalidates the older tickets of some leases, and reads which lease each of some keys is attached to (X17).
    28 Seal(txn::SealRequest) -> txn::SealResponse;
    /// Asks whether a reaper is one of the three that track the expiry of leases (X20).
    29 Seat(txn::SeatRequest) -> txn::SeatResponse;
}

impl Request {
    /// Returns the request's kind and first key, for diagnostics such as the slow log. Returns `None` for background
    /// work, and for a request that waits by design.
    pub fn subject(&self) -> Option<(&'static str, Option<&Bytes>)> {
        fn written(mutations: &[kvrpcpb::Mutation]) -> Option<&Bytes> {
            mutations.first().map(|mutation| &mutation.key)
        }
        fn start(ranges: &[kvrpcpb::KeyRange]) -> Option<&Bytes> {
            ranges.first().map(|range| &range.start_key)
        }
        /// Picks the last key of a procedure, because the records of a lease are listed before the user's key.
        fn of_command(command: &txn::CommandRequest) -> Option<&Bytes> {
            written(&command.mutations).or(command.keys.last()).or(start(&command.ranges))
        }
        Some(match self {
            Self::Get(it) => ("get", Some(&it.key)),
            Self::BatchGet(it) => ("batch_get", it.keys.first()),
            Self::Scan(it) => ("scan", Some(if it.reverse { &it.end_key } else { &it.start_key })),
            Self::Prewrite(it) => ("prewrite", written(&it.mutations)),
            Self::Commit(it) => ("commit", it.keys.first()),
            Self::BatchRollback(it) => ("batch_rollback", it.keys.first()),
            Self::Cleanup(it) => ("cleanup", Some(&it.key)),
            Self::HeartBeat(it) => ("txn_heart_beat", Some(&it.primary_lock)),
            Self::CheckTxnStatus(it) => ("check_txn_status", Some(&it.primary_key)),
            Self::CheckSecondaryLocks(it) => ("check_secondary_locks", it.keys.first()),
            Self::ResolveLock(it) => ("resolve_lock", it.keys.first()),
            Self::ScanLock(it) => ("scan_lock", Some(&it.start_key)),
            Self::PessimisticLock(it) => ("pessimistic_lock", written(&it.mutations)),
            Self::PessimisticRollback(it) => ("pessimistic_rollback", it.keys.first()),
            Self::DeleteRange(it) => ("delete_range", Some(&it.start_key)),
            Self::Validate(it) => ("validate", start(&it.ranges)),
            Self::Changes(it) => ("changes", Some(&it.start_key)),
            Self::RangeLock(it) => ("range_lock", start(&it.ranges)),
            Self::Command(it) => ("command", of_command(it)),
            Self::Group(it) => ("group", it.commands.first().and_then(of_command)),
            Self::Retire(it) => ("retire", start(&it.ranges)),
            Self::Seal(it) => ("seal", it.keys.first()),
            Self::Gc(_)
            | Self::Detect(_)
            | Self::Waits(_)
            | Self::News(_)
            | Self::Poll(_)
            | Self::Renewal(_)
            | Self::Seat(_) => {
                return None;
            }
        })
    }
}

impl Answer {
    /// Returns the key at which another transaction has kept the request from succeeding, or `None` without a conflict.
    /// The key is empty if the answer names none.
    pub fn conflict(&self) -> Option<&[u8]> {
        use txn::command_response::Outcome::{Again, Locked, RangeLocked};
        if let Self::Command(response) = self {
            return match response.outcome.as_ref()? {
                Locked(lock) => Some(&lock.key),
                RangeLocked(key) => Some(key),
                Again(_) => Some(&[]),
                _ => None,
            };
        }
        let error = self.first_key_error()?;
        let key = error.locked.as_ref().map(|lock| &lock.key).or(error.conflict.as_ref().map(|conflict| &conflict.key));
        key.or(error.deadlock.as_ref().map(|deadlock| &deadlock.lock_key)).map(|key| &key[..])
    }

    /// Returns the bytes of the data that a read has found.
    pub fn read_bytes(&self) -> usize {
        match self {
            Self::Get(response) => response.value.len(),
            Self::BatchGet(kvrpcpb::BatchGetResponse { pairs, .. })
            | Self::Scan(kvrpcpb::ScanResponse { pairs, .. }) => {
                pairs.iter().map(|it| it.key.len() + it.value.len()).sum()
            }
            _ => 0,
        }
    }

    /// Returns the first key error of an answer, for the kinds of requests that can meet another transaction.
    #[inline]
    pub(crate) fn first_key_error(&self) -> Option<&kvrpcpb::KeyError> {
        match self {
            Self::Get(response) => response.error.as_deref(),
            Self::BatchGet(kvrpcpb::BatchGetResponse { pairs, .. })
            | Self::Scan(kvrpcpb::ScanResponse { pairs, .. }) => pairs.iter().find_map(|pair| pair.error.as_deref()),
            Self::Prewrite(response) => response.errors.first(),
            Self::PessimisticLock(response) => response.errors.first(),
            Self::Validate(response) => response.error.as_ref(),
            _ => None,
        }
    }
}
