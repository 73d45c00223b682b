//! How the stores of an open cluster come to one kind (T21).
//!
//! Only the coordinator decides. A store that believes its cluster open asks before each request of a client, and
//! writes the answer into its ident before it acts on it. `purpose` says which request decides for which kind, and
//! `questions` asks.

mod purpose;
mod questions;

pub use self::purpose::{Purpose, Verdict};
pub(super) use self::questions::KindQuestions;
pub use self::questions::Kinds;
