//! The handover: the layer writes its in-memory state to the log before a planned end of its tenure (its leadership of
//! the range), such as a leader transfer (T27). The region's machine decides when.

use std::sync::Arc;

use layer::{Access, Layer, ReadError, Step, Turn};
use region::{Input, RangeInput, Tenure};
use slog::warn;
use types::{RegionDescriptor, RequestError, Responder, Term};

use super::Layers;
use super::work::{Memory, Work, typed};

/// Makes the work of a handover, which reports its end to the responder.
pub(crate) type MakeHandover = Box<dyn Fn(Responder<Result<(), RequestError>>) -> Box<dyn Work> + Send + Sync>;

/// The [`Work`] of one layer's handover.
pub(crate) struct Handover<L: Layer> {
    layer: Arc<L>,
    progress: L::Progress,
    responder: Responder<Result<(), RequestError>>,
}

impl<L: Layer> Handover<L> {
    pub(crate) fn maker(layer: Arc<L>) -> MakeHandover {
        Box::new(move |responder| {
            Box::new(Self { layer: Arc::clone(&layer), progress: L::Progress::default(), responder })
        })
    }
}

impl<L: Layer> Work for Handover<L> {
    fn begin(&self, region: &RegionDescriptor, term: Term) -> Arc<Memory> {
        Arc::new(self.layer.begin(region, term))
    }

    fn declare(&mut self, _: &Memory) -> Access {
        // All rows: a writer that was allowed to keep its change may not have made the change yet.
        Access::Region
    }

    fn prepare(&mut self, _: &Memory) {}

    fn evaluate(&mut self, memory: &Memory, turn: &Turn<'_>) -> Result<Step<()>, ReadError> {
        // The change has failed long ago. Under load the layer would find new changes after each batch, and never end.
        if turn.may_keep() {
            return Ok(Step::Answer(()));
        }
        self.layer.hand_over(typed::<L>(memory), &mut self.progress, turn)
    }

    fn settle(&mut self, memory: &Memory, is_applied: bool) {
        self.layer.settle(typed::<L>(memory), &mut self.progress, is_applied);
    }

    fn reset(&mut self) {
        self.progress = L::Progress::default();
    }

    fn finish(self: Box<Self>, result: Result<(), RequestError>) {
        let Self { progress, responder, .. } = *self;
        drop(progress);
        responder.respond(result);
    }
}

impl Layers {
    /// Has the layer write its memory of a tenure on a worker, and tells the region when that has ended in any way.
    pub(crate) fn hand_over(&self, tenure: Tenure) {
        let region = tenure.descriptor().id;
        let state = self.tenures.read().get(&region).filter(|state| state.tenure.is(&tenure)).cloned();
        let layers = self.this.clone();
        let responder = Responder::new(move |result: Result<(), RequestError>| {
            let Some(layers) = layers.upgrade() else { return };
            if let Err(error) = result {
                warn!(layers.env.logger, "the layer has not written its memory: the change goes on without it";
                    "region_id" => region.0, "error" => %error);
            }
            layers.router.force_send(region, Input::Range(RangeInput::HandedOver(tenure)));
        });
        match state.zip(self.attached.get()) {
            Some((state, attached)) => self.run_in(state, (attached.make_handover)(responder)),
            None => responder.respond(Ok(())),
        }
    }
}
