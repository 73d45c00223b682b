//! The folder `upgraded` of a data directory: an empty file for each member that was last seen with version 0.2 or
//! later.
//!
//! Earlier releases ignore the folder. A lost file harms no data: some operations are refused until the two members
//! meet again.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::Path;

use node::StaticNode;
use slog::{Logger, warn};
use types::StoreId;

const FOLDER: &str = "upgraded";

/// Tells a member the contents of its folder, and keeps the folder up to date.
pub(crate) fn keep(node: &StaticNode, data_dir: &Path, logger: &Logger) {
    let (data_dir, logger, folder) = (data_dir.to_owned(), logger.clone(), data_dir.join(FOLDER));
    let recorded = allow(ErrorKind::NotFound, read(&folder));
    let report = move |error: &io::Error| {
        warn!(logger, "the list of upgraded members is not kept: after a restart, guarded batches need all members once";
            "folder" => %folder.display(), "error" => %error);
    };
    let recorded = recorded.inspect_err(&report).unwrap_or_default();
    let record = move |store, is_upgraded| write(&data_dir, store, is_upgraded).unwrap_or_else(|error| report(&error));
    node.keep_upgrades(&recorded, Box::new(record));
}

fn read(folder: &Path) -> io::Result<BTreeSet<StoreId>> {
    let files = fs::read_dir(folder)?.collect::<io::Result<Vec<_>>>()?;
    Ok(files.iter().filter_map(|file| file.file_name().to_str()?.parse().ok().map(StoreId)).collect())
}

fn write(data_dir: &Path, store: StoreId, is_upgraded: bool) -> io::Result<()> {
    let folder = data_dir.join(FOLDER);
    allow(ErrorKind::AlreadyExists, fs::create_dir(&folder))?;
    let file = folder.join(store.to_string());
    if is_upgraded { fs::write(file, "") } else { allow(ErrorKind::NotFound, fs::remove_file(file)) }?;
    [&folder, data_dir].into_iter().try_for_each(|directory| File::open(directory)?.sync_all())
}

fn allow<T: Default>(kind: ErrorKind, result: io::Result<T>) -> io::Result<T> {
    result.or_else(|error| if error.kind() == kind { Ok(T::default()) } else { Err(error) })
}
