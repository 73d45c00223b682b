//! How a layer's calls reach the members of a static cluster.

use std::future::ready;
use std::sync::Arc;

use futures::FutureExt;
use futures::channel::oneshot;
use layer::{Call, Executor, Layer, Led, Links, Reply, Space, Wire};
use routes::Seek;
use store::{LayerHandle, StoreHandle, StoreState, WeakStoreHandle};
use types::{KeyRange, Peer, RegionDescriptor, RegionId, RequestError, Responder, StoreId};

use crate::members::{MemberStatus, Network, Sealed};
use crate::route::find;
use crate::serve::request::{RegionRequest, RegionResponse};

/// The links of one member. Regions are found in the table of the member's own store, or else at the coordinator.
pub(super) struct MemberLinks<L: Layer> {
    store: WeakStoreHandle,
    local: LayerHandle<L>,
    network: Arc<dyn Network>,
    status: MemberStatus,
    executor: Arc<dyn Executor>,
}

impl<L: Layer> MemberLinks<L> {
    /// Attaches the layer to the store.
    pub(super) fn new(
        store: &StoreHandle,
        layer: L,
        network: &Arc<dyn Network>,
        status: &MemberStatus,
        executor: &Arc<dyn Executor>,
    ) -> Self {
        let network = Arc::clone(network);
        let status = status.clone();
        let executor = Arc::clone(executor);
        Self { store: store.downgrade(), local: store.attach_layer(layer), network, status, executor }
    }

    /// The member's store, or a final error.
    fn store(&self) -> Result<StoreHandle, RequestError> {
        if let Some(failure) = self.status.failure() {
            return Err(RequestError::stopped(&failure));
        }
        let is_open = |store: &StoreHandle| !matches!(store.state(), StoreState::Failed | StoreState::Stopped);
        self.store.upgrade().filter(is_open).ok_or_else(|| RequestError::closed("take a new host"))
    }
}

impl<L: Layer> Links<L> for MemberLinks<L> {
    fn locate(&self, seek: Seek<'_>) -> Reply<(RegionDescriptor, Option<Peer>)> {
        let unknown = RequestError::ServerIsBusy { reason: "no region is known to hold the key" };
        let view = self.store().map(|store| find(&store, seek));
        if let Ok(None) = view
            && let Some(coordinator) = self.status.coordinator()
        {
            return coordinator.locate(seek);
        }
        let view = view.and_then(|view| view.ok_or(unknown));
        Box::pin(ready(view.map(|view| ((*view.descriptor).clone(), view.leader))))
    }

    fn send(&self, to: StoreId, call: Call<L::Request>) -> Reply<L::Answer> {
        let region = call.header.region_id;
        let is_for_store = call.is_for_store();
        let check = |store: &StoreHandle| if is_for_store { Ok(()) } else { check_leader(store, region, to) };
        let checked = self.store().and_then(|store| match check(&store) {
            Err(_) if to == store.ident().store && L::suits_replica(&call.request) => Ok((store, true)),
            Err(RequestError::RegionNotFound { .. }) if self.status.coordinator().is_some() => Ok((store, false)),
            checked => checked.map(|()| (store, true)),
        });
        let (store, is_held) = match checked {
            Ok(checked) => checked,
            Err(error) => return Box::pin(ready(Err(error))),
        };
        // The executor and the stores may have different clocks.
        let timeout = call.deadline.map(|deadline| deadline.since(self.executor.now()));
        // A send fails when the caller has stopped waiting. That caller has reported an unknown outcome.
        let (sender, receiver) = oneshot::channel();
        if to == store.ident().store {
            let deadline = timeout.map(|timeout| store.now() + timeout);
            self.local.call(Call { deadline, ..call }, Responder::new(move |answer| drop(sender.send(answer))));
        } else {
            let Call { header, is_background, request, .. } = call;
            let request = RegionRequest::Layer { request: request.encode(), timeout, is_background };
            let responder = Responder::new(move |answer: Result<RegionResponse, RequestError>| {
                drop(sender.send(answer.and_then(decode)));
            });
            self.network.call(to, Sealed::new(store.ident(), (header, request)), responder);
        }
        let store = self.store.clone();
        Box::pin(receiver.map(move |answer| {
            let answer = answer.unwrap_or(Err(RequestError::Undetermined { reason: "the call was lost" }));
            if answer.as_ref().is_err_and(RequestError::is_retryable)
                && !is_for_store
                && let Some(store) = store.upgrade()
            {
                // This store's peer may sleep, and not know that its leader is gone.
                store.miss_leader(region);
            }
            match answer {
                // A network says "busy" of a store that it cannot reach, and no peer here hears of the next election.
                // So the host must ask another voter.
                Err(RequestError::ServerIsBusy { .. }) if !is_held => {
                    Err(RequestError::NotLeader { region, leader: None })
                }
                answer => answer,
            }
        }))
    }

    fn nearest(&self, region: &RegionDescriptor) -> Option<Peer> {
        Some(self.store.upgrade()?.region(region.id)?.peer)
    }

    fn led(&self, from: &[u8], limit: usize) -> Vec<Led> {
        self.store.upgrade().map_or_else(Vec::new, |store| store.led(from, limit))
    }

    fn space(&self, region: RegionId) -> Space {
        self.store.upgrade().map(|store| store.space(region)).unwrap_or_default()
    }

    fn scarce_part(&self, region: RegionId) -> Option<KeyRange> {
        self.store.upgrade()?.scarce_part(region)
    }
}

/// An answer that does not decode may belong to a write that has happened.
fn decode<A: Wire>(response: RegionResponse) -> Result<A, RequestError> {
    let answer = match response {
        RegionResponse::Layer(answer) => A::decode(answer).ok(),
        _ => None,
    };
    answer.ok_or(RequestError::Undetermined { reason: "the answer of the leader's store does not decode" })
}

/// Checks a host's route against the member's own peer, which hears of each election. A call to a guessed leader that
/// is dead would end with an unknown outcome.
fn check_leader(store: &StoreHandle, region: RegionId, to: StoreId) -> Result<(), RequestError> {
    match store.region(region).ok_or(RequestError::RegionNotFound { region })?.leader {
        Some(leader) if leader.store_id == to => Ok(()),
        Some(leader) => Err(RequestError::NotLeader { region, leader: Some(leader) }),
        None => {
            store.miss_leader(region);
            Err(RequestError::NotLeader { region, leader: None })
        }
    }
}
