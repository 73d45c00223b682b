//! The calls.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use bytes::Bytes;
use net::Security;
use proto::coordinator::coordinator_client::CoordinatorClient;
use proto::coordinator::{ConfirmBootstrapRequest, DecideKindRequest, GetLayoutRequest};
use proto::pdpb::pd_client::PdClient as Stub;
use proto::{metapb, pdpb};
use routes::Seek;
use slog::Logger;
use tonic::transport::Channel;
use tonic::{Response, Status};
use types::{ClusterId, ClusterKind, InstanceId, KeyRange, Peer, RegionDescriptor, RegionId, StoreId};

use crate::pd::answer::{Answer, call, checked};
use crate::pd::config::PdConfig;
use crate::pd::error::PdError;
use crate::pd::heartbeats::RegionHeartbeats;
use crate::pd::leader::LeaderCaller;
use crate::pd::timestamps::IdleStreams;
use crate::{MAX_ANSWER_BYTES, is_for_other_cluster};

/// A key above all that are likely: where the search for the last region begins.
const HIGH_KEY: [u8; 64] = [0xFF; 64];

/// A region and who leads it, as the coordinator knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegionRoute {
    /// The region.
    pub descriptor: RegionDescriptor,
    /// Its leader as of its last heartbeat.
    pub leader: Option<Peer>,
}

/// The answer to a fresh store that asks for its first regions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Layout {
    /// There are not enough stores yet: ask again. Both numbers are 0 when the coordinator does not tell them.
    Waiting {
        /// How many stores have joined.
        joined: u32,
        /// How many are needed.
        expected: u32,
    },
    /// The regions that have a peer on the store; none for a store that joined later.
    Ready(Vec<RegionDescriptor>),
}

/// A client of the coordinator; cheap to clone. Each call finds the leader by itself and ends by
/// [`PdConfig::request_timeout`].
#[derive(Clone)]
pub struct PdClient {
    pub(super) caller: Arc<LeaderCaller>,
    pub(super) idle_streams: Arc<IdleStreams>,
    /// Whether the coordinator has said that it knows only the older calls for safe points.
    pub(super) lacks_gc_state: Arc<AtomicBool>,
}

impl PdClient {
    /// Connects to the leader.
    ///
    /// # Errors
    /// [`PdError::Unreachable`] when no leader is found within the request timeout.
    pub async fn connect(config: PdConfig, logger: Logger) -> Result<Self, PdError> {
        let timeout = config.request_timeout;
        Ok(Self::new(LeaderCaller::connect(config, timeout, logger).await?))
    }

    /// The same with one try at each endpoint.
    pub(crate) async fn try_connect(config: PdConfig, logger: Logger) -> Result<Self, PdError> {
        Ok(Self::new(LeaderCaller::connect(config, Duration::ZERO, logger).await?))
    }

    /// A client for a cluster that is known, whose coordinator may be away: the first call looks for the leader.
    pub fn of_cluster(config: PdConfig, cluster: ClusterId, logger: Logger) -> Self {
        Self::new(LeaderCaller::of_cluster(config, cluster.0, logger))
    }

    /// Another client of this cluster, with a name and with connections of its own.
    pub(crate) fn named(&self, name: Option<String>) -> Self {
        let config = PdConfig { name, endpoints: self.caller.addresses(), ..self.caller.config().clone() };
        Self::of_cluster(config, self.cluster_id(), self.logger().clone())
    }

    fn new(caller: Arc<LeaderCaller>) -> Self {
        Self { caller, idle_streams: Arc::default(), lacks_gc_state: Arc::default() }
    }

    /// The cluster that the coordinator is of.
    pub fn cluster_id(&self) -> ClusterId {
        self.caller.cluster_id().into()
    }

    pub(crate) fn logger(&self) -> &Logger {
        self.caller.logger()
    }

    /// Takes the leader at this address, at once and without a question. Calls under way begin again there, and the
    /// stream of region heartbeats is opened anew. Call it inside a runtime, for each new term of a hosted coordinator
    /// (C7).
    pub fn follow(&self, address: &str) {
        self.caller.follow(address);
    }

    /// How its connections are protected.
    pub fn security(&self) -> &Security {
        &self.caller.config().security
    }

    pub(crate) fn client_name(&self) -> Option<&str> {
        self.caller.config().name.as_deref()
    }

    /// The connection to the server that forwards all calls, with [`PdConfig::one_address`]. The number rises
    /// with each new connection.
    pub(crate) fn entrance(&self) -> Option<(Channel, u64)> {
        let (channel, generation) = self.caller.config().one_address.then(|| self.caller.current())?;
        Some((channel?, generation))
    }

    /// The coordinator's members.
    pub async fn get_members(&self) -> Result<pdpb::GetMembersResponse, PdError> {
        call!(self, "GetMembers", get_members, pdpb::GetMembersRequest::default()).await
    }

    /// Takes ids that nothing else has: stores, regions and peers share one space.
    pub async fn alloc_ids(&self, count: u32) -> Result<RangeInclusive<u64>, PdError> {
        const CALL: &str = "AllocID";
        let request = pdpb::AllocIdRequest { header: None, count };
        let answer = call!(self, CALL, alloc_id, request).await?;
        // A coordinator that does not know about batches gives one and leaves the count out.
        let given = answer.count.max(1);
        let first = (answer.id + 1).checked_sub(u64::from(given));
        match first {
            Some(first) if given == count && first > 0 => Ok(first..=answer.id),
            _ => {
                let problem = format!("{count} ids were asked for, {given} up to {} came", answer.id);
                Err(PdError::Answer { call: CALL, problem })
            }
        }
    }

    /// Takes one id.
    pub async fn alloc_id(&self) -> Result<u64, PdError> {
        Ok(*self.alloc_ids(1).await?.end())
    }

    /// Whether the cluster has its first region.
    pub async fn is_bootstrapped(&self) -> Result<bool, PdError> {
        let answer = call!(self, "IsBootstrapped", is_bootstrapped, pdpb::IsBootstrappedRequest::default()).await?;
        Ok(answer.bootstrapped)
    }

    /// Gives the cluster its first store and region.
    ///
    /// # Errors
    /// [`PdError::Refused`] with `ALREADY_BOOTSTRAPPED` when another store was faster.
    pub async fn bootstrap(&self, store: &metapb::Store, region: &RegionDescriptor) -> Result<(), PdError> {
        let request = pdpb::BootstrapRequest { header: None, store: Some(store.clone()), region: Some(region.into()) };
        call!(self, "Bootstrap", bootstrap, request).await?;
        Ok(())
    }

    /// Registers a store, or changes what is known of it.
    ///
    /// Returns the kind of the cluster; `None` from pd-server and from a coordinator of an earlier release.
    pub async fn put_store(&self, store: &metapb::Store) -> Result<Option<ClusterKind>, PdError> {
        const CALL: &str = "PutStore";
        let request = pdpb::PutStoreRequest { header: None, store: Some(store.clone()) };
        let answer = call!(self, CALL, put_store, request).await?;
        (!answer.kind.is_empty()).then(|| cluster_kind(CALL, &answer.kind)).transpose()
    }

    /// Gives an open cluster a kind, and returns the kind of the cluster (T21). With the open kind, the call only asks.
    ///
    /// # Errors
    /// "Unimplemented" from pd-server and from a coordinator of an earlier release.
    pub async fn decide_kind(&self, wanted: ClusterKind) -> Result<ClusterKind, PdError> {
        const CALL: &str = "DecideKind";
        let cluster_id = self.caller.cluster_id();
        let answer = self
            .caller
            .call(CALL, |channel, _| async move {
                CoordinatorClient::new(channel)
                    .decide_kind(DecideKindRequest { cluster_id, wish: wanted.to_string() })
                    .await
            })
            .await?;
        cluster_kind(CALL, &answer.kind)
    }

    /// A store.
    ///
    /// # Errors
    /// [`PdError::Refused`] when there is none with this id.
    pub async fn get_store(&self, store: StoreId) -> Result<metapb::Store, PdError> {
        const CALL: &str = "GetStore";
        let request = pdpb::GetStoreRequest { header: None, store_id: store.0 };
        let answer = call!(self, CALL, get_store, request).await?;
        answer.store.ok_or_else(|| PdError::Answer { call: CALL, problem: "it has no store".to_owned() })
    }

    /// All stores that are not tombstones.
    pub async fn get_all_stores(&self) -> Result<Vec<metapb::Store>, PdError> {
        self.list_stores(true).await
    }

    /// All stores, with or without the tombstones.
    pub async fn list_stores(&self, exclude_tombstone_stores: bool) -> Result<Vec<metapb::Store>, PdError> {
        let request = pdpb::GetAllStoresRequest { header: None, exclude_tombstone_stores };
        let answer = call!(self, "GetAllStores", get_all_stores, request).await?;
        self.caller.note_stores(&answer.stores);
        Ok(answer.stores)
    }

    /// Reports how a store is doing.
    pub async fn store_heartbeat(&self, stats: &pdpb::StoreStats) -> Result<pdpb::StoreHeartbeatResponse, PdError> {
        self.report_store(stats, None).await
    }

    /// Answers a recovery plan that came with the answer to a heartbeat.
    pub async fn answer_recovery(
        &self,
        stats: &pdpb::StoreStats,
        report: pdpb::StoreReport,
    ) -> Result<pdpb::StoreHeartbeatResponse, PdError> {
        self.report_store(stats, Some(report)).await
    }

    async fn report_store(
        &self,
        stats: &pdpb::StoreStats,
        store_report: Option<pdpb::StoreReport>,
    ) -> Result<pdpb::StoreHeartbeatResponse, PdError> {
        let request = pdpb::StoreHeartbeatRequest { header: None, stats: Some(stats.clone()), store_report };
        call!(self, "StoreHeartbeat", store_heartbeat, request).await
    }

    /// The region that holds a key; `None` while none is known.
    pub async fn get_region(&self, key: &Bytes) -> Result<Option<RegionRoute>, PdError> {
        const CALL: &str = "GetRegion";
        let request = pdpb::GetRegionRequest { header: None, region_key: key.clone(), need_buckets: false };
        let answer = call!(self, CALL, get_region, request).await?;
        route(CALL, answer.region, answer.leader)
    }

    /// The region before the one that holds a key; `None` while none is known.
    pub async fn get_prev_region(&self, key: &Bytes) -> Result<Option<RegionRoute>, PdError> {
        const CALL: &str = "GetPrevRegion";
        let request = pdpb::GetRegionRequest { header: None, region_key: key.clone(), need_buckets: false };
        let answer = call!(self, CALL, get_prev_region, request).await?;
        route(CALL, answer.region, answer.leader)
    }

    /// The wanted region; `None` while none is known.
    pub async fn find_region(&self, seek: Seek<'_>) -> Result<Option<RegionRoute>, PdError> {
        let found = match seek {
            Seek::At(key) => self.get_region(key).await,
            Seek::Before(end) if end.is_empty() => self.last_region().await,
            Seek::Before(end) => self.region_before(end).await,
        };
        // A merge between two questions gives a region that ends too early. A scan would leave out the keys behind it.
        Ok(found?.filter(|found| seek.fits(&found.descriptor.range)))
    }

    async fn region_before(&self, end: &Bytes) -> Result<Option<RegionRoute>, PdError> {
        match self.get_region(end).await? {
            Some(found) if found.descriptor.range.start == end => self.get_prev_region(end).await,
            found => Ok(found),
        }
    }

    async fn last_region(&self) -> Result<Option<RegionRoute>, PdError> {
        let mut key = Bytes::from_static(&HIGH_KEY);
        loop {
            match self.get_region(&key).await? {
                Some(found) if !found.descriptor.range.end.is_empty() => key = found.descriptor.range.end,
                found => return Ok(found),
            }
        }
    }

    /// A region by its id; `None` while it is not known.
    pub async fn get_region_by_id(&self, region: RegionId) -> Result<Option<RegionRoute>, PdError> {
        const CALL: &str = "GetRegionByID";
        let request = pdpb::GetRegionByIdRequest { header: None, region_id: region.0, need_buckets: false };
        let answer = call!(self, CALL, get_region_by_id, request).await?;
        route(CALL, answer.region, answer.leader)
    }

    /// Regions that hold a range, in the order of their keys; at most `limit` of them.
    pub async fn scan_regions(&self, range: &KeyRange, limit: u32) -> Result<Vec<RegionRoute>, PdError> {
        const CALL: &str = "ScanRegions";
        let limit = i32::try_from(limit).unwrap_or(i32::MAX);
        let KeyRange { start: start_key, end: end_key } = range.clone();
        let request = pdpb::ScanRegionsRequest { header: None, start_key, limit, end_key };
        let answer = call!(self, CALL, scan_regions, request).await?;
        let routes = answer.regions.into_iter().map(|region| route(CALL, region.region, region.leader));
        Ok(routes.collect::<Result<Vec<_>, _>>()?.into_iter().flatten().collect())
    }

    /// Opens a stream of region heartbeats that stays open until it is dropped. Must be called on a tokio runtime.
    pub fn region_heartbeats(&self) -> RegionHeartbeats {
        RegionHeartbeats::open(Arc::clone(&self.caller))
    }

    /// The regions that a fresh store is born with. Only our own coordinator knows this call.
    pub async fn get_layout(&self, store: StoreId, instance: InstanceId) -> Result<Layout, PdError> {
        const CALL: &str = "GetLayout";
        let cluster_id = self.caller.cluster_id();
        let request = GetLayoutRequest { cluster_id, store_id: store.0, instance: instance.0 };
        let answer = self
            .caller
            .call(CALL, |channel, _| async move {
                let mut coordinator = CoordinatorClient::new(channel).max_decoding_message_size(MAX_ANSWER_BYTES);
                coordinator.get_layout(request).await
            })
            .await?;
        if !answer.ready {
            return Ok(Layout::Waiting { joined: answer.joined, expected: answer.expected });
        }
        let regions = answer.regions.into_iter().map(|region| descriptor(CALL, region));
        Ok(Layout::Ready(regions.collect::<Result<_, _>>()?))
    }

    /// Whether the coordinator is Raftyard's, not TiKV's `pd-server`.
    ///
    /// # Errors
    /// When it cannot be reached.
    pub async fn is_coordinator(&self) -> Result<bool, PdError> {
        // A call of its own, for no cluster: it is refused there before anything is done, and not known elsewhere.
        let asked = self.caller.call("GetLayout", |channel, _| async move {
            match CoordinatorClient::new(channel).get_layout(GetLayoutRequest::default()).await {
                Err(status) if is_for_other_cluster(&status) => Ok(Response::new(Default::default())),
                answer => answer,
            }
        });
        match asked.await {
            Err(error) if error.is_retryable() => Err(error),
            Err(error) => Ok(!error.is_unimplemented()),
            Ok(_) => Ok(true),
        }
    }

    /// Says that the regions of the layout are durable on the store. Only our own coordinator knows this call.
    pub async fn confirm_bootstrap(&self, store: StoreId, instance: InstanceId) -> Result<(), PdError> {
        let cluster_id = self.caller.cluster_id();
        let request = ConfirmBootstrapRequest { cluster_id, store_id: store.0, instance: instance.0 };
        self.caller
            .call("ConfirmBootstrap", |channel, _| async move {
                CoordinatorClient::new(channel).confirm_bootstrap(request).await
            })
            .await?;
        Ok(())
    }

    pub(super) async fn call<R, F, Fut>(&self, call: &'static str, send: F) -> Result<R, PdError>
    where
        R: Answer,
        F: Fn(Stub, pdpb::RequestHeader) -> Fut,
        Fut: Future<Output = Result<Response<R>, Status>>,
    {
        let send =
            |channel, _| send(Stub::new(channel).max_decoding_message_size(MAX_ANSWER_BYTES), self.caller.header());
        checked(call, self.caller.call(call, send).await?)
    }
}

fn cluster_kind(call: &'static str, name: &str) -> Result<ClusterKind, PdError> {
    ClusterKind::from_name(name).ok_or_else(|| PdError::Answer { call, problem: "it names no kind".to_owned() })
}

fn descriptor(call: &'static str, region: metapb::Region) -> Result<RegionDescriptor, PdError> {
    region.try_into().map_err(|error| PdError::Answer { call, problem: format!("{error}") })
}

fn route(
    call: &'static str,
    region: Option<metapb::Region>,
    leader: Option<metapb::Peer>,
) -> Result<Option<RegionRoute>, PdError> {
    let Some(region) = region else {
        return Ok(None);
    };
    let descriptor = descriptor(call, region)?;
    // A leader that is not known comes as an absent peer or as one without an id.
    let leader = leader.and_then(|peer| Peer::try_from(peer).ok()).filter(|peer| peer.id.0 != 0);
    Ok(Some(RegionRoute { descriptor, leader }))
}
