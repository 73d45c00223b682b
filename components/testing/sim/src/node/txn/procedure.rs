//! A procedure for the scenes of groups.

use bytes::Bytes;
use txn::{Answering, Leases, Procedure, Transaction};
use types::KeyRange;

/// Answers with the keys from `a` to `c`, and writes nothing.
pub(crate) const LIST: Procedure = Procedure { number: 100, adds_no_data: false, run: list };

pub(crate) fn listed() -> KeyRange {
    KeyRange::new("a", "d")
}

fn list<'a>(_: &'a Leases, txn: &'a Transaction, _: Bytes) -> Answering<'a> {
    Box::pin(async { Ok(txn.scan(listed(), usize::MAX).await?.into_iter().flat_map(|(key, _)| key).collect()) })
}
