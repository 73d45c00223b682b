//! One machine of a drill: a server under its supervisor, and a disk.

use std::fs;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;

use super::clock::Clock;
use super::disk::Disk;
use super::network::Host;
use super::supervisor::Unit;
use crate::support::process::Process;

const LABELS: &str = "SERVER__LABELS";

/// The state of a server, or of a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The machine is not in use yet.
    Spare,
    Running,
    /// The process stands still.
    Frozen,
    /// The supervisor starts the server at this time.
    Restarting(Duration),
    /// The server stays off until a person starts it.
    Off,
    /// A remedy has said to stop the server, so no one expects its service.
    Retired,
    Dead,
}

pub struct Machine {
    pub process: Process,
    pub host: Host,
    pub etcd_address: String,
    pub disk: Disk,
    pub certificate: Option<PathBuf>,
    pub zone: Option<char>,
    pub state: State,
    /// The id of the store whose data are on the disk, as far as the server has told it.
    pub store: Option<u64>,
    /// The ids of all stores that the machine has had.
    pub stores_ever: Vec<u64>,
    /// The last line of the server, if it has ended by itself and has not served since.
    pub last_line: Option<String>,
    /// The files and folders that a fault has taken away.
    missing: Vec<PathBuf>,
    clock: Clock,
}

impl Machine {
    pub fn new(
        process: Process,
        host: Host,
        etcd_address: String,
        disk: Disk,
        certificate: Option<PathBuf>,
        clock: Clock,
    ) -> Self {
        Self {
            process,
            host,
            etcd_address,
            disk,
            certificate,
            zone: None,
            state: State::Spare,
            store: None,
            stores_ever: Vec::new(),
            last_line: None,
            missing: Vec::new(),
            clock,
        }
    }

    pub fn name(&self) -> &str {
        &self.process.name
    }

    /// Whether the machine's server should serve in the end.
    pub fn is_in_use(&self) -> bool {
        !matches!(self.state, State::Spare | State::Retired | State::Dead)
    }

    /// Takes a spare machine into use.
    pub fn commission(&mut self, zone: Option<char>) {
        self.zone = zone;
        if let Some(zone) = zone {
            self.process.set(LABELS, &format!("zone={zone}"));
        }
        self.start();
    }

    /// Later starts name no labels.
    pub fn drop_labels(&mut self) {
        self.process.unset(LABELS);
    }

    /// Starts the server, or lets its frozen process go on.
    pub fn start(&mut self) {
        if self.state == State::Frozen {
            self.process.resume();
        } else {
            self.process.start();
        }
        self.state = State::Running;
    }

    /// Kills the server if it runs, and leaves the machine in a state.
    pub fn halt(&mut self, state: State) {
        self.process.kill_if_running();
        self.state = state;
    }

    pub fn die(&mut self) {
        self.halt(State::Dead);
        self.host.unplug();
    }

    /// Kills the server if it runs. The supervisor starts it again.
    pub fn crash(&mut self) {
        if self.process.is_running() {
            self.halt(self.after(ExitStatus::from_raw(libc::SIGKILL)));
        }
    }

    fn after(&self, status: ExitStatus) -> State {
        Unit::SERVER.state_after(status, self.clock.now())
    }

    /// Does the supervisor's work. Returns the server's last line if the server has just failed.
    pub fn supervise(&mut self) -> Option<String> {
        if matches!(self.state, State::Restarting(due) if due <= self.clock.now()) {
            self.start();
        }
        let ended = self.process.ended()?;
        self.state = self.after(ended.status);
        let line = ended.log.lines().last().unwrap_or_default().to_owned();
        self.clock.tell(format_args!("{} ends with {}: {line}", self.name(), ended.status));
        self.last_line = (!ended.status.success()).then_some(line);
        self.last_line.clone()
    }

    /// Notes the id that the server tells.
    pub fn note_store(&mut self, store: u64) {
        if self.store.replace(store) != Some(store) {
            self.stores_ever.push(store);
            self.clock.tell(format_args!("{} is store {store}", self.name()));
        }
    }

    /// The server must not run.
    pub fn empty_disk(&mut self) {
        self.disk.empty();
        // The certificate does not lie on this disk.
        self.missing.retain(|path| Some(path) == self.certificate.as_ref());
        self.store = None;
        self.last_line = None;
    }

    fn hiding_place(&self, path: &Path) -> PathBuf {
        if path.starts_with(self.disk.data_dir()) {
            self.disk.hiding_place(path)
        } else {
            path.with_extension("missing")
        }
    }

    /// Takes a file away, or the content of a folder, as a missing mount does. The server must not run.
    pub fn hide(&mut self, path: PathBuf) {
        if path.exists() && !self.missing.contains(&path) {
            let is_folder = path.is_dir();
            fs::rename(&path, self.hiding_place(&path)).unwrap();
            if is_folder {
                fs::create_dir(&path).unwrap();
            }
            self.missing.push(path);
        }
    }

    pub fn misses(&self, path: &Path) -> bool {
        self.missing.iter().any(|missing| missing == path)
    }

    /// Brings back what [`hide`](Self::hide) has taken away.
    pub fn restore(&mut self, path: &Path) {
        self.crash();
        if path.is_dir() {
            fs::remove_dir_all(path).unwrap();
        }
        fs::rename(self.hiding_place(path), path).unwrap();
        self.missing.retain(|missing| missing != path);
        self.last_line = None;
    }
}
