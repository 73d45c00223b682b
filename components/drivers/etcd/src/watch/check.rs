//! Reads the compacted revision for new watchers (E19).
//!
//! A watcher with a start revision gets no events until it is known that this revision is not compacted. Thousands of
//! watchers may resume at once, so they share these reads. No result is cached, because a Compact may have run at
//! another gateway.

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

/// A shared read. It completes with the revision of the last Compact.
pub type Check = Shared<oneshot::Receiver<Result<i64, Error>>>;

/// Batches the reads: at most one is in flight, and one more waits behind it.
pub struct Checks {
    context: Arc<Context>,
    /// The read that has not been sent yet. New callers share it.
    next: Mutex<Option<Check>>,
    turns: Turns<()>,
}

impl Checks {
    pub fn new(context: Arc<Context>) -> Arc<Self> {
        Arc::new(Self { context, next: Mutex::default(), turns: Turns::new() })
    }

    /// Returns a read that is sent after this call. So the read sees each Compact that has returned before this call.
    pub fn join(self: &Arc<Self>) -> Check {
        let start = || {
            let (sender, check) = oneshot::channel();
            let checks = Arc::clone(self);
            // The read runs in its own task. Otherwise a stream whose client does not read would block the others.
            self.context.host().spawn(async move { drop(sender.send(checks.read().await)) });
            check.shared()
        };
        self.next.lock().get_or_insert_with(start).clone()
    }

    async fn read(&self) -> Result<i64, Error> {
        let _turn = self.turns.wait(()).await;
        // Close this read to new callers before it is sent, because it could miss a Compact that returns before their
        // call. `planted!` switches on a deliberate bug for mutation tests, and is always false in production.
        if !planted!("compacted-cached") {
            *self.next.lock() = None;
        }
        // The newest value of one key needs no timestamp.
        Ok(records::compacted(self.context.client().snapshot(Timestamp::MAX).get(COMPACTED).await?))
    }
}
