//! The table of the permission (`Need`) that each path demands, at each port. A path that is not listed needs root, so
//! a new call is safe by default.
//!
//! `User` demands any user, and `Writer` one that is not read-only. `Monitor` demands the built-in role that sees the
//! cluster's state, and `MonitorKeys` also the right to read all keys. `Hold` demands the built-in role that may keep
//! old versions from GC.

use axum::http::Method;
use rights::Need::{self, Hold, Monitor, MonitorKeys, Nothing, Root, User, Writer};
use rights::Port;

/// Marks a path that anyone may call, because its service authorizes each message and puts a refusal into the answer.
/// The call itself must not fail: TiKV's clients take a failed call for a broken network (J12).
const BY_MESSAGE: Need<'static> = Nothing;

pub(super) fn need(port: Port, method: &Method, path: &str) -> Need<'static> {
    let path = path.strip_prefix('/').unwrap_or(path);
    let (service, call) = path.split_once('/').unwrap_or((path, ""));
    // A gRPC service ignores the HTTP method. So a GET of a gRPC path must need as much as a POST.
    let of_call = match port {
        Port::Main => main_call(service, call),
        Port::Etcd => etcd_call(service, call),
        Port::Status => Root,
    };
    if of_call != Root || !matches!(*method, Method::GET | Method::HEAD) {
        return of_call;
    }
    // No listed path has eight parts, so the rest of a longer path need not be split.
    let parts = Vec::from_iter(path.splitn(8, '/'));
    match port {
        Port::Main => main_page(&parts),
        Port::Status => status_page(&parts),
        Port::Etcd => match parts[..] {
            ["version" | "metrics" | "health" | "readyz" | "livez"]
            | ["readyz", "linearizable_read"]
            | ["readyz" | "livez", "serializable_read"] => Nothing,
            _ => Root,
        },
    }
}

/// Returns whether a server may serve a path before it has joined its cluster, or after it was removed. It then does
/// not know the present RBAC policy (J18). Such a path returns no stored value, and the server does not use its own
/// rights to call another server for it.
#[rustfmt::skip]
pub(super) fn is_served_outside_cluster(port: Port, path: &str) -> bool {
    let first = path.split('/').nth(1).unwrap_or_default();
    match port {
        Port::Main => matches!(first,
            // The coordinator's leader authorizes these requests again, by its own policy (J4).
            "pd" | "pdpb.PD" | "raftyard.coordinator.Coordinator" | "keyspacepb.Keyspace" | "meta_storagepb.MetaStorage"
            | "etcdserverpb.KV" | "etcdserverpb.Cluster"
            // `ctl init`, joining and recovery need these paths. They are open to all callers, because a store's
            // certificate may have any name while authentication is disabled.
            | "raftyard" | "status" | "raft" | "raftyard.cluster.Cluster" | "raftyard.cluster.Policies"
            | "raftyard.coordinator.Witness" | "raftyard.transport.StoreTransport"
            | "raftyard.transport.SnapshotTransport"),
        Port::Status => matches!(first, "status" | "config" | "log-level" | "regions" | "region" | "snapshots"),
        Port::Etcd => false,
    }
}

#[rustfmt::skip]
fn main_call(service: &str, call: &str) -> Need<'static> {
    match (service, call) {
        ("tikvpb.Tikv",
            "BatchCommands" | "RawGet" | "RawBatchGet" | "RawPut" | "RawBatchPut" | "RawDelete" | "RawBatchDelete"
            | "RawScan" | "RawBatchScan" | "RawDeleteRange" | "RawGetKeyTTL" | "RawCompareAndSwap" | "RawChecksum"
            | "KvGet" | "KvBatchGet" | "KvScan" | "KvPrewrite" | "KvCommit" | "KvCleanup" | "KvBatchRollback"
            | "KvPessimisticLock" | "KVPessimisticRollback" | "KvTxnHeartBeat" | "KvCheckTxnStatus"
            | "KvCheckSecondaryLocks" | "KvScanLock" | "KvResolveLock" | "KvDeleteRange" | "UnsafeDestroyRange"
            | "SplitRegion")
        | ("raftyard.txn.Layers", "Call") => BY_MESSAGE,

        ("grpc.health.v1.Health", "Check" | "Watch") => Nothing,

        // These services also check the key range of each request.
        ("raftyard.backup.Exports", "Export") | ("raftyard.feed.Feed" | "raftyard.feed.Notices", "Watch") => User,

        ("tikvpb.Tikv",
            "GetStoreSafeTS" | "GetHealthFeedback" | "BroadcastTxnStatus"
            // The following calls only answer that they are not served.
            | "RawCoprocessor" | "KvGC" | "KvImport" | "KvPrepareFlashbackToVersion" | "KvFlashbackToVersion" | "KvFlush"
            | "KvBufferBatchGet" | "Coprocessor" | "CoprocessorStream" | "BatchCoprocessor" | "MvccGetByKey"
            | "MvccGetByStartTs" | "GetLockWaitInfo" | "GetLockWaitHistory" | "RegisterLockObserver"
            | "CheckLockObserver" | "RemoveLockObserver" | "PhysicalScanLock")
        | ("pdpb.PD",
            "GetMembers" | "GetClusterInfo" | "GetClusterConfig" | "IsBootstrapped" | "Tso" | "GetMinTS" | "GetStore"
            | "GetAllStores" | "GetRegion" | "GetPrevRegion" | "GetRegionByID" | "QueryRegion" | "ScanRegions"
            | "BatchScanRegions" | "GetGCSafePoint" | "GetGCState")
        | ("raftyard.txn.Layers", "Hello")
        | ("raftyard.coordinator.Coordinator", "GetLayout")
        | ("keyspacepb.Keyspace", "LoadKeyspace")
        | ("meta_storagepb.MetaStorage", "Get")
        | ("etcdserverpb.KV", "Range")
        | ("etcdserverpb.Cluster", "MemberList") => User,

        // This service does not exist here, but client-go calls it without being asked to.
        ("resource_manager.ResourceManager", "AcquireTokenBuckets") => User,

        // This call decides whether a new cluster is raw or transactional. Authentication can be enabled only after
        // that decision (J8), so for a user the call only reads the result.
        ("raftyard.coordinator.Coordinator", "DecideKind") => Writer,

        // The service safe point `gc_worker` moves the GC safe point, so its handler also demands root.
        ("pdpb.PD", "UpdateServiceGCSafePoint" | "SetGCBarrier" | "DeleteGCBarrier")
        | ("raftyard.feed.Feed", "Hold") => Hold,

        ("pdpb.PD", "GetOperator") => Monitor,
        _ => Root,
    }
}

#[rustfmt::skip]
fn main_page(parts: &[&str]) -> Need<'static> {
    let ["pd", "api", "v1", parts @ ..] = parts else {
        return match parts {
            ["health" | "ping" | "version" | "metrics"] => Nothing,
            // `ctl` asks this path whether the coordinator has a quorum, during each command that takes long.
            ["raftyard", "coordinator"] => User,
            ["status"] => Monitor,
            _ => Root,
        };
    };
    match parts {
        ["health" | "ping" | "version" | "status"] => Nothing,
        // TiKV's clients call these paths.
        ["members" | "leader" | "cluster" | "min-resolved-ts"] | ["min-resolved-ts", _] => User,
        ["stores" | "regions" | "operators" | "config" | "heat" | "upgrade" | "balance" | "schedulers"]
        | ["store" | "regions" | "operators", _]
        | ["cluster", "status"] | ["gc", "safepoint"] | ["balance", "rules"] | ["config", "replicate" | "schedule"]
        | ["regions", "store", _] | ["region", "id" | "key", _] | ["scheduler-config", _, "list"]
        | ["hotspot", "regions", "read" | "write"] | ["hotspot", "stores"] => Monitor,
        _ => Root,
    }
}

fn status_page(parts: &[&str]) -> Need<'static> {
    match parts {
        // Anyone may read these paths. So no answer may hold a key, not even in an error. That includes the borders of
        // regions, which are keys of users.
        ["" | "livez" | "readyz" | "health" | "metrics" | "targets"] => Nothing,
        ["status" | "config" | "log-level" | "regions" | "snapshots" | "overview" | "heat" | "traffic"]
        | ["regions" | "region", _]
        | ["traffic", "stores"] => Monitor,
        ["slow" | "top" | "du"] => MonitorKeys,
        _ => Root,
    }
}

/// Returns what a call at the etcd port demands by its path. The keys and leases in its message are checked later, in
/// `etcd/needs.rs` and `etcd/owners.rs`.
#[rustfmt::skip]
fn etcd_call(service: &str, call: &str) -> Need<'static> {
    match (service, call) {
        ("grpc.health.v1.Health", "Check" | "Watch") | ("etcdserverpb.Auth", "Authenticate" | "AuthStatus") => Nothing,

        // Patroni asks for the members before it logs in.
        ("etcdserverpb.Cluster", "MemberList") => Nothing,

        ("etcdserverpb.Watch", "Watch") => BY_MESSAGE,

        ("etcdserverpb.KV", "Range" | "RangeStream" | "Txn")
        | ("etcdserverpb.Lease", "LeaseTimeToLive" | "LeaseLeases")
        | ("etcdserverpb.Maintenance", "Status" | "Alarm")
        | ("etcdserverpb.Auth", "UserGet" | "RoleGet")
        | ("v3electionpb.Election", "Leader" | "Observe") => User,

        ("etcdserverpb.KV", "Put" | "DeleteRange")
        | ("etcdserverpb.Lease", "LeaseGrant" | "LeaseRevoke" | "LeaseKeepAlive")
        | ("v3lockpb.Lock", "Lock" | "Unlock")
        | ("v3electionpb.Election", "Campaign" | "Proclaim" | "Resign") => Writer,
        _ => Root,
    }
}
