//! Scenes of full disks (D18), at [a small scale](crate::setup::scale). The disks take space as RocksDB does, so a
//! store that books too little meets ENOSPC, and the checker `opening` reports that.
//!
//! Reading order: this file, `keys`, `disks`, `ranges`, `standbys`; then `application` and `cure`, which play a whole
//! story.

mod application;
mod cure;
mod disks;
mod keys;
mod ranges;
mod standbys;

use std::time::Duration;

use engine::Disk;

pub(super) use self::cure::full_sites_are_cured;
pub(super) use self::disks::*;
pub(super) use self::ranges::a_range_is_deleted_as_its_errors_advise;
pub(super) use self::standbys::*;
use super::stage::{Played, StagedCluster};
use crate::oversight;
use crate::setup::scale::LIFE_TIME;

const SECOND: Duration = Duration::from_secs(1);

/// From the last delete, or the end of the last hold, to the first put. The promise is two and a half life times. The
/// rest is for the periods that are not scaled, such as the pause between two snapshots.
const PROMISED_TIME: Duration = LIFE_TIME.saturating_mul(7);

/// The same for added servers.
const COPY_TIME: Duration = Duration::from_secs(120);

/// After so long the logs of earlier writes are gone. Their space would otherwise come free on a full disk.
const SETTLING_TIME: Duration = Duration::from_secs(14);

/// How many hundredths of its reserve a disk has left that has just become full.
const JUST_FULL: u64 = 92;

impl StagedCluster<'_> {
    /// Gives the machines their disks, in the order of the stores. Nothing may run yet.
    fn give_disks(&mut self, capacities: [u64; 6]) {
        let world = &mut self.simulation.world;
        world.nodes.iter().zip(capacities).for_each(|(node, capacity)| node.disk.keep_tables(capacity));
        world.moves_are_over = false;
    }

    /// Other programs fill some disks, until so many hundredths of each reserve are left. They also leave
    /// what a large backlog of compactions has added to a reserve.
    fn crowd(&mut self, nodes: &[usize], percent: u64) {
        let world = &self.simulation.world;
        let reserve = world.shape.store.reserve;
        for node in nodes.iter().map(|node| &world.nodes[*node]) {
            let store = node.running().expect("the store runs").stepper.handle();
            let engines = store.engines();
            let backlog = engines.log.compaction_bytes() + engines.state.compaction_bytes();
            let disk = &node.disk;
            disk.set_foreign_bytes(0);
            let space = disk.space().expect("the disk has an end");
            let usual = reserve.of(space.capacity);
            let left = usual * percent / 100 + reserve.with_backlog(space.capacity, backlog) - usual;
            disk.set_foreign_bytes(space.available + disk.reserved() - left);
        }
    }

    /// Other programs make some disks just full, and the stores notice that.
    fn fill_by_others(&mut self, nodes: &[usize]) -> Played {
        self.pass(SETTLING_TIME)?;
        self.crowd(nodes, JUST_FULL);
        self.pass(2 * SECOND)
    }

    /// The used bytes of each store's disk in KiB, and the problems that health finds.
    fn describe_space(&self) -> String {
        let world = &self.simulation.world;
        let disks = world.nodes.iter().filter(|node| node.is_in_service).filter_map(|node| {
            Some(format!("{} of {}", node.disk.used_bytes() >> 10, node.disk.space()?.capacity >> 10))
        });
        let findings = oversight::space::problems(world).into_iter().map(|problem| (problem.kind, problem.store_ids));
        format!("{} KiB; {:?}", Vec::from_iter(disks).join(", "), Vec::from_iter(findings))
    }
}
