//! A thread drops the engines after `main` has returned.

use std::io::{self, PipeReader, Read};
use std::os::fd::IntoRawFd;
use std::thread;

use tempfile::TempDir;

use crate::common::{child_part, open_log, open_state, report, reports, spawn_child};

/// More than a pipe holds.
const BUFFER_BYTES: usize = 4 << 20;

/// A pipe that gets its first byte in the last step of the exit, and holds the exit there until it is read. That step
/// flushes the streams of C, after the end of all static objects.
fn end_of_exit() -> PipeReader {
    let (reader, writer) = io::pipe().unwrap();
    let (buffer, bytes) = (vec![0_u8; BUFFER_BYTES].leak(), vec![0_u8; BUFFER_BYTES / 2]);
    // SAFETY: the stream owns its descriptor, its buffer is never freed, and each length is that of its bytes.
    unsafe {
        let stream = libc::fdopen(writer.into_raw_fd(), c"w".as_ptr());
        assert!(!stream.is_null());
        assert_eq!(libc::setvbuf(stream, buffer.as_mut_ptr().cast(), libc::_IOFBF, buffer.len()), 0);
        assert_eq!(libc::fwrite(bytes.as_ptr().cast(), 1, bytes.len(), stream), bytes.len());
    }
    reader
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the thread is the test")]
fn engines_may_be_dropped_while_the_process_exits() {
    if let Some((directory, _)) = child_part() {
        let (engines, mut exit) =
            ((open_log(&directory.join("log")), open_state(&directory.join("state"))), end_of_exit());
        thread::spawn(move || {
            exit.read_exact(&mut [0]).unwrap();
            drop(engines);
            report("dropped");
            io::copy(&mut exit, &mut io::sink()).unwrap();
        });
        return;
    }
    let directory = TempDir::new().unwrap();
    let mut child = spawn_child("exit::engines_may_be_dropped_while_the_process_exits", directory.path(), "");
    let said: Vec<String> = reports(&mut child).collect();
    let status = child.wait().unwrap();
    assert!(status.success() && said == ["dropped"], "{status}, after {said:?}");
}
