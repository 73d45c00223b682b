//! `raftyard ctl kv`, and the same commands with escapes: keys and values over the public protocol, as every client
//! reads and writes them. In a transactional cluster each command but `delete-range` is one transaction.
//!
//! Reading order: `args`, this file, `request`, then `scan`, `value` and `etcd_keys`.

mod args;
pub mod etcd_keys;
mod request;
mod scan;
mod transaction;
mod value;

use std::io::{self, IsTerminal};
use std::time::{Duration, Instant};

use client::admin::{AdminClient, Borders};
use client::{ClientConfig, PdClient, PdConfig};
use tokio::runtime::Handle;
use types::ClusterKind;

use self::args::DeleteRangeArgs;
pub use self::args::{EscapedCommand, KV_NOTES, KeyCommand, KvCommand};
pub use self::request::KeyRequest;
pub use self::scan::Columns;
use super::args::CtlArgs;
use super::confirm::confirm;
use super::error::CtlError;
use super::key_client::{KeyClient, finish};
use super::keys::Notation;
use super::outage;
use super::output::Output;
use crate::waiting::Waiting;

/// The longest wait for the kind of the cluster.
const KIND_TIMEOUT: Duration = Duration::from_secs(10);

/// Reads or writes keys. All of it ends by the timeout of the flags.
pub async fn run(args: &CtlArgs, cluster: &AdminClient, output: Output, command: &KeyCommand) -> Result<(), CtlError> {
    let mut request = request(args, output.keys, command)?;
    let written = request.written();
    let is_write = !written.is_empty();
    let begin = Instant::now();
    let waiting = Waiting::begin(&Handle::current(), format!("the coordinator at {}", args.pd.join(", ")));
    let pd = connect(args, args.timeout()).await?;
    // Keys need no HTTP in a raw cluster. If the cluster has another kind, the stores refuse and name it.
    let kind = cluster.with_timeout(args.timeout().min(KIND_TIMEOUT)).kind().await.unwrap_or_default();
    drop(waiting);

    let output = if is_write { output.of(pd.cluster_id().0) } else { output };
    let timeout = args.timeout().saturating_sub(begin.elapsed()).max(Duration::from_secs(1));
    // Of two writes that people give one after the other, the first must not take effect behind the second.
    let config = ClientConfig { request_timeout: timeout, repeat_unknown_writes: false, ..ClientConfig::default() };
    let client = match (&request, kind) {
        _ if args.etcd => KeyClient::of_etcd(pd, timeout),
        (KeyRequest::PutFor { .. } | KeyRequest::Ttl { .. }, ClusterKind::TXN) => {
            KeyClient::with_leases(pd, args.lease_space.as_deref(), timeout).await?
        }
        (KeyRequest::Txn(_), ClusterKind::Open) => KeyClient::new(ClusterKind::TXN, pd, config),
        _ => KeyClient::new(kind, pd, config),
    };
    let transactions = client.database().map(txn::Database::client).transpose()?;
    let is_for_people = output.keys == Notation::Literal && io::stdout().is_terminal();
    let output = Output { shows_tables: is_for_people || command.table().is_some(), ..output };
    let key = request.first_key();
    let leader = format!("the store that leads the region of key {}", output.keys.quote(key));
    let waiting = Waiting::begin(&Handle::current(), leader);
    let border = Borders::of(kind).stored(output.stored_key(key.clone()));
    let is_scan = matches!(request, KeyRequest::Scan { .. });
    let work = async {
        if let Some(transactions) = transactions.as_ref().filter(|_| output.is_kv) {
            for range in &written {
                etcd_keys::protect(transactions, range).await?;
            }
        }
        if let Some(name) = command.table() {
            request.keep_to_table(name, &client).await?;
        }
        request.run(&client, kind, output).await
    };
    let outcome = tokio::select! {
        outcome = work => outcome,
        error = outage::of_region(args, cluster, &border, is_write) => Err(error),
    };
    drop(waiting);
    let may_surprise = match &outcome {
        Ok(()) => is_scan,
        Err(error) => matches!(error, CtlError::Missing(_)),
    };
    if let Some(transactions) = transactions.filter(|_| may_surprise) {
        etcd_keys::tell(cluster.clone(), transactions).await;
    }
    finish(client.transactions().as_ref(), outcome).await
}

/// Reads the keys and values of a command. Asks before a range is deleted.
fn request(args: &CtlArgs, keys: Notation, command: &KeyCommand) -> Result<KeyRequest, CtlError> {
    Ok(match command {
        KeyCommand::Get { key, raw } => KeyRequest::Get { key: keys.parse_argument(key)?, raw: *raw },
        KeyCommand::Put { key, value, expiry } => {
            let key = keys.parse_argument(key)?;
            let value = value::given(value.as_deref(), keys)?;
            match expiry.ttl {
                Some(seconds) => KeyRequest::PutFor { key, value, seconds },
                None => KeyRequest::Write { key, value: Some(value) },
            }
        }
        KeyCommand::Ttl { key } => KeyRequest::Ttl { key: keys.parse_argument(key)? },
        KeyCommand::Del { key } => KeyRequest::Write { key: keys.parse_argument(key)?, value: None },
        KeyCommand::DeleteRange(DeleteRangeArgs { range, all }) => {
            // An empty key means no bound, and an unset variable of a script gives one.
            if range.given().any(|key| key.is_empty()) || (range.given().next().is_none() && !all) {
                let advice = "give --prefix, --from or --to, and no empty key; --all deletes every key";
                return Err(CtlError::Usage(advice.to_owned()));
            }
            let range = range.parse(keys)?;
            let shown = keys.range(&range);
            confirm(
                args.yes,
                &format!("This deletes all keys from {shown} in the cluster at {}.", args.pd.join(", ")),
            )?;
            KeyRequest::DeleteRange(range)
        }
        KeyCommand::Count(count) => KeyRequest::Count(count.range.parse(keys)?),
        KeyCommand::Txn(steps) => KeyRequest::Txn(steps.parse(keys)?),
        KeyCommand::Scan(scan) => KeyRequest::Scan {
            range: scan.keys.range.parse(keys)?,
            limit: scan.limit as usize,
            reverse: scan.reverse,
            columns: scan.columns(),
        },
    })
}

/// The client of the coordinator that the flags name.
pub async fn connect(args: &CtlArgs, timeout: Duration) -> Result<PdClient, CtlError> {
    let security = args.security.open()?;
    let cluster = AdminClient::new(args.pd.clone(), timeout).secured(security.clone());
    let config = PdConfig { request_timeout: timeout, security, ..PdConfig::new(&args.pd) };
    tokio::select! {
        pd = PdClient::connect(config, observe::discard_logger()) => Ok(pd?),
        error = outage::of_coordinator(args, &cluster) => Err(error),
    }
}
