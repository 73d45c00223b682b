//! Why `raftyard cert` has made no directory.

use std::io;
use std::path::PathBuf;

use types::ErrorCode;

use crate::commands::Failure;

#[derive(Debug, thiserror::Error)]
pub enum CertError {
    #[error(
        "{} exists, and is never overwritten: choose another name. `raftyard cert server NAME HOST` and `raftyard cert client NAME` add \
         certificates to an authority. To renew a client's, keep its name, and add --out OTHER",
        .0.display()
    )]
    Exists(PathBuf),
    #[error("cannot make the directory {}: {source}; name a new directory, inside one that you may write to", .path.display())]
    Write { path: PathBuf, source: io::Error },
    #[error(
        "the authority in {} cannot sign: {problem}; give --certs-dir a directory of `raftyard cert create`",
        .directory.display()
    )]
    Authority { directory: PathBuf, problem: String },
    #[error("no certificate can be made: {0}; check the hosts, and try again")]
    Signature(#[from] rcgen::Error),
}

impl From<CertError> for Failure {
    fn from(error: CertError) -> Self {
        Self::failed(error, ErrorCode("RY-CLI-020"))
    }
}
