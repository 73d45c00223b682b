//! The types that go into the coordinator's state machine and come out of it: settings, requests with their answers,
//! errors, and notices for the log.
//!
//! For example, a service turns a client's call into a `Request::Timestamps` with a `Reply`. The machine returns the
//! reply as an `Answer`, with a timestamp or a `CoordinatorError`. These types import nothing of the machine's state,
//! so the driver and the services can use them without knowing that state. Begin to read at `request`.

pub mod config;
pub mod error;
pub mod kind;
pub mod notice;
pub mod pause;
pub mod policy;
pub mod repair;
pub mod request;
pub mod safe_point;
pub mod store_info;
pub mod totals;
pub mod version;
