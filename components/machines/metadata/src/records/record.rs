//! The coordinator's records: the keys and values of its region. `docs/internals/format.md` shows them byte by byte.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use placement::{LabelConstraint, LabelOp, Rule, Scheduler};
use proto::coordinator::Damage;
use types::codec::{DecodeError, Reader, Writer};
use types::{
    Band, ClusterId, ClusterKind, ClusterRole, InstanceId, KeyRange, RegionDescriptor, SafePoints, StandbyFault,
    StoreId, StoreState, Term, Timestamp, level,
};

use crate::contract::pause::Pause;
use crate::contract::policy::{PolicyRecord, PolicyStamp};
use crate::contract::repair::{RebuildRecord, RebuildStage};
use crate::contract::safe_point::Barrier;
use crate::contract::store_info::{StoreDescription, StoreRecord, instance};

/// The version of the records in this module.
pub const COORDINATOR_FORMAT_VERSION: u8 = 1;

/// The format version of the cluster record if the cluster is not raw. Older builds refuse this version, so they cannot
/// serve transactional keys as raw ones (T21).
const KIND_VERSION: u8 = 2;
/// The format version of safe points that have a history point: the GC safe point of the etcd port's keys (E15).
const HISTORY_VERSION: u8 = 2;
/// The format version of safe points that also have the cluster's role, primary or standby (M8).
const ROLE_VERSION: u8 = 3;
/// The format version of safe points whose role has a band of timestamps, or the fault of a standby (M19, M20).
const BAND_VERSION: u8 = 4;
/// The format version of a barrier that has the fault of a standby (M20).
const FAULT_VERSION: u8 = 2;

const CLUSTER_TAG: u8 = 0x01;
const CLAIM_TAG: u8 = 0x02;
const TIMESTAMP_BOUND_TAG: u8 = 0x03;
const ID_BOUND_TAG: u8 = 0x04;
const STORE_TAG: u8 = 0x05;
const LAYOUT_TAG: u8 = 0x06;
const LAYOUT_REGION_TAG: u8 = 0x07;
const SAFE_POINTS_TAG: u8 = 0x08;
const BARRIER_TAG: u8 = 0x09;
const SETTING_TAG: u8 = 0x0A;
const PAUSE_TAG: u8 = 0x0B;
const EVICTION_TAG: u8 = 0x0C;
const RULE_TAG: u8 = 0x0D;
const FOUNDING_TAG: u8 = 0x0E;
const SEALED_TAG: u8 = 0x0F;
const LEVEL_TAG: u8 = 0x10;
const POLICY_TAG: u8 = 0x11;
const REBUILD_TAG: u8 = 0x12;

/// The stored number of milliseconds for a pause that lasts until the scheduler is resumed.
const UNTIL_RESUMED_MS: u64 = u64::MAX;

/// A key and its value.
pub type RawRecord = (Bytes, Bytes);

/// One change of the coordinator's region; the changes of one write take effect together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RecordWrite {
    /// Sets a key's value.
    Put(Bytes, Bytes),
    /// Removes a key.
    Delete(Bytes),
}

/// The cluster's identity. It is written once. If the cluster began without a decision between raw and transactional
/// keys (kind `Open`), it is written again with that decision.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClusterRecord {
    /// The cluster's id.
    pub id: ClusterId,
    /// How many replicas a region has.
    pub replicas: u32,
    /// When the cluster was made, in milliseconds since the Unix epoch.
    pub created_unix_ms: u64,
    /// The kind of data that the cluster stores.
    pub kind: ClusterKind,
}

/// A cluster's level: its cluster version, which gates new features. An upgrade raises it in two steps (C17).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Level {
    /// The level that the stores must write to their disks.
    pub demanded: u32,
    /// The level that all stores have written. Features may rely on this one.
    pub reached: u32,
}

impl Level {
    pub(crate) fn whole(level: u32) -> Self {
        Self { demanded: level, reached: level }
    }
}

/// A decoded record of the coordinator's region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// The cluster's identity.
    Cluster(ClusterRecord),
    /// The term of the newest leader. Each leader writes this record before it loads the others, so that the load sees
    /// all earlier writes (D16).
    Claim(Term),
    /// An upper bound, in milliseconds: the physical part of each given timestamp lies below it.
    TimestampBound(u64),
    /// An upper bound: each given id lies at or below it.
    IdBound(u64),
    /// A store.
    Store(StoreRecord),
    /// The head of the *layout*, which is the set of the cluster's first regions.
    Layout {
        /// The stores for which the layout was made, with the instance ids of their disks.
        members: BTreeMap<StoreId, InstanceId>,
        /// How many [`Record::LayoutRegion`]s belong to the layout.
        regions: u32,
    },
    /// A region of the layout.
    LayoutRegion(RegionDescriptor),
    /// The cluster's safe points.
    SafePoints(SafePoints),
    /// A barrier (a service GC safe point) with its name.
    Barrier(Bytes, Barrier),
    /// A setting of placement that a person has changed: its name and its value.
    Setting(String, String),
    /// A scheduler is paused. The time that remains is rounded up to milliseconds.
    Pause(Scheduler, Pause),
    /// A store is evicted: it must lead no region.
    Eviction(StoreId),
    /// A placement rule for a key range (B8).
    Rule(Rule),
    /// The cluster was founded on one store, and its regions have not had all their voters yet. The coordinator tells
    /// clients of no region until then, so that no write depends on one disk.
    Founding,
    /// The coordinator has moved from its own process into the stores. It has given its records to this region, the
    /// *system region*, for good.
    Sealed(RegionDescriptor),
    /// The cluster's level, if it is above 0 (C17).
    Level(Level),
    /// The users and roles. The record exists from their first change on.
    Policy(PolicyRecord),
    /// The repair of a damaged store (H5).
    Rebuild(RebuildRecord),
}

/// Returns the key of a barrier: `09 | name`.
pub fn barrier_key(name: &[u8]) -> Bytes {
    [&[BARRIER_TAG], name].concat().into()
}

impl Record {
    /// Returns the record's key: a tag, followed by an id or a name if there can be several records with that tag.
    pub fn key(&self) -> Bytes {
        let key = Writer::default().u8(self.tag());
        match self {
            Self::Store(store) => key.u64(store.description.id.0).into_bytes().into(),
            Self::LayoutRegion(region) => key.u64(region.id.0).into_bytes().into(),
            Self::Barrier(name, _) => barrier_key(name),
            Self::Setting(name, _) => [&[SETTING_TAG], name.as_bytes()].concat().into(),
            Self::Pause(scheduler, _) => [&[PAUSE_TAG], scheduler.name().as_bytes()].concat().into(),
            Self::Eviction(store) | Self::Rebuild(RebuildRecord { store, .. }) => key.u64(store.0).into_bytes().into(),
            Self::Rule(rule) => [&[RULE_TAG], rule.id.as_bytes()].concat().into(),
            _ => key.into_bytes().into(),
        }
    }

    fn tag(&self) -> u8 {
        match self {
            Self::Cluster(_) => CLUSTER_TAG,
            Self::Claim(_) => CLAIM_TAG,
            Self::TimestampBound(_) => TIMESTAMP_BOUND_TAG,
            Self::IdBound(_) => ID_BOUND_TAG,
            Self::Store(_) => STORE_TAG,
            Self::Layout { .. } => LAYOUT_TAG,
            Self::LayoutRegion(_) => LAYOUT_REGION_TAG,
            Self::SafePoints(_) => SAFE_POINTS_TAG,
            Self::Barrier(..) => BARRIER_TAG,
            Self::Setting(..) => SETTING_TAG,
            Self::Pause(..) => PAUSE_TAG,
            Self::Eviction(_) => EVICTION_TAG,
            Self::Rule(_) => RULE_TAG,
            Self::Founding => FOUNDING_TAG,
            Self::Sealed(_) => SEALED_TAG,
            Self::Level(_) => LEVEL_TAG,
            Self::Policy(_) => POLICY_TAG,
            Self::Rebuild(_) => REBUILD_TAG,
        }
    }

    fn version(&self) -> u8 {
        match self {
            Self::Cluster(cluster) if cluster.kind != ClusterKind::Raw => KIND_VERSION,
            Self::Barrier(_, barrier) if barrier.fault.is_some() => FAULT_VERSION,
            Self::SafePoints(points) if points.role.band.is_some() || points.role.fault.is_some() => BAND_VERSION,
            Self::SafePoints(points) if points.role != ClusterRole::default() => ROLE_VERSION,
            Self::SafePoints(points) if points.history.is_some() => HISTORY_VERSION,
            _ => COORDINATOR_FORMAT_VERSION,
        }
    }

    /// Returns the record's value: version, tag, fields and checksum. The value repeats the key's tag, so that a value
    /// under the wrong key is noticed.
    pub fn encode(&self) -> Bytes {
        let record = Writer::record(self.version()).u8(self.tag());
        let record = match self {
            Self::Cluster(cluster) => {
                let record = record.u64(cluster.id.0).u32(cluster.replicas).u64(cluster.created_unix_ms);
                if cluster.kind == ClusterKind::Raw { record } else { record.kind(cluster.kind) }
            }
            Self::Claim(term) => record.u64(term.0),
            Self::TimestampBound(bound) | Self::IdBound(bound) => record.u64(*bound),
            Self::Store(store) => write_store(record, store),
            Self::Layout { members, regions } => {
                let record = record.u32(*regions).u32(members.len() as u32);
                members.iter().fold(record, |record, (store, instance)| record.u64(store.0).u64(instance.0))
            }
            Self::LayoutRegion(region) | Self::Sealed(region) => record.descriptor(region),
            Self::Founding => record,
            Self::Policy(PolicyRecord { stamp, bytes }) => {
                record.u64(stamp.system_version).u64(stamp.revision).bytes(bytes)
            }
            Self::Level(level) => record.u32(level.demanded).u32(level.reached),
            Self::SafePoints(SafePoints { gc, txn, history, role }) => {
                let mut numbers = vec![gc.0, txn.0];
                if self.version() >= ROLE_VERSION {
                    numbers.extend(role.to_numbers());
                    numbers.push(u64::from(history.is_some()));
                }
                numbers.extend(history.map(Timestamp::get));
                if self.version() == BAND_VERSION {
                    numbers.extend([Band::number(role.band), StandbyFault::number(role.fault)]);
                }
                numbers.into_iter().fold(record, Writer::u64)
            }
            Self::Setting(name, value) => record.bytes(name.as_bytes()).bytes(value.as_bytes()),
            Self::Barrier(name, Barrier { at, expires_unix_ms, fault }) => {
                let record = record.bytes(name).u64(at.0).u64(*expires_unix_ms);
                if fault.is_some() { record.u64(StandbyFault::number(*fault)) } else { record }
            }
            Self::Pause(scheduler, pause) => record.bytes(scheduler.name().as_bytes()).u64(remaining_ms(*pause)),
            Self::Eviction(store) => record.u64(store.0),
            Self::Rule(rule) => write_rule(record, rule),
            Self::Rebuild(rebuild) => write_rebuild(record, rebuild),
        };
        record.seal(crc32fast::hash).into()
    }

    /// Returns what the record adds to the size of a system region, which has a size limit (C1).
    pub fn bytes(&self) -> usize {
        types::system::record_bytes(&self.key(), &self.encode())
    }

    /// Returns the key and the value.
    pub fn raw(&self) -> RawRecord {
        (self.key(), self.encode())
    }

    /// Returns the write that stores the record.
    pub fn put(&self) -> RecordWrite {
        RecordWrite::Put(self.key(), self.encode())
    }

    /// Returns the write that removes the record.
    pub fn delete(&self) -> RecordWrite {
        RecordWrite::Delete(self.key())
    }

    /// Reads what [`key`](Self::key) and [`encode`](Self::encode) wrote.
    ///
    /// # Errors
    /// When the record is damaged, of a newer version, of an unknown kind, or does not belong to its key.
    pub fn decode(key: &[u8], value: &[u8]) -> Result<Self, DecodeError> {
        let tag = Reader::raw("coordinator key", key).u8()?;
        let name = record_name(tag).ok_or(DecodeError::Value {
            record: "coordinator key",
            field: "tag",
            value: tag.into(),
        })?;
        let newest = match tag {
            CLUSTER_TAG => KIND_VERSION,
            SAFE_POINTS_TAG => BAND_VERSION,
            BARRIER_TAG => FAULT_VERSION,
            _ => COORDINATOR_FORMAT_VERSION,
        };
        let (version, mut reader) = Reader::open(name, newest, value, crc32fast::hash)?;
        let stored = reader.u8()?;
        let record = read_fields(stored, version, &mut reader)?;
        if record.key() != key {
            return Err(reader.impossible("key", tag.into()));
        }
        reader.finish()?;
        Ok(record)
    }
}

fn record_name(tag: u8) -> Option<&'static str> {
    Some(match tag {
        CLUSTER_TAG => "cluster",
        CLAIM_TAG => "claim",
        TIMESTAMP_BOUND_TAG => "timestamp bound",
        ID_BOUND_TAG => "id bound",
        STORE_TAG => "store",
        LAYOUT_TAG => "layout",
        LAYOUT_REGION_TAG => "layout region",
        SAFE_POINTS_TAG => "safe points",
        BARRIER_TAG => "barrier",
        SETTING_TAG => "setting",
        PAUSE_TAG => "pause",
        EVICTION_TAG => "eviction",
        RULE_TAG => "rule",
        FOUNDING_TAG => "founding",
        SEALED_TAG => "sealed",
        LEVEL_TAG => "level",
        POLICY_TAG => "policy",
        REBUILD_TAG => "rebuild",
        _ => return None,
    })
}

fn read_fields(tag: u8, version: u8, reader: &mut Reader<'_>) -> Result<Record, DecodeError> {
    Ok(match tag {
        CLUSTER_TAG => Record::Cluster(ClusterRecord {
            id: reader.u64()?.into(),
            replicas: reader.u32()?,
            created_unix_ms: reader.u64()?,
            kind: if version == KIND_VERSION { reader.kind()? } else { ClusterKind::Raw },
        }),
        CLAIM_TAG => Record::Claim(reader.u64()?.into()),
        TIMESTAMP_BOUND_TAG => Record::TimestampBound(reader.u64()?),
        ID_BOUND_TAG => Record::IdBound(reader.u64()?),
        STORE_TAG => Record::Store(read_store(reader)?),
        LAYOUT_TAG => {
            let regions = reader.u32()?;
            let count = reader.u32()?;
            let mut members = BTreeMap::new();
            for _ in 0..count {
                members.insert(reader.u64()?.into(), reader.u64()?.into());
            }
            Record::Layout { members, regions }
        }
        LAYOUT_REGION_TAG => Record::LayoutRegion(reader.descriptor()?),
        SAFE_POINTS_TAG => Record::SafePoints(read_safe_points(version, reader)?),
        BARRIER_TAG => Record::Barrier(
            Bytes::copy_from_slice(reader.bytes()?),
            Barrier {
                at: Timestamp(reader.u64()?),
                expires_unix_ms: reader.u64()?,
                fault: if version == FAULT_VERSION { StandbyFault::of_number(reader.u64()?) } else { None },
            },
        ),
        SETTING_TAG => Record::Setting(read_text(reader, "name")?, read_text(reader, "value")?),
        PAUSE_TAG => Record::Pause(read_name(reader, "scheduler", Scheduler::from_name)?, read_pause(reader)?),
        EVICTION_TAG => Record::Eviction(reader.u64()?.into()),
        RULE_TAG => Record::Rule(read_rule(reader)?),
        FOUNDING_TAG => Record::Founding,
        SEALED_TAG => Record::Sealed(reader.descriptor()?),
        LEVEL_TAG => match reader.u32()? {
            demanded @ ..=level::NEWEST => Record::Level(Level { demanded, reached: reader.u32()? }),
            newer => return Err(reader.impossible("level", newer.into())),
        },
        POLICY_TAG => Record::Policy(PolicyRecord {
            stamp: PolicyStamp { system_version: reader.u64()?, revision: reader.u64()? },
            bytes: Bytes::copy_from_slice(reader.bytes()?),
        }),
        REBUILD_TAG => Record::Rebuild(read_rebuild(reader)?),
        other => return Err(reader.impossible("tag", other.into())),
    })
}

fn read_safe_points(version: u8, reader: &mut Reader<'_>) -> Result<SafePoints, DecodeError> {
    let (gc, txn) = (Timestamp(reader.u64()?), Timestamp(reader.u64()?));
    let (mut role, mut has_history) = ([0; 5], version == HISTORY_VERSION);
    if version >= ROLE_VERSION {
        role.iter_mut().try_for_each(|number| reader.u64().map(|read| *number = read))?;
        has_history = reader.u64()? != 0;
    }
    let history = if has_history { Some(Timestamp(reader.u64()?)) } else { None };
    let mut role = ClusterRole::from_numbers(role);
    if version == BAND_VERSION {
        role.band = Band::of_number(reader.u64()?);
        role.fault = StandbyFault::of_number(reader.u64()?);
    }
    Ok(SafePoints { gc, txn, history, role })
}

fn write_store(record: Writer, store: &StoreRecord) -> Writer {
    let description = &store.description;
    let record = record
        .u64(description.id.0)
        .u8(store.state as u8)
        .u64(store.instance.map_or(0, InstanceId::get))
        .u8(u8::from(store.bootstrapped))
        .bytes(description.address.as_bytes())
        .bytes(description.peer_address.as_bytes())
        .bytes(description.status_address.as_bytes())
        .bytes(description.version.as_bytes())
        .bytes(description.git_hash.as_bytes())
        .bytes(description.deploy_path.as_bytes())
        .u64(description.start_timestamp.cast_unsigned())
        .u32(description.labels.len() as u32);
    let labels = &description.labels;
    labels.iter().fold(record, |record, (key, value)| record.bytes(key.as_bytes()).bytes(value.as_bytes()))
}

fn read_store(reader: &mut Reader<'_>) -> Result<StoreRecord, DecodeError> {
    let id = reader.u64()?.into();
    let state = reader.u8()?;
    let state = StoreState::from_number(state).ok_or_else(|| reader.impossible("state", state.into()))?;
    let instance = instance(reader.u64()?);
    let bootstrapped = read_flag(reader, "bootstrapped")?;
    let description = StoreDescription {
        id,
        address: read_text(reader, "address")?,
        peer_address: read_text(reader, "peer address")?,
        status_address: read_text(reader, "status address")?,
        version: read_text(reader, "version")?,
        git_hash: read_text(reader, "git hash")?,
        deploy_path: read_text(reader, "deploy path")?,
        start_timestamp: reader.u64()?.cast_signed(),
        labels: read_labels(reader)?,
        instance: None,
        has_joined: false,
        level: 0,
    };
    Ok(StoreRecord { description, state, instance, bootstrapped })
}

fn write_rebuild(record: Writer, rebuild: &RebuildRecord) -> Writer {
    record
        .u64(rebuild.store.0)
        .u8(rebuild.stage as u8)
        .u64(rebuild.since_unix_ms)
        .u8(rebuild.is_ordered.into())
        .u64(rebuild.successor.unwrap_or_default().0)
        .bytes(rebuild.damage.kind.as_bytes())
        .bytes(rebuild.damage.cause.as_bytes())
}

fn read_rebuild(reader: &mut Reader<'_>) -> Result<RebuildRecord, DecodeError> {
    Ok(RebuildRecord {
        store: reader.u64()?.into(),
        stage: match reader.u8()? {
            0 => RebuildStage::Waiting,
            1 => RebuildStage::Permitted,
            2 => RebuildStage::Ended,
            other => return Err(reader.impossible("stage", other.into())),
        },
        since_unix_ms: reader.u64()?,
        is_ordered: read_flag(reader, "ordered")?,
        successor: Some(StoreId(reader.u64()?)).filter(|store| store.0 != 0),
        damage: Damage { kind: read_text(reader, "kind")?, cause: read_text(reader, "cause")? },
    })
}

fn read_flag(reader: &mut Reader<'_>, field: &'static str) -> Result<bool, DecodeError> {
    match reader.u8()? {
        0 => Ok(false),
        1 => Ok(true),
        other => Err(reader.impossible(field, other.into())),
    }
}

fn read_labels(reader: &mut Reader<'_>) -> Result<BTreeMap<String, String>, DecodeError> {
    let count = reader.u32()?;
    (0..count).map(|_| Ok((read_text(reader, "label")?, read_text(reader, "label value")?))).collect()
}

fn remaining_ms(pause: Pause) -> u64 {
    match pause {
        Pause::UntilResumed => UNTIL_RESUMED_MS,
        Pause::For(duration) => u64::try_from(duration.as_nanos().div_ceil(1_000_000)).unwrap_or(UNTIL_RESUMED_MS),
    }
}

fn read_pause(reader: &mut Reader<'_>) -> Result<Pause, DecodeError> {
    Ok(match reader.u64()? {
        UNTIL_RESUMED_MS => Pause::UntilResumed,
        remaining_ms => Pause::For(Duration::from_millis(remaining_ms)),
    })
}

fn write_rule(record: Writer, rule: &Rule) -> Writer {
    let record = record.bytes(rule.id.as_bytes()).bytes(&rule.range.start).bytes(&rule.range.end);
    let record = write_constraints(record.u32(rule.replicas as u32), &rule.constraints);
    write_constraints(record, &rule.leader_constraints)
}

fn write_constraints(record: Writer, constraints: &[LabelConstraint]) -> Writer {
    constraints.iter().fold(record.u32(constraints.len() as u32), |record, LabelConstraint { key, op, values }| {
        let record = record.bytes(key.as_bytes()).bytes(op.name().as_bytes()).u32(values.len() as u32);
        values.iter().fold(record, |record, value| record.bytes(value.as_bytes()))
    })
}

fn read_rule(reader: &mut Reader<'_>) -> Result<Rule, DecodeError> {
    Ok(Rule {
        id: read_text(reader, "id")?,
        range: KeyRange {
            start: Bytes::copy_from_slice(reader.bytes()?),
            end: Bytes::copy_from_slice(reader.bytes()?),
        },
        replicas: reader.u32()? as usize,
        constraints: read_constraints(reader)?,
        leader_constraints: read_constraints(reader)?,
    })
}

fn read_constraints(reader: &mut Reader<'_>) -> Result<Vec<LabelConstraint>, DecodeError> {
    let count = reader.u32()?;
    (0..count).map(|_| read_constraint(reader)).collect()
}

fn read_constraint(reader: &mut Reader<'_>) -> Result<LabelConstraint, DecodeError> {
    let key = read_text(reader, "label")?;
    let op = read_name(reader, "op", LabelOp::from_name)?;
    let count = reader.u32()?;
    let values = (0..count).map(|_| read_text(reader, "label value")).collect::<Result<_, _>>()?;
    Ok(LabelConstraint { key, op, values })
}

fn read_name<T>(
    reader: &mut Reader<'_>,
    field: &'static str,
    from_name: fn(&str) -> Option<T>,
) -> Result<T, DecodeError> {
    let name = read_text(reader, field)?;
    from_name(&name).ok_or_else(|| reader.impossible(field, name.len() as u64))
}

fn read_text(reader: &mut Reader<'_>, field: &'static str) -> Result<String, DecodeError> {
    let bytes = reader.bytes()?;
    String::from_utf8(bytes.to_vec()).map_err(|_| reader.impossible(field, bytes.len() as u64))
}

#[cfg(test)]
mod tests {
    use types::{Peer, RegionEpoch};

    use super::*;

    fn samples() -> Vec<Record> {
        [
            first_samples(),
            scheduling_samples(),
            hosting_samples(),
            level_samples(),
            policy_samples(),
            rebuild_samples(),
            standby_samples(),
        ]
        .concat()
    }

    fn standby_samples() -> Vec<Record> {
        let fault = Some(StandbyFault::RightsOff);
        let role = ClusterRole { band: Some(Band::Upper), fault, ..ClusterRole::from_numbers([4, 5, 6, 7, 8]) };
        vec![
            Record::SafePoints(SafePoints { gc: Timestamp(2), txn: Timestamp(3), history: Some(Timestamp(1)), role }),
            Record::Barrier(Bytes::from_static(b"standby"), Barrier { at: Timestamp(3), expires_unix_ms: 4, fault }),
        ]
    }

    fn rebuild_samples() -> Vec<Record> {
        vec![Record::Rebuild(RebuildRecord {
            store: StoreId(3),
            stage: RebuildStage::Permitted,
            since_unix_ms: 99,
            is_ordered: true,
            successor: Some(StoreId(4)),
            damage: Damage { kind: "unreadable".to_owned(), cause: "12.sst".to_owned() },
        })]
    }

    fn policy_samples() -> Vec<Record> {
        let stamp = PolicyStamp { system_version: 1, revision: 2 };
        vec![Record::Policy(PolicyRecord { stamp, bytes: Bytes::from_static(b"{}") })]
    }

    fn level_samples() -> Vec<Record> {
        let points =
            SafePoints { gc: Timestamp(2), txn: Timestamp(3), history: Some(Timestamp(1)), ..SafePoints::default() };
        vec![Record::Level(Level { demanded: 1, reached: 0 }), Record::SafePoints(points)]
    }

    fn hosting_samples() -> Vec<Record> {
        let range = KeyRange::system();
        let peers = vec![Peer::voter(9.into(), 1.into())];
        let system = RegionDescriptor { id: 8.into(), range, epoch: RegionEpoch::INITIAL, peers };
        vec![Record::Founding, Record::Sealed(system)]
    }

    fn scheduling_samples() -> Vec<Record> {
        let constraint = |key: &str, op, values: &[&str]| LabelConstraint {
            key: key.to_owned(),
            op,
            values: values.iter().map(|value| (*value).to_owned()).collect(),
        };
        vec![
            Record::Pause(Scheduler::Load, Pause::UntilResumed),
            Record::Pause(Scheduler::Fill, Pause::For(Duration::from_secs(3600))),
            Record::Pause(Scheduler::Leaders, Pause::For(Duration::from_millis(1))),
            Record::Pause(Scheduler::Slow, Pause::UntilResumed),
            Record::Pause(Scheduler::Evict, Pause::UntilResumed),
            Record::Eviction(StoreId(3)),
            Record::Rule(Rule {
                id: "orders".to_owned(),
                range: KeyRange::new("o", "p"),
                replicas: 5,
                constraints: vec![
                    constraint("zone", LabelOp::In, &["a", "b"]),
                    constraint("ssd", LabelOp::Exists, &[]),
                ],
                leader_constraints: vec![
                    constraint("zone", LabelOp::NotIn, &["b"]),
                    constraint("spot", LabelOp::NotExists, &[]),
                ],
            }),
        ]
    }

    fn first_samples() -> Vec<Record> {
        let description = StoreDescription {
            id: StoreId(3),
            address: "host:1".to_owned(),
            start_timestamp: -5,
            version: "8.5.6".to_owned(),
            labels: BTreeMap::from([("zone".to_owned(), "a".to_owned())]),
            ..StoreDescription::default()
        };
        vec![
            Record::Cluster(ClusterRecord {
                id: ClusterId(7),
                replicas: 3,
                created_unix_ms: 99,
                kind: ClusterKind::Raw,
            }),
            Record::Claim(Term(6)),
            Record::TimestampBound(1234),
            Record::IdBound(2000),
            Record::Store(StoreRecord {
                description,
                state: StoreState::Tombstone,
                instance: Some(InstanceId(77)),
                bootstrapped: true,
            }),
            Record::Layout { members: BTreeMap::from([(StoreId(1), InstanceId(9))]), regions: 2 },
            Record::LayoutRegion(RegionDescriptor {
                id: 4.into(),
                range: KeyRange::new("a", ""),
                epoch: RegionEpoch::INITIAL,
                peers: vec![Peer::voter(5.into(), 1.into())],
            }),
            Record::SafePoints(SafePoints { gc: Timestamp(1), txn: Timestamp(2), ..SafePoints::default() }),
            Record::Barrier(
                Bytes::from_static(b"backup"),
                Barrier { at: Timestamp(3), expires_unix_ms: 4, fault: None },
            ),
            Record::Setting("replication.max-replicas".to_owned(), "5".to_owned()),
        ]
    }

    #[test]
    fn every_record_reads_back_under_its_own_key_alone() {
        for record in samples() {
            let (key, value) = (record.key(), record.encode());
            assert_eq!(Record::decode(&key, &value), Ok(record.clone()));
            // All versions of the safe points have one key.
            let others = samples().into_iter().filter(|other| {
                *other != record && !matches!((other, &record), (Record::SafePoints(_), Record::SafePoints(_)))
            });
            assert!(others.map(|other| other.key()).all(|key| Record::decode(&key, &value).is_err()), "{record:?}");
        }
    }

    #[test]
    fn every_damage_is_noticed() {
        for record in samples() {
            let (key, value) = (record.key(), record.encode());
            for at in 0..value.len() {
                let mut damaged = value.to_vec();
                damaged[at] ^= 1;
                assert!(Record::decode(&key, &damaged).is_err(), "{record:?}, byte {at}");
                assert!(Record::decode(&key, &value[..at]).is_err(), "{record:?}, cut to {at}");
            }
        }
        assert!(Record::decode(&[], &samples()[0].encode()).is_err());
        assert!(Record::decode(&[0xFF], &samples()[0].encode()).is_err());
    }

    #[test]
    fn only_a_cluster_that_is_not_raw_has_version_2() {
        let golden = include_str!("../../tests/golden/cluster.v2.txt").lines();
        for (kind, golden) in [ClusterKind::Open, ClusterKind::TXN].into_iter().zip(golden) {
            let record = Record::Cluster(ClusterRecord { id: ClusterId(7), replicas: 3, created_unix_ms: 99, kind });
            let value = record.encode();
            let hex: String = value.iter().map(|byte| format!("{byte:02x}")).collect();
            assert_eq!(format!("01 {hex}"), golden);
            assert_eq!(Record::decode(&record.key(), &value), Ok(record));
        }
    }

    /// The bytes of the released records, as `docs/internals/format.md` gives them. A change here needs a new version.
    #[test]
    fn the_bytes_of_version_1_are_fixed() {
        let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        for (samples, golden) in [
            (first_samples(), include_str!("../../tests/golden/records.v1.txt")),
            (scheduling_samples(), include_str!("../../tests/golden/scheduling.v1.txt")),
            (hosting_samples(), include_str!("../../tests/golden/hosting.v1.txt")),
            (level_samples(), include_str!("../../tests/golden/level.v1.txt")),
            (policy_samples(), include_str!("../../tests/golden/policy.v1.txt")),
            (rebuild_samples(), include_str!("../../tests/golden/rebuild.v1.txt")),
            (standby_samples(), include_str!("../../tests/golden/standby.level-3.txt")),
        ] {
            let actual: Vec<String> =
                samples.iter().map(|record| format!("{} {}", hex(&record.key()), hex(&record.encode()))).collect();
            assert_eq!(actual.join("\n"), golden.trim_end());
        }
    }
}
