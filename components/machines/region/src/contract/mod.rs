//! The contract between a region's machine and its driver: [`Input`], [`Effect`], and the types inside them.
//!
//! The content of an effect lists the driver's steps. One duty has no effect: for a message to a peer that does not
//! exist here, the driver creates the peer ([`Restored::uninitialized`]) and records the sender, if no later peer was
//! here (D7, D11).

mod config;
mod dropped;
mod effect;
mod input;
mod message;
mod read_lease;
mod request;
mod restored;
mod short;
mod status;

use engine::{EngineError, Entry};
use prost::Message as _;
use types::{Generation, Peer, RegionEpoch, RegionId, RequestError};

pub use self::config::*;
pub use self::dropped::*;
pub use self::effect::*;
pub use self::input::*;
pub use self::message::*;
pub use self::read_lease::*;
pub use self::request::*;
pub use self::restored::*;
pub use self::status::*;

/// The inputs of a region's machine. The driver gives them in the order of their arrival, and then ends the round.
#[derive(Debug)]
pub enum Input {
    /// A message from another peer. A snapshot's message comes after its data are verified and synced (D10).
    Message(Box<RegionMessage>),
    /// A caller waits for an [`Effect::Answer`].
    Request(Request),
    /// The result of an effect, after its work is done. The machine drops a result for another generation (D11).
    Completed(Generation, Completion),
    /// One tick of the store's clock passed. [`Region::pace`](crate::Region::pace) says when the peer needs ticks (Q1).
    Tick,
    /// An election timeout or more passed since the peer asked for this input by [`Pace::Idle`].
    SlowTick,
    /// A fact about the store's disk or network.
    Store(StoreInput),
    /// A question or an answer about the leadership.
    Lease(LeaseInput),
    /// A step of a split, a merge or a consistency check.
    Range(RangeInput),
    /// The region's members, from the coordinator, after a [`MembersEffect::LeaderMissing`].
    Members {
        /// The epoch with these members.
        epoch: RegionEpoch,
        /// The members.
        members: Vec<Peer>,
    },
    /// Asks for the region's [`RegionStatus`]. A peer that does not run drops the input, which answers `None`.
    Inspect(Inspector),
}

/// What a region asks its driver to do. The driver carries out effects in their order. Only the `Persist`s of many
/// regions may be collected into one write.
#[derive(Debug)]
pub enum Effect {
    /// Write to the log engine, after the region's earlier writes. Report the write after the sync (D1).
    Persist(Persist),
    /// Send at once, also before an earlier `Persist` is durable. The machine holds a message that must wait (D1).
    Send(Box<RegionMessage>),
    /// Execute after the entries of the last `Apply`. Report after the state engine shows the entries.
    Apply(Apply),
    /// Read on a worker, at any later time (V5).
    ReadLog(ReadLog),
    /// Answer a caller at once. Only the success of a split waits until the children have started.
    Answer(Answer),
    /// Publish a read lease, or ask about a leader. Both may be late: a lease ends by itself (V2), and a question is
    /// repeated.
    Lease(LeaseEffect),
    /// Work on a snapshot. Install one only after the machine's writes are complete (D10).
    Snapshot(SnapshotEffect),
    /// Follow a split or a merge, after the state engine has it. Routing sees all new ranges in one step (D7, D13).
    Range(RangeEffect),
    /// Follow a change of the leader or the members. Remove a peer only after its writes are complete (D9).
    Members(MembersEffect),
    /// Hash on a worker, or act on replicas that differ. The machine has ended its own reads before (V2).
    Consistency(ConsistencyEffect),
    /// Have the layer write its memory of this tenure. Report each end of that work as [`RangeInput::HandedOver`]
    /// (T27).
    HandOver(Tenure),
}

/// A region cannot continue. The store stops.
#[derive(Debug, thiserror::Error)]
pub enum RegionError {
    /// The log engine failed.
    #[error(transparent)]
    Engine(#[from] EngineError),
    /// The raft crate refused the restored state.
    #[error("raft refused the state of region {region}: {cause}")]
    Raft {
        /// The region.
        region: u64,
        /// The reason.
        cause: String,
    },
    /// The disk has gone back. The driver must record that, and the store must never run again (H3).
    #[error("its replica of region {region} has acknowledged entry {acknowledged}, and its log ends at entry {last}")]
    LostEntries {
        /// The region.
        region: u64,
        /// An entry that the leader knows to be durable here.
        acknowledged: u64,
        /// The end of the log.
        last: u64,
    },
}

impl Input {
    /// The bytes that the input brings for the log; `None` unless it is a write, or a message with entries.
    pub fn log_bytes(&self) -> Option<u64> {
        match self {
            Self::Request(Request::Write(proposal)) => Some(proposal.command.encoded_len() as u64),
            Self::Message(message) if !message.raft.entries.is_empty() => Some(entries_bytes(&message.raft.entries)),
            _ => None,
        }
    }

    /// Answers a request with "not leader", because the store has no running peer for the moment. Returns the input if
    /// it is not a request. The answer is not "busy", because some clients do not repeat the request after that; after
    /// "not leader" they look for the leader.
    pub fn send_away(self, region: RegionId, effects: &mut Vec<Effect>) -> Option<Self> {
        let Self::Request(request) = self else { return Some(self) };
        effects.push(Effect::Answer(request.refuse(RequestError::NotLeader { region, leader: None })));
        None
    }
}

/// What an entry costs in memory in addition to its data.
const ENTRY_OVERHEAD_BYTES: u64 = 64;

/// The bytes that an entry counts for in every bound of this crate.
pub(crate) fn entry_bytes(entry: &Entry) -> u64 {
    entry.data.len() as u64 + entry.context.len() as u64 + ENTRY_OVERHEAD_BYTES
}

/// The approximate bytes that entries take in memory.
pub fn entries_bytes(entries: &[Entry]) -> u64 {
    entries.iter().map(entry_bytes).sum()
}
