//! One cluster whose disks are full, and one cure.

use futures::future::join_all;
use txn::Protocol;

use super::keys::Keys;
use super::{COPY_TIME, PROMISED_TIME};
use crate::scenes::stage::{Played, StagedCluster};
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

    /// Four clients delete the long keys. Then puts must pass again.
    fn delete_long_keys(&mut self) -> Played {
        let share = LONG_KEY_COUNT / 4;
        let clients = [0, 1, 2, 3].map(|at| LONG_KEYS.delete(self.client.clone(), at * share..(at + 1) * share));
        self.run_within(3 * PROMISED_TIME, "the deletes", Box::pin(async { _ = join_all(clients).await }))?;
        self.run_within(PROMISED_TIME, "a put after the deletes", Box::pin(LONG_KEYS.put(self.client.clone(), 0..1)))
    }
}

/// All disks are full, and clients delete as fast as they can.
pub(in crate::scenes) fn deletes_meet_full_disks(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_with_keys([DISK_BYTES; 6], LONG_KEYS, LONG_KEY_COUNT)?;
    stage.fill_by_others(&[0, 1, 2])?;
    stage.delete_long_keys()
}

/// The same at a leader with a large and empty disk. One follower is off, so the quorum needs the full one.
pub(in crate::scenes) fn deletes_meet_a_smaller_follower(stage: &mut StagedCluster<'_>) -> Played {
    let mut capacities = [16 * DISK_BYTES; 6];
    capacities[2] = DISK_BYTES;
    stage.open_with_keys(capacities, LONG_KEYS, LONG_KEY_COUNT)?;
    stage.lead("a/", 0)?;
    stage.fill_by_others(&[2])?;
    stage.turn_off(1);
    stage.delete_long_keys()
}

/// Three empty servers join three full ones, each of whose regions is larger than the reserve.
pub(in crate::scenes) fn servers_join_full_disks(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_with_keys([DISK_BYTES; 6], LARGE_VALUES, LARGE_VALUE_COUNT)?;
    stage.fill_by_others(&[0, 1, 2])?;
    (0..3).try_for_each(|_| stage.join())?;
    let puts = Keys { value_bytes: 1, ..LARGE_VALUES }.put(stage.client.clone(), 0..LARGE_VALUE_COUNT);
    stage.run_within(COPY_TIME, "puts in all regions after three servers have joined", Box::pin(puts))
}
