//! Logs and the metric registry.
//!
//! - [`logging`] sets up a logger: one line per record, in TiKV's unified log format or as JSON. A separate thread
//!   writes the lines from a bounded queue. A full queue drops lines, and the log says how many.
//! - [`Registry`] collects metrics and renders them for Prometheus; the structs of [`metrics`] hold the handles.
//!
//! Invariants: nothing is global, because one process may hold several stores; every metric has a help text and a name
//! that `promtool check metrics` accepts; handles of labelled metrics are made beforehand, so that counting an event is
//! an atomic addition; logging and counting never wait for a disk or a socket, except in a [`closure_logger`]'s
//! closure.
//!
//! This crate must never start a thread other than the log writer's, or read a clock other than the time of day that
//! stands in a log line: durations come from the caller.
//!
//! Reading order: [`logging`], [`registry`], [`label`], [`metric_set!`], [`metrics`].

mod buckets;
pub mod label;
mod line;
mod log_file;
pub mod logging;
mod metric_set;
pub mod metrics;
pub mod registry;
#[cfg(test)]
mod tests;
mod timestamp;

pub use label::{ByLabel, Label};
pub use line::level_name;
pub use log_file::Reopen;
pub use logging::{
    AUDIT, LevelControl, LogConfig, LogError, LogFormat, Logging, closure_logger, critical_logger, discard_logger,
    parse_level,
};
pub use metrics::{
    ConnectionMetrics, CoordinatorMetrics, LeaseMetrics, QueueMetrics, ServerMetrics, SnapshotMetrics, StoreMetrics,
    SystemMetrics, TxnMetrics,
};
/// What the metrics are made of.
pub use prometheus;
pub use registry::{Registry, Scope};
pub use timestamp::day;
