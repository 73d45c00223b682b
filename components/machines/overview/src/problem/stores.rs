//! Processes, their disks, and the links between them.

use std::collections::BTreeSet;
use std::time::Duration;

use types::{Remedy, StoreId};

use super::{Kind, NAMED, Problem, count, name, silence, steps};
use crate::answers::{BlobGarbage, Store, StoreNow};
use crate::poll::{PendingFinding, Poll};

/// A disk with less than this part of it free is nearly full. The space that a store keeps back for itself does not
/// count as free.
const NEARLY_FULL: f64 = 0.05;

/// A disk is slow when the log's writes take so long on average.
const SLOW_WRITE_MS: u64 = 100;

/// The same for a store of an earlier release, which tells its slow score alone: four reports in a row had slow writes.
const SLOW_SCORE: u64 = 16;

/// Garbage in blob files is a problem from so many bytes on, when its collection has made no progress for so long. A
/// collection of scattered keys rewrites all tables before it deletes a file.
const STUCK_GARBAGE_BYTES: u64 = 64 << 20;
const STUCK_GARBAGE_SECONDS: u64 = 3600;

/// A certificate that ends within so many days is a problem.
const CERTIFICATE_DAYS: u64 = 30;

/// A store that starts or stops has done so within this time, also with a long log to replay.
const START_TIME: Duration = Duration::from_secs(300);

const DAY_SECONDS: u64 = 86_400;

pub(super) fn find(poll: &Poll, unix_ms: u64) -> Vec<Problem> {
    let mut problems: Vec<Problem> = poll.stores.iter().flat_map(|store| of_store(poll, store, unix_ms)).collect();
    problems.extend(cuts(poll));
    problems.extend(poll.upgrade.iter().flat_map(|upgrade| upgrade.too_old()).map(|store| {
        let text = format!("Store {store} runs a release that is too old for this cluster: upgrade it now.");
        Problem::of_store(Kind::StoreTooOld, StoreId(store), text, [])
    }));
    let expiry = certificate("the coordinator", poll.coordinator.certificate_expires_at, unix_ms);
    problems.extend(expiry.map(|text| Problem::new(Kind::CertificateExpires, text, [])));
    if poll.coordinator.disk_full {
        let text = "The disk of the coordinator is full: the coordinator works in its reserve.";
        problems.push(Problem::new(Kind::DiskNearlyFull, text.to_owned(), []));
    }
    problems
}

pub(super) fn is_nearly_full(store: &Store) -> bool {
    (store.status.available() as f64) < store.status.capacity() as f64 * NEARLY_FULL
}

fn of_store(poll: &Poll, store: &Store, unix_ms: u64) -> Vec<Problem> {
    let (id, status) = (store.id(), &store.status);
    let mut problems = Vec::new();
    let mut add = |kind, text, steps: &[Remedy]| problems.push(Problem::of_store(kind, id, text, steps.to_vec()));
    let now = poll.probes.answers.get(&id);
    let is_full = status.capacity() > 0 && status.available() == 0;
    let space = || steps::space(poll, &[id.0].into());
    if is_full || now.is_some_and(|now| now.disk_full) {
        let text = format!("The disk of store {id} is full: the store takes no writes until space is freed.");
        add(Kind::DiskFull, text, &space());
    } else if is_nearly_full(store) {
        let percent = status.available() * 100 / status.capacity();
        let text = format!("The disk of store {id} is nearly full: {percent} % of it is free.");
        add(Kind::DiskNearlyFull, text, &space());
    }
    let is_slow = poll.balance.store(id).is_some_and(|store| store.slowness == "slow");
    if is_slow {
        let text = format!(
            "Store {id} is slow: writes wait for its log or for apply, so it is to lead no region. Look at its disk."
        );
        add(Kind::StoreSlow, text, &[]);
    }
    let Some(now) = now else { return problems };
    match &now.vitals {
        Some(vitals) if poll.lasting.contains(&PendingFinding::Hang(id)) => {
            let seconds = vitals.hangs_ms / 1000;
            let text =
                format!("Store {id} hangs: a round of its work has not ended for {seconds} s. Look at its disk.");
            add(Kind::StoreHangs, text, &[]);
        }
        _ if is_slow => {}
        Some(vitals) if vitals.log_write_ms >= SLOW_WRITE_MS => {
            let ms = vitals.log_write_ms;
            let text =
                format!("The disk of store {id} is slow: a write of its log takes {ms} ms or more. Look at its disk.");
            add(Kind::StoreSlow, text, eviction(poll, id).as_slice());
        }
        None if status.slow_score >= SLOW_SCORE => {
            let score = status.slow_score;
            let text = format!("The disk of store {id} is slow: its slow score is {score}. Look at its disk.");
            add(Kind::StoreSlow, text, eviction(poll, id).as_slice());
        }
        Some(_) | None => {}
    }
    if let Some(text) = now.blob_garbage.as_ref().and_then(|garbage| stuck_garbage(id, garbage)) {
        add(Kind::BlobGarbageStays, text, &[]);
    }
    if let Some(text) = certificate(&format!("store {id}"), now.certificate_expires_at, unix_ms) {
        add(Kind::CertificateExpires, text, &[]);
    }
    if let Some(cause) = &now.failed_renewal {
        let text = format!("Store {id} keeps its old certificate, and would not start again: {cause}.");
        add(Kind::RenewalFailed, text, &[]);
    }
    if poll.lasting.contains(&PendingFinding::Policy(id, now.policy_revision)) {
        let text = format!(
            "Store {id} has an outdated copy of the users and roles: check its network, and security.cert-server-cn."
        );
        add(Kind::PolicyLate, text, &[]);
    }
    if let Some(vitals) = now.vitals.as_ref().filter(|vitals| vitals.cordoned > 0) {
        let replicas = count(vitals.cordoned, "replica");
        let text = format!("A recovery has stopped {replicas} on store {id}, and has not ended.");
        let repeat = (!vitals.banned.is_empty()).then(|| silence::recovery(&vitals.banned, "newest"));
        add(Kind::RecoveryUnfinished, text, repeat.as_slice());
    }
    if !now.is_serving() {
        let text = format!("Store {id} does not serve: its state is \"{}\".", now.state);
        add(Kind::StoreNotServing, text, &back_to_service(id, now));
    }
    let differing: BTreeSet<u64> = now.differing_regions.iter().map(|found| found.region_id).collect();
    if !differing.is_empty() {
        let text =
            format!("On store {id} the replicas of {} differ from those of the leaders.", name("region", &differing));
        problems.push(Problem::of_store(Kind::ReplicasDiffer, id, text, []).of_regions(&differing));
    }
    // An earlier release names only the first of these regions.
    let more = now.regions_without_leader_count.saturating_sub(now.regions_without_leader.len() as u64);
    // One store alone may only be cut off from leaders that the others have.
    if now.vitals.is_none()
        && more > 0
        && (!poll.probes.silent.is_empty() || poll.probes.leaderless().values().any(|stores| *stores > 1))
    {
        let text = format!("Store {id} knows no leader of {} regions.", now.regions_without_leader_count);
        problems.push(Problem::of_store(Kind::NoQuorum, id, text, steps::reach_all(poll)));
    }
    problems
}

/// The steps for a store that answers, and does not serve. A store with shut engines waits for its repair.
fn back_to_service(store: StoreId, now: &StoreNow) -> Vec<Remedy> {
    match now.state.as_str() {
        "removed" => vec![Remedy::ReplaceDisk { store: Some(store), only_if: None }],
        "starting" | "stopping" if now.damage.is_none() => {
            let wait = Remedy::wait("the end of its start or stop", now.replaying.max(1), START_TIME);
            vec![wait, Remedy::inspect(Kind::StoreNotServing.page())]
        }
        _ => Vec::new(),
    }
}

/// The command that moves the leaders off a slow store, if another store is well. The coordinator does that by itself
/// only for a store that is slower still.
fn eviction(poll: &Poll, store: StoreId) -> Option<Remedy> {
    let is_evicted = |id| poll.balance.store(id).is_some_and(|store| store.is_evicted);
    let is_well = |other: &Store| {
        let is_slow = match poll.probes.vitals(other.id()) {
            Some(vitals) => vitals.log_write_ms >= SLOW_WRITE_MS,
            None => other.status.slow_score >= SLOW_SCORE,
        };
        other.store.state_name == "Up" && !poll.probes.silent.contains(&other.id()) && !is_slow
    };
    let has_heir = poll.stores.iter().any(|other| other.id() != store && !is_evicted(other.id()) && is_well(other));
    (has_heir && !is_evicted(store)).then(|| Remedy::run(&format!("store evict {store}")))
}

/// What is to be said of much garbage in a store's blob files.
fn stuck_garbage(store: StoreId, garbage: &BlobGarbage) -> Option<String> {
    if garbage.bytes < STUCK_GARBAGE_BYTES || garbage.stuck_seconds < STUCK_GARBAGE_SECONDS {
        return None;
    }
    let cause = match garbage.obstacle.as_deref() {
        Some(BlobGarbage::NO_SPACE) => {
            "the disk has no space for the collection. Enlarge the disk, or move regions away"
        }
        Some(BlobGarbage::PINNED) => {
            "a long read keeps the old files. Let the scan or the backup end. A restart of the store ends it at once"
        }
        _ => "its compactions are too slow. Look at its disk, or raise `state-engine.background-jobs`",
    };
    let mib = garbage.bytes >> 20;
    let hours = count(garbage.stuck_seconds / 3600, "hour");
    Some(format!(
        "Store {store} has {mib} MiB of garbage in blob files, and has not collected it for {hours}: {cause}."
    ))
}

/// One problem for all pairs of stores that do not hear each other.
fn cuts(poll: &Poll) -> Option<Problem> {
    let pairs = Vec::from_iter(steps::cuts(poll));
    let mut named: Vec<String> = pairs.iter().take(NAMED).map(|[one, other]| format!("{one} and {other}")).collect();
    named.extend((pairs.len() > NAMED).then(|| format!("{} more pairs", pairs.len() - NAMED)));
    let text = format!("Stores {} are cut off from each other.", named.join("; "));
    let repairs = pairs.iter().take(NAMED).map(|pair| Remedy::RepairLink { stores: pair.to_vec() });
    let stores = pairs.iter().flatten().map(|store| store.0).collect();
    (!pairs.is_empty()).then(|| Problem::new(Kind::StoresCutOff, text, repairs).of_stores(&stores))
}

/// What is to be said of a certificate that ends at a time, in seconds since the Unix epoch.
fn certificate(owner: &str, expires_at: Option<u64>, unix_ms: u64) -> Option<String> {
    let left = expires_at?.saturating_sub(unix_ms / 1000);
    let when = match left / DAY_SECONDS {
        _ if left == 0 => "has expired".to_owned(),
        0 => "expires within a day".to_owned(),
        1 => "expires in 1 day".to_owned(),
        days @ ..CERTIFICATE_DAYS => format!("expires in {days} days"),
        _ => return None,
    };
    Some(format!("The certificate of {owner} {when}: renew it."))
}
