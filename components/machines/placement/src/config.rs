//! What may be tuned, under the names that pd-server uses.

use std::fmt;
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

/// The names of all settings.
pub const SETTINGS: [&str; 23] = [
    "replication.max-replicas",
    "replication.location-labels",
    "replication.isolation-level",
    "schedule.max-store-down-time",
    "schedule.leader-schedule-limit",
    "schedule.replica-schedule-limit",
    "schedule.max-snapshot-count",
    "schedule.max-pending-peer-count",
    "schedule.store-limit",
    "schedule.low-space-ratio",
    "schedule.max-merge-region-size",
    "schedule.max-merge-region-keys",
    "schedule.merge-schedule-limit",
    "schedule.split-merge-interval",
    "schedule.fast-step-timeout",
    "schedule.slow-step-timeout",
    "schedule.enable-joint-consensus",
    "schedule.enable-location-replacement",
    "schedule.halt-scheduling",
    "schedule.load-floor",
    "schedule.replica-rest-time",
    "schedule.leader-rest-time",
    "replication.coordinator-replicas",
];

/// How regions are placed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlacementConfig {
    /// On how many stores each region lies.
    pub max_replicas: usize,
    /// The labels by which stores say where they stand, from the widest level to the narrowest.
    pub location_labels: Vec<String>,
    /// The level at which no two replicas may share a location; empty for none.
    pub isolation_level: String,
    /// A peer whose store was silent for longer is replaced.
    pub max_store_down_time: Duration,
    /// Most operators of checkers and balancers that only move leaders, at a time.
    pub leader_schedule_limit: usize,
    /// Most other operators of checkers and balancers at a time. Balancers take half of them at most.
    pub replica_schedule_limit: usize,
    /// A store that sends or receives that many snapshots takes part in no more.
    pub max_snapshot_count: u64,
    /// A store with that many peers that have not caught up gets no more.
    pub max_pending_peer_count: u64,
    /// How many peers a store gets in a minute, and how many it loses. Small regions count a fifth.
    pub store_limit: u64,
    /// A store whose disk is used to more than that, in percent, gets no more peers.
    pub low_space_percent: u64,
    /// Larger regions are not merged into others, in MiB. Zero switches merges off.
    pub max_merge_region_mib: u64,
    /// Regions with more keys are not merged into others.
    pub max_merge_region_keys: u64,
    /// Most merges of checkers at a time. Zero switches merges off.
    pub merge_schedule_limit: usize,
    /// A region that was split takes part in no merge for that long, and nothing merges for that long after a start.
    pub split_merge_interval: Duration,
    /// How long a step may take that moves no data.
    pub fast_step_timeout: Duration,
    /// How long a step may take that moves data; more for large regions.
    pub slow_step_timeout: Duration,
    /// Whether several changes of membership are made in one step.
    pub enable_joint_consensus: bool,
    /// Whether a peer moves when another location isolates the replicas better.
    pub enable_location_replacement: bool,
    /// Whether checkers and schedulers stand still.
    pub halt_scheduling: bool,
    /// A store's load counts only above this. The default is below the load at which a store splits a region, so that the
    /// parts move apart.
    pub load_floor: u64,
    /// After a scheduler or a person has moved a replica, no balancer moves a replica of that region for so long.
    pub replica_rest_time: Duration,
    /// After a scheduler or a person has moved a leadership, no balancer moves it for so long.
    pub leader_rest_time: Duration,
    /// How many voters the system region has; `max_replicas` if that is more (C4).
    pub coordinator_replicas: usize,
}

impl Default for PlacementConfig {
    fn default() -> Self {
        Self {
            max_replicas: 3,
            location_labels: Vec::new(),
            isolation_level: String::new(),
            max_store_down_time: Duration::from_secs(30 * 60),
            leader_schedule_limit: 4,
            replica_schedule_limit: 64,
            max_snapshot_count: 64,
            max_pending_peer_count: 64,
            store_limit: 15,
            low_space_percent: 80,
            max_merge_region_mib: 54,
            max_merge_region_keys: 540_000,
            merge_schedule_limit: 8,
            split_merge_interval: Duration::from_secs(60 * 60),
            fast_step_timeout: Duration::from_secs(60),
            slow_step_timeout: Duration::from_secs(10 * 60),
            enable_joint_consensus: true,
            enable_location_replacement: true,
            halt_scheduling: false,
            load_floor: 2000,
            replica_rest_time: Duration::from_secs(10 * 60),
            leader_rest_time: Duration::from_secs(60),
            coordinator_replicas: 3,
        }
    }
}

impl PlacementConfig {
    /// Sets a setting from its text.
    ///
    /// # Errors
    /// [`ConfigError`]; nothing is changed then.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), ConfigError> {
        let name = *SETTINGS
            .iter()
            .find(|known| **known == name)
            .ok_or_else(|| ConfigError::Unknown { name: name.to_owned() })?;
        let value = Text { name, value: value.trim() };
        match name {
            "replication.max-replicas" => self.max_replicas = value.number(1..=MAX_REPLICAS as u64)? as usize,
            "replication.location-labels" => self.location_labels = value.labels()?,
            "replication.isolation-level" => self.isolation_level = value.label(&self.location_labels)?,
            "schedule.max-store-down-time" => self.max_store_down_time = value.duration()?,
            "schedule.leader-schedule-limit" => self.leader_schedule_limit = value.number(0..=4096)? as usize,
            "schedule.replica-schedule-limit" => self.replica_schedule_limit = value.number(0..=4096)? as usize,
            "schedule.max-snapshot-count" => self.max_snapshot_count = value.number(1..=4096)?,
            "schedule.max-pending-peer-count" => self.max_pending_peer_count = value.number(1..=1 << 20)?,
            "schedule.store-limit" => self.store_limit = value.number(1..=1 << 20)?,
            "schedule.low-space-ratio" => self.low_space_percent = value.percent()?,
            "schedule.max-merge-region-size" => self.max_merge_region_mib = value.number(0..=1 << 20)?,
            "schedule.max-merge-region-keys" => self.max_merge_region_keys = value.number(0..=1 << 40)?,
            "schedule.merge-schedule-limit" => self.merge_schedule_limit = value.number(0..=4096)? as usize,
            "schedule.split-merge-interval" => self.split_merge_interval = value.duration()?,
            "schedule.fast-step-timeout" => self.fast_step_timeout = value.duration()?,
            "schedule.slow-step-timeout" => self.slow_step_timeout = value.duration()?,
            "schedule.enable-joint-consensus" => self.enable_joint_consensus = value.switch()?,
            "schedule.enable-location-replacement" => self.enable_location_replacement = value.switch()?,
            "schedule.halt-scheduling" => self.halt_scheduling = value.switch()?,
            "schedule.load-floor" => self.load_floor = value.number(0..=1 << 40)?,
            "schedule.replica-rest-time" => self.replica_rest_time = value.duration()?,
            "schedule.leader-rest-time" => self.leader_rest_time = value.duration()?,
            "replication.coordinator-replicas" => {
                self.coordinator_replicas = value.number(1..=MAX_REPLICAS as u64)? as usize;
            }
            _ => unreachable!("{name} is in SETTINGS and has no arm here"),
        }
        if !self.isolation_level.is_empty() && !self.location_labels.contains(&self.isolation_level) {
            self.isolation_level.clear();
        }
        Ok(())
    }

    /// A setting's text, which [`set`](Self::set) takes.
    pub fn get(&self, name: &str) -> Option<String> {
        Some(match name {
            "replication.max-replicas" => self.max_replicas.to_string(),
            "replication.location-labels" => self.location_labels.join(","),
            "replication.isolation-level" => self.isolation_level.clone(),
            "schedule.max-store-down-time" => Spelled(self.max_store_down_time).to_string(),
            "schedule.leader-schedule-limit" => self.leader_schedule_limit.to_string(),
            "schedule.replica-schedule-limit" => self.replica_schedule_limit.to_string(),
            "schedule.max-snapshot-count" => self.max_snapshot_count.to_string(),
            "schedule.max-pending-peer-count" => self.max_pending_peer_count.to_string(),
            "schedule.store-limit" => self.store_limit.to_string(),
            "schedule.low-space-ratio" => format!("0.{:02}", self.low_space_percent).replace("0.100", "1"),
            "schedule.max-merge-region-size" => self.max_merge_region_mib.to_string(),
            "schedule.max-merge-region-keys" => self.max_merge_region_keys.to_string(),
            "schedule.merge-schedule-limit" => self.merge_schedule_limit.to_string(),
            "schedule.split-merge-interval" => Spelled(self.split_merge_interval).to_string(),
            "schedule.fast-step-timeout" => Spelled(self.fast_step_timeout).to_string(),
            "schedule.slow-step-timeout" => Spelled(self.slow_step_timeout).to_string(),
            "schedule.enable-joint-consensus" => self.enable_joint_consensus.to_string(),
            "schedule.enable-location-replacement" => self.enable_location_replacement.to_string(),
            "schedule.halt-scheduling" => self.halt_scheduling.to_string(),
            "schedule.load-floor" => self.load_floor.to_string(),
            "schedule.replica-rest-time" => Spelled(self.replica_rest_time).to_string(),
            "schedule.leader-rest-time" => Spelled(self.leader_rest_time).to_string(),
            "replication.coordinator-replicas" => self.coordinator_replicas.to_string(),
            _ => return None,
        })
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

    /// The same settings without a limit on the copies in a minute. A recovery may leave more such regions than the disks can take.
    pub(crate) fn without_rates(&self) -> Self {
        let replica_schedule_limit = self.replica_schedule_limit.max(Self::default().replica_schedule_limit);
        Self { replica_schedule_limit, store_limit: UNLIMITED, ..self.clone() }
    }
}

/// A setting's text and its name.
struct Text<'a> {
    name: &'static str,
    value: &'a str,
}

impl Text<'_> {
    fn refuse<T>(&self, expected: impl Into<String>) -> Result<T, ConfigError> {
        Err(ConfigError::Value { name: self.name, value: self.value.to_owned(), expected: expected.into() })
    }

    fn number(&self, allowed: std::ops::RangeInclusive<u64>) -> Result<u64, ConfigError> {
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

    fn label(&self, labels: &[String]) -> Result<String, ConfigError> {
        if self.value.is_empty() || labels.iter().any(|label| label == self.value) {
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
