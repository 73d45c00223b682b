//! A member's way to the stores, for its watches of raw keys. A poll travels as a layer's call that names no region, so
//! every [`Network`](crate::members::Network) carries it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::channel::oneshot;
use futures::{FutureExt, stream};
use layer::{BoxFuture, LOCATE_TIMEOUT, Reply, unless};
use routes::Seek;
use store::StoreState;
use types::{ClusterKind, ColumnFamily, Instant, KeyRange, RequestError, RequestHeader, Responder, StoreId};

use super::reader::{Notice, Source, watch};
use crate::error::Error;
use crate::members::Sealed;
use crate::route::{Feed, Reader, Routing};
use crate::serve::request::{RegionRequest, RegionResponse, execute};

struct MemberSource {
    routing: Routing,
    reader: Reader,
}

pub(crate) fn watch_at_member(routing: &Routing, family: ColumnFamily, range: KeyRange) -> Feed<Result<Notice, Error>> {
    let kind = routing.store.kind();
    if kind != ClusterKind::Raw {
        let reason = format!("this cluster has the kind `{kind}`, and no raw keys: Store::watch watches transactions");
        return Feed::new(stream::iter([Err(Error::Refused(RequestError::Invalid { reason }))]));
    }
    let source = MemberSource { routing: routing.clone(), reader: Reader::new(routing, false) };
    watch(Arc::new(source), family, range, routing.timeout)
}

impl Source for MemberSource {
    fn now(&self) -> Instant {
        self.routing.timers.now()
    }

    fn sleep(&self, time: Duration) -> BoxFuture<'static, ()> {
        self.routing.timers.sleep(time).boxed()
    }

    fn leader(&self, key: Bytes) -> BoxFuture<'_, Result<Option<StoreId>, Error>> {
        let Routing { store, status, .. } = &self.routing;
        Box::pin(async move {
            if let Some(refusal) = status.refusal().or_else(|| status.failure().map(Error::Stopped)) {
                return Err(refusal);
            }
            if matches!(store.state(), StoreState::Failed | StoreState::Stopped) {
                return Err(Error::Refused(RequestError::ServerIsBusy { reason: "this member is closed" }));
            }
            let leader = match (store.region_at(&key), status.coordinator()) {
                (Some(view), _) => {
                    // This store's peer may sleep, and not know that its leader is gone.
                    store.miss_leader(view.descriptor.id);
                    view.leader
                }
                (None, Some(coordinator)) => {
                    let located = unless(self.sleep(LOCATE_TIMEOUT), coordinator.locate(Seek::At(&key))).await;
                    located.and_then(|located| located.ok()?.1)
                }
                (None, None) => None,
            };
            Ok(leader.map(|leader| leader.store_id))
        })
    }

    fn poll(&self, to: StoreId, poll: Bytes) -> Reply<Bytes> {
        let Routing { store, network, .. } = &self.routing;
        let header = RequestHeader::default();
        let request = RegionRequest::Layer { request: poll, timeout: None, is_background: true };
        let (sender, receiver) = oneshot::channel();
        let responder = Responder::new(move |answer| drop(sender.send(answer)));
        if to == store.ident().store {
            execute(store, header, request, responder);
        } else {
            network.call(to, Sealed::new(store.ident(), (header, request)), responder);
        }
        Box::pin(receiver.map(|answer| match answer {
            Ok(Ok(RegionResponse::Layer(answer))) => Ok(answer),
            Ok(Err(error)) => Err(error),
            _ => Err(RequestError::Undetermined { reason: "the answer to a poll was lost" }),
        }))
    }

    fn values(&self, family: ColumnFamily, keys: Vec<Bytes>) -> BoxFuture<'_, Result<Vec<Option<Bytes>>, Error>> {
        self.reader.get_many(family, keys.into_iter()).boxed()
    }
}
