//! One gRPC stream of etcd's Watch service: handles its requests, and produces its responses in the right order.
//!
//! The gateway (the *front*) reads a few key ranges, called *spans*. Each span has a *reader*, which is a change feed
//! from the stores, and a *ring*, which buffers the recent events. The *hub* holds them for all streams. A *mark* is a
//! resolved ts, as a revision.
//!
//! A stream has one *position*, the revision up to which it has taken events from a ring. Each of its watchers is in
//! one of three states:
//! - An *opening* watcher is new, and gets no events yet.
//! - A *joined* watcher has all events up to the position, and takes the next ones together with the others.
//! - A watcher that is *behind* catches up alone: from a ring, or by a *fetch* of older events from the stores.
//!
//! Each `planted!` injects a deliberate bug for mutation tests. In production it is false, or does nothing.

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

/// The watch id in the response to a refused create request, and in the response to a progress request.
const NO_WATCH: i64 = -1;
/// A stream that requires a leader ends when the reader of its span has waited this long for a region or the
/// coordinator. The client then moves to another server (E6).
const MAX_SILENCE: Duration = Duration::from_secs(5);
/// The period of a stream's timer.
const TICK: Duration = Duration::from_secs(1);
/// A watch with `progress_notify` that has had no events gets a progress notification after this number of ticks (E7).
const NOTIFY_TICKS: u64 = 5;
/// The most progress requests that wait. When the queue is full, a new request replaces the newest one.
const MAX_PROGRESS_REQUESTS: usize = 16;
/// The most watchers of one stream that catch up at a time.
const MAX_CATCHING_UP: usize = 8;
/// A stream yields to other tasks after this number of steps without a response.
const MAX_STEPS: usize = 64;

/// A request that needs a new timestamp from the TSO before it can be handled.
enum Prepared {
    Create(WatchCreateRequest),
    Progress,
}

/// The authorizer of a watch stream. It knows the rights of the stream's client (J7).
pub trait WatchAuthorizer: Send {
    /// Returns whether the users or roles have changed since the last call. An error ends the stream.
    fn has_new_policy(&mut self) -> Result<bool, Error>;

    /// Returns the reason why the client may not have this watch now, or `None` if it may.
    fn refusal(&self, request: &WatchCreateRequest) -> Option<String>;

    /// Returns the user against whose limit a new watch counts (J19).
    fn user(&self) -> Option<&Arc<str>>;
}

/// The responses of one Watch stream. The stream does work only while its caller waits for the next responses. Its
/// watches go on after the client has closed the request side.
pub struct WatchStream {
    hub: Arc<Hub>,
    /// The registration at the hub. `None` until the first watch is requested.
    subscription: Option<Subscription>,
    requests: Fuse<BoxStream<'static, WatchRequest>>,
    /// The stream's watched range. It encloses the keys of all watchers, and of the request in `waiting` or
    /// `preparing`.
    watched_range: Option<KeyRange>,
    /// A create request without a start revision waits here until a reader of its keys is open. The watcher then starts
    /// at a new timestamp, which is not older than the start of that reader's ring. So it needs no fetch.
    waiting: Option<WatchCreateRequest>,
    /// The request that waits for its timestamp. Later requests wait behind it, because clients match responses to
    /// requests by their order.
    preparing: Option<BoxFuture<'static, Result<(Prepared, i64), Error>>>,
    watchers: Watchers,
    next_id: i64,
    /// The last value of [`Hub::broken`] that this stream has handled, by cancelling its watchers. That value rises
    /// when an event has arrived late, below a resolved ts.
    broken: i64,
    /// The revisions that progress requests wait for.
    progress: VecDeque<i64>,
    requires_leader: bool,
    tick: Option<BoxFuture<'static, ()>>,
    ticks: u64,
    authorizer: Option<Box<dyn WatchAuthorizer>>,
    /// The user against whose limit the watches count, if the stream has no authorizer.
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
            watched_range: None,
            waiting: None,
            preparing: None,
            next_id: 0,
            progress: VecDeque::new(),
            requires_leader,
            tick: None,
            ticks: 0,
            authorizer: None,
            user,
        }
    }

    /// Sets the stream's authorizer. Each watch is then checked when it is created, and again after each change of
    /// users or roles: before its next event, or within a second.
    #[must_use]
    pub fn with_authorizer(self, authorizer: Box<dyn WatchAuthorizer>) -> Self {
        Self { authorizer: Some(authorizer), ..self }
    }

    /// Waits for the next responses. The stream keeps no events between two calls, and a cancelled call loses none.
    ///
    /// The stream asks `memory` before it adds the events of a revision. After a refusal, the call returns the
    /// responses before that revision, which may be none.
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

    /// Returns whether a watcher still lacks events below the stream's position.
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

    /// Does a bounded amount of each kind of work. Returns false if there was no work.
    fn step(&mut self, task: &mut task::Context<'_>, memory: Memory<'_>) -> Result<bool, Error> {
        // While the stream slept, the hub has advanced its position past the events that none of its watchers needed.
        // Take that position over before any watcher is added, because a new watcher may need those events.
        if let Some(position) = self.subscription.as_ref().and_then(Subscription::wake) {
            self.watchers.position = position;
        }
        self.authorize_again()?;
        self.cancel_broken();
        let has_request = self.take_request(task)?;
        let has_followed = self.follow(&mut *memory);
        let has_opened = self.open(task)?;
        let has_caught_up = self.catch_up(task, memory);
        // Check the rights again: this step may have taken events that were written after a right was revoked.
        self.authorize_again()?;
        self.answer_progress();
        let has_ticked = self.tick(task)?;
        Ok(has_request || has_followed || has_opened || has_caught_up || has_ticked)
    }

    /// Cancels the watchers that have lost their right to read, if the users or roles have changed.
    fn authorize_again(&mut self) -> Result<(), Error> {
        let Some(authorizer) = &mut self.authorizer else { return Ok(()) };
        let is_new = authorizer.has_new_policy()?;
        if is_new {
            let all = self.watchers.all.iter();
            let refused =
                Vec::from_iter(all.filter_map(|(id, watcher)| Some((*id, authorizer.refusal(&watcher.request)?))));
            refused.into_iter().for_each(|(id, reason)| self.watchers.expel(id, reason));
        }
        Ok(())
    }

    /// Advances the pending request, or else takes the client's next one. Returns whether anything has happened.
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
            let is_read =
                self.watched_range.as_ref().is_some_and(|watched_range| self.hub.reach(watched_range).is_some());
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

    /// Validates a create request. Returns it in the form that a watcher keeps, or the reason for its refusal. This
    /// comes first, because a refused request must not open a reader.
    fn examine(&self, mut request: WatchCreateRequest) -> Result<WatchCreateRequest, String> {
        if let Some(reason) = self.authorizer.as_ref().and_then(|authorizer| authorizer.refusal(&request)) {
            return Err(reason);
        }
        // Copy the keys: the request's bytes may be a slice that keeps a large buffer in memory.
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

    /// Adds the keys of a new watch to the watched range. Creates the watch at once if its start revision is at most
    /// one above the newest revision that this gateway knows (E19). Otherwise the request waits for a new timestamp.
    fn begin(&mut self, request: WatchCreateRequest) {
        if self.watchers.all.is_empty() {
            self.narrow();
        }
        self.watched_range = Some(hull(self.watched_range.as_ref(), &keys_of(&request)));
        self.subscription.get_or_insert_with(|| self.hub.subscribe()).set_watched_range(self.watched_range.clone());
        let newest = revision::of(self.hub.context.client().newest_timestamp());
        let start = request.start_revision;
        // A watch without a start revision needs a new timestamp. If it began at this gateway's newest revision, it
        // would show writes that other gateways had completed before the request.
        if start == 0 && !planted!("start-from-newest") {
            self.waiting = Some(request);
        } else if start <= newest + 1 && self.hub.context.is_ready() {
            self.create(request, newest);
        } else {
            self.prepare(Prepared::Create(request));
        }
    }

    /// Shrinks the watched range to the keys of the remaining watchers. No create request may be pending, because its
    /// keys would be dropped too.
    fn narrow(&mut self) {
        assert!(self.waiting.is_none() && self.preparing.is_none(), "E18: a pending watch keeps its keys");
        self.watched_range = self.watchers.narrow();
        self.subscription.iter().for_each(|subscription| subscription.set_watched_range(self.watched_range.clone()));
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

    /// Adds an opening watcher, and returns its id. Fails if the client lacks the right, or a limit on watches is
    /// reached.
    fn admit(&mut self, request: WatchCreateRequest, present: i64) -> Result<i64, (EtcdFailure, String)> {
        // The client's rights may have changed while the request waited for its timestamp.
        if let Some(reason) = self.authorizer.as_ref().and_then(|authorizer| authorizer.refusal(&request)) {
            return Err((EtcdFailure::Refused, reason));
        }
        let user = self.authorizer.as_ref().map_or(self.user.as_ref(), |authorizer| authorizer.user());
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

    /// Advances the oldest opening watcher, and returns whether anything has happened. The other watchers get their
    /// events meanwhile.
    ///
    /// A watcher opens after two conditions hold. Its start revision is known not to be compacted (E19). And the
    /// stream's position has reached the start of a span that covers both this watcher and the open ones (E18).
    fn open(&mut self, task: &mut task::Context<'_>) -> Result<bool, Error> {
        let Some((id, check)) = self.watchers.opening.front_mut() else { return Ok(false) };
        let id = *id;
        let Watcher { request, keys, .. } = &self.watchers.all[&id];
        if let Some(read) = check {
            let Poll::Ready(record) = read.poll_unpin(task) else { return Ok(false) };
            *check = None;
            let start = request.start_revision;
            let context = &self.hub.context;
            let oldest = context.oldest(record.unwrap_or(Err(Error::Timeout))?, start).max(self.broken + 1);
            if start < oldest {
                self.cancel_compacted(id, oldest);
            } else if context.is_foreign(start) && !planted!("foreign-cursor-resumes") {
                // Some clients resume at the revision that the answer names, so that must be one of this cluster.
                self.cancel_compacted(id, revision::of(context.client().newest_timestamp()));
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

    /// Cancels all watchers if an event has arrived late, below a resolved ts, so that they may have missed it. They
    /// are cancelled as "compacted", which is the only error after which etcd's clients read their keys again.
    fn cancel_broken(&mut self) {
        let broken = self.hub.broken();
        if broken > self.broken {
            self.broken = broken;
            Vec::from_iter(self.watchers.all.keys().copied())
                .into_iter()
                .for_each(|id| self.cancel_compacted(id, broken + 1));
        }
    }

    /// Gives the joined watchers the next events of the ring. Returns false if there are none yet.
    fn follow(&mut self, memory: Memory<'_>) -> bool {
        let (Some(subscription), Some(keys)) = (&self.subscription, &self.watchers.hull) else { return false };
        match subscription.next(keys, self.watchers.position) {
            Some(Next::Events(piece)) => self.watchers.advance(&piece, memory),
            Some(Next::Gap(end)) => self.watchers.jump(end),
            None => return false,
        }
        true
    }

    /// Gives one watcher that is behind its next events: from a ring if one reaches back so far, or else from a fetch.
    /// Returns whether anything has happened.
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

    /// Queues a progress request, and asks the readers to reach its revision soon.
    fn want_progress(&mut self, revision: i64) {
        self.progress.truncate(MAX_PROGRESS_REQUESTS - 1);
        self.progress.push_back(revision);
        self.watched_range.iter().for_each(|keys| self.hub.want(keys, revision));
    }

    /// Answers the progress requests whose revision the stream has reached. A client resumes all its watches from the
    /// revision in the response, so no watcher may be behind that revision, or ahead of it (E7).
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

    /// Does the periodic work if the timer has fired, and returns whether it has.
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
        if self.requires_leader && self.watched_range.as_ref().is_some_and(|keys| self.hub.silence(keys) >= MAX_SILENCE)
        {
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

    /// Asks the hub to wake this task when there is work. Returns false if the hub has work for the stream already.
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
