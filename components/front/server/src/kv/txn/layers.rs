//! The service `raftyard.txn.Layers`: calls of other stores and of our tools, whose errors arrive as the store gave them.

use std::sync::Arc;

use client::layer::wire;
use layer::{Layer, Wire};
use mvcc::Mvcc;
use net::ReadOnly;
use proto::txn::layers_server::Layers;
use proto::txn::{LayerRequest, LayerResponse};
use tokio::sync::oneshot;
use tonic::{Request, Response, Status};
use types::RequestError;

use crate::kv::evaluate::Evaluator;
use crate::kv::limits::deadline;
use crate::kv::limits::outgoing::{Reservations, with_reservations};

/// Serves `raftyard.txn.Layers` for one store.
pub struct LayersService {
    evaluator: Arc<Evaluator>,
}

impl LayersService {
    pub(in crate::kv) fn new(evaluator: Arc<Evaluator>) -> Self {
        Self { evaluator }
    }
}

#[tonic::async_trait]
impl Layers for LayersService {
    async fn call(&self, request: Request<LayerRequest>) -> Result<Response<LayerResponse>, Status> {
        let left = deadline::left(request.extensions())?;
        let read_only = ReadOnly::of(request.extensions()).cloned();
        let request = request.into_inner();
        // Our callers take the cluster and the address from one coordinator, so the address is out of date.
        let conditions = self.evaluator.conditions(request.context.as_ref(), left);
        let mut conditions = conditions.map_err(|error| Status::failed_precondition(error.to_string()))?;
        conditions.is_background = request.is_background;
        let request = match decode(request) {
            Ok(request) => request,
            Err(error) => return Ok(Response::new(wire::response(Err(error)))),
        };
        let (sender, receiver) = oneshot::channel();
        self.evaluator.call_as(read_only, request, conditions, move |outcome, reservation| {
            // The call may have been cancelled: then the answer is dropped.
            let _ = sender.send((outcome, reservation));
        });
        let answered = receiver.await;
        let (outcome, reservation) = answered.expect("the store answers every request, with `undetermined` if need be");
        let response = wire::response(outcome.map(|answer| answer.encode()));
        Ok(with_reservations(response, Reservations::of(reservation)))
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
