//! The replication record: the whole durable state of a replicator, stored as one key of the standby (M11).
//!
//! The record names the primary, and has the *checkpoint*: the primary's timestamp up to which the standby has all
//! changes. `docs/internals/format.md` describes its JSON fields.

use bytes::Bytes;
use futures::future::try_join;
use serde::{Deserialize, Serialize};
use txn::Snapshot;
use types::{Band, ClusterRole, KeyRange, Timestamp};

use crate::error::{Error, Result};
use crate::site::Site;

/// The key under which a standby stores its replication record.
pub const KEY: Bytes = Bytes::from_static(b"raftyard/standby");

/// The reason of a stop that a failover stores before it rolls an inconsistent standby back to its checkpoint.
pub(crate) const ROLLS_BACK: &str =
    "a failover has begun to roll this standby back: repeat `raftyard ctl standby failover`";

/// Identifies a cluster and its history. The value changes when the cluster is created anew, or is recovered after a
/// loss of data. A checkpoint from before such a change is then useless (K18).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Lineage {
    pub(crate) cluster: u64,
    /// The timestamp of the cluster's creation.
    birth: u64,
    /// A number that only a recovery after a lost quorum raises.
    recoveries: u64,
}

impl Lineage {
    pub(crate) async fn of(site: &Site) -> Result<Self> {
        let (birth, recoveries) = try_join(site.client.birth(), site.client.recoveries(&KeyRange::all())).await?;
        Ok(Self { cluster: site.id.0, birth: birth.get(), recoveries })
    }

    /// Returns whether `site` is this cluster, whatever recoveries it has had.
    pub(crate) async fn is_of(self, site: &Site) -> Result<bool> {
        Ok(self.cluster == site.id.0 && self.birth == site.client.birth().await?.get())
    }
}

/// Marks a standby as *torn*: a copy that needs several transactions is under way, so the data may have only a part of
/// one of the primary's transactions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Torn {
    /// No change that was written so far is newer than this timestamp of the primary. The standby is consistent again
    /// when it has applied all changes up to a resolved ts at or above this timestamp.
    pub(crate) until: u64,
    /// A timestamp of the standby whose snapshot still equals the checkpoint, so that a failover can roll back to it. A
    /// hold (a service GC safe point) protects that snapshot. `None` if there has been no checkpoint.
    pub(crate) whole_at: Option<u64>,
}

/// The timestamps of the primary and of the standby (`own`) at one moment. They convert times between the two TSOs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Clocks {
    pub(crate) primary: u64,
    pub(crate) own: u64,
}

/// What the replicator has last learned about the primary. A failover needs it when the primary no longer answers. The
/// records of release 0.5.0 lack these fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Known {
    /// The addresses of the primary's servers, with commas between them. They follow servers that are replaced.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) servers: String,
    /// Whether rights are on at the primary.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_rights: bool,
    /// Whether a person has accepted at `create` that rights are on only at the primary. That ends with the difference.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) without_rights: bool,
    /// The band of the primary's timestamps (M19).
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) band: Option<Band>,
}

/// The replication record, which is the value of [`KEY`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub(crate) struct Record {
    /// When this cluster became a standby. If the cluster's role names another time, the record is left over from an
    /// earlier period as a standby, and is ignored.
    pub(crate) since: u64,
    /// The addresses of the primary that `create` was given, with commas between them.
    pub(crate) address: String,
    pub(crate) primary: Lineage,
    pub(crate) own: Lineage,
    pub(crate) clocks: Clocks,
    /// The primary's timestamp of the last consistent state that the standby has had. `None` before the first full sync
    /// ends.
    pub(crate) checkpoint: Option<u64>,
    pub(crate) torn: Option<Torn>,
    /// Whether `create` has ordered a comparison of all keys that has not ended yet.
    pub(crate) needs_full_sync: bool,
    /// The reason why replication has stopped until an operator acts, if it has.
    pub(crate) stopped: Option<String>,
    #[serde(flatten)]
    pub(crate) known: Known,
}

impl Record {
    /// Reads the record in a snapshot. Returns `None` in a primary, and in a standby that follows no primary.
    pub(crate) async fn read(snapshot: &Snapshot, role: ClusterRole) -> Result<Option<Self>> {
        let record = snapshot.get(KEY).await?.as_deref().and_then(Self::decode);
        Ok(record.filter(|record| role.is_standby() && record.since == role.since.get()))
    }

    /// Reads the record at a new timestamp.
    pub(crate) async fn newest(site: &Site, role: ClusterRole) -> Result<Option<Self>> {
        Self::read(&site.client.snapshot(site.client.timestamp().await?), role).await
    }

    /// Returns the record, or an error with advice if there is none. Commands that need a primary call this.
    pub(crate) fn needed(record: Option<Self>) -> Result<Self> {
        let advice = "this cluster follows no primary: for a primary, or after a stopped switchover, name the other \
                      cluster with --pd; to make this one a standby, run `raftyard ctl standby create ADDRESS`";
        record.ok_or_else(|| Error::Refused(advice.to_owned()))
    }

    /// Parses a record. Invalid bytes give `None` and no error: a client may have written the key while the cluster was
    /// a primary.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        serde_json::from_slice(bytes).ok()
    }

    /// Returns the record as JSON.
    pub(crate) fn encode(&self) -> Bytes {
        serde_json::to_vec(self).expect("a record is plain data").into()
    }

    /// Returns the time of the checkpoint, converted to the standby's clock.
    pub(crate) fn caught_up(&self) -> Option<Timestamp> {
        let Clocks { primary, own } = self.clocks;
        Some(Timestamp(own).minus(Timestamp(primary).since(Timestamp(self.checkpoint?))))
    }

    /// Estimates the primary's timestamp at the moment when the standby's TSO gives `own`.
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
        let longer = text.replace(r#""why"}"#, r#""why","servers":"a:2,b:2","has_rights":true,"band":"upper"}"#);
        let known =
            Known { servers: "a:2,b:2".to_owned(), has_rights: true, without_rights: false, band: Some(Band::Upper) };
        assert_eq!(Record::decode(longer.as_bytes()).map(|it| (it.encode(), it.known)), Some((longer.into(), known)));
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
