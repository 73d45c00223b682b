//! The functions of a store's handle for a layer.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use layer::slow::SlowLog;
use layer::{Call, Layer, Led, Space, Tap, Wire};
use types::frozen_words::HAS_NO_LAYER;
use types::{ClusterKind, RegionId, RequestError, Responder};

use super::{StoreHandle, WeakStoreHandle};
use crate::env::{RegionView, catch};
use crate::layers::{Attached, Handover, Typed, Work};
use crate::reads::AnswerRoom;
use crate::reads::query::MemoryBudget;

/// The requests of a layer to one store. Cheap to clone. It does not keep the store open.
pub struct LayerHandle<L> {
    store: WeakStoreHandle,
    layer: Arc<L>,
}

impl<L> Clone for LayerHandle<L> {
    fn clone(&self) -> Self {
        Self { store: self.store.clone(), layer: Arc::clone(&self.layer) }
    }
}

impl<L: Layer> LayerHandle<L> {
    /// The layer.
    pub fn layer(&self) -> &L {
        &self.layer
    }

    /// Has the layer serve a request, if this store leads the region or the call [is for the
    /// store](Call::is_for_store). The answer may come within this call. The deadline is a moment of [the store's
    /// clock](StoreHandle::now).
    ///
    /// The errors are those of [`StoreHandle::write`] and [`StoreHandle::query`], and `Invalid` in a cluster of another
    /// kind. Only `Undetermined` leaves the outcome open.
    pub fn call(&self, call: Call<L::Request>, responder: Responder<Result<L::Answer, RequestError>>) {
        self.start(call, None, true, responder);
    }

    /// The same for a port, with shared memory for a large answer. The port logs a slow request, so the responder
    /// can [take its phases](layer::slow::Phases::take).
    pub fn call_within(
        &self,
        call: Call<L::Request>,
        budget: Option<Arc<dyn MemoryBudget>>,
        responder: Responder<Result<L::Answer, RequestError>>,
    ) {
        self.start(call, budget, false, responder);
    }

    fn start(
        &self,
        call: Call<L::Request>,
        budget: Option<Arc<dyn MemoryBudget>>,
        is_inner: bool,
        responder: Responder<Result<L::Answer, RequestError>>,
    ) {
        let Some(store) = self.store.upgrade() else {
            return responder.respond(Err(RequestError::ServerIsBusy { reason: "the store is stopped" }));
        };
        if call.is_for_store() || L::is_queued(&call.request) {
            return self.call_store(&store, call, budget, responder);
        }
        let work =
            |request| Box::new(Typed::new(Arc::clone(&self.layer), request, is_inner, responder)) as Box<dyn Work>;
        store.call_layer(L::NAME, call.map(work), budget);
    }

    /// The layer's memory of each region that the store leads, and that has had a request in this tenure. This wakes no
    /// region.
    pub fn memories(&self) -> Vec<(RegionId, Arc<L::Memory>)> {
        let memories = self.store.upgrade().map(|store| store.parts.layers.memories()).unwrap_or_default();
        memories.into_iter().filter_map(|(region, memory)| Some((region, memory.downcast().ok()?))).collect()
    }

    #[inline(never)]
    fn call_store(
        &self,
        store: &StoreHandle,
        call: Call<L::Request>,
        budget: Option<Arc<dyn MemoryBudget>>,
        responder: Responder<Result<L::Answer, RequestError>>,
    ) {
        let env = &store.parts.env;
        if let Some(error) = env.kind.check(L::NAME).err().or_else(|| env.status.refusal()) {
            return responder.respond(Err(error));
        }
        if !call.is_for_store() {
            return self.layer.enqueue(call, store.now(), responder);
        }
        let mut room = AnswerRoom::new(budget);
        self.layer.serve_store(call, Box::new(move |bytes| room.take(bytes)), responder);
    }

    fn call_encoded(&self, call: Call<Bytes>, responder: Responder<Result<Bytes, RequestError>>) {
        match L::Request::decode(call.request.clone()) {
            Ok(request) => {
                let encode = |answer: Result<L::Answer, _>| responder.respond(answer.map(|answer| answer.encode()));
                self.call(call.map(|_| request), Responder::new(encode));
            }
            Err(error) => responder.respond(Err(error.into())),
        }
    }
}

impl StoreHandle {
    /// The kind of the store's cluster, as far as the store knows it.
    pub fn kind(&self) -> ClusterKind {
        self.parts.env.kind.get()
    }

    /// Gives the store its layer. The layer serves when the store's [kind](Self::kind) has the layer's name. Before
    /// this call, a store that is not raw splits no region.
    ///
    /// # Panics
    /// When the store has a layer already.
    pub fn attach_layer<L: Layer>(&self, layer: L) -> LayerHandle<L> {
        layer.attach(self.parts.layers.local());
        let handle = LayerHandle { store: self.downgrade(), layer: Arc::new(layer) };
        let own = handle.clone();
        self.parts.layers.attach(Attached {
            row_of: L::row,
            is_costly_border: L::is_costly_border,
            encoded: Box::new(move |call, responder| own.call_encoded(call, responder)),
            make_handover: Handover::maker(Arc::clone(&handle.layer)),
        });
        handle
    }

    /// Gives the store a log for its slow requests. Only the first call counts.
    #[doc(hidden)]
    pub fn attach_slow_log(&self, log: Arc<SlowLog>) {
        self.parts.layers.slow_log.get_or_init(|| log);
    }

    /// That log.
    #[doc(hidden)]
    pub fn slow_log(&self) -> Option<&Arc<SlowLog>> {
        self.parts.layers.slow_log.get()
    }

    /// See [`Local::tap`](layer::Local::tap). A store without a layer feeds taps too.
    pub fn tap(&self, tap: Weak<dyn Tap>) {
        self.parts.env.taps.add(tap);
    }

    /// [`LayerHandle::call`] for a caller that does not know the layer's type: request and answer are in the layer's
    /// encoding. Without a layer, a call [for the store](Call::is_for_store) is a [poll for
    /// notices](Self::poll_notices).
    pub fn call_encoded(&self, call: Call<Bytes>, responder: Responder<Result<Bytes, RequestError>>) {
        match self.parts.layers.encoded() {
            Some(serve) => serve(call, responder),
            None if call.is_for_store() => self.poll_notices(&call.request, responder),
            None => responder.respond(Err(RequestError::Invalid { reason: format!("the store {HAS_NO_LAYER}") })),
        }
    }

    /// Answers a poll of a watch of raw keys, when the watch has news, or after a second (W17). Request and answer are
    /// the encoded messages `NoticePoll` and `NoticeAnswer`.
    pub fn poll_notices(&self, poll: &[u8], responder: Responder<Result<Bytes, RequestError>>) {
        self.parts.notices.poll(poll, responder);
    }

    /// The nearest key at or below this one that may be a border: its row, or in a raw store the key itself (T7).
    /// `None` if the key belongs to no row.
    pub fn border(&self, key: &Bytes) -> Option<Bytes> {
        self.parts.layers.border(key)
    }

    /// See [`Host::led`](layer::Host::led).
    pub fn led(&self, from: &[u8], limit: usize) -> Vec<Led> {
        let led = |RegionView { descriptor: region, term, .. }| Led {
            term,
            keys: self.region_size(region.id).unwrap_or_default().keys,
            written_keys: self.region_flow(region.id).unwrap_or_default().written_keys,
            region,
        };
        self.parts.regions.table().led_from(from, limit).into_iter().map(led).collect()
    }

    /// See [`Host::space`](layer::Host::space).
    pub fn space(&self, region: RegionId) -> Space {
        Space {
            bytes: self.region_size(region).unwrap_or_default().bytes,
            default_bytes: self.parts.regions.flows().get(region).map_or(0, |counters| counters.value_bytes()),
            is_disk_short: self.scarce_bytes().is_some(),
        }
    }

    /// See [`Host::scarce_bytes`](layer::Host::scarce_bytes).
    pub fn scarce_bytes(&self) -> Option<u64> {
        let disk = self.disk();
        (disk.available < disk.capacity / 10).then_some(disk.available)
    }

    /// See [`Host::may_wait_for_space`](layer::Host::may_wait_for_space).
    pub fn may_wait_for_space(&self) -> bool {
        self.parts.disk.accounts().may_delay_writes()
    }

    fn call_layer(&self, kind: &str, call: Call<Box<dyn Work>>, budget: Option<Arc<dyn MemoryBudget>>) {
        let region = call.header.region_id;
        // The layer may run on this thread. Its panic would leave latches held for ever.
        let outcome = catch(|| self.parts.layers.call(kind, call, AnswerRoom::new(budget)));
        self.parts.supervisor.check(outcome.map(Ok), region);
    }
}
