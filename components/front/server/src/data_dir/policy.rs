//! A store's copy of the policy (J6). It is a file, because the status port judges before the engines are open.

use std::path::Path;
use std::{fs, io};

use metadata::{PolicyRecord, Record};
use rights::Policy;

const FILE: &str = "POLICY";

/// Why the file cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{path}: {cause}")]
pub struct PolicyFileError {
    path: String,
    cause: String,
}

/// `None` at a store that never had a policy. A damaged file is an error, because it must not turn rights off.
pub(crate) fn read(dir: &Path) -> Result<Option<(PolicyRecord, Policy)>, PolicyFileError> {
    let bytes = match fs::read(dir.join(FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        bytes => bytes.map_err(|error| unusable(dir, error))?,
    };
    if let Ok(Record::Policy(record)) = Record::decode(&Record::Policy(PolicyRecord::default()).key(), &bytes)
        && let Ok(policy) = Policy::decode(&record.bytes)
    {
        return Ok(Some((record, policy)));
    }
    Err(unusable(dir, "it is damaged, or of a newer release"))
}

pub(crate) fn write(dir: &Path, record: PolicyRecord) -> io::Result<()> {
    super::replace(dir, &dir.join(FILE), &Record::Policy(record).encode())
}

pub(crate) fn remove(dir: &Path) -> Result<(), PolicyFileError> {
    let removed = fs::remove_file(dir.join(FILE)).and_then(|()| fs::File::open(dir)?.sync_all());
    removed.map_err(|error| unusable(dir, error))
}

fn unusable(dir: &Path, cause: impl ToString) -> PolicyFileError {
    PolicyFileError { path: dir.join(FILE).display().to_string(), cause: cause.to_string() }
}
