//! The service `raftyard.txn.Layers`, by which other stores and our own clients call the store's MVCC *layer*, the code
//! that runs transactional commands at a region's leader. Unlike in TiKV's protocol, the store's errors reach the
//! caller unchanged. A call with the layer name `raw` does not go to the MVCC layer: it is a *poll*, by which a watch
//! of raw keys asks the store for changed keys (W17).

use std::sync::Arc;
use std::time::Duration;

use client::database::PROTOCOL;
use client::layer::wire;
use layer::{Layer, Wire};
use mvcc::Mvcc;
use proto::txn::layers_server::Layers;
use proto::txn::{HelloRequest, HelloResponse, LayerRequest, LayerResponse, NoticePoll};
use rights::{Keys, Need};
use tonic::{Request, Response, Status};
use types::frozen_words::HAS_NO_LAYER;
use types::{ClusterKind, RequestError, Responder};

use super::messages::describe;
use crate::access::Access;
use crate::activity::Source;
use crate::kv::evaluate::{Evaluator, refused};
use crate::kv::header::WrongCluster;
use crate::kv::limits::answers::Reservation;
use crate::kv::limits::deadline;
use crate::kv::limits::outgoing::{delivery, with_reservations};

/// Serves `raftyard.txn.Layers` for one store.
pub(in crate::kv) struct LayersService(pub(in crate::kv) Arc<Evaluator>);

#[tonic::async_trait]
impl Layers for LayersService {
    async fn call(&self, request: Request<LayerRequest>) -> Result<Response<LayerResponse>, Status> {
        let left = deadline::left(request.extensions())?;
        let access = Access::of(request.extensions());
        let (deliver, delivered) = delivery();
        // This fails if the call is for another cluster. Our callers get the cluster id and the address from the same
        // coordinator, so the address must be out of date.
        let begun = self.0.serve_layer(request.into_inner(), left, &access, false, deliver);
        begun.map_err(|error| Status::failed_precondition(error.to_string()))?;
        let (response, reservations) = delivered.await;
        Ok(with_reservations(response, reservations))
    }

    async fn hello(&self, request: Request<HelloRequest>) -> Result<Response<HelloResponse>, Status> {
        let store = self.0.store();
        if request.get_ref().cluster_id != store.ident().cluster.0 {
            return Err(Status::failed_precondition("it belongs to another cluster"));
        }
        let space = request.get_ref().lease_space.as_deref().unwrap_or(rights::DEFAULT_SPACE);
        let unknown = || {
            Status::not_found(format!(
                "there is no space of leases {:?}: `raftyard ctl role grant ROLE --leases NAME` makes one",
                String::from_iter(space.chars().take(rights::MAX_NAME_BYTES))
            ))
        };
        let hello = match &self.0.transactions {
            Some(transactions) if store.kind() != ClusterKind::Raw => transactions.hello(space).ok_or_else(unknown)?,
            _ => HelloResponse::default(),
        };
        Ok(Response::new(HelloResponse { protocol: PROTOCOL, kind: store.kind().name().to_owned(), ..hello }))
    }
}

impl Evaluator {
    /// Starts a request that has come as a unary call or on a `BatchCommands` stream. `deliver` gets its outcome once.
    ///
    /// # Errors
    /// When the call is for another cluster; `deliver` is not called then.
    pub(in crate::kv) fn serve_layer(
        self: &Arc<Self>,
        request: LayerRequest,
        left: Option<Duration>,
        access: &Access,
        is_from_store: bool,
        deliver: impl FnOnce(LayerResponse, Option<Arc<Reservation>>) + Send + 'static,
    ) -> Result<(), WrongCluster> {
        let mut conditions = self.conditions(request.context.as_ref(), left)?;
        // Refuse a call from a store that was removed from the cluster. That store may not know of its removal yet, and
        // may have admitted a client by an outdated copy of the users' rights (J18).
        if access.issuer().is_some_and(|authorizer| authorizer.is_removed(request.from_store_id.into())) {
            let reason = "the calling server is removed from its cluster: ask another server";
            deliver(wire::response(Err(RequestError::ServerIsBusy { reason })), None);
            return Ok(());
        }
        conditions.is_background = request.is_background;
        if !request.is_from_client && access.is_store() {
            conditions.source = Source::Inner;
        }
        if request.layer == ClusterKind::Raw.name() {
            let responder = Responder::new(move |outcome| deliver(wire::response(outcome), None));
            // The header is an error if the poll is meant for another store.
            match conditions.header.and_then(|_| authorize_poll(access, &request)) {
                Ok(()) => self.store().poll_notices(&request.request, responder),
                Err(error) => responder.respond(Err(error)),
            }
            return Ok(());
        }
        match decode(request) {
            Ok(request) => {
                let counter = is_from_store.then(|| self.metrics.from_stores[describe(&request).0].clone());
                self.call_as(access, request, conditions, move |outcome, reservation| {
                    if let Some(counter) = counter {
                        counter.inc();
                    }
                    deliver(wire::response(outcome.map(|answer| answer.encode())), reservation);
                });
            }
            Err(error) => deliver(wire::response(Err(error)), None),
        }
        Ok(())
    }
}

/// Checks that the caller may read the range of a poll. A malformed poll counts as one for all keys.
fn authorize_poll(access: &Access, request: &LayerRequest) -> Result<(), RequestError> {
    if access.rights().is_root() {
        return Ok(());
    }
    let poll: NoticePoll = prost::Message::decode(request.request.clone()).unwrap_or_default();
    access.authorize(Need::Read(Keys::Range(&poll.start_key, &poll.end_key))).map_err(refused)
}

fn decode(request: LayerRequest) -> Result<mvcc::Request, RequestError> {
    if request.layer != Mvcc::NAME {
        let reason = format!("this store {HAS_NO_LAYER} {:?}: a server has only {:?}", cut(&request.layer), Mvcc::NAME);
        return Err(RequestError::Invalid { reason });
    }
    Ok(mvcc::Request::decode(request.request)?)
}

/// Shortens a layer's name for an error message, because a client may send a name of any length.
fn cut(name: &str) -> String {
    name.chars().take(types::LayerName::MAX_BYTES).collect()
}
