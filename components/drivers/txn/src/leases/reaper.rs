//! The *reaper*: the task that revokes expired leases (X10). Each store runs one.
//!
//! Each lease has a *TTL record* (`countdown` in the code), which each written keep-alive rewrites. The reaper watches
//! these records, and counts each lease's time to live (TTL) on its own clock. When the TTL is over, it asks the
//! record's region leader about keep-alives that are not written. If there are none, it revokes the lease. For a long
//! lease it also writes *checkpoints* of the remaining time, so that a restart does not give the whole TTL again.
//!
//! Two rules save duplicate work. Only the three reapers with a *reaper slot* watch and count (X20). And the
//! region leader gives only one reaper at a time the *turn* to revoke a lease (X21). Safety depends on neither rule: a
//! revoke is a transaction that checks the TTL record again.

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
use types::{Instant, planted};

use super::counts::{Counts, Due};
use super::pace::Pace;
use super::reaper_slot::{ASKING_PERIOD, Counter, ReaperSlot};
use super::registry::{Leases, foreign, options};
use crate::error::Error;
use crate::lease_records::{Countdown, LeaseId, id_in};
use crate::transaction::Transaction;
use crate::watch::{Batch, Start, WatchError, WatchOptions};

/// The most leases that a reaper works on at a time while most of them turn out to be alive. That is usual where
/// leaders answer keep-alives from memory (X13). Each such lease costs only one small request to the leader, and many
/// requests share a network frame.
const MAX_QUESTIONS: usize = 512;
/// How long the reapers in the second and third slot wait after a lease is due. The reaper in the first slot acts at
/// once, so the others seldom have anything to do.
const DEPUTY_DELAY: Duration = Duration::from_secs(1);
/// How long a reaper leaves a lease alone after a failed revoke. Its turn runs out in that time, and another reaper
/// goes first, whose store may be able to reach the keys.
const PAUSE_AFTER_FAILURE: Duration = REAPER_SILENCE.saturating_add(DEPUTY_DELAY.saturating_mul(2));
/// The reaper reports a health problem if its watch is stuck, or a lease is overdue, for longer than this.
const MAX_LAG: Duration = Duration::from_secs(10);
/// The longest time for which the task sleeps before it updates its metrics and checks its slot.
const TICK: Duration = Duration::from_secs(1);

/// A handle of a running reaper, the task that revokes expired leases. The task ends when the last clone is dropped.
#[derive(Clone)]
pub struct Reaper {
    trouble: Arc<Mutex<Option<String>>>,
    _running: Arc<oneshot::Sender<()>>,
}

impl Reaper {
    /// Returns a sentence that says why leases do not expire, or `None` while the reaper keeps up.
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
        let slot = Arc::new(ReaperSlot::new(self));
        let sweep = {
            let (leases, metrics, logger) = (self.clone(), metrics.clone(), logger.clone());
            let slot = Arc::clone(&slot);
            async move { leases.sweep(|| slot.is_first(), &metrics, &logger).await }
        };
        let report = Report { metrics, logger: logger.clone(), trouble: Arc::clone(&trouble) };
        let task = Task {
            leases: self.clone(),
            slot,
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

    /// Asks the region leader whether a lease whose TTL is over has keep-alives that its TTL record does not show. The
    /// same request asks for the turn to revoke the lease.
    async fn ask(self, due: Due, reaper: Counter) -> Reaped {
        let unwritten = match self.unwritten(due.id, due.ttl, reaper).await {
            Ok(unwritten) => unwritten,
            Err(error) => return Reaped::Failed { error, pause: Duration::ZERO },
        };
        // The leader's "no time left" is in doubt in two cases (X13). A new leader does not know the keep-alives that
        // its predecessor answered from memory. And the leader's clock runs on during an outage, in which the owner can
        // send no keep-alive. So the lease lives until both the change of leader and the last outage are a TTL old
        // (`due.calm` is the time since that outage), but no longer than the time that its TTL record stores.
        let in_doubt = unwritten.unknown.max(due.ttl.saturating_sub(due.calm));
        let left = unwritten.left.max(in_doubt.min(due.left));
        if !left.is_zero() && !planted!("reaper-ignores-arrival") {
            return Reaped::Lives { left, is_renewed: !unwritten.left.is_zero() };
        }
        if unwritten.taken.is_zero() { Reaped::MayEnd(due) } else { Reaped::Taken(unwritten.taken) }
    }

    /// Runs [`reap`](Self::reap). Meanwhile repeats the request to the leader each second, which renews this reaper's
    /// turn.
    async fn reap_in_turn(self, due: Due, reaper: Counter) -> Reaped {
        let renewals = async {
            loop {
                self.client.host().sleep(ASKING_PERIOD).await;
                // A checkpoint needs no turn. A revoke goes on even if it loses the turn: two revokes of one lease are
                // transactions on the same record, so they do no harm (X10).
                if due.may_end {
                    let _ = self.unwritten(due.id, due.ttl, reaper).await;
                }
            }
        };
        let result = unless(renewals, self.reap(due)).await.expect("the renewals never end");
        result.unwrap_or_else(|error| {
            // A full disk refuses all reapers alike, so a pause would not help. And the revoke should follow soon after
            // the disk has room again.
            let pause = if error.is_disk_full() { Duration::ZERO } else { PAUSE_AFTER_FAILURE };
            Reaped::Failed { error, pause }
        })
    }

    /// Revokes a lease or writes its checkpoint, unless a keep-alive has rewritten its TTL record.
    async fn reap(&self, due: Due) -> Result<Reaped, Error> {
        let began = self.client.host().now();
        let was_in_time = AtomicBool::new(false);
        // `is_counted` checks that the record is still the one from which the reaper has counted the TTL, and that its
        // read returned in time. A read that has waited through an outage must not end the lease, because the owner
        // could send no keep-alive (X11). It is enough that one read was in time: the retries after conflicts may be
        // late. After several conflicts, a revoke first ends the lease without deleting a key. If each retry had to be
        // in time, a slow revoke would never get that far, and a stream of puts could keep the lease alive.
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
            // Another reaper may have written this checkpoint already. So write only if the stored time is clearly
            // longer than the time that is left.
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
        self.client.adding_no_data().transact_with(options(), checkpoint).await
    }
}

/// The outcome of one job of the reaper on a lease.
enum Reaped {
    /// No lease has ended: the job was a checkpoint, or the TTL record had changed.
    Nothing,
    /// The leader knows no later keep-alive, and has given this reaper the turn. The revoke follows.
    MayEnd(Due),
    /// The lease is revoked. The field is the latency of the revoke.
    Revoked(Duration),
    /// The lease lives for this further time, because of a keep-alive that its TTL record does not show, or may not
    /// show.
    Lives {
        left: Duration,
        /// Whether the leader knows such a keep-alive. Otherwise it only cannot rule one out.
        is_renewed: bool,
    },
    /// Another reaper has the turn to revoke the lease, for this further time.
    Taken(Duration),
    Failed {
        error: Error,
        /// How long the reaper waits before it tries this lease again.
        pause: Duration,
    },
}

struct Task {
    leases: Leases,
    slot: Arc<ReaperSlot>,
    counts: Counts,
    report: Report,
    /// The most leases that may exist: clients refuse to grant more. Clients learn the number of leases with a delay,
    /// and may exceed the limit. So the reaper tracks up to a tenth more (J14).
    limit: usize,
    /// Whether the reaper has ignored leases because there were too many. When it tracks fewer than `limit` again, it
    /// restarts its watch to find the ignored ones.
    has_uncounted: bool,
    /// Whether the log has named a key that is no valid TTL record. Only the first one is logged, because a user can
    /// write any number of them.
    has_warned: bool,
    /// Whether a restore or an import is unfinished. It writes the TTL records last, so its leases cannot expire yet
    /// (X15).
    lacks_countdowns: bool,
    /// Why the watch does not advance.
    watch_error: Option<String>,
    /// Why the last revoke or checkpoint has failed.
    last_error: Option<Error>,
}

impl Task {
    async fn run(mut self) {
        let slot = Arc::clone(&self.slot);
        loop {
            slot.ask().await;
            if slot.is_held()
                && let Some(Err(error)) = unless(slot.keep(), self.follow()).await
            {
                // No watch opens at the etcd gateway of a standby, and no lease expires there. A reaper that kept its
                // slot would count as stuck until a promotion, and a stuck reaper does not ask for the slot again.
                if matches!(error, WatchError::Failed(Error::Standby)) && !planted!("standby-reaper-stays-stuck") {
                    slot.give_up();
                }
                self.watch_error = Some(error.to_string());
            }
            if !slot.is_held() {
                self.forget();
            }
            self.publish();
            self.leases.client.host().sleep(ASKING_PERIOD).await;
        }
    }

    /// Drops all deadlines. The reaper sees outages only through its watch, so deadlines from before a new watch could
    /// end a lease early. Each watch therefore counts from the beginning (X11).
    fn forget(&mut self) {
        self.counts = Counts::new(self.leases.client.host().now());
        self.lacks_countdowns = false;
        self.has_uncounted = false;
    }

    /// Watches the TTL records, and revokes the expired leases. Returns when the watch ends or must restart, or when
    /// the slot is lost. Also returns when the cluster has a new *epoch*, a number that rises when the cluster changes
    /// its role between primary and standby. The owners may have sent their keep-alives to the other cluster meanwhile.
    async fn follow(&mut self) -> Result<(), WatchError> {
        let leases = self.leases.clone();
        let host = leases.client.host();
        let reaper = self.slot.counter();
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
            let is_held = self.slot.is_held() && self.slot.counter() == reaper;
            // Let the running jobs end first. A dropped revoke would leave the locks of its transaction behind, and
            // they would hold back the resolved ts in the watches of the other reapers.
            if !is_held && jobs == 0 {
                return Ok(());
            }
            let delay = if self.slot.is_first() { Duration::ZERO } else { DEPUTY_DELAY };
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
                // Poll the jobs before the watch, so that a stream of keep-alives cannot starve them.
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
                        Reaped::Lives { .. } => MAX_QUESTIONS.min(most_questions.max(pace.limit()) + 1),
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

    /// Notes the outcome of the work on a lease, and queues the lease again.
    fn conclude(&mut self, id: LeaseId, reaped: Reaped, now: Instant) {
        let mut pause = Duration::ZERO;
        let mut last_error = None;
        match reaped {
            Reaped::Revoked(_) => {
                self.report.expired(self.counts.overdue(id, now));
                // Under load the watch needs some time to show the delete. Do not revoke again meanwhile.
                pause = REAPER_SILENCE;
            }
            Reaped::Lives { left, is_renewed } => self.counts.extend(id, left, is_renewed, now),
            Reaped::Taken(rest) => {
                pause = rest;
                // Keep the last error for the health report: the other reaper may fail for the same cause.
                last_error = self.last_error.take();
            }
            Reaped::Failed { error, pause: wanted } => (last_error, pause) = (Some(error), wanted),
            Reaped::Nothing | Reaped::MayEnd(_) => {}
        }
        self.last_error = last_error;
        self.counts.repeat(id, pause, now);
    }

    /// Passes a batch of the watch, with its resolved ts and its TTL records, to `counts`.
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

    /// Publishes the number of leases, the metrics and the health report, and tells `slot` whether the watch is stuck.
    fn publish(&self) {
        let now = self.leases.client.host().now();
        let silence = now.since(self.counts.heard_at());
        let first = self.counts.first();
        let overdue = first.and_then(|id| self.counts.overdue(id, now)).unwrap_or_default();
        let leases = if self.counts.is_complete() { self.counts.len() } else { self.slot.leases() };
        self.leases.records.counted.store(leases, Ordering::Relaxed);
        self.slot.set_stuck(silence > MAX_LAG);
        self.report.metrics.leases.set(leases as i64);
        self.report.metrics.seat.set(self.slot.number().into());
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

    /// Sets or clears the health problem. The log gets only the beginning and the end of a problem.
    fn trouble(&self, trouble: Option<String>) {
        let before = std::mem::replace(&mut *self.trouble.lock(), trouble.clone());
        match (before, trouble) {
            (None, Some(reason)) => warn!(self.logger, "key leases do not expire"; "reason" => reason),
            (Some(reason), None) => info!(self.logger, "key leases expire again"; "after" => reason),
            _ => {}
        }
    }
}
