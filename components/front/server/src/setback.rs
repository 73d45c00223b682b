//! The remedies of a process that refuses to start, or that ends, for a cause on which an operator must act.

use std::io;
use std::path::{Path, PathBuf};

use client::PdError;
use engine::EngineError;
use net::SecurityError;
use proto::pdpb::ErrorType;
use store::StoreError;
use types::Remedy;
use types::remedy::Condition;

use crate::error::{NodeError, is_store_damage};

/// What has happened to a process, as far as its remedies depend on that.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Setback {
    /// The folder `log` or `state` is empty or missing.
    MissingFolder,
    /// A file of the certificates is missing, or has the wrong content.
    UnusableFile(PathBuf),
    /// The disk is full.
    DiskFull,
    /// The store never serves again from this directory: it is removed, banned or a copy.
    Retired,
    /// The data are damaged, and no start repairs them.
    Damaged,
    /// The data are damaged, and the next start asks for a rebuild.
    Rebuildable,
    /// The disk has failed, and the next start may do better: it runs no compaction, and checks the files or asks for a
    /// rebuild.
    DiskFailed,
}

/// What is left of a process's data when its directory is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Survivors {
    /// The process is a store, and other stores have replicas.
    Replicas,
    /// The process is a separate coordinator, and a new one can be made from what the stores know.
    Stores,
    /// The process is a whole cluster. In an empty directory it would begin a new, empty cluster.
    None,
}

impl Setback {
    /// `None` for an error without a known remedy.
    pub fn of(error: &NodeError) -> Option<Self> {
        Some(match error {
            NodeError::Store(error) => return Self::of_store(error),
            NodeError::Security(SecurityError::File { path, .. }) => Self::UnusableFile(path.clone()),
            NodeError::Engine(EngineError::DiskFull { .. }) => Self::DiskFull,
            NodeError::DataDir { source, .. } if source.kind() == io::ErrorKind::StorageFull => Self::DiskFull,
            NodeError::Removed { .. }
            | NodeError::Copy { .. }
            | NodeError::Pd(PdError::Refused { kind: ErrorType::StoreTombstone, .. }) => Self::Retired,
            NodeError::Damaged(_) => Self::Rebuildable,
            _ if error.is_damage() => Self::Damaged,
            _ if error.is_failed_read() => Self::DiskFailed,
            _ => return None,
        })
    }

    /// The same for the error that has stopped a running store. That store has left a note for its next start (H2, H3).
    pub(crate) fn of_stop(error: &StoreError) -> Option<Self> {
        let is_noted =
            matches!(error, StoreError::WentBack { .. }) || error.of_engine().is_some_and(EngineError::is_damaged_file);
        if is_noted { Some(Self::DiskFailed) } else { Self::of_store(error) }
    }

    fn of_store(error: &StoreError) -> Option<Self> {
        Some(match error {
            StoreError::MissingFolder { .. } => Self::MissingFolder,
            StoreError::Banned { .. } => Self::Retired,
            StoreError::WentBack { .. } => Self::Damaged,
            _ if matches!(error.of_engine(), Some(EngineError::DiskFull { .. })) => Self::DiskFull,
            _ if is_store_damage(error) => Self::Damaged,
            _ if error.of_engine().is_some_and(EngineError::is_failed_read) => Self::DiskFailed,
            _ => return None,
        })
    }

    /// The remedies for a process with this data directory.
    pub fn remedies(&self, data_dir: &Path, survivors: Survivors) -> Vec<Remedy> {
        let restore = |path: &Path| Remedy::RestoreFiles { path: path.display().to_string() };
        let replace = |only_if| match survivors {
            Survivors::Replicas => Remedy::ReplaceDisk { store: None, only_if },
            Survivors::Stores => Remedy::inspect("docs/reference/coordinators.md#the-coordinators-disk-is-lost"),
            Survivors::None => Remedy::inspect("docs/backup.md#restore-a-backup"),
        };
        match self {
            Self::MissingFolder => {
                let folders = ["log", "state"].map(|name| data_dir.join(name));
                let missing = folders.iter().find(|folder| engine_rocks::is_empty(folder));
                vec![restore(missing.map_or(data_dir, PathBuf::as_path)), replace(Some(Condition::LostForGood))]
            }
            Self::UnusableFile(path) => vec![restore(path)],
            Self::DiskFull => vec![Remedy::FreeSpace { store: None, bytes: Remedy::SOME_SPACE_BYTES }],
            Self::Retired => vec![replace(None)],
            // The directory may hold the last copy of some keys, and only the cluster can tell.
            Self::Damaged => vec![replace(Some(Condition::LostForGood))],
            Self::Rebuildable => vec![Remedy::Start { store: None }],
            Self::DiskFailed => vec![Remedy::Start { store: None }, replace(Some(Condition::LostForGood))],
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use serde_json::{Value, json};

    use super::*;

    fn remedies(error: impl Into<NodeError>, dir: &Path, survivors: Survivors) -> Value {
        json!(Setback::of(&error.into()).map(|setback| setback.remedies(dir, survivors)))
    }

    #[test]
    fn a_missing_folder_is_named_and_only_a_replicated_store_may_begin_anew() {
        let dir = tempfile::tempdir().unwrap();
        let missing = |survivors| remedies(StoreError::MissingFolder { cause: String::new() }, dir.path(), survivors);
        let restore = json!({ "do": "restore-files", "path": dir.path().join("log") });
        assert_eq!(missing(Survivors::Replicas), json!([restore, { "do": "replace-disk", "if": "lost-for-good" }]));
        for survivors in [Survivors::Stores, Survivors::None] {
            assert_eq!((&missing(survivors)[0], &missing(survivors)[1]["do"]), (&restore, &json!("inspect")));
        }
    }

    #[test]
    fn a_single_server_that_has_read_a_bad_checksum_is_started_before_any_restore() {
        let error =
            EngineError::Corruption { engine: "state", cause: "Corruption: block checksum mismatch".to_owned() };
        let remedies = Setback::of_stop(&error.into()).unwrap().remedies(Path::new("data"), Survivors::None);
        assert!(matches!(remedies[..], [Remedy::Start { .. }, Remedy::Inspect { .. }]), "{remedies:?}");
    }

    #[test]
    fn each_lasting_cause_has_its_step() {
        let (engine, cause) = ("state", String::new);
        let damage = || NodeError::from(EngineError::Corruption { engine, cause: cause() });
        for (error, expected) in [
            (SecurityError::File { path: "ca.pem".into(), problem: cause() }.into(), json!("restore-files")),
            (EngineError::DiskFull { engine, operation: "open", cause: cause() }.into(), json!("free-space")),
            (StoreError::Banned { store: 3.into() }.into(), json!("replace-disk")),
            (NodeError::Copy { data_dir: cause(), proof: cause() }, json!("replace-disk")),
            (damage(), json!("replace-disk")),
            (NodeError::Damaged(Box::new(damage())), json!("start")),
            (NodeError::OpenPorts, Value::Null),
        ] {
            assert_eq!(remedies(error, Path::new("data"), Survivors::Replicas)[0]["do"], expected);
        }
    }
}
