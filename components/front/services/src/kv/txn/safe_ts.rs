//! Serves `GetStoreSafeTS`: the timestamp that a store proposes for stale reads. Unlike in TiKV, it is just a recent
//! timestamp of the TSO. A replica that lags behind a read's timestamp first catches up with its leader, so any replica
//! can serve any timestamp that the TSO has reached (V13).

use std::time::Duration;

use types::{ClusterKind, Timestamp};

use crate::kv::evaluate::Evaluator;

/// The greatest age of that timestamp, and also the longest wait for a new one. client-go asks every two seconds.
const MAX_AGE: Duration = Duration::from_secs(1);

/// Returns the answer to `GetStoreSafeTS`. It is zero if the cluster has no transactions or the TSO does not answer.
/// client-go then keeps its last value.
pub(in crate::kv) async fn safe_ts(evaluator: &Evaluator) -> Timestamp {
    let Some(transactions) = &evaluator.transactions else { return Timestamp::ZERO };
    if evaluator.store().kind() != ClusterKind::TXN {
        return Timestamp::ZERO;
    }
    let snapshot = transactions.client().with_timeout(MAX_AGE).stale_snapshot(MAX_AGE).await;
    snapshot.map_or(Timestamp::ZERO, |snapshot| snapshot.timestamp())
}
