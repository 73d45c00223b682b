//! The role of a standby, and its lag as both clusters know it (M15).

use super::{Kind, NAMED, Problem, time};
use crate::collection::Standby;
use crate::poll::Poll;
use crate::watches::HoldRow;

/// A failover would lose the writes of so long.
const MAX_LAG_SECONDS: u64 = 60;
/// A replicator reports each second.
const SILENT_SECONDS: u64 = 10;

pub(super) fn find(poll: &Poll) -> Vec<Problem> {
    let texts = sentences(poll).filter_map(Result::err);
    texts.map(|text| Problem::new(Kind::StandbyBehind, text)).collect()
}

pub(super) fn notices(poll: &Poll) -> Vec<String> {
    sentences(poll).filter_map(Result::ok).collect()
}

/// An error is a problem.
fn sentences(poll: &Poll) -> impl Iterator<Item = Result<String, String>> {
    let of_standbys = poll.holds.iter().filter(|_| poll.standby.is_none()).filter_map(of_hold);
    poll.standby.map(of_standby).into_iter().chain(of_standbys.take(NAMED))
}

fn of_standby(Standby { lag_seconds, silent_seconds, is_consistent }: Standby) -> Result<String, String> {
    let state = match lag_seconds {
        None if is_consistent => {
            return Err(
                "This cluster is a standby without a primary, and takes no writes. If a switchover has stopped, \
                        repeat it at the other cluster. Otherwise run `raftyard ctl standby create ADDRESS --replace`, \
                        or `raftyard ctl standby failover` if no other cluster is the primary."
                    .to_owned(),
            );
        }
        None => "This cluster is a standby whose full sync has not ended, so it cannot take over yet.".to_owned(),
        Some(lag) if !is_consistent => {
            format!("This cluster is a standby, and is not consistent: a failover would go back by {}.", time(lag))
        }
        Some(lag) if lag > MAX_LAG_SECONDS => format!("This cluster is a standby, and is {} behind.", time(lag)),
        Some(lag) => return Ok(format!("This cluster is a standby, and takes no writes. It is {} behind.", time(lag))),
    };
    Err(if silent_seconds > SILENT_SECONDS {
        let silence = time(silent_seconds);
        format!(
            "{state} No replicator has worked for {silence}: start `raftyard ctl standby replicate`, or read its log."
        )
    } else {
        format!("{state} If the replicator runs, wait for it, or check its log and the link to the primary.")
    })
}

fn of_hold(hold: &HoldRow) -> Option<Result<String, String>> {
    let (cluster, lag, name) = (hold.standby()?, time(hold.age_seconds), &hold.name);
    let state = format!("The standby, cluster {cluster}, is {lag} behind.");
    Some(match hold.left_seconds {
        0 => Err(format!(
            "{state} Its hold has ended, so it may need a new full sync: start its replicator, and read its log. If that \
             standby is gone for good, run `raftyard ctl hold remove {name}`."
        )),
        left if hold.age_seconds > MAX_LAG_SECONDS => Err(format!(
            "{state} Old versions fill the disks here for up to {}. Run `raftyard ctl health` at the standby. Only to give \
             it up, run `raftyard ctl hold remove {name}` here.",
            time(left)
        )),
        _ => Ok(state),
    })
}
