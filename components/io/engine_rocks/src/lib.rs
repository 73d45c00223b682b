//! Both engines of a store on RocksDB.
//!
//! - [`RocksLogEngine`] has one column family and a write-ahead log, with one fsync for each synced batch. It is the
//!   truth.
//! - [`RocksStateEngine`] has four or five column families and no write-ahead log. A flush writes all families at the
//!   same moment. A crash may undo recent writes. From format 2 on, large values lie in blob files (D20).
//!
//! Invariants:
//! - A batch of the log engine is written completely or not at all. After a failed write the engine accepts no more
//!   writes (D15).
//! - Only one function flushes the state engine, and it flushes all column families (D2).
//! - The list of regions, with the peer and the first and last index of each log, is in memory. So a write never reads
//!   the disk.
//! - An engine may be dropped on any thread at any time, also while the process exits.
//!
//! Only this crate knows RocksDB, and its interface has no RocksDB types. It must never open a directory that another
//! engine or a newer release made. `docs/internals/format.md` describes every key and record byte by byte.
//!
//! Reading order: [`config`], `format`, `keys`, `options`, then `log` and `state`; `records`, `reach` and `manifest`
//! for the state of the files after a power cut or damage; `data_files` for the scrub.

#[macro_use(fail_point)]
extern crate engine;

pub mod config;
mod data_files;
mod database;
mod error;
mod format;
mod gauges;
mod in_use;
mod keys;
mod log;
mod manifest;
mod open_files;
mod options;
mod perf;
mod reach;
mod records;
mod state;

pub use config::{Compression, ConfigError, LogEngineConfig, StateEngineConfig};
pub use format::{LOG_ENGINE_FORMAT, STATE_ENGINE_FORMAT};
pub use in_use::is_locked;
pub use log::RocksLogEngine;
pub use manifest::is_empty;
pub use open_files::raise_limit as raise_open_files_limit;
pub use state::{Keys, RocksStateEngine};
