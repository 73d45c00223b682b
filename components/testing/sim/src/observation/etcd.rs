//! What the clients of etcd fronts ask and are told.

use std::sync::Arc;

use bytes::Bytes;
use proto::etcdserverpb::{TxnRequest, TxnResponse, WatchResponse};
use types::KeyRange;

/// The length of each value that a client puts. No two puts have the same value.
pub(crate) const VALUE_BYTES: usize = 8;

/// A step of a client. `call` and `stream` are numbers that are unique in the run.
#[derive(Clone, Debug)]
pub enum EtcdEvent {
    /// The client makes a call.
    Calls(u64),
    /// The call has succeeded. A Range is shown as a Txn with one operation.
    Answered(u64, Arc<(TxnRequest, TxnResponse)>),
    /// An answer says that a key leads its election or owns its lock, or that the lease of such a key lives.
    Leads {
        /// The key.
        key: Bytes,
        /// The revision in the answer's header.
        revision: i64,
    },
    /// A stream has got a watch.
    Watches {
        /// The stream.
        stream: u64,
        /// The watch's id in the stream.
        id: i64,
        /// Its keys.
        keys: KeyRange,
        /// It must get each event above this revision.
        after: i64,
    },
    /// A stream has given another answer.
    Told(u64, Arc<WatchResponse>),
}
