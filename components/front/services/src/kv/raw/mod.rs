//! Raw requests. Each one becomes a `plan`: a request to a region, and the way back from its outcome to an answer.

pub(super) mod export;
mod messages;
pub(super) mod needs;
pub(super) mod plan;
mod read;
mod scan;
mod write;
