//! The reasons for which a peer drops messages, and their counts.

macro_rules! drop_reasons {
    ($($(#[$doc:meta])* $name:ident = $label:literal,)*) => {
        /// Why a message was dropped.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum DropReason {
            $($(#[$doc])* $name,)*
        }

        impl DropReason {
            /// Every reason.
            pub const ALL: &'static [Self] = &[$(Self::$name,)*];

            /// The reason's name in logs and metrics.
            pub const fn label(self) -> &'static str {
                match self {
                    $(Self::$name => $label,)*
                }
            }
        }
    };
}

drop_reasons! {
    /// It is meant for another region, or another peer of this one.
    OtherPeer = "other_peer",
    /// The sender is not a member, or the message names two different senders.
    UnknownSender = "unknown_sender",
    /// Members never send this type.
    UnexpectedType = "unexpected_type",
    /// It carries no term, an older one than its log, or one beyond all reason.
    BadTerm = "bad_term",
    /// It carries an index beyond all reason.
    BadIndex = "bad_index",
    /// Its entries do not follow each other.
    BrokenEntries = "broken_entries",
    /// It contradicts an entry that is committed.
    ConflictsWithCommitted = "conflicts_with_committed",
    /// It speaks of entries that this peer does not have as if it had acknowledged them.
    BeyondLog = "beyond_log",
    /// It claims the leadership of a term that has another leader.
    SecondLeader = "second_leader",
    /// It answers a request for votes that has not left yet.
    UnaskedVote = "unasked_vote",
    /// It brings a snapshot that is not one for this peer, or contradicts itself.
    BadSnapshot = "bad_snapshot",
    /// The region has committed without this peer, whose store has no space for the entries.
    DiskFull = "disk_full",
    /// The peer takes no part in elections now (D8, P5), or must not skip its unapplied entries (D10).
    Restrained = "restrained",
}

/// How many messages were dropped, by reason.
#[derive(Clone, Copy, Debug, Default)]
pub struct Dropped([u64; DropReason::ALL.len()]);

impl Dropped {
    /// The number for one reason.
    pub const fn count(&self, reason: DropReason) -> u64 {
        self.0[reason as usize]
    }

    /// The sum over all reasons.
    pub fn total(&self) -> u64 {
        self.0.iter().sum()
    }

    /// Counts one more, and gives the number for its reason.
    pub(crate) fn add(&mut self, reason: DropReason) -> u64 {
        self.0[reason as usize] += 1;
        self.count(reason)
    }
}
