//! Who may make each call and use each route (J3). This list is kept by hand, apart from the servers' table.

use std::collections::BTreeMap;

use rights::Port;

use self::Rule::{Anyone, Hold, Inspect, Monitor, Read, Root, Store, Unmarked, User, Write};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    Anyone,
    User,
    /// A user without a read-only mark.
    Unmarked,
    /// The right on the keys of the message.
    Read,
    Write,
    Monitor,
    /// The role for monitoring, and the right to read all keys.
    Inspect,
    Hold,
    Root,
    Store,
}

/// Rows of a rule, a common beginning, and the ends.
type Table = &'static [(Rule, &'static str, &'static str)];

#[rustfmt::skip]
const MAIN: Table = &[
    (Anyone, "rpc /grpc.health.v1.Health/", "Check Watch"),

    // The walk sends a read in a batch, and in a call of the layer.
    (Read, "rpc /tikvpb.Tikv/", "RawGet RawBatchGet RawScan RawBatchScan RawGetKeyTTL RawChecksum
        KvGet KvBatchGet KvScan KvScanLock BatchCommands"),
    (Read, "rpc /raftyard.", "txn.Layers/Call backup.Exports/Export feed.Feed/Watch feed.Notices/Watch"),
    (Write, "rpc /tikvpb.Tikv/", "RawPut RawBatchPut RawDelete RawBatchDelete RawDeleteRange RawCompareAndSwap
        KvPrewrite KvPessimisticLock KVPessimisticRollback KvTxnHeartBeat KvCheckTxnStatus KvCheckSecondaryLocks
        KvCommit KvCleanup KvBatchRollback KvResolveLock KvDeleteRange UnsafeDestroyRange"),
    (User, "rpc /tikvpb.Tikv/", "GetStoreSafeTS GetHealthFeedback BroadcastTxnStatus
        RawCoprocessor KvGC KvImport KvPrepareFlashbackToVersion KvFlashbackToVersion KvFlush KvBufferBatchGet
        Coprocessor CoprocessorStream BatchCoprocessor MvccGetByKey MvccGetByStartTs GetLockWaitInfo GetLockWaitHistory
        RegisterLockObserver CheckLockObserver RemoveLockObserver PhysicalScanLock"),
    (Root, "rpc /tikvpb.Tikv/", "SplitRegion"),

    (User, "rpc /pdpb.PD/", "Tso GetMinTS GetMembers GetClusterInfo GetClusterConfig IsBootstrapped GetStore
        GetAllStores GetRegion GetPrevRegion GetRegionByID QueryRegion ScanRegions BatchScanRegions
        GetGCSafePoint GetGCState"),
    (Hold, "rpc /pdpb.PD/", "UpdateServiceGCSafePoint SetGCBarrier DeleteGCBarrier"),
    (Monitor, "rpc /pdpb.PD/", "GetOperator"),
    (Root, "rpc /pdpb.PD/", "Bootstrap AllocID PutStore StoreHeartbeat RegionHeartbeat AskSplit ReportSplit
        AskBatchSplit ReportBatchSplit ReportBuckets SplitRegions SplitAndScatterRegions ScatterRegion
        UpdateGCSafePoint AdvanceTxnSafePoint AdvanceGCSafePoint ReportMinResolvedTS"),
    (User, "rpc /", "keyspacepb.Keyspace/LoadKeyspace meta_storagepb.MetaStorage/Get"),
    (User, "rpc /etcdserverpb.", "KV/Range Cluster/MemberList"),
    (Root, "rpc /etcdserverpb.KV/", "Put DeleteRange Txn Compact"),

    (User, "rpc /raftyard.", "txn.Layers/Hello coordinator.Coordinator/GetLayout"),
    (Unmarked, "rpc /raftyard.", "coordinator.Coordinator/DecideKind"),
    (Hold, "rpc /raftyard.", "feed.Feed/Hold"),
    (Root, "rpc /raftyard.", "backup.Exports/Import cluster.Cluster/Ask cluster.Policies/Measure
        coordinator.Witness/Testify
        coordinator.Coordinator/ConfirmBootstrap coordinator.Coordinator/AdvanceHistory coordinator.Coordinator/ChangeRole
        transport.StoreTransport/Exchange transport.SnapshotTransport/Send"),
    // Its answer has the secrets of all users (J6).
    (Store, "rpc /raftyard.", "cluster.Policies/Compare"),

    (Anyone, "GET /", "health ping version metrics"),
    (User, "GET /", "raftyard/coordinator"),
    (Monitor, "GET /", "status"),
    (Root, "GET /", "raftyard/auth"),
    (Root, "POST /raftyard/", "auth init coordinator/move-in coordinator/transfer/*"),
    (Anyone, "GET /pd/api/v1/", "health ping version status"),
    (User, "GET /pd/api/v1/", "cluster members leader min-resolved-ts min-resolved-ts/*"),
    (Monitor, "GET /pd/api/v1/", "cluster/status stores store/* regions regions/key regions/count regions/store/*
        regions/* region/id/* region/key/* operators operators/records operators/* config config/replicate
        config/schedule gc/safepoint heat upgrade balance balance/rules schedulers scheduler-config/*/list
        hotspot/regions/read hotspot/regions/write hotspot/stores"),
    (Root, "POST /pd/api/v1/", "leader/resign leader/transfer/* store/*/state store/*/rebuild standbys/* operators config
        config/replicate config/schedule upgrade balance/pauses/* balance/evictions/* balance/rules schedulers
        schedulers/* scheduler-config/*/config"),
    (Root, "DELETE /pd/api/v1/", "store/* operators/* gc/safepoint/* balance/pauses/* balance/evictions/*
        balance/rules/* schedulers/* scheduler-config/*/delete/*"),
    (Root, "ANY /pd/api/v1/", "config/rule config/rule/* config/rules config/rules/* config/rule_group
        config/rule_group/* config/rule_groups config/placement-rule config/placement-rule/* store/*/weight
        schedulers/diagnostic/* scheduler-config/*/roles hotspot/regions/history hotspot/buckets"),
];

#[rustfmt::skip]
const STATUS: Table = &[
    (Anyone, "GET ", "/ /livez /readyz /health /metrics /targets"),
    (Monitor, "GET /", "status config log-level regions regions/* region/* snapshots overview heat traffic
        traffic/stores"),
    (Inspect, "GET /", "slow top du"),
    (Root, "POST /", "log-level compact regions/*/split regions/*/transfer regions/*/thaw regions/*/consistency-check"),
];

/// A path of the gateway has the rule of its call.
#[rustfmt::skip]
const ETCD: Table = &[
    (Anyone, "GET /", "version metrics health readyz readyz/linearizable_read readyz/serializable_read livez
        livez/serializable_read"),
    (Anyone, "rpc /grpc.health.v1.Health/", "Check Watch"),
    (Anyone, "rpc /etcdserverpb.Auth/", "Authenticate AuthStatus"),
    // Patroni asks for the members before it logs in.
    (Anyone, "rpc /etcdserverpb.Cluster/", "MemberList"),
    (User, "rpc /etcdserverpb.", "Lease/LeaseTimeToLive Lease/LeaseLeases Maintenance/Status
        Maintenance/Alarm Auth/UserGet Auth/RoleGet"),
    (Unmarked, "rpc /etcdserverpb.Lease/", "LeaseGrant LeaseRevoke LeaseKeepAlive"),
    (Read, "rpc /etcdserverpb.", "KV/Range KV/RangeStream KV/Txn Watch/Watch"),
    (Write, "rpc /etcdserverpb.KV/", "Put DeleteRange"),
    (Write, "rpc /v3lockpb.Lock/", "Lock Unlock"),
    (Read, "rpc /v3electionpb.Election/", "Leader Observe"),
    (Write, "rpc /v3electionpb.Election/", "Campaign Proclaim Resign"),
    (Root, "rpc /etcdserverpb.", "KV/Compact Maintenance/Defragment Maintenance/Snapshot"),
    (Root, "rpc /etcdserverpb.Auth/", "AuthEnable AuthDisable UserAdd UserList UserDelete UserChangePassword
        UserGrantRole UserRevokeRole RoleAdd RoleList RoleDelete RoleGrantPermission RoleRevokePermission"),
];

/// The rules of a port, by "rpc" or a method of HTTP, and the path. A star stands for a parameter.
pub fn at(port: Port) -> BTreeMap<String, Rule> {
    let table = match port {
        Port::Main => MAIN,
        Port::Status => STATUS,
        Port::Etcd => ETCD,
    };
    let mut rules = BTreeMap::new();
    for (rule, beginning, ends) in table {
        for end in ends.split_whitespace() {
            let earlier = rules.insert(format!("{beginning}{end}"), *rule);
            assert_eq!(earlier, None, "{beginning}{end} has two rules");
        }
    }
    rules
}
