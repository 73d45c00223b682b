//! Findings that are normal for a moment, and problems when they last.
//!
//! The answers of one poll are not of one moment, and a healthy cluster elects, splits and merges all the time. So a
//! single poll cannot tell an election from an outage. The caller polls again until each finding of the first poll has
//! ended or has lasted. Until then a finding is *pending*, as an alert is in Prometheus.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use types::{Instant, KeyRange, StoreId};

use crate::answers::{DrainWait, Draining, Operator, Region, Store, StoreNow};
use crate::hosting::Mode;
use crate::owners;
use crate::poll::{HANGS_MS, PendingFinding, Poll};

/// A pending finding is a problem after this time. It is longer than the time after which a store says why a region
/// stands still.
pub const GRACE: Duration = Duration::from_secs(6);

/// An operator stands still when it has finished no step for so long, unless it copies data.
const STANDSTILL_SECONDS: f64 = 30.0;

/// An operator that copies data stands still after so long.
const COPY_SECONDS: f64 = 600.0;

/// The findings of the last poll, with their ages.
#[derive(Debug, Default)]
pub struct PendingFindings {
    last: BTreeMap<PendingFinding, Tracked>,
    /// Whether the coordinator did not answer in the last poll.
    lacked_pd: bool,
    now: Instant,
}

/// What one poll shows about a finding.
#[derive(Debug, Default)]
struct Details {
    /// The keys that are not served, if the poll shows them.
    keys: Option<KeyRange>,
    /// Whether another problem of the poll explains the finding. The finding is then not reported, but it grows older:
    /// that problem can end before the region serves.
    is_explained: bool,
}

#[derive(Debug)]
struct Tracked {
    details: Details,
    /// Every poll since this time had the finding, or a finding about the same keys.
    since: Instant,
    /// Whether the finding appeared when the coordinator answered again. It may then be older than every poll.
    is_undated: bool,
}

impl PendingFindings {
    /// Takes a poll, and notes in the poll which findings have lasted.
    pub fn track(&mut self, poll: &mut Poll, now: Instant) {
        let has_returned = self.lacked_pd && poll.pd_error.is_none();
        let unserved = UnservedKeys::of(self.last.values());
        let track = |(finding, details): (PendingFinding, Details)| {
            let earlier = self.last.get(&finding);
            let own = earlier.map_or(now, |earlier| earlier.since);
            let since = details.keys.iter().flat_map(|keys| unserved.times(keys)).fold(own, Instant::min);
            let is_undated = earlier.map_or(has_returned, |earlier| earlier.is_undated);
            (finding, Tracked { details, since, is_undated })
        };
        let last = find(poll).into_iter().map(track).collect();
        *self = Self { last, lacked_pd: poll.pd_error.is_some(), now };
        let lasting = self.unexplained().filter(|(_, tracked)| now.since(tracked.since) >= GRACE);
        poll.lasting = lasting.map(|(finding, _)| finding.clone()).collect();
    }

    /// Whether a finding of the poll at `first` has neither ended nor lasted. Then there is no verdict yet.
    pub fn is_open(&self, first: Instant) -> bool {
        self.unexplained()
            .any(|(_, tracked)| (tracked.since <= first || tracked.is_undated) && self.now.since(tracked.since) < GRACE)
    }

    fn unexplained(&self) -> impl Iterator<Item = (&PendingFinding, &Tracked)> {
        self.last.iter().filter(|(_, tracked)| !tracked.details.is_explained)
    }
}

/// The keys of a poll's findings, by first key. A finding inherits the age of earlier findings about its keys: while
/// the coordinator learns of splits, keys that are not served pass from a region to a gap, and from one gap to another.
struct UnservedKeys<'a>(BTreeMap<&'a Bytes, (&'a KeyRange, Instant)>);

impl<'a> UnservedKeys<'a> {
    fn of(findings: impl Iterator<Item = &'a Tracked>) -> Self {
        let ranges = findings.filter_map(|tracked| Some((tracked.details.keys.as_ref()?, tracked.since)));
        Self(ranges.map(|(keys, since)| (&keys.start, (keys, since))).collect())
    }

    /// Since when each range that overlaps these keys had a finding.
    fn times(&self, keys: &KeyRange) -> Vec<Instant> {
        let overlaps = |(_, (other, _)): &(_, &(&KeyRange, Instant))| other.overlaps(keys);
        let before = self.0.range::<&Bytes, _>(..&keys.start).next_back().filter(overlaps);
        let after = self.0.range::<&Bytes, _>(&keys.start..).take_while(overlaps);
        before.into_iter().chain(after).map(|(_, (_, since))| *since).collect()
    }
}

/// All findings of a poll.
fn find(poll: &Poll) -> BTreeMap<PendingFinding, Details> {
    let unproven: BTreeSet<u64> = poll.probes.all_vitals().flat_map(|(_, vitals)| &vitals.unproven).copied().collect();
    // Stores also name regions that the coordinator does not know yet. These have no keys here.
    let keyless =
        unproven.iter().copied().map(PendingFinding::Unserved).chain(about_members(poll)).chain(about_repairs(poll));
    let claims = owners::unexplained(poll).into_iter().map(|(store, region)| PendingFinding::Claim(store, region));
    let keyless = keyless.chain(claims).chain(about_clients(poll)).chain(late_policies(poll));
    let mut found: BTreeMap<PendingFinding, Details> = keyless.map(|finding| (finding, Details::default())).collect();
    for region in &poll.regions {
        let service = if unproven.contains(&region.id) { Service::Missing } else { service(poll, region) };
        if service != Service::Shown {
            let keys = Some(KeyRange::new(region.start_key.0.clone(), region.end_key.0.clone()));
            found.insert(
                PendingFinding::Unserved(region.id),
                Details { keys, is_explained: service == Service::Explained },
            );
        }
    }
    if poll.hosting.mode == Mode::Hosted && (poll.pd_error.is_some() || poll.hosting.serving.is_none()) {
        found.insert(PendingFinding::Coordinator, Details::default());
    }
    for gap in poll.gaps() {
        found.insert(PendingFinding::Gap(gap.start.clone()), Details { keys: Some(gap), is_explained: false });
    }
    found
}

/// What a poll shows about the leader of a region.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Service {
    /// A store shows a leader that serves, or a store of an earlier release may have the leader.
    Shown,
    /// The region has lost its quorum, or its leader may be on a store whose status port does not answer.
    Explained,
    /// No leader serves, for no visible reason.
    Missing,
}

fn service(poll: &Poll, region: &Region) -> Service {
    let probes = &poll.probes;
    if probes.loss(region).is_some() {
        return Service::Explained;
    }
    let mut claimants = probes.claimants(region).peekable();
    if claimants.peek().is_some() {
        return if claimants.any(|(_, vitals)| vitals.hangs_ms < HANGS_MS) { Service::Shown } else { Service::Missing };
    }
    let stores = || region.peers.iter().map(|peer| StoreId(peer.store_id));
    let may_lead = |store: StoreId| match probes.answers.get(&store) {
        Some(now) => now.vitals.is_none() && now.is_serving(),
        None => probes.unanswered.contains_key(&store) && !probes.silent.contains(&store),
    };
    match (stores().any(may_lead), stores().any(|store| probes.unanswered.contains_key(&store))) {
        (false, _) => Service::Missing,
        (true, true) => Service::Explained,
        (true, false) => Service::Shown,
    }
}

/// Voters that lag, stores that hang, and stores that do not hear each other.
fn about_members(poll: &Poll) -> Vec<PendingFinding> {
    let probes = &poll.probes;
    let mut findings = Vec::new();
    for region in &poll.regions {
        // A learner is on its way: regions that are being moved are no problem. A silent store does not catch up.
        let pending = region.pending_peers.iter().filter(|peer| !peer.is("learner")).map(|peer| StoreId(peer.store_id));
        findings.extend(
            pending
                .filter(|store| !probes.silent.contains(store))
                .map(|store| PendingFinding::PendingPeer(region.id, store)),
        );
    }
    // A store that starts, stops or hangs sends no liveness heartbeats, and has a problem of its own.
    let runs = |store: StoreId| {
        let is_sound =
            |now: &StoreNow| now.is_serving() && now.vitals.as_ref().is_none_or(|vitals| vitals.hangs_ms < HANGS_MS);
        probes.answers.get(&store).is_some_and(is_sound)
    };
    for (store, vitals) in probes.all_vitals() {
        findings.extend((vitals.hangs_ms >= HANGS_MS).then_some(PendingFinding::Hang(store)));
        let missed = vitals.silence_ms.iter().filter(|(_, silence)| **silence > 0).map(|(other, _)| StoreId(*other));
        findings
            .extend(missed.filter(|other| runs(store) && runs(*other)).map(|other| PendingFinding::cut(store, other)));
    }
    findings
}

/// Calls of a new client that fail, and membership lists that differ from the coordinator's records.
fn about_clients(poll: &Poll) -> Vec<PendingFinding> {
    let trial = &poll.trial;
    let mut findings: Vec<PendingFinding> = trial.refusals.keys().copied().map(PendingFinding::Members).collect();
    findings.extend(trial.failure.is_some().then_some(PendingFinding::Client));
    for &server in trial.membership_lists.keys() {
        findings.extend(
            poll.missing_in_membership_list(server)
                .into_iter()
                .map(|store| PendingFinding::Membership(server, StoreId(store))),
        );
    }
    findings
}

/// Stores with an outdated copy of the users and roles (J6).
fn late_policies(poll: &Poll) -> impl Iterator<Item = PendingFinding> {
    let answers = &poll.probes.answers;
    let newest = answers.values().filter_map(|now| now.policy_revision).max();
    let late = answers.iter().filter(move |(_, now)| now.is_serving() && now.policy_revision < newest);
    late.map(|(store, now)| PendingFinding::Policy(*store, now.policy_revision))
}

/// Drains, evictions and operators that stand still.
fn about_repairs(poll: &Poll) -> Vec<PendingFinding> {
    if poll.pd_error.is_some() {
        return Vec::new();
    }
    let drains =
        poll.stores.iter().filter(|store| obstacle(store).is_some()).map(|store| PendingFinding::Drain(store.id()));
    let still = poll.operators.iter().filter(|operator| stands_still(poll, operator));
    drains.chain(evictions(poll)).chain(still.map(|operator| PendingFinding::Operator(operator.region_id))).collect()
}

/// Evicted stores that lead regions. A silent store leads none, though the coordinator may remember some.
fn evictions(poll: &Poll) -> impl Iterator<Item = PendingFinding> {
    poll.balance.stores.iter().filter(|store| store.is_evicted).filter_map(|store| {
        let id = StoreId(store.id);
        let leaders = poll.probes.answers.get(&id).and_then(|now| now.leaders).unwrap_or(store.leaders);
        (leaders > 0 && !poll.probes.silent.contains(&id)).then_some(PendingFinding::Eviction(id, leaders))
    })
}

/// Why regions cannot leave a store that is drained or lost, until people act.
pub(crate) fn obstacle(store: &Store) -> Option<&DrainWait> {
    let Draining { moving, waiting, .. } = store.draining.as_ref().or(store.replacing.as_ref())?;
    // An earlier release gives the reason in words alone. Its limit for each minute is the normal reason to wait.
    let guess = |because: &str| *moving == 0 && !because.contains("schedule.store-limit");
    waiting.iter().find(|wait| wait.needs_people.unwrap_or_else(|| guess(&wait.because)))
}

fn stands_still(poll: &Poll, operator: &Operator) -> bool {
    // An earlier release tells the age alone.
    let age = operator.age_seconds.filter(|_| operator.current_step == 0);
    let seconds = operator.standstill_seconds.or(age).unwrap_or(0.0);
    let copies = || {
        let region = poll.regions.iter().find(|region| region.id == operator.region_id);
        let mut learners = region.into_iter().flat_map(|region| &region.peers).filter(|peer| peer.is("learner"));
        // The region's snapshot may wait behind others, at either end.
        let is_busy = |store: &Store| {
            store.status.sending_snap_count + store.status.receiving_snap_count + store.status.applying_snap_count > 0
        };
        learners.next().is_some() && poll.stores.iter().any(is_busy)
    };
    seconds >= COPY_SECONDS || seconds >= STANDSTILL_SECONDS && !copies()
}
