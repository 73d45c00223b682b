//! Which runs there are, in their order.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};

use sim::{Api, Feature, Profile, Settings, WayIn};

use crate::arguments::Arguments;

/// Hands out runs: seed after seed, each under every profile, api and feature that is asked for.
#[derive(Debug)]
pub(crate) struct Seeds {
    next: AtomicU64,
    seeds: Range<u64>,
    variants: Vec<(Profile, Api, Option<Feature>)>,
    /// Without one, each seed chooses.
    coordinator: Option<WayIn>,
    model: Settings,
}

impl Seeds {
    pub(crate) fn new(arguments: &Arguments) -> Self {
        let endless = arguments.minutes.is_some() || arguments.until_failure;
        let seeds = match &arguments.seeds {
            Some(seeds) => seeds.clone(),
            None if endless => arguments.seed..u64::MAX,
            None => arguments.seed..arguments.seed.saturating_add(1),
        };
        let profiles = &arguments.profile.0;
        let (apis, features): (&[Api], &[Feature]) = match (&arguments.api[..], &arguments.feature[..]) {
            ([], []) if *profiles == Profile::ALL => (&Api::ALL, Feature::ALL),
            ([], []) => (&[Api::Raw], &[]),
            named => named,
        };
        let variants_of = |profile: Profile| {
            let plain = apis.iter().map(move |api| (profile, *api, None));
            plain.chain(features.iter().map(move |feature| (profile, feature.api(), Some(*feature))))
        };
        let variants = profiles.iter().copied().flat_map(variants_of).collect();
        let model = Settings {
            steps: arguments.steps,
            stores: arguments.stores as usize,
            regions: arguments.regions as usize,
            verbose: arguments.verbose,
            planted: arguments.planted,
            topic: arguments.about,
            scene: arguments.scene,
            ..Settings::new(0, profiles[0])
        };
        Self { next: AtomicU64::new(0), seeds, variants, coordinator: arguments.coordinator, model }
    }

    /// The next run; nothing when all are handed out.
    pub(crate) fn next(&self) -> Option<Settings> {
        let number = self.next.fetch_add(1, Ordering::Relaxed);
        let variants = self.variants.len() as u64;
        let seed = self.seeds.start.checked_add(number / variants).filter(|seed| *seed < self.seeds.end)?;
        let (profile, api, feature) = self.variants[(number % variants) as usize];
        let coordinator = self.coordinator.unwrap_or_else(|| WayIn::of_seed(seed));
        Some(Settings { seed, profile, api, feature, coordinator, ..self.model })
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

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
    fn one_seed_is_one_run() {
        let seeds = Seeds::new(&Arguments::parse_from(["raftyard-sim", "--seed", "9"]));
        assert_eq!(seeds.next().map(|run| run.seed), Some(9));
        assert_eq!(seeds.next(), None);
    }
}
