//! The section `[gc]`.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::ConfigError;

const MAX_LIFE_TIME: Duration = Duration::from_secs(365 * 24 * 3600);

/// The collection of old versions (T19, T20).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub struct GcConfig {
    /// How long a transaction can read its snapshot.
    #[serde(rename = "life-time")]
    pub life_time_ms: u64,
    /// Whether the stores advance the safe points.
    pub walks: Walks,
}

/// Whether the stores resolve old locks and advance the safe points.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Walks {
    /// They do, except under pd-server.
    Auto,
    /// They do.
    On,
    /// An application does.
    Off,
}

impl Default for GcConfig {
    fn default() -> Self {
        Self { life_time_ms: txn::GcConfig::default().life_time.as_secs() * 1000, walks: Walks::Auto }
    }
}

impl GcConfig {
    /// The life time.
    pub const fn life_time(&self) -> Duration {
        Duration::from_millis(self.life_time_ms)
    }

    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        let life_time = self.life_time();
        let least = txn::GcConfig::MIN_LIFE_TIME;
        if (least..=MAX_LIFE_TIME).contains(&life_time) {
            return Ok(());
        }
        let problem = format!("is {life_time:?}, must be {least:?} to a year; write it with a unit, such as \"10m\"");
        Err(ConfigError::value("gc.life-time", problem))
    }
}
