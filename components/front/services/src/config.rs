//! The settings of a store's gRPC services.

use serde::{Deserialize, Serialize};

/// The limits on the work that a store's gRPC service accepts. They are derived from the server's memory budget. A
/// request beyond a limit is answered with "busy".
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KvConfig {
    /// The store works on at most this many requests at a time.
    pub max_requests: usize,
    /// The requests in progress write at most this many bytes of keys and values. A single request may be larger.
    pub max_write_bytes: usize,
    /// Each user may have this many requests running while another user is active. Further requests wait (J20).
    pub user_requests: usize,
    /// A `BatchCommands` stream begins no further request while this many answers wait to be sent, because its client
    /// does not read.
    pub max_unsent_answers: usize,
    /// The size limit of one message, and also of all incomplete messages together.
    pub max_message_bytes: usize,
    /// The large answers that wait for their clients take at most this many bytes. An answer that is alone may take
    /// more.
    pub max_answer_bytes: usize,
    /// One answer takes at most this much memory. A larger answer gets an error that clients do not retry.
    pub max_single_answer_bytes: usize,
}

impl Default for KvConfig {
    fn default() -> Self {
        Self {
            max_requests: 64 << 10,
            max_write_bytes: 512 << 20,
            user_requests: 64,
            max_unsent_answers: 4096,
            max_message_bytes: 1 << 30,
            max_answer_bytes: 256 << 20,
            max_single_answer_bytes: 16 << 30,
        }
    }
}

/// The settings of transactions and watches.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub struct TxnConfig {
    /// What a client's range delete does.
    pub range_deletes: RangeDeletes,
    /// This server has at most this many watch streams.
    pub max_watches: usize,
    /// The key prefix below which our Rust clients store their key leases. These are like etcd's leases, and are kept
    /// as ordinary keys.
    pub lease_prefix: String,
}

/// What a client's range delete does (W16).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RangeDeletes {
    /// Means `Versions` if the cluster has recorded the timestamp of its creation (its *birth*, W21), and `Destroy` in
    /// an older cluster.
    Auto,
    /// A range delete removes all versions and locks at once (T15). Watches and log backups do not see it.
    Destroy,
    /// A range delete deletes each key in a transaction, and so leaves versions for watches and log backups.
    Versions,
}

impl Default for TxnConfig {
    fn default() -> Self {
        Self { range_deletes: RangeDeletes::Auto, max_watches: 1024, lease_prefix: "raftyard/leases/".to_owned() }
    }
}
