//! The folder `damaged`, in which a rebuild keeps the old store until the cluster has replaced it (H5).
//!
//! The folder `damaged/moving` is the decision to rebuild. A start that finds it opens no engine, and repeats all
//! steps: [`gather`], the intent of the new store, [`finish`].

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use types::{ClusterId, StoreId};

use super::identity::{self, Identity};

const FOLDER: &str = "damaged";

/// What belongs to the store. The role, the users and the other stores' addresses belong to the server, and stay.
const ENTRIES: [&str; 8] = [identity::NAME, "log", "state", "snapshots", "SCRUB", "DAMAGED", "HEALED", "READ_ERROR"];

fn moving(dir: &Path) -> PathBuf {
    dir.join(FOLDER).join("moving")
}

fn sync(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

/// Whether no part of the store is a link or lies on another disk. The new store would not get that place.
pub(crate) fn can_move(dir: &Path) -> bool {
    let device = fs::metadata(dir).map(|found| found.dev()).ok();
    let mut entries = ENTRIES.iter().filter_map(|name| fs::symlink_metadata(dir.join(name)).ok());
    entries.all(|found| !found.is_symlink() && (found.is_file() || Some(found.dev()) == device))
}

/// The names of the marks of replicas with another history (H4).
pub(crate) fn diverged(dir: &Path) -> Vec<String> {
    let names =
        fs::read_dir(dir).into_iter().flatten().flatten().filter_map(|file| file.file_name().into_string().ok());
    names.filter(|name| name.starts_with("DIVERGED-")).collect()
}

/// About the size of the store's engines.
pub(crate) fn store_bytes(dir: &Path) -> u64 {
    let files = ENTRIES.iter().filter_map(|name| fs::read_dir(dir.join(name)).ok()).flatten().flatten();
    files.filter_map(|file| file.metadata().ok()).map(|found| found.len()).sum()
}

/// Decides the rebuild, durably.
pub(crate) fn begin(dir: &Path) -> io::Result<()> {
    fs::create_dir_all(moving(dir))?;
    sync(&dir.join(FOLDER)).and_then(|()| sync(dir))
}

pub(crate) fn has_begun(dir: &Path) -> bool {
    moving(dir).exists()
}

/// Moves what is left of the store, and gives its identity. The engines must be closed.
pub(crate) fn gather(dir: &Path) -> io::Result<Identity> {
    let moving = moving(dir);
    for name in ENTRIES.map(String::from).into_iter().chain(diverged(dir)).filter(|name| dir.join(name).exists()) {
        fs::rename(dir.join(&name), moving.join(name))?;
    }
    sync(&moving).and_then(|()| sync(dir))?;
    let lost =
        || io::Error::other(format!("{} is damaged: empty the directory", moving.join(identity::NAME).display()));
    Identity::read(&moving).ok_or_else(lost)
}

/// Gives the old store's folder its name. Only then may the new store open engines.
pub(crate) fn finish(dir: &Path, store: StoreId) -> io::Result<()> {
    fs::rename(moving(dir), dir.join(FOLDER).join(store.to_string()))?;
    sync(&dir.join(FOLDER))
}

/// The stores whose data are kept.
pub(crate) fn stores(dir: &Path) -> Vec<u64> {
    let folders = fs::read_dir(dir.join(FOLDER)).into_iter().flatten().flatten();
    folders.filter_map(|folder| folder.file_name().to_str()?.parse().ok()).collect()
}

/// Whether kept data are those of another cluster, whose ids mean nothing in this one.
pub(crate) fn is_foreign(dir: &Path, store: u64, cluster: ClusterId) -> bool {
    Identity::read(&dir.join(FOLDER).join(store.to_string())).is_some_and(|old| old.ident.cluster != cluster)
}

/// Deletes the data of a store that the cluster has replaced.
pub(crate) fn delete(dir: &Path, store: u64) -> io::Result<()> {
    fs::remove_dir_all(dir.join(FOLDER).join(store.to_string()))?;
    let _stays_while_it_has_more = fs::remove_dir(dir.join(FOLDER));
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use engine::StoreIdent;

    use super::*;

    fn damaged_store(dir: &Path) -> Identity {
        let ident =
            StoreIdent { cluster: 1.into(), store: 2.into(), instance: 3.into(), kind: types::ClusterKind::Raw };
        let identity = Identity { ident, address: "a:1".to_owned() };
        identity.write(dir).unwrap();
        ["log", "state", "snapshots"].iter().for_each(|name| fs::create_dir(dir.join(name)).unwrap());
        ["state/1.sst", "SCRUB", "DAMAGED", "HEALED", "READ_ERROR", "DIVERGED-4-5", "POLICY"]
            .iter()
            .for_each(|name| fs::write(dir.join(name), "bytes").unwrap());
        identity
    }

    #[test]
    fn a_move_that_was_broken_off_anywhere_is_finished() {
        for moved in 0..=ENTRIES.len() {
            let dir = tempfile::tempdir().unwrap();
            let dir = dir.path();
            let identity = damaged_store(dir);
            assert_eq!((has_begun(dir), store_bytes(dir)), (false, 5));
            begin(dir).unwrap();
            ENTRIES[..moved].iter().for_each(|name| fs::rename(dir.join(name), moving(dir).join(name)).unwrap());

            assert!(has_begun(dir) && stores(dir).is_empty());
            assert_eq!(gather(dir).unwrap(), identity);
            finish(dir, identity.ident.store).unwrap();
            assert_eq!((has_begun(dir), stores(dir)), (false, vec![2]));
            assert!(ENTRIES.iter().all(|name| !dir.join(name).exists()) && dir.join("damaged/2/state/1.sst").exists());
            assert_eq!([1, 9].map(|cluster| is_foreign(dir, 2, cluster.into())), [false, true]);
            delete(dir, 2).unwrap();
            let left: Vec<_> = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name()).collect();
            assert_eq!(left, ["POLICY"]);
        }
    }

    #[test]
    fn a_store_with_a_linked_engine_does_not_move() {
        let dir = tempfile::tempdir().unwrap();
        damaged_store(dir.path());
        assert!(can_move(dir.path()));
        fs::rename(dir.path().join("log"), dir.path().join("elsewhere")).unwrap();
        std::os::unix::fs::symlink(dir.path().join("elsewhere"), dir.path().join("log")).unwrap();
        assert!(!can_move(dir.path()));
    }
}
