//! A standby cluster: asynchronous replication from a primary cluster, and the changes of their roles.
//!
//! To restore a lost site from a backup takes hours. A standby is a second cluster that stays seconds behind the
//! primary, and can take its place. A *replicator* watches all keys of the primary, and writes the changes to the
//! standby. Its *checkpoint* is the primary's timestamp up to which the standby has all changes.
//!
//! For example, a client moves money from key `a` to key `b`, and commits at timestamp 100. The replicator collects
//! changes until the resolved ts of its watch is at least 100, say 105. It then writes `a`, `b` and "checkpoint 105" to
//! the standby in one transaction. If it wrote each change as it arrived, a failover could keep `a` without `b`.
//!
//! [`Standby`] has the commands of `raftyard ctl standby`, as futures over two clusters, each of which is a [`Site`].
//! `docs/internals/design/standby.md` has the rules M8 to M20.
//!
//! Invariants:
//! - A standby has a fencing token, its *epoch*. Only the replicator or command that has set the present epoch can
//!   write to the standby (M8, M9).
//! - The checkpoint commits together with its changes. So each snapshot of the standby equals the primary at that
//!   checkpoint, unless the standby is marked as *torn*: in the middle of a copy that needs several transactions (M10,
//!   M13).
//! - All state is stored in the two clusters, and none only in memory. So no error needs a clean-up: after an error, as
//!   after a crash of the process, the command can simply be run again (M11).
//! - Only the command `create` orders a *full sync*, which compares all keys and overwrites the differences. A
//!   replicator that did so by itself could wipe the best copy that is left (M12).
//! - The replicator keeps the primary's old versions only by its hold, and renews that only after progress (M13).
//! - Full disks take the record, so they stop no change of roles. They take the primary's changes only if these free as
//!   much as they put (M18).
//! - Whatever keeps the standby from taking over is stored at both coordinators, so that health shows it (M20).
//!
//! This crate must never know a socket, read a clock or start a thread, so the simulator runs it as it is.
//!
//! Reading order: `site`, `error`, `record`, `owner`; `form`, `compare`, `sets`, `stored`, `run`, `upkeep`; `backlog`,
//! `full_disks`; `commands`, `replicator`, `promotion`.

mod backlog;
mod commands;
mod compare;
mod error;
mod form;
mod full_disks;
mod owner;
mod promotion;
mod record;
mod replicator;
mod run;
mod sets;
mod site;
mod stored;
mod upkeep;

pub use commands::{Status, Verified};
pub use error::Error;
pub use record::KEY;
pub use site::{Options, Outside, Site, Standby, Survey};
