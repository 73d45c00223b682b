//! Keys and records of the state engine's `meta` column family. `docs/internals/format.md` shows them byte by byte.

use bytes::Bytes;
use types::codec::{DecodeError, Reader, Writer};
use types::limits::{INITIAL_LOG_INDEX, INITIAL_LOG_TERM};
use types::{
    End, EndedRegion, Freeze, Gap, KeyRange, KeySet, LogIndex, PeerId, RangeChanges, Records, RecoveryFences,
    RegionDescriptor, RegionEpoch, RegionId, Round, Term,
};

use crate::log::StoreIdent;
use crate::state::{Family, IterRange, StateBatch, StateRead};
use crate::{EngineError, Result};

/// The version of the records in this module.
pub const META_FORMAT_VERSION: u8 = 1;

const REGION_TAG: u8 = 0x01;
const GONE_TAG: u8 = 0x02;
const ROUND_TAG: u8 = 0x03;
const IDENT_TAG: u8 = 0x04;
const GAP_TAG: u8 = 0x05;
const END_TAG: u8 = 0x06;
const RECORD_TAG: u8 = 0x07;
const RECOVERY_FENCES_TAG: u8 = 0x08;
const CLEARED_TAG: u8 = 0x09;
const TTL_ON_TAG: u8 = 0x0a;

const DESCRIPTOR_SUFFIX: u8 = 0x01;
const APPLY_STATE_SUFFIX: u8 = 0x02;
const RANGE_CHANGES_SUFFIX: u8 = 0x03;
const FREEZE_SUFFIX: u8 = 0x04;

/// A writer of the state engine, which numbers its batches (D3). Two writers never share an id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum WriterId {
    /// The store's bootstrap, and after it the creation of a system peer (C2).
    Bootstrap,
    /// Destroys and snapshots, which run in one queue.
    Lifecycle,
    /// An apply poller, by its number.
    Apply(u16),
}

impl WriterId {
    /// The key under which the writer's round is kept: `03 | number: u32`, Bootstrap 0, Lifecycle 1, Apply 16 and up.
    pub fn key(self) -> Bytes {
        let number = match self {
            Self::Bootstrap => 0,
            Self::Lifecycle => 1,
            Self::Apply(poller) => 16 + u32::from(poller),
        };
        Writer::default().u8(ROUND_TAG).u32(number).into_bytes().into()
    }
}

/// The key of a region's descriptor: `01 | region: u64 | 01`.
pub fn descriptor_key(region: RegionId) -> Bytes {
    Writer::default().u8(REGION_TAG).u64(region.0).u8(DESCRIPTOR_SUFFIX).into_bytes().into()
}

/// The key of a region's apply state: `01 | region: u64 | 02`.
pub fn apply_state_key(region: RegionId) -> Bytes {
    Writer::with_capacity(10).u8(REGION_TAG).u64(region.0).u8(APPLY_STATE_SUFFIX).into_bytes().into()
}

/// The key of a region's last changes of range: `01 | region: u64 | 03`.
pub fn range_changes_key(region: RegionId) -> Bytes {
    Writer::default().u8(REGION_TAG).u64(region.0).u8(RANGE_CHANGES_SUFFIX).into_bytes().into()
}

/// The key of a region's freeze, as long as the region is frozen: `01 | region: u64 | 04`.
pub fn freeze_key(region: RegionId) -> Bytes {
    Writer::default().u8(REGION_TAG).u64(region.0).u8(FREEZE_SUFFIX).into_bytes().into()
}

/// The key of a removed peer's record: `02 | region: u64 | peer: u64`.
pub fn gone_key(region: RegionId, peer: PeerId) -> Bytes {
    Writer::default().u8(GONE_TAG).u64(region.0).u64(peer.0).into_bytes().into()
}

/// The key of S's copy of the store ident: `04`.
pub fn ident_key() -> Bytes {
    Bytes::from_static(&[IDENT_TAG])
}

/// The key of a region's gap: `05 | region: u64`.
pub fn gap_key(region: RegionId) -> Bytes {
    Writer::default().u8(GAP_TAG).u64(region.0).into_bytes().into()
}

/// The key of a region's end: `06 | region: u64`.
pub fn end_key(region: RegionId) -> Bytes {
    Writer::default().u8(END_TAG).u64(region.0).into_bytes().into()
}

/// The key of a system region's record: `07 | region: u64 | key`.
pub fn record_key(region: RegionId, key: &[u8]) -> Bytes {
    [&[RECORD_TAG][..], &region.0.to_be_bytes(), key].concat().into()
}

/// The keys of all records of a system region.
pub fn record_keys(region: RegionId) -> KeyRange {
    let behind = region.0.checked_add(1).map(|next| record_key(RegionId(next), &[]));
    KeyRange::new(record_key(region, &[]), behind.unwrap_or(Bytes::from_static(&[RECORD_TAG + 1])))
}

/// The key of the store's recovery fences: `08`.
pub fn recovery_fences_key() -> Bytes {
    Bytes::from_static(&[RECOVERY_FENCES_TAG])
}

/// The key of the note that TTL is on (X7): `0a`. Its value is empty.
pub fn ttl_on_key() -> Bytes {
    Bytes::from_static(&[TTL_ON_TAG])
}

/// Recovery fences as a record: version, the number of ranges, then the recovery fence's version, start and end of each
/// range, checksum.
pub fn encode_recovery_fences(recovery_fences: &RecoveryFences) -> Bytes {
    let ranges = || recovery_fences.iter().flat_map(|(version, keys)| keys.ranges().map(move |range| (version, range)));
    let head = Writer::record(META_FORMAT_VERSION).u64(ranges().count() as u64);
    let record =
        ranges().fold(head, |record, (version, range)| record.u64(version).bytes(&range.start).bytes(&range.end));
    record.seal(crc32fast::hash).into()
}

/// Reads what [`encode_recovery_fences`] wrote.
pub fn decode_recovery_fences(bytes: &[u8]) -> std::result::Result<RecoveryFences, DecodeError> {
    let (_, mut reader) = Reader::open("recovery fences", META_FORMAT_VERSION, bytes, crc32fast::hash)?;
    let mut recovery_fences = RecoveryFences::default();
    for _ in 0..reader.u64()? {
        let version = reader.u64()?;
        let range = KeyRange::new(reader.bytes()?.to_vec(), reader.bytes()?.to_vec());
        recovery_fences.add(version, &KeySet::from_iter([range]));
    }
    reader.finish()?;
    Ok(recovery_fences)
}

/// A descriptor as a record: version, descriptor, checksum.
pub fn encode_descriptor(descriptor: &RegionDescriptor) -> Bytes {
    Writer::record(META_FORMAT_VERSION).descriptor(descriptor).seal(crc32fast::hash).into()
}

/// Reads what [`encode_descriptor`] wrote.
pub fn decode_descriptor(bytes: &[u8]) -> std::result::Result<RegionDescriptor, DecodeError> {
    let (_, mut reader) = Reader::open("region descriptor", META_FORMAT_VERSION, bytes, crc32fast::hash)?;
    let descriptor = reader.descriptor()?;
    reader.finish()?;
    Ok(descriptor)
}

/// Changes of range as a record: version, changes, checksum.
pub fn encode_range_changes(changes: &RangeChanges) -> Bytes {
    Writer::record(META_FORMAT_VERSION).range_changes(changes).seal(crc32fast::hash).into()
}

/// Reads what [`encode_range_changes`] wrote.
pub fn decode_range_changes(bytes: &[u8]) -> std::result::Result<RangeChanges, DecodeError> {
    let (_, mut reader) = Reader::open("range changes", META_FORMAT_VERSION, bytes, crc32fast::hash)?;
    let changes = reader.range_changes()?;
    reader.finish()?;
    Ok(changes)
}

/// A freeze as a record: version, index, term of the entry before, target, the target's conf_ver and version, checksum.
pub fn encode_freeze(freeze: &Freeze) -> Bytes {
    Writer::record(META_FORMAT_VERSION)
        .u64(freeze.index.0)
        .u64(freeze.last_term.0)
        .u64(freeze.target.0)
        .u64(freeze.target_epoch.conf_ver)
        .u64(freeze.target_epoch.version)
        .seal(crc32fast::hash)
        .into()
}

/// Reads what [`encode_freeze`] wrote.
pub fn decode_freeze(bytes: &[u8]) -> std::result::Result<Freeze, DecodeError> {
    let (_, mut reader) = Reader::open("freeze", META_FORMAT_VERSION, bytes, crc32fast::hash)?;
    let index = reader.u64()?.into();
    let last_term = reader.u64()?.into();
    let target = reader.u64()?.into();
    let target_epoch = RegionEpoch { conf_ver: reader.u64()?, version: reader.u64()? };
    reader.finish()?;
    Ok(Freeze { index, last_term, target, target_epoch })
}

/// A gap as a record: version, the region's version after the merge that wrote the record, both gaps, checksum.
pub fn encode_gap(&(version, gap): &(u64, Gap)) -> Bytes {
    Writer::record(META_FORMAT_VERSION).u64(version).u64(gap.own).u64(gap.all).seal(crc32fast::hash).into()
}

/// Reads what [`encode_gap`] wrote.
pub fn decode_gap(bytes: &[u8]) -> std::result::Result<(u64, Gap), DecodeError> {
    let (_, mut reader) = Reader::open("gap", META_FORMAT_VERSION, bytes, crc32fast::hash)?;
    let version = reader.u64()?;
    let gap = Gap { own: reader.u64()?, all: reader.u64()? };
    reader.finish()?;
    Ok((version, gap))
}

/// An end as a record: version, region, its last index and term, the merge's version, heir, whether that is the target,
/// checksum.
pub fn encode_end(end: &End) -> Bytes {
    let EndedRegion { region, last, last_term, version } = end.ended;
    let record = Writer::record(META_FORMAT_VERSION).u64(region.0).u64(last.0).u64(last_term.0).u64(version);
    record.u64(end.heir.0).u8(end.is_direct.into()).seal(crc32fast::hash).into()
}

/// Reads what [`encode_end`] wrote.
pub fn decode_end(bytes: &[u8]) -> std::result::Result<End, DecodeError> {
    let (_, mut reader) = Reader::open("end", META_FORMAT_VERSION, bytes, crc32fast::hash)?;
    let region = reader.u64()?.into();
    let last = reader.u64()?.into();
    let last_term = reader.u64()?.into();
    let ended = EndedRegion { region, last, last_term, version: reader.u64()? };
    let heir = reader.u64()?.into();
    let is_direct = match reader.u8()? {
        0 => false,
        1 => true,
        other => return Err(reader.impossible("direct", other.into())),
    };
    reader.finish()?;
    Ok(End { ended, heir, is_direct })
}

/// A cleared range that waits for its compaction (D20).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cleared {
    /// The lifecycle's round that has cleared the range.
    pub round: Round,
    /// The keys. The ranges of one round do not overlap.
    pub range: KeyRange,
}

impl Cleared {
    /// Its key: `09 | round: u64 | start`.
    pub fn key(&self) -> Bytes {
        [&[CLEARED_TAG][..], &self.round.0.to_be_bytes(), &self.range.start].concat().into()
    }

    /// As a record: version, round, start, end, checksum.
    pub fn encode(&self) -> Bytes {
        let record = Writer::record(META_FORMAT_VERSION).u64(self.round.0);
        record.bytes(&self.range.start).bytes(&self.range.end).seal(crc32fast::hash).into()
    }

    /// Reads what [`encode`](Self::encode) wrote.
    pub fn decode(bytes: &[u8]) -> std::result::Result<Self, DecodeError> {
        let (_, mut reader) = Reader::open("cleared range", META_FORMAT_VERSION, bytes, crc32fast::hash)?;
        let round = Round(reader.u64()?);
        let range = KeyRange::new(reader.bytes()?.to_vec(), reader.bytes()?.to_vec());
        reader.finish()?;
        Ok(Self { round, range })
    }
}

/// How far a region's log is applied, and where its log begins; in the same batch as the data that it speaks of (D2).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ApplyState {
    /// The newest applied index.
    pub applied: LogIndex,
    /// Its term.
    pub applied_term: Term,
    /// The newest index that a log compaction removed; the log begins behind it.
    pub truncated: LogIndex,
    /// Its term.
    pub truncated_term: Term,
}

impl ApplyState {
    /// Where a region begins that was born by bootstrap or by a split.
    pub const BORN: Self = Self {
        applied: LogIndex(INITIAL_LOG_INDEX),
        applied_term: Term(INITIAL_LOG_TERM),
        truncated: LogIndex(INITIAL_LOG_INDEX),
        truncated_term: Term(INITIAL_LOG_TERM),
    };

    /// The record's bytes: version, applied, its term, truncated, its term, checksum.
    pub fn encode(&self) -> Bytes {
        Writer::with_capacity(37)
            .u8(META_FORMAT_VERSION)
            .u64(self.applied.0)
            .u64(self.applied_term.0)
            .u64(self.truncated.0)
            .u64(self.truncated_term.0)
            .seal(crc32fast::hash)
            .into()
    }

    /// Reads what [`encode`](Self::encode) wrote.
    pub fn decode(bytes: &[u8]) -> std::result::Result<Self, DecodeError> {
        let (_, mut reader) = Reader::open("apply state", META_FORMAT_VERSION, bytes, crc32fast::hash)?;
        let state = Self {
            applied: reader.u64()?.into(),
            applied_term: reader.u64()?.into(),
            truncated: reader.u64()?.into(),
            truncated_term: reader.u64()?.into(),
        };
        reader.finish()?;
        Ok(state)
    }
}

/// A peer that was removed and whose data is still to be cleared (D9).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gone {
    /// Its region.
    pub region: RegionId,
    /// The peer.
    pub peer: PeerId,
    /// The keys that it held.
    pub range: KeyRange,
    /// The region that took its keys over: the target of a merge, or a successor (U8).
    pub merged_into: Option<RegionId>,
}

impl Gone {
    /// The record's bytes: version, region, peer, start, end, target of the merge (0 for none), checksum.
    pub fn encode(&self) -> Bytes {
        Writer::record(META_FORMAT_VERSION)
            .u64(self.region.0)
            .u64(self.peer.0)
            .bytes(&self.range.start)
            .bytes(&self.range.end)
            .u64(self.merged_into.map_or(0, RegionId::get))
            .seal(crc32fast::hash)
            .into()
    }

    /// Reads what [`encode`](Self::encode) wrote.
    pub fn decode(bytes: &[u8]) -> std::result::Result<Self, DecodeError> {
        let (_, mut reader) = Reader::open("gone", META_FORMAT_VERSION, bytes, crc32fast::hash)?;
        let region = reader.u64()?.into();
        let peer = reader.u64()?.into();
        let range = KeyRange::new(Bytes::copy_from_slice(reader.bytes()?), Bytes::copy_from_slice(reader.bytes()?));
        let target = reader.u64()?;
        reader.finish()?;
        Ok(Self { region, peer, range, merged_into: (target != 0).then_some(RegionId(target)) })
    }
}

/// What S holds of one region.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegionState {
    /// Its descriptor.
    pub descriptor: RegionDescriptor,
    /// How far its log is applied.
    pub apply_state: ApplyState,
}

/// Adds a region's descriptor and apply state to a batch.
pub fn put_region(batch: &mut StateBatch, region: &RegionState) {
    let id = region.descriptor.id;
    batch.put(Family::Meta, descriptor_key(id), encode_descriptor(&region.descriptor));
    batch.put(Family::Meta, apply_state_key(id), region.apply_state.encode());
}

/// Adds a region's last changes of range to a batch.
pub fn put_range_changes(batch: &mut StateBatch, region: RegionId, changes: &RangeChanges) {
    batch.put(Family::Meta, range_changes_key(region), encode_range_changes(changes));
}

/// Adds to a batch that a region is frozen, or that it is not.
pub fn put_freeze(batch: &mut StateBatch, region: RegionId, freeze: Option<&Freeze>) {
    match freeze {
        Some(freeze) => batch.put(Family::Meta, freeze_key(region), encode_freeze(freeze)),
        None => batch.delete(Family::Meta, freeze_key(region)),
    }
}

/// Adds a region's gap to a batch, as of the merge that gives the region this version.
pub fn put_gap(batch: &mut StateBatch, region: RegionId, version: u64, gap: Gap) {
    batch.put(Family::Meta, gap_key(region), encode_gap(&(version, gap)));
}

/// Adds to a batch how a region has ended. The record is never removed.
pub fn put_end(batch: &mut StateBatch, end: &End) {
    batch.put(Family::Meta, end_key(end.ended.region), encode_end(end));
}

/// Adds to a batch that a system region has these records, and no others (C1).
pub fn replace_records(batch: &mut StateBatch, region: RegionId, records: &[(Bytes, Bytes)]) {
    batch.delete_range(Family::Meta, record_keys(region));
    records.iter().for_each(|(key, value)| batch.put(Family::Meta, record_key(region, key), value.clone()));
}

/// The records of a system region, ordered by key.
///
/// # Errors
/// The engine's.
pub fn read_records(state: &dyn StateRead, region: RegionId) -> Result<Records> {
    let keys = record_keys(region);
    let prefix = keys.start.len();
    let mut iter = state.iter(Family::Meta, IterRange::new(keys))?;
    let mut records = Vec::new();
    let mut valid = iter.seek_to_first()?;
    while valid {
        records.push((Bytes::copy_from_slice(&iter.key()[prefix..]), Bytes::copy_from_slice(iter.value())));
        valid = iter.next()?;
    }
    Ok(records)
}

/// Adds to a batch that the records of a region's peer are removed.
pub fn delete_region(batch: &mut StateBatch, region: RegionId) {
    for key in [descriptor_key(region), apply_state_key(region), range_changes_key(region), freeze_key(region)] {
        batch.delete(Family::Meta, key);
    }
    batch.delete(Family::Meta, gap_key(region));
}

/// Adds to a batch that a peer is gone: its records are removed, and what is still to be done for it is noted (D9).
pub fn put_gone(batch: &mut StateBatch, gone: &Gone) {
    delete_region(batch, gone.region);
    if gone.range.is_system() {
        replace_records(batch, gone.region, &[]);
    }
    batch.put(Family::Meta, gone_key(gone.region, gone.peer), gone.encode());
}

/// The peers that were removed and whose data is still to be cleared, ordered by region.
///
/// # Errors
/// `Record` when a record does not read.
pub fn read_gone(state: &dyn StateRead) -> Result<Vec<Gone>> {
    read_all(state, GONE_TAG, Gone::decode)
}

/// The cleared ranges that wait for their compaction, the oldest first.
pub fn read_cleared(state: &dyn StateRead) -> Result<Vec<Cleared>> {
    read_all(state, CLEARED_TAG, Cleared::decode)
}

type Decode<T> = fn(&[u8]) -> std::result::Result<T, DecodeError>;

/// The record under a key.
fn read_one<T>(state: &dyn StateRead, key: &[u8], decode: Decode<T>) -> Result<Option<T>> {
    state.get(Family::Meta, key)?.map(|bytes| decode(&bytes).map_err(record_error)).transpose()
}

/// The records whose keys begin with a tag.
fn read_all<T>(state: &dyn StateRead, tag: u8, decode: Decode<T>) -> Result<Vec<T>> {
    let mut iter = state.iter(Family::Meta, IterRange::new(KeyRange::new(vec![tag], vec![tag + 1])))?;
    let mut records = Vec::new();
    let mut valid = iter.seek_to_first()?;
    while valid {
        records.push(decode(iter.value()).map_err(record_error)?);
        valid = iter.next()?;
    }
    Ok(records)
}

/// All regions that S holds, ordered by id.
///
/// # Errors
/// `Corruption` when a region has a descriptor and no apply state or the reverse (they are written together, D2), or
/// when a descriptor is of another region than its key says. `Record` when a record does not read.
pub fn read_regions(state: &dyn StateRead) -> Result<Vec<RegionState>> {
    let tag = |tag: u8| Bytes::copy_from_slice(&[tag]);
    let range = IterRange::new(KeyRange { start: tag(REGION_TAG), end: tag(REGION_TAG + 1) });
    let mut iter = state.iter(Family::Meta, range)?;
    let mut regions = Vec::new();
    let mut valid = iter.seek_to_first()?;
    while valid {
        let region = region_of_key(iter.key())?;
        if iter.key() != &descriptor_key(region)[..] {
            return Err(half_region(region));
        }
        let descriptor = decode_descriptor(iter.value()).map_err(record_error)?;
        if descriptor.id != region {
            return Err(corruption(format!("the descriptor of region {region} is one of region {}", descriptor.id)));
        }
        if !iter.next()? || iter.key() != &apply_state_key(region)[..] {
            return Err(half_region(region));
        }
        let apply_state = ApplyState::decode(iter.value()).map_err(record_error)?;
        regions.push(RegionState { descriptor, apply_state });
        valid = iter.next()?;
        // These records are read separately.
        for beside in [range_changes_key(region), freeze_key(region)] {
            if valid && iter.key() == &beside[..] {
                valid = iter.next()?;
            }
        }
    }
    Ok(regions)
}

/// What S holds of one region; `None` when it holds nothing of it.
///
/// # Errors
/// As [`read_regions`].
pub fn read_region(state: &dyn StateRead, region: RegionId) -> Result<Option<RegionState>> {
    let descriptor = read_descriptor(state, region)?;
    let apply_state = state.get(Family::Meta, &apply_state_key(region))?;
    let (descriptor, apply_state) = match (descriptor, apply_state) {
        (Some(descriptor), Some(apply_state)) => (descriptor, apply_state),
        (None, None) => return Ok(None),
        _ => return Err(half_region(region)),
    };
    let apply_state = ApplyState::decode(&apply_state).map_err(record_error)?;
    Ok(Some(RegionState { descriptor, apply_state }))
}

/// The region that a key with the tag of regions is of.
fn region_of_key(key: &[u8]) -> Result<RegionId> {
    let mut reader = Reader::raw("region key", key);
    reader.u8().and_then(|_| reader.u64()).map(RegionId).map_err(record_error)
}

/// The descriptor of one region; `None` when S does not hold it.
///
/// # Errors
/// `Record` when it does not read, `Corruption` when it is another region's.
pub fn read_descriptor(state: &dyn StateRead, region: RegionId) -> Result<Option<RegionDescriptor>> {
    let Some(descriptor) = read_one(state, &descriptor_key(region), decode_descriptor)? else { return Ok(None) };
    if descriptor.id != region {
        return Err(corruption(format!("the descriptor of region {region} is one of region {}", descriptor.id)));
    }
    Ok(Some(descriptor))
}

/// The last changes of range of one region; none when S has no record of them.
///
/// # Errors
/// `Record` when the record does not read.
pub fn read_range_changes(state: &dyn StateRead, region: RegionId) -> Result<RangeChanges> {
    Ok(read_one(state, &range_changes_key(region), decode_range_changes)?.unwrap_or_default())
}

/// The gap of a region with these changes of range. `None` when the store has not applied the newest merge from the
/// log, or did so with a release that kept no gap. Then [`RangeChanges::gap`] holds.
///
/// # Errors
/// `Record` when the record does not read.
pub fn read_gap(state: &dyn StateRead, region: RegionId, changes: &RangeChanges) -> Result<Option<Gap>> {
    let Some(newest) = changes.ended().last() else { return Ok(None) };
    let found = read_one(state, &gap_key(region), decode_gap)?;
    Ok(found.filter(|(version, _)| *version == newest.version).map(|(_, gap)| gap))
}

/// The ends of all regions that had a peer here, ordered by region.
///
/// # Errors
/// `Record` when a record does not read.
pub fn read_ends(state: &dyn StateRead) -> Result<Vec<End>> {
    read_all(state, END_TAG, decode_end)
}

/// Why one region is frozen; `None` when it is not.
///
/// # Errors
/// `Record` when the record does not read.
pub fn read_freeze(state: &dyn StateRead, region: RegionId) -> Result<Option<Freeze>> {
    read_one(state, &freeze_key(region), decode_freeze)
}

/// The store's recovery fences (U4).
///
/// # Errors
/// `Record` when the record does not read.
pub fn read_recovery_fences(state: &dyn StateRead) -> Result<RecoveryFences> {
    Ok(read_one(state, &recovery_fences_key(), decode_recovery_fences)?.unwrap_or_default())
}

/// S's copy of the store ident, by which a directory of another store is noticed.
pub fn read_ident(state: &dyn StateRead) -> Result<Option<StoreIdent>> {
    read_one(state, &ident_key(), StoreIdent::decode)
}

fn record_error(source: DecodeError) -> EngineError {
    EngineError::Record { engine: "state", source }
}

fn half_region(region: RegionId) -> EngineError {
    corruption(format!("region {region} has only half of its records"))
}

fn corruption(cause: String) -> EngineError {
    EngineError::Corruption { engine: "state", cause }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use types::{Peer, RegionEpoch, StoreId};

    use super::*;
    use crate::StateEngine;
    use crate::memory::{MemDisk, MemStateEngine};

    fn engine_with(build: impl FnOnce(&mut StateBatch)) -> MemStateEngine {
        let state = MemDisk::default().open_state().unwrap();
        let mut batch = StateBatch::default();
        build(&mut batch);
        state.write(&batch).unwrap();
        state
    }

    fn region(id: u64) -> RegionState {
        let descriptor = RegionDescriptor {
            id: RegionId(id),
            range: KeyRange::new(id.to_string(), ""),
            epoch: RegionEpoch::INITIAL,
            peers: vec![Peer::voter(PeerId(id * 10), StoreId(1))],
        };
        let apply_state = ApplyState { applied: LogIndex(id + 100), ..ApplyState::default() };
        RegionState { descriptor, apply_state }
    }

    #[test]
    fn regions_are_read_in_order_and_nothing_else_is() {
        let state = engine_with(|batch| {
            [300, 2, 1, u64::MAX / 10].map(region).iter().for_each(|region| put_region(batch, region));
            batch.put(Family::Meta, ident_key(), "not read here");
            batch.put(Family::Meta, gone_key(RegionId(1), PeerId(9)), "not read here");
            batch.set_round(WriterId::Bootstrap, types::Round(1));
        });
        assert_eq!(read_regions(&state).unwrap(), [1, 2, 300, u64::MAX / 10].map(region));
        assert_eq!(read_regions(&engine_with(|_| {})).unwrap(), []);
        assert_eq!(read_region(&state, RegionId(300)).unwrap(), Some(region(300)));
        assert_eq!(read_region(&state, RegionId(3)).unwrap(), None);
    }

    #[test]
    fn changes_of_range_lie_beside_their_region_and_go_with_it() {
        let mut changes = RangeChanges::default();
        changes.push(LogIndex(7), Term(6), 8);
        let fill = |batch: &mut StateBatch| {
            [1, 2, 3].map(region).iter().for_each(|region| put_region(batch, region));
            [1, 2].map(RegionId).iter().for_each(|region| put_range_changes(batch, *region, &changes));
        };
        let state = engine_with(fill);
        assert_eq!(read_regions(&state).unwrap(), [1, 2, 3].map(region));
        let read = |state: &MemStateEngine, region| read_range_changes(state, RegionId(region)).unwrap();
        assert_eq!(
            [1, 2, 3].map(|region| read(&state, region)),
            [changes.clone(), changes.clone(), Default::default()]
        );
        let state = engine_with(|batch| {
            fill(batch);
            let gone = Gone { region: RegionId(2), peer: PeerId(20), range: KeyRange::all(), merged_into: None };
            put_gone(batch, &gone);
        });
        assert_eq!(read_regions(&state).unwrap(), [1, 3].map(region));
        assert_eq!([1, 2].map(|region| read(&state, region)), [changes, Default::default()]);
        let damaged = engine_with(|batch| batch.put(Family::Meta, range_changes_key(RegionId(2)), "damaged"));
        assert!(matches!(read_range_changes(&damaged, RegionId(2)), Err(EngineError::Record { .. })));
        let error = read_regions(&damaged).unwrap_err();
        assert!(error.to_string().contains("region 2 has only half of its records"), "{error}");
    }

    #[test]
    fn a_freeze_lies_beside_its_region_until_the_thaw() {
        let target_epoch = RegionEpoch { conf_ver: 4, version: 5 };
        let freeze = Freeze { index: LogIndex(7), last_term: Term(6), target: RegionId(3), target_epoch };
        let mut changes = RangeChanges::default();
        changes.push(LogIndex(7), Term(6), 8);
        let fill = |batch: &mut StateBatch| {
            [1, 2, 3].map(region).iter().for_each(|region| put_region(batch, region));
            put_range_changes(batch, RegionId(1), &changes);
            [1, 2].map(RegionId).iter().for_each(|region| put_freeze(batch, *region, Some(&freeze)));
        };
        let state = engine_with(fill);
        assert_eq!(read_regions(&state).unwrap(), [1, 2, 3].map(region));
        let read = |state: &MemStateEngine| [1, 2, 3].map(|region| read_freeze(state, RegionId(region)).unwrap());
        assert_eq!(read(&state), [Some(freeze), Some(freeze), None]);
        let state = engine_with(|batch| {
            fill(batch);
            put_freeze(batch, RegionId(1), None);
            delete_region(batch, RegionId(2));
        });
        assert_eq!(read(&state), [None; 3]);
    }

    #[test]
    fn half_a_region_is_corruption() {
        let keys = [descriptor_key(RegionId(2)), apply_state_key(RegionId(2))];
        for missing in keys {
            for other in [1, 3] {
                let state = engine_with(|batch| {
                    [2, other].map(region).iter().for_each(|region| put_region(batch, region));
                    batch.delete(Family::Meta, missing.clone());
                });
                let error = read_regions(&state).unwrap_err();
                assert!(matches!(error, EngineError::Corruption { .. }), "{error}");
                assert!(error.to_string().contains("region 2 has only half of its records"), "{error}");
                assert_eq!(read_region(&state, RegionId(2)).unwrap_err().to_string(), error.to_string());
            }
        }
    }

    #[test]
    fn a_descriptor_under_another_key_is_corruption() {
        let state = engine_with(|batch| {
            put_region(batch, &region(2));
            batch.put(Family::Meta, descriptor_key(RegionId(2)), encode_descriptor(&region(3).descriptor));
        });
        assert!(matches!(read_regions(&state), Err(EngineError::Corruption { .. })));
        assert!(matches!(read_region(&state, RegionId(2)), Err(EngineError::Corruption { .. })));
    }

    #[test]
    fn damaged_records_are_named() {
        for key in [descriptor_key(RegionId(2)), apply_state_key(RegionId(2)), Bytes::from_static(b"\x01short")] {
            let state = engine_with(|batch| {
                put_region(batch, &region(2));
                batch.put(Family::Meta, key, "damaged");
            });
            assert!(matches!(read_regions(&state), Err(EngineError::Record { .. })));
        }
    }

    #[test]
    fn one_descriptor_reads_back() {
        let state = engine_with(|batch| put_region(batch, &region(2)));
        assert_eq!(read_descriptor(&state, RegionId(2)).unwrap(), Some(region(2).descriptor));
        assert_eq!(read_descriptor(&state, RegionId(3)).unwrap(), None);
        let damaged = engine_with(|batch| batch.put(Family::Meta, descriptor_key(RegionId(2)), "damaged"));
        assert!(matches!(read_descriptor(&damaged, RegionId(2)), Err(EngineError::Record { .. })));
    }

    #[test]
    fn the_ident_reads_back() {
        let ident =
            StoreIdent { cluster: 1.into(), store: 2.into(), instance: 3.into(), kind: types::ClusterKind::Raw };
        let state = engine_with(|batch| batch.put(Family::Meta, ident_key(), ident.encode()));
        assert_eq!(read_ident(&state).unwrap(), Some(ident));
        assert_eq!(read_ident(&engine_with(|_| {})).unwrap(), None);
        let damaged = engine_with(|batch| batch.put(Family::Meta, ident_key(), "damaged"));
        assert!(matches!(read_ident(&damaged), Err(EngineError::Record { .. })));
    }
}
