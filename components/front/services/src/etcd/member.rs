//! Presents this server as a member of an etcd cluster: Status, MemberList, alarms and metrics. These also answer
//! without a quorum.
//!
//! A task probes the cluster twice a second. The server is *cut off* while the probe fails. Streams and waiting calls
//! end when the server stops, when its cluster is a standby (a read-only copy of another cluster), or when it is cut
//! off and the client requires a leader. The clients then try another server (E13).

use std::sync::{Arc, Once};
use std::time::Duration;

use client::PdClient;
use etcd::{Error, Front};
use futures::future::join;
use observe::metrics::etcd::EtcdFailure;
use observe::prometheus::IntGauge;
use parking_lot::Mutex;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::alarm_member::AlarmType;
use proto::etcdserverpb::alarm_request::AlarmAction;
use slog::{Logger, warn};
use store::StoreHandle;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use super::json::ROUNDED;
use super::wire::status;

/// The pause between two probes of the cluster, and the wait after which the server counts as cut off. etcd's Go client
/// sends a keep-alive for a lease of 10 s every 3.3 s, and must have the time to try another server.
const PROBE_PAUSE: Duration = Duration::from_millis(500);
const PROBE_TIMEOUT: Duration = Duration::from_millis(2500);
/// The pause between two reads of the members doubles up to this time.
const LIST_PAUSE: Duration = Duration::from_secs(60);
/// The NOSPACE alarm stays for this time after a write was refused for a full disk, which may be that of another
/// server.
const ALARM_TIME: Duration = Duration::from_secs(10);

/// This server in its role as a member of etcd.
pub struct Member {
    /// The etcd gateway, which runs etcd's calls as transactions.
    pub front: Front,
    /// The version of etcd that the server claims to be.
    pub(super) version: String,
    store: StoreHandle,
    pd: PdClient,
    /// The bytes of the store on its disk.
    used_bytes: IntGauge,
    /// Returns the memory of this process that is in RAM, if the system tells it.
    resident_bytes: fn() -> Option<u64>,
    state: watch::Sender<State>,
    /// The list of members as it was last read from the cluster.
    members: Mutex<Vec<pb::Member>>,
    refused_at: Mutex<Option<Instant>>,
    logger: Logger,
    /// Whether the log has told of a rounded number.
    has_warned: Once,
}

#[derive(Clone, Copy, Default, PartialEq)]
struct State {
    is_cut_off: bool,
    is_standby: bool,
    is_stopping: bool,
}

impl Member {
    /// Starts a task that probes the cluster until the runtime ends.
    pub fn start(
        front: Front,
        version: String,
        store: StoreHandle,
        pd: PdClient,
        used_bytes: IntGauge,
        resident_bytes: fn() -> Option<u64>,
        logger: Logger,
    ) -> Arc<Self> {
        let members = Mutex::new(vec![front.member()]);
        let (state, refused_at) = Default::default();
        let member = Arc::new(Self {
            front,
            version,
            store,
            pd,
            used_bytes,
            resident_bytes,
            state,
            members,
            refused_at,
            logger,
            has_warned: Once::new(),
        });
        let own = Arc::clone(&member);
        tokio::spawn(async move { join(own.probe(), own.follow_members()).await });
        member
    }

    async fn probe(&self) {
        loop {
            let is_cut_off =
                !matches!(timeout(PROBE_TIMEOUT, self.front.sync()).await, Ok(Ok(()) | Err(Error::Standby)));
            let is_standby = self.front.is_standby();
            self.state.send_if_modified(|state| {
                let before = std::mem::replace(state, State { is_cut_off, is_standby, ..*state });
                before != *state
            });
            sleep(PROBE_PAUSE).await;
        }
    }

    async fn follow_members(&self) {
        let mut pause = PROBE_PAUSE;
        loop {
            if self.read_members().await.is_ok() {
                pause = (2 * pause).min(LIST_PAUSE);
            }
            sleep(pause).await;
        }
    }

    /// Ends all streams, and all calls that wait for a lock or an election.
    pub fn stop(&self) {
        self.state.send_modify(|state| state.is_stopping = true);
    }

    pub(super) fn is_cut_off(&self) -> bool {
        self.state.borrow().is_cut_off
    }

    /// Returns a future that completes when a stream or a waiting call must go to another server. Its output is the
    /// error for the client.
    pub fn dismissal(&self, requires_leader: bool) -> impl Future<Output = Error> + use<> {
        let mut state = self.state.subscribe();
        async move {
            let dismisses =
                |state: &State| state.is_stopping || state.is_standby || state.is_cut_off && requires_leader;
            match state.wait_for(dismisses).await.as_deref() {
                Ok(State { is_stopping: false, is_standby: true, .. }) => Error::Standby,
                Ok(State { is_stopping: false, .. }) => Error::NoLeader,
                _ => Error::Stopped,
            }
        }
    }

    /// Completes when the server stops.
    pub fn stopped(&self) -> impl Future<Output = ()> + use<> {
        let mut state = self.state.subscribe();
        async move { drop(state.wait_for(|state| state.is_stopping).await) }
    }

    /// Returns whether a request to the cluster succeeds before this server counts as cut off.
    async fn reaches(&self, question: impl Future<Output = Result<(), Error>>) -> bool {
        tokio::select! {
            answer = question => answer.is_ok(),
            _ = self.dismissal(true) => false,
        }
    }

    async fn read_members(&self) -> Result<(), Error> {
        let mut members = self.front.members().await?;
        let stores = self.pd.list_stores(true).await.map_err(|_| Error::Timeout)?;
        members.retain(|member| stores.iter().any(|store| store.id == member.id));
        *self.members.lock() = members;
        Ok(())
    }

    pub(super) async fn members(&self, request: pb::MemberListRequest) -> Result<pb::MemberListResponse, Error> {
        if request.linearizable {
            self.read_members().await?;
        } else {
            self.reaches(self.read_members()).await;
        }
        Ok(pb::MemberListResponse { header: self.front.header(), members: self.members.lock().clone() })
    }

    /// Answers Status. Each server that reaches the cluster names itself as the leader, because no server passes etcd's
    /// requests on to another one.
    pub(super) async fn status(&self) -> pb::StatusResponse {
        let has_leader = self.reaches(self.front.sync()).await;
        let cause = if self.front.is_standby() { Error::Standby } else { Error::NoLeader };
        let header = self.front.header().unwrap_or_default();
        let alarm = self.lacks_space().then(|| format!("memberID:{} alarm:NOSPACE ", header.member_id));
        pb::StatusResponse {
            header: Some(header),
            version: self.version.clone(),
            leader: if has_leader { header.member_id } else { 0 },
            raft_index: header.revision as u64,
            raft_applied_index: header.revision as u64,
            raft_term: header.raft_term,
            db_size: self.used_bytes.get(),
            db_size_in_use: self.used_bytes.get(),
            db_size_quota: self.quota_bytes(),
            storage_version: self.minor_version(),
            errors: (!has_leader).then(|| cause.to_string()).into_iter().chain(alarm).collect(),
        }
    }

    /// Counts a failed call in the metrics, and returns its gRPC status. An error for a full disk also raises the
    /// alarm.
    pub(super) fn failure(&self, error: &Error) -> Status {
        self.front.metrics().failures[error.label()].inc();
        if *error == Error::NoSpace {
            *self.refused_at.lock() = Some(Instant::now());
        }
        status(error)
    }

    /// Counts a malformed message in the metrics. The first rounded number also goes to the log, because programs such
    /// as APISIX show only the HTTP status of the refusal.
    pub(super) fn note_malformed(&self, refusal: &Status) {
        self.front.metrics().failures[EtcdFailure::Refused].inc();
        if refusal.message().ends_with(ROUNDED) {
            self.has_warned
                .call_once(|| warn!(self.logger, "a client of the etcd port has sent a number that {ROUNDED}"));
        }
    }

    /// Returns the version with a zero as its last number. So etcd names the versions of its cluster and its data.
    pub(super) fn minor_version(&self) -> String {
        format!("{}.0", self.version.rsplit_once('.').unwrap_or_default().0)
    }

    /// Returns the size up to which the store can grow.
    fn quota_bytes(&self) -> i64 {
        self.used_bytes.get().saturating_add_unsigned(self.store.disk().available)
    }

    pub(super) fn lacks_space(&self) -> bool {
        self.store.disk().is_full || self.refused_at.lock().is_some_and(|at| at.elapsed() < ALARM_TIME)
    }

    /// Answers Alarm. The NOSPACE alarm ends by itself when there is space again, so a request to disarm it does
    /// nothing.
    pub(super) fn alarms(&self, request: pb::AlarmRequest) -> Result<pb::AlarmResponse, Error> {
        if request.action() == AlarmAction::Activate {
            return Err(Error::Unserved("only a full disk raises an alarm".to_owned()));
        }
        let alarm = pb::AlarmMember { member_id: self.front.config().store.0, alarm: AlarmType::Nospace.into() };
        let alarms = Vec::from_iter((request.action() == AlarmAction::Get && self.lacks_space()).then_some(alarm));
        Ok(pb::AlarmResponse { header: self.front.header(), alarms })
    }

    /// Returns those metrics of etcd that probes and common alerts read, in the text format of Prometheus.
    pub(super) fn metrics(&self) -> String {
        let own = self.front.metrics();
        let used = self.used_bytes.get();
        let version = format!("{{server_version=\"{}\"}}", self.version);
        let metrics = [
            ("server_version", "gauge", &version[..], 1),
            ("server_has_leader", "gauge", "", (!self.is_cut_off()).into()),
            ("server_proposals_failed_total", "counter", "", own.failures[EtcdFailure::Unavailable].get() as i64),
            ("server_quota_backend_bytes", "gauge", "", self.quota_bytes()),
            ("mvcc_db_total_size_in_bytes", "gauge", "", used),
            ("mvcc_db_total_size_in_use_in_bytes", "gauge", "", used),
            // These two are gauges. They are declared as untyped, because strict checks refuse a gauge whose name ends
            // in `_total`.
            ("debugging_mvcc_watcher_total", "untyped", "", own.watchers.get()),
            ("debugging_mvcc_slow_watcher_total", "untyped", "", own.slow_watchers.get()),
        ];
        let text = |name: &str, kind: &str, labels: &str, value: i64| {
            format!("# HELP {name} As in etcd.\n# TYPE {name} {kind}\n{name}{labels} {value}\n")
        };
        let page = metrics.map(|(name, kind, labels, value)| text(&format!("etcd_{name}"), kind, labels, value));
        // `etcdctl check datascale` reads this metric.
        let resident =
            (self.resident_bytes)().map(|bytes| text("process_resident_memory_bytes", "gauge", "", bytes as i64));
        page.into_iter().chain(resident).collect()
    }
}
