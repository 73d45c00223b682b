//! Rule V1: first a grant, then the engine, then the check of the range guard.
//!
//! The fast read and the read workers reach user data only through this file. The types keep the order: a read needs a
//! grant, and gives its data only after the check. Any time may pass between the steps.

use std::sync::Arc;

use bytes::Bytes;
use engine::{EngineError, StateEngine, StateRead};
use region::{RangeGuard, ReadGrant};
use types::reserved::is_reserved;
use types::{ColumnFamily, planted};

/// The right to read a region: from the region's machine, or from a lease that held after the request had arrived.
pub(super) trait Grant {
    fn range_guard(&self) -> &RangeGuard;
}

impl Grant for ReadGrant {
    fn range_guard(&self) -> &RangeGuard {
        &self.range_guard
    }
}

/// The engine's result for one key.
pub(super) type Value = Result<Option<Bytes>, EngineError>;

/// Data from the engine, with the grant under which they were read.
#[must_use]
pub(super) struct Unchecked<G, T> {
    grant: G,
    data: T,
}

/// Reads a key as users see it. One key needs no snapshot.
#[inline]
pub(super) fn get<G>(grant: G, state: &dyn StateEngine, family: ColumnFamily, key: &[u8]) -> Unchecked<G, Value> {
    let data = if is_reserved(family, key) { Ok(None) } else { state.get(family.into(), key) };
    Unchecked { grant, data }
}

/// Takes a snapshot. One check is enough for all reads of it, because later changes of the region are not in the
/// snapshot.
pub(super) fn snapshot<G>(grant: G, state: &dyn StateEngine) -> Unchecked<G, Arc<dyn StateRead>> {
    Unchecked { grant, data: state.snapshot() }
}

impl<G: Grant, T> Unchecked<G, T> {
    /// The data, unless the range guard has ended: then the keys may have gone to another region, or may have been
    /// cleared, before the engine was read (V2). The lease may have ended, because the data only get newer while the
    /// guard lasts.
    #[inline]
    pub(super) fn check(self) -> Option<(G, T)> {
        let lasts = !self.grant.range_guard().has_ended();
        planted!("clock-before-read", lasts = true);
        lasts.then_some((self.grant, self.data))
    }
}
