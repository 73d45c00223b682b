//! Questions about the whole cluster. They plan no event, and draw no number.

use std::collections::BTreeMap;

use coordinator::Coordinator;
use metadata::View;
use region::Role;
use store::RegionView;
use types::{RegionDescriptor, RegionId, StoreId};

use super::{World, Wrong};
use crate::ledger::region::keeps_majority;
use crate::node::Part;

/// How often splits may make of each region that there was at first.
const MOST_REGIONS_EACH: usize = 4;

impl World {
    /// Stores that have not been turned on yet.
    pub(crate) fn spares(&self) -> impl Iterator<Item = usize> {
        (0..self.shape.machines).filter(|at| !self.nodes[*at].is_in_service && self.shape.newcomer() != Some(*at))
    }

    /// Every region that is led by a store that does something now, with its node.
    pub(crate) fn led(&self) -> Vec<(usize, RegionView)> {
        let mut led = Vec::new();
        for (at, node) in self.nodes.iter().enumerate().filter(|(_, node)| node.part == Part::Store) {
            let Some(running) = node.running().filter(|_| !node.is_paused(self.now)) else { continue };
            let views = running.stepper.handle().regions().into_iter();
            led.extend(views.filter(|view| view.role == region::Role::Leader).map(|view| (at, view)));
        }
        led
    }

    /// Stores on which peers may be put: they belong to the cluster, and their disks are theirs.
    pub(crate) fn homes(&self) -> Vec<StoreId> {
        let nodes = self.nodes.iter().filter(|node| node.part == Part::Store && node.is_in_service);
        nodes.filter(|node| node.loss.is_none() && !node.has_left).map(|node| node.store).collect()
    }

    /// Whether there are as many regions as splits by chance may make. Races may make more.
    pub(crate) fn has_all_regions(&self) -> bool {
        self.shape.scale == 1 && self.led().len() >= self.shape.regions * MOST_REGIONS_EACH
    }

    /// Reads the coordinator's state without an event. `None` while the coordinator does not serve.
    pub(crate) fn ask_coordinator<T>(&self, read: impl FnOnce(View<'_>) -> T) -> Option<T> {
        self.coordinator()?.peek(|view| view.ok().map(read))
    }

    /// Whether all first regions exist.
    pub(crate) fn is_born(&self) -> bool {
        self.regions_seen() >= self.shape.regions
    }

    /// The regions as their leaders know them.
    pub(crate) fn led_regions(&self) -> Vec<RegionDescriptor> {
        let mut regions = BTreeMap::<RegionId, (types::Term, RegionDescriptor)>::new();
        for node in self.nodes.iter().filter(|node| node.part == Part::Store && node.loss.is_none()) {
            let views = node.running().map(|running| running.stepper.handle().regions()).unwrap_or_default();
            for view in views.into_iter().filter(|view| view.role == Role::Leader) {
                let newer = regions.get(&view.descriptor.id).is_none_or(|(term, _)| *term < view.term);
                if newer {
                    regions.insert(view.descriptor.id, (view.term, (*view.descriptor).clone()));
                }
            }
        }
        let mut regions: Vec<RegionDescriptor> = regions.into_values().map(|(_, region)| region).collect();
        regions.sort_by(|left, right| left.range.start.cmp(&right.range.start));
        regions
    }

    /// The node of the newest coordinator, which need not serve: the last leader of the system region, or else the
    /// single one.
    pub(crate) fn coordinator_node(&self) -> usize {
        self.hosting.leader.map_or(self.home(), |(_, store)| store.0 as usize - 1)
    }

    /// The newest coordinator, if its process runs.
    fn coordinator(&self) -> Option<Coordinator> {
        self.nodes[self.coordinator_node()].running()?.coordinator()
    }

    /// The committed members of the system region, if there is one.
    pub(crate) fn system_region(&self) -> Option<&RegionDescriptor> {
        let mut regions = self.stores_watch.ledger().living_regions().map(|(_, truth)| &*truth.replay().descriptor);
        regions.find(|region| region.is_system())
    }

    /// How many regions of users there have ever been.
    fn regions_seen(&self) -> usize {
        self.stores_watch.ledger().regions().count() - usize::from(self.system_region().is_some())
    }

    /// The node whose process listens at an address.
    pub(crate) fn listener(&self, address: &str) -> Option<usize> {
        self.nodes.iter().position(|node| node.address == address && !node.is_down())
    }

    /// The regions of users. Each of them must still have a majority, and so must the system region.
    pub(crate) fn living_regions(&self) -> Result<Vec<RegionDescriptor>, Wrong> {
        let ledger = self.stores_watch.ledger();
        let seen = self.regions_seen();
        if seen < self.shape.regions {
            return Err(format!("of {} regions only {seen} were ever seen", self.shape.regions));
        }
        // The last members of a region that has ended in a merge may all be replaced later.
        let regions: Vec<_> = ledger.living_regions().map(|(_, truth)| (*truth.replay().descriptor).clone()).collect();
        let lost = |store| self.nodes.iter().any(|node| node.store == store && node.loss.is_some());
        match regions.iter().find(|region| !keeps_majority(region, &lost)) {
            Some(region) => Err(format!("region {} has lost its majority: {:?}", region.id, region.peers)),
            None => Ok(regions.into_iter().filter(|region| !region.is_system()).collect()),
        }
    }
}
