//! Ids and timestamps. Both come from below a durable bound, so most requests need no write.

pub mod ids;
pub mod timestamp;
