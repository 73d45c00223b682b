//! What goes into the machine and what comes out: settings, requests with their answers, errors and notices.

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
