//! Scenes of a recovery after a lost quorum (U1 to U10).

use std::time::Duration;

use metadata::{Change, IdBatch, Reply};
use proto::recovery::request::Kind;
use types::MemberChange;

use super::lost::{has_successors, store};
use super::requests::one_phase;
use super::stage::{MOMENT, Played, StagedCluster, require};
use crate::faults::{self, Fault, orders};
use crate::node::coordinator_node::note_batch;

const ALL: &[usize] = &[0, 1, 2, 3, 4];

const THREE: &[usize] = &[0, 1, 2];

/// Long enough for an election, or for a message that is sent again.
const A_WHILE: Duration = Duration::from_secs(3);

fn is_recovery_fence(kind: &Kind) -> bool {
    matches!(kind, Kind::RecoveryFence(_))
}

/// The survivor has a write, a split and another write in its log, and knows of no commit.
pub(super) fn a_survivor_misses_the_commits(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_on(THREE)?;
    stage.pass(MOMENT)?;
    let region = stage.region("a")?;
    let known = stage.simulation.world.stores_watch.ledger().region(region).map_or(0, |truth| truth.frontier().0);
    stage.sift(move |message| {
        if (message.region, message.to.store_id) == (region, store(2)) {
            message.raft.commit = message.raft.commit.min(known);
        }
        true
    });
    stage.put("h")?;
    stage.cut_at("g")?;
    stage.put("a")?;
    stage.pass(MOMENT)?;
    stage.lose(&[0, 1]);
    stage.recover(&["a", "h"])
}

/// The survivor's peer has applied its removal, and a write lies behind that entry.
pub(super) fn a_removed_peer_survives(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_on(THREE)?;
    stage.put("b")?;
    let region = stage.leader(b"a")?.1.descriptor;
    let now = stage.timestamp()?;
    let peer = region.peer_on(store(2)).map(|peer| peer.id).unwrap_or_default();
    stage.stall_apply();
    stage.change("a", MemberChange::remove(peer, store(2)))?;
    let write = stage.start(one_phase("a", now))?;
    let id = region.id;
    // The peer gets no order to go.
    stage.sift(|message| message.note.is_none());
    stage.wait(write)?.map_err(|error| format!("scene: the write fails: {error}"))?;
    stage.until("the peer applies its removal", |simulation| {
        let state = simulation.world.stores_watch.ledger().state(store(2), id);
        state.is_some_and(|state| state.descriptor.peer(peer).is_none())
    })?;
    stage.lose(&[0, 1]);
    stage.recover(&["a"])
}

/// The survivor has led, and only its own log has a split.
pub(super) fn a_split_is_never_committed(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_on(THREE)?;
    stage.deafen("a", &[1, 2])?;
    stage.cut_at("g")?;
    stage.lose(&[1, 2]);
    stage.recover(&["first"])
}

/// Node 4 stays behind with a long log of the first region, which then splits. Only node 3 has the child's write.
fn leave_a_parent_behind(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_on(ALL)?;
    (0..8).try_for_each(|_| stage.put("a"))?;
    stage.pass(MOMENT)?;
    stage.deafen("a", &[4])?;
    stage.cut_at("g")?;
    stage.put("h")?;
    stage.pass(MOMENT)
}

/// The driver dies when all successors run.
pub(super) fn a_parent_has_the_longer_log(stage: &mut StagedCluster<'_>) -> Played {
    leave_a_parent_behind(stage)?;
    stage.lose(THREE);
    stage.hold(|kind| matches!(kind, Kind::Orders(_)) && !has_successors(kind))?;
    stage.simulation.disaster.person.interrupt();
    stage.simulation.disaster.person.post.lock().held.clear();
    stage.recover(&["a", "h"])
}

/// The orders of the first plan arrive after the second recovery fence. They would clear the child's keys in the
/// parent.
pub(super) fn a_winner_fails_too(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_on(ALL)?;
    stage.put("h")?;
    stage.pass(MOMENT)?;
    stage.deafen("a", &[4])?;
    stage.cut_at("g")?;
    stage.place("a", &[0, 1, 2, 4])?;
    stage.pass(A_WHILE)?;
    stage.lose(THREE);
    stage.hold(has_successors)?;
    let late = stage.simulation.disaster.person.post.lock().held.len();
    stage.simulation.disaster.person.interrupt();
    stage.lose(&[3]);
    stage.hold(has_successors)?;
    stage.release(late);
    stage.pass(A_WHILE)?;
    stage.recover(&["h"])
}

/// The first region looks lost, and works again before the recovery fence arrives. Node 0, which would have won, hears
/// nothing.
fn serve_before_the_recovery_fence(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_on(&[1, 0, 2])?;
    stage.pass(MOMENT)?;
    stage.deafen("a", THREE)?;
    stage.lose(&[4]);
    stage.hold(is_recovery_fence)?;
    let region = stage.simulation.world.stores_watch.ledger().living_regions().next().map(|(region, _)| region);
    stage.sift(move |message| Some(message.region) != region || message.to.store_id != store(0));
    stage.put("h")
}

pub(super) fn a_write_comes_before_the_recovery_fence(stage: &mut StagedCluster<'_>) -> Played {
    serve_before_the_recovery_fence(stage)?;
    stage.recover(&["h"])
}

/// A split is committed before the recovery fence, and applied after it.
pub(super) fn a_recovery_fenced_parent_splits(stage: &mut StagedCluster<'_>) -> Played {
    serve_before_the_recovery_fence(stage)?;
    stage.place("a", &[1])?;
    stage.pass(MOMENT * 5)?;
    faults::rest_apply(&mut stage.simulation.world, 1, Duration::from_secs(1));
    stage.cut_at("g")?;
    stage.recover(&["h"])
}

/// The second region looks lost. Before the recovery fence arrives, the first one absorbs it, and each has a single
/// voter.
pub(super) fn a_neighbour_absorbs_lost_keys(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_on(&[0, 1])?;
    stage.place("a", &[0])?;
    stage.deafen("x", &[0, 1])?;
    stage.lose(&[4]);
    stage.hold(is_recovery_fence)?;
    stage.let_all_pass();
    stage.place("x", &[0])?;
    stage.merge()?;
    stage.recover(&["first", "second"])
}

/// The first region is recovery-fenced, and the healthy second one is told to merge into it.
pub(super) fn a_merge_names_a_recovery_fenced_target(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_on(THREE)?;
    let target = stage.region("a")?;
    stage.deafen("a", THREE)?;
    stage.lose(&[4]);
    stage.hold(has_successors)?;
    let (leader, source) = stage.leader(b"x")?;
    orders::merge_this(&mut stage.simulation.world, leader, &source, target)?;
    stage.pass(MOMENT)?;
    stage.recover(&["first", "second"])?;
    let now = stage.region("x")?;
    require(now == source.descriptor.id, "a healthy region must go on", now)
}

/// Node 2 misses a merge, so it keeps the frozen source. The target gives the source's keys to a child that gets lost,
/// and moves to healthy stores itself.
fn keep_the_last_copy_in_a_source(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_on(ALL)?;
    stage.pass(MOMENT)?;
    stage.deafen("a", &[2])?;
    stage.merge()?;
    stage.cut_at("m")?;
    stage.place("x", &[0, 1])?;
    stage.place("a", &[3, 4, 2])?;
    stage.pass(MOMENT * 5)
}

/// Between the plan and its orders, the target's peer on node 2 is removed.
pub(super) fn a_target_leaves_its_source(stage: &mut StagedCluster<'_>) -> Played {
    keep_the_last_copy_in_a_source(stage)?;
    stage.lose(&[0, 1]);
    stage.hold(has_successors)?;
    let target = stage.region("a")?;
    // The peer gets only the order to go.
    stage.sift(move |message| (message.region, message.to.store_id) != (target, store(2)) || message.note.is_some());
    stage.place("a", &[3, 4])?;
    stage.pass(A_WHILE)?;
    stage.recover(&["second"])
}

/// After the recovery, the target's peer on node 2 comes to the merge.
pub(super) fn a_target_outlives_its_source(stage: &mut StagedCluster<'_>) -> Played {
    keep_the_last_copy_in_a_source(stage)?;
    stage.lose(&[0, 1]);
    stage.recover(&["second"])?;
    stage.let_all_pass();
    stage.put("a")?;
    let region = stage.region("a")?;
    stage.until("the stranded peer catches up", |simulation| {
        let ledger = simulation.world.stores_watch.ledger();
        let applied = ledger.state(store(2), region).map(|state| state.apply_state.applied);
        applied == ledger.region(region).map(|truth| truth.frontier())
    })
}

/// At each look of the driver, another region does not answer.
pub(super) fn each_look_finds_a_gap(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_on(THREE)?;
    stage.lose(&[4]);
    stage.simulation.disaster.person.timing.timeout = Duration::from_secs(60);
    let post = stage.simulation.disaster.person.post.clone();
    for key in ["a", "x"].repeat(4) {
        post.lock().holds = Some(|kind| matches!(kind, Kind::Survey(survey) if !survey.keys.is_empty()));
        stage.until("the driver looks or ends", |all| {
            all.disaster.open_recovery(&all.world).is_none() || !post.lock().held.is_empty()
        })?;
        stage.let_all_pass();
        stage.put(key)?;
        stage.put(if key == "a" { "x" } else { "a" })?;
        stage.deafen(key, THREE)?;
        stage.release(usize::MAX);
    }
    let open = stage.simulation.disaster.open_recovery(&stage.simulation.world);
    require(open.is_none(), "the answers of two looks must be enough", open)
}

/// After the recovery the survivor restarts, and a failed store comes back.
pub(super) fn a_failed_store_returns(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_hosted()?;
    stage.lose(&[0, 1]);
    stage.recover(&[])?;
    stage.restart(2)?;
    // The membership list would bring the bans back, but no recovery fence (U11).
    let has_recovery_fence =
        stage.simulation.world.nodes[2].running().map(|running| running.stepper.handle().has_recovered_coordinator());
    require(has_recovery_fence == Some(true), "the survivor must remember the recovery", has_recovery_fence)?;
    stage.simulation.disaster.switch(&mut stage.simulation.world, 0, true);
    stage.until("the failed store hears of its ban, and stops", |simulation| simulation.world.nodes[0].is_away)
}

/// A failed store comes back just before its ban, and leads.
pub(super) fn a_failed_store_has_a_lease(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_on(THREE)?;
    stage.lose(&[0, 1]);
    stage.hold(|kind| matches!(kind, Kind::Ban(_)))?;
    stage.simulation.disaster.switch(&mut stage.simulation.world, 0, true);
    stage.lead("a", 0)?;
    let region = stage.region("a")?;
    stage.until("the failed store has a lease", |simulation| {
        simulation.world.nodes[0].running().is_some_and(|running| running.stepper.handle().lease(region).is_some())
    })?;
    // So the store does not hear of its ban.
    let lasts = Duration::from_secs(60);
    let outgoing = true;
    faults::carry_out(
        &mut stage.simulation.world,
        Fault::CutOff { node: 0, from_all: true, incoming: true, outgoing, lasts },
    )?;
    stage.release(usize::MAX);
    stage.pass(A_WHILE)?;
    stage.simulation.disaster.switch(&mut stage.simulation.world, 0, false);
    stage.recover(&["first"])
}

/// The hosted coordinator gives ids of which the survivor hears nothing.
pub(super) fn the_survivor_has_old_bounds(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_hosted()?;
    let lasts = A_WHILE;
    faults::carry_out(
        &mut stage.simulation.world,
        Fault::CutOff { node: 2, from_all: false, incoming: true, outgoing: true, lasts },
    )?;
    (0..4).try_for_each(|_| take_ids(stage))?;
    stage.lose(&[0, 1]);
    stage.recover(&[])?;
    stage.timestamp()?;
    take_ids(stage)
}

fn take_ids(stage: &mut StagedCluster<'_>) -> Played {
    stage.simulation.world.run(stage.simulation.world.coordinator_node(), true, |running, _| {
        let life = running.life.clone();
        let reply = Reply::new(move |result: Result<IdBatch, _>| note_batch(&life, &result));
        running.coordinator().expect("the node leads").request(Change::AllocateIds { count: 1000, reply });
    })?;
    stage.pass(MOMENT)
}
