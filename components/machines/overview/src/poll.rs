//! One answer of each process: everything that a verdict rests on.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use types::{ClusterKind, KeyRange, StoreId};

use crate::answers::{CoordinatorNow, Operator, Region, Store};
use crate::balance::{Balance, Rule};
use crate::collection::{Barrier, Collection, SafePointsRow};
use crate::hosting::Hosting;
use crate::quorum::Probes;
use crate::trial::Trial;
use crate::upgrade::Upgrade;
use crate::watches::HoldRow;

/// A store with an unfinished round of this age proves nothing: its regions' reports are as old as the round.
pub(crate) const HANGS_MS: u64 = 1000;

/// All answers of the coordinator and the stores.
#[derive(Clone, Debug, Default)]
pub struct Poll {
    /// Why the coordinator gave no answer.
    pub pd_error: Option<String>,
    /// Whether that error says that the caller lacks a right.
    pub is_denied: bool,
    /// Whether that error says that no process answers at the caller's addresses.
    pub is_unreachable: bool,
    /// What else the coordinator did not tell, and why.
    pub unanswered: Vec<(&'static str, String)>,
    /// How the coordinator's process is.
    pub coordinator: CoordinatorNow,
    /// Where the coordinator runs.
    pub hosting: Hosting,
    /// What the cluster stores.
    pub kind: ClusterKind,
    /// `None` under a coordinator without levels.
    pub upgrade: Option<Upgrade>,
    /// What holds the safe points back.
    pub barriers: Vec<Barrier>,
    /// The holds among the barriers, the oldest first.
    pub holds: Vec<HoldRow>,
    /// `None` in a primary.
    pub standby: Option<crate::collection::Standby>,
    /// How regions are placed.
    pub settings: Settings,
    /// The schedulers and the rules.
    pub balance: Balance,
    /// The stores that were removed from the cluster.
    pub removed: Vec<Store>,
    /// The stores of the cluster.
    pub stores: Vec<Store>,
    /// What the stores say themselves.
    pub probes: Probes,
    /// By key; the first of them where there are too many. Borders are keys as clients write them, here and in the
    /// rules.
    pub regions: Vec<Region>,
    /// How many there are.
    pub region_count: usize,
    /// The operators under way.
    pub operators: Vec<Operator>,
    /// What a new client gets.
    pub trial: Trial,
    /// The regions that each store leads, by its own list. Only a poll that [needs them](Self::needs_led) has them.
    pub led: Vec<(StoreId, Region)>,
    /// The findings that have lasted: see [`PendingFindings`](crate::PendingFindings).
    pub lasting: BTreeSet<PendingFinding>,
}

impl Poll {
    /// Whether two stores may lead the same keys. Only [`led`](Self::led) can show that.
    pub fn needs_led(&self) -> bool {
        self.lasting.iter().any(|finding| matches!(finding, PendingFinding::Claim(..)))
    }

    /// The stores of the coordinator's records that a server's membership list lacks, or has at another address. A
    /// silent store may have told a new address to only one of the two.
    pub(crate) fn missing_in_membership_list(&self, server: StoreId) -> BTreeSet<u64> {
        let Some(membership) = self.trial.membership_lists.get(&server) else { return BTreeSet::new() };
        let addresses: BTreeMap<u64, &String> = membership.iter().map(|entry| (entry.id, &entry.address)).collect();
        let is_missing = |store: &&Store| match addresses.get(&store.store.id) {
            Some(address) => **address != store.store.address && self.probes.answers.contains_key(&store.id()),
            None => true,
        };
        self.stores.iter().filter(is_missing).map(|store| store.store.id).collect()
    }

    /// The store that answers at the address of a silent one: the server has started with an empty data directory.
    pub(crate) fn successor(&self, store: &Store) -> Option<StoreId> {
        let address = &store.store.address;
        let sharing = self.stores.iter().filter(|other| !address.is_empty() && other.store.address == *address);
        sharing.map(Store::id).find(|other| *other != store.id() && self.probes.answers.contains_key(other))
    }

    /// Whether the coordinator no longer lists a store. Such a store never returns.
    pub(crate) fn is_given_up(&self, store: u64) -> bool {
        self.pd_error.is_none() && self.stores.iter().all(|listed| listed.store.id != store)
    }

    /// Whether the cluster is one server with `--single`, which admits no other.
    pub(crate) fn is_single(&self) -> bool {
        self.hosting.serving.as_ref().is_some_and(|serving| serving.is_single)
    }

    /// The stores that serve transactions, by id.
    pub(crate) fn collections(&self) -> impl Iterator<Item = (u64, &Collection)> {
        self.probes.answers.iter().filter_map(|(store, now)| Some((store.0, now.collection.as_ref()?)))
    }

    /// `None` when no store that answers serves transactions.
    pub(crate) fn safe_points(&self) -> Option<SafePointsRow> {
        let all = || self.collections().map(|(_, collection)| collection);
        let newest = all().max_by_key(|collection| collection.gc_safe_point)?;
        let txn = all().map(|collection| collection.txn_safe_point).max()?;
        Some(SafePointsRow { gc: newest.gc_safe_point, txn, age_seconds: newest.age_seconds })
    }

    /// Whether a region holds keys. Stores also name the system region, whose problems are the coordinator's (C1).
    pub(crate) fn has_keys(&self, region: u64) -> bool {
        self.hosting.region_id != Some(region)
    }

    /// The rule that places a region.
    pub(crate) fn rule_of(&self, region: &Region) -> Option<&Rule> {
        self.balance.rule_of(&KeyRange::new(region.start_key.0.clone(), region.end_key.0.clone()))
    }

    /// The keys for which the coordinator knows no region.
    pub(crate) fn gaps(&self) -> Vec<KeyRange> {
        let mut gaps = Vec::new();
        if self.pd_error.is_some() {
            return gaps;
        }
        let mut covered = Bytes::new();
        for region in &self.regions {
            let start = &region.start_key.0;
            let end = &region.end_key.0;
            if *start > covered {
                gaps.push(KeyRange::new(covered.clone(), start.clone()));
            }
            if end.is_empty() {
                return gaps;
            }
            covered = covered.max(end.clone());
        }
        if self.regions.len() >= self.region_count {
            gaps.push(KeyRange::new(covered, Bytes::new()));
        }
        gaps
    }
}

/// Something that is not proven to be healthy. It becomes a problem when it lasts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PendingFinding {
    /// No store serves the hosted coordinator.
    Coordinator,
    /// No store shows a leader of this region that serves.
    Unserved(u64),
    /// The coordinator knows no region for the keys from this one on.
    Gap(Bytes),
    /// A region's voter on a store is not up to date.
    PendingPeer(u64, StoreId),
    /// Two stores answer and do not hear each other. The smaller id comes first.
    Cut(StoreId, StoreId),
    /// A round of this store does not end.
    Hang(StoreId),
    /// Regions cannot leave this store.
    Drain(StoreId),
    /// The operator of this region stands still.
    Operator(u64),
    /// An evicted store leads so many regions. With another number it is another finding: the eviction goes on.
    Eviction(StoreId, u64),
    /// A store leads a region, and the coordinator's regions do not explain that.
    Claim(StoreId, u64),
    /// `GetMembers` fails at this server.
    Members(StoreId),
    /// A new client gets no leader, no timestamp or no region from the coordinator.
    Client,
    /// The membership list of the first store lacks the second store.
    Membership(StoreId, StoreId),
    /// A store has this revision of the policy, and another store has a newer one.
    Policy(StoreId, Option<u64>),
}

impl PendingFinding {
    /// The finding about the link between two stores.
    pub(crate) fn cut(one: StoreId, other: StoreId) -> Self {
        Self::Cut(one.min(other), one.max(other))
    }
}

/// The settings of placement that matter for health.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// How many voters a region without a rule should have. If that is not known, a region should have the voters that
    /// it lists.
    pub replicas: Option<usize>,
    /// The setting that keeps all repairs from beginning.
    pub halted_by: Option<&'static str>,
    /// The used part of a disk from which its store gets no new replica.
    pub low_space_ratio: Option<f64>,
    /// The labels that name a store's location, the widest first.
    pub location_labels: Vec<String>,
    /// The one of them whose value two replicas must not share; empty for none.
    pub isolation_level: String,
}
