//! Store liveness: the promises between stores, on which the leader leases and the hibernation (sleep) of all regions
//! rest.
//!
//! Store X sends store Y a [`LivenessHeartbeat`] five times in each election timeout. Y answers with a [`Promise`]: "no
//! peer of mine that follows a leader on X helps to replace that leader". X keeps the response as a [`Support`]. The
//! other direction is the same. A region adds one fact, the fortification of each member: "I follow you, under the
//! promise with this number". In this crate, a heartbeat is always a liveness heartbeat, and never one of raft.
//!
//! Invariants, with their rules in `docs/internals/design/`:
//! - Y measures a promise in its own ticks, and never compares readings of a clock (P1).
//! - A promise ends once and for good. The next promise has another number (P2).
//! - X counts a support from before the heartbeat left, for two thirds of the promise (P3). So the support ends before
//!   the promise does, even if both clocks are wrong by a tenth.
//! - Y promises nothing to a store that does not hear Y (P9).
//!
//! The heartbeats carry three further facts about their sender. Its [`Position`] shows a disk that has gone back (H3),
//! its window bounds the catch-ups to it ([`Windows`], H8), and its [`Room`] bounds the writes to it (D18).
//!
//! This crate must never read a clock or send a message. The store hands in ticks, the time and the messages.
//!
//! Reading order: `promise`, `reach`, `signal`, `neighbours`, `clocks`, `position`, `window`, `room`, `turns`.
//! `tests/exhaustive.rs` tries all short schedules.

mod clocks;
mod neighbours;
mod position;
mod promise;
mod reach;
mod room;
mod signal;
mod turns;
mod window;

pub use clocks::{Clocks, Reading, TOLERANCE_MS, Time};
pub use neighbours::{Neighbours, Presence, Timing};
pub use position::{Position, Positions};
pub use promise::{Life, Promise, PromiseNumber, Support};
pub use reach::{MAX_NAMED_STORES, Reach};
pub use room::{Accounts, BOOKED_PER_BYTE, FileBooking, LockedAccounts, Room, Shortage};
pub use signal::{Denial, LivenessHeartbeat, LivenessResponse, MAX_QUESTIONS, Question, Readiness, Signal, SignalKind};
pub use turns::{MemberDisk, Turn};
pub use window::{SendPermit, Urgency, Windows};
