{{/* `helm test` checks the installed configuration against the Kafka cluster. */}}
apiVersion: v1
kind: Pod
metadata:
  name: {{ include "sizegate.fullname" . | trunc 55 }}-test
  labels:
    {{- $selector := include "sizegate.jobSelector" (list . "test") | fromYaml }}
    {{- merge $selector (include "sizegate.labels" . | fromYaml) | toYaml | nindent 4 }}
    app.kubernetes.io/component: test
  annotations:
    helm.sh/hook: test
    {{- /* Helm 3 applies this policy before `helm test --logs` reads the log, and then fails because the pod is gone. */}}
    {{- $readsLogFirst := semverCompare ">=4.2.0-0" .Capabilities.HelmVersion.Version }}
    helm.sh/hook-delete-policy: before-hook-creation{{ if $readsLogFirst }},hook-succeeded,hook-failed{{ end }}
    helm.sh/hook-output-log-policy: hook-failed
spec:
  restartPolicy: Never
  {{- if include "sizegate.usesToken" . }}
  # The token may depend on the pod's identity, as it does with IRSA.
  serviceAccountName: {{ include "sizegate.serviceAccount" . }}
  {{- end }}
  automountServiceAccountToken: false
  enableServiceLinks: false
  {{- with .Values.image.pullSecrets }}
  imagePullSecrets: {{- toYaml . | nindent 4 }}
  {{- end }}
  securityContext:
    {{- include "sizegate.podSecurityContext" . | nindent 4 }}
  containers:
    - name: check
      image: {{ include "sizegate.image" . }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      # All findings are printed, but only errors fail the test.
      args: [check, --cluster, --fail-on, error]
      {{- with .Values.envFrom }}
      envFrom: {{- toYaml . | nindent 8 }}
      {{- end }}
      env:
        {{- include "sizegate.env" . | nindent 8 }}
      resources:
        requests: {cpu: 50m, memory: 64Mi}
        limits: {memory: 256Mi}
      securityContext:
        {{- include "sizegate.containerSecurityContext" . | nindent 8 }}
      volumeMounts:
        {{- include "sizegate.volumeMounts" . | nindent 8 }}
  volumes:
    {{- include "sizegate.volumes" . | nindent 4 }}
