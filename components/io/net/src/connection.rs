//! One connection, encrypted or not, opened or accepted.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use observe::ConnectionMetrics;
use rights::Identity;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, Sleep, sleep};
use tokio_rustls::TlsStream;
use tonic::transport::server::Connected;

use crate::caller::Caller;
use crate::explain;
use crate::security::Security;

/// What tells the use of an accepted connection: its first bytes.
pub type Preface = [u8; 8];

/// Bytes in both directions. Its errors say what is wrong with certificates. A read or a write fails as
/// [`PermissionDenied`](io::ErrorKind::PermissionDenied) if the other side has refused this side's certificate, and so
/// has taken no data.
pub struct Connection {
    io: Io,
    /// Explains what goes wrong.
    security: Security,
    preface: Seen,
    /// `None` for connections that were opened here: the side that opens a connection probes it.
    silence: Option<Silence>,
    /// `None` for the same connections.
    slot: Option<Slot>,
}

enum Io {
    Plain(TcpStream),
    Encrypted(Box<TlsStream<TcpStream>>),
}

/// The first bytes that were read to see what the connection is for, and are to be read again.
#[derive(Default)]
struct Seen {
    bytes: Preface,
    count: usize,
    given: usize,
}

impl Connection {
    /// A connection that was opened here.
    pub(crate) fn plain(stream: TcpStream, security: Security) -> Self {
        Self { io: Io::Plain(stream), security, preface: Seen::default(), silence: None, slot: None }
    }

    /// The same, encrypted.
    pub(crate) fn encrypted(stream: TlsStream<TcpStream>, security: Security) -> Self {
        let io = Io::Encrypted(Box::new(stream));
        Self { io, security, preface: Seen::default(), silence: None, slot: None }
    }

    /// The same, accepted.
    pub(crate) fn accepted(self, silence: Silence, slot: Slot) -> Self {
        Self { silence: Some(silence), slot: Some(slot), ..self }
    }

    fn tcp(&self) -> &TcpStream {
        match &self.io {
            Io::Plain(stream) => stream,
            Io::Encrypted(stream) => stream.get_ref().0,
        }
    }

    fn count_sent(&self, bytes: usize) -> usize {
        if let Some(slot) = &self.slot {
            slot.metrics.sent_bytes.inc_by(bytes as u64);
        }
        bytes
    }

    /// What the other side has proved.
    pub fn identity(&self) -> Identity {
        let (Io::Encrypted(stream), Some(own)) = (&self.io, self.security.certificates()) else {
            return Identity::Plain;
        };
        let shown = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
        shown.and_then(|shown| own.accept(shown)).map_or(Identity::Anonymous, Identity::Certificate)
    }

    /// The other side, as the authorizer takes it.
    pub fn caller(&self, port: rights::Port) -> rights::Caller {
        rights::Caller { port, identity: self.identity(), token: None, address: self.tcp().peer_addr().ok() }
    }

    /// Whether the connection begins with these bytes, which are read then. Otherwise they are still to be read.
    pub(crate) async fn begins_with(&mut self, preface: &Preface) -> io::Result<bool> {
        while self.preface.count < preface.len() {
            let Self { io, preface: seen, slot, .. } = self;
            let mut rest = ReadBuf::new(&mut seen.bytes[seen.count..]);
            std::future::poll_fn(|cx| io.poll_read(cx, &mut rest)).await?;
            let read = rest.filled().len();
            seen.count += read;
            if let Some(slot) = slot {
                slot.metrics.received_bytes.inc_by(read as u64);
            }
            if read == 0 || seen.bytes[..seen.count] != preface[..seen.count] {
                return Ok(false);
            }
        }
        self.preface = Seen::default();
        Ok(true)
    }
}

impl Io {
    fn poll_read(&mut self, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self {
            Self::Plain(stream) => Pin::new(stream).poll_read(cx, buffer),
            Self::Encrypted(stream) => Pin::new(stream).poll_read(cx, buffer),
        }
    }
}

impl Connected for Connection {
    type ConnectInfo = Caller;

    fn connect_info(&self) -> Caller {
        Caller { address: self.tcp().peer_addr().ok(), identity: self.identity(), notes: Arc::default() }
    }
}

impl AsyncRead for Connection {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        let seen = &mut this.preface;
        if seen.given < seen.count {
            let count = buffer.remaining().min(seen.count - seen.given);
            buffer.put_slice(&seen.bytes[seen.given..seen.given + count]);
            seen.given += count;
            return Poll::Ready(Ok(()));
        }
        let before = buffer.filled().len();
        match this.io.poll_read(cx, buffer) {
            Poll::Ready(read) => {
                if let Some(slot) = &this.slot {
                    slot.metrics.received_bytes.inc_by((buffer.filled().len() - before) as u64);
                }
                if let Some(silence) = &mut this.silence {
                    silence.end();
                }
                Poll::Ready(read.map_err(|error| explained(error, &this.security)))
            }
            Poll::Pending => match &mut this.silence {
                Some(silence) => silence.poll(cx).map(Err),
                None => Poll::Pending,
            },
        }
    }
}

/// A client whose certificate is refused hears of that behind the handshake, at its next read or write.
fn explained(error: io::Error, security: &Security) -> io::Error {
    let Some((certificates, verdict)) = security.certificates().zip(explain::verdict(&error)) else { return error };
    let kind = match verdict {
        rustls::Error::AlertReceived(alert) if explain::fault_of_certificate(*alert).is_some() => {
            io::ErrorKind::PermissionDenied
        }
        _ => error.kind(),
    };
    io::Error::new(kind, explain::tls(&error, &certificates.files))
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match &mut self.io {
            Io::Plain(stream) => Pin::new(stream).poll_write(cx, bytes),
            Io::Encrypted(stream) => Pin::new(stream).poll_write(cx, bytes),
        }
        .map_ok(|sent| self.count_sent(sent))
        .map_err(|error| explained(error, &self.security))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.io {
            Io::Plain(stream) => Pin::new(stream).poll_flush(cx),
            Io::Encrypted(stream) => Pin::new(stream).poll_flush(cx),
        }
        .map_err(|error| explained(error, &self.security))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.io {
            Io::Plain(stream) => Pin::new(stream).poll_shutdown(cx),
            Io::Encrypted(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffers: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match &mut self.io {
            Io::Plain(stream) => Pin::new(stream).poll_write_vectored(cx, buffers),
            Io::Encrypted(stream) => Pin::new(stream).poll_write_vectored(cx, buffers),
        }
        .map_ok(|sent| self.count_sent(sent))
        .map_err(|error| explained(error, &self.security))
    }

    fn is_write_vectored(&self) -> bool {
        match &self.io {
            Io::Plain(stream) => stream.is_write_vectored(),
            Io::Encrypted(stream) => stream.is_write_vectored(),
        }
    }
}

/// Counts a connection as open, and its bytes. Dropping it lets the port accept another one.
pub(crate) struct Slot {
    _permit: OwnedSemaphorePermit,
    metrics: ConnectionMetrics,
}

impl Slot {
    pub(crate) fn new(permit: OwnedSemaphorePermit, metrics: &ConnectionMetrics) -> Self {
        metrics.open.inc();
        Self { _permit: permit, metrics: metrics.clone() }
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.metrics.open.dec();
    }
}

/// How long the other side has said nothing.
pub(crate) struct Silence {
    limit: Option<Duration>,
    later: Option<Duration>,
    since: Instant,
    /// Goes off at the limit or before it: it is not set anew with each byte.
    alarm: Pin<Box<Sleep>>,
}

impl Silence {
    /// At most `first` until the first byte, and `later` from then on.
    pub(crate) fn new(first: Duration, later: Option<Duration>) -> Self {
        Self { limit: Some(first), later, since: Instant::now(), alarm: Box::pin(sleep(first)) }
    }

    fn end(&mut self) {
        self.limit = self.later;
        self.since = Instant::now();
    }

    /// Ready when it has lasted too long.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<io::Error> {
        let Some(limit) = self.limit else { return Poll::Pending };
        loop {
            ready!(self.alarm.as_mut().poll(cx));
            let end = self.since + limit;
            if end <= Instant::now() {
                return Poll::Ready(io::Error::new(io::ErrorKind::TimedOut, "the other side says nothing"));
            }
            self.alarm.as_mut().reset(end);
        }
    }
}
