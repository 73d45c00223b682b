//! HTTP: the coordinator's paths on the main port, and the status port. Both have the same [`Guard`] and the same type
//! of errors.

pub mod pd;
pub(crate) mod region;
pub mod status;

pub use services::http::guard::Guard;
pub(crate) use services::http::{error, guard};
