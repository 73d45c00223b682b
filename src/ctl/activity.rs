//! `raftyard ctl slow` and `top --by`: why requests were slow, and who causes the load.

use std::cmp::Reverse;
use std::time::Duration;

use clap::ValueEnum;
use client::admin::{AdminClient, Gathered, Watch};
use overview::activity::{Missing, Slow, SlowRequest, Top, TopRow};
use rights::Holding;
use runtime::clock::{SystemWallClock, WallClock};
use serde_json::json;
use types::range::HexKey;

use super::error::CtlError;
use super::keys::Notation;
use super::output::{Output, bytes, duration, left, right, table};

/// What the load is summed by.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Grouping {
    /// The user, name and IP address of the sender.
    Client,
    /// The table, or the key up to its first slash or colon.
    Prefix,
    /// The first key of each request, or the key of its conflict.
    Key,
}

/// Shows the newest slow requests of all stores.
pub async fn slow(cluster: &AdminClient, output: Output, limit: usize) -> Result<(), CtlError> {
    let mut gathered = gather(cluster, "/slow").await?;
    let slow = gathered.slow(limit);
    if !gathered.answers.is_empty() {
        output.show(&json!(slow), || slow_table(&slow, SystemWallClock.unix_ms()) + &missing(&slow.missing))?;
    }
    Ok(gathered.check()?)
}

/// Shows the load of the last seconds below a prefix, once.
pub async fn top(
    cluster: &AdminClient,
    output: Output,
    by: Grouping,
    prefix: &[u8],
    limit: usize,
) -> Result<(), CtlError> {
    let mut gathered = gather(cluster, &format!("/top?prefix={}", HexKey(prefix))).await?;
    let top = gathered.top(limit);
    let (column, rows) = match by {
        Grouping::Client => ("client", &top.clients),
        Grouping::Prefix => ("prefix", &top.prefixes),
        Grouping::Key => ("key", &top.keys),
    };
    if !gathered.answers.is_empty() {
        let holdings = if matches!(by, Grouping::Client) { &top.holdings[..] } else { &[] };
        let answer = json!({
            "period_ms": top.period_ms, "total": top.total, "rows": rows, "holdings": holdings, "missing": top.missing,
        });
        output
            .show(&answer, || top_table(&top, column, rows, output.keys) + &held(holdings) + &missing(&top.missing))?;
    }
    Ok(gathered.check()?)
}

async fn gather(cluster: &AdminClient, path: &str) -> Result<Gathered, CtlError> {
    let watch = Watch::new(cluster, Vec::new);
    let mut gathered = watch.ask_stores(path).await;
    if gathered.is_empty() {
        // A poll finds the stores without the coordinator, whose silence may be the cause of the slow requests.
        watch.overview().await;
        gathered = watch.ask_stores(path).await;
    }
    if gathered.is_empty() {
        cluster.stores().await?;
        crate::hints::tell("no store is known: see `raftyard ctl health`");
    }
    Ok(gathered)
}

fn held(holdings: &[Holding]) -> String {
    let row = |Holding { user, what, held, share }: &Holding| {
        [right("held", held), right("may hold", share), left("what", what), left("user", user)]
    };
    if holdings.is_empty() {
        return String::new();
    }
    format!("\n\nat the server where the user holds most:\n\n{}", table(holdings.iter().map(row), ""))
}

fn missing(stores: &[Missing]) -> String {
    Vec::from_iter(stores.iter().map(|store| format!("\nwithout store {}: {}", store.store_id, store.cause))).concat()
}

fn slow_table(slow: &Slow, now_ms: u64) -> String {
    let row = |slow: &SlowRequest| {
        let mut phases = Vec::from_iter(slow.phases.iter().filter(|(_, ms)| **ms > 0));
        phases.sort_by_key(|(_, ms)| Reverse(**ms));
        let blocked = slow.blocked_at.iter().map(|key| format!("blocked at {key}"));
        [
            right("ago", duration(Duration::from_millis(now_ms.saturating_sub(slow.unix_ms)))),
            right("store", slow.store_id.unwrap_or_default()),
            left("request", &slow.request),
            right("ms", slow.total_ms),
            left("phases", Vec::from_iter(phases.iter().map(|(name, ms)| format!("{name}={ms}"))).join(" ")),
            right("size", bytes(slow.bytes)),
            left("client", &slow.client),
            left("key", &slow.key),
            left("remark", Vec::from_iter(blocked.chain(slow.error.clone())).join("; ")),
        ]
    };
    let none = match slow.threshold_ms {
        0 => "the slow log is off: start the stores with `log.slow-threshold-ms` above 0".to_owned(),
        ms => format!("no slow request since the stores have started; the threshold is {ms} ms"),
    };
    table(slow.requests.iter().map(row), &none)
}

fn top_table(top: &Top, column: &'static str, rows: &[TopRow], keys: Notation) -> String {
    let row = |TopRow { name, key_hex, load }: &TopRow| {
        let is_hex = keys == Notation::Hex && !key_hex.0.is_empty();
        [
            right("requests", load.requests.round()),
            right("share", format!("{:.0} %", 100.0 * load.requests / top.total.requests.max(1.0))),
            right("bytes", bytes(load.bytes as u64)),
            right("time", format!("{:.0} ms", load.time_ms)),
            right("conflicts", load.conflicts.round()),
            left(column, if is_hex { keys.show(&key_hex.0) } else { name.clone() }),
        ]
    };
    let period = duration(Duration::from_millis(top.period_ms));
    if rows.is_empty() {
        return format!("no request of a client in the last {period}");
    }
    let rows = table(rows.iter().map(row), "");
    format!("requests in the last {period}, estimated from samples: {:.0}\n\n{rows}", top.total.requests)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_phase_comes_first() {
        let phases = [("gate", 0), ("lock", 2), ("replicate", 700)].map(|(name, ms)| (name.to_owned(), ms)).into();
        let requests = vec![SlowRequest { phases, ..SlowRequest::default() }];
        let shown = slow_table(&Slow { requests, ..Slow::default() }, 3000);
        assert!(shown.contains("3 s") && shown.contains("replicate=700 lock=2") && !shown.contains("gate"), "{shown}");
    }

    #[test]
    fn an_error_and_a_log_that_is_off_are_told() {
        let requests = vec![SlowRequest { error: Some("busy".to_owned()), ..SlowRequest::default() }];
        assert!(slow_table(&Slow { requests, ..Slow::default() }, 0).contains("busy"));
        assert!(slow_table(&Slow::default(), 0).contains("is off"));
    }
}
