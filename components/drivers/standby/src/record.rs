//! All that a replicator knows, as one key of the standby (M11). `docs/internals/format.md` has its fields.

use bytes::Bytes;
use futures::future::try_join;
use serde::{Deserialize, Serialize};
use txn::Snapshot;
use types::{ClusterRole, KeyRange, Timestamp};

use crate::site::{Error, Result, Site};

/// The key of the record.
pub const KEY: Bytes = Bytes::from_static(b"raftyard/standby");

/// Which history of which cluster (K18).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Lineage {
    pub(crate) cluster: u64,
    birth: u64,
    recoveries: u64,
}

impl Lineage {
    pub(crate) async fn of(site: &Site) -> Result<Self> {
        let (birth, recoveries) = try_join(site.client.birth(), site.client.recoveries(&KeyRange::all())).await?;
        Ok(Self { cluster: site.id.0, birth: birth.get(), recoveries })
    }
}

/// Says that the data may have a part of a transaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Torn {
    /// No written change is newer than this timestamp of the primary.
    pub(crate) until: u64,
    /// A timestamp of the standby that still shows the checkpoint. A hold keeps it.
    pub(crate) whole_at: Option<u64>,
}

/// The timestamps of both clusters at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Clocks {
    pub(crate) primary: u64,
    pub(crate) own: u64,
}

/// The value of [`KEY`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Record {
    /// With another time than that of the cluster's role, the record is void.
    pub(crate) since: u64,
    pub(crate) address: String,
    pub(crate) primary: Lineage,
    pub(crate) own: Lineage,
    pub(crate) clocks: Clocks,
    /// The last state of the primary that the standby has had as a whole.
    pub(crate) checkpoint: Option<u64>,
    pub(crate) torn: Option<Torn>,
    pub(crate) needs_full_sync: bool,
    /// Why no replicator may go on.
    pub(crate) stopped: Option<String>,
}

impl Record {
    /// `None` in a primary, and in a standby without a primary.
    pub(crate) async fn read(snapshot: &Snapshot, role: ClusterRole) -> Result<Option<Self>> {
        let record = snapshot.get(KEY).await?.as_deref().and_then(Self::decode);
        Ok(record.filter(|record| role.is_standby() && record.since == role.since.get()))
    }

    pub(crate) async fn newest(site: &Site, role: ClusterRole) -> Result<Option<Self>> {
        Self::read(&site.client.snapshot(site.client.timestamp().await?), role).await
    }

    /// The same where a primary is needed.
    pub(crate) fn needed(record: Option<Self>) -> Result<Self> {
        let advice = "this cluster follows no primary: for a primary, or after a stopped switchover, name the other \
                      cluster with --pd; to make this one a standby, run `raftyard ctl standby create ADDRESS`";
        record.ok_or_else(|| Error::Refused(advice.to_owned()))
    }

    /// Any other bytes are no record: a client may have written them while the cluster was a primary.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }

    /// As JSON.
    pub(crate) fn encode(&self) -> Bytes {
        serde_json::to_vec(self).expect("a record is plain data").into()
    }

    /// The time of the checkpoint, by the standby's clock.
    pub(crate) fn caught_up(&self) -> Option<Timestamp> {
        let Clocks { primary, own } = self.clocks;
        Some(Timestamp(own).minus(Timestamp(primary).since(Timestamp(self.checkpoint?))))
    }

    /// About the primary's timestamp at one of the standby.
    pub(crate) fn primary_time(&self, own: Timestamp) -> Timestamp {
        Timestamp(self.clocks.primary).plus(own.since(Timestamp(self.clocks.own)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_keeps_its_bytes() {
        let text = concat!(
            r#"{"since":1,"address":"a:2","primary":{"cluster":3,"birth":4,"recoveries":5},"#,
            r#""own":{"cluster":6,"birth":7,"recoveries":8},"clocks":{"primary":9,"own":10},"checkpoint":11,"#,
            r#""torn":{"until":12,"whole_at":13},"needs_full_sync":true,"stopped":"why"}"#
        );
        assert_eq!(Record::decode(text.as_bytes()).map(|record| record.encode()), Some(text.into()));
        assert!((0..text.len()).all(|end| Record::decode(&text.as_bytes()[..end]).is_none()));
    }

    #[test]
    fn times_cross_between_clocks_that_are_a_minute_apart() {
        let at = |seconds: u64| Timestamp::from_parts(seconds * 1000, 0);
        let clocks = Clocks { primary: at(160).get(), own: at(100).get() };
        let record = Record { clocks, checkpoint: Some(at(157).get()), ..Record::default() };
        assert_eq!((record.caught_up(), record.primary_time(at(130))), (Some(at(97)), at(190)));
    }
}
