//! The single coordinator's part of a move into the stores: `POST /raftyard/coordinator/move-in`.
//!
//! The request only seals the coordinator. One task delivers the sealed records, also after a restart, so a caller that
//! leaves cannot stop a move halfway.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::extract::State;
use axum::http::StatusCode;
use axum::middleware::from_fn_with_state;
use axum::routing::post;
use axum::{Json, Router};
use client::layer::TokioExecutor;
use client::{PdClient, PdConfig};
use coordinator::Coordinator;
use coordinator::discovery::{Decision, deliver};
use metadata::{Change, CoordinatorError, FirstRecords, Reply};
use net::Security;
use serde_json::json;
use services::access::Authorizer;
use slog::{Logger, info};
use tokio::sync::{oneshot, watch};
use tokio::time::{sleep, timeout};

use super::wire::GrpcWire;
use crate::http::Guard;
use crate::http::error::{Answer, refuse};
use crate::http::guard::keep_out;

/// How long a request waits for the first hosted leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(4);

/// A single coordinator that may move into its stores.
pub(crate) struct MoveIn {
    coordinator: Coordinator,
    security: Security,
    logger: Logger,
    successor: OnceLock<PdClient>,
    /// Becomes true when a hosted leader is known.
    has_moved: watch::Sender<bool>,
}

impl MoveIn {
    pub(crate) fn new(coordinator: Coordinator, security: Security, logger: Logger) -> Arc<Self> {
        let successor = OnceLock::new();
        let has_moved = watch::Sender::new(false);
        Arc::new(Self { coordinator, security, logger, successor, has_moved })
    }

    /// The path of `raftyard ctl coordinator move-in`.
    pub(crate) fn routes(self: &Arc<Self>, guard: Guard) -> Router {
        let move_in = post(move_in).layer(from_fn_with_state(guard, keep_out));
        Router::new().route("/raftyard/coordinator/move-in", move_in).with_state(Arc::clone(self))
    }

    /// A client of the hosted coordinator, once this one is sealed.
    pub(crate) fn successor(&self) -> Option<PdClient> {
        let sealed = self.coordinator.sealed()?;
        let connect = || {
            // Every server names the leader, and the first voters may have left since.
            let stores = sealed.stores.iter().filter(|store| store.is_live());
            let addresses = voter_addresses(&sealed).into_iter();
            let addresses = addresses.chain(stores.map(|store| store.description.address.clone()));
            let config =
                PdConfig { security: self.security.clone(), retries_denials: true, ..PdConfig::new(addresses) };
            PdClient::of_cluster(config, sealed.cluster, self.logger.clone())
        };
        Some(self.successor.get_or_init(connect).clone())
    }

    /// Waits until the coordinator is sealed, and sends its records to the first voters until one of them leads.
    pub(crate) async fn deliver(self: Arc<Self>, executor: TokioExecutor, authorizer: Authorizer) {
        let sealed = loop {
            match self.coordinator.sealed() {
                Some(sealed) => break sealed,
                None => sleep(placement::TICK).await,
            }
        };
        // Before the stores take over: they may get users, and would not tell this process (J18).
        authorizer.set_member(false);
        info!(self.logger, "the coordinator is sealed, and moves into the stores"; "voters" => ?voter_addresses(&sealed));
        let decision = Decision::from(FirstRecords::clone(&sealed));
        let (leader, _) = deliver(&GrpcWire::new(self.security.clone()), &executor, &decision, &self.logger).await;
        info!(self.logger, "the coordinator has moved: stop this process when stores and clients have the addresses of servers";
            "leader_store_id" => leader.store.0, "address" => &leader.address);
        self.has_moved.send_replace(true);
    }

    async fn seal(&self) -> Result<(), CoordinatorError> {
        let (tell, told) = oneshot::channel();
        self.coordinator.request(Change::Seal { reply: Reply::new(move |outcome| drop(tell.send(outcome))) });
        told.await.unwrap_or(Err(CoordinatorError::Undetermined))
    }
}

/// The addresses of the first voters.
pub(crate) fn voter_addresses(sealed: &FirstRecords) -> Vec<String> {
    let record = |id| sealed.stores.iter().find(|store| store.description.id == id);
    let voters = sealed.system.peers.iter().filter_map(|peer| record(peer.store_id));
    voters.map(|store| store.description.address.clone()).collect()
}

async fn move_in(State(this): State<Arc<MoveIn>>) -> Answer {
    if this.coordinator.sealed().is_none() {
        this.seal().await?;
    }
    let mut has_moved = this.has_moved.subscribe();
    let has_moved = timeout(LEADER_TIMEOUT, has_moved.wait_for(|has_moved| *has_moved)).await.is_ok();
    let sealed = this.coordinator.sealed();
    let addresses = sealed.as_deref().map(voter_addresses).unwrap_or_default();
    let Some(sealed) = sealed.filter(|_| has_moved) else {
        let words = format!(
            "the coordinator is sealed, and the stores have elected no leader yet: keep it running, and start most of {addresses:?}"
        );
        return Err(refuse(StatusCode::SERVICE_UNAVAILABLE, words));
    };
    let voters: Vec<u64> = sealed.system.peers.iter().map(|peer| peer.store_id.0).collect();
    Ok(Json(json!(client::admin::MoveIn { voters, addresses })))
}
