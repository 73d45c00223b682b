//! The error type of the HTTP handlers, and its conversions from the errors of a store and of the coordinator.
//!
//! The main port, which serves PD's HTTP API, sends an error as a JSON string, as PD does. The status port sends an
//! object: see [`as_object`].

use std::fmt::Display;

use axum::extract::rejection::{JsonRejection, PathRejection, QueryRejection};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::{Extension, Json};
use metadata::CoordinatorError;
use overview::answers::Peer;
use serde_json::{Map, Value, json};
use types::{RequestError, hex};

use crate::failure::http_status;
use crate::pd::refusal::status;

/// The result of an HTTP handler.
pub type Answer = Result<Json<Value>, HttpError>;

/// The error for an HTTP request that is not served.
#[derive(Clone, Debug)]
pub struct HttpError {
    /// The status of the answer.
    pub status: StatusCode,
    message: String,
    /// Further fields for the status port's object.
    pub details: Map<String, Value>,
}

/// Returns an error with this status and message.
pub fn refuse(status: StatusCode, message: impl Display) -> HttpError {
    HttpError { status, message: message.to_string(), details: Map::new() }
}

/// Gives an error the form `{"error": …}`, with its details. Other responses pass unchanged.
pub async fn as_object(mut response: Response) -> Response {
    let Some(HttpError { message, details, .. }) = response.extensions_mut().remove() else { return response };
    let mut body = Map::from_iter([("error".to_owned(), message.into())]);
    body.extend(details);
    response.headers_mut().remove(header::CONTENT_LENGTH);
    response.map(|_| Value::Object(body).to_string().into())
}

/// Decodes a key that is given in hex.
///
/// # Errors
/// Status 400 if the text is not hex.
pub fn from_hex(text: &str) -> Result<Vec<u8>, HttpError> {
    let wrong = || refuse(StatusCode::BAD_REQUEST, format!("{text:?} is no key in hex: give two digits a byte"));
    hex::decode(text).ok_or_else(wrong)
}

impl IntoResponse for HttpError {
    fn into_response(self) -> Response {
        (self.status, Extension(self.clone()), Json(self.message)).into_response()
    }
}

impl From<PathRejection> for HttpError {
    fn from(rejection: PathRejection) -> Self {
        refuse(rejection.status(), rejection.body_text())
    }
}

impl From<QueryRejection> for HttpError {
    fn from(rejection: QueryRejection) -> Self {
        refuse(rejection.status(), rejection.body_text())
    }
}

impl From<JsonRejection> for HttpError {
    fn from(rejection: JsonRejection) -> Self {
        refuse(rejection.status(), rejection.body_text())
    }
}

impl From<CoordinatorError> for HttpError {
    fn from(error: CoordinatorError) -> Self {
        let status = status(&error);
        refuse(http_status(&status), status.message())
    }
}

impl From<RequestError> for HttpError {
    fn from(error: RequestError) -> Self {
        let status = match &error {
            RequestError::RegionNotFound { .. } => StatusCode::NOT_FOUND,
            RequestError::Invalid { .. }
            | RequestError::KeyNotInRegion { .. }
            | RequestError::EntryTooLarge { .. }
            | RequestError::StoreNotMatch { .. }
            | RequestError::MismatchPeerId { .. } => StatusCode::BAD_REQUEST,
            RequestError::NotLeader { .. }
            | RequestError::StaleCommand { .. }
            | RequestError::EpochNotMatch { .. }
            | RequestError::ChangeRefused { .. } => StatusCode::CONFLICT,
            RequestError::ServerIsBusy { .. } => StatusCode::SERVICE_UNAVAILABLE,
            RequestError::DiskFull { .. } => StatusCode::INSUFFICIENT_STORAGE,
            RequestError::Undetermined { .. } => StatusCode::INTERNAL_SERVER_ERROR,
        };
        let mut refused = refuse(status, &error);
        if let RequestError::NotLeader { leader: Some(leader), .. } = &error {
            refused.details.insert("leader".to_owned(), json!(Peer::of_store(leader)));
        }
        refused
    }
}
