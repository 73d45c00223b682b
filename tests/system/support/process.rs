//! One process of the `raftyard` binary.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::mpsc::{self, Sender};
use std::sync::{Arc, OnceLock};

use client::http::{Method, request};
use net::{CertificateFiles, Security};
use runtime::spawn::{Spawner, ThreadSpawner};
use testkit::ports::free_address;

use super::certificates::open;
use super::http::ANSWER_TIMEOUT;
use super::wait::until;

/// Lines of a log that are shown when a test fails.
const TAIL_LINES: usize = 40;

/// What a store says when a comparison found that its replica is not what the others have.
pub const DIFFERS: &str = "this store's replica differs from its leader's";

/// The binary that these tests were built with.
pub fn this_version() -> PathBuf {
    env!("CARGO_BIN_EXE_raftyard").into()
}

/// What the operating system allows a process.
#[derive(Clone, Copy, Debug, Default)]
pub struct Limits {
    /// Largest file that it may write, in bytes. A write beyond it fails as it does on a full disk.
    pub file_bytes: Option<u64>,
    /// Most files that it may have open.
    pub open_files: Option<u64>,
}

/// A process that has ended by itself.
#[derive(Debug)]
pub struct Ended {
    pub status: ExitStatus,
    /// What it wrote to its log since its start.
    pub log: String,
}

/// A process with fixed addresses, a data directory and a log, which can be started again and again.
pub struct Process {
    pub name: String,
    /// Where others reach it.
    pub address: String,
    pub status_address: String,
    pub data_dir: PathBuf,
    /// The `--pd-endpoints` of the next start, if there are any.
    pub seeds: Vec<String>,
    /// How its status port is asked.
    security: Security,
    /// Where it listens, when that is not where others reach it.
    listen_address: Option<String>,
    /// The network namespace that it runs in, when that is not the machine's.
    namespace: Option<Arc<File>>,
    /// The `raftyard` binary that the next start runs.
    pub program: PathBuf,
    command: &'static str,
    arguments: Vec<String>,
    environment: Vec<(String, String)>,
    log: PathBuf,
    /// Where the log of the running start begins.
    log_start: u64,
    child: Option<Child>,
    /// Of the newest start.
    id: Arc<AtomicU32>,
}

impl Process {
    /// A process that is not started yet: `raftyard {command}` with its data and log in `dir`.
    pub fn new(name: &str, command: &'static str, dir: &Path) -> Self {
        Self {
            name: name.to_owned(),
            address: free_address(),
            status_address: free_address(),
            data_dir: dir.join(name),
            seeds: Vec::new(),
            security: Security::plain(),
            listen_address: None,
            namespace: None,
            program: this_version(),
            command,
            arguments: Vec::new(),
            environment: Vec::new(),
            log: dir.join(format!("{name}.log")),
            log_start: 0,
            child: None,
            id: Arc::default(),
        }
    }

    /// Has others reach the process by another address than the one where it listens.
    #[must_use]
    pub fn advertised(mut self, address: &str) -> Self {
        self.listen_address = Some(std::mem::replace(&mut self.address, address.to_owned()));
        self
    }

    /// Puts the process into a network namespace, with its addresses there.
    #[must_use]
    pub fn inside(mut self, namespace: Arc<File>, address: String, status_address: String) -> Self {
        (self.namespace, self.address, self.status_address) = (Some(namespace), address, status_address);
        self
    }

    /// Encrypts its connections.
    #[must_use]
    pub fn secured(mut self, files: &CertificateFiles) -> Self {
        self.security = open(files);
        let paths = [("CA", &files.ca), ("CERT", &files.cert), ("KEY", &files.key)];
        paths.iter().fold(self, |process, (name, path)| {
            process.setting(&format!("SECURITY__{name}_PATH"), path.to_str().unwrap())
        })
    }

    /// Begins with the binary of another version.
    #[must_use]
    pub fn of_version(mut self, program: &Path) -> Self {
        program.clone_into(&mut self.program);
        self
    }

    /// Where the process listens.
    pub fn listen_address(&self) -> &str {
        self.listen_address.as_deref().unwrap_or(&self.address)
    }

    /// The id of the process that was started last; zero before.
    pub fn id(&self) -> Arc<AtomicU32> {
        Arc::clone(&self.id)
    }

    /// The most memory that the running process has had resident, in bytes.
    pub fn peak_memory(&self) -> u64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.id.load(Ordering::Relaxed))).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
        line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() << 10
    }

    /// Gives the process a further flag.
    #[must_use]
    pub fn flag(mut self, flag: &str, value: &str) -> Self {
        self.arguments.extend([flag.to_owned(), value.to_owned()]);
        self
    }

    /// Overrides a setting of its configuration by the environment.
    #[must_use]
    pub fn setting(mut self, name: &str, value: &str) -> Self {
        self.set(name, value);
        self
    }

    /// The same from the next start on.
    pub fn set(&mut self, name: &str, value: &str) {
        self.environment.push((format!("RAFTYARD__{name}"), value.to_owned()));
    }

    /// Takes a setting away from the next start on.
    pub fn unset(&mut self, name: &str) {
        self.environment.retain(|(variable, _)| variable.strip_prefix("RAFTYARD__") != Some(name));
    }

    /// Gives it a variable of the environment.
    pub fn variable(mut self, name: &str, value: &str) -> Self {
        self.environment.push((name.to_owned(), value.to_owned()));
        self
    }

    /// Starts the process.
    ///
    /// # Panics
    /// When it runs already, or cannot be started at all.
    pub fn start(&mut self) {
        self.start_with(Limits::default());
    }

    /// Starts the process with further flags, which later starts do not have.
    pub fn start_once_with(&mut self, flags: &[&str]) {
        let lasting = self.arguments.len();
        self.arguments.extend(flags.iter().map(|flag| (*flag).to_owned()));
        self.start();
        self.arguments.truncate(lasting);
    }

    /// Starts the process within limits.
    pub fn start_with(&mut self, limits: Limits) {
        assert!(self.child.is_none(), "{} runs already", self.name);
        let mut log = File::options().create(true).append(true).open(&self.log).unwrap();
        self.log_start = log.metadata().unwrap().len();
        writeln!(log, "---- start of {} ----", self.name).unwrap();
        let mut command = Command::new(&self.program);
        command.arg(self.command).args(["--addr", self.listen_address(), "--status-addr", &self.status_address]);
        if self.listen_address.is_some() {
            command.args(["--advertise-addr", &self.address]);
        }
        if !self.seeds.is_empty() {
            command.args(["--pd-endpoints", &self.seeds.join(",")]);
        }
        command.arg("--data-dir").arg(&self.data_dir).args(&self.arguments);
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));
        if self.program != this_version() {
            // The first releases refuse this setting.
            command.env_remove("RAFTYARD__SERVER__CORES");
        }
        command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log);
        let namespace = self.namespace.as_ref().map(|file| file.as_raw_fd());
        // SAFETY: the closure makes system calls alone, which is all that is allowed between fork and exec, and the
        // namespace's file is open until the process is started.
        unsafe { command.pre_exec(move || before_exec(limits, namespace)) };
        let child = spawn(command).unwrap_or_else(|error| panic!("cannot start {}: {error}", self.name));
        self.id.store(child.id(), Ordering::Relaxed);
        self.child = Some(child);
    }

    /// The status and the body of the answer at a path of its status port.
    pub async fn get(&self, path: &str) -> Result<(u16, String), String> {
        let answer = request(&self.status_address, Method::Get, path, None, ANSWER_TIMEOUT, &self.security).await;
        let answer = answer.map_err(|error| error.to_string())?;
        Ok((answer.status, String::from_utf8_lossy(&answer.body).into_owned()))
    }

    /// Waits until the process says that it serves.
    ///
    /// # Panics
    /// When it ends, or does not serve in time.
    pub async fn ready(&mut self) {
        let what = format!("{} serves", self.name);
        until(&what, async || {
            if let Some(ended) = self.ended() {
                panic!("{} ended with {} instead of serving:\n{}", self.name, ended.status, ended.log);
            }
            match self.get("/readyz").await? {
                (200, _) => Ok(()),
                (status, body) => Err(format!("/readyz answers {status}: {body}")),
            }
        })
        .await;
    }

    /// Whether the process was started and has not been seen to end.
    pub fn is_running(&self) -> bool {
        self.child.is_some()
    }

    /// How the process ended, if it did by itself.
    pub fn ended(&mut self) -> Option<Ended> {
        let child = self.child.as_mut()?;
        let status = child.try_wait().unwrap()?;
        self.child = None;
        Some(Ended { status, log: self.log_of_this_start() })
    }

    /// Waits until the process ends by itself.
    pub async fn end(&mut self) -> Ended {
        let what = format!("{} ends", self.name);
        until(&what, async || self.ended().ok_or_else(|| "it still runs".to_owned())).await
    }

    /// Ends the process by SIGKILL: it gets no chance to write anything more.
    pub fn kill(&mut self) {
        let mut child = self.child.take().unwrap_or_else(|| panic!("{} does not run", self.name));
        child.kill().unwrap();
        let status = child.wait().unwrap();
        let log = self.log_of_this_start();
        assert_eq!(status.signal(), Some(libc::SIGKILL), "{} had ended before it was killed:\n{log}", self.name);
    }

    /// The same for a process that may have ended, or was never started.
    pub fn kill_if_running(&mut self) {
        if let Some(mut child) = self.child.take() {
            // It may have ended by itself.
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// Asks the process to end, and waits until it has.
    pub async fn stop(&mut self) -> Ended {
        self.terminate();
        self.end().await
    }

    /// The same, and the process must end well.
    pub async fn stop_in_order(&mut self) {
        let ended = self.stop().await;
        assert!(ended.status.success(), "{} ended with {}:\n{}", self.name, ended.status, ended.log);
    }

    /// Starts another program on the same data, and waits until it is ready.
    pub async fn start_as(&mut self, program: &Path) {
        program.clone_into(&mut self.program);
        self.start();
        self.ready().await;
    }

    /// Asks the process to end.
    pub fn terminate(&self) {
        self.signal(libc::SIGTERM);
    }

    /// Stops the process where it is; its sockets stay open.
    pub fn pause(&self) {
        self.signal(libc::SIGSTOP);
    }

    /// Lets the process go on after [`pause`](Self::pause).
    pub fn resume(&self) {
        self.signal(libc::SIGCONT);
    }

    fn signal(&self, signal: i32) {
        let child = self.child.as_ref().unwrap_or_else(|| panic!("{} does not run", self.name));
        // SAFETY: a plain system call. The child was not waited for, so its id is still its own.
        let result = unsafe { libc::kill(child.id() as libc::pid_t, signal) };
        assert_eq!(result, 0, "signal {signal} to {}: {}", self.name, io::Error::last_os_error());
    }

    /// Everything the process wrote to its log, over all of its starts.
    pub fn whole_log(&self) -> String {
        let bytes = fs::read(&self.log).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// What it wrote since it was started last.
    pub fn log_of_this_start(&self) -> String {
        let bytes = fs::read(&self.log).unwrap_or_default();
        String::from_utf8_lossy(&bytes[(self.log_start as usize).min(bytes.len())..]).into_owned()
    }

    /// Waits for a line of this start with all of these parts. A line may reach the file later than an answer.
    pub async fn logged(&self, parts: &[&str]) -> String {
        until(&format!("{} logs a line", self.name), async || line_with(&self.log_of_this_start(), parts)).await
    }

    /// # Panics
    /// When the log of any start tells of a panic.
    pub fn assert_no_panic(&self) {
        self.assert_never_told("panicked at");
    }

    /// # Panics
    /// When the log of any start has a text.
    pub fn assert_never_told(&self, text: &str) {
        let log = self.whole_log();
        let Some(at) = log.find(text) else { return };
        let from = log[..at].rfind('\n').map_or(0, |newline| newline + 1);
        let told: Vec<_> = log[from..].lines().take(10).collect();
        panic!("{} told:\n{}", self.name, told.join("\n"));
    }

    /// The end of its log, for people who look for what went wrong.
    pub fn log_tail(&self) -> String {
        let log = self.whole_log();
        let lines: Vec<_> = log.lines().collect();
        lines[lines.len().saturating_sub(TAIL_LINES)..].join("\n")
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("======== the end of the log of {} ========\n{}", self.name, self.log_tail());
        }
        self.kill_if_running();
    }
}

/// Runs in the child, before it becomes the binary.
fn before_exec(limits: Limits, namespace: Option<RawFd>) -> io::Result<()> {
    if let Some(namespace) = namespace {
        enter_namespace(namespace)?;
    }
    let check = |result: i32| if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) };
    // SAFETY: plain system calls with values of their own.
    unsafe {
        // However the test ends, its processes do not outlive it.
        check(libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL))?;
        if let Some(files) = limits.open_files {
            check(libc::setrlimit(libc::RLIMIT_NOFILE, &libc::rlimit { rlim_cur: files, rlim_max: files }))?;
        }
        if let Some(bytes) = limits.file_bytes {
            check(libc::setrlimit(libc::RLIMIT_FSIZE, &libc::rlimit { rlim_cur: bytes, rlim_max: bytes }))?;
            // Without this the kernel kills the process instead of failing its write.
            if libc::signal(libc::SIGXFSZ, libc::SIG_IGN) == libc::SIG_ERR {
                return Err(io::Error::last_os_error());
            }
        }
    }
    Ok(())
}

/// Moves the calling thread into a network namespace. Makes one system call, so that it may be called between fork and
/// exec.
pub fn enter_namespace(namespace: RawFd) -> io::Result<()> {
    // SAFETY: a plain system call.
    let result = unsafe { libc::setns(namespace, libc::CLONE_NEWNET) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

type Birth = (Command, Sender<io::Result<Child>>);

/// Starts the thread that all processes are started from. Its network namespace, which is that of the first caller, is
/// the one of every process that is not put into another.
pub fn start_spawner() {
    spawner();
}

/// One thread that lives as long as the test binary: the kernel ends a process with the *thread* that started it, and a
/// runtime's threads come and go.
fn spawner() -> &'static Sender<Birth> {
    static SPAWNER: OnceLock<Sender<Birth>> = OnceLock::new();
    SPAWNER.get_or_init(|| {
        let (sender, births) = mpsc::channel::<Birth>();
        let serve = move || {
            for (mut command, answer) in births {
                let _ = answer.send(command.spawn());
            }
        };
        ThreadSpawner.spawn("spawner", Box::new(serve)).unwrap();
        sender
    })
}

fn spawn(command: Command) -> io::Result<Child> {
    let (answer, child) = mpsc::channel();
    spawner().send((command, answer)).unwrap();
    child.recv().unwrap()
}

/// The first line of a log with all of these parts.
pub fn line_with(log: &str, parts: &[&str]) -> Result<String, String> {
    let line = log.lines().find(|line| parts.iter().all(|part| line.contains(part)));
    line.map(str::to_owned).ok_or_else(|| format!("no line has {parts:?}: {log}"))
}
