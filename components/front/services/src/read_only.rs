//! The rights of a read-only certificate. Everything that these lists do not name is refused, so a new call is safe by
//! default.
//!
//! A reader of transactions may not resolve locks: with those calls a client can commit or roll back a part of any
//! transaction. The store resolves the locks for such a reader (`kv::txn::reader`). The connections of stores are
//! refused at the [`net::Port`].

use axum::Json;
use axum::extract::Request;
use axum::http::header::CONTENT_TYPE;
use axum::http::{Method, StatusCode};
use axum::middleware::{Next, from_fn};
use axum::response::{IntoResponse, Response};
use net::{ReadOnly, Security};
use proto::tikvpb::batch_commands_request::request::Cmd as Command;
use tonic::Status;
use tonic::service::Routes;

/// The services of gRPC, and their calls that change nothing. `BatchCommands` and `Call` carry requests that are judged
/// one by one.
#[rustfmt::skip]
const CALLS: &[(&str, &[&str])] = &[
    ("tikvpb.Tikv", &[
        "RawGet", "RawBatchGet", "RawScan", "RawBatchScan", "RawGetKeyTTL", "RawChecksum",
        "KvGet", "KvBatchGet", "KvScan", "KvScanLock", "GetStoreSafeTS", "GetHealthFeedback", "BatchCommands",
    ]),
    ("raftyard.txn.Layers", &["Call", "Hello"]),
    ("raftyard.backup.Exports", &["Export"]),
    ("raftyard.feed.Feed", &["Watch"]),
    ("raftyard.feed.Notices", &["Watch"]),
    ("pdpb.PD", &[
        "GetMembers", "GetClusterInfo", "GetClusterConfig", "IsBootstrapped", "Tso", "GetMinTS", "GetStore", "GetAllStores",
        "GetRegion", "GetPrevRegion", "GetRegionByID", "QueryRegion", "ScanRegions", "BatchScanRegions", "GetOperator",
        "GetGCSafePoint", "GetGCState",
    ]),
    ("raftyard.coordinator.Coordinator", &["GetLayout"]),
    ("keyspacepb.Keyspace", &["LoadKeyspace"]),
    ("meta_storagepb.MetaStorage", &["Get"]),
    ("etcdserverpb.KV", &["Range"]),
    ("etcdserverpb.Cluster", &["MemberList"]),
    ("grpc.health.v1.Health", &["Check", "Watch"]),
];

/// The first parts of the paths of HTTP, for GET and HEAD. The method alone says nothing: a service of gRPC ignores it.
const PATHS: &[&str] = &["pd", "raftyard", "health", "ping", "version", "metrics", "status"];

fn allows(method: &Method, path: &str) -> bool {
    let path = path.strip_prefix('/').unwrap_or(path);
    let (first, rest) = path.split_once('/').unwrap_or((path, ""));
    let is_listed_call = CALLS.iter().any(|(service, calls)| *service == first && calls.contains(&rest));
    is_listed_call || matches!(*method, Method::GET | Method::HEAD) && PATHS.contains(&first)
}

/// Whether a command of a `BatchCommands` stream is allowed.
pub(crate) fn allows_command(command: &Command) -> bool {
    use Command::{
        BatchGet, Empty, Get, GetHealthFeedback, RawBatchGet, RawBatchScan, RawGet, RawScan, Scan, ScanLock,
    };
    matches!(command, RawGet(_) | RawBatchGet(_) | RawScan(_) | RawBatchScan(_) | GetHealthFeedback(_) | Empty(_))
        || matches!(command, Get(_) | BatchGet(_) | Scan(_) | ScanLock(_))
}

/// Whether a request to the layer of transactions is allowed.
pub(crate) fn allows_request(request: &mvcc::Request) -> bool {
    use mvcc::Request::{BatchGet, Changes, Get, News, Poll, Scan, ScanLock, Waits};
    matches!(request, Get(_) | BatchGet(_) | Scan(_) | ScanLock(_) | Waits(_) | News(_) | Poll(_) | Changes(_))
}

/// Puts the check before all routes of a main port. It comes before any forwarding, which uses the certificate of this
/// process.
pub fn guard(routes: Routes, security: &Security) -> Routes {
    if security.is_encrypted() { routes.into_axum_router().layer(from_fn(check)).into() } else { routes }
}

async fn check(request: Request, next: Next) -> Response {
    let refused = ReadOnly::of(request.extensions()).filter(|_| !allows(request.method(), request.uri().path()));
    let Some(reason) = refused.map(ReadOnly::refusal) else { return next.run(request).await };
    if request.headers().get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc")) {
        return Status::permission_denied(reason).into_http();
    }
    (StatusCode::FORBIDDEN, Json(reason)).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_method_of_http_opens_no_call_of_grpc() {
        for path in ["/tikvpb.Tikv/RawPut", "/raftyard.cluster.Cluster/Ask", "/tikvpb.Tikv/RawGet/../RawPut", "/new"] {
            assert!(!allows(&Method::GET, path) && !allows(&Method::POST, path), "{path}");
        }
        assert!(allows(&Method::GET, "/pd/api/v1/config") && !allows(&Method::POST, "/pd/api/v1/config"));
    }
}
