//! The checkers `swings` and `rest`, and the profile `balance` (B1 to B5, B7).
//!
//! Invariants:
//! - The checkers compute scores and bands with their own code. They read the coordinator's reports, operators and
//!   settings, and never its scores or its reasons.
//! - Outside of the profile `balance` nothing here plans an event or changes a message, so a seed runs the same without
//!   it.
//!
//! Reading order: `model` gives regions and disks their sizes, and `scores` has the rule for one move. `swings` judges
//! each move of a balancer. `steady` is a cluster without processes, `forecast` runs a copy of placement against it,
//! and `rest` judges the outcome. `scene` has the changes that the profile `balance` makes.

mod forecast;
pub(crate) mod model;
mod rest;
pub(crate) mod scene;
mod scores;
pub(crate) mod steady;
mod swings;

use std::sync::Arc;

use metadata::View;
use node::agent::Call;
use parking_lot::Mutex;
use types::StoreId;

use self::model::Model;
use self::scene::Scene;
use self::swings::Swings;
use crate::node::Running;
use crate::node::coordinator_node::ToCoordinator;
use crate::world::CoordinatorTap;

/// The state of both checkers. Clones share the model and the checker `swings`.
#[derive(Clone, Default)]
pub(crate) struct Balance {
    /// Only in the profile `balance`.
    pub(crate) model: Arc<Mutex<Option<Model>>>,
    /// Only in the profile `balance`, until it has begun.
    pub(crate) scene: Option<Scene>,
    /// Shared with the processes of hosted coordinators, which tick by themselves.
    pub(crate) swings: Arc<Mutex<Swings>>,
}

impl CoordinatorTap for Balance {
    /// The model writes its figures into the heartbeats.
    fn pass(&self, store: Option<&Running>, message: &mut ToCoordinator) {
        match (message, &*self.model.lock()) {
            (ToCoordinator::RegionHeartbeat { heartbeat, .. }, Some(model)) => model.write_region(heartbeat),
            (ToCoordinator::Call { call: Call::StoreHeartbeat { stats, .. }, .. }, model) => {
                if let Some((model, running)) = model.as_ref().zip(store) {
                    let views = running.stepper.handle().regions();
                    model.write_store(stats, model.bytes(views.iter().map(|view| &*view.descriptor)));
                }
                self.swings.lock().hear(stats);
            }
            _ => {}
        }
    }

    fn after_tick(&self, host: StoreId) -> Box<dyn Fn(View<'_>) + Send + Sync> {
        Box::new(self.judge(Some(host)))
    }
}
