//! The service `raftyard.txn.Layers`: calls of other stores and of our tools, whose errors arrive as the store gave them.
//! A call for the layer `raw` is the poll of a watch of raw keys (W17).

use std::sync::Arc;

use client::layer::wire;
use layer::{Layer, Wire};
use mvcc::Mvcc;
use net::ReadOnly;
use proto::txn::layers_server::Layers;
use proto::txn::{LayerRequest, LayerResponse};
use tonic::{Request, Response, Status};
use types::{ClusterKind, RequestError};

use crate::kv::evaluate::Evaluator;
use crate::kv::limits::deadline;
use crate::kv::limits::outgoing::{delivery, with_reservations};
use crate::kv::moves::ask;

/// Serves `raftyard.txn.Layers` for one store.
pub(in crate::kv) struct LayersService(pub(in crate::kv) Arc<Evaluator>);

#[tonic::async_trait]
impl Layers for LayersService {
    async fn call(&self, request: Request<LayerRequest>) -> Result<Response<LayerResponse>, Status> {
        let left = deadline::left(request.extensions())?;
        let read_only = ReadOnly::of(request.extensions()).cloned();
        let request = request.into_inner();
        // Our callers take the cluster and the address from one coordinator, so the address is out of date.
        let conditions = self.0.conditions(request.context.as_ref(), left);
        let mut conditions = conditions.map_err(|error| Status::failed_precondition(error.to_string()))?;
        conditions.is_background = request.is_background;
        if request.layer == ClusterKind::Raw.name() {
            let answer = ask(|responder| self.0.store().poll_notices(&request.request, responder));
            return Ok(Response::new(wire::response(answer.await)));
        }
        let request = match decode(request) {
            Ok(request) => request,
            Err(error) => return Ok(Response::new(wire::response(Err(error)))),
        };
        let (deliver, delivered) = delivery();
        self.0.call_as(read_only, request, conditions, deliver);
        let (outcome, reservations) = delivered.await;
        Ok(with_reservations(wire::response(outcome.map(|answer| answer.encode())), reservations))
    }
}

fn decode(request: LayerRequest) -> Result<mvcc::Request, RequestError> {
    if request.layer != Mvcc::NAME {
        let reason = format!("this store has no layer {:?}: a server has only {:?}", cut(&request.layer), Mvcc::NAME);
        return Err(RequestError::Invalid { reason });
    }
    Ok(mvcc::Request::decode(request.request)?)
}

/// The start of a name, which may have any length.
fn cut(name: &str) -> String {
    name.chars().take(types::LayerName::MAX_BYTES).collect()
}
