//! Which runs there are, in their order.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

use sim::{Api, Feature, Profile, Settings, WayIn};

use crate::arguments::Arguments;

/// The sizes of the clusters of a soak.
const STORES: [usize; 3] = [3, 5, 7];

/// Hands out runs. A soak gives each run its own seed, because the seed alone chooses the way in and the shape.
/// Otherwise each seed runs under every profile and workload that is asked for.
#[derive(Debug)]
pub(crate) struct Seeds {
    next: AtomicU64,
    seeds: Range<u64>,
    is_soak: bool,
    profiles: Vec<Profile>,
    workloads: Vec<(Api, Option<Feature>)>,
    stores: Option<usize>,
    /// Without one, each seed chooses.
    coordinator: Option<WayIn>,
    model: Settings,
}

impl Seeds {
    pub(crate) fn new(arguments: &Arguments) -> Self {
        let is_soak = arguments.is_soak();
        let mut seeds = match &arguments.seeds {
            Some(seeds) => seeds.clone(),
            None if is_soak => arguments.seed..u64::MAX,
            None => arguments.seed..arguments.seed.saturating_add(1),
        };
        seeds.end = seeds.end.min(seeds.start.saturating_add(arguments.runs.unwrap_or(u64::MAX)));
        let profiles = &arguments.profile.0;
        let (apis, features): (&[Api], &[Feature]) = match (&arguments.api[..], &arguments.feature[..]) {
            ([], []) if *profiles == Profile::ALL => (&Api::ALL, Feature::ALL),
            ([], []) => (&[Api::Raw], &[]),
            named => named,
        };
        let plain = apis.iter().map(|api| (*api, None));
        let workloads = plain.chain(features.iter().map(|feature| (feature.api(), Some(*feature)))).collect();
        let model = Settings {
            steps: arguments.steps,
            regions: arguments.regions as usize,
            verbose: arguments.verbose,
            planted: arguments.planted,
            topic: arguments.about,
            scene: arguments.scene,
            ..Settings::new(0, profiles[0])
        };
        Self {
            next: AtomicU64::new(0),
            seeds,
            is_soak,
            profiles: profiles.clone(),
            workloads,
            stores: arguments.stores.map(|stores| stores as usize),
            coordinator: arguments.coordinator,
            model,
        }
    }

    /// The next run; nothing when all are handed out.
    pub(crate) fn next(&self) -> Option<Settings> {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let [profiles, workloads] = [self.profiles.len(), self.workloads.len()].map(|count| count as u64);
        let (offset, profile, workload, stores) = if self.is_soak {
            // All step together, so a short soak has each of them. Each turn through the profiles shifts the others, so
            // a long soak has each combination. The first seed shifts them too.
            let turn = number / profiles + self.seeds.start % (workloads * STORES.len() as u64);
            let profile = number % profiles;
            (number, profile, profile + turn, profile + turn % workloads + turn / workloads)
        } else {
            (number / (profiles * workloads), number / workloads, number, 0)
        };
        let seed = self.seeds.start.checked_add(offset).filter(|seed| *seed < self.seeds.end)?;
        let profile = in_turn(&self.profiles, profile);
        let (api, feature) = in_turn(&self.workloads, workload);
        let stores = self.stores.unwrap_or(in_turn(&STORES, stores));
        let coordinator = self.coordinator.unwrap_or_else(|| WayIn::of_seed(seed));
        Some(Settings { seed, profile, api, feature, stores, coordinator, ..self.model })
    }
}

fn in_turn<T: Copy>(all: &[T], turn: u64) -> T {
    all[(turn % all.len() as u64) as usize]
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use clap::Parser;

    use super::*;
    use crate::coverage::workload;

    #[test]
    fn each_seed_runs_under_each_profile() {
        let arguments = Arguments::parse_from(["raftyard-sim", "--seeds", "4..6", "--profile", "calm,disk"]);
        let seeds = Seeds::new(&arguments);
        let runs: Vec<_> = std::iter::from_fn(|| seeds.next()).map(|run| (run.seed, run.profile)).collect();
        assert_eq!(runs, [(4, Profile::Calm), (4, Profile::Disk), (5, Profile::Calm), (5, Profile::Disk)]);
    }

    #[test]
    fn all_profiles_run_with_every_api_and_feature_unless_one_is_named() {
        let apis = |more: &[&str]| {
            let seeds = Seeds::new(&Arguments::parse_from([&["raftyard-sim", "--profile", "all"], more].concat()));
            std::iter::from_fn(|| seeds.next()).map(|run| (run.api, run.feature)).collect::<Vec<_>>()
        };
        let features = Feature::ALL.iter().map(|feature| (feature.api(), Some(*feature)));
        let all = Vec::from_iter(Api::ALL.map(|api| (api, None)).into_iter().chain(features));
        assert_eq!(apis(&[]), all.repeat(Profile::ALL.len()));
        assert_eq!(apis(&["--api", "txn"]), [(Api::Txn, None); Profile::ALL.len()]);
        assert_eq!(apis(&["--feature", "watches"]), [(Api::Txn, Some(Feature::Watches)); Profile::ALL.len()]);
    }

    #[test]
    fn a_soak_has_a_seed_for_each_run_and_reaches_each_combination() {
        let kinds = |runs: &[Settings], of: fn(&Settings) -> String| BTreeSet::from_iter(runs.iter().map(of)).len();
        let [profiles, workloads] = [Profile::ALL.len(), Api::ALL.len() + Feature::ALL.len()];
        let all = profiles * workloads * STORES.len();
        for first in ["0", "1798827397"] {
            let words = ["raftyard-sim", "--profile", "all", "--seed", first, "--runs", &all.to_string()];
            let seeds = Seeds::new(&Arguments::parse_from(words));
            let runs = Vec::from_iter(std::iter::from_fn(|| seeds.next()));
            assert_eq!((runs.len(), kinds(&runs, |run| run.seed.to_string())), (all, all));
            assert_eq!(kinds(&runs, |run| format!("{} {} {}", run.profile, workload(run), run.stores)), all);
            let short = &runs[..profiles];
            assert_eq!(kinds(short, |run| run.profile.to_string()), profiles);
            assert_eq!(kinds(short, workload), workloads.min(profiles));
            assert_eq!(kinds(short, |run| run.stores.to_string()), STORES.len());
        }
    }

    #[test]
    fn one_seed_is_one_run() {
        let seeds = Seeds::new(&Arguments::parse_from(["raftyard-sim", "--seed", "9"]));
        assert_eq!(seeds.next().map(|run| run.seed), Some(9));
        assert_eq!(seeds.next(), None);
    }
}
