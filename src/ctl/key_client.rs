//! Reads and writes keys in a cluster of either kind, for `ctl` and the playground.

use std::time::Duration;

use bytes::Bytes;
use client::{ClientConfig, PdClient, RawClient, ScanOptions, database};
use txn::{Database, Snapshot, Transaction};
use types::{ClusterKind, KeyRange, Ttl};

use super::error::CtlError;

/// The keys in one page of a raw count.
const COUNTED_AT_ONCE: usize = 1024;

/// The longest wait for the locks of a failed command, whose cluster may be down.
const FINISH_AFTER_FAILURE: Duration = Duration::from_secs(1);

/// A client of the cluster's kind; cheap to clone.
#[derive(Clone)]
pub enum KeyClient {
    /// Each call is a raw request.
    Raw(RawClient),
    /// Each call is a transaction.
    Txn(Database),
    /// Keys and values are those of etcd's clients.
    Etcd(txn::Client, etcd::Writer),
}

impl KeyClient {
    /// An open cluster gets a raw client, because raw reads decide nothing (T21). Call it in the runtime that shall run
    /// the client.
    pub fn new(kind: ClusterKind, pd: PdClient, config: ClientConfig) -> Self {
        if kind == ClusterKind::TXN {
            Self::Txn(database::of_tool(pd, None, config.request_timeout))
        } else {
            Self::Raw(RawClient::new(pd, config))
        }
    }

    /// For the keys of the etcd port.
    pub fn of_etcd(pd: PdClient, timeout: Duration) -> Self {
        let cluster = pd.cluster_id();
        let client = client::layer::transactions(pd).with_timeout(timeout);
        let writer = etcd::Writer::new(&client, cluster);
        Self::Etcd(client, writer)
    }

    /// For a transactional cluster whose servers know leases.
    pub async fn with_leases(pd: PdClient, space: Option<&str>, timeout: Duration) -> Result<Self, CtlError> {
        let hello = database::check(database::hello_in(&pd, space).await?)?;
        Ok(Self::Txn(database::of_tool(pd, Some(&hello), timeout)))
    }

    /// The database of a transactional cluster.
    pub fn database(&self) -> Option<&Database> {
        if let Self::Txn(db) = self { Some(db) } else { None }
    }

    /// The client of transactions, unless the cluster is raw.
    pub fn transactions(&self) -> Option<txn::Client> {
        if let Self::Etcd(client, _) = self { Some(client.clone()) } else { self.database()?.client().ok() }
    }

    /// Sets a key for so many seconds.
    pub async fn put_for(&self, key: Bytes, value: Bytes, seconds: u64) -> Result<(), CtlError> {
        match self {
            Self::Raw(client) => Ok(client.put_for(key, value, seconds).await?),
            Self::Txn(db) => Ok(db.put_for(key, value, Duration::from_secs(seconds)).await?),
            Self::Etcd(..) => Err(use_etcdctl()),
        }
    }

    /// How long a key still lives.
    pub async fn ttl(&self, key: Bytes) -> Result<Ttl, CtlError> {
        match self {
            Self::Raw(client) => Ok(client.ttl(key).await?),
            Self::Txn(db) => Ok(db.ttl(key).await?),
            Self::Etcd(..) => Err(use_etcdctl()),
        }
    }

    /// The number of the keys in a range.
    pub async fn count(&self, mut range: KeyRange) -> Result<u64, CtlError> {
        let client = match self {
            Self::Raw(client) => client,
            Self::Txn(db) => return Ok(db.range(range).count().await?),
            Self::Etcd(client, _) => {
                return Ok(client.snapshot(client.timestamp().await?).count(etcd::stored_range(&range)).await?);
            }
        };
        let mut count = 0;
        while !range.is_empty() {
            let keys =
                client.scan(range.clone(), COUNTED_AT_ONCE, ScanOptions { reverse: false, key_only: true }).await?;
            let Some((last, _)) = keys.last() else { break };
            count += keys.len() as u64;
            range.start = types::successor(last);
        }
        Ok(count)
    }

    /// The value of a key; `None` when the key does not exist.
    pub async fn get(&self, key: Bytes) -> Result<Option<Bytes>, CtlError> {
        Ok(match self {
            Self::Raw(client) => client.get(key).await?,
            Self::Txn(db) => db.get(key).await?,
            Self::Etcd(client, _) => {
                let key = etcd::stored_key(&key);
                let value = client.snapshot(client.timestamp().await?).get(key.clone()).await?;
                value.map(|value| etcd::client_pair((key, value)).1)
            }
        })
    }

    /// Sets a key, or removes it if there is no value.
    pub async fn write(&self, key: Bytes, value: Option<Bytes>) -> Result<(), CtlError> {
        self.write_all(vec![(key, value)]).await
    }

    /// The values of keys, in their order. A transactional cluster reads them at one moment.
    pub async fn get_all(&self, keys: Vec<Bytes>) -> Result<Vec<Option<Bytes>>, CtlError> {
        match self {
            Self::Raw(_) | Self::Etcd(..) => {
                let mut values = Vec::with_capacity(keys.len());
                for key in keys {
                    values.push(self.get(key).await?);
                }
                Ok(values)
            }
            Self::Txn(db) => Ok(db.get_many(keys).await?),
        }
    }

    /// Sets keys, and removes those without a value. A transactional cluster writes all of them or none.
    pub async fn write_all(&self, writes: Vec<(Bytes, Option<Bytes>)>) -> Result<(), CtlError> {
        match self {
            Self::Raw(client) => {
                for (key, value) in writes {
                    match value {
                        Some(value) => client.put(key, value).await?,
                        None => client.delete(key).await?,
                    }
                }
            }
            Self::Etcd(_, writer) => {
                for (key, value) in writes {
                    writer.write(key, value).await.map_err(of_etcd)?;
                }
            }
            Self::Txn(db) => {
                let write = move |txn: Transaction| {
                    for (key, value) in writes.clone() {
                        match value {
                            Some(value) => txn.put(key, value),
                            None => txn.delete(key),
                        }
                    }
                    std::future::ready(Ok::<_, txn::Error>(()))
                };
                db.transact(write).await?;
            }
        }
        Ok(())
    }

    /// Removes the keys of a range, part by part. Running transactions keep their snapshots.
    pub async fn delete_range(&self, range: KeyRange) -> Result<(), CtlError> {
        match self {
            Self::Raw(client) => {
                // A transactional cluster refuses this scan. It would answer the deletion with success, and keep its
                // keys.
                client.region_range(range.start.clone()).await?;
                client.delete_range(range).await?;
            }
            Self::Txn(db) => db.delete_range(range).await?,
            Self::Etcd(_, writer) => writer.delete_range(range).await.map_err(of_etcd)?,
        }
        Ok(())
    }

    /// Begins a scan of one or more pages.
    pub async fn scanner(&self) -> Result<Scanner, CtlError> {
        Ok(match self {
            Self::Raw(client) => Scanner::Raw(client.clone()),
            Self::Txn(db) => {
                let client = db.client()?;
                Scanner::Txn(client.snapshot(client.timestamp().await?))
            }
            Self::Etcd(client, _) => Scanner::Etcd(client.snapshot(client.timestamp().await?)),
        })
    }
}

/// Ends a command that may have written: waits until its transactions hold no lock, and passes its outcome on.
pub async fn finish<T>(client: Option<&txn::Client>, outcome: Result<T, CtlError>) -> Result<T, CtlError> {
    match client {
        Some(client) if outcome.is_ok() => client.finish().await,
        Some(client) => client.with_timeout(FINISH_AFTER_FAILURE).finish().await,
        None => {}
    }
    outcome
}

pub fn use_etcdctl() -> CtlError {
    CtlError::Usage("--etcd has no leases and no transactions: use etcdctl for those".to_owned())
}

fn of_etcd(error: etcd::Error) -> CtlError {
    let reason = error.to_string();
    CtlError::Txn(if matches!(error, etcd::Error::Timeout | etcd::Error::SlowDelete) {
        txn::Error::Undetermined { reason }
    } else {
        txn::Error::Aborted { reason }
    })
}

/// Reads the pages of a scan.
pub enum Scanner {
    /// Each page shows its own moment.
    Raw(RawClient),
    /// All pages show one moment.
    Txn(Snapshot),
    /// The same for the keys of the etcd port.
    Etcd(Snapshot),
}

impl Scanner {
    /// The first `limit` pairs of a range, or the last ones from the end down.
    pub async fn page(&self, range: KeyRange, limit: usize, reverse: bool) -> Result<Vec<(Bytes, Bytes)>, CtlError> {
        Ok(match self {
            Self::Raw(client) => client.scan(range, limit, ScanOptions { reverse, key_only: false }).await?,
            Self::Txn(snapshot) if reverse => snapshot.scan_back(range, limit).await?,
            Self::Txn(snapshot) => snapshot.scan(range, limit).await?,
            Self::Etcd(snapshot) => {
                let stored =
                    Box::pin(Self::Txn(snapshot.clone()).page(etcd::stored_range(&range), limit, reverse)).await?;
                stored.into_iter().map(etcd::client_pair).collect()
            }
        })
    }
}
