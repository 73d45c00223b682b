//! Whether each region can do without a damaged store: the stores' proofs, and the check of the quorums.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use placement::{Members, RegionReport};
use proto::coordinator::{Proof, Quorum};
use types::{Instant, RegionId, StoreId, Term, planted};

use super::step::Step;
use super::{Facts, Repairs};

/// A proof counts for so long after its inquiry has left the coordinator.
const FRESH: Duration = Duration::from_secs(5);

/// A store's last proof. All of it was found after `asked`.
#[derive(Debug)]
pub(super) struct Evidence {
    asked: Instant,
    scrubbed_ago: Option<Duration>,
    unsound: BTreeSet<RegionId>,
    quorums: BTreeMap<RegionId, Quorum>,
}

impl Evidence {
    /// `None` for the reply to another leadership, whose times mean nothing here.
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

    fn is_scrubbed_since(&self, damage: Instant) -> bool {
        let is_late_enough = |ago| damage <= self.asked && ago <= self.asked.since(damage);
        self.scrubbed_ago.is_some_and(|ago| is_late_enough(ago) || planted!("permit-without-scrub"))
    }
}

/// The regions of a store, and the system region, which the new store needs to join.
fn regions_of(facts: Facts<'_>, store: StoreId) -> impl Iterator<Item = &RegionReport> {
    let cluster = facts.placement.cluster();
    cluster.system().into_iter().chain(cluster.regions_on(store).filter_map(|region| cluster.region(region)))
}

impl Repairs {
    /// Checks that the regions have quorums of connected stores without this one. That needs no proofs.
    pub(super) fn check_connected(&self, facts: Facts<'_>, store: StoreId) -> Result<(), Step> {
        let cluster = facts.placement.cluster();
        // A region that has not reported may have any members.
        if !cluster.table().is_complete() || facts.is_hosted && cluster.system().is_none() {
            return Err(Step::Unheard);
        }
        let counts =
            |other| other != store && cluster.store(other).is_some_and(|other| other.is_connected(facts.at.now));
        let is_needy =
            |region: &&RegionReport| !Members::of(&region.descriptor).has_quorum(|peer| counts(peer.store_id));
        regions_of(facts, store).find(is_needy).map_or(Ok(()), |region| Err(Step::NoQuorum(region.id())))
    }

    /// Checks that each region has lately proved a quorum of whole replicas without this store, in both halves of a
    /// joint configuration. After an order other damaged stores count too, but not as leaders, which send the copies.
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
        self.check_connected(facts, store)?;
        let now = facts.at.now;
        let evidence = |other: StoreId| self.evidence.get(&other).filter(|found| other != store && found.is_fresh(now));
        let is_scrubbed = |other| evidence(other).is_some_and(|found| found.is_scrubbed_since(damaged_since));
        for region in regions_of(facts, store) {
            let id = region.id();
            let is_sound = |other| evidence(other).is_some_and(|found| !found.unsound.contains(&id));
            let is_whole = |other| is_scrubbed(other) && is_sound(other) && !self.is_damaged(other);
            let counts = |other| is_whole(other) || is_ordered && self.is_damaged(other) && evidence(other).is_some();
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

/// Whether a region's operator has counted on the damaged store for another membership.
fn changes_members(facts: Facts<'_>, region: RegionId) -> bool {
    use placement::Step::{Split, TransferLeader};
    let operator = facts.placement.operator(region);
    operator.is_some_and(|operator| operator.steps().any(|step| !matches!(step, TransferLeader { .. } | Split { .. })))
}
