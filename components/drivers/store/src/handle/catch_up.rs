//! Finds out when a started store has caught up with the leaders of its regions.
//!
//! A follower cannot see how far it is behind: a heartbeat tells only commits that the follower has, and a snapshot may
//! wait in its leader's queue for minutes. So each follower asks for the grant of a read (V6). The grant comes when the
//! follower has applied all that the leader had committed. No data are read.
//!
//! The check follows keys, and not regions. Regions may have split and merged while the store was away, and the peers
//! of missed splits appear only after the snapshot of their parent.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use region::{Read, ReadGrant, RegionStatus, Request, Role};
use snapshot::Direction;
use types::{Instant, KeyRange, Peer, RegionId, RequestError, RequestHeader, Responder};

use super::{RegionView, StoreHandle};

/// Most ranges that one step checks (Q5).
const MAX_CHECKS: usize = 512;

/// Election timeouts without an incoming snapshot after which no snapshot is expected.
const CALM_TIMEOUTS: u32 = 4;

/// What a started store still waits for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    /// Regions whose peer here has not heard of a leader yet.
    pub without_leader: BTreeSet<RegionId>,
    /// Regions whose peer here is not known to have its leader's entries.
    pub behind: BTreeSet<RegionId>,
    /// Ranges of keys that the store had, and for which a snapshot may still come.
    pub missing_ranges: usize,
}

/// The keys of a started store that are not known to be up to date.
pub struct CatchUp {
    store: StoreHandle,
    open: VecDeque<Part>,
    /// When a snapshot was last seen on its way here, or a region was found to have lost keys; at the earliest, when
    /// the check began.
    last_change: Instant,
}

struct Part {
    keys: KeyRange,
    /// The region that had some of the keys at the last check.
    region: Option<RegionId>,
    /// The last question to that region.
    asked: Option<Arc<Mutex<Question>>>,
}

#[derive(Default)]
struct Question {
    /// The region's range if the peer has caught up. `None` while the peer has not answered.
    answer: Option<Result<KeyRange, RequestError>>,
    /// Whether the peer is frozen or quarantined, and so grants no read even when it has caught up.
    never_grants: bool,
}

impl Part {
    fn new(keys: KeyRange, region: Option<RegionId>) -> Self {
        Self { keys, region, asked: None }
    }
}

impl CatchUp {
    /// Begins with all keys that a store holds now.
    pub fn new(store: StoreHandle) -> Self {
        let mut open = VecDeque::new();
        // A peer without data does not know its keys. They are among those that no region has.
        let has_uninitialized_peers = has_uninitialized_peers(&store);
        let mut rest = has_uninitialized_peers.then(KeyRange::all);
        for view in store.regions() {
            let range = &view.descriptor.range;
            let [gap, behind] = rest.map_or([None, None], |rest| without(&rest, range));
            open.extend(gap.map(|gap| Part::new(gap, None)));
            open.push_back(Part::new(range.clone(), Some(view.descriptor.id)));
            rest = behind;
        }
        open.extend(rest.map(|gap| Part::new(gap, None)));
        Self { last_change: store.now(), store, open }
    }

    /// Whether all keys were found up to date. Nothing changes afterwards.
    pub fn is_over(&self) -> bool {
        self.open.is_empty()
    }

    /// What the store waits for; `None` if it has caught up as far as it can. A region without a quorum has no leader
    /// to catch up with, and a full disk takes no entries: both count again when that is over.
    pub fn backlog(&self) -> Option<Backlog> {
        if self.is_over() || self.store.disk().is_full {
            return None;
        }
        let leaderless = BTreeSet::from_iter(self.store.leaderless());
        let mut backlog = Backlog::default();
        for part in &self.open {
            match part.region.and_then(|region| self.store.region(region)) {
                None => backlog.missing_ranges += 1,
                Some(view) if leaderless.contains(&view.descriptor.id) => {}
                Some(view) if view.leader.is_none() => _ = backlog.without_leader.insert(view.descriptor.id),
                Some(view) => _ = backlog.behind.insert(view.descriptor.id),
            }
        }
        (backlog != Backlog::default()).then_some(backlog)
    }

    /// Takes answers and asks again, for a bounded number of ranges. Does not block. Call it about once a tick.
    pub fn step(&mut self) {
        if self.store.snapshots().iter().any(|snapshot| snapshot.direction == Direction::Incoming) {
            self.last_change = self.store.now();
        }
        for _ in 0..self.open.len().min(MAX_CHECKS) {
            let Some(mut part) = self.open.pop_front() else { break };
            match self.check(&mut part) {
                Some(done) => {
                    for keys in without(&part.keys, &done).into_iter().flatten() {
                        self.last_change = self.store.now();
                        self.open.push_back(Part::new(keys, None));
                    }
                }
                None => self.open.push_back(part),
            }
        }
        self.open.shrink_to(2 * self.open.len());
    }

    /// Returns keys that need no further check, if there are any.
    fn check(&self, part: &mut Part) -> Option<KeyRange> {
        let mut never_grants = false;
        if let Some(asked) = part.asked.clone() {
            let mut question = asked.lock();
            if let Ok(range) = question.answer.take()? {
                return Some(range);
            }
            (never_grants, part.asked) = (question.never_grants, None);
        }
        let view = self.store.region_before(&part.keys.end).filter(|view| view.descriptor.range.overlaps(&part.keys));
        part.region = view.as_ref().map(|view| view.descriptor.id);
        let Some(view) = view else {
            // The keys have moved to other stores, unless a snapshot brings them. A leader may need long to build one.
            let config = &self.store.parts.env.config.region;
            let ticks = if has_uninitialized_peers(&self.store) { config.newcomer_ticks } else { 0 };
            return self.is_calm_for(ticks).then(|| part.keys.clone());
        };
        let cannot_tell = never_grants || self.takes_no_questions(view.leader?);
        // The freeze may be long over elsewhere, and the snapshot that says so may wait in the leader's queue.
        let ticks = if never_grants { self.store.parts.env.config.region.newcomer_ticks } else { 0 };
        if view.role == Role::Leader || cannot_tell && self.is_calm_for(ticks) {
            return Some(view.descriptor.range.clone());
        }
        part.asked = Some(self.ask(&view));
        None
    }

    /// Whether a leader's store runs a release without liveness heartbeats, which also knows no reads at followers.
    fn takes_no_questions(&self, leader: Peer) -> bool {
        let neighbours = self.store.parts.liveness.neighbours();
        neighbours.promise_to(leader.store_id).is_none() && neighbours.silence(leader.store_id).is_none()
    }

    /// Whether no snapshot was on its way here for so many ticks, and for [`CALM_TIMEOUTS`] at least.
    fn is_calm_for(&self, ticks: u32) -> bool {
        let config = &self.store.parts.env.config;
        let calm: Duration = config.tick * ticks.max(config.region.election_ticks.saturating_mul(CALM_TIMEOUTS));
        self.store.now().since(self.last_change) >= calm
    }

    fn ask(&self, view: &RegionView) -> Arc<Mutex<Question>> {
        let region = view.descriptor.id;
        let question = Arc::<Mutex<Question>>::default();
        let noted = Arc::clone(&question);
        let inspected = move |status: Option<RegionStatus>| {
            noted.lock().never_grants = status.is_some_and(|status| status.freeze.is_some() || status.quarantined);
        };
        self.store.inspect(region, Responder::new(inspected));
        let noted = Arc::clone(&question);
        let granted = move |grant: Result<ReadGrant, RequestError>| {
            noted.lock().answer = Some(grant.map(|grant| grant.range_guard.descriptor.range.clone()));
        };
        let header = RequestHeader { region_id: region, epoch: view.descriptor.epoch, ..RequestHeader::default() };
        self.store.request(region, Request::ReplicaRead(Read { header, responder: Responder::new(granted) }));
        question
    }
}

/// Whether the store has peers that its table of regions does not show, because they have no data.
fn has_uninitialized_peers(store: &StoreHandle) -> bool {
    let counts = store.counts();
    counts.peers > counts.regions
}

/// The keys of a range below and above another range.
fn without(keys: &KeyRange, other: &KeyRange) -> [Option<KeyRange>; 2] {
    let below = (!other.start.is_empty()).then(|| KeyRange::new("", other.start.clone()));
    let above = (!other.end.is_empty()).then(|| KeyRange::new(other.end.clone(), ""));
    [below, above].map(|side| Some(keys.intersect(&side?)).filter(|rest| !rest.is_empty()))
}
