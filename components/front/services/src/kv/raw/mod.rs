//! Raw (non-transactional) requests of TiKV's protocol.
//!
//! Each type of request only says how it becomes a `Plan`: a request to a region, and a function that builds the
//! client's answer from the region's response. For example, a `RawGetRequest` becomes a `Query::Get`, and a function
//! that sets `value` or `not_found`. The `Evaluator` does the rest in the same way for all types: limits, rights,
//! metrics and errors. The rights are checked on the plan, so no type of request can forget that check.
//!
//! `plan` has the traits, and `messages` has the table of all types. `read`, `scan`, `write` and `export` build the
//! plans, and `needs` authorizes them.

pub(super) mod export;
mod messages;
pub(super) mod needs;
pub(super) mod plan;
mod read;
mod scan;
mod write;
