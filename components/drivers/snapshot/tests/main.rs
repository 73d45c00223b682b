//! The tests of `snapshot` from outside, as one program.

#![allow(missing_docs, clippy::unwrap_used)]

mod build;
mod common;
mod every_engine;
mod limits;
mod manifest;
mod refusals;
mod transfer;

/// A store for [`every_engine`].
fn host() -> common::Host {
    common::Host::memory()
}
