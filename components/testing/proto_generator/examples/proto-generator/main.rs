//! Writes `components/base/proto/src/generated` from `proto/*.proto`. `make protocol` runs it.
//!
//! The code is checked in, so no other build needs a compiler of `.proto` files. This crate does not know the crate
//! `proto`: it also runs while that does not compile, because a message has changed.

mod services;

use std::error::Error;
use std::fs;
use std::path::Path;

const FILES: [&str; 22] = [
    "deadlock.proto",
    "eraftpb.proto",
    "errorpb.proto",
    "etcdserverpb.proto",
    "grpc/health/v1/health.proto",
    "keyspacepb.proto",
    "kvrpcpb.proto",
    "meta_storagepb.proto",
    "metapb.proto",
    "pdpb.proto",
    "raft_serverpb.proto",
    "raftyard/backup.proto",
    "raftyard/cluster.proto",
    "raftyard/coordinator.proto",
    "raftyard/feed.proto",
    "raftyard/log.proto",
    "raftyard/members.proto",
    "raftyard/recovery.proto",
    "raftyard/remote.proto",
    "raftyard/transport.proto",
    "raftyard/txn.proto",
    "tikvpb.proto",
];

/// Fields of the types `errorpb.Error`, `kvrpcpb.KeyError` and `kvrpcpb.LockInfo` that are not repeated.
const LARGE_ERRORS: [&str; 16] = [
    "region_error",
    ".kvrpcpb.KvPair.error",
    ".kvrpcpb.GetResponse.error",
    ".kvrpcpb.BatchGetResponse.error",
    ".kvrpcpb.ScanResponse.error",
    ".kvrpcpb.CommitResponse.error",
    ".kvrpcpb.TxnHeartBeatResponse.error",
    ".kvrpcpb.CheckTxnStatusResponse.error",
    ".kvrpcpb.CheckSecondaryLocksResponse.error",
    ".kvrpcpb.BatchRollbackResponse.error",
    ".kvrpcpb.CleanupResponse.error",
    ".kvrpcpb.ScanLockResponse.error",
    ".kvrpcpb.ResolveLockResponse.error",
    ".kvrpcpb.GCResponse.error",
    ".kvrpcpb.KeyError.locked",
    ".kvrpcpb.CheckTxnStatusResponse.lock_info",
];

fn main() -> Result<(), Box<dyn Error>> {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    // Before the old code goes: a mistake in a file leaves that code as it is.
    let descriptors = protox::compile(FILES, [root.join("proto")])?;
    let mut config = prost_build::Config::new();
    config.bytes(["."]);
    // Errors are large and rare. Inline they would make every pair of a page 900 bytes, also for a stranger who sends
    // two bytes for each. And each move of an answer would copy them.
    for field in LARGE_ERRORS {
        config.boxed(field);
    }
    config.extern_path(".kvrpcpb.RawScanResponse", "crate::scan::RawScanResponse");
    let place = root.join("components/base/proto/src/generated");
    fs::remove_dir_all(&place)?;
    fs::create_dir(&place)?;
    Ok(config.service_generator(Box::new(services::Generator)).out_dir(place).compile_fds(descriptors)?)
}
