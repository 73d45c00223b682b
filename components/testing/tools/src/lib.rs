//! Tools for work on the workspace: the runner of `make test` ([`suite`]), and in `tests/` the checks that read
//! manifests, sources and documents as text.
//!
//! The crate knows no other crate of the workspace, so it is ready in seconds.

use std::path::{Path, PathBuf};

pub mod suite;

/// Crates whose whole behaviour is a function of what is handed in (`docs/internals/design/workspace.md`,
/// "Determinism").
pub const DETERMINISTIC: &[&str] = &[
    "types",
    "engine",
    "lease",
    "rights",
    "region",
    "apply",
    "placement",
    "metadata",
    "store",
    "coordinator",
    "sim",
    "snapshot",
    "routes",
    "overview",
    "node",
    "layer",
    "mvcc",
    "txn",
    "backup",
    "etcd",
];

/// The directory of the workspace.
pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(3).expect("this crate lies in a folder of components/")
}

/// The folders of `components/`, from the lowest layer to the highest.
pub const FOLDERS: &[&str] = &["base", "machines", "drivers", "io", "front", "testing"];

/// The directory of a crate, from [`root`]; `None` if no folder has the crate.
pub fn directory_of(name: &str) -> Option<PathBuf> {
    let mut directories = FOLDERS.iter().map(|folder| Path::new("components").join(folder).join(name));
    directories.find(|directory| root().join(directory).is_dir())
}

/// The files below a directory, as sorted paths from that directory. Hidden names and `target` are left out.
///
/// # Panics
/// When a directory cannot be read.
pub fn files(directory: &Path) -> Vec<String> {
    let mut found = Vec::new();
    for entry in directory.read_dir().expect("the directory can be read") {
        let entry = entry.expect("the directory can be read");
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with('.') || name == "target" {
            continue;
        }
        if entry.path().is_dir() {
            found.extend(files(&entry.path()).into_iter().map(|file| format!("{name}/{file}")));
        } else {
            found.push(name);
        }
    }
    found.sort();
    found
}
