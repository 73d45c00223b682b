//! Which store is fit for a peer, and which peer for a leadership.

use std::cmp::Reverse;

use types::{Instant, Peer, StoreId};

use crate::config::{PlacementConfig, UNLIMITED};
use crate::operator::controller::Controller;
use crate::plan::score::{fill, is_isolated, isolation};
use crate::policy::{LeaderBar, Policy};
use crate::table::{ClusterState, RegionReport, StoreCounts, StoreMerges, StoreState};

/// Everything that a decision looks at.
#[derive(Clone, Copy)]
pub(crate) struct Context<'a> {
    pub(crate) config: &'a PlacementConfig,
    pub(crate) now: Instant,
    pub(crate) cluster: &'a ClusterState,
    pub(crate) controller: &'a Controller,
    pub(crate) merges: StoreMerges,
    pub(crate) policy: &'a Policy,
    /// Whether a repair waits for a limit.
    pub(crate) repairs_wait: bool,
}

/// Why a store is not fit for a peer, ordered from what will not change by itself to what will.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Unfit {
    /// There is none without a peer of the region.
    Absent,
    /// It was told to leave.
    Leaving,
    /// Its data are damaged (H2).
    Damaged,
    /// Its labels keep it for others.
    Exclusive,
    /// The region's rule wants other labels.
    Rule,
    /// It is too near to another replica.
    Isolation,
    /// Too much of its disk is used.
    LowOnSpace,
    /// It has not been heard of lately.
    Disconnected,
    /// It is stopping.
    Stopping,
    /// It cannot keep up.
    Busy,
    /// The copies under way will leave it low on space.
    FillsUp,
    /// It receives as many snapshots as it may.
    Snapshots,
    /// As many of its peers as may be have not caught up.
    PendingPeers,
    /// As many copies come to it as come to a store at a time (B14).
    Copies,
    /// It got as many peers lately as it may.
    Limited,
    /// It would pass the copy on to a better store, which is unfit only for the moment (B15).
    Detour,
}

impl Unfit {
    pub(crate) const fn why(self) -> &'static str {
        match self {
            Self::Absent => "there are not enough stores",
            Self::Leaving => "it is leaving",
            Self::Damaged => "it is damaged",
            Self::Exclusive => "its labels keep it for others",
            Self::Rule => "the region's rule wants other labels",
            Self::Isolation => "it would share a location with another replica at the isolation level",
            Self::LowOnSpace => "it is low on space",
            Self::Disconnected => "it has not been heard of lately",
            Self::Stopping => "it is stopping",
            Self::Busy => "it is busy",
            Self::FillsUp => "the copies under way will leave it low on space",
            Self::Snapshots => "it takes part in too many snapshots",
            Self::PendingPeers => "too many of its peers have not caught up",
            Self::Copies => "it receives other copies first",
            Self::Limited => "it got many peers lately",
            Self::Detour => "it would pass the copy on to a better store",
        }
    }

    /// Why no store can take a peer, where this is what keeps those back that are nearest to be fit.
    pub(crate) const fn why_none(self) -> &'static str {
        match self {
            Self::Absent => "every store has a replica already: add a store",
            Self::Leaving => "every other store is leaving, too: add a store",
            Self::Damaged => "the other stores are damaged: see `raftyard ctl health`, or add a store",
            Self::Exclusive => "the other stores' labels keep them for others",
            Self::Rule => "no other store has the labels that the region's rule wants: add a store, or change the rule",
            Self::Isolation => {
                "every other store shares a location with a replica: see replication.isolation-level, or add a store"
            }
            Self::LowOnSpace => "the other stores are low on space: see schedule.low-space-ratio, or add a store",
            Self::Disconnected => "the other stores have not been heard of lately",
            Self::Stopping => "the other stores are stopping",
            Self::Busy => "the other stores are busy",
            Self::FillsUp => "the copies under way will leave the other stores low on space",
            Self::Snapshots => "the other stores receive as many snapshots as schedule.max-snapshot-count allows",
            Self::PendingPeers => {
                "as many of the other stores' peers as schedule.max-pending-peer-count allows have not caught up"
            }
            Self::Copies => "the other stores receive other copies first",
            Self::Limited => "the other stores got as many peers lately as schedule.store-limit allows",
            Self::Detour => "the best store takes other copies first, as quickly as schedule.store-limit allows",
        }
    }

    /// Whether it passes by itself, soon.
    pub(crate) fn passes_soon(self) -> bool {
        self >= Self::Disconnected
    }

    /// Whether other copies are the cause.
    pub(crate) fn is_limit(self) -> bool {
        self >= Self::FillsUp
    }
}

impl<'a> Context<'a> {
    /// Whether a store may take a peer for which a person or a client has chosen it.
    pub(crate) fn check_target(&self, store: &StoreState) -> Result<(), Unfit> {
        let load = store.load.unwrap_or_default();
        let checks = [
            (store.is_leaving, Unfit::Leaving),
            (self.policy.damaged.contains(&store.id), Unfit::Damaged),
            (!store.is_connected(self.now), Unfit::Disconnected),
            (load.is_stopping, Unfit::Stopping),
            (store.is_low_on_space(self.config.low_space_percent), Unfit::LowOnSpace),
        ];
        checks.into_iter().find(|(is_so, _)| *is_so).map_or(Ok(()), |(_, unfit)| Err(unfit))
    }

    /// Whether a checker may choose a store for a peer of a region.
    pub(crate) fn check_candidate(&self, region: &RegionReport, store: &StoreState) -> Result<(), Unfit> {
        self.check_labels(region, store)?;
        self.check_target(store)?;
        // A new coordinator takes each store as connected for a while, and these repairs do not wait that long.
        if store.load.is_none() && self.is_urgent(region) || self.policy.absences.is_away(store.id) {
            return Err(Unfit::Disconnected);
        }
        if store.load.is_some_and(|load| load.is_busy) {
            return Err(Unfit::Busy);
        }
        self.check_limits(store, region.bytes())
    }

    /// Whether a store may take a copy of that many bytes beside the others.
    pub(crate) fn check_limits(&self, store: &StoreState, bytes: u64) -> Result<(), Unfit> {
        let load = store.load.unwrap_or_default();
        let influence = self.controller.influence(store.id);
        let pending = self.cluster.counts(store.id).pending_peers.max(influence.adding);
        let checks = [
            (influence.adding > 0 && self.fills_up(store), Unfit::FillsUp),
            (load.receiving_snapshots.max(influence.adding) >= self.config.max_snapshot_count, Unfit::Snapshots),
            (pending >= self.config.max_pending_peer_count, Unfit::PendingPeers),
            (!self.controller.add_limit(self.config, self.now, bytes)(store.id), Unfit::Limited),
            (self.limits_copies() && !self.controller.copies().may_receive(store.id), Unfit::Copies),
        ];
        checks.into_iter().find(|(is_so, _)| *is_so).map_or(Ok(()), |(_, unfit)| Err(unfit))
    }

    /// Whether a copy waits for the other copies of its two stores. The system region's does not (C4).
    pub(crate) fn limits_copies(&self) -> bool {
        self.config.max_snapshot_count != UNLIMITED
    }

    /// Whether the store of a region's leader may send one more snapshot.
    pub(crate) fn may_send(&self, region: &RegionReport) -> bool {
        let source = region.leader.store_id;
        let load = self.cluster.store(source).and_then(|store| store.load).unwrap_or_default();
        load.sending_snapshots.max(self.controller.influence(source).sending) < self.config.max_snapshot_count
    }

    /// A store's counts after the operators under way have finished (B4).
    pub(crate) fn counts_ahead(&self, store: StoreId) -> StoreCounts {
        self.controller.influence(store).shift.applied_to(self.cluster.counts(store))
    }

    /// The best store that passes `check`, for a new peer of a region whose peers on `others` stay. It is the best
    /// isolated one, then the emptiest. A store that the rule needs as a leader comes first, and for the system region
    /// one of the coordinator's own stores. A slow or evicted store comes last, and so does one at which copies have
    /// timed out.
    ///
    /// # Errors
    /// What stands in the way of the stores that are nearest to be fit.
    pub(crate) fn best_store(
        &self,
        region: &RegionReport,
        others: &[&StoreState],
        check: impl Fn(&StoreState) -> Result<(), Unfit>,
    ) -> Result<&'a StoreState, Unfit> {
        self.best_store_from(0, region, others, check)
    }

    /// The same among the stores with at least this isolation. No refusal of `check` may be nearer than `Disconnected`.
    pub(crate) fn best_store_from(
        &self,
        least_isolation: u64,
        region: &RegionReport,
        others: &[&StoreState],
        check: impl Fn(&StoreState) -> Result<(), Unfit>,
    ) -> Result<&'a StoreState, Unfit> {
        let labels = &self.config.location_labels;
        let fits_leader = self.fits_leader(region);
        let lacks_leader = !others.iter().any(|other| fits_leader(other));
        let allows_add = self.controller.add_limit(self.config, self.now, region.bytes());
        let mut best = None;
        let mut nearest = Unfit::Absent;
        for group in self.cluster.equally_isolated(others) {
            let isolation = isolation(labels, &group[0], others.iter().copied());
            let is_apart = is_isolated(labels, &self.config.isolation_level, &group[0], others.iter().copied());
            if isolation < least_isolation {
                continue;
            }
            for store in group {
                if !is_apart && nearest >= Unfit::Isolation {
                    break;
                }
                // While a zone is lost, each report comes here. So a store is not examined if it cannot change the
                // answer.
                let is_no_better = nearest >= Unfit::Disconnected && !store.is_connected(self.now)
                    || nearest == Unfit::Limited && !allows_add(store.id);
                if is_no_better || region.peer_on(store.id).is_some() {
                    continue;
                }
                let checked = self
                    .check_labels(region, store)
                    .and_then(|()| if is_apart { check(store) } else { Err(Unfit::Isolation) })
                    .and_then(|()| self.check_candidate(region, store));
                if let Err(unfit) = checked {
                    nearest = nearest.max(unfit);
                    continue;
                }
                let rank = (
                    lacks_leader && !fits_leader(store),
                    region.is_system() && !store.is_for_coordinator(),
                    Reverse(isolation),
                    self.policy.store_bar(self.now, store.id).is_some(),
                    self.controller.copies().timed_out(store.id) > 0,
                    fill(store, self.counts_ahead(store.id)),
                    store.id,
                );
                if best.is_none_or(|(best, _)| rank < best) {
                    best = Some((rank, store));
                }
            }
        }
        best.map(|(_, store)| store).ok_or(nearest)
    }

    /// The peer whose leaving costs least.
    pub(crate) fn worst_peer(&self, peers: &[Peer]) -> Option<Peer> {
        self.worst_first(peers).first().copied()
    }

    /// Peers by the cost of their leaving: the worst isolated one first, then the one on the fullest store.
    pub(crate) fn worst_first(&self, peers: &[Peer]) -> Vec<Peer> {
        let stores: Vec<&StoreState> = peers.iter().filter_map(|peer| self.cluster.store(peer.store_id)).collect();
        let mut peers = peers.to_vec();
        peers.sort_by_cached_key(|peer| {
            let Some(store) = self.cluster.store(peer.store_id) else { return (0, Reverse(u128::MAX), peer.store_id) };
            let isolation = isolation(&self.config.location_labels, store, stores.iter().copied());
            (isolation, Reverse(fill(store, self.counts_ahead(store.id))), peer.store_id)
        });
        peers
    }

    /// Why a store should not lead a region.
    pub(crate) fn leader_bar(&self, region: &RegionReport, store: StoreId) -> Option<LeaderBar> {
        let breaks_rule = !self.fits_leader(region)(self.cluster.store(store)?);
        self.policy.store_bar(self.now, store).or(breaks_rule.then_some(LeaderBar::Rule))
    }

    pub(crate) fn is_full(&self, store: StoreId) -> bool {
        self.cluster.store(store).is_some_and(StoreState::is_full)
    }

    /// Whether clients may still avoid a store (B10).
    pub(crate) fn has_just_returned(&self, store: StoreId) -> bool {
        self.policy.absences.delay_left(self.now, store).is_some()
    }

    /// Whether a member can be counted on.
    pub(crate) fn is_healthy(&self, region: &RegionReport, peer: Peer) -> bool {
        let is_connected = self.cluster.store(peer.store_id).is_some_and(|store| store.is_connected(self.now));
        region.keeps_up(peer.id) && is_connected
    }

    /// Voters among `peers` that may lead, best first: those on stores that lead least. A store that is full, should
    /// not lead, or has just returned, is there only if the others are no better.
    pub(crate) fn leader_candidates(&self, region: &RegionReport, peers: impl Iterator<Item = Peer>) -> Vec<Peer> {
        let may_lead = |peer: &Peer| {
            let store = self.cluster.store(peer.store_id);
            let stays = store.is_some_and(|store| {
                !store.is_leaving && !store.load.is_some_and(|load| load.is_stopping || load.is_busy)
            });
            // A damaged store's replica may refuse the leadership (H1), and the operator would then wait for ever.
            let is_whole = !self.policy.damaged.contains(&peer.store_id);
            stays && is_whole && self.is_healthy(region, *peer) && !self.policy.absences.is_away(peer.store_id)
        };
        let mut candidates: Vec<Peer> = peers.filter(may_lead).collect();
        let drawback = |&Peer { store_id, .. }: &Peer| {
            (self.is_full(store_id), self.leader_bar(region, store_id), self.has_just_returned(store_id))
        };
        let least = candidates.iter().map(drawback).min();
        candidates.retain(|peer| Some(drawback(peer)) == least);
        candidates.sort_by_key(|peer| (self.counts_ahead(peer.store_id).leaders, peer.store_id));
        candidates
    }
}
