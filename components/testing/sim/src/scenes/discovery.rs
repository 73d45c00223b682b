//! Scenes of stores that look for each other, and of the ways in (C2, C7, C8).

use std::time::Duration;

use metadata::{Reply, Request};
use placement::AdminRequest;
use routes::Seek;
use types::StoreId;

use super::hosts::SILENCE;
use super::stage::{MOMENT, Played, StagedCluster, require};
use crate::faults::hosted::{self, HostingFault};
use crate::faults::{self, Fault};
use crate::node::{Node, Running};
use crate::phases::founding;
use crate::process::starting;

/// Members meet their seeds within this time.
const GOSSIP_ROUND: Duration = Duration::from_secs(13);

/// All stores start again at new addresses, and do not reach each other at first. The old addresses belong to another
/// cluster now.
pub(super) fn all_stores_move(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_hosted()?;
    hosted::carry_out_hosting(
        &mut stage.simulation.world,
        HostingFault::NewAddresses { nodes: u64::MAX, swaps: false, to_strangers: true },
    )?;
    for node in 0..3 {
        let lasts = Duration::from_secs(1);
        faults::carry_out(
            &mut stage.simulation.world,
            Fault::CutOff { node, from_all: false, incoming: true, outgoing: true, lasts },
        )?;
        starting::start(&mut stage.simulation.world, node)?;
    }
    stage.settle()?;
    stage.write_now("a")
}

/// The leader's machine vanishes. It was the only seed of a store without a voter.
pub(super) fn the_leader_vanishes(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_hosted()?;
    stage.simulation.world.hosting.seeds.truncate(1);
    stage.join()?;
    stage.settle()?;
    stage.turn_off(0);
    stage.until("another store leads", |simulation| simulation.world.coordinator_node() != 0)?;
    stage.pass(Duration::from_secs(2))?;
    let known = stage.simulation.world.nodes[3].hosted().and_then(|hosted| hosted.leader());
    require(
        known.as_ref().is_some_and(|leader| leader.store != StoreId(1)),
        "each store must know the successor",
        known,
    )
}

/// A store starts without its volume, and is a new store at the old address. Then the volume returns.
pub(super) fn a_volume_returns(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_hosted()?;
    stage.turn_off(2);
    let address = std::mem::replace(&mut stage.simulation.world.nodes[2].address, "elsewhere:20160".to_owned());
    hosted::buy_at(&mut stage.simulation.world, address);
    stage.pass(SILENCE)?;
    stage.await_stores()?;
    stage.simulation.world.nodes[2].is_away = false;
    starting::start(&mut stage.simulation.world, 2)?;
    stage.settle()
}

/// Two seeds get an init at the same moment.
pub(super) fn two_inits_meet(stage: &mut StagedCluster<'_>) -> Played {
    founding::start_seeds(stage.simulation)?;
    let inits = [founding::init(&mut stage.simulation.world, 0)?, founding::init(&mut stage.simulation.world, 1)?];
    founding::await_inits(stage.simulation, &inits).map(drop)
}

/// The only seed loses its disk, and a second voter is off. The third one meets the empty seed, which then gets an
/// init.
pub(super) fn an_empty_seed_gets_an_init(stage: &mut StagedCluster<'_>) -> Played {
    stage.simulation.world.hosting.seeds.truncate(1);
    stage.open_hosted()?;
    stage.turn_off(0);
    stage.turn_off(1);
    // The new store would join a leader that the third store still believes in.
    stage.pass(Duration::from_secs(3))?;
    hosted::replace_disk(&mut stage.simulation.world, 0);
    stage.pass(GOSSIP_ROUND)?;
    let init = founding::init(&mut stage.simulation.world, 3)?;
    founding::await_inits(stage.simulation, &[init]).map(drop)
}

/// A client asks for a route while the founder has the only copy of each region.
pub(super) fn a_client_comes_during_init(stage: &mut StagedCluster<'_>) -> Played {
    founding::start_seeds(stage.simulation)?;
    let init = founding::init(&mut stage.simulation.world, 0)?;
    founding::await_inits(stage.simulation, &[init])?;
    stage.turn_off(1);
    stage.turn_off(2);
    stage.until("the coordinator has reports", |simulation| {
        simulation.world.ask_coordinator(|view| view.regions().count()) == Some(2)
    })?;
    let pending = stage.spawn(stage.parts.links.locate(Seek::At(&mvcc::key::encode(b"a"))))?;
    let route = stage.wait(pending)?;
    require(route.is_err(), "no write may rest on one disk", route)
}

/// The single coordinator starts again after its records have left, and clients ask both coordinators in turn.
pub(super) fn a_sealed_coordinator_restarts(stage: &mut StagedCluster<'_>) -> Played {
    stage.simulation.world.hosting.keeps_home = true;
    stage.open_hosted()?;
    let home = stage.simulation.world.home();
    stage.restart(home)?;
    stage.until("the coordinator finds its seal", |simulation| {
        simulation.world.nodes[home]
            .running()
            .and_then(Running::coordinator)
            .is_some_and(|single| single.sealed().is_some())
    })?;
    stage.pass(MOMENT)?;
    [0, home, 0, home].into_iter().try_for_each(|node| stage.timestamp_at(node).map(drop))
}

/// Only one voter gets the decision. Then the sealed coordinator is lost, and all stores start again at new addresses.
pub(super) fn one_voter_gets_the_decision(stage: &mut StagedCluster<'_>) -> Played {
    stage.simulation.world.shape.store_interval = Duration::from_secs(1);
    founding::found(stage.simulation)?;
    let home = stage.simulation.world.home();
    stage.until("the coordinator is sealed", |simulation| {
        simulation.world.nodes[home]
            .running()
            .and_then(Running::coordinator)
            .is_some_and(|single| single.sealed().is_some())
    })?;
    (0..2).for_each(|node| faults::cut(&mut stage.simulation.world, home, node, SILENCE));
    stage.until("the third store has its voter, and has met the others", |simulation| {
        let has_membership_list = |node: &Node| node.hosted().is_some_and(|hosted| hosted.membership_list().is_some());
        simulation.world.nodes[2].running().is_some_and(Running::has_system_peer)
            && simulation.world.nodes[..3].iter().all(has_membership_list)
    })?;
    stage.turn_off(home);
    let fault = HostingFault::NewAddresses { nodes: u64::MAX, swaps: false, to_strangers: false };
    hosted::carry_out_hosting(&mut stage.simulation.world, fault)?;
    stage.settle()?;
    stage.write_now("a")
}

/// A first voter is moved away. Then the sealed coordinator starts again, and sends its decision once more.
pub(super) fn a_removed_voter_gets_the_decision(stage: &mut StagedCluster<'_>) -> Played {
    stage.simulation.world.hosting.keeps_home = true;
    stage.open_hosted()?;
    stage.join()?;
    stage.settle()?;
    let region = stage.simulation.world.hosting.region.expect("the cluster is settled");
    let admin_request = Box::new(AdminRequest::MovePeer { from: StoreId(3), to: StoreId(4) });
    let request = Request::Admin { region, admin_request, reply: Reply::new(drop) };
    stage.simulation.world.tell_operator(|coordinator| coordinator.request(request))?;
    stage.until("the third store has removed its voter", |simulation| {
        let log = simulation.world.stores_watch.ledger().log(StoreId(3), region);
        log.and_then(|log| log.lifecycle).is_none_or(|lifecycle| lifecycle.peer.is_none())
    })?;
    stage.restart(stage.simulation.world.home())?;
    stage.pass(Duration::from_secs(2))
}
