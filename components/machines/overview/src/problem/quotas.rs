//! Prefixes at the end of their quotas (J21).

use std::time::Duration;

use rights::{NamedPrefix, QuotaUsage};
use types::remedy::Remedy;
use types::units::Size;

use super::{Kind, NAMED, Problem, capital, steps, time};
use crate::poll::Poll;

/// The GC safe point passes a write within so many life times, unless something holds it back. The next measurement
/// and the change of the policy get these seconds more.
const LIFE_TIMES: u64 = 3;
const SLACK_SECONDS: u64 = 30;

pub(super) fn find(poll: &Poll) -> impl Iterator<Item = Problem> {
    // A former leader may still tell its last measurement.
    let told = poll.probes.answers.values().filter(|now| !now.quotas.is_empty()).max_by_key(|now| now.policy_revision);
    told.into_iter().flat_map(|now| &now.quotas).take(NAMED).map(|usage| problem(poll, usage))
}

fn problem(poll: &Poll, usage: &QuotaUsage) -> Problem {
    let QuotaUsage { prefix, quota, used_bytes, waiting_bytes } = usage;
    let keys = NamedPrefix(&prefix.0);
    let used = used_bytes.unwrap_or(0);
    let (kind, state) = match quota.is_full {
        true => {
            (Kind::QuotaFull, format!("takes no puts: it has {}, and its quota is {}", Size(used), Size(quota.bytes)))
        }
        false => (Kind::QuotaNearlyFull, format!("has {} of its quota of {}", Size(used), Size(quota.bytes))),
    };
    let mut text = format!("{} {state}.", capital(&keys.to_string()));
    let mut remedies = Vec::new();
    if quota.percent(*waiting_bytes) > 0 {
        text += &format!(" Of that, {} are deleted or overwritten values, which count until GC.", Size(*waiting_bytes));
        match collection_time(poll) {
            Ok(within) if quota.is_full && !quota.is_full_at(used.saturating_sub(*waiting_bytes)) => {
                remedies.push(Remedy::wait("GC, counted in KiB", waiting_bytes.div_ceil(1 << 10), within));
            }
            Ok(_) => {}
            Err(obstacle) => {
                text += &format!(" {obstacle}");
                remedies.extend(steps::remove_holds(poll));
            }
        }
    }
    // A standby takes no deletes, and gets its quotas from its primary.
    if poll.standby.is_none() {
        remedies.push(keys.set_quota(&larger_size(quota.bytes, used)));
        remedies.extend(keys.delete_keys());
    }
    Problem::new(kind, text, remedies)
}

/// The time within which GC passes the present writes, or a sentence on why it may not.
fn collection_time(poll: &Poll) -> Result<Duration, String> {
    let walkers = poll.collections().filter(|(_, collection)| collection.walks);
    let life_time = walkers.map(|(_, collection)| collection.life_time_seconds).max();
    let life_time = life_time.ok_or("gc.walks is off, so an application must advance the GC safe point.")?;
    let seconds = life_time.saturating_mul(LIFE_TIMES).saturating_add(SLACK_SECONDS);
    match poll.safe_points().and_then(|points| points.age_seconds) {
        Some(age) if age > seconds => {
            Err(format!("The GC safe point is {} old, and `raftyard ctl du` names what holds it back.", time(age)))
        }
        _ => Ok(Duration::from_secs(seconds)),
    }
}

/// The least multiple of a quota of which `used` is less than 80 %, as an argument of `ctl`.
fn larger_size(quota: u64, used: u64) -> String {
    let factor = used.saturating_add(used / 4) / quota.max(1) + 1;
    let bytes = quota.saturating_mul(factor.max(2));
    let units = [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")];
    let unit = units.into_iter().find(|(bits, _)| bytes.trailing_zeros() >= *bits);
    unit.map_or_else(|| bytes.to_string(), |(bits, name)| format!("{}{name}", bytes >> bits))
}
