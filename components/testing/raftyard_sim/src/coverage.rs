//! What a soak has tried: seeds, profiles, workloads and sizes of clusters.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use sim::{Profile, Settings};

/// Counts the runs that have ended, also the failed ones.
#[derive(Debug)]
pub(crate) struct Coverage {
    /// Each profile that was asked for, with its runs and their CPU time.
    profiles: Vec<(Profile, u64, Duration)>,
    workloads: BTreeMap<String, u64>,
    stores: BTreeMap<usize, u64>,
    seeds: BTreeSet<u64>,
}

impl Coverage {
    pub(crate) fn new(profiles: &[Profile]) -> Self {
        let asked = Profile::ALL.into_iter().filter(|profile| profiles.contains(profile));
        let profiles = asked.map(|profile| (profile, 0, Duration::ZERO)).collect();
        Self { profiles, workloads: BTreeMap::new(), stores: BTreeMap::new(), seeds: BTreeSet::new() }
    }

    pub(crate) fn add(&mut self, run: &Settings, cpu: Duration) {
        if let Some((_, runs, sum)) = self.profiles.iter_mut().find(|(profile, ..)| *profile == run.profile) {
            *runs += 1;
            *sum += cpu;
        }
        *self.workloads.entry(workload(run)).or_default() += 1;
        *self.stores.entry(run.stores).or_default() += 1;
        self.seeds.insert(run.seed);
    }

    /// The profiles without a run.
    pub(crate) fn missed(&self) -> Vec<String> {
        self.profiles.iter().filter(|(_, runs, _)| *runs == 0).map(|(profile, ..)| profile.to_string()).collect()
    }
}

/// The name of a run's feature, or else of its api.
pub(crate) fn workload(run: &Settings) -> String {
    run.feature.map_or_else(|| run.api.to_string(), |feature| feature.to_string())
}

fn listed(runs: &BTreeMap<impl fmt::Display, u64>) -> String {
    Vec::from_iter(runs.iter().map(|(name, runs)| format!("{name}: {runs}"))).join(", ")
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:<12}{:>6}{:>13}", "profile", "runs", "CPU seconds")?;
        for (profile, runs, cpu) in &self.profiles {
            writeln!(f, "{:<12}{runs:>6}{:>13}", profile.to_string(), cpu.as_secs())?;
        }
        writeln!(f, "runs by workload: {}", listed(&self.workloads))?;
        writeln!(f, "runs by number of stores: {}", listed(&self.stores))?;
        match self.seeds.first().zip(self.seeds.last()) {
            Some((first, last)) => writeln!(f, "{} seeds, from {first} to {last}", self.seeds.len()),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repeated_seed_counts_once_and_a_missed_profile_is_named() {
        let mut coverage = Coverage::new(&[Profile::Calm, Profile::Disk]);
        for (seed, stores) in [(7, 3), (7, 5), (9, 5)] {
            coverage.add(&Settings { stores, ..Settings::new(seed, Profile::Calm) }, Duration::from_secs(2));
        }
        assert_eq!(coverage.missed(), ["disk"]);
        let words = Vec::from_iter(coverage.to_string().split_whitespace().map(str::to_owned)).join(" ");
        for part in ["calm 3 6 disk 0 0", "raw: 3", "3: 1, 5: 2", "2 seeds, from 7 to 9"] {
            assert!(words.contains(part), "{words}");
        }
    }
}
