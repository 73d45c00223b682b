//! Raw keys that expire: stores without the setting, clocks that differ, and expiry that is behind (X5 to X7).

use std::collections::BTreeSet;

use super::{Kind, Problem, agree, count, name};
use crate::answers::Expiry;
use crate::poll::Poll;

/// Keys that wait so long for their deletion are a problem. A region with millions of ends rests for minutes between
/// two passes.
const MAX_LAG_SECONDS: u64 = 600;

/// A smaller offset may come from a late heartbeat.
const MAX_OFFSET_MS: u64 = 2000;

const SETTING: &str = "`storage.enable-ttl = true`";

pub(super) fn find(poll: &Poll) -> Vec<Problem> {
    let mut problems = Vec::new();
    for (store, expiry) in poll.probes.answers.iter().filter_map(|(store, now)| Some((*store, now.expiry.as_ref()?))) {
        let mut add = |kind, text| problems.push(Problem::of_store(kind, store, text, []));
        if expiry.state == Expiry::LEFT_OUT {
            let text =
                format!("Store {store} gets no replica, because the cluster has TTL on: start it with {SETTING}.");
            add(Kind::TtlMissing, text);
        }
        if let Some(offset_ms) = expiry.clock_offset_ms.filter(|ms| ms.unsigned_abs() > MAX_OFFSET_MS) {
            let seconds = offset_ms.unsigned_abs() / 1000;
            let side = if offset_ms > 0 { "ahead of" } else { "behind" };
            let text = format!(
                "The clock of store {store} is {seconds} s {side} the time by which keys expire: set the time on the machines. \
                 Keys may live too long meanwhile."
            );
            add(Kind::ClockDiffers, text);
        }
        if expiry.lag_seconds >= MAX_LAG_SECONDS {
            let minutes = count(expiry.lag_seconds / 60, "minute");
            let advice = match expiry.clock_offset_ms {
                Some(_) => "Reads do not show them, but they take space. Look at its disk, or add a store.",
                None => {
                    "It hears the clock of no other store, so reads still find them. Start or reconnect the others."
                }
            };
            let text = format!("Store {store} has had expired keys to delete for {minutes}. {advice}");
            add(Kind::ExpiryBehind, text);
        }
    }
    problems
}

/// No problem: a script that restarts the stores one by one waits for a healthy cluster after each.
pub(super) fn notice(poll: &Poll) -> Option<String> {
    let missing: BTreeSet<u64> =
        poll.probes.answers.values().filter_map(|now| now.expiry.as_ref()?.waits_for).collect();
    let runs = agree(&missing, "runs", "run");
    (!missing.is_empty()).then(|| format!("TTL is not on until {} {runs} with {SETTING}.", name("store", &missing)))
}
