//! What keeps old versions from going, and the locks that the collection has passed.

use std::collections::BTreeSet;

use types::StoreId;

use super::{Kind, Problem, agree, capital, count, name, steps, time};
use crate::collection::{Barrier, Owner};
use crate::poll::Poll;
use crate::summary::RegionSummary;

/// A resolve-locks pass begins at the latest when the GC safe point is two life times old (T19). It gets one more life
/// time, and these seconds, to end.
const LIFE_TIMES: u64 = 3;
const SLACK_SECONDS: u64 = 5;

/// A full backup or an export may hold the safe point for so long.
const BACKUP_SECONDS: u64 = 24 * 3600;

pub(super) fn find(poll: &Poll, summary: &RegionSummary, unix_ms: u64) -> Vec<Problem> {
    let versions = standstill(poll, summary, unix_ms).into_iter().chain(failing_gc(poll));
    versions.chain(stale_locks(poll)).chain(late_reapers(poll)).chain(stuck_etcd_ports(poll)).collect()
}

/// A sentence for a cluster whose stores leave the safe points to others.
pub(super) fn notice(poll: &Poll) -> Option<String> {
    let points = poll.safe_points().filter(|_| poll.collections().all(|(_, collection)| !collection.walks))?;
    let state = match points.age_seconds {
        Some(age) => format!("the GC safe point is {} old", time(age)),
        None => "there is no GC safe point yet".to_owned(),
    };
    Some(format!("gc.walks is off, so old versions stay until an application collects them: {state}."))
}

fn standstill(poll: &Poll, summary: &RegionSummary, unix_ms: u64) -> Option<Problem> {
    let points = poll.safe_points()?;
    let walkers = || poll.collections().map(|(_, collection)| collection).filter(|collection| collection.walks);
    let life_time = walkers().map(|collection| collection.life_time_seconds).max()?;
    // The time in which the cluster was down does not count.
    let serving = walkers().map(|collection| collection.serving_seconds).max()?;
    let age = points.age_seconds.map_or(serving, |age| age.min(serving));
    if age <= life_time.saturating_mul(LIFE_TIMES).saturating_add(SLACK_SECONDS) {
        return None;
    }
    let unavailable: BTreeSet<u64> =
        summary.lost.keys().chain(&summary.frozen).chain(&summary.stalled).copied().collect();
    let holds = |barrier: &&Barrier| barrier.holds(points.txn) && barrier.expired_at >= (unix_ms / 1000) as i64;
    // A hold that is too old has a problem of its own. Its owner's reads may also make the stores set barriers, just
    // below the hold. These belong to no transaction.
    let is_under_hold = |barrier: &Barrier| {
        let mut holds = poll.barriers.iter().filter(holds).filter(|other| matches!(other.owner(), Owner::Hold(_)));
        holds.any(|hold| hold.safe_point.saturating_sub(1) <= barrier.safe_point)
    };
    let is_planned = |barrier: &&Barrier| match barrier.owner() {
        Owner::Hold(_) => true,
        Owner::Backup => age <= BACKUP_SECONDS,
        Owner::Store(_) => is_under_hold(barrier),
        Owner::Other => false,
    };
    let holders = || poll.barriers.iter().filter(holds);
    let unplanned = holders().filter(|barrier| !is_planned(barrier)).min_by_key(|barrier| barrier.safe_point);
    // A hold moves in one step, and the safe point follows only with the next pass.
    let is_held = holders().next().is_some() && points.gc >= points.txn || walkers().any(|walker| walker.is_held_back);
    if is_held && unplanned.is_none() && unavailable.is_empty() {
        return None;
    }
    let causes = causes(poll, unplanned, &unavailable).join(" ");
    let steps = if unavailable.is_empty() { Vec::new() } else { steps::reach_all(poll) };
    let behind = time(points.age_seconds.unwrap_or(serving));
    let text = format!("The GC safe point is stuck: old versions of the last {behind} are kept. {causes}");
    Some(Problem::new(Kind::SafePointStill, text, steps).of_regions(&unavailable))
}

/// At least one sentence.
fn causes(poll: &Poll, barrier: Option<&Barrier>, unavailable: &BTreeSet<u64>) -> Vec<String> {
    let mut causes = Vec::from_iter(barrier.map(held_by));
    if !unavailable.is_empty() {
        let regions = capital(&name("region", unavailable));
        let is = agree(unavailable, "is", "are");
        causes.push(format!("{regions} {is} unavailable, and the collection needs all regions: mend that first."));
    }
    if causes.is_empty() {
        let mut errors =
            poll.collections().filter_map(|(store, collection)| Some((store, collection.last_error.as_ref()?)));
        causes.extend(errors.next().map(|(store, error)| format!("Store {store} says: {error}.")));
    }
    let idle: BTreeSet<u64> =
        poll.collections().filter(|(_, collection)| !collection.walks).map(|(store, _)| store).collect();
    if !idle.is_empty() {
        causes.push(format!(
            "gc.walks is off at {}, and only the leader of the first region advances the safe point.",
            name("store", &idle)
        ));
    }
    if causes.is_empty() {
        causes.push("Read the log of the store that leads the first region.".to_owned());
    }
    causes
}

fn held_by(barrier: &Barrier) -> String {
    let Barrier { name, safe_point, .. } = barrier;
    match barrier.owner() {
        Owner::Backup => "A backup or an export has run for so long: let it end, or stop it if it hangs.".to_owned(),
        Owner::Store(store) => {
            format!("A transaction with the timestamp {safe_point} still uses store {store}: end its client.")
        }
        Owner::Hold(_) | Owner::Other => format!(
            "The barrier {name:?} holds it at {safe_point}: let the program that has set it go on. Remove the barrier \
             only if that program needs these versions no more."
        ),
    }
}

fn failing_gc(poll: &Poll) -> impl Iterator<Item = Problem> {
    poll.collections().filter_map(|(store, collection)| {
        let text = format!("Store {store} cannot delete old versions: {}.", collection.last_gc_error.as_ref()?);
        Some(Problem::of_store(Kind::SweepsFail, StoreId(store), text, []))
    })
}

fn stuck_etcd_ports(poll: &Poll) -> impl Iterator<Item = Problem> {
    poll.collections().filter_map(|(store, collection)| {
        let text = format!("The etcd port of store {store} is stuck: {}.", collection.etcd_trouble.as_ref()?);
        Some(Problem::of_store(Kind::EtcdStuck, StoreId(store), text, steps::reach_all(poll)))
    })
}

fn late_reapers(poll: &Poll) -> impl Iterator<Item = Problem> {
    poll.collections()
        .filter_map(|(store, collection)| {
            let text = format!(
                "Store {store} is behind with the expiry of key leases: {}.",
                collection.lease_trouble.as_ref()?
            );
            Some(Problem::of_store(Kind::KeyLeasesStay, StoreId(store), text, []))
        })
        .chain(differing_lease_prefixes(poll))
}

fn differing_lease_prefixes(poll: &Poll) -> Option<Problem> {
    let mut prefixes = poll.collections().filter_map(|(store, now)| Some((store, now.lease_prefix.as_ref()?)));
    let (one, first) = prefixes.next()?;
    let (other, second) = prefixes.find(|(_, prefix)| *prefix != first)?;
    let text = format!(
        "Store {one} has the txn.lease-prefix {first:?}, and store {other} has {second:?}. So two clients can hold one \
         lock: give all stores the same prefix, and restart the clients."
    );
    Some(Problem::new(Kind::KeyLeasesStay, text, []).of_stores(&[one, other].into()))
}

fn stale_locks(poll: &Poll) -> Option<Problem> {
    let all = || poll.collections().map(|(_, collection)| &collection.stale_locks);
    let locks = all().fold(0, |sum: u64, stale| sum.saturating_add(stale.count));
    let regions: BTreeSet<u64> = all().flat_map(|stale| &stale.regions).copied().collect();
    let text = || {
        format!(
            "The GC safe point has passed {} in {}: a program has advanced it, and has not resolved the locks first. Such a \
             transaction can lose a part of its writes. Stop that program, and check the keys that `raftyard ctl locks` lists.",
            count(locks, "lock"),
            name("region", &regions)
        )
    };
    (locks > 0).then(|| Problem::new(Kind::StaleLocks, text(), []).of_regions(&regions))
}
