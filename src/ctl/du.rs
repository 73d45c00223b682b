//! `raftyard ctl du`: the space by prefix, and the parts of each data directory.

use std::ffi::OsStr;
use std::time::Duration;

use overview::collection::{Barrier, GcState, Owner};
use overview::usage::{Amount, PrefixUsage, StoreUsage, Usage};
use serde_json::json;
use types::{ClusterKind, Timestamp};

use super::keys::Notation;
use super::output::{Output, bytes, duration, left, right, table};
use super::{AdminClient, CtlArgs, CtlError};
use crate::hints::hint;

/// How long an exact count is waited for, without `--timeout`.
const EXACT_TIMEOUT: Duration = Duration::from_secs(24 * 3600);

/// Shows the space below a prefix.
pub async fn run(
    args: &CtlArgs,
    cluster: &AdminClient,
    output: Output,
    prefix: Option<&OsStr>,
    is_exact: bool,
) -> Result<(), CtlError> {
    let prefix = output.stored_key(output.keys.parse_argument(prefix.unwrap_or_default())?);
    let timeout = if is_exact && !args.has_timeout { EXACT_TIMEOUT } else { args.timeout() };
    let (usage, gathered) = cluster.usage(&prefix, is_exact, timeout).await?;
    if usage.stores.is_empty() && !usage.missing.is_empty() {
        return Ok(gathered.check()?);
    }
    let mut notes = vec!["SIZE is an estimate for all replicas together, with old versions.".to_owned()];
    if is_exact {
        notes.push("KEYS, LIVE and OLD count one replica, without compression.".to_owned());
    }
    if usage.locks > 0 {
        let remedy = hint("`raftyard ctl kv count` finishes those that are committed");
        notes.push(format!("Writes that still have a lock are not counted: {}. {remedy}.", usage.locks));
    }
    if usage.truncated {
        notes.push(
            "(other keys) has the keys without a further prefix. It may also hide prefixes: a PREFIX narrows the search."
                .to_owned(),
        );
    }
    notes.extend(cluster.gc_state().await.ok().and_then(retention));
    let mut answer = json!(usage);
    answer["exact"] = usage.is_exact(&prefix).into();
    let mut parts = vec![prefixes(&usage, output, is_exact)];
    if !usage.quotas.is_empty() {
        // The table has the flags of `ctl quota`, which takes escapes.
        let keys = if output.keys == Notation::Hex { Notation::Hex } else { Notation::Escaped };
        parts.push(super::auth::quota_table(&usage.quotas, keys));
        notes.push("USED and QUOTA count one replica. Near its quota, USED has only the old versions that the GC safe point keeps.".to_owned());
    }
    parts.extend([stores(&usage.stores), notes.join("\n")]);
    output.show(&answer, || parts.join("\n\n"))?;
    for store in &usage.missing {
        eprintln!("warning: the figures lack store {}", store.store_id);
    }
    if is_exact && !usage.is_exact(&prefix) {
        eprintln!("warning: the count is not exact, because regions have changed or have no leader: run it again");
    }
    Ok(gathered.check()?)
}

/// What keeps old versions; `None` in a cluster without versions.
pub fn retention(state: GcState) -> Option<String> {
    if ClusterKind::from_name(&state.kind) != Some(ClusterKind::TXN) {
        return None;
    }
    let present_ms = Timestamp(state.present).physical_ms();
    let age = |at: u64| duration(Duration::from_secs(present_ms.saturating_sub(Timestamp(at).physical_ms()) / 1000));
    let mut text = "Old versions stay for at least gc.life-time.".to_owned();
    if state.gc_safe_point > 0 {
        text += &format!(" The GC safe point is {} old.", age(state.gc_safe_point));
    }
    if state.history_point.is_some() {
        text += "\nThe etcd port keeps its history until one of its clients compacts it.";
    }
    // A store sets its barrier long before that keeps anything.
    let point = state.txn_safe_point;
    let matters = |barrier: &Barrier| !matches!(barrier.owner(), Owner::Store(_)) || barrier.holds(point);
    if let Some(oldest) = state.barriers().into_iter().filter(matters).min_by_key(|barrier| barrier.safe_point) {
        let owner = match oldest.owner() {
            Owner::Hold(name) => format!("The hold {name:?}"),
            Owner::Backup => "A running backup or export".to_owned(),
            Owner::Store(store) => format!("A long transaction at store {store}"),
            Owner::Other => format!("The barrier {:?}", oldest.name),
        };
        text += &format!("\n{owner} holds the versions of the last {}.", age(oldest.safe_point));
    }
    Some(text)
}

/// A prefix as the next `du` takes it, with `etcd` for the flag `--etcd`. A table has its name beside it.
fn name(row: &PrefixUsage, output: Output) -> String {
    let stored = &row.prefix.0[..];
    let root = output.stored_key(::bytes::Bytes::new());
    let shown = output.keys.show(stored.strip_prefix(&root[..]).unwrap_or(stored));
    if output.keys != Notation::Hex && txn::TableKey::of(stored).is_some() {
        format!("{shown} ({})", row.name)
    } else if output.keys != Notation::Hex && !output.is_etcd && stored.starts_with(rights::ETCD_KEYS) {
        row.name.clone()
    } else {
        shown
    }
}

fn prefixes(usage: &Usage, output: Output, is_exact: bool) -> String {
    let mut rows: Vec<(String, Amount)> = usage.prefixes.iter().map(|row| (name(row, output), row.amount)).collect();
    let deleted = Amount { bytes: usage.deleted_bytes, ..Amount::default() };
    for (name, amount) in [("(other keys)", usage.other), ("(deleted keys, rounding)", deleted)] {
        if amount != Amount::default() {
            rows.push((name.to_owned(), amount));
        }
    }
    let mut total = Amount::default();
    rows.iter().for_each(|(_, amount)| total += *amount);
    rows.push(("(total)".to_owned(), total));
    if !is_exact {
        return table(rows.iter().map(|(name, amount)| [right("size", bytes(amount.bytes)), left("prefix", name)]), "");
    }
    let row = |(name, amount): &(String, Amount)| {
        [
            right("size", bytes(amount.bytes)),
            right("keys", amount.keys),
            right("live", bytes(amount.live_bytes)),
            right("old", bytes(amount.old_bytes)),
            left("prefix", name),
        ]
    };
    table(rows.iter().map(row), "")
}

fn stores(stores: &[StoreUsage]) -> String {
    let row = |store: &StoreUsage| {
        [
            right("store", store.store_id),
            right("data", bytes(store.data_bytes)),
            right("garbage", bytes(store.garbage_bytes)),
            right("raft log", bytes(store.log_bytes)),
            right("snapshots", bytes(store.snapshot_bytes)),
            right("preallocated", bytes(store.preallocated_bytes)),
            right("reserve", bytes(store.reserve_bytes)),
            right("directory", bytes(store.directory_bytes)),
        ]
    };
    table(stores.iter().map(row), "the cluster has no store")
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn the_oldest_barrier_is_named() {
        let barriers = json!([{"service_id": "young", "safe_point": 9}, {"service_id": "backup", "safe_point": 5}]);
        let state = json!({"kind": "txn", "history_point": 1, "service_gc_safe_points": barriers});
        let text = retention(serde_json::from_value(state).unwrap()).unwrap();
        assert!(text.contains("\"backup\" holds") && text.contains("etcd port"), "{text}");
        let named = |name: &str| {
            let state = json!({"kind": "txn", "service_gc_safe_points": [{"service_id": name, "safe_point": 5}]});
            retention(serde_json::from_value(state).unwrap()).unwrap()
        };
        assert!(named("raftyard-hold-backup-once/7").contains("The hold \"backup-once/7\" holds"));
        assert!(!named("raftyard-store-3-4715").contains("holds"));
        assert_eq!(retention(GcState { kind: "raw".to_owned(), ..GcState::default() }), None);
    }
}
