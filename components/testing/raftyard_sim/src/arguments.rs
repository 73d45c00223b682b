//! The command line.

use std::ops::Range;
use std::path::PathBuf;

use clap::Parser;
use sim::planted::{HUNTS, Hunt};
use sim::scenes::{SCENES, Scene};
use sim::{Api, Feature, Profile, Topic, WayIn};

/// Runs whole clusters on one thread each, from seeds, under faults, and checks what they do.
#[derive(Clone, Debug, Parser)]
#[command(name = "raftyard-sim", version)]
pub(crate) struct Arguments {
    /// One seed to run.
    #[arg(long, default_value_t = 0, conflicts_with = "seeds")]
    pub(crate) seed: u64,

    /// Seeds to run, the second one not among them: 0..1000.
    #[arg(long, value_parser = parse_seeds)]
    pub(crate) seeds: Option<Range<u64>>,

    /// Which faults there are: calm, network, crash, disk, clock, everything, idle, static, balance, disaster, or all
    /// of these in turn.
    #[arg(long, default_value = "everything", value_parser = parse_profiles)]
    pub(crate) profile: Profiles,

    /// Which clients there are, in turn: raw, txn, or open for both in a race. By default raw, and all three with
    /// `--profile all`.
    #[arg(long, value_delimiter = ',')]
    pub(crate) api: Vec<Api>,

    /// What the runs use beside their clients, in turn, such as watches. Each feature has its api. `--profile all`
    /// includes all.
    #[arg(long, value_delimiter = ',', conflicts_with = "api")]
    pub(crate) feature: Vec<Feature>,

    /// Where the coordinator is: single, init or move-in. By default each seed chooses.
    #[arg(long, value_name = "WAY")]
    pub(crate) coordinator: Option<WayIn>,

    /// What the runs are about: something that chance alone brings too seldom.
    #[arg(long, value_name = "TOPIC")]
    pub(crate) about: Option<Topic>,

    /// Play a scene in place of clients, faults and moves. Only the seeds count then, and a planted bug.
    #[arg(long, value_name = "NAME", value_parser = parse_scene, conflicts_with = "about")]
    pub(crate) scene: Option<&'static str>,

    /// How many events a cluster is disturbed for.
    #[arg(long, default_value_t = 50_000)]
    pub(crate) steps: u64,

    /// How many stores a cluster has. By default 3; a soak takes 3, 5 and 7 in turn.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=7))]
    pub(crate) stores: Option<u64>,

    /// How many regions a cluster has; in the profile `idle`, 15 times as many.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..=1000))]
    pub(crate) regions: u64,

    /// How many clusters run beside each other.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=1024))]
    pub(crate) jobs: u64,

    /// A soak of so many runs. Each run has the next seed, profile, workload and number of stores.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) runs: Option<u64>,

    /// A soak of so many minutes.
    #[arg(long)]
    pub(crate) minutes: Option<u64>,

    /// A soak that stops at the first failure. Without seeds, runs or minutes it has no other end.
    #[arg(long)]
    pub(crate) until_failure: bool,

    /// Plant a bug, which the run should find; a build with the feature `planted` can.
    #[arg(long, value_name = "NAME", value_parser = parse_planted)]
    pub(crate) planted: Option<&'static str>,

    /// Find a seed for each planted bug, and write the seeds into this file; `make hunts` does.
    #[arg(long, value_name = "FILE", conflicts_with = "planted")]
    pub(crate) hunts: Option<PathBuf>,

    /// Say everything as it happens.
    #[arg(long)]
    pub(crate) verbose: bool,

    /// Where the traces of failures are written; the system's directory for temporary files by default.
    #[arg(long)]
    pub(crate) traces: Option<PathBuf>,
}

impl Arguments {
    /// Whether each run has a seed of its own.
    pub(crate) fn is_soak(&self) -> bool {
        self.runs.is_some() || self.minutes.is_some() || self.until_failure
    }
}

/// Profiles to be run in turn.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Profiles(pub(crate) Vec<Profile>);

fn parse_profiles(text: &str) -> Result<Profiles, String> {
    if text == "all" {
        return Ok(Profiles(Profile::ALL.to_vec()));
    }
    text.split(',').map(str::parse).collect::<Result<_, _>>().map(Profiles)
}

fn parse_planted(name: &str) -> Result<&'static str, String> {
    let Some(hunt) = Hunt::of(name) else {
        let names: Vec<_> = HUNTS.iter().map(|hunt| hunt.bug).collect();
        return Err(format!("there is no planted bug {name:?}; there are: {}", names.join(", ")));
    };
    if !types::planted::IS_BUILT_IN {
        return Err("this build can hold no planted bug: build it with --features planted".to_owned());
    }
    Ok(hunt.bug)
}

fn parse_scene(name: &str) -> Result<&'static str, String> {
    Scene::of(name).map(|scene| scene.name).ok_or_else(|| {
        let names: Vec<_> = SCENES.iter().map(|scene| scene.name).collect();
        format!("there is no scene {name:?}; there are: {}", names.join(", "))
    })
}

fn parse_seeds(text: &str) -> Result<Range<u64>, String> {
    let parse = |number: &str| number.parse::<u64>().map_err(|error| format!("{number:?} is not a seed: {error}"));
    let (first, end) = text.split_once("..").ok_or("seeds are given as FIRST..END, like 0..1000")?;
    let range = parse(first)?..parse(end)?;
    if range.is_empty() { Err(format!("{text} holds no seed")) } else { Ok(range) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_are_ranges() {
        assert_eq!(parse_seeds("3..7"), Ok(3..7));
        assert!(parse_seeds("7..7").is_err());
        assert!(parse_seeds("7").is_err());
        assert!(parse_seeds("a..b").is_err());
    }

    #[test]
    fn a_planted_bug_needs_the_feature() {
        let planted = parse_planted("log-deleted-early");
        assert!(planted.is_ok() || planted.is_err_and(|error| error.contains("--features planted")));
        assert!(parse_planted("no-such-bug").is_err_and(|error| error.contains("log-deleted-early")));
    }

    #[test]
    fn an_unknown_scene_gets_the_list() {
        assert_eq!(parse_scene("disks_fill_up"), Ok("disks_fill_up"));
        assert!(parse_scene("no_such_scene").is_err_and(|error| error.contains("disks_fill_up")));
    }

    #[test]
    fn profiles_are_named_or_all() {
        assert_eq!(parse_profiles("calm,disk"), Ok(Profiles(vec![Profile::Calm, Profile::Disk])));
        assert_eq!(parse_profiles("all"), Ok(Profiles(Profile::ALL.to_vec())));
        assert!(parse_profiles("storm").is_err_and(|error| error.contains("everything")));
    }
}
