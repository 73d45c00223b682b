//! One call of Watch: its requests, and the order of its answers.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{self, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{BoxStream, Fuse};
use futures::{FutureExt, StreamExt};
use layer::BoxFuture;
use observe::metrics::etcd::EtcdFailure;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{ResponseHeader, WatchCreateRequest, WatchRequest, WatchResponse};
use types::range::copied;
use types::{KeyRange, planted};

use super::fetch::Fetch;
use super::hub::{Hub, Next, Subscription};
use super::pages::{Fetched, Subject};
use super::spans::hull;
use super::watchers::{Memory, Watcher, Watchers};
use crate::error::Error;
use crate::{check, records, revision};

/// The id in a refusal, and in the answer to a progress request.
const NO_WATCH: i64 = -1;
/// A stream that requires a leader ends when its span has waited so long for a region or the coordinator (E6).
const MAX_SILENCE: Duration = Duration::from_secs(5);
const TICK: Duration = Duration::from_secs(1);
/// A quiet watch with `progress_notify` gets a mark after so many ticks (E7).
const NOTIFY_TICKS: u64 = 5;
/// The most progress requests that wait. The newest one stands for all further ones.
const MAX_PROGRESS_REQUESTS: usize = 16;
/// The most watchers of one stream that catch up at a time.
const MAX_CATCHING_UP: usize = 8;
/// A stream lets other tasks run after so many steps without an answer.
const MAX_STEPS: usize = 64;

/// A request that has waited for a new timestamp.
enum Prepared {
    Create(WatchCreateRequest),
    Progress,
}

/// Knows the rights of a stream's client (J7).
pub trait WatchJudge: Send {
    /// Whether the policy has changed since the last call. An error ends the stream.
    fn has_new_policy(&mut self) -> Result<bool, Error>;

    /// Why the client may not have this watch now.
    fn refusal(&self, request: &WatchCreateRequest) -> Option<String>;

    /// The user in whose share a new watch counts (J19).
    fn user(&self) -> Option<&Arc<str>>;
}

/// The answers of one call of Watch. It works only while it is read, and goes on after the end of the requests.
pub struct WatchStream {
    hub: Arc<Hub>,
    /// From the first watch on.
    subscription: Option<Subscription>,
    requests: Fuse<BoxStream<'static, WatchRequest>>,
    /// Encloses the keys of all watchers, and of the request that waits or is prepared.
    wish: Option<KeyRange>,
    /// A watch without a start waits here until a reader of its keys is open. Its start then lies inside the ring.
    waiting: Option<WatchCreateRequest>,
    /// Later requests wait for this one, because clients match the answers by their order.
    preparing: Option<BoxFuture<'static, Result<(Prepared, i64), Error>>>,
    watchers: Watchers,
    next_id: i64,
    /// The [break](Hub::broken) whose watchers are canceled.
    broken: i64,
    /// The revisions that progress requests wait for.
    progress: VecDeque<i64>,
    requires_leader: bool,
    tick: Option<BoxFuture<'static, ()>>,
    ticks: u64,
    judge: Option<Box<dyn WatchJudge>>,
    /// Without a judge, the watches count in the share of this user.
    user: Option<Arc<str>>,
}

impl WatchStream {
    pub(crate) fn new(
        hub: Arc<Hub>,
        requests: BoxStream<'static, WatchRequest>,
        requires_leader: bool,
        user: Option<Arc<str>>,
    ) -> Self {
        Self {
            watchers: Watchers::new(Arc::clone(&hub.context)),
            broken: hub.broken(),
            hub,
            subscription: None,
            requests: requests.fuse(),
            wish: None,
            waiting: None,
            preparing: None,
            next_id: 0,
            progress: VecDeque::new(),
            requires_leader,
            tick: None,
            ticks: 0,
            judge: None,
            user,
        }
    }

    /// Has each watch judged at its start, and after each new policy: before its next event, or at the next tick.
    #[must_use]
    pub fn judged(self, judge: Box<dyn WatchJudge>) -> Self {
        Self { judge: Some(judge), ..self }
    }

    /// The next answers. The stream keeps no events between two calls, and a call may be cancelled without a loss.
    ///
    /// When `memory` refuses a revision, the call ends with the answers before that revision, which may be none.
    ///
    /// # Errors
    /// An error ends the stream.
    pub async fn next(&mut self, memory: Memory<'_>) -> Result<VecDeque<WatchResponse>, Error> {
        let waited = poll_fn(|task| self.poll_answers(task, &mut *memory)).await;
        match waited {
            Ok(()) => Ok(std::mem::take(&mut self.watchers.ready)),
            Err(error) => {
                self.hub.context.metrics.failures[error.label()].inc();
                Err(error)
            }
        }
    }

    /// Whether a watcher still lacks events that the others have passed.
    pub fn is_behind(&self) -> bool {
        !self.watchers.behind().is_empty()
    }

    fn poll_answers(&mut self, task: &mut task::Context<'_>, memory: Memory<'_>) -> Poll<Result<(), Error>> {
        for _ in 0..MAX_STEPS {
            let mut is_refused = false;
            let has_worked = self.step(task, &mut |bytes| {
                is_refused = is_refused || !memory(bytes);
                !is_refused
            })?;
            if is_refused || !self.watchers.ready.is_empty() {
                return Poll::Ready(Ok(()));
            }
            let is_asleep = !has_worked && self.sleep(task);
            if is_asleep {
                return Poll::Pending;
            }
        }
        task.waker().wake_by_ref();
        Poll::Pending
    }

    /// Does a bounded amount of each kind of work. False if there was none.
    fn step(&mut self, task: &mut task::Context<'_>, memory: Memory<'_>) -> Result<bool, Error> {
        // First: the hub has skipped events only for the watchers that the stream had when it fell asleep.
        if let Some(position) = self.subscription.as_ref().and_then(Subscription::wake) {
            self.watchers.position = position;
        }
        self.judge_again()?;
        self.cancel_broken();
        let has_request = self.take_request(task)?;
        let has_followed = self.follow(&mut *memory);
        let has_opened = self.open(task)?;
        let has_caught_up = self.catch_up(task, memory);
        // Once more: the events of this step may be younger than a policy that has come meanwhile.
        self.judge_again()?;
        self.answer_progress();
        let has_ticked = self.tick(task)?;
        Ok(has_request || has_followed || has_opened || has_caught_up || has_ticked)
    }

    fn judge_again(&mut self) -> Result<(), Error> {
        let Some(judge) = &mut self.judge else { return Ok(()) };
        let is_new = judge.has_new_policy()?;
        if is_new {
            let all = self.watchers.all.iter();
            let refused = Vec::from_iter(all.filter_map(|(id, watcher)| Some((*id, judge.refusal(&watcher.request)?))));
            refused.into_iter().for_each(|(id, reason)| self.watchers.expel(id, reason));
        }
        Ok(())
    }

    fn take_request(&mut self, task: &mut task::Context<'_>) -> Result<bool, Error> {
        if let Some(preparing) = &mut self.preparing {
            let Poll::Ready(prepared) = preparing.poll_unpin(task) else { return Ok(false) };
            self.preparing = None;
            match prepared? {
                (Prepared::Create(request), present) => self.create(request, present),
                (Prepared::Progress, present) => self.want_progress(present),
            }
            return Ok(true);
        }
        if self.waiting.is_some() {
            let is_read = self.wish.as_ref().is_some_and(|wish| self.hub.reach(wish).is_some());
            if is_read && let Some(request) = self.waiting.take() {
                self.prepare(Prepared::Create(request));
            }
            return Ok(is_read);
        }
        let Poll::Ready(Some(request)) = self.requests.poll_next_unpin(task) else { return Ok(false) };
        match request.request_union {
            Some(RequestUnion::CreateRequest(request)) => match self.examine(request) {
                Ok(request) => self.begin(request),
                Err(reason) => self.refuse(self.hub.context.newest_header(), EtcdFailure::Refused, reason),
            },
            Some(RequestUnion::CancelRequest(request)) => self.watchers.cancel(request.watch_id, 0),
            Some(RequestUnion::ProgressRequest(_)) => self.prepare(Prepared::Progress),
            None => {}
        }
        Ok(true)
    }

    fn prepare(&mut self, request: Prepared) {
        let context = Arc::clone(&self.hub.context);
        self.preparing =
            Some(Box::pin(async move { Ok((request, revision::of(context.present().await?.timestamp()))) }));
    }

    /// The request as a watcher keeps it, or why it is refused. A refused request must not open a reader.
    fn examine(&self, mut request: WatchCreateRequest) -> Result<WatchCreateRequest, String> {
        if let Some(reason) = self.judge.as_ref().and_then(|judge| judge.refusal(&request)) {
            return Err(reason);
        }
        // Copies: the request's bytes may be a part of a large buffer.
        request.key = if request.key.is_empty() { Bytes::from_static(&[0]) } else { copied(&request.key) };
        request.range_end = copied(&request.range_end);
        request.filters = [0, 1].into_iter().filter(|filter| request.filters.contains(filter)).collect();
        check::bounds(&request.key, &request.range_end).map_err(|error| error.to_string())?;
        if request.start_revision < 0 {
            return Err(Error::Compacted.to_string());
        }
        if keys_of(&request).is_empty() {
            return Err("mvcc: watcher range is empty".to_owned());
        }
        if request.watch_id != 0 && self.watchers.all.contains_key(&request.watch_id) {
            return Err("mvcc: duplicate watch ID provided on the WatchStream".to_owned());
        }
        Ok(request)
    }

    /// Asks for a span with a new watch's keys, and creates the watch at once if the front knows its start (E19).
    fn begin(&mut self, request: WatchCreateRequest) {
        if self.watchers.all.is_empty() {
            self.narrow();
        }
        self.wish = Some(hull(self.wish.as_ref(), &keys_of(&request)));
        self.subscription.get_or_insert_with(|| self.hub.subscribe()).wish(self.wish.clone());
        let newest = revision::of(self.hub.context.client().newest_timestamp());
        let start = request.start_revision;
        // Without a start, the newest revision would show writes that have returned at other fronts before this call.
        if start == 0 && !planted!("start-from-newest") {
            self.waiting = Some(request);
        } else if start <= newest + 1 && self.hub.context.is_ready() {
            self.create(request, newest);
        } else {
            self.prepare(Prepared::Create(request));
        }
    }

    /// Gives up the keys of the watchers that have ended. Not while a new watch waits or is prepared.
    fn narrow(&mut self) {
        assert!(self.waiting.is_none() && self.preparing.is_none(), "E18: a pending watch keeps its keys");
        self.wish = self.watchers.narrow();
        self.subscription.iter().for_each(|subscription| subscription.wish(self.wish.clone()));
    }

    fn create(&mut self, request: WatchCreateRequest, present: i64) {
        let header = self.hub.context.header(present);
        match self.admit(request, present) {
            Ok(watch_id) => {
                self.watchers.ready.push_back(WatchResponse { header, watch_id, created: true, ..Default::default() });
                if planted!("events-before-check") {
                    self.watchers.open(watch_id);
                }
            }
            Err((label, reason)) => self.refuse(header, label, reason),
        }
    }

    fn refuse(&mut self, header: Option<ResponseHeader>, label: EtcdFailure, cancel_reason: String) {
        self.hub.context.metrics.failures[label].inc();
        let created = WatchResponse { header, watch_id: NO_WATCH, created: true, ..Default::default() };
        self.watchers.ready.push_back(WatchResponse { canceled: true, cancel_reason, ..created });
    }

    /// Adds a watcher, and gives its id.
    fn admit(&mut self, request: WatchCreateRequest, present: i64) -> Result<i64, (EtcdFailure, String)> {
        // The policy may have changed while the watch was prepared.
        if let Some(reason) = self.judge.as_ref().and_then(|judge| judge.refusal(&request)) {
            return Err((EtcdFailure::Refused, reason));
        }
        let user = self.judge.as_ref().map_or(self.user.as_ref(), |judge| judge.user());
        let permit = self.hub.permit(user, request.key.len() + request.range_end.len()).map_err(|denial| {
            let most = self.hub.watchers.most();
            let full = format!("this server has room for {most} watches: use another one, or raise etcd.max-watchers");
            (EtcdFailure::Bound, format!("raftyard: {}", denial.sentence(full)))
        })?;
        let mut id = request.watch_id;
        if id == 0 {
            id = (self.next_id..).find(|id| !self.watchers.all.contains_key(id)).unwrap_or_default();
            self.next_id = id + 1;
        }
        let has_start = request.start_revision > 0;
        let origin = self.hub.context.origin().expect("only a front that is ready creates a watch");
        let done = if has_start { origin.max(request.start_revision - 1) } else { present };
        let watcher =
            Watcher { keys: keys_of(&request), request, done, is_open: false, is_quiet: true, _permit: permit };
        let check = if has_start { Some(self.hub.checks.join()) } else { None };
        self.watchers.add(id, watcher, check);
        Ok(id)
    }

    /// Lets the oldest new watcher have events: after its check (E19), and when the stream can go on in a span that has
    /// its keys too (E18). The other watchers get their events meanwhile.
    fn open(&mut self, task: &mut task::Context<'_>) -> Result<bool, Error> {
        let Some((id, check)) = self.watchers.opening.front_mut() else { return Ok(false) };
        let id = *id;
        let Watcher { request, keys, .. } = &self.watchers.all[&id];
        if let Some(read) = check {
            let Poll::Ready(record) = read.poll_unpin(task) else { return Ok(false) };
            *check = None;
            let start = request.start_revision;
            let oldest = self.hub.context.oldest(record.unwrap_or(Err(Error::Timeout))?, start).max(self.broken + 1);
            if start < oldest {
                self.cancel_compacted(id, oldest);
            }
            return Ok(true);
        }
        let Some((start, mark)) = self.hub.reach(&hull(self.watchers.hull.as_ref(), keys)) else { return Ok(false) };
        if self.watchers.hull.is_none() {
            self.watchers.jump(mark.max(self.watchers.position));
        }
        let is_reached = start <= self.watchers.position;
        if is_reached {
            self.watchers.opening.pop_front();
            self.watchers.open(id);
        }
        Ok(is_reached)
    }

    fn cancel_compacted(&mut self, id: i64, oldest: i64) {
        self.hub.context.metrics.failures[EtcdFailure::Compacted].inc();
        self.watchers.cancel(id, oldest);
    }

    /// "Compacted" is the one error after which etcd's clients read their keys again.
    fn cancel_broken(&mut self) {
        let broken = self.hub.broken();
        if broken > self.broken {
            self.broken = broken;
            Vec::from_iter(self.watchers.all.keys().copied())
                .into_iter()
                .for_each(|id| self.cancel_compacted(id, broken + 1));
        }
    }

    /// Gives the joined watchers the ring's next events.
    fn follow(&mut self, memory: Memory<'_>) -> bool {
        let (Some(subscription), Some(keys)) = (&self.subscription, &self.watchers.hull) else { return false };
        match subscription.next(keys, self.watchers.position) {
            Some(Next::Events(piece)) => self.watchers.advance(&piece, memory),
            Some(Next::Gap(end)) => self.watchers.jump(end),
            None => return false,
        }
        true
    }

    /// Gives one watcher that is behind its next events: from the ring if that reaches back, or else from a fetch.
    fn catch_up(&mut self, task: &mut task::Context<'_>, memory: Memory<'_>) -> bool {
        let waiting = self.watchers.behind().iter().filter(|id| !self.watchers.fetches.contains_key(id));
        let ids: Vec<i64> = self.watchers.fetches.keys().chain(waiting).take(MAX_CATCHING_UP).copied().collect();
        for id in ids {
            let Watcher { keys, done, request, .. } = &self.watchers.all[&id];
            let done = *done;
            if let Some(piece) = self.hub.read(keys, done) {
                self.watchers.fetches.remove(&id);
                self.watchers.catch_up(id, &piece, memory);
                return true;
            }
            let subject = Subject { keys: keys.clone(), has_previous: request.prev_kv };
            let missing = done..self.watchers.position;
            let fetch = self.watchers.fetches.entry(id).or_insert_with(|| Fetch::start(&self.hub, subject, missing));
            match fetch.poll(task) {
                Poll::Pending => continue,
                Poll::Ready(&Fetched::Compacted(oldest)) => self.cancel_compacted(id, oldest),
                Poll::Ready(Fetched::Events(ring)) => {
                    match ring.upgrade().and_then(|ring| ring.read(done)).filter(|piece| piece.mark > done) {
                        Some(piece) => self.watchers.catch_up(id, &piece, memory),
                        None => drop(self.watchers.fetches.remove(&id)),
                    }
                }
            }
            return true;
        }
        false
    }

    fn want_progress(&mut self, revision: i64) {
        self.progress.truncate(MAX_PROGRESS_REQUESTS - 1);
        self.progress.push_back(revision);
        self.wish.iter().for_each(|keys| self.hub.want(keys, revision));
    }

    /// A client sets the position of each of its watches to the answer. So all of them must stand exactly there (E7).
    fn answer_progress(&mut self) {
        while let Some(&wanted) = self.progress.front() {
            let Watchers { all, position, opening, .. } = &self.watchers;
            let mark = if all.is_empty() { wanted.max(*position) } else { *position };
            let are_joined = opening.is_empty() && self.watchers.behind().is_empty() || planted!("progress-overtakes");
            if mark < wanted || !are_joined || all.values().any(|watcher| watcher.done > mark) {
                return;
            }
            planted!("progress-goes-back", mark = wanted);
            self.progress.pop_front();
            let header = self.hub.context.header(mark);
            self.watchers.ready.push_back(WatchResponse { header, watch_id: NO_WATCH, ..Default::default() });
        }
    }

    fn tick(&mut self, task: &mut task::Context<'_>) -> Result<bool, Error> {
        if self.subscription.is_none() {
            return Ok(false);
        }
        let tick = self.tick.get_or_insert_with(|| self.hub.context.host().sleep(TICK)).poll_unpin(task);
        if tick.is_pending() {
            return Ok(false);
        }
        self.tick = None;
        self.ticks += 1;
        if self.requires_leader && self.wish.as_ref().is_some_and(|keys| self.hub.silence(keys) >= MAX_SILENCE) {
            return Err(Error::NoLeader);
        }
        if self.watchers.has_lost_keys && self.waiting.is_none() && self.preparing.is_none() {
            self.narrow();
        }
        if self.ticks.is_multiple_of(NOTIFY_TICKS) {
            self.watchers.notify_quiet();
        }
        Ok(true)
    }

    /// False if the hub has news meanwhile.
    fn sleep(&self, task: &task::Context<'_>) -> bool {
        let Watchers { hull, position, opening, .. } = &self.watchers;
        let waits_for_mark = !self.progress.is_empty() || !opening.is_empty();
        self.subscription
            .as_ref()
            .is_none_or(|place| place.sleep(hull.as_ref(), *position, waits_for_mark, task.waker()))
    }
}

fn keys_of(request: &WatchCreateRequest) -> KeyRange {
    records::client_range(&request.key, &request.range_end)
}
