//! Messages between two stores, for all of their regions together.

use std::time::Duration;

use types::{PeerId, RegionId, StoreId, Term, Uptime};

use crate::promise::{Life, PromiseNumber};
use crate::reach::Reach;
use crate::room::Room;

/// Most questions in one heartbeat, and so most denials in one response. A peer whose question does not fit asks again.
pub const MAX_QUESTIONS: usize = 2048;

/// A message from one store to another. It may get lost, come late, or come twice.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Signal {
    /// The sender.
    pub from: StoreId,
    /// The receiver.
    pub to: StoreId,
    /// The content.
    pub kind: SignalKind,
}

/// The content of a [`Signal`]. A newer signal may replace a waiting signal of the same kind.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SignalKind {
    /// A request for a promise.
    Heartbeat(LivenessHeartbeat),
    /// The answer.
    Response(LivenessResponse),
}

/// Says that the sender works, and asks for a promise.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LivenessHeartbeat {
    /// The sender's process.
    pub life: Life,
    /// The sender's clock before the heartbeat left. The receiver only returns the value.
    pub sent: Uptime,
    /// Whether a heartbeat of the receiver has arrived lately (P9).
    pub hears_you: bool,
    /// Whether a region of the sender has a member on the receiver. If so, the receiver sends heartbeats too.
    pub needs_you: bool,
    /// Questions of followers about leaders on the receiver.
    pub questions: Vec<Question>,
    /// The sender's broken links.
    pub reach: Reach,
    /// How far the sender's log is on disk (H3). Zero from an earlier release.
    pub synced_to: u64,
    /// How many bytes of catch-ups the receiver may have on their way to the sender (H8). Zero from an earlier release.
    pub window_bytes: u64,
    /// The receiver's share of the room on the sender's disk (D18). `None` while the room is ample, and from an earlier
    /// release.
    pub room: Option<Room>,
}

/// The answer to a [`LivenessHeartbeat`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LivenessResponse {
    /// The heartbeat's life.
    pub life: Life,
    /// The heartbeat's time.
    pub sent: Uptime,
    /// The promise.
    pub number: PromiseNumber,
    /// The least time that the promise lasts from now on, by the clock of the promising store.
    pub lasts: Duration,
    /// The questions to which the answer is no.
    pub denials: Vec<Denial>,
    /// Only from a store that is ready for keys that expire (X7).
    pub readiness: Option<Readiness>,
    /// Whether each sync of the answering store is slow (P12).
    pub is_slow: bool,
}

/// What a store says that is ready for keys that expire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Readiness {
    /// Its time of day, in Unix milliseconds (X5).
    pub wall_ms: u64,
    /// Whether it knows that all stores are ready.
    pub is_ttl_on: bool,
}

/// "Does your peer still lead this region in this term, and am I a member?" (Q4)
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Question {
    /// The region.
    pub region: RegionId,
    /// A term in which the receiver's peer has led.
    pub term: Term,
    /// The asking peer.
    pub asker: PeerId,
    /// Whether the leader shall send a raft heartbeat if the answer is yes.
    pub wants_heartbeat: bool,
}

/// The answer no to a [`Question`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Denial {
    /// The region.
    pub region: RegionId,
    /// The term of the question.
    pub term: Term,
    /// True: the peer leads, but the asker is no member. False: the leadership of this term has ended, for good.
    pub still_leads: bool,
}
