//! What a run is made of: its settings, its profile of faults, and the shape of its cluster.

pub(crate) mod api;
mod capacities;
pub(crate) mod feature;
mod members;
pub(crate) mod profile;
pub(crate) mod rules;
pub(crate) mod scale;
mod schedulers;
pub(crate) mod shape;
mod small_disks;
pub(crate) mod topic;
pub(crate) mod way_in;

use self::api::Api;
use self::feature::Feature;
use self::profile::Profile;
use self::topic::Topic;
use self::way_in::WayIn;

/// What is run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Where all chance comes from.
    pub seed: u64,
    /// Which faults there are.
    pub profile: Profile,
    /// Which clients there are.
    pub api: Api,
    /// What the run uses beside its clients. It needs [its api](Feature::api).
    pub feature: Option<Feature>,
    /// Where the coordinator is. The profile `static` and scenes have their own ways.
    pub coordinator: WayIn,
    /// How many events the disturbance lasts.
    pub steps: u64,
    /// How many stores there are.
    pub stores: usize,
    /// How many regions there are.
    pub regions: usize,
    /// Whether everything is said as it happens.
    pub verbose: bool,
    /// The name of a planted bug, which the run should find.
    pub planted: Option<&'static str>,
    /// What the run is about, if it is about something.
    pub topic: Option<Topic>,
    /// The name of a [scene](crate::scenes) that takes the place of clients, faults and moves.
    pub scene: Option<&'static str>,
}

impl Settings {
    /// An ordinary run of a seed: raw clients, the single coordinator, three stores, twenty regions.
    pub fn new(seed: u64, profile: Profile) -> Self {
        Self {
            seed,
            profile,
            api: Api::Raw,
            feature: None,
            coordinator: WayIn::Single,
            steps: 20_000,
            stores: 3,
            regions: 20,
            verbose: false,
            planted: None,
            topic: None,
            scene: None,
        }
    }
}
