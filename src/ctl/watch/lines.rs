//! The output of `raftyard ctl watch`.

use std::fs::File;
use std::future::pending;
use std::io::{self, Write};
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use backup::json_member;
use proto::feed::notice::Kind;
use proto::feed::{Change, WatchResponse};
use tokio::io::Interest;
use tokio::net::unix::pipe;

use crate::ctl::keys::Notation;

/// A pipe takes so many bytes whole or not at all. So a killed command cuts only a line that is longer.
const PIECE_BYTES: usize = if cfg!(target_os = "linux") { 4096 } else { 512 };

/// Writes changes and marks to standard output.
pub struct Lines {
    out: File,
    notation: backup::Notation,
    /// The last mark that was written; `None` if marks are not wanted.
    mark: Option<u64>,
    is_file: bool,
    has_unsynced: bool,
    /// Set whenever the output has taken some lines.
    pub has_moved: Arc<AtomicBool>,
}

impl Lines {
    pub fn new(keys: Notation, has_marks: bool) -> io::Result<Self> {
        let mut out = File::from(io::stdout().as_fd().try_clone_to_owned()?);
        let is_file = out.metadata()?.is_file();
        // A full disk may have cut the last run's line. The repeat of that line must not become a part of it.
        if is_file && ends_within_a_line(&out)? {
            out.write_all(b"\n")?;
        }
        Ok(Self {
            out,
            notation: keys.of_files(),
            mark: has_marks.then_some(0),
            is_file,
            has_unsynced: false,
            has_moved: Arc::default(),
        })
    }

    pub fn write(&mut self, response: &WatchResponse) -> io::Result<()> {
        let is_new_mark = self.mark.is_some_and(|last| last < response.resolved_ts);
        self.mark = self.mark.map(|last| last.max(response.resolved_ts));
        let mark = is_new_mark.then(|| format!("{{\"resolved\":{}}}\n", response.resolved_ts).into_bytes());
        let mut piece = Vec::new();
        for line in response.changes.iter().map(|change| line(change, self.notation)).chain(mark) {
            if piece.len() + line.len() > PIECE_BYTES {
                self.out.write_all(&std::mem::take(&mut piece))?;
                self.has_moved.store(true, Ordering::Relaxed);
            }
            piece.extend(line);
            self.has_unsynced = true;
        }
        self.has_moved.fetch_or(!piece.is_empty(), Ordering::Relaxed);
        self.out.write_all(&piece)
    }

    /// Writes a notice of a raw cluster. An empty `to` means no end.
    pub fn write_notice(&mut self, notice: &Kind) -> io::Result<()> {
        let mut line = Vec::from(b"{");
        match notice {
            Kind::Changed(changed) => key_and_value(&mut line, &changed.key, changed.value.as_deref(), self.notation),
            Kind::Rescan(range) => {
                line.extend(br#""rescan":true,"#);
                json_member(&mut line, "from", &range.start_key, self.notation);
                line.push(b',');
                json_member(&mut line, "to", &range.end_key, self.notation);
            }
        }
        line.extend(b"}\n");
        self.out.write_all(&line)
    }

    /// Makes the lines durable, if the output is a file.
    pub fn sync(&mut self) -> io::Result<()> {
        let has_unsynced = std::mem::take(&mut self.has_unsynced);
        if self.is_file && has_unsynced { self.out.sync_data() } else { Ok(()) }
    }
}

/// The shell opens the file only for writing, so this opens it again. A file that cannot be read counts as cut.
fn ends_within_a_line(out: &File) -> io::Result<bool> {
    let Some(place) = out.metadata()?.len().checked_sub(1) else { return Ok(false) };
    let mut last = [0];
    let read = File::open(format!("/dev/fd/{}", out.as_raw_fd())).and_then(|file| file.read_exact_at(&mut last, place));
    Ok(read.is_err() || last != *b"\n")
}

/// Ends when the output is a pipe without a reader. In a quiet range no write would show that.
pub async fn closed() {
    // Unchecked, so that the output stays blocking. A file cannot be registered, and has no reader that could leave.
    let out = io::stdout().as_fd().try_clone_to_owned().and_then(pipe::Sender::from_owned_fd_unchecked);
    let Ok(out) = out else { return pending().await };
    drop(out.ready(Interest::ERROR).await);
}

fn line(change: &Change, notation: backup::Notation) -> Vec<u8> {
    let mut line = Vec::from(b"{");
    key_and_value(&mut line, &change.key, change.value.as_deref(), notation);
    line.extend(format!(r#","commit":{}"#, change.commit_ts).bytes());
    if let Some(previous) = &change.previous_value {
        line.push(b',');
        json_member(&mut line, "previous", previous, notation);
    }
    line.extend(b"}\n");
    line
}

fn key_and_value(line: &mut Vec<u8>, key: &[u8], value: Option<&[u8]>, notation: backup::Notation) {
    json_member(line, "key", key, notation);
    line.push(b',');
    match value {
        Some(value) => json_member(line, "value", value, notation),
        None => line.extend(br#""deleted":true"#),
    }
}
