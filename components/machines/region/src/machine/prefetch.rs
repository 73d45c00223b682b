//! The memory that the steps of a write read, for a driver that knows which region comes next.

use types::prefetch;

use super::Region;

impl Region {
    /// Asks the processor for the values that the machine's fields point to. The fields themselves should be loaded by
    /// now.
    pub fn prefetch_parts(&self) {
        prefetch::value(&**self.core.descriptor());
        self.core.storage().prefetch();
        self.log.prefetch();
        if let Some(leader) = &self.leader {
            prefetch::value(&**leader);
            self.requests.prefetch();
        }
    }

    /// The same one pointer further, some time after [`prefetch_parts`](Self::prefetch_parts).
    pub fn prefetch_members(&self) {
        prefetch::value(&*self.core.descriptor().peers);
        self.log.prefetch_messages();
        if let Some(leader) = &self.leader {
            leader.lease.prefetch();
            self.core.raft().prs().iter().for_each(|(_, progress)| prefetch::value(progress));
        }
    }
}
