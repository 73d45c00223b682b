//! A follower books the space of the entries that it takes, and takes none beyond its store's room (D18).
//!
//! A leader does not book at a member that is behind, and a leader of an earlier release books nowhere. The leader
//! sends the entries that were left out again.

use lease::{Accounts, LockedAccounts};
use raft::eraftpb::{Entry, Message, MessageType};
use types::Growth;

use super::disks::{cut_append, is_growth};
use crate::core::Core;

/// What a follower knows about the appends that did not fit.
#[derive(Debug, Default)]
pub(crate) struct EntrySpace {
    /// Whether an append did not fit since the leader's last heartbeat.
    is_paused: bool,
}

impl EntrySpace {
    /// Books the entries of a leader's append, and removes those that do not fit. False if the message must be dropped.
    #[inline]
    pub(crate) fn admit(&mut self, core: &Core, message: &mut Message) -> bool {
        self.is_paused &= message.get_msg_type() != MessageType::MsgHeartbeat;
        let Some(accounts) = core.accounts().filter(|_| message.get_msg_type() == MessageType::MsgAppend) else {
            return true;
        };
        let bytes = bytes_of(message);
        !self.is_paused && (bytes == 0 || accounts.book_if_ample(bytes)) || self.admit_each(core, accounts, message)
    }

    #[cold]
    fn admit_each(&mut self, core: &Core, accounts: &Accounts, message: &mut Message) -> bool {
        // The coordinator's records are bounded, and no transaction can end without its timestamps (C1).
        if core.descriptor().is_system() {
            return true;
        }
        let log = &core.raft().raft_log;
        // Raft refuses an append after a gap, and the leader then sends the missing entries at once.
        if message.index > log.committed && !log.match_term(message.index, message.log_term) {
            return !self.is_paused;
        }
        let committed = message.commit;
        let mut accounts = accounts.lock();
        // A member that is only a little behind must get past a commit, or the deletes of GC would never reach it.
        let reaches_commit = message.entries.last().is_some_and(|last| last.index >= committed);
        let is_near = reaches_commit && accounts.has_left(Growth::Ends, bytes_of(message));
        let is_admitted = cut_append(message, |entry| {
            // A leader that has lost an acknowledgement repeats entries, until the member answers.
            let is_known = entry.index <= log.committed || log.match_term(entry.index, entry.term);
            // An append that has waited in a queue has an old commit index. It may still show that this member is
            // behind.
            let is_missed = !is_near && (committed > log.persisted || entry.index <= committed);
            !is_known && !entry.data.is_empty() && !book(core, &mut accounts, entry, is_missed)
        });
        self.is_paused |= !is_admitted;
        is_admitted
    }
}

fn bytes_of(message: &Message) -> u64 {
    message.entries.iter().map(|entry| entry.data.len() as u64).sum()
}

/// Books an entry if it fits. The log does not keep the marks of writes. So an entry counts as an end of work, unless
/// it would make the data on a full disk grow although the region has committed without this member.
fn book(core: &Core, accounts: &mut LockedAccounts<'_>, entry: &Entry, is_missed: bool) -> bool {
    let bytes = entry.data.len() as u64;
    let fits = match is_missed && core.is_disk_full() && is_growth(entry) {
        true => accounts.has_left(Growth::Frees, bytes),
        false => accounts.check(Growth::Ends, bytes).is_ok(),
    };
    if fits {
        accounts.book(bytes);
    }
    fits
}
