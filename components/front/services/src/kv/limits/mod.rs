//! The bounds of the service, in the order in which a request meets them: `intake`, `deadline`, `fairness`,
//! `admission`, `answers`, `outgoing`.

pub(super) mod admission;
pub(super) mod answers;
pub(super) mod deadline;
pub(super) mod fairness;
pub(super) mod intake;
pub(super) mod outgoing;

use std::sync::Arc;

/// The bounds that all ports of a store share.
pub struct SharedBounds {
    pub(crate) intake: Arc<intake::Intake>,
    pub(crate) admission: Arc<admission::Admission>,
    pub(crate) fairness: Arc<fairness::Fairness>,
    pub(crate) answers: Arc<answers::Answers>,
}
