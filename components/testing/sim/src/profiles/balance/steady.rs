//! A settled cluster as plain data: members from the ledger, and sizes, rates and disks from the model.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use placement::{PlacementConfig, RegionReport, Rule, Sample, StoreLoad};
use types::{RegionId, StoreId};

use super::Balance;
use super::model::{Figures, Model, SAMPLE_SECONDS};
use super::scores::{Band, Region, Scores, Standing};
use crate::faults::directives::Directives;
use crate::setup::rules::Wanted;
use crate::world::{World, Wrong};

/// A cluster whose stores all run, and whose peers all keep up.
#[derive(Clone, Debug)]
pub(crate) struct Steady {
    pub(crate) regions: BTreeMap<RegionId, Region>,
    stores: Vec<StoreId>,
    /// Without a model, all regions are tiny and cold, and the size of each disk is unknown.
    pub(crate) model: Option<Model>,
    rules: Vec<Rule>,
    evicted: BTreeSet<StoreId>,
}

impl Steady {
    /// The figures of each store's next heartbeat.
    pub(super) fn loads(&self) -> impl Iterator<Item = (StoreId, StoreLoad)> {
        self.stores.iter().map(|store| {
            let reports = self.regions.values().map(|region| &region.report);
            let held = reports.filter(|report| report.peer_on(*store).is_some()).map(|report| &*report.descriptor);
            let load = self.model.as_ref().map(|model| model.load(*store, model.bytes(held.clone())));
            (*store, StoreLoad { region_count: held.count() as u64, ..load.unwrap_or_default() })
        })
    }

    /// Each replica, by its region and its store.
    pub(crate) fn replicas(&self) -> BTreeSet<(RegionId, StoreId)> {
        self.regions.iter().flat_map(|(id, region)| region.report.stores().map(|store| (*id, store))).collect()
    }

    /// A move that is allowed and passes its wide band, in words.
    pub(crate) fn open_move(&self, config: &PlacementConfig) -> Option<String> {
        let scores = self.scores(config);
        let mut moves = self.regions.values().flat_map(|region| scores.moves(region));
        moves.find(|step| scores.allows(*step, Band::Wide)).map(|step| step.to_string())
    }

    /// Whether no balancer may start, with any rounding.
    pub(super) fn is_within_bands(&self, config: &PlacementConfig) -> bool {
        let scores = self.scores(config);
        let mut moves = self.regions.values().flat_map(|region| scores.moves(region));
        moves.all(|step| scores.forbids(step, Band::Wide).is_some())
    }

    /// How a region breaks a rule or an eviction, in words. All stores count as trusted.
    pub(super) fn breach(&self, config: &PlacementConfig) -> Option<String> {
        let rules = self.rules.iter().collect();
        let distrusted = &BTreeSet::new();
        let wanted = Wanted { rules, replicas: config.max_replicas, evicted: &self.evicted, distrusted };
        self.regions.values().find_map(|Region { report, .. }| {
            let id = report.id();
            let peers = &report.descriptor.peers;
            let is_complete = peers.len() == wanted.replicas(&report.descriptor);
            let members = (!is_complete).then(|| format!("region {id} has the members {peers:?}"));
            members.or_else(|| wanted.breach(&report.descriptor, report.leader.store_id))
        })
    }

    fn scores<'a>(&'a self, config: &'a PlacementConfig) -> Scores<'a> {
        let standing = |store| if self.evicted.contains(&store) { Standing::Excluded } else { Standing::Trusted };
        let stores = self.loads().map(|(store, load)| (store, standing(store), load));
        Scores::new(config, self.rules.iter().collect(), stores, self.regions.values())
    }
}

impl Balance {
    /// The cluster as it is. It must be settled.
    pub(crate) fn steady(&self, world: &World, directives: &Directives) -> Result<Steady, Wrong> {
        let model = self.model.lock().clone();
        let led = world.led();
        let mut regions = BTreeMap::new();
        for descriptor in world.living_regions()? {
            let id = descriptor.id;
            let views = led.iter().map(|(_, view)| view).filter(|view| view.descriptor.id == id);
            let view = views.max_by_key(|view| view.term).ok_or_else(|| format!("rest: region {id} has no leader"))?;
            let figures = model.as_ref().map(|model| model.figures(&descriptor.range.start));
            let Figures { bytes, rates } = figures.unwrap_or_default();
            let report = RegionReport {
                descriptor: Arc::new(descriptor),
                leader: view.peer,
                term: view.term,
                approximate_bytes: bytes,
                sample: Some(Sample { rates, seconds: SAMPLE_SECONDS }),
                ..RegionReport::default()
            };
            regions.insert(id, Region { report, rates });
        }
        let nodes = world.nodes[..world.home()].iter().filter(|node| node.is_expected() && !node.has_left);
        Ok(Steady {
            regions,
            stores: nodes.map(|node| node.store).collect(),
            model,
            rules: directives.rules.values().cloned().collect(),
            evicted: directives.evicted.clone(),
        })
    }
}
