//! A client of the etcd port deletes a range that is too large for full disks, and follows the advice in the errors.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use etcd::{Config, Error, Front};
use proto::etcdserverpb::{DeleteRangeRequest, PutRequest};
use types::{StoreId, level};

use super::SECOND;
use crate::fronts::{ANY_MEMORY, start_front};
use crate::observation::etcd::VALUE_BYTES;
use crate::scenes::stage::{Played, StagedCluster, require};
use crate::setup::scale::DISK_BYTES;
use crate::setup::shape::CLUSTER;

/// These keys take about an eighth of the reserve.
const KEYS: u64 = 200;
const KEY_BYTES: usize = 1000;

/// The front runs at a server with much free space. The disks of the two other servers are full.
pub(in crate::scenes) fn a_range_is_deleted_as_its_errors_advise(stage: &mut StagedCluster<'_>) -> Played {
    let mut capacities = [DISK_BYTES; 6];
    capacities[0] = 2 * DISK_BYTES;
    stage.give_disks(capacities);
    stage.open_hosted()?;
    let config = Config {
        cluster: CLUSTER,
        store: StoreId(1),
        max_request_bytes: 1 << 20,
        max_txn_operations: 1,
        history_period: 60 * SECOND,
        level: Arc::new(level::NEWEST.into()),
        ..Config::default()
    };
    let client = stage.client_at(0);
    let front = start_front(&client, config);
    stage.at(0, &client, put_keys(front.clone()))?;
    stage.fill_by_others(&[1, 2])?;

    // Writes wait for a new backlog of compactions, and do so for longer than the front's timeout.
    stage.set_backlogs(DISK_BYTES / 10);
    stage.pass(SECOND)?;
    let slow = delete(front.clone(), 0..KEYS);
    let error = stage.at(0, &client, async { slow.await.err().ok_or("the delete passes") })?;
    require(error == Error::SlowDelete, "a timeout must name the other servers' disks", error)?;
    stage.set_backlogs(0);
    stage.pass(SECOND)?;
    stage.at(0, &client, delete_as_advised(front))
}

impl StagedCluster<'_> {
    fn set_backlogs(&self, bytes: u64) {
        self.simulation.world.nodes[1..3].iter().for_each(|node| node.disk.set_compaction_bytes(bytes));
    }
}

fn key(number: u64) -> Bytes {
    format!("{number:03}{}", ".".repeat(KEY_BYTES)).into()
}

async fn put_keys(front: Front) -> Result<(), Error> {
    for number in 0..KEYS {
        // The checkers tell the puts apart by the ends of their values.
        let value = format!("{number:0VALUE_BYTES$}").into();
        front.put(PutRequest { key: key(number), value, ..PutRequest::default() }, ANY_MEMORY).await?;
    }
    Ok(())
}

async fn delete(front: Front, numbers: Range<u64>) -> Result<(), Error> {
    let request = DeleteRangeRequest { key: key(numbers.start), range_end: key(numbers.end), prev_kv: false };
    front.delete_range(request, ANY_MEMORY).await.map(drop)
}

/// Deletes half of the keys. Fails with an error whose advice cannot be followed.
async fn delete_as_advised(front: Front) -> Result<(), Error> {
    let mut ranges = Vec::from([0..KEYS / 2; 1]);
    while let Some(Range { start, end }) = ranges.pop() {
        match delete(front.clone(), start..end).await {
            Err(error) if error.to_string().contains("in smaller ranges") && end - start > 1 => {
                let middle = start.midpoint(end);
                ranges.extend([middle..end, start..middle]);
            }
            outcome => outcome?,
        }
    }
    Ok(())
}
