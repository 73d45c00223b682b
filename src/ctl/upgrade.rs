//! `raftyard ctl upgrade`: the level of the cluster (C17).

use std::time::Duration;

use client::admin::AdminClient;
use client::http::Method;
use overview::upgrade::{HAS_BEGUN, StoreLevels, Upgrade};
use serde_json::json;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep};

use super::args::{CtlArgs, UpgradeCommand};
use super::confirm::confirm;
use super::error::CtlError;
use super::output::{Output, left, right, table};
use crate::hints::hint;
use crate::waiting::Waiting;

const PAUSE: Duration = Duration::from_millis(250);

pub async fn run(
    args: &CtlArgs,
    cluster: &AdminClient,
    output: Output,
    command: Option<&UpgradeCommand>,
) -> Result<(), CtlError> {
    let mut upgrade = status(cluster).await?;
    if matches!(command, Some(UpgradeCommand::Finish)) && upgrade.level < upgrade.newest_level {
        confirm(args.yes, "No store of this cluster can go back to an earlier release afterwards.")?;
        // A new leader of the coordinator has not heard of each store yet.
        await_stores(args, cluster, |store| store.program_level.is_some()).await?;
        cluster.pd(Method::Post, "/upgrade", None).await?;
        complete(args, cluster, upgrade.newest_level).await.inspect_err(|error| {
            // Only the coordinator's own refusal says it.
            if !error.to_string().contains(HAS_BEGUN) {
                eprintln!("{}", hint(&format!("The finish {HAS_BEGUN}. Repeat `raftyard ctl upgrade finish`.")));
            }
        })?;
        upgrade = status(cluster).await?;
    }
    output.show(&json!(upgrade), || text(&upgrade))
}

/// The second step, after the coordinator has demanded the level.
async fn complete(args: &CtlArgs, cluster: &AdminClient, level: u32) -> Result<(), CtlError> {
    await_stores(args, cluster, |store| store.data_level >= Some(level)).await?;
    cluster.pd(Method::Post, "/upgrade", None).await?;
    Ok(())
}

/// The cluster's level; 0 under a coordinator that knows none.
pub async fn level(cluster: &AdminClient) -> Result<u32, CtlError> {
    Ok(cluster.upgrade().await?.map_or(0, |upgrade| upgrade.level))
}

async fn status(cluster: &AdminClient) -> Result<Upgrade, CtlError> {
    let advice = "the coordinator knows no levels: upgrade it and all stores first; pd-server has none";
    cluster.upgrade().await?.ok_or_else(|| CtlError::Usage(advice.to_owned()))
}

/// Also ends at the timeout. The coordinator then refuses the next step, and names the store.
async fn await_stores(
    args: &CtlArgs,
    cluster: &AdminClient,
    is_ready: impl Fn(&StoreLevels) -> bool,
) -> Result<(), CtlError> {
    let _waiting = Waiting::begin(&Handle::current(), "the reports of all stores".to_owned());
    let deadline = Instant::now() + args.timeout();
    while !status(cluster).await?.stores.iter().all(&is_ready) && Instant::now() < deadline {
        sleep(PAUSE).await;
    }
    Ok(())
}

fn text(upgrade: &Upgrade) -> String {
    let level = |level: Option<u32>| level.map_or("?".to_owned(), |level| level.to_string());
    let row = |store: &StoreLevels| {
        [
            right("store", store.store_id),
            left("address", &store.address),
            right("program level", level(store.program_level)),
            right("data level", level(store.data_level)),
        ]
    };
    let too_old = upgrade.too_old().next().map(|store| format!("Upgrade store {store} now."));
    let verdict = too_old
        .or_else(|| upgrade.reminder().as_deref().map(hint))
        .unwrap_or_else(|| "The upgrade is finished.".to_owned());
    format!(
        "{}\n\nThe cluster has level {}. {verdict}",
        table(upgrade.stores.iter().map(row), "no store"),
        upgrade.level
    )
}
