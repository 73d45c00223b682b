//! A request at a follower (V9). The store promises the layer only that the data are complete for the range that the
//! request names. The layer decides whether they are new enough.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::sync::Arc;

use layer::slow::Phase;
use parking_lot::RwLock;
use region::{GrantResponder, Input, RangeGuard, Read, ReadGrant, Request, Tenure};
use types::{RegionId, RequestHeader, StoreId, planted};

use super::{Claiming, Layers, Running, Task, TenureState};

type State = Arc<TenureState<Claiming>>;

/// The layer's memory for each range guard under which this store has served as a follower.
#[derive(Default)]
pub(in crate::layers) struct Replicas(RwLock<Table>);

#[derive(Default)]
struct Table {
    states: BTreeMap<RegionId, State>,
    /// With more states, those that have ended are dropped. So the table has at most twice the most regions that the
    /// store has had.
    clean_above: usize,
}

impl Replicas {
    /// The state for a request, if the region's machine would accept the header. The machine names the error in all
    /// other cases.
    fn find(&self, header: &RequestHeader, store: StoreId) -> Option<State> {
        let state = self.0.read().states.get(&header.region_id).cloned()?;
        let region = state.region();
        let is_same_range = header.epoch.version == region.epoch.version || planted!("statement-survives-absorb");
        let is_same_peer = header.peer_id.is_none_or(|id| region.peer_on(store).is_some_and(|peer| peer.id == id));
        (is_same_range && is_same_peer && !state.has_ended()).then_some(state)
    }

    /// The state for a range guard; `None` if the guard has ended. A region has one range guard at a time.
    fn open(&self, range_guard: RangeGuard, make: impl FnOnce(Tenure) -> State) -> Option<State> {
        let region = range_guard.descriptor.id;
        let fresh = make(Tenure::of_replica(range_guard));
        let mut table = self.0.write();
        let present = table.states.get(&region).filter(|state| !state.has_ended()).cloned();
        // After the look: a guard that lasts now has lasted then, so the present state is its own.
        if fresh.has_ended() {
            return None;
        }
        let state = present.unwrap_or(fresh);
        table.states.insert(region, Arc::clone(&state));
        if table.states.len() > table.clean_above {
            table.states.retain(|_, state| !state.has_ended());
            table.clean_above = 2 * table.states.len();
        }
        Some(state)
    }
}

impl Task {
    /// Goes on under the range guard of an earlier request, or asks the region's machine for one.
    pub(super) fn confirm_replica(self: Box<Self>, layers: &Layers) {
        match layers.replicas.find(&self.header, layers.env.ident.store) {
            Some(tenure) => Running { task: self, tenure, sleeper: OnceCell::new() }.declare(layers, false),
            None => self.after_catch_up(layers, Self::enter_replica),
        }
    }

    /// A follower then names its leader, and a leader without a lease serves the request.
    pub(super) fn leave_to_leader(mut self: Box<Self>, layers: &Layers) {
        self.needs_leader = true;
        self.start_anew(layers);
    }

    fn enter_replica(self: Box<Self>, layers: &Layers, grant: ReadGrant) {
        if let Some(tenure) = grant.tenure {
            return self.enter(layers, &tenure);
        }
        let make = |tenure: Tenure| {
            let memory = self.work.begin_replica(tenure.descriptor());
            Arc::new(TenureState::new(tenure, memory, layers.regions.flows().open(self.header.region_id)))
        };
        match layers.replicas.open(grant.range_guard, make) {
            Some(tenure) => Running { task: self, tenure, sleeper: OnceCell::new() }.declare(layers, true),
            None => self.restart(layers),
        }
    }

    /// Goes on at a worker, when this store has applied all that the region has committed by now (V6).
    fn after_catch_up(
        mut self: Box<Self>,
        layers: &Layers,
        go_on: impl FnOnce(Box<Self>, &Layers, ReadGrant) + Send + 'static,
    ) {
        let header = self.header;
        self.mark(layers, Phase::Leader);
        let responder = GrantResponder::new(move |granted| {
            let Some(layers) = self.layers.upgrade() else { return };
            match granted {
                Ok(grant) => layers.run_soon(move |layers| go_on(self, layers, grant)),
                Err(error) => self.finish(&layers, Err(error)),
            }
        });
        layers.router.ask(header.region_id, Input::Request(Request::ReplicaRead(Read { header, responder })));
    }
}

impl Running {
    /// Declares again after a catch-up. The layer drops the answer that it has begun.
    pub(super) fn catch_up(self, layers: &Layers) {
        let Self { task, tenure, sleeper } = self;
        task.answer.take();
        task.after_catch_up(layers, |task, layers, _| Self { task, tenure, sleeper }.declare(layers, true));
    }
}
