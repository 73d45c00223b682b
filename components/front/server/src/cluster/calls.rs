//! The agent's calls to the coordinator, over the network.

use std::time::Duration;

use client::http::{Method, request};
use client::{Layout, PdClient, PdError, RegionRoute};
use node::agent::{Answer, Call, CallError, CallErrorKind, Outcome};
use tokio::time::timeout;
use types::{ClusterKind, RegionId};

use super::store_id;

/// How long the coordinator may take for an answer over HTTP.
const HTTP_TIMEOUT: Duration = Duration::from_secs(5);

/// Makes a call. The client finds the coordinator's leader, repeats the call, and bounds its time.
pub(crate) async fn call(pd: &PdClient, call: Call) -> Outcome {
    let done = |()| Answer::Done;
    let registered = |kind: Option<ClusterKind>| kind.map_or(Answer::Done, Answer::Kind);
    let region = |route: Option<RegionRoute>| Answer::Region(route.map(|route| route.descriptor));
    let answer = match call {
        Call::AllocId => store_id::choose(pd).await.map(Answer::Id),
        Call::PutStore { store, timeout: None } => pd.put_store(&store).await.map(registered),
        Call::PutStore { store, timeout: Some(limit) } => {
            let answer = timeout(limit, pd.put_store(&store)).await;
            answer.map_err(|elapsed| CallError::new(CallErrorKind::Unreachable, elapsed))?.map(registered)
        }
        Call::Bootstrap { store, region } => pd.bootstrap(&store, &region).await.map(done),
        Call::GetLayout(store, instance) => pd.get_layout(store, instance).await.map(|layout| match layout {
            Layout::Ready(regions) => Answer::Layout(regions),
            Layout::Waiting { joined, expected } => Answer::TooFewStores { joined, needed: expected },
        }),
        Call::ConfirmBootstrap(store, instance) => pd.confirm_bootstrap(store, instance).await.map(done),
        Call::DecideKind(wanted) => pd.decide_kind(wanted).await.map(Answer::Kind),
        Call::StoreHeartbeat { stats, recovery } => {
            let answer = match recovery {
                Some(report) => pd.answer_recovery(&stats, report).await,
                None => pd.store_heartbeat(&stats).await,
            };
            answer.map(|answer| Answer::StoreHeartbeat(Box::new(answer)))
        }
        Call::GetRegion(key) => pd.get_region(&key).await.map(region),
        Call::GetRegionById(id) => pd.get_region_by_id(id).await.map(region),
        Call::GetStores => {
            pd.get_all_stores().await.map(|stores| Answer::Stores(stores.iter().map(|store| store.id.into()).collect()))
        }
        Call::AskSplit { region, count, reason } => {
            pd.ask_batch_split(&region, count, reason).await.map(Answer::SplitIds)
        }
        Call::CancelOperator(region) => {
            return cancel_operator(pd, region)
                .await
                .map(done)
                .map_err(|why| CallError::new(CallErrorKind::Failed, why));
        }
    };
    answer.map_err(|error| CallError::new(kind(&error), error))
}

fn kind(error: &PdError) -> CallErrorKind {
    match error {
        PdError::Refused { kind, .. } => CallErrorKind::Refused(*kind),
        PdError::OtherCluster { found, .. } => CallErrorKind::OtherCluster((*found).into()),
        _ if error.is_retryable() => CallErrorKind::Unreachable,
        _ if error.is_unimplemented() => CallErrorKind::Unimplemented,
        _ => CallErrorKind::Failed,
    }
}

/// pdpb has no such call, so this goes to the HTTP port of the coordinator's leader.
async fn cancel_operator(pd: &PdClient, region: RegionId) -> Result<(), String> {
    let leader = pd.get_members().await.map_err(|error| error.to_string())?.leader.unwrap_or_default();
    let address = leader.client_urls.first().ok_or("its leader has no address")?;
    let path = format!("/pd/api/v1/operators/{region}");
    let answer = request(address, Method::Delete, &path, None, HTTP_TIMEOUT, pd.security()).await;
    let answer = answer.map_err(|error| error.to_string())?;
    if answer.status == 200 { Ok(()) } else { Err(String::from_utf8_lossy(&answer.body).into_owned()) }
}
