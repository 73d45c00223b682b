//! The protocol between our own stores: frames directly on the connection, without HTTP/2.
//!
//! A connection begins with [`PREFACE`], which distinguishes it from a client's connection on the same port. Then come
//! frames in both directions:
//!
//! | bytes | content |
//! |---|---|
//! | 4 | length of the content, big-endian like all numbers |
//! | 4 | CRC-32 of kind and content |
//! | 1 | kind: see [`Kind`] |
//! | … | content |
//!
//! The first frame says what the connection is for. The side that opened the connection probes it after a while without
//! frames. So does the receiver of a snapshot.

use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use net::{Connection, limits};
use parking_lot::Mutex;
use prost::Message;
use tokio::io::{AsyncReadExt, AsyncWrite, ReadHalf, WriteHalf, split};
use tokio::time::{Instant, Sleep, sleep};
use tonic::{Code, Status};

use crate::stall::StallDetector;

/// How a connection of ours begins.
pub const PREFACE: [u8; 8] = *b"RAFTYARD";

/// Bytes in front of a frame's content.
const HEAD_BYTES: usize = 9;

/// The largest frame before the other side has identified itself.
const MAX_FIRST_BYTES: usize = 16 << 10;

/// Space for what is read at once; a larger frame gets as much as it needs, step by step.
const READ_BYTES: usize = 64 << 10;

/// A buffer that has grown beyond this is given back once it is empty.
const KEPT_BYTES: usize = 1 << 20;

/// What a frame holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
enum Kind {
    /// What the connection is for: one byte, a [`Purpose`]. The first frame and no other.
    Purpose = 1,
    /// A protobuf message; which one follows from the purpose.
    Message = 2,
    /// Is the other side there?
    Probe = 3,
    /// Yes.
    Here = 4,
    /// The last frame: a gRPC status code (4 bytes) and the reason as text. Code 0 when all is well.
    End = 5,
    /// [Packed](crate::packed) messages of regions. Only to a store that understands them.
    Packed = 6,
}

/// What a connection's frames hold for its reader.
pub(crate) trait Content: Sized {
    /// From a protobuf message.
    fn of_message(content: Bytes) -> Result<Self, Status>;

    /// From packed messages of regions.
    fn of_packed(_: Bytes) -> Result<Self, Status> {
        Err(Status::invalid_argument("this connection takes no messages of regions"))
    }
}

impl<M: Message + Default> Content for M {
    fn of_message(content: Bytes) -> Result<Self, Status> {
        M::decode(content).map_err(|error| Status::invalid_argument(error.to_string()))
    }
}

/// What a connection is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Purpose {
    /// Raft's messages: [`Frame`](proto::transport::Frame)s there, [`Welcome`](proto::transport::Welcome) back.
    Messages = 1,
    /// One snapshot: [`SnapshotFrame`](proto::transport::SnapshotFrame)s there,
    /// [`SnapshotAnswer`](proto::transport::SnapshotAnswer)s back.
    Snapshot = 2,
    /// Questions and answers: [`Call`](proto::transport::Call)s in both directions.
    Calls = 3,
    /// Liveness messages and urgent messages, in the same form as [`Messages`](Self::Messages).
    Urgent = 4,
}

impl Purpose {
    fn from_byte(byte: u8) -> Option<Self> {
        [Self::Messages, Self::Snapshot, Self::Calls, Self::Urgent].into_iter().find(|purpose| *purpose as u8 == byte)
    }
}

impl Kind {
    fn from_byte(byte: u8) -> Option<Self> {
        [Self::Purpose, Self::Message, Self::Probe, Self::Here, Self::End, Self::Packed]
            .into_iter()
            .find(|kind| *kind as u8 == byte)
    }
}

/// What happened on a connection.
pub(crate) enum Turn<M> {
    /// A message came.
    Came(M),
    /// Everything that was to be sent has left.
    Sent,
    /// The other side has said all.
    Over,
}

/// A connection that carries frames. A call that is cancelled loses nothing.
pub(crate) struct Frames {
    reader: ReadHalf<Connection>,
    inbox: BytesMut,
    outlet: Arc<Outlet>,
    max_frame_bytes: usize,
    /// Why nothing more goes in either direction.
    over: Option<Status>,
    /// `None` where the other side probes.
    probes: Option<Probes>,
    /// Told of every read, also in the middle of a large frame.
    stall_detector: Option<Arc<StallDetector>>,
}

/// When the other side was heard last, and when it is to be probed.
struct Probes {
    heard: Instant,
    alarm: Pin<Box<Sleep>>,
}

impl Frames {
    /// Begins on a connection that was opened here. Nothing leaves before the first message.
    pub(crate) fn open(connection: Connection, purpose: Purpose, max_frame_bytes: usize) -> Self {
        let mut frames = Self::new(connection);
        frames.begin_probes();
        frames.max_frame_bytes = max_frame_bytes;
        frames.outlet.with(|out| out.bytes.put_slice(&PREFACE));
        frames.put(Kind::Purpose, |content| content.put_u8(purpose as u8));
        frames
    }

    /// Goes on with a connection that was accepted, behind its preface, and says what it is for.
    ///
    /// # Errors
    /// When the first frame is none.
    pub(crate) async fn accept(connection: Connection) -> Result<(Self, Purpose), Status> {
        let mut frames = Self::new(connection);
        loop {
            if let Some((kind, content)) = frames.take()? {
                let purpose = content.first().copied().and_then(Purpose::from_byte).filter(|_| kind == Kind::Purpose);
                let purpose =
                    purpose.ok_or_else(|| Status::unimplemented("this store knows no such use of a connection"));
                return match purpose {
                    Ok(purpose) => Ok((frames, purpose)),
                    Err(status) => Err(frames.end(status).await),
                };
            }
            frames.advance().await?;
        }
    }

    /// From now on this side probes the other one whenever that has been silent for a while.
    pub(crate) fn begin_probes(&mut self) {
        self.probes = Some(Probes { heard: Instant::now(), alarm: Box::pin(sleep(limits::PROBE_INTERVAL)) });
    }

    fn new(connection: Connection) -> Self {
        let (reader, writer) = split(connection);
        let outlet = Arc::new(Outlet(Mutex::new(Outgoing { writer, bytes: BytesMut::new(), is_sending: false })));
        Self {
            reader,
            inbox: BytesMut::new(),
            outlet,
            max_frame_bytes: MAX_FIRST_BYTES,
            over: None,
            probes: None,
            stall_detector: None,
        }
    }

    /// Accepts frames of this size from now on, because the sender is identified.
    pub(crate) fn trust(&mut self, max_frame_bytes: usize) {
        self.max_frame_bytes = max_frame_bytes;
    }

    /// Tells `stall_detector` from now on whenever bytes arrive.
    pub(crate) fn report_to(&mut self, stall_detector: Arc<StallDetector>) {
        self.stall_detector = Some(stall_detector);
    }

    /// Has a message sent with the next [`flush`](Self::flush) or [`next`](Self::next).
    pub(crate) fn send(&mut self, message: &impl Message) {
        self.put(Kind::Message, |content| message.encode(content).expect("a buffer that grows has space"));
    }

    fn put(&mut self, kind: Kind, write: impl FnOnce(&mut BytesMut)) {
        self.outlet.with(|out| out.put(kind, write));
    }

    /// The way out for messages that need not wait for the connection's task.
    pub(crate) fn outlet(&self) -> Arc<Outlet> {
        Arc::clone(&self.outlet)
    }

    /// Bytes that the other side has not taken yet, beside those that the operating system holds.
    pub(crate) fn waiting_bytes(&self) -> usize {
        self.outlet.with(|out| out.bytes.len())
    }

    /// Whether something is still on its way out.
    pub(crate) fn is_sending(&self) -> bool {
        self.outlet.with(|out| out.is_sending)
    }

    /// Waits until everything has left.
    ///
    /// # Errors
    /// When the connection ends first.
    pub(crate) async fn flush(&mut self) -> Result<(), Status> {
        while self.is_sending() {
            self.advance().await?;
        }
        Ok(())
    }

    /// The next message; `None` when the other side has said all. What is to be sent leaves meanwhile.
    ///
    /// # Errors
    /// When the other side ends the connection with a reason, or the connection breaks, or what comes makes no sense.
    pub(crate) async fn next<M: Content>(&mut self) -> Result<Option<M>, Status> {
        loop {
            match self.turn(true).await? {
                Turn::Came(message) => return Ok(Some(message)),
                Turn::Over => return Ok(None),
                Turn::Sent => {}
            }
        }
    }

    /// Waits until something has happened. Messages are taken only when they are `wanted`.
    ///
    /// # Errors
    /// As [`next`](Self::next).
    pub(crate) async fn turn<M: Content>(&mut self, wanted: bool) -> Result<Turn<M>, Status> {
        loop {
            let frame = if wanted { self.take()? } else { None };
            if let Some((kind, mut content)) = frame {
                match kind {
                    Kind::Message => return M::of_message(content).map(Turn::Came),
                    Kind::Packed => return M::of_packed(content).map(Turn::Came),
                    // A side that probes and does not listen gets no memory for the answers.
                    Kind::Probe if self.waiting_bytes() > MAX_FIRST_BYTES => {}
                    Kind::Probe => self.put(Kind::Here, |_| {}),
                    Kind::Here => {}
                    Kind::End if content.len() < 4 => {
                        return Err(Status::invalid_argument("the last frame is cut short"));
                    }
                    Kind::End => {
                        let code = Code::from(content.get_i32());
                        let reason = String::from_utf8_lossy(&content).into_owned();
                        return if code == Code::Ok { Ok(Turn::Over) } else { Err(Status::new(code, reason)) };
                    }
                    Kind::Purpose => return Err(Status::invalid_argument("a connection's use is said once")),
                }
                continue;
            }
            match &self.over {
                Some(status) if wanted => return Err(status.clone()),
                // Nothing leaves any more. A caller that waited for that would never want the next message.
                Some(_) if self.is_sending() => {
                    self.outlet.with(Outgoing::discard);
                    return Ok(Turn::Sent);
                }
                Some(_) => std::future::pending().await,
                None => {}
            }
            let was_sending = self.is_sending();
            match self.advance().await {
                Ok(()) if was_sending && !self.is_sending() => return Ok(Turn::Sent),
                Ok(()) => {}
                // What came before is still to be taken.
                Err(status) => self.over = Some(status),
            }
        }
    }

    /// Says why the connection ends, and ends it. Gives the reason back.
    pub(crate) async fn end(mut self, status: Status) -> Status {
        self.put(Kind::End, |content| {
            content.put_i32(status.code() as i32);
            content.put_slice(status.message().as_bytes());
        });
        let ending = async {
            self.flush().await?;
            poll_fn(|cx| self.outlet.with(|out| Pin::new(&mut out.writer).poll_shutdown(cx))).await.map_err(broken)?;
            // An end with something unread would reach the other side before the reason does.
            loop {
                self.inbox.clear();
                self.advance().await?;
            }
        };
        let _: Result<Result<(), Status>, _> = tokio::time::timeout(limits::PROBE_TIMEOUT, ending).await;
        status
    }

    /// The next frame, if it is here as a whole.
    fn take(&mut self) -> Result<Option<(Kind, Bytes)>, Status> {
        let Some((head, rest)) = self.inbox.split_first_chunk::<HEAD_BYTES>() else { return Ok(None) };
        let [l0, l1, l2, l3, c0, c1, c2, c3, kind] = *head;
        let length = u32::from_be_bytes([l0, l1, l2, l3]) as usize;
        if length > self.max_frame_bytes {
            let problem = format!("a frame of {length} bytes is larger than {}", self.max_frame_bytes);
            return Err(Status::out_of_range(problem));
        }
        if rest.len() < length {
            return Ok(None);
        }
        if crc32fast::hash(&self.inbox[HEAD_BYTES - 1..HEAD_BYTES + length]) != u32::from_be_bytes([c0, c1, c2, c3]) {
            return Err(Status::data_loss("a frame was damaged on its way"));
        }
        let kind =
            Kind::from_byte(kind).ok_or_else(|| Status::invalid_argument(format!("frame of unknown kind {kind}")))?;
        // A copy: entries stay in memory for long, and would keep what was read with them there.
        let content = Bytes::copy_from_slice(&rest[..length]);
        self.inbox.advance(HEAD_BYTES + length);
        if self.inbox.is_empty() && self.inbox.capacity() > KEPT_BYTES {
            self.inbox = BytesMut::new();
        }
        Ok(Some((kind, content)))
    }

    /// Reads or writes something, as soon as one of the two is possible.
    async fn advance(&mut self) -> Result<(), Status> {
        // Doubles with what a large frame has brought so far, so that a length alone gets no memory.
        self.inbox.reserve(READ_BYTES.max(self.inbox.len()).min(self.max_frame_bytes));
        let has_capacity = self.inbox.len() <= self.max_frame_bytes + HEAD_BYTES;
        let is_sending = self.is_sending();
        let Self { reader, inbox, outlet, probes, stall_detector, .. } = self;
        tokio::select! {
            read = reader.read_buf(inbox), if has_capacity => {
                if read.map_err(broken)? == 0 {
                    return Err(Status::unavailable("the other side closed the connection"));
                }
                if let Some(stall_detector) = stall_detector {
                    stall_detector.note_bytes();
                }
                if let Some(probes) = probes {
                    probes.heard = Instant::now();
                }
            }
            written = poll_fn(|cx| outlet.with(|out| out.poll_write(cx))), if is_sending => {
                // With more to send than the operating system holds, space for it is a sign of the other side: a large
                // frame on a slow network may take longer than a probe, which waits behind it.
                if written.map_err(broken)? == Written::InPart
                    && let Some(probes) = probes
                {
                    probes.heard = Instant::now();
                }
            }
            silent = silence(probes) => {
                silent?;
                self.put(Kind::Probe, |_| {});
            }
        }
        Ok(())
    }
}

/// Where frames leave a connection. The thread that holds the outlet decides what comes next, so that the
/// order is kept.
pub(crate) struct Outlet(Mutex<Outgoing>);

impl Outlet {
    /// Never waits for the other side inside.
    pub(crate) fn with<T>(&self, act: impl FnOnce(&mut Outgoing) -> T) -> T {
        act(&mut self.0.lock())
    }
}

/// What is on its way out.
pub(crate) struct Outgoing {
    writer: WriteHalf<Connection>,
    bytes: BytesMut,
    /// Whether something may be left: in these bytes, or in the connection's own buffers.
    is_sending: bool,
}

/// How far a write went.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Written {
    /// The rest waits.
    InPart,
    /// Everything is with the connection, which may hold some of it still.
    Whole,
    /// Everything has left.
    Gone,
}

impl Outgoing {
    /// Whether something is still on its way out.
    pub(crate) fn is_sending(&self) -> bool {
        self.is_sending
    }

    fn discard(&mut self) {
        self.bytes.clear();
        self.is_sending = false;
    }

    /// Adds a message that is written by hand.
    pub(crate) fn put_message(&mut self, write: impl FnOnce(&mut BytesMut)) {
        self.put(Kind::Message, write);
    }

    /// Adds a frame of packed messages.
    pub(crate) fn put_packed(&mut self, write: impl FnOnce(&mut BytesMut)) {
        self.put(Kind::Packed, write);
    }

    fn put(&mut self, kind: Kind, write: impl FnOnce(&mut BytesMut)) {
        let start = self.bytes.len();
        self.bytes.put_slice(&[0; HEAD_BYTES]);
        self.bytes[start + HEAD_BYTES - 1] = kind as u8;
        write(&mut self.bytes);
        let length = (self.bytes.len() - start - HEAD_BYTES) as u32;
        let checksum = crc32fast::hash(&self.bytes[start + HEAD_BYTES - 1..]);
        self.bytes[start..start + 4].copy_from_slice(&length.to_be_bytes());
        self.bytes[start + 4..start + 8].copy_from_slice(&checksum.to_be_bytes());
        self.is_sending = true;
    }

    /// Writes what can be written without waiting. False when something is left, or wrong: the connection's task is to
    /// go on, which is not woken by itself.
    pub(crate) fn write_now(&mut self) -> bool {
        let mut unwoken = Context::from_waker(Waker::noop());
        loop {
            match self.poll_write(&mut unwoken) {
                Poll::Ready(Ok(Written::Gone)) => return true,
                Poll::Ready(Ok(_)) => {}
                Poll::Ready(Err(_)) | Poll::Pending => return false,
            }
        }
    }

    fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Written>> {
        if self.bytes.is_empty() {
            ready!(Pin::new(&mut self.writer).poll_flush(cx))?;
            self.is_sending = false;
            return Poll::Ready(Ok(Written::Gone));
        }
        let count = ready!(Pin::new(&mut self.writer).poll_write(cx, &self.bytes))?;
        self.bytes.advance(count);
        if !self.bytes.is_empty() {
            return Poll::Ready(Ok(Written::InPart));
        }
        if self.bytes.capacity() > KEPT_BYTES {
            self.bytes = BytesMut::new();
        }
        Poll::Ready(Ok(Written::Whole))
    }
}

/// Waits until the other side is to be probed; an error when it has not answered the last probe.
async fn silence(probes: &mut Option<Probes>) -> Result<(), Status> {
    let Some(Probes { heard, alarm }) = probes else { return std::future::pending().await };
    loop {
        alarm.as_mut().await;
        let silent = heard.elapsed();
        if silent >= limits::PROBE_INTERVAL + limits::PROBE_TIMEOUT {
            return Err(Status::unavailable("the other side does not answer"));
        }
        if silent >= limits::PROBE_INTERVAL {
            alarm.as_mut().reset(*heard + limits::PROBE_INTERVAL + limits::PROBE_TIMEOUT);
            return Ok(());
        }
        alarm.as_mut().reset(*heard + limits::PROBE_INTERVAL);
    }
}

fn broken(error: io::Error) -> Status {
    Status::unavailable(error.to_string())
}
