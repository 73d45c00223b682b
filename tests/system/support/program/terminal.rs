//! Runs the real binary on a terminal, as a person does.

use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::{FromRawFd, OwnedFd};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command};
use std::sync::mpsc::{Receiver, channel};
use std::time::Instant;

use runtime::spawn::{Spawner, ThreadSpawner};

use super::DEADLINE;

/// A program on a terminal. It is killed when this is dropped.
pub struct Terminal {
    child: Child,
    keyboard: File,
    output: Receiver<Vec<u8>>,
    seen: Vec<u8>,
    /// What was waited for lies before this place.
    at: usize,
}

impl Terminal {
    /// Starts `raftyard` with these arguments on a terminal of this size.
    pub fn start(arguments: &[&str], rows: u16, columns: u16) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_raftyard"));
        command.args(arguments);
        Self::run(command, rows, columns)
    }

    /// The same for any program.
    pub fn run(mut command: Command, rows: u16, columns: u16) -> Self {
        let (mut ours, mut theirs) = (0, 0);
        let size = libc::winsize { ws_row: rows, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 };
        // SAFETY: all pointers are valid for the call or null, as it allows. On success both descriptors are new, and
        // owned here alone.
        let (ours, theirs) = unsafe {
            let opened = libc::openpty(&mut ours, &mut theirs, std::ptr::null_mut(), std::ptr::null(), &size);
            assert_eq!(opened, 0, "{}", std::io::Error::last_os_error());
            (OwnedFd::from_raw_fd(ours), OwnedFd::from_raw_fd(theirs))
        };
        command.env("TERM", "xterm").env_remove("RAFTYARD_PD");
        command.stdin(theirs.try_clone().unwrap()).stdout(theirs.try_clone().unwrap()).stderr(theirs);
        // SAFETY: both calls may be made between fork and exec. They make the terminal the program's own, whose size it
        // asks for.
        unsafe {
            command.pre_exec(|| {
                libc::setsid();
                libc::ioctl(0, libc::TIOCSCTTY, 0);
                Ok(())
            });
        }
        let child = command.spawn().unwrap();
        // It holds descriptors of the terminal, which would keep the output open.
        drop(command);
        let mut screen = File::from(ours.try_clone().unwrap());
        let (sender, output) = channel();
        let read = move || {
            let mut bytes = [0; 4096];
            while let Ok(count @ 1..) = screen.read(&mut bytes) {
                if sender.send(bytes[..count].to_vec()).is_err() {
                    return;
                }
            }
        };
        ThreadSpawner.spawn("screen", Box::new(read)).unwrap();
        Self { child, keyboard: ours.into(), output, seen: Vec::new(), at: 0 }
    }

    /// Presses keys.
    pub fn press(&mut self, keys: &str) {
        self.keyboard.write_all(keys.as_bytes()).unwrap();
    }

    /// Waits until `part` appears behind what was waited for before; gives what came up to its end.
    pub fn wait_for(&mut self, part: &str) -> String {
        let deadline = Instant::now() + DEADLINE;
        loop {
            let new = String::from_utf8_lossy(&self.seen[self.at..]).into_owned();
            if let Some(found) = new.find(part) {
                let new = &new[..found + part.len()];
                self.at += new.len();
                return new.to_owned();
            }
            match self.output.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
                Ok(bytes) => self.seen.extend(bytes),
                Err(error) => panic!("{part:?} did not appear ({error}):\n{new}"),
            }
        }
    }

    /// Waits for the program's end; gives its status and all that it said.
    pub fn end(mut self) -> (Option<i32>, String) {
        let deadline = Instant::now() + DEADLINE;
        while let Ok(bytes) = self.output.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
            self.seen.extend(bytes);
        }
        assert!(Instant::now() < deadline, "it did not end:\n{}", String::from_utf8_lossy(&self.seen));
        (self.child.wait().unwrap().code(), String::from_utf8_lossy(&self.seen).into_owned())
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // Fails when it has ended, which is fine.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
