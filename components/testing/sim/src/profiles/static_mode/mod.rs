//! The profile `static`: embedded members. They begin without a coordinator, and in some runs ask for `replicas`.
//!
//! Each process opens a [`node::StaticNode`], as `raftyard::Store::open` does. So production's code decides about first starts
//! and introductions (D14), takes ids from the counter in the first region, and retries and forwards the clients' requests.
//!
//! Reading order: `process` (a member starts and ends), `network` (how members meet and call each other), `clients` (the
//! workload as programs at the members), `admin` (the person who splits regions and replaces members), `growth` (his work with
//! `replicas`), `programs` (users' code in place of the workload).

mod admin;
mod clients;
mod growth;
mod network;
mod process;
mod programs;

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use store::SplitConfig;
use types::StoreId;

use crate::chance::Dice;
use crate::faults::moves::Moves;
use crate::setup::shape::Shape;
use crate::simulation::{Happening, Simulation};
use admin::Replacement;
pub(crate) use growth::Growth;
use process::{Executors, Processes};
pub use programs::{Members, OpenMember, Programs};

/// Machines that may take the place of a member.
const SPARES: usize = 2;

/// What the simulation knows of a static cluster.
pub(crate) struct StaticCluster {
    processes: Processes,
    dice: Dice,
    /// The timeout of the members' operations.
    timeout: Duration,
    /// The administrator's list of members.
    members: BTreeSet<StoreId>,
    /// The stores that were seen to take part in the cluster.
    begun: BTreeSet<StoreId>,
    replacement: Option<Replacement>,
    /// Whether the administrator splits regions too.
    splits_by_hand: bool,
    /// Only if the members ask for `replicas`, at once or later.
    growth: Option<Growth>,
    programs: Option<Rc<dyn Programs>>,
}

impl StaticCluster {
    /// Whether no member asks for `replicas` yet.
    fn is_static(&self) -> bool {
        self.growth.as_ref().is_none_or(Growth::is_static)
    }

    /// Whether the members have a coordinator.
    pub(crate) fn is_hosted(&self) -> bool {
        self.growth.as_ref().is_some_and(Growth::is_hosted)
    }
}

impl Shape {
    /// The same cluster in static mode: every member has every region. Regions split at a small size, and merge after a short time.
    pub(crate) fn with_static_members(mut self, dice: &mut Dice) -> Self {
        (self.replicas, self.machines) = (self.stores, self.stores + SPARES);
        let sized = SplitConfig::default().never().with_region_bytes(256 << dice.below(7));
        self.store.split = SplitConfig {
            check_interval: dice.millis(100, 1000),
            check_diff_bytes: 1,
            keys_per_split: dice.within(1, 4) as usize,
            merge_quiet_after: dice.millis(100, 1500),
            ..sized
        };
        self
    }
}

impl Simulation {
    /// Makes the stores members of a static cluster, before anything has happened. The coordinator's machine stays off.
    pub(crate) fn make_static(&mut self, mut dice: Dice, growth: Option<Growth>, members: Option<Members>) {
        let (home, processes) = (self.home(), Processes::default());
        self.nodes[home].is_in_service = false;
        self.moves = Moves::automatic();
        let (timeout, programs) = members.map(|members| (members.timeout, members.programs)).unzip();
        self.guests = Box::new(Executors::new(processes.clone(), programs.clone()));
        self.admit_guests();
        self.static_cluster = Some(StaticCluster {
            processes,
            timeout: timeout.unwrap_or_else(|| dice.millis(300, 1900)),
            members: self.first_members().collect(),
            begun: BTreeSet::new(),
            replacement: None,
            splits_by_hand: dice.one_in(2) && programs.is_none(),
            growth,
            programs,
            dice,
        });
    }

    /// Starts the first members, in any order.
    pub(crate) fn found_static(&mut self) {
        for at in 0..self.shape.stores {
            let after = self.dice.millis(0, 500);
            self.plan_start(after, at);
        }
        self.plan(Duration::ZERO, Happening::Administer);
        if self.cluster().growth.is_some() {
            self.plan(Duration::ZERO, Happening::Oversee);
        }
    }

    fn first_members(&self) -> impl Iterator<Item = StoreId> {
        self.nodes[..self.shape.stores].iter().map(|node| node.store)
    }

    fn cluster(&mut self) -> &mut StaticCluster {
        self.static_cluster.as_mut().expect("the profile is `static`")
    }

    /// The stores that run when all faults are healed.
    fn sound_members(&self) -> Vec<StoreId> {
        self.nodes.iter().filter(|node| node.is_expected()).map(|node| node.store).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::{Settings, prepare};
    use crate::setup::profile::Profile;

    #[test]
    fn members_split_merge_restart_and_are_replaced() {
        let _guard = runtime::clock::simulate();
        let mut seen = [false; 4];
        for seed in 0..20 {
            let settings = Settings { regions: 6, steps: 40_000, ..Settings::new(seed, Profile::Static) };
            let mut simulation = prepare(&settings);
            // Then each split is one by size.
            simulation.cluster().splits_by_hand = false;
            simulation.run_phases(&settings).unwrap_or_else(|wrong| panic!("seed {seed}: {wrong}"));

            assert_eq!(simulation.nodes[simulation.home()].cell.begin_life().number, 1, "a coordinator has run");
            let ledger = simulation.stores_watch.ledger();
            let has_split = ledger.regions().count() > settings.regions;
            let has_merged = ledger.regions().any(|(_, region)| region.has_ended);
            let has_restarted = simulation.nodes.iter().filter_map(|node| node.life()).any(|life| life.number > 1);
            let first: Vec<StoreId> = simulation.first_members().collect();
            let regions = simulation.led_regions();
            let has_replaced =
                regions.iter().all(|region| region.peers.iter().any(|peer| !first.contains(&peer.store_id)));
            let now = [has_split, has_merged, has_restarted, has_replaced];
            seen = std::array::from_fn(|kind| seen[kind] || now[kind]);
            if seen == [true; 4] {
                return;
            }
        }
        panic!("split, merged, restarted, replaced: {seen:?}");
    }
}
