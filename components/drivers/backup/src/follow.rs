//! Keeps a backup close behind its cluster: goes on with the newest generation, begins new ones, and removes old ones
//! (K12).
//!
//! All that a follower knows is in its folder. So after an error it begins again as after a crash.

use std::pin::pin;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, Either, join, select, try_join};
use parking_lot::Mutex;
use txn::LongRead;
use txn::watch::{Hold, Start};
use types::seed::Seed;
use types::{ClusterId, Instant, Timestamp};

use crate::chain::{Chain, ENDED_FILE, Followed, Stop, write_manifest};
use crate::cluster::{ClusterAccess, retry};
use crate::create::{Run, write_base};
use crate::error::{BackupError, Result};
use crate::folder::{Folder, child, exists, failed, names, path};
use crate::following::{FollowEvent, FollowOptions};
use crate::frame::Need;
use crate::generation::{self, Generation};
use crate::lineage::Lineage;
use crate::segment::{Origin, Segment, hold_name};

/// The pause after an error.
const PAUSE: Duration = Duration::from_secs(2);
/// The pause after a new base has failed beside a generation that goes on.
const RENEWAL_PAUSE: Duration = Duration::from_secs(600);
/// A follower ends at so many files of other followers in a row. One may be the late write of an earlier run.
const COLLISIONS_OF_NEWCOMER: usize = 2;
/// The same for a follower that has written. It outlasts single runs that people start beside it.
const COLLISIONS: usize = 10;

/// Keeps the backup in a folder close behind a transactional cluster. With [`once`](FollowOptions::once) it returns the
/// timestamp up to which the backup can be restored. Otherwise it runs until it is dropped, which is safe at any
/// moment.
///
/// # Errors
/// `Usage`, `NotEmpty`, `Key`, `Newer` and `OtherFollower`. Without `once`, a folder or a cluster that refuses is an
/// error only at the start, and a cluster that does not answer is none. The error is `Usage` too if somebody has
/// removed the follower's hold.
pub fn follow<'a>(
    cluster: &'a ClusterAccess,
    id: ClusterId,
    folder: &'a dyn Folder,
    options: &'a FollowOptions,
    run: Run,
) -> BoxFuture<'a, Result<Timestamp>> {
    Box::pin(run_and_repeat(cluster, id, folder, options, run))
}

async fn run_and_repeat(
    cluster: &ClusterAccess,
    id: ClusterId,
    folder: &dyn Folder,
    options: &FollowOptions,
    run: Run,
) -> Result<Timestamp> {
    options.check()?;
    options.base.check(cluster)?;
    let ids = AtomicU64::new(0);
    let new_id = || Seed(run.id).hash(&[ids.fetch_add(1, Ordering::Relaxed)]);
    let written = AtomicU64::new(0);
    let seen_hold = Mutex::new(None);
    let followed =
        Followed { client: cluster.client()?, id, options, new_id: &new_id, written: &written, seen_hold: &seen_hold };
    let began = cluster.regions.now();
    let follower =
        Follower { cluster, followed, folder, run, began, hold: OnceLock::new(), has_record: AtomicBool::new(false) };
    let mut collisions = 0;
    loop {
        let written_before = written.load(Ordering::Relaxed);
        let error = match follower.run().await {
            Err(error) if !options.once => error,
            outcome => return outcome,
        };
        if written.load(Ordering::Relaxed) > written_before {
            collisions = 0;
        }
        collisions += usize::from(matches!(error, BackupError::OtherFollower(_)));
        let goes_on = match &error {
            BackupError::NotServed(_) => true,
            BackupError::Io { .. } | BackupError::Damaged { .. } | BackupError::Refused(_) => followed.has_written(),
            BackupError::OtherFollower(_) => {
                collisions < if followed.has_written() { COLLISIONS } else { COLLISIONS_OF_NEWCOMER }
            }
            _ => false,
        };
        if !goes_on {
            return Err(error);
        }
        options.tell(FollowEvent::Trouble(format!("the follower begins again: {error}")));
        cluster.regions.sleep(PAUSE).await;
    }
}

struct Follower<'a> {
    cluster: &'a ClusterAccess,
    followed: Followed<'a>,
    folder: &'a dyn Folder,
    run: Run,
    /// The start of the run.
    began: Instant,
    /// The number of this run's first hold. A folder that has lost its files gets it again, so no hold is left behind.
    hold: OnceLock<u64>,
    /// Whether a first base has left a hold.
    has_record: AtomicBool,
}

impl<'a> Follower<'a> {
    async fn run(&self) -> Result<Timestamp> {
        let Followed { client, options, .. } = self.followed;
        // This comes first, because the folder may be out of reach.
        self.followed.check_hold().await?;
        let generations = self.generations().await?;
        let called = retry(|| client.timestamp()).await?;
        let inherited = generations.iter().rev().find_map(|generation| Some(generation.last.as_ref()?.origin.hold));
        let first_hold = *self.hold.get_or_init(|| inherited.unwrap_or_else(self.followed.new_id));
        let hold = inherited.unwrap_or(first_hold);
        let mut resumed = self.unless_broken(self.resume(&generations).await).await?.flatten();

        let mut earliest_renewal = Timestamp::ZERO;

        loop {
            let mut chain = match resumed.take() {
                Some(chain) => chain,
                None if inherited.is_none() && !options.once => self.begin_first(hold, called).await?,
                None => self.begin(hold).await?,
            };

            // After the hold of this run is set: the other kind of run may have kept the history until now.
            client.remove_hold(&hold_name(hold, !options.once)).await.map_err(Stop::from)?;
            let is_suspect =
                |one: &Generation| one.may_have_gaps() && one.span().map(|span| *span.start()) == chain.base;
            let base = chain.base.expect("the base is whole");
            let renewal =
                earliest_renewal.max(if generations.iter().any(is_suspect) { base } else { options.renewal(base) });
            // First up to the present: a new generation takes the hold and the next run, so the old one could not catch
            // up later.
            let goal = if options.once { called } else { called.max(renewal) };
            let (followed, ()) = join(self.follow_alone(&mut chain, goal), self.remove_old()).await;
            if self.unless_broken(followed).await?.is_none() {
                continue;
            }
            if chain.last.resolved >= renewal {
                match self.renew(&mut chain).await? {
                    Some(next) => chain = next,
                    None => earliest_renewal = chain.last.resolved.plus(RENEWAL_PAUSE.min(options.renew)),
                }
            }
            if options.once {
                return Ok(chain.last.resolved);
            }
            resumed = Some(chain);
        }
    }

    /// Two followers of one generation meet at the next segment. This finds a follower that has begun a later
    /// generation.
    async fn follow_alone(&self, chain: &mut Chain<'a>, goal: Timestamp) -> std::result::Result<(), Stop> {
        let own = chain.number;
        let other = async {
            loop {
                self.cluster.regions.sleep(self.followed.options.period).await;
                // The next segment shows a failure of the folder.
                if let Ok(Some(name)) = generation::whole_behind(self.folder, own).await {
                    return BackupError::OtherFollower(path(self.folder, &name));
                }
            }
        };
        match select(pin!(chain.follow(&|mark| mark >= goal)), pin!(other)).await {
            Either::Left((followed, _)) => followed,
            Either::Right((other, _)) => Err(other.into()),
        }
    }

    /// The folder's generations, which must be of this cluster and this range.
    async fn generations(&self) -> Result<Vec<Generation>> {
        let folder = self.folder;
        if generation::numbers_in(&names(folder).await?).is_empty() {
            let is_empty = folder.is_empty().await.map_err(|error| failed(folder, "", &error))?;
            return if is_empty { Ok(Vec::new()) } else { Err(BackupError::NotEmpty(folder.name())) };
        }
        let generations = generation::list(folder).await?;
        let birth = retry(|| self.followed.client.birth()).await?;
        for Generation { base, last, lineage, .. } in &generations {
            // A cluster can lose its birth with its coordinator's records.
            let has_other_birth = birth != Timestamp::ZERO && lineage.is_some_and(|lineage| lineage.birth != birth);
            let is_older = base.as_ref().and_then(|base| base.timestamp).is_some_and(|at| at < birth);
            let twin = (has_other_birth || is_older).then(|| "another cluster with the same id".to_owned());
            let cluster = last.as_ref().map(|last| last.origin.cluster).filter(|id| *id != self.followed.id);
            let range =
                base.as_ref().map(|base| &base.range).filter(|range| **range != self.followed.options.base.range);
            if let Some(other) =
                cluster.map(|id| format!("cluster {id}")).or(twin).or(range.map(|range| format!("the range {range}")))
            {
                return Err(BackupError::Usage(format!(
                    "{} has a backup of {other}: name a new folder",
                    folder.name()
                )));
            }
        }
        Ok(generations)
    }

    async fn unless_broken<T>(&self, outcome: std::result::Result<T, Stop>) -> Result<Option<T>> {
        match outcome {
            Err(Stop::Broken(cause)) => {
                self.followed.check_hold().await?;
                self.followed.options.tell(FollowEvent::Trouble(format!("the generation has ended: {cause}")));
                Ok(None)
            }
            outcome => Ok(Some(outcome?)),
        }
    }

    /// Goes on behind the last segment of the newest generation.
    async fn resume(&self, generations: &[Generation]) -> std::result::Result<Option<Chain<'a>>, Stop> {
        let Some(newest) = generations.iter().rfind(|generation| !generation.is_unfinished()) else { return Ok(None) };
        // Such an error may pass, and a new generation would leave a gap.
        if let Some(error @ BackupError::Io { .. }) = &newest.damage {
            return Err(error.clone().into());
        }
        let Generation { name, number, base: Some(base), last: Some(last), damage: None, lineage, .. } = newest.clone()
        else {
            return Err(Stop::Broken(
                newest.damage.as_ref().map_or("it has no segments".to_owned(), ToString::to_string),
            ));
        };
        let folder = child(self.folder, &name)?;
        let birth = retry(|| self.followed.client.birth()).await.map_err(BackupError::from)?;
        if lineage.is_some_and(|lineage| lineage.birth != birth) {
            return Err(Stop::Broken("it may be of another cluster".to_owned()));
        } else if exists(&*folder, ENDED_FILE).await? {
            return Err(Stop::Broken(format!("{} has the cause", path(&*folder, ENDED_FILE))));
        }
        self.followed.take_up_hold(&last).await?;
        let watch = self.followed.watch(Start::After(last.resolved)).await?;
        Ok(Some(Chain { followed: self.followed, number, folder, watch, last, base: base.timestamp }))
    }

    /// Begins the next generation. The old one goes on until it has reached the new base, so no time lies between the
    /// two.
    async fn renew(&self, old: &mut Chain<'a>) -> Result<Option<Chain<'a>>> {
        let options = self.followed.options;
        let end = OnceLock::new();
        let hold = old.last.origin.hold;
        let next = async {
            let next = self.begin(hold).await;
            end.get_or_init(|| next.as_ref().ok().and_then(|next| next.base));
            next
        };
        match join(next, old.follow(&|mark| end.get().is_some_and(|end| Some(mark) >= *end))).await {
            (Ok(mut next), followed) => {
                if let Err(stop) = followed {
                    options.tell(FollowEvent::Trouble(format!(
                        "{} has ended early: {}",
                        old.name(),
                        BackupError::from(stop)
                    )));
                }
                // The old generation may have moved the hold past the end of the new one.
                next.hold(next.last.resolved).await?;
                Ok(Some(next))
            }
            (Err(error), Ok(())) if !options.once => {
                // The base may be whole in spite of the error. The old generation would take it for that of another
                // follower.
                let whole = generation::whole_behind(self.folder, old.number).await?;
                if whole.is_some() {
                    return Err(error);
                }
                options
                    .tell(FollowEvent::Trouble(format!("a new base has failed, and {} goes on: {error}", old.name())));
                Ok(None)
            }
            (Err(error), _) => Err(error),
        }
    }

    /// A follower that tries its first base again leaves an expired hold, so that health reports it (K17).
    async fn begin_first(&self, hold: u64, at: Timestamp) -> Result<Chain<'a>> {
        let begun = self.begin(hold).await;
        let has_failed =
            matches!(begun, Err(BackupError::Io { .. } | BackupError::Damaged { .. })) && self.followed.has_written();
        // Only once, so that the record's age grows.
        let had_record = self.has_record.fetch_or(has_failed || begun.is_ok(), Ordering::Relaxed);
        if has_failed && !had_record {
            let record = Hold::new(hold_name(hold, false)).lasting(Duration::from_secs(1));
            drop(self.followed.client.set_hold(&record, at).await);
        }
        begun
    }

    /// Makes a generation with a whole base.
    async fn begin(&self, hold: u64) -> Result<Chain<'a>> {
        // Before the watch: the barrier keeps the history until the hold does. It goes soon after a crash, and a hold
        // would not.
        let barrier = retry(|| LongRead::begin(self.followed.client)).await?;
        // The hold would be refused too, but only after the whole base.
        barrier.check_may_hold().map_err(|error| BackupError::Refused(error.to_string()))?;
        let chain = self.begin_behind_barrier(hold).await;
        barrier.end().await;
        chain
    }

    async fn begin_behind_barrier(&self, hold: u64) -> Result<Chain<'a>> {
        let followed = self.followed;
        let mut watch = followed.watch(Start::Now).await?;
        // The first answers tell how the stores treat range deletes. The base is taken later, and so has their changes.
        let start = loop {
            let batch = followed.next(&mut watch).await?;
            if let Some(mark) = batch.resolved {
                break mark;
            }
        };
        // After the mark: a later recovery ends the watch (U12).
        let recoveries = retry(|| followed.client.recoveries(&followed.options.base.range)).await?;
        let lineage = Lineage { birth: retry(|| followed.client.birth()).await?, recoveries };
        let number = generation::numbers_in(&names(self.folder).await?).pop_last().unwrap_or(0).wrapping_add(1);
        let name = generation::name_of(number);
        let folder = child(self.folder, &name)?;
        let origin = Origin { cluster: followed.id, base: (followed.new_id)(), hold };
        let last = Segment::first(origin, start);
        write_manifest(&*folder, &last, followed).await?;
        // After the segment, which decides between two followers.
        lineage.write(&*folder).await?;
        followed.options.tell(FollowEvent::Began(name));

        let mut chain = Chain { followed, number, folder, watch, last, base: None };
        let base = OnceLock::new();
        let written = self.write_base(&mut chain, &base).await;
        chain.base = base.get().copied();
        if written.is_err() && chain.base.is_none() {
            // Each try would leave a part of a base. After a failure here, `keep` removes the rest.
            drop(Generation::remove(self.folder, &chain.name()).await);
        }
        written?;
        chain.hold(chain.last.resolved).await?;
        followed.options.tell(FollowEvent::Saved { generation: chain.name(), until: chain.last.resolved, changes: 0 });
        Ok(chain)
    }

    /// Segments are written beside the base, or the changes of a long base would outrun the stores' journals.
    async fn write_base(&self, chain: &mut Chain<'a>, whole: &OnceLock<Timestamp>) -> Result<()> {
        let options = self.followed.options;
        let folder = child(self.folder, &chain.name())?;
        let began_ms = self.run.began_ms + self.cluster.regions.now().since(self.began).as_millis() as u64;
        let run = Run { id: chain.last.origin.base, began_ms };
        let base = async {
            let base =
                write_base(self.cluster, &*folder, &options.base, run, options.chunk_bytes, vec![Need::Segments], None)
                    .await?;
            whole.get_or_init(|| base.header().timestamp.expect("the cluster is transactional"));
            Ok(())
        };
        let has_reached_base = |mark| whole.get().is_some_and(|base| mark >= *base);
        try_join(base, async { Ok(chain.follow(&has_reached_base).await?) }).await.map(drop)
    }

    /// A failure here stops no backup.
    async fn remove_old(&self) {
        let options = self.followed.options;
        let Some(keep) = options.keep else { return };
        if let Err(error) = self.remove_older_than(keep).await {
            options.tell(FollowEvent::Trouble(format!("old generations are not removed: {error}")));
        }
    }

    /// Keeps the newest whole generation that has begun before the kept time. After a pause of the follower, that one
    /// may be the only generation without a recent mistake.
    async fn remove_older_than(&self, age: Duration) -> Result<()> {
        let generations = generation::list(self.folder).await?;
        let now = retry(|| self.followed.client.timestamp()).await?;
        let has_begun_before = |one: &Generation| one.span().is_some_and(|span| now.since(*span.start()) >= age);
        let first_kept = generations.iter().rposition(|one| one.damage.is_none() && has_begun_before(one));
        for generation in &generations[..first_kept.unwrap_or(0)] {
            let event = match Generation::remove(self.folder, &generation.name).await {
                Ok(()) => FollowEvent::Removed(generation.name.clone()),
                Err(error) => FollowEvent::Trouble(format!("{} is not removed: {error}", generation.name)),
            };
            self.followed.options.tell(event);
        }
        Ok(())
    }
}
