//! Scenes of disks that are slow at all stores (P12).

use std::time::Duration;

use super::requests::one_phase;
use super::stage::{Played, StagedCluster, require};
use crate::faults::directives::Directive;
use crate::faults::{self, Fault};

/// Each sync is longer than a promise, so each write makes the leader's store silent for a while.
pub(super) fn all_disks_are_slow(stage: &mut StagedCluster<'_>) -> Played {
    stage.open()?;
    let by = stage.simulation.world.shape.election_timeout() * 5 / 2;
    let lasts = Duration::from_secs(600);
    for node in 0..stage.simulation.world.home() {
        faults::carry_out(&mut stage.simulation.world, Fault::SlowSyncs { node: Some(node), by, lasts })?;
    }
    let mut terms = Vec::new();
    for _ in 0..20 {
        let start_ts = stage.timestamp()?;
        stage.start(one_phase("a", start_ts))?;
        stage.pass(by * 3 / 2)?;
        terms.push(stage.leader(b"a")?.1.term);
    }
    stage.simulation.heal();
    // The stores learn their disks' speed from the first writes.
    require(terms[8..].iter().all(|term| *term == terms[8]), "the leader must stay", &terms)
}

/// Each write of the coordinator takes longer than it would wait for a quick store (C6).
pub(super) fn all_disks_are_slow_under_the_coordinator(stage: &mut StagedCluster<'_>) -> Played {
    stage.open_hosted()?;
    // This scheduler may move leaders off the store that reports its slow disk first.
    stage.simulation.directives.order(Directive::Pause(placement::Scheduler::Slow, None));
    let slow = Fault::SlowSyncs { node: None, by: Duration::from_millis(1200), lasts: Duration::from_secs(600) };
    faults::carry_out(&mut stage.simulation.world, slow)?;
    let mut hosts = Vec::new();
    for _ in 0..80 {
        let host = stage.simulation.world.coordinator_node();
        _ = stage.timestamp_at(host)?;
        stage.pass(Duration::from_secs(1))?;
        hosts.push(host);
    }
    stage.simulation.heal();
    require(hosts[30..].iter().all(|host| *host == hosts[30]), "the coordinator must stay", &hosts)
}
