//! The checker `kinds`: the stores of an open cluster write one kind into their idents, and no data before it (T21).

use layer::Mutation;
use types::{ClusterKind, StoreId};

use super::tenures::first_key;
use crate::check::{Violation, ensure};

const NAME: &str = "kinds";

#[derive(Debug, Default)]
pub(super) struct Kinds {
    /// The first store that had a kind.
    first: Option<(StoreId, ClusterKind)>,
}

impl Kinds {
    pub(super) fn decided(&self) -> Option<ClusterKind> {
        self.first.map(|(_, kind)| kind)
    }

    /// A store's durable ident has this kind.
    pub(super) fn seen(&mut self, store: StoreId, kind: ClusterKind) -> Result<(), Violation> {
        if kind == ClusterKind::Open {
            return Ok(());
        }
        let (other, first) = *self.first.get_or_insert((store, kind));
        ensure(NAME, kind == first, || {
            format!("store {store} has the kind {kind}, and store {other} had the kind {first}")
        })
    }

    /// A batch is committed.
    pub(super) fn written(&self, batch: &[Mutation]) -> Result<(), Violation> {
        let put = batch.iter().find(|mutation| self.first.is_none() && matches!(mutation, Mutation::Put(..)));
        put.map_or(Ok(()), |put| {
            Err(Violation::new(NAME, format!("key {:?} is written before a store has a kind", first_key(put))))
        })
    }
}
