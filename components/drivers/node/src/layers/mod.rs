//! A layer at a member of a static cluster: the [`Host`] for its calls, and the [`Tasks`] that the host starts.
//!
//! Invariants:
//! - A call for this member's own store is not encoded. Other calls travel as [`RegionRequest::Layer`], so every
//!   [`Network`](crate::members::Network) carries them.
//! - A host does not keep its store open, so a layer may keep a host.
//!
//! [`RegionRequest::Layer`]: crate::serve::request::RegionRequest::Layer

mod links;
mod tasks;

use std::any::Any;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use layer::{Executor, Host, Layer};
use types::{ClusterKind, LayerName};

use self::links::MemberLinks;
pub use self::tasks::Tasks;
use crate::error::Error;
use crate::route::Routing;

/// The [`Host`] of a layer, without its type.
pub(crate) type AnyHost = Box<dyn Any + Send + Sync>;

type Attach = dyn Fn(&Routing, Arc<dyn Executor>) -> AnyHost + Send + Sync;

/// A layer without its type, as a configuration holds it.
#[derive(Clone)]
pub struct AnyLayer {
    name: &'static str,
    row: fn(&[u8]) -> Option<&[u8]>,
    attach: Arc<Attach>,
}

impl AnyLayer {
    /// `make` gives the layer for each store that is opened.
    pub fn new<L: Layer>(make: impl Fn() -> L + Send + Sync + 'static) -> Self {
        let attach = move |routing: &Routing, executor: Arc<dyn Executor>| -> AnyHost {
            let links = MemberLinks::new(routing, routing.store.attach_layer(make()));
            Box::new(Host::<L>::new(executor, Arc::new(links)))
        };
        Self { name: L::NAME, row: L::row, attach: Arc::new(attach) }
    }

    /// The kind of a cluster with this layer.
    ///
    /// # Errors
    /// `Config`, when the layer's name is not allowed.
    pub fn kind(&self) -> Result<ClusterKind, Error> {
        LayerName::new(self.name).map(ClusterKind::Layer).ok_or_else(|| {
            Error::Config(format!(
                "Layer::NAME is {:?}: give 1 to {} lower-case letters, digits, - and _, and neither raw nor open",
                self.name,
                LayerName::MAX_BYTES
            ))
        })
    }

    /// Checks that a cluster can have this layer and these first borders (T7).
    ///
    /// # Errors
    /// `Config`, when the layer's name is not allowed, or a key is not a row.
    pub fn check(&self, split_keys: &[Bytes]) -> Result<(), Error> {
        self.kind()?;
        let Some(key) = split_keys.iter().find(|key| (self.row)(key) != Some(&key[..])) else { return Ok(()) };
        let (key, name) = (key.escape_ascii(), self.name);
        Err(Error::Config(format!("the split key \"{key}\" is not a row of the layer {name}: give whole rows")))
    }

    /// Attaches a new layer to a store. `seed` decides the host's random numbers.
    pub(crate) fn attach(&self, routing: &Routing, seed: u64) -> (AnyHost, Tasks) {
        let (executor, tasks) = tasks::executor(routing.timers.clone(), seed);
        ((self.attach)(routing, executor), tasks)
    }
}

impl fmt::Debug for AnyLayer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}
