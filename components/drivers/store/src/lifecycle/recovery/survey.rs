//! Which keys this store serves, and which replicas it has of the other keys (U2, U5).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use engine::{ApplyState, meta};
use parking_lot::Mutex;
use prost::Message;
use proto::recovery::{self, Member, Replica, Report, Response};
use region::{Finding, GrantResponder, Input, Read, Request};
use types::{Instant, KeyRange, KeySet, RegionDescriptor, RegionId, RequestHeader, Responder};

use crate::error::StoreError;
use crate::lifecycle::claims::Holding;
use crate::lifecycle::worker::Step;
use crate::lifecycle::{Lifecycle, PeerState};
use crate::peer::{RaftMessage, RecoveryResponder};

/// A page ends with the replica that passes this size. The served regions take at most as much again.
const PAGE_BYTES: usize = 1 << 20;
/// Election timeouts without progress after which a survey answers with its findings so far.
const IDLE_TIMEOUTS: u32 = 3;

/// How far the survey of one peer is.
enum PeerSurvey {
    Asked,
    Found(Finding),
    Confirming,
    /// A quorum has confirmed a read at this version.
    Served(u64),
}

type PeerSurveys = Arc<Mutex<BTreeMap<RegionId, PeerSurvey>>>;

/// A survey under way.
pub(in crate::lifecycle) struct Survey {
    keys: KeySet,
    from: Bytes,
    responder: Option<RecoveryResponder>,
    /// Each peer's claim when the peer was last asked.
    asked: BTreeMap<RegionId, Holding>,
    stages: PeerSurveys,
    next_look: Instant,
    /// The fewest peers that were waited for, and since when.
    fewest: (usize, Instant),
}

impl Survey {
    pub(in crate::lifecycle) fn new(asked: recovery::Survey, responder: RecoveryResponder, now: Instant) -> Self {
        let mut keys = KeySet::from_iter(asked.keys);
        let from = asked.from;
        // Earlier pages have asked the leaders of these keys.
        if !from.is_empty() {
            keys.remove(&KeyRange::new("", from.clone()));
        }
        Self {
            keys,
            from,
            responder: Some(responder),
            asked: BTreeMap::new(),
            stages: PeerSurveys::default(),
            next_look: now,
            fewest: (usize::MAX, now),
        }
    }

    pub(in crate::lifecycle) fn step(&mut self, lifecycle: &Lifecycle) -> Result<Step, StoreError> {
        let now = lifecycle.env.clock.now();
        let config = &lifecycle.env.config;
        if now < self.next_look {
            return Ok(Step::Blocked);
        }
        self.next_look = now + config.tick;
        let mut unsettled = 0;
        for (region, holding) in lifecycle.claims.holdings() {
            if !self.settle(lifecycle, region, &holding) {
                unsettled += 1;
            }
        }
        unsettled += usize::from(lifecycle.has_orders());
        let open =
            unsettled + self.stages.lock().values().filter(|stage| matches!(stage, PeerSurvey::Confirming)).count();
        if open < self.fewest.0 {
            self.fewest = (open, now);
        }
        let timeout: Duration = config.tick * config.region.election_ticks * IDLE_TIMEOUTS;
        if open > 0 && now.since(self.fewest.1) < timeout {
            return Ok(Step::Blocked);
        }
        let report = Some(Report { unsettled: unsettled as u64, ..self.report(lifecycle)? });
        if let Some(responder) = self.responder.take() {
            responder.respond(Ok(Response { report, ..Response::default() }));
        }
        Ok(Step::Ended)
    }

    /// Whether a peer is settled. Asks the peer if that is not known. All peers count, because any log may absorb the
    /// keys.
    fn settle(&mut self, lifecycle: &Lifecycle, region: RegionId, holding: &Holding) -> bool {
        let has_keys = holding.overlaps(&self.keys);
        match holding.state {
            PeerState::Uninitialized | PeerState::Live | PeerState::Fenced => {}
            PeerState::Absent | PeerState::Dormant => return true,
            PeerState::Splitting(_) => return false,
            PeerState::Creating | PeerState::Replacing | PeerState::Leaving | PeerState::Merging { .. } => {
                return !has_keys || holding.is_abandoned;
            }
        }
        let has_changed = has_keys && self.asked.get(&region) != Some(holding);
        let finding = match self.stages.lock().get(&region) {
            Some(PeerSurvey::Asked) => return false,
            Some(PeerSurvey::Confirming | PeerSurvey::Served(_)) if !has_changed => return true,
            Some(PeerSurvey::Found(finding)) if !has_changed => *finding,
            _ => Finding::Unsettled,
        };
        match finding {
            Finding::Unsettled => self.examine(lifecycle, region, holding),
            Finding::Leads if has_keys => self.confirm(lifecycle, region),
            _ => {}
        }
        finding != Finding::Unsettled
    }

    fn examine(&mut self, lifecycle: &Lifecycle, region: RegionId, holding: &Holding) {
        self.asked.insert(region, holding.clone());
        self.stages.lock().insert(region, PeerSurvey::Asked);
        let stages = Arc::clone(&self.stages);
        let note = move |finding: Option<Finding>| {
            stages.lock().insert(region, PeerSurvey::Found(finding.unwrap_or(Finding::Unsettled)));
        };
        lifecycle.router.force_send(region, RaftMessage::Examine(Responder::new(note)));
    }

    /// Asks a quorum. A lease proves nothing here, because it outlasts the recovery fence of a follower.
    fn confirm(&self, lifecycle: &Lifecycle, region: RegionId) {
        let Some(view) = lifecycle.regions.table().get(region) else { return };
        self.stages.lock().insert(region, PeerSurvey::Confirming);
        let stages = Arc::clone(&self.stages);
        let responder = GrantResponder::new(move |granted| {
            let served = granted.ok().and_then(|grant| grant.tenure).map(|tenure| tenure.descriptor().epoch.version);
            if let Some(stage @ PeerSurvey::Confirming) = stages.lock().get_mut(&region) {
                *stage = served.map_or(PeerSurvey::Found(Finding::Settled), PeerSurvey::Served);
            }
        });
        let header = RequestHeader { region_id: region, epoch: view.descriptor.epoch, ..RequestHeader::default() };
        lifecycle.router.ask(region, Input::Request(Request::Read(Read { header, responder })));
    }

    fn report(&self, lifecycle: &Lifecycle) -> Result<Report, StoreError> {
        let engines = &lifecycle.env.engines;
        let recovery_fences = lifecycle.recovery_fences();
        // One read of S has each key in one region, also while peers split and merge.
        let states = meta::read_regions(&*engines.state)?.into_iter();
        let mut held: BTreeMap<_, _> = states.map(|state| (state.descriptor.id, state)).collect();
        held.extend(fenced_states(lifecycle)?.map(|state| (state.descriptor.id, state)));
        let is_wanted = |region: &RegionDescriptor| {
            // By its end: a region of the last page may have absorbed the first one of this page.
            let is_left = region.range.start >= self.from || region.range.is_below_end(&self.from);
            is_left && (self.keys.overlaps(&region.range) || recovery_fences.cover(region))
        };
        let mut held: Vec<_> = held.into_values().filter(|state| is_wanted(&state.descriptor)).collect();
        held.sort_by(|left, right| left.descriptor.range.start.cmp(&right.descriptor.range.start));

        let mut report = Report::default();
        let mut bytes = 0;
        let stages = std::mem::take(&mut *self.stages.lock());
        for state in held {
            if bytes > PAGE_BYTES {
                report.next = Some(state.descriptor.range.start);
                break;
            }
            let RegionDescriptor { id, epoch, .. } = state.descriptor;
            if matches!(stages.get(&id), Some(PeerSurvey::Served(version)) if *version == epoch.version) {
                report.served.push((&state.descriptor).into());
            }
            if let Some(replica) = describe(lifecycle, &state)? {
                bytes += replica.encoded_len();
                report.replicas.push(replica);
            }
        }
        for (region, holding) in self.asked.iter().filter(|(_, holding)| holding.state == PeerState::Uninitialized) {
            if matches!(stages.get(region), Some(PeerSurvey::Found(Finding::Leaderless))) {
                report.newcomers.push(Member {
                    region_id: region.0,
                    peer_id: holding.peer.0,
                    store_id: lifecycle.env.ident.store.0,
                });
            }
        }
        Ok(report)
    }
}

/// The regions of the snapshot markers. What S still has of these peers says nothing (D10).
pub(super) fn fenced_states(lifecycle: &Lifecycle) -> Result<impl Iterator<Item = meta::RegionState>, StoreError> {
    let markers = lifecycle.env.engines.log.markers()?.into_iter();
    Ok(markers.map(|marker| meta::RegionState { descriptor: marker.descriptor, apply_state: ApplyState::default() }))
}

/// A peer as both engines have it; `None` if it is being replaced or removed.
pub(super) fn describe(lifecycle: &Lifecycle, state: &meta::RegionState) -> Result<Option<Replica>, StoreError> {
    let region = state.descriptor.id;
    let log = &lifecycle.env.engines.log;
    let stays = |holding: &Holding| !matches!(holding.state, PeerState::Replacing | PeerState::Leaving);
    let Some(holding) = lifecycle.claims.holding(region).filter(stays) else { return Ok(None) };
    let ApplyState { applied, applied_term, .. } = state.apply_state;
    let last = log.region(region)?.and_then(|log| log.bounds).map_or(applied, |(_, last)| last.max(applied));
    let last_term = if last > applied { log.term(region, holding.peer, last)? } else { None };
    Ok(Some(Replica {
        region: Some((&state.descriptor).into()),
        peer_id: holding.peer.0,
        last_term: last_term.unwrap_or(applied_term).0,
        last_index: last.0,
        is_fenced: holding.state == PeerState::Fenced,
        is_quarantined: holding.is_quarantined,
        is_stranded: holding.is_stranded,
    }))
}
