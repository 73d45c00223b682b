//! One HTTP request, to a store's status port or to the coordinator's API for operators.
//!
//! Each has a connection of its own, which ends with its answer: people ask seldom.

use std::error::Error;
use std::io;
use std::iter::successors;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1;
use hyper::header::{CONNECTION, CONTENT_TYPE, HOST};
use hyper::{Request, Uri};
use hyper_util::rt::TokioIo;
use net::{Connection, DialError, Protocol, SPEAK_TLS, Security, authority, connect, limits};
use tokio::time::timeout;
use types::causes::with_causes;

use crate::MAX_ANSWER_BYTES;

/// Names the cluster that a request to a status port is meant for. A port of another one answers 421.
pub const CLUSTER_ID_HEADER: &str = "raftyard-cluster-id";
/// The same for the store.
pub const STORE_ID_HEADER: &str = "raftyard-store-id";

/// Whom a request is meant for, as far as the caller knows that.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Receiver {
    pub(crate) cluster: Option<u64>,
    pub(crate) store: Option<u64>,
}

/// What is done with a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Method {
    /// It is read.
    Get,
    /// It gets a command.
    Post,
    /// It is ended.
    Delete,
}

impl Method {
    const fn hyper(self) -> hyper::Method {
        match self {
            Self::Get => hyper::Method::GET,
            Self::Post => hyper::Method::POST,
            Self::Delete => hyper::Method::DELETE,
        }
    }
}

/// An answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Answer {
    /// HTTP's status, such as 200.
    pub status: u16,
    /// The body; at most 64 MiB.
    pub body: Bytes,
}

/// Why there is no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HttpError {
    /// What was given as an address or a path is none.
    #[error("{0:?} is not an address: write it as host:port")]
    Address(String),
    /// No server took the request.
    #[error("no server answers at {address}: {cause}")]
    Unreachable {
        /// Who was asked.
        address: String,
        /// What went wrong.
        cause: String,
        /// Whether a program has taken the connection. It may be starting.
        listens: bool,
    },
    /// The server speaks only TLS, and the caller has no certificates.
    #[error("the server at {0} needs TLS")]
    NeedsTls(String),
    /// The caller has certificates, and one side refuses the other. No server took the request.
    #[error("no encrypted connection to {address}: {cause}")]
    Distrusted {
        /// Who was asked.
        address: String,
        /// What is wrong with which certificate.
        cause: String,
    },
    /// Another process has the store's address now. The request had no effect.
    #[error("{cause} ({address})")]
    Misdirected {
        /// Who was asked.
        address: String,
        /// Which process answers there.
        cause: String,
    },
    /// The request was taken, and no complete answer came. A command may have been carried out.
    #[error("{address} took the request and gave no answer: {cause}")]
    NoAnswer {
        /// Who was asked.
        address: String,
        /// What went wrong.
        cause: String,
    },
}

impl From<DialError> for HttpError {
    fn from(error: DialError) -> Self {
        match error {
            DialError::Address(address) => Self::Address(address),
            DialError::Unprotected(address) => Self::NeedsTls(address),
            DialError::Distrusted { address, cause } => Self::Distrusted { address, cause },
            DialError::Unreachable { address, cause } => Self::Unreachable { address, cause, listens: false },
            DialError::Unanswered { address, cause } => Self::Unreachable { address, cause, listens: true },
            DialError::Late { address, limit } => {
                Self::Unreachable { address, cause: format!("no connection within {limit:?}"), listens: false }
            }
        }
    }
}

/// Asks `address` (`host:port`, or a URL with nothing behind that) for `path`, which begins with a slash and is encoded
/// as in URLs. A body is JSON. Waits at most for `wait` once it is connected, and no longer than that for a connection.
///
/// # Errors
/// [`HttpError`]. An answer is no error, even with a status of failure.
pub async fn request(
    address: &str,
    method: Method,
    path: &str,
    body: Option<Bytes>,
    wait: Duration,
    security: &Security,
) -> Result<Answer, HttpError> {
    request_for(Receiver::default(), address, method, path, body, wait, security).await
}

/// [`request`] with the ids of its receiver.
pub(crate) async fn request_for(
    receiver: Receiver,
    address: &str,
    method: Method,
    path: &str,
    body: Option<Bytes>,
    wait: Duration,
    security: &Security,
) -> Result<Answer, HttpError> {
    let host = authority(address).ok_or_else(|| HttpError::Address(address.to_owned()))?;
    let uri: Uri = path.parse().map_err(|_| HttpError::Address(format!("{address}{path}")))?;
    let mut request = Request::builder().method(method.hyper()).uri(uri).header(HOST, host).header(CONNECTION, "close");
    for (name, id) in [(CLUSTER_ID_HEADER, receiver.cluster), (STORE_ID_HEADER, receiver.store)] {
        if let Some(id) = id {
            request = request.header(name, id);
        }
    }
    let request = if body.is_some() { request.header(CONTENT_TYPE, "application/json") } else { request };
    let request = request.body(Full::new(body.unwrap_or_default()));
    let request = request.map_err(|_| HttpError::Address(format!("{address}{path}")))?;
    let limit = limits::CONNECT_TIMEOUT.min(wait);
    let socket = connect(address, Protocol::Http, limit, security).await?;
    let address = address.to_owned();
    match timeout(wait, exchange(&address, socket, request)).await {
        Ok(Ok(answer)) if answer.status == 400 && answer.body.starts_with(SPEAK_TLS.as_bytes()) => {
            Err(HttpError::NeedsTls(address))
        }
        Ok(outcome) => outcome,
        Err(_) => Err(HttpError::NoAnswer { address, cause: format!("it takes longer than {} s", wait.as_secs()) }),
    }
}

/// Why an exchange has ended without an answer.
fn broken(address: &str, error: &(dyn Error + 'static)) -> HttpError {
    let mut causes =
        successors(Some(error), |&error| error.source()).filter_map(<dyn Error>::downcast_ref::<io::Error>);
    let address = address.to_owned();
    match causes.find(|cause| cause.kind() == io::ErrorKind::PermissionDenied) {
        Some(refusal) => HttpError::Distrusted { address, cause: refusal.to_string() },
        None => HttpError::NoAnswer { address, cause: with_causes(error) },
    }
}

async fn exchange(address: &str, socket: Connection, request: Request<Full<Bytes>>) -> Result<Answer, HttpError> {
    let told = |error: hyper::Error| broken(address, &error);
    let (mut sender, connection) = http1::handshake(TokioIo::new(socket)).await.map_err(told)?;
    let answer = async {
        let answer = sender.send_request(request).await.map_err(told)?;
        let status = answer.status().as_u16();
        let body = Limited::new(answer.into_body(), MAX_ANSWER_BYTES).collect().await;
        let body = body.map_err(|error| broken(address, &*error))?.to_bytes();
        Ok(Answer { status, body })
    };
    let mut answer = std::pin::pin!(answer);
    let mut connection = std::pin::pin!(connection);
    tokio::select! {
        answer = &mut answer => answer,
        // The connection may end before the answer is read out of it.
        ended = &mut connection => match ended {
            Ok(()) => answer.await,
            Err(error) => Err(told(error)),
        },
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(30);

    /// A server that answers one request, which ends with `until`, with these bytes. Returns the request.
    async fn answering(until: &'static [u8], answer: &'static [u8]) -> (String, tokio::task::JoinHandle<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let serve = async move {
            let (mut socket, _) = listener.accept().await.unwrap();
            let mut asked = Vec::new();
            while !asked.ends_with(until) {
                asked.push(socket.read_u8().await.unwrap());
            }
            socket.write_all(answer).await.unwrap();
            String::from_utf8(asked).unwrap()
        };
        (address, tokio::spawn(serve))
    }

    #[tokio::test]
    async fn a_question_gets_its_answer() {
        let (address, asked) = answering(b"\r\n\r\n", b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}").await;
        let answer = request(&address, Method::Get, "/a?b=c", None, TIMEOUT, &Security::plain()).await.unwrap();
        assert_eq!(answer, Answer { status: 200, body: "{}".into() });
        let asked = asked.await.unwrap();
        assert!(asked.starts_with("GET /a?b=c HTTP/1.1\r\n") && asked.contains(&format!("host: {address}")), "{asked}");
    }

    #[tokio::test]
    async fn an_order_carries_its_body_and_a_refusal_is_an_answer() {
        let chunked = b"HTTP/1.1 409 Conflict\r\ntransfer-encoding: chunked\r\n\r\n2\r\nno\r\n0\r\n\r\n";
        let (address, asked) = answering(b"}", chunked).await;
        let url = format!("http://{address}/");
        let answer =
            request(&url, Method::Post, "/a", Some("{\"b\":1}".into()), TIMEOUT, &Security::plain()).await.unwrap();
        assert_eq!(answer, Answer { status: 409, body: "no".into() });
        let asked = asked.await.unwrap();
        assert!(asked.contains("content-type: application/json") && asked.ends_with("{\"b\":1}"), "{asked}");
    }

    #[tokio::test]
    async fn a_broken_answer_is_not_taken_for_silence_of_the_port() {
        let (address, _asked) = answering(b"\r\n\r\n", b"HTTP/1.1 200 OK\r\ncontent-length: 9\r\n\r\n{}").await;
        let error = request(&address, Method::Delete, "/a", None, TIMEOUT, &Security::plain()).await.unwrap_err();
        assert!(matches!(error, HttpError::NoAnswer { .. }), "{error}");
    }

    #[tokio::test]
    async fn a_port_where_nobody_listens_is_unreachable() {
        // Bound and not listening, so that no other process gets the port meanwhile.
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = socket.local_addr().unwrap().to_string();
        let error = request(&address, Method::Get, "/a", None, TIMEOUT, &Security::plain()).await.unwrap_err();
        assert!(matches!(error, HttpError::Unreachable { .. }), "{error}");
    }

    #[tokio::test]
    async fn what_is_no_address_is_said_to_be_none() {
        for wrong in ["", "host", "host:", ":80", "host:port", "host:80/path"] {
            let error = request(wrong, Method::Get, "/a", None, TIMEOUT, &Security::plain()).await.unwrap_err();
            assert_eq!(error, HttpError::Address(wrong.to_owned()));
        }
    }
}
