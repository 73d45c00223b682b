//! The allocators of ids and of timestamps (the TSO).
//!
//! Neither an id nor a timestamp may ever be given twice, but a raft write for each request would be too slow. So each
//! allocator has a durable *bound*, and serves from memory up to that bound. For example, the bound of the ids is
//! 2,000, and the leader crashes after it has given the id 1,500. The next leader begins at 2,001. The ids between are
//! lost, which does no harm.

pub mod ids;
pub mod timestamp;
