//! The section `[etcd]`.

use std::time::Duration;

use super::error::{at_least, between};
use super::section::section;
use super::{Api, ConfigError, ServerConfig, StorageConfig, address};

/// A value of this size fits an entry of the log, beside its key and its lease.
const MAX_REQUEST_BYTES: usize = 7 << 20;
const MAX_TXN_OPS: usize = 16 << 10;

section! {
    /// The port for etcd's clients.
    EtcdConfig {
        /// Where to listen for etcd's clients: `host:port`; empty for no such port.
        addr: String = String::new();
        /// Where clients reach this port, when that is not `addr`. Empty for `addr`, or, when that is every address of
        /// the machine, for its port at the host of `server.advertise-addr`.
        advertise_addr: String = String::new();
        /// Whether a port with TLS demands a certificate of each client. If not, a password is enough with rights on.
        client_cert_auth: bool = true;
        /// The largest write.
        max_request_bytes: usize = etcd::MAX_REQUEST_BYTES;
        /// The most compares of a Txn, and the most operations in each of its branches.
        max_txn_ops: usize = 128;
        /// The most watches at this server.
        max_watchers: usize = 100_000;
        /// The leases of the cluster that users divide among them, while rights are on.
        max_leases: usize = txn::MAX_LEASES;
        /// The most old versions that wait for a Compact, in all regions that this store leads.
        history_bytes: u64 = txn::GcConfig::default().history_bytes;
        /// The age from which these versions go without a Compact. Zero for never.
        #[serde(rename = "history-time")]
        history_time_ms: u64 = 0;
        /// Whether `serializable` reads use this server's replica, and may be 100 ms old.
        local_reads: bool = false;
        /// The version of etcd that the port names.
        version: String = "3.7.5".to_owned();
    }
}

impl EtcdConfig {
    /// Whether the server has the port.
    pub fn is_on(&self) -> bool {
        !self.addr.is_empty()
    }

    /// Where clients reach the port.
    pub fn advertised(&self, server: &ServerConfig) -> String {
        address::advertised_status(&self.addr, &self.advertise_addr, server.advertised())
    }

    /// Returns the settings of GC that bound the history. The others have their defaults.
    pub(crate) fn history_bounds(&self) -> txn::GcConfig {
        let history_time = (self.history_time_ms > 0).then(|| Duration::from_millis(self.history_time_ms));
        txn::GcConfig { history_bytes: self.history_bytes, history_time, ..Default::default() }
    }

    pub(super) fn validate(&self, server: &ServerConfig, storage: &StorageConfig) -> Result<(), ConfigError> {
        ConfigError::all([
            self.validate_port(server, storage),
            between("etcd.max-request-bytes", self.max_request_bytes, 1024, MAX_REQUEST_BYTES),
            between("etcd.max-txn-ops", self.max_txn_ops, 1, MAX_TXN_OPS),
            at_least("etcd.max-watchers", self.max_watchers, 1),
            between("etcd.max-leases", self.max_leases, 1, txn::MAX_LEASES),
            self.validate_history_time(),
            self.validate_version(),
        ])
    }

    /// A number without a unit counts milliseconds. In etcd's setting for the same purpose it counts hours.
    fn validate_history_time(&self) -> Result<(), ConfigError> {
        if self.history_time_ms == 0 || self.history_time_ms >= 1000 {
            return Ok(());
        }
        let problem =
            format!("is {} ms, must be 0 or at least 1s; write it with a unit, such as \"1h\"", self.history_time_ms);
        Err(ConfigError::value("etcd.history-time", problem))
    }

    fn validate_version(&self) -> Result<(), ConfigError> {
        if self.version.split('.').map(|part| part.parse::<u16>().is_ok()).eq([true; 3]) {
            return Ok(());
        }
        Err(ConfigError::value("etcd.version", format!("is {:?}: give three numbers, such as 3.7.5", self.version)))
    }

    fn validate_port(&self, server: &ServerConfig, storage: &StorageConfig) -> Result<(), ConfigError> {
        if !self.is_on() {
            return Ok(());
        }
        if storage.api == Api::Raw || storage.enable_ttl {
            return Err(ConfigError::value(
                "etcd.addr",
                "needs a transactional cluster, and [storage] asks for raw keys: remove one of the two",
            ));
        }
        if [&server.addr, &server.status_addr].contains(&&self.addr) && !self.addr.ends_with(":0") {
            return Err(ConfigError::value(
                "etcd.addr",
                format!("is {:?}, which [server] has too: give another port", self.addr),
            ));
        }
        // The port has no status of its own.
        address::check("etcd", [&self.addr, &self.advertised(server), "none:0", "none:0"])
    }
}
