//! A store's copy of the policy (J6). It is a file, because the status port checks rights before the engines are open.

use std::path::Path;
use std::{fs, io};

use metadata::{PolicyRecord, Record};
use rights::Policy;

const FILE: &str = "POLICY";
/// An empty file, which tells a lost copy from a cluster without users.
const MARK: &str = "HAD_POLICY";

/// Why the file cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{path}: {cause}")]
pub struct PolicyFileError {
    path: String,
    cause: String,
    /// Whether the bytes are wrong. An error of the disk may pass.
    pub(crate) is_lasting: bool,
}

/// `None` at a store that never had a policy. A damaged file is an error, because it must not turn rights off.
/// In place of a lost file stands a policy with rights on and no user, which each real one replaces (J18).
pub(crate) fn read(dir: &Path) -> Result<Option<(PolicyRecord, Policy)>, PolicyFileError> {
    let bytes = match fs::read(dir.join(FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let is_lost = dir.join(MARK).try_exists().map_err(|error| unusable(dir, error))?;
            return Ok(is_lost.then(|| (PolicyRecord::default(), Policy::lost())));
        }
        bytes => bytes.map_err(|error| unusable(dir, error))?,
    };
    if let Ok(Record::Policy(record)) = Record::decode(&Record::Policy(PolicyRecord::default()).key(), &bytes)
        && let Ok(policy) = Policy::decode(&record.bytes)
    {
        return Ok(Some((record, policy)));
    }
    Err(PolicyFileError { is_lasting: true, ..unusable(dir, "it is damaged, or of a newer release") })
}

pub(crate) fn write(dir: &Path, record: PolicyRecord) -> io::Result<()> {
    super::replace(dir, &dir.join(FILE), &Record::Policy(record).encode())?;
    // After the copy, so that a crash between the two loses nothing.
    mark(dir)
}

pub(crate) fn mark(dir: &Path) -> io::Result<()> {
    if dir.join(MARK).exists() { Ok(()) } else { super::replace(dir, &dir.join(MARK), &[]) }
}

pub(crate) fn remove(dir: &Path) -> Result<(), PolicyFileError> {
    let mut files = [MARK, FILE].map(|name| dir.join(name)).into_iter().filter(|path| path.exists());
    let removed = files.try_for_each(fs::remove_file).and_then(|()| fs::File::open(dir)?.sync_all());
    removed.map_err(|error| unusable(dir, error))
}

fn unusable(dir: &Path, cause: impl ToString) -> PolicyFileError {
    PolicyFileError { path: dir.join(FILE).display().to_string(), cause: cause.to_string(), is_lasting: false }
}
