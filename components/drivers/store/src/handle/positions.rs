//! What stores tell each other about their logs before they exchange a message (H3).

use lease::Position;
use types::{StoreId, planted};

use super::StoreHandle;
use crate::error::StoreError;

impl StoreHandle {
    /// What this process has last heard of another store's log. A network gives it to
    /// [`check_position`](Self::check_position) of that store. Does not block.
    pub fn position_of(&self, store: StoreId) -> Option<Position> {
        self.parts.liveness.positions().of(store, self.instance_of(store)?, self.parts.env.clock.uptime())
    }

    /// Compares this store's log with what another store has heard of it. Returns false if the disk has gone back. The
    /// store has then marked its disk and stopped, and only then does the call block.
    pub fn check_position(&self, by: StoreId, told: &Position) -> bool {
        let positions = self.parts.liveness.positions();
        if !positions.has_gone_back(told, self.parts.env.clock.uptime()) || planted!("lost-tail-ignored") {
            return true;
        }
        let cause = format!(
            "store {by} has heard that its log was synced up to write {}, and it has opened at write {}",
            told.synced_to,
            positions.opened_at()
        );
        self.parts.supervisor.fail(StoreError::WentBack { store: self.ident().store, cause });
        false
    }
}
