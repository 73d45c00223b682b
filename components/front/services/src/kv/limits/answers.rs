//! One memory budget for the large answers of all clients. An answer counts from the first bytes that are read from the
//! engine until its last bytes are sent.
//!
//! The answer of a client that reads slowly stays in memory. When the budget is used up, the answers of clients that
//! have stopped reading are dropped.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::Mutex;
use store::MemoryBudget;
use types::RequestError;

/// An answer is dropped if its client has read nothing of it for this time, and others need the memory.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);

/// An answer is handed to the connection in pieces of this size, because bytes that the connection has cannot be taken
/// back.
const PIECE_BYTES: usize = 256 << 10;

/// The memory budget for the answers of all clients.
#[derive(Debug)]
pub(crate) struct Answers {
    max_bytes: usize,
    /// The limit for one answer. An answer that is alone may exceed `max_bytes` up to this size.
    max_single_bytes: usize,
    bytes: AtomicUsize,
    /// The encoded messages that wait for their clients to read them.
    unsent: Mutex<Vec<Arc<Unsent>>>,
}

impl Answers {
    pub(crate) fn new(max_bytes: usize, max_single_bytes: usize) -> Arc<Self> {
        Arc::new(Self { max_bytes, max_single_bytes, bytes: AtomicUsize::new(0), unsent: Mutex::default() })
    }

    /// Creates a separate budget with a quarter of this one's size.
    pub(crate) fn quarter(&self) -> Arc<Self> {
        Self::new(self.max_bytes / 4, self.max_single_bytes)
    }

    /// Returns whether an answer of this size could begin. If there is no room, it drops the answers of stalled
    /// clients, and returns whether there were any.
    pub(crate) fn has_room(&self, bytes: usize) -> bool {
        let held = self.bytes.load(Ordering::Relaxed);
        held == 0 || held + bytes <= self.max_bytes / 2 || self.drop_stalled(Instant::now())
    }

    /// Returns an empty reservation for one answer.
    pub(crate) fn reserve(self: &Arc<Self>) -> Arc<Reservation> {
        Arc::new(Reservation { answers: Arc::clone(self), bytes: AtomicUsize::new(0) })
    }

    /// Registers an encoded message that is about to be sent. The reservations of its answers live until it is sent or
    /// dropped.
    pub(crate) fn send(self: &Arc<Self>, message: Bytes, reservations: Vec<Arc<Reservation>>) -> Sending {
        let contents = Mutex::new(Some(Contents { message, _reservations: reservations, since: Instant::now() }));
        let entry = Arc::new(Unsent { contents });
        self.unsent.lock().push(Arc::clone(&entry));
        Sending { entry, has_begun: false, answers: Arc::clone(self) }
    }

    /// Drops the answers of clients that have stopped reading. Returns false if there are none.
    fn drop_stalled(&self, now: Instant) -> bool {
        let unsent = self.unsent.lock();
        let mut has_dropped = false;
        for entry in unsent.iter() {
            has_dropped |= entry.give_up(now);
        }
        has_dropped
    }
}

/// The memory that one answer takes from the budget. Dropping the reservation gives it back.
#[derive(Debug)]
pub(crate) struct Reservation {
    answers: Arc<Answers>,
    bytes: AtomicUsize,
}

impl Reservation {
    /// Returns whether the answer has taken any memory. Small answers take none.
    pub(crate) fn is_taken(&self) -> bool {
        self.bytes() > 0
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn answers(&self) -> &Arc<Answers> {
        &self.answers
    }
}

impl MemoryBudget for Reservation {
    /// Takes memory for more bytes of the answer. An answer that is alone may grow up to `max_single_bytes`. Other
    /// answers begin only while half of the budget is free, so that those that have begun can be completed. An answer
    /// that has more than half of the budget may grow as if it were alone. Otherwise large answers would all stop each
    /// other.
    fn take(&self, bytes: usize) -> Result<(), RequestError> {
        let answers = &self.answers;
        let own = self.bytes.load(Ordering::Relaxed);
        if own + bytes > answers.max_single_bytes {
            let reason = format!(
                "the answer would take more than {} bytes of memory: ask for fewer pairs, or raise server.memory-usage-limit",
                answers.max_single_bytes
            );
            return Err(RequestError::Invalid { reason });
        }
        let most = if own == 0 { answers.max_bytes / 2 } else { answers.max_bytes };
        let is_largest = own > answers.max_bytes / 2;
        // Relaxed ordering is enough, because the counters protect no other data.
        let fits = |held: usize| (held <= own || is_largest || held + bytes <= most).then_some(held + bytes);
        while answers.bytes.fetch_update(Ordering::Relaxed, Ordering::Relaxed, fits).is_err() {
            if !answers.drop_stalled(Instant::now()) {
                return Err(RequestError::ServerIsBusy {
                    reason: "the answers of slow clients take up the memory for them",
                });
            }
        }
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
        Ok(())
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        // Most answers are small, and need not write to a count that all threads share.
        if self.is_taken() {
            self.answers.bytes.fetch_sub(*self.bytes.get_mut(), Ordering::Relaxed);
        }
    }
}

/// A message that waits for its client. It is empty once the message is sent or dropped.
#[derive(Debug)]
struct Unsent {
    contents: Mutex<Option<Contents>>,
}

#[derive(Debug)]
struct Contents {
    /// The part of the message that is not sent yet.
    message: Bytes,
    _reservations: Vec<Arc<Reservation>>,
    /// When the connection last took a piece.
    since: Instant,
}

impl Unsent {
    fn give_up(&self, now: Instant) -> bool {
        let mut contents = self.contents.lock();
        contents.take_if(|contents| now.saturating_duration_since(contents.since) >= STALL_TIMEOUT).is_some()
    }
}

/// Hands a message to its connection in pieces.
pub(crate) struct Sending {
    entry: Arc<Unsent>,
    has_begun: bool,
    answers: Arc<Answers>,
}

/// The answer was dropped, because its client read nothing and others needed the memory.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct GivenUp;

impl Sending {
    /// Returns the next piece, and whether it is the last one.
    pub(crate) fn next(&mut self) -> Result<(Bytes, bool), GivenUp> {
        let mut slot = self.entry.contents.lock();
        let contents = slot.as_mut().ok_or(GivenUp)?;
        let piece = contents.message.split_to(contents.message.len().min(PIECE_BYTES));
        contents.since = Instant::now();
        let is_last = contents.message.is_empty();
        if is_last {
            *slot = None;
        }
        // Copy the piece, unless it is the whole message. A slice would keep the whole message in memory while the
        // connection holds the piece.
        let piece = if is_last && !self.has_begun { piece } else { Bytes::copy_from_slice(&piece) };
        self.has_begun = true;
        Ok((piece, is_last))
    }
}

impl Drop for Sending {
    fn drop(&mut self) {
        self.answers.unsent.lock().retain(|entry| !Arc::ptr_eq(entry, &self.entry));
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn one_bound_holds_for_all_answers() {
        let answers = Answers::new(100, 1000);
        let (first, second) = (answers.reserve(), answers.reserve());
        first.take(40).unwrap();
        second.take(10).unwrap();
        assert!(answers.reserve().take(1).is_err(), "none begins in the second half");
        first.take(20).unwrap();
        second.take(30).unwrap();
        assert!(matches!(second.take(1), Err(RequestError::ServerIsBusy { .. })));
        first.take(5).expect("the largest answer does not give way");
        drop(first);
        second.take(60).unwrap();
        // An answer that is alone may exceed the budget.
        second.take(500).unwrap();
        assert!(answers.reserve().take(1).is_err());
        assert!(matches!(second.take(401), Err(RequestError::Invalid { .. })), "a repeat would not help");
        drop(second);
        assert_eq!(answers.bytes.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn a_message_leaves_in_pieces_and_then_makes_room() {
        let answers = Answers::new(100, 1000);
        let reservation = answers.reserve();
        reservation.take(80).unwrap();
        let message = Bytes::from(vec![7; PIECE_BYTES + 1]);
        let mut sending = answers.send(message, vec![reservation]);
        assert_eq!(sending.next().map(|(piece, is_last)| (piece.len(), is_last)), Ok((PIECE_BYTES, false)));
        assert!(answers.reserve().take(1).is_err());
        assert_eq!(sending.next().map(|(piece, is_last)| (piece.len(), is_last)), Ok((1, true)));
        answers.reserve().take(80).unwrap();
        drop(sending);
        assert!(answers.unsent.lock().is_empty());
    }

    #[test]
    fn a_client_that_stopped_reading_makes_way() {
        let answers = Answers::new(100, 1000);
        let reservation = answers.reserve();
        reservation.take(80).unwrap();
        let message = Bytes::from(vec![7; PIECE_BYTES + 1]);
        let mut sending = answers.send(message.clone(), vec![reservation]);
        let _in_the_connection = sending.next().unwrap();
        let now = Instant::now();
        assert!(!answers.drop_stalled(now));
        assert!(answers.drop_stalled(now + STALL_TIMEOUT));
        assert_eq!(sending.next(), Err(GivenUp));
        assert!(message.is_unique(), "the memory is free");
        answers.reserve().take(80).unwrap();
    }
}
