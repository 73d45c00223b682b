//! The clients of `raftyard.feed.Feed` and `raftyard.feed.Notices`: watches that outlast their servers.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use net::limits::CONNECT_TIMEOUT;
use proto::feed::feed_client::FeedClient;
use proto::feed::notices_client::NoticesClient;
use proto::feed::watch_request::Start;
use proto::feed::{HoldRequest, Notice, NoticesRequest, WatchRequest, WatchResponse};
use proto::txn::HelloRequest;
use proto::txn::layers_client::LayersClient;
use runtime::clock::entropy_seed;
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};
use txn::watch::WatchError;
use types::{ErrorCode, Timestamp};

use crate::MAX_ANSWER_BYTES;
use crate::pd::PdClient;

/// With the status `OUT_OF_RANGE`, this metadata has the oldest timestamp after which a watch can start.
pub const OLDEST_METADATA: &str = "raftyard-oldest-ts";

/// A server that says nothing for so long is given up. A server that runs responds each second.
const SILENCE: Duration = Duration::from_secs(5);
/// The pause after all servers have failed.
const PAUSE: Duration = Duration::from_millis(250);

/// Why a try of a [`RemoteWatch`] has failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum FeedError {
    /// The history is gone.
    #[error(transparent)]
    Watch(WatchError),
    /// A server has refused the request, and each other one would.
    #[error("the server {server} refuses: {reason}")]
    Refused {
        /// Its address.
        server: String,
        /// Its words.
        reason: String,
    },
    /// A server has failed. The next try goes on at another server, without a gap.
    #[error("the server {server} does not serve the watch: {cause}")]
    Interrupted {
        /// Its address.
        server: String,
        /// What has happened.
        cause: String,
    },
    /// A server does not know the service. The next try goes to another server.
    #[error("the server {server} is of a release without watches: upgrade all stores")]
    EarlierRelease {
        /// Its address.
        server: String,
    },
}

impl FeedError {
    /// The error's stable code.
    pub const fn code(&self) -> ErrorCode {
        ErrorCode(match self {
            Self::Watch(error) => return error.code(),
            Self::Refused { .. } => "RY-FEED-001",
            Self::Interrupted { .. } => "RY-FEED-002",
            Self::EarlierRelease { .. } => "RY-FEED-003",
        })
    }

    /// Whether another try may succeed.
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::Interrupted { .. } | Self::EarlierRelease { .. })
    }

    fn of(server: &str, status: &Status) -> Self {
        let server = server.to_owned();
        let oldest = status.metadata().get(OLDEST_METADATA).and_then(|oldest| oldest.to_str().ok()?.parse().ok());
        match (status.code(), oldest) {
            (Code::OutOfRange, Some(oldest)) => Self::Watch(WatchError::HistoryGone { oldest: Timestamp(oldest) }),
            (Code::Unimplemented, _) => Self::EarlierRelease { server },
            (
                Code::InvalidArgument
                | Code::FailedPrecondition
                | Code::OutOfRange
                | Code::DataLoss
                | Code::PermissionDenied,
                _,
            ) => Self::Refused { server, reason: status.message().to_owned() },
            _ => Self::Interrupted { server, cause: status.message().to_owned() },
        }
    }
}

/// A watch over gRPC. After a failure it resumes at the next server, behind the last response that it has given.
pub struct RemoteWatch {
    servers: Servers,
    request: WatchRequest,
    /// A timestamp from before the first try. A later try of a watch from "now" starts there.
    began: Timestamp,
    open: Option<Open>,
    /// The timestamp before which the hold does not expire, or zero if this watch has set none.
    hold_lasts_until: u64,
}

struct Open {
    server: String,
    client: FeedClient,
    responses: Streaming<WatchResponse>,
}

impl RemoteWatch {
    /// A watch that has asked no server yet. `began` is a new timestamp of the cluster.
    pub fn new(pd: PdClient, preferred: Vec<String>, request: WatchRequest, began: Timestamp) -> Self {
        Self { servers: Servers::new(pd, preferred), request, began, open: None, hold_lasts_until: 0 }
    }

    /// One try to get the next response. A dropped future loses no response.
    ///
    /// # Errors
    /// See [`FeedError`]. Call again if the error [is retryable](FeedError::is_retryable).
    pub async fn next(&mut self) -> Result<WatchResponse, FeedError> {
        if self.open.is_none() {
            self.open = Some(self.connect().await?);
        }
        let Open { server, responses, .. } = self.open.as_mut().expect("it was just opened");
        let ended = || Status::unavailable("the stream has ended");
        let next = in_time(server, async { responses.message().await?.ok_or_else(ended) }).await;
        match &next {
            Ok(response) => self.request.start = Some(Start::Cursor(response.cursor.clone())),
            Err(_) => self.open = None,
        }
        next
    }

    /// One try to set or move a hold to a cursor, at the server of the last response. Without such a server it gives
    /// false. A hold that somebody has removed since the last call is not set again: the server refuses.
    ///
    /// # Errors
    /// See [`FeedError`].
    pub async fn hold(&mut self, name: &str, cursor: Bytes, ttl: Duration) -> Result<bool, FeedError> {
        let Some(Open { server, client, .. }) = &mut self.open else { return Ok(false) };
        let lasts_until = self.hold_lasts_until;
        let request = HoldRequest { name: name.to_owned(), cursor, ttl_seconds: ttl.as_secs(), lasts_until };
        self.hold_lasts_until = in_time(server, client.hold(request)).await?.into_inner().lasts_until;
        Ok(true)
    }

    async fn connect(&mut self) -> Result<Open, FeedError> {
        let request = self.request.clone();
        // The commits during a failed try must not be skipped.
        self.request.start.get_or_insert(Start::AfterTs(self.began.get()));
        let server = self.servers.next().await?;
        let servers = &self.servers;
        let opening = async {
            let channel = servers.connect(&server).await?;
            let mut client = FeedClient::new(channel).max_decoding_message_size(MAX_ANSWER_BYTES);
            let responses = client.watch(request).await?.into_inner();
            Ok((client, responses))
        };
        let (client, responses) = in_time(&server, opening).await?;
        Ok(Open { server, client, responses })
    }
}

/// A watch of raw keys over gRPC. After a failure it begins anew at the next server, and so with a rescan.
pub struct RemoteNotices {
    servers: Servers,
    request: NoticesRequest,
    open: Option<(String, Streaming<Notice>)>,
}

impl RemoteNotices {
    /// A watch that has asked no server yet.
    pub fn new(pd: PdClient, preferred: Vec<String>, request: NoticesRequest) -> Self {
        Self { servers: Servers::new(pd, preferred), request, open: None }
    }

    /// One try to get the next notice, which may be empty.
    ///
    /// # Errors
    /// As for [`RemoteWatch::next`].
    pub async fn next(&mut self) -> Result<Notice, FeedError> {
        let (server, mut notices) = match self.open.take() {
            Some(open) => open,
            None => self.connect().await?,
        };
        let ended = || Status::unavailable("the stream has ended");
        let notice = in_time(&server, async { notices.message().await?.ok_or_else(ended) }).await?;
        self.open = Some((server, notices));
        Ok(notice)
    }

    async fn connect(&mut self) -> Result<(String, Streaming<Notice>), FeedError> {
        let server = self.servers.next().await?;
        let request = self.request.clone();
        let servers = &self.servers;
        let opening = async {
            let client = NoticesClient::new(servers.connect(&server).await?);
            client.max_decoding_message_size(MAX_ANSWER_BYTES).watch(request).await
        };
        let notices = in_time(&server, opening).await?.into_inner();
        Ok((server, notices))
    }
}

/// The servers that a watch tries in turn.
struct Servers {
    pd: PdClient,
    /// The addresses that are tried first, if they are those of stores.
    preferred: Vec<String>,
    /// All stores, as the coordinator has listed them last.
    servers: Vec<String>,
    /// The servers that come before the next look at that list.
    untried: VecDeque<String>,
}

impl Servers {
    fn new(pd: PdClient, preferred: Vec<String>) -> Self {
        Self { pd, preferred, servers: Vec::new(), untried: VecDeque::new() }
    }

    async fn next(&mut self) -> Result<String, FeedError> {
        if self.untried.is_empty() {
            self.list_servers().await?;
        }
        self.untried.pop_front().ok_or_else(|| FeedError::Interrupted {
            server: self.preferred.join(","),
            cause: "the coordinator lists no store".to_owned(),
        })
    }

    async fn connect(&self, server: &str) -> Result<Channel, Status> {
        let channel = net::grpc::connect(server, CONNECT_TIMEOUT, self.pd.security()).await;
        let channel = channel.map_err(|error| Status::unavailable(error.to_string()))?;
        // The request of a watch names no cluster, and a server of another one would tell its own changes.
        // No space of leases has this name. The name of one would start its reaper.
        let hello = HelloRequest { cluster_id: self.pd.cluster_id().0, lease_space: Some(String::new()) };
        match LayersClient::new(channel.clone()).hello(hello).await {
            // An earlier release lacks the call. The watch tells a denial in better words.
            Err(status) if !matches!(status.code(), Code::NotFound | Code::Unimplemented | Code::PermissionDenied) => {
                Err(Status::unavailable(status.message()))
            }
            _ => Ok(channel),
        }
    }

    /// Without an answer of the coordinator, the last list stays.
    async fn list_servers(&mut self) -> Result<(), FeedError> {
        if !self.servers.is_empty() {
            sleep(PAUSE).await;
        }
        match timeout(SILENCE, self.pd.get_all_stores()).await {
            Ok(Ok(stores)) if !stores.is_empty() => {
                self.servers = stores.into_iter().map(|store| store.address).collect()
            }
            Ok(Err(error)) if error.is_denied() => {
                return Err(FeedError::Refused { server: self.preferred.join(","), reason: error.to_string() });
            }
            _ => sleep(PAUSE).await,
        }
        self.untried = self.servers.iter().cloned().collect();
        // By chance, so that the watchers of a cluster spread over its servers.
        self.untried.rotate_left(entropy_seed() as usize % self.servers.len().max(1));
        let rank = |server: &String| self.preferred.iter().position(|given| given == server).unwrap_or(usize::MAX);
        self.untried.make_contiguous().sort_by_key(rank);
        Ok(())
    }
}

async fn in_time<T>(server: &str, answer: impl Future<Output = Result<T, Status>>) -> Result<T, FeedError> {
    let silent = |_| Err(Status::unavailable(format!("it has said nothing for {SILENCE:?}")));
    timeout(SILENCE, answer).await.unwrap_or_else(silent).map_err(|status| FeedError::of(server, &status))
}
