//! The random choices for a transactional run.

use std::time::Duration;

use mvcc::LockBounds;
use txn::GcConfig;

use crate::chance::Dice;
use crate::setup::profile::{FaultKind, Profile};

/// One piece of a client's work. Most are one transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Job {
    /// Moves money between two accounts.
    Transfer,
    /// Adds all accounts up.
    Audit,
    /// Reads lists and appends to them, under snapshot isolation.
    Append,
    /// The same on other lists, and serializable.
    SerialAppend,
    /// Inserts a key that another client may insert too.
    Insert,
    /// Locks counters in any order, and adds one to most of them.
    Increment,
    /// Scans, and puts or deletes a key by the result. Serializable.
    Skew,
    /// Writes and deletes without a read.
    Blind,
    /// Reads keys of the blind writes at `MAX`, or at a fresh timestamp.
    Peek,
    /// Writes a long value, or deletes the range of such keys.
    Doom,
    /// Reads at a timestamp that the oracle has not given (T11).
    ReadFuture,
    /// Reads a workload's keys at a replica, at a timestamp that may be older than the safe point.
    ReadStale,
    /// Reads the keys of all other jobs. Only at the end of a run.
    ReadBack,
    /// Gives up the history of the etcd port, as a Compact does (E15). Only at the end of a run.
    EndHistory,
}

impl Job {
    /// The jobs that commit writes.
    pub(crate) const WRITERS: [Self; 8] = [
        Self::Transfer,
        Self::Append,
        Self::SerialAppend,
        Self::Insert,
        Self::Increment,
        Self::Skew,
        Self::Blind,
        Self::Doom,
    ];
}

/// Jobs that need each other, and so are frequent together.
const WORKLOADS: [&[Job]; 8] = [
    &[Job::Transfer, Job::Transfer, Job::Audit],
    &[Job::Append],
    &[Job::SerialAppend],
    &[Job::Insert],
    &[Job::Increment],
    &[Job::Skew],
    &[Job::Blind, Job::Blind, Job::Peek],
    &[Job::Doom],
];

/// A client that is not ours.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Style {
    /// client-rust and its forks.
    Rust,
    /// A client-go from before 2025.
    Go,
}

/// How the clients of a run behave, and what happens to them.
#[derive(Clone, Debug)]
pub(crate) struct Mix {
    pub(crate) clients: u64,
    /// The longest pause between two jobs.
    pub(crate) rest: Duration,
    /// The timeout of each operation.
    pub(crate) timeout: Duration,
    pub(crate) lock_ttl: Duration,
    pub(crate) gc: GcConfig,
    /// Half of the transactions have this style. Go and Rust clients must not share keys (T14).
    pub(crate) foreign: Option<Style>,
    /// Each job as often as it is drawn.
    pub(crate) jobs: Vec<Job>,
    pub(crate) long_values_one_in: u64,
    /// One write in so many waits for a worker between its snapshot and its evaluation.
    pub(super) late_writes_one_in: u64,
    /// One transaction in so many stays open for up to three life times.
    pub(crate) long_transactions_one_in: u64,
    /// How far an invented timestamp lies ahead. The gate lets it pass if a store's estimate of the oracle's time is so
    /// wrong (T11).
    pub(crate) invented_lead: Duration,
    /// In thousandths of the requests: those that are lost, late or repeated, and those after which a client dies or
    /// stalls.
    pub(super) mishaps: u64,
    pub(super) deaths: u64,
    pub(super) stalls: u64,
    pub(super) lock_bounds: LockBounds,
    /// Whether counters are frequent, and stay locked for long. Most other locks are too short to meet the end of a
    /// tenure.
    pub(crate) has_slow_holders: bool,
    /// Whether most transactions try any replica before the leader.
    pub(crate) reads_at_replicas: bool,
}

impl Mix {
    pub(crate) fn draw(profile: Profile, dice: &mut Dice) -> Self {
        let mut jobs = Vec::from([Job::ReadFuture]);
        // Clients that are spread over all workloads seldom meet, so two workloads have most of them.
        let frequent = [dice.place(WORKLOADS.len()), dice.place(WORKLOADS.len())];
        for (place, workload) in WORKLOADS.iter().enumerate() {
            jobs.extend(workload.iter().cycle().take(if frequent.contains(&place) { 30 } else { 3 }));
        }
        // These two profiles have many regions and many minutes, and each resolve-locks pass visits every region.
        let is_large = matches!(profile, Profile::Idle | Profile::Balance);
        let has_slow_holders = !is_large && dice.one_in(3);
        jobs.extend([Job::Increment; 30].iter().filter(|_| has_slow_holders));
        let life_time = if is_large { dice.millis(20_000, 40_000) } else { dice.millis(1000, 4000) };
        let has_fault = |kinds: &[FaultKind]| profile.mixture().iter().any(|(fault, _)| kinds.contains(fault));
        let has_jumps = has_fault(&[FaultKind::Jump]);
        // A simulated thread that waits for a stalled disk moves the clock of its whole process ahead, like a jump.
        let has_stalls =
            has_fault(&[FaultKind::Stall, FaultKind::StallWrites, FaultKind::LeadStalled, FaultKind::RebuildStalled]);
        Self {
            clients: if is_large { 4 } else { dice.within(3, 10) },
            rest: if dice.one_in(3) && !is_large { dice.millis(1, 30) } else { dice.millis(30, 500) },
            timeout: dice.millis(800, 5000),
            lock_ttl: if dice.one_in(2) { dice.millis(20, 200) } else { dice.millis(200, 2000) },
            gc: GcConfig { life_time, history_bytes: 16 << 10, ..GcConfig::default() },
            foreign: *dice.pick(&[None, Some(Style::Rust), Some(Style::Go)]),
            jobs,
            long_values_one_in: *dice.pick(&[2, 8, 32]),
            late_writes_one_in: 16,
            long_transactions_one_in: if is_large { u64::MAX } else { *dice.pick(&[30, 200]) },
            invented_lead: Duration::from_secs(if has_jumps || dice.one_in(4) || has_stalls { 300 } else { 8 }),
            mishaps: *dice.pick(&[0, 10, 40, 120]),
            deaths: *dice.pick(&[0, 3, 10, 30]),
            stalls: if is_large { 0 } else { *dice.pick(&[0, 1, 5]) },
            lock_bounds: draw_lock_bounds(dice),
            has_slow_holders,
            reads_at_replicas: false,
        }
    }

    /// The same with reads at replicas.
    pub(crate) fn with_replicas(mut self) -> Self {
        self.jobs.extend([Job::ReadStale; 30]);
        Self { reads_at_replicas: true, ..self }
    }

    /// No clients and no mishaps.
    pub(crate) fn none(gc: GcConfig) -> Self {
        let mix = Self::draw(Profile::Calm, &mut Dice::fork(0, "mix", 0));
        Self {
            clients: 0,
            gc,
            late_writes_one_in: 1,
            mishaps: 0,
            deaths: 0,
            stalls: 0,
            lock_bounds: LockBounds::default(),
            ..mix
        }
    }
}

/// In half of the runs one bound has room for at most two locks. A tenure without an index keeps no lock in memory.
fn draw_lock_bounds(dice: &mut Dice) -> LockBounds {
    let usual = LockBounds::default();
    let small = *dice.pick(&[0, 100, 200, 200, 200, 400]);
    match dice.below(8) {
        0 => LockBounds { region_index_bytes: small, ..usual },
        1 => LockBounds { store_index_bytes: small, ..usual },
        2 => LockBounds { region_unstored_bytes: small, ..usual },
        3 => LockBounds { store_unstored_bytes: small, ..usual },
        _ => usual,
    }
}
