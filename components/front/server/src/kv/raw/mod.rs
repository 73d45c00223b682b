//! Raw requests. Each one becomes a `plan`: a request to a region, and the way back from its outcome to an answer.

pub(super) mod export;
pub(super) mod plan;
mod read;
mod refusal;
mod scan;
mod write;
