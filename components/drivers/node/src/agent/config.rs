//! The agent's settings.

use std::time::Duration;

use store::SplitConfig;

/// When the agent reports, and what it must know of its store's settings.
#[derive(Clone, Copy, Debug)]
pub struct AgentConfig {
    /// The time between two regular heartbeats of a region. Not zero.
    pub region_interval: Duration,
    /// The time between two heartbeats of the store. Not zero.
    pub store_interval: Duration,
    /// How long a member must have been silent to be down.
    pub max_peer_down: Duration,
    /// The time between two consistency checks, each of one region. Zero for no checks.
    pub consistency_interval: Duration,
    /// The length of a raft tick.
    pub tick: Duration,
    /// The election timeout in ticks.
    pub election_ticks: u32,
    /// When the store splits a region by itself.
    pub split: SplitConfig,
    /// When the process was started, in seconds since the Unix epoch.
    pub started_unix_s: u64,
}

impl AgentConfig {
    /// The shortest time without a leader after which a member campaigns.
    pub(super) fn election_timeout(&self) -> Duration {
        self.tick * (self.election_ticks + 1)
    }
}
