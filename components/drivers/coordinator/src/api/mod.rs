//! The requests of stores and of embedded members, and their protobuf forms.

pub mod convert;
pub(crate) mod member_requests;
mod serve;

pub use self::serve::serve;
