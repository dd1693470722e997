# When each alert fires, for `promtool test rules` (test_prometheus.py).
rule_files: [alerts.yml]
evaluation_interval: 30s
tests:
  - name: three replicas, of which one is killed, one is behind and the leader's disk is slow and full
    interval: 30s
    input_series:
      - {series: 'leftfold_up{job="bank", instance="1"}', values: "1x40"}
      - {series: 'leftfold_up{job="bank", instance="2"}', values: "1x10 0x30"}
      - {series: 'leftfold_up{job="bank", instance="3"}', values: "1x40"}
      - {series: 'leftfold_ready{job="bank", instance="1"}', values: "1x40"}
      - {series: 'leftfold_ready{job="bank", instance="2"}', values: "1x10 0x30"}
      - {series: 'leftfold_ready{job="bank", instance="3"}', values: "0x40"}
      - {series: 'leftfold_leads{job="bank", instance="1"}', values: "1x40"}
      - {series: 'leftfold_leads{job="bank", instance="2"}', values: "0x40"}
      - {series: 'leftfold_leads{job="idle", instance="4"}', values: "0x40"}
      - {series: 'leftfold_starts_total{job="bank", instance="3"}', values: "1 2 3 4 5 6 6x34"}
      - {series: 'leftfold_handler_failures_total{job="bank", instance="1", handler="a"}', values: "0+1x40"}
      - {series: 'leftfold_parked{job="bank", instance="1"}', values: "1x40"}
      - {series: 'leftfold_logic_jobs_with_failures{job="bank", instance="1"}', values: "1x40"}
      - {series: 'leftfold_logic_job_debts{job="bank", instance="1"}', values: "2x40"}
      - {series: 'leftfold_restore_unanswered{job="bank", instance="1"}', values: "1x40"}
      - {series: 'leftfold_restore_unanswered{job="shop", instance="1"}', values: "1x4 0x36"}
      - {series: 'leftfold_logic_quarantined{job="bank", instance="1"}', values: "2x40"}
      - {series: 'leftfold_logic_broken_invariants{job="bank", instance="1"}', values: "1x40"}
      - {series: 'leftfold_logic_unchecked_invariants{job="bank", instance="1"}', values: "1x40"}
      - {series: 'leftfold_logic_limits_half_used{job="bank", instance="1"}', values: "1x40"}
      - {series: 'leftfold_logic_limits_half_used{job="shop", instance="1"}', values: "0x40"}
      - {series: 'leftfold_gateway_limits_half_used{job="shop", instance="1"}', values: "1x40"}
      - {series: 'leftfold_logic_build_refused{job="bank", instance="1"}', values: "1x40"}
      - {series: 'leftfold_backup_failures{job="bank", instance="1"}', values: "3x40"}
      - {series: 'leftfold_backups_of_other_histories{job="bank", instance="1"}', values: "35x40"}
      - {series: 'leftfold_backups_of_other_histories{job="bank", instance="2"}', values: "0x40"}
      - {series: 'leftfold_backups_of_other_histories{job="shop", instance="1"}', values: "0x40"}
      - {series: 'leftfold_backup_age_seconds{job="bank", instance="1"}', values: "9500+30x40"}
      - {series: 'leftfold_backup_interval_seconds{job="bank", instance="1"}', values: "3600x40"}
      - {series: 'leftfold_oldest_copy_age_seconds{job="bank", instance="1", kept_by="exporter"}', values: "90000+30x40"}
      - {series: 'leftfold_oldest_copy_limit_seconds{job="bank", instance="1", kept_by="exporter"}', values: "86400x40"}
      - {series: 'leftfold_oldest_copy_age_seconds{job="bank", instance="3", kept_by="log"}', values: "60000+30x40"}
      - {series: 'leftfold_oldest_copy_limit_seconds{job="bank", instance="3", kept_by="log"}', values: "86400x40"}
      - {series: 'leftfold_disk_free_bytes{job="bank", instance="1"}', values: "10x40"}
      - {series: 'leftfold_disk_size_bytes{job="bank", instance="1"}', values: "100x40"}
      - {series: 'leftfold_consensus_memory_in_use_bytes{job="bank", instance="1"}', values: "85x40"}
      - {series: 'leftfold_consensus_memory_state_bytes{job="bank", instance="1"}', values: "75x40"}
      - {series: 'leftfold_consensus_memory_limit_bytes{job="bank", instance="1"}', values: "100x40"}
      - {series: 'leftfold_consensus_memory_in_use_bytes{job="bank", instance="3"}', values: "60x40"}
      - {series: 'leftfold_consensus_memory_state_bytes{job="bank", instance="3"}', values: "50x40"}
      - {series: 'leftfold_consensus_memory_limit_bytes{job="bank", instance="3"}', values: "100x40"}
      - {series: 'leftfold_consensus_logic_stalled{job="bank", instance="2"}', values: "0x10 1x30"}
      - {series: 'leftfold_consensus_logic_stalled{job="bank", instance="3"}', values: "1x40"}
      - {series: 'leftfold_consensus_refused_total{job="bank", instance="1"}', values: "0+5x40"}
      - {series: 'leftfold_consensus_refused_total{job="bank", instance="2"}', values: "0+5x40"}
      - {series: 'leftfold_journal_fsync_seconds_bucket{job="bank", instance="1", le="0.134217727"}', values: "0+1x40"}
      - {series: 'leftfold_journal_fsync_seconds_bucket{job="bank", instance="1", le="0.268435455"}', values: "0+9x40"}
      - {series: 'leftfold_journal_fsync_seconds_bucket{job="bank", instance="1", le="+Inf"}', values: "0+9x40"}
      - {series: 'leftfold_consensus_commit_index{job="bank", instance="1"}', values: "50000x40"}
      - {series: 'leftfold_logic_applied_index{job="bank", instance="1"}', values: "50000x40"}
      - {series: 'leftfold_logic_applied_index{job="bank", instance="3"}', values: "100x40"}
      - {series: 'leftfold_logic_busy_seconds_total{job="bank", instance="1"}', values: "0+27x40"}
    promql_expr_test:
      - expr: count by (alertname, job, instance) (ALERTS{alertstate="firing"})
        eval_time: 18m
        exp_samples:
          - {labels: '{alertname="LeftfoldDown", job="bank", instance="2"}', value: 1}
          - {labels: '{alertname="LeftfoldNotReady", job="bank", instance="3"}', value: 1}
          - {labels: '{alertname="LeftfoldNoLeader", job="idle"}', value: 1}
          - {labels: '{alertname="LeftfoldHandlerFailing", job="bank"}', value: 1}
          - {labels: '{alertname="LeftfoldTimersParked", job="bank"}', value: 1}
          - {labels: '{alertname="LeftfoldJobFailed", job="bank"}', value: 1}
          - {labels: '{alertname="LeftfoldJobUnfinished", job="bank"}', value: 1}
          - {labels: '{alertname="LeftfoldRestoreUnanswered", job="bank"}', value: 1}
          - {labels: '{alertname="LeftfoldActorsQuarantined", job="bank", instance="1"}', value: 1}
          - {labels: '{alertname="LeftfoldInvariantBroken", job="bank", instance="1"}', value: 1}
          - {labels: '{alertname="LeftfoldInvariantUnchecked", job="bank", instance="1"}', value: 1}
          - {labels: '{alertname="LeftfoldLimitHalfUsed", job="bank"}', value: 1}
          - {labels: '{alertname="LeftfoldLimitHalfUsed", job="shop"}', value: 1}
          - {labels: '{alertname="LeftfoldBuildRefused", job="bank"}', value: 1}
          - {labels: '{alertname="LeftfoldBackupFailing", job="bank", instance="1"}', value: 1}
          - {labels: '{alertname="LeftfoldBackupOverdue", job="bank"}', value: 1}
          - {labels: '{alertname="LeftfoldBackupsOfAnotherHistory", job="bank"}', value: 1}
          - {labels: '{alertname="LeftfoldForgettingOverdue", job="bank", instance="1"}', value: 1}
          - {labels: '{alertname="LeftfoldDiskNearlyFull", job="bank", instance="1"}', value: 1}
          - {labels: '{alertname="LeftfoldNoMemoryToDouble", job="bank", instance="1"}', value: 1}
          - {labels: '{alertname="LeftfoldNoMemoryToDouble", job="bank", instance="3"}', value: 1}
          - {labels: '{alertname="LeftfoldMemoryNearlyFull", job="bank", instance="1"}', value: 1}
          - {labels: '{alertname="LeftfoldHandlersStalled", job="bank", instance="3"}', value: 1}
          - {labels: '{alertname="LeftfoldCommandsRefused", job="bank", instance="1"}', value: 1}
          - {labels: '{alertname="LeftfoldDiskSlow", job="bank", instance="1"}', value: 1}
          - {labels: '{alertname="LeftfoldReplicaBehind", job="bank", instance="3"}', value: 1}
          - {labels: '{alertname="LeftfoldHandlersBusy", job="bank", instance="1"}', value: 1}
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing", alertname="LeftfoldStartsAgainAndAgain"})
        eval_time: 4m
        exp_samples:
          - {labels: '{alertname="LeftfoldStartsAgainAndAgain", instance="3"}', value: 1}
  - name: silence and elections fire, but a rolling restart and a removed member do not
    interval: 30s
    input_series:
      - {series: 'leftfold_up{job="one dead", instance="1"}', values: "1x40"}
      - {series: 'leftfold_up{job="one dead", instance="2"}', values: "1x10 stale"}
      - {series: 'up{job="one dead", instance="2"}', values: "1x10 0x30"}
      - {series: 'leftfold_up{job="all dead", instance="1"}', values: "1x10 stale"}
      - {series: 'leftfold_member_linked{job="cut off", instance="1", member="3"}', values: "1x10 0x30"}
      - {series: 'leftfold_consensus_term{job="unsteady", instance="1"}', values: "1+1x40"}
      - {series: 'leftfold_consensus_term{job="restarted", instance="1"}', values: "0x10 50x10 50+1x4 54x20"}
      - {series: 'leftfold_member_linked{job="restarted", instance="1", member="3"}', values: "1x34 0 0 1x5"}
      - {series: 'leftfold_up{job="removed", instance="1"}', values: "1x40"}
      - {series: 'leftfold_up{job="removed", instance="2"}', values: "1x10 stale"}
      - {series: 'leftfold_member_linked{job="removed", instance="1", member="2"}', values: "1x10 0x10 stale"}
      - {series: 'up{job="another program", instance="1"}', values: "0x40"}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 18m
        exp_samples:
          - {labels: '{alertname="LeftfoldMachineSilent", job="one dead"}', value: 1}
          - {labels: '{alertname="LeftfoldClusterSilent", job="all dead"}', value: 1}
          - {labels: '{alertname="LeftfoldMemberUnreachable", job="cut off"}', value: 1}
          - {labels: '{alertname="LeftfoldFrequentElections", job="unsteady"}', value: 1}
  - name: a target that has never answered fires, and so does a handler whose first sample is a failure
    interval: 1m
    input_series:
      - {series: 'leftfold_up{job="bank", instance="1"}', values: "1x40"}
      - {series: 'up{job="bank", instance="2"}', values: "0x40"}
      - {series: 'leftfold_handler_failures_total{job="bank", instance="1", handler="old"}', values: "3x40"}
      - {series: 'leftfold_handler_failures_total{job="bank", instance="1", handler="new"}', values: "_x15 1x25"}
    promql_expr_test:
      - expr: count by (alertname, handler) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples: &only_silent
          - {labels: '{alertname="LeftfoldMachineSilent"}', value: 1}
      - expr: count by (alertname, handler) (ALERTS{alertstate="firing"})
        eval_time: 16m
        exp_samples:
          - {labels: '{alertname="LeftfoldMachineSilent"}', value: 1}
          - {labels: '{alertname="LeftfoldHandlerFailing", handler="new"}', value: 1}
      - expr: count by (alertname, handler) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: *only_silent
  - name: it fires if no target has ever answered
    interval: 1m
    input_series:
      - {series: 'up{job="bank", instance="1"}', values: "0x20"}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 12m
        exp_samples:
          - {labels: '{alertname="LeftfoldNoMetrics"}', value: 1}
  - name: backlogs and certificates fire before the loss; a busy cluster and a follower that lags do not
    interval: 1m
    input_series:
      - {series: 'leftfold_up{job="bad", instance="1"}', values: "1x70"}
      - {series: 'leftfold_leads{job="bad", instance="1"}', values: "1x70"}
      - {series: 'leftfold_dropped{job="bad", instance="1"}', values: "0x70"}
      - {series: 'leftfold_dropped_timers{job="bad", instance="1"}', values: "1x70"}
      - {series: 'leftfold_effects_oldest_age_seconds{job="bad", instance="1", effect="Mail"}', values: "0+60x70"}
      - {series: 'leftfold_effects_lease_seconds{job="bad", instance="1", effect="Mail"}', values: "30x70"}
      - {series: 'leftfold_effects_retry_period_seconds{job="bad", instance="1", effect="Mail"}', values: "7200x70"}
      - {series: 'leftfold_effects_rate_limited{job="bad", instance="1", effect="Mail"}', values: "0x70"}
      - {series: 'leftfold_effects_backlog_seconds{job="bad", instance="1", effect="Mail"}', values: "9000x70"}
      - {series: 'leftfold_effects_kept{job="bad", instance="1", effect="Text"}', values: "1x70"}
      - {series: 'leftfold_hold_oldest_age_seconds{job="bad", instance="1", hold="old"}', values: "0+60x70"}
      - {series: 'leftfold_hold_limit_seconds{job="bad", instance="1", hold="old"}', values: "7200x70"}
      - {series: 'leftfold_hold_dropped{job="bad", instance="1", hold="old"}', values: "0x70"}
      - {series: 'leftfold_hold_waiting_bytes{job="bad", instance="1", hold="full"}', values: "0+1x70"}
      - {series: 'leftfold_hold_limit_bytes{job="bad", instance="1", hold="full"}', values: "100x70"}
      - {series: 'leftfold_hold_dropped{job="bad", instance="1", hold="full"}', values: "0x70"}
      - {series: 'leftfold_hold_waiting_bytes{job="bad", instance="1", hold="unlimited"}', values: "0+2x70"}
      - {series: 'leftfold_hold_dropped{job="bad", instance="1", hold="unlimited"}', values: "0x70"}
      - {series: 'leftfold_consensus_memory_limit_bytes{job="bad", instance="1"}', values: "1000x70"}
      - {series: 'leftfold_hold_dropped{job="bad", instance="1", hold="gone"}', values: "1x70"}
      - {series: 'leftfold_dead_letters{job="bad", instance="1", source="orders"}', values: "2x70"}
      - {series: 'leftfold_logic_build_waiting{job="bad", instance="1"}', values: "1x70"}
      - {series: 'leftfold_certificate_left_seconds{job="bad", instance="1", server="web"}', values: "1000000x70"}
      - {series: 'leftfold_certificate_left_seconds{job="bad", instance="1", server="replica"}', values: "0x70"}
      - {series: 'leftfold_gateway_token_file_unusable{job="bad", instance="1"}', values: "1x70"}
      - {series: 'leftfold_gateway_token_file_unusable{job="good", instance="1"}', values: "0x64 1x5"}
      - {series: 'leftfold_up{job="good", instance="1"}', values: "1x70"}
      - {series: 'leftfold_leads{job="good", instance="1"}', values: "1x70"}
      - {series: 'leftfold_leads{job="good", instance="2"}', values: "0x70"}
      - {series: 'leftfold_effects_oldest_age_seconds{job="good", instance="1", effect="Render"}', values: "0+60x70"}
      - {series: 'leftfold_effects_lease_seconds{job="good", instance="1", effect="Render"}', values: "7200x70"}
      - {series: 'leftfold_effects_oldest_age_seconds{job="good", instance="2", effect="Mail"}', values: "0+60x70"}
      - {series: 'leftfold_effects_lease_seconds{job="good", instance="2", effect="Mail"}', values: "30x70"}
      - {series: 'leftfold_effects_oldest_age_seconds{job="good", instance="1", effect="Text"}', values: "0+60x70"}
      - {series: 'leftfold_effects_lease_seconds{job="good", instance="1", effect="Text"}', values: "30x70"}
      - {series: 'leftfold_effects_retry_period_seconds{job="good", instance="1", effect="Text"}', values: "86400x70"}
      - {series: 'leftfold_effects_rate_limited{job="good", instance="1", effect="Text"}', values: "1x70"}
      - {series: 'leftfold_effects_backlog_seconds{job="good", instance="1", effect="Text"}', values: "9000x70"}
      - {series: 'leftfold_logic_build_waiting{job="good", instance="1"}', values: "0x40 1x30"}
      - {series: 'leftfold_certificate_left_seconds{job="good", instance="1", server="replica"}', values: "2000000x70"}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 65m
        exp_samples:
          - {labels: '{alertname="LeftfoldItemsDropped", job="bad"}', value: 1}
          - {labels: '{alertname="LeftfoldEffectsWaiting", job="bad"}', value: 1}
          - {labels: '{alertname="LeftfoldEffectsNearDeadline", job="bad"}', value: 1}
          - {labels: '{alertname="LeftfoldEffectsOverRate", job="bad"}', value: 1}
          - {labels: '{alertname="LeftfoldEffectsGivenUp", job="bad"}', value: 1}
          - {labels: '{alertname="LeftfoldExportStalled", job="bad"}', value: 1}
          - {labels: '{alertname="LeftfoldHoldNearLimit", job="bad"}', value: 3}
          - {labels: '{alertname="LeftfoldHoldDropped", job="bad"}', value: 1}
          - {labels: '{alertname="LeftfoldDeadLetters", job="bad"}', value: 1}
          - {labels: '{alertname="LeftfoldBuildWaiting", job="bad"}', value: 1}
          - {labels: '{alertname="LeftfoldCertificateExpiring", job="bad"}', value: 2}
          - {labels: '{alertname="LeftfoldCertificateNearlyExpired", job="bad"}', value: 1}
          - {labels: '{alertname="LeftfoldTokenFileUnusable", job="bad"}', value: 1}
  - name: stale tables and a mirror's problem fire; a dead standby does not make the tables stale
    interval: 1m
    input_series:
      - {series: 'leftfold_up{job="bad", instance="1"}', values: "1x10"}
      - {series: 'leftfold_leads{job="bad", instance="1"}', values: "1x10"}
      - {series: 'leftfold_mirror_lag_seconds{job="bad", instance="1", target="db"}', values: "0+60x10"}
      - {series: 'leftfold_mirror_problem{job="bad", instance="1", target="db"}', values: "1x10"}
      - {series: 'leftfold_mirror_lag_seconds{job="good", instance="1", target="db"}', values: "1x10"}
      - {series: 'leftfold_mirror_lag_seconds{job="good", instance="2", target="db"}', values: "0+60x10"}
      - {series: 'leftfold_mirror_problem{job="good", instance="1", target="db"}', values: "0x7 1x3"}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - {labels: '{alertname="LeftfoldMirrorStale", job="bad"}', value: 1}
          - {labels: '{alertname="LeftfoldMirrorProblem", job="bad"}', value: 1}
  - name: a quiet cluster's failing servers and stopped followers fire; a restart or a restore does not
    interval: 30s
    input_series:
      - {series: 'leftfold_up{job="bad", instance="1"}', values: "1x40"}
      - {series: 'leftfold_up{job="bad", instance="2"}', values: "1x40"}
      - {series: 'leftfold_ready{job="bad", instance="1"}', values: "1x40"}
      - {series: 'leftfold_server_up{job="bad", instance="1", server="web"}', values: "1x10 0x30"}
      - {series: 'leftfold_server_up{job="bad", instance="1", server="fix"}', values: "0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1"}
      - {series: 'leftfold_consensus_commit_index{job="bad", instance="1"}', values: "100+1x40"}
      - {series: 'leftfold_logic_applied_index{job="bad", instance="1"}', values: "99+1x40"}
      - {series: 'leftfold_logic_applied_index{job="bad", instance="2"}', values: "100x40"}
      - {series: 'leftfold_consensus_disk_stalled{job="bad", instance="2"}', values: "1x40"}
      - {series: 'leftfold_up{job="good", instance="1"}', values: "1x40"}
      - {series: 'leftfold_ready{job="good", instance="1"}', values: "0x10 1x30"}
      - {series: 'leftfold_server_up{job="good", instance="1", server="web"}', values: "_x11 0 0 1x8 0 0 1x17"}
      - {series: 'leftfold_consensus_commit_index{job="good", instance="1"}', values: "900x10 100x30"}
      - {series: 'leftfold_logic_applied_index{job="good", instance="1"}', values: "900x10 100x30"}
      - {series: 'leftfold_consensus_disk_stalled{job="good", instance="1"}', values: "0x10 1 0x29"}
    promql_expr_test:
      - expr: count by (alertname, job, instance) (max_over_time(ALERTS{alertstate="firing"}[15m]))
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="LeftfoldServerDown", job="bad", instance="1"}', value: 2}
          - {labels: '{alertname="LeftfoldReplicaBehind", job="bad", instance="2"}', value: 1}
          - {labels: '{alertname="LeftfoldDiskStalled", job="bad", instance="2"}', value: 1}
  - name: a leader whose metrics are missing is still a leader, if all the others follow it
    interval: 30s
    input_series:
      - {series: 'leftfold_leads{job="unseen", instance="1"}', values: "0x4"}
      - {series: 'leftfold_ready{job="unseen", instance="1"}', values: "1x4"}
      - {series: 'leftfold_leader_known{job="unseen", instance="1"}', values: "1x4"}
      - {series: 'leftfold_leads{job="lost", instance="1"}', values: "0x4"}
      - {series: 'leftfold_ready{job="lost", instance="1"}', values: "1x4"}
      - {series: 'leftfold_leader_known{job="lost", instance="1"}', values: "0x4"}
      - {series: 'leftfold_ready{job="lost", instance="frozen"}', values: "1x4"}
      - {series: 'leftfold_leader_known{job="lost", instance="frozen"}', values: "1x4"}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples:
          - {labels: '{alertname="LeftfoldNoLeader", job="lost"}', value: 1}
  - name: a release and its rollback are no crash loop, but a third start is
    interval: 1m
    input_series:
      - {series: 'leftfold_starts_total{job="bank", instance="1"}', values: "1x20 2 2 3x10"}
      - {series: 'leftfold_starts_total{job="bank", instance="2"}', values: "1x20 2 3 4 stale"}
      - {series: 'leftfold_starts_total{job="bank", instance="new"}', values: "_x22 1 2 3"}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="LeftfoldStartsAgainAndAgain", alertstate="firing"})
        eval_time: 24m30s
        exp_samples:
          - {labels: '{instance="2"}', value: 1}
  - name: a failover neither delays nor ends the report of an overload
    interval: 30s
    input_series:
      - {series: 'leftfold_up{job="peak", instance="1"}', values: "1 1 0x2"}
      - {series: 'leftfold_consensus_overloaded_s{job="peak", instance="1"}', values: "0 30x3"}
      - {series: 'leftfold_up{job="peak", instance="2"}', values: "1x4"}
      - {series: 'leftfold_consensus_overloaded_s{job="peak", instance="2"}', values: "0 0 25 55 0"}
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="LeftfoldOverloaded", alertstate="firing"})
        eval_time: 1m
        exp_samples:
          - {labels: '{instance="2"}', value: 1}
      - expr: ALERTS{alertname="LeftfoldOverloaded"}
        eval_time: 2m
        exp_samples: []
  - name: a lasting overload is reported within two minutes, unlike short bursts or a dead leader's last value
    interval: 30s
    input_series:
      - {series: 'leftfold_up{job="peak", instance="1"}', values: "1x4"}
      - {series: 'leftfold_consensus_overloaded_s{job="peak", instance="1"}', values: "0+30x4"}
      - {series: 'leftfold_up{job="bursts", instance="1"}', values: "1x4"}
      - {series: 'leftfold_consensus_overloaded_s{job="bursts", instance="1"}', values: "5x4"}
      - {series: 'leftfold_up{job="dead", instance="1"}', values: "0x4"}
      - {series: 'leftfold_consensus_overloaded_s{job="dead", instance="1"}', values: "90x4"}
    promql_expr_test:
      - expr: count by (alertname, job) (ALERTS{alertname="LeftfoldOverloaded", alertstate="firing"})
        eval_time: 90s
        exp_samples:
          - {labels: '{alertname="LeftfoldOverloaded", job="peak"}', value: 1}
  - name: a server that always runs or waits for a core is saturated, unlike one that has only started
    interval: 1m
    input_series:
      - {series: 'leftfold_cpu_seconds_total{job="shop", instance="1", process="web-1"}', values: "0+57x15"}
      - {series: 'leftfold_core_wait_seconds_total{job="shop", instance="1", process="web-1"}', values: "0x15"}
      - {series: 'leftfold_cpu_seconds_total{job="shop", instance="1", process="web-2"}', values: "0+30x7 2+30x7"}
      - {series: 'leftfold_core_wait_seconds_total{job="shop", instance="1", process="web-2"}', values: "0+1x15"}
      - {series: 'leftfold_cpu_seconds_total{job="shop", instance="1", process="fix"}', values: "0+30x15"}
      - {series: 'leftfold_core_wait_seconds_total{job="shop", instance="1", process="fix"}', values: "0+27x15"}
      - {series: 'leftfold_cpu_seconds_total{job="shop", instance="1", process="logic"}', values: "0+60x15"}
      - {series: 'leftfold_core_wait_seconds_total{job="shop", instance="1", process="logic"}', values: "0x15"}
    alert_rule_test:
      - {alertname: LeftfoldServerSaturated, eval_time: 5m, exp_alerts: []}
      - alertname: LeftfoldServerSaturated
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: shop, instance: "1", process: web-1}
            exp_annotations:
              summary: >-
                The server web-1 of 1 is saturated. Run more web processes, with --processes, or add
                cores if it waits for one.
              runbook: docs/reference/alerts.md#leftfoldserversaturated
          - exp_labels: {severity: warning, job: shop, instance: "1", process: fix}
            exp_annotations:
              summary: >-
                The server fix of 1 is saturated. Spread the members over more acceptors, or add
                cores if it waits for one.
              runbook: docs/reference/alerts.md#leftfoldserversaturated
  - name: late timers are reported with their busiest method, unlike a short backlog or a dead leader's last value
    interval: 30s
    input_series:
      - {series: 'leftfold_up{job="game", instance="1"}', values: "1 1 0x6"}
      - {series: 'leftfold_consensus_timers_late_ms{job="game", instance="1"}', values: "0 30000x7"}
      - {series: 'leftfold_up{job="game", instance="2"}', values: "1x8"}
      - {series: 'leftfold_consensus_timers_late_ms{job="game", instance="2"}', values: "0 0 60000 90000 0x4"}
      - {series: 'leftfold_timer_seconds_total{job="game", instance="2", handler="Room.tick"}', values: "0+25x8"}
      - {series: 'leftfold_timer_seconds_total{job="game", instance="2", handler="Room.close"}', values: "900+1x8"}
      - {series: 'leftfold_up{job="bank", instance="1"}', values: "1x8"}
      - {series: 'leftfold_consensus_timers_late_ms{job="bank", instance="1"}', values: "0 0 0 3600000 0x4"}
      - {series: 'leftfold_timer_seconds_total{job="bank", instance="1", handler="Account.pay"}', values: "0+29x8"}
      - {series: 'leftfold_up{job="full", instance="1"}', values: "1x8"}
      - {series: 'leftfold_consensus_timers_late_ms{job="full", instance="1"}', values: "0 10000 10000 10000 0x4"}
    alert_rule_test:
      - alertname: LeftfoldTimersLate
        eval_time: 90s
        exp_alerts:
          - exp_labels: {severity: warning, job: game}
            exp_annotations:
              summary: >-
                The timers of game are 1m 30s late. The busiest is Room.tick. Make timers cheaper or
                fewer, or give catch_up=False to a schedule whose runs may be skipped.
              runbook: docs/reference/alerts.md#leftfoldtimerslate
          - exp_labels: {severity: warning, job: full}
            exp_annotations:
              summary: The timers of full are 10s late.
              runbook: docs/reference/alerts.md#leftfoldtimerslate
      - {alertname: LeftfoldTimersLate, eval_time: 3m, exp_alerts: []}
  - name: requests that keep waiting for timers are reported with the busiest method, unlike late ticks
    interval: 30s
    input_series:
      - {series: 'leftfold_up{job="bank", instance="1"}', values: "1x4"}
      - {series: 'leftfold_consensus_timers_late_ms{job="bank", instance="1"}', values: "10000+10000x4"}
      - {series: 'leftfold_consensus_waiting_for_timers{job="bank", instance="1"}', values: "1x4"}
      - {series: 'leftfold_timer_seconds_total{job="bank", instance="1", handler="Account.pay"}', values: "0+29x4"}
      - {series: 'leftfold_up{job="game", instance="1"}', values: "1x4"}
      - {series: 'leftfold_consensus_timers_late_ms{job="game", instance="1"}', values: "10000+10000x4"}
      - {series: 'leftfold_consensus_waiting_for_timers{job="game", instance="1"}', values: "0x4"}
    alert_rule_test:
      - alertname: LeftfoldRequestsWaitForTimers
        eval_time: 90s
        exp_alerts:
          - exp_labels: {severity: critical, job: bank}
            exp_annotations:
              summary: The requests of bank wait for timers that are 40s late. The busiest is Account.pay.
              runbook: docs/reference/alerts.md#leftfoldrequestswaitfortimers
  - name: a wait for timers that has run out is reported while that lasts, and even if no scrape saw it
    interval: 1m
    input_series:
      - {series: 'leftfold_up{job="lasting", instance="1"}', values: "1x20"}
      - {series: 'leftfold_consensus_timer_wait_expired{job="lasting", instance="1"}', values: "0 1x19"}
      - {series: 'leftfold_consensus_expired_timer_waits_total{job="lasting", instance="1"}', values: "0 1x19"}
      - {series: 'leftfold_up{job="brief", instance="1"}', values: "1x20"}
      - {series: 'leftfold_consensus_timer_wait_expired{job="brief", instance="1"}', values: "0x20"}
      - {series: 'leftfold_consensus_expired_timer_waits_total{job="brief", instance="1"}', values: "0 1x19"}
      - {series: 'leftfold_up{job="dead", instance="1"}', values: "0x20"}
      - {series: 'leftfold_consensus_timer_wait_expired{job="dead", instance="1"}', values: "1x20"}
      - {series: 'leftfold_consensus_expired_timer_waits_total{job="dead", instance="1"}', values: "1x20"}
    promql_expr_test:
      - expr: count by (job) (ALERTS{alertname="LeftfoldTimerWaitExpired", alertstate="firing"})
        eval_time: 2m
        exp_samples:
          - {labels: '{job="lasting"}', value: 1}
          - {labels: '{job="brief"}', value: 1}
      - expr: count by (job) (ALERTS{alertname="LeftfoldTimerWaitExpired", alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{job="lasting"}', value: 1}
