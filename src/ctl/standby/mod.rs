//! `raftyard ctl standby`: the questions and answers around the crate `standby`.

mod args;
mod clusters;

use std::time::Duration;

use client::admin::AdminClient;
use overview::watches::HoldRow;
use runtime::clock::{SystemWallClock, WallClock};
use serde_json::json;
use standby::{Options, Standby, Status, Verified};
use types::StandbyFault;
use types::range::HexKey;

pub use self::args::StandbyArgs;
use self::args::StandbyCommand;
use self::clusters::Clusters;
use super::args::CtlArgs;
use super::backup::time;
use super::confirm::confirm;
use super::error::CtlError;
use super::key_client::finish;
use super::output::{Output, card, duration, list, printable};
use crate::hints::{hint, tell};

const IS_PRIMARY: &str = "this cluster is a primary already: to change the roles, name the standby with --pd";

pub async fn run(args: &CtlArgs, admin: &AdminClient, output: Output, wanted: &StandbyArgs) -> Result<(), CtlError> {
    let clusters = Clusters::new(args, wanted, admin);
    let Some(command) = &wanted.command else { return show(admin, &clusters, output).await };
    let own = clusters.own_site().await?;
    let (client, id) = (own.client.clone(), own.id.0);
    let options = Options { hold: wanted.hold, without_rights: wanted.is_without_rights(), ..Options::default() };
    let standby = Standby::new(own, &clusters, options);
    let done = |is_changed: bool, role: &str, text: &str| {
        output.show(&json!({ "role": role, "changed": is_changed }), || hint(text))
    };
    let outcome = async {
        // This first read also decides an open cluster (T21), which the coordinator needs for a role.
        client.snapshot(client.timestamp().await?).get(standby::KEY).await?;
        match command {
            StandbyCommand::Create { primary, replace, .. } => {
                if *replace {
                    let source = primary.as_deref().unwrap_or("its primary");
                    confirm(args.yes, &format!("Cluster {id} loses its keys and users, and gets those of {source}."))?;
                }
                match primary {
                    Some(address) => standby.create(address, *replace).await?,
                    None => standby.create_again(*replace).await?,
                }
                done(true, "standby", "this cluster is a standby: `raftyard ctl standby replicate` copies the keys")
            }
            StandbyCommand::Replicate => {
                // At a primary the replicator only waits. A missing certificate must not show first at a switchover.
                clusters.source_security().open()?;
                Err(standby.replicate().await.into())
            }
            StandbyCommand::Verify => verify(&standby, &clusters, output).await,
            StandbyCommand::Switchover { .. } => {
                if let Some(Status { address, .. }) = standby.status().await? {
                    let fault = admin.gc_state().await?.standby.and_then(|it| it.fault);
                    if matches!(fault, Some(StandbyFault::PrimaryFenced | StandbyFault::Switching)) {
                        tell("The primary may be fenced. If a third cluster has taken over, both then take writes.");
                    }
                    let address = printable(&address);
                    confirm(
                        args.yes,
                        &format!("Cluster {id} becomes the primary, and {address} takes no more writes."),
                    )?;
                }
                match standby.switchover().await? {
                    true => done(true, "primary", "this cluster is the primary, and the old one is its standby"),
                    false => done(false, "primary", IS_PRIMARY),
                }
            }
            StandbyCommand::Failover { partial, .. } => {
                failover(args, admin, &standby, &clusters, output, *partial).await
            }
            StandbyCommand::Fence => {
                if let Some(Status { address, .. }) = standby.status().await? {
                    let text = format!("this cluster is a standby of {} already", printable(&address));
                    return done(
                        false,
                        "standby",
                        &format!("{text}: to fence the primary, name that cluster with --pd"),
                    );
                }
                confirm(args.yes, &format!("Cluster {id} takes no more writes."))?;
                standby.fence().await?;
                done(true, "standby", "this cluster takes no writes: `raftyard ctl standby failover` undoes that")
            }
        }
    };
    finish(Some(&client), Box::pin(outcome).await).await
}

async fn show(admin: &AdminClient, clusters: &Clusters<'_>, output: Output) -> Result<(), CtlError> {
    let state = admin.gc_state().await?;
    let seconds = |seconds| duration(Duration::from_secs(seconds));
    let Some(standby) = state.standby else {
        let holds = HoldRow::all(&state, SystemWallClock.unix_ms());
        let lags = || holds.iter().filter_map(|hold| Some((hold.standby()?, hold.age_seconds)));
        let standbys = Vec::from_iter(lags().map(|(id, lag)| json!({ "cluster": id, "lag_seconds": lag })));
        return output.show(&json!({ "role": "primary", "standbys": standbys }), || {
            let rows = lags().map(|(id, lag)| format!("cluster {id}, {} behind", seconds(lag)));
            card(&[("role", "primary".to_owned()), ("standbys", list(rows))])
        });
    };
    // A caller that may only monitor cannot read the record.
    let status = match clusters.own_site().await {
        Ok(own) => Standby::new(own, clusters, Options::default()).status().await?,
        Err(_) => None,
    };
    let (address, checkpoint) = (status.as_ref().map(|it| &it.address), status.as_ref().and_then(|it| it.checkpoint));
    let stopped = status.as_ref().and_then(|it| it.stopped.clone());
    let servers = status.as_ref().map(|it| it.servers.clone()).unwrap_or_default();
    let answer = json!({
        "role": "standby", "primary": address, "checkpoint": checkpoint.map(|at| at.get()),
        "lag_seconds": standby.lag_seconds, "is_consistent": standby.is_consistent,
        "silent_seconds": standby.silent_seconds, "stopped": stopped, "fault": standby.fault, "servers": servers,
    });
    output.show(&answer, || {
        let silence = format!("last heard {} ago", seconds(standby.silent_seconds));
        card(&[
            ("role", "standby".to_owned()),
            ("primary", list(address.cloned())),
            ("its servers", list(servers.iter().cloned())),
            ("checkpoint", list(checkpoint.map(|at| format!("{at} ({})", time::show(at))))),
            ("lag", list(standby.lag_seconds.map(seconds))),
            ("consistent", if standby.is_consistent { "yes" } else { "no" }.to_owned()),
            ("replicator", stopped.map_or(silence, |cause| format!("stopped: {cause}"))),
            ("fault", list(standby.fault.map(|fault| fault.to_string()))),
        ])
    })
}

async fn verify(standby: &Standby<'_>, clusters: &Clusters<'_>, output: Output) -> Result<(), CtlError> {
    let Verified { checkpoint, keys, differences, differing } = standby.verify().await?;
    let (has_equal_users, has_equal_rights) = clusters.compare_policy().await?;
    let named = Vec::from_iter(differing.iter().map(|key| HexKey(key).to_string()));
    let answer = json!({
        "checkpoint": checkpoint.get(), "keys": keys, "differences": differences, "differing_keys": named,
        "has_equal_users": has_equal_users, "has_equal_rights": has_equal_rights,
    });
    output.show(&answer, || {
        // The replicator copies the users every few seconds, and they have no checkpoint.
        let users = if has_equal_users { "equal" } else { "differ: if that stays, read the replicator's log" };
        card(&[
            ("checkpoint", format!("{checkpoint} ({})", time::show(checkpoint))),
            ("keys", keys.to_string()),
            ("differences", differences.to_string()),
            ("differing keys", list(differing.iter().map(|key| output.keys.quote(key)))),
            ("users, roles and quotas", users.to_owned()),
            (
                "switch of rights",
                if has_equal_rights { "equal" } else { "differs: see `raftyard ctl health`" }.to_owned(),
            ),
        ])
    })?;
    if differences == 0 { Ok(()) } else { Err(CtlError::StandbyDiffers) }
}

async fn failover(
    args: &CtlArgs,
    admin: &AdminClient,
    standby: &Standby<'_>,
    clusters: &Clusters<'_>,
    output: Output,
    partial: bool,
) -> Result<(), CtlError> {
    if let Some(state) = admin.gc_state().await?.standby {
        standby.check_failover(partial).await?;
        let status = standby.status().await?;
        // The record changes only with a commit, and the fault is stored only from level 3 on.
        let needs_rights =
            status.as_ref().is_some_and(|it| it.needs_rights) || state.fault == Some(StandbyFault::RightsOff);
        standby.check_rights(needs_rights, clusters.has_rights().await?)?;
        let loss = match status {
            Some(Status { address, checkpoint: Some(at), lag: Some(lag), .. }) => format!(
                "This cluster has the writes of {} up to {}, which is {} ago. Later writes are lost.",
                printable(&address),
                time::show(at),
                duration(lag)
            ),
            Some(_) => "This cluster has only a part of its primary's keys.".to_owned(),
            None => "This cluster has no primary, and keeps its keys.".to_owned(),
        };
        tell(&loss);
        confirm(
            args.yes,
            "If another cluster is the primary, both then take writes: keep all clients away from that one.",
        )?;
    }
    let promoted = standby.failover(partial).await?;
    let checkpoint = promoted.flatten();
    let answer =
        json!({ "role": "primary", "changed": promoted.is_some(), "checkpoint": checkpoint.map(|at| at.get()) });
    output.show(&answer, || match promoted {
        None => IS_PRIMARY.to_owned(),
        Some(None) => "this cluster is a primary".to_owned(),
        Some(Some(at)) => format!(
            "this cluster is the primary, with the writes up to the checkpoint {at}\n\
             as soon as the old primary answers, run `raftyard ctl standby fence` there"
        ),
    })
}
