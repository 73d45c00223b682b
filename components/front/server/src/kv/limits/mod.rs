//! The bounds of the service, in the order in which a request meets them: `intake`, `deadline`, `admission`, `answers`, `outgoing`.

pub(super) mod admission;
pub(super) mod answers;
pub(super) mod deadline;
pub(super) mod intake;
pub(super) mod outgoing;
