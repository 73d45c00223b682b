//! A client that follows a range with one watch after the other. It is slow, gives watches up, dies, and resumes from
//! older cursors.
//!
//! Each watch draws its options anew. So the slow feed and the quick feed run side by side, and resume at each other's
//! cursors.
//!
//! A watcher that has begun with a snapshot keeps a *copy* of its range. When the work is over, the watcher must reach
//! the present, and its copy must equal a scan. That needs no history, so it holds after a recovery too (W14).

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use txn::watch::{Batch, Hold, Limits, Order, WatchError, WatchOptions};
use types::{KeyRange, Timestamp};

use super::attempt::NO_LIMIT;
use super::bodies::{plain_key, span};
use super::clients::Program;
use super::observed::{ObservedWatch, Saved, WatchStart};
use super::user::User;
use crate::node::txn::mix::Job;
use crate::node::txn::watchers::WatcherState;

/// A watcher keeps so many cursors.
const KEPT_CURSORS: usize = 24;

/// The longest pause before the next watch.
const PAUSE: Duration = Duration::from_millis(100);

/// The pairs of a range.
type Pairs = Arc<BTreeMap<Bytes, Bytes>>;

/// What a watcher has on its disk.
#[derive(Default)]
struct Disk {
    range: KeyRange,
    /// The newest one last. Each has the copy that belongs to it.
    cursors: VecDeque<(Saved, Option<Pairs>)>,
}

struct Watcher {
    user: Arc<User>,
    disk: Arc<Mutex<Disk>>,
}

/// The program of one watcher, with a disk of its own.
pub(super) fn program() -> Program {
    let disk = Arc::<Mutex<Disk>>::default();
    Arc::new(move |user| Box::pin(Watcher { user, disk: Arc::clone(&disk) }.work()))
}

/// Follows all keys with the options of production, for as long as `WatcherState::is_quiet` says.
pub(super) async fn watch_quietly(user: Arc<User>) {
    follow_quietly(&user, KeyRange::all()).await;
}

/// The same, with one watch for the keys of each workload. Often one store leads them all, and no other one is polled.
pub(super) async fn watch_each_workload(user: Arc<User>) {
    futures::future::join_all(Job::WRITERS.map(|job| follow_quietly(&user, span(job)))).await;
}

async fn follow_quietly(user: &User, range: KeyRange) {
    let shared = &user.port.shared;
    let goes_on = || shared.state.lock().watchers.is_quiet;
    while goes_on() {
        let opened =
            ObservedWatch::open(&user.client, &shared.recorder, range.clone(), WatchStart::Now, Default::default());
        let Ok(mut watch) = opened.await else { continue };
        let mut last = None;
        while goes_on() {
            let Ok((batch, _)) = watch.next().await else { break };
            shared.state.lock().watchers.quiet_marks += u64::from(batch.resolved > last);
            last = last.max(batch.resolved);
        }
    }
}

impl Watcher {
    async fn work(self) {
        while self.is_working() {
            if self.user.one_in(8) {
                self.disk.lock().cursors.clear();
            }
            let ended = self.user.call("follow", self.follow_for_a_while()).await;
            self.recover(ended.err()).await;
            if self.user.one_in(8) {
                self.rest(self.user.mix().gc.life_time * 4).await;
            }
        }
        while let Err(error) = self.user.call("catch up", self.catch_up()).await {
            self.recover(Some(error)).await;
        }
    }

    fn is_working(&self) -> bool {
        self.user.port.shared.state.lock().is_working
    }

    fn with_state(&self, change: impl FnOnce(&mut WatcherState)) {
        change(&mut self.user.port.shared.state.lock().watchers);
    }

    /// The profiles with long life times would end before a long rest does.
    async fn rest(&self, longest: Duration) {
        self.user.rest(longest.min(Duration::from_secs(16))).await;
    }

    async fn recover(&self, error: Option<WatchError>) {
        if let Some(WatchError::HistoryGone { .. }) = error {
            self.with_state(|state| state.counts.histories_gone += 1);
            self.disk.lock().cursors.clear();
        }
        self.rest(PAUSE).await;
    }

    async fn follow_for_a_while(&self) -> Result<(), WatchError> {
        let user = &self.user;
        // A watch sends many requests, so a process that may die at each one seldom gets far.
        user.port.health.lock().is_immune = !user.one_in(4);
        let host = user.client.host();
        let (mut watch, mut copy) = self.open().await?;
        let end = host.now() + Duration::from_millis(user.within(0, user.pick(&[100, 2000, 10_000, 10_000])));
        let slowness =
            user.pick(&[Duration::ZERO, Duration::ZERO, Duration::from_millis(20), Duration::from_millis(500)]);
        while self.is_working() && host.now() < end {
            // A program may drop a call of `next` at any moment.
            let deadline = host.now() + Duration::from_millis(user.within(1, user.pick(&[20, 2000])));
            let Some(next) = host.before(deadline.min(end), Box::pin(watch.next())).await else { continue };
            self.save(next?, &mut copy);
            self.rest(slowness).await;
        }
        Ok(())
    }

    async fn catch_up(&self) -> Result<(), WatchError> {
        let client = &self.user.client;
        let present = client.timestamp().await.map_err(WatchError::Failed)?;
        let (mut watch, mut copy) = self.open().await?;
        if self.user.one_in(2) {
            watch.watch.handle().want(present);
        }
        let mark = loop {
            let batch = self.save(watch.next().await?, &mut copy);
            if let Some(mark) = batch.resolved.filter(|mark| *mark >= present) {
                break mark;
            }
            let failing = format!("a watcher wants {present}, and has {:?}: {:?}", batch.cursor, batch.stall);
            self.with_state(|state| state.failing = Some(failing));
        };
        self.with_state(|state| state.failing = None);
        let is_excused = self.user.port.shared.state.lock().watchers.misses_recoveries;
        let Some(copy) = copy.filter(|_| !is_excused) else { return Ok(()) };
        let range = self.disk.lock().range.clone();
        let scanned = client.snapshot(mark).scan(range, NO_LIMIT).await.map_err(WatchError::Failed)?;
        self.with_state(|state| {
            state.counts.copies += 1;
            state.wrong = state.wrong.take().or_else(|| difference(&copy, &BTreeMap::from_iter(scanned), mark));
        });
        Ok(())
    }

    /// Resumes from a cursor, or else begins with a new range.
    async fn open(&self) -> Result<(ObservedWatch, Option<Pairs>), WatchError> {
        let user = &self.user;
        let lost = if user.one_in(2) { 0 } else { user.within(0, KEPT_CURSORS as u64) as usize };
        let kept = {
            let cursors = &mut self.disk.lock().cursors;
            cursors.truncate(cursors.len().saturating_sub(lost).max(1));
            cursors.back().cloned()
        };
        let (from, copy) = match kept {
            Some((saved, copy)) => (WatchStart::Behind(saved), copy),
            None => {
                self.disk.lock().range = self.draw_range();
                self.draw_start().await?
            }
        };
        self.with_state(|state| state.counts.resumes += u64::from(matches!(from, WatchStart::Behind(_))));
        let range = self.disk.lock().range.clone();
        let recorder = &user.port.shared.recorder;
        Ok((ObservedWatch::open(&user.client, recorder, range, from, self.draw_options()).await?, copy))
    }

    /// Mostly near a busy workload.
    fn draw_range(&self) -> KeyRange {
        let user = &self.user;
        let job = || Some(user.pick(&user.mix().jobs)).filter(|job| Job::WRITERS.contains(job)).unwrap_or(Job::Blind);
        let first = plain_key(job(), user.within(0, 3));
        match user.within(0, 7) {
            0..=2 => KeyRange::all(),
            3..=5 => span(job()),
            6 => KeyRange::new(first.clone(), types::successor(&first)),
            _ => KeyRange::new(first, ""),
        }
    }

    async fn draw_start(&self) -> Result<(WatchStart, Option<Pairs>), WatchError> {
        let user = &self.user;
        let shift = Duration::from_millis(user.within(0, 2 * user.mix().gc.life_time.as_millis() as u64));
        let now = async || user.client.timestamp().await.map_err(WatchError::Failed);
        Ok(match user.within(0, 7) {
            0..=3 => (WatchStart::Snapshot, Some(Pairs::default())),
            4 => (WatchStart::Now, None),
            5 => (WatchStart::After(now().await?.plus(shift.min(PAUSE * 5))), None),
            _ => (WatchStart::After(now().await?.minus(shift)), None),
        })
    }

    fn draw_options(&self) -> WatchOptions {
        let user = &self.user;
        let mut limits = Limits::default();
        if user.one_in(2) {
            limits.batch_bytes = user.pick(&[1, 100, 1000]);
            limits.catch_up_bytes = user.pick(&[300, 3000, limits.catch_up_bytes]);
        }
        let order = user.pick(&[Order::Commit, Order::Commit, Order::Commit, Order::Key, Order::Cheapest]);
        let options = WatchOptions::default().previous(user.one_in(2)).order(order).slow(user.one_in(4)).limits(limits);
        // Watchers share holds only with the same time. A hold that another watcher has shortened would seem removed.
        let (number, seconds) = (user.within(0, 1), user.within(1, 8));
        let hold = Hold::new(format!("watcher-{number}-{seconds}")).lasting(Duration::from_secs(seconds));
        if user.one_in(8) { options.hold(hold) } else { options }
    }

    fn save(&self, (batch, saved): (Batch, Saved), copy: &mut Option<Pairs>) -> Batch {
        if let Some(pairs) = copy.as_mut().filter(|_| !batch.changes.is_empty()).map(Arc::make_mut) {
            for change in &batch.changes {
                match &change.value {
                    Some(value) => pairs.insert(change.key.clone(), value.clone()),
                    None => pairs.remove(&change.key),
                };
            }
        }
        let cursors = &mut self.disk.lock().cursors;
        if cursors.len() == KEPT_CURSORS {
            cursors.pop_front();
        }
        cursors.push_back((saved, copy.clone()));
        self.with_state(|state| {
            state.counts.changes += batch.changes.len() as u64;
            state.counts.marks += u64::from(batch.resolved.is_some());
        });
        batch
    }
}

/// No watch shows a range delete (W16), so the keys of that workload do not count.
fn difference(copy: &BTreeMap<Bytes, Bytes>, scanned: &BTreeMap<Bytes, Bytes>, mark: Timestamp) -> Option<String> {
    let mut keys = copy.keys().chain(scanned.keys()).filter(|key| !span(Job::Doom).contains(key));
    let key = keys.find(|key| copy.get(*key) != scanned.get(*key))?;
    let [ours, theirs] =
        [copy, scanned].map(|pairs| pairs.get(key).map(|value| value.trim_ascii_end().escape_ascii().to_string()));
    Some(format!("feed: at the mark {mark} a watcher's copy has {ours:?} for key {key:?}, and a scan has {theirs:?}"))
}
