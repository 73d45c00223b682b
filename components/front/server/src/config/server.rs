//! The section `[server]`: addresses, the data directory, and bounds of what goes over the network.

use std::collections::BTreeMap;
use std::path::PathBuf;

use engine::Reserve;

use super::error::{at_least, between};
use super::section::section;
use super::{ConfigError, address, paths};

/// Most snapshots in flight in one direction; the transport's own bound lies above it.
const MAX_SNAPSHOTS: usize = 96;

/// Least of what a message may hold: an ordinary request must fit.
const MIN_MESSAGE_BYTES: u64 = 64 << 10;

/// Most of a disk that is kept back.
const MAX_RESERVE_PERCENT: u64 = 50;

section! {
    /// Addresses and where the data lies.
    ServerConfig {
        /// Where to listen for clients and stores: `host:port`.
        addr: String = "127.0.0.1:20160".to_owned();
        /// Where others reach this process, when that is not `addr`: `host:port`; empty for `addr`.
        advertise_addr: String = String::new();
        /// Where to listen for status requests over HTTP: `host:port`.
        status_addr: String = "127.0.0.1:20180".to_owned();
        /// Where others reach the status, when that is not `status_addr`: `host:port`. Empty for `status_addr`, or,
        /// when that is every address of the machine, for its port at the host of `advertise_addr`.
        advertise_status_addr: String = String::new();
        /// The data directory.
        data_dir: PathBuf = PathBuf::from("data/raftyard");
        /// The percentage of the disk that is kept back for what the process itself has to write.
        reserve_percent: u64 = Reserve::default().percent;
        /// Most bytes that are kept back.
        max_reserve_bytes: u64 = Reserve::default().max_bytes;
        /// The seeds, or the addresses of another coordinator: `host:port` each. A scheme before it is ignored: see
        /// [`endpoints`](Self::endpoints).
        pd_endpoints: Vec<String> = vec!["127.0.0.1:2379".to_owned()];
        /// Whether the server is a whole cluster: it founds one with one replica in an empty directory, and admits no
        /// other server.
        single: bool = false;
        /// Whether the server founds a cluster in an empty directory, without `init` and without a question to its
        /// seeds. For programs that know that their cluster is new; no setting.
        #[serde(skip)]
        founds: bool = false;
        /// The store's labels, such as `zone = "a"`.
        labels: BTreeMap<String, String> = BTreeMap::new();
        /// The memory that a store plans with, in bytes; 0 for three quarters of what the process may use.
        memory_usage_limit: u64 = 0;
        /// The processor cores that a store plans its threads for; 0 for those that the process may use.
        cores: usize = 0;
        /// Threads that serve gRPC.
        grpc_threads: usize = 2;
        /// Requests of one user that are served at a time, while another user is active; 0 for 32 for each gRPC thread.
        user_requests: usize = 0;
        /// Largest message that is taken, in bytes, and most bytes of unfinished messages of all clients. Requests are
        /// checked against smaller bounds of their own.
        max_message_bytes: usize = 1 << 30;
        /// Most bytes of large answers that are held for clients at a time.
        max_answer_bytes: usize = 256 << 20;
        /// Most snapshots that go to other stores at a time, those that are being built included.
        concurrent_send_snap_limit: usize = 32;
        /// Most snapshots that come from other stores at a time, until they are installed.
        concurrent_recv_snap_limit: usize = 32;
        /// Most bytes of snapshots that go out in a second, and that come in; 0 for no bound.
        snap_io_max_bytes_per_sec: u64 = 100 << 20;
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
            at_least("server.max-message-bytes", self.max_message_bytes, MIN_MESSAGE_BYTES),
            at_least("server.max-answer-bytes", self.max_answer_bytes, MIN_MESSAGE_BYTES),
            between("server.concurrent-send-snap-limit", self.concurrent_send_snap_limit, 1, MAX_SNAPSHOTS),
            between("server.concurrent-recv-snap-limit", self.concurrent_recv_snap_limit, 1, MAX_SNAPSHOTS),
            between("server.reserve-percent", self.reserve_percent, 0, MAX_RESERVE_PERCENT),
        ])
    }

    /// A server with seeds is part of a larger cluster. After the loss of its disk it must not found a second one.
    fn validate_single(&self) -> Result<(), ConfigError> {
        if !self.single || self.pd_endpoints == Self::default().pd_endpoints {
            return Ok(());
        }
        let problem = format!("is true, and the server shall also join {:?}: remove one of the two", self.pd_endpoints);
        Err(ConfigError::value("server.single", problem))
    }

    /// What is kept back of the disk.
    pub(crate) fn reserve(&self) -> Reserve {
        Reserve { percent: self.reserve_percent, max_bytes: self.max_reserve_bytes }
    }

    /// The coordinator's addresses without `http://` or `https://`, which TiKV allows. `[security]` alone decides on
    /// encryption.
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
