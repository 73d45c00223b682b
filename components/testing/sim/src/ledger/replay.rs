//! A second, simple implementation of committed entries: one command after the other, on a map.
//!
//! It shares no code with `apply`. The descriptors after a split or a change of members come from `types`, as for all
//! readers of the log. The effect on the data is implemented here again. A refused command changes nothing, and the
//! reason for the refusal does not matter here.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use engine::{EntryType, Family, meta};
use layer::Mutation;
use prost::Message as _;
use proto::log::{
    Admin, ChangeMembers, Command, CompactLog, CompareAndSwap, EntryBatch, Operation, admin, command, operation,
};
use types::limits::{INITIAL_LOG_INDEX, INITIAL_LOG_TERM};
use types::{
    ColumnFamily, CommandKind, FrozenRegion, KeyRange, LogIndex, MemberChange, RegionDescriptor, RegionEpoch, RegionId,
    SplitPlan, Term,
};

use super::log::Slot;
use crate::observation::digest::{command_hash, pair_hash};

type Content = BTreeMap<(Family, Bytes), Bytes>;

const VALUES: Family = Family::User(ColumnFamily::Default);

/// What entries brought about beyond their own region's data.
#[derive(Debug, Default)]
pub struct Outcome {
    /// The hashes of their commands, refused ones included.
    pub commands: Vec<u64>,
    /// The changes of each write that took effect.
    pub writes: Vec<Vec<Mutation>>,
    /// The regions that they made, with their data.
    pub born: Vec<Replay>,
    /// The regions that ended by them.
    pub ended: Vec<RegionId>,
}

/// Finds the other regions, as of the newest entry of each that is known to be committed.
pub type Neighbours<'a> = &'a dyn Fn(RegionId) -> Option<&'a Replay>;

/// One region's data as the committed log makes it.
#[derive(Debug)]
pub struct Replay {
    /// The region as of the last entry.
    pub descriptor: Arc<RegionDescriptor>,
    /// The newest index that a log compaction removed, and its term.
    pub truncated: (LogIndex, Term),
    /// The entry that froze the region, while it is frozen.
    pub frozen: Option<LogIndex>,
    content: Content,
    digest: u64,
}

impl Replay {
    /// The value of a user's key.
    pub fn value(&self, family: ColumnFamily, key: &Bytes) -> Option<Bytes> {
        self.content.get(&(Family::User(family), key.clone())).cloned()
    }

    /// A region without data, whose log begins behind an index.
    pub fn new(descriptor: RegionDescriptor, truncated: (LogIndex, Term)) -> Self {
        Self { descriptor: Arc::new(descriptor), truncated, frozen: None, content: Content::new(), digest: 0 }
    }

    /// The digest of its data, as of [`pair_hash`].
    pub fn digest(&self) -> u64 {
        self.digest
    }

    /// Its data, ordered by family and key.
    pub fn content(&self) -> &Content {
        &self.content
    }

    /// Adds pairs that no entry has written.
    pub fn fill(&mut self, pairs: impl IntoIterator<Item = ((Family, Bytes), Bytes)>) {
        pairs.into_iter().for_each(|(place, value)| self.make(Change::Set(place, value)));
    }

    /// Carries an entry out.
    ///
    /// # Errors
    /// When it holds what this reading does not know.
    pub fn apply(
        &mut self,
        index: LogIndex,
        slot: &Slot,
        neighbours: Neighbours<'_>,
        outcome: &mut Outcome,
    ) -> Result<(), String> {
        let unreadable = |error: prost::DecodeError| format!("entry {index} does not read: {error}");
        match slot.kind {
            EntryType::EntryNormal if slot.data.is_empty() => Ok(()),
            EntryType::EntryNormal => {
                let EntryBatch { region_version, commands, admin, .. } =
                    EntryBatch::decode(slot.data.clone()).map_err(unreadable)?;
                match admin {
                    Some(admin) => self.administer(index, region_version, admin, neighbours, outcome),
                    None => {
                        self.execute_all(region_version, commands, outcome);
                        Ok(())
                    }
                }
            }
            EntryType::EntryConfChangeV2 => {
                let change = ChangeMembers::decode(slot.context.clone()).map_err(unreadable)?;
                self.change_members(change).map_err(|cause| format!("entry {index}: {cause}"))
            }
            EntryType::EntryConfChange => Err(format!("entry {index} is a change of members of version 1")),
        }
    }

    fn execute_all(&mut self, version: u64, commands: Vec<Command>, outcome: &mut Outcome) {
        // No client asks for the commands of the system region, or for an expiry.
        let is_asked = |command: &&Command| {
            !self.descriptor.is_system() && !matches!(command.kind, Some(command::Kind::Expire(_)))
        };
        outcome.commands.extend(commands.iter().filter(is_asked).map(command_hash));
        if version == self.descriptor.epoch.version && self.frozen.is_none() {
            commands.into_iter().for_each(|command| self.execute(command, outcome));
        }
    }

    fn administer(
        &mut self,
        index: LogIndex,
        version: u64,
        admin: Admin,
        neighbours: Neighbours<'_>,
        outcome: &mut Outcome,
    ) -> Result<(), String> {
        let proposed = RegionEpoch { conf_ver: admin.conf_ver, version };
        if self.frozen.is_some() && !matches!(admin.kind, Some(admin::Kind::Thaw(_))) {
            return Ok(());
        }
        match admin.kind {
            Some(admin::Kind::CompactLog(compact)) => self.compact(compact),
            Some(admin::Kind::Split(split)) => {
                self.split(&split.into(), proposed, outcome);
            }
            Some(admin::Kind::ComputeHash(_) | admin::Kind::VerifyHash(_)) => {}
            Some(admin::Kind::Freeze(freeze)) => {
                if self.descriptor.epoch.admits(CommandKind::Freeze, proposed)
                    && let Ok(frozen) = self.descriptor.freeze(RegionId(freeze.target_id))
                {
                    (self.descriptor, self.frozen) = (Arc::new(frozen), Some(index));
                }
            }
            Some(admin::Kind::Thaw(thaw)) => {
                let is_meant = self.frozen == Some(LogIndex(thaw.index));
                if is_meant && self.descriptor.epoch.admits(CommandKind::Thaw, proposed) {
                    (self.descriptor, self.frozen) = (Arc::new(self.descriptor.thaw()), None);
                }
            }
            Some(admin::Kind::Absorb(absorb)) => {
                let source = FrozenRegion::try_from(absorb).map_err(|error| format!("entry {index}: {error}"))?;
                if self.descriptor.epoch.admits(CommandKind::Absorb, proposed)
                    && let Ok(merged) = self.descriptor.absorb(&source.descriptor)
                {
                    self.absorb(&source, neighbours).map_err(|cause| format!("entry {index}: {cause}"))?;
                    self.descriptor = Arc::new(merged);
                    outcome.ended.push(source.descriptor.id);
                }
            }
            None => return Err(format!("entry {index} holds a store's command that the replayer does not know")),
        }
        Ok(())
    }

    fn split(&mut self, plan: &SplitPlan, proposed: RegionEpoch, outcome: &mut Outcome) {
        if !self.descriptor.epoch.admits(CommandKind::Split, proposed) {
            return;
        }
        let Ok(regions) = self.descriptor.split(plan) else { return };
        self.descriptor = Arc::new(regions.derived);
        let born = regions.children.into_iter().map(|child| self.bear(child));
        outcome.born.extend(born);
    }

    /// Takes a frozen region's data over.
    fn absorb(&mut self, source: &FrozenRegion, neighbours: Neighbours<'_>) -> Result<(), String> {
        let region = source.descriptor.id;
        let found = neighbours(region).filter(|found| found.frozen == Some(source.freeze));
        let Some(found) = found.filter(|found| *found.descriptor == source.descriptor) else {
            return Err(format!("region {region} ends, and is not frozen as the entry says: {source:?}"));
        };
        self.digest = self.digest.wrapping_add(found.digest);
        self.content.extend(found.content.iter().map(|(place, value)| (place.clone(), value.clone())));
        Ok(())
    }

    /// Moves what lies in a child's range to it.
    fn bear(&mut self, descriptor: RegionDescriptor) -> Self {
        let own = &descriptor.range;
        let content = std::mem::take(&mut self.content);
        let (moved, kept): (Content, Content) = content.into_iter().partition(|((_, key), _)| own.contains(key));
        self.content = kept;
        let hash = |((family, key), value): (&(Family, Bytes), &Bytes)| pair_hash(*family, key, value);
        let digest = moved.iter().map(hash).fold(0, u64::wrapping_add);
        self.digest = self.digest.wrapping_sub(digest);
        let truncated = (LogIndex(INITIAL_LOG_INDEX), Term(INITIAL_LOG_TERM));
        Self { descriptor: Arc::new(descriptor), truncated, frozen: None, content: moved, digest }
    }

    fn change_members(&mut self, change: ChangeMembers) -> Result<(), String> {
        let proposed = RegionEpoch { conf_ver: change.conf_ver, version: change.region_version };
        let changes: Result<Vec<_>, _> = change.changes.into_iter().map(MemberChange::try_from).collect();
        let changes = changes.map_err(|error| error.to_string())?;
        if self.frozen.is_none()
            && self.descriptor.epoch.admits(CommandKind::Members, proposed)
            && let Ok(descriptor) = self.descriptor.change_members(&changes)
        {
            self.descriptor = Arc::new(descriptor);
        }
        Ok(())
    }

    fn compact(&mut self, compact: CompactLog) {
        if LogIndex(compact.index) > self.truncated.0 {
            self.truncated = (LogIndex(compact.index), Term(compact.term));
        }
    }

    fn execute(&mut self, command: Command, outcome: &mut Outcome) {
        self.execute_with_ends(command, &[], outcome);
    }

    /// `ends` are those of the command's puts.
    fn execute_with_ends(&mut self, command: Command, ends: &[u64], outcome: &mut Outcome) {
        match command.kind {
            Some(command::Kind::Timed(timed)) => {
                let write = *timed.write.unwrap_or_default();
                let compared = match &write.kind {
                    Some(command::Kind::CompareAndSwap(swap)) => vec![(swap.column_family, &swap.key)],
                    Some(command::Kind::Guarded(batch)) => {
                        batch.guards.iter().map(|one| (one.column_family, &one.key)).collect()
                    }
                    _ => Vec::new(),
                };
                compared
                    .into_iter()
                    .filter(|(family, _)| *family == 0)
                    .for_each(|(_, key)| self.expire(key, timed.now_ms));
                self.execute_with_ends(write, &timed.ends_ms, outcome);
            }
            Some(command::Kind::Expire(expire)) => expire.keys.iter().for_each(|key| self.expire(key, expire.now_ms)),
            Some(command::Kind::Write(write)) => {
                let changes: Option<Vec<_>> = write.operations.into_iter().map(|one| self.change(one)).collect();
                outcome.writes.extend(changes.iter().map(|all| all.iter().filter_map(Change::mutation).collect()));
                let mut ends = ends.iter();
                changes.into_iter().flatten().for_each(|change| self.write(change, &mut ends));
            }
            Some(command::Kind::Guarded(batch)) => {
                let holds = batch.guards.into_iter().all(|guard| {
                    let place = self.place(guard.column_family, guard.key);
                    place.is_some_and(|place| self.content.get(&place) == guard.expected.as_ref())
                });
                if holds {
                    self.execute_with_ends(apply::build::batch(batch.operations), ends, outcome);
                }
            }
            Some(command::Kind::CompareAndSwap(swap)) => self.compare_and_swap(swap, ends),
            Some(command::Kind::Records(write)) if self.descriptor.is_system() => {
                for change in write.changes {
                    self.set_record(meta::record_key(self.descriptor.id, &change.key), change.value);
                }
            }
            Some(command::Kind::Records(_)) | None => {}
        }
    }

    /// Sets or deletes a record of the system region, by its key in `meta`.
    fn set_record(&mut self, key: Bytes, value: Option<Bytes>) {
        let place = (Family::Meta, key);
        self.make(match value {
            Some(value) => Change::Set(place, value),
            None => Change::Remove(place),
        });
    }

    fn compare_and_swap(&mut self, swap: CompareAndSwap, ends: &[u64]) {
        let Some(place) = self.place(swap.column_family, swap.key) else { return };
        if self.content.get(&place) == swap.expected.as_ref() {
            let change =
                swap.value.map_or_else(|| Change::Remove(place.clone()), |value| Change::Set(place.clone(), value));
            self.write(change, &mut ends.iter());
        }
    }

    /// Makes a user's change. A key of `default` loses its end, or gets the next one of `ends`.
    fn write(&mut self, change: Change, ends: &mut std::slice::Iter<'_, u64>) {
        let end = if matches!(change, Change::Set(..)) { ends.next().filter(|end| **end > 0) } else { None };
        match (&change, end) {
            (Change::Set((VALUES, key), _), Some(end)) => {
                self.make(Change::Set((Family::Expiry, key.clone()), end.to_be_bytes().to_vec().into()));
            }
            (Change::Set((VALUES, key), _) | Change::Remove((VALUES, key)), _) => {
                self.make(Change::Remove((Family::Expiry, key.clone())))
            }
            (Change::RemoveRange(VALUES, range), _) => self.make(Change::RemoveRange(Family::Expiry, range.clone())),
            _ => {}
        }
        self.make(change);
    }

    fn expire(&mut self, key: &Bytes, now_ms: u64) {
        if self.content.get(&(Family::Expiry, key.clone())).is_some_and(|end| end[..] <= now_ms.to_be_bytes()[..]) {
            self.write(Change::Remove((VALUES, key.clone())), &mut [].iter());
        }
    }

    /// What an operation changes; `None` when it is refused, and its whole batch with it.
    fn change(&self, operation: Operation) -> Option<Change> {
        match operation.kind? {
            operation::Kind::Put(put) => Some(Change::Set(self.place(put.column_family, put.key)?, put.value)),
            operation::Kind::Delete(delete) => Some(Change::Remove(self.place(delete.column_family, delete.key)?)),
            operation::Kind::DeleteRange(delete) => {
                let family = ColumnFamily::from_number(delete.column_family)?.into();
                if !delete.end.is_empty() && delete.start > delete.end {
                    return None;
                }
                let own = &self.descriptor.range;
                let end = if delete.end.is_empty() { own.end.clone() } else { delete.end };
                let ordered = own.end.is_empty() || (!end.is_empty() && end <= own.end && delete.start <= own.end);
                (ordered && delete.start >= own.start)
                    .then_some(Change::RemoveRange(family, KeyRange { start: delete.start, end }))
            }
        }
    }

    fn place(&self, family: u32, key: Bytes) -> Option<(Family, Bytes)> {
        let family = ColumnFamily::from_number(family)?.into();
        self.descriptor.range.contains(&key).then_some((family, key))
    }

    fn make(&mut self, change: Change) {
        match change {
            Change::Set(place, value) => {
                self.digest = self.digest.wrapping_add(pair_hash(place.0, &place.1, &value));
                if let Some(old) = self.content.insert(place.clone(), value) {
                    self.digest = self.digest.wrapping_sub(pair_hash(place.0, &place.1, &old));
                }
            }
            Change::Remove(place) => {
                if let Some(old) = self.content.remove(&place) {
                    self.digest = self.digest.wrapping_sub(pair_hash(place.0, &place.1, &old));
                }
            }
            Change::RemoveRange(family, range) => {
                let from_start = self.content.range((family, range.start.clone())..);
                let inside = from_start.take_while(|((of, key), _)| *of == family && range.is_below_end(key));
                let doomed: Vec<_> = inside.map(|(place, _)| place.clone()).collect();
                doomed.into_iter().for_each(|place| self.make(Change::Remove(place)));
            }
        }
    }
}

/// A region's members if an entry that changes them is applied after all; nothing when it does not read or does not
/// fit.
pub fn changed(region: &RegionDescriptor, slot: &Slot) -> Option<RegionDescriptor> {
    let change = ChangeMembers::decode(slot.context.clone()).ok()?;
    let changes: Result<Vec<_>, _> = change.changes.into_iter().map(MemberChange::try_from).collect();
    region.change_members(&changes.ok()?).ok()
}

enum Change {
    Set((Family, Bytes), Bytes),
    Remove((Family, Bytes)),
    RemoveRange(Family, KeyRange),
}

impl Change {
    fn mutation(&self) -> Option<Mutation> {
        match self {
            Self::Set((Family::User(family), key), value) => Some(Mutation::Put(*family, key.clone(), value.clone())),
            Self::Remove((Family::User(family), key)) => Some(Mutation::Delete(*family, key.clone())),
            Self::RemoveRange(Family::User(family), range) => Some(Mutation::DeleteRange(*family, range.clone())),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use apply::build::{batch, compare_and_swap, delete, delete_range, put};
    use types::ColumnFamily::{Default as Plain, Lock};
    use types::RegionEpoch;

    use super::*;

    fn region() -> Replay {
        let descriptor = RegionDescriptor {
            id: RegionId(1),
            range: KeyRange::new("b", "y"),
            epoch: RegionEpoch::INITIAL,
            peers: vec![types::Peer::voter(types::PeerId(11), types::StoreId(1))],
        };
        Replay::new(descriptor, (LogIndex(5), Term(5)))
    }

    fn slot(kind: EntryType, data: Vec<u8>, context: Vec<u8>) -> Slot {
        Slot { term: Term(6), hash: 0, chain: 0, kind, data: data.into(), context: context.into() }
    }

    fn apply_slot(replay: &mut Replay, slot: &Slot) -> Outcome {
        let mut outcome = Outcome::default();
        replay.apply(LogIndex(6), slot, &|_| None, &mut outcome).unwrap();
        outcome
    }

    fn apply(replay: &mut Replay, entry: &EntryBatch) -> Vec<u64> {
        apply_slot(replay, &slot(EntryType::EntryNormal, entry.encode_to_vec(), Vec::new())).commands
    }

    fn run(replay: &mut Replay, commands: Vec<Command>) -> Vec<u64> {
        apply(replay, &EntryBatch { version: 1, region_version: 1, commands, admin: None })
    }

    fn keys(replay: &Replay) -> Vec<(&str, &str)> {
        let text = |bytes| std::str::from_utf8(bytes).unwrap();
        replay.content().iter().map(|((_, key), value)| (text(key), text(value))).collect()
    }

    #[test]
    fn commands_do_what_they_say() {
        let mut replay = region();
        run(&mut replay, vec![batch(vec![put(Plain, "b", "1"), put(Plain, "c", "2"), put(Plain, "d", "3")])]);
        run(&mut replay, vec![batch(vec![put(Lock, "c", "4"), delete(Plain, "b")])]);
        assert_eq!(keys(&replay), [("c", "2"), ("d", "3"), ("c", "4")]);
        run(&mut replay, vec![compare_and_swap(Plain, "c", Some("x".into()), Some("no".into()))]);
        run(&mut replay, vec![compare_and_swap(Plain, "d", Some("3".into()), None)]);
        run(&mut replay, vec![compare_and_swap(Plain, "e", None, Some("5".into()))]);
        assert_eq!(keys(&replay), [("c", "2"), ("e", "5"), ("c", "4")]);
        run(&mut replay, vec![batch(vec![delete_range(Plain, KeyRange::new("b", ""))])]);
        assert_eq!(keys(&replay), [("c", "4")]);
    }

    #[test]
    fn a_refused_batch_changes_nothing_and_counts_as_a_command() {
        let mut replay = region();
        for refused in [
            put(Plain, "y", "1"),
            delete(Plain, "a"),
            delete_range(Plain, KeyRange::new("a", "c")),
            delete_range(Plain, KeyRange::new("c", "z")),
            delete_range(Plain, KeyRange::new("d", "c")),
            Operation::default(),
        ] {
            assert_eq!(run(&mut replay, vec![batch(vec![put(Plain, "c", "1"), refused])]).len(), 1);
            assert_eq!(keys(&replay), []);
            assert_eq!(replay.digest(), 0);
        }
        let commands = vec![batch(vec![put(Plain, "c", "1")])];
        apply(&mut replay, &EntryBatch { version: 1, region_version: 2, commands, admin: None });
        assert_eq!(keys(&replay), [], "it was proposed under another version of the region");
    }

    #[test]
    fn the_digest_is_that_of_the_content() {
        let mut replay = region();
        let commands = (0..40_u32).map(|n| {
            let key = format!("c{}", n % 7);
            if n % 3 == 0 { batch(vec![delete(Plain, key)]) } else { batch(vec![put(Plain, key, n.to_string())]) }
        });
        run(&mut replay, commands.collect());
        let digest = |replay: &Replay| {
            replay
                .content()
                .iter()
                .fold(0, |sum: u64, ((family, key), value)| sum.wrapping_add(pair_hash(*family, key, value)))
        };
        assert_eq!(replay.digest(), digest(&replay));
        assert_ne!(replay.digest(), 0);
    }

    fn split(replay: &mut Replay, version: u64, right_derive: bool) -> Vec<Replay> {
        let new = proto::log::NewRegion { key: "m".into(), region_id: 2, peer_ids: vec![21] };
        let kind = Some(admin::Kind::Split(proto::log::Split { regions: vec![new], right_derive }));
        let admin = Some(Admin { kind, conf_ver: 1 });
        let batch = EntryBatch { version: 2, region_version: version, commands: Vec::new(), admin };
        apply_slot(replay, &slot(EntryType::EntryNormal, batch.encode_to_vec(), vec![1])).born
    }

    #[test]
    fn a_split_hands_the_data_over() {
        for right_derive in [true, false] {
            let mut replay = region();
            run(&mut replay, vec![batch(vec![put(Plain, "c", "1"), put(Plain, "n", "2"), put(Lock, "m", "3")])]);
            let whole = replay.digest();
            assert!(split(&mut replay, 9, right_derive).is_empty(), "proposed under another version");
            let born = split(&mut replay, 1, right_derive);
            let [child] = &born[..] else { panic!("one child") };
            let (low, high) = if right_derive { (child, &replay) } else { (&replay, child) };
            assert_eq!((keys(low), keys(high)), (vec![("c", "1")], vec![("n", "2"), ("m", "3")]));
            assert_eq!(
                (low.descriptor.range.clone(), high.descriptor.range.clone()),
                (KeyRange::new("b", "m"), KeyRange::new("m", "y"))
            );
            assert_eq!(low.digest().wrapping_add(high.digest()), whole);
            assert_eq!((replay.descriptor.epoch.version, child.descriptor.epoch.version), (2, 2));
            assert_eq!(child.truncated, (LogIndex(5), Term(5)));
            run(&mut replay, vec![batch(vec![put(Plain, "d", "4"), put(Plain, "o", "4")])]);
            assert!(!keys(&replay).iter().any(|(_, value)| *value == "4"), "proposed before the split");
        }
    }

    #[test]
    fn members_change_when_the_epoch_fits() {
        let change = |conf_ver| {
            let changes = vec![proto::log::MemberChange { kind: 1, peer_id: 12, store_id: 2 }];
            let change = ChangeMembers { version: 2, conf_ver, region_version: 7, changes };
            slot(EntryType::EntryConfChangeV2, Vec::new(), change.encode_to_vec())
        };
        let mut replay = region();
        apply_slot(&mut replay, &change(2));
        assert_eq!(replay.descriptor.peers.len(), 1);
        apply_slot(&mut replay, &change(1));
        assert_eq!((replay.descriptor.peers.len(), replay.descriptor.epoch.conf_ver), (2, 2));
    }

    #[test]
    fn compaction_moves_the_logs_begin_forward_only() {
        let mut replay = region();
        for (index, expected) in [(9, 9), (7, 9), (12, 12)] {
            let kind = Some(admin::Kind::CompactLog(CompactLog { index, term: 6 }));
            let admin = Some(proto::log::Admin { kind, ..Default::default() });
            apply(&mut replay, &EntryBatch { version: 1, region_version: 1, admin, ..EntryBatch::default() });
            assert_eq!(replay.truncated, (LogIndex(expected), Term(6)));
        }
    }
}
