//! The small files of a data directory, beside the engines.

pub(crate) mod copy;
pub(crate) mod damaged;
pub(crate) mod identity;
pub mod intent;
pub(crate) mod lease_prefixes;
pub mod policy;
pub mod role;

use std::fs::{self, DirBuilder, File, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::Path;

/// Writes a file in `dir`, which is made if it is not there; durable when it returns, whole or not at all.
/// Only its owner can read it, because the policy has secrets.
pub(crate) fn replace(dir: &Path, path: &Path, bytes: &[u8]) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)?;
    let temporary = path.with_extension("tmp");
    let mut file = File::options().write(true).create(true).truncate(true).mode(0o600).open(&temporary)?;
    // A crash of an earlier release may have left the temporary file, with a wider mode.
    let _some_file_systems_have_no_modes = file.set_permissions(Permissions::from_mode(0o600));
    file.write_all(bytes)?;
    file.sync_all()?;
    fail_point!("file-written");
    fs::rename(&temporary, path)?;
    fail_point!("file-renamed");
    File::open(dir)?.sync_all()
}
