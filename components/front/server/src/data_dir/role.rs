//! What a data directory is for. Stores and coordinators keep the same engines in it, so that nothing else would tell
//! them apart: a coordinator in a store's directory would write its records over the users' keys.
//!
//! A store's role also names the level of its cluster, so earlier releases refuse the directory (C17).

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use types::level;

use super::replace;

const NAME: &str = "ROLE";

/// What a data directory is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeRole {
    /// A store of a cluster.
    Store,
    /// A coordinator.
    Coordinator,
}

impl NodeRole {
    const fn name(self) -> &'static str {
        match self {
            Self::Store => "store",
            Self::Coordinator => "coordinator",
        }
    }
}

/// Why a data directory cannot be used for this.
#[derive(Debug, thiserror::Error)]
pub enum RoleError {
    /// It is for something else.
    #[error("{data_dir} holds the data of a {found}, not of a {wanted}: choose another data directory")]
    Other {
        /// The data directory.
        data_dir: String,
        /// Its role.
        found: String,
        /// The role of the process.
        wanted: &'static str,
    },
    /// Data is there, and nothing says whose.
    #[error(
        "{data_dir} holds data that neither a store nor a coordinator of this program made: choose another data \
         directory, or restore its {NAME} file"
    )]
    Unclaimed {
        /// The data directory.
        data_dir: String,
    },
    /// The file that says so cannot be read or written.
    #[error("{}: {source}; check the data directory", .path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// Why.
        #[source]
        source: io::Error,
    },
}

/// Takes a data directory for `wanted`, durably, unless it is for something else. `is_made` says whether its engines
/// hold an identity. Call it while the engines are open: their locks keep others away in the meantime.
///
/// # Errors
/// See [`RoleError`].
pub fn claim(data_dir: &Path, wanted: NodeRole, is_made: bool) -> Result<(), RoleError> {
    if is_claimed(data_dir, wanted)? {
        return Ok(());
    }
    if is_made {
        return Err(RoleError::Unclaimed { data_dir: data_dir.display().to_string() });
    }
    let path = data_dir.join(NAME);
    replace(data_dir, &path, line(wanted, 0).as_bytes()).map_err(|source| RoleError::Io { path, source })
}

/// Whether a data directory was taken for `wanted` before. Changes nothing.
///
/// # Errors
/// [`RoleError::Other`], [`RoleError::Io`].
pub(crate) fn is_claimed(data_dir: &Path, wanted: NodeRole) -> Result<bool, RoleError> {
    let path = data_dir.join(NAME);
    match fs::read(&path) {
        Ok(found) => {
            let is_of = |role: &NodeRole| (0..=level::NEWEST).any(|level| found == line(*role, level).as_bytes());
            let found = match [NodeRole::Store, NodeRole::Coordinator].into_iter().find(is_of) {
                Some(role) if role == wanted => return Ok(true),
                Some(role) => role.name().to_owned(),
                None => String::from_utf8_lossy(&found).trim().to_owned(),
            };
            Err(RoleError::Other { data_dir: data_dir.display().to_string(), found, wanted: wanted.name() })
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(source) => Err(RoleError::Io { path, source }),
    }
}

/// The level that a store's directory demands; 0 if the file cannot be read.
pub(crate) fn demanded_level(data_dir: &Path) -> u32 {
    let found = fs::read_to_string(data_dir.join(NAME)).unwrap_or_default();
    (0..=level::NEWEST).find(|level| found == line(NodeRole::Store, *level)).unwrap_or_default()
}

/// Has a store's directory demand a level.
pub(crate) fn demand_level(data_dir: &Path, level: u32) -> io::Result<()> {
    replace(data_dir, &data_dir.join(NAME), line(NodeRole::Store, level).as_bytes())
}

/// A program that does not know the level shows the line in its refusal.
fn line(role: NodeRole, level: u32) -> String {
    match level {
        0 => format!("{}\n", role.name()),
        _ => format!("{} of a newer release (level {level}: use a newer build)\n", role.name()),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_directory_is_for_who_took_it_first() {
        let dir = tempfile::tempdir().unwrap();
        claim(dir.path(), NodeRole::Store, false).unwrap();
        claim(dir.path(), NodeRole::Store, false).unwrap();
        claim(dir.path(), NodeRole::Store, true).unwrap();
        for is_made in [false, true] {
            let refused = claim(dir.path(), NodeRole::Coordinator, is_made).unwrap_err();
            assert!(refused.to_string().contains("data of a store, not of a coordinator"), "{refused}");
        }
    }

    #[test]
    fn unclaimed_data_is_left_alone() {
        let dir = tempfile::tempdir().unwrap();
        let refused = claim(dir.path(), NodeRole::Coordinator, true).unwrap_err();
        assert!(matches!(refused, RoleError::Unclaimed { .. }), "{refused}");
        assert!(!dir.path().join(NAME).exists());
    }

    #[test]
    fn a_directory_of_a_newer_level_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        claim(dir.path(), NodeRole::Store, false).unwrap();
        assert_eq!(demanded_level(dir.path()), 0);
        demand_level(dir.path(), level::NEWEST).unwrap();
        assert_eq!(demanded_level(dir.path()), level::NEWEST);
        claim(dir.path(), NodeRole::Store, true).unwrap();
        demand_level(dir.path(), level::NEWEST + 1).unwrap();
        assert!(claim(dir.path(), NodeRole::Store, true).unwrap_err().to_string().contains("use a newer build"));
    }
}
