//! The driver of a recovery after a lost quorum (U1 to U9). `raftyard ctl`, embedded members and the simulator run it.
//!
//! Invariants:
//! - The driver keeps nothing on a disk. Each round begins with a survey, so a later run goes on where an earlier one
//!   has ended.
//! - Nothing changes before the loss is accepted, and before each refusal is ruled out that the surveys can foresee.
//! - Each recovery fence has at most one plan. An order may arrive late, and only a newer recovery fence keeps it from
//!   making a second owner.
//!
//! Reading order: `plan`, `driver`; then `survey`, `successors` with `records`, and `clean_up`; below them `stores` and
//! `directory`.

mod clean_up;
mod directory;
mod driver;
mod error;
mod outcome;
mod plan;
mod records;
mod stores;
mod successors;
mod survey;
#[cfg(test)]
mod tests;

pub use self::directory::{Directory, Listed};
pub use self::driver::recover;
pub use self::error::RecoverError;
pub use self::outcome::{Loss, LostRange, Recovery, Source};
pub use self::stores::{RecoveryEnv, Timing};
