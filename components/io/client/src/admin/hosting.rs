//! The coordinator inside the stores: its voters and its leader, and the commands that put it there.

use overview::hosting::{Hosting, Mode};
use serde::{Deserialize, Serialize};
use serde_json::json;
use types::{ClusterKind, StoreId};

use super::cluster::{AdminClient, hosted_cluster, read};
use super::error::{AskError, Whom};
use crate::http::{Method, Receiver};

const COORDINATOR: &str = "/raftyard/coordinator";

/// The answer to [`AdminClient::init`].
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub struct Founding {
    /// The cluster of the server.
    pub cluster_id: u64,
    /// Whether this call has founded the cluster.
    pub founded: bool,
}

/// The answer to [`AdminClient::move_in`].
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct MoveIn {
    /// The stores with the first voters of the system region.
    pub voters: Vec<u64>,
    /// Where clients and stores reach them.
    pub addresses: Vec<String>,
}

impl AdminClient {
    /// Where the coordinator runs: the view of its leader, or else the view of a server that has joined the cluster.
    ///
    /// # Errors
    /// When no address answers.
    pub async fn hosting(&self) -> Result<Hosting, AskError> {
        let mut best = Err(AskError::NoPd);
        let mut unanswered = Vec::new();
        let rank = |view: &Result<Hosting, AskError>| {
            view.as_ref().ok().map(|view| (view.mode == Mode::Hosted, view.mode != Mode::Empty))
        };
        let mut cluster = self.first_cluster.get().copied();
        for (place, address) in self.pd.iter().enumerate() {
            let view = self.hosting_at(address).await;
            if let Some(failure) = view.as_ref().err().and_then(AskError::unanswered) {
                unanswered.push(failure.clone());
                continue;
            }
            let named = view.as_ref().ok().and_then(hosted_cluster);
            if place > 0 && cluster.zip(named).is_some_and(|(own, named)| own != named) {
                continue;
            }
            cluster = cluster.or(named);
            if let Some(named) = named.filter(|_| place == 0) {
                self.first_cluster.get_or_init(|| named);
            }
            let leader = view.as_ref().ok().filter(|view| view.leader != view.store_id);
            if let Some(leader) = leader.and_then(|view| view.address_of(view.leader?))
                && let Ok(own) = self.hosting_at(leader).await
                // The address of the membership list may belong to another cluster by now.
                && own.serving.is_some()
                && view.as_ref().is_ok_and(|view| view.cluster_id == own.cluster_id)
            {
                return Ok(own);
            }
            if view.as_ref().is_ok_and(|view| view.serving.is_some()) {
                return view;
            }
            if rank(&view) >= rank(&best) {
                best = view;
            }
        }
        match best {
            Err(AskError::NoPd) => Err(AskError::of_addresses(unanswered).unwrap_or(AskError::NoPd)),
            best => best,
        }
    }

    pub(super) async fn hosting_at(&self, address: &str) -> Result<Hosting, AskError> {
        match self.ask(Receiver::default(), address, Method::Get, COORDINATOR, None).await {
            // A coordinator in a process of its own does not have this path.
            Err(AskError::Stranger { .. } | AskError::Refused { status: 404, .. }) => Ok(Hosting::default()),
            answer => read(Whom::Pd, answer?),
        }
    }

    /// Lets a seed found a cluster, with these replicas and this kind, or with those of its settings. The answer comes
    /// before the other stores have joined. A server that is in a cluster changes nothing.
    ///
    /// # Errors
    /// When no address can be reached, or the seed refuses.
    pub async fn init(&self, replicas: Option<u32>, kind: Option<ClusterKind>) -> Result<Founding, AskError> {
        let mut body = replicas.map_or_else(|| json!({}), |replicas| json!({ "replicas": replicas }));
        // Earlier releases refuse the field, also when it is null.
        if let Some(kind) = kind {
            body["api"] = kind.name().into();
        }
        read(Whom::Pd, self.at_pd(Method::Post, "/raftyard/init", Some(body)).await?)
    }

    /// Lets a voter of the hosted coordinator lead. The answer may come before the store leads.
    ///
    /// # Errors
    /// See [`pd`](Self::pd).
    pub async fn transfer_coordinator(&self, store: StoreId) -> Result<(), AskError> {
        self.at_pd(Method::Post, &format!("{COORDINATOR}/transfer/{store}"), None).await.map(drop)
    }

    /// Lets the single coordinator move into the stores, and waits a few seconds for a store to lead. It may be
    /// repeated.
    ///
    /// # Errors
    /// The status 503 while no store leads yet; see also [`pd`](Self::pd).
    pub async fn move_in(&self) -> Result<MoveIn, AskError> {
        read(Whom::Pd, self.at_pd(Method::Post, &format!("{COORDINATOR}/move-in"), None).await?)
    }
}
