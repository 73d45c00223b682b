//! Every scene passes. The comment of a scene names the bugs that it was written for, each with its rule or with the
//! report of another project that had the bug.

use std::collections::BTreeSet;

use sim::scenes::SCENES;
use sim::{Profile, Settings, run};

fn play(scene: &'static str, seed: u64) {
    if let Err(failure) = run(&Settings { scene: Some(scene), ..Settings::new(seed, Profile::Calm) }) {
        panic!("{}\n{scene} with seed {seed}: {}", failure.trace, failure.what);
    }
}

/// One test for each scene, with its seed.
macro_rules! scenes {
    ($($scene:ident: $seed:literal;)*) => {
        const PLAYED: &[&str] = &[$(stringify!($scene)),*];

        $(#[test]
        fn $scene() {
            play(stringify!($scene), $seed);
        })*
    };
}

#[test]
fn every_scene_is_played() {
    let played: BTreeSet<&str> = PLAYED.iter().copied().collect();
    assert_eq!(played, SCENES.iter().map(|scene| scene.name).collect());
}

scenes! {
    // A damaged leader refuses reads that other replicas could serve (H1; TiKV 10578).
    // A compaction meets known damage, also after a restart (H2).
    a_leaders_table_is_damaged: 1;
    // A damaged peer never campaigns, so whole keys are not served (H1).
    only_damaged_replicas_are_left: 1;
    // Damaged leaders hand over to each other for ever (H1).
    all_replicas_are_damaged: 1;
    // An error of the cable condemns a store (H2).
    read_errors_pass: 1;
    // Damage at a follower stays unseen until it is needed (H6).
    the_scrub_finds_a_cold_table: 1;
    // A store that a compaction has stopped stops again after each start (H2).
    a_compaction_meets_damage: 1;
    // A bad sector stops the store after each start, and never counts as damage (H2).
    a_compaction_meets_a_bad_sector: 1;
    // One wrong read ends all compactions for good (H2).
    compactions_read_wrongly: 1;
    only_reads_see_the_damage: 1;
    a_damaged_table_keeps_its_keys: 1;
    // A new tenure commits without a question to the oracle (T10; TiKV 8468).
    a_new_leader_commits: 1;
    // A region keeps its max_ts and its sync when it absorbs a neighbour (T10).
    a_neighbour_commits: 1;
    // A batch enters the log in a later tenure than the one that evaluated it (T2).
    a_batch_misses_a_leader: 1;
    // A request keeps its progress when its batch is refused and it starts again (T1).
    a_resolve_starts_again: 1;
    // A request frees its latches at its deadline, while its entry is not applied (T3).
    a_client_gives_up: 1;
    // A leader answers in its last tenure without a lease or a quorum (T5).
    a_deposed_leader_is_asked: 1;
    // A split falls between two versions of a key (T7).
    a_long_row_is_split: 1;
    // A full disk refuses the commit that would free a lock (T8).
    // A disk without a reserve takes ever more rollbacks (T8).
    disks_fill_up: 1;
    // A range delete does not wait for the writers of its region (T15).
    a_range_delete_meets_a_commit: 1;
    // A store of an open cluster takes the kind of its first client without a question to the coordinator (T21).
    two_kinds_race: 1;

    // A reader does not wait for the writers that hold its rows (T4).
    // A batch get waits only for the writer of its first key (T4; TiKV 9069).
    // A scan waits for no writer (T4; TiDB 21339).
    // A reverse scan looks for writers between its ends in the wrong order (T4; TiKV 11440).
    reads_meet_a_write: 1;
    // A prewrite reads max_ts before it has its latches (T9).
    a_read_passes_a_queued_write: 1;
    // A read of the newest version passes the primary lock of an async commit (T9; TiKV 8589).
    the_newest_version_is_locked: 1;
    // A read stops at a record that has changed no value (TiKV 13839).
    // A read gives a value with the commit timestamp of a later record that has changed no value (TiKV 19393).
    a_value_lies_behind_a_lock_record: 1;
    // A scan of locks leaves the pessimistic ones out (T19; TiKV 15066).
    // A scan of locks does not raise max_ts (T9; TiKV 9526).
    locks_are_scanned: 1;
    // A gap has the row of a write that is applied after the snapshot of its scan (G3).
    a_scan_finds_a_gap_under_a_write: 1;
    // A backup leaves a locked key out, although its transaction is committed (K2).
    a_backup_meets_a_lock: 0;

    // A follower catches up, and the leader does not hear of its timestamp (V10; TiKV 12109).
    a_follower_reads_beside_commits: 1;
    // A follower finds a swept key absent (V11).
    a_follower_applies_a_sweep: 1;
    // A follower answers for a merged region with its old range (V9).
    a_follower_misses_an_absorb: 1;
    // A follower keeps gaps, and no write cuts them (V9).
    a_follower_scans_a_deleted_key: 1;
    // A follower answers with a lock that is gone (V12).
    a_follower_has_an_old_lock: 1;
    // A follower keeps a statement above the oracle (V10).
    a_follower_is_read_in_the_future: 1;
    // A follower serves a read of the newest version (V9; TiKV 14715), or needs its leader below its statement.
    a_follower_is_cut_off: 1;
    // A replica that lags delays each step of a RangeStream (E21).
    a_slow_stream_returns_to_the_leaders: 1;

    // A group takes a cached version that is not the newest record of its key (N8).
    a_cached_key_gets_a_record: 1;
    a_cached_key_is_destroyed: 1;
    a_cached_key_is_deleted_elsewhere: 1;
    the_put_of_a_group_is_refused: 1;
    // A scan misses the lock in a hole of a gap, or closes that hole (G7).
    a_hole_has_a_lock: 1;
    // A hole closes below a version, or without the timestamp of its delete (G7).
    late_readers_pass_a_hole: 1;
    // A hole closes while a write of its key runs (G7).
    a_hole_is_read_under_a_write: 1;
    // A joined gap hides the live keys of one of its parts (G7).
    gaps_with_holes_are_joined: 1;

    // A range is resolved above the secondary lock of a committed transaction (W4).
    a_watch_meets_a_secondary: 0;
    // A pessimistic lock, or a lock without a write, holds a watch (W4).
    a_watch_passes_locks_without_data: 0;
    // A watch passes a lock that it cannot push, or does not say why it waits (W7).
    a_watch_waits_for_a_lock: 0;
    // The locks of a pushed transaction hold nothing (W7).
    a_pushed_transaction_commits: 0;
    // Each watch pushes with a new timestamp (W7).
    many_watches_push: 0;
    // A window does not wait at a lock (W15).
    a_window_meets_a_lock: 0;
    // A cursor has no key (W13).
    a_watch_resumes_inside_a_commit: 0;
    // A watch goes on at the safe point itself (W14; etcd 18089).
    a_delete_at_the_safe_point_is_swept: 0;
    // A hold keeps no history, or outlives its removal (W14).
    a_hold_keeps_a_cursor: 0;
    // The requests of a watch do not count for the stores' barriers (W14).
    a_consumer_takes_long: 0;
    // A watch goes on over the writes that a recovery has lost (W14, U12).
    a_recovery_loses_an_event: 0;

    // A store closes its ranges ahead of the oracle (W1).
    two_phases_follow_a_close: 0;
    // A computed commit timestamp lies below the floor (W2).
    one_phase_follows_a_close: 0;
    // A store resolves above a pending commit, or knows such commits only under a subscription (W3, W9).
    a_poll_meets_a_pending_commit: 0;
    // A commit passes from the pending set to the journal unseen (W5).
    a_poll_overtakes_the_tap: 0;
    // `Changes` reads only the rows of the journal's versions (W11).
    changes_meet_an_untapped_commit: 0;
    // The locks outside of the cover hold the resolved timestamp (W4).
    a_follower_lags_with_a_lock: 0;
    // A transfer, a merge or a split leaves a range in the cover (W5, W6; CockroachDB 44878).
    a_former_leader_is_polled: 0;
    // A range stays in the cover after its supports have ended (W5, W6).
    a_deposed_leader_is_polled: 0;
    // An answer has only the last change of the cover (W6).
    a_change_of_the_cover_is_lost: 0;
    // A store answers for a new range with old safe points (W5, W14).
    a_swept_region_joins_the_cover: 0;
    // A journal counts as complete behind a snapshot (W9).
    a_snapshot_passes_the_tap: 0;
    // A dropped version does not raise *since*, or raises it for a cold region too (W10).
    the_journal_overflows: 0;
    // A full queue drops a lock unnoticed (W10).
    the_queue_overflows: 0;
    // A full table drops a lock unnoticed (W10).
    the_locks_overflow: 0;
    // A round skips a region without a leader (W12).
    a_round_finds_no_leader: 0;
    // A watch asks or wakes sleeping regions, or its mark stands still (W6, W13).
    regions_sleep_under_a_watch: 0;
    // A stream misses or repeats events when its span is replaced (E18).
    // A front goes on reading keys that nobody watches (E18).
    a_span_grows_and_shrinks_under_writes: 1;
    // A lock delays the events of another region (E18), or counts as a lost leader (E6).
    a_long_lock_holds_one_span: 1;
    // A resumed watch waits for the cluster, or passes a Compact (E19).
    watches_open_at_once: 1;
    // Each waiter of a lock opens a reader, and scans (E18).
    the_waiters_of_a_lock_share_a_span: 1;

    // A caller joins a question to the oracle that has left already (T17).
    a_question_is_in_flight: 1;
    // A blind write commits above a newer version without another sync (T10).
    blind_writes_come_quickly: 1;
    // A store serves a read at a timestamp that the oracle has not given (T11; TiDB 56809).
    a_read_lies_ahead: 1;
    // The oracle's time stands still while its clock is behind, so no lock expires (T17).
    the_clock_is_set_back: 1;
    // A coordinator tells safe points before it serves (T17).
    the_coordinator_restarts: 1;

    // A blind prewrite does not look for its own commit (TiDB 26359).
    // A blind prewrite looks for its own commit only if it says that it is a repeat (TiKV 11187).
    // A repeated prewrite tells of another lock before it looks for its own commit (TiDB 34066).
    a_prewrite_comes_after_its_commit: 1;
    // The rollback of a lock leaves no record (TiKV 7364).
    a_prewrite_comes_after_its_expiry: 1;
    // A status check says that a transaction without a lock is rolled back, and leaves no record (TiKV 16620).
    a_primary_comes_after_its_rollback: 1;
    // A status check does not raise max_ts (T9; TiDB 33641).
    // The repeat of a prewrite that has fallen back is answered as an async commit (TiDB 23477).
    a_prewrite_falls_back: 1;
    // A request for a held lock does not check that the key is new (TiDB 40114).
    // A pessimistic lock does not look for the end of its own transaction (TiDB 43540).
    // The commit of a pessimistic lock writes a record (TiKV 14551).
    a_lock_comes_again: 1;
    // A prewrite accepts a pessimistic lock that a late request has taken again (TiKV 14311).
    a_forced_lock_comes_late: 1;

    // A cleanup rolls an expired async lock back without a look at the other locks (T14).
    a_cleanup_meets_an_async_commit: 1;
    // The resolver commits a secondary key of an async commit before the primary key (T14).
    a_client_rolls_back_behind_a_resolver: 1;
    // A rollback removes a prewritten secondary lock without a question to the primary key (T14).
    a_client_rolls_back_behind_its_commit: 1;
    // A status check judges a transaction by a lock that is not its primary lock (TiDB 42937).
    the_primary_has_changed: 1;
    // The resolver commits by the locks of a transaction although one of them is not async (TiDB 23540).
    // A status check leaves an async lock alone although the transaction has fallen back (TiDB 24384).
    half_a_commit_is_async: 1;
    // The resolver ends a transaction by the time of a secondary lock (TiDB 14063).
    only_the_secondary_has_expired: 1;
    // The resolver rolls an async commit back, and leaves the lock that it has met (TiDB 59494).
    the_primary_never_comes: 1;

    // A cached count follows only the rows that it has counted (G5).
    // A reader takes a cached count with a version above its timestamp (G5).
    a_key_comes_between_counted_keys: 1;
    // The newest timestamp of a cached count lacks its deletes, or its gaps (G5).
    a_count_passes_a_deleted_key: 1;
    // A count does not raise max_ts, or does not wait for writers (G5, T9).
    counts_meet_commits: 1;
    // A new cached count lacks the writes that run beside its count (G6).
    a_tally_is_left_under_a_write: 1;
    // A new cached count lacks the rows with later versions (G5).
    a_count_lies_before_a_version: 1;
    // A new cached count lacks its locked rows, or a correction passes their locks (G5).
    a_counted_range_has_a_lock: 1;
    // A correction reads below the safe point (G5, T18).
    a_counted_key_is_swept: 1;
    // A count takes a cached count from after its snapshot (G5).
    a_count_is_overtaken: 1;
    // A cached count outlives a range delete, or is left beside one (G6).
    a_counted_range_is_deleted: 1;
    // A validation skips the range of a cached count (G5).
    a_counted_range_is_validated: 1;
    // A follower keeps cached counts (G5).
    a_follower_counts: 1;

    // A new tenure keeps the old safe points of its store (T10, T18).
    a_new_leader_has_an_old_safe_point: 1;
    // A repeated prewrite is checked against the safe point before it looks for its own commit (T18).
    the_safe_point_passes_a_prewrite: 1;
    // A resolve-locks pass advances the GC safe point, and resolves no lock (T19).
    // A resolve-locks pass rolls old locks back without a question to their primary keys (T19; TiDB 45134).
    a_secondary_outlives_its_primary: 1;
    // A GC pass removes a delete, and keeps the versions that it hides (T20).
    a_delete_is_swept: 1;
    // A batch of the GC is larger than the rest of the disk (D18).
    gc_runs_on_spent_disks: 1;
    // A leader books deletes only on its own disk (D18).
    gc_runs_beside_spent_followers: 1;
    // Deletes wait only on a spent disk (D18).
    gc_slows_down_before_a_disk_is_spent: 1;
    // The time until the next resolve-locks pass begins again with each leader of the first region (T19).
    the_first_region_changes_leaders: 1;
    // The scans of a resolve-locks pass set a barrier, which delays the next pass (T19).
    walks_follow_each_other: 1;
    // A store sets no barrier for its long readers (T19).
    a_reader_takes_long: 1;
    // A quota counts the history of the etcd port, which only root can compact (J21).
    // A new leader closes a prefix before it has counted the keys (J21).
    updates_leave_a_history_under_a_quota: 1;
    // Only a full prefix is counted and reclaimed, so garbage closes it again and again (J21).
    updates_leave_garbage_under_a_quota: 1;
    // The garbage of a full prefix waits for the GC pass of its whole region (T20).
    a_full_prefix_lies_beside_quiet_keys: 1;

    // A client commits the parts of a divided transaction in one phase each (T22).
    a_split_divides_a_commit: 1;
    // A client takes no new timestamp before a commit in one phase (T22).
    an_older_transaction_commits: 1;
    // A waiting request does not tell the graph of its wait (T16).
    two_locks_close_a_cycle: 1;
    // A prewrite waits for every living lock, although the graph does not see its wait (T22).
    a_prewrite_closes_a_cycle: 1;
    // A client in doubt rolls its keys back, and reports a failure (T23).
    // A client reports a failure after a prewrite without an answer (T23; client-go 1297).
    a_resolver_commits_in_doubt: 1;
    // A client in doubt takes a missing record below the safe point for a rollback (T23).
    a_commit_is_swept_in_doubt: 1;
    // A serializable transaction validates the keys that its scans found, and not their ranges (T24).
    two_scans_miss_each_other: 1;
    // A client takes its commit timestamp before its keys are locked (N7).
    a_reader_overtakes_a_prewrite: 1;
    // A client commits before its validation has answered (T24).
    a_validation_fails: 1;
    // A validation compares the safe point with the commit timestamp, and not with the start (T24).
    a_read_key_is_deleted_and_swept: 1;

    // A transfer, a split or a merge loses the locks in memory (T27).
    locks_are_handed_over: 1;
    // A prewrite takes a lost lock again although its key has changed (T31).
    a_crash_loses_a_lock: 1;
    // A lock in memory outlives its tenure (T1).
    an_election_loses_a_lock: 1;
    // A change of the region waits for a handover that has failed (T27).
    a_failed_handover_loses_a_lock: 1;
    // A change of the region waits for a handover without a bound (T27).
    a_late_handover_loses_a_lock: 1;
    // A client does not prewrite the keys that it has only locked (T31).
    transactions_without_writes_lose_locks: 1;
    // A reaper counts the time without a coordinator (X11).
    the_coordinator_is_away_for_a_lease: 1;
    // A reaper counts the time without a quorum (X11).
    a_region_is_away_for_a_lease: 1;
    // A reaper takes timestamps, or a jump of its own clock, for time (X11).
    clocks_jump_under_a_lease: 1;
    // A reaper revokes although a renewal has come first (X10).
    a_renewal_races_the_reaper: 1;
    disks_are_full_under_a_lease: 1;
    // A new leader forgets the renewals that the disks have refused, and the lease ends (X12).
    a_leader_changes_on_full_disks: 1;
    a_command_races_the_reaper: 1;
    a_leader_changes_under_a_credit: 1;
    the_coordinator_is_away_for_a_credit: 1;
    a_credit_races_the_reaper: 1;
    a_lease_is_revoked_under_a_credit: 1;
    // The turn or the slot of a dead reaper stays (X20, X21).
    a_reaper_dies_in_its_turn: 1;
    // A new tenure takes the reaper slots from those that have the counts (X20).
    a_leader_dies_with_its_reaper: 1;
    leaders_without_a_seat_take_over: 1;
    // A new holder of a reaper slot ends a lease early (X11).
    all_holders_lose_their_counts: 1;
    regions_sleep_under_reapers: 1;
    // A process without a reaper slot does not know the number of leases (X20).
    the_leases_reach_their_limit: 1;
    a_disk_refuses_a_command: 1;
    a_command_follows_a_read_in_the_future: 1;
    keys_are_written_around_a_group: 1;
    a_group_meets_a_lock_in_its_range: 1;
    a_leader_is_deposed_under_a_group: 1;
    commands_are_retired: 1;
    two_commit_commands_cross: 1;
    // A request outlives its caller, and takes a range lock that nobody lifts (A1).
    callers_give_up_behind_a_range_lock: 1;
    // A key joins a dying lease, or a lock has two owners (X9, F2, F3).
    leases_and_locks_are_contended: 1;
    // A leased put across regions is a transaction, or one within a region takes two commands (X16).
    leased_writes_are_commands: 1;
    // A key outlives its lease, or a revoke deletes a foreign key (X16 to X19).
    a_put_is_late_for_a_revoke: 1;
    an_old_seal_comes_late: 1;
    a_put_overtakes_a_seal: 1;
    keys_leave_before_a_revoke: 1;
    puts_race_a_sweep: 1;
    compares_fail_beside_tickets: 1;
    a_list_is_long_and_stale: 1;
    // Stores with equally slow disks take the leaders from each other (P12).
    all_disks_are_slow: 2;
    all_disks_are_slow_under_the_coordinator: 1;
    // A copy times out while it makes progress, or under a new coordinator, and begins again for ever (B14).
    a_repair_outlasts_its_timeouts: 1;

    // A hosted coordinator gives timestamps without a lease or a quorum (C5).
    // A put keeps the end of the old value (X2).
    // An expiry deletes a key that was written again (X3).
    a_key_is_written_before_its_expiry: 1;
    // A read only hides a due key (X3).
    the_clocks_go_back_after_a_read: 1;
    // A swap that fails leaves a due key (X4).
    a_swap_fails_on_a_due_key: 1;
    // The time in a late response counts as the present (X5).
    the_clocks_of_the_others_come_late: 1;
    // A pass or a read deletes expired keys at full speed on a full disk (D18).
    keys_expire_on_spent_disks: 1;
    // Reads fail on a full disk while keys expire (D18).
    a_read_expires_keys_on_full_disks: 1;
    // A hosted coordinator confirms its leadership only for timestamps (C5).
    a_deposed_coordinator_is_asked: 1;
    // A lease confirms a coordinator that has loaded its records in an earlier term (C5).
    a_coordinator_misses_a_term: 1;
    // A member fetches more timestamps than its caller wants, and keeps the rest for the next caller (C9).
    members_take_timestamps: 1;
    // A leader takes its own time of day, although the other voters have another one (C13).
    a_wrong_clock_is_elected: 1;
    // A coordinator keeps the leadership while its write waits (C6).
    apply_stalls_under_the_coordinator: 1;
    // Full disks refuse the coordinator's records, so no store can join (C1).
    a_store_joins_full_disks: 1;
    // A store's table knows the system region by its key, which hides a region of users (C1).
    a_key_lies_behind_the_system_region: 1;
    // A coordinator moves its own peer, so its operator ends with its leadership (C4).
    the_coordinator_gets_its_own_stores: 1;
    // A store that leaves counts as empty although it has a voter of the system region (C11).
    a_silent_voter_is_removed: 1;

    // Stores take new addresses only from a leader, which they cannot elect without them (C7).
    // A store stops looking for its cluster when another cluster answers (C7).
    all_stores_move: 1;
    // A new leader waits until the stores come to it (C7).
    the_leader_vanishes: 1;
    // A new disk at the address of a store buries that store (C8).
    a_volume_returns: 1;
    // A founder meets its seeds before it marks itself as founding (one init founds a cluster).
    two_inits_meet: 1;
    // A seed without a disk counts as empty although a member of a cluster has met it (one init founds a cluster).
    an_empty_seed_gets_an_init: 1;
    // A new cluster lets routes out while its regions have one voter (no write rests on one disk).
    a_client_comes_during_init: 1;
    // A single coordinator serves again after a restart, although it has moved in (a cluster has one coordinator).
    a_sealed_coordinator_restarts: 1;
    // Only the sealed coordinator sends the decision, and only to the addresses that it knows (C2).
    one_voter_gets_the_decision: 1;
    // A store creates a first voter from a repeated decision, although the voter was removed (C2).
    a_removed_voter_gets_the_decision: 1;

    // A successor gets the applied data of its winner, and not the writes in the tail (U8).
    // A peer does not apply a split although later entries prove its commit (U5).
    a_survivor_misses_the_commits: 0;
    // The writes behind the removal of a winner are not executed (U8).
    a_removed_peer_survives: 0;
    // A scrub from before the damage counts for the permit (H5).
    a_damaged_leader_is_rebuilt: 0;
    // A pause of the schedulers keeps the coordinator on a damaged store (H5).
    a_rebuild_goes_on_during_a_pause: 0;
    // A server sets its data aside although another store can take its replicas (H5).
    a_damaged_store_has_a_spare: 0;
    // The question for the permit counts as a sign of life, so the old store is never removed (H5).
    a_shut_store_is_rebuilt: 0;
    // A store is drained for a suspicion, or its order is refused (H5).
    a_bad_sector_beside_a_spare_waits_for_an_order: 0;
    // A store with whole files is drained before its scrub has ended (H2).
    a_mark_without_damage_begins_no_repair: 0;
    // A new coordinator forgets the permit, or the new store (H5).
    a_rebuild_is_killed_at_each_step: 0;
    // A store acts on an old permit, although a region needs it by then (H5).
    a_second_store_is_lost_at_each_step: 0;
    // Two stores get the permit at once (H5).
    two_stores_are_damaged: 0;
    // No store is drained to a new server while the others are damaged too (H5).
    three_stores_are_damaged: 0;
    // A store with a bad table counts as a whole copy (H5).
    the_scrub_for_a_permit_finds_damage: 0;
    // A connected store counts for a quorum, although its replica does not follow (H5).
    a_replica_lags_beside_a_damaged_store: 0;
    // A peer applies a split in its tail that may never have been committed (U5).
    // A store takes a ban, and an earlier release can still start on its disk (U3).
    a_split_is_never_committed: 0;
    // The longest log wins, although a child has the keys at a later version (U6).
    // A repeated command leaves the recovery-fenced peers, because all keys are served (U9).
    a_parent_has_the_longer_log: 0;
    // A store carries out an order of an older recovery fence (U8).
    a_winner_fails_too: 0;
    // The winners are chosen by the reports from before the recovery fence (U6).
    a_write_comes_before_the_recovery_fence: 0;
    // A recovery-fenced parent applies a split, and the store refuses the child and clears its keys (U4).
    a_recovery_fenced_parent_splits: 0;
    // The plan has only the keys of the recovery fence, although a neighbour has absorbed them and is recovery-fenced
    // too (U6).
    a_neighbour_absorbs_lost_keys: 0;
    // A healthy region freezes for a recovery-fenced neighbour (U4).
    a_merge_names_a_recovery_fenced_target: 0;
    // The removal of a healthy target ends a recovery-fenced source, the last copy of lost keys (U4).
    a_target_leaves_its_source: 0;
    // A lagging target waits for a source that a recovery has ended (U10).
    a_target_outlives_its_source: 0;
    // The driver wants all keys to be served in one look (U2).
    each_look_finds_a_gap: 0;
    // A restart forgets bans and recovery fences (U3, U4).
    a_failed_store_returns: 0;
    // A successor starts while the lease of a failed store still rests on a survivor (U3).
    a_failed_store_has_a_lease: 0;
    // A new coordinator goes on at the bounds of the surviving replica (U7).
    the_survivor_has_old_bounds: 0;

    // A store that has lost a synced tail elects a leader without an acknowledged write (H3; etcd 11488).
    a_leader_dies_after_a_lost_tail: 0;
    // Only the peer that shows a lost tail stops, and another peer of its store votes (H3).
    one_region_shows_a_lost_tail: 0;
    // A store on an old volume is admitted when the other stores have forgotten it (H3; etcd 13509).
    an_old_volume_is_restored: 0;
    // A snapshot replaces the last copy of committed writes (H4).
    // A restart ends the silence of a diverged peer (H4).
    // A peer with a longer history than its leader notices nothing (H4).
    all_volumes_return_from_different_moments: 0;

    // A killed switchover loses a write, or cannot be repeated (M16). A standby shows half a transfer (M13).
    roles_switch_under_kills: 0;
    // A replicator that begins stops a command (M11).
    a_drill_goes_back_at_once: 0;
    a_replicator_races_a_command: 0;
    a_replicator_wakes_in_a_switchover: 0;
    // A store learns of the fence late. A primary takes the write of a replicator (M8).
    a_fence_stops_all_writers: 0;
    // A commit is acknowledged above the fence (M9).
    a_commit_comes_after_a_switchover: 0;
    // A standby renews with TTL slack (M8). Its reapers count (M10).
    a_lease_outlasts_a_standby: 0;
    // A part of a window counts as consistent, or stays after a failover (M13).
    a_replicator_dies_in_a_window: 0;
    // A replicator wipes the new primary (M12). A watch resumes at another cluster (M17).
    a_replicator_outlives_a_failover: 0;
    // A leased key stays, a freed one goes, or a revision changes (M14). An etcd port serves stale keys (M10).
    leased_keys_change_clusters: 0;
    // A watch or a read takes a revision of the old primary (M19).
    a_client_stays_at_the_old_primary: 0;
    // A fencing token falls at a failover (M17).
    timestamps_jump_before_a_failover: 0;
    // One lost server of the primary cuts the standby off (M11).
    the_primary_gets_other_servers: 0;
    // A replicator without a route keeps its spare waiting (M11).
    a_replicator_loses_its_route: 0;
    // Rights differ, or users are not copied, and nobody is told (M20).
    both_sites_hear_of_a_fault: 0;
    a_new_replicator_finds_a_fence: 0;
    // A stopped replicator advises a second primary, or a remedy is refused (M20).
    a_stopped_replicator_is_brought_back: 0;
    // Two standbys remain, and each remedy is refused (M16).
    the_history_ends_after_an_interrupted_switchover: 0;
    the_standby_is_recovered_after_an_interrupted_switchover: 0;
    // Health goes on advising a switchover that cannot pass (M20).
    the_primary_is_replaced_after_an_interrupted_switchover: 0;
    // A remedy copies an empty cluster over the only copy (M12).
    a_stranger_takes_the_address_of_the_primary: 0;
    // A restored replication record stops a standby (M12).
    a_restore_brings_a_record_back: 0;
    // A promoted standby serves half a restore, or forgets a reset (E9).
    a_standby_takes_over_unfinished_work: 0;
    // The reaper of a standby stays stuck (M10).
    a_standby_has_an_outage: 0;
    // Writes stop until the roles that gateways have cached expire (M9).
    a_switchover_waits_for_no_gateway: 0;
    // A full standby takes a set that grows, loses its hold, or never takes the later deletes (M18).
    a_full_standby_folds_its_backlog: 0;
    // A backlog that is larger than the memory tears a full standby, or stops it (M18).
    a_backlog_outgrows_the_memory: 0;
    // A full sync never reaches the deletes behind a refused put (M18).
    a_full_sync_deletes_on_full_disks: 0;
    // A hold is renewed without progress (M13).
    a_stuck_standby_lets_its_hold_end: 0;
    // A replicator sets a hold again that an operator has removed (M13).
    a_removed_hold_stays_removed: 0;
    // A full disk refuses the record of a standby, or its adoption by the etcd port (M16, M17).
    roles_change_on_full_disks: 0;
    // A switchover on full disks leaves both sites fenced (M16).
    full_disks_stop_a_switchover: 0;
    // A repeated switchover waits for space for ever, while both sites are fenced (M18).
    full_disks_stop_the_sync_of_a_switchover: 0;
    // The same faults on disks that clients have filled (M16 to M18).
    a_full_primary_switches_over: 0;
    a_full_standby_takes_over: 0;
    deletes_meet_a_full_standby: 0;

    // Each write is judged alone, and their sum ends in ENOSPC (D18).
    deletes_meet_full_disks: 0;
    // Only the leader's disk counts (D18).
    deletes_meet_a_smaller_follower: 0;
    // Deletes leave no room for GC (D18).
    deletes_go_on_under_a_hold: 0;
    // One busy region takes all the room (D18).
    regions_take_turns_on_full_disks: 0;
    // A booking ends before its flush (D18).
    deletes_wait_in_large_memtables: 0;
    // Regions that cannot be sent are split without end (D18).
    a_server_joins_spent_disks: 0;
    // The compaction of an installed snapshot does not fit (D18).
    a_disk_fills_under_a_snapshot: 0;
    // A receiver refuses a region for ever, although it has space for it (D18).
    a_snapshot_fits_only_once: 0;
    // A range's delete times out without advice, because the front's own disk has space (D18).
    a_range_is_deleted_as_its_errors_advise: 0;
    // No snapshot fits a full disk, so new servers get no region (D18).
    servers_join_full_disks: 0;
    // A torn standby writes the same values again, and keeps all copies (M13).
    a_torn_standby_gets_space: 0;
    // A full store never drops its stale replicas, because garbage makes the regions look too large for it (D18).
    members_of_a_full_store_compact: 0;
    // The replicator repeats a write that full disks never take in time (M18).
    a_backlog_is_too_slow_for_full_disks: 0;
    // One story. `make sim-space` plays many.
    full_sites_are_cured: 0;
}
