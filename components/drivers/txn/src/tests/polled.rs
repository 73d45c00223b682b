//! Fake stores, three or more, that answer the `News` and `Poll` requests of watches from the test world's regions. A
//! test chooses each store's *cover*: the ranges that it answers for as their leader. `mvcc` tests the real
//! implementation.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use mvcc::{Answer, Request, change_bytes};
use parking_lot::Mutex;
use proto::kvrpcpb::KeyRange;
use proto::txn::{ChangesRequest, NewsRequest, NewsResponse, PollRequest, PollResponse, Position};

use super::world::{World, WorldState};
use crate::Client;

/// The fake stores. They support only watches of the whole key space.
#[derive(Clone)]
pub struct PolledStores(pub Arc<Mutex<Script>>);

#[derive(Clone, Default)]
pub struct Script {
    /// Maps the start key of a region to the store whose cover includes it. The id 0 means no store.
    leaders: BTreeMap<&'static str, u64>,
    pub silent: Option<u64>,
    /// Whether store 1 answers that its list of recent commits does not reach back to the watch's position.
    pub is_behind: bool,
    /// Whether the stores answer as those of the earlier release 0.3 do.
    pub is_released: bool,
    /// A version that the stores report as late: it has come below a resolved ts that they gave earlier.
    pub late: Option<Position>,
    /// The delay of each answer to a poll.
    pub delay: Duration,

    /// The number of writes that the stores have heard of, and a timestamp at or above them.
    news: (usize, u64),
}

impl PolledStores {
    pub fn new(world: &World, leaders: &[(&'static str, u64)]) -> Self {
        let stores =
            Self(Arc::new(Mutex::new(Script { leaders: leaders.iter().copied().collect(), ..Script::default() })));
        let serving = stores.clone();
        let world_state = Arc::downgrade(&world.shared);
        *world.shared.store_calls.lock() = Some(Box::new(move |store, request| {
            let stores = serving.clone();
            let world = world_state.upgrade().unwrap();

            let answer = async move {
                if stores.0.lock().silent == Some(store.0) {
                    return std::future::pending().await;
                }
                match request {
                    Request::News(request) => Answer::News(stores.news(&world, &world.client(), request).await),
                    Request::Poll(request) => {
                        let answer = stores.poll(&world, store.0, request).await;
                        let delay = stores.0.lock().delay;
                        if !delay.is_zero() {
                            world.client().host().sleep(delay).await;
                        }
                        Answer::Poll(answer)
                    }
                    other => panic!("{other:?} is for a region"),
                }
            };
            answer.map(Ok).boxed()
        }));
        stores
    }

    pub fn lead(&self, start: &'static str, store: u64) {
        self.0.lock().leaders.insert(start, store);
    }

    async fn news(&self, world: &WorldState, client: &Client, request: NewsRequest) -> NewsResponse {
        for _ in 0..request.wait_ms / 2 {
            let writes = world.sent.lock().iter().filter(|sent| matches!(sent, Request::Prewrite(_))).count();
            if writes > self.0.lock().news.0 {
                let now = client.timestamp().await.unwrap();
                self.0.lock().news = (writes, now.0);
            }
            let (_, news_ts) = self.0.lock().news;
            if news_ts > request.after_ts {
                return NewsResponse { news_ts, stores: Vec::new() };
            }
            client.host().sleep(Duration::from_millis(2)).await;
        }
        let last = self.0.lock().leaders.values().copied().fold(3, u64::max);
        NewsResponse { news_ts: 0, stores: Vec::from_iter(1..=last) }
    }

    async fn poll(&self, world: &Arc<WorldState>, store: u64, request: PollRequest) -> PollResponse {
        let wait = NewsRequest { after_ts: request.after_ts, wait_ms: request.wait_ms, ..Default::default() };
        let wanted_ts = request.wanted_ts.max(self.news(world, &world.client(), wait).await.news_ts);
        let closed_ts = world.client().timestamp().await.unwrap().0;
        let Script { leaders, is_behind, late, is_released, .. } = self.0.lock().clone();
        let cover_changed = vec![KeyRange::default()];
        let mut answer = PollResponse {
            closed_ts,
            resolved_ts: closed_ts,
            cover_changed,
            late,
            has_true_cover: !is_released,
            wanted_ts: (!is_released).then_some(wanted_ts),
            ..Default::default()
        };
        let ends = leaders.keys().skip(1).copied().chain([""]);
        for ((start, _), end) in leaders.iter().zip(ends).filter(|((_, leader), _)| **leader == store) {
            let range = KeyRange { start_key: Bytes::from(*start), end_key: Bytes::from(end) };
            answer.cover_within.push(range.clone());
            if is_behind && store == 1 {
                answer.behind.push(range);
                continue;
            }
            let changes = ChangesRequest {
                start_key: range.start_key,
                end_key: range.end_key,
                after_ts: request.after_ts,
                after_key: request.after_key.clone(),
                at_ts: closed_ts,
                pushed: request.pushed.clone(),
                max_bytes: u64::MAX,
                ..Default::default()
            };
            let Ok(Answer::Changes(page)) = world.serve(start, changes.into()).await else { panic!("no page") };
            answer.resolved_ts = answer.resolved_ts.min(page.resolved_ts);
            answer.changes.extend(page.changes);
            answer.locks.extend(page.locks);
        }
        answer.changes.retain(|change| change.commit_ts <= answer.resolved_ts);
        answer.changes.sort_by_key(|change| (change.commit_ts, change.key.clone()));
        let sizes = answer.changes.iter().scan(0, |sum, change| {
            *sum += change_bytes(change);
            Some(*sum - change_bytes(change))
        });
        let fitting = sizes.take_while(|before| *before < request.max_bytes as usize).count();
        if fitting < answer.changes.len() {
            answer.changes.truncate(fitting);
            answer.full =
                answer.changes.last().map(|last| Position { commit_ts: last.commit_ts, key: last.key.clone() });
        }
        answer
    }
}
