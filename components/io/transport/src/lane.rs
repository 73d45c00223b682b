//! One queue of a link, and the connection of frames on which the queue's messages leave.

use std::sync::Arc;

use parking_lot::Mutex;
use prost::Message as _;
use proto::transport::Welcome;
use region::RegionMessage;
use tokio::sync::Notify;
use types::StoreId;

use crate::context::TransportContext;
use crate::dial::DialError;
use crate::frames::{Frames, Outgoing, Outlet};
use crate::queue::SendQueue;
use crate::{packed, wire};

/// Bytes of a round that leave on the thread of the round.
const SHORT_BYTES: usize = 64 << 10;

/// The waiting messages, and their way out.
pub(crate) struct Lane {
    store: StoreId,
    pub(crate) queue: SendQueue,
    context: Arc<TransportContext>,
    /// That of the current connection, if it is one of frames.
    outlet: Mutex<Option<Arc<Outlet>>>,
    /// Tells the task that a write was left unfinished.
    unfinished: Notify,
}

/// Takes the outlet away from a lane when its connection ends, also when the task is cancelled.
struct Connected<'a>(&'a Lane);

impl Drop for Connected<'_> {
    fn drop(&mut self) {
        *self.0.outlet.lock() = None;
    }
}

impl Lane {
    pub(crate) fn new(store: StoreId, context: Arc<TransportContext>) -> Self {
        let queue = SendQueue::new(&context.config);
        Self { store, queue, context, outlet: Mutex::default(), unfinished: Notify::new() }
    }

    /// Whether the lane has a connection of frames.
    pub(crate) fn is_open(&self) -> bool {
        self.outlet.lock().is_some()
    }

    /// Pushes out what was queued; called once a round. What is short leaves on the calling thread, if the connection
    /// takes it without a wait: to wake another for it would cost more than to write it.
    pub(crate) fn flush(&self) {
        if self.queue.has_news() && !self.send_now() {
            self.queue.wake();
        }
    }

    /// False when the task is to send it.
    fn send_now(&self) -> bool {
        let Some(outlet) = self.outlet.lock().clone() else { return false };
        let sent = outlet.with(|out| {
            // Taken while the outlet is held: the task would overtake it otherwise.
            let messages = if out.is_sending() { None } else { self.queue.take_short(SHORT_BYTES) }?;
            let has_frame = self.put_frame(out, &messages);
            let is_finished = if has_frame { out.write_now() } else { true };
            if !is_finished {
                self.unfinished.notify_one();
            }
            Some(messages)
        });
        sent.as_deref().map(|messages| self.count(messages)).is_some()
    }

    /// Writes the waiting signals and these messages. False when there is nothing to write.
    fn put_frame(&self, out: &mut Outgoing, messages: &[RegionMessage]) -> bool {
        // A liveness heartbeat may have been queued before the store told its features.
        let signals = self.queue.take_signals().filter(|_| self.context.may_take_liveness(self.store));
        if signals.is_none() && messages.is_empty() {
            return false;
        }
        let packs = !messages.is_empty() && self.context.understands(self.store, wire::PACKED);
        if signals.is_some() || !packs {
            out.put_message(|content| {
                signals.iter().for_each(|signals| signals.encode_raw(content));
                wire::encode_batch(if packs { &[] } else { messages }, content);
            });
        }
        if packs {
            out.put_packed(|content| packed::encode(messages, content));
        }
        true
    }

    /// Sends the queued messages until the connection ends.
    pub(crate) async fn send_on(&self, mut frames: Frames) -> DialError {
        let outlet = frames.outlet();
        *self.outlet.lock() = Some(Arc::clone(&outlet));
        let _connected = Connected(self);
        loop {
            tokio::select! {
                () = self.queue.not_empty() => {
                    let messages = outlet.with(|out| {
                        let messages = self.queue.take_frame();
                        self.put_frame(out, &messages);
                        messages
                    });
                    self.count(&messages);
                }
                () = self.unfinished.notified() => {}
                // Nothing more is expected, but for the connection's end.
                next = frames.next::<Welcome>() => match next {
                    Ok(Some(_)) => {}
                    Ok(None) => return DialError::Closed,
                    Err(status) => return DialError::Ended(status),
                },
            }
            if let Err(status) = frames.flush().await {
                return DialError::Ended(status);
            }
        }
    }

    /// Counts the messages of a frame as sent.
    pub(crate) fn count(&self, messages: &[RegionMessage]) {
        if messages.is_empty() {
            return;
        }
        self.context.metrics.frame_messages.observe(messages.len() as f64);
        for message in messages {
            self.context.metrics.count_sent(message);
        }
    }

    /// Counts messages as dropped.
    pub(crate) fn lose(&self, messages: &[RegionMessage]) {
        for message in messages {
            self.context.metrics.count_dropped(message, "unreachable");
        }
    }

    /// Drops the waiting messages.
    pub(crate) fn clear(&self) {
        self.lose(&self.queue.clear());
    }
}
