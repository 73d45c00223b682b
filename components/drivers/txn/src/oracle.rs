//! The timestamp oracle (TSO): the source of timestamps and safe points. Callers share their requests to it (T17).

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

/// The pauses between the tries of a command or a question. Most locks go within a few milliseconds.
pub const PAUSES: Pauses = Pauses::growing_ms(2, 200);
/// A timestamp whose logical part is below this number has a revision of its own (E2).
pub const LOGICAL_BOUND: u32 = 4095;
/// The most timestamps of one question, and the most callers that share one.
const MAX_SHARES: u32 = 1024;
/// A client takes so many start timestamps of commands at a time, and uses them for so long (N1).
const STOCK: u32 = 256;
const STOCK_AGE: Duration = Duration::from_secs(1);
/// With so few left, the next ones are ordered.
const LOW_STOCK: u64 = 64;
/// The next question leaves when the last one is answered, or so old. Callers at a distant oracle would otherwise wait
/// for two round trips (N7).
const QUESTION_GAP: Duration = Duration::from_millis(5);
/// The most questions that have been overtaken, and have no answer yet.
const MAX_OVERTAKEN: usize = 64;
/// The longest wait for one answer.
const QUESTION_TIMEOUT: Duration = Duration::from_secs(3);
const SILENT: RequestError = RequestError::ServerIsBusy { reason: "the coordinator has not answered in time" };

/// The source of timestamps and safe points: our coordinator, or pd-server.
///
/// Each call sends one new question, and the answers are linearizable (T17). This crate shares questions among callers,
/// sets deadlines, and asks again after every error but `Invalid`.
pub trait Oracle: Send + Sync + 'static {
    /// The last of `count` consecutive timestamps, all above every timestamp that was given before. `count` is 1 to
    /// 1,024.
    fn timestamps(&self, count: u32) -> Reply<Timestamp>;

    /// The cluster's safe points.
    fn safe_points(&self) -> Reply<SafePoints>;

    /// Raises each safe point that is lower than in `to`, and answers with the present ones. Barriers limit `txn`.
    fn advance(&self, to: SafePoints) -> Reply<SafePoints>;

    /// Sets the history point, or raises it (E15). An oracle may have none.
    fn advance_history(&self, _to: Timestamp) -> Reply<()> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Changes the cluster's role, and answers with the present one (M8). An oracle may have no roles.
    fn change_role(&self, _change: RoleChange) -> Reply<ClusterRole> {
        let reason = "this cluster cannot be a standby".to_owned();
        Box::pin(std::future::ready(Err(RequestError::Invalid { reason })))
    }

    /// Sets or moves a barrier: for this time the txn safe point does not pass `at`. If it has passed `at`, it stays
    /// where it is. A time of zero removes the barrier.
    fn barrier(&self, name: Bytes, at: Timestamp, ttl: Duration) -> Reply<()>;

    /// The cluster's birth (W21); zero if the cluster has none.
    fn birth(&self) -> Reply<Timestamp> {
        Box::pin(std::future::ready(Ok(Timestamp::ZERO)))
    }

    /// Whether a program chooses the cluster's id, so that only the birth tells two clusters apart.
    fn has_chosen_id(&self) -> bool {
        false
    }
}

/// Whether each of the `count` timestamps up to `last` has a revision of its own.
pub fn fits(last: Timestamp, count: u32) -> bool {
    (count - 1..LOGICAL_BOUND).contains(&last.logical())
}

/// Names the members for which a new embedded cluster still waits.
pub type MissingMembers = Box<dyn Fn() -> Option<String> + Send + Sync>;

/// An oracle whose callers share their questions.
pub struct SharedOracle {
    oracle: Arc<dyn Oracle>,
    host: Host<Mvcc>,
    timestamps: Queue<Timestamp>,
    safe_points: Queue<SafePoints>,
    /// Each overtaken question holds a clone.
    overtaken: Arc<()>,
    /// The largest timestamp, or zero, and when it came. Each request reads them, so they have no lock.
    last: AtomicU64,
    last_came: AtomicU64,
    /// The timestamp that stale reads share, and when its question began.
    stale: Mutex<Option<(Timestamp, Instant)>>,
    birth: OnceLock<Timestamp>,
    stock: Mutex<Stock>,
    pub missing_members: MissingMembers,
}

/// Timestamps that no caller has got yet.
#[derive(Default)]
struct Stock {
    unused: Range<u64>,
    usable_until: Instant,
    /// Until this moment the next ones count as ordered.
    ordered_until: Instant,
}

/// A caller, with the number of timestamps that it wants.
type Caller<T> = (u32, oneshot::Sender<Result<T, RequestError>>);

fn wanted<T>(callers: &[Caller<T>]) -> u32 {
    callers.iter().map(|(count, _)| count).sum()
}

/// The callers that wait for the next question.
struct Queue<T> {
    /// `None` while no task asks.
    callers: Mutex<Option<VecDeque<Caller<T>>>>,
    overtake: Overtake,
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        Self { callers: Mutex::default(), overtake: Overtake::default() }
    }
}

/// Belongs to the task that asks. An executor drops its tasks when its store closes, and the callers then need a final
/// error.
struct Asker {
    shared: Arc<SharedOracle>,
    on_drop: Option<fn(&SharedOracle)>,
}

impl Asker {
    /// The queue may belong to the next task by now.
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
    /// One caller's part of the answer. `behind` is the number of timestamps for the later callers.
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
        // Answers may overtake each other.
        if Some(self) > shared.last() {
            shared.last_came.fetch_max(shared.host.now().0, Ordering::Relaxed);
            // After the time: a new timestamp with an old time would give an estimate that is too high.
            shared.last.fetch_max(self.0, Ordering::Release);
        }
    }

    /// A start timestamp names its transaction, so each caller gets its own.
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

    /// A new timestamp, from a question that leaves after this call.
    pub async fn timestamp(self: &Arc<Self>, deadline: Instant) -> Result<Timestamp, RequestError> {
        self.retry(deadline, &|| self.join(1)).await
    }

    /// The last of several consecutive timestamps. All lie above `above`, and fit [`LOGICAL_BOUND`].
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

    /// A timestamp that no other caller gets, as a rule without a question. It lies above `fence`, if the oracle has
    /// given that one.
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
            // After a failure the stock runs out, and a caller gets the error.
            self.host.spawn(async move { drop(shared.restock(now + STOCK_AGE).await) });
        }
        Ok(name)
    }

    /// Replaces the stock of [`name`](Self::name), and gives the first of the new timestamps.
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

    /// A timestamp from a question that has left at most `max_age` ago. Callers get the same one for as long as
    /// possible, because each newer one costs a follower a question to its leader (V10).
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

    /// A new timestamp with one try, which begins before the first poll.
    pub fn ask(self: &Arc<Self>) -> Reply<Timestamp> {
        self.join(1)
    }

    /// The safe points, from a question that leaves after this call.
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

    /// See [`Oracle::birth`]. Only the first call asks.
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

    /// The oracle's largest answer.
    pub fn last(&self) -> Option<Timestamp> {
        Some(Timestamp(self.last.load(Ordering::Acquire))).filter(|last| *last != Timestamp::ZERO)
    }

    /// About the oracle's time: its last answer plus the time since. The estimate must never become a request's
    /// timestamp (T11).
    pub fn estimate(&self) -> Option<Timestamp> {
        let timestamp = self.last()?;
        let came = Instant(self.last_came.load(Ordering::Relaxed));
        Some(timestamp.plus(self.host.now().since(came)))
    }

    /// Asks until an answer comes.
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

    /// Why no answer has come. A new cluster gives none while it lacks members.
    fn cause(&self, last: RequestError) -> RequestError {
        // Programs repeat their first call after this variant, whose reason is static text.
        let reason = "the new cluster waits for members that have not started; `Database::ready` names them";
        let is_waiting = last.is_retryable() && (self.missing_members)().is_some();
        if is_waiting { RequestError::ServerIsBusy { reason } } else { last }
    }

    /// Joins the next question. A task asks it, so that a caller that is slow or gone stops no other caller.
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
        // The callers are fixed before the question leaves. The answer may be older than the call of a later caller.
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

    /// The callers of the next question. Without any, the task must end.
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
