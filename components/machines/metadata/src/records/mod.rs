//! The coordinator's durable state: its records on disk, its form in memory, and the first records of a new cluster.
//!
//! A *record* is one key and value in the coordinator's region. For example, when store 4 registers, the coordinator
//! writes one record with that store's address and labels. A new leader reads all records, and builds its state
//! (`Meta`) from them. Whatever has no record is lost at each change of the leader, and must come from heartbeats
//! again.
//!
//! `record` has the format of the records, and `meta` the state in memory. `layout` and `first_records` create a new
//! cluster, and `scheduling` has what people have set for the schedulers.

pub mod first_records;
pub(crate) mod layout;
pub(crate) mod meta;
pub mod record;
pub(crate) mod scheduling;
