//! Runs the jobs that `mvcc` queues because a request cannot do them within its own region:
//!
//! - A *sync* fetches a timestamp and the safe points, which a new leader needs for its `max_ts` (T10).
//! - A *resolve* asks a lock's primary key for the outcome of its transaction (T14).
//! - A *detect* reports a wait for a lock, as an *edge* of the wait-for graph, to the deadlock detector (T16).
//! - A *close* asks a region's leader to make a timestamp safe for reads at this follower (V10).
//!
//! This task also starts the requests of watches (W11), and queues *commands*, the calls of stored procedures, for
//! their group commit (N2).

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::channel::oneshot;
use futures::future::try_join;
use mvcc::{GROUP_ORACLE_TIMEOUT, Goal, LayerTask, Outcome, Resolve, StoreCall, TaskQueue};
use parking_lot::Mutex;
use proto::deadlock::WaitForEntry;
use proto::txn::{DetectRequest, PollRequest};
use types::{RequestError, Responder, SafePoints, Timestamp};

use super::close::close;
use super::groups::Groups;
use super::journal::JournalTasks;
use crate::cluster::{ClusterSession, UndeterminedFlag};
use crate::resolver::TxnResolver;

/// The most running jobs of one kind. Each kind has its own bound, so that no kind starves another. A further job is
/// dropped, and `mvcc` asks again.
const MAX_RUNNING: usize = 4096;
/// The most watch requests that wait for a new version. An embedded store serves only 4,096 calls of another store at a
/// time, and some must stay free for commits.
const MAX_WAITING_NEWS: usize = 3072;
/// The most requests that wait for the end of one transaction.
const MAX_RESPONDERS: usize = 1024;
/// The timeout of a request to the deadlock detector. An edge expires there after this time, so a later answer is of no
/// use.
const DETECT_TIMEOUT: Duration = Duration::from_secs(1);
const TOO_MANY_WATCHES: RequestError = RequestError::ServerIsBusy { reason: "too many watches wait at this store" };

/// The transactions that are being resolved, by start timestamp and primary key, each with the requests that wait for
/// its outcome.
type Resolving = Arc<Mutex<BTreeMap<(Timestamp, Bytes), Vec<Responder<Option<Outcome>>>>>>;

/// Counts the running jobs of one kind. Each job holds a clone, so the reference count is their number plus one.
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
            // A group of commands needs its timestamps from the TSO. The number of these requests needs no bound here:
            // each ends with the wait of its group, and the store bounds its waiting requests.
            LayerTask::Timestamps { count, above, responder } => {
                let oracle = Arc::clone(cluster.oracle());
                let deadline = host.now() + GROUP_ORACLE_TIMEOUT;
                host.spawn(async move { responder.respond(oracle.fitting(count, above, deadline).await.ok()) });
            }
            LayerTask::Resolve(request, responder) => {
                let is_first = enqueue(&resolving, &request, responder);
                if is_first {
                    host.spawn(resolve(cluster.clone(), request, Arc::clone(&resolving)));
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
                // The first watch request starts the task that maintains the journal of recent commits. So a store
                // without watches has no such task.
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

/// Adds a request to those that wait for a transaction's outcome. Returns true if it is the first one, so that the
/// caller must start the resolve. A transaction has only one outcome, so requests share a resolve even if one wants a
/// rollback and another only the decision.
fn enqueue(resolving: &Resolving, request: &Resolve, responder: Responder<Option<Outcome>>) -> bool {
    let mut resolving = resolving.lock();
    let has_room = resolving.len() < MAX_RUNNING;
    match resolving.entry((request.start_ts, request.primary.clone())) {
        Entry::Vacant(entry) if has_room => {
            entry.insert(vec![responder]);
            return true;
        }
        Entry::Occupied(mut entry) if entry.get().len() < MAX_RESPONDERS => entry.get_mut().push(responder),
        _ => {}
    }
    false
}

async fn resolve(cluster: ClusterSession, request: Resolve, resolving: Resolving) {
    let resolver = TxnResolver { cluster: &cluster, primary: &request.primary, start_ts: request.start_ts };
    let outcome = match request.goal {
        Goal::RollBack => resolver.roll_back().await.ok(),
        Goal::Decide => resolver.decide().await.ok(),
    };
    let responders = resolving.lock().remove(&(request.start_ts, request.primary.clone()));
    responders.into_iter().flatten().for_each(|responder| responder.respond(outcome));
}

/// Reports an edge to the deadlock detector, at the leader of the first region, and answers with the cycle that the
/// edge closes, if any. Withdraws the edge when `ended` says that the wait is over.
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
    // The detector does not keep an edge that closes a cycle, so such an edge needs no withdrawal.
    let may_be_kept = cycle.as_ref().is_none_or(Vec::is_empty);
    responder.respond(cycle);
    if may_be_kept {
        let _ = ended.await;
        let _ = cluster.call_stored(Bytes::new(), &undetermined, DetectRequest { withdraw: true, ..request }).await;
    }
}
