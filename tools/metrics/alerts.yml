# Alert rules for Prometheus: each names the heading in docs/reference/alerts.md that says what to do.
#
# They expect one job for each cluster, whose targets are its replicas (`leftfold metrics`, port 9464).
groups:
  - name: leftfold
    rules:
      - alert: LeftfoldDown
        expr: leftfold_up == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The replica at {{ $labels.instance }} is not running."
          runbook: docs/reference/alerts.md#leftfolddown
      # Metrics die with their machine, so the next two look for jobs that had some within a day.
      - alert: LeftfoldMachineSilent
        expr: up == 0 and on (job) last_over_time(leftfold_up[1d])
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The metrics at {{ $labels.instance }} do not answer."
          runbook: docs/reference/alerts.md#leftfoldmachinesilent
      - alert: LeftfoldClusterSilent
        expr: count by (job) (last_over_time(leftfold_up[1d])) unless on (job) leftfold_up
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No replica of {{ $labels.job }} reports metrics any more."
          runbook: docs/reference/alerts.md#leftfoldclustersilent
      - alert: LeftfoldNoMetrics
        expr: absent_over_time(leftfold_up[1d])
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "Prometheus has leftfold's rules, but no metrics from any replica."
          runbook: docs/reference/alerts.md#leftfoldnometrics
      - alert: LeftfoldMemberUnreachable
        expr: count by (job, member) (leftfold_member_linked == 0)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} replicas of {{ $labels.job }} cannot reach replica {{ $labels.member }}."
          runbook: docs/reference/alerts.md#leftfoldmemberunreachable
      - alert: LeftfoldFrequentElections
        expr: delta(max by (job) (leftfold_consensus_term > 0)[15m:1m]) > 8
        labels: {severity: warning}
        annotations:
          summary: "The cluster {{ $labels.job }} has had more than eight elections in 15 minutes."
          runbook: docs/reference/alerts.md#leftfoldfrequentelections
      - alert: LeftfoldNotReady
        expr: leftfold_up == 1 and leftfold_ready == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The replica at {{ $labels.instance }} is running, but has not served clients for 10 minutes."
          runbook: docs/reference/alerts.md#leftfoldnotready
      # If all the others follow a leader, only its metrics are missing.
      - alert: LeftfoldNoLeader
        expr: >-
          max by (job) (leftfold_leads) == 0
          unless min by (job) (leftfold_leader_known and leftfold_ready == 1) == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "The cluster {{ $labels.job }} has no leader and accepts no commands."
          runbook: docs/reference/alerts.md#leftfoldnoleader
      # `increase` extrapolates, and would count two starts as a little more than two.
      - alert: LeftfoldStartsAgainAndAgain
        expr: last_over_time(leftfold_starts_total[15m]) - min_over_time(leftfold_starts_total[15m]) > 2
        labels: {severity: warning}
        annotations:
          summary: "The processes of {{ $labels.instance }} were started more than twice in 15 minutes."
          runbook: docs/reference/alerts.md#leftfoldstartsagainandagain
      # The average also catches a server that listens briefly between its crashes.
      - alert: LeftfoldServerDown
        expr: avg_over_time(leftfold_server_up[4m]) < 0.5 and on (job, instance) leftfold_ready == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The {{ $labels.server }} server of {{ $labels.instance }} does not start, or keeps exiting."
          runbook: docs/reference/alerts.md#leftfoldserverdown
      # A server has one thread, so it is at its limit if it nearly always runs or waits for a core.
      - alert: LeftfoldServerSaturated
        expr: >-
          rate(leftfold_cpu_seconds_total{process=~"web-.*|fix"}[5m])
          + rate(leftfold_core_wait_seconds_total[5m]) > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            The server {{ $labels.process }} of {{ $labels.instance }} is saturated.
            {{ if eq $labels.process "fix" }}Spread the members over more acceptors{{ else }}Run more
            web processes, with --processes{{ end }}, or add cores if it waits for one.
          runbook: docs/reference/alerts.md#leftfoldserversaturated
      # A release's new handler may fail before its first scrape, which `increase` would miss.
      - alert: LeftfoldHandlerFailing
        expr: >-
          max by (job, handler) (
            increase(leftfold_handler_failures_total[10m]) > 0
            or (
              leftfold_handler_failures_total > 0
              unless leftfold_handler_failures_total offset 10m
              and on (job, instance) leftfold_up offset 10m
            )
          )
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.handler }} of {{ $labels.job }} has failed in the last 10 minutes."
          runbook: docs/reference/alerts.md#leftfoldhandlerfailing
      - alert: LeftfoldTimersParked
        expr: max by (job) (leftfold_parked and leftfold_up == 1) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} timers or results of {{ $labels.job }} have failed, and are waiting for a retry."
          runbook: docs/reference/alerts.md#leftfoldtimersparked
      # The busiest method is no label, since a change of labels would restart the `for`.
      - alert: LeftfoldTimersLate
        expr: max by (job) (leftfold_consensus_timers_late_ms and leftfold_up == 1) / 1000 > 5
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: >-
            The timers of {{ $labels.job }} are {{ $value | humanizeDuration }} late.
            {{- with printf "topk(1, rate(leftfold_timer_seconds_total{job=%q}[2m]) > 0)" $labels.job | query }}
            The busiest is {{ . | first | label "handler" }}. Make timers cheaper or fewer, or give
            catch_up=False to a schedule whose runs may be skipped.{{ end }}
          runbook: docs/reference/alerts.md#leftfoldtimerslate
      - alert: LeftfoldRequestsWaitForTimers
        expr: >-
          max by (job) (
            leftfold_consensus_timers_late_ms and leftfold_consensus_waiting_for_timers == 1 and leftfold_up == 1
          ) / 1000 > 5
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            The requests of {{ $labels.job }} wait for timers that are {{ $value | humanizeDuration }} late.
            {{- with printf "topk(1, rate(leftfold_timer_seconds_total{job=%q}[2m]) > 0)" $labels.job | query }}
            The busiest is {{ . | first | label "handler" }}.{{ end }}
          runbook: docs/reference/alerts.md#leftfoldrequestswaitfortimers
      # The counter catches a backlog that has ended between two scrapes.
      - alert: LeftfoldTimerWaitExpired
        expr: >-
          max by (job) (
            leftfold_consensus_timer_wait_expired == 1 and leftfold_up == 1
            or increase(leftfold_consensus_expired_timer_waits_total[10m]) > 0
          )
        labels: {severity: critical}
        annotations:
          summary: "The wait_for_timers_s of {{ $labels.job }} has run out, so requests have overtaken late timers."
          runbook: docs/reference/alerts.md#leftfoldtimerwaitexpired
      # The backlogs are the leader's: a follower that lags still has items that are gone.
      - alert: LeftfoldItemsDropped
        expr: >-
          max by (job) (leftfold_dropped + leftfold_dropped_timers > 0 and leftfold_leads == 1)
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} timers or results of {{ $labels.job }} were rejected by their methods, and can be retried."
          runbook: docs/reference/alerts.md#leftfolditemsdropped
      - alert: LeftfoldRestoreUnanswered
        expr: max by (job) (leftfold_restore_unanswered) > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }} was restored, and runs no effect: run `leftfold restored replacement` or `leftfold restored copy`."
          runbook: docs/reference/alerts.md#leftfoldrestoreunanswered
      - alert: LeftfoldEffectsWaiting
        expr: >-
          max by (job, effect) (
            leftfold_effects_oldest_age_seconds - leftfold_effects_lease_seconds > 600
            unless leftfold_effects_rate_limited == 1
            and on (job, instance) leftfold_leads == 1
          )
        labels: {severity: warning}
        annotations:
          summary: "An effect {{ $labels.effect }} of {{ $labels.job }} has had no result for over 10 minutes."
          runbook: docs/reference/alerts.md#leftfoldeffectswaiting
      - alert: LeftfoldEffectsNearDeadline
        expr: >-
          max by (job, effect) (
            leftfold_effects_oldest_age_seconds / leftfold_effects_retry_period_seconds > 0.5
            and leftfold_effects_oldest_age_seconds > 10
            and on (job, instance) leftfold_leads == 1
          )
        labels: {severity: critical}
        annotations:
          summary: "An effect {{ $labels.effect }} of {{ $labels.job }} has used {{ $value | humanizePercentage }} of the time until it is given up."
          runbook: docs/reference/alerts.md#leftfoldeffectsneardeadline
      - alert: LeftfoldEffectsOverRate
        expr: >-
          max by (job, effect) (
            leftfold_effects_backlog_seconds > leftfold_effects_retry_period_seconds
            and on (job, instance) leftfold_leads == 1
          )
        labels: {severity: critical}
        annotations:
          summary: "More effects {{ $labels.effect }} of {{ $labels.job }} are waiting than their rate can start before they are given up."
          runbook: docs/reference/alerts.md#leftfoldeffectsoverrate
      - alert: LeftfoldEffectsGivenUp
        expr: >-
          max by (job, effect) (leftfold_effects_kept > 0 and on (job, instance) leftfold_leads == 1)
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} effects {{ $labels.effect }} of {{ $labels.job }} were given up, and the app does not know."
          runbook: docs/reference/alerts.md#leftfoldeffectsgivenup
      - alert: LeftfoldExportStalled
        expr: >-
          max by (job, hold) (
            leftfold_hold_oldest_age_seconds > 3600 and leftfold_hold_dropped == 0
            and on (job, instance) leftfold_leads == 1
          )
        labels: {severity: warning}
        annotations:
          summary: "An event of {{ $labels.job }} has waited {{ $value | humanizeDuration }} for the exporter {{ $labels.hold }}."
          runbook: docs/reference/alerts.md#leftfoldexportstalled
      - alert: LeftfoldHoldNearLimit
        expr: >-
          max by (job, hold) (
            (
              leftfold_hold_waiting_bytes / leftfold_hold_limit_bytes > 0.5
              or leftfold_hold_oldest_age_seconds / leftfold_hold_limit_seconds > 0.5
              or leftfold_hold_waiting_bytes / on (job, instance) group_left leftfold_consensus_memory_limit_bytes > 0.1
            )
            and leftfold_hold_dropped == 0
            and on (job, instance) leftfold_leads == 1
          )
        labels: {severity: critical}
        annotations:
          summary: "The hold {{ $labels.hold }} of {{ $labels.job }} has used {{ $value | humanizePercentage }} of its limit, or of memory."
          runbook: docs/reference/alerts.md#leftfoldholdnearlimit
      - alert: LeftfoldHoldDropped
        expr: >-
          max by (job, hold) (leftfold_hold_dropped > 0 and on (job, instance) leftfold_leads == 1)
        labels: {severity: critical}
        annotations:
          summary: "The hold {{ $labels.hold }} of {{ $labels.job }} was dropped, so its export may lose events."
          runbook: docs/reference/alerts.md#leftfoldholddropped
      - alert: LeftfoldDeadLetters
        expr: >-
          max by (job, source) (leftfold_dead_letters > 0 and on (job, instance) leftfold_leads == 1)
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} messages that {{ $labels.job }} has imported from {{ $labels.source }} are waiting for a retry."
          runbook: docs/reference/alerts.md#leftfolddeadletters
      - alert: LeftfoldMirrorStale
        expr: min by (job, target) (leftfold_mirror_lag_seconds) > 60
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The tables of {{ $labels.job }} in {{ $labels.target }} are {{ $value | humanizeDuration }} behind."
          runbook: docs/reference/alerts.md#leftfoldmirrorstale
      - alert: LeftfoldMirrorProblem
        expr: leftfold_mirror_problem > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The mirror of {{ $labels.instance }} to {{ $labels.target }} has a problem: see `leftfold status`."
          runbook: docs/reference/alerts.md#leftfoldmirrorproblem
      - alert: LeftfoldJobFailed
        expr: max by (job) (leftfold_logic_jobs_with_failures and leftfold_up == 1) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} jobs of {{ $labels.job }} have failures, and are waiting for a retry."
          runbook: docs/reference/alerts.md#leftfoldjobfailed
      - alert: LeftfoldJobUnfinished
        expr: max by (job) ((leftfold_logic_job_debts - leftfold_logic_jobs_with_failures) and leftfold_up == 1) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} jobs of {{ $labels.job }} have missed actors, and must be finished or discarded."
          runbook: docs/reference/alerts.md#leftfoldjobunfinished
      - alert: LeftfoldActorsQuarantined
        expr: leftfold_logic_quarantined > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} actors of {{ $labels.instance }} refuse commands, because the replicas disagreed about them."
          runbook: docs/reference/alerts.md#leftfoldactorsquarantined
      - alert: LeftfoldInvariantBroken
        expr: leftfold_logic_broken_invariants > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} invariants of the app did not hold in the last snapshot of {{ $labels.instance }}."
          runbook: docs/reference/alerts.md#leftfoldinvariantbroken
      - alert: LeftfoldInvariantUnchecked
        expr: leftfold_logic_unchecked_invariants > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} could not check {{ $value }} invariants of the app."
          runbook: docs/reference/alerts.md#leftfoldinvariantunchecked
      - alert: LeftfoldLimitHalfUsed
        expr: max by (job) (leftfold_logic_limits_half_used > 0 or leftfold_gateway_limits_half_used > 0)
        labels: {severity: warning}
        annotations:
          summary: "The app of {{ $labels.job }} has used more than half of a limit."
          runbook: docs/reference/alerts.md#leftfoldlimithalfused
      - alert: LeftfoldBuildRefused
        expr: max by (job) (leftfold_logic_build_refused) > 0
        labels: {severity: warning}
        annotations:
          summary: "The cluster {{ $labels.job }} still runs its old code, because the new build was refused or aborted."
          runbook: docs/reference/alerts.md#leftfoldbuildrefused
      - alert: LeftfoldBuildWaiting
        expr: max by (job) (leftfold_logic_build_waiting and leftfold_up == 1) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "For an hour, a replica of {{ $labels.job }} has offered a build that is not active."
          runbook: docs/reference/alerts.md#leftfoldbuildwaiting
      - alert: LeftfoldCertificateExpiring
        expr: leftfold_certificate_left_seconds < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.server }} certificate of {{ $labels.instance }} has {{ $value | humanizeDuration }} left."
          runbook: docs/reference/alerts.md#leftfoldcertificateexpiring
      - alert: LeftfoldCertificateNearlyExpired
        expr: leftfold_certificate_left_seconds < 2 * 86400
        labels: {severity: critical}
        annotations:
          summary: "The {{ $labels.server }} certificate of {{ $labels.instance }} has {{ $value | humanizeDuration }} left."
          runbook: docs/reference/alerts.md#leftfoldcertificatenearlyexpired
      - alert: LeftfoldTokenFileUnusable
        expr: leftfold_gateway_token_file_unusable == 1 and leftfold_up == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot use its token file, and still accepts the previous tokens."
          runbook: docs/reference/alerts.md#leftfoldtokenfileunusable
      - alert: LeftfoldBackupFailing
        expr: leftfold_backup_failures > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The last {{ $value }} backups of {{ $labels.instance }} have failed."
          runbook: docs/reference/alerts.md#leftfoldbackupfailing
      - alert: LeftfoldBackupOverdue
        expr: min by (job) (leftfold_backup_age_seconds / leftfold_backup_interval_seconds) > 2.5
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The cluster {{ $labels.job }} has had no good backup for {{ $value | humanize }} intervals."
          runbook: docs/reference/alerts.md#leftfoldbackupoverdue
      - alert: LeftfoldBackupsOfAnotherHistory
        expr: max by (job) (leftfold_backups_of_other_histories) > 0
        labels: {severity: critical}
        annotations:
          summary: "The cluster {{ $labels.job }} may have started empty: {{ $value }} of its backups are of another history."
          runbook: docs/reference/alerts.md#leftfoldbackupsofanotherhistory
      - alert: LeftfoldForgettingOverdue
        expr: leftfold_oldest_copy_age_seconds > leftfold_oldest_copy_limit_seconds
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has deleted data that should be gone, held back by: {{ $labels.kept_by }}."
          runbook: docs/reference/alerts.md#leftfoldforgettingoverdue
      - alert: LeftfoldDiskNearlyFull
        expr: leftfold_disk_free_bytes / leftfold_disk_size_bytes < 0.15
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the disk of {{ $labels.instance }} is free."
          runbook: docs/reference/alerts.md#leftfolddisknearlyfull
      - alert: LeftfoldNoMemoryToDouble
        expr: >-
          leftfold_consensus_memory_in_use_bytes + leftfold_consensus_memory_state_bytes > leftfold_consensus_memory_limit_bytes
          and leftfold_up == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} may have too little memory for a snapshot or an upgrade."
          runbook: docs/reference/alerts.md#leftfoldnomemorytodouble
      - alert: LeftfoldMemoryNearlyFull
        expr: leftfold_consensus_memory_in_use_bytes / leftfold_consensus_memory_limit_bytes > 0.8 and leftfold_up == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its memory."
          runbook: docs/reference/alerts.md#leftfoldmemorynearlyfull
      - alert: LeftfoldCommandsRefused
        expr: rate(leftfold_consensus_refused_total[5m]) > 0 and leftfold_leads == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The leader {{ $labels.instance }} refuses commands."
          runbook: docs/reference/alerts.md#leftfoldcommandsrefused
      - alert: LeftfoldDiskSlow
        expr: histogram_quantile(0.99, rate(leftfold_journal_fsync_seconds_bucket[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The p99 sync latency is {{ $value | humanizeDuration }} on {{ $labels.instance }}."
          runbook: docs/reference/alerts.md#leftfolddiskslow
      - alert: LeftfoldDiskStalled
        expr: leftfold_consensus_disk_stalled == 1 and leftfold_up == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} has stopped storing the log."
          runbook: docs/reference/alerts.md#leftfolddiskstalled
      # In a quiet cluster, a replica that has stopped would take days to lack 10,000 entries.
      - alert: LeftfoldReplicaBehind
        expr: >-
          (
            max by (job) (leftfold_consensus_commit_index) - on (job) group_right () leftfold_logic_applied_index > 10000
            or max by (job) (leftfold_consensus_commit_index offset 2m) - on (job) group_right () leftfold_logic_applied_index > 0
          )
          and leftfold_up == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is {{ $value }} entries behind the others."
          runbook: docs/reference/alerts.md#leftfoldreplicabehind
      - alert: LeftfoldHandlersStalled
        expr: leftfold_consensus_logic_stalled == 1 and leftfold_up == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The handlers of {{ $labels.instance }} make no progress."
          runbook: docs/reference/alerts.md#leftfoldhandlersstalled
      - alert: LeftfoldHandlersBusy
        expr: sum by (job, instance) (rate(leftfold_logic_busy_seconds_total[5m])) > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The handlers of {{ $labels.instance }} take {{ $value | humanizePercentage }} of their one thread."
          runbook: docs/reference/alerts.md#leftfoldhandlersbusy
      # The gauge is itself a duration, so the rule needs no `for`.
      # A new leader counts from zero, so the times of the last minute's leaders are added up.
      - alert: LeftfoldOverloaded
        expr: >-
          leftfold_consensus_overloaded_s > 0 and leftfold_up == 1 and on (job)
          sum by (job) (max_over_time((leftfold_consensus_overloaded_s and leftfold_up == 1)[1m:5s])) >= 45
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has had more requests than it can serve for {{ $value | humanizeDuration }}."
          runbook: docs/reference/alerts.md#leftfoldoverloaded
