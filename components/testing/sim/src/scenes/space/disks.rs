//! One cluster whose disks are full, and one cure.

use std::pin::pin;

use futures::future::{Either, join_all, select};
use txn::Protocol;
use txn::watch::Hold;
use types::Timestamp;

use super::keys::{Keys, is_disk_full};
use super::{COPY_TIME, JUST_FULL, PROMISED_TIME, SECOND, SETTLING_TIME};
use crate::scenes::stage::{Played, StagedCluster, require};
use crate::setup::scale::DISK_BYTES;

/// A delete of such a key takes as much space as its put.
const LONG_KEYS: Keys =
    Keys { prefix: "a/", key_bytes: 1000, value_bytes: 1, are_scattered: true, commit: Protocol::TwoPhase };

/// These keys take about as much as the reserve of a disk.
const LONG_KEY_COUNT: u64 = 1400;

const LARGE_VALUES: Keys =
    Keys { prefix: "a/", key_bytes: 20, value_bytes: 24 << 10, are_scattered: true, commit: Protocol::OnePhase };

/// These values make two regions of the usual size.
const LARGE_VALUE_COUNT: u64 = 190;

impl StagedCluster<'_> {
    fn open_with_keys(&mut self, capacities: [u64; 6], keys: Keys, count: u64) -> Played {
        self.give_disks(capacities);
        self.open_hosted()?;
        self.run_within(PROMISED_TIME, "the first puts", Box::pin(keys.put(self.client.clone(), 0..count)))
    }

    /// Deletes the long keys again and again. Each delete adds a version.
    fn delete_until_refused(&mut self) -> Played {
        let client = self.client.clone();
        let deletes = async move {
            let keys = Keys { commit: Protocol::OnePhase, ..LONG_KEYS };
            for first in (0..LONG_KEY_COUNT).step_by(10).cycle() {
                if keys.write(&client, first..first + 10, None).await.is_err_and(|error| is_disk_full(&error)) {
                    return;
                }
            }
        };
        self.run_within(3 * PROMISED_TIME, "deletes are refused", Box::pin(deletes))
    }

    /// Four clients delete the long keys. Then puts must pass again.
    fn delete_long_keys(&mut self, commit: Protocol) -> Played {
        let keys = Keys { commit, ..LONG_KEYS };
        let share = LONG_KEY_COUNT / 4;
        let clients = [0, 1, 2, 3].map(|at| keys.delete(self.client.clone(), at * share..(at + 1) * share));
        self.run_within(3 * PROMISED_TIME, "the deletes", Box::pin(async { _ = join_all(clients).await }))?;
        self.run_within(PROMISED_TIME, "a put after the deletes", Box::pin(LONG_KEYS.put(self.client.clone(), 0..1)))
    }
}

/// All disks are full, and clients delete as fast as they can.
pub(in crate::scenes) fn deletes_meet_full_disks(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_with_keys([DISK_BYTES; 6], LONG_KEYS, LONG_KEY_COUNT)?;
    stage.fill_by_others(&[0, 1, 2])?;
    stage.delete_long_keys(Protocol::TwoPhase)
}

/// The same at a leader with a larger, empty disk. One follower is off, so the quorum needs the full one.
pub(in crate::scenes) fn deletes_meet_a_smaller_follower(stage: &mut StagedCluster<'_>) -> Played {
    // A batch of GC grows with the leader's disk up to a fixed size, which is not scaled. Beside a far larger leader it
    // would weigh more than the largest entry.
    let mut capacities = [2 * DISK_BYTES; 6];
    capacities[2] = DISK_BYTES;
    stage.open_with_keys(capacities, LONG_KEYS, LONG_KEY_COUNT)?;
    stage.lead("a/", 0)?;
    stage.fill_by_others(&[2])?;
    stage.turn_off(1);
    stage.delete_long_keys(Protocol::OnePhase)
}

/// Under a hold a delete frees nothing. A client deletes until it is refused, and GC must still have room afterwards.
pub(in crate::scenes) fn deletes_go_on_under_a_hold(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_with_keys([DISK_BYTES; 6], LONG_KEYS, LONG_KEY_COUNT)?;
    let client = stage.client.clone();
    let at = Timestamp(stage.timestamp()?);
    stage.run("a hold", Box::pin(async move { client.set_hold(&Hold::new("audit"), at).await }))?;
    stage.fill_by_others(&[0, 1, 2])?;
    stage.delete_until_refused()?;
    let client = stage.client.clone();
    stage.run("the end of a hold", Box::pin(async move { client.remove_hold("audit").await }))?;
    stage.delete_long_keys(Protocol::OnePhase)
}

/// Eight clients keep deletes waiting in one region. A client of the other region must get its share of the room.
pub(in crate::scenes) fn regions_take_turns_on_full_disks(stage: &mut StagedCluster<'_>) -> Played {
    stage.give_disks([DISK_BYTES; 6]);
    stage.open_hosted()?;
    let [left, right] = ["a/", "x/"].map(|prefix| Keys { prefix, commit: Protocol::OnePhase, ..LONG_KEYS });
    [left, right].into_iter().try_for_each(|keys| stage.lead(keys.prefix, 0))?;
    stage.pass(SETTLING_TIME)?;
    for (busy, other) in [(left, right), (right, left)] {
        stage.crowd(&[0, 1, 2], JUST_FULL);
        stage.pass(2 * SECOND)?;
        let client = stage.client.clone();
        let deletes = async move {
            let crowd = join_all((0..8).map(|at| busy.delete(client.clone(), at * 100..(at + 1) * 100)));
            let lone = async {
                client.host().sleep(SECOND / 2).await;
                other.delete(client.clone(), 0..56).await;
            };
            matches!(select(pin!(crowd), pin!(lone)).await, Either::Right(_))
        };
        let is_served = stage.run_within(PROMISED_TIME, "the deletes", Box::pin(deletes))?;
        require(is_served, "a region must not wait for all writes of another one", other.prefix)?;
    }
    Ok(())
}

/// Memtables have a least size, so on a tiny disk they are a large part of the reserve. No measurement sees their data.
pub(in crate::scenes) fn deletes_wait_in_large_memtables(stage: &mut StagedCluster<'_>) -> Played {
    stage.give_disks([48 * DISK_BYTES; 6]);
    stage.simulation.world.nodes[..3].iter().for_each(|node| node.disk.set_capacity(DISK_BYTES));
    stage.open_hosted()?;
    stage.fill_by_others(&[0, 1, 2])?;
    stage.delete_until_refused()?;
    stage.pass(2 * SECOND)
}

/// A backlog of compactions leaves no room for the file of any snapshot, however small its region is.
pub(in crate::scenes) fn a_server_joins_spent_disks(stage: &mut StagedCluster<'_>) -> Played {
    const KEYS: Keys = Keys { value_bytes: 2 << 10, ..LARGE_VALUES };
    stage.open_with_keys([DISK_BYTES; 6], KEYS, 200)?;
    stage.fill_by_others(&[0, 1, 2])?;
    stage.simulation.world.nodes[..3].iter().for_each(|node| node.disk.set_compaction_bytes(DISK_BYTES / 10));
    stage.join()?;
    (0..40).try_for_each(|_| {
        stage.pass(SECOND / 2)?;
        let regions = stage.simulation.world.led().len();
        require(regions < 24, "the splits must end at a floor", regions)
    })
}

/// A follower's disk becomes full while a snapshot arrives. The snapshot lies over the follower's old data, so a
/// compaction would rewrite it, and it is larger than the reserve.
pub(in crate::scenes) fn a_disk_fills_under_a_snapshot(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_with_keys([DISK_BYTES; 6], LARGE_VALUES, 10)?;
    stage.lead("a/", 0)?;
    stage.turn_off(2);
    stage.run_within(PROMISED_TIME, "more puts", Box::pin(LARGE_VALUES.put(stage.client.clone(), 10..100)))?;
    stage.pass(SETTLING_TIME)?;
    stage.turn_on(2)?;
    stage.until("most of the snapshot has arrived", |simulation| {
        let transfers = simulation.world.nodes[2].running().map(|running| running.stepper.handle().snapshots());
        transfers.into_iter().flatten().any(|transfer| transfer.bytes_done > DISK_BYTES / 8)
    })?;
    stage.crowd(&[2], JUST_FULL);
    stage.pass(10 * SECOND)?;
    stage.simulation.world.nodes[2].disk.set_foreign_bytes(0);
    stage.turn_off(1);
    stage.run_within(
        PROMISED_TIME,
        "a put that needs the follower",
        Box::pin(LARGE_VALUES.put(stage.client.clone(), 0..1)),
    )
}

/// A follower has missed the puts of a region, and its disk has space for one and a half times that region.
pub(in crate::scenes) fn a_snapshot_fits_only_once(stage: &mut StagedCluster<'_>) -> Played {
    const VALUES: u64 = 90;
    stage.open_with_keys([DISK_BYTES; 6], LARGE_VALUES, 1)?;
    stage.lead("a/", 0)?;
    stage.turn_off(2);
    stage.run_within(PROMISED_TIME, "more puts", Box::pin(LARGE_VALUES.put(stage.client.clone(), 1..VALUES)))?;
    stage.pass(SETTLING_TIME)?;
    let space = VALUES * LARGE_VALUES.value_bytes as u64 * 3 / 2;
    let disk = &stage.simulation.world.nodes[2].disk;
    disk.set_foreign_bytes(DISK_BYTES - DISK_BYTES / 10 - space);
    stage.turn_on(2)?;
    stage.pass(COPY_TIME / 2)?;
    stage.turn_off(1);
    let puts = Keys { value_bytes: 1, ..LARGE_VALUES }.put(stage.client.clone(), 0..VALUES);
    stage.run_within(PROMISED_TIME, "puts that need the follower", Box::pin(puts))
}

/// One of three stores is full, and a tenth of the keys is deleted. That is too little for a usual compaction.
pub(in crate::scenes) fn members_of_a_full_store_compact(stage: &mut StagedCluster<'_>) -> Played {
    const DELETES: u64 = LARGE_VALUE_COUNT / 10;
    stage.open_with_keys([DISK_BYTES; 6], LARGE_VALUES, LARGE_VALUE_COUNT)?;
    stage.fill_by_others(&[2])?;
    let used_bytes = |stage: &StagedCluster<'_>| stage.simulation.world.nodes[0].disk.used_bytes();
    let before = used_bytes(stage);
    stage.run_within(PROMISED_TIME, "the deletes", Box::pin(LARGE_VALUES.delete(stage.client.clone(), 0..DELETES)))?;
    stage.pass(PROMISED_TIME)?;
    let (freed, deleted) = (before.saturating_sub(used_bytes(stage)), DELETES * LARGE_VALUES.value_bytes as u64);
    require(freed > deleted / 4 * 3, "a store with space must free the space of the deleted keys", (freed, deleted))
}

/// Three empty servers join three full ones, each of whose regions is larger than the reserve.
pub(in crate::scenes) fn servers_join_full_disks(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_with_keys([DISK_BYTES; 6], LARGE_VALUES, LARGE_VALUE_COUNT)?;
    stage.fill_by_others(&[0, 1, 2])?;
    (0..3).try_for_each(|_| stage.join())?;
    let puts = Keys { value_bytes: 1, ..LARGE_VALUES }.put(stage.client.clone(), 0..LARGE_VALUE_COUNT);
    stage.run_within(COPY_TIME, "puts in all regions after three servers have joined", Box::pin(puts))
}
