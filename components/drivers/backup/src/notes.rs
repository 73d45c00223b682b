//! The notes of an unfinished backup: its header and its finished entries. A later run goes on behind them (K21).

use std::io;
use std::time::Duration;

use futures::lock::Mutex;
use serde::{Deserialize, Serialize};
use types::{ClusterId, Instant, KeyRange, Timestamp};

use crate::cluster::{ClusterAccess, retry};
use crate::error::{BackupError, Result};
use crate::folder::{Folder, damaged, exists, failed, names};
use crate::frame::{self, Fault};
use crate::manifest::{self, Entry, Header, HeaderLine, Manifest};

/// A note is written when the unnoted entries are one in so many of the noted ones. So a backup of any size has some
/// hundred notes, and a kill loses little.
const UNNOTED_SHARE: usize = 64;
/// A raw backup that has stood still for longer is too old to be finished.
const RAW_PAUSE: Duration = Duration::from_secs(24 * 3600);
/// Each run numbers its chunks from a multiple of this, so it never meets a file of an earlier run.
const CHUNKS_OF_A_RUN: u64 = 10_000_000;

const NOTE: &str = "unfinished-";

#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
struct FirstLine {
    format: String,
    version: u64,
    cluster: u64,
    birth: u64,
    noted_ms: u64,
    backup: HeaderLine,
}

fn file_of(number: u64) -> String {
    format!("{NOTE}{number:06}.jsonl")
}

/// Writes the notes of one run.
pub(crate) struct Notes<'a> {
    cluster: &'a ClusterAccess,
    folder: &'a dyn Folder,
    /// The cluster's id and birth.
    origin: (u64, u64),
    /// The start of this run: the time of day in milliseconds, and by the cluster's clock.
    began: (u64, Instant),
    /// The notes of earlier runs.
    earlier: u64,
    /// The work of earlier runs, until this run takes it. Its entries have gaps.
    pub(crate) work: Option<Manifest>,
    state: Mutex<State>,
}

struct State {
    notes: u64,
    noted: usize,
    unnoted: Vec<Entry>,
}

impl<'a> Notes<'a> {
    /// Reads the notes of earlier runs, if there are any.
    ///
    /// # Errors
    /// `NotEmpty` if they are of another cluster or range, or too old.
    pub(crate) async fn open(
        cluster: &'a ClusterAccess,
        folder: &'a dyn Folder,
        id: ClusterId,
        range: &KeyRange,
        now_ms: u64,
    ) -> Result<Self> {
        let birth = match &cluster.transactions {
            Some(client) => retry(|| client.birth()).await?,
            None => Timestamp::ZERO,
        };
        let origin = (id.0, birth.get());
        let mut work = None::<Manifest>;
        let mut notes = 0;
        let mut noted_ms = now_ms;
        while let Some(text) = frame::read(folder, &file_of(notes)).await? {
            let (first, header, entries) = decode(&text).map_err(|fault| fault.at(folder, &file_of(notes)))?;
            if (first.cluster, first.birth) != origin || header.kind != cluster.kind() || header.range != *range {
                return Err(cannot_go_on(folder, "is of another cluster or range"));
            }
            let work = work.get_or_insert(Manifest { header: header.clone(), needs: Vec::new(), entries: Vec::new() });
            work.entries.extend(entries);
            if work.header != header || work.entries.len() > 4 * frame::MAX_ENTRIES {
                return Err(damaged(folder, &file_of(notes), "it does not continue the note before".to_owned()));
            }
            (notes, noted_ms) = (notes + 1, first.noted_ms);
        }
        if cluster.transactions.is_none() && Duration::from_millis(now_ms.saturating_sub(noted_ms)) > RAW_PAUSE {
            return Err(cannot_go_on(folder, "has stood still for more than a day"));
        }
        let noted = work.as_ref().map_or(0, |work| work.entries.len());
        let state = Mutex::new(State { notes, noted, unnoted: Vec::new() });
        Ok(Self { cluster, folder, origin, began: (now_ms, cluster.regions.now()), earlier: notes, work, state })
    }

    pub(crate) fn first_chunk(&self) -> u64 {
        self.earlier * CHUNKS_OF_A_RUN
    }

    /// Must come before the run's first chunk: this note's number tells the runs apart.
    pub(crate) async fn begin(&self, header: &Header) -> Result<()> {
        let mut state = self.state.lock().await;
        self.write(header, &mut state).await
    }

    /// These entries are durable and read back. They stay in one note, because a raw region is done only as a whole.
    pub(crate) async fn add(&self, header: &Header, entries: &[Entry]) -> Result<()> {
        let mut state = self.state.lock().await;
        state.unnoted.extend_from_slice(entries);
        let is_due =
            entries.iter().any(|entry| entry.chunk.is_some()) && state.unnoted.len() >= state.noted / UNNOTED_SHARE;
        if is_due { self.write(header, &mut state).await } else { Ok(()) }
    }

    async fn write(&self, header: &Header, state: &mut State) -> Result<()> {
        let first = FirstLine {
            format: frame::FORMAT.to_owned(),
            version: 1,
            cluster: self.origin.0,
            birth: self.origin.1,
            noted_ms: self.began.0 + self.cluster.regions.now().since(self.began.1).as_millis() as u64,
            backup: header.line(&[]),
        };
        let file = file_of(state.notes);
        let text = frame::encode(&first, state.unnoted.iter().map(Entry::line));
        self.folder.put(&file, text.into()).await.map_err(|error| match error.kind() {
            io::ErrorKind::AlreadyExists => cannot_go_on(self.folder, "goes on in another process"),
            _ => failed(self.folder, &file, &error),
        })?;
        *state = State { notes: state.notes + 1, noted: state.noted + state.unnoted.len(), unnoted: Vec::new() };
        Ok(())
    }

    /// Removes the notes, and the files that earlier runs have left unnoted. A folder may forbid that, and the backup
    /// is whole all the same.
    pub(crate) async fn remove(self, whole: &Manifest) {
        let mut files = Vec::from_iter((0..self.state.into_inner().notes).map(file_of));
        if self.earlier > 0 {
            let id = whole.header.id;
            let chunks = whole.entries.iter().flat_map(|entry| entry.chunk.iter().chain(&entry.ends));
            let mut needed = Vec::from_iter(chunks.map(|chunk| chunk.file(id)));
            needed.sort();
            let prefix = frame::id_text(id) + "-";
            let is_left = |name: &String| {
                name.starts_with(&prefix) && needed.binary_search(name).is_err() || name.starts_with(NOTE)
            };
            files.extend(names(self.folder).await.unwrap_or_default().into_iter().filter(is_left));
        }
        files.sort();
        files.dedup();
        for file in files {
            if self.folder.remove(&file).await.is_err() {
                return;
            }
        }
    }
}

fn decode(text: &[u8]) -> std::result::Result<(FirstLine, Header, Vec<Entry>), Fault> {
    let (first, others) = frame::decode(text)?;
    let (first, header) =
        first.parse(|first: FirstLine| manifest::header(first.backup.clone()).map(|(header, _)| (first, header)))?;
    Ok((first, header, others.map(|line| line.parse(manifest::entry)).collect::<std::result::Result<_, _>>()?))
}

/// Whether a folder has the notes of a backup that is not whole.
pub(crate) async fn is_unfinished(folder: &dyn Folder) -> Result<bool> {
    Ok(!exists(folder, manifest::FILE).await? && exists(folder, &file_of(0)).await?)
}

/// An unfinished backup has no copy from which a damaged file could come again, so it needs another way out.
pub(crate) fn of_earlier_run(folder: &dyn Folder, error: BackupError) -> BackupError {
    match error {
        BackupError::Damaged { file, cause } => cannot_go_on(folder, &format!("cannot use {file} ({cause})")),
        other => other,
    }
}

pub(crate) fn cannot_go_on(folder: &dyn Folder, cause: &str) -> BackupError {
    BackupError::NotEmpty(format!("{}, whose unfinished backup {cause},", folder.name()))
}
