# Alerting rules for sizegate. They require recording.yml.
# `severity: page` needs an immediate response, and `severity: ticket` needs one within the week.
# The thresholds are starting points. Adjust them to your traffic.
# The annotation `runbook` names the section of sizegate's manual that gives the cause and the fix.
# The scratch topics of `sizegate probe` are excluded, because it provokes refusals on purpose.
# Every alert keeps the label `namespace` if its series have one, so that installations alert separately.
#
# An alert on a counter reports either events (one, or a stated number of them) or a condition that lasts. A condition's `for` is
# longer than its window, so that a short disturbance cannot fire it. SizegateStuckConsumer, SizegateClaimStoreFails
# and SizegateMemoryWaits are conditions.
#
# A per-topic counter has no series until its first event, and increase() ignores the first value of a series. To catch
# that first event, the counts below add the first value of each new series to increase(), under the label born="yes".
# A series is new if it was absent a minute earlier (`x unless x offset 1m`, evaluated for every minute of the window).
# Two exceptions prevent alerts for events that were counted before Prometheus saw the process:
#   - The process is more than five minutes old and was not scraped a minute earlier (process_start_time_seconds, up).
#   - Prometheus itself was not running a minute earlier (sizegate:watching).
groups:
  - name: sizegate-process
    rules:
      - alert: SizegateDown
        # The second term finds sidecars that are scraped under another job's name.
        expr: (up{job="sizegate"} or (up and on (job, instance) last_over_time(sizegate_build_info[1d]))) == 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "sizegate at {{ $labels.instance }} is down"
          description: "Prometheus cannot scrape this replica, and its clients have probably lost their connections. Clients that list other replicas in bootstrap.servers fail over to them."
          runbook: "docs/troubleshooting.md#the-proxy"

      - alert: SizegateControlPlaneDown
        expr: sizegate_control_plane_up == 0 unless sizegate_control_plane_disabled == 1
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "sizegate at {{ $labels.instance }} cannot read topics and limits from the cluster"
          description: "Rules still apply. Limits read from the cluster can no longer be confirmed, so the brokers enforce them instead. See /readyz and the log for the cause and for any features that are off."
          runbook: "docs/troubleshooting.md#the-proxy"

      - alert: SizegateLimitsStale
        expr: sizegate_limits_age_seconds > 300
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "sizegate at {{ $labels.instance }} last refreshed its limits {{ $value | humanizeDuration }} ago"
          description: "Limits should be refreshed every cluster.admin.refresh_interval (default: 30s)."
          runbook: "docs/troubleshooting.md#the-proxy"

      - alert: SizegateBrokerUnusable
        expr: max by (namespace, node_id, reason) (sizegate_broker_unusable) > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: '{{ if eq $labels.reason "other_cluster" }}A bootstrap server of sizegate leads to another cluster{{ else }}sizegate cannot route clients to broker {{ $labels.node_id }} ({{ $labels.reason }}){{ end }}'
          description: "If the reason is outside_node_ids, add the broker to listener.node_ports.node_ids, or replace that key with count, and restart sizegate. If it is own_address, the broker's advertised.listeners points to sizegate itself. If it is other_cluster, a bootstrap server leads to another cluster, which a restarted or idle replica will follow."
          runbook: "docs/troubleshooting.md#connections"

      - alert: SizegateBrokerPortConflict
        expr: sizegate_broker_port_conflicts > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "Brokers map to the same port of sizegate at {{ $labels.instance }}"
          description: "Brokers without their own port: {{ $value }}. They borrow unused ports, which change as brokers stop and start, so clients can reach the wrong broker. If no port is free, they are unreachable. Set listener.node_ports.count to the value in the log, and restart every replica."
          runbook: "docs/troubleshooting.md#connections"

      - alert: SizegateNotReady
        expr: sizegate_ready == 0
        for: 5m
        labels: {severity: page}
        annotations:
          summary: "sizegate at {{ $labels.instance }} is not ready"
          description: "This replica receives no new clients. See /readyz or the admin page for the cause."
          runbook: "docs/troubleshooting.md#the-proxy"

      - alert: SizegateCertificateEnds
        expr: sizegate_certificate_expires_timestamp_seconds - time() < 14 * 86400
        for: 1h
        labels: {severity: ticket}
        annotations:
          summary: "A certificate used by sizegate at {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: "Renew the certificate in the file set by {{ $labels.key }}. sizegate reloads the file automatically."
          runbook: "docs/troubleshooting.md#tls"

      - alert: SizegateReloadFailed
        expr: sizegate_config_last_reload_success == 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          summary: "sizegate at {{ $labels.instance }} failed to reload its configuration"
          description: "The last valid configuration remains in effect. The admin page and the log show the line, the key and how to fix it."
          runbook: "docs/troubleshooting.md#the-proxy"

      - alert: SizegateMemoryWaits
        expr: rate(sizegate_memory_waits_total[3m]) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          summary: "Connections to sizegate at {{ $labels.instance }} are waiting for memory ({{ $value | humanize }}/s)"
          description: "No requests are refused, but producers are slowed down. Raise the container's memory limit or memory.limit, and memory.budget if it is set. Otherwise, find the clients that send the most data at once."
          runbook: "docs/troubleshooting.md#producers"

  - name: sizegate-sizes
    rules:
      - alert: SizegateRecordsLost
        expr: |
          sum by (namespace, topic) (
            increase(sizegate_collateral_records_total{action="reject", topic!~"sizegate-probe-.*"}[10m])
              or
            label_replace(
              sum_over_time((
                min_over_time(sizegate_collateral_records_total{action="reject", topic!~"sizegate-probe-.*"}[1m])
                  unless sizegate_collateral_records_total{action="reject"} offset 1m
                  unless on (job, instance) (
                    ((process_start_time_seconds and on (job, instance) sizegate_build_info) < time() - 300)
                      unless on (job, instance) (up offset 1m == 1)
                  )
                  and on () sizegate:watching offset 1m
              )[10m:1m]),
              "born", "yes", "", ""
            )
          ) > 0
        labels: {severity: page}
        annotations:
          summary: "Refusals for {{ $labels.topic }} are failing other records too"
          description: "About {{ $value | printf `%.0f` }} records failed with a refused batch in the last 10 minutes, because their client does not resend the rest of such a batch. Another action can keep them. For the client and the remedy, see /api/v1/refusals?peers=1&topic={{ $labels.topic }}"
          runbook: "docs/troubleshooting.md#producers"

      - alert: SizegateDeadLettersRefused
        expr: |
          sum by (namespace, topic, refused_by) (
            increase(sizegate_dead_letters_refused_total[10m])
              or
            label_replace(
              sum_over_time((
                min_over_time(sizegate_dead_letters_refused_total[1m])
                  unless sizegate_dead_letters_refused_total offset 1m
                  unless on (job, instance) (
                    ((process_start_time_seconds and on (job, instance) sizegate_build_info) < time() - 300)
                      unless on (job, instance) (up offset 1m == 1)
                  )
                  and on () sizegate:watching offset 1m
              )[10m:1m]),
              "born", "yes", "", ""
            )
          ) > 0
        labels: {severity: page}
        annotations:
          summary: "Dead letters for {{ $labels.topic }} are too large (refused by: {{ $labels.refused_by }})"
          description: "About {{ $value | printf `%.0f` }} batches of retries or dead letters were refused in the last 10 minutes. Connect drops such a record, Spring repeats it, and other frameworks stop. For the limit and the remedy, see /api/v1/refusals?peers=1&topic={{ $labels.topic }}"
          runbook: "docs/troubleshooting.md#producers"

      - alert: SizegateRefusals
        expr: |
          sum by (namespace, topic) (
            increase(sizegate_produce_batches_total{verdict="refused", topic!~"sizegate-probe-.*"}[10m])
              or
            label_replace(
              sum_over_time((
                min_over_time(sizegate_produce_batches_total{verdict="refused", topic!~"sizegate-probe-.*"}[1m])
                  unless sizegate_produce_batches_total{verdict="refused"} offset 1m
                  unless on (job, instance) (
                    ((process_start_time_seconds and on (job, instance) sizegate_build_info) < time() - 300)
                      unless on (job, instance) (up offset 1m == 1)
                  )
                  and on () sizegate:watching offset 1m
              )[10m:1m]),
              "born", "yes", "", ""
            )
          ) > 0
        labels: {severity: ticket}
        annotations:
          summary: "sizegate is refusing oversized batches for {{ $labels.topic }}"
          description: "About {{ $value | printf `%.0f` }} batches were refused in the last 10 minutes. A batch is also refused if it cannot be offloaded: the log then names the store or the memory, and the client may have retried successfully. Otherwise, for the client, size, limit and remedy, see the admin page or /api/v1/refusals?peers=1&topic={{ $labels.topic }}"
          runbook: "docs/troubleshooting.md#producers"

      - alert: SizegateManyRefusals
        # More than 10 batches, and more than 5%. sizegate:refused:ratio_rate5m has no namespace, so it cannot be used here.
        expr: |
          (
            sum by (namespace, topic) (
              increase(sizegate_produce_batches_total{verdict="refused", topic!~"sizegate-probe-.*"}[5m])
                or
              label_replace(
                sum_over_time((
                  min_over_time(sizegate_produce_batches_total{verdict="refused", topic!~"sizegate-probe-.*"}[1m])
                    unless sizegate_produce_batches_total{verdict="refused"} offset 1m
                    unless on (job, instance) (
                      ((process_start_time_seconds and on (job, instance) sizegate_build_info) < time() - 300)
                        unless on (job, instance) (up offset 1m == 1)
                    )
                    and on () sizegate:watching offset 1m
                )[5m:1m]),
                "born", "yes", "", ""
              )
            ) > 10
          )
            /
          sum by (namespace, topic) (
            increase(sizegate_produce_batches_total{topic!~"sizegate-probe-.*"}[5m])
              or
            label_replace(
              sum_over_time((
                min_over_time(sizegate_produce_batches_total{topic!~"sizegate-probe-.*"}[1m])
                  unless sizegate_produce_batches_total offset 1m
                  unless on (job, instance) (
                    ((process_start_time_seconds and on (job, instance) sizegate_build_info) < time() - 300)
                      unless on (job, instance) (up offset 1m == 1)
                  )
                  and on () sizegate:watching offset 1m
              )[5m:1m]),
              "born", "yes", "", ""
            )
          ) > 0.05
        for: 2m
        labels: {severity: page}
        annotations:
          summary: "sizegate is refusing {{ $value | humanizePercentage }} of the batches for {{ $labels.topic }}"
          description: "A batch is also refused if it cannot be offloaded: the log then names the store or the memory, and the client may have retried successfully. Otherwise, check for a recent change to a limit, a producer or a compression codec, and see /api/v1/refusals?peers=1&topic={{ $labels.topic }}"
          runbook: "docs/troubleshooting.md#producers"

      - alert: SizegateWouldRefuse
        expr: |
          sum by (namespace, topic) (
            increase(sizegate_produce_batches_total{verdict="observed", topic!~"sizegate-probe-.*"}[1h])
              or
            label_replace(
              sum_over_time((
                min_over_time(sizegate_produce_batches_total{verdict="observed", topic!~"sizegate-probe-.*"}[1m])
                  unless sizegate_produce_batches_total{verdict="observed"} offset 1m
                  unless on (job, instance) (
                    ((process_start_time_seconds and on (job, instance) sizegate_build_info) < time() - 300)
                      unless on (job, instance) (up offset 1m == 1)
                  )
                  and on () sizegate:watching offset 1m
              )[1h:1m]),
              "born", "yes", "", ""
            )
          ) > 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "Batches for {{ $labels.topic }} were over a limit, and were forwarded"
          description: "About {{ $value | printf `%.0f` }} oversized batches were forwarded in the last hour because the rule or the proxy is in observe mode."
          runbook: "docs/troubleshooting.md#producers"

      - alert: SizegateNearLimit
        expr: |
          sum by (namespace, topic, gate) (
            increase(sizegate_near_limit_total{topic!~"sizegate-probe-.*"}[1h])
              or
            label_replace(
              sum_over_time((
                min_over_time(sizegate_near_limit_total{topic!~"sizegate-probe-.*"}[1m])
                  unless sizegate_near_limit_total offset 1m
                  unless on (job, instance) (
                    ((process_start_time_seconds and on (job, instance) sizegate_build_info) < time() - 300)
                      unless on (job, instance) (up offset 1m == 1)
                  )
                  and on () sizegate:watching offset 1m
              )[1h:1m]),
              "born", "yes", "", ""
            )
          ) > 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "Sizes on {{ $labels.topic }} are close to the {{ $labels.gate }} limit"
          description: "About {{ $value | printf `%.0f` }} sizes exceeded the near_limit threshold in the last hour. If they keep growing, they will exceed the limit, and sizegate will apply the topic's action, such as refusing or diverting them."
          runbook: "docs/troubleshooting.md#producers"

      - alert: SizegateBrokerRefusals
        expr: |
          sum by (namespace, topic, code) (
            increase(sizegate_broker_refusals_total{topic!~"sizegate-probe-.*"}[10m])
              or
            label_replace(
              sum_over_time((
                min_over_time(sizegate_broker_refusals_total{topic!~"sizegate-probe-.*"}[1m])
                  unless sizegate_broker_refusals_total offset 1m
                  unless on (job, instance) (
                    ((process_start_time_seconds and on (job, instance) sizegate_build_info) < time() - 300)
                      unless on (job, instance) (up offset 1m == 1)
                  )
                  and on () sizegate:watching offset 1m
              )[10m:1m]),
              "born", "yes", "", ""
            )
          ) > 0
        labels: {severity: ticket}
        annotations:
          summary: "The broker is refusing batches for {{ $labels.topic }} that sizegate forwarded ({{ $labels.code }})"
          description: "The broker may be recompressing the batches, the limit may have just been lowered, or sizegate may lack permission to read it. The error message and the log name the likely cause."
          runbook: "docs/troubleshooting.md#producers"

      - alert: SizegateRecordsDiverted
        expr: |
          sum by (namespace, topic) (
            increase(sizegate_diverted_records_total[10m])
              or
            label_replace(
              sum_over_time((
                min_over_time(sizegate_diverted_records_total[1m])
                  unless sizegate_diverted_records_total offset 1m
                  unless on (job, instance) (
                    ((process_start_time_seconds and on (job, instance) sizegate_build_info) < time() - 300)
                      unless on (job, instance) (up offset 1m == 1)
                  )
                  and on () sizegate:watching offset 1m
              )[10m:1m]),
              "born", "yes", "", ""
            )
          ) > 0
        labels: {severity: ticket}
        annotations:
          summary: "sizegate is diverting oversized records of {{ $labels.topic }}"
          description: "About {{ $value | printf `%.0f` }} records went to the side topic in the last 10 minutes. Their producers were told that they were delivered. List them with 'sizegate divert list {{ $labels.topic }}'. Send them back with 'sizegate divert redrive {{ $labels.topic }} --exceed-rule --apply'. Both need sizegate's --config. For the client, size and limit, see /api/v1/refusals?peers=1&topic={{ $labels.topic }}"
          runbook: "docs/troubleshooting.md#diverted-records"

      - alert: SizegateRefusalLoop
        expr: |
          sum by (namespace, topic) (
            increase(sizegate_refusal_loops_total{topic!~"sizegate-probe-.*"}[1h])
              or
            label_replace(
              sum_over_time((
                min_over_time(sizegate_refusal_loops_total{topic!~"sizegate-probe-.*"}[1m])
                  unless sizegate_refusal_loops_total offset 1m
                  unless on (job, instance) (
                    ((process_start_time_seconds and on (job, instance) sizegate_build_info) < time() - 300)
                      unless on (job, instance) (up offset 1m == 1)
                  )
                  and on () sizegate:watching offset 1m
              )[1h:1m]),
              "born", "yes", "", ""
            )
          ) > 0
        labels: {severity: ticket}
        annotations:
          summary: "A client keeps resending a refused batch for {{ $labels.topic }}"
          description: "sizegate ends each retry loop, and the records are not delivered. The likely cause is a Java client older than 4.2 whose batch.size exceeds the limit (KAFKA-8350). Use record_bytes instead of a small batch_bytes."
          runbook: "docs/troubleshooting.md#producers"

      - alert: SizegateConfigRefused
        expr: sum by (namespace, verdict) (increase(sizegate_config_requests_total{verdict=~"refused|partial"}[10m])) > 0
        labels: {severity: ticket}
        annotations:
          summary: "sizegate is refusing topic configuration changes that violate a rule or a family"
          description: "About {{ $value | printf `%.0f` }} requests had the verdict {{ $labels.verdict }} in the last 10 minutes. Check whether a refused topic now exists with other settings, because the brokers may have created it automatically. For the client, topic and remedy, see /api/v1/refusals?peers=1&gate=config"
          runbook: "docs/troubleshooting.md#producers"

      - alert: SizegateFamilyMisaligned
        # A family that is only detected by its names may be none.
        expr: min by (namespace, main, member) (sizegate_family_aligned unless sizegate_family_detected) == 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "{{ $labels.member }} is too small for the largest records that {{ $labels.main }} accepts"
          description: "A dead letter may not fit. With alignment: enforce, sizegate lowers the effective limit of {{ $labels.main }} instead, unless it only observes that topic. sizegate_family_gap_bytes shows the gap, and 'sizegate align' plans the fix. If only the dead-letter producer is too small (holder=writer in /api/v1/families), raise its max.request.size and record the value in families.members[].writer_max_request_size."
          runbook: "docs/troubleshooting.md#producers"

  - name: sizegate-clients
    rules:
      - alert: SizegateStuckConsumer
        expr: |
          sum by (namespace, topic) (
            increase(sizegate_fetch_stuck_total[10m])
              or
            label_replace(
              sum_over_time((
                min_over_time(sizegate_fetch_stuck_total[1m])
                  unless sizegate_fetch_stuck_total offset 1m
                  unless on (job, instance) (
                    ((process_start_time_seconds and on (job, instance) sizegate_build_info) < time() - 300)
                      unless on (job, instance) (up offset 1m == 1)
                  )
                  and on () sizegate:watching offset 1m
              )[10m:1m]),
              "born", "yes", "", ""
            )
          ) > 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "A consumer of {{ $labels.topic }} may be stuck on a large batch"
          description: "The consumer keeps fetching the same offset. Check whether its group's offsets advance: it is harmless if a consumer pauses and resumes, or retries each failing record a few times, as Spring's default error handler does. Otherwise it may be out of memory or unable to read a record. For the partition, offset and client, see /api/v1/fetch?peers=1"
          runbook: "docs/troubleshooting.md#consumers"

      - alert: SizegateLingering
        expr: |
          sum by (namespace, topic) (
            increase(sizegate_linger_suspects_total{topic!~"sizegate-probe-.*"}[1h])
              or
            label_replace(
              sum_over_time((
                min_over_time(sizegate_linger_suspects_total{topic!~"sizegate-probe-.*"}[1m])
                  unless sizegate_linger_suspects_total offset 1m
                  unless on (job, instance) (
                    ((process_start_time_seconds and on (job, instance) sizegate_build_info) < time() - 300)
                      unless on (job, instance) (up offset 1m == 1)
                  )
                  and on () sizegate:watching offset 1m
              )[1h:1m]),
              "born", "yes", "", ""
            )
          ) > 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          summary: "A producer is delaying large records for {{ $labels.topic }}"
          description: "The records wait for up to linger.ms although their batch is already full (KAFKA-21068). To end the wait, lower linger.ms, send large records through a separate producer with linger.ms=0, or call flush() after each large record. For the client and the delay, see /api/v1/lingering?peers=1"
          runbook: "docs/troubleshooting.md#producers"

  - name: sizegate-claims
    rules:
      # Erased values were deleted on purpose, and the class transient has its own alert.
      - alert: SizegateClaimFallback
        expr: |
          sum by (namespace, topic, class) (
            increase(sizegate_claim_fallback_records_total{class!~"erased|transient"}[10m])
              or
            label_replace(
              sum_over_time((
                min_over_time(sizegate_claim_fallback_records_total{class!~"erased|transient"}[1m])
                  unless sizegate_claim_fallback_records_total{class!~"erased|transient"} offset 1m
                  unless on (job, instance) (
                    ((process_start_time_seconds and on (job, instance) sizegate_build_info) < time() - 300)
                      unless on (job, instance) (up offset 1m == 1)
                  )
                  and on () sizegate:watching offset 1m
              )[10m:1m]),
              "born", "yes", "", ""
            )
          ) > 0
        labels: {severity: page}
        annotations:
          summary: "Offloaded values for {{ $labels.topic }} are lost ({{ $labels.class }})"
          description: "About {{ $value | printf `%.0f` }} tickets went to the fallback topic in the last 10 minutes, and consumers continued without their values. The class missing means that the object is not in the store; corrupt means that it differs from the offloaded value. The fallback topic has the key, ticket and position of each record."
          runbook: "docs/troubleshooting.md#claim-check"

      - alert: SizegateClaimShareCopies
        expr: |
          sum by (namespace, topic) (
            increase(sizegate_claim_fallback_records_total{class="transient"}[10m])
              or
            label_replace(
              sum_over_time((
                min_over_time(sizegate_claim_fallback_records_total{class="transient"}[1m])
                  unless sizegate_claim_fallback_records_total{class="transient"} offset 1m
                  unless on (job, instance) (
                    ((process_start_time_seconds and on (job, instance) sizegate_build_info) < time() - 300)
                      unless on (job, instance) (up offset 1m == 1)
                  )
                  and on () sizegate:watching offset 1m
              )[10m:1m]),
              "born", "yes", "", ""
            )
          ) > 0
        labels: {severity: ticket}
        annotations:
          summary: "A share group may miss records of {{ $labels.topic }}"
          description: "About {{ $value | printf `%.0f` }} tickets were copied to the fallback topic in the last 10 minutes, because a share group acquired them repeatedly without receiving their values and the broker may archive them. The values are not known to be lost. Fix the cause that the log names, and run 'sizegate claim redrive {{ $labels.topic }}' if the group has not received the records."
          runbook: "docs/troubleshooting.md#claim-check"

      - alert: SizegateClaimHeld
        # Several replicas can hold the same partition.
        expr: max by (namespace, topic) (sizegate_claim_held_partitions) > 0
        for: 1m
        labels: {severity: page}
        annotations:
          summary: "Consumers of {{ $labels.topic }} are blocked by values that cannot be read from the object store"
          description: "Blocked partitions: at least {{ $value }}. Consumers resume automatically when the values can be read. If a value is lost, restore its object or give it up with 'sizegate claim erase'. The log names the record and the cause."
          runbook: "docs/troubleshooting.md#claim-check"

      - alert: SizegateClaimFallbackFails
        expr: |
          sum by (namespace, topic) (
            increase(sizegate_claim_fallback_failures_total[10m])
              or
            label_replace(
              sum_over_time((
                min_over_time(sizegate_claim_fallback_failures_total[1m])
                  unless sizegate_claim_fallback_failures_total offset 1m
                  unless on (job, instance) (
                    ((process_start_time_seconds and on (job, instance) sizegate_build_info) < time() - 300)
                      unless on (job, instance) (up offset 1m == 1)
                  )
                  and on () sizegate:watching offset 1m
              )[10m:1m]),
              "born", "yes", "", ""
            )
          ) > 0
        labels: {severity: page}
        annotations:
          summary: "Writes to the fallback topic for {{ $labels.topic }} are failing"
          description: "Consumers are blocked at a lost value until its write succeeds, and a share group's undelivered records have no copy. Check that the fallback topic exists and that the cluster.admin principal has permission to write to it."
          runbook: "docs/troubleshooting.md#claim-check"

      - alert: SizegateClaimStoreFails
        # Failures of 120 seconds must page, because a Java producer then gives up. A range omits the time before its first
        # sample, which with scrapes every minute is too much for that. The second term covers the whole window.
        expr: |
          sum by (namespace, operation, outcome) (
            rate(sizegate_claim_store_requests_total{outcome=~"transient|config"}[3m]) > 0
              or
            sizegate_claim_store_requests_total{outcome=~"transient|config"} > sizegate_claim_store_requests_total offset 3m
          )
        for: 4m
        labels: {severity: page}
        annotations:
          summary: "Object store {{ $labels.operation }} requests are failing ({{ $labels.outcome }})"
          description: "The outcome transient means that the store is slow, busy or unreachable; config means that the permissions, bucket or credentials are wrong. Producers get a retriable error, and consumers wait."
          runbook: "docs/troubleshooting.md#claim-check"

      - alert: SizegateClaimMargin
        expr: min by (namespace, topic) (sizegate_claim_retention_margin_seconds) < 86400
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "Tickets on {{ $labels.topic }} may outlive their objects"
          description: "The retention margin is {{ $value | humanizeDuration }}. A negative margin means that objects already expire too early, and -Inf means that tickets never expire. Increase claim_check.retention and the store's lifecycle rule, decrease retention.ms and segment.ms, or offload new values with lifetime: reference. Run 'sizegate claim retention-check' for the calculation."
          runbook: "docs/troubleshooting.md#claim-check"

      - alert: SizegateClaimOrphans
        expr: |
          sum by (namespace, topic) (
            increase(sizegate_claim_orphans_total[1h])
              or
            label_replace(
              sum_over_time((
                min_over_time(sizegate_claim_orphans_total[1m])
                  unless sizegate_claim_orphans_total offset 1m
                  unless on (job, instance) (
                    ((process_start_time_seconds and on (job, instance) sizegate_build_info) < time() - 300)
                      unless on (job, instance) (up offset 1m == 1)
                  )
                  and on () sizegate:watching offset 1m
              )[1h:1m]),
              "born", "yes", "", ""
            )
          ) > 10
        for: 10m
        labels: {severity: ticket}
        annotations:
          summary: "Orphaned objects are accumulating for {{ $labels.topic }}"
          description: "About {{ $value | printf `%.0f` }} objects were orphaned in the last hour because a broker refused batches whose values were already stored. The producer's log has the broker's error. If that is about size, the sizegate log and sizegate_broker_refusals_total have it too. Run 'sizegate claim gc {{ $labels.topic }}' to list the objects that can be removed."
          runbook: "docs/troubleshooting.md#claim-check"

      - alert: SizegateClaimForged
        expr: |
          sum by (namespace, topic) (
            increase(sizegate_claim_forged_total[10m])
              or
            label_replace(
              sum_over_time((
                min_over_time(sizegate_claim_forged_total[1m])
                  unless sizegate_claim_forged_total offset 1m
                  unless on (job, instance) (
                    ((process_start_time_seconds and on (job, instance) sizegate_build_info) < time() - 300)
                      unless on (job, instance) (up offset 1m == 1)
                  )
                  and on () sizegate:watching offset 1m
              )[10m:1m]),
              "born", "yes", "", ""
            )
          ) > 0
        labels: {severity: ticket}
        annotations:
          summary: "Records on {{ $labels.topic }} have a ticket header that sizegate cannot verify"
          description: "A key may have been removed from claim_check.keys too early, or a ticket may have been forged or copied from a topic or cluster that is not in claim_check.trusted_origins. Run 'sizegate claim verify {{ $labels.topic }}' to find such records in the topic. For the client, see /api/v1/refusals?peers=1&topic={{ $labels.topic }}"
          runbook: "docs/troubleshooting.md#claim-check"
