//! The options of a follower, and its news.

use std::sync::Arc;
use std::time::Duration;

use types::Timestamp;

use crate::chunk;
use crate::create::BackupOptions;
use crate::error::{BackupError, Result};

const DAY: Duration = Duration::from_secs(24 * 3600);
/// A generation is renewed in time to have no more segments. A restore keeps their manifests in memory.
const MAX_SEGMENTS: u32 = 100_000;

/// The choices of a follower. Write `..Default::default()` behind the fields that you set.
#[derive(Clone)]
pub struct FollowOptions {
    /// The range, and how each base is made. Without `allow_range_deletes`, all stores must keep range deletes as
    /// versions.
    pub base: BackupOptions,
    /// Whether the follower ends when it has saved all commits that came before its call.
    pub once: bool,
    /// The time between two segments, from 100 ms to 30 s; 10 s by default.
    pub period: Duration,
    /// The age of a base at which the next generation begins; a day by default.
    pub renew: Duration,
    /// A generation is removed when a later whole one has begun so long ago. `None` by default, which keeps all.
    pub keep: Option<Duration>,
    /// How long the cluster keeps its history for a follower that saves nothing, from a minute to 30 days; a day by
    /// default.
    pub hold: Duration,
    /// Gets the follower's news. It must not block.
    pub events: Option<OnEvent>,
    /// The size at which a chunk is full. For tests.
    #[doc(hidden)]
    pub chunk_bytes: usize,
}

impl Default for FollowOptions {
    fn default() -> Self {
        Self {
            base: BackupOptions::default(),
            once: false,
            period: Duration::from_secs(10),
            renew: DAY,
            keep: None,
            hold: DAY,
            events: None,
            chunk_bytes: chunk::FULL_BYTES,
        }
    }
}

/// The news of a follower.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FollowEvent {
    /// The base of this new generation is being made.
    Began(String),
    /// A generation can be restored up to a timestamp.
    Saved {
        /// Its name.
        generation: String,
        /// The timestamp.
        until: Timestamp,
        /// The puts and deletes in the new segment.
        changes: u64,
    },
    /// This old generation is removed.
    Removed(String),
    /// Something has failed or is stuck. The follower goes on.
    Trouble(String),
}

/// Gets the news of a follower.
pub type OnEvent = Arc<dyn Fn(FollowEvent) + Send + Sync>;

impl FollowOptions {
    pub(crate) fn check(&self) -> Result<()> {
        let problem = if !(Duration::from_millis(100)..=Duration::from_secs(30)).contains(&self.period) {
            "the time between two segments must be from 100 ms to 30 s"
        } else if !(self.period..=3650 * DAY).contains(&self.renew) {
            "a generation must last from the time between two segments to ten years"
        } else if !(Duration::from_secs(60)..=30 * DAY).contains(&self.hold) {
            "the hold must last from a minute to 30 days"
        } else if !(1..=chunk::FULL_BYTES).contains(&self.chunk_bytes) {
            "a chunk must be full at 1 byte to 16 MiB"
        } else {
            return Ok(());
        };
        Err(BackupError::Usage(problem.to_owned()))
    }

    /// When the generation with this base is renewed.
    pub(crate) fn renewal(&self, base: Timestamp) -> Timestamp {
        base.plus(if self.once { self.renew } else { self.renew.min(self.period * MAX_SEGMENTS) })
    }

    pub(crate) fn tell(&self, event: FollowEvent) {
        if let Some(listener) = &self.events {
            listener(event);
        }
    }
}
