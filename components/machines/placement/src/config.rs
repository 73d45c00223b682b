//! What may be tuned, under the names that pd-server uses.

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;
use std::time::Duration;

/// Most replicas of a region; more cost more than they protect.
pub const MAX_REPLICAS: usize = 7;

/// Most levels of location.
pub const MAX_LOCATION_LEVELS: usize = 8;

/// Most bytes of all names of levels together.
const MAX_LABEL_BYTES: usize = 1 << 10;

/// The value of a limit that does not hold. No setting can have it.
pub(crate) const UNLIMITED: u64 = u64::MAX;

/// A setting was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// There is no such setting.
    #[error("there is no setting {name:?}; the settings are {known}", known = SETTINGS.join(", "))]
    Unknown {
        /// What was asked for.
        name: String,
    },
    /// The value makes no sense.
    #[error("setting {name} cannot be {value:?}: {expected}")]
    Value {
        /// The setting.
        name: &'static str,
        /// The value.
        value: String,
        /// What would be right.
        expected: String,
    },
}

/// Defines the settings. A row has the name, the field with its default, and the method of [`Text`] that reads a value.
macro_rules! settings {
    ($($(#[$doc:meta])* $name:literal => $field:ident: $type:ty = $default:expr, $read:ident($($bounds:expr)?);)+) => {
        /// The names of all settings.
        pub const SETTINGS: [&str; [$($name),+].len()] = [$($name),+];

        /// How regions are placed.
        #[derive(Clone, Debug, PartialEq, Eq)]
        pub struct PlacementConfig {
            $($(#[$doc])* pub $field: $type,)+
        }

        impl Default for PlacementConfig {
            fn default() -> Self {
                Self { $($field: $default,)+ }
            }
        }

        impl PlacementConfig {
            /// A setting's text, which [`set`](Self::set) takes.
            pub fn get(&self, name: &str) -> Option<String> {
                match name {
                    $($name => Some(shown!($read, self.$field)),)+
                    _ => None,
                }
            }

            fn set_field(&mut self, name: &str, value: &str) -> Result<(), ConfigError> {
                let levels = &self.location_labels;
                match name {
                    $($name => self.$field = Text { name: $name, value, levels }.$read($($bounds)?)?,)+
                    _ => return Err(ConfigError::Unknown { name: name.to_owned() }),
                }
                Ok(())
            }
        }
    };
}

/// A value as the text that a method of [`Text`] reads.
macro_rules! shown {
    (duration, $value:expr) => {
        Spelled($value).to_string()
    };
    (labels, $value:expr) => {
        $value.join(",")
    };
    (percent, $value:expr) => {
        format!("0.{:02}", $value).replace("0.100", "1")
    };
    ($other:ident, $value:expr) => {
        $value.to_string()
    };
}

settings! {
    /// On how many stores each region lies.
    "replication.max-replicas" => max_replicas: usize = 3, number(1..=MAX_REPLICAS);
    /// The labels by which stores say where they stand, from the widest level to the narrowest.
    "replication.location-labels" => location_labels: Vec<String> = Vec::new(), labels();
    /// The level at which no two replicas may share a location; empty for none.
    "replication.isolation-level" => isolation_level: String = String::new(), label();
    /// A peer whose store was silent for longer is replaced.
    "schedule.max-store-down-time" => max_store_down_time: Duration = Duration::from_secs(30 * 60), duration();
    /// Most operators of checkers and balancers that only move leaders, at a time.
    "schedule.leader-schedule-limit" => leader_schedule_limit: usize = 4, number(0..=4096);
    /// Most other operators of checkers and balancers at a time. Balancers take half of them at most.
    "schedule.replica-schedule-limit" => replica_schedule_limit: usize = 64, number(0..=4096);
    /// A store that sends or receives that many snapshots takes part in no more.
    "schedule.max-snapshot-count" => max_snapshot_count: u64 = 64, number(1..=4096);
    /// A store with that many peers that have not caught up gets no more.
    "schedule.max-pending-peer-count" => max_pending_peer_count: u64 = 64, number(1..=1 << 20);
    /// How many peers a store gets in a minute, and how many it loses. A small region counts less.
    "schedule.store-limit" => store_limit: u64 = 15, number(1..=1 << 20);
    /// A store whose disk is used to more than that, in percent, gets no more peers.
    "schedule.low-space-ratio" => low_space_percent: u64 = 80, percent();
    /// Larger regions are not merged into others, in MiB. Zero switches merges off.
    "schedule.max-merge-region-size" => max_merge_region_mib: u64 = 54, number(0..=1 << 20);
    /// Regions with more keys are not merged into others.
    "schedule.max-merge-region-keys" => max_merge_region_keys: u64 = 540_000, number(0..=1 << 40);
    /// Most merges of checkers at a time. Zero switches merges off.
    "schedule.merge-schedule-limit" => merge_schedule_limit: usize = 8, number(0..=4096);
    /// A region that was split takes part in no merge for that long, and nothing merges for that long after a start.
    "schedule.split-merge-interval" => split_merge_interval: Duration = Duration::from_secs(60 * 60), duration();
    /// How long a step may take that moves no data.
    "schedule.fast-step-timeout" => fast_step_timeout: Duration = Duration::from_secs(60), duration();
    /// How long a step that moves data may make no progress; more for large regions.
    "schedule.slow-step-timeout" => slow_step_timeout: Duration = Duration::from_secs(10 * 60), duration();
    /// Whether several changes of membership are made in one step.
    "schedule.enable-joint-consensus" => enable_joint_consensus: bool = true, switch();
    /// Whether a peer moves when another location isolates the replicas better.
    "schedule.enable-location-replacement" => enable_location_replacement: bool = true, switch();
    /// Whether checkers and schedulers stand still.
    "schedule.halt-scheduling" => halt_scheduling: bool = false, switch();
    /// A store's load counts only above this. The default is below the load at which a store splits a region, so that
    /// the parts move apart.
    "schedule.load-floor" => load_floor: u64 = 2000, number(0..=1 << 40);
    /// After a scheduler or a person has moved a replica, no balancer moves a replica of that region for so long.
    "schedule.replica-rest-time" => replica_rest_time: Duration = Duration::from_secs(10 * 60), duration();
    /// After a scheduler or a person has moved a leadership, no balancer moves it for so long.
    "schedule.leader-rest-time" => leader_rest_time: Duration = Duration::from_secs(60), duration();
    /// How many voters the system region has; `max_replicas` if that is more (C4).
    "replication.coordinator-replicas" => coordinator_replicas: usize = 3, number(1..=MAX_REPLICAS);
    /// Whether a damaged store is drained or rebuilt without an order (H5).
    "schedule.enable-rebuild" => enable_rebuild: bool = true, switch();
}

impl PlacementConfig {
    /// Sets a setting from its text.
    ///
    /// # Errors
    /// [`ConfigError`]; nothing is changed then.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), ConfigError> {
        self.set_field(name, value.trim())?;
        if !self.isolation_level.is_empty() && !self.location_labels.contains(&self.isolation_level) {
            self.isolation_level.clear();
        }
        Ok(())
    }

    /// The same settings without the limits on operators. Only a disk that is quite full takes no peer.
    pub(crate) fn without_limits(&self) -> Self {
        Self {
            leader_schedule_limit: usize::MAX,
            replica_schedule_limit: usize::MAX,
            max_snapshot_count: UNLIMITED,
            max_pending_peer_count: UNLIMITED,
            store_limit: UNLIMITED,
            low_space_percent: 100,
            ..self.clone()
        }
    }

    /// The same settings without a limit on the copies in a minute. A recovery may leave more such regions than the
    /// disks can take.
    pub(crate) fn without_rates(&self) -> Self {
        let replica_schedule_limit = self.replica_schedule_limit.max(Self::default().replica_schedule_limit);
        Self { replica_schedule_limit, store_limit: UNLIMITED, ..self.clone() }
    }
}

/// A setting's text and its name.
struct Text<'a> {
    name: &'static str,
    value: &'a str,
    /// The location labels in force.
    levels: &'a [String],
}

impl Text<'_> {
    fn refuse<T>(&self, expected: impl Into<String>) -> Result<T, ConfigError> {
        Err(ConfigError::Value { name: self.name, value: self.value.to_owned(), expected: expected.into() })
    }

    fn number<N: FromStr + PartialOrd + fmt::Display>(&self, allowed: RangeInclusive<N>) -> Result<N, ConfigError> {
        match self.value.parse() {
            Ok(number) if allowed.contains(&number) => Ok(number),
            _ => self.refuse(format!("give a number from {} to {}", allowed.start(), allowed.end())),
        }
    }

    fn switch(&self) -> Result<bool, ConfigError> {
        self.value.parse().or_else(|_| self.refuse("give true or false"))
    }

    fn percent(&self) -> Result<u64, ConfigError> {
        match self.value.parse::<f64>() {
            Ok(ratio) if (0.01..=1.0).contains(&ratio) => Ok((ratio * 100.0).round() as u64),
            _ => self.refuse("give a ratio from 0.01 to 1"),
        }
    }

    fn labels(&self) -> Result<Vec<String>, ConfigError> {
        let labels: Vec<String> = self.value.split(',').map(str::trim).map(str::to_owned).collect();
        if self.value.is_empty() {
            return Ok(Vec::new());
        }
        let is_repeated = labels.iter().enumerate().any(|(at, label)| labels[..at].contains(label));
        if labels.len() > MAX_LOCATION_LEVELS || self.value.len() > MAX_LABEL_BYTES {
            return self.refuse(format!("give at most {MAX_LOCATION_LEVELS} labels and {MAX_LABEL_BYTES} bytes"));
        }
        if is_repeated || labels.iter().any(String::is_empty) {
            return self.refuse("give different labels, separated by commas");
        }
        Ok(labels)
    }

    fn label(&self) -> Result<String, ConfigError> {
        if self.value.is_empty() || self.levels.iter().any(|label| label == self.value) {
            return Ok(self.value.to_owned());
        }
        self.refuse("give one of the location labels, or nothing")
    }

    /// `90s`, `30m`, `1h30m`, `1.5d`. A number needs its unit: no name of a setting says one.
    fn duration(&self) -> Result<Duration, ConfigError> {
        types::units::duration(self.value)
            .filter(|duration| !duration.is_zero())
            .map_or_else(|| self.refuse("give a duration such as 90s, 30m or 1h30m"), Ok)
    }
}

/// A duration as people write it.
struct Spelled(Duration);

impl fmt::Display for Spelled {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut rest_ms = self.0.as_millis();
        for (unit, unit_ms) in [("h", 3_600_000), ("m", 60_000), ("s", 1000), ("ms", 1)] {
            if rest_ms >= unit_ms {
                write!(f, "{}{unit}", rest_ms / unit_ms)?;
                rest_ms %= unit_ms;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn every_setting_reads_back() {
        let mut config = PlacementConfig::default();
        for (name, value) in SETTINGS.into_iter().zip([
            "5",
            "zone,rack",
            "rack",
            "1h30m",
            "7",
            "9",
            "3",
            "8",
            "30",
            "0.95",
            "20",
            "200000",
            "0",
            "30m",
            "1m30s",
            "500ms",
            "false",
            "false",
            "true",
            "500",
            "5m",
            "10s",
            "5",
            "false",
        ]) {
            config.set(name, value).unwrap();
            assert_eq!(config.get(name).unwrap(), value, "{name}");
        }
        assert_eq!((config.max_replicas, config.low_space_percent), (5, 95));
        assert_eq!(config.max_store_down_time, Duration::from_secs(5400));
        let default = PlacementConfig::default();
        for name in SETTINGS {
            config.set(name, &default.get(name).unwrap()).unwrap();
        }
        assert_eq!(config, default);
        config.set("schedule.low-space-ratio", "1").unwrap();
        assert_eq!(config.get("schedule.low-space-ratio").unwrap(), "1");
    }

    #[test]
    fn impossible_values_are_refused_and_change_nothing() {
        let mut config = PlacementConfig::default();
        for (name, value) in [
            ("replication.max-replicas", "0"),
            ("replication.max-replicas", "8"),
            ("replication.max-replicas", "three"),
            ("replication.location-labels", "zone,,rack"),
            ("replication.location-labels", "zone,zone"),
            ("replication.isolation-level", "zone"),
            ("schedule.max-store-down-time", ""),
            ("schedule.max-store-down-time", "0s"),
            ("schedule.max-store-down-time", "30"),
            ("schedule.max-store-down-time", "5 parsecs"),
            ("schedule.max-store-down-time", "99999999999999999999h"),
            ("schedule.low-space-ratio", "NaN"),
            ("schedule.low-space-ratio", "1.5"),
            ("schedule.halt-scheduling", "maybe"),
        ] {
            assert!(matches!(config.set(name, value), Err(ConfigError::Value { .. })), "{name} = {value}");
        }
        let unknown = config.set("schedule.max-replicas", "3").unwrap_err();
        assert!(unknown.to_string().contains("replication.max-replicas"), "{unknown}");
        assert_eq!(config, PlacementConfig::default());
    }

    #[test]
    fn durations_are_written_as_in_the_file_of_a_process() {
        let mut config = PlacementConfig::default();
        for (written, read) in [("1d", "24h"), ("1.5h", "1h30m"), ("1h 5 min", "1h5m"), ("30s1m", "1m30s")] {
            config.set("schedule.max-store-down-time", written).unwrap();
            assert_eq!(config.get("schedule.max-store-down-time").unwrap(), read);
        }
    }

    #[test]
    fn an_isolation_level_goes_with_its_label() {
        let mut config = PlacementConfig::default();
        config.set("replication.location-labels", "zone, rack").unwrap();
        config.set("replication.isolation-level", "rack").unwrap();
        config.set("replication.location-labels", "zone").unwrap();
        assert_eq!(config.isolation_level, "");
    }
}
