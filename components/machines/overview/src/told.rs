//! Everything that a verdict rests on.

use std::collections::BTreeSet;

use crate::answers::{CoordinatorNow, Operator, Region, Store};
use crate::doubts::Doubt;
use crate::quorum::Voices;

/// All answers of the placement driver and the stores.
#[derive(Clone, Debug, Default)]
pub struct Told {
    /// Why the placement driver gave no answer.
    pub pd_error: Option<String>,
    /// What else the placement driver did not tell, and why.
    pub untold: Vec<(&'static str, String)>,
    /// How the coordinator's process is.
    pub coordinator: CoordinatorNow,
    /// How regions are placed.
    pub settings: Settings,
    /// The stores of the cluster.
    pub stores: Vec<Store>,
    /// What the stores say themselves.
    pub voices: Voices,
    /// By key; the first of them where there are too many.
    pub regions: Vec<Region>,
    /// How many there are.
    pub region_count: usize,
    /// The operators under way.
    pub operators: Vec<Operator>,
    /// The doubts that have lasted: see [`Doubts`](crate::Doubts).
    pub lasting: BTreeSet<Doubt>,
}

/// The settings of placement that matter for health.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// How many voters a region should have. If that is not known, a region should have the voters that it lists.
    pub replicas: Option<usize>,
    /// The setting that keeps all repairs from beginning.
    pub halted_by: Option<&'static str>,
}
