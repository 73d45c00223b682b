//! The store as its layer sees it outside of a turn.

use std::sync::{Arc, Weak};

use engine::{EngineError, StateRead};
use layer::{Cover, CoverChanges, Local, Tap};
use types::{KeyRange, StoreId};

use super::Layers;
use super::cover::LeaseCover;

/// A look for the stores of a range visits at most so many regions.
const MAX_VISITED_REGIONS: usize = 1024;

/// Does nothing after the store's end.
pub(super) struct LocalStore(pub(super) Weak<Layers>);

/// The cover of a store that has ended.
struct Empty;

impl Cover for Empty {
    fn advance(&mut self) -> CoverChanges {
        CoverChanges::default()
    }
}

impl Local for LocalStore {
    fn tap(&self, tap: Weak<dyn Tap>) {
        if let Some(layers) = self.0.upgrade() {
            layers.env.taps.add(tap);
        }
    }

    fn cover(&self) -> Box<dyn Cover> {
        match self.0.upgrade() {
            Some(layers) => Box::new(LeaseCover::new(&layers)),
            None => Box::new(Empty),
        }
    }

    fn snapshot(&self) -> Option<Arc<dyn StateRead>> {
        let layers = self.0.upgrade()?;
        layers.env.status.refusal().is_none().then(|| layers.env.engines.state.snapshot())
    }

    fn report_unreadable(&self, keys: &KeyRange, error: &EngineError) -> bool {
        self.0.upgrade().is_some_and(|layers| layers.reads.repair().mark(Some(keys), error))
    }

    fn run(&self, is_long: bool, job: Box<dyn FnOnce() + Send>) {
        match self.0.upgrade() {
            Some(layers) if is_long => layers.reads.run_later(job),
            Some(layers) => layers.reads.run_soon(job),
            None => {}
        }
    }

    fn run_here(&self, keys: usize, job: Box<dyn FnOnce() + Send>) {
        if let Some(layers) = self.0.upgrade() {
            // With a limit of zero keys, no job runs here.
            layers.reads.run_here(keys.max(1), job);
        }
    }

    fn region_at(&self, key: &[u8]) -> Option<KeyRange> {
        Some(self.0.upgrade()?.regions.table().at(key)?.descriptor.range.clone())
    }

    fn stores_in(&self, range: &KeyRange) -> Vec<StoreId> {
        let Some(layers) = self.0.upgrade() else { return Vec::new() };
        let table = layers.regions.table();
        table.hosts_in(range, MAX_VISITED_REGIONS).unwrap_or_else(|| table.hosts()).into_iter().collect()
    }
}
