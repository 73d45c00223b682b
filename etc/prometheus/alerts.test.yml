# `promtool test rules alerts.test.yml`: each alert is inactive before a failure, fires during it, and is inactive
# afterwards. The tests are named after their alerts; no other alert may fire in them, except RaftyardNoStoreFound.

rule_files: [recording.yml, alerts.yml]
evaluation_interval: 5m

tests:
  - name: RaftyardStoreUnreachable
    interval: 1m
    input_series:
      - {series: 'up{job="raftyard-store"}', values: 1x29 0x29 1x180}
    promql_expr_test:
      - {eval_time: 25m, expr: &firing 'count by (alertname) (ALERTS{alertstate="firing", alertname!="RaftyardNoStoreFound"})', exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardStoreUnreachable"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardStoreVacant
    interval: 1m
    input_series:
      - {series: 'up{job="raftyard-store"}', values: 1x29 0x29 1x180}
      - {series: 'raftyard_health_problems{kind="store-vacant"}', values: 0x29 1x29 0x180}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardStoreVacant"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardNoStoreFound
    interval: 1m
    input_series:
      - {series: 'up{job="raftyard-store"}', values: 1x29 stale _x29 1x180}
    promql_expr_test:
      - {eval_time: 25m, expr: &all 'count by (alertname) (ALERTS{alertstate="firing"})', exp_samples: []}
      - {eval_time: 55m, expr: *all, exp_samples: [{labels: '{alertname="RaftyardNoStoreFound"}', value: 1}]}
      - {eval_time: 3h, expr: *all, exp_samples: []}
  - name: RaftyardCoordinatorUnreachable
    interval: 1m
    input_series:
      - {series: 'up{job="raftyard-coordinator"}', values: 1x29 0x29 1x180}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardCoordinatorUnreachable"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardStoreFailed
    interval: 1m
    input_series:
      - {series: 'raftyard_critical_error_total{store="1"}', values: 0x47 1 stale _x9 0x180}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardStoreFailed"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardStoreNotServing
    interval: 1m
    input_series:
      - {series: 'raftyard_health_problems{kind="store-not-serving"}', values: 0x29 1x29 0x180}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardStoreNotServing"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardProcessRestarts
    interval: 1m
    input_series:
      - {series: 'process_cpu_seconds_total{job="raftyard-store"}', values: 50+1x29 0+1x9 0+1x9 0+1x240}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardProcessRestarts"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardCoordinatorWithoutLeader
    interval: 1m
    input_series:
      - {series: 'raftyard_hosted_coordinator_leader{store="1"}', values: 1x29 0x210}
      - {series: 'raftyard_hosted_coordinator_leader{store="2"}', values: 0x59 1x180}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardCoordinatorWithoutLeader"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardCoordinatorVotersMissing
    interval: 1m
    input_series:
      - {series: 'raftyard_health_problems{kind="coordinator-voters-missing"}', values: 0x29 1x29 0x180}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardCoordinatorVotersMissing"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardClusterAwaitsCopies
    interval: 1m
    input_series:
      - {series: 'raftyard_health_problems{kind="awaits-copies"}', values: 0x29 1x29 0x180}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardClusterAwaitsCopies"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardClientsRefused
    interval: 1m
    input_series:
      - {series: 'raftyard_health_problems{kind="clients-refused"}', values: 0x29 1x29 0x180}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardClientsRefused"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardRostersDiffer
    interval: 1m
    input_series:
      - {series: 'raftyard_health_problems{kind="roster-differs"}', values: 0x29 1x29 0x180}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardRostersDiffer"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardRightsUnenforced
    interval: 1m
    input_series:
      - {series: 'raftyard_health_problems{kind="rights-unenforced"}', values: 0x29 1x29 0x180}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardRightsUnenforced"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardShareUsed
    interval: 1m
    input_series:
      - {series: 'raftyard_health_problems{kind="share-used"}', values: 0x29 1x29 0x180}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardShareUsed"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardQuotaNearlyFull
    interval: 1m
    input_series:
      - {series: 'raftyard_health_problems{kind="quota-nearly-full"}', values: 0x29 1x29 0x180}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardQuotaNearlyFull"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardQuotaFull
    interval: 1m
    input_series:
      - {series: 'raftyard_health_problems{kind="quota-full"}', values: 0x29 1x29 0x180}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardQuotaFull"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardPolicyLate
    interval: 1m
    input_series:
      - {series: 'raftyard_health_problems{kind="policy-late"}', values: 0x29 1x29 0x180}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardPolicyLate"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardRenewalFailed
    interval: 1m
    input_series:
      - {series: 'raftyard_health_problems{kind="renewal-failed"}', values: 0x29 1x29 0x180}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardRenewalFailed"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardRecoveryUnfinished
    interval: 1m
    input_series:
      - {series: 'raftyard_health_problems{kind="recovery-unfinished"}', values: 0x29 1x29 0x180}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardRecoveryUnfinished"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardKeysWithTwoOwners
    interval: 1m
    input_series:
      - {series: 'raftyard_health_problems{kind="regions-overlap"}', values: 0x29 1x29 0x180}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardKeysWithTwoOwners"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardTimestampsAhead
    interval: 1m
    input_series:
      - {series: 'raftyard_health_problems{kind="timestamps-ahead"}', values: 0x29 1x29 0x180}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardTimestampsAhead"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardReplicasLag
    interval: 1m
    input_series:
      - {series: 'raftyard_health_problems{kind="members-down"}', values: 0x29 1x29 0x180}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardReplicasLag"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardOneReplica
    interval: 1m
    input_series:
      - {series: 'raftyard_health_problems{kind="one-replica"}', values: 0x29 1x29 0x180}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardOneReplica"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardReplicasNotIsolated
    interval: 1m
    input_series:
      - {series: 'raftyard_health_problems{kind="not-isolated"}', values: 0x29 1x29 0x180}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardReplicasNotIsolated"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardClockDiffers
    interval: 1m
    input_series:
      - {series: 'raftyard_health_problems{kind="clock-differs"}', values: 0x29 1x29 0x180}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardClockDiffers"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardRegionsWithoutLeader
    interval: 1m
    input_series:
      - {series: 'raftyard_regions_without_leader{store="1"}', values: 0x29 3x29 0x180}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardRegionsWithoutLeader"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: the count of the coordinator comes before those of the stores
    interval: 1m
    input_series:
      - {series: 'raftyard_health_unwell_regions{ailment="no-quorum"}', values: 400x10}
      - {series: 'raftyard_regions_without_leader{store="1"}', values: 200x10}
    alert_rule_test:
      - eval_time: 10m
        alertname: RaftyardRegionsWithoutLeader
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "Start the stores that are down: 400 regions can be neither read nor written."
              runbook: docs/alerts.md#regions-have-no-leader
              runbook_url: /user/viewer.html?alerts.md#regions-have-no-leader
  - name: RaftyardRegionsStandStill
    interval: 1m
    input_series:
      - {series: 'raftyard_health_unwell_regions{ailment="frozen"}', values: 0x4 3x10 0x5}
    promql_expr_test:
      - {eval_time: 0m, expr: *firing, exp_samples: []}
      - {eval_time: 15m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardRegionsStandStill"}', value: 1}]}
      - {eval_time: 20m, expr: *firing, exp_samples: []}
  - name: RaftyardKeysWithoutRegion
    interval: 1m
    input_series:
      - {series: 'raftyard_health_problems{kind="no-region"}', values: 0x4 3x10 0x5}
    promql_expr_test:
      - {eval_time: 0m, expr: *firing, exp_samples: []}
      - {eval_time: 15m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardKeysWithoutRegion"}', value: 1}]}
      - {eval_time: 20m, expr: *firing, exp_samples: []}
  - name: RaftyardReplicasMissing
    interval: 1m
    input_series:
      - {series: 'raftyard_health_unwell_regions{ailment="lacks-replica"}', values: 0x4 3x10 0x5}
    promql_expr_test:
      - {eval_time: 0m, expr: *firing, exp_samples: []}
      - {eval_time: 15m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardReplicasMissing"}', value: 1}]}
      - {eval_time: 20m, expr: *firing, exp_samples: []}
  - name: RaftyardStoresCutOff
    interval: 1m
    input_series:
      - {series: 'raftyard_health_problems{kind="stores-cut-off"}', values: 0x4 3x10 0x5}
    promql_expr_test:
      - {eval_time: 0m, expr: *firing, exp_samples: []}
      - {eval_time: 15m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardStoresCutOff"}', value: 1}]}
      - {eval_time: 20m, expr: *firing, exp_samples: []}
  - name: RaftyardDiskSlow
    interval: 1m
    input_series:
      - {series: 'raftyard_health_problems{kind="store-hangs"}', values: 0x4 3x10 0x5}
    promql_expr_test:
      - {eval_time: 0m, expr: *firing, exp_samples: []}
      - {eval_time: 15m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardDiskSlow"}', value: 1}]}
      - {eval_time: 20m, expr: *firing, exp_samples: []}
  - name: RaftyardLowOnSpace
    interval: 1m
    input_series:
      - {series: 'raftyard_health_problems{kind="low-on-space"}', values: 0x4 3x10 0x5}
    promql_expr_test:
      - {eval_time: 0m, expr: *firing, exp_samples: []}
      - {eval_time: 15m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardLowOnSpace"}', value: 1}]}
      - {eval_time: 20m, expr: *firing, exp_samples: []}
  - name: RaftyardRepairsStandStill
    interval: 1m
    input_series:
      - {series: 'raftyard_health_problems{kind="repairs-stalled"}', values: 0x4 3x10 0x5}
    promql_expr_test:
      - {eval_time: 0m, expr: *firing, exp_samples: []}
      - {eval_time: 15m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardRepairsStandStill"}', value: 1}]}
      - {eval_time: 20m, expr: *firing, exp_samples: []}
  - name: RaftyardHealthUnknown
    interval: 1m
    input_series:
      - {series: 'raftyard_health_problems{kind="status-silent"}', values: 0x4 3x10 0x5}
    promql_expr_test:
      - {eval_time: 0m, expr: *firing, exp_samples: []}
      - {eval_time: 15m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardHealthUnknown"}', value: 1}]}
      - {eval_time: 20m, expr: *firing, exp_samples: []}
  - name: RaftyardRequestsFail
    interval: 1m
    input_series:
      - {series: 'raftyard_grpc_msg_fail_total{type="raw_put"}', values: 0x29 0+6x29 174x180}
      - {series: 'raftyard_grpc_msg_duration_seconds_count{type="raw_put"}', values: 0+60x240}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardRequestsFail"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardStoreBusy
    interval: 1m
    input_series:
      - {series: 'raftyard_grpc_region_error_total{reason="server_is_busy"}', values: 0x29 0+120x29 3480x180}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardStoreBusy"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardConnectionsRefused
    interval: 1m
    input_series:
      - {series: 'raftyard_grpc_connection_refused_total', values: 0x29 0+5x29 145x180}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardConnectionsRefused"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardFilesRunOut
    interval: 1m
    input_series:
      - {series: 'process_open_fds{job="raftyard-store"}', values: 100x29 900x29 100x180}
      - {series: 'process_max_fds{job="raftyard-store"}', values: 1000x240}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardFilesRunOut"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardRequestsSlow
    interval: 1m
    input_series:
      - {series: 'raftyard_grpc_msg_duration_seconds_bucket{type="raw_batch_put", le="0.01"}', values: 0+60x29 1740x29 1740+60x180}
      - {series: 'raftyard_grpc_msg_duration_seconds_bucket{type="raw_batch_put", le="4"}', values: 0+60x240}
      - {series: 'raftyard_grpc_msg_duration_seconds_bucket{type="raw_batch_put", le="+Inf"}', values: 0+60x240}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardRequestsSlow"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardLogSyncSlow
    interval: 1m
    input_series:
      - {series: 'raftyard_engine_log_sync_seconds_total', values: 0+0.1x29 3+30x29 873+0.1x180}
      - {series: 'raftyard_engine_log_sync_total', values: 0+60x240}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardLogSyncSlow"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardWritesStalled
    interval: 1m
    input_series:
      - {series: 'raftyard_engine_state_stall_seconds_total', values: 0x29 0+30x29 870x180}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardWritesStalled"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardFollowersBehind
    interval: 1m
    input_series:
      - {series: 'raftyard_follower_lag_entries', values: 5x29 50000x29 5x180}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardFollowersBehind"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardDiskFull
    interval: 1m
    input_series:
      - {series: 'raftyard_store_disk_full', values: 0x29 1x29 0x180}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardDiskFull"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardDiskNearlyFull
    interval: 1m
    input_series:
      - {series: 'raftyard_store_size_bytes{type="available"}', values: 50x29 4x29 50x180}
      - {series: 'raftyard_store_size_bytes{type="capacity"}', values: 100x240}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardDiskNearlyFull"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardDiskFullSoon
    interval: 1m
    input_series:
      - {series: 'raftyard_store_size_bytes{type="available"}', values: 1000x29 1000-1x120 880x600}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 2h20m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardDiskFullSoon"}', value: 1}]}
      - {eval_time: 12h, expr: *firing, exp_samples: []}
  - name: RaftyardCoordinatorDiskFullSoon
    interval: 1m
    input_series:
      - {series: 'raftyard_pd_disk_bytes{type="available"}', values: 50x29 5x29 50x180}
      - {series: 'raftyard_pd_disk_bytes{type="capacity"}', values: 100x240}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardCoordinatorDiskFullSoon"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardStoreDamaged
    interval: 1m
    input_series:
      - {series: 'raftyard_health_problems{kind="store-damaged"}', values: 0x29 1x29 0x180}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardStoreDamaged"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardDataAtRisk
    interval: 1m
    input_series:
      - {series: 'raftyard_health_problems{kind="history-diverged"}', values: 0x29 1x29 0x180}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardDataAtRisk"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardReplicasDiffer
    interval: 1m
    input_series:
      - {series: 'raftyard_inconsistent_regions_total', values: 0x29 1x1700}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 50m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardReplicasDiffer"}', value: 1}]}
      - {eval_time: 26h, expr: *firing, exp_samples: []}
  - name: RaftyardSafePointStandsStill
    interval: 1m
    input_series:
      - {series: 'raftyard_health_problems{cluster="a", kind="safe-point-still"}', values: 0x29 1x59 0x150}
      # The verdict counts where there is one: this cluster has a long life time.
      - {series: 'raftyard_txn_safe_point_age_seconds{cluster="a", store="1"}', values: 200000x240}
      - {series: 'raftyard_txn_safe_point_age_seconds{cluster="under-pd", store="1"}', values: 84600+60x89 600x150}
    promql_expr_test:
      - {eval_time: 55m, expr: *firing, exp_samples: []}
      - {eval_time: 80m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardSafePointStandsStill"}', value: 2}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardStandbyBehind
    interval: 1m
    input_series:
      - {series: 'raftyard_health_problems{kind="standby-behind"}', values: 0x29 1x29 0x60}
    promql_expr_test:
      - {eval_time: 31m, expr: *firing, exp_samples: []}
      - {eval_time: 50m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardStandbyBehind"}', value: 1}]}
      - {eval_time: 90m, expr: *firing, exp_samples: []}
  - name: RaftyardStandbyUnfit
    interval: 1m
    input_series:
      - {series: 'raftyard_health_problems{kind="standby-unfit"}', values: 0x29 1x29 0x60}
    promql_expr_test:
      - {eval_time: 31m, expr: *firing, exp_samples: []}
      - {eval_time: 50m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardStandbyUnfit"}', value: 1}]}
      - {eval_time: 90m, expr: *firing, exp_samples: []}
  - name: RaftyardBackupBehind
    interval: 1m
    input_series:
      - {series: 'raftyard_health_problems{kind="backup-behind"}', values: 0x29 1x29 0x60}
    promql_expr_test:
      - {eval_time: 32m, expr: *firing, exp_samples: []}
      - {eval_time: 50m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardBackupBehind"}', value: 1}]}
      - {eval_time: 90m, expr: *firing, exp_samples: []}
  - name: RaftyardHoldForgotten
    interval: 1m
    input_series:
      - {series: 'raftyard_health_problems{kind="hold-forgotten"}', values: 0x29 1x29 0x60}
    promql_expr_test:
      - {eval_time: 32m, expr: *firing, exp_samples: []}
      - {eval_time: 50m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardHoldForgotten"}', value: 1}]}
      - {eval_time: 90m, expr: *firing, exp_samples: []}
  - name: RaftyardWatchStalled
    interval: 1m
    input_series:
      - {series: 'raftyard_health_problems{kind="watch-stalled"}', values: 0x29 1x29 0x60}
    promql_expr_test:
      - {eval_time: 32m, expr: *firing, exp_samples: []}
      - {eval_time: 50m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardWatchStalled"}', value: 1}]}
      - {eval_time: 90m, expr: *firing, exp_samples: []}
  - name: RaftyardSweepsFail
    interval: 1m
    input_series:
      - {series: 'raftyard_health_problems{kind="sweeps-fail"}', values: 0x29 1x59 0x150}
    promql_expr_test:
      - {eval_time: 55m, expr: *firing, exp_samples: []}
      - {eval_time: 80m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardSweepsFail"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardKeyLeasesStay
    interval: 1m
    input_series:
      - {series: 'raftyard_health_problems{kind="key-leases-stay"}', values: 0x29 1x59 0x150}
    promql_expr_test:
      - {eval_time: 33m, expr: *firing, exp_samples: []}
      - {eval_time: 40m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardKeyLeasesStay"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardEtcdStuck
    interval: 1m
    input_series:
      - {series: 'raftyard_health_problems{kind="etcd-stuck"}', values: 0x29 1x29 0x180}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardEtcdStuck"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardEtcdRequestsFail
    interval: 1m
    input_series:
      - {series: 'raftyard_etcd_request_duration_seconds_count', values: 0+100x240}
      - {series: 'raftyard_etcd_failures_total{reason="refused"}', values: 0+50x240}
      - {series: 'raftyard_etcd_failures_total{reason="unavailable"}', values: 0x29 0+5x29 145x180}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardEtcdRequestsFail"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardEtcdRequestsSlow
    interval: 1m
    input_series:
      - {series: 'raftyard_etcd_request_duration_seconds_bucket{le="1"}', values: 0+100x29 2900x29 2900+100x180}
      - {series: 'raftyard_etcd_request_duration_seconds_bucket{le="4"}', values: 0+100x240}
      - {series: 'raftyard_etcd_request_duration_seconds_bucket{le="+Inf"}', values: 0+100x240}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardEtcdRequestsSlow"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardExpiryBehind
    interval: 1m
    input_series:
      - {series: 'raftyard_health_problems{kind="expiry-behind"}', values: 0x29 1x29 0x180}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardExpiryBehind"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardTtlMissing
    interval: 1m
    input_series:
      - {series: 'raftyard_health_problems{kind="ttl-missing"}', values: 0x29 1x29 0x180}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardTtlMissing"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardBlobGarbageStays
    interval: 1m
    input_series:
      - {series: 'raftyard_health_problems{kind="blob-garbage-stays"}', values: 0x29 1x29 0x180}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardBlobGarbageStays"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardStaleLocks
    interval: 1m
    input_series:
      - {series: 'raftyard_health_problems{kind="stale-locks"}', values: 0x29 1x29 0x180}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardStaleLocks"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardOperatorsTimeOut
    interval: 1m
    input_series:
      - {series: 'raftyard_pd_operator_total{event="timed_out"}', values: 0x29 0+1x29 29x180}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardOperatorsTimeOut"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardStoreSlow
    interval: 1m
    input_series:
      - {series: 'raftyard_pd_store_status{store="1", status="slow"}', values: 0x29 1x9 0x9 1x9 0x180}
      - {series: 'raftyard_pd_store_status{store="1", status="recovering"}', values: 0x39 1x9 0x190}
    promql_expr_test:
      - {eval_time: 40m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardStoreSlow"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardStoresOverloaded
    interval: 1m
    input_series:
      - {series: 'raftyard_pd_store_status{store="1", status="overloaded"}', values: 0x29 1x29 0x180}
    promql_expr_test:
      - {eval_time: 30m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardStoresOverloaded"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardStoreShedsReplicas
    interval: 1m
    input_series:
      - {series: 'raftyard_pd_store_status{store="1", status="shedding"}', values: 0x29 1x29 0x180}
    promql_expr_test:
      - {eval_time: 40m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardStoreShedsReplicas"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardEvictionStuck
    interval: 1m
    input_series:
      - {series: 'raftyard_health_problems{kind="eviction-stalled"}', values: 0x29 1x29 0x180}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardEvictionStuck"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardStoreStaysEvicted
    interval: 1m
    input_series:
      - {series: 'raftyard_pd_store_status{store="1", status="evicted"}', values: 0x29 1x449 0x60}
    promql_expr_test:
      - {eval_time: 6h, expr: *firing, exp_samples: []}
      - {eval_time: 7h, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardStoreStaysEvicted"}', value: 1}]}
      - {eval_time: 8h30m, expr: *firing, exp_samples: []}
  - name: RaftyardSchedulerStaysPaused
    interval: 1m
    input_series:
      - {series: 'raftyard_pd_scheduler_state{scheduler="fill", state="paused"}', values: 0x29 1x449 0x60}
    promql_expr_test:
      - {eval_time: 6h, expr: *firing, exp_samples: []}
      - {eval_time: 7h, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardSchedulerStaysPaused"}', value: 1}]}
      - {eval_time: 8h30m, expr: *firing, exp_samples: []}
  - name: RaftyardSchedulersWait
    interval: 1m
    input_series:
      - {series: 'raftyard_pd_scheduler_state{scheduler="fill", state="unprepared"}', values: 0x29 1x29 0x180}
    promql_expr_test:
      - {eval_time: 40m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardSchedulersWait"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardNoStoreFits
    interval: 1m
    input_series:
      - {series: 'raftyard_pd_regions_unplaced', values: 0x29 1x29 0x180}
    promql_expr_test:
      - {eval_time: 40m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardNoStoreFits"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardCertificateEndsSoon
    interval: 1m
    input_series:
      # The 30 days begin after half an hour, and the renewal comes after an hour.
      - {series: 'raftyard_certificate_expiry_timestamp_seconds{instance="a"}', values: 2593800x59 9000000x180}
      - {series: 'raftyard_certificate_expiry_timestamp_seconds{instance="plain"}', values: _x24 Inf}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardCertificateEndsSoon"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardStoreTooOld
    interval: 1m
    input_series:
      - {series: 'raftyard_health_problems{kind="store-too-old"}', values: 0x29 1x29 0x180}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 55m, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardStoreTooOld"}', value: 1}]}
      - {eval_time: 3h, expr: *firing, exp_samples: []}
  - name: RaftyardVersionsMixed
    interval: 1m
    input_series:
      - {series: 'raftyard_build_info{version="1", instance="a"}', values: 1x1799 _x300}
      - {series: 'raftyard_build_info{version="2", instance="a"}', values: _x1800 1x300}
      - {series: 'raftyard_build_info{version="1", instance="b"}', values: 1x29 _x2070}
      - {series: 'raftyard_build_info{version="2", instance="b"}', values: _x30 1x2070}
    promql_expr_test:
      - {eval_time: 25m, expr: *firing, exp_samples: []}
      - {eval_time: 29h, expr: *firing, exp_samples: [{labels: '{alertname="RaftyardVersionsMixed"}', value: 1}]}
      - {eval_time: 32h, expr: *firing, exp_samples: []}
