//! The same requests in three protocols.

use std::future::ready;

use bytes::Bytes;
use proto::etcdserverpb::RangeRequest;
use tonic::Status;
use txn::{Database, Transaction};
use types::KeyRange;

use super::EtcdClient;
use crate::{RawClient, ScanOptions};

/// The cluster under load.
pub enum Target {
    /// A raw cluster.
    Raw(RawClient),
    /// A transactional cluster.
    Txn(Database),
    /// An etcd port, or an etcd.
    Etcd(EtcdClient),
}

impl Target {
    /// The name of the API.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Raw(_) => "raw",
            Self::Txn(_) => "txn",
            Self::Etcd(_) => "etcd",
        }
    }

    /// Reads a value, and gives the number of the keys found.
    pub(super) async fn get(&self, key: Bytes) -> Result<usize, String> {
        Ok(match self {
            Self::Raw(client) => usize::from(client.get(key).await.map_err(text)?.is_some()),
            Self::Txn(db) => usize::from(db.get(key).await.map_err(text)?.is_some()),
            Self::Etcd(client) => {
                client.range(RangeRequest { key, ..RangeRequest::default() }).await.map_err(of_etcd)?.kvs.len()
            }
        })
    }

    /// The same for the first values of a range.
    pub(super) async fn scan(&self, range: KeyRange, limit: usize) -> Result<usize, String> {
        Ok(match self {
            Self::Raw(client) => {
                client.scan(range, limit, ScanOptions { reverse: false, key_only: false }).await.map_err(text)?.len()
            }
            Self::Txn(db) => {
                let client = db.client().map_err(text)?;
                let snapshot = client.snapshot(client.timestamp().await.map_err(text)?);
                snapshot.scan(range, limit).await.map_err(text)?.len()
            }
            Self::Etcd(client) => {
                let limit = limit as i64;
                let request = RangeRequest { key: range.start, range_end: range.end, limit, ..RangeRequest::default() };
                client.range(request).await.map_err(of_etcd)?.kvs.len()
            }
        })
    }

    pub(super) async fn put(&self, key: Bytes, value: Bytes) -> Result<(), String> {
        match self {
            Self::Raw(client) => client.put(key, value).await.map_err(text),
            Self::Txn(db) => db.put(key, value).await.map_err(text),
            Self::Etcd(client) => client.put(key, value).await.map_err(of_etcd),
        }
    }

    pub(super) async fn put_all(&self, pairs: Vec<(Bytes, Bytes)>) -> Result<(), String> {
        match self {
            Self::Raw(client) => client.batch_put(pairs).await.map_err(text),
            Self::Txn(db) => {
                let write = move |txn: Transaction| {
                    pairs.iter().for_each(|(key, value)| txn.put(key, value));
                    ready(Ok::<_, txn::Error>(()))
                };
                db.transact(write).await.map_err(text)
            }
            Self::Etcd(client) => client.put_all(pairs).await.map_err(of_etcd),
        }
    }

    pub(super) async fn delete_all(&self, keys: Vec<Bytes>) -> Result<(), String> {
        match self {
            Self::Raw(client) => client.batch_delete(keys).await.map_err(text),
            Self::Txn(db) => {
                let delete = move |txn: Transaction| {
                    keys.iter().for_each(|key| txn.delete(key));
                    ready(Ok::<_, txn::Error>(()))
                };
                db.transact(delete).await.map_err(text)
            }
            Self::Etcd(client) => client.delete_all(keys).await.map_err(of_etcd),
        }
    }
}

fn text(error: impl ToString) -> String {
    error.to_string()
}

fn of_etcd(status: Status) -> String {
    format!("{} ({:?})", status.message(), status.code())
}
