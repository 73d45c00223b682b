//! `raftyard ctl get`, `put`, `ttl`, `delete`, `delete-range` and `scan`: keys and values over the public protocol, as every client reads and
//! writes them. In a transactional cluster each command but `delete-range` is one transaction.

use std::io::{self, Read};
use std::time::{Duration, Instant};

use bytes::Bytes;
use clap::Subcommand;
use client::admin::{AdminClient, Borders};
use client::{ClientConfig, PdClient, PdConfig};
use serde_json::json;
use tokio::runtime::Handle;
use types::limits::{MAX_SCAN_PAIRS, MAX_VALUE_BYTES};
use types::range::HexKey;
use types::{ClusterKind, KeyRange, Ttl};

use super::args::CtlArgs;
use super::confirm::confirm;
use super::error::CtlError;
use super::key_client::KeyClient;
use super::keys::Notation;
use super::outage;
use super::output::{Output, left, table, tell_decision};
use super::range::RangeArgs;
use crate::stdout;
use crate::waiting::Waiting;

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
        /// Have the key deleted after this time, such as 90s or 1h30m. Needs a raw cluster with `storage.enable-ttl`.
        #[arg(long, value_name = "TIME", value_parser = seconds)]
        ttl: Option<u64>,
    },
    /// Show how long a raw key still lives. Ends with status 5 when there is no such key.
    Ttl {
        /// The key.
        key: String,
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

fn seconds(text: &str) -> Result<u64, &'static str> {
    let time = types::units::duration(text).filter(|time| !time.is_zero() && time.subsec_nanos() == 0);
    time.map(|time| time.as_secs()).ok_or("give whole seconds, one at least, with a unit, such as 90s, 30m or 1h30m")
}

/// A command for keys, with its keys and values as bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyRequest {
    /// Shows a value; if `raw`, as it is.
    Get { key: Bytes, raw: bool },
    /// Sets a key, or removes it if there is no value.
    Write { key: Bytes, value: Option<Bytes> },
    /// Sets a raw key for so many seconds.
    PutFor { key: Bytes, value: Bytes, seconds: u64 },
    /// Shows how long a raw key still lives.
    Ttl { key: Bytes },
    /// Removes the keys of a range.
    DeleteRange(KeyRange),
    /// Lists pairs.
    Scan { range: KeyRange, limit: usize, reverse: bool },
}

impl KeyRequest {
    /// Sends the request to a cluster of this kind, and shows the answer.
    pub async fn run(self, client: &KeyClient, kind: ClusterKind, output: Output) -> Result<(), CtlError> {
        let keys = output.keys;
        match self {
            Self::Get { key, raw } => {
                let value = client.get(key.clone()).await?.ok_or_else(|| CtlError::Missing(keys.show(&key)))?;
                if raw {
                    return Ok(stdout::write(&value)?);
                }
                output.show(&json!({ "key": hex(&key), "value": hex(&value) }), || keys.show(&value))
            }
            Self::Write { key, value } => {
                client.write(key.clone(), value.clone()).await?;
                if value.is_some() {
                    tell_decision(kind);
                }
                let done = if value.is_some() { "set" } else { "deleted" };
                output.show(&json!({ "key": hex(&key) }), || format!("'{}' is {done}", keys.show(&key)))
            }
            Self::PutFor { key, value, seconds } => {
                client.for_ttl()?.put_for(key.clone(), value, seconds).await?;
                tell_decision(kind);
                let answer = json!({ "key": hex(&key), "ttl_seconds": seconds });
                output.show(&answer, || format!("'{}' is set for {seconds} s", keys.show(&key)))
            }
            Self::Ttl { key } => {
                let shown = keys.show(&key);
                let seconds = match client.for_ttl()?.ttl(key.clone()).await? {
                    Ttl::Absent => return Err(CtlError::Missing(shown)),
                    Ttl::Forever => None,
                    Ttl::Left(left) => Some(left.as_secs()),
                };
                output.show(&json!({ "key": hex(&key), "ttl_seconds": seconds }), || match seconds {
                    Some(seconds) => format!("'{shown}' expires in {seconds} s"),
                    None => format!("'{shown}' does not expire"),
                })
            }
            Self::DeleteRange(range) => {
                let warn = |_: &_| eprintln!("some keys may be deleted, and the command may be repeated");
                client.delete_range(range.clone()).await.inspect_err(warn)?;
                let answer = json!({ "start_key": hex(&range.start), "end_key": hex(&range.end) });
                output.show(&answer, || format!("the keys from {} are deleted", keys.range(&range)))
            }
            Self::Scan { range, limit, reverse } => {
                let Found { pairs, next } = pairs(client, range, limit, reverse).await?;
                let shown: Vec<_> =
                    pairs.iter().map(|(key, value)| json!({ "key": hex(key), "value": hex(value) })).collect();
                let end = if reverse { "to" } else { "from" };
                let next_json = next.as_ref().map(|key| json!({ end: hex(key) }));
                let answer = json!({ "count": shown.len(), "pairs": shown, "next": next_json });
                output.show(&answer, || list(&pairs, next.as_deref(), end, output))
            }
        }
    }
}

/// Reads or writes keys. All of it ends by the timeout of the flags.
pub async fn run(args: &CtlArgs, cluster: &AdminClient, output: Output, command: &DataCommand) -> Result<(), CtlError> {
    let request = request(args, output.keys, command)?;
    let (key, is_write) = match &request {
        KeyRequest::Get { key, .. } | KeyRequest::Ttl { key } => (key, false),
        KeyRequest::Write { key, .. } | KeyRequest::PutFor { key, .. } => (key, true),
        KeyRequest::DeleteRange(range) => (&range.start, true),
        KeyRequest::Scan { range, .. } => (&range.start, false),
    };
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
    let client = KeyClient::new(kind, pd, config);
    let leader = format!("the store that leads the region of key '{}'", output.keys.show(key));
    let _waiting = Waiting::begin(&Handle::current(), leader);
    let border = Borders::of(kind).stored(key.clone());
    tokio::select! {
        outcome = request.run(&client, kind, output) => outcome,
        error = outage::of_region(args, cluster, &border, is_write) => Err(error),
    }
}

/// Reads the keys and values of a command. Asks before a range is deleted.
fn request(args: &CtlArgs, keys: Notation, command: &DataCommand) -> Result<KeyRequest, CtlError> {
    Ok(match command {
        DataCommand::Get { key, raw } => KeyRequest::Get { key: keys.parse(key)?, raw: *raw },
        DataCommand::Put { key, value, ttl } => {
            let key = keys.parse(key)?;
            let value = if value == STANDARD_INPUT { read_value(io::stdin().lock())? } else { keys.parse(value)? };
            match *ttl {
                Some(seconds) => KeyRequest::PutFor { key, value, seconds },
                None => KeyRequest::Write { key, value: Some(value) },
            }
        }
        DataCommand::Ttl { key } => KeyRequest::Ttl { key: keys.parse(key)? },
        DataCommand::Delete { key } => KeyRequest::Write { key: keys.parse(key)?, value: None },
        DataCommand::DeleteRange { range, all } => {
            // An empty key means no bound, and an unset variable of a script gives one.
            if range.given().any(String::is_empty) || (range.given().next().is_none() && !all) {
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
        DataCommand::Scan { range, limit, reverse } => {
            KeyRequest::Scan { range: range.parse(keys)?, limit: *limit as usize, reverse: *reverse }
        }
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

/// What a scan found.
struct Found {
    pairs: Vec<(Bytes, Bytes)>,
    /// The bound of the range to go on with, where there are more: the lower bound, or the upper one in reverse.
    next: Option<Bytes>,
}

async fn pairs(client: &KeyClient, mut range: KeyRange, limit: usize, reverse: bool) -> Result<Found, CtlError> {
    let scanner = client.scanner().await?;
    let mut pairs = Vec::new();
    let mut bytes = 0;
    let mut page = FIRST_PAGE;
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

fn list(pairs: &[(Bytes, Bytes)], next: Option<&[u8]>, end: &str, Output { keys, at_prompt, .. }: Output) -> String {
    let row = |(key, value): &(Bytes, Bytes)| {
        // Half a letter would turn the others into escapes.
        let longest = value.len().min(SCAN_VALUE_BYTES);
        let cut = (longest.saturating_sub(3)..=longest).rev().find(|cut| std::str::from_utf8(&value[..*cut]).is_ok());
        let cut = cut.unwrap_or(longest);
        let shown = keys.show(&value[..cut]);
        let shown = if value.len() > cut { format!("{shown}… ({} bytes)", value.len()) } else { shown };
        [left("key", keys.show(key)), left("value", shown)]
    };
    let Some(next) = next else { return table(pairs.iter().map(row), "there is no key in this range") };
    let hint = if at_prompt { format!("… and more, from '{}' on", keys.show(next)) } else { keys.go_on(end, next) };
    format!("{}\n{hint}", table(pairs.iter().map(row), "no key is shown"))
}

fn hex(bytes: &[u8]) -> String {
    HexKey(bytes).to_string()
}

/// The bytes of a value, from where they are read.
fn read_value(input: impl Read) -> Result<Bytes, CtlError> {
    let mut value = Vec::new();
    input.take(MAX_VALUE_BYTES as u64 + 1).read_to_end(&mut value)?;
    if value.len() > MAX_VALUE_BYTES { Err(CtlError::TooLong) } else { Ok(value.into()) }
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
        let shown = list(&pairs, Some(b"c'"), "from", Output::default());
        assert!(shown.starts_with("KEY  VALUE\na    1\nb    xxx"), "{shown}");
        assert!(shown.contains("x… (100 bytes)"), "{shown}");
        assert!(shown.ends_with(r"… and more: go on with --from 'c\047'"), "{shown}");
        assert!(list(&pairs, Some(b"-c"), "from", Output::default()).ends_with(r"go on with --from '\055c'"));
        assert_eq!(list(&[], None, "from", Output::default()), "there is no key in this range");
    }
}
