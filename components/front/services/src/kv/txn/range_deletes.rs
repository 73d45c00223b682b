//! Serves `KvDeleteRange` by transactions that delete each key. That leaves versions, which watches and log backups
//! need to see the deletes (W16).

use bytes::Bytes;
use layer::Call;
use mvcc::{Answer, Request, key};
use proto::kvrpcpb::{DeleteRangeRequest, DeleteRangeResponse};
use store::StoreHandle;
use types::{KeyRange, RequestError};

use super::attachment::{Submission, Transactions};
use crate::kv::moves::ask;

/// The error for a range delete that has not finished in time. The client retries, and the retry has fewer keys to
/// delete.
const UNFINISHED: RequestError = RequestError::ServerIsBusy { reason: "the range delete has not ended yet" };

/// Serves a `DeleteRange` request in a task, until its deadline. If `txn.range-deletes` says that range deletes leave
/// no versions, the request goes unchanged to the MVCC layer, which removes all versions at once.
pub(super) fn delete_range(store: &StoreHandle, transactions: &Transactions, submission: Submission) {
    let store = store.clone();
    let transactions = transactions.clone();
    let host = transactions.client().host().clone();
    host.clone().spawn(async move {
        let deadline = submission.deadline();
        match host.before(deadline, transactions.keeps_range_deletes()).await {
            Some(Ok(true)) => {}
            Some(Ok(false)) => return transactions.submit(submission),
            _ => return submission.responder.respond(Err(UNFINISHED)),
        }
        let outcome = host.before(deadline, Box::pin(delete(&store, &transactions, submission.call))).await;
        submission.responder.respond(outcome.unwrap_or(Err(UNFINISHED)));
    });
}

async fn delete(store: &StoreHandle, transactions: &Transactions, call: Call<Request>) -> Result<Answer, RequestError> {
    let Request::DeleteRange(request) = call.request.clone() else { unreachable!("the caller has looked") };
    let wanted = key::encode_range(&request.start_key, &request.end_key);
    let header = call.header;
    // First send a request that deletes nothing. It gets the same region errors as the real one, such as "not leader".
    let trial = call.map(|_| DeleteRangeRequest { notify_only: true, ..request }.into());
    ask(|responder| transactions.layer().call(trial, responder)).await?;
    let region = store.addressed_region(&header).ok_or(RequestError::StaleCommand { region: header.region_id })?;
    let outcome = match plain_range(&region.range.intersect(&wanted))? {
        Some(part) => transactions.client().delete_range(part).await,
        None => Ok(()),
    };
    let error = match outcome {
        Ok(()) => String::new(),
        Err(txn::Error::Request(error)) if !error.is_retryable() => error.to_string(),
        Err(error @ txn::Error::Aborted { .. }) => error.to_string(),
        Err(txn::Error::Standby) => mvcc::STANDBY.to_owned(),
        Err(_) => return Err(UNFINISHED),
    };
    Ok(Answer::DeleteRange(DeleteRangeResponse { error, ..DeleteRangeResponse::default() }))
}

/// Decodes the borders of an encoded range. Returns `None` if the range holds no key.
pub(super) fn plain_range(range: &KeyRange) -> Result<Option<KeyRange>, RequestError> {
    let start = plain(&range.start)?;
    let end = plain(&range.end)?;
    // The end may be the encoded form of the empty key. Decoded, it would mean "no end", although no key lies before
    // it.
    let has_keys = !range.is_empty() && (range.end.is_empty() || !end.is_empty());
    Ok(has_keys.then_some(KeyRange { start, end }))
}

fn plain(border: &Bytes) -> Result<Bytes, RequestError> {
    let no_row = || RequestError::Invalid { reason: format!("the border {border:?} of a region is no encoded key") };
    if border.is_empty() { Ok(Bytes::new()) } else { key::decode(border).ok_or_else(no_row) }
}
