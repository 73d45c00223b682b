//! Reads and writes keys in a cluster of either kind, for `ctl` and the playground.

use std::time::Duration;

use bytes::Bytes;
use client::{ClientConfig, PdClient, RawClient, ScanOptions};
use txn::{Snapshot, Transaction};
use types::{ClusterKind, KeyRange};

use super::error::CtlError;

/// A client of the cluster's kind; cheap to clone.
#[derive(Clone)]
pub enum KeyClient {
    /// Each call is a raw request.
    Raw(RawClient),
    /// Each call is a transaction.
    Txn(txn::Client),
    /// Keys and values are those of etcd's clients.
    Etcd(txn::Client, etcd::Writer),
}

impl KeyClient {
    /// An open cluster gets a raw client, because raw reads decide nothing (T21). Call it in the runtime that shall run
    /// the client.
    pub fn new(kind: ClusterKind, pd: PdClient, config: ClientConfig) -> Self {
        if kind == ClusterKind::TXN {
            Self::Txn(client::layer::transactions(pd).with_timeout(config.request_timeout))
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

    /// The raw client, for keys that expire.
    pub fn for_ttl(&self) -> Result<&RawClient, CtlError> {
        match self {
            Self::Raw(client) => Ok(client),
            Self::Txn(_) | Self::Etcd(..) => {
                Err(CtlError::Usage("only raw keys have a TTL, and this cluster serves transactions".to_owned()))
            }
        }
    }

    /// The value of a key; `None` when the key does not exist.
    pub async fn get(&self, key: Bytes) -> Result<Option<Bytes>, CtlError> {
        Ok(match self {
            Self::Raw(client) => client.get(key).await?,
            Self::Txn(client) => client.snapshot(client.timestamp().await?).get(key).await?,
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
            Self::Txn(client) => Ok(client.snapshot(client.timestamp().await?).batch_get(keys).await?),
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
            Self::Txn(client) => {
                let write = move |txn: Transaction| {
                    for (key, value) in writes.clone() {
                        match value {
                            Some(value) => txn.put(key, value),
                            None => txn.delete(key),
                        }
                    }
                    std::future::ready(Ok::<_, txn::Error>(()))
                };
                client.transact(write).await?;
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
            Self::Txn(client) => client.delete_range(range).await?,
            Self::Etcd(_, writer) => writer.delete_range(range).await.map_err(of_etcd)?,
        }
        Ok(())
    }

    /// Begins a scan of one or more pages.
    pub async fn scanner(&self) -> Result<Scanner, CtlError> {
        Ok(match self {
            Self::Raw(client) => Scanner::Raw(client.clone()),
            Self::Txn(client) => Scanner::Txn(client.snapshot(client.timestamp().await?)),
            Self::Etcd(client, _) => Scanner::Etcd(client.snapshot(client.timestamp().await?)),
        })
    }
}

fn of_etcd(error: etcd::Error) -> CtlError {
    let reason = error.to_string();
    CtlError::Txn(if error == etcd::Error::Timeout {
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
