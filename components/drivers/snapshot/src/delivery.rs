//! One snapshot on its way out, with its permit, its share of the bandwidth and its end.
//!
//! A low rate must not look like a broken stream. For example, twenty snapshots share 100 KiB a second. With chunks of
//! one MiB, each receiver would hear nothing for minutes. So a chunk holds only what its stream moves in a second, and
//! the snapshots take turns at the limiter.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use observe::metrics::{SnapshotOutcome, SnapshotPhase, SnapshotRefusal};
use types::Instant;

use crate::answer::{Answer, Refusal, RefusalKind};
use crate::build::BuiltSnapshot;
use crate::chunk::Chunk;
use crate::rate::RateLimiter;
use crate::sender::{SendConfig, SendError, SendStep, Sender};
use crate::transfers::{CancelReason, Transfer, time_limit};

/// The length of a stream's first chunks, and of all chunks of a very slow stream.
const SHORTEST_CHUNK_BYTES: usize = 16 << 10;

/// What the driver of a [`Delivery`] does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeliveryStep {
    /// Send this.
    Chunk(Chunk),
    /// Nothing before the next answer.
    Wait,
    /// Nothing before this moment, or the next answer: the bandwidth is used up.
    WaitUntil(Instant),
    /// The receiver has all of it. Its permit is free again.
    Delivered,
}

/// A [`Sender`] within the store's limits. Driven like one; dropping it gives the snapshot up.
pub struct Delivery {
    sender: Sender,
    limiter: RateLimiter,
    /// When the limiter has paid for this snapshot's last chunk, and for all chunks before it.
    turn: Instant,
    /// When the receiver has confirmed something last. `None` from that answer until the next step tells the time.
    confirmed: Option<Instant>,
    /// When the present stream was ready for its first chunk, and how many bytes were verified then.
    stream_began: Option<(Instant, u64)>,
    /// `None` once it was delivered.
    transfer: Option<Transfer>,
    ask_for_split: Option<Box<dyn FnOnce() + Send>>,
}

impl Delivery {
    /// Begins to send what `transfer` permitted to be built.
    pub fn begin(
        snapshot: Arc<BuiltSnapshot>,
        mut transfer: Transfer,
        limiter: RateLimiter,
        config: SendConfig,
        now: Instant,
    ) -> Self {
        let bytes = snapshot.manifest().file_bytes();
        transfer.enter(SnapshotPhase::Send, bytes, now);
        transfer.metrics().size.observe(bytes as f64);
        let sender = Sender::new(snapshot, config);
        let turn = limiter.ready_at(now);
        Self {
            sender,
            limiter,
            turn,
            confirmed: Some(now),
            stream_began: None,
            transfer: Some(transfer),
            ask_for_split: None,
        }
    }

    /// Sets what is called if the receiver has space only for smaller snapshots of the region.
    pub fn on_wish_for_split(&mut self, ask_for_split: impl FnOnce() + Send + 'static) {
        self.ask_for_split = Some(Box::new(ask_for_split));
    }

    /// What to offer on each new stream, beside raft's message.
    pub fn manifest(&self) -> &Bytes {
        self.sender.snapshot().manifest_bytes()
    }

    /// See [`Sender::connected`].
    pub fn connected(&mut self) {
        self.sender.connected();
        self.stream_began = None;
    }

    /// What to do next.
    ///
    /// # Errors
    /// `Cancelled` when it is not wanted any more or makes no progress. After an error that
    /// [may be retried](SendError::may_retry) the driver opens another stream later; after any other it drops this.
    pub fn step(&mut self, now: Instant) -> Result<DeliveryStep, SendError> {
        let Some(transfer) = &self.transfer else { return Ok(DeliveryStep::Delivered) };
        let silence = now.since(*self.confirmed.get_or_insert(now));
        let limit = time_limit(self.sender.snapshot().manifest().file_bytes());
        let late = (silence >= limit).then_some(CancelReason::TimedOut);
        if let Some(reason) = transfer.cancelled().or(late) {
            return Err(SendError::Cancelled { reason });
        }
        if self.sender.may_send() {
            // The limit may have been lifted since.
            let turn = self.turn.min(self.limiter.ready_at(now));
            if turn > now {
                return Ok(DeliveryStep::WaitUntil(turn));
            }
            let verified = self.sender.verified_bytes();
            let (began, verified_before) = *self.stream_began.get_or_insert((now, verified));
            self.sender.limit_chunks(chunk_bytes(verified.saturating_sub(verified_before), now.since(began)));
        }
        match self.sender.step()? {
            SendStep::Wait => Ok(DeliveryStep::Wait),
            SendStep::Chunk(chunk) => {
                let bytes = chunk.data.len() as u64;
                self.limiter.take(now, bytes);
                self.turn = self.limiter.ready_at(now);
                transfer.count_bytes(bytes);
                Ok(DeliveryStep::Chunk(chunk))
            }
            SendStep::Delivered => {
                if let Some(transfer) = self.transfer.take() {
                    transfer.finish(SnapshotOutcome::Sent, now);
                }
                Ok(DeliveryStep::Delivered)
            }
        }
    }

    /// The receiver said something.
    pub fn answer(&mut self, answer: Answer) -> Result<(), SendError> {
        if matches!(answer, Answer::Verified { .. }) {
            self.confirmed = None;
        }
        let wants_split = matches!(answer, Answer::Refused(Refusal { kind: RefusalKind::LaterOrSmaller, .. }));
        if let Some(ask_for_split) = self.ask_for_split.take_if(|_| wants_split) {
            ask_for_split();
        }
        let outcome = self.sender.answer(answer);
        if let Some(transfer) = &self.transfer {
            transfer.progress(self.sender.verified_bytes());
            if matches!(outcome, Err(SendError::Refused(_))) {
                transfer.metrics().refused[SnapshotRefusal::Declined].inc();
            }
        }
        outcome
    }
}

/// The length of the next chunk of a stream that has moved so many bytes in so much time.
fn chunk_bytes(moved_bytes: u64, time: Duration) -> usize {
    ((moved_bytes / time.as_secs().max(1)) as usize).max(SHORTEST_CHUNK_BYTES)
}
