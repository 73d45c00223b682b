//! A coordinator that knows what the shared state says.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt, stream};
use parking_lot::Mutex;
use proto::coordinator::coordinator_server::Coordinator;
use proto::coordinator::{ConfirmBootstrapRequest, ConfirmBootstrapResponse, GetLayoutRequest, GetLayoutResponse};
use proto::pdpb::pd_server::Pd;
use proto::pdpb::{self, RegionHeartbeatRequest, RegionHeartbeatResponse, ResponseHeader};
use proto::{metapb, pdpb::ErrorType};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::codegen::BoxStream;
use tonic::{Request, Response, Status, Streaming};

use super::{CLUSTER, MockState, Region};

/// What a coordinator does beside answering from the state.
#[derive(Clone, Default)]
pub struct FakePd {
    state: MockState,
    pub own: Arc<Mutex<Own>>,
}

/// One member's own state.
#[derive(Default)]
pub struct Own {
    /// The URL of the leader; absent while there is none.
    pub leader_url: Option<String>,
    /// Answers of other calls than GetMembers: not the leader.
    pub is_follower: bool,
    /// The cluster that it claims to be of; [`CLUSTER`] when zero.
    pub cluster_id: u64,
    /// Whether it has the name of a store that hosts the coordinator.
    pub is_hosted: bool,
    pub last_id: u64,
    /// Whether it knows about allocating ids in batches.
    pub allocates_batches: bool,
    pub heartbeats: Vec<RegionHeartbeatRequest>,
    /// Ends the open streams of heartbeats when dropped.
    pub streams: Vec<mpsc::Sender<Result<RegionHeartbeatResponse, Status>>>,
    pub layout: Option<Vec<metapb::Region>>,
    pub confirmed: Vec<ConfirmBootstrapRequest>,
    /// Peer ids that are missing in the answers for splits.
    pub withholds_peers: usize,
    pub calls: usize,
    /// How often it was asked who leads.
    pub searches: usize,
    /// The logical part of the newest timestamp.
    pub last_timestamp: i64,
    /// How many `Tso` streams were opened.
    pub tso_streams: usize,
    /// While it is locked, a timestamp that was taken does not leave.
    pub tso_delay: Arc<tokio::sync::Mutex<()>>,
    pub gc_safe_point: u64,
    /// The safe points of services. As pd-server v8.5, it knows no newer call for safe points.
    pub services: BTreeMap<Bytes, u64>,
}

impl FakePd {
    pub fn new(state: MockState) -> Self {
        Self { state, own: Arc::default() }
    }

    fn header(&self, error: Option<pdpb::Error>) -> Option<ResponseHeader> {
        let own = self.own.lock().cluster_id;
        Some(ResponseHeader { cluster_id: if own == 0 { CLUSTER } else { own }, error })
    }

    /// Lets a call pass whose header is right.
    fn check(&self, header: Option<pdpb::RequestHeader>) -> Result<(), Status> {
        self.own.lock().calls += 1;
        if self.own.lock().is_follower {
            return Err(Status::unavailable("not leader"));
        }
        match header {
            Some(header) if Some(header.cluster_id) == self.header(None).map(|own| own.cluster_id) => Ok(()),
            _ => Err(Status::failed_precondition("mismatch cluster id")),
        }
    }

    fn answer(&self, region: Option<Region>) -> Response<pdpb::GetRegionResponse> {
        Response::new(pdpb::GetRegionResponse {
            header: self.header(None),
            region: region.as_ref().map(|region| (&region.descriptor).into()),
            leader: region.map(|region| region.leader.into()),
            ..Default::default()
        })
    }
}

#[tonic::async_trait]
impl Pd for FakePd {
    async fn get_members(
        &self,
        _request: Request<pdpb::GetMembersRequest>,
    ) -> Result<Response<pdpb::GetMembersResponse>, Status> {
        self.own.lock().searches += 1;
        let url = self.own.lock().leader_url.clone();
        let name = if self.own.lock().is_hosted { "store-1" } else { "pd" }.to_owned();
        let leader = pdpb::Member { name, member_id: 1, client_urls: url.into_iter().collect(), ..Default::default() };
        let (header, members) = (self.header(None), vec![leader.clone()]);
        Ok(Response::new(pdpb::GetMembersResponse { header, members, leader: Some(leader), ..Default::default() }))
    }

    async fn alloc_id(
        &self,
        request: Request<pdpb::AllocIdRequest>,
    ) -> Result<Response<pdpb::AllocIdResponse>, Status> {
        let request = request.into_inner();
        self.check(request.header)?;
        let header = self.header(None);
        let mut own = self.own.lock();
        let count = if own.allocates_batches { request.count } else { 1 };
        own.last_id += u64::from(count);
        let answer =
            pdpb::AllocIdResponse { header, id: own.last_id, count: if own.allocates_batches { count } else { 0 } };
        Ok(Response::new(answer))
    }

    async fn is_bootstrapped(
        &self,
        request: Request<pdpb::IsBootstrappedRequest>,
    ) -> Result<Response<pdpb::IsBootstrappedResponse>, Status> {
        self.check(request.into_inner().header)?;
        Ok(Response::new(pdpb::IsBootstrappedResponse { header: self.header(None), bootstrapped: true }))
    }

    async fn bootstrap(
        &self,
        request: Request<pdpb::BootstrapRequest>,
    ) -> Result<Response<pdpb::BootstrapResponse>, Status> {
        self.check(request.into_inner().header)?;
        let error = pdpb::Error { r#type: ErrorType::AlreadyBootstrapped.into(), message: "it is".to_owned() };
        Ok(Response::new(pdpb::BootstrapResponse { header: self.header(Some(error)) }))
    }

    async fn put_store(
        &self,
        request: Request<pdpb::PutStoreRequest>,
    ) -> Result<Response<pdpb::PutStoreResponse>, Status> {
        let request = request.into_inner();
        self.check(request.header)?;
        let store = request.store.unwrap();
        self.state.lock().addresses.insert(store.id.into(), store.address);
        Ok(Response::new(pdpb::PutStoreResponse { header: self.header(None), kind: String::new() }))
    }

    async fn get_store(
        &self,
        request: Request<pdpb::GetStoreRequest>,
    ) -> Result<Response<pdpb::GetStoreResponse>, Status> {
        let request = request.into_inner();
        self.check(request.header)?;
        let address = self.state.lock().addresses.get(&request.store_id.into()).cloned();
        let unknown = || pdpb::Error { r#type: ErrorType::Unknown.into(), message: "no such store".to_owned() };
        let header = self.header(address.is_none().then(unknown));
        let store = address.map(|address| metapb::Store { id: request.store_id, address, ..Default::default() });
        Ok(Response::new(pdpb::GetStoreResponse { header, store, stats: None }))
    }

    async fn get_all_stores(
        &self,
        request: Request<pdpb::GetAllStoresRequest>,
    ) -> Result<Response<pdpb::GetAllStoresResponse>, Status> {
        self.check(request.into_inner().header)?;
        let stores = self.state.lock().addresses.clone();
        let stores = stores.into_iter().map(|(id, address)| metapb::Store { id: id.0, address, ..Default::default() });
        Ok(Response::new(pdpb::GetAllStoresResponse { header: self.header(None), stores: stores.collect() }))
    }

    async fn store_heartbeat(
        &self,
        request: Request<pdpb::StoreHeartbeatRequest>,
    ) -> Result<Response<pdpb::StoreHeartbeatResponse>, Status> {
        self.check(request.into_inner().header)?;
        Ok(Response::new(pdpb::StoreHeartbeatResponse { header: self.header(None), ..Default::default() }))
    }

    async fn get_region(
        &self,
        request: Request<pdpb::GetRegionRequest>,
    ) -> Result<Response<pdpb::GetRegionResponse>, Status> {
        let request = request.into_inner();
        self.check(request.header)?;
        let mut state = self.state.lock();
        state.lookups += 1;
        let region = state.pd_regions.iter().find(|region| region.descriptor.range.contains(&request.region_key));
        Ok(self.answer(region.cloned()))
    }

    async fn get_prev_region(
        &self,
        request: Request<pdpb::GetRegionRequest>,
    ) -> Result<Response<pdpb::GetRegionResponse>, Status> {
        let request = request.into_inner();
        self.check(request.header)?;
        let mut state = self.state.lock();
        state.lookups += 1;
        if let Some(regions) = state.regions_at_prev.take() {
            state.set_regions(regions);
        }
        let after = state.pd_regions.iter().position(|region| region.descriptor.range.contains(&request.region_key));
        let region = after.and_then(|after| state.pd_regions.get(after.checked_sub(1)?));
        Ok(self.answer(region.cloned()))
    }

    async fn get_region_by_id(
        &self,
        request: Request<pdpb::GetRegionByIdRequest>,
    ) -> Result<Response<pdpb::GetRegionResponse>, Status> {
        let request = request.into_inner();
        self.check(request.header)?;
        let state = self.state.lock();
        let region = state.pd_regions.iter().find(|region| region.descriptor.id.0 == request.region_id);
        Ok(self.answer(region.cloned()))
    }

    async fn scan_regions(
        &self,
        request: Request<pdpb::ScanRegionsRequest>,
    ) -> Result<Response<pdpb::ScanRegionsResponse>, Status> {
        let request = request.into_inner();
        self.check(request.header)?;
        let range = types::KeyRange { start: request.start_key, end: request.end_key };
        let state = self.state.lock();
        let regions = state.pd_regions.iter().filter(|region| region.descriptor.range.overlaps(&range));
        let regions = regions.take(request.limit as usize).map(|region| pdpb::Region {
            region: Some((&region.descriptor).into()),
            // The first one has no leader.
            leader: Some(if region.descriptor.id.0 == 1 { Default::default() } else { region.leader.into() }),
            ..Default::default()
        });
        let regions = regions.collect();
        Ok(Response::new(pdpb::ScanRegionsResponse { header: self.header(None), regions, ..Default::default() }))
    }

    async fn ask_batch_split(
        &self,
        request: Request<pdpb::AskBatchSplitRequest>,
    ) -> Result<Response<pdpb::AskBatchSplitResponse>, Status> {
        let request = request.into_inner();
        self.check(request.header)?;
        let header = self.header(None);
        let mut own = self.own.lock();
        let peers = request.region.unwrap().peers.len() - own.withholds_peers;
        let mut next = || {
            own.last_id += 1;
            own.last_id
        };
        let ids = (0..request.split_count)
            .map(|_| pdpb::SplitId { new_region_id: next(), new_peer_ids: (0..peers).map(|_| next()).collect() });
        Ok(Response::new(pdpb::AskBatchSplitResponse { header, ids: ids.collect() }))
    }

    async fn report_batch_split(
        &self,
        request: Request<pdpb::ReportBatchSplitRequest>,
    ) -> Result<Response<pdpb::ReportBatchSplitResponse>, Status> {
        self.check(request.into_inner().header)?;
        Ok(Response::new(pdpb::ReportBatchSplitResponse { header: self.header(None) }))
    }

    async fn tso(
        &self,
        request: Request<Streaming<pdpb::TsoRequest>>,
    ) -> Result<Response<BoxStream<pdpb::TsoResponse>>, Status> {
        let (pd, mut questions) = (self.clone(), request.into_inner());
        self.own.lock().tso_streams += 1;
        // As for heartbeats.
        let first = questions.message().await?.ok_or_else(|| Status::aborted("no question came"))?;
        let answers = stream::once(async { Ok(first) }).chain(questions).then(move |question| {
            let pd = pd.clone();
            async move {
                let pdpb::TsoRequest { header, count, .. } = question?;
                pd.check(header)?;
                let (logical, delay) = {
                    let mut own = pd.own.lock();
                    own.last_timestamp += i64::from(count);
                    (own.last_timestamp, Arc::clone(&own.tso_delay))
                };
                drop(delay.lock().await);
                let timestamp = Some(pdpb::Timestamp { physical: 1, logical, suffix_bits: 0 });
                Ok(pdpb::TsoResponse { header: pd.header(None), count, timestamp })
            }
        });
        Ok(Response::new(Box::pin(answers)))
    }

    async fn get_gc_safe_point(
        &self,
        _request: Request<pdpb::GetGcSafePointRequest>,
    ) -> Result<Response<pdpb::GetGcSafePointResponse>, Status> {
        let header = self.header(None);
        Ok(Response::new(pdpb::GetGcSafePointResponse { header, safe_point: self.own.lock().gc_safe_point }))
    }

    async fn update_gc_safe_point(
        &self,
        request: Request<pdpb::UpdateGcSafePointRequest>,
    ) -> Result<Response<pdpb::UpdateGcSafePointResponse>, Status> {
        let (header, mut own) = (self.header(None), self.own.lock());
        own.gc_safe_point = own.gc_safe_point.max(request.into_inner().safe_point);
        Ok(Response::new(pdpb::UpdateGcSafePointResponse { header, new_safe_point: own.gc_safe_point }))
    }

    async fn update_service_gc_safe_point(
        &self,
        request: Request<pdpb::UpdateServiceGcSafePointRequest>,
    ) -> Result<Response<pdpb::UpdateServiceGcSafePointResponse>, Status> {
        let (header, mut own, request) = (self.header(None), self.own.lock(), request.into_inner());
        own.services.entry(Bytes::from_static(b"gc_worker")).or_default();
        if own.services.values().any(|other| *other <= request.safe_point) {
            own.services.insert(request.service_id, request.safe_point);
        }
        let min_safe_point = *own.services.values().min().unwrap();
        Ok(Response::new(pdpb::UpdateServiceGcSafePointResponse { header, min_safe_point, ..Default::default() }))
    }

    async fn region_heartbeat(
        &self,
        request: Request<Streaming<RegionHeartbeatRequest>>,
    ) -> Result<Response<BoxStream<RegionHeartbeatResponse>>, Status> {
        let mut heartbeats = request.into_inner();
        // As the real one: not even the stream's opening is answered before a heartbeat came.
        let first = heartbeats.message().await?.ok_or_else(|| Status::aborted("no heartbeat came"))?;
        let (orders, answers) = mpsc::channel(16);
        self.own.lock().streams.push(orders);
        let (own, header) = (Arc::clone(&self.own), self.header(None));
        let heartbeats = stream::once(async { Ok(first) }).chain(heartbeats);
        let heartbeats = heartbeats.filter_map(|heartbeat| std::future::ready(heartbeat.ok()));
        let heartbeats = heartbeats.map(move |heartbeat: RegionHeartbeatRequest| {
            let region_id = heartbeat.region.as_ref().map_or(0, |region| region.id);
            own.lock().heartbeats.push(heartbeat);
            Ok(RegionHeartbeatResponse { header: header.clone(), region_id, ..Default::default() })
        });
        let answers = ReceiverStream::new(answers);
        // The stream ends with the first of the two.
        let both = stream::select(heartbeats.map(Some), answers.map(Some).chain(stream::iter([None])));
        Ok(Response::new(Box::pin(
            both.take_while(|next| std::future::ready(next.is_some())).filter_map(std::future::ready),
        )))
    }
}

#[tonic::async_trait]
impl Coordinator for FakePd {
    async fn get_layout(&self, request: Request<GetLayoutRequest>) -> Result<Response<GetLayoutResponse>, Status> {
        let request = request.into_inner();
        if request.cluster_id != CLUSTER || request.instance != 9 {
            return Err(Status::permission_denied("another instance"));
        }
        let layout = self.own.lock().layout.clone();
        let ready = layout.is_some();
        let regions = layout.unwrap_or_default();
        Ok(Response::new(GetLayoutResponse { ready, regions, joined: 1, expected: 3 }))
    }

    async fn confirm_bootstrap(
        &self,
        request: Request<ConfirmBootstrapRequest>,
    ) -> Result<Response<ConfirmBootstrapResponse>, Status> {
        self.own.lock().confirmed.push(request.into_inner());
        Ok(Response::new(ConfirmBootstrapResponse {}))
    }
}
