//! What a layer sees of its whole store, beside the turns of its requests: apply's writes, the cover (the ranges under
//! a valid leader lease), and the read workers.

use std::sync::{Arc, Weak};

use engine::{StateOp, StateRead};
use types::{KeyRange, RequestError, StoreId};

/// Hears of each change of a store's data, at leaders and followers (W9). The methods run on the threads that write. So
/// they must be short, and must not wait.
pub trait Tap: Send + Sync {
    /// Apply has written a batch of any regions and column families, and has not answered yet.
    fn written(&self, changes: &[StateOp]);

    /// The keys of a range have changed without apply: by a snapshot, a recovery or the removal of a peer. The engine
    /// has the new data, and no peer serves them yet.
    fn replaced(&self, range: &KeyRange);
}

/// The ranges that a store leads with a tenure and a read lease that holds (W6). The cover begins empty.
pub trait Cover: Send {
    /// Brings the cover up to this moment. The time depends on the number of changes, and not on the number of regions.
    fn advance(&mut self) -> CoverChanges;
}

/// What has happened since the last [`Cover::advance`]. A range that has got another read lease is in both lists.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CoverChanges {
    /// The ranges that have left the cover.
    pub left: Vec<KeyRange>,
    /// The ranges that have joined the cover afterwards.
    pub joined: Vec<KeyRange>,
}

/// Counts one part of an answer with its bytes, like [`Turn::take_room`](crate::Turn::take_room).
pub type Room = Box<dyn FnMut(usize) -> Result<(), RequestError> + Send>;

/// A layer's own store. This handle does not keep the store open.
pub trait Local: Send + Sync {
    /// Feeds a tap for as long as it lives. Each write is in a snapshot that is taken after this call, or reaches the
    /// tap.
    fn tap(&self, tap: Weak<dyn Tap>);

    /// Follows the cover until the result is dropped. A store has one cover at a time.
    fn cover(&self) -> Box<dyn Cover>;

    /// A snapshot of all regions; `None` if the store does not serve. It has the whole data of a range that is in the
    /// cover before and after this call (V1).
    fn snapshot(&self) -> Option<Arc<dyn StateRead>>;

    /// Tells the store that a read of such a snapshot has failed. True if a file is the cause: the store then gives
    /// these keys to other leaders, so the request is worth another try (H1).
    fn report_unreadable(&self, _keys: &KeyRange, _error: &engine::EngineError) -> bool {
        false
    }

    /// Has a read worker do a job, never within this call. The caller bounds the number of its jobs. A store that stops
    /// drops them.
    fn run(&self, is_long: bool, job: Box<dyn FnOnce() + Send>);

    /// Does a job of at most so many keys within this call, if the store allows such a read on this thread (V8).
    /// Otherwise a read worker does the job.
    fn run_here(&self, _keys: usize, job: Box<dyn FnOnce() + Send>) {
        self.run(false, job);
    }

    /// The range of the store's region that holds a stored key.
    fn region_at(&self, key: &[u8]) -> Option<KeyRange>;

    /// The stores with a member of this store's regions in a range. For a range of many regions there may be further
    /// stores.
    fn stores_in(&self, range: &KeyRange) -> Vec<StoreId>;
}
