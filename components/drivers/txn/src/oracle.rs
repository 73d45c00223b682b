//! The client of the timestamp oracle (TSO), which is the source of timestamps and GC safe points.
//!
//! Concurrent callers are batched: they queue, and one task sends one request for all of them. A caller never joins a
//! request that was already sent, because its answer could be older than the call (T17). Identifiers call such a
//! request a *question*. A request is *overtaken* if the next one is sent before its answer has come.

use std::collections::VecDeque;
use std::ops::Range;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::channel::oneshot;
use layer::slow::{Phase, during};
use layer::{Host, Pauses, Reply, Retry};
use mvcc::Mvcc;
use parking_lot::Mutex;
use types::{ClusterRole, Instant, RequestError, RoleChange, SafePoints, Timestamp, planted};

use crate::overtake::Overtake;

/// The backoff between the tries of a request to a region or to the TSO. It starts short, because most locks are gone
/// within a few milliseconds.
pub const PAUSES: Pauses = Pauses::growing_ms(2, 200);
/// The bound of the logical part of a timestamp that serves as an etcd revision. A revision has only 12 bits for that
/// part, so only timestamps with a logical part below the bound map to distinct revisions (E2).
pub const LOGICAL_BOUND: u32 = 4095;
/// The most timestamps in one request to the TSO, and so also the most callers that share one request.
const MAX_SHARES: u32 = 1024;
/// Calls of stored procedures need a start timestamp only as a unique name. So a client prefetches a *stock* of `STOCK`
/// timestamps, and uses them for at most `STOCK_AGE` (N1).
const STOCK: u32 = 256;
const STOCK_AGE: Duration = Duration::from_secs(1);
/// When fewer timestamps than this are left in the stock, the next stock is requested.
const LOW_STOCK: u64 = 64;
/// The next request is sent when the last one is answered, or has been in flight for this long. Without this limit,
/// callers at a distant TSO would wait for up to two round trips (N7).
const QUESTION_GAP: Duration = Duration::from_millis(5);
/// The most overtaken requests that may be in flight at a time.
const MAX_OVERTAKEN: usize = 64;
/// The longest wait for one answer.
const QUESTION_TIMEOUT: Duration = Duration::from_secs(3);
const SILENT: RequestError = RequestError::ServerIsBusy { reason: "the coordinator has not answered in time" };

/// The source of timestamps and safe points: our coordinator, or pd-server.
///
/// Each call sends one new request, and the answers are linearizable (T17). An implementation needs no more than that:
/// this crate batches callers, sets deadlines, and retries after every error but `Invalid`.
pub trait Oracle: Send + Sync + 'static {
    /// Allocates `count` consecutive timestamps, and returns the last one. All lie above every timestamp that was given
    /// before. `count` is 1 to 1,024.
    fn timestamps(&self, count: u32) -> Reply<Timestamp>;

    /// Returns the cluster's safe points.
    fn safe_points(&self) -> Reply<SafePoints>;

    /// Raises each safe point that is lower than in `to`, and returns the safe points afterwards. The txn safe point
    /// does not pass a barrier.
    fn advance(&self, to: SafePoints) -> Reply<SafePoints>;

    /// Sets or raises the history point, which is the GC safe point of the etcd gateway's keys (E15). The default does
    /// nothing, for an oracle without such a point.
    fn advance_history(&self, _to: Timestamp) -> Reply<()> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Changes the cluster's role between primary and standby, and returns the role afterwards (M8). The default fails,
    /// for an oracle without roles.
    fn change_role(&self, _change: RoleChange) -> Reply<ClusterRole> {
        let reason = "this cluster cannot be a standby".to_owned();
        Box::pin(std::future::ready(Err(RequestError::Invalid { reason })))
    }

    /// Sets or moves a *barrier* (a service GC safe point): for the time `ttl`, the txn safe point does not pass `at`.
    /// If it has already passed `at`, it stays where it is. A `ttl` of zero removes the barrier.
    fn barrier(&self, name: Bytes, at: Timestamp, ttl: Duration) -> Reply<()>;

    /// Moves a barrier only if it exists, and returns whether it does. A `ttl` of zero only asks. The default returns
    /// `None`, for an oracle that cannot tell.
    fn renew_barrier(&self, _name: Bytes, _at: Timestamp, _ttl: Duration) -> Reply<Option<bool>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    /// Returns the cluster's *birth*: a timestamp just below its first one (W21). Returns zero if the cluster has
    /// recorded none.
    fn birth(&self) -> Reply<Timestamp> {
        Box::pin(std::future::ready(Ok(Timestamp::ZERO)))
    }

    /// Returns whether a program chooses the cluster's id. Two clusters may then have the same id, and only their
    /// births tell them apart.
    fn has_chosen_id(&self) -> bool {
        false
    }
}

/// Returns whether each of the `count` consecutive timestamps that end at `last` maps to a distinct etcd revision.
pub fn fits(last: Timestamp, count: u32) -> bool {
    (count - 1..LOGICAL_BOUND).contains(&last.logical())
}

/// Returns a text that names the members for which a new embedded cluster still waits, if there are any.
pub type MissingMembers = Box<dyn Fn() -> Option<String> + Send + Sync>;

/// Wraps an `Oracle`, batches the requests of concurrent callers, and retries them.
pub struct SharedOracle {
    oracle: Arc<dyn Oracle>,
    host: Host<Mvcc>,
    timestamps: Queue<Timestamp>,
    safe_points: Queue<SafePoints>,
    /// Counts the overtaken requests in flight: each of them holds a clone.
    overtaken: Arc<()>,
    /// The largest timestamp that the TSO has returned, or zero, and the moment when it arrived. Each request at a
    /// server reads both, so they are atomics without a mutex.
    last: AtomicU64,
    last_came: AtomicU64,
    /// The timestamp that stale reads share, and the moment before it was requested.
    stale: Mutex<Option<(Timestamp, Instant)>>,
    birth: OnceLock<Timestamp>,
    stock: Mutex<Stock>,
    pub missing_members: MissingMembers,
}

/// Prefetched timestamps that no caller has got yet.
#[derive(Default)]
struct Stock {
    unused: Range<u64>,
    usable_until: Instant,
    /// Until this moment, a request for the next stock counts as being in flight, and no second one is sent.
    ordered_until: Instant,
}

/// A caller, with the number of timestamps that it wants.
type Caller<T> = (u32, oneshot::Sender<Result<T, RequestError>>);

fn wanted<T>(callers: &[Caller<T>]) -> u32 {
    callers.iter().map(|(count, _)| count).sum()
}

/// The callers that wait for the next request to the TSO.
struct Queue<T> {
    /// The waiting callers. `None` while no task serves the queue, so the next caller must spawn one.
    callers: Mutex<Option<VecDeque<Caller<T>>>>,
    overtake: Overtake,
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        Self { callers: Mutex::default(), overtake: Overtake::default() }
    }
}

/// A guard in the task that serves a queue. An executor drops its tasks when its store closes. The guard then gives the
/// waiting callers a final error.
struct Asker {
    shared: Arc<SharedOracle>,
    on_drop: Option<fn(&SharedOracle)>,
}

impl Asker {
    /// Disarms the guard when the task ends normally. The queue may already belong to the next task, whose callers must
    /// not be refused.
    fn finish(&mut self) {
        self.on_drop = None;
    }
}

impl Drop for Asker {
    fn drop(&mut self) {
        if let Some(refuse) = self.on_drop {
            refuse(&self.shared);
        }
    }
}

/// An answer that several callers can share.
trait Shareable: Copy + Send + 'static {
    fn queue(shared: &SharedOracle) -> &Queue<Self>;
    fn ask(oracle: &dyn Oracle, count: u32) -> Reply<Self>;
    fn note(self, _shared: &SharedOracle) {}
    /// Returns one caller's part of the answer. `behind` is the number of timestamps that go to the later callers.
    fn share(self, _behind: u64) -> Self {
        self
    }
}

impl Shareable for Timestamp {
    fn queue(shared: &SharedOracle) -> &Queue<Self> {
        &shared.timestamps
    }

    fn ask(oracle: &dyn Oracle, count: u32) -> Reply<Self> {
        oracle.timestamps(count)
    }

    fn note(self, shared: &SharedOracle) {
        // Answers may arrive out of order, so keep only the largest one.
        if Some(self) > shared.last() {
            shared.last_came.fetch_max(shared.host.now().0, Ordering::Relaxed);
            // Store the timestamp after its arrival time. A reader that saw the new timestamp with the old time would
            // estimate the TSO's time too high.
            shared.last.fetch_max(self.0, Ordering::Release);
        }
    }

    /// A start timestamp identifies its transaction, so each caller gets a different one.
    fn share(self, behind: u64) -> Self {
        Self(self.0.saturating_sub(behind))
    }
}

impl Shareable for SafePoints {
    fn queue(shared: &SharedOracle) -> &Queue<Self> {
        &shared.safe_points
    }

    fn ask(oracle: &dyn Oracle, _count: u32) -> Reply<Self> {
        oracle.safe_points()
    }
}

impl SharedOracle {
    pub fn new(host: Host<Mvcc>, oracle: Arc<dyn Oracle>, missing_members: MissingMembers) -> Arc<Self> {
        let (timestamps, safe_points, overtaken, last, last_came, stale, birth, stock) = Default::default();
        Arc::new(Self {
            oracle,
            host,
            timestamps,
            safe_points,
            overtaken,
            last,
            last_came,
            stale,
            birth,
            stock,
            missing_members,
        })
    }

    /// Returns a new timestamp, from a request that is sent after this call.
    pub async fn timestamp(self: &Arc<Self>, deadline: Instant) -> Result<Timestamp, RequestError> {
        self.retry(deadline, &|| self.join(1)).await
    }

    /// Takes `count` consecutive timestamps, and returns the last one. Retries until all lie above `above`, and have a
    /// logical part below [`LOGICAL_BOUND`].
    pub async fn fitting(
        self: &Arc<Self>,
        count: u32,
        above: Timestamp,
        deadline: Instant,
    ) -> Result<Timestamp, RequestError> {
        let check = move |answer: Result<Timestamp, _>| match answer? {
            last if fits(last, count) && last.0 - u64::from(count - 1) > above.0 => Ok(last),
            _ => Err(RequestError::ServerIsBusy { reason: "this millisecond has no revision left" }),
        };
        self.retry(deadline, &|| self.join(count).map(check).boxed()).await
    }

    /// Returns a timestamp that no other caller gets, to identify a call of a stored procedure. It normally comes from
    /// the stock without a request, so it may be a second old. `fence` is the timestamp at or below which the region's
    /// leader refuses such calls. The result lies above `fence`, provided that the TSO has given `fence`.
    pub async fn name(self: &Arc<Self>, fence: Timestamp, deadline: Instant) -> Result<Timestamp, RequestError> {
        let now = self.host.now();
        let (name, must_order) = {
            let mut stock = self.stock.lock();
            if now >= stock.usable_until {
                stock.unused.start = stock.unused.end;
            }
            let name = stock.unused.find(|name| *name > fence.0).map(Timestamp);
            let must_order = stock.unused.end - stock.unused.start < LOW_STOCK && now >= stock.ordered_until;
            if must_order {
                stock.ordered_until = now + STOCK_AGE;
            }
            (name, must_order)
        };
        let Some(name) = name else {
            return if must_order { self.restock(deadline).await } else { self.timestamp(deadline).await };
        };
        if must_order {
            let shared = Arc::clone(self);
            // A failure is ignored here. The stock then runs out, and a later caller asks itself and gets the error.
            self.host.spawn(async move { drop(shared.restock(now + STOCK_AGE).await) });
        }
        Ok(name)
    }

    /// Replaces the stock of [`name`](Self::name). Returns the first of the new timestamps, which is not put into the
    /// stock.
    pub async fn restock(self: &Arc<Self>, deadline: Instant) -> Result<Timestamp, RequestError> {
        let usable_until = self.host.now() + STOCK_AGE;
        let end = self.retry(deadline, &|| self.join::<Timestamp>(STOCK)).await?.0 + 1;
        let first = end.saturating_sub(STOCK.into());
        let mut stock = self.stock.lock();
        if end > stock.unused.end {
            *stock = Stock { unused: first + 1..end, usable_until, ordered_until: Instant::ORIGIN };
        }
        Ok(Timestamp(first))
    }

    /// Returns a timestamp for a stale read, which was requested at most `max_age` ago. Callers get the same one for as
    /// long as possible, because a follower must contact its leader before it can serve a newer one (V10).
    pub async fn stale(self: &Arc<Self>, max_age: Duration, deadline: Instant) -> Result<Timestamp, RequestError> {
        let now = self.host.now();
        let known = *self.stale.lock();
        if let Some((timestamp, _)) = known.filter(|(_, asked)| now.since(*asked) < max_age) {
            return Ok(timestamp);
        }
        let timestamp = self.timestamp(deadline).await?;
        let mut stale = self.stale.lock();
        *stale = stale.max(Some((timestamp, now)));
        Ok(timestamp)
    }

    /// Requests a new timestamp, without retries. The request is queued at once, even before the future is polled.
    pub fn ask(self: &Arc<Self>) -> Reply<Timestamp> {
        self.join(1)
    }

    /// Returns the safe points, from a request that is sent after this call.
    pub async fn safe_points(self: &Arc<Self>, deadline: Instant) -> Result<SafePoints, RequestError> {
        self.retry(deadline, &|| self.join(1)).await
    }

    /// See [`Oracle::advance`].
    pub async fn advance(&self, to: SafePoints, deadline: Instant) -> Result<SafePoints, RequestError> {
        self.retry(deadline, &|| self.oracle.advance(to)).await
    }

    /// See [`Oracle::advance_history`].
    pub async fn advance_history(&self, to: Timestamp) -> Result<(), RequestError> {
        self.retry(self.host.now() + QUESTION_TIMEOUT, &|| self.oracle.advance_history(to)).await
    }

    /// See [`Oracle::change_role`].
    pub async fn change_role(&self, change: RoleChange, deadline: Instant) -> Result<ClusterRole, RequestError> {
        self.retry(deadline, &|| self.oracle.change_role(change)).await
    }

    /// See [`Oracle::barrier`].
    pub async fn barrier(&self, name: &Bytes, at: Timestamp, ttl: Duration) -> Result<(), RequestError> {
        self.retry(self.host.now() + QUESTION_TIMEOUT, &|| self.oracle.barrier(name.clone(), at, ttl)).await
    }

    /// See [`Oracle::renew_barrier`].
    pub async fn renew_barrier(
        &self,
        name: &Bytes,
        at: Timestamp,
        ttl: Duration,
    ) -> Result<Option<bool>, RequestError> {
        self.retry(self.host.now() + QUESTION_TIMEOUT, &|| self.oracle.renew_barrier(name.clone(), at, ttl)).await
    }

    /// See [`Oracle::birth`]. The first answer is cached.
    pub async fn birth(&self, deadline: Instant) -> Result<Timestamp, RequestError> {
        if let Some(birth) = self.birth.get() {
            return Ok(*birth);
        }
        let birth = self.retry(deadline, &|| self.oracle.birth()).await?;
        Ok(*self.birth.get_or_init(|| birth))
    }

    /// See [`Oracle::has_chosen_id`].
    pub fn has_chosen_id(&self) -> bool {
        self.oracle.has_chosen_id()
    }

    /// Returns the largest timestamp that the TSO has given to this client.
    pub fn last(&self) -> Option<Timestamp> {
        Some(Timestamp(self.last.load(Ordering::Acquire))).filter(|last| *last != Timestamp::ZERO)
    }

    /// Estimates the TSO's present time as its last answer plus the time since. The estimate must never become the
    /// timestamp of a request, because it may be ahead of the TSO (T11).
    pub fn estimate(&self) -> Option<Timestamp> {
        let timestamp = self.last()?;
        let came = Instant(self.last_came.load(Ordering::Relaxed));
        Some(timestamp.plus(self.host.now().since(came)))
    }

    /// Repeats `ask` until it succeeds, fails with `Invalid`, or the deadline comes.
    async fn retry<T>(&self, deadline: Instant, ask: &(dyn Fn() -> Reply<T> + Sync)) -> Result<T, RequestError> {
        let mut retry = Retry::until(&**self.host.executor(), PAUSES, deadline);
        loop {
            match self.host.before(deadline, during(Phase::Coordinator, ask())).await.unwrap_or(Err(SILENT)) {
                Err(error) if !matches!(error, RequestError::Invalid { .. }) => {
                    during(Phase::Coordinator, pin!(retry.pause_or(error))).await.map_err(|last| self.cause(last))?;
                }
                outcome => return outcome,
            }
        }
    }

    /// Returns the error to report after the last try. If a new cluster still lacks members, that is the real cause.
    fn cause(&self, last: RequestError) -> RequestError {
        // Keep the variant `ServerIsBusy`, because programs retry their first call after it. Its reason is a static
        // text, and so cannot list the members.
        let reason = "the new cluster waits for members that have not started; `Database::ready` names them";
        let is_waiting = last.is_retryable() && (self.missing_members)().is_some();
        if is_waiting { RequestError::ServerIsBusy { reason } } else { last }
    }

    /// Queues a caller for the next request. A separate task sends the request, so that a caller that is slow or gone
    /// delays no other caller.
    fn join<T: Shareable>(self: &Arc<Self>, count: u32) -> Reply<T> {
        let (sender, receiver) = oneshot::channel();
        let mut queue = T::queue(self).callers.lock();
        let is_first = queue.is_none();
        queue.get_or_insert_default().push_back((count, sender));
        drop(queue);
        if is_first {
            let mut asker = Asker { shared: Arc::clone(self), on_drop: Some(Self::refuse_callers::<T>) };
            self.host.spawn(async move {
                asker.shared.serve::<T>().await;
                asker.finish();
            });
        } else {
            T::queue(self).overtake.notify();
        }
        Box::pin(async move { receiver.await.unwrap_or(Err(SILENT)) })
    }

    fn refuse_callers<T: Shareable>(&self) {
        let callers = T::queue(self).callers.lock().take();
        for (_, caller) in callers.into_iter().flatten() {
            let _ = caller.send(Err(RequestError::closed("open it, and begin a new transaction")));
        }
    }

    async fn serve<T: Shareable>(self: &Arc<Self>) {
        let queue = T::queue(self);
        let has_next = || queue.callers.lock().as_ref().is_some_and(|waiting| !waiting.is_empty());
        // Choose the callers before the request is sent. Its answer may be older than the call of anyone who comes
        // later. The `planted!` lines below break this rule for tests, and do nothing in production.
        while let Some(mut callers) = self.next_callers::<T>() {
            let asked = self.host.now();
            let mut question = T::ask(&*self.oracle, wanted(&callers));
            let gap = QUESTION_GAP;
            planted!("joins-sent-question", gap = QUESTION_TIMEOUT);
            let answer = queue.overtake.wait(&self.host, asked + gap, &mut question, has_next);
            if let Some(answer) = self.host.before(asked + QUESTION_TIMEOUT, answer).await.flatten() {
                if planted!("joins-sent-question") {
                    callers.extend(queue.callers.lock().iter_mut().flat_map(|waiting| waiting.drain(..)));
                }
                self.deliver(answer, callers);
                continue;
            }
            let shared = Arc::clone(self);
            let rest = async move {
                let answer = shared.host.before(asked + QUESTION_TIMEOUT, question).await;
                shared.deliver(answer.unwrap_or(Err(SILENT)), callers);
            };
            if Arc::strong_count(&self.overtaken) > MAX_OVERTAKEN {
                rest.await;
            } else {
                let overtaken = Arc::clone(&self.overtaken);
                self.host.spawn(rest.map(move |()| drop(overtaken)));
            }
        }
    }

    fn deliver<T: Shareable>(&self, answer: Result<T, RequestError>, callers: Vec<Caller<T>>) {
        if let Ok(answer) = &answer {
            answer.note(self);
        }
        let mut behind = wanted(&callers);
        for (count, caller) in callers {
            behind -= count;
            let _ = caller.send(answer.clone().map(|answer| answer.share(behind.into())));
        }
    }

    /// Takes the callers of the next request from the queue. After `None` the queue has no task, so the calling task
    /// must end.
    fn next_callers<T: Shareable>(&self) -> Option<Vec<Caller<T>>> {
        let mut queue = T::queue(self).callers.lock();
        let waiting = queue.as_mut()?;
        waiting.retain(|(_, caller)| !caller.is_canceled());
        if waiting.is_empty() {
            *queue = None;
            return None;
        }
        let mut shares = 0;
        let beyond = waiting.iter().position(|(count, _)| {
            shares += count;
            shares > MAX_SHARES
        });
        Some(waiting.drain(..beyond.unwrap_or(waiting.len())).collect())
    }
}
