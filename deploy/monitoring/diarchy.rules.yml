# Alerts for Diarchy. 'promtool test rules diarchy.rules.test.yml' shows when each one fires.
groups:
  - name: diarchy
    rules:
      - alert: DiarchyNodeDown
        expr: 'up{job=~"diarchy.*"} == 0'
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: 'Node {{ $labels.instance }} is down'
          description: 'Prometheus cannot read the metrics of {{ $labels.instance }}.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/node-down.md
      - alert: DiarchyNotScraped
        expr: 'absent(up{job=~"diarchy.*"})'
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: 'No node is scraped'
          description: 'Prometheus has no target in a job whose name starts with diarchy. The cluster may be down without another alert.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/node-down.md
      # The problems that no other alert covers. The range bridges the gap when the group system changes its leader.
      - alert: DiarchyProblem
        expr: 'max by (job, problem, severity) (max_over_time(diarchy_cluster_problem{severity!="note",problem=~"advertised-name|awaits-restore|backups-unscheduled|certificate-untrusted|connections-die|disk-fails|files-gone|gossip-unencrypted|group-block-refused|key-removed|library-unsafe|log-drops|machine-slow|no-room-to-reload|not-a-member|not-compared|not-placed|notice-failed|quota-ignored|release-too-old|shared-log-fails|signers-line-ignored|signers-unreadable|site-lost|site-out|switch-slow|taking-over|token-file|token-missing|votes-on-standby"}[3m])) == 1'
        for: 10m
        annotations:
          summary: 'The cluster has the problem {{ $labels.problem }}'
          description: 'Run ''diarchy status'' for the details, and ''diarchy explain {{ $labels.problem }}'' for the runbook.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/other-problem.md
      - alert: DiarchyGroupWithoutLeader
        expr: 'max by (job, group) (diarchy_group_has_leader) == 0'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'Group {{ $labels.group }} has no leader'
          description: 'No node knows a leader of group {{ $labels.group }}: it takes no commands.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/no-leader.md
      - alert: DiarchyQuorumAtRisk
        expr: 'max by (job, group) (diarchy_group_survives_losses) == 0 and max by (job, group) (diarchy_group_voters) >= 3'
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'Group {{ $labels.group }} survives no further loss'
          description: 'If one more voter fails, the group takes no commands. Stop no node that ''diarchy status'' says is needed.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/quorum-at-risk.md
      - alert: DiarchyTooFewVoters
        expr: 'max by (job, group) (diarchy_group_voters_wanted - diarchy_group_voters) > 0'
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'Group {{ $labels.group }} has too few voters'
          description: 'It has {{ $value }} fewer than it should. ''diarchy status'' names the command that helps.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/too-few-voters.md
      - alert: DiarchyBadlyPlaced
        expr: 'max by (job, group, problem) (diarchy_group_problem{problem=~"needs-zone|system-too-small|group-too-small|zone-without-catalogue",severity="warning"}) == 1'
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: 'Group {{ $labels.group }} would survive more on other nodes'
          description: 'It has the problem {{ $labels.problem }}. ''diarchy rebalance --dry-run'' shows the moves that help.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/placement.md
      - alert: DiarchyStandbyBehind
        expr: 'max by (job, group) (diarchy_standby_lag_seconds > 10 or diarchy_group_problem{problem="standby-incomplete"} == 1)'
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'The standby of group {{ $labels.group }} is behind'
          description: 'It lags, or lacks learners, so a failover would lose more than it should. ''diarchy status'' says which.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/standby-behind.md
      - alert: DiarchyReplicaDown
        expr: 'min by (job, group, member) (diarchy_member_up) == 0 or min by (job, group, instance) (diarchy_replica_running) == 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'A replica of group {{ $labels.group }} is down'
          description: 'The replica on {{ $labels.member }}{{ $labels.instance }} has stopped or does not answer. If more fail, the group loses its quorum.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/replica-behind.md
      - alert: DiarchyReplicaBehind
        expr: 'max by (job, group, member) (diarchy_member_condition{condition=~"behind|cut off|disk full|disk hangs"}) == 1'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'The replica of group {{ $labels.group }} on {{ $labels.member }} is behind'
          description: 'It does not store in time what the group commits, so the group cannot rely on it. ''diarchy group status {{ $labels.group }}'' says why.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/replica-behind.md
      - alert: DiarchyReplicaStuck
        expr: 'max by (job, group, member) (diarchy_member_stuck) == 1'
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: 'The replica of group {{ $labels.group }} on {{ $labels.member }} makes no progress'
          description: 'It answers, but is behind and does not get closer. ''diarchy group status {{ $labels.group }}'' says more.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/replica-behind.md
      - alert: DiarchyReplicaProblem
        expr: 'diarchy_replica_problem == 1'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'A replica of group {{ $labels.group }} reports a problem'
          description: '''diarchy group status {{ $labels.group }}'' describes the problem of the replica on {{ $labels.instance }}.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/replica-behind.md
      - alert: DiarchyLeaderChangesOften
        expr: 'sum by (job, group) (increase(diarchy_elections_won_total[30m])) > 6'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Group {{ $labels.group }} changes its leader often'
          description: 'It has had {{ $value | humanize }} elections in half an hour.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/no-leader.md
      - alert: DiarchyMachineHalted
        expr: 'diarchy_machine_halted == 1'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'The state machine of group {{ $labels.group }} is halted'
          description: 'A command crashes the state machine on {{ $labels.instance }}. diarchy status says whether the node is to blame, or an operator has to decide.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/group-halted.md
      - alert: DiarchyCommandsSkipped
        expr: 'sum by (job, group) (increase(diarchy_commands_skipped_total[15m])) > 0'
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: 'Group {{ $labels.group }} skips commands that crash its state machine'
          description: 'Their senders get an error, and all others wait for a restart of the state machine. Fix the bug and deploy.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/group-halted.md
      - alert: DiarchyMachineDown
        expr: 'diarchy_machine_running == 0 unless on (instance, group) (diarchy_machine_halted == 1 or diarchy_quarantined == 1)'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'The state machine of group {{ $labels.group }} does not run'
          description: 'The state machine on {{ $labels.instance }} is down, slow or still replaying.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/state-machine-down.md
      - alert: DiarchyLogGrows
        expr: 'diarchy_entries_since_snapshot and on (instance, group) diarchy_snapshots_failing == 1'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'The log of group {{ $labels.group }} grows, because its snapshots fail'
          description: 'The state machine on {{ $labels.instance }} cannot write its state. {{ $value | humanize }} entries are in no snapshot, and backups fail.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/snapshots-fail.md
      - alert: DiarchyOverloaded
        expr: 'max by (job, group) (diarchy_overloaded) == 1'
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: 'Group {{ $labels.group }} is overloaded'
          description: 'It gets more requests than its state machine can execute, and delays or rejects the excess. diarchy status has the rates.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/overloaded.md
      - alert: DiarchyTimersFail
        expr: 'max by (job, group) (diarchy_timers_failing and on (instance, group) diarchy_is_leader == 1) > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Timers of group {{ $labels.group }} fail'
          description: '{{ $value | humanize }} timers throw or refuse, and have had no effect. diarchy status has the exception.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/timers.md
      - alert: DiarchyTimersLag
        expr: 'max by (job, group) (diarchy_timers_lag_seconds and on (instance, group) diarchy_is_leader == 1) > 60'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Timers of group {{ $labels.group }} lag'
          description: 'The earliest timer has been overdue for {{ $value | humanizeDuration }}.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/timers.md
      - alert: DiarchyReplicaQuarantined
        expr: 'diarchy_quarantined == 1 or diarchy_replicas_disputed > 0'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'Replicas of group {{ $labels.group }} compute different results'
          description: 'The replica on {{ $labels.instance }} is quarantined, or no majority agrees on the right result.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/replicas-diverged.md
      - alert: DiarchyStateFaulty
        expr: 'max by (job, group, problem, severity) (diarchy_group_problem{problem=~"states-differ|file-damaged|data-inconsistent|states-unchecked"}) == 1'
        for: 5m
        annotations:
          summary: 'The checks of the states of group {{ $labels.group }} report {{ $labels.problem }}'
          description: 'The group does not repair this automatically. ''diarchy group status {{ $labels.group }}'' names the replica and the next step.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/state-check-failed.md
      - alert: DiarchyReplicaMended
        expr: 'time() - (diarchy_state_mended_timestamp_seconds > 0) < 3600'
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: 'The replica of group {{ $labels.group }} on {{ $labels.instance }} had a faulty state, and was rebuilt'
          description: 'It may have given wrong results before. Test the disk and the memory of its node.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/state-check-failed.md
      - alert: DiarchyPastRewritten
        expr: 'max by (job, group, severity) (diarchy_group_problem{problem=~"past-rewritten|replay-differs"}) == 1'
        for: 1m
        annotations:
          summary: 'A replay of group {{ $labels.group }} has other results than its commands first had'
          description: 'Another build or library has executed the log again. ''diarchy group status {{ $labels.group }}'' says what has changed, and the ways out.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/build-changed.md
      - alert: DiarchyBacklogNearlyFull
        expr: 'max by (job, group) (diarchy_backlog_used_ratio) >= 0.8'
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: 'The backlog of events of group {{ $labels.group }} is near its limit'
          description: 'Its consumers use {{ $value | humanizePercentage }} of the limit, at which commands are rejected.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/consumers.md
      # Under load, a full backlog or key table hovers just below its limit.
      - alert: DiarchyBacklogFull
        expr: 'max by (job, group) (diarchy_backlog_used_ratio) >= 0.99'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'The backlog of events of group {{ $labels.group }} is full'
          description: 'Commands are rejected until its consumers catch up.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/consumers.md
      - alert: DiarchyConsumerLags
        expr: 'max by (job, group, consumer) (diarchy_consumer_backlog_age_seconds) > 120'
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: 'Consumer {{ $labels.consumer }} of group {{ $labels.group }} is behind'
          description: 'Its oldest event has waited for {{ $value | humanizeDuration }}. Its process is down, fails, or is too slow.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/consumers.md
      - alert: DiarchyConsumerRewound
        expr: 'max by (job, group, consumer) (diarchy_consumer_rewound) == 1'
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: 'A restore, revert or recovery has stopped consumer {{ $labels.consumer }} of group {{ $labels.group }}'
          description: 'It may have got events that the group has lost, and gets no more until it is resumed.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/consumer-rewound.md
      - alert: DiarchyKeysNearlyUsed
        expr: 'max by (job, group) (diarchy_idempotency_keys_used_ratio) >= 0.8'
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: 'Group {{ $labels.group }} is near its limit of idempotency keys'
          description: 'A caller has used {{ $value | humanizePercentage }} of its share. Beyond that share, its commands with new keys are rejected.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/idempotency-keys.md
      - alert: DiarchyKeysFull
        expr: 'max by (job, group) (diarchy_idempotency_keys_used_ratio) >= 0.99'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'Group {{ $labels.group }} is at its limit of idempotency keys'
          description: 'A caller has used its share, so its commands with new keys are rejected.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/idempotency-keys.md
      - alert: DiarchyQuotaNearlyUsed
        expr: 'max by (job, group) (diarchy_state_bytes / (diarchy_quota_bytes > 0)) >= 0.8'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Group {{ $labels.group }} is near its quota'
          description: 'Its state has {{ $value | humanizePercentage }} of its quota. Commands that would exceed the quota are refused.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/quota.md
      - alert: DiarchyOverQuota
        expr: 'sum by (job, group) (rate(diarchy_quota_refusals_total[5m])) > 0'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'Group {{ $labels.group }} refuses commands because of its quota'
          description: '{{ $value | humanize }} commands a second would grow its state beyond its quota.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/quota.md
      - alert: DiarchyDiskNearlyFull
        expr: 'diarchy_disk_free_bytes / diarchy_disk_size_bytes < 0.1'
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: 'The disk of {{ $labels.instance }} is nearly full'
          description: '{{ $value | humanizePercentage }} of the data directory''s disk are free.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/disk-full.md
      - alert: DiarchyRoomLow
        expr: 'diarchy_room_bytes < diarchy_room_reserve_bytes / 2'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} has little {{ $labels.resource }} left'
          description: 'Its groups may use {{ $value | humanize1024 }}B more. Below 0, they take writes only while other nodes with enough are a majority.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/low-memory-or-disk.md
      - alert: DiarchyNoRoom
        expr: 'max by (job, group) (diarchy_group_no_room) == 1 or max by (job, group) (diarchy_group_has_leader) == 0 and on (job, group) (diarchy_group_has_leader and on (job, instance) diarchy_room_bytes < 0)'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'Group {{ $labels.group }} rejects writes for lack of memory or disk'
          description: 'It takes only commands that free space, or has no leader while one of its nodes is low on it. ''diarchy status'' names the nodes that are low on memory or disk.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/low-memory-or-disk.md
      - alert: DiarchyDiskHangs
        expr: 'diarchy_disk_hangs > 0'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'The disk of {{ $labels.instance }} hangs'
          description: 'A write to the data directory does not return. The node answers, but its groups cannot rely on it.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/disk-failing.md
      - alert: DiarchyDiskSlow
        expr: 'histogram_quantile(0.99, sum by (job, instance, le) (rate(diarchy_log_sync_duration_seconds_bucket[5m]))) > 0.1'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'The disk of {{ $labels.instance }} is slow'
          description: 'One in a hundred writes of the log takes longer than {{ $value | humanizeDuration }}.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/disk-failing.md
      - alert: DiarchyCertificateExpires
        expr: 'min by (job, instance) ({__name__=~"diarchy_certificate(_authority)?_expiry_timestamp_seconds"}) - time() < 14 * 86400 unless on (job, instance) diarchy_certificate_renewal_due_timestamp_seconds > time()'
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: 'A certificate of {{ $labels.instance }} expires soon'
          description: 'The node''s certificate or its CA is valid for another {{ $value | humanizeDuration }}.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/certificate-expiry.md
      - alert: DiarchyCertificateNotLoaded
        expr: 'diarchy_certificate_reload_failing > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} cannot load its TLS files'
          description: 'The node keeps its previous certificate, and could not restart.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/certificate-expiry.md
      - alert: DiarchyNodeCopied
        expr: 'diarchy_copy_conflict > 0'
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} is a clone of a node, has met one, or cannot guard against one'
          description: 'Usually a virtual machine was cloned, or reverted to an image. ''diarchy status'' says which.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/cloned-node.md
      - alert: DiarchyClusterSplit
        expr: 'max by (job) (diarchy_cluster_split) > 0'
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'The cluster is split in two, and both parts may acknowledge writes'
          description: 'Its standby or nodes that it has drained have taken over, or were recovered. ''diarchy status'' says which.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/split-brain.md
      - alert: DiarchyLinkNarrow
        expr: 'diarchy_link_narrow > 0'
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: 'The link from {{ $labels.instance }} to {{ $labels.node }} is slow'
          description: 'Another link carries ten times as much. ''diarchy status'' has the rates.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/network.md
      - alert: DiarchyNodeOnProbation
        expr: 'max by (job, node) (diarchy_probation_seconds) > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.node }} keeps failing, or has a slow link'
          description: 'It is offered no leadership meanwhile.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/network.md
      - alert: DiarchyGossipBlocked
        expr: 'max by (job, node) (diarchy_gossip_blocked) > 0'
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: 'Gossip counts {{ $labels.node }} as failed, although its replicas work'
          description: 'Usually a firewall blocks a gossip port. replace_after would move its replicas away.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/gossip.md
      - alert: DiarchyClocksApart
        expr: 'max by (job, node) (abs(diarchy_clock_ahead_seconds)) > 0.25'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'The clock of {{ $labels.node }} differs from other nodes'' clocks'
          description: 'The difference is {{ $value | humanizeDuration }}.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/clock-skew.md
      - alert: DiarchyBackupTooOld
        expr: 'time() - max by (job) (diarchy_backup_last_success_timestamp_seconds) > 26 * 3600'
        for: 30m
        labels: {severity: critical}
        annotations:
          summary: 'The newest backup is too old'
          description: 'The newest complete backup is {{ $value | humanizeDuration }} old. Set the limit to your backups'' interval and a little more.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/backup-missing.md
      - alert: DiarchyNoBackup
        expr: 'count by (job) (diarchy_backup_failures_total) unless count by (job) (diarchy_backup_last_success_timestamp_seconds)'
        for: 26h
        labels: {severity: critical}
        annotations:
          summary: 'The cluster has no backup'
          description: 'For 26 hours no node has known of a complete backup. The nodes have no schedule, no backup has succeeded, or no group has data.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/backup-missing.md
      - alert: DiarchyBackupFails
        expr: 'sum by (job) (increase(diarchy_backup_failures_total[6h])) > 2 or max by (job) (diarchy_backup_prune_failing) > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Backups fail'
          description: '{{ $value | humanize }} scheduled backups have failed within 6 hours, lack a group, or could not delete old ones.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/backup-missing.md
      - alert: DiarchyBackupUnloadable
        expr: 'max by (job, group) (diarchy_backup_unloadable) > 0'
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: 'The backup of group {{ $labels.group }} cannot be loaded'
          description: 'The scheduled backup has failed to load, or its state is in doubt. No backup is deleted until a new one is loaded.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/backup-unloadable.md
      - alert: DiarchyArchiveLags
        expr: 'max by (job, group) (diarchy_archive_lag_seconds) > 60'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'The continuous backup of {{ $labels.group }} lags'
          description: 'The store lacks the commands of the last {{ $value | humanizeDuration }}. If the cluster is lost, they are too.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/continuous-backup-failing.md
      - alert: DiarchyArchiveFaulty
        expr: 'max by (job, group) (diarchy_archive_faulty) > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'The continuous backup of {{ $labels.group }} is faulty'
          description: 'Objects have vanished from the store, or states or the progress cannot be written.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/continuous-backup-failing.md
      - alert: DiarchyArchiveForked
        expr: 'max by (job, group) (diarchy_archive_forked) > 0'
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'The continuous backup of {{ $labels.group }} has forked'
          description: 'The backup destination has two timelines of the group. No backup is deleted until one is chosen.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/continuous-backup-forked.md
      - alert: DiarchyQueueFull
        expr: 'rate(diarchy_proposals_refused_total[5m]) > 0'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'Group {{ $labels.group }} refuses commands'
          description: 'More commands arrive on {{ $labels.instance }} than the group can execute.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/slow-commands.md
      - alert: DiarchyCommandsSlow
        expr: 'histogram_quantile(0.99, sum by (job, group, le) (rate(diarchy_commit_latency_seconds_bucket[5m]))) > 1'
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'Commands of group {{ $labels.group }} are slow'
          description: 'One in a hundred commands takes longer than {{ $value | humanizeDuration }}.'
          runbook_url: https://github.com/diarchy/diarchy/blob/main/docs/runbooks/slow-commands.md
