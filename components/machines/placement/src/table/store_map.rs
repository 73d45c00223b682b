//! A map by store, for the figures that a decision reads for each store of the cluster.

use rustc_hash::FxBuildHasher;
use types::StoreId;

/// No decision may depend on the order of its entries.
#[expect(clippy::disallowed_types, reason = "the hash has no random seed, and a tree is too slow at 1,000 stores")]
pub(crate) type StoreMap<T> = std::collections::HashMap<StoreId, T, FxBuildHasher>;
