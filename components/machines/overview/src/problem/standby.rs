//! The role of a standby, and its lag and its faults as both clusters know them (M15, M20).

use types::remedy::Condition;
use types::{ClusterId, Remedy, StandbyFault};

use super::watches::give_up;
use super::{Kind, NAMED, Problem, time};
use crate::collection::Standby;
use crate::poll::Poll;
use crate::watches::HoldRow;

/// The largest lag that is no problem. A failover loses the writes of the lag.
const MAX_LAG_SECONDS: u64 = 60;
/// A replicator or a switchover reports each second. After this time without a report, none is at work.
const SILENT_SECONDS: u64 = 10;

pub(super) fn find(poll: &Poll) -> Vec<Problem> {
    match poll.standby {
        Some(standby) => unfit(standby).into_iter().chain(behind(standby, poll)).collect(),
        None => standbys(poll).flat_map(|(id, hold)| [unfit_at(id, hold), behind_at(id, hold)]).flatten().collect(),
    }
}

pub(super) fn notices(poll: &Poll) -> Vec<String> {
    let Some(standby) = poll.standby else {
        let following = standbys(poll).filter(|(_, hold)| is_near(hold));
        return following
            .map(|(id, hold)| format!("The standby, cluster {id}, is {} behind.", time(hold.age_seconds)))
            .collect();
    };
    let lag = standby.lag_seconds.filter(|_| lag_of(standby).is_none());
    Vec::from_iter(
        lag.map(|lag| format!("This cluster is a standby, and takes no writes. It is {} behind.", time(lag))),
    )
}

/// Returns the standbys of this cluster, each by its id and with its hold.
fn standbys(poll: &Poll) -> impl Iterator<Item = (&str, &HoldRow)> {
    poll.holds.iter().filter_map(|hold| Some((hold.standby()?, hold))).take(NAMED)
}

fn is_silent(standby: Standby) -> bool {
    standby.silent_seconds > SILENT_SECONDS
}

/// Returns the fault of this standby. A switchover that still reports is none.
fn fault_of(standby: Standby) -> Option<StandbyFault> {
    standby.fault.filter(|fault| *fault != StandbyFault::Switching || is_silent(standby))
}

fn unfit(standby: Standby) -> Option<Problem> {
    let fault = fault_of(standby)?;
    let fence =
        fault.remedy_at_primary().map_or("", |_| " To keep it, first run `raftyard ctl standby fence` at the primary.");
    let text = format!("This cluster is a standby, and is not fit to take over: {fault}.{fence}");
    let mut steps = fault.remedies();
    steps.extend(last_resort(standby, fault));
    steps.sort_by_key(Remedy::is_passive);
    Some(Problem::new(Kind::StandbyUnfit, text, steps))
}

/// Returns the failover for a fault that was found beside a whole primary. That primary may have been lost since then,
/// and no replicator runs that could tell.
fn last_resort(standby: Standby, fault: StandbyFault) -> Option<Remedy> {
    let failover = match fault {
        StandbyFault::StandbyRecovered => {
            Remedy::run_irreversible("standby failover --partial", Condition::LostForGood)
        }
        StandbyFault::NeedsFullSync | StandbyFault::HoldRemoved | StandbyFault::Other => {
            Remedy::run_irreversible("standby failover", Condition::LostForGood)
        }
        _ => return None,
    };
    standby.lag_seconds.map(|_| failover)
}

/// Returns a sentence about the lag of a standby that follows a primary, or `None` if its checkpoint is recent.
fn lag_of(Standby { lag_seconds, is_consistent, .. }: Standby) -> Option<String> {
    let Some(lag) = lag_seconds else {
        return Some("This cluster is a standby whose full sync has not ended, so it cannot take over yet.".to_owned());
    };
    if !is_consistent {
        return Some(format!(
            "This cluster is a standby, and is not consistent: a failover would go back by {}.",
            time(lag)
        ));
    }
    (lag > MAX_LAG_SECONDS).then(|| format!("This cluster is a standby, and is {} behind.", time(lag)))
}

fn behind(standby: Standby, poll: &Poll) -> Option<Problem> {
    let fault = fault_of(standby);
    // The lag is then a result of the fault, and a replicator that was started would only end again.
    if fault.is_some_and(|fault| !fault.lets_keys_pass()) {
        return None;
    }
    // A failover is refused without a checkpoint, and while it would open all keys.
    let is_without_primary = standby.lag_seconds.is_none() && standby.is_consistent;
    let may_fail_over = is_without_primary || standby.lag_seconds.is_some() && fault != Some(StandbyFault::RightsOff);
    // A fenced primary and its standby are both no primary. If each took over for that reason, there would be two. So
    // the fenced one gives way. It follows no primary, or a stopped switchover has left it the other one's hold.
    let was_primary = is_without_primary || standbys(poll).next().is_some();
    let only_if = if was_primary { Condition::LostForGood } else { Condition::PrimaryLost };
    // A command may be at work until the standby is silent, and a switchover is about to make another primary.
    let failover = (may_fail_over && is_silent(standby)).then(|| Remedy::run_irreversible("standby failover", only_if));
    let page = Remedy::inspect(Kind::StandbyBehind.page());
    if is_without_primary {
        let text = "This cluster is a standby without a primary, and takes no writes. If it has been fenced, \
            run `raftyard ctl health` at the other cluster. `raftyard ctl standby create ADDRESS --replace` gives it a primary.";
        return Some(Problem::new(Kind::StandbyBehind, text.to_owned(), failover.into_iter().chain([page])));
    }
    let state = lag_of(standby)?;
    let (cause, steps) = if is_silent(standby) {
        let steps = [Remedy::StartReplicator, Remedy::RepairSiteLink].into_iter().chain(finish(poll)).chain(failover);
        (format!("No replicator has worked for {}.", time(standby.silent_seconds)), steps.collect())
    } else if poll.probes.answers.values().any(|answer| answer.disk_full) {
        ("Its disks are full: make space here, or delete the newest keys at the primary.".to_owned(), Vec::new())
    } else {
        ("If the replicator runs, wait for it, or check its log and the link to the primary.".to_owned(), Vec::new())
    };
    Some(Problem::new(Kind::StandbyBehind, format!("{state} {cause}"), steps))
}

/// Returns the end of an upgrade that waits only for the command. A replicator stops at a primary of a higher level,
/// and a standby of a lower level may be unable to store that fault.
fn finish(poll: &Poll) -> Option<Remedy> {
    let upgrade = poll.upgrade.as_ref().filter(|upgrade| upgrade.level < upgrade.newest_level)?;
    let is_ready = upgrade.stores.iter().all(|store| store.program_level >= Some(upgrade.newest_level));
    is_ready.then(|| Remedy::run_irreversible("upgrade finish", Condition::NotWanted))
}

/// Returns a primary's problem about the fault of its standby `id`.
fn unfit_at(id: &str, hold: &HoldRow) -> Option<Problem> {
    let fault = hold.standby_fault?;
    let cluster = ClusterId(id.parse().ok()?);
    // This cluster is a primary, and answers. So no step is listed that assumes its loss.
    let at_standby =
        fault.remedies().into_iter().filter(|step| step.condition().is_none_or(|it| it == Condition::NotWanted));
    let steps = fault.remedy_at_primary().into_iter().chain(at_standby.map(|step| step.at(cluster)));
    Some(Problem::new(
        Kind::StandbyUnfit,
        format!("The standby, cluster {id}, is not fit to take over: {fault}."),
        steps,
    ))
}

fn is_near(hold: &HoldRow) -> bool {
    hold.left_seconds > 0 && hold.age_seconds <= MAX_LAG_SECONDS
}

/// Returns a primary's problem about the lag of its standby `id`.
fn behind_at(id: &str, hold: &HoldRow) -> Option<Problem> {
    if is_near(hold) {
        return None;
    }
    let (next, only_if) = match hold.left_seconds {
        0 => ("Its hold has ended, so it may need a new full sync.".to_owned(), Condition::LostForGood),
        left => (format!("Old versions fill the disks here for up to {}.", time(left)), Condition::NotWanted),
    };
    let lag = time(hold.age_seconds);
    let text = format!("The standby, cluster {id}, is {lag} behind. {next} Run `raftyard ctl health` at the standby.");
    Some(Problem::new(Kind::StandbyBehind, text, give_up(Kind::StandbyBehind, &hold.name, only_if)))
}
