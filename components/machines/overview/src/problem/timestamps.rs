//! Compares a new timestamp with the clocks of the stores. The caller's clock has no say: all callers must get the same
//! verdict.

use types::ClusterKind;

use super::{Kind, Problem, count};
use crate::poll::Poll;

/// Elections and recoveries put timestamps ahead by less than this, and the clocks catch up with that.
const MAX_OFFSET_MS: u64 = 600_000;

pub(super) fn find(poll: &Poll) -> Option<Problem> {
    let (timestamp, clock) = differing(poll)?;
    if timestamp < clock {
        let text = format!(
            "Timestamps are {} behind the clocks of the stores: set the time on the machines of the coordinator and the stores.",
            time(clock - timestamp)
        );
        return Some(Problem::new(Kind::ClockDiffers, text, []));
    }
    (poll.kind != ClusterKind::Raw).then(|| Problem::new(Kind::TimestampsAhead, ahead(timestamp - clock), []))
}

/// A raw cluster does not use its timestamps.
pub(super) fn notice(poll: &Poll) -> Option<String> {
    let (timestamp, clock) = differing(poll)?;
    (poll.kind == ClusterKind::Raw && timestamp > clock).then(|| ahead(timestamp - clock))
}

fn ahead(ms: u64) -> String {
    format!(
        "Timestamps are {} ahead of the clocks of the stores: check the time on all machines. Timestamps never go back, so programs \
         must not take them for the time of day.",
        time(ms)
    )
}

/// The timestamp and the stores' clock in milliseconds, if they differ too much.
fn differing(poll: &Poll) -> Option<(u64, u64)> {
    let timestamp = poll.trial.timestamp_ms?;
    let clock = clock(poll)?;
    (timestamp.abs_diff(clock) > MAX_OFFSET_MS).then_some((timestamp, clock))
}

/// The median of the stores' clocks. Stores of an earlier release tell none: the coordinator's clock at their last
/// report counts then.
fn clock(poll: &Poll) -> Option<u64> {
    let mut clocks: Vec<u64> = poll.probes.answers.values().filter_map(|now| now.unix_ms).collect();
    clocks.sort_unstable();
    let reports = poll.stores.iter().filter(|store| store.store.state_name == "Up");
    let newest = reports.map(|store| store.store.last_heartbeat / 1_000_000).max().filter(|unix_ms| *unix_ms > 0);
    let is_majority = 2 * clocks.len() > poll.probes.answers.len();
    if is_majority { Some(clocks[clocks.len() / 2]) } else { newest }
}

fn time(ms: u64) -> String {
    match ms.saturating_add(30_000) / 60_000 {
        minutes @ ..120 => count(minutes, "minute"),
        minutes @ ..2880 => count((minutes + 30) / 60, "hour"),
        minutes => count((minutes + 720) / 1440, "day"),
    }
}
