//! Where each planted bug is hunted: the proof that the simulator finds what it is for.
//!
//! A new bug is a variant of [`PlantedBug`], a hook where the code keeps the rule, and a line in [`HUNTS`].
//! `tests/hunts.txt` has the seed at which each hunt begins; `make hunts` writes the file.

use std::fmt::Write as _;
use std::ops::Range;

use types::PlantedBug::*;
use types::{PlantedBug, PlantedBugs};

use crate::profile::Profile;
use crate::profile::Profile::*;
use crate::races::Topic;
use crate::run::{Settings, run};

/// Most seeds that a test tries.
pub const SEEDS: u64 = 120;

/// How many events each disturbance lasts.
const STEPS: u64 = 60_000;

/// How many regions there are: few, so that clients meet.
const REGIONS: usize = 6;

/// How a bug is hunted: seeds are tried until one fails.
#[derive(Clone, Copy, Debug)]
pub struct Hunt {
    /// The bug.
    pub bug: PlantedBug,
    /// The faults that bring it out.
    pub profile: Profile,
    /// What the runs are about, if chance hardly ever brings it out.
    pub topic: Option<Topic>,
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
        bug: PlantedBug,
        /// The seeds that were tried.
        seeds: Range<u64>,
    },
    /// A seed failed, and not by what the bug breaks.
    #[error("seed {seed} with {bug} fails by something else: {what}")]
    WrongReason {
        /// The bug.
        bug: PlantedBug,
        /// The seed.
        seed: u64,
        /// What failed.
        what: String,
    },
    /// A seed fails without the bug as well.
    #[error("seed {seed} of the hunt for {bug} fails without it as well: {what}")]
    FailsAnyway {
        /// The bug.
        bug: PlantedBug,
        /// The seed.
        seed: u64,
        /// What failed.
        what: String,
    },
}

impl Hunt {
    const fn new(bug: PlantedBug, profile: Profile, finders: &'static [(&'static str, &'static str)]) -> Self {
        Self { bug, profile, topic: None, finders }
    }

    /// The same hunt, in runs that are about something.
    const fn about(self, topic: Topic) -> Self {
        Self { topic: Some(topic), ..self }
    }

    /// The hunt for a bug.
    pub fn of(bug: PlantedBug) -> Option<&'static Self> {
        HUNTS.iter().find(|hunt| hunt.bug == bug)
    }

    /// The seed that a text like `tests/hunts.txt` has for this hunt.
    pub fn seed_in(&self, lines: &str) -> Option<u64> {
        lines.lines().find_map(|line| line.strip_prefix(self.bug.name())?.strip_prefix(' ')?.parse().ok())
    }

    fn settings(&self, seed: u64, planted: PlantedBugs) -> Settings {
        Settings { steps: STEPS, regions: REGIONS, planted, topic: self.topic, ..Settings::new(seed, self.profile) }
    }

    /// Tries seeds until the bug is found, and the finding seed without it.
    ///
    /// # Errors
    /// When it is not found, when something else is, or when a seed fails without the bug as well.
    pub fn run(&self, seeds: Range<u64>) -> Result<Found, Missed> {
        let bug = self.bug;
        let planted = PlantedBugs::only(bug).ok_or(Missed::NotBuiltIn)?;
        for seed in seeds.clone() {
            if let Err(failure) = run(&self.settings(seed, planted)) {
                if let Err(failure) = run(&self.settings(seed, PlantedBugs::NONE)) {
                    return Err(Missed::FailsAnyway { bug, seed, what: failure.what });
                }
                let what = failure.what;
                let finder = self.finders.iter().find(|(checker, part)| is_said_by(&what, checker, part));
                let Some((checker, _)) = finder else { return Err(Missed::WrongReason { bug, seed, what }) };
                return Ok(Found { seed, checker: (*checker).to_owned(), what });
            }
        }
        Err(Missed::NotFound { bug, seeds })
    }
}

/// Whether a checker said it, in these words.
fn is_said_by(what: &str, checker: &str, part: &str) -> bool {
    what.strip_prefix(checker).is_some_and(|rest| rest.starts_with(": ") && rest.contains(part))
}

/// The table of all hunts, as it stands in `docs/testing.md`.
pub fn table() -> String {
    let head = "| bug | what goes wrong | breaks | profile | found by |\n|---|---|---|---|---|\n";
    HUNTS.iter().fold(head.to_owned(), |mut table, Hunt { bug, profile, finders, .. }| {
        let (name, what, rule) = (bug.name(), bug.what(), bug.rule());
        let mut checkers: Vec<&str> = finders.iter().map(|(checker, _)| *checker).collect();
        checkers.dedup();
        let checkers = checkers.join(", ");
        writeln!(table, "| `{name}` | {what} | {rule} | `{profile}` | {checkers} |").expect("a string takes all");
        table
    })
}

/// What the ledger says of entries that are applied too early.
const NOT_DURABLE: (&str, &str) = ("ledger", "not durable in the store's own log");

/// What clients can see of a read that missed a write.
const STALE_READ: &[(&str, &str)] = &[("linearizability", ""), ("counters", ""), ("scans", "")];

/// What is said of a lease that outlives its leader, and of a broken word.
const OUTLIVES: (&str, &str) = ("leases", "has a leader");
const BREAKS_WORD: (&str, &str) = ("supports", "its word of term");

/// What becomes of a peer that takes another one's completions for its own: whatever it says, its disk does not know.
const UNSETTLED: &[(&str, &str)] = &[
    ("opening", "is out of range"),
    ("ledger", "which no region of the store holds"),
    ("promises", ""),
    ("births", "its record is of"),
];

/// Every hunt, in the order of the bugs.
pub const HUNTS: &[Hunt] = &[
    Hunt::new(AnswerBeforeFsync, Calm, &[NOT_DURABLE, ("promises", "")]),
    Hunt::new(VoteNotPersisted, Calm, &[("promises", "does not know")]),
    Hunt::new(LoneVoterSendsEarly, Calm, &[("promises", "knows only an older term")]),
    Hunt::new(AckOutOfOrder, Calm, &[NOT_DURABLE, ("promises", "is not on its disk")]),
    Hunt::new(AppliedBeforeDurable, Calm, &[NOT_DURABLE]),
    Hunt::new(OneFamilyFlushed, Crash, &[("ledger", "the state engine holds none of the")]),
    Hunt::new(
        AppliedTwice,
        Crash,
        &[("replay", "does not hold what its log"), ("replay", "makes it RegionDescriptor")],
    ),
    Hunt::new(RoundKeyShared, Calm, &[("watermark", "deletes its log"), ("opening", "is not durable after")]),
    Hunt::new(LogDeletedEarly, Calm, &[("watermark", "deletes its log")]),
    Hunt::new(CommitNotRaised, Crash, &[("opening", "are not in order")]),
    Hunt::new(RestartedVoterVotes, Crash, &[("restart", "after it was opened")]),
    Hunt::new(OlderGenerationAccepted, Disk, UNSETTLED),
    Hunt::new(TakeoverForgetsVote, Disk, &[("promises", "goes back from")]),
    Hunt::new(ReadyHardState, Everything, &[("promises", "goes back from")]),
    Hunt::new(ChildRecordLate, Everything, &[("births", "its record is of None"), ("opening", "refuses to open")]),
    Hunt::new(FloorNotRaised, Everything, &[("births", "known to be committed only up to")]),
    Hunt::new(DormantAnswers, Crash, &[("silence", "whose state it does not have"), ("opening", "not in order")]),
    Hunt::new(SnapshotWhileReplaying, Calm, &[("removal", "takes a snapshot when")]).about(Topic::LeaveBehind),
    Hunt::new(RemovalUnfenced, Everything, &[("fences", "can still bring its records back")]),
    Hunt::new(RemovedNeverTold, Everything, &[("settling", "")]),
    Hunt::new(DestroyedAtApply, Network, &[("removal", "no quorum of the others")]),
    Hunt::new(GcTooEarly, Everything, &[("removal", "no quorum of the others")]),
    Hunt::new(GcWhileReplaying, Crash, &[("removal", "it started with")]).about(Topic::RemoveFallen),
    Hunt::new(NextPeerForgotten, Everything, &[("peers", "would take it back")]),
    Hunt::new(
        SnapshotUnfenced,
        Everything,
        &[("fences", "marks a snapshot, it has"), ("replay", "does not hold what its log")],
    ),
    Hunt::new(SnapshotClearsNewRange, Crash, &[("fences", "as they are")]),
    Hunt::new(MarkerDroppedEarly, Everything, &[("fences", "that a crash can still take")]),
    Hunt::new(CommitToldEarly, Calm, &[("ahead", "its leader on store")]),
    Hunt::new(GrowthOnFullDisk, Calm, &[("opening", "on a sound disk")]).about(Topic::SmallDisks),
    Hunt::new(LogOutgrowsData, Calm, &[("absence", "keeps a log of")]).about(Topic::LongAbsence),
    Hunt::new(
        SplitSkipped,
        Calm,
        &[("splits", "drops its log with the split"), ("opening", "is not ready for that here")],
    )
    .about(Topic::Overtake),
    Hunt::new(SwapReadsEngine, Calm, &[("replay", "does not hold what its log"), ("counters", "")]),
    Hunt::new(BootstrapUnfenced, Crash, &[("watermark", "deletes its log"), ("opening", "refuses to open")]),
    Hunt::new(WipedStoreVotes, Disk, &[("peers", "it has met life")]),
    Hunt::new(GapTakenForDamage, Crash, &[("opening", "refuses to open a sound disk")]),
    Hunt::new(GapPassedOver, Crash, &[("ledger", "was never written")]),
    Hunt::new(CoordinatorLoadsEarly, Everything, &[("timestamps", "went back"), ("ids", "gave Some")]),
    Hunt::new(IdsGivenAgain, Crash, &[("ids", ""), ("timestamps", "went back"), ("ledger", "is born again")]),
    Hunt::new(TimestampsFromClock, Everything, &[("timestamps", "went back")]),
    Hunt::new(FreezeInAHurry, Everything, &[("merges", "lacks entry")]).about(Topic::Merge),
    Hunt::new(AskedTooEarly, Network, &[("ledger", "is not frozen as the entry says")]).about(Topic::Merge),
    Hunt::new(AbsorbAnyEpoch, Calm, &[("replay", "its log up to"), ("ledger", ""), ("merges", "and serves again")])
        .about(Topic::Merge),
    Hunt::new(
        SourceNotDrained,
        Calm,
        &[("opening", "its freeze is entry"), ("silence", "whose state it does not have")],
    )
    .about(Topic::Merge),
    Hunt::new(MergedKeysCleared, Calm, &[("replay", "does not hold what its log")]).about(Topic::Merge),
    Hunt::new(MergedEndApart, Network, &[("settling", "")]).about(Topic::Merge),
    Hunt::new(FullListNeverDeclines, Calm, &[("settling", "is frozen")]).about(Topic::Merge),
    Hunt::new(SnapshotBeforeBirths, Calm, &[("fences", "marks a snapshot in keys of region")]).about(Topic::MissMerges),
    Hunt::new(UnlistedSourceStays, Calm, &[("settling", "")]).about(Topic::MissMerges),
    Hunt::new(ChildEpochNotRaised, Everything, &[("replay", "its log up to"), ("regions", "at one epoch")]),
    Hunt::new(StaleGcObeyed, Network, &[("removal", "is a member of")]),
    Hunt::new(JointForever, Everything, &[("settling", "has members")]),
    Hunt::new(PromotedTooEarly, Everything, &[("promotion", "vote, its log ends at")]),
    Hunt::new(
        SplitServesParent,
        Calm,
        &[("extents", "its state engine has made"), ("linearizability", ""), ("scans", "")],
    ),
    Hunt::new(ReadUnconfirmed, Network, STALE_READ),
    Hunt::new(ReadBeforeApplied, Disk, STALE_READ),
    Hunt::new(SupportByClock, Clock, &[BREAKS_WORD]),
    Hunt::new(LeaseFromAnswer, Network, &[OUTLIVES]),
    Hunt::new(OldWordCounts, Network, &[OUTLIVES]),
    Hunt::new(WordReadLate, Everything, &[BREAKS_WORD, OUTLIVES]),
    Hunt::new(HigherTermFrees, Network, &[BREAKS_WORD]),
    Hunt::new(RebuildForgetsPromise, Calm, &[BREAKS_WORD]),
    Hunt::new(LeaseAfterTimeoutNow, Network, &[OUTLIVES]),
    Hunt::new(StuckStoreBeats, Calm, &[("sleep", "after Stall")]),
    Hunt::new(DeafStoreBeats, Calm, &[("sleep", "after ")]),
    Hunt::new(ClockBeforeRead, Calm, &[("extents", "")]),
    Hunt::new(NewLeaderReadsEarly, Disk, &[("leases", "has applied only")]),
    Hunt::new(IndexToldLate, Clock, STALE_READ),
    Hunt::new(SleepsWithMemberBehind, Network, &[("sleep", ""), ("settling", "")]),
    Hunt::new(NoQuestion, Calm, &[("sleep", ""), ("settling", "")]),
];
