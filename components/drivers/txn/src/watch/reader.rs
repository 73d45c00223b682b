//! The main loop of a watch, called its *reader*: it decides when to send requests, and which batch comes next.
//!
//! The reader advances in *rounds*. A round collects the changes from the reader's position to the next resolved ts (a
//! *mark*), and sorts them in memory. It begins when a store sends *news*, which is the notice of a new version, when
//! the consumer requests a resolved ts, or after a pause. A reader that no store can send news is *blind*.
//!
//! If the backlog does not fit one round, the reader catches up in one of two ways (W15). A *plan* lists the oldest
//! versions without their values, and later rounds fetch them piece by piece. A *window* is one scan that delivers all
//! changes in key order.
//!
//! A *memory permit* comes from a budget that many watches share, and allows a large plan. A `planted!` hook switches
//! on a deliberate bug for mutation tests. All hooks are off in production.

use std::time::Duration;

use layer::unless;
use proto::kvrpcpb::LockInfo;
use proto::txn::ChangesRequest;
use types::{Instant, KeyRange, Timestamp, planted};

use super::batch::{Batch, Change};
use super::check::check_batch;
use super::cursor::{Cursor, Point, Position, Scan};
use super::handle::WatchHandle;
use super::hold::keep_history;
use super::locks::Locks;
use super::options::{Order, WatchOptions};
use super::pages::Pages;
use super::polls::Polls;
use super::round::{Ready, Round};
use super::spare::{CATCH_UP_BYTES, MemoryPermit};
use super::stores::{Stores, common_moment};
use crate::cluster::ClusterSession;
use crate::error::WatchError;

/// A batch without changes is delivered at the latest when the last batch is this old. This matters for a blind reader,
/// which holds such batches back because its rounds are frequent.
const MARK_PERIOD: Duration = Duration::from_millis(500);
/// The shortest time between the beginnings of two idle rounds of a blind reader.
const BLIND_PAUSE: Duration = Duration::from_millis(50);
/// The longest time between the beginnings of two rounds.
const IDLE_PAUSE: Duration = Duration::from_millis(750);
/// After a round with at least `BUSY_CHANGES` changes, the next round begins at least `BUSY_PERIOD` after that one
/// began. Each round has a fixed cost, so a busy range is cheaper with fewer and larger rounds.
const BUSY_CHANGES: usize = 16;
const BUSY_PERIOD: Duration = Duration::from_millis(10);
/// After a round that has polled more than `FEW_STORES` stores, the next round begins at least `PERIOD_PER_STORE` for
/// each store after that one began. This bounds the polls of a wide watch to 500 a second (W23).
const FEW_STORES: usize = 3;
const PERIOD_PER_STORE: Duration = Duration::from_millis(2);
/// The bounds of the backoff between two tries that a lock has blocked. The backoff doubles with each try.
const FIRST_BACKOFF: Duration = Duration::from_millis(2);
const LAST_BACKOFF: Duration = Duration::from_millis(25);
/// While the reader has no other requests to send, it sends an empty read at this interval. The read keeps GC away from
/// the versions that the cursor needs.
const HISTORY_PERIOD: Duration = Duration::from_millis(500);
/// After a plan that was too small for the backlog, the reader waits for a memory permit before it makes the next plan.
/// It waits at most `PERMIT_WAIT_FACTOR` times as long as the last plan took, and at most `MAX_PERMIT_WAIT`. The wait
/// needs a bound, because slow clients may keep all permits.
const PERMIT_WAIT_FACTOR: u32 = 32;
const MAX_PERMIT_WAIT: Duration = Duration::from_secs(60);

pub(super) struct Reader {
    cluster: ClusterSession,
    options: WatchOptions,
    handle: WatchHandle,
    pages: Pages,
    polls: Polls,
    locks: Locks,
    /// The position after the last batch, or a later position if no change lies in between.
    cursor: Cursor,
    /// The changes of the last round that have not been delivered yet.
    ready: Option<Ready>,
    /// The last round, which decides when the next one begins. `None` if the next round may begin at once.
    last: Option<Tried>,
    backoff: Duration,
    /// From this moment on, a batch is delivered even if it has nothing new.
    mark_due: Instant,
    /// Whether the last batch had no resolved ts. The consumer may need one before it can use those changes.
    owes_mark: bool,
    backlog: Option<Backlog>,
    /// When the reader has last sent a request that protects the cursor's versions from GC.
    history_kept: Instant,
    /// How long the next plan waits for a memory permit.
    permit_wait: Duration,
}

/// The changes that a plan has listed, and whose values have not been read yet (W15).
struct Backlog {
    plan: Round,
    /// How many changes the next round fetches. The number fits a round if the changes are as large as the last ones.
    count: usize,
    _permit: Option<MemoryPermit>,
}

/// A round that has read all that was available.
struct Tried {
    began: Instant,
    ended: Instant,
    /// The resolved ts that the round was meant to reach.
    wanted: Timestamp,
    /// The locks that have kept the round's resolved ts below `closed`.
    locks: Vec<LockInfo>,
    /// The resolved ts that the round could have reached without locks.
    closed: Timestamp,
    is_busy: bool,
}

impl Reader {
    pub(super) fn new(
        cluster: &ClusterSession,
        stores: Stores,
        cursor: Cursor,
        options: WatchOptions,
        handle: WatchHandle,
    ) -> Self {
        // Background requests do not count as load, so idle regions still merge while they are watched (T6).
        let background = cluster.in_background();
        Self {
            pages: Pages::new(&background, options.clone(), handle.clone()),
            polls: Polls::new(cluster.host().clone(), stores, cursor.range.clone(), options.clone(), handle.clone()),
            locks: Locks::new(&background, Some(handle.clone())),
            mark_due: cluster.host().now(),
            cluster: background,
            options,
            handle,
            cursor,
            ready: None,
            last: None,
            owes_mark: false,
            backlog: None,
            permit_wait: Duration::ZERO,
            history_kept: cluster.host().now(),
            backoff: FIRST_BACKOFF,
        }
    }

    pub(super) async fn next(&mut self) -> Result<Batch, WatchError> {
        loop {
            let batch = match (self.ready.take(), self.cursor.position.clone()) {
                (Some(ready), _) => Some(self.give(ready)?),
                (None, Position::Scanning(scan)) => self.scan(scan).await?,
                (None, Position::At(from)) => self.follow(from).await.map(|()| None)?,
            };
            if let Some(batch) = batch.filter(|batch| self.is_worth_giving(batch)) {
                self.mark_due = self.cluster.host().now() + MARK_PERIOD;
                self.owes_mark = batch.resolved.is_none();
                return Ok(batch);
            }
        }
    }

    fn is_worth_giving(&self, batch: &Batch) -> bool {
        let is_wanted = self.handle.wanted() > self.handle.status().resolved.unwrap_or_default();
        // Only a blind reader may withhold an empty batch that has a new resolved ts. If the consumer later requests
        // that resolved ts, no round begins, because the reader has already reached it. The consumer then waits for the
        // next regular round, and only a blind reader's rounds are frequent enough for that.
        let is_awaited = batch.resolved.is_some() && (is_wanted || self.owes_mark || !self.polls.stores.is_blind());
        !batch.changes.is_empty() || is_awaited || self.cluster.host().now() >= self.mark_due
    }

    fn keep_history(&mut self) {
        let host = self.cluster.host();
        if !self.cluster.is_held && host.now().since(self.history_kept) >= HISTORY_PERIOD {
            self.history_kept = host.now();
            host.spawn(keep_history(&self.cluster, &self.cursor));
        }
    }

    fn give(&mut self, mut ready: Ready) -> Result<Batch, WatchError> {
        // A slow consumer can take longer than `gc.life-time` for the batches of one round (W14).
        self.keep_history();
        let (changes, point) = ready.next(self.options.limits.batch_bytes);
        self.ready = Some(ready).filter(|ready| !ready.is_empty());
        self.advance(Position::At(point), changes, Order::Commit)
    }

    /// Checks `changes`, moves the cursor to the position `to` after them, and returns their batch.
    fn advance(&mut self, to: Position, changes: Vec<proto::txn::Change>, order: Order) -> Result<Batch, WatchError> {
        check_batch(&self.cursor.range, &self.cursor.position, &to, &changes)?;
        let from = std::mem::replace(&mut self.cursor.position, to);
        self.handle.set_stall(None);
        Ok(Batch {
            changes: changes.into_iter().map(Change::of).collect(),
            resolved: self.cursor.position.mark(),
            cursor: self.cursor.clone(),
            order,
            is_snapshot: matches!(from, Position::Scanning(Scan { is_snapshot: true, .. })),
            misses_range_deletes: self.handle.misses_range_deletes(),
            stall: None,
        })
    }

    /// Waits until a round is due, and runs it. Afterwards its changes are ready, or a window has begun, unless the
    /// round has made no progress.
    async fn follow(&mut self, from: Point) -> Result<(), WatchError> {
        let done = from.whole();
        self.wait(&from).await;
        let began = self.cluster.host().now();
        let wanted = self.handle.wanted().max(self.polls.stores.news(done));
        let mut round = if self.options.order == Order::Key {
            Round::new(from.clone(), self.pages.timestamp().await?, 0)
        } else {
            let wanted = if wanted > done && wanted.is_finite() { wanted } else { Timestamp::ZERO };
            self.round(&from, wanted).await?
        };
        self.history_kept = self.cluster.host().now();
        let met = self.pages.take_stores();
        if !self.options.slow {
            self.polls.stores.add(met);
        }

        let is_busy = round.len() >= BUSY_CHANGES;
        let needs_window = self.options.order == Order::Key || self.options.order == Order::Cheapest && round.is_cut;
        if round.has_progress() && needs_window {
            self.cursor.position = Position::Scanning(Scan::window(&self.cursor.range, from, round.now));
        } else if round.has_progress() {
            self.ready = Some(round.take());
        }
        if !round.has_more || !round.has_progress() {
            let ended = self.cluster.host().now();
            self.last = Some(Tried { began, ended, wanted, locks: round.locks, closed: round.now, is_busy });
        }
        Ok(())
    }

    /// Returns the next changes. They come from a normal round, or through a plan if the backlog is too large for that.
    async fn round(&mut self, from: &Point, wanted: Timestamp) -> Result<Round, WatchError> {
        let pushed = self.locks.pushed();
        let max_bytes = self.options.limits.catch_up_bytes;
        let mut backlog = match self.backlog.take().filter(|backlog| backlog.plan.until > *from) {
            Some(backlog) => backlog,
            None => {
                let permit_wait = std::mem::take(&mut self.permit_wait);
                let round = self.polls.round(&self.pages, from.clone(), wanted, pushed.clone()).await?;
                if !round.is_abandoned || self.options.order == Order::Cheapest {
                    return Ok(round);
                }
                let now = round.now;
                let count = round.fitting_count();
                // Free the round's memory before the plan allocates its own.
                drop(round);
                let permit = self.borrow(permit_wait).await;
                let began = self.cluster.host().now();
                let plan_bytes = if permit.is_some() { CATCH_UP_BYTES } else { max_bytes.max(self.options.plan_bytes) };
                let plan = Round::plan(from.clone(), now, plan_bytes);
                let plan = self.pages.fill(plan, vec![self.cursor.range.clone()], &pushed).await?;
                if !plan.has_progress() {
                    return Ok(plan);
                }
                if plan.is_cut {
                    self.permit_wait =
                        (self.cluster.host().now().since(began) * PERMIT_WAIT_FACTOR).min(MAX_PERMIT_WAIT);
                }
                self.handle.note_plan(plan.bytes);
                Backlog { plan, count, _permit: permit }
            }
        };
        let (round, versions) = backlog.plan.fetch(from.clone(), backlog.count, max_bytes);
        let round = self.pages.fetch(round, &versions, &pushed).await?;
        self.backlog = Some(Backlog { count: round.fitting_count(), ..backlog });
        Ok(round)
    }

    /// Waits at most `wait` for a memory permit, which allows a large plan. Each plan costs a scan of the range, so
    /// with small plans the cost of a catch-up would grow with the square of its size (W18).
    async fn borrow(&mut self, wait: Duration) -> Option<MemoryPermit> {
        let deadline = self.cluster.host().now() + wait;
        loop {
            let permit = self.options.spare.as_ref()?.lend();
            if permit.is_some() || self.cluster.host().now() >= deadline {
                return permit;
            }
            self.keep_history();
            self.cluster.host().sleep(BLIND_PAUSE).await;
        }
    }

    /// Waits until the next round is due. The watch has delivered all changes up to `from`.
    async fn wait(&mut self, from: &Point) {
        let done = from.whole();
        let Some(Tried { began, ended, wanted, locks, closed, is_busy }) = self.last.take() else { return };
        if let Some(period) = least_period(is_busy, self.polls.stores.leading()) {
            self.cluster.host().executor().sleep_until(began + period).await;
        }
        let has_moved = self.locks.clear(locks, closed).await;
        if has_moved || wanted <= done {
            self.backoff = FIRST_BACKOFF;
        }
        if !has_moved && wanted > done {
            self.back_off(began).await;
        } else if !has_moved {
            // A blind watch of many regions must not keep the stores busy.
            let blind_pause = (4 * ended.since(began)).clamp(BLIND_PAUSE, IDLE_PAUSE);
            let next =
                if self.polls.stores.is_blind() { began + blind_pause } else { common_moment(began + IDLE_PAUSE) };
            // Check before `await_news` starts. It may send a poll, which the store would serve although nobody takes
            // its answer.
            if self.handle.wanted() <= done {
                unless(self.handle.wanted_above(done), self.polls.await_news(from, self.locks.pushed(), next)).await;
            }
        }
    }

    /// Sleeps between two tries that a lock has blocked. The backoff counts from the beginning of the last try, so a
    /// try that has already waited for the lock at the store needs no further pause.
    async fn back_off(&mut self, began: Instant) {
        let host = self.cluster.host();
        let next = began + self.backoff;
        self.backoff = (2 * self.backoff).min(LAST_BACKOFF);
        if host.now() < next {
            host.executor().sleep_until(next).await;
        }
    }

    /// Reads the next page of a window or of the initial snapshot. Returns `None` if a lock is in the way.
    async fn scan(&mut self, scan: Scan) -> Result<Option<Batch>, WatchError> {
        let began = self.cluster.host().now();
        let request = ChangesRequest {
            wants_all: true,
            is_snapshot: scan.is_snapshot,
            ..self.pages.request(&scan.after, scan.until, self.locks.pushed())
        };
        let rest = KeyRange::new(scan.next_key.clone(), self.cursor.range.end.clone());
        let (response, next) = self.pages.page(&request, &rest, scan.next_key_done).await?;
        // A lock cannot lower the scan's end timestamp, because the earlier keys were already delivered up to that
        // timestamp. So the scan must wait until the lock is resolved, or its `min_commit_ts` is pushed above the end
        // (W15).
        if response.resolved_ts < scan.until.0 && !planted!("window-lowered") {
            let has_moved = self.locks.clear(response.locks, scan.until).await;
            if !has_moved {
                self.back_off(began).await;
            }
            return Ok(None);
        }
        self.backoff = FIRST_BACKOFF;
        if let Some(round) = &mut self.last {
            round.ended = self.cluster.host().now();
        }
        let to = match next {
            Some((next_key, next_key_done)) => Position::Scanning(Scan { next_key, next_key_done, ..scan }),
            None => Position::At(Point::mark(scan.until)),
        };
        self.advance(to, response.changes, Order::Key).map(Some)
    }
}

/// Returns the least time from the beginning of a round to the beginning of the next one, if there is such a limit.
fn least_period(is_busy: bool, stores: usize) -> Option<Duration> {
    let wide = (stores > FEW_STORES).then(|| PERIOD_PER_STORE * stores as u32);
    wide.max(is_busy.then_some(BUSY_PERIOD))
}
