# Recording rules for frequently used sizegate queries. Traffic is summed across replicas.
groups:
  - name: sizegate-traffic
    rules:
      # Records that Prometheus was running, so that alerts can tell a new counter from a gap in the data.
      - record: sizegate:watching
        expr: vector(1)

      - record: sizegate:batches:rate5m
        expr: sum by (topic, verdict) (rate(sizegate_produce_batches_total[5m]))

      # Includes the first value of each new series. See the comment at the top of alerts.yml.
      - record: sizegate:refused:ratio_rate5m
        expr: |
          sum by (topic) (
            increase(sizegate_produce_batches_total{verdict="refused"}[5m])
              or
            label_replace(
              sum_over_time((
                min_over_time(sizegate_produce_batches_total{verdict="refused"}[1m])
                  unless sizegate_produce_batches_total{verdict="refused"} offset 1m
                  unless on (job, instance) (
                    ((process_start_time_seconds and on (job, instance) sizegate_build_info) < time() - 300)
                      unless on (job, instance) (up offset 1m == 1)
                  )
                  and on () sizegate:watching offset 1m
              )[5m:1m]),
              "born", "yes", "", ""
            )
          )
            /
          (
            sum by (topic) (
              increase(sizegate_produce_batches_total[5m])
                or
              label_replace(
                sum_over_time((
                  min_over_time(sizegate_produce_batches_total[1m])
                    unless sizegate_produce_batches_total offset 1m
                    unless on (job, instance) (
                      ((process_start_time_seconds and on (job, instance) sizegate_build_info) < time() - 300)
                        unless on (job, instance) (up offset 1m == 1)
                    )
                    and on () sizegate:watching offset 1m
                )[5m:1m]),
                "born", "yes", "", ""
              )
            ) > 0
          )

      - record: sizegate:wire_bytes:rate5m
        expr: sum by (topic, codec) (rate(sizegate_wire_bytes_total[5m]))

      # The ratio of the measured batches. Each replica and codec measures a different share, so each is weighted by all of its
      # wire bytes.
      - record: sizegate:compression:ratio_rate1h
        expr: |
          sum by (topic) (
            rate(sizegate_uncompressed_bytes_total[1h])
              /
            (rate(sizegate_measured_wire_bytes_total[1h]) > 0)
              *
            rate(sizegate_wire_bytes_total[1h])
          )
            /
          (sum by (topic) (rate(sizegate_wire_bytes_total[1h]) and rate(sizegate_measured_wire_bytes_total[1h]) > 0) > 0)

  - name: sizegate-limits
    rules:
      # Replicas can report different limits during a reload. The lowest limit is used.
      - record: sizegate:limit_bytes:min
        expr: min by (topic, gate) (sizegate_limit_bytes)

      - record: sizegate:batch_wire_bytes:p99_1h
        # The buckets are wide, so the estimate is capped at the largest batch.
        expr: |
          min by (topic) (
            (histogram_quantile(0.99, sum by (topic, le) (rate(sizegate_batch_wire_bytes_bucket[1h]))) >= 0)
              or
            max by (topic, gate) (max_over_time(sizegate_largest_bytes{gate="batch"}[1h]))
          )
            and on (topic)
          sum by (topic) (rate(sizegate_batch_wire_bytes_count[1h])) > 0

      # An estimate; sizegate_near_limit_total has exact counts. A family's limit applies to records, not to batches.
      - record: sizegate:batch_limit_share:p99_1h
        expr: |
          sizegate:batch_wire_bytes:p99_1h
            / on (topic)
          min by (topic) (sizegate_limit_bytes{gate="batch", source!="family"})

  - name: sizegate-time
    rules:
      - record: sizegate:request_seconds:p99_5m
        expr: histogram_quantile(0.99, sum by (api, le) (rate(sizegate_request_seconds_bucket[5m])))

      - record: sizegate:proxy_seconds:p99_5m
        expr: histogram_quantile(0.99, sum by (api, le) (rate(sizegate_proxy_seconds_bucket[5m])))
