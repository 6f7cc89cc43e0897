# Alert rules for a venue and for drop-copy ingesters. Adjust the thresholds to yours, and check the result with
#   promtool test rules alerts.test.yml alerts-daily.test.yml
# Every monitor of a cluster exports the whole venue, so the rules combine instances with max or min, never with sum.
groups:
  - name: ordinal
    rules:
      # A target that answers need not be a monitor, and a job without targets has no `up`.
      # If a target dies while Prometheus is stopped, its series last five more minutes, so `up` must confirm them.
      - alert: OrdinalMonitorDown
        expr: |
          max by (job) (up{job=~"ordinal.*"}) unless on (job) (ordinal_health and on (job, instance) up == 1)
          or label_replace(absent(up{job=~"ordinal.*"}), "job", "ordinal", "", "")
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "No monitor of {{ $labels.job }} can be scraped."
          runbook: docs/venue/monitoring.md#ordinalmonitordown

      - alert: OrdinalMonitorMissing
        expr: (up{job=~"ordinal.*"} unless on (job, instance) ordinal_health) and on (job) ordinal_health
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The monitor at {{ $labels.instance }} cannot be scraped."
          runbook: docs/venue/monitoring.md#ordinalmonitormissing

      # The causes are in the summary, not in labels, so that a cause that keeps changing does not restart the wait.
      # They have the order of `ordinal status`.
      - alert: OrdinalFailed
        expr: min by (job) (ordinal_health{status="failed"}) == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $ranks := printf "ordinal_problem_rank{job=%q}" $labels.job -}}
            {{ $causes := printf "count_values by (check, code) ('rank', min by (check, code) (%s))" $ranks | query -}}
            The health of {{ $labels.job }} is failed
            {{- range $index, $cause := $causes | sortByLabel "code" | sortByLabel "check" | sortByLabel "rank" }}
            {{- if $index }},{{ else }}:{{ end }} {{ $cause.Labels.check }} reports {{ $cause.Labels.code }}
            {{- end }}.
          runbook: docs/venue/monitoring.md#ordinalfailed

      # Exists while OrdinalFailed fires for a cause that stops trading, and for a minute afterwards. It mutes the alerts
      # that such an outage would cause. A shorter outage mutes nothing, or repeated ones would never raise any alert.
      - record: job:ordinal_trading_stopped
        expr: |
          max by (job) (max_over_time(ALERTS{alertname="OrdinalFailed", alertstate="firing"}[1m]))
          and min by (job) (min_over_time(ordinal_problem_rank[1m])) == 1

      # One alert for each cause, except the three that have alerts of their own.
      # With last_over_time, neither a fault that comes and goes nor a restart of the monitor restarts the wait.
      # A monitor that is cut off from its cluster blames the other nodes, so it counts only if all are cut off.
      - alert: OrdinalProblem
        expr: |
          max by (job, check, code) (
            (
              ordinal_problem{code!~"SAFE_MODE|STORE_FAULT|BAND_BLOCKS_TRADING"}
              or last_over_time(ordinal_problem{code!~"SAFE_MODE|STORE_FAULT|BAND_BLOCKS_TRADING"}[30s])
            )
            unless on (job, instance) (
              ordinal_check{check="command", condition="connected"} == 0
              and on (job) ordinal_check{check="command", condition="connected"} == 1
            )
          )
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "In {{ $labels.job }}, {{ $labels.check }} reports {{ $labels.code }}."
          runbook: docs/venue/monitoring.md#ordinalproblem

      # The net under the alerts that name a cause.
      - alert: OrdinalDegraded
        expr: |
          max by (job) (ordinal_health{status!="ok"}) == 1
          unless on (job)
          ALERTS{alertname=~"Ordinal(Failed|Problem|SafeMode|ServerStoreFault|BandBlocksTrading)", alertstate="firing"}
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "The health of {{ $labels.job }} is degraded."
          runbook: docs/venue/monitoring.md#ordinaldegraded

      - alert: OrdinalOutputDiffers
        expr: |
          max by (job) (ordinal_replica_differences_total) > 0
          or max by (job) (ordinal_replica_states_differ) > 0
          or max by (job) (ordinal_audit_difference) > 0
        labels: {severity: critical}
        annotations:
          summary: "Replicas or the audit of {{ $labels.job }} disagree."
          runbook: docs/venue/monitoring.md#ordinaloutputdiffers

      - alert: OrdinalProcessRestarting
        expr: |
          max by (job, process) (
            last_over_time(ordinal_process_crashes_total[15m]) - min_over_time(ordinal_process_crashes_total[15m])
          ) >= 3
        labels: {severity: warning}
        annotations:
          summary: "The process {{ $labels.process }}, or a service in it, has crashed three times in 15 minutes."
          runbook: docs/venue/monitoring.md#ordinalprocessrestarting

      - alert: OrdinalDiskFilling
        expr: |
          min by (job, sequencer) (ordinal_log_free_bytes) < 2 * 2^30
          or min by (job, sequencer) (predict_linear(ordinal_log_free_bytes[1h], 4 * 3600)) < 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.sequencer }} has under 2 GiB free, or will be full within 4 hours."
          runbook: docs/venue/monitoring.md#ordinaldiskfilling

      # A time in the future comes from a wrong clock. A venue without any backup has the same 26 hours for its first.
      - alert: OrdinalBackupMissing
        expr: |
          min by (job) (abs(time() - (ordinal_last_backup_time_seconds > 0))) > 26 * 3600
          or (
            max by (job) (ordinal_last_backup_time_seconds) == 0
            and max by (job) (last_over_time(ordinal_last_backup_time_seconds[3d] offset 26h)) == 0
          )
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "No backup of {{ $labels.job }} has been completed for 26 hours."
          runbook: docs/venue/monitoring.md#ordinalbackupmissing

      - alert: OrdinalServerStoreFault
        expr: max by (job, server, fault) (ordinal_server_store_fault) == 1
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "The store of NATS server {{ $labels.server }} is {{ $labels.fault }}."
          runbook: docs/venue/monitoring.md#ordinalserverstorefault

      - alert: OrdinalSlowSync
        expr: max by (job, sequencer) (histogram_quantile(0.99, rate(ordinal_log_sync_seconds_bucket[5m]))) > 0.05
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The 99th percentile of the sync time of {{ $labels.sequencer }} is above 50 ms."
          runbook: docs/venue/monitoring.md#ordinalslowsync

      - alert: OrdinalHighOrderLatency
        expr: |
          max by (job, gateway) (histogram_quantile(0.99, rate(ordinal_order_latency_seconds_bucket[5m]))) > 0.1
          unless on (job) job:ordinal_trading_stopped
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The 99th percentile of the order latency of {{ $labels.gateway }} is above 100 ms."
          runbook: docs/venue/monitoring.md#ordinalhighorderlatency

      - alert: OrdinalManyRejects
        expr: |
          max by (job, code) (
            sum by (job, instance, code) (rate(ordinal_rejects_total{code!~"MARKET_CLOSED|WRONG_PHASE"}[5m]))
          ) > 1
          and
          max by (job, code) (
            sum by (job, instance, code) (rate(ordinal_rejects_total[5m]))
            / on (job, instance) group_left sum by (job, instance) (rate(ordinal_orders_total[5m]))
          ) > 0.2
          unless on (job) job:ordinal_trading_stopped
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.code }} rejects exceed one per second and 20% of the accepted orders."
          runbook: docs/venue/monitoring.md#ordinalmanyrejects

      - alert: OrdinalManyWrongTokens
        expr: max by (job, process) (rate(ordinal_http_wrong_tokens_total[5m])) > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.process }} receives more than 30 wrong tokens a minute."
          runbook: docs/venue/monitoring.md#ordinalmanywrongtokens

      - alert: OrdinalInstrumentHalted
        expr: max by (job, symbol) (ordinal_instrument_status{status="halted"}) == 1
        for: 15m
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.symbol }} has been halted for 15 minutes."
          runbook: docs/venue/monitoring.md#ordinalinstrumenthalted

      # The matchers have already waited for 30 seconds, and ignore a mistyped price.
      - alert: OrdinalBandBlocksTrading
        expr: max by (job, symbol) (ordinal_band_blocked_participants) > 0
        labels: {severity: warning}
        annotations:
          summary: >-
            Nothing trades in {{ $labels.symbol }}, because its price band rejects most orders. If the price has really
            moved, run: ordinal admin instrument halt {{ $labels.symbol }}
            && ordinal admin instrument change {{ $labels.symbol }} --set reference_price=PRICE
            && ordinal admin phase reopening-auction {{ $labels.symbol }} --for 60
          runbook: docs/venue/monitoring.md#ordinalbandblockstrading

      - alert: OrdinalKillSwitchActive
        expr: max by (job, scope) (ordinal_kill_switches) > 0
        labels: {severity: warning}
        annotations:
          summary: "A kill switch with the scope {{ $labels.scope }} is active."
          runbook: docs/venue/monitoring.md#ordinalkillswitchactive

      # One alert for each result, so that a result that has been checked and silenced does not hide the next.
      - alert: OrdinalResultAwaitsPayment
        expr: max by (job, symbol, price) (ordinal_unpaid_result) == 1
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.symbol }} will be paid at {{ $labels.price }}. Check the result, because the payment is final."
          runbook: docs/venue/monitoring.md#ordinalresultawaitspayment

      - alert: OrdinalSafeMode
        expr: max by (job) (ordinal_safe_mode) == 1
        labels: {severity: critical}
        annotations:
          summary: "The venue is in safe mode: nothing trades until the operator leaves it."
          runbook: docs/venue/monitoring.md#ordinalsafemode

      # A scrape without a token has no series by session. The second part then gives one alert without a name.
      # The wait lets a client that has just logged on acknowledge an old backlog.
      # While the age is not measured, the last one counts. Otherwise a restart of the venue would resolve the alert.
      # No client can read while trading has stopped, so the alert does not begin then, but one that has begun continues.
      - alert: OrdinalDropCopyUnread
        expr: |
          (
            (
              max by (job, session) (ordinal_session_drop_copy_unread_seconds)
              or max by (job, session) (last_over_time(ordinal_session_drop_copy_unread_seconds[5m]))
            ) > 60
            or on (job) (
              max by (job) (ordinal_drop_copy_unread_seconds)
              or max by (job) (last_over_time(ordinal_drop_copy_unread_seconds[5m]))
            ) > 60
          )
          unless on (job) (
            job:ordinal_trading_stopped unless on (job) ALERTS{alertname="OrdinalDropCopyUnread", alertstate="firing"}
          )
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ or $labels.session \"A drop copy\" }} has left a report unread for more than a minute."
          runbook: docs/venue/monitoring.md#ordinaldropcopyunread

      # `increase` misses what was counted before a series' first sample, or during a gap. So any count above 0 is new,
      # unless the series had the same count five minutes ago and its gateway has not restarted since.
      - alert: OrdinalReportsRejected
        expr: |
          max by (job, session) (
            increase(ordinal_session_events_total{event="report_rejected"}[5m]) > 0
            or ordinal_session_events_total{event="report_rejected"} > 0 unless (
              ordinal_session_events_total == last_over_time(ordinal_session_events_total{event="report_rejected"}[1d] offset 5m)
              unless on (job, instance, gateway) label_replace(
                ordinal_service_start_time_seconds{service="gateway"}
                != last_over_time(ordinal_service_start_time_seconds{service="gateway"}[1d] offset 5m),
                "gateway", "$1", "process", "(.*)"
              )
            )
          )
          or on (job) max by (job) (
            increase(ordinal_client_events_total{event="report_rejected"}[5m]) > 0
            or ordinal_client_events_total{event="report_rejected"} > 0 unless (
              ordinal_client_events_total == last_over_time(ordinal_client_events_total{event="report_rejected"}[1d] offset 5m)
              unless on (job, instance, gateway) label_replace(
                ordinal_service_start_time_seconds{service="gateway"}
                != last_over_time(ordinal_service_start_time_seconds{service="gateway"}[1d] offset 5m),
                "gateway", "$1", "process", "(.*)"
              )
            )
          )
        labels: {severity: critical}
        annotations:
          summary: "{{ or $labels.session \"A FIX client\" }} has rejected a report, and so may lack a fill."
          runbook: docs/venue/monitoring.md#ordinalreportsrejected

      # Only Logons with valid credentials count, so a stranger cannot raise this alert.
      - alert: OrdinalLogonsRejected
        expr: |
          max by (job, session) (ordinal_session_recent_rejected_logons) >= 3
          or on (job) max by (job) (ordinal_recent_rejected_logons) >= 3
        labels: {severity: critical}
        annotations:
          summary: "The Logons of {{ or $labels.session \"a FIX client\" }} keep being rejected, while its orders can still trade."
          runbook: docs/venue/monitoring.md#ordinallogonsrejected

      # The second part finds what was raised while the ledger service or the monitor was down for longer than 15m.
      - alert: OrdinalClearingAlert
        expr: |
          max by (job, reason) (increase(ordinal_ledger_alerts_total[15m])) > 0
          or max by (job, reason) (ordinal_ledger_alerts_total)
            > max by (job, reason) (last_over_time(ordinal_ledger_alerts_total[1d] offset 15m))
        labels: {severity: warning}
        annotations:
          summary: "The ledger has raised a clearing alert: {{ $labels.reason }}."
          runbook: docs/venue/monitoring.md#ordinalclearingalert

  # A member who runs no venue needs only this group.
  - name: dropcopy
    rules:
      - alert: OrdinalIngesterDown
        expr: |
          (up{job=~"dropcopy.*", demo=""} or max_over_time(up{job=~"dropcopy.*", demo!=""}[1d]) == 1)
          unless on (job, instance) (ordinal_dropcopy_ready and on (job, instance) up == 1)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The drop-copy ingester at {{ $labels.instance }} cannot be scraped."
          runbook: docs/venue/monitoring.md#ordinalingesterdown

      # With last_over_time, an ingester that keeps crashing does not restart the wait.
      - alert: OrdinalIngesterGateClosed
        expr: last_over_time(ordinal_dropcopy_ready[1m]) == 0 unless last_over_time(ordinal_dropcopy_off_hours[1m]) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The order gate of the ingester at {{ $labels.instance }} is closed: its books may lack fills."
          runbook: docs/venue/monitoring.md#ordinalingestergateclosed

      # Every fault of the source also makes the consumers STALE, which would only repeat it.
      - alert: OrdinalIngesterFault
        expr: |
          (ordinal_dropcopy_problem{check="source"} unless on (job, instance) ordinal_dropcopy_off_hours == 1)
          or ordinal_dropcopy_problem{check!="source", code!="STALE"}
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The check {{ $labels.check }} of the ingester at {{ $labels.instance }} reports {{ $labels.code }}."
          runbook: docs/venue/monitoring.md#ordinalingesterfault

      # A quiet feed has no lag, so this needs no trading hours.
      - alert: OrdinalFeedConsumerBehind
        expr: ordinal_dropcopy_feed_lag_seconds > 300
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The consumer {{ $labels.consumer }} of the ingester at {{ $labels.instance }} is over five minutes behind the books."
          runbook: docs/venue/monitoring.md#ordinalfeedconsumerbehind
