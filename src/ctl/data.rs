//! `raftyard ctl get`, `put`, `delete`, `delete-range` and `scan`: keys and values over the public protocol, as every client reads and
//! writes them. In a transactional cluster each command but `delete-range` is one transaction.

use std::io::{self, Read};
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Subcommand;
use client::admin::{Borders, Cluster};
use client::{ClientConfig, ClientError, PdClient, PdConfig, PdError};
use serde_json::json;
use tokio::runtime::Handle;
use types::limits::{MAX_SCAN_PAIRS, MAX_VALUE_BYTES};
use types::range::HexKey;
use types::{ClusterKind, ErrorCode, KeyRange, RequestError};

use super::args::CtlArgs;
use super::confirm::confirm;
use super::error::{CtlError, STATUS_REFUSED, STATUS_UNREACHABLE};
use super::keys::Notation;
use super::outage;
use super::output::{Output, left, table, tell_decision};
use super::range::RangeArgs;
use crate::commands::Failure;
use crate::key_client::{KeyClient, KeyClientError};
use crate::stdout;
use crate::waiting::Waiting;

/// There is no such key.
const STATUS_MISSING: u8 = 5;

/// Pairs that `scan` shows unless it is told otherwise.
const SCAN_LIMIT: u32 = 100;

/// A scan ends early behind so many bytes of keys and values.
const MAX_SCAN_BYTES: usize = 64 << 20;

/// Pairs of a scan's first request. Values may be large, and an answer with too many of them is refused.
const FIRST_PAGE: usize = 4;

/// Most pairs of a scan's later requests.
const MAX_PAGE: usize = 256;

/// An answer below so many bytes lets the next request ask for more pairs.
const SMALL_PAGE_BYTES: usize = 1 << 20;

/// Bytes of a value that the table of a scan shows.
const SCAN_VALUE_BYTES: usize = 64;

/// The longest wait for the kind of the cluster.
const KIND_TIMEOUT: Duration = Duration::from_secs(10);

/// What stands for a value on standard input.
const STANDARD_INPUT: &str = "-";

/// What may be done with keys.
#[derive(Clone, Debug, Subcommand)]
pub enum DataCommand {
    /// Show the value of a key. Ends with status 5 when there is no such key.
    Get {
        /// The key.
        key: String,
        /// Write the value as it is, without a line end, for a file or another program.
        #[arg(long)]
        raw: bool,
    },
    /// Set a key. An open cluster becomes a raw one.
    Put {
        /// The key.
        key: String,
        /// The value, written as keys are; `-` takes the bytes of standard input as they are, up to 8 MiB.
        #[arg(allow_negative_numbers = true)]
        value: String,
    },
    /// Remove a key. A key that does not exist is no error.
    Delete {
        /// The key.
        key: String,
    },
    /// Remove all keys of a range. Cannot be undone, and is not atomic: repeat the command after a failure.
    DeleteRange {
        #[command(flatten)]
        range: RangeArgs,
        /// Remove every key of the cluster.
        #[arg(long, conflicts_with_all = ["prefix", "from", "to"])]
        all: bool,
    },
    /// List keys and values by key.
    Scan {
        #[command(flatten)]
        range: RangeArgs,
        /// The maximum number of pairs. After 64 MiB the list ends early, and says how to go on.
        #[arg(long, value_name = "N", default_value_t = SCAN_LIMIT,
            value_parser = clap::value_parser!(u32).range(1..=i64::from(MAX_SCAN_PAIRS)))]
        limit: u32,
        /// Begin with the last key.
        #[arg(long)]
        reverse: bool,
    },
}

/// Why a key was not read or written.
#[derive(Debug, thiserror::Error)]
pub enum DataError {
    /// The key does not exist.
    #[error("there is no key '{0}'")]
    Missing(String),
    /// The value on standard input is too large.
    #[error("the value on standard input is longer than {MAX_VALUE_BYTES} bytes: store it in parts under several keys")]
    TooLong,
    /// The cluster did not serve the request.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// A transaction failed.
    #[error(transparent)]
    Txn(#[from] txn::Error),
}

impl From<KeyClientError> for CtlError {
    fn from(error: KeyClientError) -> Self {
        match error {
            KeyClientError::Raw(error) => error.into(),
            KeyClientError::Txn(error) => DataError::Txn(error).into(),
        }
    }
}

impl From<PdError> for CtlError {
    fn from(error: PdError) -> Self {
        DataError::Client(error.into()).into()
    }
}

impl From<ClientError> for CtlError {
    fn from(error: ClientError) -> Self {
        DataError::Client(error).into()
    }
}

impl DataError {
    /// The error's stable code.
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::Missing(_) => ErrorCode("RY-DATA-001"),
            Self::TooLong => ErrorCode("RY-DATA-002"),
            Self::Client(error) => error.code(),
            Self::Txn(error) => error.code(),
        }
    }

    /// Whether a process of another kind listens where the coordinator should.
    pub const fn is_no_pd(&self) -> bool {
        matches!(self, Self::Client(ClientError::Pd(PdError::NoPd(_))))
    }

    /// How the program ends.
    pub fn failure(&self) -> Failure {
        let status = match self {
            Self::Missing(_) => STATUS_MISSING,
            Self::TooLong | Self::Client(ClientError::Pd(PdError::NoEndpoints | PdError::BadEndpoint(_))) => {
                return Failure::configuration(self, self.code());
            }
            Self::Client(
                ClientError::TimedOut { .. }
                | ClientError::Undetermined { .. }
                | ClientError::Pd(PdError::Unreachable { .. } | PdError::NoPd(_)),
            ) => STATUS_UNREACHABLE,
            Self::Client(
                ClientError::Refused { .. }
                | ClientError::DiskFull { .. }
                | ClientError::Pd(PdError::Refused { .. } | PdError::Status { .. }),
            ) => STATUS_REFUSED,
            Self::Client(_) => return Failure::failed(self, self.code()),
            Self::Txn(txn::Error::Request(RequestError::DiskFull { .. })) => STATUS_REFUSED,
            Self::Txn(txn::Error::Request(error)) if error.is_retryable() => STATUS_UNREACHABLE,
            Self::Txn(txn::Error::Undetermined { .. }) => STATUS_UNREACHABLE,
            Self::Txn(_) => STATUS_REFUSED,
        };
        Failure::with_status(self, self.code(), status)
    }
}

/// Reads or writes keys.
pub async fn run(args: &CtlArgs, cluster: &Cluster, output: Output, command: &DataCommand) -> Result<(), CtlError> {
    let keys = output.keys;
    match command {
        DataCommand::Get { key, raw } => {
            let key = keys.parse(key)?;
            let value = ask(args, cluster, &key, keys, async |client| client.get(key.clone()).await).await?.0;
            let value = value.ok_or_else(|| DataError::Missing(keys.show(&key)))?;
            if *raw {
                return Ok(stdout::write(&value)?);
            }
            output.show(&json!({ "key": hex(&key), "value": hex(&value) }), || keys.show(&value))?;
        }
        DataCommand::Put { key, value } => {
            let key = keys.parse(key)?;
            let value = if value == STANDARD_INPUT { read_value(io::stdin().lock())? } else { keys.parse(value)? };
            let put = async |client: KeyClient| client.write(key.clone(), Some(value.clone())).await;
            let ((), id, kind) = ask(args, cluster, &key, keys, put).await?;
            tell_decision(kind);
            output.of(id).show(&json!({ "key": hex(&key) }), || format!("'{}' is set", keys.show(&key)))?;
        }
        DataCommand::Delete { key } => {
            let key = keys.parse(key)?;
            let delete = async |client: KeyClient| client.write(key.clone(), None).await;
            let ((), id, _) = ask(args, cluster, &key, keys, delete).await?;
            output.of(id).show(&json!({ "key": hex(&key) }), || format!("'{}' is deleted", keys.show(&key)))?;
        }
        DataCommand::DeleteRange { range, all } => delete_range(args, cluster, output, range, *all).await?,
        DataCommand::Scan { range, limit, reverse } => {
            let range = range.parse(keys)?;
            let scan = async |client: KeyClient| pairs(&client, range.clone(), *limit as usize, *reverse).await;
            let Found { pairs, next } = ask(args, cluster, &range.start, keys, scan).await?.0;
            let shown: Vec<_> =
                pairs.iter().map(|(key, value)| json!({ "key": hex(key), "value": hex(value) })).collect();
            let end = if *reverse { "to" } else { "from" };
            let next_json = next.as_ref().map(|key| json!({ end: hex(key) }));
            let answer = json!({ "count": shown.len(), "pairs": shown, "next": next_json });
            output.show(&answer, || list(&pairs, next.as_deref(), end, keys))?;
        }
    }
    Ok(())
}

async fn delete_range(
    args: &CtlArgs,
    cluster: &Cluster,
    output: Output,
    range: &RangeArgs,
    all: bool,
) -> Result<(), CtlError> {
    // An empty key means no bound, and an unset variable of a script gives one.
    if range.given().any(String::is_empty) || (range.given().next().is_none() && !all) {
        return Err(CtlError::Usage(
            "give --prefix, --from or --to, and no empty key; --all deletes every key".to_owned(),
        ));
    }
    let range = range.parse(output.keys)?;
    let shown = output.keys.range(&range);
    confirm(args.yes, &format!("This deletes all keys from {shown} in the cluster at {}.", args.pd.join(", ")))?;
    let delete = async |client: KeyClient| {
        let warn = |_: &_| eprintln!("some keys may be deleted, and the command may be repeated");
        client.delete_range(range.clone()).await.inspect_err(warn)
    };
    let ((), id, _) = ask(args, cluster, &range.start, output.keys, delete).await?;
    let answer = json!({ "start_key": hex(&range.start), "end_key": hex(&range.end) });
    Ok(output.of(id).show(&answer, || format!("the keys from {shown} are deleted"))?)
}

/// The client of the coordinator that the flags name.
pub async fn connect(args: &CtlArgs, timeout: Duration) -> Result<PdClient, CtlError> {
    let security = args.security.open()?;
    let cluster = Cluster::new(args.pd.clone(), timeout).secured(security.clone());
    let config = PdConfig { request_timeout: timeout, security, ..PdConfig::new(&args.pd) };
    tokio::select! {
        pd = PdClient::connect(config, observe::discard_logger()) => Ok(pd?),
        error = outage::of_coordinator(args, &cluster) => Err(error),
    }
}

/// Has the cluster do something with keys from `key` on, and gives the cluster's id and kind. All of it ends by the timeout of
/// the flags.
async fn ask<T>(
    args: &CtlArgs,
    cluster: &Cluster,
    key: &[u8],
    keys: Notation,
    request: impl AsyncFnOnce(KeyClient) -> Result<T, KeyClientError>,
) -> Result<(T, u64, ClusterKind), CtlError> {
    let (begin, timeout, runtime) = (Instant::now(), Duration::from_secs(args.timeout), Handle::current());
    let waiting = Waiting::begin(&runtime, format!("the coordinator at {}", args.pd.join(", ")));
    let pd = connect(args, timeout).await?;
    // Keys need no HTTP in a raw cluster. If the cluster has another kind, the stores refuse and name it.
    let kind = cluster.with_timeout(timeout.min(KIND_TIMEOUT)).kind().await.unwrap_or_default();
    drop(waiting);
    let id = pd.cluster_id().0;
    let timeout = timeout.saturating_sub(begin.elapsed()).max(Duration::from_secs(1));
    // Of two writes that people give one after the other, the first must not take effect behind the second.
    let config = ClientConfig { request_timeout: timeout, repeat_unknown_writes: false, ..ClientConfig::default() };
    let _waiting = Waiting::begin(&runtime, format!("the store that leads the region of key '{}'", keys.show(key)));
    let border = Borders::of(kind).stored(Bytes::copy_from_slice(key));
    tokio::select! {
        answer = request(KeyClient::new(kind, pd, config)) => Ok((answer?, id, kind)),
        error = outage::of_region(args, cluster, &border) => Err(error),
    }
}

/// What a scan found.
struct Found {
    pairs: Vec<(Bytes, Bytes)>,
    /// The bound of the range to go on with, where there are more: the lower bound, or the upper one in reverse.
    next: Option<Bytes>,
}

async fn pairs(client: &KeyClient, mut range: KeyRange, limit: usize, reverse: bool) -> Result<Found, KeyClientError> {
    let scanner = client.scanner().await?;
    let (mut pairs, mut bytes, mut page) = (Vec::new(), 0, FIRST_PAGE);
    loop {
        // One more than is shown tells whether there are more.
        let wanted = page.min(limit + 1 - pairs.len());
        let found = scanner.page(range.clone(), wanted, reverse).await?;
        let is_end = found.len() < wanted;
        let size: usize = found.iter().map(|(key, value)| key.len() + value.len()).sum();
        pairs.extend(found);
        bytes += size;
        let Some((last, _)) = pairs.last().filter(|_| !is_end) else { return Ok(Found { pairs, next: None }) };
        if pairs.len() > limit || bytes > MAX_SCAN_BYTES {
            let first_left_out = last.clone();
            pairs.pop();
            let last_shown = pairs.last().map(|(key, _)| key.clone());
            return Ok(Found { pairs, next: if reverse { last_shown } else { Some(first_left_out) } });
        }
        let (start, end) = (range.start, range.end);
        range = if reverse { KeyRange::new(start, last.clone()) } else { KeyRange::new(types::successor(last), end) };
        page = if size < SMALL_PAGE_BYTES { (page * 4).min(MAX_PAGE) } else { (page / 4).max(1) };
    }
}

fn list(pairs: &[(Bytes, Bytes)], next: Option<&[u8]>, end: &str, keys: Notation) -> String {
    let row = |(key, value): &(Bytes, Bytes)| {
        // Half a letter would turn the others into escapes.
        let longest = value.len().min(SCAN_VALUE_BYTES);
        let cut = (longest.saturating_sub(3)..=longest).rev().find(|cut| std::str::from_utf8(&value[..*cut]).is_ok());
        let cut = cut.unwrap_or(longest);
        let shown = keys.show(&value[..cut]);
        let shown = if value.len() > cut { format!("{shown}… ({} bytes)", value.len()) } else { shown };
        [left("key", keys.show(key)), left("value", shown)]
    };
    let shown = table(pairs.iter().map(row), "there is no key in this range");
    next.map_or_else(|| shown.clone(), |key| format!("{shown}\n{}", keys.go_on(end, key)))
}

fn hex(bytes: &[u8]) -> String {
    HexKey(bytes).to_string()
}

/// The bytes of a value, from where they are read.
fn read_value(input: impl Read) -> Result<Bytes, CtlError> {
    let mut value = Vec::new();
    input.take(MAX_VALUE_BYTES as u64 + 1).read_to_end(&mut value)?;
    if value.len() > MAX_VALUE_BYTES { Err(DataError::TooLong.into()) } else { Ok(value.into()) }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_value_from_a_pipe_has_a_bound() {
        let long = vec![b'x'; MAX_VALUE_BYTES + 1];
        assert_eq!(read_value(&long[1..]).unwrap().len(), MAX_VALUE_BYTES);
        assert!(read_value(&long[..]).unwrap_err().to_string().contains("several keys"));
    }

    #[test]
    fn a_list_says_how_to_go_on() {
        let pairs = [("a", "1".to_owned()), ("b", "x".repeat(100))].map(|(key, value)| (key.into(), value.into()));
        let shown = list(&pairs, Some(b"c'"), "from", Notation::Escaped);
        assert!(shown.starts_with("KEY  VALUE\na    1\nb    xxx"), "{shown}");
        assert!(shown.contains("x… (100 bytes)"), "{shown}");
        assert!(shown.ends_with(r"… and more: go on with --from 'c\047'"), "{shown}");
        assert!(list(&pairs, Some(b"-c"), "from", Notation::Escaped).ends_with(r"go on with --from '\055c'"));
        assert_eq!(list(&[], None, "from", Notation::Hex), "there is no key in this range");
    }
}
