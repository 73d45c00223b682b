//! A command for keys, with its keys and values as bytes. The playground's prompt makes such requests too.

use bytes::Bytes;
use serde_json::json;
use types::{ClusterKind, KeyRange, Ttl};

use super::scan::{self, Columns};
use super::transaction::Steps;
use super::value;
use crate::ctl::error::CtlError;
use crate::ctl::key_client::{KeyClient, use_etcdctl};
use crate::ctl::kind::STILL_OPEN;
use crate::ctl::output::{Output, tell_decision};
use crate::{hints, stdout};

/// A command for keys, with its keys and values as bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyRequest {
    /// Shows a value; if `raw`, as it is.
    Get { key: Bytes, raw: bool },
    /// Sets a key, or removes it if there is no value.
    Write { key: Bytes, value: Option<Bytes> },
    /// Sets a key for so many seconds.
    PutFor { key: Bytes, value: Bytes, seconds: u64 },
    /// Shows how long a key still lives.
    Ttl { key: Bytes },
    /// Removes the keys of a range.
    DeleteRange(KeyRange),
    /// Shows the number of the keys in a range.
    Count(KeyRange),
    /// Runs a transaction.
    Txn(Steps),
    /// Lists pairs.
    Scan { range: KeyRange, limit: usize, reverse: bool, columns: Columns },
}

impl KeyRequest {
    /// The first key that the request reads or writes.
    pub fn first_key(&self) -> &Bytes {
        match self {
            Self::Get { key, .. } | Self::Ttl { key } | Self::Write { key, .. } | Self::PutFor { key, .. } => key,
            Self::DeleteRange(range) | Self::Count(range) | Self::Scan { range, .. } => &range.start,
            Self::Txn(steps) => steps.first_key(),
        }
    }

    /// The keys that the request changes.
    pub fn written(&self) -> Vec<KeyRange> {
        let only = |key: &Bytes| KeyRange::new(key.clone(), types::successor(key));
        match self {
            Self::Write { key, .. } | Self::PutFor { key, .. } => vec![only(key)],
            Self::Txn(steps) => steps.writes.keys().map(only).collect(),
            Self::DeleteRange(range) => vec![range.clone()],
            Self::Get { .. } | Self::Ttl { .. } | Self::Count(_) | Self::Scan { .. } => Vec::new(),
        }
    }

    /// Narrows a scan or a count to the JSON table with this name, or to the other one if that has no row.
    pub async fn keep_to_table(&mut self, name: &str, client: &KeyClient) -> Result<(), CtlError> {
        let (Self::Scan { range, .. } | Self::Count(range)) = self else { return Ok(()) };
        let [json, postcard] = txn::table::ranges(name);
        let is_json = !client.scanner().await?.page(json.clone(), 1, false).await?.is_empty();
        *range = range.intersect(if is_json { &json } else { &postcard });
        Ok(())
    }

    /// Sends the request to a cluster of this kind, and shows the answer.
    pub async fn run(self, client: &KeyClient, kind: ClusterKind, output: Output) -> Result<(), CtlError> {
        let keys = output.keys;
        let shown = keys.quote(self.first_key());
        let mut answer = output.object(&[("key", &self.first_key()[..])]);
        match self {
            Self::Get { key, raw } => {
                let value = client.get(key.clone()).await?.ok_or(CtlError::Missing(shown))?;
                if output.json && !raw {
                    return output.show(&output.object(&[("key", &key[..]), ("value", &value[..])]), String::new);
                }
                let is_exact = raw || (value::is_exact(keys) && !output.at_prompt);
                let bytes = if is_exact { value } else { value::lines(&value, keys).into() };
                Ok(stdout::write(&bytes)?)
            }
            Self::Write { key, value } => {
                client.write(key, value.clone()).await?;
                if value.is_some() {
                    tell_decision(kind);
                }
                let done = if value.is_some() { "set" } else { "deleted" };
                output.show(&answer, || format!("{shown} is {done}"))
            }
            Self::PutFor { key, value, seconds } => {
                if kind == ClusterKind::Open {
                    // First a read: even a refused put would make the cluster raw for life.
                    client.ttl(key.clone()).await.inspect_err(|_| hints::tell(STILL_OPEN))?;
                }
                client.put_for(key, value, seconds).await?;
                tell_decision(kind);
                answer["ttl_seconds"] = json!(seconds);
                output.show(&answer, || format!("{shown} is set for {seconds} s"))
            }
            Self::Ttl { key } => {
                let seconds = match client.ttl(key).await? {
                    Ttl::Absent => return Err(CtlError::Missing(shown)),
                    Ttl::Forever => None,
                    Ttl::Left(left) => Some(left.as_secs()),
                };
                answer["ttl_seconds"] = json!(seconds);
                output.show(&answer, || match seconds {
                    Some(seconds) => format!("{shown} expires in {seconds} s"),
                    None => format!("{shown} does not expire"),
                })
            }
            Self::DeleteRange(range) => {
                let warn = |_: &_| eprintln!("some keys may be deleted, and the command may be repeated");
                client.delete_range(range.clone()).await.inspect_err(warn)?;
                let answer = output.object(&[("start_key", &range.start[..]), ("end_key", &range.end[..])]);
                output.show(&answer, || format!("the keys from {} are deleted", keys.range(&range)))
            }
            Self::Count(range) => {
                let count = client.count(range).await?;
                output.show(&json!({ "count": count }), || count.to_string())
            }
            Self::Txn(steps) => match client {
                KeyClient::Txn(db) => steps.run(db, output).await,
                KeyClient::Raw(_) => Err(CtlError::NoTransactions(kind)),
                KeyClient::Etcd(..) => Err(use_etcdctl()),
            },
            Self::Scan { range, limit, reverse, columns } => {
                scan::show(&scan::read(client, range, limit, reverse).await?, reverse, columns, output)
            }
        }
    }
}
