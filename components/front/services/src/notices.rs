//! The service `raftyard.feed.Notices`, which serves watches of raw keys (W17).
//!
//! For each stream, this server runs a *reader* that polls the stores of the whole cluster. The reader produces
//! *notices*. A notice has a changed key with its value, or tells the client to *rescan* a range whose changes may have
//! been missed.
//!
//! A reader runs only while gRPC has room to send on its stream. So for a client that reads nothing, the server holds
//! at most one answer of each store, and one batch of values.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use client::layer::GrpcLinks;
use client::{ClientConfig, ClientError, PdClient, RawClient};
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt, TryStreamExt};
use layer::{BoxFuture, LOCATE_TIMEOUT, Reply};
use node::Error;
use node::notices::{Notice, Source};
use proto::feed::notice::Kind;
use proto::feed::notices_server::{Notices, NoticesServer};
use proto::feed::{self, ChangedKey, NoticesRequest, Rescan};
use rights::{Need, Shares};
use runtime::clock::Clock;
use store::{StoreHandle, StoreState};
use tokio::time::{sleep, timeout};
use tonic::{Request, Response, Status};
use types::{ClusterKind, ColumnFamily, Instant, KeyRange, RequestError, StoreId};

use crate::access::{Access, denied};
use crate::activity::{self, Activity};

/// A server has at most this many streams.
const MAX_STREAMS: usize = 1024;
/// The largest request: two keys, and a few more bytes.
const MAX_REQUEST_BYTES: usize = 64 << 10;
/// A stream ends when the region of a watched key has had no leader for this time. Another server may reach the leader.
const TIMEOUT: Duration = Duration::from_secs(10);
/// After this time without a notice, the client gets an empty one.
const SILENCE: Duration = Duration::from_secs(1);
/// The pairs of a rescan are read in pages. A page has at most `MAX_PAGE_PAIRS` pairs, and aims at `PAGE_BYTES`.
const MAX_PAGE_PAIRS: usize = 1024;
const PAGE_BYTES: usize = 1 << 20;

/// Serves `raftyard.feed.Notices` for one store.
pub(crate) struct NoticesService {
    cluster: Arc<Cluster>,
    streams: Shares,
    activity: Arc<Activity>,
}

/// The reader's access to the stores and the coordinator, over gRPC.
struct Cluster {
    store: StoreHandle,
    pd: PdClient,
    links: GrpcLinks,
    raw: RawClient,
}

/// Creates the service for a store.
pub fn service(store: StoreHandle, pd: PdClient, clock: Arc<dyn Clock>, activity: Arc<Activity>) -> NoticesServer {
    let links = GrpcLinks::new(pd.clone(), clock).of_store(store.ident().store);
    let raw = RawClient::new(pd.clone(), ClientConfig::default());
    let cluster = Arc::new(Cluster { store, pd, links, raw });
    NoticesServer::new(NoticesService { cluster, streams: Shares::new("raw watches", MAX_STREAMS), activity })
        .max_decoding_message_size(MAX_REQUEST_BYTES)
}

#[tonic::async_trait]
impl Notices for NoticesService {
    async fn watch(
        &self,
        request: Request<NoticesRequest>,
    ) -> Result<Response<tonic::codegen::BoxStream<feed::Notice>>, Status> {
        let mut access = Access::of(request.extensions());
        let NoticesRequest { start_key, end_key, cf, with_pairs } = request.into_inner();
        let range = KeyRange::new(start_key, end_key);
        authorize_watch(&mut access, &range)?;
        let family: ColumnFamily = cf.parse().map_err(|error| Status::invalid_argument(format!("{error}")))?;
        let store = self.cluster.store.clone();
        // A watch only reads. So it does not decide the kind (raw or transactional) of a cluster that has none yet
        // (T21).
        if let kind @ ClusterKind::Layer(_) = store.kind() {
            return Err(Status::failed_precondition(format!("this cluster is of kind {kind}: use raftyard.feed.Feed")));
        }
        let place = access.take(&self.streams, 1).map_err(|denial| {
            let full = format!("this server has {MAX_STREAMS} watches: watch at another server");
            Status::resource_exhausted(denial.sentence(full))
        })?;
        let mut notices = node::notices::watch(self.cluster.clone(), family, range.clone(), TIMEOUT).boxed();
        if with_pairs {
            let raw = self.cluster.raw.with_column_family(family);
            notices = notices.map_ok(move |notice| and_pairs(raw.clone(), notice)).try_flatten().boxed();
        }
        let messages = stream::try_unfold((notices, place), move |(mut notices, place)| {
            let is_serving = matches!(store.state(), StoreState::Starting | StoreState::Serving);
            async move {
                if !is_serving {
                    return Err(Status::unavailable("the server stops"));
                }
                let notice = timeout(SILENCE, notices.try_next()).await.unwrap_or(Ok(None)).map_err(status_of)?;
                Ok(Some((feed::Notice { kind: notice.and_then(kind_of) }, (notices, place))))
            }
        });
        // If the caller loses its rights, the stream ends at its next message, which may be an empty one (J7).
        let activity = Arc::clone(&self.activity);
        let authorized = messages.map(move |message: Result<feed::Notice, Status>| {
            if let Ok(feed::Notice { kind: Some(Kind::Changed(ChangedKey { key, value })) }) = &message {
                let bytes = key.len() + value.as_ref().map_or(0, Bytes::len);
                activity.report_events(&access, activity::Source::Main, key, bytes);
            }
            authorize_watch(&mut access, &range).and(message)
        });
        Ok(Response::new(Box::pin(authorized)))
    }
}

/// Checks by the newest known rights that the caller may read the range of a watch. A watch calls this at its start and
/// before each message, so that it ends when the right is revoked (J7).
pub(crate) fn authorize_watch(access: &mut Access, range: &KeyRange) -> Result<(), Status> {
    access.refresh();
    access.authorize(Need::Read(range.into())).map_err(denied)
}

/// Returns a stream with the notice. After a rescan notice, the stream also has the present pairs of that range. The
/// reader reads its next value only after the last of these pairs, so an older value never follows a newer one.
fn and_pairs(raw: RawClient, notice: Notice) -> BoxStream<'static, Result<Notice, Error>> {
    let range = if let Notice::Rescan(range) = &notice { Some(range.clone()) } else { None };
    let pages = stream::try_unfold((range, 1), move |(rest, limit): (_, usize)| {
        let raw = raw.clone();
        async move {
            let Some(range) = rest else { return Ok(None) };
            let (pairs, rest, limit) = match raw.scan_in_region(range.clone(), limit as u32).await {
                Ok((pairs, rest)) => {
                    let largest = pairs.iter().map(|(key, value)| key.len() + value.len()).max().unwrap_or(1);
                    (pairs, rest, (PAGE_BYTES / largest.max(1)).clamp(1, MAX_PAGE_PAIRS).min(8 * limit))
                }
                // The answer may have been too large. Try again with one pair.
                Err(ClientError::Refused { .. }) if limit > 1 => (Vec::new(), Some(range), 1),
                Err(error) => return Err(error_of(error)),
            };
            let changed = |(key, value)| Ok(Notice::Changed { key, value: Some(value) });
            Ok(Some((stream::iter(pairs).map(changed), (rest, limit))))
        }
    });
    stream::iter([Ok(notice)]).chain(pages.try_flatten()).boxed()
}

fn kind_of(notice: Notice) -> Option<Kind> {
    match notice {
        Notice::Changed { key, value } => Some(Kind::Changed(ChangedKey { key, value })),
        Notice::Rescan(range) => Some(Kind::Rescan(Rescan { start_key: range.start, end_key: range.end })),
        _ => None,
    }
}

fn error_of(error: ClientError) -> Error {
    match error {
        ClientError::Refused { reason } => Error::Refused(RequestError::Invalid { reason }),
        error => Error::TimedOut { last: error.to_string() },
    }
}

fn status_of(error: Error) -> Status {
    match error {
        Error::Refused(RequestError::Invalid { reason }) => Status::invalid_argument(reason),
        Error::TimedOut { last } => Status::unavailable(last),
        error => Status::unavailable(error.to_string()),
    }
}

impl Source for Cluster {
    fn now(&self) -> Instant {
        self.store.now()
    }

    fn sleep(&self, time: Duration) -> BoxFuture<'static, ()> {
        sleep(time).boxed()
    }

    fn leader(&self, key: Bytes) -> BoxFuture<'_, Result<Option<StoreId>, Error>> {
        Box::pin(async move {
            // The store's own peer hears of an election before the coordinator does.
            if let Some(leader) = self.store.region_at(&key).and_then(|view| view.leader) {
                return Ok(Some(leader.store_id));
            }
            let route = timeout(LOCATE_TIMEOUT, self.pd.get_region(&key)).await;
            Ok(route.ok().and_then(|route| route.ok()??.leader).map(|leader| leader.store_id))
        })
    }

    fn poll(&self, store: StoreId, poll: Bytes) -> Reply<Bytes> {
        self.links.poll_notices(store, poll)
    }

    fn values(&self, family: ColumnFamily, keys: Vec<Bytes>) -> BoxFuture<'_, Result<Vec<Option<Bytes>>, Error>> {
        Box::pin(async move {
            let pairs = self.raw.with_column_family(family).batch_get(keys.clone()).await.map_err(error_of)?;
            let mut found = BTreeMap::from_iter(pairs);
            Ok(keys.iter().map(|key| found.remove(key)).collect())
        })
    }
}
