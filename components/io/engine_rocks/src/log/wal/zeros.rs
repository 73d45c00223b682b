//! Keeps written zeros ahead of the log's end, so that a small sync costs one flush of the disk (D21).
//!
//! A write that makes a file longer changes its inode, so the sync also commits the file system's journal. `fallocate`
//! does not prevent that. A write over zeros changes only data.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::path::Path;

use parking_lot::Mutex;

use super::Log;

/// The file is looked at after so many bytes of writes.
const PERIOD_BYTES: usize = 32 << 10;
/// With fewer zeros, the file gets more.
const LEAST_BYTES: usize = 2 * PERIOD_BYTES;
const FILL_BYTES: usize = 256 << 10;
/// Larger syncs get no zeros: the disk would take each of their bytes twice.
const SMALL_SYNC_BYTES: usize = 16 << 10;

static ZEROS: [u8; FILL_BYTES] = [0; FILL_BYTES];

/// The writes since the last look.
#[derive(Default)]
struct Period {
    bytes: usize,
    syncs: usize,
}

/// Adds the zeros, while the log is in use.
#[derive(Default)]
pub(crate) struct Zeros(Mutex<Period>);

impl Zeros {
    /// A write of so many bytes is on disk.
    pub(crate) fn synced(&self, directory: &Path, bytes: usize) {
        let mut period = self.0.lock();
        period.bytes += bytes;
        period.syncs += 1;
        if period.bytes < PERIOD_BYTES {
            return;
        }
        let Period { bytes, syncs } = std::mem::take(&mut *period);
        drop(period);
        if bytes / syncs < SMALL_SYNC_BYTES {
            // A full disk, or a file that is just replaced: the next syncs are only slower.
            let _outcome = fill(directory);
        }
    }
}

fn fill(directory: &Path) -> io::Result<()> {
    let Some((_, path)) = Log::find(directory)?.files.pop() else { return Ok(()) };
    // The kernel appends behind all writes so far, so no zero can replace a byte of RocksDB. And no file is created.
    let mut file = File::options().read(true).append(true).open(path)?;
    if let Some(place) = file.metadata()?.len().checked_sub(LEAST_BYTES as u64) {
        // Each block of the log begins with a header, so no value of zeros looks like this.
        let mut end = vec![0; LEAST_BYTES];
        file.read_exact_at(&mut end, place)?;
        if end == ZEROS[..LEAST_BYTES] {
            return Ok(());
        }
    }
    file.write_all(&ZEROS)
}
