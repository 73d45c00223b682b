//! Asks a store for its view of the cluster. A coordinator that is made anew needs these views.

use std::time::Duration;

use net::{DialError, Security, grpc, limits};
use proto::coordinator::witness_client::WitnessClient;
use proto::coordinator::{TestifyRequest, TestifyResponse};
use tokio::time::timeout;
use tonic::Status;

use crate::MAX_ANSWER_BYTES;

/// Asks the store that listens for clients at `address` (`host:port`), and waits at most for `wait` once it is
/// connected.
///
/// # Errors
/// The store's refusal: `Unimplemented` from a release that does not know the question, `FailedPrecondition` where no
/// store was made yet. `Unavailable` when no store answers, `InvalidArgument` when the address is none.
pub async fn store_report(address: &str, wait: Duration, security: &Security) -> Result<TestifyResponse, Status> {
    let connected = grpc::connect(address, limits::CONNECT_TIMEOUT, security).await;
    let channel = connected.map_err(|error| match error {
        DialError::Address(_) => Status::invalid_argument(error.to_string()),
        other => Status::unavailable(other.to_string()),
    })?;
    let mut store = WitnessClient::new(channel).max_decoding_message_size(MAX_ANSWER_BYTES);
    let answer = timeout(wait, store.testify(TestifyRequest {})).await;
    let late = |_| Status::unavailable(format!("it takes longer than {} s", wait.as_secs()));
    Ok(answer.map_err(late)??.into_inner())
}
