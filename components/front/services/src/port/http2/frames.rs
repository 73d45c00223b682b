//! Looks at the heads of the HTTP/2 frames that a client sends, before the crate `h2` reads them.
//!
//! - The reader pauses after some hundred small DATA frames. `h2` reads all frames that wait in the socket before any
//!   call runs, and each unread frame costs it about 256 bytes. During the pause the connection moves the bytes of
//!   those frames out of `h2`, into one buffer for each request.
//! - An empty DATA frame that does not end its stream means nothing, and some proxies send one with each request. `h2`
//!   would end the connection at the 101st. So such a frame gets a type that HTTP/2 does not know, and `h2` skips it.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Instant;

use crate::port::authority::{HEAD_BYTES, PREFACE};

/// A DATA frame is small if `h2` needs more memory for the frame than for its bytes. Padding may add up to 256 bytes to
/// the length in a frame's head, so each padded frame counts as small too.
const SMALL_BYTES: usize = 256;
/// The reader pauses after the read that reaches this number of small frames.
const SMALL_FRAMES_PER_PAUSE: usize = 512;

/// The places of the type and of the flags in a frame's head. The first three bytes are the length.
const TYPE_AT: usize = 3;
const FLAGS_AT: usize = 4;
const DATA: u8 = 0;
const UNKNOWN_TYPE: u8 = 0xff;
const END_STREAM: u8 = 0x01;
const PADDED: u8 = 0x08;

/// What a [`FrameReader`] shares with its connection. Both run in one task.
pub(super) struct ReaderState {
    /// The small frames since the last pause.
    small_frames: AtomicUsize,
    last_read: Mutex<Instant>,
}

impl ReaderState {
    pub(super) fn new() -> Self {
        Self { small_frames: AtomicUsize::new(0), last_read: Mutex::new(Instant::now()) }
    }

    /// A paused reader registers no waker. So the connection must check this after each poll of `h2`.
    pub(super) fn is_paused(&self) -> bool {
        self.small_frames.load(Ordering::Relaxed) >= SMALL_FRAMES_PER_PAUSE
    }

    pub(super) fn resume(&self) {
        self.small_frames.store(0, Ordering::Relaxed);
    }

    /// Returns when bytes have last come from the client.
    pub(super) fn last_read(&self) -> Instant {
        *self.last_read.lock()
    }
}

/// Follows the borders of the frames through the bytes of a connection, however the reads cut them.
struct Frames {
    /// The bytes before the next frame's head: the rest of the preface, or of a frame's content.
    skipped_bytes: usize,
    /// The part of the next head that has come.
    head: [u8; HEAD_BYTES],
    head_bytes: usize,
}

impl Frames {
    fn new() -> Self {
        Self { skipped_bytes: PREFACE.len(), head: [0; HEAD_BYTES], head_bytes: 0 }
    }

    /// Takes the next bytes, and changes the type of the empty frames among them. Returns the number of small frames.
    fn inspect(&mut self, bytes: &mut [u8]) -> usize {
        let mut small_frames = 0;
        let mut at = self.skipped_bytes;
        while at < bytes.len() {
            let known = self.head_bytes;
            let count = (HEAD_BYTES - known).min(bytes.len() - at);
            self.head[known..known + count].copy_from_slice(&bytes[at..at + count]);
            self.head_bytes += count;
            let [high, middle, low, kind, flags, ..] = self.head;
            let length = u32::from_be_bytes([0, high, middle, low]) as usize;
            let is_inner_data = kind == DATA && flags & END_STREAM == 0;
            // If a read ends between the type and the flags, the type has already gone to `h2`, and the frame stays as
            // it is. That is rare, and `h2` allows a hundred empty frames.
            let has_type_and_flags = known <= TYPE_AT && self.head_bytes > FLAGS_AT;
            if has_type_and_flags && is_inner_data && length == 0 {
                bytes[at + TYPE_AT - known] = UNKNOWN_TYPE;
            }
            at += count;
            if self.head_bytes == HEAD_BYTES {
                self.head_bytes = 0;
                small_frames += usize::from(is_inner_data && (length < SMALL_BYTES || flags & PADDED != 0));
                at += length;
            }
        }
        self.skipped_bytes = at - bytes.len();
        small_frames
    }
}

/// The socket of a connection, from its first byte on. Writes pass unchanged.
pub(super) struct FrameReader<S> {
    socket: S,
    frames: Frames,
    state: Arc<ReaderState>,
}

impl<S> FrameReader<S> {
    pub(super) fn new(socket: S, state: Arc<ReaderState>) -> Self {
        Self { socket, frames: Frames::new(), state }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for FrameReader<S> {
    fn poll_read(self: Pin<&mut Self>, task: &mut Context<'_>, out: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Self { socket, frames, state } = self.get_mut();
        if state.is_paused() {
            return Poll::Pending;
        }
        let before = out.filled().len();
        ready!(Pin::new(socket).poll_read(task, out))?;
        *state.last_read.lock() = Instant::now();
        state.small_frames.fetch_add(frames.inspect(&mut out.filled_mut()[before..]), Ordering::Relaxed);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for FrameReader<S> {
    pass_writes_to!(socket);
}

#[cfg(test)]
mod tests {
    use types::seed::Rng;

    use super::*;

    fn frame(kind: u8, flags: u8, content: &[u8]) -> Vec<u8> {
        [&(content.len() as u32).to_be_bytes()[1..], &[kind, flags, 0, 0, 0, 1], content].concat()
    }

    #[test]
    fn only_empty_inner_data_frames_change_and_small_ones_count_however_the_bytes_are_cut() {
        let mut rng = Rng::new(7);
        for _ in 0..2000 {
            let (mut sent, mut expected, mut small_frames) = (PREFACE.to_vec(), PREFACE.to_vec(), 0);
            let mut types_of_empty_frames = Vec::new();
            for _ in 0..rng.below(12) {
                let (kind, flags) = (rng.below(2) as u8, rng.below(2) as u8);
                // Zeros look like the heads of empty frames.
                let content = vec![0; [0, 0, 9, 255, 256, 700][rng.below(6) as usize]];
                let is_inner_data = (kind, flags) == (DATA, 0);
                let is_empty = is_inner_data && content.is_empty();
                small_frames += usize::from(is_inner_data && content.len() < 256);
                if is_empty {
                    types_of_empty_frames.push(sent.len() + TYPE_AT);
                }
                sent.extend(frame(kind, flags, &content));
                expected.extend(frame(if is_empty { UNKNOWN_TYPE } else { kind }, flags, &content));
            }
            let piece = 1 + rng.below(60) as usize;
            for at in types_of_empty_frames.into_iter().filter(|at| (at + 1) % piece == 0) {
                expected[at] = DATA;
            }
            let mut frames = Frames::new();
            let counted: usize = sent.chunks_mut(piece).map(|bytes| frames.inspect(bytes)).sum();
            assert_eq!((sent, counted), (expected, small_frames));
        }
    }
}
