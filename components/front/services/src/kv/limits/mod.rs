//! The limits that keep clients from exhausting a store's memory and queues.
//!
//! Clients choose the size and the number of their requests, and may stop reading at any time. For example, a hundred
//! clients each scan 100 MiB and then hang. Without a limit their answers would stay in memory until the process dies.
//! A request meets the limits in this order:
//!
//! 1. `intake` limits the memory of messages that have not fully arrived.
//! 2. `deadline` drops a request whose client has stopped waiting.
//! 3. `fairness` makes the requests of a busy user wait, so that other users get through.
//! 4. `admission` limits the requests in progress, and the bytes that they write.
//! 5. `answers` limits the memory of large answers, and `outgoing` keeps counting it until they are sent.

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
