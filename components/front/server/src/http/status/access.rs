//! Who may use which path of a status port with TLS. A path that is not listed here needs a certificate, so a new path
//! is private.

use axum::http::{Method, StatusCode};
use net::{Connection, ReadOnly};

use crate::http::error::{HttpError, refuse};

/// The paths for probes and Prometheus, and the page without its data. No answer of these paths may hold a key, also
/// not in the text of an error: the borders of regions are keys of users.
const OPEN: [&str; 6] = ["/", "/livez", "/readyz", "/health", "/metrics", "/targets"];

/// The other side of a connection, by its certificate.
#[derive(Clone)]
pub(super) enum Caller {
    /// It has no certificate, or one whose name is not allowed.
    Unknown,
    Reader(ReadOnly),
    Allowed,
}

impl Caller {
    pub(super) fn of(connection: &Connection) -> Self {
        match connection.read_only() {
            Some(certificate) => Self::Reader(certificate),
            None if connection.has_allowed_certificate() => Self::Allowed,
            None => Self::Unknown,
        }
    }

    /// Why the caller may not make this request.
    pub(super) fn refusal(&self, method: &Method, path: &str) -> Option<HttpError> {
        let is_read = matches!(*method, Method::GET | Method::HEAD);
        match self {
            Self::Allowed => None,
            Self::Reader(_) if is_read => None,
            Self::Reader(certificate) => Some(refuse(StatusCode::FORBIDDEN, certificate.refusal())),
            Self::Unknown if is_read && OPEN.contains(&path) => None,
            Self::Unknown => Some(needs_certificate(if is_read { "read this path" } else { "send commands" })),
        }
    }
}

fn needs_certificate(purpose: &str) -> HttpError {
    let text =
        format!("show a certificate to {purpose}, with one of the names in security.cert-allowed-cn if that has any");
    let mut refused = refuse(StatusCode::FORBIDDEN, text);
    // The page then explains how a browser gets a certificate.
    refused.details.insert("needs_certificate".to_owned(), true.into());
    refused
}
