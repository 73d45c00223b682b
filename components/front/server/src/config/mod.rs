//! The configuration of a store's process and of a coordinator's: one TOML file, overridden by the environment, then by
//! flags.
//!
//! `etc/raftyard.toml` shows every key with its default; a test holds the two equal. A `section` has a file here.
//! `load` takes settings as people write them, with the help of `text` and `value`; `derived` fills in what follows
//! from them; `tikv` knows the keys of a TiKV configuration. `budget` fits the settings that are not written to the
//! `machine`.

mod address;
mod budget;
mod coordinator;
mod derived;
mod error;
mod etcd;
mod gc;
mod known;
mod load;
mod log;
mod machine;
mod paths;
mod raftstore;
mod section;
mod security;
mod server;
mod storage;
mod text;
mod tikv;
mod txn;
mod value;
pub mod variables;

use std::path::Path;

use engine_rocks::{LogEngineConfig, StateEngineConfig};
use serde::{Deserialize, Serialize};
pub use services::config::{KvConfig, RangeDeletes, TxnConfig};
use store::StoreConfig;
use types::{ClusterId, ClusterKind};

pub use self::budget::Chosen;
pub use self::coordinator::CoordinatorConfig;
pub use self::error::{ConfigError, Origin};
pub use self::etcd::EtcdConfig;
pub use self::gc::{GcConfig, Walks};
pub use self::load::Loaded;
pub(crate) use self::load::load_for_program;
pub use self::log::LogConfig;
pub use self::machine::Machine;
pub use self::raftstore::RaftstoreConfig;
pub use self::security::SecurityConfig;
pub use self::server::ServerConfig;
pub use self::storage::{Api, StorageConfig};

/// What environment variables that set configuration keys begin with: `RAFTYARD__<SECTION>__<KEY>`, in capitals, with
/// underscores for dashes.
pub const ENVIRONMENT_PREFIX: &str = "RAFTYARD__";

/// More than the compactions of one region's log while a large memtable of the state engine fills.
const DEFERRED_DELETIONS: usize = 64;

/// Everything that may be configured.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub struct Config {
    /// Addresses and where the data lies.
    pub server: ServerConfig,
    /// The log of what happens.
    pub log: LogConfig,
    /// The coordinator's own settings. A store reads only those of a fresh cluster.
    pub coordinator: CoordinatorConfig,
    /// What a store holds.
    pub storage: StorageConfig,
    /// Transactions and watches.
    pub txn: TxnConfig,
    /// The collection of old versions.
    pub gc: GcConfig,
    /// The port for etcd's clients.
    pub etcd: EtcdConfig,
    /// Raft and the pollers.
    pub raftstore: RaftstoreConfig,
    /// The log engine.
    pub log_engine: LogEngineConfig,
    /// The state engine.
    pub state_engine: StateEngineConfig,
    /// Certificates.
    pub security: SecurityConfig,
}

impl Config {
    /// Reads the file, if there is one, and what the environment overrides.
    ///
    /// # Errors
    /// All settings that do not exist or are of the wrong kind. The result is not validated: flags may still change it.
    pub fn load(
        file: Option<&Path>,
        environment: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Loaded, ConfigError> {
        load::load(file, environment)
    }

    /// The settings as a store takes them, with random numbers from `seed`.
    pub fn store_config(&self, seed: u64) -> StoreConfig {
        let mut config = self.raftstore.store_config(seed);
        let server = &self.server;
        let snapshots = &mut config.snapshots;
        snapshots.limits.outgoing = server.concurrent_send_snap_limit;
        snapshots.limits.incoming = server.concurrent_recv_snap_limit;
        snapshots.bytes_per_second = server.snap_io_max_bytes_per_sec;
        config.reserve = server.reserve();
        // Zero stands for the machine's cores, until the settings are fitted to the machine.
        if server.cores > 0 {
            config.split.cores = server.cores;
        }
        config.max_cached_entry_bytes = self.cached_entry_bytes();
        config.max_deferred_deletions = DEFERRED_DELETIONS;
        config
    }

    /// The kind that a store asks for. An etcd port needs transactions.
    pub(crate) fn api(&self) -> Api {
        if self.etcd.is_on() { Api::Txn } else { self.storage.api }
    }

    /// The kind that these settings ask of a new cluster; open if both kinds fit.
    pub fn kind_as_founder(&self) -> ClusterKind {
        match self.hosted_coordinator(ClusterId(1)).kind {
            ClusterKind::Open if self.storage.enable_ttl => ClusterKind::Raw,
            kind => kind,
        }
    }

    /// The settings of the coordinator that a store hosts, for a cluster that would get the id `fresh`.
    pub(crate) fn hosted_coordinator(&self, fresh: ClusterId) -> metadata::CoordinatorConfig {
        let mut settings = self.coordinator.clone();
        // A founder must fit its own cluster.
        if self.api() != Api::Auto {
            settings.api = self.api();
        }
        if self.server.single {
            (settings.replicas, settings.initial_stores) = (1, 1);
        }
        settings.coordinator_config(fresh)
    }

    /// The text of a file with all of these settings.
    ///
    /// # Errors
    /// When TOML cannot hold a value, such as a path that is not UTF-8.
    pub fn to_toml(&self) -> Result<String, ConfigError> {
        toml::to_string(self).map_err(|error| ConfigError::value("a setting", format!("cannot be printed: {error}")))
    }

    /// Checks every value.
    ///
    /// # Errors
    /// The first one of each kind that is out of bounds.
    pub fn validate(&self) -> Result<(), ConfigError> {
        ConfigError::all([
            self.server.validate(),
            self.coordinator.validate(),
            self.storage.validate(),
            txn::validate(&self.txn),
            self.gc.validate(),
            self.etcd.validate(&self.server, &self.storage),
            self.log.validate(),
            self.security.validate(),
            self.raftstore.validate(),
            self.log_engine.validate().map_err(Into::into),
            self.state_engine.validate().map_err(Into::into),
        ])
    }
}

/// Every key with its default.
fn defaults() -> toml::Table {
    toml::Table::try_from(Config::default()).expect("the defaults are plain tables and values")
}

/// The text of `etc/raftyard.toml`: every key with its default and its meaning.
pub const SAMPLE: &str = include_str!("../../raftyard.toml");

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    pub(super) fn load(text: &str, environment: &[(&str, &str)]) -> Result<Loaded, ConfigError> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), text).unwrap();
        let environment = environment.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        Config::load(Some(file.path()), environment)
    }

    #[test]
    fn the_sample_holds_every_default() {
        let config = load(SAMPLE, &[]).unwrap().config;
        assert_eq!(config, Config::default());
        config.validate().unwrap();
        // A key that follows the machine stands right behind a `#`, with its value on the machine that the sample
        // names.
        let lines =
            SAMPLE.lines().map(|line| line.strip_prefix('#').filter(|rest| !rest.starts_with(' ')).unwrap_or(line));
        let all = lines.collect::<Vec<_>>().join("\n");
        let mut fitted = config;
        fitted.fit(Machine { cores: 4, memory_bytes: 16 << 30 }, |_| false);
        assert_eq!(load(&all, &[]).unwrap().config, fitted);
        let shown: toml::Table = all.parse().unwrap();
        for (section, keys) in &defaults() {
            for key in keys.as_table().unwrap().keys() {
                assert!(shown[section].as_table().unwrap().contains_key(key), "{section}.{key} is not in the sample");
            }
        }
    }

    #[test]
    fn unknown_keys_are_refused_with_a_suggestion() {
        let error = load("[raftstore]\nelection-tick = 3", &[]).unwrap_err().to_string();
        assert!(error.contains("raftstore.election-tick") && error.contains("raftstore.election-ticks"), "{error}");
        let error = load("[sever]\naddr = \"a:1\"", &[]).unwrap_err().to_string();
        assert!(error.contains("\"server\""), "{error}");
        let error = load("", &[("RAFTYARD__SERVER__ADRR", "a:1")]).unwrap_err().to_string();
        assert!(error.contains("server.addr"), "{error}");
    }

    #[test]
    fn the_environment_overrides_the_file() {
        let file = "[server]\naddr = \"a:1\"\n[raftstore]\ntick-ms = 7";
        let environment = [
            ("RAFTYARD__SERVER__ADDR", "b:2"),
            ("RAFTYARD__RAFTSTORE__LOG_WRITER_THREAD", "true"),
            ("RAFTYARD__SERVER__PD_ENDPOINTS", "[\"x:1\", \"y:2\"]"),
            ("UNRELATED", "1"),
        ];
        let config = load(file, &environment).unwrap().config;
        assert_eq!((config.server.addr.as_str(), config.raftstore.tick_ms), ("b:2", 7));
        assert!(config.raftstore.log_writer_thread);
        assert_eq!(config.server.pd_endpoints, ["x:1", "y:2"]);
    }

    #[test]
    fn the_settings_of_transactions_stand_beside_those_of_tikv() {
        let file = "[storage]\napi = 'txn'\napi-version = 1\n[gc]\nlife-time = '2h'\nbatch-keys = 512";
        let Loaded { config, ignored, .. } = load(file, &[("RAFTYARD__GC__WALKS", "OFF")]).unwrap();
        assert_eq!((config.storage.api, config.gc.life_time_ms, config.gc.walks), (Api::Txn, 7_200_000, Walks::Off));
        assert_eq!(Vec::from_iter(ignored), ["gc.batch-keys"]);
        for (text, way_out) in [("[gc]\nlife-tim = '2h'", "\"gc.life-time\""), ("[storage]\napi = 'v2'", "\"txn\"")] {
            let error = load(text, &[]).unwrap_err().to_string();
            assert!(error.contains(way_out), "{error}");
        }
    }

    #[test]
    fn wrong_values_are_named() {
        for (text, named) in [
            ("[raftstore]\ntick-ms = 0", "raftstore.tick-ms"),
            ("[server]\naddr = \"http://a:1\"", "server.addr"),
            ("[server]\nstatus-addr = \"nowhere\"", "server.status-addr"),
            ("[server]\nreserve-percent = 51", "server.reserve-percent"),
            ("[server]\nmax-message-bytes = 0", "server.max-message-bytes"),
            ("[raftstore]\ntick-ms = 9223372036854775807", "raftstore.max-peer-down-ms"),
            ("[state-engine]\nblock-bytes = 1", "block-bytes"),
            ("[coordinator]\nreplicas = 0", "coordinator.replicas"),
            ("[coordinator]\ninitial-stores = 2", "coordinator.initial-stores"),
            ("[coordinator]\nsplit-keys = ['b', 'a']", "coordinator.split-keys"),
            ("[security]\nca-path = 'ca.pem'\nkey-path = 'key.pem'", "security.cert-path"),
            ("[security]\ncert-allowed-cn = ['a']", "security.cert-allowed-cn"),
            ("[security]\ncert-read-only-cn = ['a']", "security.cert-read-only-cn"),
            (
                "[security]\nca-path = 'a'\ncert-path = 'b'\nkey-path = 'c'\ncert-allowed-cn = ['a']\ncert-read-only-cn = ['a']",
                "security.cert-read-only-cn",
            ),
            ("[raftstore]\nregion-split-size = 1_000_000\nregion-max-size = 1_000_000", "raftstore.region-max-size"),
            ("[txn]\nmax-watches = 5000", "txn.max-watches"),
            ("[etcd]\naddr = 'http://a:1'", "etcd.addr"),
            ("[etcd]\naddr = '127.0.0.1:20160'", "etcd.addr"),
            ("[etcd]\naddr = 'a:1'\n[storage]\napi = 'raw'", "etcd.addr"),
            ("[etcd]\nmax-request-bytes = '8MiB'", "etcd.max-request-bytes"),
            ("[etcd]\nhistory-time = 8", "etcd.history-time"),
            ("[gc]\nlife-time = '999ms'", "gc.life-time"),
            ("[gc]\nlife-time = '9000h'", "gc.life-time"),
            ("[raftstore]\nmax-unwritten-bytes = 0", "raftstore.max-unwritten-bytes"),
            ("[raftstore]\nregion-max-keys = 100", "raftstore.region-max-keys"),
            ("[raftstore]\nbatch-split-limit = 1000", "raftstore.batch-split-limit"),
        ] {
            let error = load(text, &[]).unwrap().validate().unwrap_err().to_string();
            assert!(error.contains(named), "{error}");
        }
        assert!(load("[server]\ngrpc-threads = \"many\"", &[]).is_err());
    }
}
