# Runs sizegate as a sidecar. Only the application can reach its Kafka ports, at localhost:19092.
#
#   kubectl apply -f deploy/kubernetes/sidecar.yaml
#   kubectl rollout status deployment/orders
#   kubectl apply -f deploy/kubernetes/sidecar-monitor.yaml   # with the Prometheus Operator
#
# This is a native sidecar, which requires Kubernetes 1.29 or newer: sizegate starts before the application and stops after
# it. Replace both images with ones that your cluster can pull.
#
# On Kubernetes 1.35, use a patch release that has the fix of March 2026 (https://github.com/kubernetes/kubernetes/pull/137885).
# Without it, a kubelet that has restarted no longer restarts a crashed application whose sidecar has a startupProbe.
#
# To change the configuration, raise the version in the ConfigMap's name and in the volume. If the new one is invalid, the
# rollout stops at its first pod, `kubectl describe pod` shows the error, and the old pods keep the old configuration.
apiVersion: v1
kind: ConfigMap
metadata:
  name: orders-sizegate-v1
  labels: {app.kubernetes.io/name: orders, app.kubernetes.io/component: sizegate}
immutable: true
data:
  sizegate.yaml: |
    cluster:
      bootstrap_servers: ["kafka.kafka.svc:9092"]
    listener:
      bind: 127.0.0.1:19092
      advertised_host: localhost
      node_ports: {first: 19093, count: 32}
      # This keeps a burst of consumers from exceeding the limit of 128Mi. See docs/performance.md#memory before you raise it.
      max_connections: 150
    # Other pods can read only the health checks and /metrics. To see the page, run `kubectl port-forward deploy/orders 9644`.
    # On an IPv6 cluster, set SIZEGATE__ADMIN__BIND to "[::]:9644" in the container, because the image's value overrides this one.
    admin: {bind: 0.0.0.0:9644}
    mode: observe
    rules:
      - name: orders
        topics: [orders, "orders.*"]
        limits: {record_bytes: 64KiB}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: orders
  labels: {app.kubernetes.io/name: orders}
spec:
  replicas: 2
  selector:
    matchLabels: {app.kubernetes.io/name: orders}
  strategy:
    rollingUpdate: {maxUnavailable: 0}
  template:
    metadata:
      labels: {app.kubernetes.io/name: orders, sizegate: sidecar}
      # For a Prometheus that discovers pods by annotation.
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "9644"}
    spec:
      automountServiceAccountToken: false
      # The application's shutdown time, plus up to 25 s for sizegate to finish in-flight requests.
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        seccompProfile: {type: RuntimeDefault}
      initContainers:
        - name: sizegate
          image: sizegate:0.22.0
          restartPolicy: Always
          env:
            - {name: SIZEGATE_CONFIG, value: /etc/sizegate/sizegate.yaml}
            # The image listens on all interfaces unless this variable is set.
            - {name: SIZEGATE__LISTENER__BIND, value: "127.0.0.1:19092"}
          ports:
            - {name: sizegate-admin, containerPort: 9644}
          # /livez does not depend on Kafka. Do not probe /readyz: during a Kafka outage, it would remove the application
          # from its Services and keep new pods from starting.
          startupProbe:
            httpGet: {path: /livez, port: 9644}
            periodSeconds: 1
            failureThreshold: 60
          livenessProbe:
            httpGet: {path: /livez, port: 9644}
            periodSeconds: 10
            timeoutSeconds: 5
            # A frozen sizegate cannot drain, so its restart does not wait for the pod's grace period.
            terminationGracePeriodSeconds: 5
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            # A lower CPU request increases the latency on a busy node. For heavier traffic, see docs/performance.md#cpu.
            requests: {cpu: 100m, memory: 64Mi}
            # sizegate sizes its buffers from this limit, so the sidecar needs its own. A pod's limit is shared with the application.
            limits: {memory: 128Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: sizegate, mountPath: /etc/sizegate, readOnly: true}
      containers:
        - name: orders
          image: registry.example/orders:1
          env:
            - {name: KAFKA_BOOTSTRAP_SERVERS, value: "localhost:19092"}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
      volumes:
        - name: sizegate
          configMap: {name: orders-sizegate-v1}
