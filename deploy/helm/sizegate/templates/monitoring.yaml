{{- if .Values.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "sizegate.fullname" . }}
  labels:
    {{- include "sizegate.labels" . | nindent 4 }}
    {{- with .Values.serviceMonitor.labels }}{{ toYaml . | nindent 4 }}{{- end }}
spec:
  # The alert rules select job="sizegate".
  jobLabel: app.kubernetes.io/name
  selector:
    matchLabels:
      {{- include "sizegate.selector" . | nindent 6 }}
      app.kubernetes.io/component: metrics
  endpoints:
    - port: admin
      path: /metrics
      interval: {{ .Values.serviceMonitor.interval }}
      {{- if (default dict .Values.adminToken).secret }}
      authorization:
        type: Bearer
        credentials: {name: {{ .Values.adminToken.secret }}, key: token}
      {{- else if eq (toString (default dict .Values.config.admin).metrics_require_token) "true" }}
      {{- fail "config.admin.metrics_require_token requires adminToken.secret, so that the ServiceMonitor can present the token" }}
      {{- end }}
{{- end }}
{{- if .Values.prometheusRule.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "sizegate.fullname" . }}
  labels:
    {{- include "sizegate.labels" . | nindent 4 }}
    {{- with .Values.prometheusRule.labels }}{{ toYaml . | nindent 4 }}{{- end }}
spec:
  groups:
    {{- range $path, $_ := .Files.Glob "rules/*.yml" }}
    {{- ($.Files.Get $path | fromYaml).groups | toYaml | nindent 4 }}
    {{- end }}
{{- end }}
