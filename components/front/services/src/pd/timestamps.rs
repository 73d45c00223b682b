//! Serves the timestamp oracle (TSO): the stream `Tso`, and `GetMinTS`.

use std::pin::pin;
use std::time::Duration;

use coordinator::api::convert;
use layer::slow::{Phase, during};
use metadata::{CoordinatorError, Request};
use observe::metrics::coordinator::CoordinatorRequest;
use proto::pdpb;
use tokio::sync::Mutex;
use tokio::time::sleep;
use tonic::{Status, Streaming};
use types::Timestamp;

use super::bridge::Bridge;
use super::call::{check_cluster, header};
use super::exchange::Exchange;
use super::forward::Conversation;
use super::refusal::{Refusal, status};
use super::wrong_kind::Watched;
use crate::access::Access;
use crate::activity::{Report, Source};

/// A caller other than root gets up to `FREE_BATCH` timestamps without a delay. For a larger batch it waits `PAUSE` for
/// each timestamp. A sleep lasts at least a millisecond, so the usual batches of a busy client must not sleep at all.
const FREE_BATCH: u32 = 256;
const PAUSE: Duration = Duration::from_nanos(100);

async fn take(bridge: &Bridge, count: u32) -> Result<Timestamp, CoordinatorError> {
    bridge.ask(|reply| Request::Timestamps { count, reply }).await
}

/// A client's `Tso` stream. Every error ends the stream. An error cannot go into an answer's header, because clients
/// take any answer on this stream for timestamps.
pub(super) struct TimestampExchange {
    pub(super) conversation: Conversation,
    pub(super) access: Access,
    pub(super) watched: Option<Watched>,
    pub(super) requests: Streaming<pdpb::TsoRequest>,
}

/// Delays a large batch of a user other than root. Each 262,144 timestamps move the TSO's time forward by a
/// millisecond. A client that took them without a limit could make locks expire, and make GC remove versions early. So
/// the large batches of all streams of a user wait one after the other.
async fn pace(access: &Access, count: u32) {
    static TURNS: [Mutex<()>; 8] = [const { Mutex::const_new(()) }; 8];
    if count > FREE_BATCH && !access.rights().is_root() {
        let user: usize = access.rights().user().unwrap_or_default().bytes().map(usize::from).sum();
        let _turn = TURNS[user % TURNS.len()].lock().await;
        sleep(PAUSE * count.min(1 << 18)).await;
    }
}

async fn answer(conversation: &Conversation, request: &pdpb::TsoRequest) -> Result<pdpb::TsoResponse, Status> {
    check_cluster(request, conversation.cluster)?;
    let newest = take(&conversation.bridge, request.count).await.map_err(|error| status(&error))?;
    Ok(pdpb::TsoResponse {
        header: Some(header(conversation.cluster, None)),
        count: request.count,
        timestamp: Some(convert::timestamp(newest)),
    })
}

impl Exchange for TimestampExchange {
    type Answer = pdpb::TsoResponse;

    async fn next(&mut self) -> Result<Option<pdpb::TsoResponse>, Status> {
        let Some(request) = self.requests.message().await? else { return Ok(None) };
        if let Some(watched) = &self.watched {
            watched.check_timestamps(&request, self.conversation.bridge.logger())?;
        }
        // A large batch is delayed both at a server that forwards it and at the coordinator's leader. The first delay
        // is needed because a leader of release 0.3 does not learn who the caller is. The second is needed because only
        // the leader sees a user's streams from all servers.
        self.access.refresh();
        pace(&self.access, request.count).await;
        let conversation = &self.conversation;
        let measure = conversation.bridge.measure(CoordinatorRequest::Timestamp);
        let here = || answer(conversation, &request);
        let answer =
            pin!(conversation.answer(&request, here, |mut pd, one| Box::pin(async move { pd.tso(one).await })));
        let access = &self.access;
        let report = Report { kind: "timestamps", access, source: Source::Inner, key: &[], bytes: 0, conflict: None };
        let answer = match conversation.bridge.activity() {
            Some(activity) => activity.begin(report).follow(during(Phase::Coordinator, answer)).await,
            None => answer.await,
        };
        answer.inspect_err(|_| measure.failed()).map(Some)
    }
}

impl Bridge {
    /// Returns a new timestamp.
    ///
    /// # Errors
    /// When this process does not lead the coordinator.
    pub async fn timestamp(&self) -> Result<Timestamp, CoordinatorError> {
        take(self, 1).await
    }
}

/// Answers `GetMinTS`, which asks for the minimum over all timestamp allocators. There is only one, so the answer is a
/// new timestamp.
pub(super) async fn min_timestamp(bridge: Bridge, _: pdpb::GetMinTsRequest) -> Result<pdpb::GetMinTsResponse, Refusal> {
    let newest = take(&bridge, 1).await?;
    Ok(pdpb::GetMinTsResponse { timestamp: Some(convert::timestamp(newest)), ..Default::default() })
}
