//! Checks the write-ahead log before RocksDB opens it: an unfinished end is cut off, and damage is refused (D15).
//!
//! RocksDB recognises an unfinished write only by the end of the file. But a file system may make a file longer before
//! the data are on disk, and it writes pages in any order. So after a power cut, some pages of unsynced writes may be
//! zeros, with complete writes behind them. RocksDB takes some of these gaps for damage, and silently skips others.
//!
//! Damage can look the same as such a gap. Later writes tell the difference, because each write records how much of the
//! log was on disk when it began ([`Mark`]):
//! - If a later write records that the broken write was on disk, a synced write is damaged, and the store must not
//!   start.
//! - Otherwise the broken write was never acknowledged. The log is cut at its beginning, and the complete writes behind
//!   it are removed too. So a prefix of the written log remains.
//!
//! There are two special cases. A single flipped bit is damage even in the last write, because no power cut causes it.
//! And releases without marks synced each write, except clean-ups, before the next one began; in their logs the order
//! of the writes replaces the marks.
//!
//! The log must also continue the tables, and each of its files the file before. If sequence numbers are missing there,
//! the same marks tell whether they were on disk. Then the manifest has lost a flush, or a file of the log is gone.
//!
//! Reading order: [`records`](crate::records), [`mark`], [`scan`], [`reach`], this file, then [`zeros`].

mod mark;
#[cfg(test)]
mod power_cuts;
mod reach;
mod scan;
mod zeros;

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use engine::Result;
use slog::Logger;

pub(super) use self::mark::Mark;
pub(super) use self::reach::ReachNotes;
use self::scan::{End, Scan};
pub(super) use self::zeros::Zeros;
use super::recover::corruption;
use crate::error::Engine;
use crate::manifest::is_made;
use crate::records::for_each_block;

/// Leaves a log in the directory that ends behind a whole write, and is on disk. No process has the database open.
/// The tables hold the writes up to the sequence number `in_tables`.
///
/// # Errors
/// `Corruption` when something is missing that was synced.
pub(super) fn repair(directory: &Path, in_tables: u64, logger: &Logger) -> Result<()> {
    let io_error = |error| Engine::Log.file_error("open", directory, error);
    let log = Log::find(directory).map_err(io_error)?;
    if log.files.is_empty() && is_made(directory).map_err(io_error)? {
        let cause = format!("{} holds a database and not one file of its write-ahead log (*.log)", directory.display());
        return Err(corruption(cause));
    }
    if let Some(cause) = reach::missing(directory, &log).map_err(io_error)? {
        return Err(corruption(cause));
    }
    let (scan, begins) = log.read(in_tables).map_err(io_error)?;
    let end = scan.end();
    if let End::Damaged { place, what } = end {
        let file = begins.partition_point(|begin| *begin <= place) - 1;
        let path = log.files[file].1.display();
        let place = place - begins[file];
        return Err(corruption(format!("{path}, byte {place}: {what}")));
    }
    if let Some(cause) = reach::missing_writes(directory, &log, scan.complete_to()) {
        return Err(corruption(cause));
    }
    // Behind all checks: a start that refuses changes nothing.
    reach::migrate(directory).map_err(io_error)?;
    if let End::Unfinished { place } = end {
        reach::forget(directory).map_err(io_error)?;
        log.cut(&begins, place).map_err(io_error)?;
        // Zeros alone are no write (D21). They go too: a file of only zeros before the next one would count as damage.
        if let bytes @ 1.. = scan.data_end().saturating_sub(place) {
            slog::warn!(logger, "an unfinished write was cut off the log engine's log"; "bytes" => bytes);
        }
    }
    // A process that was killed leaves writes that are in the machine's memory alone. RocksDB replays them and never
    // syncs these files again, so that another power cut could bring the files back with gaps in front of synced
    // writes.
    log.files.iter().try_for_each(|(_, path)| File::open(path)?.sync_all()).map_err(io_error)
}

/// The files of a log and their numbers, the oldest first.
struct Log {
    files: Vec<(u64, PathBuf)>,
}

impl Log {
    fn find(directory: &Path) -> io::Result<Self> {
        let mut files = Vec::new();
        for file in directory.read_dir()? {
            let path = file?.path();
            let number = path.file_stem().and_then(|stem| stem.to_str()?.parse::<u64>().ok());
            if let (Some(number), Some("log")) = (number, path.extension().and_then(|extension| extension.to_str())) {
                files.push((number, path));
            }
        }
        files.sort();
        Ok(Self { files })
    }

    /// The finished scan, and the place at which each file begins.
    fn read(&self, in_tables: u64) -> io::Result<(Scan, Vec<u64>)> {
        let mut scan = Scan::behind(in_tables);
        let mut begins = Vec::with_capacity(self.files.len());
        for (_, path) in &self.files {
            begins.push(scan.place());
            for_each_block(path, |block| scan.block(block))?;
            scan.end_file();
        }
        Ok((scan, begins))
    }

    /// Cuts the log at a place. The newest file comes first: when the cut is interrupted, the gap is still there, and
    /// the next start makes the same cut again.
    fn cut(&self, begins: &[u64], place: u64) -> io::Result<()> {
        for ((_, path), begin) in self.files.iter().zip(begins).rev() {
            let file = File::options().write(true).open(path)?;
            let length = file.metadata()?.len();
            let wanted = place.saturating_sub(*begin);
            if length > wanted {
                file.set_len(wanted)?;
                file.sync_all()?;
            }
            if *begin <= place {
                break;
            }
        }
        Ok(())
    }
}
