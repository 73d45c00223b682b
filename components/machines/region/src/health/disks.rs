//! What a region does when disks are full (D18).
//!
//! A store keeps a part of its disk free for itself ([`engine::disk`]). When all other space is used, its disk counts
//! as *full*, and every message of its peers says so. The leader then asks one question: do the members with free
//! space, without the others, make a majority? A member that waits for a snapshot does not count: the snapshot may not
//! fit on a disk.
//!
//! - **Yes.** Writes continue. Members with a full disk get no entries that make the data grow, because they must keep
//!   their reserve for the case that they are needed. So they stop at the first such entry, and catch up when they have
//!   space again. A leader with a full disk transfers the leadership to a member with free space.
//! - **No.** The leader refuses writes that make the data grow, with `DiskFull`. Everything else continues: deletes,
//!   splits, changes of members. Entries that are already in the log go to all members, also to those with full disks,
//!   because a later delete cannot be committed before them.
//!
//! While a disk is full, the limit for logs is a sixteenth of the usual one, and no log is kept for a member that was
//! held back for long. This member gets a snapshot when it has space. It gets a nearly empty snapshot at once: its keys
//! may have been deleted after the entries that it did not get, and then the snapshot frees its disk.
//!
//! Each write that is not refused must book its space: see `bookings.rs`, and `entry_space.rs` for followers.

use engine::{DiskUsage, Entry, EntryType};
use prost::Message as _;
use proto::log::{Command, EntryBatch, command, operation};
use raft::eraftpb::{Message, MessageType};
use types::reserved::is_reserved;
use types::{ColumnFamily, PeerId, PeerRole};

use super::Health;
use crate::contract::is_quorum;
use crate::core::Core;

/// A member whose disk is full, as its leader knows it.
#[derive(Debug, Default)]
pub(super) struct FullDisk {
    /// Ticks since the member first said so.
    ticks: u32,
    /// The value of `ticks` from which the next snapshot may be built for the member.
    snapshot_at: u32,
    /// Whether five eighths of the member's reserve are gone.
    is_spent: bool,
}

/// Whether a command makes the data grow. Replacing a value does, because the old value frees its space much later.
pub(crate) fn grows(command: &Command) -> bool {
    let is_put = |operation: &proto::log::Operation| matches!(operation.kind, Some(operation::Kind::Put(_)));
    match &command.kind {
        Some(command::Kind::Write(batch)) => batch.operations.iter().any(is_put),
        Some(command::Kind::Guarded(batch)) => batch.operations.iter().any(is_put),
        // The store's own counter is one small value, and splits need it.
        Some(command::Kind::CompareAndSwap(swap)) => {
            let family = ColumnFamily::from_number(swap.column_family);
            swap.value.is_some() && !family.is_some_and(|family| is_reserved(family, &swap.key))
        }
        Some(command::Kind::Timed(timed)) => timed.write.as_deref().is_some_and(grows),
        Some(command::Kind::Expire(_)) => false,
        // The records are bounded, and a new store cannot join without a write of them (C1).
        Some(command::Kind::Records(_)) | None => false,
    }
}

/// Whether an entry makes the data grow.
pub(super) fn is_growth(entry: &Entry) -> bool {
    let is_users = entry.get_entry_type() == EntryType::EntryNormal && !entry.data.is_empty();
    // An entry that cannot be decoded counts as growth.
    is_users && EntryBatch::decode(&entry.data[..]).map_or(true, |batch| batch.commands.iter().any(grows))
}

/// Cuts an append off at the first entry that is `withheld`. False if no entry is left.
pub(super) fn cut_append(message: &mut Message, withheld: impl FnMut(&Entry) -> bool) -> bool {
    if message.get_msg_type() != MessageType::MsgAppend {
        return true;
    }
    let Some(first) = message.entries.iter().position(withheld) else { return true };
    message.mut_entries().truncate(first);
    first > 0
}

impl Health {
    /// Notes what a member says of its disk. Returns whether that is news.
    pub(crate) fn note_disk(&mut self, member: PeerId, is_full: bool, is_spent: bool) -> bool {
        let is_news = is_full != self.full_disks.contains_key(&member);
        if is_full {
            self.full_disks.entry(member).or_default().is_spent = is_spent;
        } else {
            self.full_disks.remove(&member);
        }
        is_news
    }

    /// One tick passed.
    pub(crate) fn tick_disks(&mut self, core: &Core) {
        self.full_disks.retain(|member, _| core.is_member(*member));
        self.failed_build_pause = self.failed_build_pause.saturating_sub(1);
        self.full_disks.values_mut().for_each(|full| full.ticks = full.ticks.saturating_add(1));
    }

    /// Whether the disk of any member is full, the leader's included.
    pub(crate) fn is_any_disk_full(&self, core: &Core) -> bool {
        core.is_disk_full() || !self.full_disks.is_empty()
    }

    /// How full a member's disk is, as far as the leader knows.
    pub(super) fn usage_of(&self, core: &Core, member: PeerId) -> DiskUsage {
        match self.full_disks.get(&member) {
            _ if member == core.peer().id => core.disk_usage(),
            Some(full) if full.is_spent => DiskUsage::Spent,
            Some(_) => DiskUsage::Full,
            None => DiskUsage::Ample,
        }
    }

    pub(super) fn has_full_disk(&self, core: &Core, member: PeerId) -> bool {
        self.usage_of(core, member) != DiskUsage::Ample
    }

    fn has_space(&self, core: &Core, member: PeerId) -> bool {
        !self.has_full_disk(core, member) && self.is_healthy(core, member)
    }

    /// Whether the healthy members with free space can commit entries without the others.
    pub(super) fn has_quorum_with_space(&self, core: &Core) -> bool {
        is_quorum(&core.descriptor().peers, |_, peer| {
            self.has_space(core, peer.id) && !core.waits_for_snapshot(peer.id)
        })
    }

    /// Whether the leader's disk is full, and the members with free space could do without the leader. Members that
    /// wait for a snapshot count here, because a leader with free space can build it.
    pub(crate) fn should_make_way(&self, core: &Core) -> bool {
        core.is_disk_full() && is_quorum(&core.descriptor().peers, |_, peer| self.has_space(core, peer.id))
    }

    /// The voter with free space that should lead next.
    pub(crate) fn successor_with_space(&self, core: &Core) -> Option<PeerId> {
        // A damaged leader would make way for this peer again (H1).
        let fits = |member| !self.has_full_disk(core, member) && (core.is_damaged() || !self.damaged.contains(&member));
        self.best_successor(core, |peer| peer.role == PeerRole::Voter && fits(peer.id))
    }

    /// Removes from an append the entries for which its receiver's full disk is not needed. False if nothing is left.
    pub(crate) fn spare_full_disk(&self, core: &Core, message: &mut Message) -> bool {
        let is_spared = self.has_full_disk(core, PeerId(message.to)) && self.has_quorum_with_space(core);
        !is_spared || cut_append(message, is_growth)
    }

    /// Whether entries have been withheld from a member for so long that the log need not be kept for it.
    pub(crate) fn is_long_spared(&self, core: &Core, member: PeerId) -> bool {
        let is_long = self.full_disks.get(&member).is_some_and(|full| full.ticks > core.config().newcomer_ticks);
        is_long && self.has_quorum_with_space(core)
    }

    /// A snapshot could not be built, most often for lack of space. Raft asks again with each append.
    pub(crate) fn note_failed_build(&mut self, core: &Core) {
        self.failed_build_pause = core.config().election_ticks;
    }

    /// `None` if no snapshot may be built for a member now. Otherwise whether the snapshot must be tiny, because a
    /// store with a full disk takes no other. Most snapshots are not tiny, so a pause follows each such attempt.
    pub(crate) fn admit_snapshot(&mut self, core: &Core, member: PeerId) -> Option<bool> {
        if self.failed_build_pause > 0 {
            return None;
        }
        let Some(full) = self.full_disks.get_mut(&member) else { return Some(false) };
        if full.ticks < full.snapshot_at {
            return None;
        }
        full.snapshot_at = full.ticks.saturating_add(core.config().newcomer_ticks);
        Some(true)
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
        let guarded = |kind| {
            let batch =
                proto::log::GuardedBatch { guards: Vec::new(), operations: vec![Operation { kind: Some(kind) }] };
            Command { kind: Some(command::Kind::Guarded(batch)) }
        };
        assert!(grows(&guarded(put())) && !grows(&guarded(delete())));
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
            cut_append(&mut message, |entry| withheld(entry) && is_growth(entry)).then_some(message.entries.len())
        };
        assert_eq!(left(|_| true), Some(1));
        assert_eq!(left(|entry| entry.index > 8), Some(3));
        assert_eq!(left(|entry| entry.index > 10), Some(4));
        let mut only_growth = Message::default();
        only_growth.set_msg_type(MessageType::MsgAppend);
        only_growth.set_entries(vec![entry(7, write(vec![put()]))].into());
        assert!(!cut_append(&mut only_growth, is_growth));
        assert!(cut_append(&mut Message::default(), is_growth), "a message without entries says what it says");
    }
}
