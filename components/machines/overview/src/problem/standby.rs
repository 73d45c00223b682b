//! The role of a standby, and its lag as both clusters know it (M15).

use types::Remedy;
use types::remedy::Condition;

use super::watches::give_up;
use super::{Kind, NAMED, Problem, time};
use crate::collection::Standby;
use crate::poll::Poll;
use crate::watches::HoldRow;

/// A failover would lose the writes of so long.
const MAX_LAG_SECONDS: u64 = 60;
/// A replicator reports each second.
const SILENT_SECONDS: u64 = 10;

pub(super) fn find(poll: &Poll) -> Vec<Problem> {
    sentences(poll).filter_map(Result::err).map(|problem| *problem).collect()
}

pub(super) fn notices(poll: &Poll) -> Vec<String> {
    sentences(poll).filter_map(Result::ok).collect()
}

/// An error is a problem.
fn sentences(poll: &Poll) -> impl Iterator<Item = Result<String, Box<Problem>>> {
    let of_standbys = poll.holds.iter().filter(|_| poll.standby.is_none()).filter_map(of_hold);
    let has_full_disk = poll.probes.answers.values().any(|answer| answer.disk_full);
    poll.standby.map(|standby| of_standby(standby, has_full_disk)).into_iter().chain(of_standbys.take(NAMED))
}

fn of_standby(standby: Standby, has_full_disk: bool) -> Result<String, Box<Problem>> {
    let Standby { lag_seconds, silent_seconds, is_consistent } = standby;
    let state = match lag_seconds {
        None if is_consistent => {
            let text = "This cluster is a standby without a primary, and takes no writes. If a switchover has stopped, \
                repeat it at the other cluster. `raftyard ctl standby create ADDRESS --replace` gives it a primary.";
            let failover = Remedy::run_irreversible("standby failover", Condition::PrimaryLost);
            return Err(behind(text.to_owned(), [failover, Remedy::inspect(Kind::StandbyBehind.page())]));
        }
        None => "This cluster is a standby whose full sync has not ended, so it cannot take over yet.".to_owned(),
        Some(lag) if !is_consistent => {
            format!("This cluster is a standby, and is not consistent: a failover would go back by {}.", time(lag))
        }
        Some(lag) if lag > MAX_LAG_SECONDS => format!("This cluster is a standby, and is {} behind.", time(lag)),
        Some(lag) => return Ok(format!("This cluster is a standby, and takes no writes. It is {} behind.", time(lag))),
    };
    let text = if silent_seconds > SILENT_SECONDS {
        let silence = time(silent_seconds);
        format!(
            "{state} No replicator has worked for {silence}: start `raftyard ctl standby replicate`, or read its log."
        )
    } else if has_full_disk {
        format!("{state} Its disks are full: make space here, or delete the newest keys at the primary.")
    } else {
        format!("{state} If the replicator runs, wait for it, or check its log and the link to the primary.")
    };
    Err(behind(text, []))
}

fn behind(text: String, steps: impl IntoIterator<Item = Remedy>) -> Box<Problem> {
    Box::new(Problem::new(Kind::StandbyBehind, text, steps))
}

fn of_hold(hold: &HoldRow) -> Option<Result<String, Box<Problem>>> {
    let (cluster, lag, name) = (hold.standby()?, time(hold.age_seconds), &hold.name);
    let state = format!("The standby, cluster {cluster}, is {lag} behind.");
    let (next, only_if) = match hold.left_seconds {
        0 => {
            let next = "Its hold has ended, so it may need a new full sync: start its replicator, and read its log.";
            (next.to_owned(), Condition::LostForGood)
        }
        left if hold.age_seconds > MAX_LAG_SECONDS => {
            let left = time(left);
            let next =
                format!("Old versions fill the disks here for up to {left}. Run `raftyard ctl health` at the standby.");
            (next, Condition::NotWanted)
        }
        _ => return Some(Ok(state)),
    };
    Some(Err(behind(format!("{state} {next}"), give_up(Kind::StandbyBehind, name, only_if))))
}
