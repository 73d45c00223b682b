//! `raftyard ctl import` and `export`.

use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Seek, Write};
use std::path::Path;

use backup::{BackupError, Cluster, Contents, Notation, Records};
use types::KeyRange;

use super::progress;

const BUFFER_BYTES: usize = 256 << 10;
const STANDARD_STREAM: &str = "-";
/// The end of a failed export. An import at the other end of a pipe refuses it, and so does not take a part for the whole.
const FAILED_LINE: &[u8] = b"{\"error\":\"the export has failed\"}\n";

fn failed(file: &Path) -> impl Fn(io::Error) -> BackupError {
    move |error| BackupError::Io { file: file.display().to_string(), cause: error.to_string() }
}

/// An import that has failed.
pub struct ImportFailure {
    pub error: BackupError,
    /// Whether the cluster may have some of the pairs.
    pub has_begun: bool,
}

/// Checks a regular file to its end, and then writes its pairs. A pipe can be read only once.
pub async fn import(
    cluster: &Cluster,
    path: &Path,
    notation: Notation,
    has_header: bool,
) -> Result<Contents, ImportFailure> {
    let records = |input| Records::new(input, notation, has_header, cluster.kind());
    let open = || -> Result<(Box<dyn BufRead + Send>, u64), BackupError> {
        if path == Path::new(STANDARD_STREAM) {
            return Ok((Box::new(BufReader::with_capacity(BUFFER_BYTES, io::stdin())), 0));
        }
        let (mut file, mut total) = (File::open(path).map_err(failed(path))?, 0);
        if file.metadata().map_err(failed(path))?.is_file() {
            let copy = file.try_clone().map_err(failed(path))?;
            for record in records(Box::new(BufReader::with_capacity(BUFFER_BYTES, copy))) {
                total += record.map(|record| (record.key.len() + record.value.len()) as u64)?;
            }
            file.rewind().map_err(failed(path))?;
        }
        Ok((Box::new(BufReader::with_capacity(BUFFER_BYTES, file)), total))
    };
    let (input, total) = open().map_err(|error| ImportFailure { error, has_begun: false })?;
    let imported = backup::import(cluster, &mut records(input), total, Some(&progress::listener())).await;
    imported.map_err(|error| ImportFailure { error, has_begun: true })
}

/// Whether an export goes to standard output.
pub fn is_standard_output(path: Option<&Path>) -> bool {
    path.is_none_or(|path| path == Path::new(STANDARD_STREAM))
}

/// Writes the pairs of a range. A file gets its name only when it is whole.
pub async fn export(
    cluster: &Cluster,
    range: &KeyRange,
    path: Option<&Path>,
    notation: Notation,
) -> Result<Contents, BackupError> {
    let Some(path) = path.filter(|_| !is_standard_output(path)) else {
        let mut out = BufWriter::with_capacity(BUFFER_BYTES, io::stdout());
        // A bar would stand between the lines on a terminal.
        let progress = (!io::IsTerminal::is_terminal(&io::stdout())).then(progress::listener);
        let exported = backup::export(cluster, range, notation, &mut out, progress.as_ref()).await;
        return exported.inspect_err(|_| drop(out.write_all(FAILED_LINE)));
    };
    if path.symlink_metadata().is_ok() {
        return Err(BackupError::Usage(format!(
            "{} exists: name a new file, or redirect standard output",
            path.display()
        )));
    }
    let directory = path.parent().filter(|parent| *parent != Path::new("")).unwrap_or(Path::new("."));
    let partial = tempfile::Builder::new().prefix("export-").suffix(".partial").tempfile_in(directory);
    let mut out = BufWriter::with_capacity(BUFFER_BYTES, partial.map_err(failed(path))?);
    let contents = backup::export(cluster, range, notation, &mut out, Some(&progress::listener())).await?;
    let finish = || {
        let partial = out.into_inner()?;
        partial.as_file().sync_all()?;
        partial.persist_noclobber(path)?;
        File::open(directory)?.sync_all()
    };
    finish().map(|()| contents).map_err(failed(path))
}
