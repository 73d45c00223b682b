//! Keeps the attachments of keys to leases correct. As in etcd, a key that is attached to a lease is deleted when the
//! lease ends. Before a commit, the lease records of each affected key are updated to match the transaction's last
//! write of that key (X14).
//!
//! An attached key has two records, which are ordinary keys. Its `ownership` record names the lease, and has a hash of
//! the value. Its `listed` record is the entry in the lease's list of keys, and names the transaction that wrote the
//! key. A *counter* is a key that the transaction has changed only by atomic adds; it keeps its lease.

use bytes::Bytes;
use types::Timestamp;

use super::buffer::{LeaseAttachment, Write};
use super::operations::TxnCore;
use crate::claims::leased;
use crate::error::Error;
use crate::lease_records::{LeaseId, Ownership, Writer};
use crate::snapshot::Snapshot;

impl TxnCore {
    pub async fn settle_attachments(&self) -> Result<(), Error> {
        let attachments = self.with_open(|open| std::mem::take(&mut open.buffer.attachments))?;
        let Ok(records) = self.cluster.lease_records() else { return Ok(()) };
        let start_ts = self.start().await?;
        let lease_in = |record: Option<Bytes>| Some(Ownership::decode(&record?)?.lease);
        let mut counters = Vec::new();
        for (key, attachment) in attachments {
            match (attachment, self.with_open(|open| open.buffer.get(&records.ownership(&key)))?.map(lease_in)) {
                (LeaseAttachment::Stored, None) => counters.push(key),
                (LeaseAttachment::Given, Some(Some(lease))) => self.write_records(&key, lease, start_ts)?,
                (LeaseAttachment::Cut, Some(Some(lease))) => {
                    self.write(records.listed(lease, &key), Write::Delete);
                    self.write(records.ownership(&key), Write::Delete);
                }
                _ => {}
            }
        }
        // The commit has already taken pessimistic locks on the counters. So a read at the timestamp of these locks
        // shows the counters' latest leases.
        let locked_at = self.with_open(|open| open.locks.as_ref().map_or(start_ts, |locks| locks.for_update_ts))?;
        for (key, lease) in leased(&Snapshot::new(self.cluster.clone(), locked_at), counters).await? {
            // Lock the records too. The previous transaction that added to this counter has also written them, and an
            // optimistic write would conflict with that.
            if lease_in(self.get_for_update(records.ownership(&key)).await?) == Some(lease) {
                self.get_for_update(records.listed(lease, &key)).await?;
                self.write_records(&key, lease, start_ts)?;
            }
        }
        Ok(())
    }

    fn write_records(&self, key: &[u8], lease: LeaseId, start_ts: Timestamp) -> Result<(), Error> {
        let records = self.cluster.lease_records()?;
        let value = self.with_open(|open| open.buffer.get(key))?.flatten().unwrap_or_default();
        self.write(records.listed(lease, key), Write::Put(Writer(start_ts).encode().into()));
        self.write(records.ownership(key), Write::Put(Ownership::new(lease, &value).encode().into()));
        Ok(())
    }
}
