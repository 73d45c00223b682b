//! A layer's request without its types, so that the store's code is compiled once for all layers.

use std::any::Any;
use std::sync::Arc;

use bytes::Bytes;
use layer::slow::Phase;
use layer::{Access, Layer, ReadError, Step, Turn};
use types::{RegionDescriptor, RequestError, Responder, Term};

/// The memory of a layer in one tenure.
pub(crate) type Memory = dyn Any + Send + Sync;

/// A request with its layer, its progress and its caller.
pub(crate) trait Work: Send {
    fn begin(&self, region: &RegionDescriptor, term: Term) -> Arc<Memory>;
    fn suits_replica(&self) -> bool {
        false
    }
    fn begin_replica(&self, region: &RegionDescriptor) -> Arc<Memory> {
        self.begin(region, Term(0))
    }
    /// The request's kind and key, if the store must log it when it is slow.
    fn slow_subject(&self) -> Option<(&'static str, Option<&Bytes>)> {
        None
    }
    fn wait_phase(&self) -> Phase {
        Phase::Other
    }
    fn declare(&mut self, memory: &Memory) -> Access;
    fn prepare(&mut self, memory: &Memory);
    /// Keeps the answer of the step for [`finish`](Self::finish).
    fn evaluate(&mut self, memory: &Memory, turn: &Turn<'_>) -> Result<Step<()>, ReadError>;
    fn settle(&mut self, memory: &Memory, is_applied: bool);
    /// Forgets the progress, for another tenure.
    fn reset(&mut self);
    /// Gives the caller the answer of the last evaluation, or an error.
    fn finish(self: Box<Self>, result: Result<(), RequestError>);
}

/// The [`Work`] of one layer.
pub(crate) struct Typed<L: Layer> {
    layer: Arc<L>,
    request: L::Request,
    /// Whether the request has passed no port of this server.
    is_inner: bool,
    progress: L::Progress,
    answer: Option<L::Answer>,
    responder: Responder<Result<L::Answer, RequestError>>,
}

impl<L: Layer> Typed<L> {
    pub(crate) fn new(
        layer: Arc<L>,
        request: L::Request,
        is_inner: bool,
        responder: Responder<Result<L::Answer, RequestError>>,
    ) -> Self {
        Self { layer, request, is_inner, progress: L::Progress::default(), answer: None, responder }
    }
}

pub(super) fn typed<L: Layer>(memory: &Memory) -> &L::Memory {
    memory.downcast_ref().expect("a store has one layer")
}

impl<L: Layer> Work for Typed<L> {
    fn begin(&self, region: &RegionDescriptor, term: Term) -> Arc<Memory> {
        Arc::new(self.layer.begin(region, term))
    }

    fn suits_replica(&self) -> bool {
        L::suits_replica(&self.request)
    }

    fn begin_replica(&self, region: &RegionDescriptor) -> Arc<Memory> {
        Arc::new(self.layer.begin_replica(region))
    }

    fn slow_subject(&self) -> Option<(&'static str, Option<&Bytes>)> {
        L::slow_subject(&self.request).filter(|_| self.is_inner)
    }

    fn wait_phase(&self) -> Phase {
        L::wait_phase(&self.request)
    }

    fn declare(&mut self, memory: &Memory) -> Access {
        self.layer.declare(typed::<L>(memory), &self.request, &mut self.progress)
    }

    fn prepare(&mut self, memory: &Memory) {
        self.layer.prepare(typed::<L>(memory), &self.request, &mut self.progress);
    }

    fn evaluate(&mut self, memory: &Memory, turn: &Turn<'_>) -> Result<Step<()>, ReadError> {
        let step = self.layer.evaluate(typed::<L>(memory), &self.request, &mut self.progress, turn)?;
        Ok(step.map(|answer| self.answer = Some(answer)))
    }

    fn settle(&mut self, memory: &Memory, is_applied: bool) {
        self.layer.settle(typed::<L>(memory), &mut self.progress, is_applied);
    }

    fn reset(&mut self) {
        (self.progress, self.answer) = Default::default();
    }

    fn finish(self: Box<Self>, result: Result<(), RequestError>) {
        let Self { progress, answer, responder, .. } = *self;
        // Before the answer: the caller's next request must not meet this one's entries in the layer's memory.
        drop(progress);
        responder.respond(result.map(|()| answer.expect("a request succeeds only with an answer")));
    }
}
