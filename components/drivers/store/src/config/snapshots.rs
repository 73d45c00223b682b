//! Settings of snapshots.

use snapshot::{BuildConfig, ReceptionConfig, SendConfig, TransferLimits};

/// Settings of a store's snapshots.
#[derive(Clone, Copy, Debug)]
pub struct SnapshotConfig {
    /// How many may be in flight.
    pub limits: TransferLimits,
    /// How they are built.
    pub build: BuildConfig,
    /// How they are sent.
    pub send: SendConfig,
    /// How they are received.
    pub receive: ReceptionConfig,
    /// Bytes a second that may go out, and as many that may come in; 0 for no bound.
    pub bytes_per_second: u64,
}

impl Default for SnapshotConfig {
    fn default() -> Self {
        Self {
            limits: TransferLimits::default(),
            build: BuildConfig::default(),
            send: SendConfig::default(),
            receive: ReceptionConfig::default(),
            bytes_per_second: 100 << 20,
        }
    }
}
