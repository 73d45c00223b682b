//! The problems of a cluster, in plain sentences.

#![allow(missing_docs, reason = "fields are named as in the JSON that is made of them")]

mod balance;
mod clients;
mod collection;
mod coordinator;
mod damage;
mod expiry;
mod growth;
mod isolation;
mod outage;
mod regions;
mod repairs;
mod rights;
mod standby;
mod stores;
#[cfg(test)]
mod tests;
mod timestamps;
mod watches;

use std::collections::BTreeSet;

use serde::{Serialize, Serializer};
use types::StoreId;

pub use outage::Outage;

use crate::poll::Poll;
use crate::summary::RegionSummary;
use crate::upgrade::Upgrade;

/// It stands before the last resort, which is a recovery.
const RESTORE_QUORUM: &str = "Start the stores that are down, or repair the network.";

/// Most ids that a sentence names.
const NAMED: usize = 10;

/// Most ids that a problem lists.
const LISTED: usize = 100;

/// Defines the kinds with their names.
macro_rules! kinds {
    ($($(#[$doc:meta])* $kind:ident = $name:literal,)+) => {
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
        }
    };
}

kinds! {
    /// The server has joined no cluster.
    NotFounded = "not-founded",
    /// A new cluster gives no routes yet.
    AwaitsCopies = "awaits-copies",
    /// Two stores lead the same keys.
    RegionsOverlap = "regions-overlap",
    /// Keys can be neither read nor written.
    NoQuorum = "no-quorum",
    /// Replicas wait for a recovery to go on.
    RecoveryUnfinished = "recovery-unfinished",
    /// Regions have waited for a merge for long, and do not serve.
    RegionsFrozen = "regions-frozen",
    /// Regions have a leader and take no write.
    RegionsStalled = "regions-stalled",
    /// Clients find no region for some keys.
    NoRegion = "no-region",
    /// A replica has other committed entries than its leader.
    HistoryDiverged = "history-diverged",
    /// No voter of a region can read all of its keys.
    NoWholeReplica = "no-whole-replica",
    /// Replicas that should be the same are not.
    ReplicasDiffer = "replicas-differ",
    /// A store cannot read a file, or its disk has lost synced writes.
    StoreDamaged = "store-damaged",
    /// A store takes no writes.
    DiskFull = "disk-full",
    /// A store is silent, or said to be.
    StoreSilent = "store-silent",
    /// A store answers, and its work stands still.
    StoreHangs = "store-hangs",
    /// Stores that run do not hear each other.
    StoresCutOff = "stores-cut-off",
    /// A store answers and does not serve.
    StoreNotServing = "store-not-serving",
    /// A store's program does not know the cluster's level.
    StoreTooOld = "store-too-old",
    /// The voters of the hosted coordinator have no leader that serves.
    CoordinatorLeaderless = "coordinator-leaderless",
    /// The coordinator answers people, and a new client's calls fail.
    ClientsRefused = "clients-refused",
    /// Nothing moves regions, and clients that start find none.
    PdSilent = "pd-silent",
    /// A store will soon take no writes.
    DiskNearlyFull = "disk-nearly-full",
    /// The disk of a store delays writes.
    StoreSlow = "store-slow",
    /// So many stores are slow that they keep their leaders.
    StoresOverloaded = "stores-overloaded",
    /// Locks are older than the GC safe point.
    StaleLocks = "stale-locks",
    /// Regions have fewer working voters than they should have.
    ReplicasMissing = "replicas-missing",
    /// Several stores keep only one replica of each key.
    OneReplica = "one-replica",
    /// The hosted coordinator has fewer working voters than it should have.
    CoordinatorVotersMissing = "coordinator-voters-missing",
    /// One location's failure takes more replicas of a region than it should.
    NotIsolated = "not-isolated",
    /// A server's membership list lacks stores of the coordinator's records.
    MembershipDiffers = "roster-differs",
    /// Rights are on, and other machines reach a port at which each caller is root.
    RightsUnenforced = "rights-unenforced",
    /// A store has an outdated copy of the users and roles.
    PolicyLate = "policy-late",
    /// A prefix has used its quota, and takes no puts.
    QuotaFull = "quota-full",
    /// A prefix has used 80 % of its quota.
    QuotaNearlyFull = "quota-nearly-full",
    /// A user holds most of its share of connections, watches or leases.
    ShareUsed = "share-used",
    /// A store lacks the setting for keys that expire, and so gets no replica.
    TtlMissing = "ttl-missing",
    /// The wall clock of the coordinator, of one of its voters, or of a store with TTL differs from the clocks of the
    /// others.
    ClockDiffers = "clock-differs",
    /// Timestamps are far ahead of the clocks.
    TimestampsAhead = "timestamps-ahead",
    /// Repairs are switched off, or a drain or an operator stands still.
    RepairsStalled = "repairs-stalled",
    /// Stores take no new replica for lack of space.
    LowOnSpace = "low-on-space",
    /// Stores give replicas away for lack of space.
    StoreSheds = "store-sheds",
    /// No store fits the rule of some regions, or of the coordinator.
    RuleUnmet = "rule-unmet",
    /// An evicted store keeps leaders.
    EvictionStalled = "eviction-stalled",
    /// The schedulers have waited for reports for long.
    SchedulersWait = "schedulers-wait",
    /// A standby is a minute behind, is not consistent, or has no primary.
    StandbyBehind = "standby-behind",
    /// The hold of a log backup has not moved for long.
    BackupBehind = "backup-behind",
    /// A watch has waited for long for a lock, a region or the coordinator.
    WatchStalled = "watch-stalled",
    /// The hold of a watcher is older than the life time of old versions.
    HoldForgotten = "hold-forgotten",
    /// Old versions are not collected.
    SafePointStill = "safe-point-still",
    /// A store cannot delete the old versions of some regions.
    SweepsFail = "sweeps-fail",
    /// Key leases stay after their time.
    KeyLeasesStay = "key-leases-stay",
    /// An etcd port does not serve, or its watches stand still.
    EtcdStuck = "etcd-stuck",
    /// A store does not free the garbage in its blob files.
    BlobGarbageStays = "blob-garbage-stays",
    /// A store has not deleted expired keys for long.
    ExpiryBehind = "expiry-behind",
    /// A certificate ends soon, or has ended.
    CertificateExpires = "certificate-expires",
    /// A store cannot use its new certificate, and keeps the old one.
    RenewalFailed = "renewal-failed",
    /// Leaders have not heard of members for long.
    MembersDown = "members-down",
    /// A store's status cannot be asked, though the store runs.
    StatusSilent = "status-silent",
    /// A part of the cluster could not be examined.
    NotChecked = "not-checked",
    /// Replicas are not up to date yet.
    MembersPending = "members-pending",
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

    /// What to do. `None` where that depends on the case, so that each sentence has its own remedy.
    #[rustfmt::skip]
    const fn remedy(self) -> Option<&'static str> {
        Some(match self {
            Self::RegionsFrozen => "Start the stores that are down. If one is lost for good, see `raftyard ctl region thaw --help`.",
            Self::RegionsStalled => "Mend the stores that hang or are down, or choose another leader with `raftyard ctl transfer REGION STORE`.",
            Self::NoRegion => "Start the stores that are down: their leaders report these keys.",
            Self::ReplicasDiffer => "Keep the logs, and check the machines. If the other followers differ too, the leader is the \
                wrong one. See \"Replicas differ\" in docs/alerts.md.",
            Self::DiskFull | Self::DiskNearlyFull => "Enlarge the disk, or remove other programs' files; `raftyard ctl du` shows \
                which keys take the space. Delete no file of the data directory.",
            Self::RightsUnenforced => "Give each server its --certs-dir; a change to TLS needs a stop of all servers. If a firewall protects these ports, accept them with \
                `raftyard ctl auth enable --force`.",
            Self::StoreSilent => "Start it, or repair its network.",
            Self::StoreNotServing => "Wait if it starts or stops; otherwise read its log.",
            Self::ClientsRefused => "Check that the advertised addresses are reachable, and read the servers' logs.",
            Self::PdSilent => "Check the addresses and the certificates, and that the coordinator runs.",
            Self::ReplicasMissing | Self::CoordinatorVotersMissing => "Start the stores that are down, or add a store.",
            Self::NotIsolated => "Add stores in other locations, or correct the labels.",
            Self::MembershipDiffers => "If it stays, move the coordinator with `raftyard ctl coordinator transfer STORE`.",
            Self::RepairsStalled => "`raftyard ctl config` shows the settings, and `raftyard ctl store` which stores are down or full.",
            Self::EvictionStalled => "Do not stop the store yet; `raftyard ctl operator` shows the moves.",
            Self::WatchStalled | Self::EtcdStuck => "Start the stores that are down; `raftyard ctl locks` shows a transaction in the way.",
            Self::SweepsFail => "Read its log, and choose other leaders with `raftyard ctl transfer REGION STORE`.",
            Self::KeyLeasesStay => "Mend the other problems first; the store's log has more.",
            Self::RenewalFailed => "Correct the files before you restart it.",
            Self::MembersDown | Self::MembersPending => "Wait if a store has just started; otherwise check its disk and its network.",
            Self::StatusSilent => "Check its advertised status address, and the firewalls.",
            Self::NotFounded | Self::AwaitsCopies | Self::RegionsOverlap | Self::NoQuorum | Self::RecoveryUnfinished
            | Self::HistoryDiverged | Self::NoWholeReplica | Self::StoreDamaged | Self::StoreHangs | Self::StoresCutOff | Self::StoreTooOld
            | Self::CoordinatorLeaderless | Self::StoreSlow | Self::StoresOverloaded | Self::StaleLocks | Self::OneReplica
            | Self::PolicyLate | Self::TtlMissing | Self::ClockDiffers | Self::TimestampsAhead | Self::LowOnSpace
            | Self::StoreSheds | Self::RuleUnmet | Self::SchedulersWait | Self::BackupBehind | Self::HoldForgotten
            | Self::SafePointStill | Self::BlobGarbageStays | Self::ExpiryBehind | Self::CertificateExpires
            | Self::StandbyBehind | Self::NotChecked | Self::ShareUsed | Self::QuotaFull | Self::QuotaNearlyFull => return None,
        })
    }
}

/// Something that is wrong.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Problem {
    pub kind: Kind,
    /// See [`Kind::is_critical`]. Other problems are warnings.
    #[serde(rename = "grave")]
    pub is_critical: bool,
    /// Sentences that name the stores and regions, and the remedy.
    pub text: String,
    pub store_ids: Vec<u64>,
    /// At most 100 of its regions.
    pub region_ids: Vec<u64>,
}

impl Problem {
    fn new(kind: Kind, text: String) -> Self {
        let text = kind.remedy().iter().fold(text, |text, remedy| format!("{text} {remedy}"));
        Self { kind, is_critical: kind.is_critical(), text, store_ids: Vec::new(), region_ids: Vec::new() }
    }

    fn of_store(kind: Kind, store: StoreId, text: String) -> Self {
        Self { store_ids: vec![store.0], ..Self::new(kind, text) }
    }

    fn of_stores(self, stores: &BTreeSet<u64>) -> Self {
        Self { store_ids: stores.iter().copied().collect(), ..self }
    }

    fn of_regions(self, regions: &BTreeSet<u64>) -> Self {
        Self { region_ids: regions.iter().copied().take(LISTED).collect(), ..self }
    }
}

/// Everything that is wrong at a time of day, the most severe first.
pub(crate) fn find(poll: &Poll, summary: &RegionSummary, unix_ms: u64) -> Vec<Problem> {
    let mut problems = regions::find(poll, summary);
    problems.extend(stores::find(poll, unix_ms));
    problems.extend(damage::find(poll));
    problems.extend(repairs::find(poll));
    problems.extend(balance::find(poll));
    problems.extend(collection::find(poll, summary, unix_ms));
    problems.extend(coordinator::find(poll));
    problems.extend(clients::find(poll));
    problems.extend(isolation::find(poll, summary));
    problems.extend(growth::find(poll));
    problems.extend(timestamps::find(poll));
    problems.extend(watches::find(poll));
    problems.extend(standby::find(poll));
    problems.extend(expiry::find(poll));
    problems.extend(rights::find(poll));
    for (what, cause) in &poll.unanswered {
        let text = format!("The coordinator did not report {what}: {cause}. Ask again, and then read its log.");
        problems.push(Problem::new(Kind::NotChecked, text));
    }
    let checked = poll.regions.len();
    let all = poll.region_count;
    if checked < all {
        let text = format!(
            "Only the first {checked} of {all} regions were examined. Let regions be larger: raftstore.region-split-size."
        );
        problems.push(Problem::new(Kind::NotChecked, text));
    }
    problems.sort();
    problems
}

/// Sentences about states that are healthy, and must not be forgotten.
pub(crate) fn notices(poll: &Poll) -> Vec<String> {
    standby::notices(poll)
        .into_iter()
        .chain(balance::notices(&poll.balance))
        .chain(damage::notices(poll))
        .chain(collection::notice(poll))
        .chain(timestamps::notice(poll))
        .chain(watches::notice(poll))
        .chain(watches::lag(poll))
        .chain(expiry::notice(poll))
        .chain(rights::notice(poll))
        .chain(poll.upgrade.as_ref().and_then(Upgrade::reminder))
        .collect()
}

/// Such as "1 region" and "2 regions".
fn count(number: u64, word: &str) -> String {
    format!("{number} {word}{}", if number == 1 { "" } else { "s" })
}

/// Such as "90 seconds" and "3 hours".
fn time(seconds: u64) -> String {
    match seconds {
        0..120 => count(seconds, "second"),
        120..7200 => count(seconds / 60, "minute"),
        _ => count(seconds / 3600, "hour"),
    }
}

/// The word that agrees with so many ids.
fn agree(ids: &BTreeSet<u64>, one: &'static str, many: &'static str) -> &'static str {
    if ids.len() == 1 { one } else { many }
}

/// Such as "regions 7, 9 and 12".
fn name(word: &str, ids: &BTreeSet<u64>) -> String {
    let mut parts: Vec<String> = ids.iter().take(NAMED).map(u64::to_string).collect();
    if ids.len() > NAMED {
        parts.push(format!("{} more", ids.len() - NAMED));
    }
    let last = parts.pop().unwrap_or_default();
    if parts.is_empty() { format!("{word} {last}") } else { format!("{word}s {} and {last}", parts.join(", ")) }
}

/// The command that begins a recovery without these stores.
fn recover(failed: &BTreeSet<u64>) -> String {
    format!("`raftyard ctl recover --failed {}`", failed.iter().map(u64::to_string).collect::<Vec<_>>().join(","))
}

/// A sentence for a quorum that silent stores have taken along. It names all silent stores, because a recovery needs
/// all others.
fn last_resort(poll: &Poll) -> String {
    // A store with shut engines answers, but never votes again (H5).
    let shut = poll.probes.answers.iter().filter(|(_, now)| now.damage.as_ref().is_some_and(|damage| damage.is_shut));
    let silent: BTreeSet<u64> =
        poll.probes.silent.iter().chain(shut.map(|(store, _)| store)).map(|store| store.0).collect();
    let are = agree(&silent, "store is", "stores are");
    if silent.is_empty() {
        String::new()
    } else {
        format!(" If the {are} lost for good, {} shows the way back.", recover(&silent))
    }
}

fn capital(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().map(|first| first.to_uppercase().chain(letters).collect()).unwrap_or_default()
}
