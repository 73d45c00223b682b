//! Turns the store's callbacks into futures.

use region::RegionStatus;
use store::StoreHandle;
use tokio::sync::oneshot;
use types::{RegionId, RequestError, Responder};

/// Calls `send` with a callback for the store, and waits for the answer that the callback gets.
///
/// # Errors
/// The region's error, or `Undetermined` when the store stops before it answers.
pub async fn ask<T: Send + 'static>(send: impl FnOnce(Responder<Result<T, RequestError>>)) -> Result<T, RequestError> {
    let (sender, receiver) = oneshot::channel();
    // The caller may have dropped the future. The answer is then dropped too.
    send(Responder::new(move |answer| drop(sender.send(answer))));
    receiver.await.expect("a responder answers, when it is dropped at the latest")
}

/// Returns the present status of a region, or `None` if this store has no peer of it.
pub async fn inspect(store: &StoreHandle, region: RegionId) -> Option<RegionStatus> {
    let (sender, receiver) = oneshot::channel();
    store.inspect(region, Responder::new(move |status| drop(sender.send(status))));
    receiver.await.expect("a responder answers, when it is dropped at the latest")
}
