# Run with: promtool test rules alerts.test.yml
# Checks that each alert fires at the expected time, not earlier, and with the expected annotations.
rule_files:
  - recording.yml
  - alerts.yml

evaluation_interval: 1m

tests:
  - name: only the replica that is down alerts
    interval: 1m
    input_series:
      - series: 'up{job="sizegate", instance="a:9644"}'
        values: "1 1 0 0 0 0"
      - series: 'up{job="sizegate", instance="b:9644"}'
        values: "1x6"
      - series: 'up{job="kafka", instance="c:9644"}'
        values: "0x6"
    alert_rule_test:
      - eval_time: 2m
        alertname: SizegateDown
        exp_alerts: []
      - eval_time: 4m
        alertname: SizegateDown
        exp_alerts:
          - exp_labels: {severity: page, job: sizegate, instance: "a:9644"}
            exp_annotations:
              summary: "sizegate at a:9644 is down"
              description: "Prometheus cannot scrape this replica, and its clients have probably lost their connections. Clients that list other replicas in bootstrap.servers fail over to them."
              runbook: "docs/troubleshooting.md#the-proxy"

  - name: a sidecar of another job is down, and a replica deliberately has no login
    interval: 1m
    input_series:
      - series: 'up{job="kubernetes-pods", instance="a:9644"}'
        values: "1 1 0 0 0 0"
      - series: 'sizegate_build_info{job="kubernetes-pods", instance="a:9644"}'
        values: "1 1 stale"
      - series: 'sizegate_control_plane_up{instance="b:9644"}'
        values: "0x6"
      - series: 'sizegate_control_plane_disabled{instance="b:9644"}'
        values: "1x6"
    alert_rule_test:
      - eval_time: 4m
        alertname: SizegateDown
        exp_alerts:
          - exp_labels: {severity: page, job: kubernetes-pods, instance: "a:9644"}
            exp_annotations:
              summary: "sizegate at a:9644 is down"
              description: "Prometheus cannot scrape this replica, and its clients have probably lost their connections. Clients that list other replicas in bootstrap.servers fail over to them."
              runbook: "docs/troubleshooting.md#the-proxy"
      - eval_time: 5m
        alertname: SizegateControlPlaneDown
        exp_alerts: []

  - name: a replica stays unready, and a certificate is about to expire
    interval: 1m
    input_series:
      - series: 'sizegate_ready{instance="a:9644"}'
        values: "1 0 0 0 0 0 0 0"
      - series: 'sizegate_ready{instance="b:9644"}'
        values: "1x7"
      - series: 'sizegate_certificate_expires_timestamp_seconds{instance="a:9644", key="listener.tls.cert_file"}'
        values: "1209600x90"
      - series: 'sizegate_certificate_expires_timestamp_seconds{instance="a:9644", key="cluster.tls.ca_file"}'
        values: "12096000x90"
    alert_rule_test:
      - eval_time: 5m
        alertname: SizegateNotReady
        exp_alerts: []
      - eval_time: 6m
        alertname: SizegateNotReady
        exp_alerts:
          - exp_labels: {severity: page, instance: "a:9644"}
            exp_annotations:
              summary: "sizegate at a:9644 is not ready"
              description: "This replica receives no new clients. See /readyz or the admin page for the cause."
              runbook: "docs/troubleshooting.md#the-proxy"
      - eval_time: 60m
        alertname: SizegateCertificateEnds
        exp_alerts: []
      - eval_time: 90m
        alertname: SizegateCertificateEnds
        exp_alerts:
          - exp_labels: {severity: ticket, instance: "a:9644", key: listener.tls.cert_file}
            exp_annotations:
              summary: "A certificate used by sizegate at a:9644 expires in 13d 22h 30m 0s"
              description: "Renew the certificate in the file set by listener.tls.cert_file. sizegate reloads the file automatically."
              runbook: "docs/troubleshooting.md#tls"

  - name: the control plane is down, and limits become stale
    interval: 1m
    input_series:
      - series: 'sizegate_control_plane_up{instance="a:9644"}'
        values: "1 0 0 0 0 0 1 1"
      - series: 'sizegate_limits_age_seconds{instance="a:9644"}'
        values: "10 70 130 190 250 310 370 3"
    alert_rule_test:
      - eval_time: 2m
        alertname: SizegateControlPlaneDown
        exp_alerts: []
      - eval_time: 4m
        alertname: SizegateControlPlaneDown
        exp_alerts:
          - exp_labels: {severity: page, instance: "a:9644"}
            exp_annotations:
              summary: "sizegate at a:9644 cannot read topics and limits from the cluster"
              description: "Rules still apply. Limits read from the cluster can no longer be confirmed, so the brokers enforce them instead. See /readyz and the log for the cause and for any features that are off."
              runbook: "docs/troubleshooting.md#the-proxy"
      - eval_time: 7m
        alertname: SizegateControlPlaneDown
        exp_alerts: []
      - eval_time: 5m
        alertname: SizegateLimitsStale
        exp_alerts: []
      - eval_time: 6m
        alertname: SizegateLimitsStale
        exp_alerts:
          - exp_labels: {severity: ticket, instance: "a:9644"}
            exp_annotations:
              summary: "sizegate at a:9644 last refreshed its limits 6m 10s ago"
              description: "Limits should be refreshed every cluster.admin.refresh_interval (default: 30s)."
              runbook: "docs/troubleshooting.md#the-proxy"
      - eval_time: 7m
        alertname: SizegateLimitsStale
        exp_alerts: []

  - name: a bootstrap server of another cluster pages only if that lasts
    interval: 30s
    input_series:
      - series: 'sizegate_broker_unusable{instance="a:9644", node_id="bootstrap", reason="other_cluster"}'
        values: "_ _ 1 1 stale _ 1 1 1 1 1"
    alert_rule_test:
      - eval_time: 2m
        alertname: SizegateBrokerUnusable
        exp_alerts: []
      - eval_time: 5m
        alertname: SizegateBrokerUnusable
        exp_alerts:
          - exp_labels: {severity: page, node_id: bootstrap, reason: other_cluster}
            exp_annotations:
              summary: "A bootstrap server of sizegate leads to another cluster"
              description: "If the reason is outside_node_ids, add the broker to listener.node_ports.node_ids, or replace that key with count, and restart sizegate. If it is own_address, the broker's advertised.listeners points to sizegate itself. If it is other_cluster, a bootstrap server leads to another cluster, which a restarted or idle replica will follow."
              runbook: "docs/troubleshooting.md#connections"

  - name: an unusable broker alerts once for all replicas
    interval: 1m
    input_series:
      - series: 'sizegate_broker_unusable{instance="a:9644", node_id="7", reason="outside_node_ids"}'
        values: "_ _ 1 1 1 stale"
      - series: 'sizegate_broker_unusable{instance="b:9644", node_id="7", reason="outside_node_ids"}'
        values: "_ _ 1 1 1 stale"
    alert_rule_test:
      - eval_time: 2m
        alertname: SizegateBrokerUnusable
        exp_alerts: []
      - eval_time: 4m
        alertname: SizegateBrokerUnusable
        exp_alerts:
          - exp_labels: {severity: page, node_id: "7", reason: outside_node_ids}
            exp_annotations:
              summary: "sizegate cannot route clients to broker 7 (outside_node_ids)"
              description: "If the reason is outside_node_ids, add the broker to listener.node_ports.node_ids, or replace that key with count, and restart sizegate. If it is own_address, the broker's advertised.listeners points to sizegate itself. If it is other_cluster, a bootstrap server leads to another cluster, which a restarted or idle replica will follow."
              runbook: "docs/troubleshooting.md#connections"
      - eval_time: 6m
        alertname: SizegateBrokerUnusable
        exp_alerts: []

  - name: two brokers map to the same port until one leaves
    interval: 1m
    input_series:
      - series: 'sizegate_broker_port_conflicts{instance="a:9644"}'
        values: "0 0 1 1 1 0 0"
    alert_rule_test:
      - eval_time: 2m
        alertname: SizegateBrokerPortConflict
        exp_alerts: []
      - eval_time: 4m
        alertname: SizegateBrokerPortConflict
        exp_alerts:
          - exp_labels: {severity: page, instance: "a:9644"}
            exp_annotations:
              summary: "Brokers map to the same port of sizegate at a:9644"
              description: "Brokers without their own port: 1. They borrow unused ports, which change as brokers stop and start, so clients can reach the wrong broker. If no port is free, they are unreachable. Set listener.node_ports.count to the value in the log, and restart every replica."
              runbook: "docs/troubleshooting.md#connections"
      - eval_time: 6m
        alertname: SizegateBrokerPortConflict
        exp_alerts: []

  - name: a topic configuration change violates a rule
    interval: 1m
    input_series:
      - series: 'sizegate_config_requests_total{verdict="refused", instance="a:9644"}'
        values: "0x9 4x10"
      - series: 'sizegate_config_requests_total{verdict="forwarded", instance="a:9644"}'
        values: "0+1x20"
    alert_rule_test:
      - eval_time: 8m
        alertname: SizegateConfigRefused
        exp_alerts: []
      - eval_time: 12m
        alertname: SizegateConfigRefused
        exp_alerts:
          - exp_labels: {severity: ticket, verdict: refused}
            exp_annotations:
              summary: "sizegate is refusing topic configuration changes that violate a rule or a family"
              description: "About 4 requests had the verdict refused in the last 10 minutes. Check whether a refused topic now exists with other settings, because the brokers may have created it automatically. For the client, topic and remedy, see /api/v1/refusals?peers=1&gate=config"
              runbook: "docs/troubleshooting.md#producers"

  - name: a reload fails and later succeeds
    interval: 1m
    input_series:
      - series: 'sizegate_config_last_reload_success{instance="a:9644"}'
        values: "1 0 0 0 1 1"
    alert_rule_test:
      - eval_time: 1m
        alertname: SizegateReloadFailed
        exp_alerts: []
      - eval_time: 3m
        alertname: SizegateReloadFailed
        exp_alerts:
          - exp_labels: {severity: ticket, instance: "a:9644"}
            exp_annotations:
              summary: "sizegate at a:9644 failed to reload its configuration"
              description: "The last valid configuration remains in effect. The admin page and the log show the line, the key and how to fix it."
              runbook: "docs/troubleshooting.md#the-proxy"
      - eval_time: 5m
        alertname: SizegateReloadFailed
        exp_alerts: []

  - name: only sustained memory waits alert
    interval: 1m
    input_series:
      - series: 'sizegate_memory_waits_total{instance="a:9644"}'
        values: "0 0 0+60x12"
      - series: 'sizegate_memory_waits_total{instance="b:9644"}'
        values: "0 0 5x12"
    alert_rule_test:
      - eval_time: 5m
        alertname: SizegateMemoryWaits
        exp_alerts: []
      - eval_time: 12m
        alertname: SizegateMemoryWaits
        exp_alerts:
          - exp_labels: {severity: ticket, instance: "a:9644"}
            exp_annotations:
              summary: "Connections to sizegate at a:9644 are waiting for memory (1/s)"
              description: "No requests are refused, but producers are slowed down. Raise the container's memory limit or memory.limit, and memory.budget if it is set. Otherwise, find the clients that send the most data at once."
              runbook: "docs/troubleshooting.md#producers"

  - name: one refusal among many batches alerts but does not page
    interval: 1m
    input_series:
      - series: 'sizegate_produce_batches_total{instance="a:9644", topic="orders", verdict="forwarded"}'
        values: "0+1000x20"
      - series: 'sizegate_produce_batches_total{instance="a:9644", topic="orders", verdict="refused"}'
        values: "0x4 1x16"
      - series: 'sizegate_produce_batches_total{instance="a:9644", topic="payments", verdict="refused"}'
        values: "7x20"
    alert_rule_test:
      - eval_time: 4m
        alertname: SizegateRefusals
        exp_alerts: []
      - eval_time: 10m
        alertname: SizegateRefusals
        exp_alerts:
          - exp_labels: {severity: ticket, topic: orders}
            exp_annotations:
              summary: "sizegate is refusing oversized batches for orders"
              description: "About 1 batches were refused in the last 10 minutes. A batch is also refused if it cannot be offloaded: the log then names the store or the memory, and the client may have retried successfully. Otherwise, for the client, size, limit and remedy, see the admin page or /api/v1/refusals?peers=1&topic=orders"
              runbook: "docs/troubleshooting.md#producers"
      - eval_time: 10m
        alertname: SizegateManyRefusals
        exp_alerts: []
      - eval_time: 16m
        alertname: SizegateRefusals
        exp_alerts: []

  - name: a refusal rate of 10% across replicas pages
    interval: 1m
    input_series:
      - series: 'sizegate_produce_batches_total{instance="a:9644", topic="orders", verdict="forwarded"}'
        values: "0+90x20"
      - series: 'sizegate_produce_batches_total{instance="b:9644", topic="orders", verdict="refused"}'
        values: "0+10x20"
    alert_rule_test:
      - eval_time: 3m
        alertname: SizegateManyRefusals
        exp_alerts: []
      - eval_time: 12m
        alertname: SizegateManyRefusals
        exp_alerts:
          - exp_labels: {severity: page, topic: orders}
            exp_annotations:
              summary: "sizegate is refusing 10% of the batches for orders"
              description: "A batch is also refused if it cannot be offloaded: the log then names the store or the memory, and the client may have retried successfully. Otherwise, check for a recent change to a limit, a producer or a compression codec, and see /api/v1/refusals?peers=1&topic=orders"
              runbook: "docs/troubleshooting.md#producers"
    promql_expr_test:
      - expr: sizegate:refused:ratio_rate5m
        eval_time: 12m
        exp_samples:
          - {labels: 'sizegate:refused:ratio_rate5m{topic="orders"}', value: 0.1}
      - expr: sizegate:batches:rate5m{verdict="forwarded"}
        eval_time: 12m
        exp_samples:
          - {labels: 'sizegate:batches:rate5m{topic="orders", verdict="forwarded"}', value: 1.5}

  - name: the refusals of a probe do not alert
    interval: 1m
    input_series:
      - series: 'sizegate_produce_batches_total{instance="a:9644", topic="sizegate-probe-0000001f", verdict="refused"}'
        values: "_ _ 40+40x30"
      - series: 'sizegate_produce_batches_total{instance="a:9644", topic="sizegate-probe-0000001f", verdict="observed"}'
        values: "_ _ 40+40x30"
      - series: 'sizegate_near_limit_total{instance="a:9644", topic="sizegate-probe-0000001f", gate="record"}'
        values: "_ _ 40+40x30"
      - series: 'sizegate_broker_refusals_total{instance="a:9644", topic="sizegate-probe-0000001f", code="MESSAGE_TOO_LARGE"}'
        values: "_ _ 40+40x30"
      - series: 'sizegate_refusal_loops_total{instance="a:9644", topic="sizegate-probe-0000001f"}'
        values: "_ _ 40+40x30"
    promql_expr_test:
      - expr: count_over_time(ALERTS[30m])
        eval_time: 30m
        exp_samples: []

  - name: two refusals on a quiet topic do not page
    interval: 1m
    input_series:
      - series: 'sizegate_produce_batches_total{instance="a:9644", topic="orders", verdict="refused"}'
        values: "0 1 2 2 2 2 2 2 2 2"
    alert_rule_test:
      - eval_time: 8m
        alertname: SizegateManyRefusals
        exp_alerts: []

  - name: the first refused dead letter of a new topic pages, and a declared member's stored one opens no ticket
    interval: 1m
    input_series:
      - series: 'sizegate_dead_letters_refused_total{instance="a:9644", topic="dlq", refused_by="sizegate"}'
        values: "_x4 1x25"
      - series: 'sizegate_produce_batches_total{instance="a:9644", topic="orders-dlt", verdict="exempt"}'
        values: "0+1x30"
    alert_rule_test:
      - eval_time: 3m
        alertname: SizegateDeadLettersRefused
        exp_alerts: []
      - eval_time: 5m
        alertname: SizegateDeadLettersRefused
        exp_alerts:
          - exp_labels: {severity: page, topic: dlq, refused_by: sizegate}
            exp_annotations:
              summary: "Dead letters for dlq are too large (refused by: sizegate)"
              description: "About 1 batches of retries or dead letters were refused in the last 10 minutes. Connect drops such a record, Spring repeats it, and other frameworks stop. For the limit and the remedy, see /api/v1/refusals?peers=1&topic=dlq"
              runbook: "docs/troubleshooting.md#producers"
      - eval_time: 20m
        alertname: SizegateDeadLettersRefused
        exp_alerts: []
      - eval_time: 25m
        alertname: SizegateWouldRefuse
        exp_alerts: []

  - name: observed violations and sizes near a limit
    interval: 1m
    input_series:
      - series: 'sizegate_produce_batches_total{instance="a:9644", topic="orders", verdict="observed"}'
        values: "0+1x90"
      - series: 'sizegate_near_limit_total{instance="a:9644", topic="orders", gate="record"}'
        values: "0+2x90"
      - series: 'sizegate_near_limit_total{instance="a:9644", topic="payments", gate="batch"}'
        values: "9x90"
    alert_rule_test:
      - eval_time: 10m
        alertname: SizegateWouldRefuse
        exp_alerts: []
      - eval_time: 80m
        alertname: SizegateWouldRefuse
        exp_alerts:
          - exp_labels: {severity: ticket, topic: orders}
            exp_annotations:
              summary: "Batches for orders were over a limit, and were forwarded"
              description: "About 60 oversized batches were forwarded in the last hour because the rule or the proxy is in observe mode."
              runbook: "docs/troubleshooting.md#producers"
      - eval_time: 10m
        alertname: SizegateNearLimit
        exp_alerts: []
      - eval_time: 80m
        alertname: SizegateNearLimit
        exp_alerts:
          - exp_labels: {severity: ticket, topic: orders, gate: record}
            exp_annotations:
              summary: "Sizes on orders are close to the record limit"
              description: "About 120 sizes exceeded the near_limit threshold in the last hour. If they keep growing, they will exceed the limit, and sizegate will apply the topic's action, such as refusing or diverting them."
              runbook: "docs/troubleshooting.md#producers"

  - name: broker refusals and retry loops
    interval: 1m
    input_series:
      - series: 'sizegate_broker_refusals_total{instance="a:9644", topic="orders", code="MESSAGE_TOO_LARGE"}'
        values: "1x4 4x12"
      - series: 'sizegate_refusal_loops_total{instance="a:9644", topic="orders"}'
        values: "1x4 2x12"
    alert_rule_test:
      - eval_time: 3m
        alertname: SizegateBrokerRefusals
        exp_alerts: []
      - eval_time: 10m
        alertname: SizegateBrokerRefusals
        exp_alerts:
          - exp_labels: {severity: ticket, topic: orders, code: MESSAGE_TOO_LARGE}
            exp_annotations:
              summary: "The broker is refusing batches for orders that sizegate forwarded (MESSAGE_TOO_LARGE)"
              description: "The broker may be recompressing the batches, the limit may have just been lowered, or sizegate may lack permission to read it. The error message and the log name the likely cause."
              runbook: "docs/troubleshooting.md#producers"
      - eval_time: 3m
        alertname: SizegateRefusalLoop
        exp_alerts: []
      - eval_time: 10m
        alertname: SizegateRefusalLoop
        exp_alerts:
          - exp_labels: {severity: ticket, topic: orders}
            exp_annotations:
              summary: "A client keeps resending a refused batch for orders"
              description: "sizegate ends each retry loop, and the records are not delivered. The likely cause is a Java client older than 4.2 whose batch.size exceeds the limit (KAFKA-8350). Use record_bytes instead of a small batch_bytes."
              runbook: "docs/troubleshooting.md#producers"

  - name: diverted records alert
    interval: 1m
    input_series:
      - series: 'sizegate_diverted_records_total{instance="a:9644", topic="logs"}'
        values: "1x14 4x20"
    alert_rule_test:
      - eval_time: 14m
        alertname: SizegateRecordsDiverted
        exp_alerts: []
      - eval_time: 20m
        alertname: SizegateRecordsDiverted
        exp_alerts:
          - exp_labels: {severity: ticket, topic: logs}
            exp_annotations:
              summary: "sizegate is diverting oversized records of logs"
              description: "About 3 records went to the side topic in the last 10 minutes. Their producers were told that they were delivered. List them with 'sizegate divert list logs'. Send them back with 'sizegate divert redrive logs --exceed-rule --apply'. Both need sizegate's --config. For the client, size and limit, see /api/v1/refusals?peers=1&topic=logs"
              runbook: "docs/troubleshooting.md#diverted-records"

  - name: other records that refusals cost, but not those of observe mode or a probe
    interval: 1m
    input_series:
      - series: 'sizegate_collateral_records_total{instance="a:9644", topic="logs", action="reject"}'
        values: "_x14 541x30"
      - series: 'sizegate_collateral_records_total{instance="a:9644", topic="trial", action="observe"}'
        values: "0+5x44"
      - series: 'sizegate_collateral_records_total{instance="a:9644", topic="sizegate-probe-1", action="reject"}'
        values: "0+5x44"
    alert_rule_test:
      - eval_time: 10m
        alertname: SizegateRecordsLost
        exp_alerts: []
      - eval_time: 20m
        alertname: SizegateRecordsLost
        exp_alerts:
          - exp_labels: {severity: page, topic: logs}
            exp_annotations:
              summary: "Refusals for logs are failing other records too"
              description: "About 541 records failed with a refused batch in the last 10 minutes, because their client does not resend the rest of such a batch. Another action can keep them. For the client and the remedy, see /api/v1/refusals?peers=1&topic=logs"
              runbook: "docs/troubleshooting.md#producers"
      - eval_time: 30m
        alertname: SizegateRecordsLost
        exp_alerts: []

  - name: a misaligned family alerts once for all replicas, unless it is only detected
    interval: 1m
    input_series:
      - series: 'sizegate_family_aligned{instance="a:9644", main="logs", member="logs-dlt"}'
        values: "0x20"
      - series: 'sizegate_family_detected{instance="a:9644", main="logs", member="logs-dlt"}'
        values: "1x20"
      - series: 'sizegate_family_aligned{instance="a:9644", main="orders", member="orders-dlt"}'
        values: "0x20"
      - series: 'sizegate_family_aligned{instance="b:9644", main="orders", member="orders-dlt"}'
        values: "0x20"
      - series: 'sizegate_family_aligned{instance="a:9644", main="orders", member="orders-retry-1"}'
        values: "1x20"
    alert_rule_test:
      - eval_time: 9m
        alertname: SizegateFamilyMisaligned
        exp_alerts: []
      - eval_time: 11m
        alertname: SizegateFamilyMisaligned
        exp_alerts:
          - exp_labels: {severity: ticket, main: orders, member: orders-dlt}
            exp_annotations:
              summary: "orders-dlt is too small for the largest records that orders accepts"
              description: "A dead letter may not fit. With alignment: enforce, sizegate lowers the effective limit of orders instead, unless it only observes that topic. sizegate_family_gap_bytes shows the gap, and 'sizegate align' plans the fix. If only the dead-letter producer is too small (holder=writer in /api/v1/families), raise its max.request.size and record the value in families.members[].writer_max_request_size."
              runbook: "docs/troubleshooting.md#producers"

  - name: a stuck consumer and a lingering producer
    interval: 1m
    input_series:
      - series: 'sizegate_fetch_stuck_total{instance="a:9644", topic="orders"}'
        values: "1+1x90"
      - series: 'sizegate_linger_suspects_total{instance="a:9644", topic="orders"}'
        values: "1+3x90"
      - series: 'sizegate_linger_suspects_total{instance="a:9644", topic="payments"}'
        values: "1x90"
    alert_rule_test:
      - eval_time: 14m
        alertname: SizegateStuckConsumer
        exp_alerts: []
      - eval_time: 17m
        alertname: SizegateStuckConsumer
        exp_alerts:
          - exp_labels: {severity: ticket, topic: orders}
            exp_annotations:
              summary: "A consumer of orders may be stuck on a large batch"
              description: "The consumer keeps fetching the same offset. Check whether its group's offsets advance: it is harmless if a consumer pauses and resumes, or retries each failing record a few times, as Spring's default error handler does. Otherwise it may be out of memory or unable to read a record. For the partition, offset and client, see /api/v1/fetch?peers=1"
              runbook: "docs/troubleshooting.md#consumers"
      - eval_time: 10m
        alertname: SizegateLingering
        exp_alerts: []
      - eval_time: 80m
        alertname: SizegateLingering
        exp_alerts:
          - exp_labels: {severity: ticket, topic: orders}
            exp_annotations:
              summary: "A producer is delaying large records for orders"
              description: "The records wait for up to linger.ms although their batch is already full (KAFKA-21068). To end the wait, lower linger.ms, send large records through a separate producer with linger.ms=0, or call flush() after each large record. For the client and the delay, see /api/v1/lingering?peers=1"
              runbook: "docs/troubleshooting.md#producers"

  # A per-topic counter has no series until its first event, so the series starts at a nonzero value.
  - name: the first event of a new series alerts
    interval: 1m
    input_series:
      - series: 'sizegate_produce_batches_total{instance="a:9644", topic="orders", verdict="refused"}'
        values: "_ _ 40x90"
      - series: 'sizegate_produce_batches_total{instance="a:9644", topic="orders", verdict="forwarded"}'
        values: "_ _ 0x90"
      - series: 'sizegate_produce_batches_total{instance="a:9644", topic="invoices", verdict="observed"}'
        values: "_ _ 1x90"
      - series: 'sizegate_near_limit_total{instance="a:9644", topic="orders", gate="record"}'
        values: "_ _ 1x90"
      - series: 'sizegate_broker_refusals_total{instance="a:9644", topic="orders", code="MESSAGE_TOO_LARGE"}'
        values: "_ _ 1x90"
      - series: 'sizegate_refusal_loops_total{instance="a:9644", topic="orders"}'
        values: "_ _ 1x90"
      - series: 'sizegate_fetch_stuck_total{instance="a:9644", topic="orders"}'
        values: "_ _ 1x90"
      - series: 'sizegate_linger_suspects_total{instance="a:9644", topic="orders"}'
        values: "_ _ 1x90"
    alert_rule_test:
      - eval_time: 1m
        alertname: SizegateRefusals
        exp_alerts: []
      - eval_time: 2m
        alertname: SizegateRefusals
        exp_alerts:
          - exp_labels: {severity: ticket, topic: orders}
            exp_annotations:
              summary: "sizegate is refusing oversized batches for orders"
              description: "About 40 batches were refused in the last 10 minutes. A batch is also refused if it cannot be offloaded: the log then names the store or the memory, and the client may have retried successfully. Otherwise, for the client, size, limit and remedy, see the admin page or /api/v1/refusals?peers=1&topic=orders"
              runbook: "docs/troubleshooting.md#producers"
      - eval_time: 13m
        alertname: SizegateRefusals
        exp_alerts: []
      - eval_time: 5m
        alertname: SizegateManyRefusals
        exp_alerts:
          - exp_labels: {severity: page, topic: orders}
            exp_annotations:
              summary: "sizegate is refusing 100% of the batches for orders"
              description: "A batch is also refused if it cannot be offloaded: the log then names the store or the memory, and the client may have retried successfully. Otherwise, check for a recent change to a limit, a producer or a compression codec, and see /api/v1/refusals?peers=1&topic=orders"
              runbook: "docs/troubleshooting.md#producers"
      - eval_time: 9m
        alertname: SizegateManyRefusals
        exp_alerts: []
      - eval_time: 20m
        alertname: SizegateWouldRefuse
        exp_alerts:
          - exp_labels: {severity: ticket, topic: invoices}
            exp_annotations:
              summary: "Batches for invoices were over a limit, and were forwarded"
              description: "About 1 oversized batches were forwarded in the last hour because the rule or the proxy is in observe mode."
              runbook: "docs/troubleshooting.md#producers"
      - eval_time: 70m
        alertname: SizegateWouldRefuse
        exp_alerts: []
      - eval_time: 20m
        alertname: SizegateNearLimit
        exp_alerts:
          - exp_labels: {severity: ticket, topic: orders, gate: record}
            exp_annotations:
              summary: "Sizes on orders are close to the record limit"
              description: "About 1 sizes exceeded the near_limit threshold in the last hour. If they keep growing, they will exceed the limit, and sizegate will apply the topic's action, such as refusing or diverting them."
              runbook: "docs/troubleshooting.md#producers"
      - eval_time: 2m
        alertname: SizegateBrokerRefusals
        exp_alerts:
          - exp_labels: {severity: ticket, topic: orders, code: MESSAGE_TOO_LARGE}
            exp_annotations:
              summary: "The broker is refusing batches for orders that sizegate forwarded (MESSAGE_TOO_LARGE)"
              description: "The broker may be recompressing the batches, the limit may have just been lowered, or sizegate may lack permission to read it. The error message and the log name the likely cause."
              runbook: "docs/troubleshooting.md#producers"
      - eval_time: 2m
        alertname: SizegateRefusalLoop
        exp_alerts:
          - exp_labels: {severity: ticket, topic: orders}
            exp_annotations:
              summary: "A client keeps resending a refused batch for orders"
              description: "sizegate ends each retry loop, and the records are not delivered. The likely cause is a Java client older than 4.2 whose batch.size exceeds the limit (KAFKA-8350). Use record_bytes instead of a small batch_bytes."
              runbook: "docs/troubleshooting.md#producers"
      - eval_time: 8m
        alertname: SizegateStuckConsumer
        exp_alerts: []
      - eval_time: 20m
        alertname: SizegateLingering
        exp_alerts:
          - exp_labels: {severity: ticket, topic: orders}
            exp_annotations:
              summary: "A producer is delaying large records for orders"
              description: "The records wait for up to linger.ms although their batch is already full (KAFKA-21068). To end the wait, lower linger.ms, send large records through a separate producer with linger.ms=0, or call flush() after each large record. For the client and the delay, see /api/v1/lingering?peers=1"
              runbook: "docs/troubleshooting.md#producers"

  - name: later events of a new series are counted once
    interval: 1m
    input_series:
      - series: 'sizegate_produce_batches_total{instance="a:9644", topic="orders", verdict="refused"}'
        values: "_ _ 3 5 5 5 5 5 5 5 5 5 5"
    promql_expr_test:
      - expr: sizegate:refused:ratio_rate5m
        eval_time: 4m
        exp_samples:
          - {labels: 'sizegate:refused:ratio_rate5m{topic="orders"}', value: 1}

  - name: a recreated topic alerts again, even with the same count
    interval: 1m
    input_series:
      - series: 'sizegate_produce_batches_total{instance="a:9644", topic="orders", verdict="refused"}'
        values: "_ 1 1 1 stale _x20 1x20"
    alert_rule_test:
      - eval_time: 1m
        alertname: SizegateRefusals
        exp_alerts:
          - exp_labels: {severity: ticket, topic: orders}
            exp_annotations:
              summary: "sizegate is refusing oversized batches for orders"
              description: "About 1 batches were refused in the last 10 minutes. A batch is also refused if it cannot be offloaded: the log then names the store or the memory, and the client may have retried successfully. Otherwise, for the client, size, limit and remedy, see the admin page or /api/v1/refusals?peers=1&topic=orders"
              runbook: "docs/troubleshooting.md#producers"
      - eval_time: 20m
        alertname: SizegateRefusals
        exp_alerts: []
      - eval_time: 27m
        alertname: SizegateRefusals
        exp_alerts:
          - exp_labels: {severity: ticket, topic: orders}
            exp_annotations:
              summary: "sizegate is refusing oversized batches for orders"
              description: "About 1 batches were refused in the last 10 minutes. A batch is also refused if it cannot be offloaded: the log then names the store or the memory, and the client may have retried successfully. Otherwise, for the client, size, limit and remedy, see the admin page or /api/v1/refusals?peers=1&topic=orders"
              runbook: "docs/troubleshooting.md#producers"
      - eval_time: 40m
        alertname: SizegateRefusals
        exp_alerts: []

  - name: a retry loop on a recreated topic alerts again with the same count
    interval: 1m
    input_series:
      - series: 'sizegate_refusal_loops_total{instance="a:9644", topic="orders"}'
        values: "_ 1 1 1 stale _x64 1 1x60"
    alert_rule_test:
      - eval_time: 66m
        alertname: SizegateRefusalLoop
        exp_alerts: []
      - eval_time: 80m
        alertname: SizegateRefusalLoop
        exp_alerts:
          - exp_labels: {severity: ticket, topic: orders}
            exp_annotations:
              summary: "A client keeps resending a refused batch for orders"
              description: "sizegate ends each retry loop, and the records are not delivered. The likely cause is a Java client older than 4.2 whose batch.size exceeds the limit (KAFKA-8350). Use record_bytes instead of a small batch_bytes."
              runbook: "docs/troubleshooting.md#producers"

  - name: old events do not alert again after a scrape gap or a loss of Prometheus data
    interval: 1m
    input_series:
      - series: 'up{job="sizegate", instance="a:9644"}'
        values: "1 1 1 0 0 0 0 1x20"
      - series: 'process_start_time_seconds{job="sizegate", instance="a:9644"}'
        values: "-1000 -1000 -1000 stale _ _ _ -1000x20"
      - series: 'sizegate_build_info{job="sizegate", instance="a:9644"}'
        values: "1 1 1 stale _ _ _ 1x20"
      - series: 'sizegate_produce_batches_total{job="sizegate", instance="a:9644", topic="orders", verdict="refused"}'
        values: "5 5 5 stale _ _ _ 5x20"
    alert_rule_test:
      - eval_time: 0m
        alertname: SizegateRefusals
        exp_alerts: []
      - eval_time: 2m
        alertname: SizegateRefusals
        exp_alerts: []
      - eval_time: 7m
        alertname: SizegateRefusals
        exp_alerts: []
      - eval_time: 8m
        alertname: SizegateRefusals
        exp_alerts: []
      - eval_time: 12m
        alertname: SizegateRefusals
        exp_alerts: []

  - name: events after a restart alert even if the counter is lower than before
    interval: 1m
    input_series:
      - series: 'up{job="sizegate", instance="a:9644"}'
        values: "1 1 1 0 0 1x40"
      - series: 'process_start_time_seconds{job="sizegate", instance="a:9644"}'
        values: "-1000 -1000 -1000 stale _ 250x40"
      - series: 'sizegate_build_info{job="sizegate", instance="a:9644"}'
        values: "1 1 1 stale _ 1x40"
      - series: 'sizegate_broker_refusals_total{job="sizegate", instance="a:9644", topic="payments", code="INVALID_RECORD"}'
        values: "_ _ _ _ _ 1x40"
      - series: 'sizegate_produce_batches_total{job="sizegate", instance="a:9644", topic="orders", verdict="refused"}'
        values: "7 7 7 stale _ 0 2x40"
    alert_rule_test:
      - eval_time: 5m
        alertname: SizegateBrokerRefusals
        exp_alerts:
          - exp_labels: {severity: ticket, topic: payments, code: INVALID_RECORD}
            exp_annotations:
              summary: "The broker is refusing batches for payments that sizegate forwarded (INVALID_RECORD)"
              description: "The broker may be recompressing the batches, the limit may have just been lowered, or sizegate may lack permission to read it. The error message and the log name the likely cause."
              runbook: "docs/troubleshooting.md#producers"
      - eval_time: 16m
        alertname: SizegateBrokerRefusals
        exp_alerts: []
    promql_expr_test:
      - expr: ALERTS{alertname="SizegateRefusals", alertstate="firing"}
        eval_time: 8m
        exp_samples:
          - {labels: 'ALERTS{alertname="SizegateRefusals", alertstate="firing", severity="ticket", topic="orders"}', value: 1}

  - name: sizes and limits are joined by topic
    interval: 1m
    input_series:
      - series: 'sizegate_batch_wire_bytes_bucket{instance="a:9644", topic="orders", le="524288"}'
        values: "0+0x90"
      - series: 'sizegate_batch_wire_bytes_bucket{instance="a:9644", topic="orders", le="1048576"}'
        values: "0+100x90"
      - series: 'sizegate_batch_wire_bytes_bucket{instance="a:9644", topic="orders", le="+Inf"}'
        values: "0+100x90"
      - series: 'sizegate_batch_wire_bytes_count{instance="a:9644", topic="orders"}'
        values: "0+100x90"
      - series: 'sizegate_wire_bytes_total{instance="a:9644", topic="orders", codec="lz4"}'
        values: "0+100000x90"
      - series: 'sizegate_uncompressed_bytes_total{instance="a:9644", topic="orders", codec="lz4"}'
        values: "0+40000x90"
      - series: 'sizegate_measured_wire_bytes_total{instance="a:9644", topic="orders", codec="lz4"}'
        values: "0+10000x90"
      - series: 'sizegate_limit_bytes{instance="a:9644", topic="orders", gate="batch", source="topic"}'
        values: "2097152x90"
      - series: 'sizegate_limit_bytes{instance="b:9644", topic="orders", gate="batch", source="rule"}'
        values: "1048576x90"
    promql_expr_test:
      - expr: sizegate:limit_bytes:min
        eval_time: 80m
        exp_samples:
          - {labels: 'sizegate:limit_bytes:min{topic="orders", gate="batch"}', value: 1048576}
      - expr: round(sizegate:batch_limit_share:p99_1h, 0.001)
        eval_time: 80m
        exp_samples:
          - {labels: '{topic="orders"}', value: 0.995}
      - expr: sizegate:compression:ratio_rate1h
        eval_time: 80m
        exp_samples:
          - {labels: 'sizegate:compression:ratio_rate1h{topic="orders"}', value: 4}

  - name: lost values and blocked consumers
    interval: 1m
    input_series:
      - series: 'sizegate_claim_fallback_records_total{instance="a:9644", topic="scans", class="missing"}'
        values: "_ _ _ _ 2x20"
      - series: 'sizegate_claim_held_partitions{instance="b:9644", topic="scans"}'
        values: "_ _ 1 1 1 1 stale"
      - series: 'sizegate_claim_held_partitions{instance="a:9644", topic="scans"}'
        values: "_ _ 1 1 1 1 stale"
      - series: 'sizegate_claim_fallback_failures_total{instance="a:9644", topic="scans"}'
        values: "_ _ _ _ 3x20"
      - series: 'sizegate_claim_store_requests_total{instance="a:9644", operation="get", outcome="transient"}'
        values: "0x4 0+6x16"
      - series: 'sizegate_claim_store_requests_total{instance="a:9644", operation="get", outcome="ok"}'
        values: "0+60x20"
    alert_rule_test:
      - eval_time: 3m
        alertname: SizegateClaimFallback
        exp_alerts: []
      - eval_time: 5m
        alertname: SizegateClaimFallback
        exp_alerts:
          - exp_labels: {severity: page, topic: scans, class: missing}
            exp_annotations:
              summary: "Offloaded values for scans are lost (missing)"
              description: "About 2 tickets went to the fallback topic in the last 10 minutes, and consumers continued without their values. The class missing means that the object is not in the store; corrupt means that it differs from the offloaded value. The fallback topic has the key, ticket and position of each record."
              runbook: "docs/troubleshooting.md#claim-check"
      - eval_time: 2m
        alertname: SizegateClaimHeld
        exp_alerts: []
      - eval_time: 4m
        alertname: SizegateClaimHeld
        exp_alerts:
          - exp_labels: {severity: page, topic: scans}
            exp_annotations:
              summary: "Consumers of scans are blocked by values that cannot be read from the object store"
              description: "Blocked partitions: at least 1. Consumers resume automatically when the values can be read. If a value is lost, restore its object or give it up with 'sizegate claim erase'. The log names the record and the cause."
              runbook: "docs/troubleshooting.md#claim-check"
      - eval_time: 3m
        alertname: SizegateClaimFallbackFails
        exp_alerts: []
      - eval_time: 5m
        alertname: SizegateClaimFallbackFails
        exp_alerts:
          - exp_labels: {severity: page, topic: scans}
            exp_annotations:
              summary: "Writes to the fallback topic for scans are failing"
              description: "Consumers are blocked at a lost value until its write succeeds, and a share group's undelivered records have no copy. Check that the fallback topic exists and that the cluster.admin principal has permission to write to it."
              runbook: "docs/troubleshooting.md#claim-check"
      - eval_time: 4m
        alertname: SizegateClaimStoreFails
        exp_alerts: []
      - eval_time: 15m
        alertname: SizegateClaimStoreFails
        exp_alerts:
          - exp_labels: {severity: page, operation: get, outcome: transient}
            exp_annotations:
              summary: "Object store get requests are failing (transient)"
              description: "The outcome transient means that the store is slow, busy or unreachable; config means that the permissions, bucket or credentials are wrong. Producers get a retriable error, and consumers wait."
              runbook: "docs/troubleshooting.md#claim-check"

  - name: erased values and copies for share groups are not lost
    interval: 1m
    input_series:
      - series: 'sizegate_claim_fallback_records_total{instance="a:9644", topic="people", class="erased"}'
        values: "_ _ 1+1x8"
      - series: 'sizegate_claim_fallback_records_total{instance="a:9644", topic="jobs", class="transient"}'
        values: "_ _ _ _ 3x6"
    alert_rule_test:
      - eval_time: 5m
        alertname: SizegateClaimFallback
        exp_alerts: []
      - eval_time: 3m
        alertname: SizegateClaimShareCopies
        exp_alerts: []
      - eval_time: 5m
        alertname: SizegateClaimShareCopies
        exp_alerts:
          - exp_labels: {severity: ticket, topic: jobs}
            exp_annotations:
              summary: "A share group may miss records of jobs"
              description: "About 3 tickets were copied to the fallback topic in the last 10 minutes, because a share group acquired them repeatedly without receiving their values and the broker may archive them. The values are not known to be lost. Fix the cause that the log names, and run 'sizegate claim redrive jobs' if the group has not received the records."
              runbook: "docs/troubleshooting.md#claim-check"

  - name: tickets that may outlive their objects
    interval: 1m
    input_series:
      - series: 'sizegate_claim_retention_margin_seconds{instance="a:9644", topic="scans"}'
        values: "90000x20 43200x30"
    alert_rule_test:
      - eval_time: 25m
        alertname: SizegateClaimMargin
        exp_alerts: []
      - eval_time: 32m
        alertname: SizegateClaimMargin
        exp_alerts:
          - exp_labels: {severity: ticket, topic: scans}
            exp_annotations:
              summary: "Tickets on scans may outlive their objects"
              description: "The retention margin is 12h 0m 0s. A negative margin means that objects already expire too early, and -Inf means that tickets never expire. Increase claim_check.retention and the store's lifecycle rule, decrease retention.ms and segment.ms, or offload new values with lifetime: reference. Run 'sizegate claim retention-check' for the calculation."
              runbook: "docs/troubleshooting.md#claim-check"

  - name: orphaned objects accumulate
    interval: 1m
    input_series:
      - series: 'sizegate_claim_orphans_total{instance="a:9644", topic="scans"}'
        values: "0x60 0+1x60"
    alert_rule_test:
      - eval_time: 65m
        alertname: SizegateClaimOrphans
        exp_alerts: []
      - eval_time: 120m
        alertname: SizegateClaimOrphans
        exp_alerts:
          - exp_labels: {severity: ticket, topic: scans}
            exp_annotations:
              summary: "Orphaned objects are accumulating for scans"
              description: "About 59 objects were orphaned in the last hour because a broker refused batches whose values were already stored. The producer's log has the broker's error. If that is about size, the sizegate log and sizegate_broker_refusals_total have it too. Run 'sizegate claim gc scans' to list the objects that can be removed."
              runbook: "docs/troubleshooting.md#claim-check"

  - name: a replica's first orphans alert
    interval: 1m
    input_series:
      - series: 'sizegate_claim_orphans_total{instance="a:9644", topic="scans"}'
        values: "_ _ 40x30"
      - series: 'sizegate_claim_orphans_total{instance="a:9644", topic="invoices"}'
        values: "_ _ 10x30"
    alert_rule_test:
      - eval_time: 15m
        alertname: SizegateClaimOrphans
        exp_alerts:
          - exp_labels: {severity: ticket, topic: scans}
            exp_annotations:
              summary: "Orphaned objects are accumulating for scans"
              description: "About 40 objects were orphaned in the last hour because a broker refused batches whose values were already stored. The producer's log has the broker's error. If that is about size, the sizegate log and sizegate_broker_refusals_total have it too. Run 'sizegate claim gc scans' to list the objects that can be removed."
              runbook: "docs/troubleshooting.md#claim-check"

  - name: forged tickets
    interval: 1m
    input_series:
      - series: 'sizegate_claim_forged_total{instance="a:9644", topic="scans"}'
        values: "1x10 2x20"
    alert_rule_test:
      - eval_time: 9m
        alertname: SizegateClaimForged
        exp_alerts: []
      - eval_time: 12m
        alertname: SizegateClaimForged
        exp_alerts:
          - exp_labels: {severity: ticket, topic: scans}
            exp_annotations:
              summary: "Records on scans have a ticket header that sizegate cannot verify"
              description: "A key may have been removed from claim_check.keys too early, or a ticket may have been forged or copied from a topic or cluster that is not in claim_check.trusted_origins. Run 'sizegate claim verify scans' to find such records in the topic. For the client, see /api/v1/refusals?peers=1&topic=scans"
              runbook: "docs/troubleshooting.md#claim-check"

  - name: the compression ratio weights each replica and codec, and omits those without measured batches
    interval: 1m
    input_series:
      - series: 'sizegate_wire_bytes_total{instance="a:9644", topic="orders", codec="lz4"}'
        values: "0+60000x70"
      - series: 'sizegate_measured_wire_bytes_total{instance="a:9644", topic="orders", codec="lz4"}'
        values: "0+600x70"
      - series: 'sizegate_uncompressed_bytes_total{instance="a:9644", topic="orders", codec="lz4"}'
        values: "0+2400x70"
      - series: 'sizegate_wire_bytes_total{instance="a:9644", topic="orders", codec="none"}'
        values: "0+30000x70"
      - series: 'sizegate_measured_wire_bytes_total{instance="a:9644", topic="orders", codec="none"}'
        values: "0+30000x70"
      - series: 'sizegate_uncompressed_bytes_total{instance="a:9644", topic="orders", codec="none"}'
        values: "0+30000x70"
      - series: 'sizegate_wire_bytes_total{instance="b:9644", topic="orders", codec="lz4"}'
        values: "0+30000x70"
      - series: 'sizegate_measured_wire_bytes_total{instance="b:9644", topic="orders", codec="lz4"}'
        values: "0+6000x70"
      - series: 'sizegate_uncompressed_bytes_total{instance="b:9644", topic="orders", codec="lz4"}'
        values: "0+12000x70"
      - series: 'sizegate_wire_bytes_total{instance="b:9644", topic="orders", codec="gzip"}'
        values: "0+90000x70"
      - series: 'sizegate_measured_wire_bytes_total{instance="b:9644", topic="orders", codec="gzip"}'
        values: "0+0x70"
      - series: 'sizegate_uncompressed_bytes_total{instance="b:9644", topic="orders", codec="gzip"}'
        values: "0+0x70"
      - series: 'sizegate_wire_bytes_total{instance="old:9644", topic="orders", codec="lz4"}'
        values: "0+90000x70"
      - series: 'sizegate_uncompressed_bytes_total{instance="old:9644", topic="orders", codec="lz4"}'
        values: "0+60x70"
    promql_expr_test:
      # Half of the bytes have a ratio of 4, a quarter of 1, and a quarter of 2.
      - expr: round(100 * sizegate:compression:ratio_rate1h)
        eval_time: 65m
        exp_samples:
          - labels: '{topic="orders"}'
            value: 275
