//! Which keys are served, and which replicas the survivors have of the others (U2).

use std::collections::BTreeMap;
use std::time::Duration;

use metadata::rebuild::{agreed_time_ms, voters};
use placement::Members;
use proto::recovery::{Neighbour, Report};
use types::recovery_fence::RECOVERY_FENCE_STEP;
use types::{ClusterKind, KeyRange, KeySet, RecoveryFences, RegionDescriptor, RegionId, StoreId};

use super::directory::Directory;
use super::error::RecoverError;
use super::plan::{Part, Replica, plan};
use super::stores::{Stores, unexpected_response};
use crate::discovery::MAX_MESSAGE_BYTES;

/// A store that replays its logs has so many times the timeout.
const REPLAY_FACTOR: u32 = 30;
/// The bound of all recovery fences and lost ranges. Each report has all recovery fences, beside a page of regions.
const MAX_RANGE_BYTES: usize = MAX_MESSAGE_BYTES / 2;
const RANGE_FRAME_BYTES: usize = 12;

/// The cluster as the survivors have reported it.
#[derive(Default)]
pub(super) struct Survey {
    /// The last report of each survivor, without its regions.
    pub(super) reports: BTreeMap<StoreId, Report>,
    /// The recovery fences of all survivors.
    pub(super) recovery_fences: RecoveryFences,
    /// The regions that have confirmed a read, by id and version, each with the store of its leader.
    pub(super) served: BTreeMap<(RegionId, u64), (StoreId, RegionDescriptor)>,
    pub(super) lost: KeySet,
    /// The replicas of the lost keys, and all recovery-fenced ones.
    pub(super) replicas: Vec<Replica>,
    /// What the coordinator and the membership lists say about the lost keys.
    routes: Vec<RegionDescriptor>,
}

impl Survey {
    /// Asks until each key is served or lost. Does not wait again for the keys that an earlier survey has `given_up`.
    pub(super) async fn take(stores: &mut Stores, given_up: &KeySet) -> Result<Self, RecoverError> {
        stores.find().await?;
        let (executor, timing) = (stores.env.executor.clone(), stores.env.timing);
        let mut survey = Self { lost: all_keys(true), ..Self::default() };
        let mut progress_at = executor.now();
        loop {
            let asked = survey.lost.clone();
            let reports = stores.reports(&asked).await?;
            survey.add(reports, stores.membership.is_some())?;
            if survey.lost != asked {
                progress_at = executor.now();
            }
            let is_replaying = survey.reports.values().any(|report| report.is_replaying);
            let is_late =
                executor.now().since(progress_at) > timing.timeout * if is_replaying { REPLAY_FACTOR } else { 1 };
            match survey.reports.values().find(|report| report.unsettled > 0) {
                Some(Report { store_id, unsettled, .. }) if is_late => {
                    return Err(RecoverError::Unfinished(format!(
                        "{unsettled} peers of store {store_id} do not finish applying their logs"
                    )));
                }
                Some(Report { store_id, .. }) => {
                    stores.tell(&format!("waiting for store {store_id} to apply its logs"))
                }
                // Another driver's recovery fence has added keys, whose replicas the reports lack.
                None if !asked.encloses(&survey.lost) => {}
                None if survey.may_serve(given_up) && !is_late => {
                    stores.tell("waiting for regions that have enough surviving voters")
                }
                None => {
                    if survey.ask_coordinator(stores).await? {
                        return Ok(survey);
                    }
                }
            }
            stores.sleep(timing.pause).await;
        }
    }

    fn add(&mut self, reports: BTreeMap<StoreId, Report>, is_hosted: bool) -> Result<(), RecoverError> {
        (self.reports, self.replicas) = (reports, Vec::new());
        for (&store, report) in &mut self.reports {
            let read = |region| RegionDescriptor::try_from(region).map_err(|_| unexpected_response(store));
            for recovery_fence in &report.recovery_fences {
                self.recovery_fences.add(recovery_fence.version, &recovery_fence.keys.iter().cloned().collect());
            }
            for region in report.served.drain(..) {
                let region = read(region)?;
                self.served.insert((region.id, region.epoch.version), (store, region));
            }
            for reported in report.replicas.drain(..) {
                self.replicas.push(Replica {
                    store,
                    region: read(reported.region.clone().unwrap_or_default())?,
                    reported,
                });
            }
        }
        self.served.retain(|_, (_, region)| !self.recovery_fences.cover(region));
        self.lost = all_keys(is_hosted);
        self.served.values().for_each(|(_, region)| self.lost.remove(&region.range));
        // As the stores will keep them, so that the next recovery fence does not change the verdict.
        let mut recovery_fences = self.recovery_fences.clone();
        recovery_fences.add(u64::MAX, &self.lost);
        let ranges = recovery_fences.iter().flat_map(|(_, keys)| keys.ranges());
        if ranges.map(|range| range.start.len() + range.end.len() + RANGE_FRAME_BYTES).sum::<usize>() > MAX_RANGE_BYTES
        {
            return Err(RecoverError::Usage(format!(
                "the borders of the lost ranges and of earlier recoveries have more than {} MiB: restore a backup into a new cluster",
                MAX_RANGE_BYTES >> 20
            )));
        }
        Ok(())
    }

    /// Whether a region with unserved keys has a quorum of survivors. The other regions are not worth a wait.
    fn may_serve(&self, given_up: &KeySet) -> bool {
        self.replicas.iter().any(|Replica { region, .. }| {
            !self.recovery_fences.cover(region)
                && !given_up.encloses(&self.lost.within(&region.range).collect())
                && Members::of(region).has_quorum(|peer| self.reports.contains_key(&peer.store_id))
        })
    }

    /// Takes what a coordinator that serves knows of the lost keys. False if it names a store that has not reported.
    async fn ask_coordinator(&mut self, stores: &mut Stores) -> Result<bool, RecoverError> {
        self.routes = stores.membership.iter().map(|membership| membership.system.clone()).collect();
        if let Some(directory) = stores.directory().filter(|_| !self.lost.overlaps(&KeyRange::system())) {
            let listed = stores.retry("the coordinator", || directory.stores()).await?;
            stores.list(listed);
            self.routes.extend(routes_of(stores, &*directory, self.lost.clone()).await?);
        }
        Ok(stores.survivors().eq(self.reports.keys().copied()))
    }

    pub(super) fn plan(&self) -> Vec<Part> {
        plan(&self.lost, &self.replicas, self.descriptors().collect())
    }

    pub(super) fn descriptors(&self) -> impl Iterator<Item = &RegionDescriptor> {
        let served = self.served.values().map(|(_, region)| region);
        self.replicas.iter().map(|replica| &replica.region).chain(served).chain(&self.routes)
    }

    /// The version of the next recovery fence (U4).
    pub(super) fn next_version(&self) -> u64 {
        let versions = self.descriptors().map(|region| region.epoch.version);
        // The terms of a new system region begin at its version.
        let system = self.replicas.iter().filter(|replica| replica.region.is_system());
        let terms = system.map(|replica| replica.reported.last_term);
        (versions.chain(terms).fold(self.recovery_fences.newest(), u64::max) + RECOVERY_FENCE_STEP)
            .next_multiple_of(RECOVERY_FENCE_STEP)
    }

    /// The largest id of a region or a peer that a survivor has met, or was told of.
    pub(super) fn largest_id(&self) -> u64 {
        // A membership list may have the only trace of an earlier recovery's ids.
        self.descriptors().map(|region| region.id.0).fold(self.largest(|report| report.largest_id), u64::max)
    }

    /// The recovery-fenced replicas.
    pub(super) fn recovery_fenced(&self) -> impl Iterator<Item = &Replica> {
        self.replicas.iter().filter(|replica| self.recovery_fences.cover(&replica.region))
    }

    /// What each survivor says about another store.
    pub(super) fn views_of(&self, store: StoreId) -> impl Iterator<Item = &Neighbour> {
        self.reports.values().flat_map(|report| &report.neighbours).filter(move |other| other.store_id == store.0)
    }

    /// The time since any survivor has heard a store.
    pub(super) fn silence_of(&self, store: StoreId) -> Option<Duration> {
        self.views_of(store).filter_map(|view| view.silent_ms).min().map(Duration::from_millis)
    }

    /// How many survivors have banned a store.
    pub(super) fn bans_of(&self, store: StoreId) -> usize {
        self.views_of(store).filter(|view| view.is_banned).count()
    }

    /// The largest value of a field in the reports.
    pub(super) fn largest(&self, field: fn(&Report) -> u64) -> u64 {
        self.reports.values().map(field).max().unwrap_or(0)
    }

    /// The latest time of day that most survivors have reached. One wrong clock must not carry timestamps into the
    /// future (C13).
    pub(super) fn unix_ms(&self) -> u64 {
        let known_ms = self.largest(|report| report.timestamp_bound_ms);
        agreed_time_ms(self.reports.values().map(|report| report.unix_ms), known_ms)
    }

    /// The kind that any survivor has learned.
    pub(super) fn kind(&self) -> ClusterKind {
        let mut kinds = self.reports.values().filter_map(|report| ClusterKind::from_name(&report.kind));
        kinds.find(|kind| *kind != ClusterKind::Open).unwrap_or(ClusterKind::Open)
    }

    /// The most voters that a region with keys has.
    pub(super) fn voters(&self) -> Option<usize> {
        self.descriptors().filter(|region| !region.is_system()).map(|region| voters(region) as usize).max()
    }

    /// Whether the descriptors show how many replicas the cluster keeps. Unknown keys may have had more, and a
    /// successor begins with one.
    pub(super) fn shows_replicas(&self) -> bool {
        let regions =
            self.descriptors().filter(|region| !region.is_system() && region.epoch.version < RECOVERY_FENCE_STEP);
        regions.map(|region| region.range.clone()).collect::<KeySet>().encloses(&all_keys(false))
    }
}

fn all_keys(with_system: bool) -> KeySet {
    with_system.then(KeyRange::system).into_iter().chain([KeyRange::all()]).collect()
}

/// The routes for some keys, as far as the coordinator has them. They only tell an old replica from the newest one.
async fn routes_of(
    stores: &Stores,
    directory: &dyn Directory,
    mut keys: KeySet,
) -> Result<Vec<RegionDescriptor>, RecoverError> {
    let mut routes = Vec::new();
    loop {
        let Some(range) = keys.ranges().next() else { return Ok(routes) };
        let page = stores.retry("the coordinator", || directory.routes_from(range.start.clone())).await?;
        let done = page.last().map(|last| KeyRange::new(range.start.clone(), last.range.end.clone()));
        keys.remove(&done.filter(|done| !done.is_empty()).unwrap_or(range));
        routes.extend(page);
    }
}
