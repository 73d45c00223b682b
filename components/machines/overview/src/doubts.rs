//! Findings that are normal for a moment, and problems when they last.
//!
//! The answers of one look are not of one moment, and a sound cluster elects, splits and merges all the time. So a single look
//! cannot tell an election from an outage. The caller looks again until each doubt of the first look has ended or has lasted.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use types::{Instant, KeyRange, StoreId};

use crate::answers::{Draining, Operator, Peer, Region, Store, StoreNow};
use crate::told::Told;

/// A doubt is a problem after this time. It is longer than the time after which a store says why a region stands still.
pub const GRACE: Duration = Duration::from_secs(6);

/// A store with an unfinished round of this age proves nothing: its regions' reports are as old as the round.
const HANGS_MS: u64 = 1000;

/// An operator stands still when it has finished no step for so long, unless it copies data.
const STANDSTILL_SECONDS: f64 = 30.0;

/// An operator that copies data stands still after so long.
const COPY_SECONDS: f64 = 600.0;

/// Something that is not proven to be well.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Doubt {
    /// No store shows a leader of this region that serves.
    Unserved(u64),
    /// The placement driver knows no region for the keys from this one on.
    Gap(bytes::Bytes),
    /// A region's voter on a store is not up to date.
    Pending(u64, StoreId),
    /// Two stores answer and do not hear each other. The smaller id comes first.
    Cut(StoreId, StoreId),
    /// A round of this store does not end.
    Hang(StoreId),
    /// Regions cannot leave this store.
    Drain(StoreId),
    /// The operator of this region stands still.
    Operator(u64),
}

impl Doubt {
    /// The doubt about the wire between two stores.
    pub(crate) fn cut(one: StoreId, other: StoreId) -> Self {
        Self::Cut(one.min(other), one.max(other))
    }
}

/// The doubts of the last look, and since when each was found in every look.
#[derive(Debug, Default)]
pub struct Doubts {
    since: BTreeMap<Doubt, Instant>,
    /// Doubts for which the look has another problem to tell. They keep their age: that problem can end before the region serves.
    covered: BTreeSet<Doubt>,
    /// The keys of the doubts about regions and gaps, by their first key.
    keys: BTreeMap<bytes::Bytes, (KeyRange, Instant)>,
    /// Doubts that were found when the placement driver answered again. They may be as old as any look.
    undated: BTreeSet<Doubt>,
    /// Whether the placement driver did not answer in the last look.
    lacked_pd: bool,
    now: Instant,
}

impl Doubts {
    /// Takes the answers of a look, and notes in them which doubts have lasted.
    pub fn weigh(&mut self, told: &mut Told, now: Instant) {
        let since = |doubt: Doubt| {
            let since = self.since.get(&doubt).copied().unwrap_or(now);
            (doubt, since)
        };
        let (found, covered) = (find(told), covered(told));
        let mut all: BTreeMap<Doubt, Instant> = found.union(&covered).cloned().map(since).collect();
        self.follow_keys(told, &mut all);
        let has_returned = self.lacked_pd && told.pd_error.is_none();
        let is_undated =
            |doubt: &&Doubt| self.undated.contains(doubt) || has_returned && !self.since.contains_key(doubt);
        self.undated = all.keys().filter(is_undated).cloned().collect();
        (self.since, self.now, self.lacked_pd) = (all, now, told.pd_error.is_some());
        self.covered = &covered - &found;
        let lasting = self.uncovered().filter(|(_, since)| now.since(**since) >= GRACE);
        told.lasting = lasting.map(|(doubt, _)| doubt.clone()).collect();
    }

    /// Whether a doubt of the look at `first` has neither ended nor lasted. Then there is no verdict yet.
    pub fn is_open(&self, first: Instant) -> bool {
        self.uncovered()
            .any(|(doubt, since)| (*since <= first || self.undated.contains(doubt)) && self.now.since(*since) < GRACE)
    }

    /// Gives a doubt the age of the last look's doubts about the same keys. While the placement driver learns of splits, keys that
    /// are not served pass from a region to a gap, and from one gap to another.
    fn follow_keys(&mut self, told: &Told, doubts: &mut BTreeMap<Doubt, Instant>) {
        let earlier = std::mem::take(&mut self.keys);
        let regions = told.regions.iter().map(|region| {
            (Doubt::Unserved(region.id), KeyRange::new(region.start_key.0.clone(), region.end_key.0.clone()))
        });
        for (doubt, keys) in regions.chain(gaps(told).into_iter().map(|gap| (Doubt::Gap(gap.start.clone()), gap))) {
            let Some(since) = doubts.get_mut(&doubt) else { continue };
            let overlaps = |(_, (other, _)): &(_, &(KeyRange, Instant))| other.overlaps(&keys);
            let before = earlier.range(..keys.start.clone()).next_back().filter(overlaps);
            let same = before.into_iter().chain(earlier.range(keys.start.clone()..).take_while(overlaps));
            *since = same.fold(*since, |oldest, (_, (_, since))| oldest.min(*since));
            self.keys.insert(keys.start.clone(), (keys, *since));
        }
    }

    fn uncovered(&self) -> impl Iterator<Item = (&Doubt, &Instant)> {
        self.since.iter().filter(|(doubt, _)| !self.covered.contains(doubt))
    }
}

/// The regions that have lost their quorum, or whose leader may be on a store that does not answer.
fn covered(told: &Told) -> BTreeSet<Doubt> {
    let voices = &told.voices;
    let is_unknown = |region: &Region| {
        let has_not_answered = |peer: &Peer| voices.unanswered.contains_key(&StoreId(peer.store_id));
        voices.claimants(region).next().is_none() && region.peers.iter().any(has_not_answered)
    };
    let regions = told.regions.iter().filter(|region| voices.loss(region).is_some() || is_unknown(region));
    regions.map(|region| Doubt::Unserved(region.id)).collect()
}

fn find(told: &Told) -> BTreeSet<Doubt> {
    let voices = &told.voices;
    let mut doubts: BTreeSet<Doubt> = gaps(told).into_iter().map(|gap| Doubt::Gap(gap.start)).collect();
    for region in &told.regions {
        if voices.loss(region).is_none() && !may_serve(told, region) {
            doubts.insert(Doubt::Unserved(region.id));
        }
        // A learner is on its way: regions that are being moved are no problem. A silent store does not catch up.
        let pending = region.pending_peers.iter().filter(|peer| !peer.is("learner")).map(|peer| StoreId(peer.store_id));
        doubts.extend(
            pending.filter(|store| !voices.silent.contains(store)).map(|store| Doubt::Pending(region.id, store)),
        );
    }
    // A store that starts, stops or hangs sends no beats, and that is told as such.
    let beats = |store: StoreId| {
        let is_sound =
            |now: &StoreNow| now.is_serving() && now.vitals.as_ref().is_none_or(|vitals| vitals.hangs_ms < HANGS_MS);
        voices.answers.get(&store).is_some_and(is_sound)
    };
    for (store, vitals) in voices.all_vitals() {
        // Also regions that the placement driver does not know yet.
        doubts.extend(vitals.unproven.iter().copied().map(Doubt::Unserved));
        doubts.extend((vitals.hangs_ms >= HANGS_MS).then_some(Doubt::Hang(store)));
        let missed = vitals.silence_ms.iter().filter(|(_, silence)| **silence > 0).map(|(other, _)| StoreId(*other));
        doubts.extend(missed.filter(|other| beats(store) && beats(*other)).map(|other| Doubt::cut(store, other)));
    }
    if told.pd_error.is_none() {
        doubts
            .extend(told.stores.iter().filter(|store| obstacle(store).is_some()).map(|store| Doubt::Drain(store.id())));
        let still = told.operators.iter().filter(|operator| stands_still(told, operator));
        doubts.extend(still.map(|operator| Doubt::Operator(operator.region_id)));
    }
    doubts
}

/// Whether a store shows a leader that serves, or a store that cannot show one may have it.
fn may_serve(told: &Told, region: &Region) -> bool {
    let voices = &told.voices;
    let mut claimants = voices.claimants(region).peekable();
    if claimants.peek().is_some() {
        return claimants.any(|(_, vitals)| vitals.hangs_ms < HANGS_MS);
    }
    region.peers.iter().map(|peer| StoreId(peer.store_id)).any(|store| match voices.answers.get(&store) {
        Some(now) => now.vitals.is_none() && now.is_serving(),
        None => voices.unanswered.contains_key(&store) && !voices.silent.contains(&store),
    })
}

/// The keys for which the placement driver knows no region.
pub(crate) fn gaps(told: &Told) -> Vec<KeyRange> {
    let mut gaps = Vec::new();
    if told.pd_error.is_some() {
        return gaps;
    }
    let mut covered = bytes::Bytes::new();
    for region in &told.regions {
        let (start, end) = (&region.start_key.0, &region.end_key.0);
        if *start > covered {
            gaps.push(KeyRange::new(covered.clone(), start.clone()));
        }
        if end.is_empty() {
            return gaps;
        }
        covered = covered.max(end.clone());
    }
    if told.regions.len() >= told.region_count {
        gaps.push(KeyRange::new(covered, bytes::Bytes::new()));
    }
    gaps
}

/// Why regions cannot leave a store that is drained or lost, until people act.
pub(crate) fn obstacle(store: &Store) -> Option<&str> {
    let Draining { moving, waiting, .. } = store.draining.as_ref().or(store.replacing.as_ref())?;
    // An earlier release gives the reason in words alone. Its limit for each minute is the normal reason to wait.
    let guess = |because: &str| *moving == 0 && !because.contains("schedule.store-limit");
    let lasting = waiting.iter().find(|wait| wait.needs_people.unwrap_or_else(|| guess(&wait.because)));
    lasting.map(|wait| wait.because.as_str())
}

fn stands_still(told: &Told, operator: &Operator) -> bool {
    // An earlier release tells the age alone.
    let age = operator.age_seconds.filter(|_| operator.current_step == 0);
    let seconds = operator.standstill_seconds.or(age).unwrap_or(0.0);
    let copies = || {
        let region = told.regions.iter().find(|region| region.id == operator.region_id);
        let mut learners = region.into_iter().flat_map(|region| &region.peers).filter(|peer| peer.is("learner"));
        // The region's snapshot may wait behind others, at either end.
        let is_busy = |store: &Store| {
            store.status.sending_snap_count + store.status.receiving_snap_count + store.status.applying_snap_count > 0
        };
        learners.next().is_some() && told.stores.iter().any(is_busy)
    };
    seconds >= COPY_SECONDS || seconds >= STANDSTILL_SECONDS && !copies()
}
