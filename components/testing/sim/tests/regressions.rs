//! Seeds that found a bug of the product once. What each of them does changes with every change of the order of events,
//! so the bug has a test of its own beside the code that had it; a seed costs little and is kept all the same.

use sim::{Api, Profile, Settings, WayIn, run};

fn passes(settings: Settings) {
    if let Err(failure) = run(&settings) {
        panic!("{settings:?}: {}\n{}", failure.what, failure.trace);
    }
}

/// A log engine that failed while its store met another left the store running (D15); `store/tests/faults.rs`.
#[test]
fn a_store_whose_log_engine_fails_while_it_meets_another() {
    passes(Settings::new(36, Profile::Everything));
}

/// Keys that were not served passed from a region to a gap, and health took them for a new finding;
/// `overview/src/problem/tests.rs`.
#[test]
fn a_coordinator_that_learns_of_splits_while_health_looks() {
    passes(Settings { regions: 6, steps: 60_000, ..Settings::new(39, Profile::Everything) });
}

/// A coordinator tried a write again at once that its stopped store refused at once, for ever;
/// `metadata/src/tests/machine.rs`.
#[test]
fn a_coordinator_on_a_store_that_stops() {
    passes(Settings { regions: 2, ..Settings::new(33, Profile::Everything) });
}

/// A peer was told to go, and heard in the same round what its last `RawNode` waited for; nobody took note of it.
/// `store/tests/lifecycle.rs`.
#[test]
fn a_peer_that_is_told_to_go_in_the_round_of_its_last_completion() {
    let small = |seed, profile| Settings { regions: 6, stores: 4, steps: 20_000, ..Settings::new(seed, profile) };
    passes(small(1136, Profile::Crash));
    passes(small(1152, Profile::Everything));
    passes(small(1047, Profile::Clock));
}

/// A machine that had ended before it heard of its region's last split was removed with the range from before; a crash,
/// and the restart cleared what was its child's by then. `store/tests/lifecycle.rs`.
#[test]
fn a_peer_that_is_removed_behind_a_split_of_which_it_never_heard() {
    passes(Settings::new(20_261_939, Profile::Disk));
}

/// A log was deleted up to a compaction of which its region had not heard yet, and the region read from it.
/// `store/tests/stepped.rs`.
#[test]
fn a_region_that_reads_its_log_before_it_hears_of_a_compaction() {
    passes(Settings::new(20_262_744, Profile::Disk));
}

/// A child that woke with its parent's replay, had heard of a leader in its first life and not voted, took part in an
/// election at once (D8).
#[test]
fn a_child_that_wakes_has_known_a_leader() {
    passes(Settings::new(777_323, Profile::Crash));
}

/// A snapshot that brought less than its peer had hid what was kept for it from another region's snapshot (D10).
/// `store/src/lifecycle/claims/tests.rs`.
#[test]
fn a_snapshot_beside_one_that_brings_less_than_its_peer_had() {
    passes(Settings::new(71_090, Profile::Crash));
    passes(Settings { stores: 5, regions: 6, ..Settings::new(72_117, Profile::Disk) });
}

/// The machine of a leader ended, and the snapshots that it had ordered kept their permits.
/// `region/tests/snapshots.rs`.
#[test]
fn a_leader_whose_machine_ends_with_a_snapshot_on_order() {
    passes(Settings::new(3_001_127, Profile::Calm));
}

/// A coordinator whose records could not be read once never answered again. `metadata/src/tests/machine.rs`.
#[test]
fn a_coordinator_whose_disk_fails_while_it_loads() {
    passes(Settings::new(3_000_821, Profile::Disk));
}

/// A fault of the simulator: the planned end of a healed cut reconnected a store that the checker `sleep` had cut off.
/// `sim/tests/cluster.rs`.
#[test]
fn a_cut_behind_a_healed_cut_of_the_same_wire() {
    passes(Settings::new(2_000_022, Profile::Network));
}

/// A follower met its leader before it knew the leader as a member. The follower fell asleep, and its store showed no
/// leader. `region/tests/transcripts/leader_known_late.txt`.
#[test]
fn a_follower_that_learns_late_of_its_leaders_membership() {
    passes(Settings::new(5_100_181, Profile::Calm));
}

/// A fault of the simulator: a log writer's thread still hung in a stall from before the heal, and the checker `sleep`
/// took a second store away. `sim/src/phases/sleep.rs`.
#[test]
fn a_log_writer_that_hangs_beyond_the_heal() {
    passes(Settings::new(8_300_007, Profile::Disk));
}

/// A fault of the simulator: the checker `sleep` took a write of the coordinator to its own region for a member that
/// lags. `sim/src/phases/sleep.rs`.
#[test]
fn a_coordinator_that_writes_while_the_regions_sleep() {
    passes(Settings { steps: 50_000, ..Settings::new(1_798_284_076, Profile::Everything) });
}

/// A store with one poller that hung lost its leaders (P8), and took new ones from the scheduler through its other
/// poller. `store/tests/pre_transfer.rs`.
#[test]
fn a_store_that_hangs_while_leaders_are_balanced() {
    passes(Settings { steps: 50_000, ..Settings::new(5004, Profile::Idle) });
}

/// A barrier expired by the coordinator's wall clock. The clock was set back, and the barrier stopped all collection
/// for as long. `metadata/src/tests/safe_points.rs`.
#[test]
fn a_barrier_whose_clock_is_set_back() {
    passes(Settings { api: Api::Txn, steps: 40_000, regions: 6, ..Settings::new(7, Profile::Everything) });
}

/// A store led a region again, and had not counted the writes under the other leader. Their old versions stayed. Also
/// in `txn/src/tasks/ledger.rs`.
#[test]
fn a_region_that_comes_back_is_collected() {
    passes(Settings { api: Api::Txn, steps: 50_000, regions: 20, ..Settings::new(1_798_307_559, Profile::Network) });
}

/// A read of the newest version repeated its request and asked to pass a lock, and the lock's primary was committed
/// meanwhile. The checker `versions` took the second request for a new read.
#[test]
fn a_read_that_passes_a_lock_while_its_primary_commits() {
    let settings = Settings::new(1_798_449_411, Profile::Everything);
    passes(Settings { api: Api::Txn, coordinator: WayIn::Init, steps: 50_000, regions: 20, ..settings });
}

/// A paused coordinator ticked after its successor. The checker `swings` judged its old moves again, by newer reports.
#[test]
fn a_deposed_coordinator_that_ticks_once_more() {
    let settings = Settings::new(1_798_332_996, Profile::Idle);
    passes(Settings { coordinator: WayIn::Init, steps: 50_000, regions: 20, ..settings });
}

fn soaked(seed: u64, profile: Profile, api: Api, coordinator: WayIn) -> Settings {
    Settings { api, coordinator, steps: 50_000, regions: 20, ..Settings::new(seed, profile) }
}

/// A recovery had lost the closed counter of ids. After a restart, a member took ids from a new counter, and two
/// regions got one id. `embed/tests/ids.rs`.
#[test]
fn a_member_that_splits_before_it_has_found_its_recovered_coordinator() {
    passes(soaked(1_798_513_342, Profile::Disaster, Api::Txn, WayIn::Init));
}

/// The reads of resolve-locks passes made a leader with a hanging log send heartbeats, so its followers never
/// campaigned (P8). `store/tests/pre_transfer.rs`.
#[test]
fn a_leader_whose_log_hangs_while_it_is_read() {
    passes(soaked(1_798_513_319, Profile::Static, Api::Open, WayIn::Init));
}

/// A fault of the simulator: a cluster counted as settled while a store was still to stop, and the store restarted in
/// its sleep.
#[test]
fn a_store_whose_stop_outlasts_the_faults() {
    passes(soaked(1_798_513_334, Profile::Clock, Api::Raw, WayIn::Init));
}

/// A fault of the simulator: it took a store away for good, although no disk had the commit of the promotion that
/// replaced its vote.
#[test]
fn a_store_whose_vote_an_unrecorded_promotion_still_needs() {
    passes(soaked(1_798_544_952, Profile::Everything, Api::Raw, WayIn::Init));
}
