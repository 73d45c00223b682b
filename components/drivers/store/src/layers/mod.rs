//! Runs the requests of a [layer] at the leaders of their regions (T1 to T7, T27).
//!
//! A request goes round these steps until it is answered:
//!
//! 1. A lease or a quorum confirms the region's tenure, as for a read (T5). Between two tenures the request waits in
//!    the machine.
//! 2. The layer declares, and the request waits for the tenure's latches (T3, T4).
//! 3. The store takes a snapshot and checks the tenure (V1). The layer evaluates.
//! 4. A batch is proposed under the tenure (T2). Only its outcome frees the latches.
//!
//! A follower serves a read that the layer allows in the same steps, under its range guard in the place of a tenure
//! (V9).
//!
//! Invariants:
//! - Each request is answered exactly once, and the number of unanswered requests has a bound.
//! - A request that has waited continues on a read worker. No layer evaluates on a poller (T6).
//! - A waiting request does not keep the store open.
//!
//! Reading order: `work`, `tenure`, `sleeper`, this file with `remembered`, `task` with `replica`, `handover`; then
//! `cover` and `local`.

mod cover;
mod handover;
mod local;
mod remembered;
mod sleeper;
mod task;
mod tenure;
mod work;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use layer::slow::SlowLog;
use layer::{Call, Local, RowOf};
use parking_lot::{Mutex, RwLock};
use region::Tenure;
use types::range::HexKey;
use types::{ClusterKind, RegionId, RequestError, Responder, planted};

pub(crate) use self::handover::Handover;
use self::handover::MakeHandover;
use self::local::LocalStore;
use self::sleeper::Sleepers;
use self::task::{Claiming, Replicas};
pub(crate) use self::work::{Typed, Work};
use crate::env::Env;
use crate::peer::Router;
use crate::reads::Reads;
use crate::regions::Regions;

type TenureState = tenure::TenureState<Claiming>;

/// Serves a call whose request and answer are in the layer's encoding.
pub(crate) type ServeEncoded = Box<dyn Fn(Call<Bytes>, Responder<Result<Bytes, RequestError>>) + Send + Sync>;

/// The store's one layer, without its types.
pub(crate) struct Attached {
    pub(crate) row_of: RowOf,
    pub(crate) is_costly_border: fn(&[u8]) -> bool,
    pub(crate) encoded: ServeEncoded,
    pub(crate) make_handover: MakeHandover,
}

/// Tenures that one tick looks at, to end their waits and free their memory.
const TENURES_PER_TICK: usize = 256;

/// The tenures of a store that have had a request, and the requests that wait.
pub(crate) struct Layers {
    this: Weak<Self>,
    env: Arc<Env>,
    regions: Arc<Regions>,
    router: Arc<Router>,
    reads: Arc<Reads>,
    attached: OnceLock<Attached>,
    pub(crate) slow_log: OnceLock<Arc<SlowLog>>,
    tenures: RwLock<BTreeMap<RegionId, Arc<TenureState>>>,
    /// The region at which the next tick begins to look.
    cursor: Mutex<RegionId>,
    replicas: Replicas,
    sleepers: Sleepers,
    /// Unanswered requests.
    count: Arc<AtomicUsize>,
}

impl Layers {
    pub(crate) fn new(env: &Arc<Env>, regions: &Arc<Regions>, router: &Arc<Router>, reads: &Arc<Reads>) -> Arc<Self> {
        Arc::new_cyclic(|this| Self {
            this: this.clone(),
            env: Arc::clone(env),
            regions: Arc::clone(regions),
            router: Arc::clone(router),
            reads: Arc::clone(reads),
            attached: OnceLock::new(),
            slow_log: OnceLock::new(),
            tenures: RwLock::default(),
            cursor: Mutex::default(),
            replicas: Replicas::default(),
            sleepers: Sleepers::new(),
            count: Arc::default(),
        })
    }

    /// Takes the store's one layer.
    pub(crate) fn attach(&self, layer: Attached) {
        assert!(self.attached.set(layer).is_ok(), "a store has one layer");
    }

    /// The store as its layer sees it.
    pub(crate) fn local(&self) -> Arc<dyn Local> {
        Arc::new(LocalStore(self.this.clone()))
    }

    /// The entrance for encoded calls, once the store has its layer.
    pub(crate) fn encoded(&self) -> Option<&ServeEncoded> {
        self.attached.get().map(|layer| &layer.encoded)
    }

    fn row_of(&self) -> Option<RowOf> {
        self.attached.get().map(|layer| layer.row_of)
    }

    /// See [`StoreHandle::border`](crate::StoreHandle::border).
    pub(crate) fn border(&self, key: &Bytes) -> Option<Bytes> {
        if planted!("border-inside-row") {
            return Some(key.clone());
        }
        if self.env.kind.get() == ClusterKind::Raw {
            return Some(key.clone());
        }
        self.row_of()?(key).map(|row| key.slice(..row.len()))
    }

    /// See [`Layer::is_costly_border`](layer::Layer::is_costly_border). Raw keys have no such border.
    pub(crate) fn is_costly_border(&self, row: &[u8]) -> bool {
        self.env.kind.get() != ClusterKind::Raw
            && self.attached.get().is_some_and(|layer| (layer.is_costly_border)(row))
    }

    /// Checks that a region may be split at a key (T7).
    pub(crate) fn check_border(&self, key: &Bytes) -> Result<(), RequestError> {
        if self.border(key).as_ref() == Some(key) {
            return Ok(());
        }
        if self.row_of().is_none() || self.env.kind.get() == ClusterKind::Open {
            return Err(RequestError::ServerIsBusy { reason: "the store does not know yet which keys may be borders" });
        }
        let key = HexKey(key);
        let kind = self.env.kind.get();
        Err(RequestError::Invalid { reason: format!("key {key} is no row of the layer `{kind}`: split at a row") })
    }

    /// The layer's memory of each tenure that has had a request, and goes on.
    pub(crate) fn memories(&self) -> Vec<(RegionId, Arc<work::Memory>)> {
        let tenures = self.tenures.read();
        let living = tenures.iter().filter(|(_, state)| !state.has_ended());
        living.map(|(region, state)| (*region, Arc::clone(&state.memory))).collect()
    }

    /// Ends the waits that are due, and those in tenures that have ended.
    pub(crate) fn tick(&self) {
        let now = self.env.clock.now();
        self.sleepers.tick(now);
        for state in self.next_ended() {
            let mut tenures = self.tenures.write();
            // The region's next tenure may have taken the place meanwhile.
            if tenures.get(&state.region().id).is_some_and(|present| Arc::ptr_eq(present, &state)) {
                tenures.remove(&state.region().id);
            }
            drop(tenures);
            self.close(&state);
        }
    }

    /// Drops all waiting requests. Their callers hear that no answer comes.
    pub(crate) fn stop(&self) {
        self.sleepers.stop();
        let tenures = std::mem::take(&mut *self.tenures.write());
        tenures.values().for_each(|state| drop(state.close()));
    }

    /// Those of the next tenures, in a round over all, that have ended.
    fn next_ended(&self) -> Vec<Arc<TenureState>> {
        let tenures = self.tenures.read();
        let mut cursor = self.cursor.lock();
        let mut next = tenures.range(*cursor..);
        let ended = next.by_ref().take(TENURES_PER_TICK).filter(|(_, state)| state.tenure.has_ended());
        let ended = ended.map(|(_, state)| Arc::clone(state)).collect();
        *cursor = next.next().map(|(region, _)| *region).unwrap_or_default();
        ended
    }

    /// The state of a tenure; `None` if the tenure has ended.
    fn tenure_state(&self, tenure: &Tenure, work: &dyn Work) -> Option<Arc<TenureState>> {
        remembered::state_of(tenure, || self.open_tenure(tenure, work))
    }

    /// The same from the table. The first request of a tenure adds the state.
    fn open_tenure(&self, tenure: &Tenure, work: &dyn Work) -> Option<Arc<TenureState>> {
        let region = tenure.descriptor().id;
        let present = |tenures: &BTreeMap<RegionId, Arc<TenureState>>| {
            tenures.get(&region).filter(|state| state.tenure.is(tenure)).cloned()
        };
        if let Some(state) = present(&self.tenures.read()) {
            return Some(state);
        }
        let memory = work.begin(tenure.descriptor(), tenure.term());
        let counters = self.regions.flows().open(region);
        let mut tenures = self.tenures.write();
        // Under the lock: a late request of an earlier tenure must not replace the state of the present one.
        if tenure.has_ended() {
            return None;
        }
        if let Some(state) = present(&tenures) {
            return Some(state);
        }
        let state = Arc::new(TenureState::new(tenure.clone(), memory, counters));
        let old = tenures.insert(region, Arc::clone(&state));
        drop(tenures);
        if let Some(old) = old {
            self.close(&old);
        }
        Some(state)
    }

    /// Lets the requests that wait for a tenure's latches start again.
    fn close(&self, state: &TenureState) {
        let waiting = state.close();
        // After the flag, and before a request with an unknown outcome ends: its batch may still be applied (W5, W6).
        self.regions.notices().post(state.region().id);
        waiting.into_iter().for_each(|waiting| waiting.restart(self));
    }

    /// Whether a tenure has ended, or is closed after an unknown outcome (T3).
    fn has_ended(&self, tenure: &Tenure) -> bool {
        let tenures = self.tenures.read();
        let state = tenures.get(&tenure.descriptor().id).filter(|state| state.tenure.is(tenure));
        state.map_or_else(|| tenure.has_ended(), |state| state.has_ended())
    }

    /// Counts one more unanswered request, unless there are too many.
    fn admit(&self) -> Option<Admission> {
        let admission = Admission(Arc::clone(&self.count));
        (self.count.fetch_add(1, Ordering::Relaxed) < self.env.config.reads.max_quick).then_some(admission)
    }

    /// Does a step of a request on a quick worker.
    fn run_soon(&self, step: impl FnOnce(&Self) + Send + 'static) {
        self.reads.run_soon(Box::new(self.job(step)));
    }

    /// A job for the read workers. It does nothing after the store's end.
    fn job<S: FnOnce(&Self) + Send + 'static>(&self, step: S) -> impl FnOnce() + Send + use<S> {
        let layers = self.this.clone();
        move || _ = layers.upgrade().map(|layers| step(&layers))
    }
}

impl Drop for Layers {
    /// A waiting request and its tenure's state hold each other.
    fn drop(&mut self) {
        self.stop();
    }
}

/// A request's place within the bound, until the request is dropped.
struct Admission(Arc<AtomicUsize>);

impl Drop for Admission {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}
