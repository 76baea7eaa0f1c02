# Runs sizegate as a sidecar. The application connects to localhost, and other pods cannot reach the proxy.
#
#   kubectl apply -f deploy/kubernetes/sidecar.yaml
#
# This is a native sidecar, which requires Kubernetes 1.29 or newer. sizegate becomes ready before the application starts
# and stops after it. Each broker gets its own port, so node_ids must include the IDs of brokers that you may add later.
# Replace both images with ones that your cluster can pull.
apiVersion: v1
kind: ConfigMap
metadata:
  name: orders-sizegate
  labels: {app.kubernetes.io/name: orders, app.kubernetes.io/component: sizegate}
data:
  sizegate.yaml: |
    cluster:
      bootstrap_servers: ["kafka.kafka.svc:9092"]
    listener:
      bind: 127.0.0.1:19092
      advertised_host: localhost
      node_ports: {first: 19093, node_ids: 0-9}
      max_connections: 500
    # The probes run inside the container, so loopback is enough. For Prometheus, see SIZEGATE__ADMIN__BIND below.
    admin: {bind: 127.0.0.1:9644}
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
  template:
    metadata:
      labels: {app.kubernetes.io/name: orders}
    spec:
      automountServiceAccountToken: false
      # The application's shutdown time, plus up to 25 s for sizegate to finish in-flight requests.
      terminationGracePeriodSeconds: 60
      securityContext:
        runAsNonRoot: true
        seccompProfile: {type: RuntimeDefault}
      initContainers:
        - name: sizegate
          image: sizegate:0.2.0
          restartPolicy: Always
          env:
            - {name: SIZEGATE_CONFIG, value: /etc/sizegate/sizegate.yaml}
            # The image listens on all interfaces by default. These variables restrict it to loopback.
            - {name: SIZEGATE__LISTENER__BIND, value: "127.0.0.1:19092"}
            # To scrape metrics, use 0.0.0.0:9644 and add a containerPort and a PodMonitor.
            - {name: SIZEGATE__ADMIN__BIND, value: "127.0.0.1:9644"}
          startupProbe:
            exec: {command: [/sizegate, check, --ready]}
            periodSeconds: 2
            timeoutSeconds: 3
            failureThreshold: 60
          # Do not use this check as a liveness probe: it fails while the brokers are down, and a restart would not help.
          readinessProbe:
            exec: {command: [/sizegate, check, --ready]}
            periodSeconds: 10
            timeoutSeconds: 3
          resources:
            requests: {cpu: 50m, memory: 64Mi}
            limits: {memory: 64Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            # Mount the whole directory. Kubernetes does not update a subPath mount, so sizegate could not reload it.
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
          configMap: {name: orders-sizegate}
