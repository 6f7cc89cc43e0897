# Cases for `promtool test rules`. Each alert is checked before and after it fires.
rule_files: [alerts.yml]
evaluation_interval: 15s
tests:
  - name: one monitor of a cluster is enough
    interval: 1m
    input_series:
      - series: 'up{job="ordinal",instance="m1"}'
        values: '1 0x5'
      - series: 'up{job="ordinal",instance="m2"}'
        values: '1 1 1 0x3'
      - series: 'ordinal_health{job="ordinal",instance="m2",status="ok"}'
        values: '1 1 1 stale'
      - series: 'up{job="other",instance="x"}'
        values: '0x6'
    alert_rule_test:
      - {alertname: OrdinalMonitorDown, eval_time: 3m, exp_alerts: []}
      - alertname: OrdinalMonitorDown
        eval_time: 4m
        exp_alerts:
          - exp_labels: {job: ordinal, severity: critical}
            exp_annotations:
              summary: "No monitor of ordinal can be scraped."
              runbook: docs/venue/monitoring.md#ordinalmonitordown

  - name: an empty target file alerts
    interval: 1m
    input_series:
      - series: 'up{job="other",instance="x"}'
        values: '1x3'
    alert_rule_test:
      - alertname: OrdinalMonitorDown
        eval_time: 1m
        exp_alerts:
          - exp_labels: {job: ordinal, severity: critical}
            exp_annotations:
              summary: "No monitor of ordinal can be scraped."
              runbook: docs/venue/monitoring.md#ordinalmonitordown

  - name: a target that is no monitor alerts
    interval: 1m
    input_series:
      - series: 'up{job="ordinal",instance="x"}'
        values: '1x3'
    alert_rule_test:
      - alertname: OrdinalMonitorDown
        eval_time: 1m
        exp_alerts:
          - exp_labels: {job: ordinal, severity: critical}
            exp_annotations:
              summary: "No monitor of ordinal can be scraped."
              runbook: docs/venue/monitoring.md#ordinalmonitordown
      - {alertname: OrdinalMonitorMissing, eval_time: 3m, exp_alerts: []}

  - name: one dead monitor of a cluster is a warning
    interval: 1m
    input_series:
      - series: 'up{job="ordinal",instance="m1"}'
        values: '1 0x5'
      - series: 'ordinal_health{job="ordinal",instance="m1",status="ok"}'
        values: '1 stale'
      - series: 'up{job="ordinal",instance="m2"}'
        values: '1x6'
      - series: 'ordinal_health{job="ordinal",instance="m2",status="ok"}'
        values: '1x6'
    alert_rule_test:
      - {alertname: OrdinalMonitorMissing, eval_time: 2m, exp_alerts: []}
      - alertname: OrdinalMonitorMissing
        eval_time: 3m
        exp_alerts:
          - exp_labels: {job: ordinal, instance: m1, severity: warning}
            exp_annotations:
              summary: "The monitor at m1 cannot be scraped."
              runbook: docs/venue/monitoring.md#ordinalmonitormissing

  - name: a node in a minority does not fail the venue
    interval: 1m
    input_series:
      - series: 'ordinal_health{job="ordinal",instance="m1",status="failed"}'
        values: '1x6'
      - series: 'ordinal_health{job="ordinal",instance="m2",status="failed"}'
        values: '0 0 0 1x3'
    alert_rule_test:
      - {alertname: OrdinalFailed, eval_time: 3m, exp_alerts: []}
      - alertname: OrdinalFailed
        eval_time: 4m
        exp_alerts:
          - exp_labels: {job: ordinal, severity: critical}
            exp_annotations:
              summary: "The health of ordinal is failed."
              runbook: docs/venue/monitoring.md#ordinalfailed

  - name: a short degradation is ignored, and one without a lasting cause alerts
    interval: 1m
    input_series:
      - series: 'ordinal_health{job="ordinal",instance="m",status="degraded"}'
        values: '1 0 1x4'
    alert_rule_test:
      - {alertname: OrdinalDegraded, eval_time: 4m, exp_alerts: []}
      - alertname: OrdinalDegraded
        eval_time: 5m
        exp_alerts:
          - exp_labels: {job: ordinal, severity: warning}
            exp_annotations:
              summary: "The health of ordinal is degraded."
              runbook: docs/venue/monitoring.md#ordinaldegraded

  - name: one failed monitor is a degradation, until all have failed
    interval: 1m
    input_series:
      - series: 'ordinal_health{job="ordinal",instance="m1",status="failed"}'
        values: '1x6'
      - series: 'ordinal_health{job="ordinal",instance="m2",status="failed"}'
        values: '0 0 0 0 1x2'
    alert_rule_test:
      - alertname: OrdinalDegraded
        eval_time: 3m
        exp_alerts:
          - exp_labels: {job: ordinal, severity: warning}
            exp_annotations:
              summary: "The health of ordinal is degraded."
              runbook: docs/venue/monitoring.md#ordinaldegraded
      - {alertname: OrdinalDegraded, eval_time: 6m, exp_alerts: []}

  - name: health that alternates between failed and degraded alerts
    interval: 30s
    input_series:
      - series: 'ordinal_health{job="ordinal",instance="m",status="failed"}'
        values: '0 1 0 1 0 1 0'
      - series: 'ordinal_health{job="ordinal",instance="m",status="degraded"}'
        values: '1 0 1 0 1 0 1'
    alert_rule_test:
      - alertname: OrdinalDegraded
        eval_time: 3m
        exp_alerts:
          - exp_labels: {job: ordinal, severity: warning}
            exp_annotations:
              summary: "The health of ordinal is degraded."
              runbook: docs/venue/monitoring.md#ordinaldegraded

  - name: a cause that comes and goes alerts, and ends half a minute after it has gone
    interval: 15s
    input_series:
      - series: 'ordinal_problem{job="ordinal",instance="m",check="gateway-1",code="OVERLOADED"}'
        values: '1 stale 1 stale 1 stale 1 stale 1 stale'
    alert_rule_test:
      - {alertname: OrdinalProblem, eval_time: 1m45s, exp_alerts: []}
      - alertname: OrdinalProblem
        eval_time: 2m15s
        exp_alerts:
          - exp_labels: {job: ordinal, check: gateway-1, code: OVERLOADED, severity: warning}
            exp_annotations:
              summary: "In ordinal, gateway-1 reports OVERLOADED."
              runbook: docs/venue/monitoring.md#ordinalproblem
      - {alertname: OrdinalProblem, eval_time: 2m45s, exp_alerts: []}

  - name: a monitor that is cut off does not blame the other nodes, unless all are cut off
    interval: 1m
    input_series:
      - series: 'ordinal_check{job="ordinal",instance="m1",check="command",condition="connected"}'
        values: '1 1 1 0x3'
      - series: 'ordinal_problem{job="ordinal",instance="m1",check="node n3",code="NODE_DOWN"}'
        values: '1 1 1 stale'
      - series: 'ordinal_problem{job="ordinal",instance="m1",check="jetstream",code="NO_LEADER"}'
        values: '_ _ _ 1x3'
      - series: 'ordinal_check{job="ordinal",instance="m3",check="command",condition="connected"}'
        values: '0x6'
      - series: 'ordinal_problem{job="ordinal",instance="m3",check="node n1",code="NODE_DOWN"}'
        values: '1 1 1 stale'
      - series: 'ordinal_problem{job="ordinal",instance="m3",check="jetstream",code="NO_LEADER"}'
        values: '1x6'
    alert_rule_test:
      - alertname: OrdinalProblem
        eval_time: 2m
        exp_alerts:
          - exp_labels: {job: ordinal, check: node n3, code: NODE_DOWN, severity: warning}
            exp_annotations:
              summary: "In ordinal, node n3 reports NODE_DOWN."
              runbook: docs/venue/monitoring.md#ordinalproblem
      - alertname: OrdinalProblem
        eval_time: 5m
        exp_alerts:
          - exp_labels: {job: ordinal, check: jetstream, code: NO_LEADER, severity: warning}
            exp_annotations:
              summary: "In ordinal, jetstream reports NO_LEADER."
              runbook: docs/venue/monitoring.md#ordinalproblem

  - name: each kind of difference alerts at once
    interval: 1m
    input_series:
      - series: 'ordinal_replica_differences_total{job="ordinal",instance="m",sequencer="sequencer"}'
        values: '0 1'
      - series: 'ordinal_replica_states_differ{job="ordinal-2",instance="m",partition="sym-1"}'
        values: '0 1'
      - series: 'ordinal_audit_difference{job="ordinal-3",instance="m",partition="sym-1"}'
        values: '0 1'
    alert_rule_test:
      - {alertname: OrdinalOutputDiffers, eval_time: 0m, exp_alerts: []}
      - alertname: OrdinalOutputDiffers
        eval_time: 1m
        exp_alerts:
          - exp_labels: {job: ordinal, severity: critical}
            exp_annotations:
              summary: "Replicas or the audit of ordinal disagree."
              runbook: docs/venue/monitoring.md#ordinaloutputdiffers
          - exp_labels: {job: ordinal-2, severity: critical}
            exp_annotations:
              summary: "Replicas or the audit of ordinal-2 disagree."
              runbook: docs/venue/monitoring.md#ordinaloutputdiffers
          - exp_labels: {job: ordinal-3, severity: critical}
            exp_annotations:
              summary: "Replicas or the audit of ordinal-3 disagree."
              runbook: docs/venue/monitoring.md#ordinaloutputdiffers

  - name: the third crash alerts, but neither old crashes nor a new data directory
    interval: 1m
    input_series:
      - series: 'ordinal_process_crashes_total{job="ordinal",instance="m",process="services"}'
        values: '7 8 9 stale 10'
      - series: 'ordinal_process_crashes_total{job="ordinal",instance="m",process="sequencer"}'
        values: '5 5 0 0 0'
    alert_rule_test:
      - {alertname: OrdinalProcessRestarting, eval_time: 3m, exp_alerts: []}
      - alertname: OrdinalProcessRestarting
        eval_time: 4m
        exp_alerts:
          - exp_labels: {job: ordinal, process: services, severity: warning}
            exp_annotations:
              summary: "The process services, or a service in it, has crashed three times in 15 minutes."
              runbook: docs/venue/monitoring.md#ordinalprocessrestarting

  - name: a small disk and a filling disk alert
    interval: 1m
    input_series:
      - series: 'ordinal_log_free_bytes{job="ordinal",instance="m",sequencer="filling"}'
        values: '100000000000-1000000000x20'
      - series: 'ordinal_log_free_bytes{job="ordinal",instance="m",sequencer="small"}'
        values: '1000000000x20'
      - series: 'ordinal_log_free_bytes{job="ordinal",instance="m",sequencer="large"}'
        values: '100000000000-1000000x20'
    alert_rule_test:
      - {alertname: OrdinalDiskFilling, eval_time: 9m, exp_alerts: []}
      - alertname: OrdinalDiskFilling
        eval_time: 12m
        exp_alerts:
          - exp_labels: {job: ordinal, sequencer: filling, severity: warning}
            exp_annotations:
              summary: "The disk of filling has under 2 GiB free, or will be full within 4 hours."
              runbook: docs/venue/monitoring.md#ordinaldiskfilling
          - exp_labels: {job: ordinal, sequencer: small, severity: warning}
            exp_annotations:
              summary: "The disk of small has under 2 GiB free, or will be full within 4 hours."
              runbook: docs/venue/monitoring.md#ordinaldiskfilling

  - name: a backup from the future alerts
    interval: 5m
    input_series:
      - series: 'ordinal_last_backup_time_seconds{job="ordinal",instance="m"}'
        values: '1000000x3'
    alert_rule_test:
      - alertname: OrdinalBackupMissing
        eval_time: 15m
        exp_alerts:
          - exp_labels: {job: ordinal, severity: warning}
            exp_annotations:
              summary: "No backup of ordinal has been completed for 26 hours."
              runbook: docs/venue/monitoring.md#ordinalbackupmissing

  - name: only the damaged store alerts
    interval: 1m
    input_series:
      - series: 'ordinal_server_store_fault{job="ordinal",instance="m",server="n1",fault="damaged"}'
        values: '0x5'
      - series: 'ordinal_server_store_fault{job="ordinal",instance="m",server="n2",fault="damaged"}'
        values: '1x5'
    alert_rule_test:
      - alertname: OrdinalServerStoreFault
        eval_time: 2m
        exp_alerts:
          - exp_labels: {job: ordinal, server: n2, fault: damaged, severity: critical}
            exp_annotations:
              summary: "The store of NATS server n2 is damaged."
              runbook: docs/venue/monitoring.md#ordinalserverstorefault

  - name: only the slow disk alerts
    interval: 1m
    input_series:
      - series: 'ordinal_log_sync_seconds_bucket{job="ordinal",instance="m",sequencer="sequencer",le="0.05"}'
        values: '0+0x20'
      - series: 'ordinal_log_sync_seconds_bucket{job="ordinal",instance="m",sequencer="sequencer",le="1.0"}'
        values: '0+10x20'
      - series: 'ordinal_log_sync_seconds_bucket{job="ordinal",instance="m",sequencer="sequencer",le="+Inf"}'
        values: '0+10x20'
      - series: 'ordinal_log_sync_seconds_bucket{job="ordinal-good",instance="m",sequencer="sequencer",le="0.05"}'
        values: '0+10x20'
      - series: 'ordinal_log_sync_seconds_bucket{job="ordinal-good",instance="m",sequencer="sequencer",le="1.0"}'
        values: '0+10x20'
      - series: 'ordinal_log_sync_seconds_bucket{job="ordinal-good",instance="m",sequencer="sequencer",le="+Inf"}'
        values: '0+10x20'
    alert_rule_test:
      - {alertname: OrdinalSlowSync, eval_time: 5m, exp_alerts: []}
      - alertname: OrdinalSlowSync
        eval_time: 7m
        exp_alerts:
          - exp_labels: {job: ordinal, sequencer: sequencer, severity: warning}
            exp_annotations:
              summary: "The 99th percentile of the sync time of sequencer is above 50 ms."
              runbook: docs/venue/monitoring.md#ordinalslowsync

  - name: only the slow gateway alerts
    interval: 1m
    input_series:
      - series: 'ordinal_order_latency_seconds_bucket{job="ordinal",instance="m",gateway="gateway-1",le="0.1"}'
        values: '0+0x20'
      - series: 'ordinal_order_latency_seconds_bucket{job="ordinal",instance="m",gateway="gateway-1",le="1.0"}'
        values: '0+10x20'
      - series: 'ordinal_order_latency_seconds_bucket{job="ordinal",instance="m",gateway="gateway-1",le="+Inf"}'
        values: '0+10x20'
      - series: 'ordinal_order_latency_seconds_bucket{job="ordinal-good",instance="m",gateway="gateway-1",le="0.1"}'
        values: '0+10x20'
      - series: 'ordinal_order_latency_seconds_bucket{job="ordinal-good",instance="m",gateway="gateway-1",le="1.0"}'
        values: '0+10x20'
      - series: 'ordinal_order_latency_seconds_bucket{job="ordinal-good",instance="m",gateway="gateway-1",le="+Inf"}'
        values: '0+10x20'
    alert_rule_test:
      - {alertname: OrdinalHighOrderLatency, eval_time: 5m, exp_alerts: []}
      - alertname: OrdinalHighOrderLatency
        eval_time: 7m
        exp_alerts:
          - exp_labels: {job: ordinal, gateway: gateway-1, severity: warning}
            exp_annotations:
              summary: "The 99th percentile of the order latency of gateway-1 is above 100 ms."
              runbook: docs/venue/monitoring.md#ordinalhighorderlatency

  - name: rejects alert if they are both frequent and a large share
    interval: 1m
    input_series:
      - series: 'ordinal_orders_total{job="ordinal",instance="m",symbol="ALFA"}'
        values: '0x20'
      - series: 'ordinal_rejects_total{job="ordinal",instance="m",code="PRICE_OFF_TICK"}'
        values: '0+600x20'
      - series: 'ordinal_rejects_total{job="ordinal",instance="m",code="THROTTLED"}'
        values: '0+30x20'
      - series: 'ordinal_rejects_total{job="ordinal",instance="m",code="MARKET_CLOSED"}'
        values: '0+600x20'
      - series: 'ordinal_orders_total{job="ordinal-good",instance="m",symbol="ALFA"}'
        values: '0+60000x20'
      - series: 'ordinal_rejects_total{job="ordinal-good",instance="m",code="ORDER_ENDED"}'
        values: '0+600x20'
    alert_rule_test:
      - {alertname: OrdinalManyRejects, eval_time: 5m, exp_alerts: []}
      - alertname: OrdinalManyRejects
        eval_time: 7m
        exp_alerts:
          - exp_labels: {job: ordinal, code: PRICE_OFF_TICK, severity: warning}
            exp_annotations:
              summary: "PRICE_OFF_TICK rejects exceed one per second and 20% of the accepted orders."
              runbook: docs/venue/monitoring.md#ordinalmanyrejects

  - name: only many wrong tokens alert
    interval: 1m
    input_series:
      - series: 'ordinal_http_wrong_tokens_total{job="ordinal",instance="m",process="services"}'
        values: '0+600x20'
      - series: 'ordinal_http_wrong_tokens_total{job="ordinal",instance="m",process="ledger"}'
        values: '0+10x20'
    alert_rule_test:
      - {alertname: OrdinalManyWrongTokens, eval_time: 5m, exp_alerts: []}
      - alertname: OrdinalManyWrongTokens
        eval_time: 9m
        exp_alerts:
          - exp_labels: {job: ordinal, process: services, severity: warning}
            exp_annotations:
              summary: "services receives more than 30 wrong tokens a minute."
              runbook: docs/venue/monitoring.md#ordinalmanywrongtokens

  - name: only a long halt alerts
    interval: 1m
    input_series:
      - series: 'ordinal_instrument_status{job="ordinal",instance="m",symbol="ALFA",status="halted"}'
        values: '1x20'
      - series: 'ordinal_instrument_status{job="ordinal",instance="m",symbol="BETA",status="halted"}'
        values: '1x5 0x15'
      - series: 'ordinal_instrument_status{job="ordinal",instance="m",symbol="BETA",status="continuous"}'
        values: '1x20'
    alert_rule_test:
      - {alertname: OrdinalInstrumentHalted, eval_time: 14m, exp_alerts: []}
      - alertname: OrdinalInstrumentHalted
        eval_time: 15m
        exp_alerts:
          - exp_labels: {job: ordinal, symbol: ALFA, severity: info}
            exp_annotations:
              summary: "ALFA has been halted for 15 minutes."
              runbook: docs/venue/monitoring.md#ordinalinstrumenthalted

  - name: a price band that keeps an instrument from trading alerts with the command, until it trades
    interval: 1m
    input_series:
      - series: 'ordinal_band_blocked_participants{job="ordinal",instance="m",symbol="ALFA"}'
        values: '_ 1 2 stale'
    alert_rule_test:
      - {alertname: OrdinalBandBlocksTrading, eval_time: 0m, exp_alerts: []}
      - alertname: OrdinalBandBlocksTrading
        eval_time: 1m
        exp_alerts:
          - exp_labels: {job: ordinal, symbol: ALFA, severity: warning}
            exp_annotations:
              summary: >-
                Nothing trades in ALFA, because its price band rejects most orders. If the price has really
                moved, run: ordinal admin instrument halt ALFA
                && ordinal admin instrument change ALFA --set reference_price=PRICE
                && ordinal admin phase reopening-auction ALFA --for 60
              runbook: docs/venue/monitoring.md#ordinalbandblockstrading
      - {alertname: OrdinalBandBlocksTrading, eval_time: 3m, exp_alerts: []}

  - name: a kill switch alerts once for all partitions
    interval: 1m
    input_series:
      - series: 'ordinal_kill_switches{job="ordinal",instance="m",partition="sym-1",scope="venue"}'
        values: '0 1'
      - series: 'ordinal_kill_switches{job="ordinal",instance="m",partition="sym-2",scope="venue"}'
        values: '0 1'
    alert_rule_test:
      - {alertname: OrdinalKillSwitchActive, eval_time: 0m, exp_alerts: []}
      - alertname: OrdinalKillSwitchActive
        eval_time: 1m
        exp_alerts:
          - exp_labels: {job: ordinal, scope: venue, severity: warning}
            exp_annotations:
              summary: "A kill switch with the scope venue is active."
              runbook: docs/venue/monitoring.md#ordinalkillswitchactive

  - name: safe mode alerts once for all monitors
    interval: 1m
    input_series:
      - series: 'ordinal_safe_mode{job="ordinal",instance="m"}'
        values: '0 1'
      - series: 'ordinal_safe_mode{job="ordinal",instance="n"}'
        values: '0 1'
    alert_rule_test:
      - {alertname: OrdinalSafeMode, eval_time: 0m, exp_alerts: []}
      - alertname: OrdinalSafeMode
        eval_time: 1m
        exp_alerts:
          - exp_labels: {job: ordinal, severity: critical}
            exp_annotations:
              summary: "The venue is in safe mode: nothing trades until the operator leaves it."
              runbook: docs/venue/monitoring.md#ordinalsafemode

  - name: a result gives one alert from its announcement to its payment
    interval: 1m
    input_series:
      - series: 'ordinal_unpaid_result{job="ordinal",instance="m",symbol="RAIN",price="0"}'
        values: '1 stale'
      - series: 'ordinal_unpaid_result{job="ordinal",instance="n",symbol="RAIN",price="0"}'
        values: '1 stale'
    alert_rule_test:
      - alertname: OrdinalResultAwaitsPayment
        eval_time: 0m
        exp_alerts:
          - exp_labels: {job: ordinal, severity: warning, symbol: RAIN, price: "0"}
            exp_annotations:
              summary: "RAIN will be paid at 0. Check the result, because the payment is final."
              runbook: docs/venue/monitoring.md#ordinalresultawaitspayment
      - {alertname: OrdinalResultAwaitsPayment, eval_time: 1m, exp_alerts: []}

  - name: an unread report gives one alert, with the session's name if the scrape has a token
    interval: 15s
    input_series:
      - series: 'ordinal_drop_copy_unread_seconds{job="ordinal",instance="m"}'
        values: '0+15x8 0'
      - series: 'ordinal_session_drop_copy_unread_seconds{job="ordinal",instance="m",session="ACME-DC"}'
        values: '0+15x8 0'
      - series: 'ordinal_session_drop_copy_unread_seconds{job="ordinal",instance="m",session="BOLT-DC"}'
        values: '0 15 20 5 15 20 5 15 20 5'
      - series: 'ordinal_drop_copy_unread_seconds{job="ordinal-no-token",instance="m"}'
        values: '0+15x8 0'
      - series: 'ordinal_drop_copy_unread_seconds{job="ordinal-first-logon",instance="m"}'
        values: '0x5 9000 9015 0 0'
    alert_rule_test:
      - {alertname: OrdinalDropCopyUnread, eval_time: 1m, exp_alerts: []}
      - alertname: OrdinalDropCopyUnread
        eval_time: 1m45s
        exp_alerts:
          - exp_labels: {job: ordinal, session: ACME-DC, severity: critical}
            exp_annotations:
              summary: "ACME-DC has left a report unread for more than a minute."
              runbook: docs/venue/monitoring.md#ordinaldropcopyunread
          - exp_labels: {job: ordinal-no-token, severity: critical}
            exp_annotations:
              summary: "A drop copy has left a report unread for more than a minute."
              runbook: docs/venue/monitoring.md#ordinaldropcopyunread
      - {alertname: OrdinalDropCopyUnread, eval_time: 2m15s, exp_alerts: []}

  - name: a target that died while Prometheus was stopped is reported, although its series never became stale
    interval: 15s
    input_series:
      - series: 'up{job="ordinal",instance="m"}'
        values: '1 _ 0x10'
      - series: 'ordinal_health{job="ordinal",instance="m",status="ok"}'
        values: '1'
      - series: 'up{job="dropcopy",instance="i"}'
        values: '1 _ 0x10'
      - series: 'ordinal_dropcopy_ready{job="dropcopy",instance="i"}'
        values: '1'
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 2m30s
        exp_samples:
          - {labels: '{alertname="OrdinalMonitorDown"}', value: 1}
          - {labels: '{alertname="OrdinalIngesterDown"}', value: 1}

  - name: a restart of the venue does not end the alert for an unread report, and the removal of the session does
    interval: 15s
    input_series:
      - series: 'ordinal_session_drop_copy_unread_seconds{job="ordinal",instance="m",session="ACME-DC"}'
        values: '0+15x8 stale _ _ 180 stale'
      - series: 'ordinal_drop_copy_unread_seconds{job="ordinal-no-token",instance="m"}'
        values: '0+15x8 stale _ _ 180 stale'
      # Its monitor has died, and the other one knows that the client has caught up.
      - series: 'ordinal_session_drop_copy_unread_seconds{job="ordinal",instance="m",session="BOLT-DC"}'
        values: '0+15x8 stale'
      - series: 'ordinal_session_drop_copy_unread_seconds{job="ordinal",instance="n",session="BOLT-DC"}'
        values: '0+15x8 0x30'
    alert_rule_test:
      - alertname: OrdinalDropCopyUnread
        eval_time: 3m
        exp_alerts:
          - exp_labels: {job: ordinal, session: ACME-DC, severity: critical}
            exp_annotations:
              summary: "ACME-DC has left a report unread for more than a minute."
              runbook: docs/venue/monitoring.md#ordinaldropcopyunread
          - exp_labels: {job: ordinal-no-token, severity: critical}
            exp_annotations:
              summary: "A drop copy has left a report unread for more than a minute."
              runbook: docs/venue/monitoring.md#ordinaldropcopyunread
      - {alertname: OrdinalDropCopyUnread, eval_time: 8m30s, exp_alerts: []}

  - name: while trading has stopped, no alert for an unread drop copy begins, but an earlier one continues
    interval: 1m
    input_series:
      - series: 'ordinal_health{job="ordinal",instance="m",status="failed"}'
        values: '0 0 1x3 0x5'
      - series: 'ordinal_problem_rank{job="ordinal",instance="m",check="sequencer",code="DISK_FULL"}'
        values: '_ _ 1x3 stale'
      - series: 'ordinal_drop_copy_unread_seconds{job="ordinal",instance="m"}'
        values: '0 0 20+60x3 0x5'
      - series: 'ordinal_health{job="ordinal-earlier",instance="m",status="failed"}'
        values: '0 0 1x9'
      - series: 'ordinal_problem_rank{job="ordinal-earlier",instance="m",check="sequencer",code="DISK_FULL"}'
        values: '_ _ 1x9'
      - series: 'ordinal_drop_copy_unread_seconds{job="ordinal-earlier",instance="m"}'
        values: '70+60x11'
      - series: 'ordinal_health{job="ordinal-trading",instance="m",status="failed"}'
        values: '1x11'
      - series: 'ordinal_problem_rank{job="ordinal-trading",instance="m",check="sequencer log",code="LOG_DAMAGED"}'
        values: '2x11'
      - series: 'ordinal_drop_copy_unread_seconds{job="ordinal-trading",instance="m"}'
        values: '0 0 20+60x9'
    promql_expr_test:
      - expr: count by (job) (last_over_time(ALERTS{alertname="OrdinalDropCopyUnread", alertstate="firing"}[6m]))
        eval_time: 10m
        exp_samples:
          - {labels: '{job="ordinal-earlier"}', value: 1}
          - {labels: '{job="ordinal-trading"}', value: 1}

  - name: the first rejected report gives one alert, also in a new series, and an old one gives none after a gap
    interval: 1m
    input_series:
      - series: 'ordinal_client_events_total{job="ordinal",instance="m",event="report_rejected"}'
        values: '0x9 1x20'
      - series: 'ordinal_session_events_total{job="ordinal",instance="m",session="ACME-DC",event="report_rejected"}'
        values: '_x10 1x20'
      - series: 'ordinal_session_events_total{job="ordinal",instance="m",session="BOLT-1",event="business_reject"}'
        values: '0+1x30'
      - series: 'ordinal_client_events_total{job="ordinal-no-token",instance="m",event="report_rejected"}'
        values: '0x9 1x5 _x12 1x3'
    alert_rule_test:
      - {alertname: OrdinalReportsRejected, eval_time: 9m, exp_alerts: []}
      - alertname: OrdinalReportsRejected
        eval_time: 10m
        exp_alerts:
          - exp_labels: {job: ordinal, session: ACME-DC, severity: critical}
            exp_annotations:
              summary: "ACME-DC has rejected a report, and so may lack a fill."
              runbook: docs/venue/monitoring.md#ordinalreportsrejected
          - exp_labels: {job: ordinal-no-token, severity: critical}
            exp_annotations:
              summary: "A FIX client has rejected a report, and so may lack a fill."
              runbook: docs/venue/monitoring.md#ordinalreportsrejected
      - {alertname: OrdinalReportsRejected, eval_time: 16m, exp_alerts: []}
      - {alertname: OrdinalReportsRejected, eval_time: 29m, exp_alerts: []}

  - name: a rejected report counts after an outage, and after a restart that leads to the same count
    interval: 1m
    input_series:
      - series: 'ordinal_client_events_total{job="ordinal-outage",instance="m",gateway="g",event="report_rejected"}'
        values: '0x9 stale _x9 1x20'
      - series: 'ordinal_session_events_total{job="ordinal",instance="m",gateway="g",session="ACME-DC",event="report_rejected"}'
        values: '1x18 stale 1x20'
      - series: 'ordinal_service_start_time_seconds{job="ordinal",instance="m",process="g",service="gateway"}'
        values: '0x18 stale 1170x20'
    alert_rule_test:
      - {alertname: OrdinalReportsRejected, eval_time: 18m, exp_alerts: []}
      - alertname: OrdinalReportsRejected
        eval_time: 21m
        exp_alerts:
          - exp_labels: {job: ordinal, session: ACME-DC, severity: critical}
            exp_annotations:
              summary: "ACME-DC has rejected a report, and so may lack a fill."
              runbook: docs/venue/monitoring.md#ordinalreportsrejected
          - exp_labels: {job: ordinal-outage, severity: critical}
            exp_annotations:
              summary: "A FIX client has rejected a report, and so may lack a fill."
              runbook: docs/venue/monitoring.md#ordinalreportsrejected
      - {alertname: OrdinalReportsRejected, eval_time: 27m, exp_alerts: []}

  - name: the third rejected Logon names its session, if the scrape has a token
    interval: 1m
    input_series:
      - {series: 'ordinal_session_recent_rejected_logons{job="ordinal",instance="m",session="ACME-1"}', values: '2 3 stale'}
      - {series: 'ordinal_recent_rejected_logons{job="ordinal",instance="m"}', values: '2 3 0'}
      - {series: 'ordinal_recent_rejected_logons{job="ordinal-anonymous",instance="m"}', values: '2 3 0'}
    alert_rule_test:
      - {alertname: OrdinalLogonsRejected, eval_time: 0m, exp_alerts: []}
      - alertname: OrdinalLogonsRejected
        eval_time: 1m
        exp_alerts:
          - exp_labels: {job: ordinal, session: ACME-1, severity: critical}
            exp_annotations:
              summary: "The Logons of ACME-1 keep being rejected, while its orders can still trade."
              runbook: docs/venue/monitoring.md#ordinallogonsrejected
          - exp_labels: {job: ordinal-anonymous, severity: critical}
            exp_annotations:
              summary: "The Logons of a FIX client keep being rejected, while its orders can still trade."
              runbook: docs/venue/monitoring.md#ordinallogonsrejected
      - {alertname: OrdinalLogonsRejected, eval_time: 2m, exp_alerts: []}

  - name: only a new clearing alert counts
    interval: 1m
    input_series:
      - series: 'ordinal_ledger_alerts_total{job="ordinal",instance="m",process="ledger",reason="overdraft"}'
        values: '7 7 7 8'
    alert_rule_test:
      - {alertname: OrdinalClearingAlert, eval_time: 2m, exp_alerts: []}
      - alertname: OrdinalClearingAlert
        eval_time: 3m
        exp_alerts:
          - exp_labels: {job: ordinal, reason: overdraft, severity: warning}
            exp_annotations:
              summary: "The ledger has raised a clearing alert: overdraft."
              runbook: docs/venue/monitoring.md#ordinalclearingalert

  - name: a clearing alert from a long outage counts
    interval: 1m
    input_series:
      - series: 'ordinal_ledger_alerts_total{job="ordinal",instance="m",process="ledger",reason="overdraft"}'
        values: '7 stale _x28 8x20'
    alert_rule_test:
      - {alertname: OrdinalClearingAlert, eval_time: 29m, exp_alerts: []}
      - alertname: OrdinalClearingAlert
        eval_time: 31m
        exp_alerts:
          - exp_labels: {job: ordinal, reason: overdraft, severity: warning}
            exp_annotations:
              summary: "The ledger has raised a clearing alert: overdraft."
              runbook: docs/venue/monitoring.md#ordinalclearingalert
      - {alertname: OrdinalClearingAlert, eval_time: 46m, exp_alerts: []}

  - name: only the demo's ingester may never have answered
    interval: 1m
    input_series:
      - series: 'up{job="dropcopy",instance="never"}'
        values: '0x5'
      - series: 'up{job="dropcopy",instance="other-program"}'
        values: '1x5'
      - series: 'up{job="dropcopy",instance="running"}'
        values: '1x5'
      - series: 'ordinal_dropcopy_ready{job="dropcopy",instance="running"}'
        values: '1x5'
      - series: 'up{job="dropcopy",instance="unused",demo="true"}'
        values: '0x5'
      - series: 'up{job="dropcopy",instance="killed",demo="true"}'
        values: '1 0x4'
      - series: 'ordinal_dropcopy_ready{job="dropcopy",instance="killed",demo="true"}'
        values: '1 stale'
    alert_rule_test:
      - {alertname: OrdinalIngesterDown, eval_time: 0m, exp_alerts: []}
      - alertname: OrdinalIngesterDown
        eval_time: 2m
        exp_alerts:
          - exp_labels: {job: dropcopy, instance: killed, demo: "true", severity: critical}
            exp_annotations:
              summary: "The drop-copy ingester at killed cannot be scraped."
              runbook: docs/venue/monitoring.md#ordinalingesterdown
          - exp_labels: {job: dropcopy, instance: never, severity: critical}
            exp_annotations:
              summary: "The drop-copy ingester at never cannot be scraped."
              runbook: docs/venue/monitoring.md#ordinalingesterdown
          - exp_labels: {job: dropcopy, instance: other-program, severity: critical}
            exp_annotations:
              summary: "The drop-copy ingester at other-program cannot be scraped."
              runbook: docs/venue/monitoring.md#ordinalingesterdown

  - name: a gate that stays closed alerts
    interval: 1m
    input_series:
      - series: 'ordinal_dropcopy_ready{job="dropcopy",instance="closed"}'
        values: '1 0x3'
      - series: 'ordinal_dropcopy_ready{job="dropcopy",instance="crashing"}'
        values: '1 0 stale 0'
      - series: 'ordinal_dropcopy_ready{job="dropcopy",instance="restarted"}'
        values: '1 0 1 1'
    alert_rule_test:
      - {alertname: OrdinalIngesterGateClosed, eval_time: 1m, exp_alerts: []}
      - alertname: OrdinalIngesterGateClosed
        eval_time: 2m
        exp_alerts:
          - exp_labels: {job: dropcopy, instance: closed, severity: critical}
            exp_annotations:
              summary: "The order gate of the ingester at closed is closed: its books may lack fills."
              runbook: docs/venue/monitoring.md#ordinalingestergateclosed
          - exp_labels: {job: dropcopy, instance: crashing, severity: critical}
            exp_annotations:
              summary: "The order gate of the ingester at crashing is closed: its books may lack fills."
              runbook: docs/venue/monitoring.md#ordinalingestergateclosed

  - name: a quiet feed alerts only once the venue has opened
    interval: 1m
    input_series:
      - series: 'ordinal_dropcopy_ready{job="dropcopy",instance="i"}'
        values: '0x6'
      - series: 'ordinal_dropcopy_off_hours{job="dropcopy",instance="i"}'
        values: '1x3 0x2'
      - series: 'ordinal_dropcopy_problem{job="dropcopy",instance="i",check="source",code="DISCONNECTED"}'
        values: '1x6'
      - series: 'ordinal_dropcopy_problem{job="dropcopy",instance="i",check="trades",code="STALE"}'
        values: '1x6'
    promql_expr_test:
      - {expr: 'ALERTS{alertname=~"OrdinalIngester.*"}', eval_time: 3m, exp_samples: []}
      - expr: count by (alertname) (ALERTS{alertname=~"OrdinalIngester.*", alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="OrdinalIngesterGateClosed"}', value: 1}
          - {labels: '{alertname="OrdinalIngesterFault"}', value: 1}

  - name: a consumer of the change feed alerts if it stays behind
    interval: 1m
    input_series:
      - series: 'ordinal_dropcopy_feed_lag_seconds{job="dropcopy",instance="i",consumer="dead"}'
        values: '290+60x3'
      - series: 'ordinal_dropcopy_feed_lag_seconds{job="dropcopy",instance="i",consumer="new"}'
        values: '0 9000 0 0'
    alert_rule_test:
      - alertname: OrdinalFeedConsumerBehind
        eval_time: 2m
        exp_alerts:
          - exp_labels: {job: dropcopy, instance: i, consumer: dead, severity: warning}
            exp_annotations:
              summary: "The consumer dead of the ingester at i is over five minutes behind the books."
              runbook: docs/venue/monitoring.md#ordinalfeedconsumerbehind

  - name: a fault names its cause, and not its consequence
    interval: 1m
    input_series:
      - series: 'ordinal_dropcopy_problem{job="dropcopy",instance="i",check="source",code="STALE"}'
        values: '1x3'
      - series: 'ordinal_dropcopy_problem{job="dropcopy",instance="i",check="trades",code="STALE"}'
        values: '1x3'
      - series: 'ordinal_dropcopy_problem{job="dropcopy",instance="i",check="reporting",code="REPORTING_WRITE_FAILED"}'
        values: '1x3'
    alert_rule_test:
      - {alertname: OrdinalIngesterFault, eval_time: 0m, exp_alerts: []}
      - alertname: OrdinalIngesterFault
        eval_time: 1m
        exp_alerts:
          - exp_labels: {job: dropcopy, instance: i, check: source, code: STALE, severity: warning}
            exp_annotations:
              summary: "The check source of the ingester at i reports STALE."
              runbook: docs/venue/monitoring.md#ordinalingesterfault
          - exp_labels: {job: dropcopy, instance: i, check: reporting, code: REPORTING_WRITE_FAILED, severity: warning}
            exp_annotations:
              summary: "The check reporting of the ingester at i reports REPORTING_WRITE_FAILED."
              runbook: docs/venue/monitoring.md#ordinalingesterfault
