//! What a start needs of the machine: ports, files and directories. Looked at without a start, and without a change.

use std::io;
use std::net::ToSocketAddrs;
use std::path::Path;

use embed::engines::require_folder;
use metadata::PolicyRecord;
use net::Security;
use observe::discard_logger;
use rights::Policy;
use rustix::fs::{Access, access};

use super::listen::listen;
use super::runtime::NodeRuntime;
use crate::config::Config;
use crate::data_dir::role::{NodeRole, is_claimed};
use crate::data_dir::{copy, damaged, intent};
use crate::error::NodeError;

/// The directory and the addresses of a role, from its section of the configuration.
pub(super) struct Place<'a> {
    pub(super) data_dir: &'a Path,
    pub(super) addr: &'a str,
    pub(super) advertised: &'a str,
    pub(super) status_addr: &'a str,
    pub(super) advertised_status: String,
}

impl<'a> Place<'a> {
    pub(super) fn of(config: &'a Config, role: NodeRole) -> Self {
        macro_rules! of {
            ($section:expr) => {
                Self {
                    data_dir: &$section.data_dir,
                    addr: &$section.addr,
                    advertised: $section.advertised(),
                    status_addr: &$section.status_addr,
                    advertised_status: $section.advertised_status(),
                }
            };
        }
        match role {
            NodeRole::Store => of!(config.server),
            NodeRole::Coordinator => of!(config.coordinator),
        }
    }

    /// Whether only this machine reaches the main port and the status port. A name without an address is left to the
    /// listener's error.
    fn is_loopback(&self) -> bool {
        let mut addresses = [self.addr, self.status_addr].into_iter().flat_map(|own| own.to_socket_addrs()).flatten();
        addresses.all(|address| address.ip().to_canonical().is_loopback())
    }
}

/// Everything that a start with this configuration would fail at here and now. The start itself uses the same
/// functions.
///
/// When a process has the data directory open, the configuration is probably that process's own, and checked before a
/// restart. Its ports are then in use by right, and are not looked at.
pub fn start(config: &Config, role: NodeRole) -> Vec<NodeError> {
    let Place { data_dir, addr, advertised, status_addr, .. } = Place::of(config, role);
    let security = config.security.open(advertised, &discard_logger());
    // Certificates that cannot be read are one problem, and not also a port without TLS.
    let usable = security.clone().unwrap_or_default();
    let data = self::data_dir(data_dir, role).and_then(|()| engines(data_dir, role));
    let data = data.and_then(|()| match policy(&Place::of(config, role), &usable) {
        Err(NodeError::OpenPorts) if security.is_err() => Ok(()),
        policy => policy.map(drop),
    });
    let mut problems = Vec::from_iter(security.err().map(NodeError::from).into_iter().chain(data.err()));
    if !is_running(data_dir) {
        let etcd = Some(config.etcd.addr.as_str()).filter(|_| role == NodeRole::Store && config.etcd.is_on());
        problems.extend(ports([addr, status_addr].into_iter().chain(etcd)));
    }
    problems
}

/// Listens on all at a time, for two may be one port under two names.
fn ports<'a>(addresses: impl Iterator<Item = &'a str>) -> Vec<NodeError> {
    let runtime = match NodeRuntime::new("check", 1) {
        Ok(runtime) => runtime,
        Err(error) => return vec![error],
    };
    let listening: Vec<_> = addresses.map(|address| runtime.block_on(listen(address, address))).collect();
    listening.into_iter().filter_map(Result::err).collect()
}

/// Whether a process has a data directory open.
fn is_running(data_dir: &Path) -> bool {
    engine_rocks::is_locked(&data_dir.join("log")).unwrap_or(false)
}

/// Checks that a data directory can be written or made, and is not for something else.
///
/// # Errors
/// `DataDir`, `Role`, `Copy`.
pub(super) fn data_dir(path: &Path, role: NodeRole) -> Result<(), NodeError> {
    let there = path.ancestors().find(|path| path.exists()).unwrap_or(Path::new("."));
    may_write_in(there).map_err(|source| NodeError::DataDir { data_dir: path.display().to_string(), source })?;
    is_claimed(path, role)?;
    copy::read(path).map_or(Ok(()), |proof| Err(NodeError::Copy { data_dir: path.display().to_string(), proof }))
}

/// Checks that a data directory still has both engines, if an earlier start has made them. A start without a disk of
/// theirs would otherwise begin as a new store, or as a new and empty cluster (D14).
///
/// # Errors
/// `Store`, `Role`, `Intent`.
pub(super) fn engines(data_dir: &Path, role: NodeRole) -> Result<(), NodeError> {
    // The file ROLE is written after both engines are made. Only a rebuild takes them away again, and it leaves the
    // intent of the new store.
    let is_rebuilt = damaged::has_begun(data_dir) || intent::read(data_dir)?.is_some();
    if is_claimed(data_dir, role)? && !is_rebuilt {
        require_folder(data_dir, "log")?;
        require_folder(data_dir, "state")?;
    }
    Ok(())
}

/// Reads the store's copy of the policy. With rights on, the other stores must take its certificate for a store (J2).
///
/// # Errors
/// `Policy`, `Security`, `OpenPorts`.
pub(super) fn policy(place: &Place<'_>, security: &Security) -> Result<Option<(PolicyRecord, Policy)>, NodeError> {
    let policy = crate::data_dir::policy::read(place.data_dir)?;
    if let Some((_, policy)) = policy.as_ref().filter(|(_, policy)| policy.enabled) {
        security.check_store_name()?;
        if policy.allows_open_ports == Some(false) && !security.is_encrypted() && !place.is_loopback() {
            return Err(NodeError::OpenPorts);
        }
    }
    Ok(policy)
}

/// Checks that a file can be appended to, or made.
///
/// # Errors
/// The operating system's reason.
pub fn appendable(path: &Path) -> io::Result<()> {
    match path.parent() {
        Some(directory) if !path.exists() => may_write_in(directory),
        _ => std::fs::OpenOptions::new().append(true).open(path).map(drop),
    }
}

fn may_write_in(directory: &Path) -> io::Result<()> {
    let directory = if directory.as_os_str().is_empty() { Path::new(".") } else { directory };
    if !std::fs::metadata(directory)?.is_dir() {
        return Err(io::ErrorKind::NotADirectory.into());
    }
    Ok(access(directory, Access::WRITE_OK | Access::EXEC_OK)?)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::data_dir::role::claim;

    fn problems(config: &Config) -> Vec<String> {
        start(config, NodeRole::Store).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn what_a_start_would_fail_at_is_found_without_a_change() {
        let dir = tempfile::tempdir().unwrap();
        let mut config = Config::default();
        config.server.addr = "127.0.0.1:0".to_owned();
        config.server.status_addr = "127.0.0.1:0".to_owned();
        config.server.data_dir = dir.path().join("deep/data");
        assert_eq!(problems(&config), Vec::<String>::new());
        assert!(!dir.path().join("deep").exists());

        std::fs::write(dir.path().join("file"), "").unwrap();
        config.server.data_dir = dir.path().join("file/data");
        let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        config.server.addr = taken.local_addr().unwrap().to_string();
        config.server.status_addr = config.server.addr.clone();
        config.security.ca_path = dir.path().join("none.pem");
        let found = problems(&config);
        let parts = ["none.pem", "file/data", "is another process using it?", "is another process using it?"];
        assert_eq!(found.len(), parts.len(), "{found:?}");
        assert!(found.iter().zip(parts).all(|(problem, part)| problem.contains(part)), "{found:?}");
    }

    #[test]
    fn a_directory_of_another_role_is_found() {
        let dir = tempfile::tempdir().unwrap();
        claim(dir.path(), NodeRole::Coordinator, false).unwrap();
        assert!(matches!(data_dir(dir.path(), NodeRole::Store), Err(NodeError::Role(_))));
        assert!(data_dir(dir.path(), NodeRole::Coordinator).is_ok());
    }

    #[test]
    fn a_log_file_is_not_made() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("log");
        appendable(&file).unwrap();
        assert!(!file.exists());
        assert!(appendable(dir.path()).is_err());
        assert!(appendable(&dir.path().join("none/log")).is_err());
    }
}
