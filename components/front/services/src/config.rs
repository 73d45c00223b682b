//! The settings of a store's gRPC services.

use serde::{Deserialize, Serialize};

/// How much the service takes on, by the budget of memory. What is beyond a bound is answered as busy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KvConfig {
    /// Most requests that the store works on at a time.
    pub max_requests: usize,
    /// Most bytes of keys and values to be written that the store works on at a time. One request is always taken.
    pub max_write_bytes: usize,
    /// The window of each user, while another user is active (J20).
    pub user_requests: usize,
    /// Answers that one `BatchCommands` stream has ready, from which on it begins no further request: its client does
    /// not read.
    pub max_unsent_answers: usize,
    /// Largest message that is taken, and most of all unfinished ones together, in bytes.
    pub max_message_bytes: usize,
    /// Most bytes of large answers that wait for their clients, unless one is alone.
    pub max_answer_bytes: usize,
    /// Most memory of one answer. A larger answer gets a final error.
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

/// The service of transactions and watches.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub struct TxnConfig {
    /// What a client's range delete does.
    pub range_deletes: RangeDeletes,
    /// Most streams of watches at this server.
    pub max_watches: usize,
    /// The prefix of the records of our clients' leases.
    pub lease_prefix: String,
}

/// What a client's range delete does (W16).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RangeDeletes {
    /// `Versions` in a cluster with a birth (W21), and `Destroy` in an older one.
    Auto,
    /// It removes all versions and locks at once (T15).
    Destroy,
    /// It deletes each key in a transaction.
    Versions,
}

impl Default for TxnConfig {
    fn default() -> Self {
        Self { range_deletes: RangeDeletes::Auto, max_watches: 1024, lease_prefix: "raftyard/leases/".to_owned() }
    }
}
