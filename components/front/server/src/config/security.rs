//! The section `[security]`, as TiKV has it.

use std::path::{Path, PathBuf};

use net::{CertificateFiles, Security, SecurityError};
use serde::{Deserialize, Serialize};
use slog::Logger;

use super::{ConfigError, paths};

/// Certificates for all connections. Without any, nothing is encrypted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case", deny_unknown_fields)]
pub struct SecurityConfig {
    /// The authorities whose certificates are taken: a PEM file.
    pub ca_path: PathBuf,
    /// This process's certificate, with those between it and its authority: a PEM file.
    pub cert_path: PathBuf,
    /// Its private key: a PEM file.
    pub key_path: PathBuf,
    /// The common names of those that may connect, and send commands to the status port; empty for all with a
    /// certificate.
    pub cert_allowed_cn: Vec<String>,
    /// The common names of further clients, which may only read.
    pub cert_read_only_cn: Vec<String>,
    /// The common names of the servers' certificates. With rights on, only these act as stores.
    pub cert_server_cn: Vec<String>,
}

impl Default for SecurityConfig {
    fn default() -> Self {
        let (ca_path, cert_path, key_path, cert_allowed_cn, cert_read_only_cn) = Default::default();
        let cert_server_cn = vec!["raftyard".to_owned()];
        Self { ca_path, cert_path, key_path, cert_allowed_cn, cert_read_only_cn, cert_server_cn }
    }
}

impl SecurityConfig {
    /// Whether connections are encrypted.
    pub fn is_on(&self) -> bool {
        !self.ca_path.as_os_str().is_empty()
    }

    /// The three files are given together or not at all, and each name has one meaning.
    pub(crate) fn validate(&self) -> Result<(), ConfigError> {
        let files = [("ca-path", &self.ca_path), ("cert-path", &self.cert_path), ("key-path", &self.key_path)];
        for (key, path) in files {
            paths::check(&format!("security.{key}"), path)?;
        }
        let is_given = |path: &Path| !path.as_os_str().is_empty();
        let missing = files.iter().find(|(_, path)| !is_given(path));
        let problem = match (missing, files.iter().any(|(_, path)| is_given(path))) {
            (Some((key, _)), true) => (*key, "is empty: give ca-path, cert-path and key-path, or none of them"),
            (Some(_), false) if !self.cert_allowed_cn.is_empty() => {
                ("cert-allowed-cn", "has no effect without ca-path, cert-path and key-path")
            }
            // Otherwise a misspelt name would have all rights.
            _ if !self.cert_read_only_cn.is_empty() && self.cert_allowed_cn.is_empty() => (
                "cert-read-only-cn",
                "needs cert-allowed-cn: name the certificates of stores, writers and operators there",
            ),
            _ if self.cert_read_only_cn.iter().any(|name| self.cert_allowed_cn.contains(name)) => {
                ("cert-read-only-cn", "shares a name with cert-allowed-cn: keep each name in one of the two lists")
            }
            _ => return Ok(()),
        };
        Err(ConfigError::value(format!("security.{}", problem.0), problem.1))
    }

    /// Reads the files of a process that others reach at `address`.
    pub(crate) fn open(&self, address: &str, logger: &Logger) -> Result<Security, SecurityError> {
        if !self.is_on() {
            return Ok(Security::plain());
        }
        let files = CertificateFiles {
            ca: self.ca_path.clone(),
            cert: self.cert_path.clone(),
            key: self.key_path.clone(),
            allowed_names: self.cert_allowed_cn.clone(),
        };
        let security = Security::open(files, logger.clone())?.with_readers(self.cert_read_only_cn.clone())?;
        security.with_stores(self.cert_server_cn.clone())?.for_server(address)
    }
}
