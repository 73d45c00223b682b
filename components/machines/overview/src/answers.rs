//! What the coordinator and the stores answer over HTTP. Servers write these structs, and tools read them.
//!
//! A missing field has its default: another version may have fewer. `skip_deserializing` marks a field that only other
//! programs read, and that TiKV's processes may give another type. `skip_serializing` marks a field that our servers do
//! not write.

#![allow(missing_docs, reason = "fields are named as in the answers")]

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::Bytes;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use types::range::HexKey;
use types::{PeerRole, RegionDescriptor, RegionEpoch, RegionId, Remedy, StoreId, hex};

use crate::collection::Collection;
use crate::condition::RegionCondition;
use crate::watches::Watches;

/// Stores.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Stores {
    pub stores: Vec<Store>,
    #[serde(skip_deserializing)]
    pub count: usize,
}

/// A store as the coordinator knows it.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Store {
    /// Who it is.
    pub store: StoreIdentity,
    /// How it is.
    pub status: StoreStatus,
    /// How its emptying stands, if it was told to leave.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub draining: Option<Draining>,
    /// How the replacement of its peers stands, if it counts as lost.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replacing: Option<Draining>,
    /// How its repair stands, if it is damaged or has lately replaced a damaged store.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub repair: Option<Repair>,
    /// Whether it does not answer, and the cluster misses it too. `raftyard ctl` adds this field.
    #[serde(skip_serializing)]
    pub is_silent: bool,
}

impl Store {
    /// Whether the coordinator knows of damage at the store. A rebuilt store is new, and has none.
    pub fn is_damaged(&self) -> bool {
        self.repair.as_ref().is_some_and(|repair| repair.state != "rebuilt")
    }

    /// Whether the store has left because of damage.
    pub fn is_drained(&self) -> bool {
        self.repair.as_ref().is_some_and(|repair| repair.state == "drained")
    }

    /// Whether the store's server has set its data aside for a rebuild, or does so now. Such a store never returns.
    pub(crate) fn is_set_aside(&self) -> bool {
        self.repair.as_ref().is_some_and(|repair| repair.state == "rebuilding")
    }

    /// Its id.
    pub const fn id(&self) -> StoreId {
        StoreId(self.store.id)
    }
}

/// How the repair of a damaged store stands (H5).
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Repair {
    /// `unreadable` or `went-back`.
    pub kind: String,
    /// The proof of the damage.
    pub cause: String,
    /// `suspected`, `draining`, `scrubbing`, `rebuilding`, `waiting` or `needs-operator`. For a day, the new store has
    /// `rebuilt`, or the removed one `drained`.
    pub state: String,
    /// Words about the store, with the next step.
    pub detail: String,
    /// The same without the next step. An earlier release tells neither this nor remedies.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub finding: Option<String>,
    pub remedies: Vec<Remedy>,
}

/// How the emptying of a store stands, in regions.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Draining {
    /// Those that still have a peer there.
    pub regions: u64,
    /// Those that are on their way.
    pub moving: u64,
    /// Those that wait, and what for.
    pub waiting: Vec<DrainWait>,
}

/// Regions that cannot be moved off a store now.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct DrainWait {
    pub regions: u64,
    pub because: String,
    /// Whether the wait lasts until people act. An earlier release does not say.
    pub needs_people: Option<bool>,
    /// The reason without its advice. An earlier release tells neither this nor remedies.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub finding: Option<String>,
    pub remedies: Vec<Remedy>,
}

/// Who a store is.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct StoreIdentity {
    /// Its id.
    pub id: u64,
    /// The id of its cluster. pd-server and earlier releases do not tell it here.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<u64>,
    /// Where clients reach it.
    pub address: String,
    pub peer_address: String,
    /// Where its status is told.
    pub status_address: String,
    /// The release of the protocol that it speaks.
    pub version: String,
    pub git_hash: String,
    pub deploy_path: String,
    #[serde(skip_deserializing)]
    pub start_timestamp: i64,
    #[serde(skip_deserializing)]
    pub state: u8,
    /// Where it is in its life, and whether it is heard of.
    pub state_name: String,
    /// When it was last heard of, in nanoseconds since the Unix epoch.
    pub last_heartbeat: u64,
    /// Its labels, by which replicas are kept apart.
    pub labels: Vec<Label>,
}

impl StoreIdentity {
    /// The value of one of its labels.
    pub fn label(&self, key: &str) -> Option<&str> {
        self.labels.iter().find(|label| label.key == key).map(|label| label.value.as_str())
    }

    /// The keys of its exclusive labels. The store takes only the regions of a rule that names each of them.
    pub(crate) fn exclusive_labels(&self) -> impl Iterator<Item = &str> {
        self.labels.iter().map(|label| label.key.as_str()).filter(|key| *key == "exclusive" || key.starts_with('$'))
    }
}

/// A label.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Label {
    /// Its name.
    pub key: String,
    /// Its value.
    pub value: String,
}

/// How a store is. A coordinator that does not tell the sizes in bytes tells them rounded, as text. `region_size` is in
/// MiB.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct StoreStatus {
    pub capacity_bytes: Option<u64>,
    pub available_bytes: Option<u64>,
    pub used_bytes: Option<u64>,
    pub capacity: RoundedBytes,
    pub available: RoundedBytes,
    pub used_size: RoundedBytes,
    pub region_count: u64,
    pub region_size: u64,
    pub leader_count: u64,
    pub pending_peer_count: u64,
    pub sending_snap_count: u64,
    pub receiving_snap_count: u64,
    pub applying_snap_count: u64,
    pub is_busy: bool,
    pub slow_score: u64,
    /// Whether placement gives it no new peer for lack of space.
    pub is_low_on_space: bool,
    /// The copies of replicas to it, if some are under way or have timed out lately.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub copies: Option<Copies>,
    #[serde(skip_deserializing)]
    pub start_time: u32,
    #[serde(skip_deserializing)]
    pub leader_weight: u64,
    #[serde(skip_deserializing)]
    pub region_weight: u64,
    #[serde(skip_deserializing)]
    pub load_score: f64,
    #[serde(skip_deserializing)]
    pub region_score: f64,
    #[serde(skip_deserializing)]
    pub leader_score: f64,
}

/// How the copies of replicas to one store stand.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Copies {
    /// The ids of the regions that are being copied, each with about how many of its bytes have yet to come.
    pub left_bytes: BTreeMap<u64, u64>,
    /// The present rate of all snapshots to the store. A store of release 0.5 does not tell it.
    pub bytes_per_second: Option<u64>,
    /// How many copies have timed out in the last hour.
    pub timed_out: u64,
}

impl StoreStatus {
    /// The size of the store's disk.
    pub fn capacity(&self) -> u64 {
        self.capacity_bytes.unwrap_or(self.capacity.0)
    }

    /// What is free of it for data.
    pub fn available(&self) -> u64 {
        self.available_bytes.unwrap_or(self.available.0)
    }

    /// What the store's files take.
    pub fn used(&self) -> u64 {
        self.used_bytes.unwrap_or(self.used_size.0)
    }
}

/// How a store is by its own answer. TiKV's stores tell nothing of this.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct StoreNow {
    pub version: String,
    pub cluster_id: u64,
    pub store_id: Option<u64>,
    pub state: String,
    pub start_timestamp: u64,
    /// Whether the server has found its data directory empty, and has not joined as a new store yet.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_empty: bool,
    pub replaying: u64,
    pub regions: Option<u64>,
    pub leaders: Option<u64>,
    pub disk_full: bool,
    /// Some of those that have had no leader for a while, and how many there are.
    pub regions_without_leader: Vec<u64>,
    pub regions_without_leader_count: u64,
    pub differing_regions: Vec<Differing>,
    /// In seconds since the Unix epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_expires_at: Option<u64>,
    /// Why the files of its certificate have changed, and the old one stays in use.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failed_renewal: Option<String>,
    /// Only a store with a copy of the users and roles tells it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy_revision: Option<u64>,
    /// For each bound, the user that holds most of it, if that is 80 % of its share.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub holdings: Vec<rights::Holding>,
    /// The first quotas that are full or nearly so. Only the coordinator's leader tells them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub quotas: Vec<rights::QuotaUsage>,
    /// Only a store with rights on and without TLS tells it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub open_ports: Option<OpenPorts>,
    /// An earlier release tells none, and neither does a store that has not opened its data yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vitals: Option<Vitals>,
    /// The kind of the cluster. An earlier release tells none.
    pub kind: String,
    /// The store's wall clock, in milliseconds since the Unix epoch. An earlier release tells none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unix_ms: Option<u64>,
    /// Only a store that serves transactions tells it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub collection: Option<Collection>,
    /// Only a store with streams of watches tells it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub watches: Option<Watches>,
    /// Only a store with a file that it cannot read tells it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub damage: Option<Damage>,
    /// Why the scrub cannot check a file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scrub_error: Option<String>,
    /// Only a store with much garbage in blob files tells it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub blob_garbage: Option<BlobGarbage>,
    /// Only a store with the setting for keys that expire tells it, and a store that lacks the setting in a cluster
    /// with TTL.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expiry: Option<Expiry>,
}

/// Who reaches the ports of a store at which each caller is root, although rights are on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum OpenPorts {
    /// Only the store's own machine.
    Loopback,
    /// Other machines too, and an operator has accepted that.
    Forced,
    /// Other machines too.
    Exposed,
}

/// What a store cannot read.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Damage {
    /// The error. It names the file, as a rule.
    pub cause: String,
    /// Whether the store has confirmed the damage, and recorded it.
    pub is_lasting: bool,
    /// Whether its engines stay shut. If the damage is lasting, the store never votes again.
    pub is_shut: bool,
    /// The regions that may have keys in the bad files.
    pub regions: BTreeSet<u64>,
}

/// How raw keys expire at a store.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Expiry {
    /// `on`, `waits` or `left-out`.
    pub state: String,
    /// A store that has not said yet that it is ready.
    pub waits_for: Option<u64>,
    /// The longest time for which a region that is led here has had due keys.
    pub lag_seconds: u64,
    /// How far the store's clock is ahead of the time by which keys expire.
    pub clock_offset_ms: Option<i64>,
}

impl Expiry {
    /// The state of a store without the setting, in a cluster that has TTL on.
    pub const LEFT_OUT: &str = "left-out";
}

/// Much garbage in a store's blob files.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct BlobGarbage {
    pub bytes: u64,
    /// For how long the collection has made no progress.
    pub stuck_seconds: u64,
    /// `None` while the collection runs.
    pub obstacle: Option<String>,
}

impl BlobGarbage {
    /// The obstacle of a disk without space for one more blob file.
    pub const NO_SPACE: &str = "no-space";
    /// The obstacle of an iterator that keeps collected files on disk.
    pub const PINNED: &str = "pinned";
}

impl StoreNow {
    /// Whether the store says that it serves, or does not say.
    pub fn is_serving(&self) -> bool {
        ["", "serving"].contains(&self.state.as_str())
    }
}

/// A store's evidence for the health of the cluster. The sets hold ids of regions, and are complete.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Vitals {
    /// The store leads them.
    pub led: BTreeSet<u64>,
    /// Led, and not serving at this moment.
    pub unproven: BTreeSet<u64>,
    /// Led, and frozen for long.
    pub frozen: BTreeSet<u64>,
    /// Led, and their writes have waited for long.
    pub stalled: BTreeSet<u64>,
    /// Led, and a voter has lagged for long.
    pub lagging: BTreeSet<u64>,
    /// The store's voter follows, and has applied nothing for long.
    pub behind: BTreeSet<u64>,
    /// The store's replica has other committed entries than its leader, and is silent.
    pub diverged: BTreeSet<u64>,
    /// The store has known no leader for long.
    pub leaderless: BTreeSet<u64>,
    /// For how long each store has been silent that shares a region with this one; zero for a store that is not missed.
    pub silence_ms: BTreeMap<u64, u64>,
    /// How many of its replicas a recovery has stopped, and not removed yet.
    pub cordoned: u64,
    /// The stores that a recovery has banned.
    pub banned: BTreeSet<u64>,
    /// The age of the oldest unfinished round of a poller or of the log writer.
    pub hangs_ms: u64,
    /// The mean of the recent writes of the log.
    pub log_write_ms: u64,
}

/// How the coordinator's process is.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct CoordinatorNow {
    pub version: String,
    pub cluster_id: u64,
    #[serde(skip_deserializing)]
    pub leader: bool,
    pub start_timestamp: u64,
    /// The addresses of the first voters, if this single coordinator has moved into the stores.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub moved_to: Option<Vec<String>>,
    pub disk_full: bool,
    /// In seconds since the Unix epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_expires_at: Option<u64>,
}

/// A region as a store knows it.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct StoreRegion {
    pub region: Descriptor,
    pub peer: Peer,
    pub role: String,
    pub term: u64,
    pub leader: Option<Peer>,
}

/// A region's range, epoch and members.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Descriptor {
    pub id: u64,
    pub start_key: HexBytes,
    pub end_key: HexBytes,
    pub epoch: Epoch,
    pub peers: Vec<Peer>,
}

impl Descriptor {
    /// `peer` is [`Peer::of_store`] or [`Peer::of_coordinator`].
    pub fn new(region: &RegionDescriptor, peer: fn(&types::Peer) -> Peer) -> Self {
        Self {
            id: region.id.0,
            start_key: HexBytes(region.range.start.clone()),
            end_key: HexBytes(region.range.end.clone()),
            epoch: region.epoch.into(),
            peers: region.peers.iter().map(peer).collect(),
        }
    }
}

impl From<Descriptor> for Region {
    fn from(Descriptor { id, start_key, end_key, epoch, peers }: Descriptor) -> Self {
        Self { id, start_key, end_key, epoch, peers, ..Self::default() }
    }
}

/// A region as the coordinator knows it. Flows since the heartbeat before; the size in MiB.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Region {
    pub id: u64,
    pub start_key: HexBytes,
    pub end_key: HexBytes,
    pub epoch: Epoch,
    pub peers: Vec<Peer>,
    pub leader: Option<Peer>,
    pub down_peers: Vec<DownPeer>,
    pub pending_peers: Vec<Peer>,
    pub written_bytes: u64,
    pub read_bytes: u64,
    pub written_keys: u64,
    pub read_keys: u64,
    /// The period of the four sums above, if the coordinator tells it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub flow_seconds: Option<u64>,
    /// Other coordinators tell no rates, and neither does the first report of a region.
    pub reads_per_second: Option<u64>,
    pub writes_per_second: Option<u64>,
    pub approximate_size: u64,
    pub approximate_keys: u64,
    /// Whether it can have a leader, as far as the stores were asked.
    #[serde(skip_serializing)]
    pub has_quorum: Option<bool>,
    /// What is wrong with it, as far as the stores were asked.
    #[serde(rename = "ailments", skip_serializing)]
    pub conditions: Vec<RegionCondition>,
    /// The stores of the members that the region has to do without.
    #[serde(skip_serializing)]
    pub missing_stores: Vec<u64>,
    /// The stores of its members that are damaged, perhaps in other regions.
    #[serde(skip_serializing)]
    pub damaged_stores: Vec<u64>,
}

impl Region {
    /// Its id.
    pub const fn id(&self) -> RegionId {
        RegionId(self.id)
    }

    /// The store that leads it, as far as is known.
    pub fn leader_store(&self) -> Option<StoreId> {
        // An empty peer stands for a leader that is not known.
        self.leader.as_ref().filter(|leader| leader.store_id != 0).map(|leader| StoreId(leader.store_id))
    }
}

/// An epoch.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Epoch {
    pub conf_ver: u64,
    pub version: u64,
}

impl From<RegionEpoch> for Epoch {
    fn from(RegionEpoch { conf_ver, version }: RegionEpoch) -> Self {
        Self { conf_ver, version }
    }
}

/// A peer. The coordinator writes its role as a number and a name, a store as a name alone.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Peer {
    pub id: u64,
    pub store_id: u64,
    pub role: Option<Role>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub role_name: String,
}

/// The field `role` of a peer.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(untagged)]
pub enum Role {
    Number(u8),
    Name(String),
}

impl Peer {
    /// A member as stores write it.
    pub fn of_store(peer: &types::Peer) -> Self {
        let role = Some(Role::Name(role_names(peer.role).0.to_owned()));
        Self { id: peer.id.0, store_id: peer.store_id.0, role, role_name: String::new() }
    }

    /// A member as the coordinator writes it: TiKV's tools look for the role's number, and for its name in the
    /// protocol.
    pub fn of_coordinator(peer: &types::Peer) -> Self {
        let role_name = role_names(peer.role).1.to_owned();
        Self { role: Some(Role::Number(peer.role as u8)), role_name, ..Self::of_store(peer) }
    }

    /// Whether the peer has a role, which is given in small letters: the coordinator writes `IncomingVoter`, a store
    /// `incoming_voter`.
    pub fn is(&self, role: &str) -> bool {
        let name = match &self.role {
            Some(Role::Name(name)) => name,
            _ => &self.role_name,
        };
        name.bytes().filter(|letter| *letter != b'_').map(|letter| letter.to_ascii_lowercase()).eq(role.bytes())
    }

    /// The name of the role as the coordinator writes it, also for a peer that a store has written.
    pub(crate) fn shown_role(&self) -> &str {
        let Some(Role::Name(name)) = &self.role else { return &self.role_name };
        let roles = [PeerRole::Voter, PeerRole::Learner, PeerRole::IncomingVoter, PeerRole::DemotingVoter];
        let known = roles.into_iter().map(role_names).find(|(of_store, _)| *of_store == name.as_str());
        known.map_or(name.as_str(), |(_, of_coordinator)| of_coordinator)
    }
}

/// The name of a role in the answers of stores, and in TiKV's protocol.
pub const fn role_names(role: PeerRole) -> (&'static str, &'static str) {
    match role {
        PeerRole::Voter => ("voter", "Voter"),
        PeerRole::Learner => ("learner", "Learner"),
        PeerRole::IncomingVoter => ("incoming_voter", "IncomingVoter"),
        PeerRole::DemotingVoter => ("demoting_voter", "DemotingVoter"),
    }
}

/// A peer that its leader has not heard of for a while.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct DownPeer {
    pub peer: Peer,
    pub down_seconds: u64,
}

/// What the coordinator does with a region. TiKV's tells a summary in place of the steps.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Operator {
    pub id: u64,
    pub desc: String,
    #[serde(skip_serializing)]
    pub brief: String,
    #[serde(skip_deserializing)]
    pub kind: String,
    pub region_id: u64,
    #[serde(skip_deserializing)]
    pub region_epoch: Epoch,
    pub origin: String,
    pub priority: String,
    pub steps: Vec<String>,
    /// Counted from 0.
    pub current_step: usize,
    pub age_seconds: Option<f64>,
    /// For how long it has finished no step.
    pub standstill_seconds: Option<f64>,
}

/// A region's operator and how it stands.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct OperatorState {
    pub operator: Operator,
    pub status: String,
}

/// An operator that has ended.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct OperatorRecord {
    pub operator: Operator,
    pub status: String,
    pub reason: String,
    /// In seconds since the Unix epoch.
    pub finish_time: u64,
    pub duration_seconds: f64,
}

/// A snapshot on its way, with the store that told of it.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Snapshot {
    #[serde(skip_serializing)]
    pub store_id: u64,
    pub region_id: u64,
    pub direction: String,
    pub peer_store_id: u64,
    pub phase: String,
    pub bytes_done: u64,
    /// Zero while it is unknown.
    pub bytes_total: u64,
    pub seconds: u64,
    pub cancelled: Option<String>,
}

/// A replica that differs from its leader's, with the store that has it.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Differing {
    #[serde(skip_serializing)]
    pub store_id: u64,
    pub region_id: u64,
    pub start_key: HexBytes,
    pub end_key: HexBytes,
    pub peer_id: u64,
    pub index: u64,
    pub hash: String,
    pub leaders_hash: String,
}

/// What came of a compaction, with the store that made it.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct Compaction {
    #[serde(skip_serializing)]
    pub store_id: u64,
    pub disk_bytes_before: u64,
    pub disk_bytes_after: u64,
    /// Why the store keeps some old versions.
    #[serde(rename = "sweep_trouble")]
    pub gc_error: Option<String>,
}

/// Bytes that are written as hex.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HexBytes(pub Bytes);

impl Serialize for HexBytes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&HexKey(&self.0))
    }
}

impl<'de> Deserialize<'de> for HexBytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        hex::decode(&text)
            .map(|key| Self(key.into()))
            .ok_or_else(|| D::Error::custom(format!("{text:?} is no key in hex")))
    }
}

/// An amount of data that is written as a number with a unit, such as "252GiB" or "1.5TiB".
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RoundedBytes(pub u64);

const UNITS: [&str; 7] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];

impl RoundedBytes {
    fn parse(text: &str) -> Option<Self> {
        let (number, unit) = text.split_at(text.find(|c: char| c.is_ascii_alphabetic())?);
        let power = UNITS.iter().position(|known| *known == unit)?;
        let number: f64 = number.trim().parse().ok()?;
        Some(Self((number * 1024_f64.powi(power as i32)) as u64))
    }
}

/// With four digits, as TiKV's tools read it.
impl fmt::Display for RoundedBytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let power = self.0.max(1).ilog(1024);
        let amount = self.0 as f64 / 1024_f64.powi(power as i32);
        let scale = 10_f64.powi(3 - amount.max(1.0).log10() as i32);
        // What a float shows by itself has no zeros behind it.
        write!(f, "{}{}", (amount * scale).round() / scale, UNITS[power as usize])
    }
}

impl Serialize for RoundedBytes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for RoundedBytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        Self::parse(&text).ok_or_else(|| D::Error::custom(format!("{text:?} is no amount of data")))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn amounts_have_four_digits() {
        let shown =
            [0, 1023, 1 << 20, 3 << 19, 252 << 30, 1_234_567_890, u64::MAX].map(|bytes| json!(RoundedBytes(bytes)));
        assert_eq!(shown, ["0B", "1023B", "1MiB", "1.5MiB", "252GiB", "1.15GiB", "16EiB"]);
    }

    /// Other programs read these keys. A new field of a struct becomes a new key, unless it is marked.
    #[test]
    fn reports_have_their_released_keys() {
        let check = |report: Value, expected: &str| {
            let keys = report.as_object().into_iter().flat_map(|fields| fields.keys().map(String::as_str));
            assert_eq!(keys.collect::<BTreeSet<_>>(), expected.split(' ').collect());
        };
        check(json!(Store::default()), "store status");
        check(
            json!(StoreIdentity::default()),
            "id address peer_address status_address version git_hash deploy_path start_timestamp labels state \
             state_name last_heartbeat",
        );
        check(
            json!(StoreStatus::default()),
            "capacity available used_size capacity_bytes available_bytes used_bytes region_count region_size \
             leader_count leader_weight region_weight pending_peer_count sending_snap_count receiving_snap_count \
             applying_snap_count is_busy slow_score is_low_on_space start_time load_score region_score leader_score",
        );
        check(
            json!(StoreNow::default()),
            "version cluster_id store_id kind state start_timestamp regions leaders replaying disk_full \
             regions_without_leader regions_without_leader_count differing_regions",
        );
        check(json!(CoordinatorNow::default()), "version cluster_id leader start_timestamp disk_full");
        check(json!(StoreRegion::default()), "region peer role term leader");
        check(
            json!(Region::default()),
            "id start_key end_key epoch peers leader down_peers pending_peers written_bytes read_bytes written_keys \
             read_keys reads_per_second writes_per_second approximate_size approximate_keys",
        );
        check(
            json!(Operator::default()),
            "id desc kind region_id region_epoch origin priority steps current_step age_seconds standstill_seconds",
        );
        check(
            json!(Snapshot::default()),
            "region_id direction peer_store_id phase bytes_done bytes_total seconds cancelled",
        );
        check(json!(Differing::default()), "region_id start_key end_key peer_id index hash leaders_hash");
        check(json!(Compaction::default()), "disk_bytes_before disk_bytes_after sweep_trouble");
    }

    #[test]
    fn a_peer_has_the_form_of_its_writer() {
        let peer = types::Peer { id: 7.into(), store_id: 2.into(), role: PeerRole::IncomingVoter };
        assert_eq!(json!(Peer::of_store(&peer)), json!({ "id": 7, "store_id": 2, "role": "incoming_voter" }));
        let numbered = json!({ "id": 7, "store_id": 2, "role": 2, "role_name": "IncomingVoter" });
        assert_eq!(json!(Peer::of_coordinator(&peer)), numbered);
    }

    /// While the coordinator is down, health reads the regions of the stores. A learner there is no voter.
    #[test]
    fn a_role_is_read_from_both_writers() {
        let learner = types::Peer { id: 7.into(), store_id: 2.into(), role: PeerRole::Learner };
        for written in [Peer::of_store(&learner), Peer::of_coordinator(&learner)] {
            let read = Peer::deserialize(json!(written)).ok();
            assert_eq!(read.map(|peer| (peer.is("learner"), peer.is("voter"))), Some((true, false)));
        }
    }

    #[test]
    fn fields_that_no_tool_reads_may_have_any_type() {
        let store =
            json!({ "store": { "id": 1, "state": "Up" }, "status": { "leader_weight": 0.5, "load_score": null } });
        assert_eq!(Store::deserialize(store).ok().map(|store| store.id()), Some(StoreId(1)));
    }

    #[test]
    fn rounded_sizes_are_read() {
        let read = |text: &str| RoundedBytes::parse(text).map(|size| size.0);
        assert_eq!(read("0B"), Some(0));
        assert_eq!(read("252GiB"), Some(252 << 30));
        assert_eq!(read("1.5MiB"), Some(3 << 19));
        for strange in ["", "252", "GiB", "252GB", "1.2.3KiB"] {
            assert_eq!(read(strange), None, "{strange:?}");
        }
    }
}
