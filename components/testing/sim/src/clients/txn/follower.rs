//! A follower that keeps a log backup. It dies before and after any file, and its folder is slow and fails.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use backup::{
    Backup, BackupError, BackupOptions, Batch, ClusterAccess, Failure, FollowEvent, FollowOptions, Generation,
    MemoryFolder, Pair, Regions, Run, Served, Stored,
};
use bytes::Bytes;
use layer::{BoxFuture, unless};
use proto::backup::{Export, Page};
use types::{ClusterId, ColumnFamily, Instant, KeyRange, Timestamp};

use super::clients::Program;
use super::user::User;
use crate::chance::Dice;
use crate::check::txn::TxnEvent;
use crate::clients::intercepted::{Intercepted, Interceptor};
use crate::observation::backup::BackupEvent;

/// The barrier of a base outlives its dead follower by less than this, also while the timestamps run at half speed
/// (T17).
pub(crate) const BARRIER_TIME: Duration = Duration::from_secs(130);
/// The times that one look at the folder restores.
const RESTORES: usize = 3;

/// What outlives the follower's processes.
struct Follower {
    files: MemoryFolder,
    options: FollowOptions,
    /// One file in so many is the end of the process.
    crash_one_in: u64,
    has_hold: Arc<AtomicBool>,
}

pub(super) fn program(dice: &mut Dice) -> Program {
    let has_hold = Arc::new(AtomicBool::new(false));
    let saved = Arc::clone(&has_hold);
    let range = dice.pick(&[KeyRange::all(), KeyRange::all(), KeyRange::new("", "k"), KeyRange::new("b", "")]).clone();
    let once = dice.one_in(4);
    let period = dice.millis(100, 1000);
    let renew = dice.millis(1000, 15_000);
    let keep = dice.millis(0, 5000);
    let keep = if dice.one_in(2) { Some(keep) } else { None };
    let options = FollowOptions {
        base: BackupOptions { range, allow_range_deletes: true, ..BackupOptions::default() },
        once,
        period,
        renew,
        keep,
        hold: Duration::from_secs(30 * 24 * 3600),
        events: Some(Arc::new(move |event| {
            saved.fetch_or(matches!(event, FollowEvent::Saved { .. }), Ordering::Relaxed);
        })),
        chunk_bytes: *dice.pick(&[2 << 10, 32 << 10, 1 << 20]),
    };
    let crash_one_in = *dice.pick(&[15, 40, 200]);
    let follower = Arc::new(Follower { files: MemoryFolder::default(), options, crash_one_in, has_hold });
    Arc::new(move |user| Box::pin(Arc::clone(&follower).work(user)))
}

impl Follower {
    async fn work(self: Arc<Self>, user: Arc<User>) {
        let is_working = || user.port.shared.state.lock().is_working;
        // Long enough for the safe point to move, if no hold keeps it.
        let longest = user.mix().gc.life_time.min(Duration::from_secs(4)) * 3;
        while is_working() {
            user.rest(if self.has_hold.load(Ordering::Relaxed) && user.one_in(3) {
                longest
            } else {
                self.options.period
            })
            .await;
            self.look(&user).await;
            let end = async {
                while is_working() {
                    user.client.host().sleep(self.options.period).await;
                }
            };
            unless(end, self.follow(&user, &self.options)).await;
        }
        // After the faults the backup must reach the present, or the run does not end.
        while !self.follow(&user, &FollowOptions { once: true, ..self.options.clone() }).await {
            user.rest(self.options.period).await;
        }
        self.look(&user).await;
        self.has_hold.store(false, Ordering::Relaxed);
        // Before the removal: a late copy of a request would set the hold again.
        user.client.host().sleep(longest).await;
        let generations = backup::list(&self.files).await.unwrap_or_default();
        for hold in generations.iter().rev().find_map(Generation::holds).into_iter().flatten() {
            while user.call("remove a hold", user.client.remove_hold(&hold)).await.is_err() {}
        }
    }

    /// Whether the follower has ended well.
    async fn follow(&self, user: &Arc<User>, options: &FollowOptions) -> bool {
        let mishaps = Unreliable { user: Arc::clone(user), crash_one_in: self.crash_one_in };
        let folder = Intercepted::new(self.files.clone(), mishaps);
        let cluster = ClusterAccess::new(Arc::new(Clock(user.client.clone())), Some(user.client.clone()));
        let run = Run { id: user.within(0, u64::MAX - 1), began_ms: 0 };
        match user.call("follow", backup::follow(&cluster, ClusterId(1), &folder, options, run)).await {
            Ok(_) => return true,
            Err(BackupError::Io { .. } | BackupError::NotServed(_) | BackupError::Refused(_)) => {}
            Err(error) => tell(user, BackupEvent::Fails(format!("the follower gives up: {error}"))),
        }
        false
    }

    async fn look(&self, user: &User) {
        let safe_points = user.client.safe_points().await.ok().filter(|_| self.has_hold.load(Ordering::Relaxed));
        let generations = match backup::list(&self.files).await {
            Ok(generations) => generations,
            Err(BackupError::NoBackup(_)) => Vec::new(),
            Err(error) => return tell(user, BackupEvent::Fails(error.to_string())),
        };
        // Only an interrupted removal leaves damage, and never in the newest generation.
        let mut may_be_damaged = generations
            .iter()
            .rev()
            .filter(|one| !one.is_unfinished())
            .take(if self.options.keep.is_some() { 1 } else { usize::MAX });
        if let Some(damage) = may_be_damaged.find_map(|generation| generation.damage.as_ref()) {
            return tell(user, BackupEvent::Fails(damage.to_string()));
        }
        let spans: Vec<_> = generations.iter().filter_map(Generation::span).collect();
        let Some(end) = spans.iter().map(|span| *span.end()).max() else { return };
        if let Some(points) = safe_points {
            tell(user, BackupEvent::Holds { safe_point: points.txn, end });
        }
        for _ in 0..RESTORES {
            let span = &spans[user.within(0, spans.len() as u64 - 1) as usize];
            let [first, last] = [span.start().get(), span.end().get()];
            let at = Timestamp(user.pick(&[first, last, user.within(first, last), user.within(first, last)]));
            let set_bytes = user.pick(&[1, 10 << 10, 1 << 20]);
            let pairs = async { backup::pairs_at(&Backup::open_at(&self.files, Some(at)).await?, at, set_bytes).await };
            let event = match pairs.await {
                Ok(pairs) => BackupEvent::Restores { range: self.options.base.range.clone(), at, pairs },
                Err(error) => BackupEvent::Fails(format!("no restore at {at}: {error}")),
            };
            tell(user, event);
        }
    }
}

fn tell(user: &User, event: BackupEvent) {
    user.port.observe(TxnEvent::Backup(event));
}

struct Unreliable {
    user: Arc<User>,
    crash_one_in: u64,
}

impl Unreliable {
    /// The moment before or after a change of the folder.
    async fn mishap(&self) -> io::Result<()> {
        let user = &self.user;
        user.rest(Duration::from_millis(5)).await;
        if !user.port.shared.state.lock().is_disturbed || !user.one_in(self.crash_one_in) {
            return Ok(());
        } else if user.one_in(3) {
            return Err(io::Error::other("the folder fails"));
        }
        user.port.health.lock().is_dead = true;
        std::future::pending().await
    }

    fn change<'a>(&'a self, change: Stored<'a, ()>) -> Stored<'a, ()> {
        Box::pin(async move {
            self.mishap().await?;
            change.await?;
            self.mishap().await
        })
    }
}

impl Interceptor for Unreliable {
    fn put<'a>(&'a self, _: &'a str, put: Stored<'a, ()>) -> Stored<'a, ()> {
        self.change(put)
    }

    fn remove<'a>(&'a self, remove: Stored<'a, ()>) -> Stored<'a, ()> {
        self.change(remove)
    }
}

/// A follower needs only the clock of the regions.
pub(crate) struct Clock(pub(crate) txn::Client);

fn raw<T>() -> Served<'static, T> {
    Box::pin(async { Err(Failure::Refused("a follower sends no raw request".to_owned())) })
}

impl Regions for Clock {
    fn range_at(&self, _: Bytes) -> Served<'_, KeyRange> {
        raw()
    }

    fn export(&self, _: Bytes, _: Export) -> Served<'_, (KeyRange, Page)> {
        raw()
    }

    fn scan(&self, _: ColumnFamily, _: KeyRange) -> Served<'_, (Vec<Pair>, Option<KeyRange>)> {
        raw()
    }

    fn write<'a>(&'a self, _: Batch<'a>) -> Served<'a, KeyRange> {
        raw()
    }

    fn check_ttl(&self, _: Bytes) -> Served<'_, ()> {
        raw()
    }

    fn split(&self, _: Bytes) -> Served<'_, ()> {
        raw()
    }

    fn now(&self) -> Instant {
        self.0.host().now()
    }

    fn sleep(&self, time: Duration) -> BoxFuture<'static, ()> {
        self.0.host().sleep(time)
    }
}
