//! Does the work that a request of the layer cannot do in its own region: syncs (T10), resolves (T14), edges of waits
//! (T16), and a follower's questions to its leader (V10).
//! Also starts the requests of watches to the store (W11), and queues commands (N2).

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::channel::oneshot;
use futures::future::try_join;
use mvcc::{Goal, LayerTask, ORACLE_PATIENCE, Outcome, Resolve, StoreCall, TaskQueue};
use parking_lot::Mutex;
use proto::deadlock::WaitForEntry;
use proto::txn::{DetectRequest, PollRequest};
use types::{RequestError, Responder, SafePoints, Timestamp};

use super::close::close;
use super::groups::Groups;
use super::journal::JournalTasks;
use crate::cluster::{ClusterSession, UndeterminedFlag};
use crate::resolver::TxnResolver;

/// The most running tasks of one kind, so that no kind stops another. A further task is dropped, and the layer asks
/// again.
const MAX_RUNNING: usize = 4096;
/// The same for the requests that wait for news. An embedded member answers 4,096 calls of another member at a time,
/// and commits need some.
const MAX_WAITING_NEWS: usize = 3072;
/// The most requests that wait for the end of one transaction.
const MAX_RESPONDERS: usize = 1024;
/// An edge expires after this time, so a later answer is of no use.
const DETECT_TIMEOUT: Duration = Duration::from_secs(1);
const TOO_MANY_WATCHES: RequestError = RequestError::ServerIsBusy { reason: "too many watches wait at this store" };

/// The transactions that the resolver works on, each with the requests that wait for it.
type Resolving = Arc<Mutex<BTreeMap<(Timestamp, Bytes), Vec<Responder<Option<Outcome>>>>>>;

/// Counts the running tasks of one kind: each holds a clone.
#[derive(Clone, Default)]
struct Slots(Arc<()>);

impl Slots {
    fn take(&self, most: usize) -> Option<Self> {
        (Arc::strong_count(&self.0) <= most).then(|| self.clone())
    }
}

pub(super) async fn run(cluster: ClusterSession, journal: JournalTasks, groups: Arc<Groups>, mut queue: TaskQueue) {
    let syncs = Slots::default();
    let closes = Slots::default();
    let detects = Slots::default();
    let news = Slots::default();
    let polls = Slots::default();
    let mut keeper = Some(journal.clone());
    let resolving = Resolving::default();
    let host = cluster.host();
    while let Some(task) = queue.next().await {
        match task {
            LayerTask::Sync(responder) => {
                if let Some(slot) = syncs.take(MAX_RUNNING) {
                    host.spawn(sync(cluster.clone(), responder, slot));
                }
            }
            LayerTask::Command(queued) => groups.add(queued),
            // The store's bound of requests bounds these tasks: each ends with the wait of its group.
            LayerTask::Timestamps { count, above, responder } => {
                let oracle = Arc::clone(cluster.oracle());
                let deadline = host.now() + ORACLE_PATIENCE;
                host.spawn(async move { responder.respond(oracle.fitting(count, above, deadline).await.ok()) });
            }
            LayerTask::Resolve(wish, responder) => {
                let is_first = enqueue(&resolving, &wish, responder);
                if is_first {
                    host.spawn(resolve(cluster.clone(), wish, Arc::clone(&resolving)));
                }
            }
            LayerTask::Close { region, wanted, responder } => {
                if let Some(slot) = closes.take(MAX_RUNNING) {
                    let cluster = cluster.clone();
                    host.spawn(async move {
                        responder.respond(close(&cluster, &region, wanted).await);
                        drop(slot);
                    });
                }
            }
            LayerTask::Serve(call) => {
                // A store that has never served a watch has no task for its journal.
                if let Some(keeper) = keeper.take() {
                    host.spawn(keeper.tend());
                }
                let is_news = !matches!(call.request, mvcc::Request::Poll(PollRequest { wait_ms: 0, .. }));
                let slot = if is_news { news.take(MAX_WAITING_NEWS) } else { polls.take(MAX_RUNNING) };
                match slot {
                    Some(slot) => host.spawn(serve(journal.clone(), *call, slot)),
                    None => call.responder.respond(Err(TOO_MANY_WATCHES)),
                }
            }
            LayerTask::Detect { edge, responder, ended } => {
                if let Some(slot) = detects.take(MAX_RUNNING) {
                    host.spawn(detect(cluster.with_timeout(DETECT_TIMEOUT), edge, responder, ended, slot));
                }
            }
        }
    }
}

async fn sync(cluster: ClusterSession, responder: Responder<Option<(Timestamp, SafePoints)>>, _slot: Slots) {
    responder.respond(try_join(cluster.timestamp(), cluster.safe_points()).await.ok());
}

async fn serve(journal: JournalTasks, call: StoreCall, _slot: Slots) {
    let StoreCall { request, room, responder } = call;
    responder.respond(journal.serve(request, room).await);
}

/// Queues a responder, and says whether the resolver must start. A transaction has one outcome, so all goals can share
/// a run.
fn enqueue(resolving: &Resolving, wish: &Resolve, responder: Responder<Option<Outcome>>) -> bool {
    let mut resolving = resolving.lock();
    let has_room = resolving.len() < MAX_RUNNING;
    match resolving.entry((wish.start_ts, wish.primary.clone())) {
        Entry::Vacant(entry) if has_room => {
            entry.insert(vec![responder]);
            return true;
        }
        Entry::Occupied(mut entry) if entry.get().len() < MAX_RESPONDERS => entry.get_mut().push(responder),
        _ => {}
    }
    false
}

async fn resolve(cluster: ClusterSession, wish: Resolve, resolving: Resolving) {
    let resolver = TxnResolver { cluster: &cluster, primary: &wish.primary, start_ts: wish.start_ts };
    let outcome = match wish.goal {
        Goal::RollBack => resolver.roll_back().await.ok(),
        Goal::Decide => resolver.decide().await.ok(),
    };
    let responders = resolving.lock().remove(&(wish.start_ts, wish.primary.clone()));
    responders.into_iter().flatten().for_each(|responder| responder.respond(outcome));
}

async fn detect(
    cluster: ClusterSession,
    edge: WaitForEntry,
    responder: Responder<Option<Vec<WaitForEntry>>>,
    mut ended: oneshot::Receiver<()>,
    _slot: Slots,
) {
    if ended.try_recv().is_err() {
        return;
    }
    let request = DetectRequest { edge: Some(edge), withdraw: false };
    let undetermined = UndeterminedFlag::default();
    let answer = cluster.call_stored(Bytes::new(), &undetermined, request.clone()).await;
    let cycle = answer.ok().map(|(_, response)| response.cycle);
    // The graph does not keep an edge that closes a cycle.
    let may_be_kept = cycle.as_ref().is_none_or(Vec::is_empty);
    responder.respond(cycle);
    if may_be_kept {
        let _ = ended.await;
        let _ = cluster.call_stored(Bytes::new(), &undetermined, DetectRequest { withdraw: true, ..request }).await;
    }
}
