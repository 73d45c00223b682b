//! The section `[server]`: addresses, the data directory, and bounds of what goes over the network.

use std::collections::BTreeMap;
use std::path::PathBuf;

use engine::Reserve;
use serde::{Deserialize, Serialize};

use super::address;
use super::{ConfigError, paths};

/// Most snapshots in flight in one direction; the transport's own bound lies above it.
const MAX_SNAPSHOTS: usize = 96;

/// Least of what a message may hold: an ordinary request must fit.
const MIN_MESSAGE_BYTES: usize = 64 << 10;

/// Most of a disk that is kept back.
const MAX_RESERVE_PERCENT: u64 = 50;

/// Addresses and where the data lies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub struct ServerConfig {
    /// Where to listen for clients and stores: `host:port`.
    pub addr: String,
    /// Where others reach this process, when that is not `addr`: `host:port`; empty for `addr`.
    pub advertise_addr: String,
    /// Where to listen for status requests over HTTP: `host:port`.
    pub status_addr: String,
    /// Where others reach the status, when that is not `status_addr`: `host:port`. Empty for `status_addr`, or, when that is every
    /// address of the machine, for its port at the host of `advertise_addr`.
    pub advertise_status_addr: String,
    /// The data directory.
    pub data_dir: PathBuf,
    /// The percentage of the disk that is kept back for what the process itself has to write.
    pub reserve_percent: u64,
    /// Most bytes that are kept back.
    pub max_reserve_bytes: u64,
    /// The seeds, or the addresses of another coordinator: `host:port` each. A scheme before it is ignored: see
    /// [`endpoints`](Self::endpoints).
    pub pd_endpoints: Vec<String>,
    /// Whether the server is a whole cluster: it founds one with one replica in an empty directory, and admits no other server.
    pub single: bool,
    /// Whether the server founds a cluster in an empty directory, without `init` and without a question to its seeds. For programs
    /// that know that their cluster is new; no setting.
    #[serde(skip)]
    pub founds: bool,
    /// The store's labels, such as `zone = "a"`.
    pub labels: BTreeMap<String, String>,
    /// The memory that a store plans with, in bytes; 0 for three quarters of what the process may use.
    pub memory_usage_limit: u64,
    /// Threads that serve gRPC.
    pub grpc_threads: usize,
    /// Largest message that is taken, in bytes, and most bytes of unfinished messages of all clients. Requests are checked against
    /// smaller bounds of their own.
    pub max_message_bytes: usize,
    /// Most bytes of large answers that are held for clients at a time.
    pub max_answer_bytes: usize,
    /// Most snapshots that go to other stores at a time, those that are being built included.
    pub concurrent_send_snap_limit: usize,
    /// Most snapshots that come from other stores at a time, until they are installed.
    pub concurrent_recv_snap_limit: usize,
    /// Most bytes of snapshots that go out in a second, and that come in; 0 for no bound.
    pub snap_io_max_bytes_per_sec: u64,
}

impl Default for ServerConfig {
    fn default() -> Self {
        Self {
            addr: "127.0.0.1:20160".to_owned(),
            advertise_addr: String::new(),
            status_addr: "127.0.0.1:20180".to_owned(),
            advertise_status_addr: String::new(),
            data_dir: PathBuf::from("data/raftyard"),
            reserve_percent: Reserve::default().percent,
            max_reserve_bytes: Reserve::default().max_bytes,
            pd_endpoints: vec!["127.0.0.1:2379".to_owned()],
            single: false,
            founds: false,
            labels: BTreeMap::new(),
            memory_usage_limit: 0,
            grpc_threads: 2,
            max_message_bytes: 1 << 30,
            max_answer_bytes: 256 << 20,
            concurrent_send_snap_limit: 32,
            concurrent_recv_snap_limit: 32,
            snap_io_max_bytes_per_sec: 100 << 20,
        }
    }
}

impl ServerConfig {
    pub(super) fn validate(&self) -> Result<(), ConfigError> {
        let status = self.advertised_status();
        ConfigError::all([
            address::check("server", [&self.addr, self.advertised(), &self.status_addr, &status]),
            address::check_endpoints("server.pd-endpoints", &self.endpoints()),
            self.validate_single(),
            paths::check_required("server.data-dir", &self.data_dir),
            self.validate_messages(),
            self.validate_snapshots(),
            self.validate_reserve(),
        ])
    }

    /// A server with seeds is part of a larger cluster. After the loss of its disk it must not found a second one.
    fn validate_single(&self) -> Result<(), ConfigError> {
        if !self.single || self.pd_endpoints == Self::default().pd_endpoints {
            return Ok(());
        }
        let problem = format!("is true, and the server shall also join {:?}: remove one of the two", self.pd_endpoints);
        Err(ConfigError::Value { key: "server.single".to_owned(), problem })
    }

    fn validate_snapshots(&self) -> Result<(), ConfigError> {
        let limits = [
            ("concurrent-send-snap-limit", self.concurrent_send_snap_limit),
            ("concurrent-recv-snap-limit", self.concurrent_recv_snap_limit),
        ];
        let wrong = limits.into_iter().find(|(_, limit)| !(1..=MAX_SNAPSHOTS).contains(limit));
        wrong.map_or(Ok(()), |(key, limit)| {
            let problem = format!("is {limit}, must be 1 to {MAX_SNAPSHOTS}");
            Err(ConfigError::Value { key: format!("server.{key}"), problem })
        })
    }

    fn validate_reserve(&self) -> Result<(), ConfigError> {
        if self.reserve_percent <= MAX_RESERVE_PERCENT {
            return Ok(());
        }
        let problem = format!("is {}, must be 0 to {MAX_RESERVE_PERCENT}", self.reserve_percent);
        Err(ConfigError::Value { key: "server.reserve-percent".to_owned(), problem })
    }

    fn validate_messages(&self) -> Result<(), ConfigError> {
        for (key, value) in [("max-message-bytes", self.max_message_bytes), ("max-answer-bytes", self.max_answer_bytes)]
        {
            if value < MIN_MESSAGE_BYTES {
                let problem = format!("is {value}, must be at least {MIN_MESSAGE_BYTES}");
                return Err(ConfigError::Value { key: format!("server.{key}"), problem });
            }
        }
        Ok(())
    }

    /// What is kept back of the disk.
    pub(crate) fn reserve(&self) -> Reserve {
        Reserve { percent: self.reserve_percent, max_bytes: self.max_reserve_bytes }
    }

    /// The coordinator's addresses without `http://` or `https://`, which TiKV allows. `[security]` alone decides on encryption.
    pub fn endpoints(&self) -> Vec<String> {
        let bare = |endpoint: &String| {
            let url = endpoint.strip_prefix("http://").or_else(|| endpoint.strip_prefix("https://"));
            url.map_or(endpoint.as_str(), |rest| rest.trim_end_matches('/')).to_owned()
        };
        self.pd_endpoints.iter().map(bare).collect()
    }

    /// Where others reach this process.
    pub fn advertised(&self) -> &str {
        address::advertised(&self.addr, &self.advertise_addr)
    }

    /// Where others reach its status.
    pub fn advertised_status(&self) -> String {
        address::advertised_status(&self.status_addr, &self.advertise_status_addr, self.advertised())
    }
}
