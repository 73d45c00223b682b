//! Finds the kind of a cluster (T21), its level (C17), and its barriers (service GC safe points).

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use overview::collection::GcState;
use overview::upgrade::Upgrade;
use types::ClusterKind;

use super::cluster::{AdminClient, read};
use super::error::{AskError, Whom};
use super::probe::STATUS_TIMEOUT;
use crate::http::Method;

/// Most stores that are asked for the kind. One answer is enough.
const ASKED_STORES: usize = 8;

impl AdminClient {
    /// What the cluster stores. Under TiKV's `pd-server` and under a coordinator of an earlier release the stores tell
    /// it. A cluster whose processes name no kind is raw.
    ///
    /// # Errors
    /// See [`pd`](Self::pd).
    pub async fn kind(&self) -> Result<ClusterKind, AskError> {
        let cluster = self.pd_if_known("/cluster").await?;
        self.is_limited.get_or_init(|| cluster.as_ref().is_some_and(|cluster| cluster["is_caller_limited"] == true));
        if let Some(kind) = cluster.as_ref().and_then(|cluster| cluster["kind"].as_str()) {
            let unknown = || AskError::Answer { who: Whom::Pd, problem: format!("{kind:?} is no kind of cluster") };
            return ClusterKind::from_name(kind).ok_or_else(unknown);
        }
        let mut stores = self.stores().await?;
        let quick = self.with_timeout(STATUS_TIMEOUT);
        stores.sort_by_key(|store| store.store.state_name != "Up");
        let mut answers = FuturesUnordered::new();
        for store in stores.iter().take(ASKED_STORES) {
            answers.push(quick.at_store(store, Method::Get, "/status", None));
        }
        while let Some(answer) = answers.next().await {
            // A store that starts does not know its cluster yet.
            if let Some(status) = answer.ok().filter(|status| status["store_id"].is_u64()) {
                return Ok(status["kind"].as_str().and_then(ClusterKind::from_name).unwrap_or_default());
            }
        }
        Ok(ClusterKind::Raw)
    }

    /// Whether [`kind`](Self::kind) has learnt that the caller may not read all keys.
    pub fn is_caller_limited(&self) -> bool {
        self.is_limited.get() == Some(&true)
    }

    /// The barriers, and the kind where the coordinator knows one.
    ///
    /// # Errors
    /// See [`pd`](Self::pd).
    pub async fn gc_state(&self) -> Result<GcState, AskError> {
        self.pd_if_known("/gc/safepoint").await?.map_or(Ok(GcState::default()), |answer| read(Whom::Pd, answer))
    }

    /// The levels of the cluster and its stores. `None` from pd-server, and from an earlier release.
    ///
    /// # Errors
    /// When the coordinator does not answer.
    pub async fn upgrade(&self) -> Result<Option<Upgrade>, AskError> {
        self.pd_if_known("/upgrade").await?.map(|answer| read(Whom::Pd, answer)).transpose()
    }

    /// `None` from an earlier release that does not have the path.
    pub(super) async fn pd_if_known(&self, path: &str) -> Result<Option<serde_json::Value>, AskError> {
        match self.pd(Method::Get, path, None).await {
            Err(AskError::Stranger { .. } | AskError::Refused { status: 404 | 501, .. }) => Ok(None),
            answer => answer.map(Some),
        }
    }
}
