# Alerts for Raftyard. "critical" means that clients or data suffer now, or that one more failure may lose data.
# "warning" means that they will suffer if nothing is done. Each summary says what to do first, and each runbook is the
# section that says the rest. runbook_url leads there when Prometheus serves the manual, with --web.user-assets.
# alerts.test.yml has a test of each alert.

groups:
  - name: raftyard
    rules:
      - alert: RaftyardStoreUnreachable
        # It is silent while each unreachable store has no replica: RaftyardStoreVacant fires then.
        expr: >
          (up{job="raftyard-store"} unless on (cluster)
          max by (cluster) (raftyard_health_problems{kind="store-vacant"}) >= count by (cluster) (up{job="raftyard-store"} == 0))
          == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "Start the store at {{ $labels.instance }} again, or replace the store if its disk is lost."
          runbook: docs/alerts.md#a-process-does-not-answer
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#a-process-does-not-answer"
      - alert: RaftyardStoreVacant
        expr: sum by (cluster) (raftyard_health_problems{kind="store-vacant"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Start the store that `raftyard ctl health` names, or remove it if it is lost for good: it does not answer, and has no replica."
          runbook: docs/alerts.md#a-process-does-not-answer
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#a-process-does-not-answer"
      - alert: RaftyardNoStoreFound
        expr: (count(up{job="raftyard-store"}) or vector(0)) == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Start the servers that prometheus.yml names, or correct their addresses: no store is monitored. Only a new cluster needs `raftyard ctl init`."
          runbook: docs/alerts.md#dashboards
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#dashboards"
      - alert: RaftyardCoordinatorUnreachable
        expr: up{job="raftyard-coordinator"} == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "Start the coordinator at {{ $labels.instance }} again, with its own data directory."
          runbook: docs/alerts.md#a-process-does-not-answer
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#a-process-does-not-answer"
      - alert: RaftyardStoreFailed
        # A server ends just after the error, so the last sample must last. A program that embeds a store may go on.
        expr: max_over_time(raftyard_critical_error_total[15m]) > 0
        labels: {severity: critical}
        annotations:
          summary: "Read the log of store {{ $labels.store }}: an error has stopped the store."
          runbook: docs/alerts.md#a-store-has-failed
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#a-store-has-failed"
      - alert: RaftyardStoreNotServing
        expr: sum by (cluster) (raftyard_health_problems{kind="store-not-serving"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Read the log of the store that `raftyard ctl health` names: it runs, and serves no request."
          runbook: docs/alerts.md#a-store-has-failed
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#a-store-has-failed"
      - alert: RaftyardProcessRestarts
        # Not the time of the start: that moves with the machine's clock.
        expr: resets(process_cpu_seconds_total{job=~"raftyard-.+"}[1h]) > 2
        labels: {severity: warning}
        annotations:
          summary: "Read the end of the log of {{ $labels.instance }}: the process starts again and again."
          runbook: docs/alerts.md#a-process-does-not-answer
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#a-process-does-not-answer"

      - alert: RaftyardCoordinatorWithoutLeader
        # Only the leader examines the cluster, so all stores tell this by themselves.
        expr: max by (cluster) (raftyard_hosted_coordinator_leader) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "Start the stores that `raftyard ctl health` names: transactions and new clients wait for the coordinator."
          runbook: docs/alerts.md#the-coordinator-lacks-a-leader-or-a-voter
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#the-coordinator-lacks-a-leader-or-a-voter"
      - alert: RaftyardCoordinatorVotersMissing
        expr: sum by (cluster) (raftyard_health_problems{kind="coordinator-voters-missing"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Start or replace the stores that `raftyard ctl health` names: one more failure may stop the coordinator."
          runbook: docs/alerts.md#the-coordinator-lacks-a-leader-or-a-voter
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#the-coordinator-lacks-a-leader-or-a-voter"
      - alert: RaftyardClusterAwaitsCopies
        expr: sum by (cluster) (raftyard_health_problems{kind="awaits-copies"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Start as many stores as each region has replicas: the new cluster serves no client yet."
          runbook: docs/operations.md#first-start
          runbook_url: "{{ $externalURL }}/user/viewer.html?operations.md#first-start"
      - alert: RaftyardClientsRefused
        expr: sum by (cluster) (raftyard_health_problems{kind="clients-refused"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Run `raftyard ctl health`, and look at the server that it names: the calls of new clients fail."
          runbook: docs/alerts.md#new-clients-are-refused
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#new-clients-are-refused"
      - alert: RaftyardRostersDiffer
        expr: sum by (cluster) (raftyard_health_problems{kind="roster-differs"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Run `raftyard ctl health`: some servers do not know the address of another store."
          runbook: docs/alerts.md#new-clients-are-refused
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#new-clients-are-refused"
      - alert: RaftyardTimestampsAhead
        expr: sum by (cluster) (raftyard_health_problems{kind="timestamps-ahead"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Check the time on all machines: timestamps are far ahead of the clocks."
          runbook: docs/alerts.md#a-clock-differs
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#a-clock-differs"
      - alert: RaftyardClockDiffers
        expr: sum by (cluster) (raftyard_health_problems{kind="clock-differs"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Set the time on the machine of the store that `raftyard ctl health` names."
          runbook: docs/alerts.md#a-clock-differs
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#a-clock-differs"

      - alert: RaftyardRegionsWithoutLeader
        # Without the coordinator, the store that misses the most leaders gives a lower bound.
        expr: >-
          (sum by (cluster) (raftyard_health_unwell_regions{ailment="no-quorum"})
          or max by (cluster) (raftyard_regions_without_leader)) > 0
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "Start the stores that are down: {{ $value }} regions can be neither read nor written."
          runbook: docs/alerts.md#regions-have-no-leader
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#regions-have-no-leader"
      - alert: RaftyardRegionsStandStill
        expr: >-
          (sum by (cluster) (raftyard_health_unwell_regions{ailment=~"frozen|stalled"})
          or sum by (cluster) (raftyard_regions_frozen + raftyard_regions_stalled)) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "Run `raftyard ctl health`: {{ $value }} regions are frozen or take no write."
          runbook: docs/alerts.md#regions-are-stuck
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#regions-are-stuck"
      - alert: RaftyardRecoveryUnfinished
        expr: sum by (cluster) (raftyard_health_problems{kind="recovery-unfinished"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Repeat the command that `raftyard ctl health` prints: a recovery has stopped replicas, and has not ended."
          runbook: docs/failures.md#recover
          runbook_url: "{{ $externalURL }}/user/viewer.html?failures.md#recover"
      - alert: RaftyardKeysWithTwoOwners
        expr: sum by (cluster) (raftyard_health_problems{kind="regions-overlap"}) > 0
        labels: {severity: critical}
        annotations:
          summary: "Run `raftyard ctl health`, stop only the stores that it tells you to stop, and keep their data: two stores lead the same keys."
          runbook: docs/alerts.md#keys-have-two-owners
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#keys-have-two-owners"
      - alert: RaftyardKeysWithoutRegion
        expr: sum by (cluster) (raftyard_health_problems{kind="no-region"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Run `raftyard ctl health`, and start the stores of the keys that it names: clients cannot find these keys."
          runbook: docs/alerts.md#regions-are-stuck
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#regions-are-stuck"

      - alert: RaftyardReplicasMissing
        expr: sum by (cluster) (raftyard_health_unwell_regions{ailment="lacks-replica"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Start or replace the stores that `raftyard ctl health` names: {{ $value }} regions lack a replica."
          runbook: docs/alerts.md#regions-lack-a-replica
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#regions-lack-a-replica"
      - alert: RaftyardReplicasLag
        expr: sum by (cluster) (raftyard_health_problems{kind=~"members-down|members-pending"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Check the disk and the network of the store that `raftyard ctl health` names: its replicas do not catch up."
          runbook: docs/alerts.md#regions-lack-a-replica
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#regions-lack-a-replica"
      - alert: RaftyardOneReplica
        expr: sum by (cluster) (raftyard_health_problems{kind="one-replica"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Raise replication.max-replicas to 3: the cluster has several stores, and only one replica of each key."
          runbook: docs/alerts.md#regions-lack-a-replica
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#regions-lack-a-replica"
      - alert: RaftyardReplicasNotIsolated
        expr: sum by (cluster) (raftyard_health_problems{kind="not-isolated"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Add stores in other locations, or correct the labels: the failure of one location would take too many replicas."
          runbook: docs/alerts.md#replicas-are-not-isolated
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#replicas-are-not-isolated"
      - alert: RaftyardStoresCutOff
        expr: sum by (cluster) (raftyard_health_problems{kind="stores-cut-off"}) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "Repair the network between the stores that `raftyard ctl health` names."
          runbook: docs/alerts.md#regions-lack-a-replica
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#regions-lack-a-replica"
      - alert: RaftyardDiskSlow
        expr: sum by (cluster) (raftyard_health_problems{kind=~"store-slow|store-hangs"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Check the disk of the store that `raftyard ctl health` names: it is slow or hangs. If the other stores are well, run `raftyard ctl store evict` until the repair."
          runbook: docs/alerts.md#requests-are-slow
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#requests-are-slow"
      - alert: RaftyardLowOnSpace
        expr: sum by (cluster) (raftyard_health_problems{kind="low-on-space"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Free space on the stores that `raftyard ctl health` names, or add a store: no repair can place a replica there."
          runbook: docs/alerts.md#repairs-cannot-proceed
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#repairs-cannot-proceed"
      - alert: RaftyardRepairsStandStill
        expr: sum by (cluster) (raftyard_health_problems{kind="repairs-stalled"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Run `raftyard ctl health`: a drain, a replacement or an operator is stuck, or repairs are switched off."
          runbook: docs/alerts.md#repairs-cannot-proceed
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#repairs-cannot-proceed"
      - alert: RaftyardHealthUnknown
        expr: sum by (cluster) (raftyard_health_problems{kind=~"status-silent|not-checked|pd-silent"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Let the coordinator reach all status ports: the alerts miss what `raftyard ctl health` cannot examine."
          runbook: docs/alerts.md#health-is-not-known
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#health-is-not-known"

      - alert: RaftyardRequestsFail
        expr: >-
          sum by (cluster) (rate(raftyard_grpc_msg_fail_total[5m]))
          / sum by (cluster) (rate(raftyard_grpc_msg_duration_seconds_count[5m])) > 0.01
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Find the kind of request that fails on the dashboard, and read the errors that its clients got."
          runbook: docs/alerts.md#requests-are-refused
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#requests-are-refused"
      - alert: RaftyardStoreBusy
        expr: sum by (cluster, store) (rate(raftyard_grpc_region_error_total{reason="server_is_busy"}[5m])) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Add a store, or have clients send less: store {{ $labels.store }} refuses requests."
          runbook: docs/alerts.md#requests-are-refused
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#requests-are-refused"
      - alert: RaftyardConnectionsRefused
        expr: rate(raftyard_grpc_connection_refused_total[5m]) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Give the process at {{ $labels.instance }} more open files, or have clients open fewer connections."
          runbook: docs/alerts.md#requests-are-refused
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#requests-are-refused"
      - alert: RaftyardFilesRunOut
        expr: process_open_fds{job=~"raftyard-.+"} / process_max_fds > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Raise the limit of open files of the process at {{ $labels.instance }}, and start the process again."
          runbook: docs/alerts.md#requests-are-refused
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#requests-are-refused"

      - alert: RaftyardRequestsSlow
        # The kinds that are left out wait for a lock, or work through a whole region.
        expr: cluster_type:raftyard_request_seconds:p99_5m{type!~"kv_(pessimistic|scan|resolve)_lock|.+_range|raw_checksum|other"} > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Run `raftyard ctl slow`: one {{ $labels.type }} in a hundred takes over a second."
          runbook: docs/alerts.md#requests-are-slow
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#requests-are-slow"
      - alert: RaftyardLogSyncSlow
        expr: rate(raftyard_engine_log_sync_seconds_total[5m]) / rate(raftyard_engine_log_sync_total[5m]) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Check what else uses the disk of store {{ $labels.store }}: every write waits long for the disk."
          runbook: docs/alerts.md#requests-are-slow
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#requests-are-slow"
      - alert: RaftyardWritesStalled
        expr: rate(raftyard_engine_state_stall_seconds_total[5m]) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Send store {{ $labels.store }} fewer writes, or give the store a faster disk: compactions do not keep up."
          runbook: docs/alerts.md#requests-are-slow
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#requests-are-slow"

      - alert: RaftyardFollowersBehind
        expr: raftyard_follower_lag_entries > 10000
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Find the slow or silent store that has followers of regions led by store {{ $labels.store }}."
          runbook: docs/alerts.md#followers-are-behind
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#followers-are-behind"

      - alert: RaftyardDiskFull
        expr: raftyard_store_disk_full > 0
        labels: {severity: critical}
        annotations:
          summary: "Enlarge the disk of store {{ $labels.store }}, or delete keys, but no file of its data directory: the store takes no writes that grow."
          runbook: docs/alerts.md#a-disk-fills-up
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#a-disk-fills-up"
      - alert: RaftyardDiskNearlyFull
        expr: >-
          (raftyard_store_size_bytes{type="available"} unless ignoring (type) raftyard_store_disk_full > 0)
          / ignoring (type) raftyard_store_size_bytes{type="capacity"} < 0.05
        for: 15s
        labels: {severity: warning}
        annotations:
          summary: "Enlarge the disk of store {{ $labels.store }} now, or remove other programs' files: less than a twentieth is free."
          runbook: docs/alerts.md#a-disk-fills-up
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#a-disk-fills-up"
      - alert: RaftyardDiskFullSoon
        expr: predict_linear(raftyard_store_size_bytes{type="available"}[6h], 3 * 86400) < 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Add a store or enlarge the disk of store {{ $labels.store }}: the disk is full within three days."
          runbook: docs/alerts.md#a-disk-fills-up
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#a-disk-fills-up"
      - alert: RaftyardCoordinatorDiskFullSoon
        expr: raftyard_pd_disk_bytes{type="available"} / ignoring (type) raftyard_pd_disk_bytes{type="capacity"} < 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Free space on the disk of the coordinator at {{ $labels.instance }}: less than a tenth is free."
          runbook: docs/alerts.md#a-disk-fills-up
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#a-disk-fills-up"

      - alert: RaftyardStoreDamaged
        expr: sum by (cluster) (raftyard_health_problems{kind="store-damaged"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Run `raftyard ctl health`: it names a damaged store, and what its rebuild waits for. Check that disk."
          runbook: docs/alerts.md#a-store-is-damaged
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#a-store-is-damaged"
      - alert: RaftyardDataAtRisk
        expr: sum by (cluster) (raftyard_health_problems{kind=~"no-whole-replica|history-diverged"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Keep all data directories, and run `raftyard ctl health`: no repair can tell the right data of some keys."
          runbook: docs/alerts.md#a-store-is-damaged
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#a-store-is-damaged"
      - alert: RaftyardReplicasDiffer
        expr: increase(raftyard_inconsistent_regions_total[1d]) > 0
        labels: {severity: critical}
        annotations:
          summary: "Keep the logs, and follow the runbook: a replica on store {{ $labels.store }} differs from its leader, and either may be the wrong one."
          runbook: docs/alerts.md#replicas-differ
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#replicas-differ"

      - alert: RaftyardSafePointStandsStill
        # Under pd-server there is no verdict, and applications may collect by their own times: a day is too long for
        # all of them.
        expr: >-
          (sum by (cluster) (raftyard_health_problems{kind="safe-point-still"})
          or (min by (cluster) (raftyard_txn_safe_point_age_seconds) > bool 86400)) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Run `raftyard ctl health`, which names the cause and its remedy: the GC safe point is stuck, and old versions fill the disks."
          runbook: docs/alerts.md#old-versions-stay
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#old-versions-stay"
      - alert: RaftyardStandbyBehind
        expr: sum by (cluster) (raftyard_health_problems{kind="standby-behind"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Run `raftyard ctl health` at the standby: a failover would lose more than a minute of writes, or cannot begin."
          runbook: docs/reference/standby.md#the-standby-is-behind
          runbook_url: "{{ $externalURL }}/user/viewer.html?reference/standby.md#the-standby-is-behind"
      - alert: RaftyardStandbyUnfit
        expr: sum by (cluster) (raftyard_health_problems{kind="standby-unfit"}) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "Run `raftyard ctl health`, which names the cause and its remedy: the standby could not take over with the data, users and rights of its primary."
          runbook: docs/reference/standby.md#the-standby-is-unfit
          runbook_url: "{{ $externalURL }}/user/viewer.html?reference/standby.md#the-standby-is-unfit"
      - alert: RaftyardBackupBehind
        expr: sum by (cluster) (raftyard_health_problems{kind="backup-behind"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Start the log backup whose hold `raftyard ctl health` names: new writes have no backup."
          runbook: docs/alerts.md#a-hold-is-old
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#a-hold-is-old"
      - alert: RaftyardHoldForgotten
        expr: sum by (cluster) (raftyard_health_problems{kind="hold-forgotten"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Start the watcher whose hold `raftyard ctl health` names: old versions fill the disks. Remove the hold only to give the watcher up."
          runbook: docs/alerts.md#a-hold-is-old
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#a-hold-is-old"
      - alert: RaftyardWatchStalled
        expr: sum by (cluster) (raftyard_health_problems{kind="watch-stalled"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Run `raftyard ctl health`, and remove the cause that it names: a watch gives no changes."
          runbook: docs/alerts.md#a-watch-is-stuck
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#a-watch-is-stuck"
      - alert: RaftyardSweepsFail
        expr: sum by (cluster) (raftyard_health_problems{kind="sweeps-fail"}) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Run `raftyard ctl health`, and remove the cause that it names: old versions fill the disks."
          runbook: docs/alerts.md#gc-fails
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#gc-fails"
      - alert: RaftyardKeyLeasesStay
        expr: sum by (cluster) (raftyard_health_problems{kind="key-leases-stay"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Run `raftyard ctl health`, and remove the cause that it names: leased keys do not expire."
          runbook: docs/alerts.md#leases-do-not-expire
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#leases-do-not-expire"
      - alert: RaftyardEtcdStuck
        expr: sum by (cluster) (raftyard_health_problems{kind="etcd-stuck"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Run `raftyard ctl health`, and remove the cause that it names: an etcd port or its watches are stuck."
          runbook: docs/alerts.md#the-etcd-port-fails
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#the-etcd-port-fails"
      - alert: RaftyardEtcdRequestsFail
        expr: >-
          sum by (cluster) (rate(raftyard_etcd_failures_total{reason=~"bound|unavailable"}[5m]))
          / sum by (cluster) (rate(raftyard_etcd_request_duration_seconds_count[5m])) > 0.01
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Run `raftyard ctl health`, and read the errors that etcd's clients got."
          runbook: docs/alerts.md#the-etcd-port-fails
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#the-etcd-port-fails"
      - alert: RaftyardEtcdRequestsSlow
        expr: >-
          (histogram_quantile(0.99, sum by (cluster, type, le) (rate(raftyard_etcd_request_duration_seconds_bucket[5m]))) >= 0) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Look on the dashboard of stores for the slow store: one {{ $labels.type }} in a hundred at the etcd port takes over a second."
          runbook: docs/alerts.md#requests-are-slow
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#requests-are-slow"
      - alert: RaftyardExpiryBehind
        expr: sum by (cluster) (raftyard_health_problems{kind="expiry-behind"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Look at the disk of the store that `raftyard ctl health` names: expired keys take space."
          runbook: docs/alerts.md#expiry-is-behind
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#expiry-is-behind"
      - alert: RaftyardTtlMissing
        expr: sum by (cluster) (raftyard_health_problems{kind="ttl-missing"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Start the store that `raftyard ctl health` names with storage.enable-ttl = true."
          runbook: docs/alerts.md#a-store-lacks-ttl
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#a-store-lacks-ttl"
      - alert: RaftyardBlobGarbageStays
        expr: sum by (cluster) (raftyard_health_problems{kind="blob-garbage-stays"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Run `raftyard ctl health`, and remove the cause that it names: deleted values fill a disk."
          runbook: docs/alerts.md#garbage-stays-in-blob-files
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#garbage-stays-in-blob-files"
      - alert: RaftyardStaleLocks
        expr: sum by (cluster) (raftyard_health_problems{kind="stale-locks"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Stop the program that advances the GC safe point without resolving locks; `raftyard ctl locks` lists the keys."
          runbook: docs/alerts.md#locks-are-older-than-gc
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#locks-are-older-than-gc"

      - alert: RaftyardOperatorsTimeOut
        expr: increase(raftyard_pd_operator_total{event="timed_out"}[1h]) > 5
        labels: {severity: warning}
        annotations:
          summary: "Run `raftyard ctl operator history`, and look at the stores whose operators take too long."
          runbook: docs/alerts.md#operators-take-too-long
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#operators-take-too-long"

      - alert: RaftyardStoreSlow
        # A store that relapses is slow and recovering in turn.
        expr: sum by (cluster, store) (raftyard_pd_store_status{status=~"slow|recovering"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Look at the disk and the processors of store {{ $labels.store }}: the store is slow, and gets no leaders."
          runbook: docs/alerts.md#a-store-is-slow
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#a-store-is-slow"
      - alert: RaftyardStoresOverloaded
        expr: sum by (cluster) (raftyard_pd_store_status{status="overloaded"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Add a store, or have clients send less: {{ $value }} stores are slow, too many to take their leaders away."
          runbook: docs/alerts.md#a-store-is-slow
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#a-store-is-slow"
      - alert: RaftyardStoreShedsReplicas
        expr: raftyard_pd_store_status{status="shedding"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Free space on the disk of store {{ $labels.store }}, or add a store: the disk stays nearly full."
          runbook: docs/alerts.md#a-disk-fills-up
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#a-disk-fills-up"
      - alert: RaftyardEvictionStuck
        expr: sum by (cluster) (raftyard_health_problems{kind="eviction-stalled"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Run `raftyard ctl health` before you stop the evicted store: it still leads regions."
          runbook: docs/placement.md#maintenance
          runbook_url: "{{ $externalURL }}/user/viewer.html?placement.md#maintenance"
      - alert: RaftyardStoreStaysEvicted
        expr: raftyard_pd_store_status{status="evicted"} > 0
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: "Run `raftyard ctl scheduler unevict {{ $labels.store }}` if the maintenance has ended: the store leads nothing."
          runbook: docs/alerts.md#balancing-is-held-back
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#balancing-is-held-back"
      - alert: RaftyardSchedulerStaysPaused
        expr: raftyard_pd_scheduler_state{state="paused"} > 0
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: "Run `raftyard ctl scheduler resume {{ $labels.scheduler }}` if the pause is no longer needed."
          runbook: docs/alerts.md#balancing-is-held-back
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#balancing-is-held-back"
      - alert: RaftyardSchedulersWait
        expr: sum by (cluster) (raftyard_pd_scheduler_state{state="unprepared"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Run `raftyard ctl health`: too many regions have not reported, so nothing is balanced."
          runbook: docs/alerts.md#balancing-is-held-back
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#balancing-is-held-back"
      - alert: RaftyardNoStoreFits
        expr: raftyard_pd_regions_unplaced > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Add a store that fits, or change the rule that `raftyard ctl health` names: {{ $value }} regions cannot get a replica."
          runbook: docs/alerts.md#no-store-fits
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#no-store-fits"

      - alert: RaftyardRightsUnenforced
        expr: sum by (cluster) (raftyard_health_problems{kind="rights-unenforced"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Run `raftyard ctl health`, and follow the runbook: a store has no TLS, so each caller there is root."
          runbook: docs/reference/alerts.md#a-store-enforces-no-rights
          runbook_url: "{{ $externalURL }}/user/viewer.html?reference/alerts.md#a-store-enforces-no-rights"
      - alert: RaftyardShareUsed
        expr: sum by (cluster) (raftyard_health_problems{kind="share-used"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Look for a leak in the application of the user that `raftyard ctl health` names."
          runbook: docs/reference/alerts.md#a-user-holds-its-share
          runbook_url: "{{ $externalURL }}/user/viewer.html?reference/alerts.md#a-user-holds-its-share"
      - alert: RaftyardQuotaNearlyFull
        expr: sum by (cluster) (raftyard_health_problems{kind="quota-nearly-full"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Raise the quota that `raftyard ctl health` names, or let its application delete keys: 80 % is used."
          runbook: docs/reference/alerts.md#a-quota-is-used
          runbook_url: "{{ $externalURL }}/user/viewer.html?reference/alerts.md#a-quota-is-used"
      - alert: RaftyardQuotaFull
        expr: sum by (cluster) (raftyard_health_problems{kind="quota-full"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Raise the quota that `raftyard ctl health` names, or let its application delete keys: its puts are refused."
          runbook: docs/reference/alerts.md#a-quota-is-used
          runbook_url: "{{ $externalURL }}/user/viewer.html?reference/alerts.md#a-quota-is-used"
      - alert: RaftyardPolicyLate
        expr: sum by (cluster) (raftyard_health_problems{kind="policy-late"}) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "Reconnect the store that `raftyard ctl health` names: it may still allow what was revoked."
          runbook: docs/alerts.md#a-store-has-old-rights
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#a-store-has-old-rights"
      - alert: RaftyardRenewalFailed
        expr: sum by (cluster) (raftyard_health_problems{kind="renewal-failed"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Correct the certificate files of the store that `raftyard ctl health` names: it would not start again."
          runbook: docs/alerts.md#a-certificate-expires
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#a-certificate-expires"
      - alert: RaftyardCertificateEndsSoon
        expr: (raftyard_certificate_expiry_timestamp_seconds - time()) / 86400 < 30
        labels: {severity: warning}
        annotations:
          summary: "Renew the certificate of {{ $labels.instance }}: it expires within 30 days."
          runbook: docs/alerts.md#a-certificate-expires
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#a-certificate-expires"

      - alert: RaftyardStoreTooOld
        expr: sum by (cluster) (raftyard_health_problems{kind="store-too-old"}) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Upgrade the store that `raftyard ctl health` names: its release is too old for the cluster."
          runbook: docs/upgrading.md#servers
          runbook_url: "{{ $externalURL }}/user/viewer.html?upgrading.md#servers"
      - alert: RaftyardVersionsMixed
        expr: count by (cluster) (count by (cluster, version) (raftyard_build_info)) > 1
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: "Finish the upgrade: restart the processes of the older version with the newer one."
          runbook: docs/alerts.md#versions-are-mixed
          runbook_url: "{{ $externalURL }}/user/viewer.html?alerts.md#versions-are-mixed"
