//! A writer that has waited with its latches goes on like a reader (N3).

use std::sync::Arc;

use layer::latches::{Claim, Ticket};
use layer::slow::Phase;
use region::{GrantResponder, Input, Read, Request};
use types::planted;

use super::{Claiming, Holding, Running};
use crate::layers::Layers;

impl Running {
    /// Declares a read, and waits for the other writers of its rows (T4).
    pub(super) fn read_with(mut self, layers: &Layers, own: Ticket) {
        let claim = Claim::from(self.task.work.declare(&*self.tenure.memory));
        let tenure = Arc::clone(&self.tenure);
        let granted = tenure.latches.lock().read_as(own, &claim.clone(), Claiming { running: self, claim });
        if let Some(granted) = granted {
            Holding::from(granted).begin(layers);
        }
    }
}

impl Holding {
    /// Has a lease or a quorum confirm the leadership (T5). The check after the snapshot shows that the tenure is still
    /// the same.
    pub(super) fn confirm_again(mut self, layers: &Layers) {
        let header = self.running.task.header;
        if layers.reads.leased_for(&header).is_some() || planted!("group-unconfirmed") {
            return self.begin(layers);
        }
        self.running.task.mark(layers, Phase::Leader);
        let responder = GrantResponder::new(move |granted| {
            let Some(layers) = self.running.task.layers.upgrade() else { return };
            match granted {
                Ok(_) => layers.run_soon(move |layers| self.begin(layers)),
                Err(error) => self.release(&layers).task.finish(&layers, Err(error)),
            }
        });
        layers.router.ask(header.region_id, Input::Request(Request::Read(Read { header, responder })));
    }
}
