//! Holds that no longer move, and watches that stand still.

use types::remedy::Condition;
use types::{ClusterRole, Remedy, StoreId};

use super::{Kind, NAMED, Problem, count, steps, time};
use crate::poll::Poll;
use crate::watches::HoldRow;

/// A log backup that follows the cluster has a hold with this beginning, and moves it every few seconds.
const FOLLOWER: &str = "backup/";
const FOLLOWER_SECONDS: u64 = 60;
/// A log backup that runs from time to time has a hold with this beginning.
const PERIODIC: &str = "backup-once/";
/// The hold of a running watch may lie so far behind the watch.
const RENEWAL_SECONDS: u64 = 150;
/// A lock that cannot be pushed stops a watch until the lock expires, as a rule for three seconds.
const STALLED_SECONDS: u64 = 10;

pub(super) fn find(poll: &Poll) -> Vec<Problem> {
    let old_holds = holds(poll).filter_map(|hold| of_hold(poll, hold)).take(NAMED);
    old_holds.chain(stalled(poll)).collect()
}

/// The holds of a replicator have problems of their own.
fn holds(poll: &Poll) -> impl Iterator<Item = &HoldRow> {
    poll.holds.iter().filter(|hold| hold.standby().is_none() && hold.name != ClusterRole::FALLBACK_HOLD)
}

/// A sentence about the holds that are no problem.
pub(super) fn notice(poll: &Poll) -> Option<String> {
    let mut healthy = holds(poll).filter(|hold| of_hold(poll, hold).is_none());
    let HoldRow { name, age_seconds, .. } = healthy.next()?;
    let more = match healthy.count() {
        0 => String::new(),
        more => format!(" `raftyard ctl hold` lists {}.", count(more as u64, "younger hold")),
    };
    Some(format!("The hold {name:?} keeps the old versions of the last {}.{more}", time(*age_seconds)))
}

/// A sentence about the watch that is furthest behind. Its client may be slow, so it is no problem of the cluster.
pub(super) fn lag(poll: &Poll) -> Option<String> {
    let lags = poll.probes.answers.iter().filter_map(|(store, now)| Some((now.watches.as_ref()?.lag_seconds, store)));
    let (seconds, store) = lags.max().filter(|(seconds, _)| *seconds >= STALLED_SECONDS)?;
    Some(format!("A watch at store {store} is {} behind.", time(seconds)))
}

fn of_hold(poll: &Poll, HoldRow { name, age_seconds, left_seconds, .. }: &HoldRow) -> Option<Problem> {
    let life_time = poll.collections().map(|(_, collection)| collection.life_time_seconds).max()?;
    let (kind, limit) = match name {
        _ if name.starts_with(FOLLOWER) => (Kind::BackupBehind, FOLLOWER_SECONDS),
        // Half of the hold's time has passed.
        _ if name.starts_with(PERIODIC) => (Kind::BackupBehind, *left_seconds),
        _ => (Kind::HoldForgotten, life_time.saturating_add(RENEWAL_SECONDS)),
    };
    let age = time(*age_seconds);
    if *left_seconds == 0 {
        let text = format!(
            "A log backup has stopped: it has saved nothing for {age}, and its hold {name:?} has ended. Start the backup \
             again."
        );
        return Some(Problem::new(kind, text, give_up(kind, name, Condition::NotWanted)));
    } else if *age_seconds <= limit {
        return None;
    }
    let left = time(*left_seconds);
    let (state, program) = match kind {
        Kind::BackupBehind => {
            (format!("A log backup has fallen behind or stopped: its hold {name:?} is {age} old"), "the backup")
        }
        _ => (format!("The hold {name:?} is {age} old: its watcher has fallen behind or stopped"), "the watcher"),
    };
    let text = format!("{state}. Old versions fill the disks until the hold expires in {left}. Start {program} again.");
    Some(Problem::new(kind, text, give_up(kind, name, Condition::NotWanted)))
}

/// The removal of a hold, whose owner cannot go on after that. No step starts the owner, so the kind's page follows.
pub(super) fn give_up(kind: Kind, hold: &str, only_if: Condition) -> Vec<Remedy> {
    steps::remove_hold(hold, only_if).into_iter().flat_map(|step| [step, Remedy::inspect(kind.page())]).collect()
}

fn stalled(poll: &Poll) -> impl Iterator<Item = Problem> {
    poll.probes.answers.iter().filter_map(|(&StoreId(store), now)| {
        let watch = now.watches.as_ref()?.stalled.first().filter(|watch| watch.seconds >= STALLED_SECONDS)?;
        let text = format!("A watch at store {store} has been stuck for {}: {}.", time(watch.seconds), watch.reason);
        Some(Problem::of_store(Kind::WatchStalled, StoreId(store), text, steps::reach_all(poll)))
    })
}
