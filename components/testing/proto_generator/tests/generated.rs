//! The code in `components/base/proto/src/generated` is what `proto/*.proto` says. `make protocol` writes it anew.
//!
//! It is checked in, so that only this test needs the compiler of `.proto` files (protox; no `protoc` is needed on the
//! machine). This crate does not know the crate `proto`: it also runs while that does not compile, because a message
//! has changed.

use std::collections::BTreeMap;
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

/// The clients and servers of the services, which bring tonic, are for crates that ask for them.
const SERVICES: &str = "#[cfg(feature = \"services\")]";

/// Every generated file by name, with its text.
fn generate(protocol: &Path) -> BTreeMap<String, String> {
    let descriptors = protox::compile(FILES, [protocol]).unwrap();
    let mut config = tonic_prost_build::Config::new();
    config.bytes(["."]);
    // Errors are large and rare. Inline they would make every pair of a page 900 bytes, also for a stranger who sends
    // two bytes for each. And each move of an answer would copy them.
    for field in LARGE_ERRORS {
        config.boxed(field);
    }
    config.extern_path(".kvrpcpb.RawScanResponse", "crate::scan::RawScanResponse");
    let out = tempfile::tempdir().unwrap();
    tonic_prost_build::configure()
        // A service that leaves a call out answers "not implemented", as clients expect of a call that we do not have.
        .generate_default_stubs(true)
        .client_mod_attribute(".", SERVICES)
        .server_mod_attribute(".", SERVICES)
        .out_dir(out.path())
        .compile_fds_with_config(descriptors, config)
        .unwrap();
    read(out.path())
}

fn read(directory: &Path) -> BTreeMap<String, String> {
    let files = directory.read_dir().unwrap().map(|file| file.unwrap().path());
    files
        .map(|path| (path.file_name().unwrap().to_str().unwrap().to_owned(), fs::read_to_string(&path).unwrap()))
        .collect()
}

#[test]
fn the_checked_in_code_is_what_the_protocol_says() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    let place = root.join("components/base/proto/src/generated");
    let expected = generate(&root.join("proto"));
    if std::env::var_os("UPDATE_PROTOCOL").is_some() {
        fs::remove_dir_all(&place).unwrap();
        fs::create_dir(&place).unwrap();
        for (name, text) in &expected {
            fs::write(place.join(name), text).unwrap();
        }
    }
    let found = read(&place);
    let differing = |name: &&String| found.get(*name) != expected.get(*name);
    let names: Vec<&String> =
        expected.keys().chain(found.keys().filter(|name| !expected.contains_key(*name))).collect();
    let differing: Vec<&String> = names.into_iter().filter(differing).collect();
    assert!(
        differing.is_empty(),
        "{differing:?} are not what proto/*.proto says: run `make protocol`, and review the difference"
    );
}
