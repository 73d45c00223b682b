//! Automatic splits of regions: when, where, and with which ids.
//!
//! [`flow`] counts the reads and writes of each region. From time to time the checker visits the regions that the
//! store leads:
//! - If a region had enough writes since the last measurement, the checker asks the engine for its estimated size. A
//!   region that is too large or has too many keys is split ([`size`]). So is a region whose snapshot does not fit the
//!   store's disk (D18).
//! - A region with too many requests is split at a key that divides its recent requests into two halves (`load`), if
//!   there is such a key. Where the layer calls that border costly, the region must be a bottleneck too (B12).
//!
//! The split keys then wait for ids from the source of ids ([`ids`]), and are proposed under the epoch for which they
//! were chosen. A region that has changed in the meantime refuses the split, and the checker visits it again.
//!
//! A measurement never reads a whole region: it costs a few dozen seeks, and one pass has a bounded number of them.
//! Afterwards a pass frees the space of deleted data, on leaders and followers alike (`reclaim`), and does so at
//! once where space is scarce (`scarce`).
//!
//! The checker is a client of the store: it asks for splits and merges through the handle, and no other part waits for
//! it.
//!
//! Reading order: [`config`], [`flow`], [`size`], `load`, [`ids`], `checker`, `quiet`, `reclaim`, `scarce`.

mod checker;
mod load;
mod quiet;
mod reclaim;
mod scarce;
pub mod size;

pub(crate) use self::checker::SplitChecker;
pub use crate::config::split as config;
pub use crate::env::ids;
pub use crate::regions::flow;
