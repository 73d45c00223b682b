//! The keys of the etcd port, for a tool that runs no etcd gateway.

use std::sync::Arc;

use bytes::Bytes;
use futures::channel::oneshot;
use observe::Registry;
use observe::metrics::etcd::EtcdMetrics;
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::{DeleteRangeRequest, KeyValue, PutRequest};
use txn::{Client, Versioned};
use types::{ClusterId, KeyRange, Timestamp};

use crate::context::{Config, Context};
use crate::error::Error;
use crate::view::Room;
use crate::{check, records, write};

/// The largest write, unless a setting says otherwise. etcd has the same.
pub const MAX_REQUEST_BYTES: usize = 1536 << 10;

/// Writes as a front does, so each write has a revision of its own, and takes the key off its lease.
#[derive(Clone)]
pub struct Writer(Arc<Context>);

impl Writer {
    /// A writer with the cluster and the timeout of a client.
    pub fn new(client: &Client, cluster: ClusterId) -> Self {
        let config =
            Config { cluster, max_request_bytes: MAX_REQUEST_BYTES, max_txn_operations: 1, ..Config::default() };
        let metrics = EtcdMetrics::new(&Registry::new(), config.store);
        // Only reads of old revisions need the true origin.
        let (ready, origin) = oneshot::channel();
        let _ = ready.send(0);
        Self(Arc::new(Context::new(client, config, metrics, origin)))
    }

    /// Sets a key, or deletes it if there is no value.
    pub async fn write(&self, key: Bytes, value: Option<Bytes>) -> Result<(), Error> {
        self.run(match value {
            Some(value) => Request::RequestPut(PutRequest { key, value, ..Default::default() }),
            None => Request::RequestDeleteRange(DeleteRangeRequest { key, ..Default::default() }),
        })
        .await
    }

    /// Deletes the keys of a range, in one revision.
    pub async fn delete_range(&self, keys: KeyRange) -> Result<(), Error> {
        // No key lies below a zero byte, and as an end it would mean "no end".
        if keys.end[..] == [0] {
            return Ok(());
        }
        let [key, range_end] = [keys.start, keys.end].map(|bound| bound.max(Bytes::from_static(&[0])));
        self.run(Request::RequestDeleteRange(DeleteRangeRequest { key, range_end, prev_kv: false })).await
    }

    async fn run(&self, request: Request) -> Result<(), Error> {
        write::txn(&self.0, &write::request(None, [request]), &mut Room::new(&|_| Ok(()))).await.map(drop)
    }
}

/// A stored pair, as etcd's clients see it.
pub fn client_pair((key, value): (Bytes, Bytes)) -> (Bytes, Bytes) {
    let pair = records::decode(Versioned { key, value, commit: Timestamp::ZERO });
    (pair.key, pair.value)
}

/// The stored pair of a new key.
///
/// # Errors
/// For a pair that the port would refuse, or that is a stored one already.
pub fn stored_pair((key, value): (Bytes, Bytes)) -> Result<(Bytes, Bytes), Error> {
    let has_numbers = key.starts_with(records::PREFIX) && records::decode_numbers::<1>(&value).is_some();
    if has_numbers || mvcc::seals::has_revision(&key, &value) {
        return Err(Error::Invalid("these pairs have the stored form of the etcd port: leave --etcd out".to_owned()));
    }
    check::length(key.len())?;
    if key.len() + value.len() > MAX_REQUEST_BYTES {
        return Err(Error::Invalid(format!(
            "the pair is above the etcd port's {MAX_REQUEST_BYTES} bytes: store the value in parts, or move it by a backup"
        )));
    }
    if key.is_empty() {
        return Err(Error::EmptyKey);
    }
    Ok((records::stored_key(&key), records::encode(&KeyValue { value, version: 1, ..Default::default() }).into()))
}
