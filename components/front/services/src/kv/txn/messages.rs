//! The table of the transactional messages of TiKV's protocol. A row has a request's name in the MVCC layer, its name
//! on a `BatchCommands` stream, its label in the metrics, and its response with the field for an error.

use bytes::Bytes;
use mvcc::{Answer, Request};
use observe::metrics::server::RequestType;
use proto::convert::Refusal;
use proto::kvrpcpb::{self, Context, KeyError, Mutation};
use proto::tikvpb::batch_commands_request::request::Cmd as Command;
use proto::tikvpb::batch_commands_response::response::Cmd as Reply;

use crate::kv::limits::fairness::Cost;

macro_rules! messages {
    ($($layer:ident, $stream:ident, $label:ident, $response:ident { $field:ident: $form:expr };)*) => {
        /// Converts a command of a stream into a request of the layer. Returns `None` if the layer serves no such
        /// command.
        pub(in crate::kv) fn request(command: Command) -> Option<Request> {
            match command {
                $(Command::$stream(request) => Some(Request::$layer(request)),)*
                _ => None,
            }
        }

        /// Converts an answer of the layer into its form on a stream. Returns `None` if TiKV's protocol has no such
        /// answer.
        pub(in crate::kv) fn reply(answer: Answer) -> Option<Reply> {
            match answer {
                $(Answer::$layer(response) => Some(Reply::$stream(response)),)*
                _ => None,
            }
        }

        /// Returns the metric label of a request, and its context, which names the region.
        pub(super) fn describe(request: &Request) -> (RequestType, Option<&Context>) {
            match request {
                $(Request::$layer(request) => (RequestType::$label, request.context.as_ref()),)*
                Request::Command(_) => (RequestType::Command, None),
                Request::Retire(_) => (RequestType::Retire, None),
                Request::RangeLock(_) => (RequestType::RangeLock, None),
                _ => (RequestType::Other, None),
            }
        }

        /// Builds the answer for a request that was not served. Returns `None` if TiKV's protocol has no such request.
        pub(super) fn refused(label: RequestType, refusal: Refusal) -> Option<Answer> {
            let (region_error, text) = match refusal {
                Refusal::Region(error) => (Some(error), None),
                Refusal::Text(text) => (None, Some(text)),
            };
            match label {
                $(RequestType::$label => {
                    let mut response = kvrpcpb::$response::default();
                    (response.region_error, response.$field) = (region_error, text.map($form).unwrap_or_default());
                    Some(Answer::$layer(response))
                })*
                _ => None,
            }
        }
    };
}

messages! {
    Get, Get, KvGet, GetResponse { error: one };
    BatchGet, BatchGet, KvBatchGet, BatchGetResponse { error: one };
    Scan, Scan, KvScan, ScanResponse { error: one };
    Prewrite, Prewrite, KvPrewrite, PrewriteResponse { errors: list };
    Commit, Commit, KvCommit, CommitResponse { error: one };
    BatchRollback, BatchRollback, KvBatchRollback, BatchRollbackResponse { error: one };
    Cleanup, Cleanup, KvCleanup, CleanupResponse { error: one };
    HeartBeat, TxnHeartBeat, KvTxnHeartBeat, TxnHeartBeatResponse { error: one };
    CheckTxnStatus, CheckTxnStatus, KvCheckTxnStatus, CheckTxnStatusResponse { error: one };
    CheckSecondaryLocks, CheckSecondaryLocks, KvCheckSecondaryLocks, CheckSecondaryLocksResponse { error: one };
    ResolveLock, ResolveLock, KvResolveLock, ResolveLockResponse { error: one };
    ScanLock, ScanLock, KvScanLock, ScanLockResponse { error: one };
    PessimisticLock, PessimisticLock, KvPessimisticLock, PessimisticLockResponse { errors: list };
    PessimisticRollback, PessimisticRollback, KvPessimisticRollback, PessimisticRollbackResponse { errors: list };
    DeleteRange, DeleteRange, KvDeleteRange, DeleteRangeResponse { error: std::convert::identity };
}

/// Wraps a text into the error `abort`, after which no client retries.
fn one(abort: String) -> Option<Box<KeyError>> {
    Some(Box::new(KeyError { abort, ..KeyError::default() }))
}

fn list(abort: String) -> Vec<KeyError> {
    vec![KeyError { abort, ..KeyError::default() }]
}

/// Returns how many bytes of keys and values a request writes.
pub(super) fn write_bytes(request: &Request) -> usize {
    let pairs = |mutations: &[Mutation]| mutations.iter().map(|pair| pair.key.len() + pair.value.len()).sum::<usize>();
    let keys = |keys: &[Bytes]| keys.iter().map(Bytes::len).sum::<usize>();
    match request {
        Request::Prewrite(request) => pairs(&request.mutations) + keys(&request.secondaries),
        Request::PessimisticLock(request) => pairs(&request.mutations),
        Request::Commit(request) => keys(&request.keys),
        Request::BatchRollback(request) => keys(&request.keys),
        Request::PessimisticRollback(request) => keys(&request.keys),
        Request::ResolveLock(request) => keys(&request.keys),
        Request::Command(request) => mvcc::command_bytes(request),
        Request::Group(request) => prost::Message::encoded_len(request),
        _ => 0,
    }
}

/// Returns the class of a request for the fair queuing of users, where the requests of a busy user wait. A request that
/// ends a transaction or keeps it alive never waits there, because the requests ahead of it may wait for that
/// transaction's locks (J20).
pub(super) fn cost(request: &Request) -> Cost {
    match request {
        Request::Command(command) if command.is_renewal => Cost::Free,
        Request::Get(_) | Request::BatchGet(_) | Request::Prewrite(_) | Request::Command(_) => Cost::Keys,
        Request::DeleteRange(_) => Cost::Range,
        Request::Scan(_) | Request::ScanLock(_) => Cost::Scan,
        _ => Cost::Free,
    }
}

/// Returns whether the answer may hold values, many locks or a large lock, and so needs a reservation of memory.
pub(super) fn may_answer_much(request: &Request) -> bool {
    matches!(
        request,
        Request::Get(_)
            | Request::BatchGet(_)
            | Request::Scan(_)
            | Request::Poll(_)
            | Request::ScanLock(_)
            | Request::Changes(_)
            | Request::RangeLock(_)
            | Request::CheckTxnStatus(_)
            | Request::CheckSecondaryLocks(_)
            | Request::PessimisticLock(_)
    )
}

#[cfg(test)]
mod tests {
    use proto::txn::{CommandRequest, RangeLockRequest, RetireRequest};

    use super::*;

    #[test]
    fn commands_and_range_locks_have_labels_of_their_own() {
        let requests: [Request; 3] =
            [CommandRequest::default().into(), RetireRequest::default().into(), RangeLockRequest::default().into()];
        let labels = requests.map(|request| describe(&request).0);
        assert_eq!(labels, [RequestType::Command, RequestType::Retire, RequestType::RangeLock]);
    }
}
