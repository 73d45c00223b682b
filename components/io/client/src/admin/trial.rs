//! Makes the first calls of a new client, on new connections.

use bytes::Bytes;
use futures::future::join_all;
use overview::Poll;
use overview::answers::Store;
use overview::hosting::{Address, Mode};
use overview::trial::Trial;

use super::cluster::AdminClient;
use super::probe::STATUS_TIMEOUT;
use crate::pd::{PdClient, PdConfig, PdError, members_at};

/// Most servers that are tried at a time.
const SERVERS_AT_ONCE: usize = 128;

/// Tries each store that serves, and then the coordinator. What the poll has found silent is not tried: it is a problem
/// already.
pub(super) async fn run(cluster: &AdminClient, poll: &Poll) -> Trial {
    let mut trial = Trial::default();
    if poll.pd_error.is_some() {
        return trial;
    }
    let security = cluster.security.clone();
    let mut config = PdConfig { request_timeout: STATUS_TIMEOUT, security, ..PdConfig::new(&cluster.pd) };
    let serves = |store: &&Store| poll.probes.answers.get(&store.id()).is_some_and(|now| now.is_serving());
    let servers: Vec<&Store> = poll.stores.iter().filter(serves).collect();
    for few in servers.chunks(SERVERS_AT_ONCE) {
        let mut visits = Vec::new();
        for store in few {
            visits.push(visit(cluster, &config, poll, store));
        }
        for (store, (refusal, membership)) in few.iter().zip(join_all(visits).await) {
            trial.refusals.extend(refusal.map(|cause| (store.id(), cause)));
            trial.membership_lists.extend(membership.map(|membership| (store.id(), membership)));
        }
    }
    if poll.hosting.mode == Mode::Hosted {
        // The caller's first address may be silent, which would use up the time.
        let Some(entrance) = servers.iter().find(|store| !trial.refusals.contains_key(&store.id())) else {
            return trial;
        };
        config.endpoints = vec![entrance.store.address.clone()];
    }
    match ask_coordinator(config, poll).await {
        Ok(timestamp_ms) => trial.timestamp_ms = Some(timestamp_ms),
        Err(cause) => trial.failure = Some(cause),
    }
    trial
}

/// Why `GetMembers` fails at a store, and the store's membership list.
async fn visit(
    cluster: &AdminClient,
    config: &PdConfig,
    poll: &Poll,
    store: &Store,
) -> (Option<String>, Option<Vec<Address>>) {
    let address = &store.store.address;
    let is_hosted = poll.hosting.mode == Mode::Hosted;
    let membership = async { if is_hosted { cluster.hosting_at(address).await.ok() } else { None } };
    let (members, view) = tokio::join!(members_at(config, address), membership);
    let refusal = match members {
        // Under another coordinator, this refusal shows that clients reach the store.
        Err(PdError::NoPd(_)) if !is_hosted => None,
        Err(PdError::Unreachable { cause, .. }) => Some(cause),
        Err(error) => Some(error.to_string()),
        Ok(members) => {
            let named = members.header.map(|header| header.cluster_id);
            (is_hosted && named != poll.hosting.cluster_id).then(|| "a server of another cluster answers".to_owned())
        }
    };
    let view = view.filter(|view| view.store_id == Some(store.store.id) && view.cluster_id == poll.hosting.cluster_id);
    (refusal, view.map(|view| view.stores))
}

/// Connects to the leader, takes a timestamp, and looks up the first region. Gives the physical part of the timestamp.
async fn ask_coordinator(config: PdConfig, poll: &Poll) -> Result<u64, String> {
    let pd = PdClient::connect(config, observe::discard_logger()).await.map_err(cause)?;
    let timestamp = pd.timestamps(1).await.map_err(cause)?;
    // A new cluster without routes, and keys without a region, are problems of their own.
    let gives_routes = poll.hosting.serving.as_ref().is_none_or(|serving| serving.is_ready);
    if gives_routes && poll.regions.first().is_some_and(|first| first.start_key.0.is_empty()) {
        pd.get_region(&Bytes::new()).await.map_err(cause)?.ok_or("GetRegion names no region for the first key")?;
    }
    Ok(timestamp.physical_ms())
}

/// The error without its advice to ask health.
fn cause(error: PdError) -> String {
    match error {
        PdError::Unreachable { call, cause, .. } => format!("{call} fails ({cause})"),
        other => other.to_string(),
    }
}
