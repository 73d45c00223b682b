//! Runs the *rounds* of a watch. A round collects the changes from the watch's position to its next resolved ts (W12).
//!
//! A round first sends one `Poll` request to each store that leads a part of the watched range. A store answers for its
//! *cover*: the ranges for which it holds a valid leader lease. It takes the answer from its *journal*, a list in
//! memory of the recent commits in watched ranges. The keys that no answer includes are *gaps*, and are read from their
//! regions with `Changes` requests. *News* is a store's notice that the range has a new version.
//!
//! A `planted!` hook switches on a deliberate bug for mutation tests. All hooks are off in production.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{Either, select};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use layer::{BoxFuture, Host};
use mvcc::Mvcc;
use proto::txn::{PollRequest, PollResponse, Position, Pushed};
use types::{Instant, KeyRange, KeySet, StoreId, Timestamp, planted};

use super::cursor::{Keys, Point};
use super::handle::WatchHandle;
use super::options::WatchOptions;
use super::pages::Pages;
use super::round::Round;
use super::stores::{Flying, Stores};
use crate::error::WatchError;
use crate::ranges::from_messages;

/// The bounds of the [timeout](Polls::poll_timeout) for the polls of a round.
const MIN_POLL_TIMEOUT: Duration = Duration::from_millis(50);
const MAX_POLL_TIMEOUT: Duration = Duration::from_millis(500);

/// Runs the rounds of one watch, and keeps what one round learns for the next.
pub(super) struct Polls {
    pub(super) stores: Stores,
    /// The most bytes of changes in a round. A round that finds more keeps the oldest ones (W15).
    max_bytes: usize,
    host: Host<Mvcc>,
    range: KeyRange,
    options: WatchOptions,
    handle: WatchHandle,
    /// The last covers that together included the whole range. While the stores return the same covers, a round need
    /// not check that again, which could mean a walk over 100,000 regions.
    spanning: Vec<Arc<KeySet>>,
    /// The poll that `await_news` has sent, with the watch's position at that time and the polled store. The next round
    /// uses its answer.
    awaited: Option<(Point, StoreId, Flying)>,
    /// A moving average of the time that the polls of a round take.
    usual: Duration,
}

/// The polls of one round.
struct Polling {
    from: Point,
    request: PollRequest,
    /// The stores that have a poll in flight.
    asked: BTreeSet<StoreId>,
    flying: FuturesUnordered<BoxFuture<'static, (StoreId, Option<PollResponse>)>>,
    /// Each store's last answer, with the keys for which that answer is complete.
    answers: BTreeMap<StoreId, (Arc<KeySet>, PollResponse)>,
    /// Whether a store cannot answer for all of its cover, as a rule because its journal does not reach back to `from`.
    /// More polls would not help then, so the round needs `Changes`.
    is_behind: bool,
}

impl Polling {
    fn add(&mut self, store: StoreId, poll: Flying) {
        self.asked.insert(store);
        self.flying.push(poll.map(move |answer| (store, answer)).boxed());
    }
}

impl Polls {
    pub(super) fn new(
        host: Host<Mvcc>,
        stores: Stores,
        range: KeyRange,
        options: WatchOptions,
        handle: WatchHandle,
    ) -> Self {
        Self {
            stores,
            max_bytes: options.limits.catch_up_bytes,
            host,
            range,
            options,
            handle,
            spanning: Vec::new(),
            awaited: None,
            usual: Duration::ZERO,
        }
    }

    /// Returns how long a round waits for the polls before it reads from the regions. After that, the round polls again
    /// at this interval. The timeout adapts to the usual latency, because a fixed one would send extra requests to
    /// exactly those stores that are slow or distant (W23).
    fn poll_timeout(&self) -> Duration {
        (2 * self.usual).clamp(MIN_POLL_TIMEOUT, MAX_POLL_TIMEOUT)
    }

    /// Adds a sample to the average time of polls. `since` is the earliest moment at which the polls could have
    /// answered.
    fn note_time(&mut self, since: Instant) {
        self.usual = (3 * self.usual + self.host.now().since(since).min(MAX_POLL_TIMEOUT)) / 4;
    }

    fn request(&self, from: &Point, pushed: Vec<Pushed>) -> PollRequest {
        PollRequest {
            after_ts: from.commit.0,
            after_key: from.key(),
            previous: self.options.previous,
            pushed,
            max_bytes: u32::try_from(self.options.limits.batch_bytes).unwrap_or(u32::MAX),
            ..PollRequest::default()
        }
    }

    /// Waits until the range may have a version after `from`, or until about the moment `until`.
    ///
    /// While one store leads the whole range, the next round's poll is sent now, and waits for the version at that
    /// store. This saves a separate `News` request.
    pub(super) async fn await_news(&mut self, from: &Point, pushed: Vec<Pushed>, until: Instant) {
        let done = from.whole();
        let has_news = self.stores.news(done) > done;
        let wait_ms = until.since(self.host.now()).as_millis() as u32;
        if let Some(store) = self.stores.sole()
            && !has_news
            && wait_ms > 0
            && from.key().is_none()
        {
            let mut poll = self.stores.poll(store, &PollRequest { wait_ms, ..self.request(from, pushed) });
            self.stores.begin_wait(until);
            let poll = match self.host.before(until + self.poll_timeout(), &mut poll).await {
                // The poll is late. The next round continues to wait for it, and reads from the regions if the store
                // hangs.
                None => Some(poll),
                Some(answer) => {
                    if self.host.now() >= until {
                        self.note_time(until);
                    }
                    self.stores.end_wait(answer.as_ref());
                    answer.map(|answer| std::future::ready(Some(answer)).boxed())
                }
            };
            if let Some(poll) = poll {
                self.awaited = Some((from.clone(), store, poll));
                return;
            }
        }
        self.host.before(until, self.stores.await_news(done)).await;
    }

    /// Runs one round, and returns the changes after `from`. If `wanted` is not zero, the stores wait briefly for the
    /// locks that keep their resolved ts below `wanted`.
    pub(super) async fn round(
        &mut self,
        pages: &Pages,
        from: Point,
        wanted: Timestamp,
        pushed: Vec<Pushed>,
    ) -> Result<Round, WatchError> {
        let request = PollRequest { wanted_ts: wanted.0, ..self.request(&from, pushed) };
        let (asked, flying, answers) = Default::default();
        let mut polling = Polling { from, request, asked, flying, answers, is_behind: false };
        if let Some((from, store, poll)) = self.awaited.take()
            && from == polling.from
            && self.stores.is_up(store)
        {
            polling.add(store, poll);
        }
        let host = self.host.clone();
        let began = host.now();
        let has_waited = !polling.asked.is_empty();
        let is_spanned = host.before(began + self.poll_timeout(), self.poll_twice(&mut polling)).await.transpose()?;
        let filled = if is_spanned == Some(true) { None } else { self.fill(pages, &mut polling).await? };
        // Polls that have timed out count with the duration of the round so far, so that the timeout grows. A poll that
        // has waited for news and then answered says nothing about the latency.
        if is_spanned.is_none_or(|is_spanned| is_spanned && !has_waited) {
            self.note_time(began);
        }
        let only =
            if polling.answers.len() == 1 && filled.is_none() { polling.answers.first_key_value() } else { None };
        let sole = only.and_then(|(store, (_, answer))| answer.wanted_ts.and(Some(*store)));
        self.stores.note_round(|store| polling.answers.contains_key(&store), filled.is_some(), sole);
        Ok(filled
            .or_else(|| self.join(polling.from, polling.answers.into_values()))
            .expect("the answers span the range"))
    }

    /// Completes the round with `Changes` requests for the gaps, and keeps polling meanwhile. Returns `None` if the
    /// polls have answered for the whole range first.
    async fn fill(&mut self, pages: &Pages, polling: &mut Polling) -> Result<Option<Round>, WatchError> {
        // An answer that has hit its size limit is not used, and its keys count as a gap. It would end the round after
        // 1 MiB, and each following round would scan the gaps again.
        let whole = || polling.answers.values().filter(|(_, answer)| answer.full.is_none());
        let mut gaps = KeySet::default();
        gaps.insert(&self.range);
        whole().flat_map(|(keys, _)| keys.ranges()).for_each(|range| gaps.remove(&range));
        planted!("gap-skipped", gaps = KeySet::default());
        let answered = self.join(polling.from.clone(), whole().cloned());
        let from = polling.from.clone();
        let pushed = polling.request.pushed.clone();
        let max_bytes = self.max_bytes;
        let filled = async {
            let round = match answered {
                Some(round) => round,
                None => Round::new(from, pages.timestamp().await?, max_bytes),
            };
            pages.fill(round, gaps.ranges().collect(), &pushed).await
        };
        // `Changes` may hang at a dead leader while the new leader's store already answers polls. So both ways race.
        match select(pin!(filled), pin!(self.poll_on(polling))).await {
            Either::Left((round, _)) => round.map(Some),
            Either::Right((spanned, _)) => spanned.map(|()| None),
        }
    }

    /// Polls the stores that led the range in the last round. If a gap remains, a leader has moved, so it polls all
    /// stores once more. Returns whether the answers include the whole range.
    async fn poll_twice(&mut self, polling: &mut Polling) -> Result<bool, WatchError> {
        for wants_all in [false, true] {
            self.send(polling, wants_all);
            let is_spanned = self.receive(polling).await?;
            if is_spanned || polling.is_behind {
                return Ok(is_spanned);
            }
        }
        Ok(false)
    }

    /// Polls all stores again and again, until the answers include the whole range. Never completes if polls cannot
    /// achieve that.
    async fn poll_on(&mut self, polling: &mut Polling) -> Result<(), WatchError> {
        let host = self.host.clone();
        while !polling.is_behind && !self.stores.is_blind() {
            let next = host.now() + self.poll_timeout();
            let is_spanned = host.before(next, self.receive(polling)).await.transpose()?;
            if is_spanned == Some(true) {
                return Ok(());
            }
            host.executor().sleep_until(next).await;
            self.send(polling, true);
        }
        std::future::pending().await
    }

    fn send(&self, polling: &mut Polling, wants_all: bool) {
        for store in self.stores.to_poll(wants_all) {
            if !polling.asked.contains(&store) {
                polling.add(store, self.stores.poll(store, &polling.request));
            }
        }
    }

    /// Receives answers until they include the whole range, or no poll is in flight. Returns whether they include the
    /// whole range.
    async fn receive(&mut self, polling: &mut Polling) -> Result<bool, WatchError> {
        while let Some((store, answer)) = polling.flying.next().await {
            polling.asked.remove(&store);
            let Some(answer) = answer else { continue };
            WatchError::check_history(answer.oldest_ts)?;
            if answer.has_true_cover
                && let Some(Position { commit_ts, key }) = answer.late.clone()
            {
                return Err(WatchError::LateVersion { key, commit: Timestamp(commit_ts) });
            }
            self.handle.note_store(Some(store), answer.keeps_range_deletes);
            polling.is_behind |= !answer.behind.is_empty();
            let mut keys = self.stores.cover(store, &answer);
            // The cover of a store of release 0.3 can outlast its leader leases, so its answer is not trusted (W12).
            if !answer.has_true_cover && !keys.is_empty() {
                polling.is_behind = true;
                continue;
            }
            from_messages(&answer.unsure)
                .chain(from_messages(&answer.behind))
                .for_each(|range| Arc::make_mut(&mut keys).remove(&range));
            // The resolved ts of an answer for no keys means nothing. An earlier answer of the store stays valid.
            if !keys.is_empty() {
                polling.answers.insert(store, (keys, answer));
            }
            let is_spanned = self.note_spanning(polling.answers.values().map(|(keys, _)| Arc::clone(keys)).collect());
            if is_spanned {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns whether the sets together include the whole range, and remembers them if they do.
    fn note_spanning(&mut self, sets: Vec<Arc<KeySet>>) -> bool {
        let is_among = |known: &Arc<KeySet>| sets.iter().any(|set| Arc::ptr_eq(set, known));
        let is_known = !self.spanning.is_empty() && self.spanning.iter().all(is_among);
        let is_spanned = is_known || spans(&sets, self.range.clone());
        if is_spanned {
            self.spanning = sets;
        }
        is_spanned
    }

    /// Merges answers into one round. Returns `None` if there is no answer.
    fn join(&self, from: Point, answers: impl Iterator<Item = (Arc<KeySet>, PollResponse)>) -> Option<Round> {
        let answers: Vec<PollResponse> = answers.map(|(_, answer)| answer).collect();
        let now = Timestamp(answers.iter().map(|answer| answer.closed_ts).max()?);
        let mut round = Round::new(from, now, self.max_bytes);
        for PollResponse { resolved_ts, full, changes, locks, .. } in answers {
            round.has_more |= full.is_some();
            let full = full.map(|last| Point { commit: Timestamp(last.commit_ts), keys: Keys::UpTo(last.key) });
            round.add(full.unwrap_or(Point::mark(Timestamp(resolved_ts))), changes, locks);
        }
        Some(round)
    }
}

/// Returns whether each key of the range `rest` is in one of the sets. The search stops at the first gap.
fn spans(sets: &[Arc<KeySet>], mut rest: KeyRange) -> bool {
    loop {
        let first = |set: &Arc<KeySet>| set.within(&rest).next().filter(|part| part.start == rest.start);
        match sets.iter().find_map(first) {
            Some(part) if part.end != rest.end => rest.start = part.end,
            last => return last.is_some(),
        }
    }
}
