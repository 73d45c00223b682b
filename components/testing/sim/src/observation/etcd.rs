//! What the clients of etcd fronts ask and are told.

use std::sync::Arc;

use bytes::Bytes;
use proto::etcdserverpb::{TxnRequest, TxnResponse, WatchCreateRequest, WatchResponse};
use types::{KeyRange, successor};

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
    /// A Compact of this revision has returned.
    Compacted(i64),
    /// The client asks for a watch.
    Asks {
        /// The stream.
        stream: u64,
        /// The watch's id in the stream.
        id: i64,
        /// Its start, or zero.
        start: i64,
    },
    /// The client gives a watch up.
    Cancels {
        /// The stream.
        stream: u64,
        /// The watch's id in the stream.
        id: i64,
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

impl EtcdEvent {
    /// `None` for a refusal. In `asked`, the watch with the id 1 comes first.
    pub(crate) fn of_answer(stream: u64, asked: &[WatchCreateRequest], answer: WatchResponse) -> Option<Self> {
        if !answer.created {
            return Some(Self::Told(stream, Arc::new(answer)));
        }
        let id = Some(answer.watch_id).filter(|_| !answer.canceled)?;
        let WatchCreateRequest { key, range_end, start_revision, .. } = asked[id as usize - 1].clone();
        let keys = KeyRange::new(key.clone(), if range_end.is_empty() { successor(&key) } else { range_end });
        let after = if start_revision == 0 { answer.header.unwrap_or_default().revision } else { start_revision - 1 };
        Some(Self::Watches { stream, id, keys, after })
    }
}
