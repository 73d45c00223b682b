//! What a region does when disks are full (D18).
//!
//! A store keeps a part of its disk free for itself ([`engine::disk`]). When all other space is used, its disk counts
//! as *full*, and every message of its peers says so. The leader then asks one question: do the members with free
//! space, without the others, make a majority?
//!
//! - **Yes.** Writes continue. Members with a full disk get no entries that make the data grow, because they must keep
//!   their reserve for the case that they are needed. So they stop at the first such entry, and catch up when they have
//!   space again. A leader with a full disk transfers the leadership to a member with free space.
//! - **No.** The leader refuses writes that make the data grow, with `DiskFull`. Everything else continues: deletes,
//!   splits, changes of members. Entries that are already in the log go to all members, also to those with full disks,
//!   because a later delete cannot be committed before them.
//!
//! Meanwhile the limit for logs is a sixteenth of the usual one, and no log is kept for a member that was held back for
//! long. This member gets a snapshot when it has space. It gets a nearly empty snapshot at once: its keys may have been
//! deleted after the entries that it did not get, and then the snapshot frees its disk.

use std::collections::BTreeMap;
use std::sync::Arc;

use engine::{DiskUsage, Entry, EntryType};
use prost::Message as _;
use proto::log::{Command, EntryBatch, command, operation};
use raft::eraftpb::{Message, MessageType};
use slog::info;
use types::reserved::is_reserved;
use types::{ColumnFamily, LogIndex, PeerId, PeerRole, RequestError, StoreId, planted};

use crate::effect::Effect;
use crate::machine::{Region, RegionError};
use crate::message::RegionMessage;
use crate::read_lease::is_quorum;
use crate::transfer::AfterTransfer;

/// How many times shorter logs are while a disk is full.
const THRIFT: u64 = 16;

/// A member whose disk is full, as its leader knows it.
#[derive(Debug, Default)]
pub(crate) struct FullDisk {
    /// Ticks since it said so first.
    ticks: u32,
    /// How many of them must have passed before the next snapshot is ordered for it.
    snapshot_at: u32,
}

/// The members whose disks are full.
pub(crate) type FullDisks = BTreeMap<PeerId, FullDisk>;

/// Whether a command makes the data grow. One that replaces a value does: the old one gives its room back much later.
fn grows(command: &Command) -> bool {
    match &command.kind {
        Some(command::Kind::Write(batch)) => {
            batch.operations.iter().any(|operation| matches!(operation.kind, Some(operation::Kind::Put(_))))
        }
        // The store's own counter is one small value, and splits need it.
        Some(command::Kind::CompareAndSwap(swap)) => {
            let family = ColumnFamily::from_number(swap.column_family);
            swap.value.is_some() && !family.is_some_and(|family| is_reserved(family, &swap.key))
        }
        None => false,
    }
}

/// Whether an entry makes the data grow.
fn is_growth(entry: &Entry) -> bool {
    let is_users = entry.get_entry_type() == EntryType::EntryNormal && !entry.data.is_empty();
    // What cannot be read is not small.
    is_users && EntryBatch::decode(&entry.data[..]).map_or(true, |batch| batch.commands.iter().any(grows))
}

/// Takes out of an append the first entry that makes the data grow and is `withheld`, and what follows it. False when that
/// leaves nothing to say.
fn withhold_growth(message: &mut Message, withheld: impl Fn(&Entry) -> bool) -> bool {
    if message.get_msg_type() != MessageType::MsgAppend {
        return true;
    }
    let Some(first) = message.entries.iter().position(|entry| withheld(entry) && is_growth(entry)) else { return true };
    message.mut_entries().truncate(first);
    first > 0
}

impl Region {
    /// What this store may write, as the region was told last.
    pub fn disk_usage(&self) -> DiskUsage {
        self.room
    }

    /// About how much room the store's disk has left for data, as the region was told last.
    pub fn free_disk(&self) -> u64 {
        self.scale.free_bytes
    }

    /// The store's disk has another room.
    pub(crate) fn on_room(&mut self, room: DiskUsage) {
        self.room = room;
    }

    /// Whether this leader's disk is full, and the members with room could do without this peer.
    pub(crate) fn should_make_way(&self) -> bool {
        self.room != DiskUsage::Ample && self.can_do_without_full()
    }

    /// Whether some member's disk is full.
    pub(crate) fn is_room_short(&self) -> bool {
        self.room != DiskUsage::Ample || self.leader().is_some_and(|leader| !leader.full_disks.is_empty())
    }

    /// Whether a member's disk is full, as far as this peer knows.
    pub(crate) fn has_full_disk(&self, member: PeerId) -> bool {
        if member == self.peer.id {
            return self.room != DiskUsage::Ample;
        }
        self.leader().is_some_and(|leader| leader.full_disks.contains_key(&member))
    }

    /// Whether the members that have room, and answer, are a majority wherever one is needed.
    fn can_do_without_full(&self) -> bool {
        is_quorum(&self.descriptor.peers, |_, peer| !self.has_full_disk(peer.id) && self.is_healthy(peer.id))
    }

    /// The voter that has room and should lead next.
    fn successor_with_room(&self) -> Option<PeerId> {
        self.best_successor(|peer| peer.role == PeerRole::Voter && !self.has_full_disk(peer.id))
    }

    /// Takes note of what a member says of its disk.
    pub(crate) fn note_room(&mut self, message: &RegionMessage) {
        let Some(leader) = self.leader_mut() else { return };
        let is_news = message.is_disk_full != leader.full_disks.contains_key(&message.from.id);
        if message.is_disk_full {
            leader.full_disks.entry(message.from.id).or_default();
        } else {
            leader.full_disks.remove(&message.from.id);
        }
        if is_news {
            // The next tick may shorten the log, or hand the leadership over.
            self.wake();
        }
    }

    /// Checks that the region may take a command although disks are full.
    pub(crate) fn check_growth(&self, command: &Command) -> Result<(), RequestError> {
        if !self.is_room_short() || !grows(command) || planted!("growth-on-full-disk") {
            return Ok(());
        }
        let goes_on = self.can_do_without_full();
        if goes_on && self.room == DiskUsage::Ample {
            return Ok(());
        }
        if goes_on && self.successor_with_room().is_some() {
            // It leads soon. Until then no member can take this.
            return Err(RequestError::NotLeader { region: self.descriptor.id, leader: None });
        }
        let full = self.descriptor.peers.iter().filter(|peer| self.has_full_disk(peer.id));
        let stores: Vec<StoreId> = full.map(|peer| peer.store_id).collect();
        Err(RequestError::DiskFull { region: self.descriptor.id, stores })
    }

    /// Leaves out of a message what its receiver's full disk is not needed for. False when that leaves nothing to say.
    pub(crate) fn spare_full_disk(&self, message: &mut Message) -> bool {
        let is_spared = self.has_full_disk(PeerId(message.to)) && self.can_do_without_full();
        !is_spared || withhold_growth(message, |_| true)
    }

    /// Leaves out of a leader's message what others have committed and this store has no room for any more: a leader that
    /// does not look at disks sends it all the same. What is not committed may depend on this member, and is taken. False when
    /// that leaves nothing to take.
    pub(crate) fn spare_own_disk(&self, message: &mut Message) -> bool {
        let committed = LogIndex(message.commit);
        self.room != DiskUsage::Spent || withhold_growth(message, |entry| LogIndex(entry.index) <= committed)
    }

    /// How many times shorter than usual the log is kept.
    pub(crate) fn thrift(&self) -> u64 {
        if self.is_room_short() { THRIFT } else { 1 }
    }

    /// Whether the log is not kept for a member, because it was held back for long.
    pub(crate) fn is_left_behind(&self, member: PeerId) -> bool {
        let Some(leader) = self.leader() else { return false };
        let is_late = leader.full_disks.get(&member).is_some_and(|full| full.ticks > self.config.newcomer_ticks);
        is_late && !leader.snapshots.contains_key(&member) && self.can_do_without_full()
    }

    /// Whether a snapshot may be ordered for a member now, and whether it must be next to nothing: a store takes no other while
    /// its disk is full. On either side a full disk may have it fail, so that it is not tried again and again.
    pub(crate) fn may_order_snapshot(&mut self, member: PeerId) -> Option<bool> {
        let (pause, is_own_full) = (self.config.newcomer_ticks, self.room != DiskUsage::Ample);
        let leader = self.leader_mut()?;
        let Some(full) = leader.full_disks.get_mut(&member) else {
            let may_order = !is_own_full || leader.snapshot_pause == 0;
            if is_own_full && may_order {
                leader.snapshot_pause = pause;
            }
            return may_order.then_some(false);
        };
        if full.ticks < full.snapshot_at {
            return None;
        }
        full.snapshot_at = full.ticks.saturating_add(pause);
        Some(true)
    }

    /// One tick passed.
    pub(crate) fn tick_room(&mut self, effects: &mut Vec<Effect>) -> Result<(), RegionError> {
        let descriptor = Arc::clone(&self.descriptor);
        let Some(leader) = self.leader_mut() else { return Ok(()) };
        leader.full_disks.retain(|member, _| descriptor.peer(*member).is_some());
        leader.snapshot_pause = leader.snapshot_pause.saturating_sub(1);
        leader.full_disks.values_mut().for_each(|full| full.ticks = full.ticks.saturating_add(1));
        // A change of members may be what moves the region away from here.
        let is_busy = leader.plan.is_some() || leader.in_flight.is_some();
        if is_busy || self.transfer.is_some() || !self.should_make_way() {
            return Ok(());
        }
        let Some(successor) = self.successor_with_room() else { return Ok(()) };
        info!(self.logger, "the store's disk is full: a member that has room shall lead"; "to_peer" => successor.0);
        self.begin_transfer(successor, AfterTransfer::Nothing, effects)
    }
}

#[cfg(test)]
mod tests {
    use proto::log::{CompareAndSwap, Delete, DeleteRange, Operation, Put, WriteBatch};
    use types::entry::ENTRY_VERSION;

    use super::*;

    fn write(kinds: Vec<operation::Kind>) -> Command {
        let operations = kinds.into_iter().map(|kind| Operation { kind: Some(kind) }).collect();
        Command { kind: Some(command::Kind::Write(WriteBatch { operations })) }
    }

    fn put() -> operation::Kind {
        operation::Kind::Put(Put { key: "k".into(), value: "v".into(), ..Put::default() })
    }

    fn delete() -> operation::Kind {
        operation::Kind::Delete(Delete { key: "k".into(), ..Delete::default() })
    }

    fn entry(index: u64, command: Command) -> Entry {
        let batch = EntryBatch { version: ENTRY_VERSION, commands: vec![command], ..EntryBatch::default() };
        Entry { index, data: batch.encode_to_vec().into(), ..Entry::default() }
    }

    #[test]
    fn what_leaves_a_value_behind_grows() {
        let range = operation::Kind::DeleteRange(DeleteRange::default());
        assert!(!grows(&write(vec![delete(), range])));
        assert!(grows(&write(vec![delete(), put()])));
        let swap = |value: Option<&'static str>| Command {
            kind: Some(command::Kind::CompareAndSwap(CompareAndSwap {
                key: "k".into(),
                value: value.map(Into::into),
                ..CompareAndSwap::default()
            })),
        };
        assert!(grows(&swap(Some("v"))) && !grows(&swap(None)));
    }

    #[test]
    fn an_append_ends_before_the_first_entry_that_is_withheld() {
        let append = || {
            let mut message = Message::default();
            message.set_msg_type(MessageType::MsgAppend);
            let commands = [write(vec![delete()]), write(vec![put()]), write(vec![delete()]), write(vec![put()])];
            let entries: Vec<Entry> = (7..).zip(commands).map(|(index, command)| entry(index, command)).collect();
            message.set_entries(entries.into());
            message
        };
        let left = |withheld: fn(&Entry) -> bool| {
            let mut message = append();
            withhold_growth(&mut message, withheld).then_some(message.entries.len())
        };
        assert_eq!(left(|_| true), Some(1));
        assert_eq!(left(|entry| entry.index > 8), Some(3));
        assert_eq!(left(|entry| entry.index > 10), Some(4));
        let mut only_growth = Message::default();
        only_growth.set_msg_type(MessageType::MsgAppend);
        only_growth.set_entries(vec![entry(7, write(vec![put()]))].into());
        assert!(!withhold_growth(&mut only_growth, |_| true));
        assert!(withhold_growth(&mut Message::default(), |_| true), "a message without entries says what it says");
    }
}
