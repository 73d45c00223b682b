//! The reader of one watch: when it asks, and which batch follows.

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
use super::spare::{CATCH_UP_BYTES, Loan};
use super::stores::{Stores, common_moment};
use crate::cluster::ClusterSession;
use crate::error::WatchError;

/// Without changes, a blind reader gives out a mark when the last batch is so old.
const MARK_PERIOD: Duration = Duration::from_millis(500);
/// The time from one round to the next while the reader is *blind*: no store can tell it of news.
const BLIND_PAUSE: Duration = Duration::from_millis(50);
/// The longest time from one round to the next.
const IDLE_PAUSE: Duration = Duration::from_millis(750);
/// After a round with so many changes, the next one begins no sooner than this. Each round has a fixed cost.
const BUSY_CHANGES: usize = 16;
const BUSY_PERIOD: Duration = Duration::from_millis(10);
/// A round of more stores than this is *wide*. The next one begins no sooner than this time for each store (W23).
const FEW_STORES: usize = 3;
const PERIOD_PER_STORE: Duration = Duration::from_millis(2);
/// The bounds of the time from a try that a lock has stopped to the next try. It doubles.
const FIRST_BACKOFF: Duration = Duration::from_millis(2);
const LAST_BACKOFF: Duration = Duration::from_millis(25);
/// While a reader gives out a round, it keeps its history with a request so often.
const HISTORY_PERIOD: Duration = Duration::from_millis(500);
/// After a plan that was too small for its backlog, a reader waits for a loan: so many times as long as the plan has
/// taken, within a bound. Slow clients may keep all loans.
const LOAN_WAIT_FACTOR: u32 = 32;
const MAX_LOAN_WAIT: Duration = Duration::from_secs(60);

pub(super) struct Reader {
    cluster: ClusterSession,
    options: WatchOptions,
    handle: WatchHandle,
    pages: Pages,
    polls: Polls,
    locks: Locks,
    /// Behind the last batch, or further on if no change lies in between.
    cursor: Cursor,
    ready: Option<Ready>,
    /// `None` if the next round may begin at once.
    last: Option<Tried>,
    backoff: Duration,
    mark_due: Instant,
    /// Whether the last batch had no mark. The consumer may need one before it can use the changes.
    owes_mark: bool,
    backlog: Option<Backlog>,
    /// When a request has last kept the cursor's history.
    history_kept: Instant,
    /// How long the next plan waits for a loan.
    loan_wait: Duration,
}

/// The changes that a reader in the order of commits has listed, and has not read yet (W15).
struct Backlog {
    plan: Round,
    /// So many changes fit a round, if they are like the last ones.
    count: usize,
    _loan: Option<Loan>,
}

/// A round that has got as far as it could.
struct Tried {
    began: Instant,
    ended: Instant,
    /// The timestamp that it should have reached.
    wanted: Timestamp,
    /// The locks that have held it below `closed`.
    locks: Vec<LockInfo>,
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
        // A watch is no traffic, so quiet regions still merge (T6).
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
            loan_wait: Duration::ZERO,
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
        // A wish for a mark that was kept back begins no round. So only a blind reader keeps marks back: its next round
        // comes soon.
        let is_awaited = batch.resolved.is_some() && (is_wanted || self.owes_mark || !self.polls.stores.is_blind());
        !batch.changes.is_empty() || is_awaited || self.cluster.host().now() >= self.mark_due
    }

    fn keep_history(&mut self) {
        let host = self.cluster.host();
        if host.now().since(self.history_kept) >= HISTORY_PERIOD {
            self.history_kept = host.now();
            host.spawn(keep_history(&self.cluster, &self.cursor));
        }
    }

    fn give(&mut self, mut ready: Ready) -> Result<Batch, WatchError> {
        // W14: a slow consumer can take longer than a life time for one round.
        self.keep_history();
        let (changes, point) = ready.next(self.options.limits.batch_bytes);
        self.ready = Some(ready).filter(|ready| !ready.is_empty());
        self.advance(Position::At(point), changes, Order::Commit)
    }

    /// Moves the cursor behind some changes.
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

    /// Runs one round when it is due, or begins a window.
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

    /// The next changes: from the stores' journals, or else by a plan.
    async fn round(&mut self, from: &Point, wanted: Timestamp) -> Result<Round, WatchError> {
        let pushed = self.locks.pushed();
        let max_bytes = self.options.limits.catch_up_bytes;
        let mut backlog = match self.backlog.take().filter(|backlog| backlog.plan.until > *from) {
            Some(backlog) => backlog,
            None => {
                let loan_wait = std::mem::take(&mut self.loan_wait);
                let round = self.polls.round(&self.pages, from.clone(), wanted, pushed.clone()).await?;
                if !round.is_abandoned || self.options.order == Order::Cheapest {
                    return Ok(round);
                }
                let now = round.now;
                let count = round.fitting_count();
                // Before the plan takes its memory.
                drop(round);
                let loan = self.borrow(loan_wait).await;
                let began = self.cluster.host().now();
                let plan_bytes = if loan.is_some() { CATCH_UP_BYTES } else { max_bytes.max(self.options.plan_bytes) };
                let plan = Round::plan(from.clone(), now, plan_bytes);
                let plan = self.pages.fill(plan, vec![self.cursor.range.clone()], &pushed).await?;
                if !plan.has_progress() {
                    return Ok(plan);
                }
                if plan.is_cut {
                    self.loan_wait = (self.cluster.host().now().since(began) * LOAN_WAIT_FACTOR).min(MAX_LOAN_WAIT);
                }
                self.handle.note_plan(plan.bytes);
                Backlog { plan, count, _loan: loan }
            }
        };
        let (round, versions) = backlog.plan.fetch(from.clone(), backlog.count, max_bytes);
        let round = self.pages.fetch(round, &versions, &pushed).await?;
        self.backlog = Some(Backlog { count: round.fitting_count(), ..backlog });
        Ok(round)
    }

    /// Each plan costs a scan of the range, so small plans would make the cost grow with the square (W18).
    async fn borrow(&mut self, wait: Duration) -> Option<Loan> {
        let deadline = self.cluster.host().now() + wait;
        loop {
            let loan = self.options.spare.as_ref()?.lend();
            if loan.is_some() || self.cluster.host().now() >= deadline {
                return loan;
            }
            self.keep_history();
            self.cluster.host().sleep(BLIND_PAUSE).await;
        }
    }

    /// Waits until a round is due. The watch has all changes up to `from`.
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
            // First: a poll that has left would be read in vain.
            if self.handle.wanted() <= done {
                unless(self.handle.wanted_above(done), self.polls.await_news(from, self.locks.pushed(), next)).await;
            }
        }
    }

    /// Keeps the tries that a lock stops apart. A try that has waited for the lock itself needs no pause.
    async fn back_off(&mut self, began: Instant) {
        let host = self.cluster.host();
        let next = began + self.backoff;
        self.backoff = (2 * self.backoff).min(LAST_BACKOFF);
        if host.now() < next {
            host.executor().sleep_until(next).await;
        }
    }

    /// Reads the next page of a window or of the snapshot.
    async fn scan(&mut self, scan: Scan) -> Result<Option<Batch>, WatchError> {
        let began = self.cluster.host().now();
        let request = ChangesRequest {
            wants_all: true,
            is_snapshot: scan.is_snapshot,
            ..self.pages.request(&scan.after, scan.until, self.locks.pushed())
        };
        let rest = KeyRange::new(scan.next_key.clone(), self.cursor.range.end.clone());
        let (response, next) = self.pages.page(&request, &rest, scan.next_key_done).await?;
        // W15: earlier keys are out already, so a lock cannot lower the scan's end.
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

/// The least time from the beginning of a round to that of the next one.
fn least_period(is_busy: bool, stores: usize) -> Option<Duration> {
    let wide = (stores > FEW_STORES).then(|| PERIOD_PER_STORE * stores as u32);
    wide.max(is_busy.then_some(BUSY_PERIOD))
}
