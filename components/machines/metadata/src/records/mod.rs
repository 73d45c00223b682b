//! The durable state: its records on disk, its form in memory, and the first records of a new cluster.

pub mod first_records;
pub(crate) mod layout;
pub(crate) mod meta;
pub mod record;
pub(crate) mod scheduling;
