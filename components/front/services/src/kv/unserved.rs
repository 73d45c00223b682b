//! The answers to commands that TiKV has and this store does not serve.
//!
//! Each answer has an error that clients do not retry, in the field that they read. A failed call or an empty response
//! would not do: clients take these for a broken network, and retry for most of a minute.

use proto::kvrpcpb::{GcResponse, KeyError};
use proto::tikvpb::{CoprocessorRefusal, KeyRefusal, StoreRefusal, TextRefusal};

fn text(error: &str) -> TextRefusal {
    TextRefusal { error: error.to_owned() }
}

fn abort(text: &str) -> KeyError {
    KeyError { abort: text.to_owned(), ..KeyError::default() }
}

pub(super) fn gc() -> GcResponse {
    let text = "KvGC is not served: advance the GC safe point at the coordinator, and the stores delete old versions";
    GcResponse { region_error: None, error: Some(Box::new(abort(text))) }
}

pub(super) fn import() -> TextRefusal {
    text("KvImport is not served: write in transactions, or use `raftyard ctl import FILE`")
}

pub(super) fn flashback() -> TextRefusal {
    text("flashback is not served: read at the old timestamp, or restore a backup")
}

pub(super) fn pipelining() -> KeyRefusal {
    KeyRefusal { error: Some(abort("pipelined transactions are not served: turn them off in the client")) }
}

pub(super) fn coprocessor() -> CoprocessorRefusal {
    CoprocessorRefusal {
        other_error: "the coprocessor is not served: scan the keys, and compute in the client".to_owned(),
    }
}

pub(super) fn batch_coprocessor() -> TextRefusal {
    text(&coprocessor().other_error)
}

pub(super) fn versions() -> TextRefusal {
    text("lists of versions are not served: read the key at the timestamps in question")
}

pub(super) fn lock_waits() -> TextRefusal {
    text("lists of waits are not served by this call: use `raftyard ctl locks`")
}

pub(super) fn lock_observer() -> StoreRefusal {
    StoreRefusal { error: "lock observers and physical scans of locks are not served: use KvScanLock".to_owned() }
}
