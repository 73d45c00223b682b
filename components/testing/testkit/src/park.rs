//! Futures that their owner stops polling, and keeps.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

/// Polls a future at most `polls` times, each time after a wake-up. True if it has ended. A test raises `polls` from 1
/// until then, and so parks the future at each of its waits.
pub async fn ends_within<F: Future + ?Sized>(polls: usize, mut future: Pin<&mut F>) -> bool {
    let mut done = 0;
    poll_fn(|context| {
        done += 1;
        let has_ended = future.as_mut().poll(context).is_ready();
        if has_ended || done >= polls { Poll::Ready(has_ended) } else { Poll::Pending }
    })
    .await
}
