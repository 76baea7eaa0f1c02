# Makes the Prometheus Operator scrape every sidecar in the namespace, as the job `sizegate`.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: sizegate-sidecars
spec:
  selector:
    matchLabels: {sizegate: sidecar}
  podMetricsEndpoints:
    - port: sizegate-admin
      relabelings:
        - {action: replace, targetLabel: job, replacement: sizegate}
