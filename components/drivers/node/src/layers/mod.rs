//! A layer at a member of a static cluster: the [`Host`] for its calls, and the [`Tasks`] that the host starts.
//!
//! Invariants:
//! - A call for this member's own store is not encoded. Other calls travel as [`RegionRequest::Layer`], so every
//!   [`Network`] carries them.
//! - A host does not keep its store open, so a layer may keep a host.
//!
//! [`RegionRequest::Layer`]: crate::serve::request::RegionRequest::Layer

mod links;
mod tasks;

use std::sync::Arc;

use layer::{Executor, Host, Layer};
use store::StoreHandle;

use self::links::MemberLinks;
pub use self::tasks::{Tasks, executor};
pub(crate) use crate::members::AnyHost;
pub use crate::members::AnyLayer;
use crate::members::{MemberStatus, Network};
use crate::route::Routing;

impl AnyLayer {
    /// `make` gives the layer for each store that is opened.
    pub fn new<L: Layer>(make: impl Fn() -> L + Send + Sync + 'static) -> Self {
        let attach = move |store: &StoreHandle,
                           network: &Arc<dyn Network>,
                           status: &MemberStatus,
                           executor: Arc<dyn Executor>|
              -> AnyHost {
            let links = MemberLinks::new(store, make(), network, status, &executor);
            Box::new(Host::<L>::new(executor, Arc::new(links)))
        };
        Self { name: L::NAME, row: L::row, attach: Arc::new(attach) }
    }

    /// Attaches a new layer to a store.
    pub(crate) fn attach(&self, routing: &Routing, executor: Arc<dyn Executor>) -> AnyHost {
        (self.attach)(&routing.store, &routing.network, &routing.status, executor)
    }
}
