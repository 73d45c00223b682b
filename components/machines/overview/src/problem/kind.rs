//! The kinds of problems, with their names, their order and their pages in the documentation.

use serde::{Serialize, Serializer};

/// Defines the kinds with their names, and their pages.
macro_rules! kinds {
    ($($(#[$doc:meta])* $kind:ident = $name:literal, $page:literal,)+) => {
        /// Kinds of problems, the most severe first.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Kind {
            $($(#[$doc])* $kind,)+
        }

        impl Kind {
            /// All of them.
            pub const ALL: &[Self] = &[$(Self::$kind),+];

            /// Its name in JSON and in metrics.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$kind => $name,)+
                }
            }

            /// The page that a person reads when the product knows no step.
            pub const fn page(self) -> &'static str {
                match self {
                    $(Self::$kind => $page,)+
                }
            }
        }
    };
}

kinds! {
    /// The server has joined no cluster.
    NotFounded = "not-founded", "docs/operations.md#first-start",
    /// A new cluster gives no routes yet.
    AwaitsCopies = "awaits-copies", "docs/operations.md#first-start",
    /// Two stores lead the same keys.
    RegionsOverlap = "regions-overlap", "docs/alerts.md#keys-have-two-owners",
    /// Keys can be neither read nor written.
    NoQuorum = "no-quorum", "docs/failures.md#a-quorum-is-lost",
    /// Replicas wait for a recovery to go on.
    RecoveryUnfinished = "recovery-unfinished", "docs/failures.md#recover",
    /// Regions have waited for a merge for long, and do not serve.
    RegionsFrozen = "regions-frozen", "docs/reference/failures.md#a-frozen-region",
    /// Regions have a leader and take no write.
    RegionsStalled = "regions-stalled", "docs/alerts.md#regions-are-stuck",
    /// Clients find no region for some keys.
    NoRegion = "no-region", "docs/alerts.md#regions-are-stuck",
    /// A replica has other committed entries than its leader.
    HistoryDiverged = "history-diverged", "docs/reference/failures.md#two-histories",
    /// No voter of a region can read all of its keys.
    NoWholeReplica = "no-whole-replica", "docs/backup.md#restore-a-backup",
    /// Replicas that should be the same are not.
    ReplicasDiffer = "replicas-differ", "docs/alerts.md#replicas-differ",
    /// A store cannot read a file, or its disk has lost synced writes.
    StoreDamaged = "store-damaged", "docs/failures.md#a-stores-disk-is-damaged-or-lost",
    /// A store takes no writes.
    DiskFull = "disk-full", "docs/failures.md#a-stores-disk-is-full",
    /// A store is silent, or said to be.
    StoreSilent = "store-silent", "docs/alerts.md#a-process-does-not-answer",
    /// A store answers, and its work stands still.
    StoreHangs = "store-hangs", "docs/alerts.md#a-store-is-slow",
    /// Stores that run do not hear each other.
    StoresCutOff = "stores-cut-off", "docs/failures.md#a-link-is-broken",
    /// A store answers and does not serve.
    StoreNotServing = "store-not-serving", "docs/alerts.md#a-store-has-failed",
    /// A store's program does not know the cluster's level.
    StoreTooOld = "store-too-old", "docs/upgrading.md#servers",
    /// The voters of the hosted coordinator have no leader that serves.
    CoordinatorLeaderless = "coordinator-leaderless", "docs/alerts.md#the-coordinator-lacks-a-leader-or-a-voter",
    /// The coordinator answers people, and a new client's calls fail.
    ClientsRefused = "clients-refused", "docs/alerts.md#new-clients-are-refused",
    /// Nothing moves regions, and clients that start find none.
    PdSilent = "pd-silent", "docs/alerts.md#a-process-does-not-answer",
    /// A store will soon take no writes.
    DiskNearlyFull = "disk-nearly-full", "docs/alerts.md#a-disk-fills-up",
    /// The disk of a store delays writes.
    StoreSlow = "store-slow", "docs/alerts.md#a-store-is-slow",
    /// So many stores are slow that they keep their leaders.
    StoresOverloaded = "stores-overloaded", "docs/placement.md#slow-stores",
    /// Locks are older than the GC safe point.
    StaleLocks = "stale-locks", "docs/alerts.md#locks-are-older-than-gc",
    /// Regions have fewer working voters than they should have.
    ReplicasMissing = "replicas-missing", "docs/alerts.md#regions-lack-a-replica",
    /// Several stores keep only one replica of each key.
    OneReplica = "one-replica", "docs/operations.md#starting-with-one-server",
    /// The hosted coordinator has fewer working voters than it should have.
    CoordinatorVotersMissing = "coordinator-voters-missing", "docs/alerts.md#the-coordinator-lacks-a-leader-or-a-voter",
    /// One location's failure takes more replicas of a region than it should.
    NotIsolated = "not-isolated", "docs/alerts.md#replicas-are-not-isolated",
    /// A server's membership list lacks stores of the coordinator's records.
    MembershipDiffers = "roster-differs", "docs/alerts.md#new-clients-are-refused",
    /// Rights are on, and other machines reach a port at which each caller is root.
    RightsUnenforced = "rights-unenforced", "docs/reference/alerts.md#a-store-enforces-no-rights",
    /// A store has an outdated copy of the users and roles.
    PolicyLate = "policy-late", "docs/alerts.md#a-store-has-old-rights",
    /// A prefix has used its quota, and takes no puts.
    QuotaFull = "quota-full", "docs/reference/alerts.md#a-quota-is-used",
    /// A prefix has used 80 % of its quota.
    QuotaNearlyFull = "quota-nearly-full", "docs/reference/alerts.md#a-quota-is-used",
    /// A user holds most of its share of connections, watches or leases.
    ShareUsed = "share-used", "docs/reference/alerts.md#a-user-holds-its-share",
    /// A store lacks the setting for keys that expire, and so gets no replica.
    TtlMissing = "ttl-missing", "docs/alerts.md#a-store-lacks-ttl",
    /// The wall clock of the coordinator, of one of its voters, or of a store with TTL differs from the clocks of the
    /// others.
    ClockDiffers = "clock-differs", "docs/alerts.md#a-clock-differs",
    /// Timestamps are far ahead of the clocks.
    TimestampsAhead = "timestamps-ahead", "docs/alerts.md#a-clock-differs",
    /// Repairs are switched off, or a drain or an operator stands still.
    RepairsStalled = "repairs-stalled", "docs/alerts.md#repairs-cannot-proceed",
    /// Stores take no new replica for lack of space.
    LowOnSpace = "low-on-space", "docs/alerts.md#a-disk-fills-up",
    /// Stores give replicas away for lack of space.
    StoreSheds = "store-sheds", "docs/alerts.md#a-disk-fills-up",
    /// No store fits the rule of some regions, or of the coordinator.
    RuleUnmet = "rule-unmet", "docs/alerts.md#no-store-fits",
    /// An evicted store keeps leaders.
    EvictionStalled = "eviction-stalled", "docs/placement.md#maintenance",
    /// The schedulers have waited for reports for long.
    SchedulersWait = "schedulers-wait", "docs/alerts.md#regions-have-no-leader",
    /// A standby is a minute behind, is not consistent, or has no primary.
    StandbyBehind = "standby-behind", "docs/reference/standby.md#the-standby-is-behind",
    /// A standby could not take over with the data, the users and the rights of its primary.
    StandbyUnfit = "standby-unfit", "docs/reference/standby.md#the-standby-is-unfit",
    /// The hold of a log backup has not moved for long.
    BackupBehind = "backup-behind", "docs/alerts.md#a-hold-is-old",
    /// A watch has waited for long for a lock, a region or the coordinator.
    WatchStalled = "watch-stalled", "docs/alerts.md#a-watch-is-stuck",
    /// The hold of a watcher is older than the life time of old versions.
    HoldForgotten = "hold-forgotten", "docs/alerts.md#a-hold-is-old",
    /// Old versions are not collected.
    SafePointStill = "safe-point-still", "docs/alerts.md#old-versions-stay",
    /// A store cannot delete the old versions of some regions.
    SweepsFail = "sweeps-fail", "docs/alerts.md#gc-fails",
    /// Key leases stay after their time.
    KeyLeasesStay = "key-leases-stay", "docs/alerts.md#leases-do-not-expire",
    /// An etcd port does not serve, or its watches stand still.
    EtcdStuck = "etcd-stuck", "docs/alerts.md#the-etcd-port-fails",
    /// A store does not free the garbage in its blob files.
    BlobGarbageStays = "blob-garbage-stays", "docs/alerts.md#garbage-stays-in-blob-files",
    /// A store has not deleted expired keys for long.
    ExpiryBehind = "expiry-behind", "docs/alerts.md#expiry-is-behind",
    /// A certificate ends soon, or has ended.
    CertificateExpires = "certificate-expires", "docs/configuration.md#renewing-certificates",
    /// A store cannot use its new certificate, and keeps the old one.
    RenewalFailed = "renewal-failed", "docs/configuration.md#renewing-certificates",
    /// A store is silent, and has no replica.
    StoreVacant = "store-vacant", "docs/alerts.md#a-process-does-not-answer",
    /// Leaders have not heard of members for long.
    MembersDown = "members-down", "docs/alerts.md#followers-are-behind",
    /// A store's status cannot be asked, though the store runs.
    StatusSilent = "status-silent", "docs/alerts.md#health-is-not-known",
    /// A part of the cluster could not be examined.
    NotChecked = "not-checked", "docs/alerts.md#health-is-not-known",
    /// Replicas are not up to date yet.
    MembersPending = "members-pending", "docs/alerts.md#followers-are-behind",
}

impl Serialize for Kind {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.name())
    }
}

impl Kind {
    /// Whether the problem needs action now: data cannot be used, or may be lost when one more thing breaks.
    pub fn is_critical(self) -> bool {
        self <= Self::PdSilent
    }

    /// Sentences for a person that hold for each problem of this kind, and that are no steps for a program.
    #[rustfmt::skip]
    pub(super) const fn hint(self) -> Option<&'static str> {
        Some(match self {
            Self::RegionsFrozen => "If a store is lost for good, `raftyard ctl region thaw --help` shows the way out.",
            Self::RegionsStalled => "`raftyard ctl transfer REGION STORE` chooses another leader.",
            Self::ReplicasDiffer => "Keep the logs, and check the machines. If the other followers differ too, the leader is the \
                wrong one.",
            Self::DiskFull | Self::DiskNearlyFull | Self::LowOnSpace => "`raftyard ctl du` shows which keys take the space. \
                Delete a few thousand keys at a time. Their space returns only after GC, and at the etcd port after a \
                compaction. Delete no file of the data directory.",
            Self::RightsUnenforced => "Give each server its --certs-dir; a change to TLS needs a stop of all servers. If a firewall \
                protects these ports, accept them with `raftyard ctl auth enable --force`.",
            Self::ClientsRefused => "Check that the advertised addresses are reachable, and read the servers' logs.",
            Self::PdSilent => "Check the addresses and the certificates, and that the coordinator runs.",
            Self::MembershipDiffers => "If it stays, move the coordinator with `raftyard ctl coordinator transfer STORE`.",
            Self::EvictionStalled => "Do not stop the store yet; `raftyard ctl operator` shows the moves.",
            Self::WatchStalled | Self::EtcdStuck => "`raftyard ctl locks` shows a transaction in the way.",
            Self::SweepsFail => "Read its log, and choose other leaders with `raftyard ctl transfer REGION STORE`.",
            Self::KeyLeasesStay => "Mend the other problems first; the store's log has more.",
            Self::RenewalFailed => "Correct the files before you restart it.",
            Self::StatusSilent => "Check its advertised status address, and the firewalls.",
            _ => return None,
        })
    }
}
