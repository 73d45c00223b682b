//! `raftyard ctl hold`: the holds (service GC safe points) that keep old versions for watchers and log backups (W14).

use std::time::Duration;

use overview::watches::{HOLD_BARRIER, HoldRow};
use runtime::clock::{SystemWallClock, WallClock};
use serde_json::json;
use types::Timestamp;

use super::args::HoldCommand;
use super::confirm::confirm;
use super::output::{Output, duration, left, right, table};
use super::{AdminClient, CtlArgs, CtlError, data};

/// Lists the holds, or removes one.
pub async fn run(
    args: &CtlArgs,
    cluster: &AdminClient,
    output: Output,
    command: Option<&HoldCommand>,
) -> Result<(), CtlError> {
    let holds = HoldRow::all(&cluster.gc_state().await?, SystemWallClock.unix_ms());
    let Some(HoldCommand::Remove { name }) = command else {
        return output.show(&json!({ "count": holds.len(), "holds": holds }), || rows(&holds));
    };
    if !holds.iter().any(|hold| hold.name == *name) {
        return Err(CtlError::Usage(format!("there is no hold {name:?}: `raftyard ctl hold` lists the holds")));
    }
    confirm(
        args.yes,
        &format!("Without the hold {name:?}, its watcher, log backup or standby stops, and may have to begin anew."),
    )?;
    let pd = data::connect(args, args.timeout()).await?;
    pd.set_barrier(&format!("{HOLD_BARRIER}{name}").into(), Timestamp::ZERO, Duration::ZERO).await?;
    output.show(&json!({ "removed": name }), || format!("the hold {name:?} is removed; if its owner runs, that stops"))
}

fn rows(holds: &[HoldRow]) -> String {
    let row = |hold: &HoldRow| {
        let time_left = Some(Duration::from_secs(hold.left_seconds)).filter(|time| !time.is_zero());
        [
            left("hold", &hold.name),
            right("timestamp", hold.timestamp),
            right("age", duration(Duration::from_secs(hold.age_seconds))),
            right("expires in", time_left.map_or("expired".to_owned(), duration)),
        ]
    };
    table(holds.iter().map(row), "there is no hold")
}
