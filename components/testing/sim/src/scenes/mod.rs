//! Scenes: short scripts that drive a whole cluster into one interleaving.
//!
//! Random runs meet some interleavings only once in thousands of seeds. A scene meets its own in a few milliseconds,
//! with the real stores, the real coordinator and all checkers. The seed decides only the delays of threads, disks and
//! the network. Each scene passes as it is, which `tests/scenes.rs` requires. A few scenes also prove a checker with a
//! [planted bug](crate::planted).
//!
//! A scene has two regions, and three stores or five. In scenes of transactions, keys below `m` are led by the first
//! store, and the others by the second.
//!
//! Reading order: `stage` with `faults`, `requests`, `actors`, `followers`, `hosts`, `lost`, `sites`; then the
//! scenes, in the order of [`SCENES`]. [`costs`] uses the same stage to count messages.

mod actors;
mod bad_tables;
mod cached_versions;
mod clients;
mod collection;
pub mod costs;
mod counts;
mod discovery;
mod expiry;
mod failovers;
mod faults;
mod feeds;
mod followers;
mod full_sites;
mod groups;
mod holes;
mod hosted;
mod hosts;
mod kept_locks;
mod key_leases;
mod lost;
mod oracle;
mod polls;
mod quotas;
mod reads;
mod reapers;
mod rebuilds;
mod recovery;
mod repeats;
mod replicas;
mod requests;
mod resolving;
mod rollbacks;
mod sites;
mod slow_disks;
mod slow_snapshots;
mod space;
mod spans;
mod stage;
mod standbys;
mod tenures;
mod tickets;

use std::time::Duration;

use txn::GcConfig;
use types::ClusterKind;

use self::stage::{Played, StagedCluster};
use crate::chance::Dice;
use crate::faults::Faults;
use crate::node::guests::NoGuests;
use crate::node::txn::mix::Mix;
use crate::outcome::{Failure, Report, caught};
use crate::phases::founding;
use crate::setup::Settings;
use crate::setup::profile::Profile;
use crate::setup::scale;
use crate::setup::shape::Shape;
use crate::setup::way_in::WayIn;
use crate::simulation::Simulation;

/// A script, and the cluster that it needs.
#[derive(Clone, Copy, Debug)]
pub struct Scene {
    /// Its name, as hunts and the command line have it.
    pub name: &'static str,
    kind: ClusterKind,
    way: WayIn,
    stores: usize,
    /// With a life time the stores advance the safe points. Without one, only the script moves the safe points.
    life_time: Option<Duration>,
    /// Each byte stands for so many bytes of production.
    scale: u64,
    script: fn(&mut StagedCluster<'_>) -> Played,
}

macro_rules! scene {
    ($module:ident::$script:ident) => {
        Scene {
            name: stringify!($script),
            kind: ClusterKind::TXN,
            way: WayIn::Single,
            stores: 3,
            life_time: None,
            scale: 1,
            script: $module::$script,
        }
    };
    ($module:ident::$script:ident by $way:ident) => {
        Scene { way: WayIn::$way, ..scene!($module::$script) }
    };
    ($module:ident::$script:ident on five) => {
        Scene { stores: lost::STORES, ..scene!($module::$script) }
    };
    ($module:ident::$script:ident scaled) => {
        Scene { scale: scale::SCALE, life_time: Some(scale::LIFE_TIME), ..scene!($module::$script by Init) }
    };
    ($module:ident::$script:ident, $life_time:expr) => {
        Scene { life_time: Some($life_time), ..scene!($module::$script) }
    };
}

/// Every scene.
pub const SCENES: &[Scene] = &[
    scene!(tenures::a_new_leader_commits),
    scene!(tenures::a_neighbour_commits),
    scene!(tenures::a_batch_misses_a_leader),
    scene!(tenures::a_resolve_starts_again),
    scene!(tenures::a_client_gives_up),
    scene!(tenures::a_deposed_leader_is_asked),
    scene!(tenures::a_long_row_is_split),
    scene!(tenures::disks_fill_up),
    scene!(tenures::a_range_delete_meets_a_commit),
    Scene { kind: ClusterKind::Open, ..scene!(tenures::two_kinds_race) },
    scene!(reads::reads_meet_a_write),
    scene!(reads::a_read_passes_a_queued_write),
    scene!(reads::the_newest_version_is_locked),
    scene!(reads::a_value_lies_behind_a_lock_record),
    scene!(reads::locks_are_scanned),
    scene!(reads::a_scan_finds_a_gap_under_a_write),
    scene!(reads::a_backup_meets_a_lock),
    scene!(cached_versions::a_cached_key_gets_a_record),
    scene!(cached_versions::a_cached_key_is_destroyed),
    scene!(cached_versions::a_cached_key_is_deleted_elsewhere),
    scene!(cached_versions::the_put_of_a_group_is_refused),
    scene!(holes::a_hole_has_a_lock),
    scene!(holes::late_readers_pass_a_hole),
    scene!(holes::a_hole_is_read_under_a_write),
    scene!(holes::gaps_with_holes_are_joined),
    scene!(counts::a_key_comes_between_counted_keys),
    scene!(counts::a_count_passes_a_deleted_key),
    scene!(counts::counts_meet_commits),
    scene!(counts::a_tally_is_left_under_a_write),
    scene!(counts::a_count_lies_before_a_version),
    scene!(counts::a_counted_range_has_a_lock),
    scene!(counts::a_counted_key_is_swept),
    scene!(counts::a_count_is_overtaken),
    scene!(counts::a_counted_range_is_deleted),
    scene!(counts::a_counted_range_is_validated),
    scene!(counts::a_follower_counts),
    scene!(replicas::a_follower_reads_beside_commits),
    scene!(replicas::a_follower_applies_a_sweep),
    scene!(replicas::a_follower_misses_an_absorb),
    scene!(replicas::a_follower_scans_a_deleted_key),
    scene!(replicas::a_follower_has_an_old_lock),
    scene!(replicas::a_follower_is_read_in_the_future),
    scene!(replicas::a_follower_is_cut_off),
    scene!(replicas::a_slow_stream_returns_to_the_leaders),
    scene!(oracle::a_question_is_in_flight),
    scene!(oracle::blind_writes_come_quickly),
    scene!(oracle::a_read_lies_ahead),
    scene!(oracle::the_clock_is_set_back),
    scene!(oracle::the_coordinator_restarts),
    scene!(repeats::a_prewrite_comes_after_its_commit),
    scene!(repeats::a_prewrite_comes_after_its_expiry),
    scene!(repeats::a_primary_comes_after_its_rollback),
    scene!(repeats::a_prewrite_falls_back),
    scene!(repeats::a_lock_comes_again),
    scene!(repeats::a_forced_lock_comes_late),
    scene!(resolving::a_cleanup_meets_an_async_commit),
    scene!(resolving::a_client_rolls_back_behind_a_resolver),
    scene!(resolving::a_client_rolls_back_behind_its_commit),
    scene!(resolving::the_primary_has_changed),
    scene!(resolving::half_a_commit_is_async),
    scene!(resolving::only_the_secondary_has_expired),
    scene!(resolving::the_primary_never_comes),
    scene!(collection::a_new_leader_has_an_old_safe_point),
    scene!(collection::the_safe_point_passes_a_prewrite),
    scene!(collection::a_secondary_outlives_its_primary),
    scene!(collection::a_delete_is_swept),
    scene!(collection::gc_runs_on_spent_disks),
    scene!(collection::gc_runs_beside_spent_followers),
    scene!(collection::gc_slows_down_before_a_disk_is_spent),
    scene!(collection::the_first_region_changes_leaders, Duration::from_secs(1)),
    scene!(collection::walks_follow_each_other, collection::LIFE_TIME),
    scene!(collection::a_reader_takes_long, Duration::from_secs(2)),
    scene!(quotas::updates_leave_a_history_under_a_quota, quotas::LIFE_TIME),
    scene!(quotas::updates_leave_garbage_under_a_quota, quotas::LIFE_TIME),
    scene!(quotas::a_full_prefix_lies_beside_quiet_keys, quotas::LIFE_TIME),
    scene!(clients::a_split_divides_a_commit),
    scene!(clients::an_older_transaction_commits),
    scene!(clients::two_locks_close_a_cycle),
    scene!(clients::a_prewrite_closes_a_cycle),
    scene!(clients::a_resolver_commits_in_doubt),
    scene!(clients::a_commit_is_swept_in_doubt),
    scene!(clients::two_scans_miss_each_other),
    scene!(clients::a_reader_overtakes_a_prewrite),
    scene!(clients::a_validation_fails),
    scene!(clients::a_read_key_is_deleted_and_swept),
    scene!(kept_locks::locks_are_handed_over),
    scene!(kept_locks::a_crash_loses_a_lock),
    scene!(kept_locks::an_election_loses_a_lock),
    scene!(kept_locks::a_failed_handover_loses_a_lock),
    scene!(kept_locks::a_late_handover_loses_a_lock),
    scene!(kept_locks::transactions_without_writes_lose_locks),
    Scene { kind: ClusterKind::Raw, ..scene!(expiry::a_key_is_written_before_its_expiry) },
    Scene { kind: ClusterKind::Raw, ..scene!(expiry::the_clocks_go_back_after_a_read) },
    Scene { kind: ClusterKind::Raw, ..scene!(expiry::a_swap_fails_on_a_due_key) },
    Scene { kind: ClusterKind::Raw, ..scene!(expiry::the_clocks_of_the_others_come_late) },
    Scene { kind: ClusterKind::Raw, ..scene!(expiry::keys_expire_on_spent_disks) },
    Scene { kind: ClusterKind::Raw, ..scene!(expiry::a_read_expires_keys_on_full_disks) },
    scene!(feeds::a_watch_meets_a_secondary),
    scene!(feeds::a_watch_passes_locks_without_data),
    scene!(feeds::a_watch_waits_for_a_lock),
    scene!(feeds::a_pushed_transaction_commits),
    scene!(feeds::many_watches_push),
    scene!(feeds::a_window_meets_a_lock),
    scene!(feeds::a_watch_resumes_inside_a_commit),
    scene!(feeds::a_delete_at_the_safe_point_is_swept),
    scene!(feeds::a_hold_keeps_a_cursor),
    scene!(feeds::a_consumer_takes_long, feeds::LIFE_TIME),
    scene!(feeds::a_recovery_loses_an_event on five),
    scene!(polls::two_phases_follow_a_close),
    scene!(polls::one_phase_follows_a_close),
    scene!(polls::a_poll_meets_a_pending_commit),
    scene!(polls::a_poll_overtakes_the_tap),
    scene!(polls::changes_meet_an_untapped_commit),
    scene!(polls::a_follower_lags_with_a_lock),
    scene!(polls::a_former_leader_is_polled),
    scene!(polls::a_deposed_leader_is_polled),
    scene!(polls::a_change_of_the_cover_is_lost),
    scene!(polls::a_swept_region_joins_the_cover),
    scene!(polls::a_snapshot_passes_the_tap),
    scene!(polls::the_journal_overflows),
    scene!(polls::the_queue_overflows),
    scene!(polls::the_locks_overflow),
    scene!(polls::a_round_finds_no_leader),
    scene!(polls::regions_sleep_under_a_watch),
    scene!(spans::a_span_grows_and_shrinks_under_writes),
    scene!(spans::a_long_lock_holds_one_span),
    scene!(spans::watches_open_at_once),
    scene!(spans::the_waiters_of_a_lock_share_a_span),
    scene!(key_leases::the_coordinator_is_away_for_a_lease),
    scene!(key_leases::a_region_is_away_for_a_lease),
    scene!(key_leases::clocks_jump_under_a_lease),
    scene!(key_leases::a_renewal_races_the_reaper),
    scene!(key_leases::disks_are_full_under_a_lease),
    scene!(key_leases::a_leader_changes_on_full_disks),
    scene!(key_leases::a_command_races_the_reaper),
    scene!(key_leases::a_leader_changes_under_a_credit),
    scene!(key_leases::the_coordinator_is_away_for_a_credit),
    scene!(key_leases::a_credit_races_the_reaper),
    scene!(key_leases::a_lease_is_revoked_under_a_credit),
    scene!(reapers::a_reaper_dies_in_its_turn on five),
    scene!(reapers::a_leader_dies_with_its_reaper on five),
    scene!(reapers::leaders_without_a_seat_take_over on five),
    scene!(reapers::all_holders_lose_their_counts on five),
    scene!(reapers::regions_sleep_under_reapers on five),
    scene!(reapers::the_leases_reach_their_limit),
    scene!(groups::a_disk_refuses_a_command),
    scene!(groups::a_command_follows_a_read_in_the_future),
    scene!(groups::keys_are_written_around_a_group),
    scene!(groups::a_group_meets_a_lock_in_its_range),
    scene!(groups::a_leader_is_deposed_under_a_group),
    scene!(groups::commands_are_retired),
    scene!(groups::two_commit_commands_cross),
    scene!(groups::callers_give_up_behind_a_range_lock),
    scene!(key_leases::leases_and_locks_are_contended),
    scene!(tickets::leased_writes_are_commands),
    scene!(tickets::a_put_is_late_for_a_revoke),
    scene!(tickets::an_old_seal_comes_late),
    scene!(tickets::a_put_overtakes_a_seal),
    scene!(tickets::keys_leave_before_a_revoke),
    scene!(tickets::puts_race_a_sweep),
    scene!(tickets::compares_fail_beside_tickets),
    scene!(tickets::a_list_is_long_and_stale),
    scene!(bad_tables::a_leaders_table_is_damaged),
    scene!(bad_tables::only_damaged_replicas_are_left),
    scene!(bad_tables::all_replicas_are_damaged),
    scene!(bad_tables::read_errors_pass),
    scene!(bad_tables::the_scrub_finds_a_cold_table),
    scene!(bad_tables::a_compaction_meets_damage),
    scene!(bad_tables::a_compaction_meets_a_bad_sector),
    scene!(bad_tables::compactions_read_wrongly),
    scene!(bad_tables::only_reads_see_the_damage),
    scene!(bad_tables::a_damaged_table_keeps_its_keys),
    scene!(slow_disks::all_disks_are_slow),
    scene!(slow_disks::all_disks_are_slow_under_the_coordinator by Init),
    scene!(slow_snapshots::a_repair_outlasts_its_timeouts by Init),
    scene!(standbys::roles_switch_under_kills),
    scene!(standbys::a_drill_goes_back_at_once),
    scene!(standbys::a_replicator_races_a_command),
    scene!(standbys::a_replicator_wakes_in_a_switchover),
    scene!(standbys::a_fence_stops_all_writers),
    scene!(standbys::a_commit_comes_after_a_switchover),
    scene!(standbys::a_lease_outlasts_a_standby),
    scene!(standbys::a_replicator_dies_in_a_window),
    scene!(standbys::a_replicator_outlives_a_failover),
    scene!(standbys::leased_keys_change_clusters),
    scene!(failovers::a_client_stays_at_the_old_primary),
    scene!(failovers::timestamps_jump_before_a_failover),
    scene!(failovers::the_primary_gets_other_servers),
    scene!(failovers::a_replicator_loses_its_route),
    scene!(failovers::both_sites_hear_of_a_fault),
    scene!(failovers::a_new_replicator_finds_a_fence),
    scene!(failovers::a_stopped_replicator_is_brought_back),
    scene!(failovers::the_history_ends_after_an_interrupted_switchover),
    scene!(failovers::the_standby_is_recovered_after_an_interrupted_switchover),
    scene!(failovers::the_primary_is_replaced_after_an_interrupted_switchover),
    scene!(failovers::a_stranger_takes_the_address_of_the_primary),
    scene!(failovers::a_restore_brings_a_record_back),
    scene!(failovers::a_standby_takes_over_unfinished_work),
    scene!(failovers::a_standby_has_an_outage),
    scene!(failovers::a_switchover_waits_for_no_gateway),
    scene!(space::deletes_meet_full_disks scaled),
    scene!(space::deletes_meet_a_smaller_follower scaled),
    scene!(space::deletes_go_on_under_a_hold scaled),
    scene!(space::deletes_wait_in_large_memtables scaled),
    scene!(space::a_server_joins_spent_disks scaled),
    scene!(space::regions_take_turns_on_full_disks scaled),
    scene!(space::a_disk_fills_under_a_snapshot scaled),
    scene!(space::a_snapshot_fits_only_once scaled),
    scene!(space::members_of_a_full_store_compact scaled),
    scene!(space::a_range_is_deleted_as_its_errors_advise scaled),
    scene!(space::servers_join_full_disks scaled),
    scene!(space::a_full_primary_switches_over scaled),
    scene!(space::a_full_standby_takes_over scaled),
    scene!(space::a_torn_standby_gets_space scaled),
    scene!(space::a_backlog_is_too_slow_for_full_disks scaled),
    scene!(space::deletes_meet_a_full_standby scaled),
    scene!(space::full_sites_are_cured scaled),
    scene!(full_sites::a_full_standby_folds_its_backlog),
    scene!(full_sites::a_backlog_outgrows_the_memory),
    scene!(full_sites::a_full_sync_deletes_on_full_disks),
    scene!(full_sites::a_stuck_standby_lets_its_hold_end),
    scene!(full_sites::a_removed_hold_stays_removed),
    scene!(full_sites::roles_change_on_full_disks),
    scene!(full_sites::full_disks_stop_a_switchover),
    scene!(full_sites::full_disks_stop_the_sync_of_a_switchover),
    scene!(hosted::a_deposed_coordinator_is_asked by Init),
    scene!(hosted::a_coordinator_misses_a_term by Init),
    scene!(hosted::members_take_timestamps),
    scene!(hosted::a_wrong_clock_is_elected by Init),
    scene!(hosted::apply_stalls_under_the_coordinator by Init),
    scene!(hosted::a_store_joins_full_disks by Init),
    scene!(hosted::a_key_lies_behind_the_system_region by Init),
    scene!(hosted::the_coordinator_gets_its_own_stores by Init),
    scene!(hosted::a_silent_voter_is_removed by Init),
    scene!(discovery::all_stores_move by Init),
    scene!(discovery::the_leader_vanishes by Init),
    scene!(discovery::a_volume_returns by Init),
    scene!(discovery::two_inits_meet by Init),
    scene!(discovery::an_empty_seed_gets_an_init by Init),
    scene!(discovery::a_client_comes_during_init by Init),
    scene!(discovery::a_sealed_coordinator_restarts by MoveIn),
    scene!(discovery::one_voter_gets_the_decision by MoveIn),
    scene!(discovery::a_removed_voter_gets_the_decision by MoveIn),
    scene!(rebuilds::a_damaged_leader_is_rebuilt by Init),
    scene!(rebuilds::a_rebuild_goes_on_during_a_pause by Init),
    scene!(rebuilds::a_damaged_store_has_a_spare by Init),
    scene!(rebuilds::a_bad_sector_beside_a_spare_waits_for_an_order by Init),
    scene!(rebuilds::a_mark_without_damage_begins_no_repair by Init),
    scene!(rebuilds::a_shut_store_is_rebuilt by Init),
    scene!(rebuilds::a_rebuild_is_killed_at_each_step by Init),
    scene!(rebuilds::a_second_store_is_lost_at_each_step by Init),
    scene!(rebuilds::two_stores_are_damaged by Init),
    scene!(rebuilds::three_stores_are_damaged by Init),
    scene!(rebuilds::the_scrub_for_a_permit_finds_damage by Init),
    scene!(rebuilds::a_replica_lags_beside_a_damaged_store by Init),
    scene!(recovery::a_survivor_misses_the_commits on five),
    scene!(recovery::a_removed_peer_survives on five),
    scene!(recovery::a_split_is_never_committed on five),
    scene!(recovery::a_parent_has_the_longer_log on five),
    scene!(recovery::a_winner_fails_too on five),
    scene!(recovery::a_write_comes_before_the_recovery_fence on five),
    scene!(recovery::a_recovery_fenced_parent_splits on five),
    scene!(recovery::a_neighbour_absorbs_lost_keys on five),
    scene!(recovery::a_merge_names_a_recovery_fenced_target on five),
    scene!(recovery::a_target_leaves_its_source on five),
    scene!(recovery::a_target_outlives_its_source on five),
    scene!(recovery::each_look_finds_a_gap on five),
    scene!(recovery::a_failed_store_returns by Init),
    scene!(recovery::a_failed_store_has_a_lease on five),
    scene!(recovery::the_survivor_has_old_bounds by Init),
    Scene { kind: ClusterKind::Raw, ..scene!(rollbacks::a_leader_dies_after_a_lost_tail on five) },
    Scene { kind: ClusterKind::Raw, ..scene!(rollbacks::one_region_shows_a_lost_tail on five) },
    Scene { kind: ClusterKind::Raw, ..scene!(rollbacks::an_old_volume_is_restored on five) },
    Scene { kind: ClusterKind::Raw, ..scene!(rollbacks::all_volumes_return_from_different_moments) },
];

impl Scene {
    /// The scene of this name.
    pub fn of(name: &str) -> Option<&'static Self> {
        SCENES.iter().find(|scene| scene.name == name)
    }

    /// Plays the scene. Of the settings only the seed and `verbose` count.
    pub(crate) fn play(&self, settings: &Settings) -> Result<Report, Box<Failure>> {
        let manual = GcConfig { walks: false, ..GcConfig::default() };
        let gc = self.life_time.map_or(manual, |life_time| GcConfig { life_time, walks: true, ..Default::default() });
        let gc = GcConfig { history_bytes: gc.history_bytes / self.scale, ..gc };
        let spares = if self.way == WayIn::Single { 0 } else { hosts::SPARES };
        let mut simulation = prepare_scene(settings.seed, (self.stores, spares), self.kind, gc, settings.verbose);
        simulation.world.shape.scale = self.scale;
        founding::choose_way(&mut simulation, self.way, settings.seed);
        caught(settings, simulation, |simulation| {
            let mut stage = StagedCluster::new(simulation);
            (self.script)(&mut stage)?;
            stage.finish()
        })
    }
}

/// Some stores and some spare ones, with a border at `m`, and without clients, faults, moves or schedulers. Nothing
/// runs yet.
pub(crate) fn prepare_scene(
    seed: u64,
    (stores, spares): (usize, usize),
    kind: ClusterKind,
    gc: GcConfig,
    verbose: bool,
) -> Simulation {
    let borders = vec![bytes::Bytes::from_static(b"m")];
    let mut shape = Shape::with_split_keys(stores, borders, false, &mut Dice::fork(seed, "shape", 0)).with_kind(kind);
    (shape.machines, shape.balances, shape.old_store) = (shape.stores + spares, false, None);
    let faults = Faults::new(Profile::Calm, Dice::fork(seed, "faults", 0));
    let mut simulation = Simulation::new(seed, shape, faults, None, Box::new(NoGuests), verbose);
    simulation.clients.add_mix(&mut simulation.world, Mix::none(gc), Dice::fork(seed, "transactions", 0));
    simulation
}
