//! The policy at the coordinator's leader: `GET` and `POST /raftyard/auth` (J5, J8). Also the entrance of
//! `Compare` at each store, because a store that joins needs the record (J6).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{FromRequest, Query, Request, State};
use axum::http::StatusCode;
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use client::admin::{AUTH_PATH, AuthState};
use futures::future::join_all;
use metadata::{CoordinatorError, PolicyRecord, PolicyStamp, View};
use proto::cluster::policies_server::Policies;
use proto::cluster::{PolicyCopy, PrefixSizes, Prefixes};
use rights::{Change, ChangeError, Need, Policy};
use serde_json::json;
use services::access::{Access, random_secret};
use services::pd::bridge::Bridge;
use services::pd::forward;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout_at};
use tonic::{Code, Status};
use types::{ClusterKind, StoreId, level};

use super::{INTERVAL, PolicyKeeper};
use crate::http::Guard;
use crate::http::error::{HttpError, refuse};
use crate::http::guard::keep_out;

/// How long a change waits for the stores, and how long a question does.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(3);
const SHOW_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause before a store is asked again.
const PAUSE: Duration = Duration::from_millis(200);

/// Makes the changes of the policy, while this store leads the coordinator. Clones are the same.
#[derive(Clone)]
pub(crate) struct Changes {
    pub(super) keeper: PolicyKeeper,
    pub(super) bridge: Bridge,
    lease_prefix: String,
    /// Held from the reading of the policy to the write of the next one.
    turn: Arc<Mutex<()>>,
}

/// What the coordinator's records say.
struct Recorded {
    policy: PolicyRecord,
    level: u32,
    kind: ClusterKind,
    is_standby: bool,
    /// With their addresses. A store that joins is here before it is in a membership list.
    stores: Vec<(StoreId, String)>,
}

#[derive(serde::Deserialize)]
struct Condition {
    /// The etcd port asks as a store, and names the policy by which its caller is root.
    revision: Option<u64>,
}

#[derive(serde::Deserialize)]
struct Wanted {
    /// For a backup (J23).
    #[serde(default)]
    hashes: bool,
}

impl Changes {
    pub(crate) fn new(keeper: PolicyKeeper, bridge: Bridge, lease_prefix: String) -> Self {
        Self { keeper, bridge, lease_prefix, turn: Arc::default() }
    }

    pub(crate) fn routes(self, guard: Guard) -> Router {
        Router::new()
            .route(AUTH_PATH, get(show).post(change))
            .route_layer(from_fn_with_state(self.bridge.clone(), forward::request))
            .route_layer(from_fn_with_state(guard, keep_out))
            .with_state(self)
    }

    /// A former leader may have written a record, and told no store. So a leader without a copy looks too. Never ends.
    pub(crate) async fn follow_record(self) {
        loop {
            sleep(INTERVAL).await;
            if self.leads() {
                let _the_next_turn_repeats_it = self.reconcile().await;
            }
        }
    }

    pub(super) fn leads(&self) -> bool {
        self.keeper.hosted.leader().is_some_and(|leader| Some(leader.store) == self.keeper.id())
    }

    /// Makes a change of the leader's own, and spreads it. An error is the cause in words.
    pub(super) async fn amend(&self, change: impl FnOnce(&mut Policy)) -> Result<(), String> {
        let turn = self.turn.lock().await;
        let no_record = || "the coordinator does not take the record".to_owned();
        let recorded = self.reconcile().await.map_err(|_| no_record())?;
        let system_version = self.keeper.hosted.membership_list().ok_or_else(no_record)?.system.epoch.version;
        // Before the first change of a system region, any store may have the newest copy (J6).
        if self.keeper.copy().stamp.system_version != system_version {
            self.ask_all(&recorded).await.map_err(|error| error.to_string())?;
        }
        let mut next = self.keeper.authorizer.rules().policy().clone();
        change(&mut next);
        next.revision += 1;
        let record =
            PolicyRecord { stamp: PolicyStamp { system_version, revision: next.revision }, bytes: next.encode() };
        if !self.write(record.clone()).await.map_err(|error| error.to_string())? {
            return Err(no_record());
        }
        self.keeper.take(record).map_err(|status| status.message().to_owned())?;
        drop(turn);
        self.spread(&recorded, SHOW_TIMEOUT).await;
        Ok(())
    }

    /// Gives the newer one of record and copy to both. The record is the older one only after a recovery.
    async fn reconcile(&self) -> Result<Recorded, HttpError> {
        let copy = self.keeper.copy();
        let recorded = self.bridge.query(read).await?;
        if copy.stamp > recorded.policy.stamp {
            self.write(copy).await?;
        }
        self.take(recorded.policy.clone())?;
        Ok(recorded)
    }

    async fn write(&self, policy: PolicyRecord) -> Result<bool, CoordinatorError> {
        self.bridge.ask(|reply| metadata::Change::SetPolicy { policy, reply }).await
    }

    fn take(&self, policy: PolicyRecord) -> Result<(), HttpError> {
        self.keeper.take(policy).map_err(|status| refuse(StatusCode::INTERNAL_SERVER_ERROR, status.message()))
    }

    /// Compares with each store until it confirms. An error is the cause in words.
    async fn spread(&self, recorded: &Recorded, limit: Duration) -> BTreeMap<StoreId, Result<PolicyCopy, String>> {
        let deadline = Instant::now() + limit;
        let mut visits = Vec::new();
        for (store, address) in recorded.stores.clone() {
            let address = self.keeper.hosted.address_of(store).unwrap_or(address);
            visits.push(async move {
                let mut cause = "it does not answer".to_owned();
                while Instant::now() < deadline {
                    match timeout_at(deadline, self.keeper.compare_with(store, &address)).await {
                        Ok(Ok(answer)) => return (store, Ok(answer)),
                        Ok(Err(status)) => status.message().clone_into(&mut cause),
                        Err(_) => break,
                    }
                    sleep(PAUSE).await;
                }
                (store, Err(cause))
            });
        }
        join_all(visits).await.into_iter().collect()
    }

    async fn ask_all(&self, recorded: &Recorded) -> Result<Vec<PolicyCopy>, ChangeError> {
        let lacks = |store, cause| format!("this change needs all stores, so repair or remove store {store}: {cause}");
        let answers = self.spread(recorded, CHANGE_TIMEOUT).await.into_iter();
        answers.map(|(store, answer)| answer.map_err(|cause| ChangeError::Invalid(lacks(store, cause)))).collect()
    }

    async fn state(&self, recorded: &Recorded, limit: Duration) -> Json<AuthState> {
        let answers = if self.keeper.has_policy() { self.spread(recorded, limit).await } else { BTreeMap::new() };
        let late_stores = answers.iter().filter(|(_, answer)| answer.is_err()).map(|(store, _)| store.0).collect();
        let policy = self.keeper.authorizer.rules().policy().clone().without_secrets();
        Json(AuthState { policy, late_stores, quotas: self.keeper.authorizer.quotas() })
    }

    /// The policy after a change; `None` if the change has no effect.
    async fn plan(&self, change: &Change, recorded: &Recorded, version: u64) -> Result<Option<Policy>, ChangeError> {
        let invalid = |sentence: &str| ChangeError::Invalid(sentence.to_owned());
        if recorded.level < level::RIGHTS && !self.keeper.has_policy() {
            return Err(invalid("an earlier release would ignore rights: run `raftyard ctl upgrade finish` first"));
        }
        if recorded.level < level::QUOTAS && matches!(change, Change::SetQuota { .. }) {
            return Err(invalid("an earlier release would ignore quotas: run `raftyard ctl upgrade finish` first"));
        }
        if !recorded.is_standby && matches!(change, Change::Copy { .. }) {
            return Err(invalid("only a standby takes the users of another cluster"));
        }
        let mut answers = Vec::new();
        // Before the first change of a system region, any store may have the newest copy (J6).
        if matches!(change, Change::Enable { .. }) || self.keeper.copy().stamp.system_version != version {
            answers = self.ask_all(recorded).await?;
        }
        let rules = self.keeper.authorizer.rules();
        let present = rules.policy();
        let lease_prefix = (recorded.kind != ClusterKind::Raw).then_some(self.lease_prefix.as_str());
        let mut next = present.changed(change.clone(), lease_prefix, &mut random_secret)?;
        let has_bcrypt = next.users.values().any(|user| user.password.is_some_and(|password| password.is_bcrypt()));
        if recorded.level < level::ETCD_FILES && has_bcrypt {
            return Err(invalid("an earlier release would not know bcrypt: run `raftyard ctl upgrade finish` first"));
        }
        if let Change::Enable { force } = *change {
            if !present.enabled {
                check_enabling(recorded.kind, &answers, force).map_err(ChangeError::Invalid)?;
            }
            let is_exposed = answers.iter().any(|store| store.is_exposed);
            if force || !is_exposed {
                next.allows_open_ports = Some(is_exposed);
            }
            next.revision = present.revision + u64::from(next != *present);
        }
        Ok((next.revision != present.revision).then_some(next))
    }

    async fn make(self, change: Change, condition: Condition, mut access: Access) -> Result<Response, HttpError> {
        let turn = self.turn.lock().await;
        let recorded = self.reconcile().await?;
        let membership = self.keeper.hosted.membership_list().ok_or(CoordinatorError::NotLeader)?;
        let system_version = membership.system.epoch.version;
        let planned = self.plan(&change, &recorded, system_version).await;
        // The port has authorized the request by a copy that may have been late. A former root must not make itself
        // root again.
        access.refresh();
        access.authorize(Need::Root).map_err(|refusal| refuse(StatusCode::FORBIDDEN, refusal))?;
        if condition.revision.is_some_and(|revision| revision != self.keeper.copy().stamp.revision) {
            return Err(refuse(StatusCode::PRECONDITION_FAILED, "the policy has another revision: read it again"));
        }
        match planned {
            Err(error) => return Ok((StatusCode::CONFLICT, Json(json!({ "refused": error }))).into_response()),
            Ok(None) => {}
            Ok(Some(next)) => {
                let stamp = PolicyStamp { system_version, revision: next.revision };
                self.commit(PolicyRecord { stamp, bytes: next.encode() }, &change, &access).await?;
            }
        }
        drop(turn);
        // A store may have joined meanwhile, with the policy before this one.
        let recorded = self.bridge.query(read).await.unwrap_or(recorded);
        Ok(self.state(&recorded, CHANGE_TIMEOUT).await.into_response())
    }

    async fn commit(&self, record: PolicyRecord, change: &Change, access: &Access) -> Result<(), HttpError> {
        match self.write(record.clone()).await {
            Ok(true) => access.audit_change(change),
            Ok(false) => return Err(refuse(StatusCode::CONFLICT, "another change came first: repeat this one")),
            Err(error) => {
                if matches!(error, CoordinatorError::Undetermined) {
                    access.audit_change(&format!("{change} (the outcome is unknown)"));
                }
                return Err(error.into());
            }
        }
        self.take(record)
    }
}

#[tonic::async_trait]
impl Policies for Changes {
    async fn compare(&self, request: tonic::Request<PolicyCopy>) -> Result<tonic::Response<PolicyCopy>, Status> {
        // A store that joins has no id, and serves by this answer. A new leader's copy may be older than the record.
        if matches!(request.get_ref(), PolicyCopy { cluster_id: 1.., store_id: 0, .. }) {
            let record = self.bridge.query(|view| Ok(view.policy())).await;
            self.keeper.take(record.map_err(|error| Status::unavailable(error.to_string()))?)?;
        }
        let access = Access::of(request.extensions());
        if !access.is_store() {
            let sentence = format!(
                "{}only stores share the policy: name the certificates of all servers in security.cert-server-cn",
                rights::DENIED
            );
            access.audit_refusal(&sentence);
            let is_on = self.keeper.authorizer.rules().policy().enabled;
            return Err(Status::new(if is_on { Code::PermissionDenied } else { Code::FailedPrecondition }, sentence));
        }
        self.keeper.answer(request.into_inner()).await.map(tonic::Response::new)
    }

    async fn measure(&self, request: tonic::Request<Prefixes>) -> Result<tonic::Response<PrefixSizes>, Status> {
        self.keeper.sizes(request.into_inner()).await.map(tonic::Response::new)
    }
}

fn read(view: View<'_>) -> Result<Recorded, CoordinatorError> {
    let stores = view.stores(true).map(|store| (store.record.description.id, store.record.description.address.clone()));
    let is_standby = view.safe_points().role.is_standby();
    Ok(Recorded { policy: view.policy(), level: view.level(), kind: view.kind(), is_standby, stores: stores.collect() })
}

/// Refuses to turn rights on while that would part the stores, shut out a client, or protect nothing (J8).
fn check_enabling(kind: ClusterKind, stores: &[PolicyCopy], force: bool) -> Result<(), String> {
    const OR_FORCE: &str = "or run `raftyard ctl auth enable --force`";
    if kind == ClusterKind::Open {
        return Err("the cluster has no kind yet: write a first key, or start a server with --api".to_owned());
    }
    for PolicyCopy { store_id, store_names, strangers, is_exposed, .. } in stores {
        if let Some(name) = stores.iter().flat_map(|other| &other.name).find(|name| !store_names.contains(*name)) {
            return Err(format!(
                "store {store_id} would not take the certificate {name:?} for a store: add that name to \
                 security.cert-server-cn at all servers"
            ));
        }
        if !force && !strangers.is_empty() {
            return Err(format!(
                "the certificates {strangers:?} are connected to store {store_id}, and have no users: add these with \
                 `raftyard ctl user add USER`, {OR_FORCE}"
            ));
        }
        if !force && *is_exposed {
            return Err(format!(
                "store {store_id} has a main or status port without TLS beyond loopback, where each caller is root: \
                 give certificates to the servers, {OR_FORCE}"
            ));
        }
    }
    Ok(())
}

async fn show(
    State(changes): State<Changes>,
    Query(wanted): Query<Wanted>,
    request: Request,
) -> Result<Json<AuthState>, HttpError> {
    let mut access = changes.keeper.authorizer.access_at_main(&request);
    let recorded = changes.reconcile().await?;
    if !wanted.hashes {
        return Ok(changes.state(&recorded, SHOW_TIMEOUT).await);
    }
    // The port has authorized the request by a copy that may have been late.
    access.refresh();
    access.authorize(Need::Root).map_err(|refusal| refuse(StatusCode::FORBIDDEN, refusal))?;
    access.audit_reading();
    let policy = changes.keeper.authorizer.rules().policy().clone().without_tokens();
    Ok(Json(AuthState { policy, ..AuthState::default() }))
}

async fn change(
    State(changes): State<Changes>,
    Query(condition): Query<Condition>,
    request: Request,
) -> Result<Response, HttpError> {
    let access = changes.keeper.authorizer.access_at_main(&request);
    let Json(change) = Json::<Change>::from_request(request, &()).await?;
    // In a task, so that a caller who leaves cannot keep its change out of the audit.
    tokio::spawn(changes.make(change, condition, access)).await.map_err(|_| CoordinatorError::Undetermined)?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn force_passes_only_strangers_and_open_ports() {
        let sound = PolicyCopy { name: Some("a".into()), store_names: vec!["a".into()], ..PolicyCopy::default() };
        let renamed = PolicyCopy { name: Some("b".into()), store_names: vec!["a".into(), "b".into()], ..sound.clone() };
        for (kind, other, words, passes_by_force) in [
            (ClusterKind::Open, sound.clone(), "no kind yet", false),
            (ClusterKind::Raw, renamed, "\"b\" for a store", false),
            (ClusterKind::Raw, PolicyCopy { strangers: vec!["shop".into()], ..sound.clone() }, "\"shop\"", true),
            (ClusterKind::TXN, PolicyCopy { is_exposed: true, ..sound.clone() }, "beyond loopback", true),
        ] {
            let stores = [sound.clone(), other];
            assert!(check_enabling(kind, &stores, false).is_err_and(|said| said.contains(words)), "{words}");
            assert_eq!(check_enabling(kind, &stores, true).is_ok(), passes_by_force, "{words}");
        }
        assert_eq!(check_enabling(ClusterKind::Raw, &[sound], false), Ok(()));
    }
}
