//! A client that sends any bytes to any path, with or without a certificate.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper::{HeaderMap, Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use net::CertificateFiles;
use prost::Message;
use tokio::net::TcpStream;
use tokio::sync::OnceCell;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};

use crate::rights::{Guarded, STORE};
use crate::support::wait::TIMEOUT;

type Failure = Box<dyn Error + Send + Sync>;

pub struct Peer {
    address: String,
    tls: ClientConfig,
    headers: Vec<(&'static str, String)>,
    /// `None` for HTTP/1, where each request has its own connection.
    sender: Option<OnceCell<http2::SendRequest<Full<Bytes>>>>,
}

impl Peer {
    /// Speaks HTTP/2. Its first request connects.
    pub fn new(guarded: &Guarded, shown: Option<&CertificateFiles>, address: &str) -> Self {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(guarded.files(STORE).ca).unwrap()).unwrap();
        #[expect(deprecated, reason = "the servers use this provider")]
        let tls = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()));
        let tls = tls.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots);
        let tls = match shown {
            None => tls.with_no_client_auth(),
            Some(files) => {
                let chain = vec![CertificateDer::from_pem_file(&files.cert).unwrap()];
                tls.with_client_auth_cert(chain, PrivateKeyDer::from_pem_file(&files.key).unwrap()).unwrap()
            }
        };
        Self { address: address.to_owned(), tls, headers: Vec::new(), sender: Some(OnceCell::new()) }
    }

    pub fn named(guarded: &Guarded, name: &str, address: &str) -> Self {
        Self::new(guarded, Some(&guarded.files(name)), address)
    }

    pub fn with_http1(self) -> Self {
        Self { sender: None, ..self }
    }

    pub fn with_header(mut self, name: &'static str, value: &str) -> Self {
        self.headers.push((name, value.to_owned()));
        self
    }

    pub async fn connect(&self) -> Result<TlsStream<TcpStream>, Failure> {
        let socket = TcpStream::connect(&self.address).await?;
        socket.set_nodelay(true)?;
        let connector = TlsConnector::from(Arc::new(self.tls.clone()));
        Ok(connector.connect(ServerName::try_from("127.0.0.1").unwrap(), socket).await?)
    }

    /// A call of gRPC with one message.
    pub async fn call(&self, path: &str, message: &[u8]) -> Reply {
        let framed = [&[0u8][..], &(message.len() as u32).to_be_bytes(), message].concat();
        self.exchange("POST", path, "application/grpc", framed).await
    }

    /// A call that must succeed.
    pub async fn ask<A: Message + Default>(&self, path: &str, message: &[u8]) -> A {
        let reply = self.call(path, message).await;
        reply.decoded().unwrap_or_else(|| panic!("{path}: {reply}"))
    }

    pub async fn http(&self, method: &str, path: &str, body: &str) -> Reply {
        self.exchange(method, path, "application/json", body.into()).await
    }

    pub async fn is_shut_out(&self) -> bool {
        self.send("GET", "/ping", "application/json", Vec::new()).await.is_err()
    }

    /// Reads only the first answer of a watch.
    async fn exchange(&self, method: &str, path: &str, kind: &str, body: Vec<u8>) -> Reply {
        let is_endless = ["/watch", "/observe"].iter().any(|end| path.to_lowercase().ends_with(end));
        let exchange = async {
            let response = self.send(method, path, kind, body).await;
            let (head, rest) = response.unwrap_or_else(|error| panic!("{method} {path}: {error:?}")).into_parts();
            let mut reply = Reply { status: head.status.as_u16(), headers: head.headers, body: Vec::new(), rest };
            while (reply.body.is_empty() || !is_endless) && reply.read().await {}
            reply
        };
        timeout(TIMEOUT, exchange).await.unwrap_or_else(|_| panic!("{method} {path} has no answer"))
    }

    async fn send(&self, method: &str, path: &str, kind: &str, body: Vec<u8>) -> Result<Response<Incoming>, Failure> {
        let request = Request::builder().method(method).header("content-type", kind);
        let request = self.headers.iter().fold(request, |request, (name, value)| request.header(*name, value.as_str()));
        let body = Full::new(Bytes::from(body));
        let Some(sender) = &self.sender else {
            let socket = TokioIo::new(self.connect().await?);
            let (mut sender, connection) = http1::handshake::<_, Full<Bytes>>(socket).await?;
            tokio::spawn(connection);
            return Ok(sender
                .send_request(request.uri(path).header("host", self.address.as_str()).body(body)?)
                .await?);
        };
        let mut sender = sender.get_or_try_init(|| self.begin_http2()).await?.clone();
        Ok(sender.send_request(request.uri(format!("https://{}{path}", self.address)).body(body)?).await?)
    }

    async fn begin_http2(&self) -> Result<http2::SendRequest<Full<Bytes>>, Failure> {
        let socket = TokioIo::new(self.connect().await?);
        let (sender, connection) = http2::handshake::<_, _, Full<Bytes>>(TokioExecutor::new(), socket).await?;
        tokio::spawn(connection);
        Ok(sender)
    }
}

pub struct Reply {
    pub status: u16,
    /// With the trailers.
    headers: HeaderMap,
    body: Vec<u8>,
    rest: Incoming,
}

impl Reply {
    /// Takes one more frame. False at the end.
    async fn read(&mut self) -> bool {
        let Some(Ok(frame)) = self.rest.frame().await else { return false };
        match frame.into_data() {
            Ok(data) => self.body.extend_from_slice(&data),
            Err(frame) => self.headers.extend(frame.into_trailers().unwrap_or_default()),
        }
        true
    }

    /// Takes the further answers of a watch, for some time.
    pub async fn listen(&mut self, time: Duration) {
        let _still_open = timeout(time, async { while self.read().await {} }).await;
    }

    fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", |value| value.to_str().unwrap())
    }

    /// The status of gRPC. `Ok` also while a stream is open.
    pub fn code(&self) -> tonic::Code {
        tonic::Code::from_i32(self.header("grpc-status").parse().unwrap_or(0))
    }

    /// The first message.
    pub fn decoded<A: Message + Default>(&self) -> Option<A> {
        let (length, rest) = self.body.get(1..)?.split_first_chunk::<4>()?;
        A::decode(rest.get(..u32::from_be_bytes(*length) as usize)?).ok()
    }

    /// All that the server has said.
    pub fn text(&self) -> String {
        format!("{}{}", self.header("grpc-message").replace("%20", " "), String::from_utf8_lossy(&self.body))
    }

    /// Whether it has the words of a refusal, of any port and in any field.
    pub fn is_refusal(&self) -> bool {
        let text = self.text();
        let all = ["permission denied", "show a certificate to", "user name is empty", "invalid auth token"];
        all.iter().any(|words| text.contains(words))
    }
}

impl std::fmt::Display for Reply {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {:?} {:?}", self.status, self.code(), String::from_iter(self.text().chars().take(400)))
    }
}
