//! Authorizes each request at the main port (that of TiKV's and PD's protocols) by its path, before any service sees
//! the request.
//!
//! A request that another server has forwarded arrives with that server's certificate, which has all rights. So the
//! forwarding server names the original caller in a header, and this file reads and writes that header (J4).

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{Extensions, HeaderValue};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use hyper::body::Frame;
use rights::{Caller, Need, Port};
use tonic::Status;
use tonic::service::Routes;

use super::{Access, Authorizer, denied, table};
use crate::failure::failure;

/// This header marks a request that a server has forwarded to the coordinator's leader. Its value is the cluster's id.
pub(crate) const FORWARDED: &str = "raftyard-forwarded";
/// This header names the original caller of a forwarded request. It is believed only on a connection from a store.
pub(crate) const CALLER: &str = "raftyard-caller";

/// Puts the authorization before all routes. Without TLS all callers are root, so the routes stay as they are.
pub fn guard(routes: Routes, authorizer: &Authorizer) -> Routes {
    if !authorizer.security().is_encrypted() {
        return routes;
    }
    routes.into_axum_router().layer(from_fn_with_state(authorizer.clone(), check)).into()
}

/// Returns the value of [`CALLER`] for a request that this server forwards.
pub(crate) fn caller_header(extensions: &Extensions) -> HeaderValue {
    let caller = Access::of(extensions).caller().cloned().unwrap_or_else(|| net::Caller::at(Port::Main, extensions));
    let json = serde_json::to_vec(&caller).expect("a caller is plain data");
    HeaderValue::try_from(BASE64_STANDARD.encode(json)).expect("Base64 fits a header")
}

pub(super) fn decode_caller(header: &HeaderValue) -> Option<Caller> {
    serde_json::from_slice(&BASE64_STANDARD.decode(header).ok()?).ok()
}

impl Authorizer {
    /// Finds the caller of a request at the main port, which may be forwarded, and returns its rights. Refuses nothing
    /// yet.
    pub fn access_at_main(&self, request: &Request) -> Access {
        let direct = net::Caller::at(Port::Main, request.extensions());
        let anonymous = Caller { address: direct.address, ..Caller::default() };
        let caller = match request.headers().get(CALLER) {
            _ if !direct.identity.is_store() => direct,
            Some(header) => decode_caller(header).unwrap_or(anonymous),
            // A server of release 0.3 forwards for any caller, and does not name it. Such a request must not get that
            // server's rights.
            None if request.headers().contains_key(FORWARDED) && self.rules().policy().enabled => anonymous,
            None => direct,
        };
        self.access(caller, request.uri().clone())
    }
}

async fn check(State(authorizer): State<Authorizer>, mut request: Request, next: Next) -> Response {
    if let Some(connection) = request.extensions().get() {
        authorizer.note(connection);
    }
    let access = authorizer.access_at_main(&request);
    let need = table::need(Port::Main, request.method(), request.uri().path());
    if let Err(refusal) = access.authorize(need) {
        return failure(request.headers(), &denied(refusal));
    }
    access.audit_command(request.method());
    if need != Need::Nothing && !access.is_store() {
        request = request.map(|body| Body::new(AuthorizedBody { body, access: access.clone(), need }));
    }
    request.extensions_mut().insert(access);
    next.run(request).await
}

/// A request's body that is authorized again at each frame, because a stream may outlive its caller's rights (J7).
struct AuthorizedBody {
    body: Body,
    access: Access,
    need: Need<'static>,
}

impl hyper::body::Body for AuthorizedBody {
    type Data = Bytes;
    type Error = Box<dyn std::error::Error + Send + Sync>;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(cx));
        self.access.refresh();
        let verdict: Result<(), Status> = self.access.authorize(self.need).map_err(denied);
        Poll::Ready(frame.map(|frame| {
            verdict?;
            frame.map_err(axum::Error::into_inner)
        }))
    }
}
