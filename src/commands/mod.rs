//! The commands that run one process of a cluster.
//!
//! Reading order: [`process_args`], [`server`], [`coordinator`], [`process`], then the helpers. [`cert`], [`explain`]
//! and [`manual`] stand alone.

pub mod api;
pub mod cert;
pub mod coordinator;
pub mod explain;
pub mod failure;
pub mod greeting;
pub mod logging;
pub mod manual;
pub mod process;
pub mod process_args;
pub mod server;
pub mod signals;
pub mod tls;

pub use failure::Failure;
