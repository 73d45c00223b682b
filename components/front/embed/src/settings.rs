//! What a program is likely to tune about a store that it embeds.

use std::time::Duration;

use engine_rocks::{LogEngineConfig, STATE_ENGINE_FORMAT, StateEngineConfig};
use store::StoreConfig;

const MIB: u64 = 1 << 20;

/// What a program is likely to tune. The rest is set by what the store finds on its machine.
///
/// Later versions may add fields, so fill the rest from the default:
///
/// ```
/// # use embed as raftyard;
/// use raftyard::Settings;
///
/// let settings = Settings { cache_bytes: 1 << 30, ..Default::default() };
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Memory for data that were read, in bytes: from 1 MiB. 64 MiB by default.
    pub cache_bytes: u64,
    /// Memory for data that were written and are not in a file yet, in bytes: from 1 MiB to 4 GiB. 16 MiB by default.
    /// Each of the three column families may take four times as much under a heavy load.
    pub write_buffer_bytes: u64,
    /// The same for the log. 64 MiB by default. A restart replays up to four times as many bytes.
    pub log_buffer_bytes: u64,
    /// Threads that write and tidy files: from 2 to 256. 4 by default. All stores of a process share them.
    pub file_threads: u32,
    /// About how large a region is, in bytes: at half as much again the region is split. From 1 MiB; 256 MiB by
    /// default.
    pub region_bytes: u64,
    /// How long the others wait for a leader that is silent, before they elect another: up to twice this time. From 100
    /// milliseconds; half a second by default, for members in one data centre. All members should have the same, and
    /// warn when they do not.
    pub election_timeout: Duration,
    /// Bytes a second that copies of regions may take from the network in each direction; 0 for no bound. 100 MiB by
    /// default.
    pub copy_bytes_per_second: u64,
    /// Whether a leader serves reads under a lease, without a message. On by default. Turn it off on machines that can
    /// stand still without their clocks showing it.
    pub lease_reads: bool,
    /// Whether regions without work do without ticks and heartbeats. On by default.
    pub sleep: bool,
    /// The format to which a start raises the store's data: 1 or 2. Format 2 writes values of 4 KiB and more only once.
    /// It ends an upgrade: the format is never lowered, and version 0.2.0 refuses it. 1 by default.
    pub format_version: u8,
}

impl Default for Settings {
    fn default() -> Self {
        let (store, log, state) = Default::default();
        Self::of(&store, &log, &state)
    }
}

impl Settings {
    fn of(store: &StoreConfig, log: &LogEngineConfig, state: &StateEngineConfig) -> Self {
        Self {
            cache_bytes: state.block_cache_bytes,
            write_buffer_bytes: state.memtable_bytes,
            log_buffer_bytes: log.memtable_bytes,
            file_threads: state.background_jobs,
            region_bytes: store.split.region_bytes,
            election_timeout: store.tick * store.region.election_ticks,
            copy_bytes_per_second: store.snapshots.bytes_per_second,
            lease_reads: store.region.lease_reads,
            sleep: store.region.sleep,
            format_version: state.format_version,
        }
    }

    /// Says what the store could not run with.
    pub(crate) fn check(&self) -> Result<(), String> {
        let bytes = [
            ("cache_bytes", self.cache_bytes, 1 << 44),
            ("write_buffer_bytes", self.write_buffer_bytes, 4096 * MIB),
            ("log_buffer_bytes", self.log_buffer_bytes, 4096 * MIB),
            ("region_bytes", self.region_bytes, 1 << 44),
        ];
        for (name, given, most) in bytes {
            if !(MIB..=most).contains(&given) {
                return Err(format!("Settings::{name} is {given}: give {MIB} to {most} bytes"));
            }
        }
        if !(2..=256).contains(&self.file_threads) {
            return Err(format!("Settings::file_threads is {}: give 2 to 256", self.file_threads));
        }
        if !(1..=STATE_ENGINE_FORMAT).contains(&self.format_version) {
            return Err(format!(
                "Settings::format_version is {}: give 1 to {STATE_ENGINE_FORMAT}",
                self.format_version
            ));
        }
        if !(Duration::from_millis(100)..=Duration::from_secs(60)).contains(&self.election_timeout) {
            return Err(format!("Settings::election_timeout is {:?}: give 100ms to 60s", self.election_timeout));
        }
        Ok(())
    }

    pub(crate) fn apply(&self, store: &mut StoreConfig, log: &mut LogEngineConfig, state: &mut StateEngineConfig) {
        state.block_cache_bytes = self.cache_bytes;
        state.memtable_bytes = self.write_buffer_bytes;
        state.format_version = self.format_version;
        log.memtable_bytes = self.log_buffer_bytes;
        (state.background_jobs, log.background_jobs) = (self.file_threads, self.file_threads);
        store.split = store.split.with_region_bytes(self.region_bytes);
        store.tick = self.election_timeout / store.region.election_ticks;
        store.snapshots.bytes_per_second = self.copy_bytes_per_second;
        (store.region.lease_reads, store.region.sleep) = (self.lease_reads, self.sleep);
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    fn applied(settings: &Settings) -> (StoreConfig, LogEngineConfig, StateEngineConfig) {
        let (mut store, mut log, mut state) = Default::default();
        settings.apply(&mut store, &mut log, &mut state);
        (store, log, state)
    }

    #[test]
    fn the_defaults_are_those_of_the_store() {
        let settings = Settings::default();
        settings.check().unwrap();
        assert_eq!(
            format!("{:?}", applied(&settings)),
            format!("{:?}", <(StoreConfig, LogEngineConfig, StateEngineConfig)>::default())
        );
    }

    #[test]
    fn each_setting_reaches_the_store() {
        let settings = Settings {
            lease_reads: false,
            sleep: false,
            cache_bytes: 11 * MIB,
            write_buffer_bytes: 12 * MIB,
            log_buffer_bytes: 13 * MIB,
            file_threads: 14,
            region_bytes: 15 * MIB,
            election_timeout: Duration::from_secs(3),
            copy_bytes_per_second: 17,
            format_version: 2,
        };
        settings.check().unwrap();
        let (store, log, state) = applied(&settings);
        assert_eq!(Settings::of(&store, &log, &state), settings);
        assert_eq!(log.background_jobs, 14);
    }

    #[test]
    fn impossible_settings_are_named() {
        let wrong = |settings: Settings| settings.check().unwrap_err();
        assert!(wrong(Settings { cache_bytes: 5, ..Default::default() }).starts_with("Settings::cache_bytes is 5"));
        assert!(wrong(Settings { file_threads: 1, ..Default::default() }).contains("file_threads"));
        assert!(wrong(Settings { format_version: 3, ..Default::default() }).contains("format_version"));
        let election_timeout = Duration::from_millis(9);
        assert!(wrong(Settings { election_timeout, ..Default::default() }).contains("election_timeout is 9ms"));
    }
}
