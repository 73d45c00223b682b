//! Automatic splits of regions: when, where, and with which ids.
//!
//! [`flow`] counts the reads and writes of each region. From time to time the checker looks at the regions that the
//! store leads:
//! - If a region had enough writes since the last look, the checker asks the engine for its estimated size. A region
//!   that is too large or has too many keys is split ([`size`]).
//! - A region with too many requests is split at a key that divides its recent requests into two halves (`load`), if
//!   there is such a key.
//!
//! The split keys then wait for ids from the source of ids ([`ids`]), and are proposed under the epoch for which they
//! were chosen. A region that has changed in the meantime refuses the split, and the checker looks at it again.
//!
//! A look never reads a whole region: it costs a few dozen seeks, and one pass has a bounded number of looks. After its
//! looks, a pass frees the space of deleted data, on leaders and followers alike (`reclaim`).
//!
//! Reading order: [`config`], [`flow`], `samples`, [`size`], `load`, [`ids`], `checker`, `requests`, `quiet`, `reclaim`.

pub(crate) mod checker;
pub mod config;
pub mod flow;
pub mod ids;
pub(crate) mod load;
pub(crate) mod quiet;
mod reclaim;
mod requests;
pub(crate) mod samples;
pub mod size;

use std::sync::Arc;

use parking_lot::RwLock;
use types::seed::Seed;

use self::flow::Flows;
use self::ids::SplitIds;

/// What a store keeps for splitting its regions.
pub(crate) struct Splits {
    pub(crate) flows: Flows,
    ids: RwLock<Option<Arc<dyn SplitIds>>>,
}

impl Splits {
    /// Starts without counts and without a source of ids. `seed` decides which requests are sampled.
    pub(crate) fn new(seed: Seed) -> Self {
        Self { flows: Flows::new(seed), ids: RwLock::new(None) }
    }

    /// The source of ids, if there is one.
    pub(crate) fn ids(&self) -> Option<Arc<dyn SplitIds>> {
        self.ids.read().clone()
    }

    pub(crate) fn attach(&self, ids: Arc<dyn SplitIds>) {
        *self.ids.write() = Some(ids);
    }
}
