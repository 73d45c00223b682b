//! Writes the segments of one generation of a log backup from a watch. Its hold, a service GC safe point, follows the
//! written segments (K13, K14).

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use txn::Client;
use txn::watch::{Batch, ByteWatch, Hold, Order, Start, WatchError, WatchOptions};
use types::{ClusterId, Instant, Timestamp};

use crate::chunk::ChunkWriter;
use crate::cluster::{Failure, retry};
use crate::error::BackupError;
use crate::folder::{Folder, damaged, exists, failed, path};
use crate::following::{FollowEvent, FollowOptions};
use crate::generation::name_of;
use crate::manifest;
use crate::segment::{self, Segment, hold_name};

/// A single run ends with an error when the watch is stuck for so long. Otherwise the runs of a timer would pile up.
const MAX_STALL: Duration = Duration::from_secs(300);

/// A generation with this file has missed a change, and no run may continue it. The file has the cause.
pub(crate) const ENDED_FILE: &str = "ended.txt";

/// Why a chain does not go on.
pub(crate) enum Stop {
    /// The cluster cannot give the changes behind the last segment. Only a new base helps.
    Broken(String),
    Failed(BackupError),
}

impl From<BackupError> for Stop {
    fn from(error: BackupError) -> Self {
        Self::Failed(error)
    }
}

impl From<WatchError> for Stop {
    fn from(error: WatchError) -> Self {
        match error {
            WatchError::HistoryGone { .. } | WatchError::LateVersion { .. } => Self::Broken(error.to_string()),
            WatchError::Failed(error) => Self::Failed(Failure::from(error).into()),
            WatchError::HoldRemoved { .. } => Self::Failed(BackupError::Usage(error.to_string())),
            WatchError::NeedsUpgrade { .. } => Self::Failed(BackupError::NotServed(error.to_string())),
            _ => Self::Failed(BackupError::Refused(error.to_string())),
        }
    }
}

impl From<Stop> for BackupError {
    fn from(stop: Stop) -> Self {
        match stop {
            Stop::Broken(cause) => Self::NotServed(cause),
            Stop::Failed(error) => error,
        }
    }
}

/// The cluster that is followed.
#[derive(Clone, Copy)]
pub(crate) struct Followed<'a> {
    pub(crate) client: &'a Client,
    pub(crate) id: ClusterId,
    pub(crate) options: &'a FollowOptions,
    /// Gives a number that no other follower gets.
    pub(crate) new_id: &'a (dyn Fn() -> u64 + Sync),
    /// The number of segments that this run has written.
    pub(crate) written: &'a AtomicU64,
    /// The hold that this run has set or found.
    pub(crate) seen_hold: &'a Mutex<Option<SeenHold>>,
}

/// A hold that the coordinator had. If it is gone in the same era, somebody has removed it.
#[derive(Clone, Copy)]
pub(crate) struct SeenHold {
    number: u64,
    era: Era,
}

/// The cluster's birth, and the epoch of its role. One of them changes when the coordinator drops all holds: with the
/// loss of its records, and when a standby takes over.
type Era = (Timestamp, Timestamp);

impl Followed<'_> {
    pub(crate) async fn watch(&self, start: Start) -> Result<ByteWatch, Stop> {
        let options = WatchOptions::default().order(Order::Cheapest);
        Ok(self.client.relying_on_hold().watch(self.id, self.options.base.range.clone(), start, options).await?)
    }

    /// Moves the hold with this number, and gives it its whole time again. Fails if somebody has removed it.
    async fn move_hold(&self, number: u64, at: Timestamp) -> Result<(), Stop> {
        let hold = Hold::new(hold_name(number, self.options.once)).lasting(self.options.hold);
        let lasts_until = if self.has_seen_hold(number) { Timestamp::MAX } else { Timestamp::ZERO };
        match self.client.renew_hold(&hold, at, lasts_until).await {
            // A single run beside a follower replaces the follower's hold by its own, and the other way round.
            Err(WatchError::HoldRemoved { .. }) if self.has_other_kind_of_hold(number).await? => {
                self.client.set_hold(&hold, at).await?;
            }
            renewed => drop(renewed?),
        }
        self.note_hold(number).await
    }

    fn has_seen_hold(&self, number: u64) -> bool {
        self.seen_hold.lock().is_some_and(|seen| seen.number == number)
    }

    async fn note_hold(&self, number: u64) -> Result<(), Stop> {
        if !self.has_seen_hold(number) {
            let era = self.era().await?;
            *self.seen_hold.lock() = Some(SeenHold { number, era });
        }
        Ok(())
    }

    async fn era(&self) -> Result<Era, WatchError> {
        Ok((self.client.birth().await?, self.client.safe_points().await?.role.epoch))
    }

    /// Fails if somebody has removed the hold. A follower that is stuck moves no hold, so it must ask. GC also takes
    /// the history soon after a removal, and the follower must not answer that with a new base and a new hold.
    pub(crate) async fn check_hold(&self) -> Result<(), Stop> {
        let Some(seen) = *self.seen_hold.lock() else { return Ok(()) };
        let name = hold_name(seen.number, self.options.once);
        let is_gone =
            self.client.has_hold(&name).await? == Some(false) && !self.has_other_kind_of_hold(seen.number).await?;
        let era = self.era().await?;
        if is_gone && era == seen.era {
            return Err(WatchError::HoldRemoved { name }.into());
        }
        *self.seen_hold.lock() = (!is_gone).then_some(SeenHold { era, ..seen });
        Ok(())
    }

    async fn has_other_kind_of_hold(&self, number: u64) -> Result<bool, Stop> {
        Ok(self.client.has_hold(&hold_name(number, !self.options.once)).await? == Some(true))
    }

    /// Makes sure that a generation that is resumed has a hold. An existing one is not renewed: a follower whose folder
    /// is full resumes again and again, and would keep the cluster's old versions for ever (K14).
    pub(crate) async fn take_up_hold(&self, last: &Segment) -> Result<(), Stop> {
        if self.client.has_hold(&hold_name(last.origin.hold, self.options.once)).await? != Some(true) {
            return self.move_hold(last.origin.hold, last.resolved).await;
        }
        self.note_hold(last.origin.hold).await
    }

    /// The next batch of a watch that is not stuck.
    pub(crate) async fn next(&self, watch: &mut ByteWatch) -> Result<Batch, Stop> {
        let began = self.now();
        let mut told = None;
        loop {
            let batch = watch.next().await.expect("a watch ends only after an error")?;
            if batch.misses_range_deletes && !self.options.base.allow_range_deletes {
                let store = watch.handle().destroying_store().map_or("a store".to_owned(), |id| format!("store {id}"));
                let problem = format!(
                    "the range deletes of {store} leave no trace, so their keys would return in a restore: set \
                     txn.range-deletes = \"versions\" at all stores, or allow range deletes if no client sends any"
                );
                // A follower that runs waits for the correction of a store that has come later.
                return Err(if self.has_written() {
                    Stop::Broken(problem)
                } else {
                    BackupError::Usage(problem).into()
                });
            }
            let Some(stall) = batch.stall.as_ref().map(ToString::to_string) else { return Ok(batch) };
            if self.options.once && self.now().since(began) > MAX_STALL {
                return Err(BackupError::NotServed(stall).into());
            } else if self.now().since(began) > self.options.period && told.as_ref() != Some(&stall) {
                self.options.tell(FollowEvent::Trouble(format!("the backup waits: {stall}")));
                told = Some(stall);
            }
        }
    }

    /// Whether the folder and the cluster have ever taken this run's work.
    pub(crate) fn has_written(&self) -> bool {
        self.written.load(Ordering::Relaxed) > 0
    }

    fn now(&self) -> Instant {
        self.client.host().now()
    }
}

/// The end of a generation.
pub(crate) struct Chain<'a> {
    pub(crate) followed: Followed<'a>,
    pub(crate) number: u32,
    pub(crate) folder: Box<dyn Folder>,
    /// It gives the changes behind the last segment.
    pub(crate) watch: ByteWatch,
    pub(crate) last: Segment,
    /// The timestamp of the base, once the base is whole.
    pub(crate) base: Option<Timestamp>,
}

impl Chain<'_> {
    /// The name of the generation's folder.
    pub(crate) fn name(&self) -> String {
        name_of(self.number)
    }

    /// Writes segments until the last one ends at a mark that is enough.
    pub(crate) async fn follow(&mut self, is_enough: &(dyn Fn(Timestamp) -> bool + Sync)) -> Result<(), Stop> {
        let options = self.followed.options;
        // The time of the writes counts too, or the backup would be further behind than one period and one write.
        let mut due = self.followed.now() + options.period;
        while !is_enough(self.last.resolved) {
            let mut segment = self.write_chunks(due, is_enough).await;
            if segment.is_ok() && self.may_have_parts().await? {
                segment = Err(Stop::Broken("this standby has had a part of a transaction".to_owned()));
            }
            if let Err(Stop::Broken(cause) | Stop::Failed(BackupError::Usage(cause))) = &segment {
                // A new watch might not meet the cause again. If this fails, the next base ends the generation.
                drop(self.folder.put(ENDED_FILE, format!("{cause}\n").into()).await);
            }
            let segment = segment?;
            due = self.followed.now() + options.period;
            write_manifest(&*self.folder, &segment, self.followed).await?;
            self.check_earlier_files().await?;
            let changes = segment.chunks.iter().map(|chunk| chunk.pairs).sum();
            self.last = segment;
            // After the manifest: a crash in between would let the safe point pass changes that are not saved (K14).
            match self.hold(self.last.resolved).await {
                Err(Stop::Failed(error)) if !options.once && !matches!(error, BackupError::Usage(_)) => {
                    options.tell(FollowEvent::Trouble(format!("the hold was not moved: {error}")));
                }
                moved => moved?,
            }
            if self.base.is_some() {
                options.tell(FollowEvent::Saved { generation: self.name(), until: self.last.resolved, changes });
            }
        }
        Ok(())
    }

    /// Ask behind the segment's mark: a replicator reports a part before it writes one (M10).
    async fn may_have_parts(&mut self) -> Result<bool, BackupError> {
        let client = self.followed.client;
        Ok(retry(|| client.safe_points()).await?.role.consistent_from > self.last.resolved)
    }

    /// A put makes a folder anew that was moved or deleted, and a segment is of no use without the earlier files (K13).
    async fn check_earlier_files(&mut self) -> Result<(), Stop> {
        let base = self.base.map(|_| manifest::FILE.to_owned());
        for file in base.into_iter().chain([segment::file_of(self.last.number)]) {
            if !exists(&*self.folder, &file).await? {
                return Err(Stop::Broken(format!("{} is gone", path(&*self.folder, &file))));
            }
        }
        Ok(())
    }

    /// Keeps the cluster's history from a timestamp on. A generation without a base has a barrier instead.
    pub(crate) async fn hold(&mut self, at: Timestamp) -> Result<(), Stop> {
        if self.base.is_some() {
            self.followed.move_hold(self.last.origin.hold, at).await?;
        }
        Ok(())
    }

    /// Writes the changes up to the first new mark that is due or enough.
    async fn write_chunks(
        &mut self,
        due: Instant,
        is_enough: &(dyn Fn(Timestamp) -> bool + Sync),
    ) -> Result<Segment, Stop> {
        let followed = self.followed;
        let mut segment = Segment { has_base: self.base.is_some(), ..self.last.next((followed.new_id)()) };
        let mut open = ChunkWriter::default();
        loop {
            let batch = followed.next(&mut self.watch).await?;
            for change in &batch.changes {
                segment::add(&mut open, &change.key, change.commit, change.value.as_deref());
                if open.len() >= followed.options.chunk_bytes {
                    close(&*self.folder, &mut segment, &mut open).await?;
                }
            }
            let is_last = |mark: &Timestamp| *mark > segment.after && (followed.now() >= due || is_enough(*mark));
            if let Some(mark) = batch.resolved.filter(is_last) {
                segment.resolved = mark;
                close(&*self.folder, &mut segment, &mut open).await?;
                return Ok(segment);
            }
        }
    }
}

async fn close(folder: &dyn Folder, segment: &mut Segment, open: &mut ChunkWriter) -> Result<(), BackupError> {
    if open.len() > 0 {
        let number = segment.chunks.len() as u64;
        segment.chunks.push(std::mem::take(open).write(folder, segment.id, number).await?);
    }
    Ok(())
}

/// Reads the chunks back, writes the manifest, and reads that back too.
pub(crate) async fn write_manifest(
    folder: &dyn Folder,
    segment: &Segment,
    followed: Followed<'_>,
) -> Result<(), BackupError> {
    for chunk in &segment.chunks {
        segment.read_chunk(folder, chunk, &followed.options.base.range).await?;
    }
    let file = segment::file_of(segment.number);
    folder.put(&file, Bytes::from(segment.encode())).await.map_err(|error| match error.kind() {
        io::ErrorKind::AlreadyExists => BackupError::OtherFollower(path(folder, &file)),
        _ => failed(folder, &file, &error),
    })?;
    if Segment::read(folder, segment.number).await? != *segment {
        return Err(damaged(folder, &file, "it differs from the file that was written".to_owned()));
    }
    followed.written.fetch_add(1, Ordering::Relaxed);
    Ok(())
}
