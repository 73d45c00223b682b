//! The schedulers and rules, rule by rule, on a cluster that does as it is told.

mod absence;
mod balancers;
mod burial;
mod damage;
mod hot;
mod rules;
mod space;
mod stores;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use placement::{
    CommandKind, PlacementConfig, Rates, RegionCommand, RegionReport, Sample, Scheduler, SchedulerState, SplitPolicy,
};
use types::{PeerId, RegionId, StoreId, Term};

use crate::common::{Bench, region};

const MINUTE: u64 = 60;

/// A cluster in which time passes by seconds. Each region obeys one command in a second.
struct World {
    bench: Bench,
    /// Stores that send no heartbeat.
    silent: BTreeSet<u64>,
    /// Regions that obey no command.
    stuck: BTreeSet<RegionId>,
    /// The newest command of each region.
    commands: BTreeMap<RegionId, RegionCommand>,
    seconds: u64,
}

impl World {
    /// Stores 1 to `stores`, and so many regions on the first three. These lead in turn.
    fn new(config: PlacementConfig, stores: u64, regions: u64) -> Self {
        let mut world = Self::empty(config, stores);
        (1..=regions).for_each(|id| world.add_region(id, &[1 + id % 3, 1 + (id + 1) % 3, 1 + (id + 2) % 3]));
        world
    }

    fn empty(config: PlacementConfig, stores: u64) -> Self {
        let bench = Bench::new(config, stores);
        Self { bench, silent: BTreeSet::new(), stuck: BTreeSet::new(), commands: BTreeMap::new(), seconds: 0 }
    }

    fn add_region(&mut self, id: u64, stores: &[u64]) {
        self.bench.regions.insert(id.into(), RegionReport { term: Term(1), ..region(id, stores) });
    }

    fn set_rates(&mut self, id: u64, reads: u32, writes: u32) {
        self.bench.region_mut(id).sample = Some(Sample { rates: Rates { reads, writes }, seconds: 10 });
    }

    fn report(&mut self, id: RegionId) {
        let Bench { placement, now, next_id, regions, pushed, .. } = &mut self.bench;
        let command = placement.region_heartbeat(*now, regions[&id].clone(), &mut ids(next_id), pushed).unwrap();
        pushed.extend(command);
    }

    fn run(&mut self, seconds: u64) {
        (0..seconds).for_each(|_| self.second());
    }

    fn second(&mut self) {
        if self.seconds.is_multiple_of(10) {
            for id in self.bench.regions.keys().copied().collect::<Vec<_>>() {
                self.report(id);
            }
            for (store, mut load) in self.bench.stores.clone() {
                if !self.silent.contains(&store.0) {
                    load.region_count = load.region_count.max(self.replicas_on(store.0) as u64);
                    self.bench.hear_store(store, load);
                }
            }
        }
        let Bench { placement, now, next_id, pushed, .. } = &mut self.bench;
        placement.tick(*now, &mut ids(next_id), pushed);
        self.commands.extend(pushed.drain(..).map(|command| (command.region, command)));
        for (id, command) in std::mem::take(&mut self.commands) {
            let is_current = |region: &RegionReport| {
                (region.descriptor.epoch, region.leader.id) == (command.epoch, command.leader.id)
            };
            if !self.stuck.contains(&id) && self.bench.regions.get(&id).is_some_and(is_current) {
                self.obey(&command);
            }
        }
        self.seconds += 1;
        self.bench.pass(Duration::from_secs(1));
    }

    fn obey(&mut self, command: &RegionCommand) {
        self.bench.obey(command);
        match &command.kind {
            CommandKind::Merge(target) => return self.report(target.id),
            CommandKind::TransferLeader(_) => self.bench.region_mut(command.region.0).term.0 += 1,
            CommandKind::Split(SplitPolicy::Keys(keys)) => {
                for key in keys {
                    let (id, stores) =
                        (self.bench.regions.keys().last().unwrap().0 + 1, self.stores_of(command.region.0));
                    self.add_region(id, &stores);
                    let parent = self.bench.descriptor_mut(command.region.0);
                    let (start, epoch) = (std::mem::replace(&mut parent.range.start, key.clone()), parent.epoch);
                    let child = self.bench.descriptor_mut(id);
                    (child.range.start, child.range.end, child.epoch) = (start, key.clone(), epoch);
                    self.report(id.into());
                }
            }
            _ => {}
        }
        self.report(command.region);
    }

    fn stores_of(&self, region: u64) -> Vec<u64> {
        let stores: BTreeSet<u64> = self.bench.regions[&RegionId(region)].stores().map(|store| store.0).collect();
        stores.into_iter().collect()
    }

    fn leader_of(&self, region: u64) -> u64 {
        self.bench.regions[&RegionId(region)].leader.store_id.0
    }

    fn replicas_on(&self, store: u64) -> usize {
        self.bench.regions.values().filter(|region| region.peer_on(store.into()).is_some()).count()
    }

    fn replicas(&self) -> Vec<usize> {
        self.bench.stores.keys().map(|store| self.replicas_on(store.0)).collect()
    }

    fn leaders(&self) -> Vec<usize> {
        let led = |store: &StoreId| self.bench.regions.values().filter(|on| on.leader.store_id == *store).count();
        self.bench.stores.keys().map(led).collect()
    }

    fn store_mut(&mut self, store: u64) -> &mut placement::StoreLoad {
        self.bench.stores.get_mut(&StoreId(store)).unwrap()
    }

    fn pause(&mut self, schedulers: &[Scheduler]) {
        self.bench.placement.set_paused(schedulers.iter().copied().collect());
    }

    fn begun(&self, scheduler: Scheduler) -> u64 {
        self.bench.placement.scheduler(self.bench.now, scheduler).begun
    }

    fn state(&self, scheduler: Scheduler) -> SchedulerState {
        self.bench.placement.scheduler(self.bench.now, scheduler).state
    }

    fn why(&self, scheduler: Scheduler) -> String {
        let refusal = self.bench.placement.scheduler(self.bench.now, scheduler).refusal;
        refusal.map(|refusal| refusal.to_string()).unwrap_or_default()
    }

    /// The number of operators that begin in so many seconds.
    fn operators_in(&mut self, seconds: u64) -> u64 {
        self.bench.placement.drain_totals();
        self.run(seconds);
        self.bench.placement.drain_totals().created
    }
}

fn ids(next: &mut u64) -> impl FnMut() -> Option<PeerId> {
    move || {
        *next += 1;
        Some(PeerId(1_000_000 + *next))
    }
}

/// The difference between the largest and the smallest number.
fn spread(numbers: &[usize]) -> usize {
    numbers.iter().max().unwrap() - numbers.iter().min().unwrap()
}
