# When each alert fires, and for which labels: promtool test rules diarchy.rules.test.yml
rule_files: [diarchy.rules.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - {series: 'up{job="diarchy",instance="n1"}', values: '0+0x10'}
      - &scraped {series: 'up{job="diarchy",instance="n2"}', values: '1+0x2000'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 30s} # not at once
      - expr: ALERTS{alertstate="firing"}
        eval_time: 5m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyNodeDown", alertstate="firing", instance="n1", job="diarchy", severity="critical"}', value: 1}]
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_group_has_leader{job="diarchy",group="orders",instance="n1"}', values: '0+0x10'}
      - {series: 'diarchy_group_has_leader{job="diarchy",group="orders",instance="n2"}', values: '0+0x10'}
      - {series: 'diarchy_group_has_leader{job="diarchy",group="cut-off",instance="n1"}', values: '0+0x10'}
      - {series: 'diarchy_group_has_leader{job="diarchy",group="cut-off",instance="n2"}', values: '1+0x10'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 30s} # not at once
      - expr: ALERTS{alertstate="firing"}
        eval_time: 5m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyGroupWithoutLeader", alertstate="firing", group="orders", job="diarchy", severity="critical"}', value: 1}]
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_member_up{job="diarchy",group="orders",instance="n1",member="n2"}', values: '0+0x10'}
      - {series: 'diarchy_member_up{job="diarchy",group="orders",instance="n1",member="n3"}', values: '1+0x10'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 30s} # not at once
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyReplicaDown", alertstate="firing", group="orders", job="diarchy", member="n2", severity="warning"}', value: 1}]
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_member_condition{job="diarchy",group="orders",instance="n1",member="n2",condition="behind"}', values: '1+0x7 stale'}
      - {series: 'diarchy_member_condition{job="diarchy",group="orders",instance="n1",member="n2",condition="cut off"}', values: '_x8 1+0x12'} # the time counts on
      - {series: 'diarchy_member_condition{job="diarchy",group="orders",instance="n1",member="n3",condition="fit"}', values: '1+0x20'}
      - {series: 'diarchy_member_lag_entries{job="diarchy",group="orders",instance="n1",member="n3"}', values: '20000+0x20'} # many entries, but little time
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 30s} # not at once
      - expr: ALERTS{alertstate="firing"}
        eval_time: 15m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyReplicaBehind", alertstate="firing", group="orders", job="diarchy", member="n2", severity="warning"}', value: 1}]
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_member_stuck{job="diarchy",group="orders",instance="n1",member="n2"}', values: '1+0x10'}
      - {series: 'diarchy_member_stuck{job="diarchy",group="orders",instance="n1",member="n3"}', values: '0+0x10'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 30s} # not at once
      - expr: ALERTS{alertstate="firing"}
        eval_time: 5m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyReplicaStuck", alertstate="firing", group="orders", job="diarchy", member="n2", severity="warning"}', value: 1}]
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_replica_problem{job="diarchy",group="orders",instance="n1"}', values: '1+0x10'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 30s} # not at once
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyReplicaProblem", alertstate="firing", group="orders", instance="n1", job="diarchy", severity="warning"}', value: 1}]
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_machine_halted{job="diarchy",group="orders",instance="n1"}', values: '1+0x10'}
      - {series: 'diarchy_machine_running{job="diarchy",group="orders",instance="n1"}', values: '0+0x10'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 30s} # not at once
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyMachineHalted", alertstate="firing", group="orders", instance="n1", job="diarchy", severity="critical"}', value: 1}]
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_machine_halted{job="diarchy",group="orders",instance="n1"}', values: '0+0x10'}
      - {series: 'diarchy_quarantined{job="diarchy",group="orders",instance="n1"}', values: '0+0x10'}
      - {series: 'diarchy_machine_running{job="diarchy",group="orders",instance="n1"}', values: '0+0x10'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 30s} # not at once
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyMachineDown", alertstate="firing", group="orders", instance="n1", job="diarchy", severity="warning"}', value: 1}]
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_timers_failing{job="diarchy",group="orders",instance="n1"}', values: '50+0x10'}
      - {series: 'diarchy_is_leader{job="diarchy",group="orders",instance="n1"}', values: '1+0x10'}
      - {series: 'diarchy_timers_failing{job="diarchy",group="other",instance="n1"}', values: '50+0x10'} # a follower may be behind
      - {series: 'diarchy_is_leader{job="diarchy",group="other",instance="n1"}', values: '0+0x10'}
      - {series: 'diarchy_is_leader{job="diarchy",group="other",instance="n2"}', values: '1+0x10'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 30s} # not at once
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyTimersFail", alertstate="firing", group="orders", job="diarchy", severity="warning"}', value: 1}]
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_overloaded{job="diarchy",group="orders",instance="n1"}', values: '1+0x10'}
      - {series: 'diarchy_overloaded{job="diarchy",group="other",instance="n1"}', values: '0+0x9 1'} # a short spike
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 30s} # not at once
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyOverloaded", alertstate="firing", group="orders", job="diarchy", severity="warning"}', value: 1}]
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_timers_lag_seconds{job="diarchy",group="orders",instance="n1"}', values: '90+0x10'}
      - {series: 'diarchy_is_leader{job="diarchy",group="orders",instance="n1"}', values: '1+0x10'}
      - {series: 'diarchy_timers_lag_seconds{job="diarchy",group="other",instance="n1"}', values: '90+0x10'} # a follower may be behind
      - {series: 'diarchy_is_leader{job="diarchy",group="other",instance="n1"}', values: '0+0x10'}
      - {series: 'diarchy_is_leader{job="diarchy",group="other",instance="n2"}', values: '1+0x10'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 30s} # not at once
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyTimersLag", alertstate="firing", group="orders", job="diarchy", severity="warning"}', value: 1}]
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_snapshots_failing{job="diarchy",group="orders",instance="n1"}', values: '1+0x10'}
      - {series: 'diarchy_entries_since_snapshot{job="diarchy",group="orders",instance="n1"}', values: '100+100x10'}
      - {series: 'diarchy_snapshots_failing{job="diarchy",group="orders",instance="n2"}', values: '0+0x10'}
      - {series: 'diarchy_entries_since_snapshot{job="diarchy",group="orders",instance="n2"}', values: '100+100x10'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 30s} # not at once
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyLogGrows", alertstate="firing", group="orders", instance="n1", job="diarchy", severity="warning"}', value: 1}]
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_group_problem{job="diarchy",group="orders",instance="n1",problem="file-damaged",severity="warning"}', values: '1+0x10'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 3m} # another replica may still pass the check
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyStateFaulty", alertstate="firing", group="orders", job="diarchy", problem="file-damaged", severity="warning"}', value: 1}]
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_state_mended_timestamp_seconds{job="diarchy",group="orders",instance="n1"}', values: '0+0x4 300+0x70'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 4m} # never rebuilt
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyReplicaMended", alertstate="firing", group="orders", instance="n1", job="diarchy", severity="warning"}', value: 1}]
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 70m} # an hour is enough
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_quarantined{job="diarchy",group="orders",instance="n1"}', values: '1+0x10'}
      - {series: 'diarchy_machine_halted{job="diarchy",group="orders",instance="n1"}', values: '0+0x10'}
      - {series: 'diarchy_machine_running{job="diarchy",group="orders",instance="n1"}', values: '0+0x10'} # a quarantined machine does not count as down
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 30s} # not at once
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyReplicaQuarantined", alertstate="firing", group="orders", instance="n1", job="diarchy", severity="critical"}', value: 1}]
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_group_problem{job="diarchy",group="orders",instance="n1",problem="needs-zone",severity="warning"}', values: '1+0x19 stale'}
      - {series: 'diarchy_group_problem{job="diarchy",group="orders",instance="n2",problem="needs-zone",severity="warning"}', values: '_x20 1+0x20'} # another leader
      - {series: 'diarchy_group_problem{job="diarchy",group="tied",instance="n1",problem="needs-zone",severity="note"}', values: '1+0x40'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 25m} # the cluster may still mend it
      - expr: ALERTS{alertstate="firing"}
        eval_time: 35m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyBadlyPlaced", alertstate="firing", group="orders", job="diarchy", problem="needs-zone", severity="warning"}', value: 1}]
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_standby_lag_seconds{job="diarchy",group="orders",instance="n1"}', values: '0+60x30'}
      - {series: 'diarchy_standby_lag_seconds{job="diarchy",group="stock",instance="n1"}', values: '0.1+0x30'}
      - {series: 'diarchy_group_problem{job="diarchy",group="new",instance="n1",problem="standby-incomplete",severity="warning"}', values: '1+0x30'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 10m} # it may still catch up
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples:
          - {labels: 'ALERTS{alertname="DiarchyStandbyBehind", alertstate="firing", group="new", job="diarchy", severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertname="DiarchyStandbyBehind", alertstate="firing", group="orders", job="diarchy", severity="warning"}', value: 1}
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_group_problem{job="diarchy",group="orders",instance="n1",problem="past-rewritten",severity="critical"}', values: '1+0x10'}
      - {series: 'diarchy_group_problem{job="diarchy",group="stock",instance="n1",problem="build-changed",severity="note"}', values: '1+0x10'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 30s} # not at once
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyPastRewritten", alertstate="firing", group="orders", job="diarchy", severity="critical"}', value: 1}]
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_disk_free_bytes{job="diarchy",instance="n1"}', values: '5+0x10'}
      - {series: 'diarchy_disk_size_bytes{job="diarchy",instance="n1"}', values: '100+0x10'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 30s} # not at once
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyDiskNearlyFull", alertstate="firing", instance="n1", job="diarchy", severity="critical"}', value: 1}]
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_log_sync_duration_seconds_bucket{job="diarchy",instance="n1",group="orders",le="0.1024"}', values: '0+0x30'}
      - {series: 'diarchy_log_sync_duration_seconds_bucket{job="diarchy",instance="n1",group="orders",le="0.2048"}', values: '0+60x30'}
      - {series: 'diarchy_log_sync_duration_seconds_bucket{job="diarchy",instance="n1",group="orders",le="+Inf"}', values: '0+60x30'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 30s} # not at once
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyDiskSlow", alertstate="firing", instance="n1", job="diarchy", severity="warning"}', value: 1}]
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_certificate_expiry_timestamp_seconds{job="diarchy",instance="n1"}', values: '864000+0x100'}
      - {series: 'diarchy_certificate_authority_expiry_timestamp_seconds{job="diarchy",instance="n1"}', values: '864000000+0x100'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 30s} # not at once
      - expr: ALERTS{alertstate="firing"}
        eval_time: 70m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyCertificateExpires", alertstate="firing", instance="n1", job="diarchy", severity="warning"}', value: 1}]
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_certificate_expiry_timestamp_seconds{job="diarchy",instance="n1"}', values: '3600+0x100'}
      - {series: 'diarchy_certificate_renewal_due_timestamp_seconds{job="diarchy",instance="n1"}', values: '3240+0x100'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 50m} # a short-lived certificate may still be renewed on time
      - expr: ALERTS{alertstate="firing"}
        eval_time: 57m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyCertificateExpires", alertstate="firing", instance="n1", job="diarchy", severity="warning"}', value: 1}]
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_certificate_reload_failing{job="diarchy",instance="n1"}', values: '1+0x100'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 30s} # not at once
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyCertificateNotLoaded", alertstate="firing", instance="n1", job="diarchy", severity="warning"}', value: 1}]
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_copy_conflict{job="diarchy",instance="n1"}', values: '1+0x10'}
      - {series: 'diarchy_copy_conflict{job="diarchy",instance="n2"}', values: '0+0x10'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 30s} # not at once
      - expr: ALERTS{alertstate="firing"}
        eval_time: 5m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyNodeCopied", alertstate="firing", instance="n1", job="diarchy", severity="warning"}', value: 1}]
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_cluster_split{job="diarchy",instance="n1"}', values: '1+0x10'}
      - {series: 'diarchy_cluster_split{job="diarchy",instance="n2"}', values: '0+0x10'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 30s} # not at once
      - expr: ALERTS{alertstate="firing"}
        eval_time: 5m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyClusterSplit", alertstate="firing", job="diarchy", severity="critical"}', value: 1}]
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_link_narrow{job="diarchy",instance="n1",node="n2"}', values: '1+0x10'}
      - {series: 'diarchy_link_narrow{job="diarchy",instance="n1",node="n3"}', values: '0+0x10'}
      - {series: 'diarchy_probation_seconds{job="diarchy",instance="n2",node="n1"}', values: '30+0x10'}
      - {series: 'diarchy_probation_seconds{job="diarchy",instance="n2",node="n3"}', values: '60 0+0x9'}
      - {series: 'diarchy_gossip_blocked{job="diarchy",instance="n2",node="n3"}', values: '1+0x10'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 1m} # not at once
      - expr: ALERTS{alertstate="firing"}
        eval_time: 8m
        exp_samples:
          - {labels: 'ALERTS{alertname="DiarchyLinkNarrow", alertstate="firing", instance="n1", job="diarchy", node="n2", severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertname="DiarchyNodeOnProbation", alertstate="firing", job="diarchy", node="n1", severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertname="DiarchyGossipBlocked", alertstate="firing", job="diarchy", node="n3", severity="warning"}', value: 1}
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_clock_ahead_seconds{job="diarchy",instance="n1",node="n2"}', values: '-0.4+0x10'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 30s} # not at once
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyClocksApart", alertstate="firing", job="diarchy", node="n2", severity="warning"}', value: 1}]
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_backup_last_success_timestamp_seconds{job="diarchy",instance="n1"}', values: '0+0x1700'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 30s} # not at once
      - expr: ALERTS{alertstate="firing"}
        eval_time: 28h
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyBackupTooOld", alertstate="firing", job="diarchy", severity="critical"}', value: 1}]
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_backup_failures_total{job="diarchy",instance="n1"}', values: '0+0x1700'}
      - {series: 'diarchy_backup_failures_total{job="diarchy-saved",instance="n1"}', values: '0+0x1700'}
      - {series: 'diarchy_backup_failures_total{job="diarchy-saved",instance="n2"}', values: '0+0x1700'}
      - {series: 'diarchy_backup_last_success_timestamp_seconds{job="diarchy-saved",instance="n2"}', values: '_x1440 86400+0x260'} # the first night
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 25h}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 28h
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyNoBackup", alertstate="firing", job="diarchy", severity="critical"}', value: 1}]
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_backup_failures_total{job="diarchy",instance="n1"}', values: '0 0 1 2 3 4 4+0x30'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 30s} # not at once
      - expr: ALERTS{alertstate="firing"}
        eval_time: 15m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyBackupFails", alertstate="firing", job="diarchy", severity="warning"}', value: 1}]
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_backup_unloadable{job="diarchy",group="orders",instance="n1"}', values: '1+0x20'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 15m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyBackupUnloadable", alertstate="firing", group="orders", job="diarchy", severity="warning"}', value: 1}]
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_archive_lag_seconds{job="diarchy",group="orders",instance="n1"}', values: '0+60x20'}
      - {series: 'diarchy_archive_lag_seconds{job="diarchy",group="stock",instance="n1"}', values: '8+0x20'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 3m} # not at once
      - expr: ALERTS{alertstate="firing"}
        eval_time: 15m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyArchiveLags", alertstate="firing", group="orders", job="diarchy", severity="warning"}', value: 1}]
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_archive_faulty{job="diarchy",group="orders",instance="n1"}', values: '1+0x20'}
      - {series: 'diarchy_archive_faulty{job="diarchy",group="stock",instance="n1"}', values: '0+0x20'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 3m} # not at once
      - expr: ALERTS{alertstate="firing"}
        eval_time: 15m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyArchiveFaulty", alertstate="firing", group="orders", job="diarchy", severity="warning"}', value: 1}]
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_archive_forked{job="diarchy",group="orders",instance="n1"}', values: '1+0x20'}
      - {series: 'diarchy_archive_forked{job="diarchy",group="stock",instance="n1"}', values: '0+0x20'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 3m} # not at once
      - expr: ALERTS{alertstate="firing"}
        eval_time: 15m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyArchiveForked", alertstate="firing", group="orders", job="diarchy", severity="warning"}', value: 1}]
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_proposals_refused_total{job="diarchy",group="orders",instance="n1"}', values: '0+5x20'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 30s} # not at once
      - expr: ALERTS{alertstate="firing"}
        eval_time: 15m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyQueueFull", alertstate="firing", group="orders", instance="n1", job="diarchy", severity="warning"}', value: 1}]
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_commit_latency_seconds_bucket{job="diarchy",instance="n1",group="orders",le="1.6384"}', values: '0+0x30'}
      - {series: 'diarchy_commit_latency_seconds_bucket{job="diarchy",instance="n1",group="orders",le="3.2768"}', values: '0+60x30'}
      - {series: 'diarchy_commit_latency_seconds_bucket{job="diarchy",instance="n1",group="orders",le="+Inf"}', values: '0+60x30'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 30s} # not at once
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyCommandsSlow", alertstate="firing", group="orders", job="diarchy", severity="warning"}', value: 1}]
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_group_survives_losses{job="diarchy",group="orders",instance="n1"}', values: '0+0x20'}
      - {series: 'diarchy_group_voters{job="diarchy",group="orders",instance="n1"}', values: '3+0x20'}
      - {series: 'diarchy_group_survives_losses{job="diarchy",group="well",instance="n1"}', values: '1+0x20'}
      - {series: 'diarchy_group_voters{job="diarchy",group="well",instance="n1"}', values: '3+0x20'}
      - {series: 'diarchy_group_survives_losses{job="diarchy",group="single",instance="n1"}', values: '0+0x20'} # it never could
      - {series: 'diarchy_group_voters{job="diarchy",group="single",instance="n1"}', values: '1+0x20'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 30s} # not at once
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyQuorumAtRisk", alertstate="firing", group="orders", job="diarchy", severity="warning"}', value: 1}]
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_group_voters{job="diarchy",group="orders",instance="n1"}', values: '2+0x20'}
      - {series: 'diarchy_group_voters_wanted{job="diarchy",group="orders",instance="n1"}', values: '3+0x20'}
      - {series: 'diarchy_group_voters{job="diarchy",group="moving",instance="n1"}', values: '4+0x20'}
      - {series: 'diarchy_group_voters_wanted{job="diarchy",group="moving",instance="n1"}', values: '3+0x20'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 30s} # not at once
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyTooFewVoters", alertstate="firing", group="orders", job="diarchy", severity="warning"}', value: 1}]
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_disk_hangs{job="diarchy",instance="n1"}', values: '1+0x20'}
      - {series: 'diarchy_disk_hangs{job="diarchy",instance="n2"}', values: '0+0x20'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 30s} # not at once
      - expr: ALERTS{alertstate="firing"}
        eval_time: 5m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyDiskHangs", alertstate="firing", instance="n1", job="diarchy", severity="critical"}', value: 1}]
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_state_bytes{job="diarchy",group="orders",instance="n1"}', values: '800+0x20'}
      - {series: 'diarchy_quota_bytes{job="diarchy",group="orders",instance="n1"}', values: '1000+0x20'}
      - {series: 'diarchy_state_bytes{job="diarchy",group="roomy",instance="n1"}', values: '799+0x20'}
      - {series: 'diarchy_quota_bytes{job="diarchy",group="roomy",instance="n1"}', values: '1000+0x20'}
      - {series: 'diarchy_state_bytes{job="diarchy",group="unlimited",instance="n1"}', values: '800+0x20'}
      - {series: 'diarchy_quota_bytes{job="diarchy",group="unlimited",instance="n1"}', values: '0+0x20'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 30s} # not at once
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyQuotaNearlyUsed", alertstate="firing", group="orders", job="diarchy", severity="warning"}', value: 1}]
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_idempotency_keys_used_ratio{job="diarchy",group="orders",instance="n1"}', values: '0.8+0x20'}
      - {series: 'diarchy_idempotency_keys_used_ratio{job="diarchy",group="roomy",instance="n1"}', values: '0.79+0x20'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 30s} # not at once
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyKeysNearlyUsed", alertstate="firing", group="orders", job="diarchy", severity="warning"}', value: 1}]
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_idempotency_keys_used_ratio{job="diarchy",group="orders",instance="n1"}', values: '1+0x20'}
      - {series: 'diarchy_idempotency_keys_used_ratio{job="diarchy",group="nearly",instance="n1"}', values: '0.98+0x20'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing", severity="critical"}
        eval_time: 10m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyKeysFull", alertstate="firing", group="orders", job="diarchy", severity="critical"}', value: 1}]
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_commands_skipped_total{job="diarchy",group="orders",instance="n1"}', values: '0 0 1+0x20'}
      - {series: 'diarchy_commands_skipped_total{job="diarchy",group="mended",instance="n1"}', values: '70+0x20'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 30s} # not at once
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyCommandsSkipped", alertstate="firing", group="orders", job="diarchy", severity="warning"}', value: 1}]
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_quota_refusals_total{job="diarchy",group="orders",instance="n1"}', values: '0+5x20'}
      - {series: 'diarchy_quota_refusals_total{job="diarchy",group="mended",instance="n1"}', values: '70+0x20'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 30s} # not at once
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyOverQuota", alertstate="firing", group="orders", job="diarchy", severity="critical"}', value: 1}]
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_room_bytes{job="diarchy",instance="n1",resource="memory"}', values: '49+0x20'}
      - {series: 'diarchy_room_reserve_bytes{job="diarchy",instance="n1",resource="memory"}', values: '100+0x20'}
      - {series: 'diarchy_room_bytes{job="diarchy",instance="n1",resource="disk"}', values: '50+0x20'}
      - {series: 'diarchy_room_reserve_bytes{job="diarchy",instance="n1",resource="disk"}', values: '100+0x20'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 30s} # not at once
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyRoomLow", alertstate="firing", instance="n1", job="diarchy", resource="memory", severity="warning"}', value: 1}]
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_room_bytes{job="diarchy",instance="n1",resource="memory"}', values: '-1+0x20'} # by itself it stops nothing
      - {series: 'diarchy_group_no_room{job="diarchy",group="well",instance="n2"}', values: '0+0x20'}
      - {series: 'diarchy_group_no_room{job="diarchy",group="orders",instance="n2"}', values: '1+0x20'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 30s} # not at once
      - expr: ALERTS{alertstate="firing"}
        eval_time: 2m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyNoRoom", alertstate="firing", group="orders", job="diarchy", severity="critical"}', value: 1}]
  - interval: 1m
    input_series: # full disks leave no leader that could report them
      - {series: 'diarchy_room_bytes{job="diarchy",instance="n1",resource="disk"}', values: '-1+0x20'}
      - {series: 'diarchy_group_has_leader{job="diarchy",group="orders",instance="n1"}', values: '0+0x20'}
      - {series: 'diarchy_group_has_leader{job="diarchy",group="elsewhere",instance="n2"}', values: '0+0x20'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing",alertname="DiarchyNoRoom"}
        eval_time: 2m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyNoRoom", alertstate="firing", group="orders", job="diarchy", severity="critical"}', value: 1}]
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_backup_prune_failing{job="diarchy",instance="n1"}', values: '1+0x10'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyBackupFails", alertstate="firing", job="diarchy", severity="warning"}', value: 1}]
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_cluster_problem{job="diarchy",instance="n1",problem="site-out",severity="warning"}', values: '1+0x4 stale'}
      - {series: 'diarchy_cluster_problem{job="diarchy",instance="n2",problem="site-out",severity="warning"}', values: '_x6 1+0x9'}
      - {series: 'diarchy_cluster_problem{job="diarchy",instance="n1",problem="switch-slow",severity="note"}', values: '1+0x15'}
      - {series: 'diarchy_cluster_problem{job="diarchy",instance="n1",problem="moving",severity="warning"}', values: '1+0x15'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 9m}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 11m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyProblem", alertstate="firing", job="diarchy", problem="site-out", severity="warning"}', value: 1}]
  - interval: 1m
    input_series:
      - {series: 'up{job="diarchy",instance="n1"}', values: '1+0x9 stale'}
      - {series: 'up{job="other",instance="n1"}', values: '1+0x20'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 12m} # not at once
      - expr: ALERTS{alertstate="firing"}
        eval_time: 20m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyNotScraped", alertstate="firing", severity="critical"}', value: 1}]
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_elections_won_total{job="diarchy",group="orders",instance="n1"}', values: '0+0x20 4+0x20'}
      - {series: 'diarchy_elections_won_total{job="diarchy",group="orders",instance="n2"}', values: '0+0x20 4+0x20'}
      - {series: 'diarchy_elections_won_total{job="diarchy",group="handed-over",instance="n1"}', values: '1+0x40'}
      - {series: 'diarchy_leader_changes_total{job="diarchy",group="handed-over",instance="n1"}', values: '1+1x40'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 40m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyLeaderChangesOften", alertstate="firing", group="orders", job="diarchy", severity="warning"}', value: 1}]
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_backlog_used_ratio{job="diarchy",group="orders",instance="n1"}', values: '0.8+0x20'}
      - {series: 'diarchy_backlog_used_ratio{job="diarchy",group="healthy",instance="n1"}', values: '0.79+0x20'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 30s} # not at once
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyBacklogNearlyFull", alertstate="firing", group="orders", job="diarchy", severity="warning"}', value: 1}]
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_backlog_used_ratio{job="diarchy",group="orders",instance="n1"}', values: '1+0x20'}
      - {series: 'diarchy_backlog_used_ratio{job="diarchy",group="nearly",instance="n1"}', values: '0.98+0x20'}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing", severity="critical"}
        eval_time: 10m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyBacklogFull", alertstate="firing", group="orders", job="diarchy", severity="critical"}', value: 1}]
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_consumer_backlog_age_seconds{job="diarchy",group="orders",consumer="mail",instance="n1"}', values: '121+0x20'}
      - {series: 'diarchy_consumer_backlog_age_seconds{job="diarchy",group="healthy",consumer="mail",instance="n1"}', values: '120+0x20'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 30s} # not at once
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyConsumerLags", alertstate="firing", consumer="mail", group="orders", job="diarchy", severity="warning"}', value: 1}]
  - interval: 1m
    input_series:
      - *scraped
      - {series: 'diarchy_consumer_rewound{job="diarchy",group="orders",consumer="mail",instance="n1"}', values: '1+0x20'}
      - {series: 'diarchy_consumer_rewound{job="diarchy",group="healthy",consumer="mail",instance="n1"}', values: '0+0x20'}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 30s} # not at once
      - expr: ALERTS{alertstate="firing"}
        eval_time: 10m
        exp_samples: [{labels: 'ALERTS{alertname="DiarchyConsumerRewound", alertstate="firing", consumer="mail", group="orders", job="diarchy", severity="warning"}', value: 1}]
