//! Small services that TiKV's clients call at their start. PD has them because it has keyspaces and embeds etcd. Here
//! they give only the few answers that those clients need.

use bytes::Bytes;
use metadata::View;
use observe::metrics::coordinator::CoordinatorRequest;
use proto::etcdserverpb::cluster_server::Cluster;
use proto::etcdserverpb::kv_server::Kv;
use proto::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, KeyValue, MemberListRequest,
    MemberListResponse, PutRequest, PutResponse, RangeRequest, RangeResponse, TxnRequest, TxnResponse,
};
use proto::keyspacepb::keyspace_server::Keyspace;
use proto::keyspacepb::{KeyspaceMeta, KeyspaceState, LoadKeyspaceRequest, LoadKeyspaceResponse};
use proto::meta_storagepb::meta_storage_server::MetaStorage;
use proto::pdpb::ErrorType;
use proto::{etcdserverpb, meta_storagepb};
use tonic::{Request, Response, Status};

use super::bridge::Bridge;
use super::call::check_cluster_id;
use super::member::Member;
use super::refusal::{Refusal, status};

/// The name and the id of the only keyspace.
const DEFAULT_KEYSPACE: (&str, u32) = ("DEFAULT", 0);

/// The etcd key at which transactional clients look for the GC safe point. A transaction that began before that point
/// must not read.
const SAFE_POINT_KEY: &[u8] = b"/tidb/store/gcworker/saved_safe_point";

/// Each etcd key that TiKV's clients read contains one of these parts; client-go may put a prefix before it. A read of
/// any other key is refused. An empty answer would make this port look like an empty, healthy etcd.
const CLIENTS_KEYS: [&[u8]; 3] = [b"/tidb/", b"/tiflash/", b"/client/"];

/// Every answer has this revision, so a client that compares revisions never sees one go back.
const REVISION: i64 = 1;

/// The error text for a real etcd client that has connected to this port.
pub const NO_ETCD: &str = "this is Raftyard's port for TiKV's clients, which holds no keys of etcd: \
    start the servers with --etcd-addr, and connect to that address";

/// The service that looks keyspaces up by name.
pub(super) struct KeyspaceService(pub(super) Bridge);

#[tonic::async_trait]
impl Keyspace for KeyspaceService {
    async fn load_keyspace(
        &self,
        request: Request<LoadKeyspaceRequest>,
    ) -> Result<Response<LoadKeyspaceResponse>, Status> {
        self.0.call(CoordinatorRequest::Other, request, load_keyspace).await
    }
}

async fn load_keyspace(_: Bridge, request: LoadKeyspaceRequest) -> Result<LoadKeyspaceResponse, Refusal> {
    let (name, id) = DEFAULT_KEYSPACE;
    if request.name != name {
        let message = format!("keyspace {:?} is unknown: there is only {name:?}", request.name);
        return Err(Refusal::header(ErrorType::EntryNotFound, message));
    }
    let keyspace = KeyspaceMeta {
        id: Some(id),
        name: name.to_owned(),
        state: KeyspaceState::Enabled.into(),
        ..Default::default()
    };
    Ok(LoadKeyspaceResponse { keyspace: Some(keyspace), ..Default::default() })
}

/// PD's key-value store for metadata. Here it is always empty.
pub(super) struct MetaStorageService(pub(super) Bridge);

#[tonic::async_trait]
impl MetaStorage for MetaStorageService {
    /// client-go sends no header here, so a request need not name its cluster.
    async fn get(
        &self,
        request: Request<meta_storagepb::GetRequest>,
    ) -> Result<Response<meta_storagepb::GetResponse>, Status> {
        let measure = self.0.measure(CoordinatorRequest::MetaStorage);
        let cluster = self.0.cluster().await.inspect_err(|_| measure.failed()).map_err(|error| status(&error))?;
        if let Some(header) = request.get_ref().header.as_ref().filter(|header| header.cluster_id != 0) {
            check_cluster_id(header.cluster_id, cluster).inspect_err(|_| measure.failed())?;
        }
        let header = meta_storagepb::ResponseHeader { cluster_id: cluster.0, revision: REVISION };
        Ok(Response::new(meta_storagepb::GetResponse { header: Some(header), more: false, count: 0 }))
    }
}

/// Serves the two calls of etcd that TiKV's clients make: `Range` and `MemberList`.
pub(super) struct EtcdService(pub(super) Bridge);

impl EtcdService {
    fn header(&self, view: &View<'_>) -> etcdserverpb::ResponseHeader {
        etcdserverpb::ResponseHeader {
            cluster_id: view.cluster_id().0,
            member_id: self.0.members().map_or(0, |members| members.leader.id()),
            revision: REVISION,
            raft_term: view.term().0,
        }
    }
}

/// Returns whether an etcd range includes the key of the safe point. An empty `range_end` means only `key`, and a zero
/// byte means no upper bound.
fn holds_safe_point(range: &RangeRequest) -> bool {
    match &range.range_end[..] {
        [] => range.key == SAFE_POINT_KEY,
        [0] => &range.key[..] <= SAFE_POINT_KEY,
        end => &range.key[..] <= SAFE_POINT_KEY && SAFE_POINT_KEY < end,
    }
}

#[tonic::async_trait]
impl Kv for EtcdService {
    async fn range(&self, request: Request<RangeRequest>) -> Result<Response<RangeResponse>, Status> {
        let key = &request.get_ref().key;
        if !CLIENTS_KEYS.iter().any(|part| key.windows(part.len()).any(|window| window == *part)) {
            return Err(Status::unimplemented(NO_ETCD));
        }
        let measure = self.0.measure(CoordinatorRequest::MetaStorage);
        let asked = holds_safe_point(request.get_ref());
        let service = Self(self.0.clone());
        let look = async {
            let safe_point = self.0.safe_points().await?.txn.get();
            self.0.query(move |view| Ok((service.header(&view), safe_point))).await
        };
        let (header, safe_point) = look.await.inspect_err(|_| measure.failed()).map_err(|error| status(&error))?;
        // A safe point of zero was never set, so its key does not exist.
        let kvs: Vec<KeyValue> = (asked && safe_point > 0).then(|| key_value(safe_point)).into_iter().collect();
        Ok(Response::new(RangeResponse { header: Some(header), count: kvs.len() as i64, kvs, more: false }))
    }

    async fn put(&self, _: Request<PutRequest>) -> Result<Response<PutResponse>, Status> {
        Err(Status::unimplemented(NO_ETCD))
    }

    async fn delete_range(&self, _: Request<DeleteRangeRequest>) -> Result<Response<DeleteRangeResponse>, Status> {
        Err(Status::unimplemented(NO_ETCD))
    }

    async fn txn(&self, _: Request<TxnRequest>) -> Result<Response<TxnResponse>, Status> {
        Err(Status::unimplemented(NO_ETCD))
    }

    async fn compact(&self, _: Request<CompactionRequest>) -> Result<Response<CompactionResponse>, Status> {
        Err(Status::unimplemented(NO_ETCD))
    }
}

fn key_value(safe_point: u64) -> KeyValue {
    KeyValue {
        key: Bytes::from_static(SAFE_POINT_KEY),
        create_revision: REVISION,
        mod_revision: REVISION,
        version: 1,
        value: safe_point.to_string().into(),
        lease: 0,
    }
}

#[tonic::async_trait]
impl Cluster for EtcdService {
    async fn member_list(&self, _: Request<MemberListRequest>) -> Result<Response<MemberListResponse>, Status> {
        let measure = self.0.measure(CoordinatorRequest::Members);
        let service = Self(self.0.clone());
        let looked = self.0.query(move |view| Ok(service.header(&view))).await.inspect_err(|_| measure.failed());
        let header = looked.map_err(|error| status(&error))?;
        let members = self.0.members().map_err(|error| status(&error))?.all().map(Member::to_etcd).collect();
        Ok(Response::new(MemberListResponse { header: Some(header), members }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_hold_the_safe_point_or_not() {
        let holds = |key: &'static [u8], range_end: &'static [u8]| {
            holds_safe_point(&RangeRequest { key: key.into(), range_end: range_end.into(), ..Default::default() })
        };
        assert!(holds(SAFE_POINT_KEY, b"") && holds(SAFE_POINT_KEY, b"\0") && holds(b"/tidb/", b"/tidb0"));
        assert!(!holds(b"/tidb/", b"") && !holds(b"/tidb/", SAFE_POINT_KEY) && !holds(b"/z", b"\0"));
    }
}
