//! Tools for work on the workspace: the runner of `make test` ([`suite`]), and in `tests/` the checks that read manifests, sources
//! and documents as text.
//!
//! The crate knows no other crate of the workspace, so it is ready in seconds.

use std::path::Path;

pub mod suite;

/// Crates whose whole behaviour is a function of what is handed in (ARCHITECTURE.md, "Determinism").
pub const DETERMINISTIC: &[&str] =
    &["types", "engine", "lease", "region", "apply", "placement", "store", "coordinator", "sim", "snapshot"];

/// The directory of the workspace.
pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("this crate lies in components/")
}
