//! Serves the requests that watches send to this store, and maintains the store's *journal* (W5, W9 to W11). The
//! journal is an index, in memory, of the new versions and the locks in the watched ranges.
//!
//! A watch sends two requests. `News` subscribes to a range, or waits until the range may have a new version. `Poll`
//! returns the changes of a range, with a resolved ts.
//!
//! The logic is in `mvcc`. The tasks here only do the waiting: for the TSO, for locks, and for new versions.

use std::time::Duration;

use futures::future::join_all;
use layer::Room;
use mvcc::{Answer, Mvcc, Poll, Polled, Request, Subscribed, Upkeep, Visit, watched_rows};
use proto::txn::{NewsRequest, NewsResponse, PollRequest, PollResponse};
use types::{Instant, KeyRange, RequestError, Timestamp, planted};

use crate::cluster::ClusterSession;

/// The longest time for which a request waits for a new version, or for its subscription to begin.
const MAX_NEWS_WAIT: Duration = Duration::from_secs(1);
/// The longest time for which `Poll` waits until the resolved ts can reach the timestamp that it wants. Without this
/// wait, a watch would poll in a tight loop while a lock holds the resolved ts back.
const MAX_HELD_WAIT: Duration = Duration::from_millis(25);
/// The timeout of a request to the TSO.
const ORACLE_TIMEOUT: Duration = Duration::from_secs(3);
/// How often the journal drops its unused subscriptions and its old versions.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(1);

const STOPPED: RequestError = RequestError::ServerIsBusy { reason: "the store is stopping" };

/// The journal of a store, which `mvcc` holds, and the session through which its tasks reach the TSO.
#[derive(Clone)]
pub(super) struct JournalTasks {
    pub(super) cluster: ClusterSession,
    pub(super) mvcc: Mvcc,
    /// How long a subscription lasts after its last use.
    pub(super) life_time: Duration,
}

impl JournalTasks {
    /// Serves a `News` or `Poll` request. These requests address the whole store, and not one region.
    pub(super) async fn serve(&self, request: Request, room: Room) -> Result<Answer, RequestError> {
        let host = self.cluster.host();
        let visit = Visit { now: host.now(), seed: host.executor().seed() };
        match request {
            Request::News(request) => self.news(&request, visit).await.map(Answer::News),
            Request::Poll(mut request) => {
                if request.wait_ms > 0 {
                    let rows = watched_rows(&request.start_key, &request.end_key)?;
                    request.wanted_ts =
                        self.await_news(rows, Timestamp(request.after_ts), request.wait_ms, visit).await?.0;
                }
                let wanted_ts = Some(request.wanted_ts);
                let visit = Visit { now: host.now(), ..visit };
                let response = self.poll(request, room, visit).await?;
                self.mvcc.metrics().poll_duration.observe(host.now().since(visit.now).as_secs_f64());
                Ok(Answer::Poll(PollResponse { wanted_ts, ..*response }))
            }
            _ => unreachable!("the layer queues no other request for the store"),
        }
    }

    /// Waits until `rows`, a range of keys in the MVCC encoding, may have a version above `after`, and returns the
    /// timestamp of that version. Returns zero if none has come within the wait.
    async fn await_news(
        &self,
        rows: KeyRange,
        after: Timestamp,
        wait_ms: u32,
        visit: Visit,
    ) -> Result<Timestamp, RequestError> {
        let host = self.cluster.host();
        let deadline = visit.now + MAX_NEWS_WAIT.min(Duration::from_millis(wait_ms.into()));
        let news = self.mvcc.news(rows, after, visit).await.map_err(|_| STOPPED)?;
        let news = host.before(deadline, news).await.and_then(Result::ok);
        if news.is_none() {
            // Wait until the deadline even if the journal has dropped this waiter to make room. After a quick empty
            // answer, the watch would ask again in a tight loop.
            host.executor().sleep_until(deadline).await;
        }
        Ok(news.unwrap_or_default())
    }

    async fn news(&self, request: &NewsRequest, visit: Visit) -> Result<NewsResponse, RequestError> {
        let host = self.cluster.host();
        let rows = watched_rows(&request.start_key, &request.end_key)?;
        if request.wait_ms > 0 {
            let news = self.await_news(rows, Timestamp(request.after_ts), request.wait_ms, visit).await?;
            return Ok(NewsResponse { news_ts: news.0, stores: Vec::new() });
        }
        loop {
            match self.mvcc.subscribe(rows.clone(), visit).await.map_err(|_| STOPPED)? {
                Subscribed::Ready(stores) => {
                    return Ok(NewsResponse { news_ts: 0, stores: stores.into_iter().map(|store| store.0).collect() });
                }
                Subscribed::Beginning(_) if host.now() >= visit.now + MAX_NEWS_WAIT => {
                    return Err(RequestError::ServerIsBusy { reason: "the journal has not begun for the range yet" });
                }
                Subscribed::Beginning(changed) => drop(host.before(visit.now + MAX_NEWS_WAIT, changed).await),
            }
        }
    }

    async fn poll(&self, request: PollRequest, room: Room, visit: Visit) -> Result<Box<PollResponse>, RequestError> {
        let host = self.cluster.host();
        let wanted = Timestamp(request.wanted_ts);
        let mut poll = Poll::new(request, room, visit)?;
        let closed = self.closing_timestamp(wanted).await?;
        planted!("close-ahead-of-oracle", closed = closed.plus(Duration::from_millis(100)));
        let wait_deadline = host.now() + MAX_HELD_WAIT;
        loop {
            poll = match self.mvcc.poll(poll, closed, host.now() < wait_deadline).await.map_err(|_| STOPPED)? {
                Polled::Answer(answer) => return answer,
                Polled::NeedsSafePoints(poll) => {
                    self.mvcc.learn(self.cluster.oracle().safe_points(self.deadline()).await?);
                    poll
                }
                Polled::Held(poll, changes) => {
                    host.before(wait_deadline, join_all(changes)).await;
                    poll
                }
            };
        }
    }

    /// Returns the highest resolved ts that a poll may report. It must come from the TSO, or a later commit could get a
    /// lower timestamp, and the watch would miss that commit (W1). The result is at or above `wanted`, unless `wanted`
    /// lies ahead of the TSO.
    async fn closing_timestamp(&self, wanted: Timestamp) -> Result<Timestamp, RequestError> {
        let oracle = self.cluster.oracle();
        if let Some(last) = oracle.last().filter(|last| wanted != Timestamp::ZERO && wanted <= *last) {
            return Ok(last);
        }
        let now = oracle.timestamp(self.deadline()).await?;
        if wanted <= now {
            return Ok(now);
        }
        self.cluster.host().sleep(wanted.since(now).clamp(Duration::from_millis(1), MAX_HELD_WAIT)).await;
        oracle.timestamp(self.deadline()).await
    }

    fn deadline(&self) -> Instant {
        self.cluster.host().now() + ORACLE_TIMEOUT
    }

    /// Maintains the journal until the store stops: begins the journal for new ranges, and drops what has expired. A
    /// store has one such task.
    pub(super) async fn tend(self) {
        let host = self.cluster.host();
        let mut expires = host.now() + EXPIRY_INTERVAL;
        while let Ok(upkeep) = self.mvcc.scan_journal().await {
            match upkeep {
                Upkeep::Begin => match self.cluster.oracle().timestamp(self.deadline()).await {
                    Ok(timestamp) => drop(self.mvcc.begin_journal(timestamp).await),
                    Err(_) => host.executor().sleep_until(expires).await,
                },
                Upkeep::Rest(woken) => drop(host.before(expires, woken).await),
                Upkeep::Sleep(woken) => drop(woken.await),
            }
            if host.now() >= expires {
                let _ = self.mvcc.expire_journal(host.now(), self.life_time).await;
                expires = host.now() + EXPIRY_INTERVAL;
            }
        }
    }
}
