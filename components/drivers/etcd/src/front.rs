//! The etcd gateway, called a *front*: one method for each call of etcd's API.
//!
//! Before a gateway serves, it *adopts* the stored keys: it checks that their revisions come from this cluster, and
//! resets the leases and the history if they were copied from another one. It then runs two background jobs. The
//! *reaper* revokes expired leases, and another job advances the GC safe point of etcd's keys after a Compact.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::channel::{mpsc, oneshot};
use futures::future::{join, try_join3};
use futures::stream::BoxStream;
use layer::unless;
use observe::LeaseMetrics;
use observe::metrics::etcd::EtcdMetrics;
use parking_lot::Mutex;
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::response_op::Response;
use proto::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, LeaseGrantRequest,
    LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseLeasesResponse, LeaseRevokeRequest,
    LeaseRevokeResponse, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, Member, PutRequest, PutResponse,
    RangeRequest, RangeResponse, ResponseHeader, SnapshotResponse, TxnRequest, TxnResponse, WatchRequest,
};
use rights::{Policy, Rights, Shares};
use slog::{Logger, info, warn};
use txn::{Client, Reaper};
use types::StoreId;

use crate::context::{Config, Context, TIMEOUT};
use crate::error::Error;
use crate::snapshot::Saver;
use crate::view::{Budget, Room, View};
use crate::watch::{Hub, WatchStream};
use crate::{adoption, check, compact, leases, range, records, revision, write};

/// The pause after a failed step of the adoption.
const PAUSE: Duration = Duration::from_millis(200);
/// The pause after a failed write to the list of members.
const ANNOUNCEMENT_PAUSE: Duration = Duration::from_secs(5);
/// After this time, a Range of one key with etcd's flag `serializable` stops waiting for a quorum, and returns the
/// local replica's value of any age. The time is long enough for a replica that only lags to ask its leader.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(2);
/// The health report names a problem when the watches have made no progress for this time.
const MAX_WATCH_DELAY: Duration = Duration::from_secs(15);

/// Serves etcd's API from a transactional cluster. Cheap to clone; its tasks end with the last clone.
///
/// Each call may fail with [`Error::Timeout`], with [`Error::NoLeader`] before the gateway has reached the cluster
/// once, and with the errors that etcd has for the call. A [`Budget`] bounds the memory of a response.
#[derive(Clone)]
pub struct Front {
    pub(crate) context: Arc<Context>,
    hub: Arc<Hub>,
    start: Arc<Startup>,
    user: Option<Arc<str>>,
    saver: Arc<Saver>,
    _running: Arc<Running>,
}

/// Ends the gateway's tasks when it is dropped.
struct Running {
    hub: Arc<Hub>,
    _adoption: oneshot::Sender<()>,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.hub.close();
    }
}

/// The state of the gateway's background tasks, for the health report.
#[derive(Default)]
struct Startup {
    /// Why the last step of the adoption has failed.
    failure: Mutex<Option<String>>,
    reaper: OnceLock<Reaper>,
    /// Why the GC safe point of etcd's keys does not advance, after several failures in a row.
    history_failure: Mutex<Option<Error>>,
}

impl Front {
    /// Starts a gateway. Its requests wait until it has adopted the stored keys (E9).
    pub fn start(
        client: &Client,
        config: Config,
        (metrics, lease_metrics): (EtcdMetrics, LeaseMetrics),
        logger: Logger,
    ) -> Self {
        let (ready, origin) = oneshot::channel();
        let (running, ended) = oneshot::channel::<()>();
        let context = Arc::new(Context::new(&client.with_timeout(TIMEOUT), config, metrics, origin));
        let start = Arc::<Startup>::default();
        let saver = Arc::new(Saver::new(logger.clone()));
        let adoption = {
            let context = Arc::clone(&context);
            let start = Arc::clone(&start);
            async move {
                let origin = adopt(&context, &start, &logger).await;
                // Try only once to join the member list before serving. On full disks this write fails, and clients
                // must still be able to delete keys.
                let mut announced = adoption::announce(&context).await;
                start.reaper.get_or_init(|| context.leases.start_reaper(lease_metrics, &logger));
                info!(logger, "store serves etcd's clients"; "url" => &context.config.url);
                let _ = ready.send(origin);
                let announcement = async {
                    while announced.is_err() {
                        context.host().sleep(ANNOUNCEMENT_PAUSE).await;
                        announced = adoption::announce(&context).await;
                    }
                };
                join(announcement, compact::keep_history(&context, &start.history_failure)).await;
            }
        };
        client.host().spawn(async move {
            unless(ended, adoption).await;
        });
        let hub = Hub::new(Arc::clone(&context));
        Self {
            _running: Arc::new(Running { hub: Arc::clone(&hub), _adoption: running }),
            hub,
            context,
            start,
            user: None,
            saver,
        }
    }

    /// Returns a handle to the same gateway, whose watches count against the limit of the given user. Lock and Election
    /// calls need this for their internal watches (J19).
    #[must_use]
    pub fn for_user(&self, rights: &Rights) -> Self {
        Self { user: rights.limited_user().cloned(), ..self.clone() }
    }

    /// Returns how many watches each user has at this gateway.
    pub fn watchers(&self) -> &Shares {
        &self.hub.watchers
    }

    /// Returns how many leases each user has in the cluster. Leases that were granted while authentication was off
    /// count under the empty name.
    pub async fn count_leases(&self) -> Result<BTreeMap<Bytes, usize>, Error> {
        leases::count(&self.context).await
    }

    /// Returns the gateway's identity and limits.
    pub fn config(&self) -> &Config {
        &self.context.config
    }

    /// Returns the gateway's metrics. The caller counts the durations and the failures of single requests.
    pub fn metrics(&self) -> &EtcdMetrics {
        &self.context.metrics
    }

    /// Returns whether the cluster was a standby (a read-only copy of another cluster) when the gateway last asked. The
    /// gateway then serves no keys (M10).
    pub fn is_standby(&self) -> bool {
        self.context.client().is_standby()
    }

    /// Returns a sentence about what is stuck, if anything is, for the cluster's health report.
    pub fn trouble(&self) -> Option<String> {
        if self.is_standby() {
            return None;
        } else if !self.context.is_ready() {
            return self.start.failure.lock().as_ref().map(|cause| format!("it does not serve yet: {cause}"));
        }
        let (delay, cause) = self.hub.delay();
        if delay >= MAX_WATCH_DELAY {
            let cause = cause.unwrap_or_else(|| "a region or the coordinator does not answer".to_owned());
            return Some(format!("the watches have been stuck for {} s: {cause}", delay.as_secs()));
        }
        self.start.history_failure.lock().as_ref().map(|error| format!("a Compact frees no space: {error}"))
    }

    /// Returns why expired leases are not revoked in time, if that is the case.
    pub fn lease_trouble(&self) -> Option<String> {
        self.start.reaper.get()?.trouble()
    }

    /// `KV.Range`.
    pub async fn range(&self, request: RangeRequest, budget: Budget<'_>) -> Result<RangeResponse, Error> {
        check::range(&request)?;
        let mut current = pin!(async {
            let present = range::present(&self.context, &request).await?;
            let header = self.context.header(revision::of(present.timestamp()));
            let mut view = View::new(present, None);
            let response = range::range(Some(&self.context), &mut view, &request, &mut Room::new(budget)).await?;
            Ok(RangeResponse { header, ..response })
        });
        if range::is_local(&self.context, &request) && request.range_end.is_empty() && self.context.is_ready() {
            let host = self.context.host();
            if let Some(result) = host.before(host.now() + QUORUM_TIMEOUT, &mut current).await {
                return result;
            }
            let key = records::stored_key(&request.key);
            if let Some(pair) = self.context.client().last_known(self.config().store, key).await.map(records::decode) {
                let header = self.context.header(pair.mod_revision);
                return Ok(RangeResponse { header, ..range::of_key(&request, Some(pair), &mut Room::new(budget))? });
            }
        }
        current.await
    }

    /// `KV.Put`.
    pub async fn put(&self, request: PutRequest, budget: Budget<'_>) -> Result<PutResponse, Error> {
        match self.alone(Request::RequestPut(request), budget).await? {
            (header, Some(Response::ResponsePut(response))) => Ok(PutResponse { header, ..response }),
            _ => unreachable!("a Txn answers each operation in its kind"),
        }
    }

    /// `KV.DeleteRange`.
    pub async fn delete_range(
        &self,
        request: DeleteRangeRequest,
        budget: Budget<'_>,
    ) -> Result<DeleteRangeResponse, Error> {
        match self.alone(Request::RequestDeleteRange(request), budget).await? {
            (header, Some(Response::ResponseDeleteRange(response))) => Ok(DeleteRangeResponse { header, ..response }),
            _ => unreachable!("a Txn answers each operation in its kind"),
        }
    }

    /// Runs one operation as a Txn without compares.
    async fn alone(
        &self,
        request: Request,
        budget: Budget<'_>,
    ) -> Result<(Option<ResponseHeader>, Option<Response>), Error> {
        let mut response = self.txn(write::request(None, [request]), budget).await?;
        Ok((response.header, response.responses.pop().and_then(|only| only.response)))
    }

    /// `KV.Txn`.
    pub async fn txn(&self, request: TxnRequest, budget: Budget<'_>) -> Result<TxnResponse, Error> {
        write::txn(&self.context, &request, &mut Room::new(budget)).await
    }

    /// Returns whether a Txn has an operation for more than one key.
    pub fn has_range(request: &TxnRequest) -> bool {
        check::has_range(request)
    }

    /// `KV.Compact`.
    pub async fn compact(&self, request: CompactionRequest) -> Result<CompactionResponse, Error> {
        compact::compact(&self.context, request.revision).await?;
        Ok(CompactionResponse { header: self.context.newest_header() })
    }

    /// `Watch.Watch`. A stream that `requires_leader` ends with [`Error::NoLeader`] when its watches wait for a
    /// region or the coordinator.
    pub fn watch(&self, requests: BoxStream<'static, WatchRequest>, requires_leader: bool) -> WatchStream {
        WatchStream::new(Arc::clone(&self.hub), requests, requires_leader, self.user.clone())
    }

    /// `Lease.LeaseGrant`.
    pub async fn grant(&self, request: LeaseGrantRequest, owner: Option<&str>) -> Result<LeaseGrantResponse, Error> {
        leases::grant(&self.context, request, owner.unwrap_or_default().as_bytes()).await
    }

    /// Returns whether a user who is not root may keep a lease alive, revoke it, and attach keys to it (J15). Returns
    /// `None` if there is no such lease.
    pub async fn may_use_lease(&self, id: i64, rights: &Rights) -> Result<Option<bool>, Error> {
        leases::may_use(&self.context, id, rights).await
    }

    /// `Lease.LeaseRevoke`.
    pub async fn revoke(&self, request: LeaseRevokeRequest) -> Result<LeaseRevokeResponse, Error> {
        leases::revoke(&self.context, request.id).await
    }

    /// One request of `Lease.LeaseKeepAlive`.
    pub async fn keep_alive(&self, request: LeaseKeepAliveRequest) -> Result<LeaseKeepAliveResponse, Error> {
        leases::keep_alive(&self.context, request.id).await
    }

    /// `Lease.LeaseTimeToLive`.
    pub async fn time_to_live(
        &self,
        request: LeaseTimeToLiveRequest,
        budget: Budget<'_>,
    ) -> Result<LeaseTimeToLiveResponse, Error> {
        leases::time_to_live(&self.context, request, &mut Room::new(budget)).await
    }

    /// `Lease.LeaseLeases`. Lists the leases that the user `owner` has granted, or all leases for `None`.
    pub async fn leases(&self, owner: Option<&str>, budget: Budget<'_>) -> Result<LeaseLeasesResponse, Error> {
        leases::list(&self.context, owner, &mut Room::new(budget)).await
    }

    /// `Maintenance.Snapshot`. Sends the file to `out` in parts, which form a whole file only if the call succeeds.
    pub async fn snapshot(&self, policy: &Policy, out: mpsc::Sender<SnapshotResponse>) -> Result<(), Error> {
        self.saver.save(&self.context, policy, out).await
    }

    /// `Cluster.MemberList`. Lists each store that has run a gateway. The caller removes the stores that have left the
    /// cluster.
    pub async fn members(&self) -> Result<Vec<Member>, Error> {
        let stores = adoption::members(&self.context.present().await?).await?;
        Ok(stores.into_iter().map(|(store, url)| member(store, url)).collect())
    }

    /// Returns this gateway's own entry in the member list.
    pub fn member(&self) -> Member {
        member(self.config().store, self.config().url.clone())
    }

    /// Returns a response header with the newest revision that the gateway knows.
    pub fn header(&self) -> Option<ResponseHeader> {
        self.context.newest_header()
    }

    /// Asks the coordinator for the present revision, and whether the cluster is a primary or a standby. Also
    /// prefetches start timestamps, which saves the next writes a round trip (N7). After the promotion of a standby,
    /// this call adopts the copied keys, and the gateway serves only when it has succeeded (E9).
    pub async fn sync(&self) -> Result<(), Error> {
        let client = self.context.client();
        if client.is_standby() {
            client.renew_role().await?;
        }
        if self.context.origin().is_none() {
            self.context.ready().await?;
        }
        try_join3(client.timestamp(), client.prepare_commands(), client.renew_role()).await?;
        // Check after the renewal, because this gateway may have missed the cluster's whole time as a standby.
        if self.context.needs_adoption() { self.adopt_again().await } else { Ok(()) }
    }

    /// The primary may have been in the middle of a restore or a reset, and its markers were copied with the keys.
    async fn adopt_again(&self) -> Result<(), Error> {
        let adopted = adoption::complete(&self.context).await;
        *self.start.failure.lock() = adopted.as_ref().err().map(cause_of);
        adopted.map(drop).map_err(|_| Error::NoLeader)
    }
}

fn member(store: StoreId, url: String) -> Member {
    let name = format!("store-{}", store.0);
    Member { id: store.0, name, peer_ur_ls: vec![url.clone()], client_ur_ls: vec![url], is_learner: false }
}

/// Repeats the adoption until it succeeds. Returns the revision at which the first gateway began.
async fn adopt(context: &Context, start: &Startup, logger: &Logger) -> i64 {
    loop {
        let error = match adoption::complete(context).await {
            Ok(origin) => {
                *start.failure.lock() = None;
                return origin;
            }
            Err(error) => error,
        };
        let cause = cause_of(&error);
        let is_new = start.failure.lock().replace(cause.clone()).as_ref() != Some(&cause);
        // An operator must fix the cause of an abort, so log it, but only once.
        if is_new && matches!(error, txn::Error::Aborted { .. }) {
            warn!(logger, "the etcd port does not serve yet"; "cause" => cause);
        }
        context.host().sleep(PAUSE).await;
    }
}

fn cause_of(error: &txn::Error) -> String {
    match error {
        txn::Error::Aborted { reason } => reason.clone(),
        other => other.to_string(),
    }
}
