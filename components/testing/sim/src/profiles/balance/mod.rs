//! The checkers `swings` and `rest`, and the profile `balance` (B1 to B5, B7).
//!
//! Invariants:
//! - The checkers compute scores and bands with their own code. They read the coordinator's reports, operators and settings,
//!   and never its scores or its reasons.
//! - Outside of the profile `balance` nothing here plans an event or changes a message, so a seed runs the same without it.
//!
//! Reading order: `model` gives regions and disks their sizes, and `scores` has the rule for one move. `swings` judges each
//! move of a balancer. `steady` is a cluster without processes, `forecast` runs a copy of placement against it, and `rest`
//! judges the outcome. `scene` has the changes that the profile `balance` makes.

mod forecast;
mod model;
mod rest;
mod scene;
mod scores;
mod steady;
mod swings;

use std::sync::Arc;

use node::agent::Call;
use parking_lot::Mutex;
pub(crate) use scene::prepare;

use self::model::Model;
use self::scene::Scene;
use self::swings::Swings;
use crate::node::coordinator_node::ToCoordinator;
use crate::simulation::Simulation;

/// The state of both checkers.
#[derive(Default)]
pub(crate) struct Balance {
    /// Only in the profile `balance`.
    model: Option<Model>,
    /// Only in the profile `balance`, until it has begun.
    scene: Option<Scene>,
    /// Shared with the processes of hosted coordinators, which tick by themselves.
    swings: Arc<Mutex<Swings>>,
}

impl Simulation {
    /// A store's message leaves for the coordinator. The model writes its figures into the heartbeats.
    pub(crate) fn model_heartbeat(&mut self, at: usize, message: &mut ToCoordinator) {
        let Balance { model, swings, .. } = &mut self.balance;
        match (message, model) {
            (ToCoordinator::RegionHeartbeat { heartbeat, .. }, Some(model)) => model.write_region(heartbeat),
            (ToCoordinator::Call { call: Call::StoreHeartbeat { stats, .. }, .. }, model) => {
                if let Some((model, running)) = model.as_ref().zip(self.nodes[at].running()) {
                    let views = running.stepper.handle().regions();
                    model.write_store(stats, model.bytes(views.iter().map(|view| &*view.descriptor)));
                }
                swings.lock().hear(stats);
            }
            _ => {}
        }
    }
}
