//! A standby cluster: asynchronous replication from a primary, and the changes of their roles.
//!
//! [`Standby`] has the commands of `raftyard ctl standby`, as futures over two [`Site`]s.
//! `docs/internals/design/standby.md` has the rules M8 to M17.
//!
//! Invariants:
//! - Only the owner of a standby's epoch writes there (M8, M9).
//! - The checkpoint commits together with its changes. While the record does not say otherwise, each snapshot of the
//!   standby equals the primary at that checkpoint (M10, M13).
//! - All state is in the two clusters, so an error is handled as a kill, and each command may be repeated (M11).
//! - Only `create` orders a full sync (M12).
//!
//! This crate must never know a socket, read a clock or start a thread, so the simulator runs it as it is.
//!
//! Reading order: `site`, `record`, `owner`; `form`, `compare`, `sets`, `run`; `commands`, `promotion`.

mod commands;
mod compare;
mod form;
mod owner;
mod promotion;
mod record;
mod run;
mod sets;
mod site;

pub use commands::{Status, Verified};
pub use record::KEY;
pub use site::{Error, Options, Outside, Site, Standby};
