//! `raftyard ctl`: inspects and manages a running cluster, over HTTP.
//!
//! The coordinator answers for regions, stores, operators, schedulers and rules. What happens at once (splitting,
//! transferring a leader, compacting, comparing) is asked of the stores, found by the addresses that they registered.
//! Nothing here decides anything: the coordinator or the store may refuse, and says why.
//!
//! Reading order: [`args`], [`run`], [`client::admin`], then a file for each command; [`keys`] and [`error`] say how
//! keys are written and what the program ends with. The playground's prompt runs the same commands.

pub mod activity;
pub mod args;
mod auth;
mod backup;
mod config;
pub mod confirm;
mod coordinator;
pub mod data;
mod du;
pub mod error;
mod etcd;
mod everywhere;
pub mod health;
mod hold;
pub mod key_client;
pub mod keys;
pub mod kind;
mod locks;
pub mod operator;
mod outage;
pub mod output;
mod range;
mod recover;
mod region;
mod rule;
mod rule_file;
pub mod scheduler;
mod standby;
mod store;
pub mod store_name;
mod top;
mod upgrade;
mod watch;

use std::time::Duration;

use bytes::Bytes;
use client::admin::{AskError, Borders, STATUS_TIMEOUT};
use client::http::{HttpError, Method};
use client::{ClientError, PdError};
pub use overview::answers;
use overview::hosting::Mode;
use serde_json::{Value, json};
use types::frozen_words::NOT_LEADER;
use types::{ClusterKind, RegionId, StoreId};

pub use self::auth::password::ask_password;
pub use self::backup::{exports_to_standard_output, mark_failed_export};
use crate::hints::hint;
use answers::Region;
pub use args::CtlArgs;
use args::{CtlCommand, DEFAULT_PD};
pub use client::admin::AdminClient;
use data::KvCommand;
pub use error::CtlError;
use error::Whom;
use keys::Notation;
use output::{Output, left, right, table, tell_decision};

/// Runs a command.
///
/// # Errors
/// [`CtlError`].
pub fn run(args: &CtlArgs) -> Result<(), CtlError> {
    // An export blocks on its pipe, and a task must renew its barrier meanwhile (K9). A watch must answer its server's
    // pings.
    let runtime =
        if args.command.is_watch() || matches!(args.command, CtlCommand::Bulk(backup::BulkCommand::Export { .. })) {
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?
        } else {
            tokio::runtime::Builder::new_current_thread().enable_all().build()?
        };
    if exports_to_standard_output(args) {
        backup::mark_export_at_sigterm(&runtime)?;
    }
    runtime.block_on(run_async(args.clone()))
}

/// The same on the caller's runtime.
///
/// # Errors
/// [`CtlError`].
pub async fn run_async(mut args: CtlArgs) -> Result<(), CtlError> {
    let security = args.security.open()?;
    let cluster = choose_cluster(&mut args, &security).await?;
    let outcome = tokio::select! {
        outcome = execute(&args, &cluster) => outcome,
        never = outage::tell(&args, &cluster) => match never {},
    };
    match outcome {
        Err(error) => Err(explained(&args, &cluster, error).await),
        done => done,
    }
}

/// Narrows the addresses to those of one cluster.
pub(crate) async fn choose_cluster(args: &mut CtlArgs, security: &net::Security) -> Result<AdminClient, PdError> {
    choose_default(args, security).await;
    let cluster = AdminClient::new(args.pd.clone(), args.timeout()).secured(security.clone()).of_seeds().await?;
    args.pd = cluster.addresses().to_vec();
    Ok(cluster)
}

/// Narrows the default addresses to those of one cluster.
pub async fn choose_default(args: &mut CtlArgs, security: &net::Security) {
    // The default addresses may belong to two clusters, and a refusal of the first must not send a command to the
    // second.
    if args.pd == DEFAULT_PD {
        let first = AdminClient::new(args.pd[..1].to_vec(), STATUS_TIMEOUT).secured(security.clone());
        match first.hosting().await {
            Err(AskError::Unreachable { source: HttpError::Unreachable { listens: false, .. }, .. }) => {}
            Ok(hosting) if hosting.mode == Mode::Single && is_etcd_port(&first, security).await => {
                args.pd = args.pd.split_off(1)
            }
            _ => args.pd.truncate(1),
        }
    }
}

/// Whether the first default address is an etcd port. The usual port of etcd is also that of a coordinator.
async fn is_etcd_port(first: &AdminClient, security: &net::Security) -> bool {
    // pd-server tells a version of etcd too.
    if !matches!(first.pd(Method::Get, "/cluster", None).await, Err(AskError::Refused { status: 404, .. })) {
        return false;
    }
    let answer = client::http::request(DEFAULT_PD[0], Method::Get, "/version", None, STATUS_TIMEOUT, security).await;
    let version = answer.ok().and_then(|answer| serde_json::from_slice::<Value>(&answer.body).ok());
    version.is_some_and(|version| version["etcdserver"].is_string())
}

/// Where no process answers as a coordinator, the state of the servers says more than the failure of the protocol.
async fn explained(args: &CtlArgs, cluster: &AdminClient, error: CtlError) -> CtlError {
    let is_silent = match &error {
        // `init` is for a server without a cluster, and its refusals have other causes.
        _ if matches!(args.command, CtlCommand::Init { .. }) => return error,
        CtlError::Ask(
            AskError::Unreachable { who: Whom::Pd, source: HttpError::Unreachable { listens: true, .. } }
            | AskError::NoAnswer { who: Whom::Pd, .. },
        ) => true,
        CtlError::Ask(
            AskError::Stranger { who: Whom::Pd, .. } | AskError::Refused { who: Whom::Pd, status: 404 | 503, .. },
        ) => false,
        CtlError::Client(ClientError::Pd(PdError::Unreachable { .. })) => false,
        _ => return error,
    };
    let quick = cluster.with_timeout(STATUS_TIMEOUT);
    let (hosting, process) = tokio::join!(quick.hosting(), quick.coordinator());
    let hosting = hosting.unwrap_or_default();
    if let Some(addresses) = process.ok().and_then(|process| process.moved_to).filter(|_| hosting.mode == Mode::Single)
    {
        return CtlError::Moved(addresses.join(","));
    }
    if hosting.mode == Mode::Empty {
        return CtlError::NotFounded;
    }
    if (is_silent || hosting.mode == Mode::Single && hosting.store_id.is_some())
        && let Err(stranger @ CtlError::Client(ClientError::Pd(PdError::NoPd(_)))) =
            data::connect(args, Duration::ZERO).await
    {
        return stranger;
    }
    match &error {
        // The warning that a command may have taken effect must stay.
        CtlError::Ask(AskError::NoAnswer { is_command: true, .. }) => error,
        CtlError::Ask(AskError::Refused { message, .. }) if !message.contains(NOT_LEADER) => error,
        _ => outage::check(args, cluster).await.err().map_or(error, CtlError::Ask),
    }
}

/// The id of the cluster that is about to get a command; `None` when the coordinator does not tell.
async fn cluster_id(cluster: &AdminClient) -> Result<Option<u64>, CtlError> {
    match cluster.pd(Method::Get, "/cluster", None).await {
        Ok(answer) => Ok(answer["id"].as_u64()),
        Err(AskError::Refused { .. } | AskError::Stranger { .. }) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

/// Fails if the caller lacks the right for a question. Without TLS all callers are root, so nothing is asked (J1).
async fn check_right<T>(args: &CtlArgs, question: impl Future<Output = Result<T, AskError>>) -> Result<(), CtlError> {
    if args.security.open()?.is_encrypted()
        && let Err(refusal @ AskError::Refused { status: 403, .. }) = question.await
    {
        return Err(refusal.into());
    }
    Ok(())
}

async fn execute(args: &CtlArgs, cluster: &AdminClient) -> Result<(), CtlError> {
    // These two would take a refused certificate for a server that is away.
    if matches!(args.command, CtlCommand::Init { .. } | CtlCommand::Recover(_))
        && let Err(error @ AskError::Tls { .. }) = cluster.check_reach().await
    {
        return Err(error.into());
    }
    // An overview would take a refusal for a problem of the cluster.
    if matches!(
        args.command,
        CtlCommand::Health | CtlCommand::Status | CtlCommand::Top { .. } | CtlCommand::Slow { .. }
    ) {
        check_right(args, cluster.with_timeout(STATUS_TIMEOUT).coordinator()).await?;
    }
    if args.etcd {
        data::etcd_keys::check_flag(&args.command, cluster).await?;
    }
    // Before the kind is read: the answer may change it.
    kind::ask_first(args, cluster).await?;
    let id = if args.command.changes_cluster() { cluster_id(cluster).await? } else { None };
    let kind = if args.command.needs_kind() || args.etcd { cluster.kind().await? } else { ClusterKind::Raw };
    let is_kv = matches!(args.command, CtlCommand::Kv(_));
    let is_literal = is_kv || matches!(args.command, CtlCommand::Du { .. });
    let text = if is_literal { Notation::Literal } else { Notation::Escaped };
    let keys = if args.hex { Notation::Hex } else { text };
    let output = Output {
        json: args.json,
        keys,
        borders: Borders::of(kind),
        cluster: id,
        at_prompt: false,
        is_kv,
        is_etcd: args.etcd,
        shows_tables: false,
    };
    match &args.command {
        CtlCommand::Init { replicas, api } => {
            coordinator::init(args, cluster, output, *replicas, api.map(Into::into)).await
        }
        CtlCommand::Coordinator { command } => coordinator::run(args, cluster, output, command.as_ref()).await,
        CtlCommand::Health => health::run(cluster, output).await,
        CtlCommand::Top { by: None, .. } => top::run(cluster, output).await,
        CtlCommand::Top { by: Some(by), prefix, limit } => {
            let prefix = output.stored_key(output.keys.parse_argument(prefix.as_deref().unwrap_or_default())?);
            activity::top(cluster, output, *by, &prefix, usize::from(*limit)).await
        }
        CtlCommand::Slow { limit } => activity::slow(cluster, output, usize::from(*limit)).await,
        CtlCommand::Status => top::status(cluster, output).await,
        CtlCommand::Kv(KvCommand::Keys(command)) => data::run(args, cluster, output, command).await,
        CtlCommand::Escaped(command) => data::run(args, cluster, output, &command.clone().into()).await,
        CtlCommand::Bulk(command) => backup::run(args, cluster, output, command).await,
        CtlCommand::Recover(wanted) => recover::run(args, cluster, output, wanted).await,
        CtlCommand::Locks(wanted) => locks::run(args, kind, output, wanted).await,
        CtlCommand::Watch(wanted) | CtlCommand::Kv(KvCommand::Watch(wanted)) => {
            watch::run(args, cluster, output, wanted).await
        }
        CtlCommand::Rights(command) => auth::run(args, cluster, output, command).await,
        CtlCommand::Hold { command } => hold::run(args, cluster, output, command.as_ref()).await,
        CtlCommand::Etcd { command } => etcd::run(args, cluster, kind, output, command).await,
        CtlCommand::Standby(wanted) => Box::pin(standby::run(args, cluster, output, wanted)).await,
        CtlCommand::Upgrade { command } => upgrade::run(args, cluster, output, command.as_ref()).await,
        CtlCommand::Store(wanted) => store::run(args, cluster, output, wanted).await,
        CtlCommand::Region(wanted) => region::run(cluster, output, wanted).await,
        CtlCommand::Operator { command } => operator::run(args, cluster, output, command.as_ref()).await,
        CtlCommand::Scheduler { command } => scheduler::run(cluster, output, command.as_ref(), args.timeout()).await,
        CtlCommand::Rule { command } => rule::run(args, cluster, output, command.as_ref()).await,
        CtlCommand::Split { keys } => {
            let keys = keys.iter().map(|key| output.keys.parse(key)).collect::<Result<_, _>>()?;
            split(cluster, kind, output, keys).await
        }
        CtlCommand::Transfer { region, store } => {
            transfer(cluster, output, RegionId(*region), StoreId(store.id(cluster).await?)).await
        }
        CtlCommand::Du { prefix, exact } => du::run(args, cluster, output, prefix.as_deref(), *exact).await,
        CtlCommand::Compact { stores, range } => everywhere::compact(cluster, output, stores, range).await,
        CtlCommand::LogLevel { level, stores } => {
            everywhere::log_level(cluster, output, stores, level.as_deref()).await
        }
        CtlCommand::Snapshots { stores } => everywhere::snapshots(cluster, output, stores).await,
        CtlCommand::ConsistencyCheck { regions } if regions.is_empty() => everywhere::differing(cluster, output).await,
        CtlCommand::ConsistencyCheck { regions } => check(cluster, output, regions).await,
        CtlCommand::Config { command } => config::run(args, cluster, output, command.as_ref()).await,
    }
}

/// Has a region led by its peer on a store.
pub async fn transfer(cluster: &AdminClient, output: Output, region: RegionId, store: StoreId) -> Result<(), CtlError> {
    let answer = cluster.command(region, &format!("transfer?to_store={store}"), None).await?;
    output.show(&answer, || format!("region {region} is led by store {store}"))
}

/// Cuts the regions of a cluster of this kind at plain keys, and shows the parts.
pub async fn split(cluster: &AdminClient, kind: ClusterKind, output: Output, keys: Vec<Bytes>) -> Result<(), CtlError> {
    let borders = Borders::of(kind);
    let keys: Vec<Bytes> = keys.into_iter().map(|key| borders.stored(output.stored_key(key))).collect();
    let answer = borders.plain_json(Value::Array(cluster.split(&keys).await?));
    output.show_as(&answer, |regions: Vec<Region>| parts(&regions, output.keys))?;
    tell_decision(kind);
    Ok(())
}

fn parts(regions: &[Region], keys: Notation) -> String {
    let row = |region: &Region| {
        let [from, to] = keys.borders(&region.start_key.0, &region.end_key.0);
        [right("region", region.id), left("from", from), left("to", to)]
    };
    table(regions.iter().map(row), "there was nothing to split")
}

async fn check(cluster: &AdminClient, output: Output, regions: &[u64]) -> Result<(), CtlError> {
    let mut answers = Vec::with_capacity(regions.len());
    for region in regions {
        answers.push(cluster.command(RegionId(*region), "consistency-check", None).await?);
    }
    let told = || hint("being compared; `raftyard ctl consistency-check` shows replicas that were found to differ");
    output.show(&json!(answers), told)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn parts_are_shown_by_their_keys() {
        let answer = json!([
            {"id": 9, "start_key": "", "end_key": "6D"},
            {"id": 4, "start_key": "6D", "end_key": ""},
        ]);
        let regions: Vec<Region> = serde_json::from_value(answer).unwrap();
        let shown = parts(&regions, Notation::Escaped);
        assert_eq!(shown, "REGION  FROM     TO\n     9  (first)  m\n     4  m        (last)");
        let first = metadata::even_split_keys(16);
        assert_eq!(Notation::Escaped.borders(&first[6], &first[7]), ["p…", r"\200…"]);
        assert_eq!(Notation::Hex.borders(&first[6], b"")[0], "7000000000000000F8");
    }
}
