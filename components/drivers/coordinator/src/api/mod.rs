//! The protobuf forms of requests, answers and errors, and the requests of embedded members.

pub mod convert;
pub mod errors;
pub(crate) mod member_requests;
