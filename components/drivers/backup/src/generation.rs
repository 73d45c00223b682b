//! The generations in a folder: each is a base and its segments, in a folder of its own (K12).

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::time::Duration;

use futures::TryStreamExt;
use layer::in_parallel;
use types::Timestamp;

use crate::error::{BackupError, Result};
use crate::folder::{Folder, REQUESTS, child, failed, missing, names, path};
use crate::lineage::Lineage;
use crate::manifest::{self, Header, Manifest};
use crate::segment::{self, Segment};

/// So long after a recovery, a restore needs a time.
const RECENT_RECOVERY: Duration = Duration::from_secs(7 * 24 * 3600);

/// A generation, or a single backup. Only its first and last manifests were read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Generation {
    /// Its folder within the listed folder; empty for the listed folder itself.
    pub name: String,
    /// Its base; `None` while the base is not whole.
    pub base: Option<Header>,
    /// A file that is missing, damaged or unreadable. The times in front of the damage can be restored.
    pub damage: Option<BackupError>,
    /// Whether the cluster was recovered between the generation before and this one, and so may have lost writes.
    pub follows_recovery: bool,
    pub(crate) lineage: Option<Lineage>,
    /// The number in its name; 0 for the listed folder itself.
    pub(crate) number: u32,
    /// The last segment in front of the damage.
    pub(crate) last: Option<Segment>,
}

impl Generation {
    /// The timestamps that can be restored. `None` without a base, and for a raw backup.
    pub fn span(&self) -> Option<RangeInclusive<Timestamp>> {
        span(self.base.as_ref()?, self.last.as_ref())
    }

    /// The names of the folder's hold: for a follower that stays, and for single runs. `None` for a backup without a
    /// follower.
    pub fn holds(&self) -> Option<[String; 2]> {
        let id = self.last.as_ref()?.origin.hold;
        Some([false, true].map(|once| segment::hold_name(id, once)))
    }

    /// Whether release 0.3 has begun this generation. Its segments may lack commits.
    pub fn may_have_gaps(&self) -> bool {
        self.base.is_some() && self.last.is_some() && self.damage.is_none() && self.lineage.is_none()
    }

    /// Whether a recovery lies between an earlier generation and this one.
    fn has_recovery_after(&self, earlier: &Self) -> bool {
        let recoveries = |generation: &Self| generation.lineage.unwrap_or_default().recoveries;
        let has_gap = earlier.span().zip(self.span()).is_some_and(|(earlier, own)| earlier.end() < own.start());
        has_gap && recoveries(self) > recoveries(earlier)
    }

    /// Whether the base is still being made, or was interrupted.
    pub fn is_unfinished(&self) -> bool {
        self.base.is_none() && self.damage.is_none()
    }

    async fn read(folder: &dyn Folder, name: String, number: u32) -> Result<Self> {
        let mut generation =
            Self { name, number, base: None, damage: None, follows_recovery: false, lineage: None, last: None };
        let filled = generation.fill(folder).await;
        match filled {
            Err(damage) if generation.is_damage(&damage) => Ok(Self { damage: Some(damage), ..generation }),
            // The other generations do not need this one.
            Err(error @ BackupError::Io { .. }) if number > 0 => Ok(Self { damage: Some(error), ..generation }),
            outcome => outcome.map(|()| generation),
        }
    }

    /// A key that has opened another file of the generation is not wrong, so the start of this file is damaged.
    fn is_damage(&self, error: &BackupError) -> bool {
        match error {
            BackupError::Damaged { .. } => true,
            BackupError::Key { .. } => self.base.is_some() || self.last.is_some(),
            _ => false,
        }
    }

    async fn fill(&mut self, folder: &dyn Folder) -> Result<()> {
        // Before the base is read: a follower may finish the base, and say so in a segment, between the two looks.
        let numbers = segment_numbers(folder).await?;
        let base = Manifest::read(folder).await;
        self.base = base.as_ref().ok().and_then(|base| Some(base.as_ref()?.header.clone()));
        let gap = (0_u64..).find(|number| !numbers.contains(number)).expect("the set is finite");
        let mut intact: Result<()> = Ok(());
        for number in (0..gap).rev() {
            let segment = Segment::read(folder, number).await;
            match segment {
                Err(damage) if self.is_damage(&damage) => intact = Err(damage),
                last => {
                    self.last = Some(last?);
                    break;
                }
            }
        }
        self.lineage = Lineage::read(folder).await?;
        intact?;
        match base? {
            None if self.last.as_ref().is_some_and(|last| last.has_base) => Err(missing(folder, manifest::FILE)),
            Some(base) if base.has_segments() && (gap == 0 || gap < numbers.len() as u64) => {
                Err(missing(folder, &segment::file_of(gap)))
            }
            _ => Ok(()),
        }
    }

    /// Removes all files. After an interruption the rest counts as unfinished.
    pub(crate) async fn remove(root: &dyn Folder, name: &str) -> Result<()> {
        let folder = &*child(root, name)?;
        let remove =
            |file: String| async move { folder.remove(&file).await.map_err(|error| failed(folder, &file, &error)) };
        // These two go first, so that no restore begins with a generation that loses its files.
        remove(manifest::FILE.to_owned()).await?;
        remove(segment::file_of(0)).await?;
        in_parallel(REQUESTS, names(folder).await?.into_iter().map(remove)).try_collect::<()>().await?;
        root.remove(name).await.map_err(|error| failed(root, name, &error))
    }
}

/// The timestamps that a base and its segments up to `last` can restore.
pub(crate) fn span(base: &Header, last: Option<&Segment>) -> Option<RangeInclusive<Timestamp>> {
    let first = base.timestamp?;
    Some(first..=last.map_or(first, |last| last.resolved.max(first)))
}

pub(crate) fn name_of(number: u32) -> String {
    format!("generation-{number:06}")
}

/// The numbers of the generations among the names in a folder.
pub(crate) fn numbers_in(names: &[String]) -> BTreeSet<u32> {
    let number =
        |name: &String| name.strip_prefix("generation-")?.parse().ok().filter(|number| name_of(*number) == *name);
    names.iter().filter_map(number).collect()
}

/// A later generation with a whole base.
pub(crate) async fn whole_behind(folder: &dyn Folder, number: u32) -> Result<Option<String>> {
    let mut later = numbers_in(&names(folder).await?).split_off(&number.saturating_add(1));
    while let Some(number) = later.pop_last() {
        let name = name_of(number);
        let size = child(folder, &name)?.size(manifest::FILE).await;
        if size.is_ok() {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

pub(crate) async fn segment_numbers(folder: &dyn Folder) -> Result<BTreeSet<u64>> {
    Ok(names(folder).await?.iter().filter_map(|file| segment::number_of(file)).collect())
}

/// The generations that a follower has written into a folder, the oldest first. The folder of one backup or generation
/// gives this one.
///
/// # Errors
/// `NoBackup` if there is none; `Key`, `Newer` or `Io`.
pub async fn list(folder: &dyn Folder) -> Result<Vec<Generation>> {
    let mut generations = Vec::<Generation>::new();
    for number in numbers_in(&names(folder).await?) {
        let name = name_of(number);
        let mut generation = Generation::read(&*child(folder, &name)?, name, number).await?;
        let earlier = generations.iter().rfind(|earlier| earlier.base.is_some());
        generation.follows_recovery = earlier.is_some_and(|earlier| generation.has_recovery_after(earlier));
        generations.push(generation);
    }
    if generations.is_empty() {
        generations.push(Generation::read(folder, String::new(), 0).await?);
        generations.retain(|itself| !itself.is_unfinished() || itself.last.is_some());
    }
    if generations.is_empty() { Err(BackupError::NoBackup(path(folder, manifest::FILE))) } else { Ok(generations) }
}

/// The last timestamp before a recovery, if the backup ends soon after that recovery (K18).
pub(crate) fn before_recovery(generations: &[Generation]) -> Option<Timestamp> {
    let (before, after) = generations.split_at(generations.iter().rposition(|one| one.follows_recovery)?);
    let end = |generations: &[Generation]| generations.iter().rev().find_map(Generation::span).map(|span| *span.end());
    let is_recent = end(after)?.since(*after[0].span()?.start()) < RECENT_RECOVERY;
    end(before).filter(|_| is_recent)
}

/// The newest generation that has a timestamp, or the newest of all.
pub(crate) fn choose(folder: &dyn Folder, generations: &[Generation], at: Option<Timestamp>) -> Result<String> {
    let mut finished = generations.iter().rev().filter(|generation| !generation.is_unfinished());
    let Some(at) = at else {
        let newest = finished.next().ok_or_else(|| BackupError::NoBackup(path(folder, manifest::FILE)))?;
        return newest.damage.clone().map_or_else(|| Ok(newest.name.clone()), Err);
    };
    if let Some(generation) = finished.clone().find(|one| one.span().is_some_and(|span| span.contains(&at))) {
        return Ok(generation.name.clone());
    }
    let before = finished.find(|one| one.span().is_none_or(|span| *span.start() <= at));
    let spans = generations.iter().filter_map(Generation::span).collect();
    Err(before.and_then(|generation| generation.damage.clone()).unwrap_or(BackupError::NotCovered { at, spans }))
}
