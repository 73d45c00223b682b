//! `raftyard ctl locks`: the locks of old transactions, and their waiters. The command changes no lock, and wakes no
//! region.

use std::time::Duration;

use bytes::Bytes;
use proto::kvrpcpb::Op;
use serde_json::{Value, json};
use tokio::runtime::Handle;
use txn::HeldLock;
use types::ClusterKind;
use types::range::HexKey;

use super::args::{CtlArgs, LocksArgs};
use super::data::connect;
use super::error::CtlError;
use super::keys::Notation;
use super::output::{Output, duration, left, list, right, table};
use crate::waiting::Waiting;

/// Lists locks by key.
pub async fn run(args: &CtlArgs, kind: ClusterKind, output: Output, wanted: &LocksArgs) -> Result<(), CtlError> {
    let range = wanted.range.parse(output.keys)?;
    let limit = wanted.limit as usize;
    let mut locks = match kind {
        ClusterKind::TXN => {
            let client = client::layer::transactions(connect(args, args.timeout()).await?).with_timeout(args.timeout());
            let _waiting = Waiting::begin(&Handle::current(), "the leaders of the regions");
            // One more than is shown tells whether there are more.
            client.locks(range, wanted.older_than, limit + 1).await?
        }
        // A question to the stores would decide the kind (T21).
        ClusterKind::Open => Vec::new(),
        other => return Err(CtlError::NoTransactions(other)),
    };
    let next: Option<Bytes> = locks.get(limit).map(|held| held.lock.key.clone());
    locks.truncate(limit);
    let answer = json!({
        "count": locks.len(),
        "locks": locks.iter().map(to_json).collect::<Vec<_>>(),
        "next": next.as_ref().map(|key| json!({ "from": HexKey(key).to_string() })),
    });
    output.show(&answer, || {
        let shown = rows(&locks, output.keys, wanted.older_than);
        next.map_or_else(|| shown.clone(), |key| format!("{shown}\n{}", output.keys.go_on("from", &key)))
    })
}

fn to_json(held: &HeldLock) -> Value {
    let HeldLock { lock, age, waiters } = held;
    json!({
        "key": HexKey(&lock.key).to_string(),
        "primary": HexKey(&lock.primary_lock).to_string(),
        "start_ts": lock.lock_version,
        "age_ms": age.as_millis() as u64,
        "ttl_ms": lock.lock_ttl,
        "kind": kind(held),
        "is_async": lock.use_async_commit,
        "waiters": waiters.iter().map(|waiter| waiter.get()).collect::<Vec<_>>(),
    })
}

fn rows(locks: &[HeldLock], keys: Notation, older_than: Duration) -> String {
    let row = |held: &HeldLock| {
        [
            left("key", keys.show(&held.lock.key)),
            left("kind", kind(held)),
            right("transaction", held.lock.lock_version),
            right("age", duration(held.age)),
            right("ttl", duration(Duration::from_millis(held.lock.lock_ttl))),
            left("primary", keys.show(&held.lock.primary_lock)),
            left("waiters", list(held.waiters.iter().map(ToString::to_string))),
        ]
    };
    table(locks.iter().map(row), &format!("no lock is older than {}", duration(older_than)))
}

fn kind(held: &HeldLock) -> &'static str {
    match held.lock.lock_type() {
        Op::Put | Op::Insert => "put",
        Op::Del => "delete",
        Op::PessimisticLock => "pessimistic",
        _ => "lock",
    }
}
