{{/* Runs `sizegate check` on the new configuration before Helm changes anything. */}}
{{- if ne (toString (.Values.validation).enabled) "false" }}
{{- $name := printf "%s-check" (include "sizegate.fullname" . | trunc 57) }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "sizegate.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-weight: "-1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
data:
  sizegate.yaml: |
    {{- include "sizegate.config" . | nindent 4 }}
---
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}
  # The replicas' selectors must not match this pod, and a service mesh's sidecar would keep it running.
  {{- $labels := dict "app.kubernetes.io/name" $name "app.kubernetes.io/instance" .Release.Name "sidecar.istio.io/inject" "false" }}
  labels: {{- merge $labels (default dict .Values.podLabels) | toYaml | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
    linkerd.io/inject: disabled
spec:
  restartPolicy: Never
  {{- with (.Values.validation).activeDeadlineSeconds }}
  activeDeadlineSeconds: {{ int64 . }}
  {{- end }}
  {{- /* The chart's own account does not exist before the first installation. */}}
  {{- $account := include "sizegate.serviceAccount" . }}
  {{- if or (not .Values.serviceAccount.create) (lookup "v1" "ServiceAccount" .Release.Namespace $account) }}
  serviceAccountName: {{ $account }}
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
      args: [check]
      terminationMessagePolicy: FallbackToLogsOnError
      {{- with .Values.envFrom }}
      envFrom: {{- toYaml . | nindent 8 }}
      {{- end }}
      env:
        {{- include "sizegate.env" . | nindent 8 }}
      resources: {{- include "sizegate.resources" . | nindent 8 }}
      securityContext:
        {{- include "sizegate.containerSecurityContext" . | nindent 8 }}
      volumeMounts:
        {{- include "sizegate.volumeMounts" . | nindent 8 }}
  volumes:
    {{- include "sizegate.volumes" (merge (dict "configMap" $name) (pick . "Values" "Release" "Chart")) | nindent 4 }}
  {{- with .Values.nodeSelector }}
  nodeSelector: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.tolerations }}
  tolerations: {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end }}
