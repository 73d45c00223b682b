//! One run of `raftyard ctl` at a host of the drill.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use super::network::Host;
use crate::support::process::enter_namespace;

const REAL_POLL: Duration = Duration::from_millis(5);

/// A command that takes longer hangs, and a person would interrupt it.
const REAL_PATIENCE: Duration = Duration::from_secs(120);

/// The process is killed when this is dropped.
pub struct Job {
    child: Child,
    log: File,
    /// Where the output of this run begins in the log.
    log_start: u64,
}

impl Job {
    /// Both outputs go to the end of `log`. The process ends with the calling thread.
    pub fn start(mut command: Command, host: &Host, log: File) -> Self {
        let log_start = log.metadata().unwrap().len();
        command.stdin(Stdio::null()).stdout(log.try_clone().unwrap()).stderr(log.try_clone().unwrap());
        let namespace = host.namespace().as_raw_fd();
        // SAFETY: the closure makes only system calls, and the host keeps the namespace's file open.
        unsafe {
            command.pre_exec(move || match libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL) {
                0 => enter_namespace(namespace),
                _ => Err(io::Error::last_os_error()),
            })
        };
        Self { child: command.spawn().unwrap(), log, log_start }
    }

    /// All output so far.
    pub fn said(&self) -> String {
        let mut bytes = vec![0; (self.log.metadata().unwrap().len() - self.log_start) as usize];
        self.log.read_exact_at(&mut bytes, self.log_start).unwrap();
        String::from_utf8_lossy(&bytes).trim_end().to_owned()
    }

    pub fn ended(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().unwrap()
    }

    pub fn signal(&self, signal: i32) {
        // SAFETY: a plain system call. The owner drops a job that has ended, so the id is still that of the child.
        assert_eq!(unsafe { libc::kill(self.child.id() as libc::pid_t, signal) }, 0);
    }

    /// Waits for the end, and returns the output. That is the error if the command fails or hangs.
    pub async fn finish(self) -> Result<String, String> {
        let began = Instant::now();
        self.finish_unless(|_| began.elapsed() > REAL_PATIENCE).await
    }

    /// The same, but the command is killed as soon as `is_enough` says so of its output.
    pub async fn finish_unless(mut self, is_enough: impl Fn(&str) -> bool) -> Result<String, String> {
        loop {
            let (status, said) = (self.ended(), self.said());
            match status {
                Some(status) if status.success() => return Ok(said),
                Some(_) => return Err(said),
                None if is_enough(&said) => return Err(format!("{said} (killed)")),
                None => tokio::time::sleep(REAL_POLL).await,
            }
        }
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        // Both calls fail if the process has ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
