//! Runs *walks*, which are the passes over a store's keys for `ctl du`. Walks run one at a time, outside of the threads
//! of requests, and only while the caller waits.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, sync_channel};
use std::time::{Duration, Instant};

use tokio::sync::Mutex;
use tokio::task::{JoinError, spawn_blocking};
use tokio::time::timeout;

/// A walk waits at most this time for the walk before it.
const TURN_TIMEOUT: Duration = Duration::from_secs(1);

/// A walk works for at least this time, and then rests as long as it has worked.
const SLICE: Duration = Duration::from_millis(10);

/// Why a walk has no result.
#[derive(Debug, thiserror::Error)]
pub enum WalkError {
    /// Another walk runs.
    #[error("another `du` runs in this store: wait for its end, or stop it")]
    Busy,
    /// No caller waits for the result.
    #[error("the caller has left")]
    Abandoned,
    /// The engine has failed.
    #[error(transparent)]
    Engine(#[from] engine::EngineError),
    /// An MVCC record cannot be decoded.
    #[error(transparent)]
    Record(#[from] types::codec::DecodeError),
    /// The process stops.
    #[error(transparent)]
    Stopped(#[from] JoinError),
}

/// Keeps a walk to half of a thread's time, and ends the walk when its caller leaves.
pub struct Pace {
    caller: Receiver<()>,
    rested_at: Instant,
}

impl Pace {
    pub(super) fn new(caller: Receiver<()>) -> Self {
        Self { caller, rested_at: Instant::now() }
    }

    pub(super) fn step(&mut self) -> Result<(), WalkError> {
        let worked = self.rested_at.elapsed();
        if worked >= SLICE {
            let Err(RecvTimeoutError::Timeout) = self.caller.recv_timeout(worked) else {
                return Err(WalkError::Abandoned);
            };
            self.rested_at = Instant::now();
        }
        Ok(())
    }
}

/// Runs one walk at a time.
#[derive(Default)]
pub struct Walker(Arc<Mutex<()>>);

impl Walker {
    /// Runs a walk on a thread that may block. The walk ends when this future is dropped.
    ///
    /// # Errors
    /// `Busy`, and those of the walk.
    pub async fn run<T: Send + 'static>(
        &self,
        walk: impl FnOnce(&mut Pace) -> Result<T, WalkError> + Send + 'static,
    ) -> Result<T, WalkError> {
        let turn = timeout(TURN_TIMEOUT, Arc::clone(&self.0).lock_owned()).await.map_err(|_| WalkError::Busy)?;
        let (_waits, caller) = sync_channel(0);
        spawn_blocking(move || {
            let _turn = turn;
            walk(&mut Pace::new(caller))
        })
        .await?
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    /// The test's runtime has one thread, so the test would hang if the endless walk ran on it.
    #[tokio::test]
    async fn a_walk_keeps_others_out_until_its_caller_leaves() {
        let walker = Walker::default();
        let mut endless = Box::pin(walker.run::<()>(|pace| {
            loop {
                pace.step()?;
            }
        }));
        assert!(endless.as_mut().now_or_never().is_none());
        assert!(matches!(walker.run(|_| Ok(())).await, Err(WalkError::Busy)));
        drop(endless);
        assert!(timeout(Duration::from_secs(60), walker.0.lock()).await.is_ok());
    }
}
