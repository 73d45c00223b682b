//! Clients of a Raftyard cluster over its public protocol.
//!
//! - [`database`] connects programs.
//! - [`RawClient`] reads and writes keys. It finds the region of each key, asks the region's leader, and retries when
//!   an answer allows it. Load generators, benches, tests and tools use it.
//! - [`layer`](mod@crate::layer) carries the calls of a layer, and gives tools a client of transactions.
//! - [`feed`] reads the stream of a watch, at one server after the other.
//! - [`PdClient`] talks to the coordinator. Stores register, send reports and learn addresses with it, and
//!   the other clients find regions with it. For transactions it is the oracle.
//! - [`http::request`] sends one HTTP request to a store's status port or to the coordinator.
//! - [`admin`] asks a whole cluster over HTTP, for `raftyard ctl` and the status page.
//! - [`bench`](mod@crate::bench) has the loads of `raftyard bench`, and a client of etcd's API.
//! - [`store_report`] asks a store for its view of the cluster.
//!
//! Invariants:
//! - A write with an unknown outcome ends with [`ClientError::Undetermined`], never with success or failure. A
//!   compare-and-swap with an unknown outcome is never sent again.
//! - Each call ends by its deadline. Every cache and queue has a bound.
//! - A region error guarantees that the request had no effect. Only then does the client send the request again.
//! - A future or a stream that is no longer polled delays no other call: see `tasks`.
//! - An address is no identity. A request names its cluster and its store, and another receiver refuses it.
//!   [`seeds`] chooses the cluster of a new client.
//!
//! A store must never need this crate to serve raw reads and writes, because it must serve without a coordinator.
//!
//! Reading order: [`pd`], then [`raw`] and [`layer`](mod@crate::layer); [`http`] and [`survey`] are independent.

pub mod admin;
pub mod bench;
pub mod database;
pub mod feed;
pub mod forwarding;
pub mod http;
pub mod layer;
pub mod pd;
pub mod raw;
pub mod seeds;
pub mod survey;

mod tasks;

use types::frozen_words::{MISMATCH_CLUSTER_ID, REQUEST_FOR_CLUSTER};

/// Largest answer that is taken: a page of scanned pairs can be large.
const MAX_ANSWER_BYTES: usize = 64 << 20;

/// The sentence of a call that was refused for a lack of rights (J12). Release 0.3 leaves its first words out.
fn denial(status: &tonic::Status) -> Option<String> {
    // tonic takes the refusal of a port that speaks TLS for a denial, and has the port's words only in the source.
    let lacks_tls = status.code() == tonic::Code::PermissionDenied && status.message().starts_with("h2 protocol error");
    let sentence = if lacks_tls { net::SPEAK_TLS } else { status.message().trim_start_matches(rights::DENIED) };
    (status.code() == tonic::Code::PermissionDenied).then(|| format!("{}{sentence}", rights::DENIED))
}

/// Whether a store or a coordinator has refused a request because it belongs to another cluster. It has then begun no
/// request of this client. All releases, and TiKV's `pd-server`, say that only in words.
fn is_for_other_cluster(status: &tonic::Status) -> bool {
    matches!(status.code(), tonic::Code::InvalidArgument | tonic::Code::FailedPrecondition)
        && [REQUEST_FOR_CLUSTER, MISMATCH_CLUSTER_ID].iter().any(|words| status.message().starts_with(words))
}

pub use pd::{HeartbeatEvent, Layout, PdClient, PdConfig, PdError, RegionHeartbeats, RegionRoute, SplitReason};
pub use raw::{Checksum, ClientConfig, ClientError, RawClient, ScanOptions, Swap};
pub use survey::store_report;
