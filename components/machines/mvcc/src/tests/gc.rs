//! Tests of what a GC request reports.

use futures::channel::oneshot;
use layer::{Access, Layer, ReadError, Sandbox, Step, Turn};
use proto::txn::RegionGcRequest;
use types::{RegionDescriptor, RequestError, Responder, Term};

use super::{Region, put};
use crate::{Answer, Mvcc, Request};

#[test]
fn gc_counts_no_key_before_its_batch_is_applied() {
    let mut region = Region::new();
    region.write(put("a", "1"), 10, 11);
    region.write(put("a", "2"), 20, 21);
    region.learn(30);
    let swept_keys = region.sandbox.layer().metrics().swept_keys.clone();
    // The store accepts writes only to latched rows. This layer latches none, so each of its batches is refused.
    let refusing =
        Sandbox::on(Unlatched(region.sandbox.layer().clone()), Default::default(), region.sandbox.state().clone());
    let (sender, mut answer) = oneshot::channel();
    refusing.call(RegionGcRequest::default().into(), true, Responder::new(|answer| drop(sender.send(answer))));
    assert!(matches!(answer.try_recv(), Ok(Some(Err(RequestError::Invalid { .. })))));
    assert_eq!(swept_keys.get(), 0);
    assert_eq!((region.call(RegionGcRequest::default()).deleted_keys, swept_keys.get()), (1, 1));
}

/// A wrapper of the layer that declares no latches.
struct Unlatched(Mvcc);

impl Layer for Unlatched {
    const NAME: &'static str = Mvcc::NAME;
    type Request = Request;
    type Answer = Answer;
    type Memory = <Mvcc as Layer>::Memory;
    type Progress = <Mvcc as Layer>::Progress;

    fn row(stored_key: &[u8]) -> Option<&[u8]> {
        Mvcc::row(stored_key)
    }

    fn begin(&self, region: &RegionDescriptor, term: Term) -> Self::Memory {
        self.0.begin(region, term)
    }

    fn declare(&self, _: &Self::Memory, _: &Request, _: &mut Self::Progress) -> Access {
        Access::Read { rows: Vec::new(), at: 0 }
    }

    fn evaluate(
        &self,
        memory: &Self::Memory,
        request: &Request,
        progress: &mut Self::Progress,
        turn: &Turn<'_>,
    ) -> Result<Step<Answer>, ReadError> {
        self.0.evaluate(memory, request, progress, turn)
    }
}
