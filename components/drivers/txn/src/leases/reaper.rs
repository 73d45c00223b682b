//! The task that ends expired leases (X10). Each store runs one. Three of them count (X20), and one at a time revokes a
//! lease (X21). Nothing but the cost depends on those two rules.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::channel::oneshot;
use futures::future::{Either, FutureExt, join, select};
use futures::stream::{self, FuturesUnordered, StreamExt};
use layer::unless;
use mvcc::REAPER_SILENCE;
use observe::LeaseMetrics;
use parking_lot::Mutex;
use slog::{Logger, info, warn};
use types::{Instant, RequestError, planted};

use super::counts::{Counts, Due};
use super::pace::Pace;
use super::registry::{Leases, foreign, options};
use super::seat::{ASKING_PERIOD, Counter, Seat};
use crate::error::Error;
use crate::lease_records::{Countdown, LeaseId, id_in};
use crate::transaction::Transaction;
use crate::watch::{Batch, Start, WatchError, WatchOptions};

/// The most leases that a reaper works on while they turn out to live. Each is only a question, and many share a frame
/// (X13).
const MAX_QUESTIONS: usize = 512;
/// The reaper in the first seat acts at once. The others wait for this time, so they seldom have anything to do.
const DEPUTY_DELAY: Duration = Duration::from_secs(1);
/// After a failed revoke, a reaper lets its turn run out, and another reaper go first. That one may reach the keys.
const PAUSE_AFTER_FAILURE: Duration = REAPER_SILENCE.saturating_add(DEPUTY_DELAY.saturating_mul(2));
/// A reaper that is further behind is a problem of health.
const MAX_LAG: Duration = Duration::from_secs(10);
/// The longest pause of the task.
const TICK: Duration = Duration::from_secs(1);

/// A running reaper. Its task ends with the last clone.
#[derive(Clone)]
pub struct Reaper {
    trouble: Arc<Mutex<Option<String>>>,
    _running: Arc<oneshot::Sender<()>>,
}

impl Reaper {
    /// A sentence that says why leases do not expire; `None` while the reaper keeps up.
    pub fn trouble(&self) -> Option<String> {
        self.trouble.lock().clone()
    }
}

impl Leases {
    /// Starts a task on the client's host that revokes each lease after its time.
    pub fn start_reaper(&self, metrics: LeaseMetrics, logger: &Logger) -> Reaper {
        let (running, dropped) = oneshot::channel();
        let trouble = Arc::default();
        let host = self.client.host();
        let counts = Counts::new(host.now());
        let seat = Arc::new(Seat::new(self));
        let sweep = {
            let (leases, metrics, logger) = (self.clone(), metrics.clone(), logger.clone());
            let seat = Arc::clone(&seat);
            async move { leases.sweep(|| seat.is_first(), &metrics, &logger).await }
        };
        let report = Report { metrics, logger: logger.clone(), trouble: Arc::clone(&trouble) };
        let task = Task {
            leases: self.clone(),
            seat,
            counts,
            report,
            limit: self.records.limit.load(Ordering::Relaxed),
            has_uncounted: false,
            has_warned: false,
            lacks_countdowns: false,
            watch_error: None,
            last_error: None,
        };
        host.spawn(async move {
            unless(dropped, join(task.run(), sweep)).await;
        });
        Reaper { trouble, _running: Arc::new(running) }
    }

    /// Asks the leader for the renewals that a lease's record does not show, and for the turn.
    async fn ask(self, due: Due, reaper: Counter) -> Reaped {
        let unwritten = match self.unwritten(due.id, due.ttl, reaper).await {
            Ok(unwritten) => unwritten,
            Err(error) => return Reaped::Failed { error, pause: Duration::ZERO },
        };
        // The leader's clock runs on in an outage, in which the owner cannot renew (X13).
        let in_doubt = unwritten.unknown.max(due.ttl.saturating_sub(due.calm));
        let left = unwritten.left.max(in_doubt.min(due.left));
        if !left.is_zero() && !planted!("reaper-ignores-arrival") {
            return Reaped::Lives(left);
        }
        if unwritten.taken.is_zero() { Reaped::MayEnd(due) } else { Reaped::Taken(unwritten.taken) }
    }

    /// Runs [`reap`](Self::reap), and keeps the turn meanwhile.
    async fn reap_in_turn(self, due: Due, reaper: Counter) -> Reaped {
        let renewals = async {
            loop {
                self.client.host().sleep(ASKING_PERIOD).await;
                // A checkpoint needs no turn. And the revoke goes on without it: X10 decides between two revokes.
                if due.may_end {
                    let _ = self.unwritten(due.id, due.ttl, reaper).await;
                }
            }
        };
        let result = unless(renewals, self.reap(due)).await.expect("the renewals never end");
        result.unwrap_or_else(|error| {
            // A full disk refuses all reapers alike, and the revoke should follow soon after its end.
            let is_disk_full = matches!(error, Error::Request(RequestError::DiskFull { .. }));
            Reaped::Failed { error, pause: if is_disk_full { Duration::ZERO } else { PAUSE_AFTER_FAILURE } }
        })
    }

    /// Revokes a lease or writes its checkpoint, unless it was renewed.
    async fn reap(&self, due: Due) -> Result<Reaped, Error> {
        let began = self.client.host().now();
        let was_in_time = AtomicBool::new(false);
        // The moment is taken after the read. A read that has waited through an outage must not end the lease (X11).
        // One read in time is enough: a slow revoke must reach the run that ends the lease alone.
        let is_counted = |found: Option<&Countdown>| {
            let is_same = |found: &Countdown| found.renewal == due.renewal || planted!("reaper-ignores-renewal");
            was_in_time.fetch_or(self.client.host().now() <= due.valid_until, Ordering::Relaxed);
            found.is_some_and(is_same) && was_in_time.load(Ordering::Relaxed)
        };
        if due.may_end {
            let revoked = self.revoke_if(due.id, &is_counted).await?;
            if revoked.is_none() {
                return Ok(Reaped::Nothing);
            }
            return Ok(Reaped::Revoked(self.client.host().now().since(began)));
        }
        let checkpoint = |txn: Transaction| async move {
            let found = self.countdown(&txn, due.id).await?;
            // Another reaper may have written this checkpoint.
            let is_old = |found: &Countdown| found.left > due.left + found.checkpoint_period() / 2;
            if let Some(found) = found
                && is_old(&found)
                && is_counted(Some(&found))
            {
                let counted = Countdown { left: due.left, written: txn.start().await?, ..found };
                txn.put(self.records.countdown(due.id), counted.encode());
            }
            Ok(Reaped::Nothing)
        };
        self.client.transact_with(options(), checkpoint).await
    }
}

/// What the work on a lease has brought.
enum Reaped {
    Nothing,
    /// The leader allows the revoke.
    MayEnd(Due),
    /// The revoke has taken so long.
    Revoked(Duration),
    /// For so long, although its record is older.
    Lives(Duration),
    /// Another reaper has the turn for so long.
    Taken(Duration),
    Failed {
        error: Error,
        pause: Duration,
    },
}

struct Task {
    leases: Leases,
    seat: Arc<Seat>,
    counts: Counts,
    report: Report,
    /// Clients grant no lease beyond this number. They learn the count late, so the reaper takes a tenth more (J14).
    limit: usize,
    /// Whether it has left leases out. It counts anew when the others are fewer than the limit.
    has_uncounted: bool,
    /// The log names only the first key that is no record: a user can write any number of them.
    has_warned: bool,
    /// Whether a restore or an import holds countdowns back (X15).
    lacks_countdowns: bool,
    /// Why the watch does not advance.
    watch_error: Option<String>,
    /// Why the last revoke or checkpoint has failed.
    last_error: Option<Error>,
}

impl Task {
    async fn run(mut self) {
        let seat = Arc::clone(&self.seat);
        loop {
            seat.ask().await;
            if seat.is_held()
                && let Some(Err(error)) = unless(seat.keep(), self.follow()).await
            {
                self.watch_error = Some(error.to_string());
            }
            if !seat.is_held() {
                self.forget();
            }
            self.publish();
            self.leases.client.host().sleep(ASKING_PERIOD).await;
        }
    }

    /// Without a watch, a count would miss the outages. So each watch counts from the beginning (X11).
    fn forget(&mut self) {
        self.counts = Counts::new(self.leases.client.host().now());
        self.lacks_countdowns = false;
        self.has_uncounted = false;
    }

    /// Counts and revokes until the watch ends, the seat is lost, or the cluster has a new epoch.
    async fn follow(&mut self) -> Result<(), WatchError> {
        let leases = self.leases.clone();
        let host = leases.client.host();
        let reaper = self.seat.counter();
        let range = leases.records.all_countdowns();
        let mut watch = leases.client.watch(leases.cluster, range, Start::Snapshot, WatchOptions::default()).await?;
        self.forget();
        let mut questions = FuturesUnordered::new();
        let mut waiting = VecDeque::new();
        let mut writes = FuturesUnordered::new();
        let mut most_questions = 0;
        let mut pace = Pace::default();
        loop {
            self.publish();
            let jobs = questions.len() + waiting.len() + writes.len();
            let is_held = self.seat.is_held() && self.seat.counter() == reaper;
            // The running jobs end first. A revoke that is dropped leaves locks, which stop the holders' watches.
            if !is_held && jobs == 0 {
                return Ok(());
            }
            let delay = if self.seat.is_first() { Duration::ZERO } else { DEPUTY_DELAY };
            if jobs == 0 && self.counts.next_in(host.now(), delay) != Some(Duration::ZERO) {
                pace = Pace::default();
            }
            let mut room = if is_held { pace.limit().max(most_questions).saturating_sub(jobs) } else { 0 };
            while room > 0
                && let Some(due) = self.counts.take_due(host.now(), delay)
            {
                room -= 1;
                if due.may_end {
                    questions.push(leases.clone().ask(due, reaper).map(move |reaped| (due.id, reaped)));
                } else {
                    waiting.push_back(due);
                }
            }
            while writes.len() < pace.limit()
                && let Some(due) = waiting.pop_front()
            {
                writes.push(leases.clone().reap_in_turn(due, reaper).map(move |reaped| (due.id, reaped)));
            }
            let next = if room > 0 { self.counts.next_in(host.now(), delay) } else { None };
            let event = {
                let mut jobs = stream::select(&mut writes, &mut questions).chain(stream::pending());
                let job = jobs.next();
                // The jobs come first: a stream of renewals must not keep them from running.
                match host.before(host.now() + next.unwrap_or(TICK).min(TICK), select(job, pin!(watch.next()))).await {
                    Some(Either::Left((done, _))) => Either::Left(done),
                    Some(Either::Right((batch, _))) => Either::Right(batch),
                    None => Either::Left(None),
                }
            };
            match event {
                Either::Left(None) => {}
                Either::Left(Some((_, Reaped::MayEnd(due)))) => waiting.push_back(due),
                Either::Left(Some((id, reaped))) => {
                    most_questions = match reaped {
                        Reaped::Lives(_) => MAX_QUESTIONS.min(most_questions.max(pace.limit()) + 1),
                        _ => most_questions - most_questions / 16,
                    };
                    if let Reaped::Revoked(time) = reaped {
                        pace.note(time);
                    }
                    self.conclude(id, reaped, host.now());
                }
                Either::Right(None) => return Ok(()),
                Either::Right(Some(batch)) => {
                    self.take(batch?, host.now());
                    if self.has_uncounted && self.counts.len() < self.limit {
                        return Ok(());
                    }
                }
            }
        }
    }

    /// The work on a lease is over.
    fn conclude(&mut self, id: LeaseId, reaped: Reaped, now: Instant) {
        let mut pause = Duration::ZERO;
        let mut last_error = None;
        match reaped {
            Reaped::Revoked(_) => {
                self.report.expired(self.counts.overdue(id, now));
                // Under load the watch needs some time to show the delete.
                pause = REAPER_SILENCE;
            }
            Reaped::Lives(left) => self.counts.extend(id, left, now),
            Reaped::Taken(rest) => {
                pause = rest;
                // The other reaper may fail for the same cause, which health should go on naming.
                last_error = self.last_error.take();
            }
            Reaped::Failed { error, pause: wanted } => (last_error, pause) = (Some(error), wanted),
            Reaped::Nothing | Reaped::MayEnd(_) => {}
        }
        self.last_error = last_error;
        self.counts.repeat(id, pause, now);
    }

    fn take(&mut self, batch: Batch, now: Instant) {
        self.watch_error = batch.stall.map(|stall| stall.to_string());
        if let Some(resolved) = batch.resolved {
            self.counts.mark(resolved, now);
        }
        let records = &self.leases.records;
        let unfinished = records.unfinished();
        for change in batch.changes {
            if change.key == unfinished {
                self.lacks_countdowns = change.value.is_some();
                continue;
            }
            let id = id_in(&change.key).filter(|id| records.countdown(*id) == change.key);
            let countdown = change.value.as_deref().and_then(Countdown::decode);
            if change.value.is_some() && id.zip(countdown).is_none() && !self.has_warned {
                self.has_warned = true;
                warn!(self.report.logger, "the reaper of key leases skips a key"; "reason" => %foreign(&change.key));
            }
            let Some(id) = id else { continue };
            if self.counts.len() < self.limit + self.limit / 10 || self.counts.has(id) {
                self.counts.see(id, countdown, now);
            } else {
                self.has_uncounted |= countdown.is_some();
            }
        }
    }

    fn publish(&self) {
        let now = self.leases.client.host().now();
        let silence = now.since(self.counts.heard_at());
        let first = self.counts.first();
        let overdue = first.and_then(|id| self.counts.overdue(id, now)).unwrap_or_default();
        let leases = if self.counts.is_complete() { self.counts.len() } else { self.seat.leases() };
        self.leases.records.counted.store(leases, Ordering::Relaxed);
        self.seat.set_stuck(silence > MAX_LAG);
        self.report.metrics.leases.set(leases as i64);
        self.report.metrics.seat.set(self.seat.number().into());
        self.report.metrics.lag.set(overdue.max(silence.saturating_sub(TICK)).as_secs() as i64);
        self.report.trouble(if silence > MAX_LAG {
            let cause = self.watch_error.as_deref().unwrap_or("the region of the records does not answer");
            Some(format!("the watch of the leases has been stuck for {} s: {cause}", silence.as_secs()))
        } else if self.lacks_countdowns {
            Some("a restore or an import is unfinished: if it has stopped, repeat it, a restore with `replace`".into())
        } else if self.has_uncounted {
            Some(format!(
                "there are more than {} leases, and the further ones are not counted: revoke some",
                self.limit
            ))
        } else if first.is_some() && self.counts.has_only_late_marks() {
            let cause = self.watch_error.as_deref().unwrap_or("the region of the records or the coordinator is slow");
            Some(format!("the watch of the leases advances so seldom that their expiry is stuck: {cause}"))
        } else if let Some(id) = first
            && overdue > MAX_LAG
        {
            let many = || {
                "more leases expire than the cluster can revoke, or another store's revoke fails: see the other \
                 problems, or let keys share a lease"
                    .to_owned()
            };
            let cause = self.last_error.as_ref().map_or_else(many, Error::to_string);
            Some(format!("lease {id} should have ended {} s ago: {cause}", overdue.as_secs()))
        } else {
            None
        });
    }
}

struct Report {
    metrics: LeaseMetrics,
    logger: Logger,
    trouble: Arc<Mutex<Option<String>>>,
}

impl Report {
    fn expired(&self, lateness: Option<Duration>) {
        self.metrics.expired.inc();
        if let Some(lateness) = lateness {
            self.metrics.lateness.observe(lateness.as_secs_f64());
        }
    }

    /// The log gets only the beginning and the end of a trouble.
    fn trouble(&self, trouble: Option<String>) {
        let before = std::mem::replace(&mut *self.trouble.lock(), trouble.clone());
        match (before, trouble) {
            (None, Some(reason)) => warn!(self.logger, "key leases do not expire"; "reason" => reason),
            (Some(reason), None) => info!(self.logger, "key leases expire again"; "after" => reason),
            _ => {}
        }
    }
}
