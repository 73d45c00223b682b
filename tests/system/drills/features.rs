//! Turns the features of a plan on, as the manual says.

use std::rc::Rc;
use std::time::Duration;

use super::equipment::{OPERATOR, STRANGER};
use super::machine::State;
use super::plan::Plan;
use super::site::Site;
use super::words::{Duty, Feature, Side};
use super::world::World;
use crate::support::wait::until;

/// With the feature `late`, the coordinator replaces a store after this time of silence.
pub const DOWN_TIME: Duration = Duration::from_secs(60);

/// With slow snapshots, the copy of one region takes longer than this.
const SLOW_STEP_TIMEOUT: &str = "30s";

/// Each site has so many hosts for replicators. Two faults leave one of them.
const REPLICATOR_HOSTS: usize = 3;

/// The primary gets all features. A standby that exists already gets only its own log backup.
pub async fn turn_on(feature: Feature, plan: &Plan, world: &mut World) {
    let site = &mut world[Side::East];
    match feature {
        Feature::Isolation => site.insist(&["config", "set", "replication.isolation-level", "zone"]).await,
        Feature::Paused => site.insist(&["scheduler", "pause", "all"]).await,
        Feature::Evicted => evict(site).await,
        Feature::SlowSnapshots => site.insist(&["config", "set", "slow-step-timeout", SLOW_STEP_TIMEOUT]).await,
        Feature::Late => shorten_down_time(site).await,
        Feature::DroppedLabels => {
            for machine in site.machines.iter_mut().filter(|machine| machine.is_in_use()) {
                machine.halt(State::Off);
                machine.drop_labels();
                machine.start();
                machine.process.ready().await;
            }
        }
        Feature::Standby => set_up_standby(plan, world).await,
        Feature::LogBackup => world.sites.iter_mut().for_each(|site| site.add_service(Duty::Backup).start()),
        Feature::Rights => {
            add_user(site, &[STRANGER]).await;
            enable_rights(site).await;
        }
        Feature::Young | Feature::AnyRemedy | Feature::SpareReplicator => {}
        Feature::TidyTenant | Feature::AskingTenant | Feature::IdleTenant => {}
    }
}

async fn evict(site: &Site) {
    let store = site.machines[1].store.expect("the probe has seen each store").to_string();
    let evict = async || match site.ctl(&["store", "evict", &store]).await {
        // While the schedulers are paused, the store keeps its leaders.
        Err(said) if !said.contains("stays evicted") => Err(said),
        _ => Ok(()),
    };
    until("the store is evicted", evict).await;
}

async fn shorten_down_time(site: &Site) {
    site.insist(&["config", "set", "max-store-down-time", &format!("{}s", DOWN_TIME.as_secs())]).await;
}

async fn add_user(site: &Site, arguments: &[&str]) {
    let add = async || match site.ctl(&[&["user", "add"], arguments].concat()).await {
        // An earlier try has failed after it had made its change.
        Err(said) if !said.contains("exists") => Err(said),
        _ => Ok(()),
    };
    until("the user is added", add).await;
}

async fn enable_rights(site: &Site) {
    add_user(site, &[OPERATOR, "--role", "root"]).await;
    site.insist(&["auth", "enable"]).await;
}

/// Founds the second site, and waits for the end of its full sync.
async fn set_up_standby(plan: &Plan, world: &mut World) {
    let west = Site::found(plan, Side::West, Rc::clone(&world.equipment)).await;
    if plan.has(Feature::Late) {
        shorten_down_time(&west).await;
    }
    if plan.features.iter().take_while(|feature| **feature != Feature::Standby).any(|it| *it == Feature::Rights) {
        enable_rights(&west).await;
    }
    west.insist(&["standby", "create", &world[Side::East].machines[0].process.address]).await;
    world.sites.push(west);

    let running = if plan.has(Feature::SpareReplicator) { 2 } else { 1 };
    for site in &mut world.sites {
        for number in 0..REPLICATOR_HOSTS {
            let replicator = site.add_service(Duty::Replicator);
            if number < running {
                replicator.start();
            }
        }
    }
    until("the full sync ends", async || {
        world.supervise();
        world.clock.sleep(Duration::from_secs(2)).await;
        world[Side::West].ctl(&["standby", "verify"]).await
    })
    .await;
    if !plan.has(Feature::Young) {
        world[Side::West].flush().await;
    }
}
