//! Routes the requests of a store's own transactional client to the regions' leaders. For regions that this store
//! leads, it needs neither the coordinator (PD) nor the network.

use std::future::ready;
use std::sync::Arc;

use client::layer::GrpcLinks;
use layer::{Call, Executor, Host, Led, Links, Reply, Space};
use mvcc::{Answer, Mvcc, Request};
use region::Role;
use routes::Seek;
use store::{LayerHandle, StoreHandle};
use types::{KeyRange, Peer, RegionDescriptor, RegionId, StoreId};

use crate::kv::moves::ask;

/// Turns the gRPC connections to other stores into a trait object. This function exists for speed in the profile `dev`.
/// The generic code behind the trait object is compiled in the crate that makes the conversion. This crate is optimised
/// in that profile, and the calling crate is not.
#[inline(never)]
pub fn links_of_transactions(links: GrpcLinks) -> Arc<dyn Links<Mvcc>> {
    Arc::new(links)
}

/// Returns the `Host` by which a store calls regions: its own through `layer`, and all others through `others`.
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
        // Trust the local view only at a leader. A follower may have been removed, and would then return the same
        // outdated region at each retry.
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

    fn may_wait_for_space(&self) -> bool {
        self.store.may_wait_for_space()
    }

    fn scarce_part(&self, region: RegionId) -> Option<KeyRange> {
        self.store.scarce_part(region)
    }
}
