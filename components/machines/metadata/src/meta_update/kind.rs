//! Decides the *kind* of a cluster: whether it holds raw or transactional keys. A cluster is *open* until the first
//! decision, which is one write of the cluster record. The kind never changes afterwards (T21).

use types::{ClusterKind, StoreId};

use super::MetaUpdate;
use crate::contract::error::CoordinatorError;
use crate::records::record::Record;

impl MetaUpdate<'_> {
    /// Returns the kind that the cluster would have after a request for the kind `wanted`.
    pub(super) fn kind_after(&self, wanted: ClusterKind) -> Result<ClusterKind, CoordinatorError> {
        match (self.meta.cluster.kind, wanted) {
            (kind @ ClusterKind::Open, ClusterKind::Layer(_)) if wanted != ClusterKind::TXN => {
                Err(CoordinatorError::WrongKind { kind, reason: format!("it can become raw or txn, but not {wanted}") })
            }
            (ClusterKind::Open, wanted) => Ok(wanted),
            (kind, _) => Ok(kind),
        }
    }

    /// Records a kind that [`kind_after`](Self::kind_after) has returned, and returns it.
    pub(super) fn set_kind(&mut self, kind: ClusterKind) -> ClusterKind {
        if kind != self.meta.cluster.kind {
            assert_eq!(self.meta.cluster.kind, ClusterKind::Open, "T21: a cluster has one kind for life");
            self.meta.cluster.kind = kind;
            self.write(&Record::Cluster(self.meta.cluster));
        }
        kind
    }

    /// Returns the kind that the cluster would have after a store of the kind `wanted` has joined. Refuses a store that
    /// does not fit.
    pub(super) fn kind_with(&self, store: StoreId, wanted: ClusterKind) -> Result<ClusterKind, CoordinatorError> {
        let kind = self.kind_after(wanted)?;
        if kind.fits(wanted) {
            return Ok(kind);
        }
        let rest_of_advice = match wanted {
            // A release without transactions reports no kind, which counts as raw.
            ClusterKind::Raw => "; upgrade it first if its release has no --api",
            // The etcd port asks for transactions too.
            _ => " and without --etcd-addr (etcd.addr)",
        };
        let reason = format!(
            "store {store} asks for kind {wanted}, and a cluster keeps its kind for life: start the store without --api \
             (storage.api){rest_of_advice}"
        );
        Err(CoordinatorError::WrongKind { kind, reason })
    }
}
