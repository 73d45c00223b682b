//! What keeps the schedulers from their work, and what people have told the schedulers.

use std::collections::BTreeSet;

use types::{Remedy, StoreId};

use super::{Kind, Problem, agree, capital, count, name, steps};
use crate::balance::{Balance, SchedulerNow, StoreBalance};
use crate::poll::{PendingFinding, Poll};

/// All regions report once a minute, so schedulers that wait longer miss some region.
const WAITING_SECONDS: u64 = 120;

pub(super) fn find(poll: &Poll) -> Vec<Problem> {
    let balance = &poll.balance;
    let mut problems = Vec::new();
    let overloaded = stores(balance, |store| store.slowness == "overloaded");
    problems.extend(of_stores(Kind::StoresOverloaded, &overloaded, Vec::new, || {
        let is = agree(&overloaded, "is", "are");
        format!(
            "{is} slow. So many slow stores mean overload, and they keep their leaders. Lower the load, or add stores."
        )
    }));
    let shedding = stores(balance, |store| store.is_shedding);
    problems.extend(of_stores(
        Kind::StoreSheds,
        &shedding,
        || steps::space(poll, &shedding),
        || {
            let sheds = agree(&shedding, "sheds", "shed");
            format!("{sheds} replicas for lack of space, as far as other stores have room.")
        },
    ));
    if balance.unfit_regions > 0 {
        let text = format!(
            "No store fits the rule of {}: the replicas stay where they are. The rule needs stores with the labels that \
             `raftyard ctl rule show` names, which are up and have free space. Add such a store, or change the rule.",
            count(balance.unfit_regions, "region")
        );
        problems.push(Problem::new(Kind::RuleUnmet, text, steps::for_unmet_rule(poll)));
    }
    if let Some(misplaced) = balance.misplaced_coordinator.filter(|misplaced| !misplaced.will_move) {
        let text = format!(
            "The coordinator stays on store {}, against the leader constraints that `raftyard ctl rule show` names: no \
             store with these labels can take it. Start or add such a store, or change the rule.",
            misplaced.store_id
        );
        problems.push(Problem::of_store(Kind::RuleUnmet, StoreId(misplaced.store_id), text, []));
    }
    for finding in &poll.lasting {
        if let PendingFinding::Eviction(store, leaders) = *finding {
            let leaders = count(leaders, "region");
            let why = balance.eviction_obstacle();
            let text = format!("Store {store} is evicted, and still leads {leaders}: {why}.");
            let resume =
                balance.evictor().filter(|evictor| evictor.is_paused).map(|_| Remedy::run("scheduler resume evict"));
            problems.push(Problem::of_store(Kind::EvictionStalled, store, text, resume));
        }
    }
    if let Some(seconds) = balance.waiting_seconds.filter(|seconds| *seconds >= WAITING_SECONDS) {
        let text = format!(
            "The schedulers have waited for {} minutes: stores count more peers than the reports of regions name. \
             Look for regions without a leader, and for stores that do not reach the coordinator.",
            seconds / 60
        );
        problems.push(Problem::new(Kind::SchedulersWait, text, steps::reach_all(poll)));
    }
    problems
}

/// Sentences about evictions, pauses, and stores that were slow.
pub(super) fn notices(balance: &Balance) -> Vec<String> {
    let mut notices = Vec::new();
    let evicted = stores(balance, |store| store.is_evicted);
    if let Some(first) = evicted.first() {
        let stores = capital(&name("store", &evicted));
        let is = agree(&evicted, "is", "are");
        notices.push(format!(
            "{stores} {is} evicted: `raftyard ctl scheduler unevict {first}` lets store {first} lead again."
        ));
    }
    notices.extend(balance.schedulers.iter().filter(|scheduler| scheduler.is_paused).map(pause));
    let recovering = stores(balance, |store| store.slowness == "recovering");
    if !recovering.is_empty() {
        let was = agree(&recovering, "was", "were");
        let gets = agree(&recovering, "gets", "get");
        notices.push(format!(
            "{} {was} slow a while ago, and {gets} no leaders yet.",
            capital(&name("store", &recovering))
        ));
    }
    if let Some(misplaced) = balance.misplaced_coordinator.filter(|misplaced| misplaced.will_move) {
        notices.push(format!(
            "The coordinator is on store {}, against its rule. It moves when a store with the rule's labels may lead.",
            misplaced.store_id
        ));
    }
    notices
}

fn pause(scheduler: &SchedulerNow) -> String {
    let name = &scheduler.name;
    match scheduler.pause_left_seconds {
        Some(seconds) => format!("The scheduler {name} is paused for {}.", count(seconds.div_ceil(60), "more minute")),
        None => format!("The scheduler {name} is paused until `raftyard ctl scheduler resume {name}`."),
    }
}

fn stores(balance: &Balance, is_meant: impl Fn(&StoreBalance) -> bool) -> BTreeSet<u64> {
    balance.stores.iter().filter(|store| is_meant(store)).map(|store| store.id).collect()
}

/// A sentence that begins with the stores, if there are any.
fn of_stores(
    kind: Kind,
    stores: &BTreeSet<u64>,
    steps: impl FnOnce() -> Vec<Remedy>,
    rest: impl FnOnce() -> String,
) -> Option<Problem> {
    let text = || format!("{} {}", capital(&name("store", stores)), rest());
    (!stores.is_empty()).then(|| Problem::new(kind, text(), steps()).of_stores(stores))
}
