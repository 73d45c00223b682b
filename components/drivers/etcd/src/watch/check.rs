//! The reads of Compact's record that new watchers share (E19).

use std::sync::Arc;

use futures::FutureExt;
use futures::channel::oneshot;
use futures::future::Shared;
use parking_lot::Mutex;
use types::{Timestamp, planted};

use crate::context::Context;
use crate::error::Error;
use crate::records::{self, COMPACTED};
use crate::turns::Turns;

/// Gives the revision of the last Compact.
pub type Check = Shared<oneshot::Receiver<Result<i64, Error>>>;

/// At most one read is on its way, and one more waits for it.
pub struct Checks {
    context: Arc<Context>,
    /// The read that has not left yet.
    next: Mutex<Option<Check>>,
    turns: Turns<()>,
}

impl Checks {
    pub fn new(context: Arc<Context>) -> Arc<Self> {
        Arc::new(Self { context, next: Mutex::default(), turns: Turns::new() })
    }

    /// A read that leaves after this call. So it shows each Compact that has returned.
    pub fn join(self: &Arc<Self>) -> Check {
        let start = || {
            let (sender, check) = oneshot::channel();
            let checks = Arc::clone(self);
            // A task: a stream that is not read must not hold up the others.
            self.context.host().spawn(async move { drop(sender.send(checks.read().await)) });
            check.shared()
        };
        self.next.lock().get_or_insert_with(start).clone()
    }

    async fn read(&self) -> Result<i64, Error> {
        let _turn = self.turns.wait(()).await;
        // Before the read leaves: it may miss a Compact that a later caller has seen.
        if !planted!("compacted-cached") {
            *self.next.lock() = None;
        }
        // The newest value of one key needs no timestamp.
        Ok(records::compacted(self.context.client().snapshot(Timestamp::MAX).get(COMPACTED).await?))
    }
}
