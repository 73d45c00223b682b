// The one list of planted bugs. `mod.rs` makes a `Hunt` of each entry, and `tests/planted.rs` makes a test.
//
// test's name: the name in `planted!`, the rule that the bug breaks,
//     the profile [about a topic] [with an api] [using a feature] [by a way in] [in a scene],
//     what goes wrong,
//     the checkers that may find the bug, each with a part of its message;

bugs! {
    answers_before_the_sync: "answer-before-fsync", "D1", Calm,
        "What a round appends to the log is acknowledged before it is synced.",
        &[NOT_DURABLE, ("promises", "")];
    a_vote_that_is_not_persisted: "vote-not-persisted", "D1", Calm,
        "A vote is promised, and the hard state that is written does not hold it.",
        &[("promises", "does not know")];
    a_lone_voter_that_sends_early: "lone-voter-sends-early", "D1", Calm,
        "A lone voter's first appends as leader leave before its term and vote are durable.",
        &[("promises", "knows only an older term")];
    entries_applied_before_they_are_durable: "applied-before-durable", "D1", Calm,
        "Entries count as durable as soon as they are handed to the log engine, and are applied.",
        &[NOT_DURABLE];
    entries_applied_twice: "applied-twice", "D2", Crash,
        "A round's data is one batch and its apply states another, so that a crash between them has it applied again.",
        &[("replay", "does not hold what its log"), ("replay", "makes it RegionDescriptor")];
    a_log_deleted_early: "log-deleted-early", "D5", Calm,
        "A compacted log is deleted before the flush watermark has passed the compaction.",
        &[("watermark", "deletes its log")];
    a_commit_index_that_is_not_raised: "commit-not-raised", "D8", Crash,
        "A restart does not raise the commit index to what is applied.",
        &[("opening", "are not in order")];
    a_restarted_voter_that_votes: "restarted-voter-votes", "D8", Crash,
        "A restarted voter votes at once, although it forgot whether it heard a leader a moment ago.",
        &[("restart", "after it was opened")];
    records_with_the_readys_hard_state: "ready-hard-state", "D1", Everything,
        "A record with entries carries the ready's hard state, which a skipped ready has left empty.",
        &[("promises", "goes back from")];
    a_childs_record_that_comes_late: "child-record-late", "D7", Everything,
        "The lifecycle record of a split's child is written behind its first hard state.",
        &[("births", "its record is of None"), ("opening", "refuses to open")];
    a_commit_floor_that_is_not_raised: "floor-not-raised", "D7", Everything,
        "A split's child is recorded, and its parent's commit floor is not raised to the split.",
        &[("births", "known to be committed only up to")];
    a_dormant_child_that_answers: "dormant-answers", "D8", Crash,
        "A child that waits for its parent's replay begins as an empty peer, and answers.",
        &[("silence", "whose state it does not have"), ("opening", "not in order")];
    a_removal_without_a_fence: "removal-unfenced", "D9", Everything,
        "A removed peer is forgotten and its range released before its end is durable.",
        &[("fences", "can still bring its records back")];
    removed_peers_that_are_never_told: "removed-never-told", "D9", Everything,
        "A leader does not tell removed peers that the members can do without them.",
        &[("settling", "")];
    a_removed_peer_that_destroys_itself: "destroyed-at-apply", "D9", Network,
        "A peer that applies its own removal destroys itself, whether the others can do without it or not.",
        &[("removal", "no quorum of the others")];
    a_leader_that_tells_removed_peers_early: "gc-too-early", "D9", Everything,
        "A leader tells removed peers to go before anything is committed under the new configuration.",
        &[("removal", "no quorum of the others")];
    a_peer_that_goes_while_it_replays: "gc-while-replaying", "D9", Crash about RemoveFallen,
        "A peer that is told to go goes before it has replayed what was committed when it started.",
        &[("removal", "it started with")];
    peers_that_may_come_back: "next-peer-forgotten", "D9", Everything,
        "The end of a peer does not note which peer ids may come next.",
        &[("peers", "would take it back")];
    a_snapshot_without_its_first_fence: "snapshot-unfenced", "D10", Everything,
        "A snapshot's marker is written without the fence before it.",
        &[("fences", "marks a snapshot, it has"), ("replay", "does not hold what its log")];
    a_snapshot_that_clears_the_new_range_alone: "snapshot-clears-new-range", "D10", Crash,
        "A snapshot clears the new range only, and leaves what the old one had beside it.",
        &[("fences", "as they are")];
    a_marker_that_is_dropped_early: "marker-dropped-early", "D10", Everything,
        "A snapshot's marker is dropped before what it brought is durable.",
        &[("fences", "that a crash can still take")];
    commits_that_are_told_early: "commit-told-early", "D17", Calm,
        "A leader tells of a commit before the leader itself has applied the entry.",
        &[("ahead", "its leader on store")];
    writes_that_fill_full_disks: "growth-on-full-disk", "D18", Calm in disks_fill_up,
        "A leader takes writes that grow the data although the disks of most members are full.",
        &[("scene", "a full disk must refuse a put")];
    bookings_without_a_sum: "no-sum-of-bookings", "D18", Calm in deletes_meet_full_disks,
        "Each write must fit the room by itself, whatever the writes before it have booked.",
        &[NO_SPACE];
    bookings_at_the_leader_alone: "only-leader-books", "D18", Calm in deletes_meet_a_smaller_follower,
        "A leader books no space at the followers that its quorum needs.",
        &[NO_SPACE];
    bookings_that_end_at_apply: "booking-ends-at-apply", "D18", Calm in deletes_wait_in_large_memtables,
        "A booking ends when its write is applied, although the flush is yet to come.",
        &[NO_SPACE];
    deletes_in_the_last_eighth: "frees-take-last-eighth", "D18", Calm in deletes_go_on_under_a_hold,
        "Deletes may take the part of the reserve that is for GC and for the ends of locks.",
        &[NO_SPACE];
    regions_without_turns: "regions-take-no-turns", "D18", Calm in regions_take_turns_on_full_disks,
        "The region that asks first after a flush takes the room, however long another one has waited.",
        &[("scene", "must not wait for all writes")];
    no_split_for_a_receiver: "no-split-for-receiver", "D18", Calm in a_snapshot_fits_only_once,
        "A leader does not split a region whose receiver has space only for smaller snapshots.",
        &[("scene", "puts that need the follower")];
    roomy_member_keeps_garbage: "roomy-member-keeps-garbage", "D18", Calm in members_of_a_full_store_compact,
        "A store with space does not compact deletes at once, although another member of the region is full.",
        &[("scene", "must free the space of the deleted keys")];
    slow_backlog_is_repeated: "slow-backlog-is-repeated", "M18", Calm in a_backlog_is_too_slow_for_full_disks,
        "The replicator repeats a backlog whose write has timed out on the standby's full disks.",
        &[("scene", "gives the backlog up")];
    torn_standby_rewrites: "torn-standby-rewrites", "M13", Calm in a_torn_standby_gets_space,
        "A torn standby that reads from its checkpoint again also writes the values that it has.",
        &[("scene", "each value once")];
    splits_without_a_floor: "splits-without-floor", "D18", Calm in a_server_joins_spent_disks,
        "A region whose snapshot does not fit is split, however small it is.",
        &[("scene", "must end at a floor")];
    a_log_that_outgrows_its_data: "log-outgrows-data", "D18", Calm about LongAbsence,
        "A leader keeps as much log for a member that is away as any log may have, however small the region.",
        &[("absence", "keeps a log of")];
    a_split_that_is_skipped: "split-skipped", "D10", Calm about Overtake,
        "A peer takes a snapshot over a committed split that it has not applied, or goes with it, unless it replays.",
        &[("splits", "drops its log with the split")];
    swaps_that_read_the_engine: "swap-reads-engine", "D12", Calm,
        "A compare-and-swap reads the state engine and misses what its own round wrote.",
        &[("replay", "does not hold what its log"), ("counters", "")];
    a_bootstrap_without_a_fence: "bootstrap-unfenced", "D14", Crash,
        "A bootstrap writes its record to the log engine before its state is durable.",
        &[("watermark", "deletes its log"), ("opening", "refuses to open")];
    a_damaged_leader_that_stays: "damaged-leader-stays", "H1", Calm in a_leaders_table_is_damaged,
        "A leader that cannot read its replica goes on leading.",
        &[("scene", "cannot be read")];
    a_damaged_peer_in_quarantine: "damaged-peer-never-leads", "H1", Calm in only_damaged_replicas_are_left,
        "A peer that cannot read all of its replica never campaigns.",
        &[("scene", "")];
    damage_that_counts_as_overwritten: "damage-overwritten", "H2", Calm in a_leaders_table_is_damaged,
        "The mark ends, as after a snapshot over the damage, and the file stays.",
        &[("opening", "checksum mismatch")];
    damage_that_is_compacted: "damage-compacted", "H2", Calm in a_leaders_table_is_damaged,
        "A store goes on with its compactions beside a damaged file.",
        &[("opening", "checksum mismatch")];
    a_damaged_file_that_is_deleted: "damaged-file-deleted", "H2", Calm in a_damaged_table_keeps_its_keys,
        "A store deletes a damaged file, with all keys that it has held.",
        &[("replay", "it lacks")];
    a_wiped_store_that_votes: "wiped-store-votes", "D14", Disk,
        "A store listens to one whose disk was wiped and which goes by its old id.",
        &[("peers", "it has met instance")];
    a_gap_that_is_taken_for_damage: "gap-taken-for-damage", "D15", Crash,
        "A start takes the gap that a power cut left in an unsynced write for damage.",
        &[("opening", "refuses to open a sound disk")];
    a_gap_that_is_passed_over: "gap-passed-over", "D15", Crash,
        "A start passes over the gap that a power cut left in the log, and takes the writes behind the gap.",
        &[("ledger", "was never written")];
    ids_that_are_given_again: "ids-given-again", "D16", Crash,
        "A new leadership gives ids again that its predecessor had reserved, and may have given.",
        &[WENT_BACK, ("ids", ""), ("timestamps", "went back"), ("ledger", "is born again")];
    ids_without_a_swap: "ids-without-swap", "D16", Static,
        "A member of a static cluster uses a block of ids although its swap has found another value in the counter.",
        &[("ids", "takes peer")];
    timestamps_from_the_clock: "timestamps-from-clock", "D16", Everything,
        "A new leadership takes its timestamps from the clock, and does not go on above the durable bound.",
        &[WENT_BACK];
    a_store_that_is_buried_by_old_reports: "buried-by-old-reports", "C11", Calm about Burial,
        "A store that leaves is buried when no report names it, whatever its own heartbeat says and however old the reports are.",
        &[("burial", "is buried with voter")];
    a_region_frozen_in_a_hurry: "freeze-in-a-hurry", "D13", Everything about Merge,
        "A region is frozen for a merge while members lack a part of its log.",
        &[("merges", "lacks entry")];
    a_neighbour_that_is_asked_too_early: "asked-too-early", "D13", Network about Merge,
        "A region asks its neighbour to take the keys over when the freeze is proposed, and not when it is applied.",
        &[("ledger", "is not frozen as the entry says")];
    a_source_that_is_not_drained: "source-not-drained", "D13", Calm about Merge,
        "A store gives a region's keys to the neighbour before the store's own peer has applied the region's log.",
        &[("silence", "whose state it does not have")];
    keys_that_go_with_a_merged_region: "merged-keys-cleared", "D13", Calm about Merge,
        "What is left of a region that has ended in its neighbour is removed with the keys.",
        &[("replay", "does not hold what its log")];
    a_snapshot_that_leaves_merged_regions: "merged-end-apart", "D13", Network about Merge,
        "A snapshot from behind a merge does not end the peers of the regions that the merge ended.",
        &[("settling", "")];
    a_snapshot_before_the_births_of_a_source: "snapshot-before-births", "D11", Calm about MissMerges,
        "A snapshot takes the keys of an ended region before the children of that region's last split have started.",
        &[("fences", "marks a snapshot in keys of region")];
    a_child_whose_epoch_is_not_raised: "child-epoch-not-raised", "a child begins at its parent's new version", Everything,
        "A split's child keeps its parent's version from before the split.",
        &[("replay", "its log up to"), ("regions", "at one epoch")];
    a_joint_configuration_that_is_never_left: "joint-forever", "a joint configuration ends by itself", Everything,
        "A leader does not leave a joint configuration.",
        &[("settling", "has members")];
    learners_promoted_too_early: "promoted-too-early", "a voter has caught up", Everything,
        "A learner is made a voter before it has caught up.",
        &[("promotion", "vote, its log ends at")];
    sizes_that_are_measured_once: "size-measured-once", "reports follow the data", Calm,
        "An agent measures a region when its range or leader changes, and not for its regular heartbeats.",
        &[("reports", "keys in place of")];
    reads_of_a_parent_that_is_split: "split-serves-parent", "V2", Calm,
        "A region's data count as whole until its split is adopted, while apply has split them already.",
        &[("extents", "its state engine has made")];
    reads_that_are_not_confirmed: "read-unconfirmed", "an old leader may not know of a newer one", Network,
        "A leader serves reads without having its leadership confirmed.",
        STALE_READ;
    reads_before_what_they_must_see_is_applied: "read-before-applied", "a read sees what was acknowledged before", Disk,
        "A confirmed read does not wait until what was committed is applied.",
        &[("counters", "stale read")];
    a_lease_that_counts_from_the_answer: "lease-from-answer", "P3", Network,
        "A support counts from the arrival of the liveness heartbeat's response.",
        &[OUTLIVES];
    an_old_word_that_counts: "old-word-counts", "P4", Network,
        "A leader counts a member's fortification under a later promise.",
        &[OUTLIVES];
    a_word_that_is_read_late: "word-read-late", "P4", Everything,
        "The number of a promise is read when a member's answer leaves.",
        &[BREAKS_FORTIFICATION, OUTLIVES];
    a_higher_term_that_frees_a_bound_peer: "higher-term-frees", "P5", Network,
        "Any candidate of a higher term frees a fortified peer.",
        &[BREAKS_FORTIFICATION];
    a_rebuild_that_forgets_its_promise: "rebuild-forgets-promise", "P6", Calm,
        "A peer's next machine is not fortified.",
        &[BREAKS_FORTIFICATION];
    a_lease_behind_a_transfer: "lease-after-timeout-now", "P7", Network,
        "A leader keeps its lease when it hands over.",
        &[OUTLIVES];
    a_stuck_store_that_beats: "stuck-store-beats", "P8", Calm,
        "A store sends liveness heartbeats while its log hangs.",
        &[("sleep", "after Stall")];
    a_deaf_store_that_beats: "deaf-store-beats", "P9", Calm,
        "A store says that it hears a store which it does not hear.",
        &[("sleep", "after ")];
    a_read_without_a_check_behind_it: "clock-before-read", "V1", Calm,
        "A reader makes all checks before the read, and none after it.",
        &[("extents", ""), ("scans", ""), ("linearizability", ""), ("counters", "")];
    a_fast_read_under_the_lease_of_a_neighbour: "fast-read-under-neighbour", "V1", Calm,
        "A fast read takes the remembered lease that begins before its key, although the lease's range ends before the key.",
        STALE_READ;
    a_new_leader_that_reads_early: "new-leader-reads-early", "V3", Disk,
        "A lease begins before an entry of the leader's term is applied.",
        &[("leases", "has applied only")];
    an_index_that_is_told_late: "index-told-late", "V6", Clock,
        "A follower's read waits only for entries whose apply has been reported.",
        &[("linearizability", "")];
    followers_that_ask_no_questions: "no-question", "Q4", Calm,
        "Fortified peers never ask whether their leader still leads.",
        &[("sleep", ""), ("settling", "")];
    fill_that_undoes_the_moves_for_load: "fill-ignores-load", "B2", Balance,
        "Fill moves a replica although that makes the load less even.",
        &[("swings", "would make them less even")];
    load_without_a_floor: "no-load-floor", "B2", Balance,
        "Any load counts, so it is balanced below the floor, and keeps larger disks empty.",
        &[("swings", "begins, but"), ("rest", "passes the wide band")];
    moves_beside_a_dead_member: "unhealthy-moves", "B2", Balance,
        "A replica moves while another member of its region is dead or behind.",
        &[("swings", "not all members are healthy")];
    one_band_to_start_and_to_stop: "one-band", "B3", Balance,
        "A balancer starts at the band at which it stops, so sizes that jitter move replicas.",
        &[("rest", "minutes within the bands")];
    leaders_for_a_full_store: "leaders-to-full-store", "B5", Balance,
        "A full store gets leaders, which it would give away again.",
        &[("swings", "the target is full")];

    // The hosted coordinator.
    a_met_seed_that_counts_as_empty: "met-seed-is-empty", "one init founds a cluster", Calm in an_empty_seed_gets_an_init,
        "A seed without a disk counts as empty although a member of a cluster has met it.",
        &[("system", "a second system region")];
    an_empty_server_that_joins_any_caller: "any-caller-is-joined", "C14", Crash by Init,
        "An empty server joins the cluster of each member that has its address as a seed.",
        &[("seeds", "joins this cluster")];

    // Transactions.
    a_border_inside_of_a_row: "border-inside-row", "T7", Calm in a_long_row_is_split,
        "A split falls between two versions of a key.",
        &[("tenures", "inside of the row")];
    rollbacks_on_a_spent_disk: "frees-when-spent", "T8", Calm in disks_fill_up,
        "A disk without a reserve takes ever more rollbacks.",
        &[("scene", "a spent disk must refuse")];
    large_deletes_on_a_spent_disk: "deletes-in-large-batches", "D18", Calm in gc_runs_on_spent_disks,
        "One batch of the GC is larger than the rest of the disk.",
        &[("opening", "on a sound disk")];
    a_store_that_decides_the_kind: "store-decides-kind", "T21", Calm in two_kinds_race,
        "A store of an open cluster takes the kind of its first client without a question to the coordinator.",
        &[("kinds", "")];
    a_rollback_without_a_record: "rollback-collapsed", "TiKV 7364", Calm in a_prewrite_comes_after_its_expiry,
        "The rollback of a lock leaves no record.",
        &[("versions", "has two ends")];
    a_gap_that_outlives_a_write: "gap-outlives-write", "G3", Calm with Txn,
        "A write into a range of deleted keys makes no hole in the gap, so scans skip its key.",
        &[("versions", ""), ("isolation", "")];
    a_cached_version_that_outlives_a_put: "cached-version-outlives-put", "N8", Calm in a_cached_key_gets_a_record,
        "A new record leaves the cached version of its key, so a group loses an update.",
        &[("scene", "must see the later record"), ("versions", "")];
    a_cached_version_that_outlives_a_delete: "cached-version-outlives-delete", "N8", Calm in a_cached_key_is_destroyed,
        "A range delete leaves the cached versions of its keys.",
        &[("scene", "must find no value")];
    a_cached_version_of_an_old_tenure: "cached-version-outlives-tenure", "N8", Calm in a_cached_key_is_deleted_elsewhere,
        "A leader takes the versions that it has cached in an earlier term.",
        &[("scene", "must find no value")];
    a_cached_version_of_a_refused_batch: "refused-version-is-cached", "N8", Calm in the_put_of_a_group_is_refused,
        "A group caches its puts although its batch is refused.",
        &[("scene", "must not see a refused put")];
    a_hole_without_its_lock: "hole-lacks-lock", "G7", Calm in a_hole_has_a_lock,
        "A scan reads the versions of a gap's holes, but not their locks.",
        &[("versions", "")];
    a_hole_that_closes_under_a_lock: "hole-closes-under-lock", "G7", Calm in a_hole_has_a_lock,
        "A scan closes a hole that has a lock and no version.",
        &[("versions", "")];
    a_hole_that_closes_below_a_version: "hole-closes-below-version", "G7", Calm in late_readers_pass_a_hole,
        "A scan closes a hole whose only version lies above the scan's timestamp.",
        &[("versions", "")];
    a_closed_hole_without_its_timestamp: "closed-hole-keeps-timestamp", "G7", Calm in late_readers_pass_a_hole,
        "The delete of a closed hole does not raise the timestamp of its gap.",
        &[("versions", "")];
    a_hole_that_closes_under_a_write: "hole-closes-under-write", "G7", Calm in a_hole_is_read_under_a_write,
        "A scan closes a hole whose write its snapshot lacks.",
        &[("versions", "")];
    a_join_that_forgets_holes: "join-forgets-holes", "G7", Calm in gaps_with_holes_are_joined,
        "Two joined gaps keep only the holes of the first one.",
        &[("versions", "")];
    a_cached_count_that_outlives_a_write: "tally-outlives-write", "G6", Calm with Txn,
        "A write into a counted range notes no changed row.",
        &[("versions", "counts")];
    a_cached_count_of_its_rows_alone: "tally-knows-only-its-rows", "G5", Calm in a_key_comes_between_counted_keys,
        "A cached count follows only the rows that it has counted, and misses a new key between them.",
        &[("versions", "counts")];
    a_cached_count_for_an_older_reader: "tally-for-older-reader", "G5", Calm in a_key_comes_between_counted_keys,
        "A reader takes a cached count that has counted a version above its timestamp.",
        &[("versions", "counts")];
    a_cached_count_that_forgets_deletes: "tally-forgets-deletes", "G5", Calm in a_count_passes_a_deleted_key,
        "The newest timestamp of a cached count is that of its newest put.",
        &[("versions", "counts")];
    a_cached_count_that_forgets_gaps: "tally-forgets-gaps", "G5", Calm in a_count_passes_a_deleted_key,
        "The newest timestamp of a cached count lacks the deletes in the gaps that its count has skipped.",
        &[("versions", "counts")];
    a_count_that_keeps_max_ts: "count-keeps-max-ts", "T9", Calm in counts_meet_commits,
        "A count does not raise max_ts.",
        &[("versions", "")];
    a_count_that_passes_writers: "count-passes-writers", "T9", Calm in counts_meet_commits,
        "A count does not wait for the writers of its range.",
        &[("versions", "")];
    a_cached_count_that_misses_a_running_write: "tally-misses-running-write", "G6", Calm in a_tally_is_left_under_a_write,
        "A new cached count lacks the writes that have run beside its count.",
        &[("versions", "counts")];
    a_cached_count_that_forgets_newer_rows: "tally-forgets-newer-rows", "G5", Calm in a_count_lies_before_a_version,
        "A row with a version above the count is no changed row of the new cached count.",
        &[("versions", "counts")];
    a_cached_count_that_forgets_locked_rows: "tally-forgets-locked-rows", "G5", Calm in a_counted_range_has_a_lock,
        "A row whose lock the count has passed is no changed row of the new cached count.",
        &[("versions", "counts")];
    a_cached_count_that_passes_a_lock: "tally-passes-lock", "G5", Calm in a_counted_range_has_a_lock,
        "A correction reads the versions of a changed row, and ignores its lock.",
        &[("versions", "counts")];
    a_cached_count_below_the_safe_point: "tally-below-safe-point", "G5", Calm in a_counted_key_is_swept,
        "A correction reads a row at a timestamp that GC has passed.",
        &[("versions", "counts")];
    a_cached_count_from_after_the_snapshot: "tally-after-snapshot", "G5", Calm in a_count_is_overtaken,
        "A count takes a cached count that rests on a GC pass which its snapshot lacks.",
        &[("versions", "counts")];
    a_cached_count_that_outlives_a_range_delete: "tally-outlives-range-delete", "G6", Calm in a_counted_range_is_deleted,
        "A range delete leaves the cached counts, as it leaves the gaps.",
        &[("scene", "must lack the deleted range")];
    a_cached_count_that_misses_a_range_delete: "tally-misses-range-delete", "G6", Calm in a_counted_range_is_deleted,
        "A count leaves a cached count although a range delete has come since its snapshot.",
        &[("scene", "must lack the deleted range")];
    a_validation_that_uses_cached_counts: "validate-uses-tallies", "G5", Calm in a_counted_range_is_validated,
        "A validation skips the range of a cached count.",
        &[("scene", "must see the new value")];
    a_follower_that_keeps_cached_counts: "replica-keeps-tallies", "G5", Calm in a_follower_counts,
        "A follower adds up the cached counts of its earlier reads.",
        &[("versions", "counts")];
    a_walk_that_is_never_due: "walk-never-due", "T19", Calm in the_first_region_changes_leaders,
        "The leader of the first region never begins a resolve-locks pass.",
        &[("garbage", "keeps the old version")];
    a_wait_without_an_edge: "wait-without-edge", "T16", Calm in two_locks_close_a_cycle,
        "A waiting request does not tell the graph of its wait.",
        &[("waits", "a cycle has lasted")];
    a_lost_lock_that_is_not_checked: "lost-lock-unchecked", "T31", Calm in transactions_without_writes_lose_locks,
        "A prewrite takes a lost pessimistic lock again although its key has changed.",
        &[("isolation", "has locked")];
    doubt_that_counts_as_a_failure: "doubt-as-failure", "T23; client-go 1297", Calm in a_resolver_commits_in_doubt,
        "A client reports a failure after a prewrite without an answer.",
        &[("isolation", "is misinformed")];
    a_caller_that_joins_a_sent_question: "joins-sent-question", "T17", Calm in a_question_is_in_flight,
        "A caller gets its timestamp from a question that had left before the call.",
        &[("isolation", "starts below the commit")];
    a_commit_timestamp_beside_the_prewrites: "timestamp-beside-prewrite", "N7", Calm in a_reader_overtakes_a_prewrite,
        "A client saves a round trip, and takes its commit timestamp before its keys are locked.",
        &[("versions", "was read without")];
    a_commit_beside_its_validation: "commit-beside-validate", "T24", Calm in a_validation_fails,
        "A client saves a round trip, and commits its primary key before the validation has answered.",
        &[("isolation", "is misinformed")];
    an_unknown_outcome_as_a_region_error: "unknown-as-region-error", "T13", Calm with Txn,
        "An old client-go gets an answer for a write of unknown outcome, and so reports a failure.",
        &[("isolation", "is misinformed"), ("versions", "has two ends")];

    // Raw keys that expire.
    a_put_that_keeps_the_old_end: "put-keeps-end", "X2", Calm in a_key_is_written_before_its_expiry,
        "A put without a TTL leaves the end of the old value.",
        &[("replay", "")];
    an_expiry_without_a_condition: "expire-unconditional", "X3", Calm using Expiry,
        "An expiry deletes a key that has got a later end since the leader looked.",
        &[("replay", "")];
    a_read_that_hides_a_key: "read-hides-key", "X3", Calm in the_clocks_go_back_after_a_read,
        "A read leaves a due key out, and has it not deleted.",
        &[("scene", "must not come back")];
    a_failed_swap_that_keeps_a_key: "failed-swap-keeps-key", "X4", Calm in a_swap_fails_on_a_due_key,
        "A swap says that a due key is gone, and does not delete it.",
        &[("replay", "")];
    a_store_that_believes_its_clock: "own-clock-expires", "X5", Calm using Expiry,
        "A store expires keys by its own clock, which is wrong.",
        &[("linearizability", "")];
    a_late_clock_that_counts: "late-clock-counts", "X5", Calm in the_clocks_of_the_others_come_late,
        "A time to live counts from the time in a response that has travelled for long.",
        &[("scene", "must not end before")];
    a_bound_that_stays: "bound-not-lowered", "X6", Calm using Expiry,
        "A leader does not learn of a new end, and never looks for the key.",
        &[("expiry", "is still there")];
    readiness_of_the_members_only: "ready-asks-members", "X7", Calm using Expiry by Init,
        "A store turns TTL on when the members of its regions are ready, and another store is not.",
        &[("expiry", "is not ready")];

    // Reads at followers.
    an_index_without_a_close: "index-without-close", "V10", Calm with Txn using Replicas,
        "A follower only catches up, so its leader does not hear of the read's timestamp.",
        &[("versions", "was read without"), ("versions", "a read at")];
    a_statement_ahead_of_the_oracle: "statement-ahead-of-oracle", "V10", Calm in a_follower_is_read_in_the_future,
        "A follower keeps an invented timestamp as its statement.",
        &[("versions", "a read at")];
    a_statement_that_survives_an_absorb: "statement-survives-absorb", "V9", Calm in a_follower_misses_an_absorb,
        "A follower that has not applied an absorb answers for the merged region.",
        &[("versions", "a read at")];
    a_follower_that_keeps_gaps: "replica-keeps-gaps", "V9", Calm in a_follower_scans_a_deleted_key,
        "A follower's scans skip the deleted keys that earlier scans have passed.",
        &[("versions", "a read at")];
    a_follower_that_ignores_a_sweep: "replica-ignores-sweep", "V11", Calm in a_follower_applies_a_sweep,
        "A follower checks an old read against safe points from before a GC pass.",
        &[("versions", "a read at")];

    // Watches of raw keys.
    a_move_without_a_rescan: "move-without-rescan", "W17", Calm with Raw using Notices,
        "A store that begins to lead a range tells its watches only of later writes.",
        &[("notices", "misses the last write")];

    // Mild faults that last.
    an_election_that_ignores_disks: "election-ignores-disks", "P10", Calm about Lasting,
        "A candidate gives up before slow disks have written the votes.",
        &[("service", "SlowSyncs")];
    a_slow_store_that_campaigns: "slow-store-campaigns", "P12", Calm in all_disks_are_slow,
        "A follower replaces a leader whose disk is no slower than its own.",
        &[("scene", "the leader must stay")];
    a_slow_coordinator_that_leaves: "slow-coordinator-leaves", "C6", Calm in all_disks_are_slow_under_the_coordinator,
        "The coordinator moves to a store whose disk is as slow as its own.",
        &[("scene", "the coordinator must stay")];
    a_cut_off_store_that_leads: "cut-off-store-leads", "B11", Calm about Lasting with Txn by Init,
        "A store that cannot reach the coordinator keeps its leaders, and acknowledges no commit.",
        &[("service", "Cut")];

    // Watches.
    a_cover_by_the_wrong_clock: "cover-by-wrong-clock", "W6", Calm about Lasting with Txn using Watches,
        "A store compares its leases with another clock, and answers polls for regions that it has lost.",
        &[("feed", ""), ("resolved", "")];
    a_lock_that_holds_nothing: "lock-holds-nothing", "W4", Calm in a_watch_meets_a_secondary,
        "A range is resolved above the secondary lock of a committed transaction.",
        &[("feed", "skips a version")];
    a_pessimistic_lock_that_holds: "pessimistic-lock-holds", "W4", Calm in a_watch_passes_locks_without_data,
        "A lock without data holds the resolved timestamp.",
        &[("scene", "a watch reaches the present")];
    a_push_that_lasts_for_ever: "push-lasts-for-ever", "W7", Calm in a_pushed_transaction_commits,
        "The locks of a pushed transaction hold nothing, although the transaction may commit just above the push.",
        &[("resolved", "was resolved at")];
    a_push_to_the_present: "push-at-present", "W7", Calm in many_watches_push,
        "Each watch pushes with a new timestamp, so many watches starve a commit.",
        &[("scene", "at most each 200 ms")];
    a_cursor_without_its_key: "cursor-without-key", "W13", Calm in a_watch_resumes_inside_a_commit,
        "A watch resumes behind the whole commit timestamp of its cursor.",
        &[("feed", "skips a version")];
    history_that_is_off_by_one: "history-off-by-one", "W14; etcd 18089", Calm in a_delete_at_the_safe_point_is_swept,
        "A watch goes on inside a commit timestamp at the safe point, whose deletes are swept.",
        &[("feed", "skips a version")];
    a_window_that_is_lowered: "window-lowered", "W15", Calm in a_window_meets_a_lock,
        "A window in the order of keys does not wait at a lock.",
        &[("feed", "skips a version")];
    a_close_ahead_of_the_oracle: "close-ahead-of-oracle", "W1", Calm in two_phases_follow_a_close,
        "A store closes its ranges at an estimate of the oracle's time.",
        &[("resolved", "was resolved at")];
    a_floor_that_is_ignored: "floor-ignored", "W2", Calm in one_phase_follows_a_close,
        "A commit in one phase takes a timestamp below the store's floor.",
        &[("resolved", "was resolved at")];
    a_pending_commit_that_is_ignored: "pending-ignored", "W3", Calm in a_poll_meets_a_pending_commit,
        "A store resolves above a commit that has its timestamp, and is not applied yet.",
        &[("resolved", "was resolved at")];
    a_followers_lock_that_holds: "follower-lock-holds", "W4", Calm in a_follower_lags_with_a_lock,
        "The old lock of a follower holds the resolved timestamp of its store.",
        &[("scene", "must hold nothing")];
    a_journal_that_is_read_early: "journal-before-pending", "W5", Calm in a_poll_overtakes_the_tap,
        "A commit passes from the pending set to the journal unseen.",
        &[("resolved", "leaves out")];
    a_cover_that_is_not_checked: "cover-unchecked", "W5", Calm in a_former_leader_is_polled,
        "A store resolves a range whose read lease has ended.",
        &[("resolved", "leaves out")];
    a_cover_that_is_noted_late: "cover-noted-late", "W5", Calm in a_swept_region_joins_the_cover,
        "A store answers for a new range with safe points from before the range came.",
        &[("resolved", "leaves out")];
    a_cover_without_numbers: "cover-unnumbered", "W6", Calm in a_change_of_the_cover_is_lost,
        "An answer has only the last change of the cover.",
        &[("resolved", "leaves out")];
    a_cover_that_is_not_kept: "cover-not-kept", "W6", Calm in regions_sleep_under_a_watch,
        "A reader forgets the covers that have not changed, and so asks each sleeping region.",
        &[("silence", "calls to regions")];
    a_snapshot_that_keeps_since: "snapshot-keeps-since", "W9", Calm in a_snapshot_passes_the_tap,
        "A journal counts as complete for the versions that a snapshot has brought.",
        &[("resolved", "leaves out")];
    a_drop_that_keeps_since: "drop-keeps-since", "W10", Calm in the_journal_overflows,
        "A journal counts as complete for the versions that it has dropped.",
        &[("resolved", "leaves out")];
    a_queue_that_drops_a_lock: "queue-drops-lock", "W10", Calm in the_queue_overflows,
        "A full queue drops a lock unnoticed.",
        &[("resolved", "was resolved at")];
    changes_that_skip_locked_rows: "changes-skips-locked-rows", "W11", Calm in changes_meet_an_untapped_commit,
        "`Changes` reads only the rows of the journal, and misses a commit that has not passed the tap.",
        &[("feed", "skips a version")];
    a_gap_that_is_skipped: "gap-skipped", "W12", Calm in a_round_finds_no_leader,
        "A round ends although no answer has a region.",
        &[("feed", "skips a version")];

    // Embedded members with replicas.
    first_records_without_instances: "instances-unrecorded", "C8", Static about Replicas,
        "A member that has lost its disk before it registered joins again under its old id.",
        &[("members", "takes part with an emptied disk")];

    // The etcd front.
    revisions_that_are_computed: "revision-computed", "E1", Calm with Txn using Etcd,
        "A front lets the stores compute its commit timestamps, so two writes get one revision.",
        &[("etcd", "share revision")];
    an_own_write_that_sorts_first: "own-write-sorts-first", "E3", Calm with Txn using Etcd,
        "A Txn takes its own new key for the oldest one, so each caller of etcd's mutex owns it.",
        &[("etcd", "the mutex has another owner")];
    a_compare_that_no_commit_checks: "compare-unvalidated", "E5", Calm with Txn using Etcd,
        "A Txn commits although a key that it has only read was written meanwhile.",
        &[("etcd", "the compare of"), ("etcd", "has another")];
    a_group_that_blocks_no_reader: "group-blocks-no-reader", "N3", Calm with Txn using Etcd,
        "A read passes the rows of a group whose timestamps are on their way.",
        &[("versions", "was read without"), ("resolved", ""), ("etcd", "")];
    a_group_that_is_not_pending: "group-not-pending", "N3", Calm with Txn using Etcd,
        "A watch passes the timestamps of a group that is not written yet.",
        &[("resolved", "")];
    a_group_that_ignores_max_ts: "group-ignores-max-ts", "N3", Calm in a_command_follows_a_read_in_the_future,
        "A group commits below a read that was ahead of the oracle.",
        &[("versions", "was read without this version")];
    a_group_that_keeps_max_ts: "group-keeps-max-ts", "N3", Calm in keys_are_written_around_a_group,
        "A one-phase commit gets below a timestamp at which a command has read its key.",
        &[("scene", "must see the keys")];
    a_group_without_a_second_confirmation: "group-unconfirmed", "N3", Calm in a_leader_is_deposed_under_a_group,
        "A deposed leader gets its timestamps, and answers a failed compare with an old value.",
        &[("scene", "must see the keys")];
    a_group_that_passes_locks: "group-passes-locks", "N4", Calm in a_group_meets_a_lock_in_its_range,
        "A command reads a range past a lock that commits below it.",
        &[("scene", "must see the keys")];
    a_group_that_reads_the_newest_versions: "group-reads-newest", "N4", Calm in keys_are_written_around_a_group,
        "A command's range shows a commit above its own timestamp.",
        &[("scene", "must see the keys")];
    a_group_with_one_start_timestamp: "group-shares-start", "N1", Calm with Txn using Etcd,
        "The commands of a group share a start timestamp, which names their long values.",
        &[("versions", "has two ends")];
    a_lost_command_that_is_repeated: "lost-command-repeated", "N5", Network with Txn using Etcd,
        "A command without an answer is sent again.",
        &[("etcd", "has taken effect twice")];
    a_retire_without_a_fence: "retire-without-fence", "N5", Calm in commands_are_retired,
        "A late command runs after its caller has sent it again.",
        &[("scene", "must not run")];
    a_lift_that_is_forgotten: "lift-forgotten", "A1", Calm in callers_give_up_behind_a_range_lock,
        "A waiting request takes a range lock again after its owner has given up.",
        &[("scene", "must leave no range lock")];
    a_header_from_after_the_win: "header-after-win", "E17", Calm with Txn using Etcd,
        "The winner of a lock gets the front's newest revision, at which its key may be gone.",
        &[("etcd", "does not lead at revision")];
    a_commit_command_without_a_check: "commit-unvalidated", "N6", Calm in two_commit_commands_cross,
        "A group commits a transaction whose keys have changed since its start.",
        &[("isolation", "")];
    a_ring_that_keeps_its_floor: "ring-keeps-floor", "E6", Calm with Txn using Etcd,
        "A ring drops events, and a slow watcher goes on behind them.",
        &[("etcd", "in the place of")];
    a_sweep_that_ignores_the_history: "sweep-ignores-history", "E15", Calm with Txn using Etcd,
        "GC collects the keys of the etcd port at the GC safe point, and an old watch skips events.",
        &[("etcd", "")];
    a_quota_that_counts_the_history: "quota-counts-history", "J21", Calm in updates_leave_a_history_under_a_quota,
        "A quota charges the history of the etcd port, so updates of one key fill it for good.",
        &[("scene", "the history must not fill a quota")];
    a_prefix_that_is_counted_late: "only-full-prefixes-are-near", "J21", Calm in updates_leave_garbage_under_a_quota,
        "A prefix is counted and reclaimed only when it is full, so its garbage closes it.",
        &[("scene", "garbage must not fill a quota")];
    scarce_keys_that_rest: "scarce-keys-rest", "T20", Calm in a_full_prefix_lies_beside_quiet_keys,
        "The garbage of a full prefix waits for the GC pass of its whole region.",
        &[("scene", "GC must not rest beside a quota")];
    progress_that_overtakes: "progress-overtakes", "E7", Calm with Txn using Etcd,
        "A progress request is answered while a watcher of its stream catches up.",
        &[("etcd", "after it was complete"), ("etcd", "is cancelled at")];
    progress_that_goes_back: "progress-goes-back", "E7", Calm with Txn using Etcd,
        "A progress request is answered with its own timestamp, although later events were sent.",
        &[("etcd", "goes back")];
    a_ring_with_one_floor: "ring-has-one-floor", "E18", Calm in a_span_grows_and_shrinks_under_writes,
        "When a span grows, the ring from before also answers for the added keys.",
        &[("etcd", "in the place of")];
    an_outsider_that_joins: "outsider-joins", "E18", Calm in a_span_grows_and_shrinks_under_writes,
        "A watcher takes its events from a span that has only some of its keys.",
        &[("etcd", "in the place of")];
    a_reader_that_switches_early: "reader-switches-early", "E18", Calm in a_span_grows_and_shrinks_under_writes,
        "Streams go on in a new span before the old one has reached the new one's start.",
        &[("etcd", "in the place of")];
    a_switch_that_repeats_events: "switch-repeats-events", "E18", Calm in a_span_grows_and_shrinks_under_writes,
        "A stream takes all events of a new span, also those that the old one has given.",
        &[("etcd", "after it was complete")];
    a_compact_that_is_cached: "compacted-cached", "E19", Calm in watches_open_at_once,
        "A new watch is checked by an earlier read of Compact's record.",
        &[("etcd", "its start was compacted")];
    events_before_the_check: "events-before-check", "E19", Calm in watches_open_at_once,
        "A new watch gets events before the read of Compact's record has returned.",
        &[("etcd", "its start was compacted")];
    a_start_from_the_newest_revision: "start-from-newest", "E19", Calm in watches_open_at_once,
        "A watch without a start begins at the front's newest revision, and shows writes from before its call.",
        &[("scene", "must begin after its call")];
    a_reset_that_leaves_leased_keys: "reset-leaves-leased-keys", "E9", Disaster with Txn using Etcd by Init,
        "A reset after a recovery only revokes the leases, and a key whose lease was lost stays for ever.",
        &[("liveness", "has outlived its lease"), ("liveness", "in \"win\"")];

    // Leased puts as two commands.
    a_revoke_without_a_seal: "revoke-unfenced", "X18", Calm in a_put_is_late_for_a_revoke,
        "A revoke only reads the keys of its tickets, and a put on its way lands afterwards.",
        &[("etcd-leases", "after the end")];
    a_revoke_that_knows_no_tickets: "revoke-needs-ownership", "X18", Calm in keys_leave_before_a_revoke,
        "A revoke deletes only keys with a record `o/key`, as earlier releases do.",
        &[("etcd-leases", "outlives its lease")];
    a_revoke_that_trusts_its_list: "revoke-trusts-list", "X18", Calm in keys_leave_before_a_revoke,
        "A revoke deletes the key of a stale ticket.",
        &[("etcd-leases", "the foreign key")];
    stale_entries_that_count: "stale-entries-count", "X18", Calm in a_list_is_long_and_stale,
        "Stale entries divide the revoke of two keys.",
        &[("etcd-leases", "in 2 revisions")];
    a_sweep_without_a_seal: "sweep-unfenced", "X19", Calm in puts_race_a_sweep,
        "A sweep removes the ticket of a put that is on its way.",
        &[("etcd-leases", "outlives its lease")];
    a_blind_sweep: "sweep-blind", "X19", Calm in puts_race_a_sweep,
        "A sweep removes a ticket that was written again after its seal.",
        &[("etcd-leases", "outlives its lease")];
    a_seal_that_reads_at_the_start: "seal-reads-at-start", "X17", Calm in a_put_overtakes_a_seal,
        "A seal misses a put that has committed after the start of the revoke.",
        &[("etcd-leases", "outlives its lease")];
    a_seal_that_passes_a_latch: "seal-passes-latch", "X17", Calm in a_put_overtakes_a_seal,
        "A seal waits only for the commands that have started before the revoke.",
        &[("etcd-leases", "outlives its lease")];
    a_seal_that_passes_a_lock: "seal-passes-lock", "X17", Calm in keys_leave_before_a_revoke,
        "A seal reads the value below the lock of a committed transaction.",
        &[("etcd-leases", "the foreign key")];
    a_seal_that_goes_back: "seal-goes-back", "X17", Calm in an_old_seal_comes_late,
        "A late seal replaces a newer one.",
        &[("etcd-leases", "after the end")];
    a_ticket_that_outlives_a_tenure: "ticket-outlives-tenure", "X17", Calm in a_put_is_late_for_a_revoke,
        "A new leader takes a ticket that the old one has sealed.",
        &[("etcd-leases", "after the end")];
    a_repeat_that_renews_its_ticket: "repeat-renews-ticket", "X17", Calm in a_put_is_late_for_a_revoke,
        "A refused command is sent again with a new timestamp, and without a new ticket.",
        &[("etcd-leases", "after the end")];
    a_ticket_that_is_not_rewritten: "ticket-not-rewritten", "X16", Calm in puts_race_a_sweep,
        "A put relies on an old ticket, which a sweep is about to remove.",
        &[("etcd-leases", "outlives its lease")];
    a_ticket_that_is_a_plain_entry: "ticket-is-plain-entry", "X16", Calm in a_put_is_late_for_a_revoke,
        "The first command writes the entry of a transaction, which a revoke does not seal.",
        &[("etcd-leases", "after the end")];
    an_owned_key_without_a_ticket: "owned-key-needs-no-ticket", "X16", Calm in a_put_is_late_for_a_revoke,
        "A put takes no ticket for a key that has its lease already.",
        &[("etcd-leases", "after the end")];
    a_failed_compare_that_unlists: "failed-compare-unlists", "X16", Calm in compares_fail_beside_tickets,
        "A Txn removes its unused ticket, which an earlier put needs.",
        &[("etcd-leases", "outlives its lease")];
    a_first_command_that_answers: "first-command-answers", "X16", Calm in compares_fail_beside_tickets,
        "An ended lease fails a Txn whose branch with that lease is not taken.",
        &[("scene", "LeaseNotFound")];

    // Key leases and locks.
    a_revoke_without_a_validation: "revoke-unvalidated", "X9", Calm in leases_and_locks_are_contended,
        "A revoke does not validate the list of keys, so a key joins a dying lease.",
        &[("key-leases", "outlives its lease")];
    a_revoke_that_ignores_values: "revoke-ignores-value", "X9", Calm in leases_and_locks_are_contended,
        "A revoke deletes a key that a plain put has taken from the lease.",
        &[("key-leases", "has no ended lease")];
    a_blind_renewal: "renewal-blind", "X9", Calm in leases_and_locks_are_contended,
        "A renewal succeeds although its lease has ended.",
        &[("key-leases", "was acknowledged"), ("key-leases", "ends early")];
    a_reaper_that_ignores_a_renewal: "reaper-ignores-renewal", "X10", Calm in a_renewal_races_the_reaper,
        "A reaper revokes a lease whose renewal its watch has not shown yet.",
        &[("key-leases", "ends early")];
    a_reaper_that_ignores_an_arrival: "reaper-ignores-arrival", "X12", Calm in disks_are_full_under_a_lease,
        "A reaper revokes a lease whose renewals the disks have refused.",
        &[("scene", "LeaseEnded")];
    a_revoke_that_passes_a_waiting_renewal: "revoke-passes-waiting-renewal", "X12", Calm in disks_are_full_under_a_lease,
        "A leader forgets a renewal that has found no space, and the revoke takes the next free bytes.",
        &[("scene", "LeaseEnded")];
    an_election_that_forgets_a_waiting_renewal: "election-forgets-waiting-renewal", "X12", Calm in a_leader_changes_on_full_disks,
        "A reaper believes a new leader, which knows none of the renewals that the disks have refused.",
        &[("scene", "LeaseEnded")];
    a_ttl_slack_that_is_not_stored: "credit-not-stored", "X13", Calm in a_leader_changes_under_a_credit,
        "A reaper counts a record's time, and the leader has answered renewals beyond it.",
        &[("scene", "LeaseEnded")];
    a_ttl_slack_that_ignores_the_tenure: "credit-ignores-tenure", "X13", Calm in a_leader_changes_under_a_credit,
        "A new leader knows of no renewal, and allows the revoke.",
        &[("scene", "LeaseEnded")];
    a_ttl_slack_that_ignores_an_outage: "credit-ignores-outage", "X13", Calm in the_coordinator_is_away_for_a_credit,
        "A lease ends by the time that its leader has counted in an outage.",
        &[("scene", "LeaseEnded")];
    a_ttl_slack_that_stays_open: "credit-stays-open", "X13", Calm in a_credit_races_the_reaper,
        "A renewal is acknowledged between the leader's answer to a reaper and the revoke.",
        &[("key-leases", "ends early")];
    a_ttl_slack_that_ignores_the_record: "credit-ignores-record", "X13", Calm in a_lease_is_revoked_under_a_credit,
        "A leader acknowledges the renewal of a revoked lease.",
        &[("scene", "must refuse")];
    an_election_that_unseats_all: "election-unseats-all", "X20", Calm in a_leader_dies_with_its_reaper,
        "A new tenure refuses the holders of the last one, so each count begins anew.",
        &[("scene", "must not end so late")];
    grants_without_a_count: "unseated-grants-unbounded", "X20", Calm in the_leases_reach_their_limit,
        "A process without a reaper slot does not learn the number of leases, and grants beyond the limit.",
        &[("scene", "must refuse a grant")];
    a_turn_that_never_ends: "turn-never-ends", "X21", Calm in a_reaper_dies_in_its_turn,
        "A dead reaper keeps its turn, so nobody revokes the lease.",
        &[("scene", "must not end so late")];
    a_group_that_shows_a_refused_write: "group-shows-refused", "N3", Calm in a_disk_refuses_a_command,
        "A command's answer shows a value that a full disk has refused.",
        &[("scene", "no refused write")];
    an_outage_that_counts: "outage-counts", "X11", Calm in the_coordinator_is_away_for_a_lease,
        "A reaper counts the time in which no renewal was possible.",
        &[("scene", "LeaseEnded")];
    a_guard_without_a_validation: "guard-unvalidated", "F2", Calm in leases_and_locks_are_contended,
        "Under snapshot isolation a guarded write commits after the end of its lease.",
        &[("key-leases", "and the holder is"), ("key-leases", "after the lease's end"), ("key-leases", "outlives its lease")];
    joins_without_an_order: "join-unordered", "F3", Calm in leases_and_locks_are_contended,
        "Two joins of a queue do not conflict, so the smaller token may commit later.",
        &[("key-leases", "joins its queue after"), ("key-leases", "two owners")];
    a_waiter_that_trusts_its_wake: "waiter-trusts-wake", "F3", Calm in leases_and_locks_are_contended,
        "A waiter takes the lock when the waiter before it gives up.",
        &[("key-leases", "two owners")];

    // Disks that go back.
    a_lost_tail_that_is_ignored: "lost-tail-ignored", "H3", Calm in a_leader_dies_after_a_lost_tail,
        "A store goes on although its disk has lost synced writes.",
        &[("amnesia", "votes, and its disk has gone back")];
    a_lost_tail_that_is_fenced: "lost-tail-fenced", "H3", Calm in one_region_shows_a_lost_tail,
        "Only the peer that lacks acknowledged entries stops voting, and the other peers of its store go on.",
        &[("amnesia", "votes, and its disk has gone back")];
    a_snapshot_over_another_history: "diverged-takes-snapshot", "H4", Calm in all_volumes_return_from_different_moments,
        "A peer whose committed entries differ from its leader's asks for a snapshot.",
        &[("scene", "the last copy must stay")];

    // The rebuild of a damaged store.
    a_permit_without_quorums: "permit-without-quorum", "H5", Calm in a_second_store_is_lost_at_each_step,
        "A damaged store is set aside, although a region has no quorum without it.",
        &[("rebuilds", "takes the quorum"), ("rebuilds", "no scrubbed quorum")];
    a_permit_without_a_new_scrub: "permit-without-scrub", "H5", Calm in a_damaged_leader_is_rebuilt,
        "A scrub from before the damage counts for the permit.",
        &[("rebuilds", "no scrubbed quorum")];
    two_permits: "two-permits", "H5", Calm in two_stores_are_damaged,
        "A second store gets a permit while the first one has it.",
        &[("rebuilds", "during the rebuild")];

    // The recovery after a lost quorum.
    a_tail_that_is_dropped: "tail-dropped", "U8", Calm in a_survivor_misses_the_commits,
        "A successor gets the applied data of its winner, and not the writes in the tail.",
        &[("salvage", "differs from its winner")];
    a_change_without_a_proof: "unproven-change-runs", "U5", Calm in a_split_is_never_committed,
        "A peer applies a split in its tail that may never have been committed.",
        &[("committed", "no quorum ever had on disk")];
    a_lost_newcomer_that_is_admitted: "unknown-store-admitted", "U11", Disaster by Init,
        "A lost store that no survivor knew returns, and is taken for a member.",
        &[("owners", "has returned, and still runs")];
    a_promise_that_is_not_awaited: "no-wait-for-promise", "U3", Calm in a_failed_store_has_a_lease,
        "A successor starts while the lease of a failed store still rests on a survivor.",
        &[("owners", "holds a lease")];
    a_restore_that_takes_whole_segments: "restore-ignores-time", "K15", Calm with Txn using Backups,
        "A restore takes the changes of its last segment that lie behind its time.",
        &[("restore", "and the history has")];
    a_format_that_is_not_raised: "format-not-raised", "U3", Calm in a_split_is_never_committed,
        "A store takes a ban, and an earlier release can still start on its disk.",
        &[("upgrade", "an earlier release")];

    // A standby cluster.
    a_role_that_spreads_by_itself: "role-spreads-by-itself", "M8", Calm in a_fence_stops_all_writers,
        "A fence does not wait until each leader knows it, so a store writes on.",
        &[("scene", "must refuse a put")];
    a_replicator_without_an_epoch: "replicator-without-epoch", "M8", Calm in a_fence_stops_all_writers,
        "A late write of a replicator lands after the failover.",
        &[("scene", "must refuse a late replicator")];
    a_ttl_slack_in_a_standby: "credit-in-standby", "M8", Calm in a_lease_outlasts_a_standby,
        "A standby renews a lease with TTL slack, beside the holder at the new primary.",
        &[("scene", "must refuse a renewal")];
    a_fence_that_leaves_locks: "fence-leaves-locks", "M9", Calm in a_commit_comes_after_a_switchover,
        "A fence leaves prewritten transactions alone, and one commits above it.",
        &[("scene", "must acknowledge no commit")];
    reapers_that_count_in_a_standby: "reapers-count-in-standby", "M10", Calm in a_lease_outlasts_a_standby,
        "The reapers of a standby count on, so leases end at its promotion.",
        &[("scene", "must get its whole time")];
    a_replicator_that_stops_a_command: "replicator-stops-command", "M11", Calm in a_drill_goes_back_at_once,
        "A command claims by the epoch that it has read before its checks, and loses against a replicator.",
        &[("scene", "a switchover fails")];
    a_command_that_claims_once: "command-claims-once", "M11", Calm in a_replicator_races_a_command,
        "A command gives up when a replicator takes the epoch between its read of the role and its claim.",
        &[("scene", "must displace a replicator")];
    a_displaced_replicator_that_removes_a_hold: "displaced-replicator-removes-hold", "M11",
        Calm in a_replicator_wakes_in_a_switchover,
        "A replicator that a switchover has displaced removes the hold of the new standby.",
        &[("scene", "must keep its hold")];
    a_replicator_that_orders_a_full_sync: "replicator-orders-full-sync", "M12", Calm in a_replicator_outlives_a_failover,
        "A replicator without a record begins a full sync, and wipes the new primary.",
        &[("scene", "must keep its writes")];
    a_checkpoint_apart_from_its_data: "checkpoint-apart-from-data", "M13", Calm in roles_switch_under_kills,
        "The changes and their checkpoint are written in several transactions.",
        &[("scene", "must add up")];
    a_first_mark_that_is_whole: "first-mark-is-whole", "M13", Calm in a_replicator_dies_in_a_window,
        "After a kill the first mark counts as consistent, and later parts of a window stay.",
        &[("scene", "must add up")];
    a_hold_that_is_renewed_without_progress: "hold-renewed-without-progress", "M13", Calm in a_stuck_standby_lets_its_hold_end,
        "The replicator of a stuck standby renews its hold, so the primary's disks fill for ever.",
        &[("scene", "must end without progress")];
    a_short_disk_that_ends_a_hold: "short-disk-ends-hold", "M13", Calm in a_full_standby_folds_its_backlog,
        "A full disk ends the hold of a standby, which then stops for good.",
        &[("scene", "a catch-up must end")];
    sets_that_are_all_marked: "every-set-is-marked", "M18", Calm in a_full_standby_folds_its_backlog,
        "Each set claims to add no data, so a full standby spends the space that it needs to take over.",
        &[("scene", "must take no set that grows")];
    an_ownership_that_is_copied: "ownership-copied", "M14", Calm in leased_keys_change_clusters,
        "The records of leased keys are copied as they are.",
        &[("scene", "must delete its own keys")];
    a_promotion_that_keeps_its_timestamps: "promotion-keeps-timestamps", "M16", Calm in roles_switch_under_kills,
        "A new primary does not pass the timestamps of the old one, so fencing tokens fall.",
        &[("scene", "must rise across clusters")];
    a_promotion_that_keeps_its_history: "promotion-keeps-history", "M16", Calm in a_replicator_outlives_a_failover,
        "A cursor of the old primary resumes at the new one.",
        &[("scene", "cursor of the old primary must fail")];
    a_foreign_cursor_that_resumes: "foreign-cursor-resumes", "M19", Calm in a_client_stays_at_the_old_primary,
        "A watch resumes at a recent revision of the old primary.",
        &[("scene", "must be compacted")];
    timestamps_that_ignore_their_band: "timestamps-ignore-band", "M19", Calm in a_client_stays_at_the_old_primary,
        "A new primary counts from 1, as the old one does.",
        &[("scene", "must resume")];
    only_the_typed_address: "only-typed-address", "M11", Calm in the_primary_gets_other_servers,
        "The replicator asks only the server that `create` was given.",
        &[("scene", "a catch-up must end")];
    a_cut_off_replicator_that_stays: "cut-off-replicator-stays", "M11", Calm in a_replicator_loses_its_route,
        "A replicator that reaches no store of the primary goes on reporting, so its spare waits.",
        &[("scene", "a catch-up must end")];
    a_restored_record_that_stops_a_standby: "restored-record-stops-standby", "M12", Calm in a_restore_brings_a_record_back,
        "Each replication record among the changes counts as a change of the primary's role.",
        &[("scene", "a catch-up")];
    a_promotion_that_serves_half_a_restore: "promotion-serves-half-a-restore", "E9", Calm in a_standby_takes_over_unfinished_work,
        "A gateway looks for an unfinished restore only when it starts.",
        &[("scene", "must not be served")];
    a_standbys_reaper_that_stays_stuck: "standby-reaper-stays-stuck", "M10", Calm in a_standby_has_an_outage,
        "The reaper of a standby keeps the slot that it has assumed during an outage.",
        &[("scene", "must be healthy")];
}
