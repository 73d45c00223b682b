//! The contract between a layer and the store.

use std::sync::Arc;

use bytes::Bytes;
use types::frozen_words::UNKNOWN_KIND;
use types::{Instant, KeyRange, RegionDescriptor, RegionId, RequestError, RequestHeader, Responder, Term};

use crate::batch::WriteBatch;
use crate::local::{Local, Room};
use crate::slow::Phase;
use crate::turn::{ReadError, Turn};

/// Code that serves requests at a region's leader.
///
/// The store calls [`declare`](Self::declare), waits for the latches, takes a snapshot, and calls
/// [`evaluate`](Self::evaluate). Both run on the caller's thread or on a read worker, and must not block. A panic stops
/// the store.
///
/// When the tenure ends under a request, the request starts again in the next tenure with a fresh
/// [`Progress`](Self::Progress), or gets a region's error. After the request's first applied write, each such end is
/// `Undetermined` (T1).
pub trait Layer: Send + Sync + 'static {
    /// The kind of the cluster, on disk and in handshakes: see [`LayerName`](types::LayerName) for its form.
    const NAME: &'static str;
    /// A request. It is encoded only on its way to another store.
    type Request: Wire;
    /// The answer to a request.
    type Answer: Wire;
    /// What the layer remembers within one tenure. It is made at the tenure's first request, and dropped after the
    /// tenure's end.
    type Memory: Send + Sync + 'static;
    /// How far one request has come in one tenure.
    type Progress: Default + Send + 'static;

    /// The row of a stored key, which is a prefix of the key; `None` if the key belongs to no row. A row is its own
    /// row. No row is empty, or a prefix of another row.
    fn row(stored_key: &[u8]) -> Option<&[u8]>;

    /// Whether a border at this row makes many requests dearer. A store then splits there for load only if the region
    /// is a bottleneck, and for size only later (B12).
    fn is_costly_border(_row: &[u8]) -> bool {
        false
    }

    /// The memory of a new tenure.
    fn begin(&self, region: &RegionDescriptor, term: Term) -> Self::Memory;

    /// Says what the next evaluation of the request reads or writes.
    fn declare(&self, memory: &Self::Memory, request: &Self::Request, progress: &mut Self::Progress) -> Access;

    /// Runs after the wait for the latches, and before the snapshot. So the snapshot has each write that was
    /// [settled](Self::settle) by now. A reader holds no latch, and must look here at any memory that has to fit its
    /// snapshot.
    fn prepare(&self, _memory: &Self::Memory, _request: &Self::Request, _progress: &mut Self::Progress) {}

    /// Reads the snapshot, and says what follows.
    ///
    /// # Errors
    /// Those of the turn, or a refusal of the layer. The caller gets the error.
    fn evaluate(
        &self,
        memory: &Self::Memory,
        request: &Self::Request,
        progress: &mut Self::Progress,
        turn: &Turn<'_>,
    ) -> Result<Step<Self::Answer>, ReadError>;

    /// Takes the outcome of a batch that is not empty, before the batch's latches are freed: it was applied, or it
    /// never will be. After an unknown outcome there is no call, and the tenure serves no further request (T3).
    ///
    /// This may run on a thread that applies the writes of many regions, and must be short.
    fn settle(&self, _memory: &Self::Memory, _progress: &mut Self::Progress, _is_applied: bool) {}

    /// Writes the changes that the layer has [kept](Turn::may_keep) only in its memory, before a leader transfer, a
    /// split or a merge ends the tenure (T27).
    ///
    /// The store evaluates this like a background request with [`Access::Region`], until a step has an answer. The
    /// transfer, split or merge waits for at most an election timeout, and may fail afterwards: then the tenure goes on
    /// with the same memory.
    ///
    /// # Errors
    /// Those of the turn. The tenure ends in spite of an error.
    fn hand_over(
        &self,
        _memory: &Self::Memory,
        _progress: &mut Self::Progress,
        _turn: &Turn<'_>,
    ) -> Result<Step<()>, ReadError> {
        Ok(Step::Answer(()))
    }

    /// Whether a follower may evaluate this request, which must not write. A [`Host`](crate::Host) then tries the
    /// nearest replica first.
    ///
    /// A follower's data may be of any age, and it waits for no latch. There, [`Step::Again`] first lets the follower
    /// apply all that its region has committed by now (V6), and the error `NotLeader` leaves the request to the leader.
    fn suits_replica(_request: &Self::Request) -> bool {
        false
    }

    /// The memory for the requests that a follower evaluates. It lasts while the follower has the same range, also
    /// across elections.
    fn begin_replica(&self, region: &RegionDescriptor) -> Self::Memory {
        self.begin(region, Term(0))
    }

    /// Takes the layer's store, before the first request.
    #[doc(hidden)]
    fn attach(&self, _store: Arc<dyn Local>) {}

    /// Serves a call that [names no region](Call::is_for_store). This runs on the caller's thread, and must not block.
    #[doc(hidden)]
    fn serve_store(
        &self,
        call: Call<Self::Request>,
        _: Room,
        responder: Responder<Result<Self::Answer, RequestError>>,
    ) {
        responder.respond(Err(RequestError::RegionNotFound { region: call.header.region_id }));
    }

    /// A request's kind and first key; `None` keeps the request out of the slow log.
    #[doc(hidden)]
    fn slow_subject(_request: &Self::Request) -> Option<(&'static str, Option<&Bytes>)> {
        None
    }

    /// What a request waits for after [`Step::Wait`].
    #[doc(hidden)]
    fn wait_phase(_request: &Self::Request) -> Phase {
        Phase::Other
    }

    /// Whether the store hands a request to [`enqueue`](Self::enqueue), and does not evaluate it.
    #[doc(hidden)]
    fn is_queued(_request: &Self::Request) -> bool {
        false
    }

    /// Takes a call that the layer joins with others. The store has not checked its header. This runs on the caller's
    /// thread, and must not block.
    #[doc(hidden)]
    fn enqueue(&self, _: Call<Self::Request>, _now: Instant, _: Responder<Result<Self::Answer, RequestError>>) {}
}

/// What an evaluation reads or writes. Rows outside of the region are refused with `KeyNotInRegion`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Access {
    /// Reads rows, and holds no latch (T4).
    Read {
        /// The rows.
        rows: Vec<Bytes>,
        /// The reader waits for the writers that hold one of the rows at this moment, with `blocks_from <= at`.
        at: u64,
    },
    /// The same for the rows of ranges. A scan never runs on the caller's thread.
    Scan {
        /// The ranges; parts outside of the region do not count.
        ranges: Vec<KeyRange>,
        /// As for a read.
        at: u64,
    },
    /// Latches rows, from before the snapshot until the write is applied (T3).
    Write {
        /// The rows, in any order.
        rows: Vec<Bytes>,
        /// Which readers wait for this write; `None` for no reader.
        blocks_from: Option<u64>,
    },
    /// Latches all rows of the region. Only this access may delete ranges. No reader waits for it.
    Region,
}

/// What follows an evaluation.
#[derive(Debug)]
pub enum Step<A> {
    /// The request ends without a write.
    Answer(A),
    /// Replicate and apply a batch, whose keys must lie in the latched rows. Then answer, or with `None` declare again.
    /// An empty batch costs nothing.
    Write(WriteBatch, Option<A>),
    /// Wait without latches until this moment, or until a [`Waker`](crate::Waker) is used. Then declare again. The wait
    /// may end up to a tick late.
    Wait(Instant),
    /// Declare again at once, for example because a scan has found rows to latch.
    Again,
    /// Evaluate again on the same snapshot and with the same latches, on a worker for long reads.
    More,
    /// Like [`Wait`](Self::Wait), but a writer keeps its latches. The next declaration must be a read, and waits only
    /// for other writers. Then the store confirms the tenure again, and takes a new snapshot.
    ///
    /// Two such writers must not read each other's rows, or they would wait for ever.
    Hold(Instant),
}

impl<A> Step<A> {
    /// The same step with another answer.
    pub fn map<B>(self, change: impl FnOnce(A) -> B) -> Step<B> {
        match self {
            Self::Answer(answer) => Step::Answer(change(answer)),
            Self::Write(batch, answer) => Step::Write(batch, answer.map(change)),
            Self::Wait(until) => Step::Wait(until),
            Self::Again => Step::Again,
            Self::More => Step::More,
            Self::Hold(until) => Step::Hold(until),
        }
    }
}

/// A request of a layer, the region that it is for, and the caller's conditions.
#[derive(Clone, Debug)]
pub struct Call<R> {
    /// What the caller knows of the region.
    pub header: RequestHeader,
    /// When the caller stops waiting, by the clock of the receiver. A request whose turn comes later is refused as
    /// busy.
    pub deadline: Option<Instant>,
    /// Whether the call is upkeep. It then does not count as traffic, so it keeps no region from merging (T6).
    pub is_background: bool,
    /// The request.
    pub request: R,
}

impl<R> Call<R> {
    /// Whether the call is for the store itself. Its header then names region 0, which does not exist.
    pub fn is_for_store(&self) -> bool {
        self.header.region_id == RegionId(0)
    }

    /// The same call, with its request in another form.
    pub fn map<T>(self, convert: impl FnOnce(R) -> T) -> Call<T> {
        let Self { header, deadline, is_background, request } = self;
        Call { header, deadline, is_background, request: convert(request) }
    }
}

/// A value that can travel between processes.
pub trait Wire: Sized + Send + Sync + 'static {
    /// The value's bytes.
    fn encode(&self) -> Bytes;

    /// Reads what [`encode`](Self::encode) wrote.
    ///
    /// # Errors
    /// When the bytes are no such value. They may come from a stranger.
    fn decode(bytes: Bytes) -> Result<Self, WireError>;
}

/// Why bytes are no request or answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the layer cannot decode the message: {0}")]
pub struct WireError(pub String);

impl WireError {
    /// The error for a message whose kind this build does not know.
    #[doc(hidden)]
    pub fn unknown_kind(tag: Option<&u8>) -> Self {
        Self(format!("the kind {tag:?} {UNKNOWN_KIND}"))
    }

    /// Whether a store has refused a request because its release does not know the kind. The request has had no effect.
    #[doc(hidden)]
    pub fn is_unknown_request(error: &RequestError) -> bool {
        matches!(error, RequestError::Invalid { reason } if reason.ends_with(UNKNOWN_KIND))
    }
}

impl From<WireError> for RequestError {
    fn from(error: WireError) -> Self {
        Self::Invalid { reason: error.to_string() }
    }
}
