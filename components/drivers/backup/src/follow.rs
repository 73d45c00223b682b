//! Keeps a backup close behind its cluster: goes on with the newest generation, begins new ones, and removes old ones
//! (K12).
//!
//! All that a follower knows is in its folder. So after an error it begins again as after a crash.

use std::pin::pin;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, Either, join, select, try_join};
use txn::LongRead;
use txn::watch::Start;
use types::seed::Seed;
use types::{ClusterId, Instant, Timestamp};

use crate::chain::{Chain, Followed, Stop, write_manifest};
use crate::cluster::{ClusterAccess, retry};
use crate::create::{Run, write_base};
use crate::error::{BackupError, Result};
use crate::folder::{Folder, child, failed, names, path};
use crate::following::{FollowEvent, FollowOptions};
use crate::frame::Need;
use crate::generation::{self, Generation};
use crate::segment::{Origin, Segment, hold_name};

/// The pause after an error.
const PAUSE: Duration = Duration::from_secs(2);
/// The pause after a new base has failed beside a generation that goes on.
const RENEWAL_PAUSE: Duration = Duration::from_secs(600);
/// One file of another follower may be the late write of an earlier run. Two within this time are not.
const COLLISION_TIME: Duration = Duration::from_secs(600);

/// Keeps the backup in a folder close behind a transactional cluster. With [`once`](FollowOptions::once) it returns the
/// timestamp up to which the backup can be restored. Otherwise it runs until it is dropped, which is safe at any
/// moment.
///
/// # Errors
/// `Usage`, `NotEmpty`, `Key`, `Newer` and `OtherFollower`. Without `once`, a folder or a cluster that refuses is an
/// error only at the start, and a cluster that does not answer is none.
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
    let followed = Followed { client: cluster.client()?, id, options, new_id: &new_id };
    let began = cluster.regions.now();
    let follower = Follower { cluster, followed, folder, run, began, has_written: AtomicBool::new(false) };
    let mut collision = None;
    loop {
        let error = match follower.run().await {
            Err(error) if !options.once => error,
            outcome => return outcome,
        };
        let now = cluster.regions.now();
        let goes_on = match &error {
            BackupError::NotServed(_) => true,
            BackupError::Io { .. } | BackupError::Damaged { .. } | BackupError::Refused(_) => {
                follower.has_written.load(Ordering::Relaxed)
            }
            BackupError::OtherFollower(_) => collision.replace(now).is_none_or(|last| now.since(last) > COLLISION_TIME),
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
    /// Whether the folder and the cluster have ever taken this run's work.
    has_written: AtomicBool,
}

impl<'a> Follower<'a> {
    async fn run(&self) -> Result<Timestamp> {
        let Followed { client, options, .. } = self.followed;
        let generations = self.generations().await?;
        let called = retry(|| client.timestamp()).await?;
        let inherited = generations.iter().rev().find_map(|generation| generation.last.as_ref());
        let hold = inherited.map_or_else(self.followed.new_id, |last| last.origin.hold);
        let mut resumed = self.unless_broken(self.resume(&generations).await)?.flatten();
        // After the hold of this run is set: the other kind of run may have kept the history until now.
        client.remove_hold(&hold_name(hold, !options.once)).await.map_err(Stop::from)?;
        let mut earliest_renewal = Timestamp::ZERO;
        loop {
            let mut chain = match resumed.take() {
                Some(chain) => chain,
                None => self.begin(hold).await?,
            };
            let renewal = earliest_renewal.max(options.renewal(chain.base.expect("the base is whole")));
            // First up to the present: a new generation takes the hold and the next run, so the old one could not catch
            // up later.
            let goal = if options.once { called } else { called.max(renewal) };
            let first = chain.last.number;
            let (followed, ()) = join(self.follow_alone(&mut chain, goal), self.remove_old()).await;
            self.has_written.fetch_or(chain.last.number > first, Ordering::Relaxed);
            if self.unless_broken(followed)?.is_none() {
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
        for Generation { base, last, .. } in &generations {
            let cluster = last.as_ref().map(|last| last.origin.cluster).filter(|id| *id != self.followed.id);
            let range =
                base.as_ref().map(|base| &base.range).filter(|range| **range != self.followed.options.base.range);
            if let Some(other) =
                cluster.map(|id| format!("cluster {id}")).or(range.map(|range| format!("the range {range}")))
            {
                return Err(BackupError::Usage(format!(
                    "{} has a backup of {other}: name a new folder",
                    folder.name()
                )));
            }
        }
        Ok(generations)
    }

    fn unless_broken<T>(&self, outcome: std::result::Result<T, Stop>) -> Result<Option<T>> {
        match outcome {
            Err(Stop::Broken(cause)) => {
                self.followed.options.tell(FollowEvent::Trouble(format!("the generation has ended: {cause}")));
                Ok(None)
            }
            outcome => Ok(Some(outcome?)),
        }
    }

    /// Goes on behind the last segment of the newest generation.
    async fn resume(&self, generations: &[Generation]) -> std::result::Result<Option<Chain<'a>>, Stop> {
        let Some(newest) = generations.iter().rfind(|generation| !generation.is_unfinished()) else { return Ok(None) };
        let Generation { name, number, base: Some(base), last: Some(last), damage: None } = newest.clone() else {
            return Err(Stop::Broken(
                newest.damage.as_ref().map_or("it has no segments".to_owned(), ToString::to_string),
            ));
        };
        let folder = child(self.folder, &name)?;
        let watch = self.followed.watch(Start::After(last.resolved)).await?;
        let mut chain = Chain { followed: self.followed, number, folder, watch, last, base: base.timestamp };
        chain.hold(chain.last.resolved).await?;
        Ok(Some(chain))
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

    /// Makes a generation with a whole base.
    async fn begin(&self, hold: u64) -> Result<Chain<'a>> {
        // Before the watch: the barrier keeps the history until the hold does. It goes soon after a crash, and a hold
        // would not.
        let barrier = retry(|| LongRead::begin(self.followed.client)).await?;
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
        let number = generation::numbers_in(&names(self.folder).await?).pop_last().unwrap_or(0).wrapping_add(1);
        let name = generation::name_of(number);
        let folder = child(self.folder, &name)?;
        let origin = Origin { cluster: followed.id, base: (followed.new_id)(), hold };
        let last = Segment::first(origin, start);
        write_manifest(&*folder, &last, followed.options).await?;
        self.has_written.store(true, Ordering::Relaxed);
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
                write_base(self.cluster, &*folder, &options.base, run, options.chunk_bytes, vec![Need::Segments])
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

    async fn remove_older_than(&self, age: Duration) -> Result<()> {
        let generations = generation::list(self.folder).await?;
        let Some(newest) = generations.iter().rposition(|one| one.base.is_some() && one.damage.is_none()) else {
            return Ok(());
        };
        let now = retry(|| self.followed.client.timestamp()).await?;
        // The end of a damaged generation is not known, but it lies near the start of the next one.
        for (at, generation) in generations[..newest].iter().enumerate() {
            let next_base = generations[at + 1..].iter().find_map(Generation::span).map(|span| *span.start());
            let end = generation.span().filter(|_| generation.damage.is_none()).map(|span| *span.end()).or(next_base);
            if end.is_some_and(|end| now.since(end) >= age) {
                Generation::remove(self.folder, &generation.name).await?;
                self.followed.options.tell(FollowEvent::Removed(generation.name.clone()));
            }
        }
        Ok(())
    }
}
