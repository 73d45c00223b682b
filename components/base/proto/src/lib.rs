//! Messages of the wire and of the log, generated from `proto/*.proto`.
//!
//! Modules are named after the packages. Those of TiKV's protocol ([`metapb`], [`errorpb`], [`pdpb`], [`kvrpcpb`],
//! [`tikvpb`] and the small ones beside them) keep its numbers and types, so that its clients and its pd-server
//! understand us; [`log`], [`transport`] and [`coordinator`] are our own.
//!
//! Invariants: every `bytes` field is a [`bytes::Bytes`], decoded without copying; decoding what strangers send is
//! limited in depth and gives an error, never a crash.
//!
//! The clients and servers of the services are behind the feature `services`, since they bring tonic. `make protocol`
//! generates all of it anew.
//!
//! This crate must never hold logic: beside generated code it has the conversions between messages and
//! [`types`], in [`convert`], one message that is written by hand, in [`scan`], and the way from a generated method to
//! tonic, in `rpc`.

pub mod convert;
#[cfg(feature = "services")]
mod rpc;
pub mod scan;
#[cfg(test)]
mod tests;

macro_rules! packages {
    ($($(#[$doc:meta])* $module:ident = $package:literal $(with $by_hand:path)?;)*) => {
        $(
            $(#[$doc])*
            #[allow(missing_docs, rustdoc::all, clippy::all)]
            pub mod $module {
                include!(concat!("generated/", $package, ".rs"));
                $(pub use $by_hand;)?
            }
        )*
    };
}

mod raftyard {
    packages! {
        /// What a raft log entry holds.
        log = "raftyard.log";
        /// Messages between stores.
        transport = "raftyard.transport";
        /// What members of an embedded cluster ask each other.
        members = "raftyard.members";
        /// What our stores and our coordinator say to each other beyond `pdpb`.
        coordinator = "raftyard.coordinator";
        /// What the stores of a cluster with a hosted coordinator ask each other.
        cluster = "raftyard.cluster";
        /// What embedded members ask their hosted coordinator.
        remote = "raftyard.remote";
        /// Requests of transactions beyond `kvrpcpb`, and the service that carries the calls of a layer.
        txn = "raftyard.txn";
        /// How a backup reads a region.
        backup = "raftyard.backup";
        /// What the driver of a recovery asks the surviving stores.
        recovery = "raftyard.recovery";
        /// The stream of a watch.
        feed = "raftyard.feed";
    }
}

pub use raftyard::{backup, cluster, coordinator, feed, log, members, recovery, remote, transport, txn};

/// The generator derives this for no message with a list of messages.
impl Eq for backup::Page {}

packages! {
    /// Stores, regions and peers.
    metapb = "metapb";
    /// Why a region did not serve a request.
    errorpb = "errorpb";
    /// The coordinator.
    pdpb = "pdpb";
    /// Requests to a store and its answers.
    kvrpcpb = "kvrpcpb" with crate::scan::RawScanResponse;
    /// The service of a store.
    tikvpb = "tikvpb";
    /// Who waits for whom in a deadlock.
    deadlock = "deadlock";
    /// The kinds of membership changes.
    eraftpb = "eraftpb";
    /// Who a store is, as tools read it.
    raft_serverpb = "raft_serverpb";
    /// Keyspaces.
    keyspacepb = "keyspacepb";
    /// The coordinator's key-value store.
    meta_storagepb = "meta_storagepb";
    /// etcd's API.
    etcdserverpb = "etcdserverpb";
}

/// gRPC's own packages.
pub mod grpc {
    /// Health checks.
    pub mod health {
        /// Their version 1.
        #[allow(missing_docs, rustdoc::all, clippy::all)]
        pub mod v1 {
            include!("generated/grpc.health.v1.rs");
        }
    }
}
