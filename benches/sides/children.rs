//! Processes that a turn starts, and ends by their ids.

use std::fs::File;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::harness::wait;

/// Only a hang keeps a process from stopping for so long.
const STOP: Duration = Duration::from_secs(120);

/// A process that is ended when this is dropped.
pub struct Process {
    name: String,
    child: Child,
    log: PathBuf,
}

impl Process {
    /// Starts a program; what it prints goes to a file in `directory`.
    ///
    /// # Errors
    /// When it cannot be started.
    pub fn start(name: impl Into<String>, command: &mut Command, directory: &Path) -> Result<Self, String> {
        let name = name.into();
        let in_words = |error: std::io::Error| format!("{name}: {error}");
        let log = directory.join(format!("{name}.log"));
        let output = File::create(&log).map_err(in_words)?;
        let errors = output.try_clone().map_err(in_words)?;
        // SAFETY: between fork and exec the closure makes one system call and touches no memory.
        unsafe { command.pre_exec(end_with_parent) };
        let spawned = command.stdin(Stdio::null()).stdout(output).stderr(errors).spawn();
        Ok(Self { child: spawned.map_err(in_words)?, name, log })
    }

    /// What it is, without the number in its name, and its id.
    pub fn for_what(&self) -> (&str, u32) {
        let name = self.name.trim_end_matches(|last: char| last.is_ascii_digit()).trim_end_matches('-');
        (name, self.child.id())
    }

    /// Asks all processes to stop, and waits for their ends.
    ///
    /// # Errors
    /// When a process does not end, or ends with an error.
    pub fn stop_all(mut processes: Vec<Self>) -> Result<(), String> {
        processes.iter_mut().try_for_each(|process| process.signal(libc::SIGTERM))?;
        processes.into_iter().try_for_each(|process| process.finish(STOP).map(drop))
    }

    /// Sends the process a signal.
    ///
    /// # Errors
    /// As [`check`](Self::check).
    pub fn signal(&mut self, signal: i32) -> Result<(), String> {
        self.check()?;
        // SAFETY: the call takes numbers alone. The id is still the child's, because no wait has seen its end.
        unsafe { libc::kill(self.child.id().cast_signed(), signal) };
        Ok(())
    }

    /// Waits for the end of the process, and gives what it has printed.
    ///
    /// # Errors
    /// When the process does not end within `limit`, or ends with an error.
    pub fn finish(mut self, limit: Duration) -> Result<String, String> {
        let what = format!("the end of {}", self.name);
        wait::until(&what, limit, || !matches!(self.child.try_wait(), Ok(None)))?;
        if !self.child.wait().is_ok_and(|status| status.success()) {
            self.check()?;
        }
        Ok(self.printed())
    }

    fn printed(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Checks that the process is still there.
    ///
    /// # Errors
    /// With the end of what it printed, when it has ended.
    pub fn check(&mut self) -> Result<(), String> {
        let Ok(Some(status)) = self.child.try_wait() else { return Ok(()) };
        let text = self.printed();
        let lines: Vec<&str> = text.lines().collect();
        Err(format!("{} has ended ({status}): {}", self.name, lines[lines.len().saturating_sub(5)..].join(" | ")))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Its directory goes with it: nothing is worth a graceful end. It may have ended by itself.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Has the kernel end this process when the bench ends without dropping anything. The bench starts processes on its
/// main thread alone, which lives as long as it does.
fn end_with_parent() -> std::io::Result<()> {
    // SAFETY: the call changes an attribute of the calling process, and takes numbers alone.
    match unsafe { libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL) } {
        0 => Ok(()),
        _ => Err(std::io::Error::last_os_error()),
    }
}

/// Addresses on this machine that no process listens on.
pub fn free_addresses(count: usize) -> Vec<String> {
    (0..count).map(|_| testkit::ports::free_address()).collect()
}
