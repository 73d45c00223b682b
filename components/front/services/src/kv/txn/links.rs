//! The way from a store's tasks to the regions. The store's own regions need neither the coordinator nor the network.

use std::future::ready;
use std::sync::Arc;

use client::layer::GrpcLinks;
use layer::{Call, Executor, Host, Led, Links, Reply, Space};
use mvcc::{Answer, Mvcc, Request};
use region::Role;
use routes::Seek;
use store::{LayerHandle, StoreHandle};
use types::{Peer, RegionDescriptor, RegionId, StoreId};

use crate::kv::moves::ask;

/// The way of transactions to the other stores. The generic code of the links is compiled where this cast stands.
#[inline(never)]
pub fn links_of_transactions(links: GrpcLinks) -> Arc<dyn Links<Mvcc>> {
    Arc::new(links)
}

/// A store's view of the cluster: its own regions by `layer`, and all other regions by `others`.
pub(super) fn store_host(
    store: &StoreHandle,
    layer: &LayerHandle<Mvcc>,
    others: Arc<dyn Links<Mvcc>>,
    executor: Arc<dyn Executor>,
) -> Host<Mvcc> {
    Host::new(executor, Arc::new(StoreLinks { store: store.clone(), layer: layer.clone(), others }))
}

struct StoreLinks {
    store: StoreHandle,
    layer: LayerHandle<Mvcc>,
    others: Arc<dyn Links<Mvcc>>,
}

impl Links<Mvcc> for StoreLinks {
    fn locate(&self, seek: Seek<'_>) -> Reply<(RegionDescriptor, Option<Peer>)> {
        let view = match seek {
            Seek::At(key) => self.store.region_at(key),
            Seek::Before(end) => self.store.region_before(end),
        };
        // A follower may have been removed, and would then name the same old region at each try.
        match view.filter(|view| view.role == Role::Leader && seek.fits(&view.descriptor.range)) {
            Some(view) => Box::pin(ready(Ok(((*view.descriptor).clone(), Some(view.peer))))),
            None => self.others.locate(seek),
        }
    }

    fn send(&self, to: StoreId, call: Call<Request>) -> Reply<Answer> {
        if to != self.store.ident().store {
            return self.others.send(to, call);
        }
        let layer = self.layer.clone();
        Box::pin(ask(move |responder| layer.call(call, responder)))
    }

    fn nearest(&self, region: &RegionDescriptor) -> Option<Peer> {
        Some(self.store.region(region.id)?.peer)
    }

    fn led(&self, from: &[u8], limit: usize) -> Vec<Led> {
        self.store.led(from, limit)
    }

    fn space(&self, region: RegionId) -> Space {
        self.store.space(region)
    }

    fn scarce_bytes(&self) -> Option<u64> {
        self.store.scarce_bytes()
    }
}
