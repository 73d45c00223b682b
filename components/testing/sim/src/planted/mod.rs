//! Where each planted bug is hunted: the proof that the simulator finds what it is for.
//!
//! A new bug is a hook ([`types::planted!`]) where the code keeps the rule, and an entry in `bugs.rs`.
//! `tests/hunts.txt` has the seed at which each hunt begins; `make hunts` writes the file.

use std::ops::Range;

use crate::run::run;
use crate::setup::Settings;
use crate::setup::api::Api;
use crate::setup::feature::Feature;
use crate::setup::profile::Profile;
use crate::setup::topic::Topic;
use crate::setup::way_in::WayIn;

/// Most seeds that a test tries.
pub const SEEDS: u64 = 120;

/// How many events each disturbance lasts.
const STEPS: u64 = 60_000;

/// How many regions there are: few, so that clients meet.
const REGIONS: usize = 6;

/// How a bug is hunted: seeds are tried until one fails.
#[derive(Clone, Copy, Debug)]
pub struct Hunt {
    /// The bug's name, as its hook has it.
    pub bug: &'static str,
    /// The rule that the bug breaks: a rule of `docs/internals/design`, or a page of the literature.
    pub rule: &'static str,
    /// What goes wrong, in one sentence.
    pub what: &'static str,
    /// The faults that bring it out.
    pub profile: Profile,
    /// What the runs are about, if chance hardly ever brings it out.
    pub topic: Option<Topic>,
    /// The clients of the runs.
    pub api: Api,
    /// The feature that the runs use.
    pub feature: Option<Feature>,
    /// Where the runs have their coordinator.
    pub coordinator: WayIn,
    /// The name of the [scene](crate::scenes) that is played in place of random runs.
    pub scene: Option<&'static str>,
    /// Which checkers may find it, each with a part of what it says. Any other failure is one of the wrong reason.
    pub finders: &'static [(&'static str, &'static str)],
}

/// A bug was found.
#[derive(Clone, Debug)]
pub struct Found {
    /// By which seed.
    pub seed: u64,
    /// By which checker.
    pub checker: String,
    /// What it said.
    pub what: String,
}

/// A hunt failed.
#[derive(Clone, Debug, thiserror::Error)]
pub enum Missed {
    /// This build can hold no planted bug.
    #[error("this build holds no planted bugs: build with the feature `planted`")]
    NotBuiltIn,
    /// No seed failed.
    #[error("{bug} was not found by the seeds {seeds:?}")]
    NotFound {
        /// The bug.
        bug: &'static str,
        /// The seeds that were tried.
        seeds: Range<u64>,
    },
    /// A seed failed, and not by what the bug breaks.
    #[error("seed {seed} with {bug} fails by something else: {what}")]
    WrongReason {
        /// The bug.
        bug: &'static str,
        /// The seed.
        seed: u64,
        /// What failed.
        what: String,
    },
    /// A seed fails without the bug as well.
    #[error("seed {seed} of the hunt for {bug} fails without it as well: {what}")]
    FailsAnyway {
        /// The bug.
        bug: &'static str,
        /// The seed.
        seed: u64,
        /// What failed.
        what: String,
    },
}

impl Hunt {
    /// The hunt for a bug.
    pub fn of(bug: &str) -> Option<&'static Self> {
        HUNTS.iter().find(|hunt| hunt.bug == bug)
    }

    /// The seed that a text like `tests/hunts.txt` has for this hunt.
    pub fn seed_in(&self, lines: &str) -> Option<u64> {
        lines.lines().find_map(|line| line.strip_prefix(self.bug)?.strip_prefix(' ')?.parse().ok())
    }

    fn settings(&self, seed: u64, planted: Option<&'static str>) -> Settings {
        let Self { topic, api, feature, coordinator, scene, .. } = *self;
        Settings {
            // A lasting fault comes after the disturbance.
            steps: if topic == Some(Topic::Lasting) { STEPS / 60 } else { STEPS },
            regions: REGIONS,
            planted,
            topic,
            api,
            feature,
            coordinator,
            scene,
            ..Settings::new(seed, self.profile)
        }
    }

    /// Tries seeds until the bug is found.
    ///
    /// # Errors
    /// When it is not found, or when something else is.
    pub fn run(&self, seeds: Range<u64>) -> Result<Found, Missed> {
        let bug = self.bug;
        if !types::planted::IS_BUILT_IN {
            return Err(Missed::NotBuiltIn);
        }
        for seed in seeds.clone() {
            if let Err(failure) = run(&self.settings(seed, Some(bug))) {
                let what = failure.what;
                let finder = self.finders.iter().find(|(checker, part)| is_said_by(&what, checker, part));
                let Some((checker, _)) = finder else { return Err(Missed::WrongReason { bug, seed, what }) };
                return Ok(Found { seed, checker: (*checker).to_owned(), what });
            }
        }
        Err(Missed::NotFound { bug, seeds })
    }

    /// Runs a seed without the bug.
    ///
    /// # Errors
    /// When it fails all the same.
    pub fn run_without_bug(&self, seed: u64) -> Result<(), Missed> {
        let outcome = run(&self.settings(seed, None)).map(drop);
        outcome.map_err(|failure| Missed::FailsAnyway { bug: self.bug, seed, what: failure.what })
    }
}

/// Whether a checker said it, in these words.
fn is_said_by(what: &str, checker: &str, part: &str) -> bool {
    what.strip_prefix(checker).is_some_and(|rest| rest.starts_with(": ") && rest.contains(part))
}

/// What the ledger says of entries that are applied too early.
const NOT_DURABLE: (&str, &str) = ("ledger", "not durable in the store's own log");

/// What is said of a store that has met ENOSPC.
const NO_SPACE: (&str, &str) = ("opening", "the disk is full");

/// What clients can see of a read that missed a write.
const STALE_READ: &[(&str, &str)] = &[("linearizability", ""), ("counters", ""), ("scans", "")];

/// What is said of a lease that outlives its leader, and of a broken fortification.
const OUTLIVES: (&str, &str) = ("leases", "has a leader");
const BREAKS_FORTIFICATION: (&str, &str) = ("supports", "its fortification of term");

/// What is said of an answer of a coordinator that is older than an earlier one.
const WENT_BACK: (&str, &str) = ("answers", "go back");

macro_rules! bugs {
    ($($test:ident: $bug:literal, $rule:literal, $profile:ident $(about $topic:ident)? $(with $api:ident)? $(using $feature:ident)? $(by $way:ident)? $(in $scene:ident)?, $what:literal, $finders:expr;)*) => {
        /// Every hunt.
        pub const HUNTS: &[Hunt] = &[$(Hunt {
            bug: $bug,
            rule: $rule,
            what: $what,
            profile: Profile::$profile,
            topic: bugs!(@some $(Topic::$topic)?),
            api: bugs!(@api $($api)?),
            feature: bugs!(@some $(Feature::$feature)?),
            coordinator: bugs!(@way $($way)?),
            scene: bugs!(@some $(stringify!($scene))?),
            finders: $finders,
        }),*];
    };
    (@some) => { None };
    (@some $value:expr) => { Some($value) };
    (@api) => { Api::Raw };
    (@api $api:ident) => { Api::$api };
    (@way) => { WayIn::Single };
    (@way $way:ident) => { WayIn::$way };
}

include!("bugs.rs");
