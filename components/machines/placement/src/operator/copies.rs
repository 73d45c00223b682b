//! The copies under way, and how far each has come (B14).
//!
//! A *copy* brings a region's data to a new learner. It lasts from the operator's first command until the learner has
//! caught up. So it may outlast its operator, and a new coordinator finds it in the region's report. Stores tell how
//! far their snapshots are. Stores of release 0.5 tell nothing, so a copy between two of them never shows progress.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use types::{Instant, Peer, RegionId, StoreId};

use super::limits::{FULL_SHARE, share};
use super::step::Step;
use crate::config::PlacementConfig;
use crate::table::{RegionReport, StoreMap};

/// Most copies of full regions that come to a store at a time, and most that it sends. They share one rate, so more
/// copies would only end later, each.
pub(crate) const MAX_COPIES: u64 = 4;

/// A copy that stands still for so long takes no bandwidth, and makes way for other copies.
const IDLE_AFTER: Duration = Duration::from_secs(60);

/// A copy may begin again so often, as it does under a new leader. Later snapshots show progress only beyond the best
/// one. So a copy ends whose snapshots always fail halfway.
const MAX_RESTARTS: u8 = 3;

/// For so long a store is remembered as the target of a copy that timed out.
const TIMEOUTS_KEPT: Duration = Duration::from_secs(60 * 60);

/// What is being done with a snapshot, in the order of its way.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CopyPhase {
    /// The sender writes its files.
    Build,
    /// It travels.
    Transfer,
    /// The receiver checks its files.
    Verify,
    /// The receiver takes it into its engine.
    Install,
}

/// How far a snapshot has come. The greater position is the later one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct CopyPosition {
    /// What is being done with it.
    pub phase: CopyPhase,
    /// The bytes that this phase is done with.
    pub done_bytes: u64,
    /// The bytes of its files; zero while they are built.
    pub total_bytes: u64,
}

/// A snapshot in flight, as the store at one of its ends reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotReport {
    /// Its region.
    pub region: RegionId,
    /// The store that gets it.
    pub to: StoreId,
    /// How far it has come.
    pub position: CopyPosition,
}

/// How the copies to one store stand.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoreCopies {
    /// The regions that are being copied, each with about how many of its bytes have yet to come.
    pub left_bytes: BTreeMap<RegionId, u64>,
    /// The rate of all snapshots to the store between its last heartbeats; `None` if the store does not tell it.
    pub bytes_per_second: Option<u64>,
    /// How many copies have timed out in the last hour.
    pub timed_out: u64,
}

#[derive(Clone, Debug)]
struct RegionCopy {
    learner: Peer,
    source: StoreId,
    bytes: u64,
    /// Whether the region has reported the learner.
    is_member: bool,
    furthest: Option<CopyPosition>,
    /// The position in the receiver's last report.
    received: Option<CopyPosition>,
    restarts: u8,
    /// When it made progress last; at the earliest, when it began.
    advanced: Instant,
    /// The same, or when its source made progress with a build that this copy waits for.
    active: Instant,
    /// What it adds to the sums of its two stores.
    share: u64,
    has_timed_out: bool,
}

/// A store as an end of copies.
#[derive(Clone, Debug, Default)]
struct End {
    /// The shares of the copies that come to it.
    incoming: u64,
    /// The shares of the copies that it sends.
    outgoing: u64,
    /// When the last copy to it began; at the earliest, when it became known.
    began: Option<Instant>,
    /// When copies to it timed out, the oldest first.
    timeouts: VecDeque<Instant>,
    /// The bytes of snapshots that it had received at a moment; `None` if it tells nothing of its snapshots.
    received: Option<(Instant, u64)>,
    bytes_per_second: Option<u64>,
}

/// All copies under way.
#[derive(Clone, Debug, Default)]
pub(crate) struct Copies {
    /// By region and target.
    copies: BTreeMap<(RegionId, StoreId), RegionCopy>,
    ends: StoreMap<End>,
}

/// Changes.
impl Copies {
    pub(super) fn add_store(&mut self, now: Instant, store: StoreId) {
        self.ends.entry(store).or_default().began = Some(now);
    }

    /// Takes what a region reports. `adding` is the learner of its operator's present step.
    pub(super) fn follow(
        &mut self,
        config: &PlacementConfig,
        now: Instant,
        region: &RegionReport,
        adding: Option<Peer>,
    ) {
        let learners = || region.learners().filter(|peer| region.is_pending(peer.id)).chain(adding);
        self.retain(region.id(), |copy| learners().any(|peer| peer.id == copy.learner.id));
        for learner in learners() {
            let copy = self.copies.entry((region.id(), learner.store_id)).or_insert_with(|| {
                self.ends.entry(learner.store_id).or_default().began = Some(now);
                RegionCopy::new(now, learner)
            });
            copy.set_share(&mut self.ends, 0);
            copy.source = region.leader.store_id;
            copy.bytes = region.bytes();
            copy.is_member = region.descriptor.peer(learner.id).is_some();
            copy.review(&mut self.ends, config, now);
        }
    }

    /// Takes what a store reports. Returns the copies that have made progress, by region and target.
    pub(super) fn hear(
        &mut self,
        now: Instant,
        store: StoreId,
        received_bytes: u64,
        snapshots: &[SnapshotReport],
    ) -> Vec<(RegionId, StoreId)> {
        self.ends.entry(store).or_default().measure_rate(now, received_bytes);
        let mut advanced = Vec::new();
        let mut builds = false;
        for &SnapshotReport { region, to, position } in snapshots {
            let Some(copy) = self.copies.get_mut(&(region, to)) else { continue };
            if copy.advance(now, position, to == store) {
                advanced.push((region, to));
                builds |= position.phase == CopyPhase::Build;
            }
        }
        // A store builds one snapshot at a time.
        if builds {
            let queued = self.copies.values_mut().filter(|copy| copy.source == store && copy.furthest.is_none());
            queued.for_each(|copy| copy.active = now);
        }
        advanced
    }

    /// Finds the copies that stand still or have timed out, and forgets old timeouts.
    pub(super) fn review(&mut self, config: &PlacementConfig, now: Instant) {
        self.copies.values_mut().for_each(|copy| copy.review(&mut self.ends, config, now));
        for end in self.ends.values_mut() {
            end.timeouts.retain(|at| now.since(*at) < TIMEOUTS_KEPT);
        }
    }

    /// A region's operator has ended. A learner that it has added goes on.
    pub(super) fn operator_ended(&mut self, region: RegionId) {
        self.retain(region, |copy| copy.is_member);
    }

    pub(super) fn forget_region(&mut self, region: RegionId) {
        self.retain(region, |_| false);
    }

    fn retain(&mut self, region: RegionId, keeps: impl Fn(&RegionCopy) -> bool) {
        let ended: Vec<StoreId> =
            self.of(region).filter(|copy| !keeps(copy)).map(|copy| copy.learner.store_id).collect();
        for store in ended {
            self.copies.remove(&(region, store)).expect("it was just found").set_share(&mut self.ends, 0);
        }
    }
}

/// Questions.
impl Copies {
    /// Whether a store may get one more copy.
    pub(crate) fn may_receive(&self, store: StoreId) -> bool {
        self.ends.get(&store).is_none_or(|end| end.incoming < MAX_COPIES * FULL_SHARE)
    }

    /// Whether a store may send one more copy.
    pub(crate) fn may_send(&self, store: StoreId) -> bool {
        self.ends.get(&store).is_none_or(|end| end.outgoing < MAX_COPIES * FULL_SHARE)
    }

    /// Whether a region is being copied.
    pub(crate) fn has(&self, region: RegionId) -> bool {
        self.of(region).next().is_some()
    }

    /// Whether the copy of a region to a store has made no progress for the time of its step.
    pub(crate) fn is_overdue(&self, config: &PlacementConfig, now: Instant, region: RegionId, to: StoreId) -> bool {
        self.copies.get(&(region, to)).is_some_and(|copy| copy.is_overdue(config, now))
    }

    /// Whether some bytes of a region have reached a new learner.
    pub(crate) fn has_moved_data(&self, region: RegionId) -> bool {
        self.of(region).any(|copy| copy.left_bytes() < copy.bytes)
    }

    /// How many bytes of these regions have reached their new learners.
    pub(crate) fn moved_bytes(&self, is_meant: impl Fn(RegionId) -> bool) -> u64 {
        let copies = self.copies.iter().filter(|((region, _), _)| is_meant(*region));
        copies.map(|(_, copy)| copy.bytes - copy.left_bytes()).sum()
    }

    /// When the last copy to a store began; at the earliest, when the store became known.
    pub(crate) fn last_begun(&self, store: StoreId) -> Option<Instant> {
        self.ends.get(&store)?.began
    }

    /// How many copies to a store have timed out lately.
    pub(crate) fn timed_out(&self, store: StoreId) -> u64 {
        self.ends.get(&store).map_or(0, |end| end.timeouts.len() as u64)
    }

    /// How the copies to a store stand.
    pub(crate) fn to(&self, store: StoreId) -> StoreCopies {
        let copies = self.copies.iter().filter(|((_, to), _)| *to == store);
        StoreCopies {
            left_bytes: copies.map(|((region, _), copy)| (*region, copy.left_bytes())).collect(),
            bytes_per_second: self.ends.get(&store).and_then(|end| end.bytes_per_second),
            timed_out: self.timed_out(store),
        }
    }

    fn of(&self, region: RegionId) -> impl Iterator<Item = &RegionCopy> {
        self.copies.range((region, StoreId(0))..=(region, StoreId(u64::MAX))).map(|(_, copy)| copy)
    }
}

impl RegionCopy {
    fn new(now: Instant, learner: Peer) -> Self {
        Self {
            learner,
            source: learner.store_id,
            bytes: 0,
            is_member: false,
            furthest: None,
            received: None,
            restarts: 0,
            advanced: now,
            active: now,
            share: 0,
            has_timed_out: false,
        }
    }

    /// Takes a position that one of its ends reports. Says whether that is progress.
    fn advance(&mut self, now: Instant, position: CopyPosition, is_from_receiver: bool) -> bool {
        // The sender's reports may be older than the receiver's, so only the receiver shows a new beginning.
        if is_from_receiver {
            let last = self.received.replace(position);
            if Some(position) < last && self.restarts < MAX_RESTARTS {
                self.restarts += 1;
                self.furthest = None;
            }
        }
        let is_progress = Some(position) > self.furthest;
        if is_progress {
            self.furthest = Some(position);
            (self.advanced, self.active) = (now, now);
        }
        is_progress
    }

    fn is_overdue(&self, config: &PlacementConfig, now: Instant) -> bool {
        now.since(self.advanced) > Step::AddLearner { peer: self.learner }.timeout(config, self.bytes)
    }

    /// Brings what it counts at its stores up to date.
    fn review(&mut self, ends: &mut StoreMap<End>, config: &PlacementConfig, now: Instant) {
        let tells = |store: &StoreId| ends.get(store).is_some_and(|end| end.received.is_some());
        let is_idle = now.since(self.active) > IDLE_AFTER && [self.source, self.learner.store_id].iter().any(tells);
        self.set_share(ends, if is_idle { 0 } else { share(self.bytes) });
        if !self.has_timed_out && self.is_overdue(config, now) {
            self.has_timed_out = true;
            ends.entry(self.learner.store_id).or_default().timeouts.push_back(now);
        }
    }

    fn set_share(&mut self, ends: &mut StoreMap<End>, share: u64) {
        let before = std::mem::replace(&mut self.share, share);
        let target = ends.entry(self.learner.store_id).or_default();
        target.incoming = target.incoming - before + share;
        let source = ends.entry(self.source).or_default();
        source.outgoing = source.outgoing - before + share;
    }

    /// About how many of the region's bytes have yet to travel. The snapshot's own size may differ from the region's.
    fn left_bytes(&self) -> u64 {
        let Some(CopyPosition { phase, done_bytes, total_bytes }) = self.furthest else { return self.bytes };
        match phase {
            CopyPhase::Build => self.bytes,
            CopyPhase::Transfer => {
                let left = u128::from(total_bytes.saturating_sub(done_bytes));
                (u128::from(self.bytes) * left / u128::from(total_bytes.max(1))) as u64
            }
            CopyPhase::Verify | CopyPhase::Install => 0,
        }
    }
}

impl End {
    fn measure_rate(&mut self, now: Instant, received_bytes: u64) {
        let (then, before) = *self.received.get_or_insert((now, received_bytes));
        let seconds = now.since(then).as_secs_f64();
        // Heartbeats with news come between the regular ones.
        if seconds >= 1.0 {
            self.bytes_per_second = Some((received_bytes.saturating_sub(before) as f64 / seconds) as u64);
            self.received = Some((now, received_bytes));
        }
    }
}
