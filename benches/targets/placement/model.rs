//! Stores and regions that obey placement, in virtual time.
//!
//! Time goes in steps of one tick. A command takes one step, and the region reports the change at once. A store
//! receives one copy after the other. Stores report every 10 s, and so do hot regions. Other unchanged regions report
//! only in [`Model::full_minute`], because a million reports in each virtual minute would take hours.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::time::Duration;

use placement::{Placement, PlacementConfig, Rates, RegionCommand, StoreLoad, TICK};
use types::seed::Rng;
use types::{Instant, Peer, PeerId, RegionId, StoreId};

use super::meter::Meters;
use super::region::{Effect, Region};
use crate::harness::memory::resident_bytes;

const ZONES: u64 = 3;
const RACKS_IN_ZONE: u64 = 20;
const DISK_BYTES: u64 = 4 << 40;
const COPY_BYTES_PER_SECOND: u64 = 100 << 20;
const ONE_HOT_IN: usize = 500;
const STEPS_IN_SECOND: u64 = (1000 / TICK.as_millis()) as u64;

/// Reports are measured in batches, because the clock of a thread takes a system call.
const REPORTS_IN_BATCH: usize = 64;

/// A prime above any number of regions. Its multiples visit all regions, in an order that no cache foresees.
const STRIDE: u64 = 2_654_435_761;

#[derive(Default)]
pub struct Store {
    pub replicas: u64,
    pub bytes: u64,
    pub lost: Option<Instant>,
    receiving: u64,
    /// When the last copy under way will have arrived.
    received: Instant,
}

/// What has happened since the last look.
#[derive(Default)]
pub struct Work {
    pub copies: u64,
    pub transfers: u64,
    pub meters: Meters,
}

pub struct Model {
    pub placement: Placement,
    pub now: Instant,
    /// By id, from 1 on.
    pub stores: Vec<Store>,
    /// By id, from 1 on.
    pub regions: Vec<Region>,
    pub work: Work,
    /// When an operator was last under way.
    pub last_operator: Instant,
    /// The most by which the process has grown since the model stood.
    pub peak_bytes: u64,
    own_bytes: u64,
    steps: u64,
    last_id: u64,
    commands: Vec<RegionCommand>,
    copies: BinaryHeap<Reverse<(Instant, RegionId, StoreId)>>,
}

impl Model {
    /// Each region has 128 to 384 MiB, and a replica on a random store of each zone. Placement knows only the stores.
    pub fn new(config: PlacementConfig, stores: u64, regions: u64) -> Result<Self, String> {
        let mut model = Self {
            placement: Placement::new(config, Instant::ORIGIN),
            now: Instant::ORIGIN,
            stores: Vec::new(),
            regions: Vec::with_capacity(regions as usize),
            work: Work::default(),
            last_operator: Instant::ORIGIN,
            peak_bytes: 0,
            own_bytes: 0,
            steps: 0,
            last_id: regions,
            commands: Vec::new(),
            copies: BinaryHeap::new(),
        };
        model.join(stores);
        let mut rng = Rng::new(1);
        for index in 0..regions {
            let peers = [0, 1, 2].map(|zone| {
                let store = StoreId(1 + zone + ZONES * rng.below((stores - zone).div_ceil(ZONES)));
                model.last_id += 1;
                Peer::voter(PeerId(model.last_id), store)
            });
            let (leader, bytes) = (peers[rng.below(ZONES) as usize].store_id, (128 << 20) + rng.below(256 << 20));
            let rates = match index as usize % ONE_HOT_IN {
                0 => Rates { reads: 100 + rng.below(900) as u32, writes: rng.below(100) as u32 },
                _ => Rates { reads: 0, writes: 0 },
            };
            for peer in peers {
                let store = &mut model.stores[index_of(peer.store_id)];
                (store.replicas, store.bytes) = (store.replicas + 1, store.bytes + bytes);
            }
            model.regions.push(Region::new(RegionId(index + 1), regions, &peers, leader, bytes, rates));
        }
        // The model has all its regions, and placement none. So what the process takes from here on is placement's.
        model.own_bytes = resident_bytes()?;
        Ok(model)
    }

    /// Empty stores join, in each zone in turn.
    pub fn join(&mut self, stores: u64) {
        for _ in 0..stores {
            let index = self.stores.len() as u64;
            let labels = [("zone", index % ZONES), ("rack", index / ZONES % RACKS_IN_ZONE), ("host", index)];
            let labels = BTreeMap::from(labels.map(|(key, number)| (key.to_owned(), format!("{key}-{number}"))));
            self.stores.push(Store::default());
            self.placement.set_store(self.now, StoreId(index + 1), &labels, false);
        }
    }

    /// The stores of one zone fall silent. A region that has lost its leader elects one when it is due to report.
    pub fn lose_zone(&mut self) {
        self.stores.iter_mut().step_by(ZONES as usize).for_each(|store| store.lost = Some(self.now));
    }

    pub fn run(&mut self, time: Duration) -> Result<(), String> {
        (0..time.as_secs() * STEPS_IN_SECOND).try_for_each(|_| self.step(None))
    }

    /// A minute in which every region reports.
    pub fn full_minute(&mut self) -> Result<(), String> {
        let (steps, regions) = (60 * STEPS_IN_SECOND, self.regions.len() as u64);
        (0..steps).try_for_each(|step| {
            let turns = step * regions / steps..(step + 1) * regions / steps;
            self.step(Some(turns.map(|turn| (turn * STRIDE % regions) as usize).collect()))
        })
    }

    fn step(&mut self, due: Option<Vec<usize>>) -> Result<(), String> {
        (self.now, self.steps) = (self.now + TICK, self.steps + 1);
        let is_full = due.is_some();
        let period = 10 * STEPS_IN_SECOND as usize;
        let turn = self.steps as usize % period;
        let hot = (turn * ONE_HOT_IN..self.regions.len()).step_by(period * ONE_HOT_IN);
        // Each region with the seconds that its report is about.
        let mut reports: Vec<(usize, u32)> = self.obey().into_iter().map(|region| (region, 0)).collect();
        reports.extend(hot.map(|region| (region, 10)));
        reports.extend(due.into_iter().flatten().map(|region| (region, 60)));
        reports.chunks(REPORTS_IN_BATCH).for_each(|batch| self.report(batch, is_full));
        (turn..self.stores.len()).step_by(period).for_each(|store| self.store_heartbeat(store));
        let Self { placement, now, last_id, commands, work, .. } = self;
        work.meters.ticks.measure(1, || placement.tick(*now, &mut || take_id(last_id), commands));
        if self.placement.operators().len() > 0 {
            self.last_operator = self.now;
        }
        if turn == 0 {
            // The coordinator takes the totals for its metrics. Else they would grow.
            self.placement.drain_totals();
            self.peak_bytes = self.peak_bytes.max(resident_bytes()?.saturating_sub(self.own_bytes));
        }
        if self.steps.is_multiple_of(3600 * STEPS_IN_SECOND) {
            let Work { copies, transfers, .. } = self.work;
            println!("  hour {}: {copies} copies, {transfers} transfers", self.steps / (3600 * STEPS_IN_SECOND));
        }
        Ok(())
    }

    /// Carries out the commands of the last step, and ends the copies that are due. Returns the regions that have
    /// changed.
    fn obey(&mut self) -> Vec<usize> {
        let mut changed = Vec::new();
        for command in self.commands.drain(..) {
            let index = command.region.0 as usize - 1;
            let region = &mut self.regions[index];
            let leader = region.leader;
            match region.obey(&command, |store| self.stores[index_of(store)].lost.is_none()) {
                Effect::None => continue,
                Effect::Changed => self.work.transfers += u64::from(region.leader != leader),
                Effect::Added(id) => {
                    let store = &mut self.stores[index_of(id)];
                    let time = Duration::from_millis(region.bytes * 1000 / COPY_BYTES_PER_SECOND);
                    (store.replicas, store.bytes) = (store.replicas + 1, store.bytes + region.bytes);
                    (store.receiving, store.received) = (store.receiving + 1, store.received.max(self.now) + time);
                    self.copies.push(Reverse((store.received, region.id, id)));
                    self.work.copies += 1;
                }
                Effect::Removed(id) => {
                    let store = &mut self.stores[index_of(id)];
                    (store.replicas, store.bytes) = (store.replicas - 1, store.bytes - region.bytes);
                }
            }
            changed.push(index);
        }
        while let Some(Reverse((_, region, store))) = self.copies.peek().copied().filter(|next| next.0.0 <= self.now) {
            self.copies.pop();
            self.stores[index_of(store)].receiving -= 1;
            let index = region.0 as usize - 1;
            self.regions[index].copying = None;
            changed.push(index);
        }
        changed
    }

    fn report(&mut self, batch: &[(usize, u32)], is_full: bool) {
        let Self { placement, now, stores, regions, last_id, commands, work, .. } = self;
        let lost_for_seconds = |store| stores[index_of(store)].lost.map(|lost| now.since(lost).as_secs());
        let mut reports = Vec::with_capacity(batch.len());
        for (index, seconds) in batch {
            let region = &mut regions[*index];
            if lost_for_seconds(region.leader).is_some() {
                let alive = region.peers.iter().filter(|peer| lost_for_seconds(peer.store_id).is_none());
                let winner = alive.cycle().nth(index % 2).expect("two zones are left");
                region.elect(winner.store_id);
            }
            reports.push(region.report(*seconds, lost_for_seconds));
        }
        let meter = if is_full { &mut work.meters.all_reports } else { &mut work.meters.other_reports };
        meter.measure(reports.len(), || {
            for report in reports {
                let answer = placement.region_heartbeat(*now, report, &mut || take_id(last_id), commands);
                commands.extend(answer.expect("the model sends its reports in order"));
            }
        });
    }

    fn store_heartbeat(&mut self, index: usize) {
        let Self { placement, now, stores, last_id, commands, work, .. } = self;
        let (id, store) = (StoreId(index as u64 + 1), &stores[index]);
        let load = StoreLoad {
            capacity_bytes: DISK_BYTES,
            available_bytes: DISK_BYTES - store.bytes,
            region_count: store.replicas,
            receiving_snapshots: store.receiving,
            ..StoreLoad::default()
        };
        if store.lost.is_none() {
            let heartbeat = || placement.store_heartbeat(*now, id, load, &mut || take_id(last_id), commands);
            work.meters.store_heartbeats.measure(1, heartbeat);
        }
    }
}

pub fn index_of(store: StoreId) -> usize {
    store.0 as usize - 1
}

fn take_id(last: &mut u64) -> Option<PeerId> {
    *last += 1;
    Some(PeerId(*last))
}
