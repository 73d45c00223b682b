// The one list of planted bugs. `mod.rs` makes a `Hunt` of each entry, and `tests/planted.rs` makes a test.
//
// test's name: the name in `planted!`, the rule that the bug breaks or the report of another project that had it,
//     the profile [about a topic] [with an api] [by a way in] [in a scene],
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
    acknowledgements_out_of_order: "ack-out-of-order", "D1", Calm,
        "The completion of one write releases what waits for later ones.",
        &[NOT_DURABLE, ("promises", "is not on its disk")];
    entries_applied_before_they_are_durable: "applied-before-durable", "D1", Calm,
        "Entries count as durable as soon as they are handed to the log engine, and are applied.",
        &[NOT_DURABLE];
    one_column_family_flushed: "one-family-flushed", "D2", Crash,
        "A flush writes the column family of the store's records, and none of the users' data.",
        &[("ledger", "the state engine holds none of the")];
    entries_applied_twice: "applied-twice", "D2", Crash,
        "A round's data is one batch and its apply states another, so that a crash between them has it applied again.",
        &[("replay", "does not hold what its log"), ("replay", "makes it RegionDescriptor")];
    one_round_key_for_two_pollers: "round-key-shared", "D3", Calm,
        "Two apply pollers count their rounds under one key.",
        &[("watermark", "deletes its log"), ("opening", "is not durable after")];
    a_log_deleted_early: "log-deleted-early", "D5", Calm,
        "A compacted log is deleted before the flush watermark has passed the compaction.",
        &[("watermark", "deletes its log")];
    a_commit_index_that_is_not_raised: "commit-not-raised", "D8", Crash,
        "A restart does not raise the commit index to what is applied.",
        &[("opening", "are not in order")];
    a_restarted_voter_that_votes: "restarted-voter-votes", "D8", Crash,
        "A restarted voter votes at once, although it forgot whether it heard a leader a moment ago.",
        &[("restart", "after it was opened")];
    completions_of_an_older_generation: "older-generation-accepted", "D11", Disk,
        "A region takes the completion of what an older RawNode of its own had begun.",
        UNSETTLED;
    a_takeover_that_forgets_a_vote: "takeover-forgets-vote", "D11", Disk,
        "A split takes over what a message made, waits for none of its writes, and begins the child as if it had promised nothing.",
        &[("promises", "goes back from")];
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
    a_snapshot_for_a_peer_that_replays: "snapshot-while-replaying", "D8", Calm about LeaveBehind,
        "A peer takes a snapshot before it has replayed what was committed when it started.",
        &[("removal", "takes a snapshot when")];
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
    writes_that_fill_full_disks: "growth-on-full-disk", "D18", Calm about SmallDisks,
        "A leader takes writes that grow the data although the disks of most members are full.",
        &[("opening", "on a sound disk")];
    a_log_that_outgrows_its_data: "log-outgrows-data", "D18", Calm about LongAbsence,
        "A leader keeps as much log for a member that is away as any log may have, however small the region.",
        &[("absence", "keeps a log of")];
    a_split_that_is_skipped: "split-skipped", "D10", Calm about Overtake,
        "A peer takes a snapshot over a committed split that it has not applied, or goes with it, unless it replays.",
        &[("splits", "drops its log with the split"), ("opening", "is not ready for that here")];
    swaps_that_read_the_engine: "swap-reads-engine", "D12", Calm,
        "A compare-and-swap reads the state engine and misses what its own round wrote.",
        &[("replay", "does not hold what its log"), ("counters", "")];
    a_bootstrap_without_a_fence: "bootstrap-unfenced", "D14", Crash,
        "A bootstrap writes its record to the log engine before its state is durable.",
        &[("watermark", "deletes its log"), ("opening", "refuses to open")];
    a_wiped_store_that_votes: "wiped-store-votes", "D14", Disk,
        "A store listens to one whose disk was wiped and which goes by its old id.",
        &[("peers", "it has met instance")];
    a_gap_that_is_taken_for_damage: "gap-taken-for-damage", "D15", Crash,
        "A start takes the gap that a power cut left in an unsynced write for damage.",
        &[("opening", "refuses to open a sound disk")];
    a_gap_that_is_passed_over: "gap-passed-over", "D15", Crash,
        "A start passes over the gap that a power cut left in the log, and takes the writes behind the gap.",
        &[("ledger", "was never written")];
    a_coordinator_that_loads_early: "coordinator-loads-early", "D16", Everything,
        "A coordinator loads its state without a claim, before the first entry of its term is applied.",
        &[WENT_BACK, ("timestamps", "went back"), ("ids", "gave Some")];
    ids_that_are_given_again: "ids-given-again", "D16", Crash,
        "A new leadership gives ids again that its predecessor had reserved, and may have given.",
        &[WENT_BACK, ("ids", ""), ("timestamps", "went back"), ("ledger", "is born again")];
    ids_without_a_swap: "ids-without-swap", "D16", Static,
        "A member of a static cluster uses a block of ids although its swap has found another value in the counter.",
        &[("ids", "takes peer"), ("ledger", "is born again")];
    timestamps_from_the_clock: "timestamps-from-clock", "D16", Everything,
        "A new leadership takes its timestamps from the clock, and does not go on above the durable bound.",
        &[WENT_BACK, ("timestamps", "went back")];
    a_store_that_is_buried_by_old_reports: "buried-by-old-reports", "C11", Calm about Burial,
        "A store that leaves is buried when no report names it, whatever its own heartbeat says and however old the reports are.",
        &[("burial", "is buried with voter")];
    a_region_frozen_in_a_hurry: "freeze-in-a-hurry", "D13", Everything about Merge,
        "A region is frozen for a merge while members lack a part of its log.",
        &[("merges", "lacks entry")];
    a_neighbour_that_is_asked_too_early: "asked-too-early", "D13", Network about Merge,
        "A region asks its neighbour to take the keys over when the freeze is proposed, and not when it is applied.",
        &[("ledger", "is not frozen as the entry says")];
    a_merge_under_any_epoch: "absorb-any-epoch", "D13", Calm about Merge,
        "A region takes a neighbour's keys over although the region has changed since the neighbour was frozen for it.",
        &[("replay", "its log up to"), ("ledger", ""), ("merges", "and serves again")];
    a_source_that_is_not_drained: "source-not-drained", "D13", Calm about Merge,
        "A store gives a region's keys to the neighbour before the store's own peer has applied the region's log.",
        &[("opening", "its freeze is entry"), ("silence", "whose state it does not have")];
    keys_that_go_with_a_merged_region: "merged-keys-cleared", "D13", Calm about Merge,
        "What is left of a region that has ended in its neighbour is removed with the keys.",
        &[("replay", "does not hold what its log")];
    a_snapshot_that_leaves_merged_regions: "merged-end-apart", "D13", Network about Merge,
        "A snapshot from behind a merge does not end the peers of the regions that the merge ended.",
        &[("settling", "")];
    a_full_list_that_never_declines: "full-list-never-declines", "D13", Calm about Merge,
        "A region declines a frozen neighbour only if its list of ended regions goes back to the freeze.",
        &[("settling", "is frozen")];
    a_snapshot_before_the_births_of_a_source: "snapshot-before-births", "D11", Calm about MissMerges,
        "A snapshot takes the keys of an ended region before the children of that region's last split have started.",
        &[("fences", "marks a snapshot in keys of region")];
    an_unlisted_source_that_stays: "unlisted-source-stays", "D13", Calm about MissMerges,
        "A snapshot ends only the peers of the regions that its list names.",
        &[("settling", "")];
    a_child_whose_epoch_is_not_raised: "child-epoch-not-raised", "a child begins at its parent's new version", Everything,
        "A split's child keeps its parent's version from before the split.",
        &[("replay", "its log up to"), ("regions", "at one epoch")];
    a_word_to_go_for_another_peer: "stale-gc-obeyed", "D9", Network,
        "A peer obeys every message to go, also one that was meant for another peer of its store.",
        &[("removal", "is a member of")];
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
        &[("extents", "its state engine has made"), ("linearizability", ""), ("scans", "")];
    reads_that_are_not_confirmed: "read-unconfirmed", "an old leader may not know of a newer one", Network,
        "A leader serves reads without having its leadership confirmed.",
        STALE_READ;
    reads_before_what_they_must_see_is_applied: "read-before-applied", "a read sees what was acknowledged before", Disk,
        "A confirmed read does not wait until what was committed is applied.",
        STALE_READ;
    promises_that_end_by_the_clock: "support-by-clock", "P1", Clock,
        "A store ends its promises by its clock, and not by its ticks.",
        &[BREAKS_FORTIFICATION];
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
        STALE_READ;
    sleep_with_a_member_behind: "sleeps-with-member-behind", "Q2", Network,
        "A leader falls asleep while a member lacks entries.",
        &[("sleep", ""), ("settling", "")];
    followers_that_ask_no_questions: "no-question", "Q4", Calm,
        "Fortified peers never ask whether their leader still leads.",
        &[("sleep", ""), ("settling", "")];
    moves_planned_without_those_under_way: "operators-not-counted", "B4", Balance,
        "Scores leave out the operators under way, so many moves aim at the same difference.",
        &[("swings", "begins, but")];
    fill_that_undoes_the_moves_for_load: "fill-ignores-load", "B2", Balance,
        "Fill moves a replica although that makes the load less even.",
        &[("swings", "would make them less even")];
    hot_regions_that_merge: "hot-regions-merge", "B2", Balance,
        "Small regions merge although they are hot.",
        &[("rest", "merge-region")];
    load_without_a_floor: "no-load-floor", "B2", Balance,
        "Any load counts, so it is balanced below the floor, and keeps larger disks empty.",
        &[("swings", "begins, but"), ("rest", "passes the wide band")];
    moves_beside_a_dead_member: "unhealthy-moves", "B2", Balance,
        "A replica moves while another member of its region is dead or behind.",
        &[("swings", "not all members are healthy")];
    one_band_to_start_and_to_stop: "one-band", "B3", Balance,
        "A balancer starts at the band at which it stops, so sizes that jitter move replicas.",
        &[("rest", "minutes within the bands")];
    a_store_that_sheds_and_takes_replicas: "sheds-while-target", "B5", Balance,
        "A store sheds replicas above a fixed mark, which lies below a high low-space-ratio.",
        &[("swings", "sheds region")];
    leaders_for_a_full_store: "leaders-to-full-store", "B5", Balance,
        "A full store gets leaders, which it would give away again.",
        &[("swings", "the target is full")];
    all_stores_evicted_as_slow: "all-evicted", "B7", Balance,
        "Stores count as slow although all of them say so, and nothing is balanced any more.",
        &[("rest", "passes the wide band")];

    // The hosted coordinator.
    timestamps_without_a_confirmation: "timestamps-unconfirmed", "C5", Calm in a_deposed_coordinator_is_asked,
        "A hosted coordinator gives timestamps without a lease or a quorum.",
        &[("answers", "timestamps go back")];
    queries_without_a_confirmation: "queries-unconfirmed", "C5", Calm in a_deposed_coordinator_is_asked,
        "A hosted coordinator confirms its leadership only for timestamps.",
        &[("answers", "safe points go back")];
    a_lease_of_a_later_term: "lease-of-any-term", "C5", Calm in a_coordinator_misses_a_term,
        "A lease confirms a coordinator that has loaded its records in an earlier term.",
        &[("answers", "timestamps go back")];
    a_member_that_keeps_timestamps: "follower-fetches-ahead", "C9", Calm in members_take_timestamps,
        "A member fetches more timestamps than its caller wants, and keeps the rest for the next caller.",
        &[("answers", "timestamps go back")];
    a_leader_that_believes_its_clock: "own-clock-believed", "C13", Calm in a_wrong_clock_is_elected,
        "A leader takes its own time of day, although the other voters have another one.",
        &[("answers", "the true time is")];
    a_stalled_coordinator_that_stays: "stalled-leader-stays", "C6", Calm in apply_stalls_under_the_coordinator,
        "A coordinator keeps the leadership while its write waits.",
        &[("scene", "must give timestamps")];
    records_that_count_as_growth: "records-count-as-growth", "C1", Calm in a_store_joins_full_disks,
        "Full disks refuse the coordinator's records, so no store can join.",
        &[("scene", "all stores run")];
    a_system_region_among_the_keys: "system-region-indexed", "C1", Calm in a_key_lies_behind_the_system_region,
        "A store's table knows the system region by its key, which hides a region of users.",
        &[("scene", "")];
    a_coordinator_that_moves_its_own_peer: "moves-own-peer", "C4", Calm in the_coordinator_gets_its_own_stores,
        "A coordinator moves its own peer, so its operator ends with its leadership.",
        &[("system", "removes its own peer")];
    a_burial_with_a_system_voter: "system-peer-overlooked", "C11", Calm in a_silent_voter_is_removed,
        "A store that leaves counts as empty although it has a voter of the system region.",
        &[("burial", "is buried with voter")];
    addresses_that_only_a_leader_tells: "addresses-from-leader-only", "C7", Calm in all_stores_move,
        "Stores take new addresses only from a leader, which they cannot elect without them.",
        &[("settling", "")];
    a_search_that_ends_at_a_stranger: "other-cluster-ends-search", "C7", Calm in all_stores_move,
        "A store stops looking for its cluster when another cluster answers.",
        &[("settling", "")];
    a_leader_that_meets_no_store: "leader-meets-nobody", "C7", Calm in the_leader_vanishes,
        "A new leader waits until the stores come to it.",
        &[("scene", "must know the successor"), ("settling", "")];
    an_address_that_buries_its_holder: "address-buries-holder", "C8", Calm in a_volume_returns,
        "A new disk at the address of a store buries that store.",
        &[("burial", "is buried with voter")];
    a_founder_that_asks_before_it_marks: "asks-before-marking", "one init founds a cluster", Calm in two_inits_meet,
        "A founder meets its seeds before it marks itself as founding.",
        SECOND_CLUSTER;
    a_met_seed_that_counts_as_empty: "met-seed-is-empty", "one init founds a cluster", Calm in an_empty_seed_gets_an_init,
        "A seed without a disk counts as empty although a member of a cluster has met it.",
        SECOND_CLUSTER;
    an_empty_server_that_joins_any_caller: "any-caller-is-joined", "C14", Crash by Init,
        "An empty server joins the cluster of each member that has its address as a seed.",
        &[("seeds", "joins this cluster")];
    a_voter_that_keeps_its_decision: "decision-not-passed-on", "C2", Calm in one_voter_gets_the_decision,
        "Only the sealed coordinator sends the decision, and only to the addresses that it knows.",
        &[("settling", "")];
    routes_before_the_copies: "routes-before-copies", "no write rests on one disk", Calm in a_client_comes_during_init,
        "A new cluster lets routes out while its regions have one voter.",
        &[("scene", "may rest on one disk")];
    a_sealed_coordinator_that_serves: "serves-while-sealed", "a cluster has one coordinator", Calm in a_sealed_coordinator_restarts,
        "A single coordinator serves again after a restart, although it has moved in.",
        &[("answers", "timestamps go back")];
    a_first_voter_that_is_created_again: "created-again", "C2", Calm in a_removed_voter_gets_the_decision,
        "A store creates a first voter from a repeated decision, although the voter was removed.",
        &[("peers", "the lifecycle goes from"), ("promises", "goes back from")];
    // Transactions.
    a_reader_that_skips_the_latch: "reader-skips-latch", "T4", Calm in reads_meet_a_write,
        "A reader does not wait for the writers that hold its rows.",
        UNSEEN_COMMIT;
    a_batch_get_that_waits_for_one_key: "batch-get-waits-for-first", "T4; TiKV 9069", Calm in reads_meet_a_write,
        "A batch get waits only for the writer of its first key.",
        UNSEEN_COMMIT;
    a_scan_that_skips_the_latches: "scan-skips-latches", "T4; TiDB 21339", Calm in reads_meet_a_write,
        "A scan waits for no writer.",
        UNSEEN_COMMIT;
    a_reverse_scan_with_swapped_ends: "reverse-range-swapped", "T4; TiKV 11440", Calm in reads_meet_a_write,
        "A reverse scan looks for writers between its ends in the wrong order.",
        UNSEEN_COMMIT;
    a_max_ts_from_before_the_latch: "max-ts-before-latch", "T9", Calm in a_read_passes_a_queued_write,
        "A prewrite reads max_ts before it has its latches.",
        UNSEEN_COMMIT;
    a_tenure_without_a_sync: "no-sync", "T10; TiKV 8468", Calm in a_new_leader_commits,
        "A new tenure commits without a question to the oracle.",
        UNSEEN_COMMIT;
    a_tenure_that_survives_a_merge: "tenure-survives-absorb", "T10", Calm in a_neighbour_commits,
        "A region keeps its max_ts and its sync when it absorbs a neighbour.",
        UNSEEN_COMMIT;
    a_write_that_outlives_its_tenure: "write-outlives-tenure", "T2", Calm in a_batch_misses_a_leader,
        "A batch enters the log in a later tenure than the one that evaluated it.",
        CHANGED_ROW;
    progress_that_outlives_its_tenure: "progress-outlives-tenure", "T1", Calm in a_resolve_starts_again,
        "A request keeps its progress when its batch is refused and it starts again.",
        &[("versions", "is resolved, and keeps")];
    a_latch_that_is_freed_at_the_deadline: "latch-freed-at-deadline", "T3", Calm in a_client_gives_up,
        "A request frees its latches at its deadline, while its entry is not applied.",
        CHANGED_ROW;
    an_answer_that_is_not_confirmed: "answer-unconfirmed", "T5", Calm in a_deposed_leader_is_asked,
        "A leader answers in its last tenure without a lease or a quorum.",
        WRONG_READ;
    a_border_inside_of_a_row: "border-inside-row", "T7", Calm in a_long_row_is_split,
        "A split falls between two versions of a key.",
        &[("tenures", "inside of the row")];
    a_commit_that_counts_as_growth: "commit-counts-as-growth", "T8", Calm in disks_fill_up,
        "A full disk refuses the commit that would free a lock.",
        &[("scene", "must take a commit")];
    rollbacks_on_a_spent_disk: "frees-when-spent", "T8", Calm in disks_fill_up,
        "A disk without a reserve takes ever more rollbacks.",
        &[("scene", "a spent disk must refuse")];
    a_range_delete_without_latches: "range-delete-unlatched", "T15", Calm in a_range_delete_meets_a_commit,
        "A range delete does not wait for the writers of its region.",
        CHANGED_ROW;
    a_store_that_decides_the_kind: "store-decides-kind", "T21", Calm in two_kinds_race,
        "A store of an open cluster takes the kind of its first client without a question to the coordinator.",
        &[("kinds", "")];
    a_newest_read_that_skips_an_async_lock: "max-read-skips-async", "T9; TiKV 8589", Calm in the_newest_version_is_locked,
        "A read of the newest version passes the primary lock of an async commit.",
        WRONG_READ;
    a_lock_record_that_hides_the_value: "lock-record-hides-value", "TiKV 13839", Calm in a_value_lies_behind_a_lock_record,
        "A read stops at a record that has changed no value.",
        WRONG_READ;
    a_value_with_the_timestamp_of_a_lock_record: "commit-ts-of-lock-record", "TiKV 19393", Calm in a_value_lies_behind_a_lock_record,
        "A read gives a value with the commit timestamp of a later record that has changed no value.",
        WRONG_READ;
    a_scan_without_pessimistic_locks: "scan-lock-skips-pessimistic", "T19; TiKV 15066", Calm in locks_are_scanned,
        "A scan of locks leaves the pessimistic ones out.",
        &[("versions", "misses the lock")];
    a_scan_of_locks_that_leaves_max_ts: "scan-lock-leaves-max-ts", "T9; TiKV 9526", Calm in locks_are_scanned,
        "A scan of locks does not raise max_ts.",
        UNSEEN_COMMIT;
    a_timestamp_from_a_question_in_flight: "shared-timestamp", "T17", Calm in a_question_is_in_flight,
        "A caller joins a question to the oracle that has left already.",
        STALE_START;
    a_commit_that_overtakes_the_oracle: "commit-overtakes-oracle", "T10", Calm in blind_writes_come_quickly,
        "A blind write commits above a newer version without another sync.",
        &[("versions", "which is not above the record")];
    a_read_in_the_future: "future-read-served", "T11; TiDB 56809", Calm in a_read_lies_ahead,
        "A store serves a read at a timestamp that the oracle has not given.",
        &[("scene", "must not wait for a read far ahead")];
    time_that_stands_still: "time-stands-still", "T17", Calm in the_clock_is_set_back,
        "The oracle's time stands still while its clock is behind, so no lock expires.",
        &[("scene", "is still locked")];
    a_safe_point_that_is_not_confirmed: "safe-point-unconfirmed", "T17", Calm in the_coordinator_restarts,
        "A coordinator tells safe points before it serves.",
        &[WENT_BACK, ("versions", "the oracle tells")];
    a_prewrite_that_is_written_twice: "late-prewrite-written-twice", "TiDB 26359", Calm in a_prewrite_comes_after_its_commit,
        "A blind prewrite does not look for its own commit.",
        LOCKED_AGAIN;
    a_retry_flag_that_is_trusted: "retry-flag-trusted", "TiKV 11187", Calm in a_prewrite_comes_after_its_commit,
        "A blind prewrite looks for its own commit only if it says that it is a repeat.",
        LOCKED_AGAIN;
    another_lock_before_the_own_commit: "locked-before-own-status", "TiDB 34066", Calm in a_prewrite_comes_after_its_commit,
        "A repeated prewrite tells of another lock before it looks for its own commit.",
        REFUSED_REPEAT;
    a_rollback_without_a_record: "rollback-collapsed", "TiKV 7364", Calm in a_prewrite_comes_after_its_expiry,
        "The rollback of a lock leaves no record.",
        TWO_ENDS;
    a_status_without_a_record: "status-without-rollback", "TiKV 16620", Calm in a_primary_comes_after_its_rollback,
        "A status check says that a transaction without a lock is rolled back, and leaves no record.",
        TWO_ENDS;
    a_status_check_that_leaves_max_ts: "status-leaves-max-ts", "T9; TiDB 33641", Calm in a_prewrite_falls_back,
        "A status check does not raise max_ts.",
        &[("scene", "must fall back")];
    a_repeat_that_says_async: "repeat-says-async", "TiDB 23477", Calm in a_prewrite_falls_back,
        "The repeat of a prewrite that has fallen back is answered as an async commit.",
        &[("versions", "its lock is not async")];
    a_held_key_that_counts_as_new: "repeat-skips-not-exist", "TiDB 40114", Calm in a_lock_comes_again,
        "A request for a held lock does not check that the key is new.",
        &[("scene", "must not count as new")];
    a_lock_after_the_end: "late-lock-after-end", "TiDB 43540", Calm in a_lock_comes_again,
        "A pessimistic lock does not look for the end of its own transaction.",
        LOCKED_AGAIN;
    a_pessimistic_lock_that_is_committed: "pessimistic-lock-committed", "TiKV 14551", Calm in a_lock_comes_again,
        "The commit of a pessimistic lock writes a record.",
        &[("versions", "without a prewritten lock")];
    constraints_that_are_not_checked: "constraints-unchecked", "TiKV 14311", Calm in a_forced_lock_comes_late,
        "A prewrite accepts a pessimistic lock that a late request has taken again.",
        &[("scene", "since the locked read")];
    a_cleanup_that_undoes_an_async_commit: "cleanup-undoes-async", "T14", Calm in a_cleanup_meets_an_async_commit,
        "A cleanup rolls an expired async lock back without a look at the other locks.",
        TWO_ENDS;
    a_resolver_that_skips_the_primary: "resolver-skips-primary", "T14", Calm in a_client_rolls_back_behind_a_resolver,
        "The resolver commits a secondary key of an async commit before the primary key.",
        TWO_ENDS;
    a_rollback_that_skips_the_primary: "rollback-skips-primary", "T14", Calm in a_client_rolls_back_behind_its_commit,
        "A rollback removes a prewritten secondary lock without a question to the primary key.",
        TWO_ENDS;
    a_primary_that_is_not_verified: "primary-unverified", "TiDB 42937", Calm in the_primary_has_changed,
        "A status check judges a transaction by a lock that is not its primary lock.",
        TWO_ENDS;
    a_fallback_that_is_ignored: "fallback-ignored", "TiDB 23540", Calm in half_a_commit_is_async,
        "The resolver commits by the locks of a transaction although one of them is not async.",
        TWO_ENDS;
    an_async_lock_that_never_expires: "force-sync-ignored", "TiDB 24384", Calm in half_a_commit_is_async,
        "A status check leaves an async lock alone although the transaction has fallen back.",
        &[("scene", "a read fails: Locked")];
    a_secondary_whose_time_counts: "secondary-ttl-counts", "TiDB 14063", Calm in only_the_secondary_has_expired,
        "The resolver ends a transaction by the time of a secondary lock.",
        &[("scene", "a living primary lock")];
    a_met_lock_that_is_left: "met-lock-left", "TiDB 59494", Calm in the_primary_never_comes,
        "The resolver rolls an async commit back, and leaves the lock that it has met.",
        &[("scene", "a read fails: Locked")];
    a_sync_without_the_safe_points: "sync-without-safe-point", "T10, T18", Calm in a_new_leader_has_an_old_safe_point,
        "A new tenure keeps the old safe points of its store.",
        WRONG_READ;
    a_safe_point_before_the_own_commit: "safe-point-before-own-status", "T18", Calm in the_safe_point_passes_a_prewrite,
        "A repeated prewrite is checked against the safe point before it looks for its own commit.",
        REFUSED_REPEAT;
    a_sweep_before_the_resolves: "sweep-before-resolve", "T19", Calm in a_secondary_outlives_its_primary,
        "A walk advances the GC safe point, and resolves no lock.",
        TWO_ENDS;
    a_walk_that_asks_no_primary: "walk-skips-status", "T19; TiDB 45134", Calm in a_secondary_outlives_its_primary,
        "A walk rolls old locks back without a question to their primary keys.",
        TWO_ENDS;
    a_sweep_that_revives_a_key: "sweep-keeps-hidden-versions", "T20", Calm in a_delete_is_swept,
        "A sweep removes a delete, and keeps the versions that it hides.",
        &[("versions", "a sweep changes the put")];
    a_timer_of_walks_in_the_leader: "walk-timer-in-tenure", "T19", Calm in the_first_region_changes_leaders,
        "The time until the next walk begins again with each leader of the first region.",
        &[("garbage", "keeps the old version")];
    a_walk_that_holds_itself: "walk-holds-itself", "T19", Calm in walks_follow_each_other,
        "A walk's scans set a barrier, which delays the next walk.",
        &[("scene", "must not grow old"), ("scene", "no barrier may hold")];
    a_reader_without_a_barrier: "no-barrier", "T19", Calm in a_reader_takes_long,
        "A store sets no barrier for its long readers.",
        &[("scene", "is too old")];
    one_phase_across_a_split: "one-pc-across-split", "T22", Calm in a_split_divides_a_commit,
        "A client commits the parts of a divided transaction in one phase each.",
        TWO_ENDS;
    a_commit_without_a_second_timestamp: "no-second-timestamp", "T22", Calm in an_older_transaction_commits,
        "A client takes no new timestamp before a commit in one phase.",
        &[("isolation", "had begun before the commit was called")];
    a_wait_without_an_edge: "wait-without-edge", "T16", Calm in two_locks_close_a_cycle,
        "A waiting request does not tell the graph of its wait.",
        LASTING_CYCLE;
    a_prewrite_that_waits_for_any_lock: "prewrite-waits-for-any", "T22", Calm in a_prewrite_closes_a_cycle,
        "A prewrite waits for every living lock, although the graph does not see its wait.",
        LASTING_CYCLE;
    a_rollback_in_doubt: "rollback-in-doubt", "T23", Calm in a_resolver_commits_in_doubt,
        "A client in doubt rolls its keys back, and reports a failure.",
        TWO_ENDS;
    doubt_that_counts_as_a_failure: "doubt-as-failure", "T23; client-go 1297", Calm in a_resolver_commits_in_doubt,
        "A client reports a failure after a prewrite without an answer.",
        MISINFORMED;
    a_swept_commit_that_counts_as_a_failure: "swept-means-rolled-back", "T23", Calm in a_commit_is_swept_in_doubt,
        "A client in doubt takes a missing record below the safe point for a rollback.",
        MISINFORMED;
    ranges_that_are_not_validated: "ranges-unchecked", "T24", Calm in two_scans_miss_each_other,
        "A serializable transaction validates the keys that its scans found, and not their ranges.",
        SKEW;
    a_validation_below_the_safe_point: "validate-checks-c", "T24", Calm in a_read_key_is_deleted_and_swept,
        "A validation compares the safe point with the commit timestamp, and not with the start.",
        SKEW;
    an_unknown_outcome_as_a_region_error: "unknown-as-region-error", "T13", Calm with Txn,
        "An old client-go gets an answer for a write of unknown outcome, and so reports a failure.",
        &[("isolation", "is misinformed"), ("versions", "has two ends")];

    // Embedded members with replicas.
    a_counter_that_stays_open: "counter-left-open", "C3", Static about Replicas,
        "A member founds the system region without the swap that closes the counter of ids.",
        &[("system", "a second system region"), ("ids", "takes peer"), ("ledger", "is born again")];
    first_records_without_instances: "instances-unrecorded", "C8", Static about Replicas,
        "A member that has lost its disk before it registered joins again under its old id.",
        &[("members", "takes part with an emptied disk")];

    // Backups, and the recovery after a lost quorum.
    a_lock_that_a_scan_skips: "lock-skipped", "K2", Calm in a_backup_meets_a_lock,
        "A backup leaves a locked key out, although its transaction is committed.",
        &[("scene", "the whole transaction")];
    a_tail_that_is_dropped: "tail-dropped", "U8", Calm in a_survivor_misses_the_commits,
        "A successor gets the applied data of its winner, and not the writes in the tail.",
        WRONG_DATA;
    a_removed_peers_tail_that_is_dropped: "removed-tail-dropped", "U8", Calm in a_removed_peer_survives,
        "The writes behind the removal of a winner are not executed.",
        WRONG_DATA;
    a_proof_that_is_skipped: "proof-skipped", "U5", Calm in a_survivor_misses_the_commits,
        "A peer does not apply a split although later entries prove its commit.",
        WRONG_WINNER;
    a_change_without_a_proof: "unproven-change-runs", "U5", Calm in a_split_is_never_committed,
        "A peer applies a split in its tail that may never have been committed.",
        &[("committed", "no quorum ever had on disk")];
    a_child_that_a_cordon_refuses: "child-refused", "U4", Calm in a_cordoned_parent_splits,
        "A cordoned parent applies a split, and the store refuses the child and clears its keys.",
        LOST_KEY;
    a_version_that_is_ignored: "version-ignored", "U6", Calm in a_parent_has_the_longer_log,
        "The longest log wins, although a child has the keys at a later version.",
        WRONG_WINNER;
    a_plan_before_the_cordon: "plan-before-cordon", "U6", Calm in a_write_comes_before_the_cordon,
        "The winners are chosen by the reports from before the cordon.",
        WRONG_WINNER;
    a_source_that_is_cleared: "source-cleared", "U4", Calm in a_target_leaves_its_source,
        "The removal of a healthy target ends a cordoned source, the last copy of lost keys.",
        WRONG_WINNER;
    a_target_that_waits_for_ever: "target-waits-for-ever", "U10", Calm in a_target_outlives_its_source,
        "A lagging target waits for a source that a recovery has ended.",
        &[("scene", "the stranded peer catches up")];
    neighbours_that_are_not_confirmed: "neighbours-unconfirmed", "U6", Calm in a_neighbour_absorbs_lost_keys,
        "The plan has only the keys of the cordon, although a neighbour has absorbed them and is cordoned too.",
        WRONG_WINNER;
    an_old_cordon_that_counts: "old-cordon-counts", "U8", Calm in a_winner_fails_too,
        "A store carries out an order of an older cordon.",
        WRONG_WINNER;
    a_freeze_for_a_dead_target: "freezes-for-dead-target", "U4", Calm in a_merge_names_a_cordoned_target,
        "A healthy region freezes for a cordoned neighbour.",
        &[("scene", "a healthy region must go on")];
    answers_that_are_not_added: "answers-not-added", "U2", Calm in each_look_finds_a_gap,
        "The driver wants all keys to be served in one look.",
        &[("scene", "two looks must be enough")];
    a_recovery_that_ends_when_keys_are_served: "ends-when-served", "U9", Calm in a_parent_has_the_longer_log,
        "A repeated command leaves the cordoned peers, because all keys are served.",
        &[("scene", "the recovery ends")];
    a_ban_that_is_forgotten: "ban-forgotten", "U3, U4", Calm in a_failed_store_returns,
        "A restart forgets bans and cordons.",
        &[("owners", "which it has banned"), ("scene", "must remember the recovery")];
    a_lost_newcomer_that_is_admitted: "unknown-store-admitted", "U11", Disaster by Init,
        "A lost store that no survivor knew returns, and is taken for a member.",
        &[("owners", "has returned, and still runs")];
    an_old_roster_that_is_merged: "old-roster-merged", "U11", Disaster by Init,
        "A store that joins after a recovery has no bans, and merges the roster of a failed store.",
        &[("owners", "lacks the member"), ("owners", "has returned, and still runs")];
    a_promise_that_is_not_awaited: "no-wait-for-promise", "U3", Calm in a_failed_store_has_a_lease,
        "A successor starts while the lease of a failed store still rests on a survivor.",
        &[("owners", "holds a lease")];
    bounds_that_are_not_raised: "bounds-not-raised", "U7", Calm in the_survivor_has_old_bounds,
        "A new coordinator goes on at the bounds of the surviving replica.",
        &[("ids", "before"), WENT_BACK];
    a_format_that_is_not_raised: "format-not-raised", "U3", Calm in a_split_is_never_committed,
        "A store takes a ban, and an earlier release can still start on its disk.",
        &[("upgrade", "an earlier release")];
}
