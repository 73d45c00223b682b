//! Directories of `raftyard cert`, for servers with TLS and their clients.

use std::path::Path;
use std::process::Command;

use net::{CertificateFiles, Security};

use super::service::this_build;

/// Runs this build with a directory of certificates, until it ends.
///
/// # Errors
/// What the program says when it fails.
pub fn run_with(words: &[&str], certificates: &Path) -> Result<(), String> {
    let output = Command::new(this_build()).args(words).arg("--certs-dir").arg(certificates).output();
    let output = output.map_err(|error| format!("{words:?}: {error}"))?;
    output.status.success().then_some(()).ok_or_else(|| String::from_utf8_lossy(&output.stderr).into_owned())
}

/// The TLS of the client whose certificate lies in a directory.
///
/// # Errors
/// When the files cannot be used.
pub fn security(directory: &Path) -> Result<Security, String> {
    let [ca, cert, key] = ["ca.pem", "client.pem", "client-key.pem"].map(|file| directory.join(file));
    let files = CertificateFiles { ca, cert, key, allowed_names: Vec::new() };
    Security::open(files, observe::discard_logger()).map_err(|error| error.to_string())
}
