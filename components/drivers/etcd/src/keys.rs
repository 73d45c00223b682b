//! Lets a tool such as `raftyard ctl` read and write the keys of the etcd port, without running an etcd gateway.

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

/// The default size limit of a write request. etcd has the same default.
pub const MAX_REQUEST_BYTES: usize = 1536 << 10;

/// Writes keys as a gateway does. So each write has a revision of its own, and detaches the key from its lease.
#[derive(Clone)]
pub struct Writer(Arc<Context>);

impl Writer {
    /// Creates a writer that uses the connection and the timeout of `client`.
    pub fn new(client: &Client, cluster: ClusterId) -> Self {
        let config =
            Config { cluster, max_request_bytes: MAX_REQUEST_BYTES, max_txn_operations: 1, ..Config::default() };
        let metrics = EtcdMetrics::new(&Registry::new(), config.store);
        // The origin is the revision at which the first gateway began. Only reads of old revisions need it, so 0 will
        // do.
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
        // A range that ends at a zero byte has no keys. In etcd's request, that end would mean "up to the last key".
        if keys.end[..] == [0] {
            return Ok(());
        }
        // etcd's request has no empty bounds. A zero byte means "from the first key" or "up to the last key".
        let [key, range_end] = [keys.start, keys.end].map(|bound| bound.max(Bytes::from_static(&[0])));
        self.run(Request::RequestDeleteRange(DeleteRangeRequest { key, range_end, prev_kv: false })).await
    }

    async fn run(&self, request: Request) -> Result<(), Error> {
        write::txn(&self.0, &write::request(None, [request]), &mut Room::new(&|_| Ok(()))).await.map(drop)
    }
}

/// Converts a stored pair into the key and the value that etcd's clients see.
pub fn client_pair((key, value): (Bytes, Bytes)) -> (Bytes, Bytes) {
    let pair = records::decode(Versioned { key, value, commit: Timestamp::ZERO });
    (pair.key, pair.value)
}

/// Converts a client's key and value into the stored pair of a new key.
///
/// # Errors
/// Fails for a pair that the etcd port would refuse, or that has the stored form already.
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
