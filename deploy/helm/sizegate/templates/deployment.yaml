{{- if and .Values.listener.sni.bootstrap (not .Values.listener.tls.secret) }}
{{- fail "listener.sni requires listener.tls.secret, because sizegate selects the broker by the server name in the TLS handshake" }}
{{- end }}
{{- include "sizegate.validatePorts" . }}
{{- include "sizegate.validateStores" . }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "sizegate.fullname" . }}
  labels: {{- include "sizegate.labels" . | nindent 4 }}
spec:
  {{- if not .Values.autoscaling.enabled }}
  replicas: {{ .Values.replicas }}
  {{- end }}
  selector:
    matchLabels: {{- include "sizegate.selector" . | nindent 6 }}
  strategy:
    type: RollingUpdate
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  # A new pod must stay ready for this long before the rollout continues.
  minReadySeconds: 5
  template:
    metadata:
      labels:
        {{- include "sizegate.selector" . | nindent 8 }}
        {{- with .Values.podLabels }}{{ toYaml . | nindent 8 }}{{- end }}
      {{- with .Values.podAnnotations }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ include "sizegate.serviceAccount" . }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ add .Values.preStopSeconds .Values.drainSeconds 5 }}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      securityContext:
        {{- include "sizegate.podSecurityContext" . | nindent 8 }}
      containers:
        - name: sizegate
          image: {{ include "sizegate.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: {{ concat (list "run" "--drain-timeout" (printf "%vs" .Values.drainSeconds)) (default list .Values.extraArgs) | toJson }}
          terminationMessagePolicy: FallbackToLogsOnError
          {{- with .Values.envFrom }}
          envFrom: {{- toYaml . | nindent 12 }}
          {{- end }}
          env:
            {{- include "sizegate.env" . | nindent 12 }}
          ports:
            {{- range $name, $port := include "sizegate.ports" . | fromJson }}
            - {name: {{ $name }}, containerPort: {{ $port }}, protocol: TCP}
            {{- end }}
            - {name: admin, containerPort: {{ include "sizegate.adminPort" . }}, protocol: TCP}
          startupProbe:
            httpGet: {path: /livez, port: admin}
            periodSeconds: 1
            failureThreshold: 30
          livenessProbe:
            httpGet: {path: /livez, port: admin}
            periodSeconds: 10
            timeoutSeconds: 3
            # A frozen sizegate cannot drain, so its restart does not wait for the pod's grace period.
            terminationGracePeriodSeconds: 5
          readinessProbe:
            httpGet: {path: /readyz, port: admin}
            periodSeconds: 5
            timeoutSeconds: 3
          lifecycle:
            # The pod is removed from the Service during this delay, so new clients do not reach a closed port.
            preStop:
              sleep: {seconds: {{ .Values.preStopSeconds }}}
          resources: {{- include "sizegate.resources" . | nindent 12 }}
          securityContext:
            {{- include "sizegate.containerSecurityContext" . | nindent 12 }}
          volumeMounts:
            {{- include "sizegate.volumeMounts" . | nindent 12 }}
      volumes:
        {{- include "sizegate.volumes" . | nindent 8 }}
      {{- if .Values.topologySpread }}
      topologySpreadConstraints:
        {{- range $key := list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
        - maxSkew: 1
          topologyKey: {{ $key }}
          whenUnsatisfiable: ScheduleAnyway
          # The pods that a rollout replaces must not count.
          matchLabelKeys: [pod-template-hash]
          labelSelector:
            matchLabels: {{- include "sizegate.selector" $ | nindent 14 }}
        {{- end }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with include "sizegate.affinity" . | fromYaml }}
      affinity: {{- toYaml . | nindent 8 }}
      {{- end }}
