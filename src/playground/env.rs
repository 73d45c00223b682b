//! What the playground needs of its process, and work that ends early when the process shall end.

use slog::Logger;
use tokio::runtime::Handle;

use super::error::PlaygroundError;
use crate::commands::signals::Signals;

/// What the playground needs of its process.
#[derive(Clone)]
pub struct PlaygroundEnv {
    /// Runs clients.
    pub runtime: Handle,
    /// Told when the process shall end.
    pub signals: Signals,
    /// The log.
    pub logger: Logger,
    /// The level of that log, which all nodes share.
    pub log_level: observe::LevelControl,
}

impl PlaygroundEnv {
    /// Fails once the process shall end.
    ///
    /// # Errors
    /// [`PlaygroundError::Interrupted`].
    pub fn check_signals(&self) -> Result<(), PlaygroundError> {
        self.signals.received().map_or(Ok(()), |name| Err(PlaygroundError::Interrupted(name)))
    }

    /// Blocks until `work` is done, or until the process shall end.
    ///
    /// # Errors
    /// [`PlaygroundError::Interrupted`].
    pub fn wait<T>(&self, work: impl Future<Output = T>) -> Result<T, PlaygroundError> {
        self.runtime.block_on(async {
            tokio::select! {
                done = work => Ok(done),
                name = self.signals.wait() => Err(PlaygroundError::Interrupted(name)),
            }
        })
    }
}
