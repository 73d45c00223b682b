//! Which embedded members ask for `replicas`, and which ones leave.

use std::collections::{BTreeMap, BTreeSet};

use futures::channel::oneshot;
use types::{Instant, StoreId};

use crate::chance::Dice;
use crate::setup::shape::Shape;
use crate::setup::topic::Topic;

/// The largest cluster of a run about growth.
const MOST_MEMBERS: usize = 30;

/// How far the administrator has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum GrowthStep {
    /// The cluster is static until this moment at least.
    Static(Instant),
    /// Members are restarted with `replicas`, and the coordinator does not lead yet.
    Asking,
    Growing,
    Shrinking,
    /// Only lost disks and a scenario's calls change the members.
    Done,
}

/// What the administrator knows and plans.
pub(crate) struct Growth {
    pub(crate) stage: GrowthStep,
    /// The number of members at which the cluster stops growing.
    pub(crate) peak: usize,
    /// The members that have `replicas` in their configuration, while not all have it.
    pub(crate) asking: BTreeSet<StoreId>,
    /// The members that are to leave, each with the outcome of the last call for that.
    pub(crate) leaving: BTreeMap<StoreId, Option<oneshot::Receiver<bool>>>,
    /// A member whose questions to the coordinator get lost, until it loses its disk. So it never registers (C8).
    pub(crate) unregistered: Option<StoreId>,
}

impl Growth {
    /// For a cluster that is founded with `replicas`, and does not grow by itself.
    pub(crate) fn by_hand(founders: usize) -> Self {
        let asking = (1..=founders as u64).map(StoreId).collect();
        Self { stage: GrowthStep::Asking, peak: 0, asking, leaving: BTreeMap::new(), unregistered: None }
    }

    /// The plan of a run, and its shape. In half of the runs without a topic the members stay static.
    pub(crate) fn draw(shape: &mut Shape, topic: Option<Topic>, dice: &mut Dice) -> Option<Self> {
        let peak = match topic {
            Some(Topic::Growth) => MOST_MEMBERS.max(shape.stores),
            Some(Topic::Replicas) => shape.stores + 1,
            None if dice.one_in(2) => shape.stores + dice.within(1, 4) as usize,
            _ => return None,
        };
        shape.allow_growth(shape.stores.min(3), peak - shape.stores);
        if topic.is_none() && dice.one_in(4) {
            shape.placement.split_merge_interval = shape.store.split.merge_quiet_after;
        }
        let mut growth = Self { peak, ..Self::by_hand(shape.stores) };
        if !dice.one_in(3) {
            (growth.stage, growth.asking) =
                (GrowthStep::Static(Instant::ORIGIN + dice.millis(0, 8000)), BTreeSet::new());
        }
        growth.unregistered = (topic == Some(Topic::Replicas)).then(|| StoreId(dice.within(1, shape.stores as u64)));
        Some(growth)
    }

    /// Whether the coordinator has led.
    pub(crate) fn is_hosted(&self) -> bool {
        !matches!(self.stage, GrowthStep::Static(_) | GrowthStep::Asking)
    }

    /// Whether members are still replaced as in a static cluster.
    pub(crate) fn is_static(&self) -> bool {
        matches!(self.stage, GrowthStep::Static(_))
    }

    pub(crate) fn has_replicas(&self, store: StoreId) -> bool {
        self.is_hosted() || self.asking.contains(&store)
    }

    pub(crate) fn is_leaving(&self, store: StoreId) -> bool {
        self.leaving.contains_key(&store)
    }

    /// The change that has not ended yet, in words.
    pub(crate) fn open(&self) -> Option<String> {
        let unhosted = (!self.is_hosted()).then(|| "the members have no coordinator".to_owned());
        unhosted.or_else(|| self.leaving.keys().next().map(|store| format!("store {store} has not left")))
    }
}
