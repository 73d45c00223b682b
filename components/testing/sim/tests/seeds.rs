//! A few seeds of every profile, with each way in.

use placement::Scheduler;
use sim::{Api, Feature, LockLoss, Profile, Report, Settings, Topic, WayIn, run};

/// Most seeds that are tried until something has happened.
const MOST_SEEDS: u64 = 60;

fn passes(seed: u64, profile: Profile) -> Report {
    passes_with(Api::Raw, seed, profile)
}

/// The seeds take the ways in by turns.
fn passes_with(api: Api, seed: u64, profile: Profile) -> Report {
    let coordinator = WayIn::ALL[seed as usize % WayIn::ALL.len()];
    run(&Settings { api, coordinator, regions: 6, steps: 10_000, ..Settings::new(seed, profile) }).unwrap_or_else(
        |failure| {
            let tail: Vec<&str> = failure.trace.lines().rev().take(40).collect();
            let tail: Vec<&str> = tail.into_iter().rev().collect();
            panic!("{}\nseed {seed} {profile} {api} {coordinator}: {}", tail.join("\n"), failure.what);
        },
    )
}

/// Runs four seeds; under a coordinator more, until its schedulers have moved a leader and a replica during the faults.
fn runs(profile: Profile) {
    let mut missing = if profile == Profile::Static { vec![] } else { vec![Scheduler::Leaders, Scheduler::Fill] };
    for seed in 0..MOST_SEEDS {
        let report = passes(seed, profile);
        missing.retain(|scheduler| report.scheduled[*scheduler as usize] == 0);
        if seed >= 3 && missing.is_empty() {
            return;
        }
    }
    panic!("in {profile} these schedulers have moved nothing: {missing:?}");
}

/// Keys expire under one wrong clock, in a cluster whose stores get the setting one by one.
#[test]
fn keys_that_expire() {
    for (seed, profile) in (0..).zip(Profile::ALL) {
        let coordinator = WayIn::ALL[seed as usize % WayIn::ALL.len()];
        let settings = Settings { coordinator, regions: 6, steps: 10_000, ..Settings::new(seed, profile) };
        run(&Settings { feature: Some(sim::Feature::Expiry), ..settings })
            .unwrap_or_else(|failure| panic!("seed {seed} {profile} {coordinator}: {}", failure.what));
    }
}

/// Small disks fill up by what clients write, and no store fails for it.
#[test]
fn disks_that_fill_up() {
    let mut refused = None;
    for seed in 0..30 {
        let settings = Settings { regions: 6, steps: 20_000, ..Settings::new(seed, Profile::Calm) };
        let outcome = run(&settings).unwrap_or_else(|failure| panic!("seed {seed}: {}", failure.what));
        if outcome.full_disks > 0 {
            refused = Some(seed);
            break;
        }
    }
    assert!(refused.is_some(), "no disk has become full");
}

/// A store that learns late that its disk is spent has no space left for a recovery's writes and a flush.
#[test]
fn a_spent_disk_has_space_for_a_recovery() {
    let settings = Settings { api: Api::Txn, stores: 7, ..Settings::new(1_798_980_578, Profile::Disaster) };
    let settings = Settings { feature: Some(Feature::Leases), coordinator: WayIn::Single, ..settings };
    run(&Settings { steps: 50_000, regions: 20, ..settings }).unwrap_or_else(|failure| panic!("{}", failure.what));
}

/// The real agent notices a slow disk, and the store loses leaders for it.
#[test]
fn disks_that_are_slow() {
    let evicts = |seed: u64| {
        let topic = Some(Topic::SlowDisk);
        let report = run(&Settings { regions: 6, topic, ..Settings::new(seed, Profile::Calm) });
        let report = report.unwrap_or_else(|failure| panic!("seed {seed}: {}", failure.what));
        report.slow_stores == 1 && report.scheduled[Scheduler::Slow as usize] > 0
    };
    assert!((0..MOST_SEEDS).any(evicts), "no slow store has lost a leader");
}

/// People evict a store, and a store that was told to leave is buried.
#[test]
fn stores_that_are_evicted_and_buried() {
    let (mut evictions, mut burials) = (0, 0);
    let both = (0..MOST_SEEDS).any(|seed| {
        // A store can leave only where others take its place.
        let report = run(&Settings { stores: 5, regions: 6, steps: 30_000, ..Settings::new(seed, Profile::Calm) });
        let report = report.unwrap_or_else(|failure| panic!("seed {seed}: {}", failure.what));
        (evictions, burials) = (evictions + report.scheduled[Scheduler::Evict as usize], burials + report.burials);
        evictions > 0 && burials > 0
    });
    assert!(both, "{evictions} leaders have left evicted stores, {burials} stores were buried");
}

#[test]
fn calm_seas() {
    runs(Profile::Calm);
}

#[test]
fn networks_that_fail() {
    runs(Profile::Network);
}

#[test]
fn crashes() {
    runs(Profile::Crash);
}

#[test]
fn disks_that_fail() {
    runs(Profile::Disk);
}

#[test]
fn clocks_that_go_wrong() {
    runs(Profile::Clock);
}

#[test]
fn everything_at_once() {
    runs(Profile::Everything);
}

#[test]
fn many_regions_that_sleep() {
    runs(Profile::Idle);
}

#[test]
fn members_without_a_coordinator() {
    runs(Profile::Static);
}

#[test]
fn stores_that_join_a_balanced_cluster() {
    runs(Profile::Balance);
}

/// The seeds choose servers and embedded members, with each way in.
#[test]
fn stores_that_are_lost_for_good() {
    let successors: u64 = (0..6).map(|seed| passes(seed, Profile::Disaster).successors).sum();
    assert!(successors >= 12, "recoveries have made only {successors} regions");
}

/// The end of each run has about twenty commits, so the others were made during the faults.
#[test]
fn transactions_in_every_profile() {
    for profile in Profile::ALL {
        let mut beyond_the_ends = 0;
        let is_enough = |seed: u64| {
            beyond_the_ends += passes_with(Api::Txn, seed, profile).transactions.saturating_sub(20);
            seed >= 2 && beyond_the_ends > 10
        };
        assert!((0..6).any(is_enough), "in {profile} only {beyond_the_ends} commits have met the faults");
    }
}

/// The scenes of `kept_locks` reach each way of a loss for certain. Random runs must reach the usual ones, and both
/// bounds.
#[test]
fn locks_in_memory_are_handed_over_and_lost() {
    let mut missing = vec!["a handover", "a crash", "an election", "a full memory", "a full index"];
    let names = missing.clone();
    // Few runs have an election under a lock.
    for seed in 0..4 * MOST_SEEDS {
        let locks = passes_with(Api::Txn, seed, Profile::Everything).locks;
        let [crash, election] = [LockLoss::Crash, LockLoss::Election].map(|loss| locks.lost[loss as usize]);
        let counts = [locks.handed_over, crash, election, locks.full_memories, locks.full_indexes];
        missing.retain(|name| names.iter().zip(counts).all(|(counted, count)| counted != name || count == 0));
        if missing.is_empty() {
            return;
        }
    }
    panic!("no lock in memory has met {missing:?}");
}

/// Watchers must get far enough to prove something.
#[test]
fn watchers_under_faults() {
    let mut counts = sim::WatchCounts::default();
    let profiles = [Profile::Calm, Profile::Crash, Profile::Everything, Profile::Static, Profile::Disaster];
    for (seed, profile) in (0..10).zip(profiles.into_iter().cycle()) {
        let feature = Some(Feature::Watches);
        let coordinator = WayIn::ALL[seed as usize % WayIn::ALL.len()];
        let report = run(&Settings { api: Api::Txn, feature, coordinator, regions: 6, ..Settings::new(seed, profile) });
        counts.add(&report.unwrap_or_else(|failure| panic!("seed {seed} {profile}: {}", failure.what)).watches);
    }
    let sim::WatchCounts { changes, marks, polls, resumes, histories_gone, copies } = counts;
    assert!(
        changes > 300 && [marks, polls, resumes, histories_gone, copies].iter().all(|count| *count > 3),
        "{counts}"
    );
}

/// Leased puts must cross borders often enough to prove something.
#[test]
fn etcd_fronts_under_faults() {
    let mut tickets = 0;
    let mut seals = 0;
    let profiles = [Profile::Calm, Profile::Crash, Profile::Network, Profile::Everything];
    for (seed, profile) in (0..12).zip(profiles.into_iter().cycle()) {
        let feature = Some(Feature::Etcd);
        let report =
            run(&Settings { api: Api::Txn, feature, regions: 6, steps: 60_000, ..Settings::new(seed, profile) });
        let report = report.unwrap_or_else(|failure| panic!("seed {seed} {profile}: {}", failure.what));
        println!("seed {seed} {profile}: {} commands with tickets, {} seals", report.tickets, report.seals);
        tickets += report.tickets;
        seals += report.seals;
    }
    assert!(tickets > 100 && seals > 20, "{tickets} commands with tickets, {seals} seals");
}

#[test]
fn either_client_wins_an_open_cluster() {
    let (mut raw, mut transactional) = (false, false);
    let both = (0..MOST_SEEDS).any(|seed| {
        let report = passes_with(Api::Open, seed, Profile::Everything);
        assert_ne!(report.operations > 0, report.transactions > 0, "seed {seed}: {report:?}");
        (raw, transactional) = (raw || report.operations > 0, transactional || report.transactions > 0);
        raw && transactional
    });
    assert!(both, "raw has won: {raw}; txn has won: {transactional}");
}
