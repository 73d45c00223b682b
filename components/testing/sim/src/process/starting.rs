//! A process starts, and opens its engines.

use std::sync::Arc;
use std::time::Duration;

use coordinator::home_region;
use engine::StoreIdent;
use types::{ClusterKind, RegionDescriptor};

use super::{hosted_tasks, joining, members, stores};
use crate::node::{HOME, Joining, Loss, Part, Process, engines};
use crate::observation::{DiskContent, Event};
use crate::setup::shape::CLUSTER;
use crate::world::{World, Wrong};

/// Starts a node's process.
pub(crate) fn start(world: &mut World, at: usize) -> Result<(), Wrong> {
    let now = world.now;
    let node = &mut world.nodes[at];
    node.is_starting = false;
    let is_lost = matches!(node.loss, Some(Loss::Damaged | Loss::Scrapped));
    if !node.is_down() || is_lost || node.is_away || !node.is_in_service {
        return Ok(());
    }
    node.show(now);
    let life = node.cell.begin_life();
    world.recorder.tell(at as u64 + 1, "start", format!("life {}", life.number));
    node.cell.begin_event(Duration::ZERO, true);
    if node.keeps_ends {
        node.disk.keep_ends();
    }
    let opened = engines::open(&node.disk, &life).and_then(|engines| {
        let content = Arc::new(DiskContent::of(&node.disk));
        life.observe(|| Event::Opened { content });
        let ident = engines.log.ident()?;
        Ok((engines, ident))
    });
    match opened {
        Err(error) => stores::refused(world, at, &error.into()),
        Ok((engines, _)) if world.static_cluster.is_some() => members::open(world, at, life, engines),
        Ok((engines, ident)) => {
            let bootstrapped = ident.is_some();
            let ident = ident.or(world.nodes[at].intent);
            let ident = ident.unwrap_or_else(|| fresh_ident(world, at));
            let joining = Joining { life, engines, ident, join: None, bootstrapped };
            world.nodes[at].process = Process::Joining(Box::new(joining));
            begin(world, at)
        }
    }
}

/// The ident that a node with an empty disk takes.
fn fresh_ident(world: &mut World, at: usize) -> StoreIdent {
    let instance = world.nodes[at].draw_instance();
    let kind = if world.nodes[at].part == Part::Store { world.shape.kind } else { ClusterKind::Raw };
    StoreIdent { cluster: CLUSTER, store: world.nodes[at].store, instance, kind }
}

fn begin(world: &mut World, at: usize) -> Result<(), Wrong> {
    match (world.nodes[at].part, world.nodes[at].loss) {
        (Part::Store, None | Some(Loss::Failed)) => {
            if world.hosting.is_on() {
                hosted_tasks::start_hosted(world, at)?;
            }
            joining::begin_join(world, at)
        }
        // The operator has emptied the disk, and bootstraps it again without the coordinator.
        (Part::Store, Some(_)) => {
            let regions = world.nodes[at].birth_regions.clone();
            bootstrap_and_open(world, at, &regions)
        }
        (Part::Coordinator, _) => bootstrap_and_open(world, at, &[home_region(HOME)]),
    }
}

/// Opens a store that asks no coordinator; bootstraps it first, if necessary.
fn bootstrap_and_open(world: &mut World, at: usize, regions: &[RegionDescriptor]) -> Result<(), Wrong> {
    let Process::Joining(joining) = &world.nodes[at].process else { return Ok(()) };
    if !joining.bootstrapped && !stores::write_bootstrap(world, at, joining.ident, regions)? {
        return Ok(());
    }
    stores::open_store(world, at, None)
}
