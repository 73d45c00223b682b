//! Handles data files that a store cannot read (H1, H2, H6).
//!
//! One bad block must not stop a whole store, nor fail requests that other replicas can serve. For example, a read at a
//! leader meets a bad checksum. The store notes the region's keys as an *unreadable range*, and answers "not leader". A
//! peer with unreadable keys is *damaged*, and transfers its leadership to a *whole* (undamaged) voter.
//!
//! The [`Scrubber`] then reads the file again. After a success it forgets the unreadable range. After repeated bad
//! checksums, or ten minutes of EIO at this file alone, it writes the file `DAMAGED`, and the coordinator has the store
//! replaced. The scrubber also *scrubs*: it verifies all files in turn, to find damage before a client does. A *quick*
//! scrub does that without pauses. The module `marks` has the files that outlast a restart, and says when they end.
//!
//! Invariants:
//! - An unreadable range belongs to keys, as a file does, and not to a region. So no split, merge or snapshot ends it.
//! - No compaction runs while a file is known to fail its checksum, or to give EIO. A compaction that meets the file
//!   would end all writes of its engine.

mod marks;
mod scrubber;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use engine::{Damage, DataFiles, EngineError, SectorWatch, Suspicion};
use layer::ReadError;
use parking_lot::Mutex;
use region::{Input, RegionStatus, Role, StoreInput};
use slog::error;
use types::{Instant, KeyRange, RegionDescriptor, RegionId, RequestError, Responder};

use self::marks::Mark;
pub(crate) use self::scrubber::Scrubber;
use crate::env::Env;
use crate::peer::Router;
use crate::regions::Regions;

/// The most unreadable ranges that a store tracks separately. The next failed read makes the whole store count as
/// unreadable.
const MAX_UNREADABLE_RANGES: usize = 64;

/// What a store knows about the health of its own files.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Soundness {
    /// The confirmed damage, as recorded in the file `DAMAGED`.
    pub damage: Option<Damage>,
    /// A failure that may be damage, while the store has no confirmed damage.
    pub suspicion: Option<Suspicion>,
    /// Whether the store has run without compactions ever since its start.
    pub is_held_since_start: bool,
    /// The regions whose replica here cannot be read, or could not a moment ago.
    pub unreadable: Vec<RegionId>,
    /// The error of the first failed read. It usually names the file.
    pub cause: Option<String>,
    /// The time since the start of this process's last complete scrub that found no damage. `None` without such a
    /// scrub, and while a file cannot be read.
    pub scrubbed_ago: Option<Duration>,
    /// The last error that kept the scrub from checking a file. Such an error does not mean that the file is damaged.
    pub scrub_error: Option<String>,
}

impl Soundness {
    /// Whether the store has damage, or suspects some. It runs no compaction then.
    pub const fn is_in_doubt(&self) -> bool {
        self.damage.is_some() || self.suspicion.is_some()
    }
}

/// How the file of an unreadable range fails.
#[derive(Clone, Copy, Debug)]
enum Symptom {
    /// The file has a bad checksum. The scrubber has seen that so often.
    Mismatches(u32),
    /// The file gives EIO.
    FailedRead(SectorWatch),
    /// The error says nothing about the file. For example, the process lacks file descriptors.
    Unclear,
}

impl Symptom {
    fn of(error: &EngineError) -> Self {
        if error.is_damaged_file() {
            Self::Mismatches(0)
        } else if error.is_failed_read() {
            Self::FailedRead(SectorWatch::default())
        } else {
            Self::Unclear
        }
    }
}

/// A range of keys that could not be read.
#[derive(Clone, Debug)]
struct UnreadableRange {
    /// The keys. `None` stands for the whole store, including the system region, which holds the coordinator's records.
    keys: Option<KeyRange>,
    cause: String,
    symptom: Symptom,
    /// When the scrubber reads the files again. `None` once the damage is recorded in `DAMAGED`.
    due: Option<Instant>,
}

#[derive(Debug, Default)]
struct State {
    unreadable_ranges: Vec<UnreadableRange>,
    /// The file `DAMAGED`.
    mark: Option<Mark>,
    /// The text of the file `READ_ERROR`.
    failed_read: Option<String>,
    is_held_since_start: bool,
    /// The bytes that the present scrub has not read yet.
    scrub_bytes_left: u64,
    /// The start of the last complete scrub that found no damage.
    clean_at: Option<Instant>,
    /// When a quick scrub was requested, if one runs now or comes next.
    quick_at: Option<Instant>,
    scrub_error: Option<String>,
}

/// The unreadable ranges of a store, and the state of its scrub.
pub(crate) struct Repair {
    env: Arc<Env>,
    regions: Arc<Regions>,
    router: Arc<Router>,
    /// Held while a thread changes the files of `marks`. It is taken before `state`.
    marking: Mutex<()>,
    state: Mutex<State>,
    /// Whether any range is unreadable. Each step of each region checks this, so it needs no lock.
    has_unreadable_ranges: AtomicBool,
}

/// Returns the keys that count as unreadable after a failed read of a region. For the system region this is `None`, the
/// whole store, because its records lie among the store's own records.
pub(crate) fn keys_of(region: &RegionDescriptor) -> Option<&KeyRange> {
    (!region.is_system()).then_some(&region.range)
}

impl UnreadableRange {
    fn covers(&self, keys: Option<&KeyRange>) -> bool {
        self.keys.as_ref().is_none_or(|marked| keys.is_some_and(|keys| marked.overlaps(keys)))
    }
}

impl Repair {
    pub(crate) fn new(env: &Arc<Env>, regions: &Arc<Regions>, router: &Arc<Router>) -> Self {
        let state = State::at_start(env);
        Self {
            env: Arc::clone(env),
            regions: Arc::clone(regions),
            router: Arc::clone(router),
            marking: Mutex::default(),
            has_unreadable_ranges: AtomicBool::new(!state.unreadable_ranges.is_empty()),
            state: Mutex::new(state),
        }
    }

    /// Returns whether a region has unreadable keys.
    #[inline]
    pub(crate) fn covers(&self, region: &RegionDescriptor) -> bool {
        self.has_unreadable_ranges.load(Ordering::Acquire)
            && self.state.lock().unreadable_ranges.iter().any(|range| range.covers(keys_of(region)))
    }

    /// Notes the keys of a failed read as unreadable, or with `None` the whole store. Returns false, and notes nothing,
    /// if the error is neither a corruption nor an IO error.
    pub(crate) fn mark(&self, keys: Option<&KeyRange>, error: &EngineError) -> bool {
        if !matches!(error, EngineError::Corruption { .. } | EngineError::Io { .. }) {
            return false;
        }
        if !self.state.lock().unreadable_ranges.iter().any(|range| range.covers(keys)) {
            self.add_unreadable_range(keys, error);
        }
        true
    }

    /// Like `mark`, for all keys of a region.
    pub(crate) fn mark_region(&self, region: &RegionDescriptor, error: &EngineError) -> bool {
        self.mark(keys_of(region), error)
    }

    /// Filters the result of background work on `keys`. If the work has met an unreadable file, notes the keys as
    /// unreadable and returns `None`, so that the store keeps running.
    ///
    /// # Errors
    /// Any other error of the work.
    pub(crate) fn bear<T>(&self, keys: Option<&KeyRange>, result: engine::Result<T>) -> engine::Result<Option<T>> {
        match result {
            Err(error) if self.mark(keys, &error) => Ok(None),
            other => other.map(Some),
        }
    }

    /// Answers a request whose read has failed. The answer is "not leader" if another replica can serve the request.
    pub(crate) fn refuse(
        &self,
        region: RegionId,
        error: ReadError,
        respond: impl FnOnce(RequestError) + Send + 'static,
    ) {
        let ReadError::Engine(error) = error else { return respond(error.into()) };
        let Some(view) = self.regions.table().get(region) else {
            return respond(RequestError::RegionNotFound { region });
        };
        if !self.mark_region(&view.descriptor, &error) {
            error!(self.env.logger, "the state engine cannot be read";
                "region_id" => region.0, "code" => error.code().0, "error" => %error);
            return respond(ReadError::Engine(error).into());
        }
        let store = self.env.ident.store;
        let answer = move |status: Option<RegionStatus>| match status {
            Some(status) if status.role != Role::Leader => RequestError::NotLeader { region, leader: status.leader },
            Some(status) if !status.makes_way => {
                let (code, cause) = (error.code().0, error.cause());
                let reason = format!(
                    "the data cannot be read at store {store}, and no whole replica of region {region} can take over: \
                     {cause} ({code}); see `raftyard ctl health`"
                );
                RequestError::Invalid { reason }
            }
            _ => RequestError::NotLeader { region, leader: None },
        };
        // Ask the peer only after the keys are noted as unreadable. The peer learns of that before its next input, so
        // its status tells whether it hands the leadership over.
        self.router.ask(region, Input::Inspect(Responder::new(move |status| respond(answer(status)))));
    }

    /// See [`StoreHandle::soundness`](crate::StoreHandle::soundness).
    pub(crate) fn soundness(&self) -> Soundness {
        let has_unreadable_ranges = self.has_unreadable_ranges.load(Ordering::Acquire);
        let regions = if has_unreadable_ranges { self.regions.table().all() } else { Vec::new() };
        let unreadable = regions.iter().filter(|view| self.covers(&view.descriptor)).map(|view| view.descriptor.id);
        let unreadable = unreadable.collect();
        let state = self.state.lock();
        let clean_at = if has_unreadable_ranges { None } else { state.clean_at };
        let damage = state.confirmed_damage();
        Soundness {
            suspicion: state.suspicion(self.env.clock.now()).filter(|_| damage.is_none()),
            damage,
            is_held_since_start: state.is_held_since_start,
            unreadable,
            cause: state.unreadable_ranges.first().map(|range| range.cause.clone()),
            scrubbed_ago: clean_at.map(|began| self.env.clock.now().since(began)),
            scrub_error: state.scrub_error.clone(),
        }
    }

    /// See [`StoreHandle::scrub_within`](crate::StoreHandle::scrub_within).
    pub(crate) fn scrub_within(&self, age: Duration) {
        let now = self.env.clock.now();
        let mut state = self.state.lock();
        let is_recent = |began: Option<Instant>| began.is_some_and(|began| now.since(began) <= age);
        // A store with unreadable ranges cannot pass a scrub, and would read all its files again and again.
        if !is_recent(state.clean_at) && !is_recent(state.quick_at) && state.unreadable_ranges.is_empty() {
            state.quick_at = Some(now);
        }
    }

    fn add_unreadable_range(&self, keys: Option<&KeyRange>, error: &EngineError) {
        let mut state = self.state.lock();
        if state.unreadable_ranges.len() > MAX_UNREADABLE_RANGES {
            return;
        }
        let keys = if state.unreadable_ranges.len() < MAX_UNREADABLE_RANGES { keys.cloned() } else { None };
        error!(self.env.logger, "a file cannot be read: whole replicas take over";
            "keys" => keys.as_ref().map(ToString::to_string), "code" => error.code().0, "cause" => error.cause());
        state.unreadable_ranges.push(UnreadableRange {
            keys,
            cause: error.cause(),
            symptom: Symptom::of(error),
            due: Some(self.env.clock.now()),
        });
        self.has_unreadable_ranges.store(true, Ordering::Release);
        drop(state);
        // Wake the affected leaders, which may be hibernating. A follower learns of the damage with its next input.
        let led = self.regions.table().led().into_iter().filter_map(|region| self.regions.table().get(region));
        for view in led.filter(|view| self.covers(&view.descriptor)) {
            self.router.force_send(view.descriptor.id, Input::Store(StoreInput::Damaged(true)));
        }
    }

    fn retain_unreadable_ranges(&self, state: &mut State, keeps: impl FnMut(&UnreadableRange) -> bool) {
        state.unreadable_ranges.retain(keeps);
        self.has_unreadable_ranges.store(!state.unreadable_ranges.is_empty(), Ordering::Release);
    }
}

/// Returns the data files of the log engine and of the state engine.
fn engines(env: &Env) -> impl Iterator<Item = &dyn DataFiles> {
    env.engines.log.data_files().into_iter().chain(env.engines.state.data_files())
}
