//! What keeps placement from repairing regions.

use std::collections::BTreeSet;

use types::Remedy;

use super::{Kind, Problem, agree, capital, copies, name, steps};
use crate::findings::obstacle;
use crate::poll::{PendingFinding, Poll};

pub(super) fn find(poll: &Poll) -> Vec<Problem> {
    let mut problems = Vec::new();
    if let Some(setting) = poll.settings.halted_by {
        let text = format!("Repairs are switched off by the setting {setting}: a lost replica is not replaced.");
        let step = match setting {
            "schedule.halt-scheduling" => Remedy::run("config set schedule.halt-scheduling false"),
            _ => Remedy::run("config set schedule.replica-schedule-limit 64"),
        };
        problems.push(Problem::new(Kind::RepairsStalled, text, [step]));
    }
    for store in poll.stores.iter().filter(|store| poll.lasting.contains(&PendingFinding::Drain(store.id()))) {
        let id = store.id();
        let Some(wait) = obstacle(store) else { continue };
        let because = wait.finding.as_ref().unwrap_or(&wait.because);
        let what = if store.draining.is_some() { "drain" } else { "replacement" };
        let text = format!("The {what} of store {id} is stuck: {because}.");
        problems.push(Problem::of_store(Kind::RepairsStalled, id, text, wait.remedies.clone()));
    }
    let still = poll.operators.iter().map(|operator| operator.region_id);
    let still: BTreeSet<u64> =
        still.filter(|region| poll.lasting.contains(&PendingFinding::Operator(*region))).collect();
    if let Some(first) = still.first() {
        let operators = agree(&still, "operator", "operators");
        let are = agree(&still, "is", "are");
        let text = format!(
            "The {operators} of {} {are} stuck: `raftyard ctl operator show {first}` shows the step.{}",
            name("region", &still),
            copies::sentences(poll)
        );
        problems.push(Problem::new(Kind::RepairsStalled, text, steps::reach_all(poll)).of_regions(&still));
    }
    // A store that leaves, or is silent, takes no replica anyway.
    let low = poll.stores.iter().filter(|store| {
        store.status.is_low_on_space && store.draining.is_none() && !poll.probes.silent.contains(&store.id())
    });
    let low: BTreeSet<u64> = low.map(|store| store.store.id).collect();
    if !low.is_empty() {
        let text = format!(
            "{} {} past schedule.low-space-ratio: no repair can place a replica there.",
            capital(&name("store", &low)),
            agree(&low, "is", "are")
        );
        problems.push(Problem::new(Kind::LowOnSpace, text, steps::space(poll, &low)).of_stores(&low));
    }
    problems
}
