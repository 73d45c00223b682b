//! Builds the response for a failed request at a port that serves both gRPC and plain HTTP.

use axum::Json;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use tonic::{Code, Status};

pub(crate) fn is_grpc(request: &HeaderMap) -> bool {
    request.get(CONTENT_TYPE).is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}

/// Returns an error in the protocol that the request's headers show: a gRPC status, or an HTTP status with a JSON
/// string.
pub fn failure(request: &HeaderMap, status: &Status) -> Response {
    if is_grpc(request) {
        return status.clone().into_http();
    }
    (http_status(status), Json(status.message())).into_response()
}

pub(crate) fn http_status(status: &Status) -> StatusCode {
    match status.code() {
        Code::NotFound | Code::Unimplemented => StatusCode::NOT_FOUND,
        Code::InvalidArgument => StatusCode::BAD_REQUEST,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::OutOfRange => StatusCode::PAYLOAD_TOO_LARGE,
        Code::FailedPrecondition => StatusCode::CONFLICT,
        Code::ResourceExhausted | Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}
