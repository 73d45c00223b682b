//! Checks that each region has a quorum without a damaged store, before that store may discard its data (H5).
//!
//! The coordinator sends an *inquiry* in its answers to store heartbeats. Each store then *scrubs* (verifies the
//! checksums of all its files), and replies with a *proof*: when its last clean scrub began, and which members are up
//! to date in each region that it leads. A replica is *whole* if its store has passed such a scrub and reports no
//! damage.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use placement::{Members, RegionReport};
use proto::coordinator::{Proof, Quorum};
use types::{Instant, Peer, RegionId, StoreId, Term, planted};

use super::step::Step;
use super::{Case, Facts, Repairs};

/// How long a proof is valid, counted from the moment at which its inquiry left the coordinator.
const FRESH: Duration = Duration::from_secs(5);

/// The latest proof of one store. The store has observed all of this after the time `asked`.
#[derive(Debug)]
pub(super) struct Evidence {
    /// When the inquiry left the coordinator.
    asked: Instant,
    /// The time since the start of the store's last scrub that found no damage.
    scrubbed_ago: Option<Duration>,
    /// The regions whose replica on this store cannot be read, or differs from the leader's replica.
    unsound: BTreeSet<RegionId>,
    /// For each region that the store leads, the stores whose members answer and have the committed log.
    quorums: BTreeMap<RegionId, Quorum>,
}

impl Evidence {
    /// Converts a proof. Returns `None` if the proof replies to another leader of the coordinator, because the times in
    /// it are from that leader's monotonic clock.
    pub(super) fn of(proof: Proof, term: Term, now: Instant) -> Option<Self> {
        let inquiry = proof.inquiry.filter(|inquiry| inquiry.term == term.0 && inquiry.asked_at <= now.0)?;
        Some(Self {
            asked: Instant(inquiry.asked_at),
            scrubbed_ago: proof.scrubbed_ago_ms.map(Duration::from_millis),
            unsound: proof.unsound_regions.into_iter().map(RegionId).collect(),
            quorums: proof.quorums.into_iter().map(|quorum| (RegionId(quorum.region_id), quorum)).collect(),
        })
    }

    pub(super) fn is_fresh(&self, now: Instant) -> bool {
        now.since(self.asked) <= FRESH
    }

    /// Returns whether the store's clean scrub began after the coordinator heard of the damage.
    fn is_scrubbed_since(&self, damage: Instant) -> bool {
        let is_late_enough = |ago| damage <= self.asked && ago <= self.asked.since(damage);
        self.scrubbed_ago.is_some_and(|ago| is_late_enough(ago) || planted!("permit-without-scrub"))
    }
}

/// Returns the regions with a replica on a store, and the system region. The system region holds the coordinator's
/// records, so the new store cannot join without it.
fn regions_of(facts: Facts<'_>, store: StoreId) -> impl Iterator<Item = &RegionReport> {
    let cluster = facts.placement.cluster();
    cluster.system().into_iter().chain(cluster.regions_on(store).filter_map(|region| cluster.region(region)))
}

impl Repairs {
    /// Checks that the members of the regions allow the rebuild of `store`, first all members, and then the connected
    /// ones. This check needs no proofs.
    pub(super) fn check_members(&self, facts: Facts<'_>, store: StoreId) -> Result<(), Step> {
        let cluster = facts.placement.cluster();
        // A region that has not reported may have any members.
        if !cluster.table().is_complete() || facts.admission.is_some() && cluster.system().is_none() {
            return Err(Step::Unheard);
        }
        if let Some(region) = self.needy_region(facts, store, |_| true) {
            return Err(Step::NeedsServer(region));
        }
        let is_connected = |other| cluster.store(other).is_some_and(|other| other.is_connected(facts.at.now));
        self.needy_region(facts, store, is_connected).map_or(Ok(()), |region| Err(Step::NoQuorum(region)))
    }

    /// Returns a region of `store` whose other voters have no quorum, or no undamaged store that could lead. Only the
    /// voters on stores that pass `counts` are considered.
    fn needy_region(&self, facts: Facts<'_>, store: StoreId, counts: impl Fn(StoreId) -> bool) -> Option<RegionId> {
        let stays = |peer: &Peer| peer.store_id != store && counts(peer.store_id);
        let can_do_without = |region: &RegionReport| {
            Members::of(&region.descriptor).has_quorum(stays)
                && region.voters().any(|peer| stays(&peer) && !self.is_damaged(peer.store_id))
        };
        regions_of(facts, store).find(|region| !can_do_without(region)).map(RegionReport::id)
    }

    /// Checks that recent proofs show, for each region of `store`, a quorum of whole replicas on other stores. A joint
    /// configuration needs such a quorum in both halves. The caller has passed `check_members`.
    ///
    /// If a person has ordered the rebuild, replicas on other damaged stores count for the quorum too. The leader must
    /// still be whole, because it sends the snapshots to the new store.
    pub(super) fn check_quorums(
        &self,
        facts: Facts<'_>,
        store: StoreId,
        damaged_since: Instant,
        is_ordered: bool,
    ) -> Result<(), Step> {
        if planted!("permit-without-quorum") {
            return Ok(());
        }
        let now = facts.at.now;
        let evidence = |other: StoreId| self.evidence.get(&other).filter(|found| other != store && found.is_fresh(now));
        let is_scrubbed = |other| evidence(other).is_some_and(|found| found.is_scrubbed_since(damaged_since));
        // A store whose whole disk may be away stops at its next read.
        let may_be_away = |case: &Case| case.suspicion.as_ref().is_some_and(|suspicion| suspicion.left.is_none());
        let still_works = |other| self.cases.get(&other).is_some_and(|case| !may_be_away(case));
        for region in regions_of(facts, store) {
            let id = region.id();
            let is_sound = |other| evidence(other).is_some_and(|found| !found.unsound.contains(&id));
            let is_whole = |other| is_scrubbed(other) && is_sound(other) && !self.is_damaged(other);
            let counts = |other| is_whole(other) || is_ordered && still_works(other) && evidence(other).is_some();
            let leader = Some(region.leader.store_id).filter(|leader| is_whole(*leader));
            let quorum = leader.and_then(evidence).and_then(|found| found.quorums.get(&id));
            let quorum = quorum.filter(|quorum| quorum.conf_ver == region.descriptor.epoch.conf_ver);
            let keeps_up = |other: StoreId| quorum.is_some_and(|quorum| quorum.stores.contains(&other.0));
            let has_quorum =
                Members::of(&region.descriptor).has_quorum(|peer| keeps_up(peer.store_id) && counts(peer.store_id));
            if !has_quorum || changes_members(facts, id) {
                let is_due =
                    |other: &StoreId| evidence(*other).is_some() && !is_scrubbed(*other) && !self.is_damaged(*other);
                return Err(region.stores().find(is_due).map_or(Step::Unconfirmed(id), Step::Scrubbing));
            }
        }
        Ok(())
    }
}

/// Returns whether a running operator changes the region's members. That operator was planned with the damaged store,
/// so the next membership may need that store for its quorum.
fn changes_members(facts: Facts<'_>, region: RegionId) -> bool {
    use placement::Step::{Split, TransferLeader};
    let operator = facts.placement.operator(region);
    operator.is_some_and(|operator| operator.steps().any(|step| !matches!(step, TransferLeader { .. } | Split { .. })))
}
