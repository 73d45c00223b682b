//! Converts the outcome of a transactional request into an answer on which all of TiKV's clients act correctly.

use mvcc::Answer;
use observe::metrics::server::RequestType;
use proto::convert::Refusal;
use proto::errorpb;
use proto::kvrpcpb::{BatchGetResponse, KvPair, ScanResponse};
use types::{RegionId, RequestError};

use super::messages;

/// Returns the answer for one of TiKV's clients.
///
/// # Errors
/// When the outcome of a prewrite or a commit is unknown. The client must then get no answer, because an older
/// client-go may roll back a committed transaction after any answer (T13).
pub(super) fn for_client(
    label: RequestType,
    region: RegionId,
    outcome: Result<Answer, RequestError>,
) -> Result<Answer, RequestError> {
    let mut answer = match outcome {
        Ok(answer) => answer,
        Err(error @ RequestError::Undetermined { .. })
            if matches!(label, RequestType::KvPrewrite | RequestType::KvCommit) =>
        {
            return Err(error);
        }
        Err(error) => messages::refused(label, refusal(region, &error)).ok_or(error)?,
    };
    // client-rust looks for errors only in the pairs, and would take the answer for "no keys".
    if let Answer::Scan(ScanResponse { error: Some(error), pairs, .. })
    | Answer::BatchGet(BatchGetResponse { error: Some(error), pairs, .. }) = &mut answer
        && pairs.is_empty()
    {
        pairs.push(KvPair { error: Some(error.clone()), ..KvPair::default() });
    }
    Ok(answer)
}

fn refusal(region: RegionId, error: &RequestError) -> Refusal {
    let told = errorpb::Error { message: error.to_string(), ..errorpb::Error::default() };
    match error {
        // All requests but prewrite and commit are safe to repeat. `StaleCommand` makes the client retry.
        RequestError::Undetermined { .. } => {
            Refusal::Region(Box::new(errorpb::Error { stale_command: Some(errorpb::StaleCommand {}), ..told }))
        }
        // Send "not leader" without a leader in place of "busy". After that error, all clients pause and retry.
        RequestError::ServerIsBusy { reason } => {
            let message = format!("store is busy: {reason}; try again later");
            let not_leader = Some(errorpb::NotLeader { region_id: region.0, leader: None });
            Refusal::Region(Box::new(errorpb::Error { message, not_leader, ..told }))
        }
        other => Refusal::from(other),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    const UNKNOWN: RequestError = RequestError::Undetermined { reason: "the store stopped" };

    fn told(label: RequestType, error: RequestError) -> Result<Answer, RequestError> {
        for_client(label, RegionId(7), Err(error))
    }

    #[test]
    fn only_unknown_prewrites_and_commits_get_no_answer() {
        assert_eq!(told(RequestType::KvPrewrite, UNKNOWN), Err(UNKNOWN));
        assert_eq!(told(RequestType::KvCommit, UNKNOWN), Err(UNKNOWN));
        let Ok(Answer::BatchRollback(answer)) = told(RequestType::KvBatchRollback, UNKNOWN) else { panic!() };
        assert!(answer.region_error.unwrap().stale_command.is_some() && answer.error.is_none());
    }

    #[test]
    fn a_busy_store_makes_clients_pause_and_names_the_cause() {
        let busy = RequestError::ServerIsBusy { reason: "a queue is full" };
        let Ok(Answer::Prewrite(answer)) = told(RequestType::KvPrewrite, busy) else { panic!() };
        let error = answer.region_error.unwrap();
        assert_eq!(error.not_leader, Some(errorpb::NotLeader { region_id: 7, leader: None }));
        assert!(error.server_is_busy.is_none() && error.message.contains("a queue is full"));
    }

    #[test]
    fn an_aborted_read_of_many_keys_does_not_look_empty() {
        let invalid = || RequestError::Invalid { reason: "too old".to_owned() };
        let Ok(Answer::Scan(scan)) = told(RequestType::KvScan, invalid()) else { panic!() };
        assert!(scan.error.as_ref().unwrap().abort.contains("too old") && scan.pairs[0].error == scan.error);
        let Ok(Answer::BatchGet(get)) = told(RequestType::KvBatchGet, invalid()) else { panic!() };
        assert!(get.error.is_some() && get.pairs[0].error == get.error);
    }
}
