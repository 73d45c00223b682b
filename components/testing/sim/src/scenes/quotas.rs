//! Scenes of quotas: they charge only what an application can remove, and its deletes lead back to service (J21, T20).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use etcd::{Config, Front};
use proto::etcdserverpb::{DeleteRangeRequest, PutRequest};
use rights::{Change, Key, QUOTA_EXCEEDED, Secret};
use txn::{Client, TxnOptions};
use types::{KeyRange, StoreId, level};

use super::stage::{Played, StagedCluster, require};
use crate::check::txn::value_of;
use crate::fronts::{ANY_MEMORY, start_front};
use crate::node::txn::quotas::{self, Quotas};
use crate::observation::key_leases::RECORDS;
use crate::setup::shape::CLUSTER;
use crate::world::transactions::with_state;

pub(super) const LIFE_TIME: Duration = Duration::from_secs(8);

/// The promised time from a delete to the next put: 2.5 life times, and two measurements.
const PROMISE: Duration = Duration::from_secs(23);

const SECOND: Duration = Duration::from_secs(1);

/// So short that a value lies in its version. Beside long values, GC never rests.
const VALUE_BYTES: usize = 200;

/// Beside so many keys, a region with few writes rests for 64 life times between two GC passes.
const QUIET_KEYS: u64 = 450_000;

/// The outcome of a write, with an error in words.
type Written = Result<(), String>;

impl StagedCluster<'_> {
    /// Gives a stored prefix a quota, in a cluster that is open. The first quota starts the measurements.
    pub(super) fn set_quota(&mut self, prefix: &[u8], bytes: u64) -> Played {
        let shared = &self.simulation.world.transactions.as_ref().ok_or("scene: quotas need transactions")?.shared;
        let shared = Arc::clone(shared);
        let is_first = shared.state.lock().quotas.is_none();
        {
            let mut state = shared.state.lock();
            let quotas = state.quotas.get_or_insert_with(Quotas::default);
            let change = Change::SetQuota { prefix: Key(Bytes::copy_from_slice(prefix)), bytes };
            let changed = quotas.policy().changed(change, Some(RECORDS), &mut Secret::default);
            quotas.install(changed.map_err(|error| format!("scene: the quota is refused: {error}"))?);
        }
        if is_first {
            self.spawn(Box::pin(quotas::mark(shared, self.client.clone())))?;
        }
        Ok(())
    }

    /// Whether a stored prefix has its full mark.
    pub(super) fn is_quota_full(&self, prefix: &[u8]) -> bool {
        let prefix = Key(Bytes::copy_from_slice(prefix));
        let quota =
            with_state(&self.simulation.world, |state| state.quotas.as_ref()?.policy().quotas.get(&prefix).copied());
        quota.flatten().is_some_and(|quota| quota.is_full)
    }

    /// Opens a cluster whose regions seem large to GC, and lets them have their first GC pass.
    fn open_beside_quiet_keys(&mut self) -> Played {
        with_state(&self.simulation.world, |state| state.quiet_keys = QUIET_KEYS);
        self.open()?;
        self.pass(3 * LIFE_TIME)
    }

    pub(super) fn etcd_front(&mut self, client: &Client) -> Played<Front> {
        let config = Config {
            cluster: CLUSTER,
            store: StoreId(1),
            max_request_bytes: 1 << 20,
            max_txn_operations: 8,
            history_period: SECOND,
            level: Arc::new(level::NEWEST.into()),
            ..Config::default()
        };
        let front = start_front(client, config);
        let started = front.clone();
        self.run("the start of a front", Box::pin(async move { started.sync().await }))?;
        Ok(front)
    }

    fn put_at_front(&mut self, front: &Front, key: String, bytes: usize) -> Played<Written> {
        // The checkers tell the puts apart by the ends of their values.
        let value = format!("{:0bytes$}", self.simulation.world.recorder.number_request()).into();
        let (front, put) = (front.clone(), PutRequest { key: key.into(), value, ..PutRequest::default() });
        let written = self.spawn(Box::pin(async move { front.put(put, ANY_MEMORY).await }))?;
        Ok(self.wait(written)?.map(drop).map_err(|error| error.to_string()))
    }

    /// Puts or deletes the keys `app/N` of these numbers, in one transaction.
    fn write_numbered(&mut self, numbers: std::ops::Range<u64>, is_put: bool) -> Played<Written> {
        let value = value_of(&[self.simulation.world.recorder.number_request()], VALUE_BYTES);
        let client = self.client.clone();
        let written = self.spawn(Box::pin(async move {
            let transaction = client.begin(TxnOptions::default()).await?;
            for key in numbers.map(|number| format!("app/{number}")) {
                if is_put { transaction.put(key, value.clone()) } else { transaction.delete(key) }
            }
            transaction.commit().await
        }))?;
        Ok(self.wait(written)?.map(drop).map_err(|error| error.to_string()))
    }

    /// Writes each second until a quota refuses that. Returns the number of the writes that have passed.
    fn fill_quota(&mut self, mut write: impl FnMut(&mut Self, u64) -> Played<Written>) -> Played<u64> {
        for turn in 0..20 {
            if let Err(error) = write(self, turn)? {
                return require(error.contains(QUOTA_EXCEEDED), "only a quota may refuse a put", error).map(|()| turn);
            }
            self.pass(SECOND)?;
        }
        Err("scene: live keys must fill their quota".to_owned())
    }

    /// What the engine of each running store holds of a prefix.
    fn stored_bytes(&self, prefix: &str) -> Vec<u64> {
        let plain = KeyRange::prefix(prefix);
        let range = mvcc::key::encode_range(&plain.start, &plain.end);
        let nodes = &self.simulation.world.nodes[..self.simulation.world.home()];
        let engines = nodes.iter().filter_map(|node| Some(node.running()?.stepper.handle().engines().clone()));
        engines.map(|engines| engines.state.approximate_bytes(&range).expect("the disk is sound")).collect()
    }
}

/// An application at the etcd port updates one key, and nobody compacts the history. Leaders change meanwhile. Then
/// live keys fill the quota, and their delete alone must open it.
pub(super) fn updates_leave_a_history_under_a_quota(stage: &mut StagedCluster<'_>) -> Played {
    const PREFIX: &[u8] = b"etcd/k/shop/";
    stage.open()?;
    let front = stage.etcd_front(&stage.client.clone())?;
    stage.set_quota(PREFIX, 64 << 10)?;
    for turn in 0..90 {
        let written = stage.put_at_front(&front, "shop/state".to_owned(), 2000)?;
        require(written.is_ok(), "the history must not fill a quota", (turn, written))?;
        if turn % 20 == 19 {
            stage.lead("etcd/k/", turn / 20 % 3)?;
        }
        stage.pass(SECOND)?;
    }
    let stored = stage.stored_bytes("etcd/k/shop/");
    require(stored.iter().all(|bytes| *bytes > 128 << 10), "a quota must not shorten the history", stored)?;

    stage.fill_quota(|stage, turn| stage.put_at_front(&front, format!("shop/{turn}"), 16 << 10))?;
    let delete = DeleteRangeRequest { key: "shop/".into(), range_end: "shop0".into(), prev_kv: false };
    let deleting = front.clone();
    stage.run("a delete", Box::pin(async move { deleting.delete_range(delete, ANY_MEMORY).await }))?;
    stage.pass(PROMISE)?;
    let written = stage.put_at_front(&front, "shop/state".to_owned(), 2000)?;
    require(written.is_ok(), "a delete must open its prefix without a Compact", written)
}

/// An application updates ten keys at a steady rate. The versions that the safe point keeps take half of its quota.
pub(super) fn updates_leave_garbage_under_a_quota(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_beside_quiet_keys()?;
    stage.set_quota(b"app/", 96 << 10)?;
    for turn in 0..100 {
        let written = stage.write_numbered(0..10, true)?;
        require(written.is_ok(), "garbage must not fill a quota", (turn, written))?;
        stage.pass(SECOND)?;
    }
    Ok(())
}

/// A small application in a large region fills its quota, and deletes all its keys.
pub(super) fn a_full_prefix_lies_beside_quiet_keys(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_beside_quiet_keys()?;
    stage.set_quota(b"app/", 16 << 10)?;
    let turns = stage.fill_quota(|stage, turn| stage.write_numbered(turn * 20..(turn + 1) * 20, true))?;
    let deleted = stage.write_numbered(0..turns * 20, false)?;
    require(deleted.is_ok(), "a full prefix must take deletes", deleted)?;
    stage.pass(LIFE_TIME / 2)?;
    require(stage.is_quota_full(b"app/"), "deleted values must count while they can be read", ())?;
    stage.pass(PROMISE - LIFE_TIME / 2)?;
    require(!stage.is_quota_full(b"app/"), "a delete must open its prefix in time", ())?;
    let stored = stage.stored_bytes("app/");
    require(stored == [0; 3], "GC must not rest beside a quota", stored)
}
