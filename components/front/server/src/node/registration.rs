//! Telling the placement driver of a store that is a member of its cluster already. Reads and writes need no placement driver, so a
//! store that finds none serves all the same, and tells later.

use std::time::Duration;

use client::{PdClient, PdError};
use proto::metapb;
use slog::{Logger, error, info, warn};
use tokio::time::{sleep, timeout};

use super::PD_PAUSE;

/// How long a start waits for the placement driver.
const PATIENCE: Duration = Duration::from_secs(2);

/// Tells the placement driver of the store. False when there was no answer in time.
///
/// # Errors
/// When the placement driver refuses the store, or is another cluster's.
pub(super) async fn register(pd: &PdClient, store: &metapb::Store) -> Result<bool, PdError> {
    match timeout(PATIENCE, pd.put_store(store)).await {
        Ok(Ok(())) => Ok(true),
        Ok(Err(error)) if !error.is_retryable() => Err(error),
        _ => Ok(false),
    }
}

/// Does so for as long as it takes. The store serves all the while, also when it is refused: the answer may come from another cluster.
pub(super) async fn register_later(pd: PdClient, store: metapb::Store, logger: Logger) {
    warn!(logger, "the store serves without a placement driver, and looks for it");
    let mut last_refusal = String::new();
    loop {
        match register(&pd, &store).await {
            Ok(true) => return info!(logger, "the placement driver knows that the store is back"),
            Ok(false) => {}
            Err(refused) if refused.to_string() == last_refusal => {}
            Err(refused) => {
                last_refusal = refused.to_string();
                error!(logger, "the placement driver does not take the store, which serves all the same"; "reason" => %refused);
            }
        }
        sleep(PD_PAUSE).await;
    }
}
