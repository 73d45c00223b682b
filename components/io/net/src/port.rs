//! Accepts connections. It limits their number and the time without data, and checks the clients' certificates.

use std::collections::BTreeMap;
use std::future::{pending, ready};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{self, Stream};
use observe::ConnectionMetrics;
use parking_lot::Mutex;
use rights::{Need, Rules};
use rustix::process::{Resource, getrlimit};
use slog::{Logger, debug, warn};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use tokio_rustls::{TlsAcceptor, TlsStream};
pub use types::frozen_words::SPEAK_TLS;

use crate::connection::{Connection, Preface, Silence, Slot};
use crate::security::Security;
use crate::{explain, limits};

/// The first byte of an encrypted connection.
const TLS_HANDSHAKE: u8 = 0x16;

/// How long, and how much, is read of what a refused client still says: the end of a connection with something unread
/// would reach it before the reason does.
const FAREWELL: Duration = Duration::from_secs(1);
const FAREWELL_BYTES: u64 = 64 << 10;

/// Pause when no connection can be accepted, for instance because the process has no file descriptors left.
const ACCEPT_PAUSE: Duration = Duration::from_millis(200);

/// Each reason for which strangers are refused is a warning this often, and so many of them. What comes in between is
/// told at level `debug`.
const WARNING_INTERVAL: Duration = Duration::from_secs(10);
const MAX_WARNINGS: usize = 32;

/// What a client is told that wants to encrypt where there are no certificates: an alert of TLS 1, "handshake failure".
const NO_TLS: [u8; 7] = [0x15, 3, 1, 0, 2, 2, 40];

/// A connection of HTTP/2 begins with settings.
const EMPTY_SETTINGS: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];
/// Error codes of HTTP/2.
const REFUSED_STREAM: u32 = 0x7;
const INADEQUATE_SECURITY: u32 = 0xC;

/// A connection that is turned away keeps its place at the port for at most so long.
const TURN_AWAY: Duration = Duration::from_millis(50);

/// What a port allows.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// Most connections at a time. Further ones are closed at once: what waits to be accepted looks like a store that
    /// hangs.
    pub connections: usize,
    /// How long a new connection may take for its first bytes, its certificate included.
    pub first_silence: Duration,
    /// How long any other may be silent; `None` for as long as the other side likes.
    pub silence: Option<Duration>,
    /// Whether every client must show a certificate with an allowed name, where connections are encrypted.
    pub strict: bool,
}

impl Bounds {
    /// For people, tools and probes. They need few connections, and may wait long for an answer.
    pub const STATUS: Self =
        Self { connections: 256, first_silence: limits::FIRST_SILENCE, silence: None, strict: false };

    /// For clients and stores: a quarter of the files that the process may open.
    pub fn clients() -> Self {
        let files = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let connections = (files / 4).clamp(128, 16 << 10) as usize;
        let first_silence = limits::FIRST_SILENCE;
        let silence = Some(limits::SILENCE);
        Self { connections, first_silence, silence, strict: true }
    }
}

/// Takes a connection that begins with a certain preface, and serves it to its end.
pub type Taker = Arc<dyn Fn(Connection, SocketAddr) -> BoxFuture<'static, ()> + Send + Sync>;

/// Gives the cause when a caller may not, or no longer, use a connection that was taken by its preface.
pub type Gate = Arc<dyn Fn(rights::Caller) -> BoxFuture<'static, String> + Send + Sync>;

/// Accepts connections within bounds. Dropping it ends those that are still being greeted, or were taken by their
/// preface.
pub struct Port {
    listener: TcpListener,
    slots: Arc<Semaphore>,
    greeter: Greeter,
    greeting: JoinSet<Option<(Connection, SocketAddr)>>,
}

impl Port {
    /// The connections that come to `listener`.
    pub fn new(
        listener: TcpListener,
        bounds: Bounds,
        security: Security,
        metrics: ConnectionMetrics,
        logger: Logger,
    ) -> Self {
        let gate: Gate = Arc::new(|caller| match Rules::default().rights_of(&caller).authorize(Need::Root) {
            Ok(()) => Box::pin(pending()),
            Err(refusal) => Box::pin(ready(refusal.to_string())),
        });
        let greeter = Greeter { bounds, security, metrics, logger, gate, taker: None, warnings: Arc::default() };
        Self { listener, slots: Arc::new(Semaphore::new(bounds.connections)), greeter, greeting: JoinSet::new() }
    }

    /// Has connections that begin with these bytes served elsewhere.
    #[must_use]
    pub fn diverting(mut self, preface: Preface, taker: Taker) -> Self {
        self.greeter.taker = Some((preface, taker));
        self
    }

    /// Replaces the default gate, which knows no policy.
    #[must_use]
    pub fn gated(mut self, gate: Gate) -> Self {
        self.greeter.gate = gate;
        self
    }

    /// Where it listens.
    ///
    /// # Errors
    /// When the socket is broken.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// The next connection that has said something and may stay.
    pub async fn next(&mut self) -> (Connection, SocketAddr) {
        loop {
            tokio::select! {
                accepted = self.listener.accept() => match accepted {
                    Ok((stream, address)) => self.greet(stream, address),
                    // Some errors are those of one connection that is gone already; the others last.
                    Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                    Err(error) => {
                        warn!(self.greeter.logger, "no connection can be accepted"; "cause" => %error);
                        sleep(ACCEPT_PAUSE).await;
                    }
                },
                Some(greeted) = self.greeting.join_next() => if let Ok(Some(connection)) = greeted {
                    return connection;
                },
            }
        }
    }

    fn greet(&mut self, stream: TcpStream, address: SocketAddr) {
        let metrics = &self.greeter.metrics;
        let Ok(permit) = Arc::clone(&self.slots).try_acquire_owned() else {
            metrics.refused.inc();
            return;
        };
        let slot = Slot::new(permit, metrics);
        self.greeting.spawn(self.greeter.clone().greet(stream, address, slot));
    }

    /// The connections, as a gRPC server takes them.
    pub fn into_stream(self) -> impl Stream<Item = io::Result<Connection>> + Send + 'static {
        stream::unfold(self, async |mut port| {
            let (connection, _) = port.next().await;
            Some((Ok(connection), port))
        })
    }
}

/// The reasons of which people were warned lately.
#[derive(Default)]
struct Warnings(BTreeMap<String, Instant>);

impl Warnings {
    fn is_due(&mut self, cause: &str, now: Instant) -> bool {
        self.0.retain(|_, warned| now.duration_since(*warned) < WARNING_INTERVAL);
        let is_due = self.0.len() < MAX_WARNINGS && !self.0.contains_key(cause);
        if is_due {
            self.0.insert(cause.to_owned(), now);
        }
        is_due
    }
}

/// Checks the client, and the purpose of the connection.
#[derive(Clone)]
struct Greeter {
    bounds: Bounds,
    security: Security,
    metrics: ConnectionMetrics,
    logger: Logger,
    gate: Gate,
    taker: Option<(Preface, Taker)>,
    warnings: Arc<Mutex<Warnings>>,
}

impl Greeter {
    /// The connection, unless it is refused or was taken by its preface.
    async fn greet(self, stream: TcpStream, address: SocketAddr, slot: Slot) -> Option<(Connection, SocketAddr)> {
        let begun = timeout(self.bounds.first_silence, self.begin(stream, slot)).await;
        let cause = match begun.unwrap_or_else(|_| Err("it says nothing".to_owned())) {
            Ok(None) => return None,
            Ok(Some((connection, None))) => return Some((connection, address)),
            Ok(Some((connection, Some(taker)))) => {
                let refused = (self.gate)(connection.caller(rights::Port::Main));
                tokio::select! {
                    // The gate comes first, so that no byte of a refused caller is read.
                    biased;
                    cause = refused => format!("it acts as a store: {cause}"),
                    () = async { taker(connection, address).await } => return None,
                }
            }
            Err(cause) => cause,
        };
        self.metrics.strangers.inc();
        if self.warnings.lock().is_due(&cause, Instant::now()) {
            warn!(self.logger, "a connection is refused"; "remote" => %address, "cause" => cause);
        } else {
            debug!(self.logger, "a connection is refused"; "remote" => %address, "cause" => cause);
        }
        None
    }

    /// Encrypts a connection and sees what it is for. `None` when the other side has left silently, as probes do.
    async fn begin(&self, stream: TcpStream, slot: Slot) -> Result<Option<(Connection, Option<Taker>)>, String> {
        let gone = |error: io::Error| error.to_string();
        // Without this a stream that answers one small request after another waits for the peer's delayed
        // acknowledgement each time: 40 ms on Linux. Where the socket does not take the option, the connection is about
        // to end anyway.
        let _ = stream.set_nodelay(true);
        let mut first = [0; 2];
        if stream.peek(&mut first).await.map_err(gone)? == 0 {
            return Ok(None);
        }
        let is_encrypted = first[0] == TLS_HANDSHAKE;
        let connection = match self.security.certificates() {
            None if is_encrypted => {
                refuse(stream, &NO_TLS).await;
                return Err(
                    "it speaks TLS, and this process has no certificates: see the settings [security]".to_owned()
                );
            }
            None => Connection::plain(stream, self.security.clone()),
            Some(_) if !is_encrypted => {
                // HTTP/2 begins with "PRI", and no method of HTTP/1 that we serve does.
                let answer = if first == *b"PR" {
                    [&EMPTY_SETTINGS[..], &goaway(INADEQUATE_SECURITY, SPEAK_TLS)].concat()
                } else {
                    http_error("400 Bad Request", SPEAK_TLS)
                };
                refuse(stream, &answer).await;
                return Err("it does not speak TLS".to_owned());
            }
            Some(certificates) => {
                let configs = certificates.configs();
                let config = configs.ports.map(|ports| if self.bounds.strict { ports.strict } else { ports.lenient });
                let config = config.ok_or_else(|| "this process has no certificate of its own".to_owned())?;
                match TlsAcceptor::from(config).accept(stream).into_fallible().await {
                    Ok(stream) => Connection::encrypted(TlsStream::Server(stream), self.security.clone()),
                    Err((error, stream)) => {
                        part(stream).await;
                        return Err(explain::tls(&error, &certificates.files));
                    }
                }
            }
        };
        let silence = Silence::new(self.bounds.first_silence, self.bounds.silence);
        let mut connection = connection.accepted(silence, slot);
        let taker = match &self.taker {
            Some((preface, taker)) if connection.begins_with(preface).await.map_err(gone)? => Some(Arc::clone(taker)),
            _ => None,
        };
        Ok(Some((connection, taker)))
    }
}

/// Ends a connection with an answer that its client understands.
async fn refuse(mut stream: TcpStream, answer: &[u8]) {
    if stream.write_all(answer).await.is_ok() {
        part(stream).await;
    }
}

/// Tells a client that the port has no place for it, and closes the connection.
pub async fn turn_away(mut connection: Connection, reason: String) {
    let answer = async {
        let mut request = vec![0; 4096];
        connection.read_exact(&mut request[..2]).await?;
        // Without settings before it, a client of gRPC takes the attempt for a failure, and waits before the next one.
        let is_http2 = request.starts_with(b"PR");
        let answer =
            if is_http2 { goaway(REFUSED_STREAM, &reason) } else { http_error("429 Too Many Requests", &reason) };
        connection.write_all(&answer).await?;
        connection.shutdown().await?;
        while connection.read(&mut request).await? > 0 {}
        io::Result::Ok(())
    };
    // The connection is over in any case.
    let _ = timeout(TURN_AWAY, answer).await;
}

fn http_error(status: &str, reason: &str) -> Vec<u8> {
    let length = reason.len() + 1;
    let head = format!("HTTP/1.1 {status}\r\ncontent-type: text/plain\r\nconnection: close");
    format!("{head}\r\ncontent-length: {length}\r\n\r\n{reason}\n").into_bytes()
}

/// The end of a connection of HTTP/2.
fn goaway(code: u32, reason: &str) -> Vec<u8> {
    const GOAWAY: u8 = 7;
    let length = (8 + reason.len()) as u32;
    [&length.to_be_bytes()[1..], &[GOAWAY, 0, 0, 0, 0, 0], &[0; 4], &code.to_be_bytes(), reason.as_bytes()].concat()
}

/// Ends a connection so that the last bytes arrive.
async fn part(mut stream: TcpStream) {
    let ending = async {
        stream.shutdown().await?;
        tokio::io::copy(&mut (&mut stream).take(FAREWELL_BYTES), &mut tokio::io::sink()).await
    };
    // The connection is over in any case.
    let _ = timeout(FAREWELL, ending).await;
}
