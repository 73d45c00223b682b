//! Sizes, requests and disks as in production. The real data of a simulation are tiny, and its real load is low.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use placement::{Rates, StoreLoad};
use proto::pdpb::{QueryStats, RegionHeartbeatRequest, StoreStats, TimeInterval};
use types::{RegionDescriptor, StoreId};

use crate::chance::Dice;

const MIB: u64 = 1 << 20;

const GIB: u64 = 1 << 30;

/// The time about which each report tells.
pub(super) const SAMPLE_SECONDS: u32 = 60;

/// How the requests are spread over the regions.
#[derive(Clone, Copy, Debug)]
enum Traffic {
    /// No region is hot.
    Cold,
    /// All regions are a little hot, and no store of the first ones reaches the load floor.
    Lukewarm,
    /// All regions have writes. A few small neighbours have many reads, as after splits for load.
    Hot,
}

/// The figures of one region.
#[derive(Clone, Copy, Debug)]
pub(super) struct Figures {
    pub(super) bytes: u64,
    pub(super) rates: Rates,
}

impl Default for Figures {
    /// The figures that an agent reports for tiny data without clients.
    fn default() -> Self {
        Self { bytes: MIB, rates: Rates::default() }
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Disk {
    capacity_bytes: u64,
    /// The files of other programs.
    foreign_bytes: u64,
}

/// The figures of all regions and disks. They are steady, and the regions neither split nor merge.
#[derive(Clone, Debug)]
pub(crate) struct Model {
    /// By the first key.
    regions: BTreeMap<Bytes, Figures>,
    disks: BTreeMap<StoreId, Disk>,
    /// The stores that say that they are slow.
    pub(crate) slow: BTreeSet<StoreId>,
    /// For the jitter of sizes.
    pub(super) dice: Dice,
}

impl Model {
    /// The machines behind the first `stores` join later, and may have larger disks.
    pub(crate) fn draw(split_keys: &[Bytes], stores: usize, machines: usize, mut dice: Dice) -> Self {
        let traffic = *dice.pick(&[Traffic::Cold, Traffic::Lukewarm, Traffic::Hot]);
        let first_hot = dice.place(split_keys.len() / 2 + 1);
        let hot = first_hot..first_hot + dice.within(2, 8) as usize;
        let starts = [Bytes::new()].into_iter().chain(split_keys.iter().cloned());
        let regions = starts.enumerate().map(|(at, start)| {
            // A large region stays above the size for merges, also with jitter.
            let (mib, reads, writes) = match traffic {
                Traffic::Cold => ((96, 384), (0, 0), (0, 0)),
                Traffic::Lukewarm => ((96, 384), (100, 120), (0, 10)),
                Traffic::Hot if hot.contains(&at) => ((1, 20), (500, 3000), (0, 100)),
                Traffic::Hot => ((96, 384), (0, 200), (40, 200)),
            };
            let [mib, reads, writes] = [mib, reads, writes].map(|(low, high)| dice.within(low, high));
            (start, Figures { bytes: mib * MIB, rates: Rates { reads: reads as u32, writes: writes as u32 } })
        });
        let regions: BTreeMap<Bytes, Figures> = regions.collect();
        // The data fill about half of the smallest disks.
        let least_gib = (regions.len() as u64 * 3 / 2 / stores as u64).max(16);
        let are_alike = dice.one_in(3);
        let disks = (0..machines).map(|at| {
            let most_gib = least_gib * if at < stores { 2 } else { 4 };
            let gib = if are_alike { least_gib } else { dice.within(least_gib, most_gib) };
            (StoreId(at as u64 + 1), Disk { capacity_bytes: gib * GIB, foreign_bytes: 0 })
        });
        Self { regions, disks: disks.collect(), slow: BTreeSet::new(), dice }
    }

    pub(super) fn figures(&self, start: &[u8]) -> Figures {
        self.regions.get(start).copied().unwrap_or_default()
    }

    /// The size of these regions together.
    pub(crate) fn bytes<'a>(&self, regions: impl Iterator<Item = &'a RegionDescriptor>) -> u64 {
        regions.map(|region| self.figures(&region.range.start).bytes).sum()
    }

    /// The figures of a store whose replicas take so many bytes.
    pub(super) fn load(&self, store: StoreId, held_bytes: u64) -> StoreLoad {
        let Disk { capacity_bytes, foreign_bytes } = self.disks[&store];
        let available_bytes = capacity_bytes.saturating_sub(foreign_bytes + held_bytes);
        StoreLoad { capacity_bytes, available_bytes, is_slow: self.slow.contains(&store), ..StoreLoad::default() }
    }

    /// Other programs fill a disk up to a percentage. At 100 they also take each byte that becomes free.
    pub(crate) fn crowd(&mut self, store: StoreId, held_bytes: u64, percent: u64) {
        let disk = self.disks.get_mut(&store).expect("each machine has a disk");
        let kept_bytes = if percent == 100 { 0 } else { held_bytes };
        disk.foreign_bytes = (disk.capacity_bytes * percent / 100).saturating_sub(kept_bytes);
    }

    pub(super) fn write_region(&self, heartbeat: &mut RegionHeartbeatRequest) {
        let Some(region) = &heartbeat.region else { return };
        let Figures { bytes, rates } = self.figures(&region.start_key);
        let seconds = u64::from(SAMPLE_SECONDS);
        let get = u64::from(rates.reads) * seconds;
        let put = u64::from(rates.writes) * seconds;
        heartbeat.approximate_size = bytes;
        heartbeat.interval = Some(TimeInterval { start_timestamp: 0, end_timestamp: seconds });
        heartbeat.query_stats = Some(QueryStats { get, put, ..QueryStats::default() });
        (heartbeat.bytes_read, heartbeat.bytes_written) = (0, 0);
    }

    pub(super) fn write_store(&self, stats: &mut StoreStats, held_bytes: u64) {
        let load = self.load(StoreId(stats.store_id), held_bytes);
        (stats.capacity, stats.available, stats.is_slow) = (load.capacity_bytes, load.available_bytes, load.is_slow);
    }
}
