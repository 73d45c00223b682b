//! A replicator or a log backup: `ctl` as a service under its supervisor, on a host of its own.

use std::fs::{self, File};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::rc::Rc;
use std::time::Duration;

use net::CertificateFiles;

use super::equipment::Equipment;
use super::job::Job;
use super::machine::State;
use super::network::Host;
use super::supervisor::Unit;
use super::words::Duty;

/// A process that has run for so long has got over the cause of its last exit.
const SETTLED: Duration = Duration::from_secs(15);

pub struct Service {
    pub name: String,
    pub duty: Duty,
    pub host: Host,
    pub state: State,
    /// The last line of the process, if it has failed and has not worked since.
    pub last_line: Option<String>,
    /// The first servers of its cluster. The service knows no others.
    seeds: Vec<String>,
    certificate: Option<CertificateFiles>,
    job: Option<Job>,
    started: Duration,
    equipment: Rc<Equipment>,
}

impl Service {
    /// The service begins as a spare, which does not run.
    pub fn new(name: String, duty: Duty, seeds: Vec<String>, equipment: Rc<Equipment>) -> Self {
        let host = equipment.network.add_host();
        let certificate = equipment.certify(&name, &host);
        let (state, started) = (State::Spare, Duration::ZERO);
        Self { name, duty, host, state, last_line: None, seeds, certificate, job: None, started, equipment }
    }

    pub fn is_in_use(&self) -> bool {
        !matches!(self.state, State::Spare | State::Dead)
    }

    /// Where a log backup keeps its files.
    pub fn folder(&self) -> PathBuf {
        self.equipment.dir.join(&self.name)
    }

    /// The output of all starts.
    pub fn whole_log(&self) -> String {
        fs::read_to_string(self.log()).unwrap_or_default()
    }

    fn log(&self) -> PathBuf {
        self.folder().with_extension("log")
    }

    fn unit(&self) -> Unit {
        match self.duty {
            Duty::Replicator => Unit::REPLICATOR,
            Duty::Backup => Unit::BACKUP,
        }
    }

    /// Starts the process, or lets a frozen one go on.
    pub fn start(&mut self) {
        if let Some(job) = &self.job {
            job.signal(libc::SIGCONT);
        } else {
            let seeds = Vec::from_iter(self.seeds.iter().map(String::as_str));
            let mut command = self.equipment.ctl(&seeds, self.certificate.as_ref());
            match self.duty {
                Duty::Replicator => command.args(["standby", "replicate"]),
                Duty::Backup => command.args(["backup", "follow"]).arg(self.folder()),
            };
            command.args(self.unit().arguments());
            let log = File::options().create(true).read(true).append(true).open(self.log()).unwrap();
            self.job = Some(Job::start(command, &self.host, log));
        }
        (self.state, self.started) = (State::Running, self.equipment.clock.now());
    }

    /// Kills the process if it runs, and leaves the service in a state.
    pub fn halt(&mut self, state: State) {
        (self.job, self.last_line, self.state) = (None, None, state);
    }

    pub fn freeze(&mut self) {
        let Some(job) = &self.job else { return self.halt(State::Off) };
        job.signal(libc::SIGSTOP);
        self.state = State::Frozen;
    }

    /// Does the supervisor's work. Returns the last line of the process if it has just failed.
    pub fn supervise(&mut self) -> Option<String> {
        let clock = self.equipment.clock;
        if matches!(self.state, State::Restarting(due) if due <= clock.now()) {
            self.start();
        }
        let job = self.job.as_mut()?;
        let Some(status) = job.ended() else {
            self.last_line.take_if(|_| clock.now() - self.started >= SETTLED);
            return None;
        };
        let line = job.said().lines().last().unwrap_or_default().to_owned();
        clock.tell(format_args!("{} ends with {status}: {line}", self.name));
        self.halt(self.unit().state_after(status, clock.now()));
        self.last_line = (!status.success()).then_some(line);
        self.last_line.clone()
    }

    /// Also forgets an exit that the supervisor has not noticed yet.
    pub fn forget_last_line(&mut self) {
        self.supervise();
        self.last_line = None;
    }

    /// The process crashes, and the supervisor starts it again without its certificate.
    pub fn hide_certificate(&mut self) {
        if self.job.is_some() {
            self.halt(self.unit().state_after(ExitStatus::from_raw(libc::SIGKILL), self.equipment.clock.now()));
        }
        let path = &self.certificate.as_ref().expect("such a plan has TLS").cert;
        if path.exists() {
            fs::rename(path, path.with_extension("missing")).unwrap();
        }
    }

    pub fn misses(&self, path: &Path) -> bool {
        self.certificate.as_ref().is_some_and(|files| files.cert == path) && !path.exists()
    }

    /// Brings the certificate back. Only the supervisor starts the process again.
    pub fn restore(&mut self, path: &Path) {
        fs::rename(path.with_extension("missing"), path).unwrap();
        self.forget_last_line();
    }
}
