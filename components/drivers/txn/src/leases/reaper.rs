//! The task that ends expired leases (X10). Each store runs one, and they need not know of each other.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::channel::oneshot;
use futures::future::{Either, FutureExt, join, select};
use futures::stream::{self, FuturesUnordered, StreamExt};
use layer::{Target, unless};
use mvcc::key;
use observe::LeaseMetrics;
use parking_lot::Mutex;
use slog::{Logger, info, warn};
use types::{Instant, planted};

use super::counts::{Counts, Due};
use super::registry::{Leases, foreign, options};
use crate::error::Error;
use crate::lease_records::{Countdown, MAX_LEASES, id_in};
use crate::transaction::Transaction;
use crate::watch::{Batch, Start, WatchError, WatchOptions};

/// The most revokes and checkpoints of a reaper at a time.
const MAX_WRITES: usize = 32;
/// The most leases that it works on while they turn out to live. Each is only a question, and many share a frame (X13).
const MAX_QUESTIONS: usize = 512;
/// The reaper at the leader of the records acts at once. The other reapers wait for this time, so that they seldom
/// conflict with it.
const FOLLOWER_DELAY: Duration = Duration::from_secs(1);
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
        self.start_reaper_within(MAX_LEASES, metrics, logger)
    }

    pub(crate) fn start_reaper_within(&self, limit: usize, metrics: LeaseMetrics, logger: &Logger) -> Reaper {
        let (running, dropped) = oneshot::channel();
        let trouble = Arc::default();
        let host = self.client.host();
        let counts = Counts::new(host.now());
        let sweep = {
            let (leases, metrics, logger) = (self.clone(), metrics.clone(), logger.clone());
            async move { leases.sweep(|| leases.leads(), &metrics, &logger).await }
        };
        let report = Report { metrics, logger: logger.clone(), trouble: Arc::clone(&trouble) };
        let task = Task {
            leases: self.clone(),
            counts,
            report,
            limit,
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

    /// Whether this store leads the first region of the records.
    async fn leads(&self) -> bool {
        let host = self.client.host();
        let target = Target::at(key::encode(&self.records.all_countdowns().start), host.now() + TICK / 4);
        let Ok(region) = host.locate(&target).await else { return false };
        host.led(&region.range.start, 1).first().is_some_and(|led| led.region.id == region.id)
    }

    /// Asks the leader for the renewals that a lease's record does not show.
    async fn ask(self, due: Due) -> Result<Reaped, Error> {
        let unwritten = self.unwritten(due.id, due.ttl).await?;
        // The leader's clock runs on in an outage, in which the owner cannot renew (X13).
        let in_doubt = unwritten.unknown.max(due.ttl.saturating_sub(due.calm));
        let left = unwritten.left.max(in_doubt.min(due.left));
        Ok(if left.is_zero() || planted!("reaper-ignores-arrival") { Reaped::MayEnd(due) } else { Reaped::Lives(left) })
    }

    /// Revokes a lease or writes its checkpoint, unless it was renewed.
    async fn reap(self, due: Due) -> Result<Reaped, Error> {
        let was_in_time = AtomicBool::new(false);
        // The moment is taken after the read. A read that has waited through an outage must not end the lease (X11).
        // One read in time is enough: a slow revoke must reach the run that ends the lease alone.
        let is_counted = |found: Option<&Countdown>| {
            let is_same = |found: &Countdown| found.renewal == due.renewal || planted!("reaper-ignores-renewal");
            was_in_time.fetch_or(self.client.host().now() <= due.valid_until, Ordering::Relaxed);
            found.is_some_and(is_same) && was_in_time.load(Ordering::Relaxed)
        };
        if due.may_end {
            return Ok(self.revoke_if(due.id, &is_counted).await?.map_or(Reaped::Nothing, |_| Reaped::Revoked));
        }
        let leases = &self;
        let checkpoint = |txn: Transaction| async move {
            let found = leases.countdown(&txn, due.id).await?;
            // Another reaper may have written this checkpoint.
            let is_old = |found: &Countdown| found.left > due.left + found.checkpoint_period() / 2;
            if let Some(found) = found.filter(|found| is_old(found) && is_counted(Some(found))) {
                let counted = Countdown { left: due.left, written: txn.start().await?, ..found };
                txn.put(leases.records.countdown(due.id), counted.encode());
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
    Revoked,
    /// For so long, although its record is older.
    Lives(Duration),
}

struct Task {
    leases: Leases,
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
        loop {
            if let Err(error) = self.follow().await {
                self.watch_error = Some(error.to_string());
            }
            self.publish();
            self.leases.client.host().sleep(TICK).await;
        }
    }

    /// Counts and revokes until the watch ends.
    async fn follow(&mut self) -> Result<(), WatchError> {
        let leases = self.leases.clone();
        let host = leases.client.host();
        let range = leases.records.all_countdowns();
        let mut watch = leases.client.watch(leases.cluster, range, Start::Snapshot, WatchOptions::default()).await?;
        self.counts = Counts::new(host.now());
        self.lacks_countdowns = false;
        self.has_uncounted = false;
        let mut delay = FOLLOWER_DELAY;
        let mut questions = FuturesUnordered::new();
        let mut waiting = VecDeque::new();
        let mut writes = FuturesUnordered::new();
        let mut most_jobs = MAX_WRITES;
        loop {
            self.publish();
            let mut room = most_jobs.saturating_sub(questions.len() + waiting.len() + writes.len());
            while room > 0
                && let Some(due) = self.counts.take_due(host.now(), delay)
            {
                room -= 1;
                if due.may_end {
                    questions.push(leases.clone().ask(due).map(move |result| (due.id, result)));
                } else {
                    waiting.push_back(due);
                }
            }
            while writes.len() < MAX_WRITES
                && let Some(due) = waiting.pop_front()
            {
                writes.push(leases.clone().reap(due).map(move |result| (due.id, result)));
            }
            let next = self.counts.next_in(host.now(), delay).filter(|_| room > 0);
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
                Either::Left(Some((id, result))) => {
                    match result {
                        Ok(Reaped::Revoked) => self.report.expired(self.counts.overdue(id, host.now())),
                        Ok(Reaped::Lives(left)) => self.counts.extend(id, left, host.now()),
                        Ok(Reaped::MayEnd(due)) => {
                            waiting.push_back(due);
                            continue;
                        }
                        Ok(Reaped::Nothing) | Err(_) => {}
                    }
                    let lives = matches!(result, Ok(Reaped::Lives(_)));
                    most_jobs =
                        if lives { most_jobs + 1 } else { most_jobs - most_jobs / 16 }.clamp(MAX_WRITES, MAX_QUESTIONS);
                    self.last_error = result.err();
                    self.counts.repeat(id, host.now());
                }
                Either::Right(None) => return Ok(()),
                Either::Right(Some(batch)) => {
                    self.take(batch?, host.now());
                    if self.has_uncounted && self.counts.len() < self.limit {
                        return Ok(());
                    }
                    let leads = self.counts.len() > 0 && leases.leads().await;
                    delay = if leads { Duration::ZERO } else { FOLLOWER_DELAY };
                }
            }
        }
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
        self.leases.records.counted.store(self.counts.len(), Ordering::Relaxed);
        self.report.metrics.leases.set(self.counts.len() as i64);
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
        } else {
            first.filter(|_| overdue > MAX_LAG).map(|id| {
                let many = || "more leases expire than the cluster can revoke; let keys share a lease".to_owned();
                let cause = self.last_error.as_ref().map_or_else(many, Error::to_string);
                format!("lease {id} should have ended {} s ago: {cause}", overdue.as_secs())
            })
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
        lateness.into_iter().for_each(|lateness| self.metrics.lateness.observe(lateness.as_secs_f64()));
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
