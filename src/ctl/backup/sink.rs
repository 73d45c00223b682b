//! The output of `raftyard ctl export`. An import never takes a part of the output for the whole (K11).

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::os::fd::{AsFd, AsRawFd};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use backup::{BackupError, ClusterAccess, Contents, ExportOptions, FAILED_EXPORT};
use rustix::fs::{AtFlags, CWD};
use tempfile::TempPath;
use tokio::runtime::Runtime;
use tokio::signal::unix::{SignalKind, signal};

use super::{BUFFER_BYTES, STANDARD_STREAM, failed};

/// A pipe takes so many bytes whole or not at all.
const PIECE_BYTES: usize = if cfg!(target_os = "linux") { 4096 } else { 512 };
/// The status that a shell gives a process that SIGTERM has ended.
const STATUS_TERMINATED: i32 = 143;

/// Whether standard output has a piece of the export.
static HAS_WRITTEN: AtomicBool = AtomicBool::new(false);

/// The file of an export; `None` for standard output.
pub fn named_file(path: Option<&Path>) -> Option<&Path> {
    path.filter(|path| *path != Path::new(STANDARD_STREAM))
}

/// Tells an import behind standard output that the export has failed.
pub fn mark_failed_export() {
    if !io::IsTerminal::is_terminal(&io::stdout()) {
        // The reader may be gone.
        drop(writeln!(io::stdout(), "{FAILED_EXPORT}"));
    }
}

/// Has SIGTERM mark an export that has written nothing yet, which would look like an export of no keys. The runtime
/// needs a worker.
pub fn mark_export_at_sigterm(runtime: &Runtime) -> io::Result<()> {
    let _inside = runtime.enter();
    let mut terminate = signal(SignalKind::terminate())?;
    runtime.spawn(async move {
        if terminate.recv().await.is_some() {
            // After a piece the last line is cut, and a write could block on the full pipe.
            if !HAS_WRITTEN.load(Ordering::SeqCst) {
                mark_failed_export();
            }
            std::process::exit(STATUS_TERMINATED);
        }
    });
    Ok(())
}

pub async fn to_standard_output(cluster: &ClusterAccess, options: &ExportOptions) -> Result<Contents, BackupError> {
    // The standard library's own writer would cut at the line ends.
    let out = io::stdout().as_fd().try_clone_to_owned().map_err(failed(Path::new("the output")))?;
    backup::export(cluster, options, &mut OpenLines { out: File::from(out), held: Vec::new() }).await
}

/// The file gets its name only when it is whole.
pub async fn to_file(cluster: &ClusterAccess, options: &ExportOptions, path: &Path) -> Result<Contents, BackupError> {
    if path.symlink_metadata().is_ok() {
        return Err(BackupError::Usage(format!(
            "{} exists: name a new file, or redirect standard output",
            path.display()
        )));
    }
    let directory = path.parent().filter(|parent| *parent != Path::new("")).unwrap_or(Path::new("."));
    let partial = Partial::new(directory).map_err(failed(path))?;
    let contents = backup::export(cluster, options, &mut BufWriter::with_capacity(BUFFER_BYTES, &partial.file)).await?;
    partial.name(path).and_then(|()| File::open(directory)?.sync_all()).map_err(failed(path))?;
    Ok(contents)
}

/// Until the flush, each write ends in the middle of a line. So the output of a killed process has a last line that is
/// no JSON.
struct OpenLines<W> {
    out: W,
    held: Vec<u8>,
}

impl<W: Write> Write for OpenLines<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.held.extend_from_slice(bytes);
        let mut rest = &self.held[..];
        while rest.len() > PIECE_BYTES {
            let is_in_line = |end: &usize| rest[end - 1] != b'\n' && rest[*end] != b'\n';
            let end = (1..=PIECE_BYTES).rfind(is_in_line).expect("a line has several letters");
            self.out.write_all(&rest[..end])?;
            HAS_WRITTEN.store(true, Ordering::SeqCst);
            rest = &rest[end..];
        }
        let written = self.held.len() - rest.len();
        self.held.drain(..written);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.write_all(&std::mem::take(&mut self.held))
    }
}

/// A file that is not whole yet.
struct Partial {
    file: File,
    /// `None` for a file without a name, which goes with its process. Not all file systems have such files.
    temporary: Option<TempPath>,
}

impl Partial {
    fn new(directory: &Path) -> io::Result<Self> {
        if let Some(file) = nameless(directory) {
            return Ok(Self { file, temporary: None });
        }
        let named = tempfile::Builder::new().prefix("export-").suffix(".partial").tempfile_in(directory)?;
        let (file, temporary) = named.into_parts();
        Ok(Self { file, temporary: Some(temporary) })
    }

    /// Makes the file durable, and gives it a name that no other file has.
    fn name(self, path: &Path) -> io::Result<()> {
        self.file.sync_all()?;
        match self.temporary {
            Some(temporary) => Ok(temporary.persist_noclobber(path)?),
            None => Ok(rustix::fs::linkat(CWD, link_to(&self.file), CWD, path, AtFlags::SYMLINK_FOLLOW)?),
        }
    }
}

#[cfg(target_os = "linux")]
fn nameless(directory: &Path) -> Option<File> {
    use rustix::fs::{Mode, OFlags};
    let flags = OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC;
    let file = File::from(rustix::fs::open(directory, flags, Mode::RUSR | Mode::WUSR).ok()?);
    link_to(&file).exists().then_some(file)
}

#[cfg(not(target_os = "linux"))]
fn nameless(_directory: &Path) -> Option<File> {
    None
}

fn link_to(file: &File) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    /// Keeps each write by itself.
    struct Pieces(Vec<Vec<u8>>);

    impl Write for Pieces {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.push(bytes.to_vec());
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn only_the_last_write_of_an_export_ends_a_line() {
        for length in (0..80).chain([3 * PIECE_BYTES]) {
            let line = format!("{{\"key\":\"a\",\"value\":\"{}\"}}\n", "}".repeat(length));
            let count = 2 + 3 * PIECE_BYTES / line.len();
            let mut lines = OpenLines { out: Pieces(Vec::new()), held: Vec::new() };
            (0..count).for_each(|_| lines.write_all(line.as_bytes()).unwrap());
            let mut written = 0;
            for piece in &lines.out.0 {
                written += piece.len();
                assert!(
                    piece.len() <= PIECE_BYTES && (1..line.len() - 1).contains(&(written % line.len())),
                    "{length}"
                );
            }
            lines.flush().unwrap();
            assert!(written > 0 && lines.out.0.concat() == line.repeat(count).as_bytes(), "{length}");
        }
    }

    #[test]
    fn a_file_has_no_name_until_it_is_whole_and_replaces_no_other() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("pairs.jsonl");
        let [first, second] = ["first", "second"].map(|text| {
            let mut partial = Partial::new(directory.path()).unwrap();
            partial.file.write_all(text.as_bytes()).unwrap();
            partial
        });
        let names = || directory.path().read_dir().unwrap().count();
        assert_eq!(names(), if nameless(directory.path()).is_some() { 0 } else { 2 });
        first.name(&path).unwrap();
        assert_eq!(second.name(&path).unwrap_err().kind(), io::ErrorKind::AlreadyExists);
        assert_eq!((std::fs::read_to_string(path).unwrap().as_str(), names()), ("first", 1));
    }
}
