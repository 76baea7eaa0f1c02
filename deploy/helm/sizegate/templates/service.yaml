apiVersion: v1
kind: Service
metadata:
  name: {{ include "sizegate.fullname" . }}
  labels: {{- include "sizegate.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "sizegate.selector" . | nindent 4 }}
  {{- with .Values.service.externalTrafficPolicy }}
  externalTrafficPolicy: {{ . }}
  {{- end }}
  {{- with .Values.service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{- toYaml . | nindent 4 }}
  {{- end }}
  ports:
    # Any replica can serve any broker's port.
    {{- $advertised := include "sizegate.advertisedFirst" . }}
    {{- range $name, $port := include "sizegate.ports" . | fromJson }}
    {{- $nodePort := 0 }}
    {{- if eq $name "kafka" }}
    {{- $nodePort = $.Values.service.bootstrapNodePort }}
    {{- else if $advertised }}
    {{- $port = add $advertised (sub $port $.Values.listener.firstNodePort) }}
    {{- if eq $.Values.service.type "NodePort" }}{{ $nodePort = $port }}{{ end }}
    {{- end }}
    - {name: {{ $name }}, port: {{ $port }}, targetPort: {{ $name }}, protocol: TCP{{ with $nodePort }}, nodePort: {{ . }}{{ end }}}
    {{- end }}
---
# A headless Service for Prometheus and for peer discovery (admin.peers). Clients do not use it.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "sizegate.fullname" . | trunc 55 }}-metrics
  labels:
    {{- include "sizegate.labels" . | nindent 4 }}
    app.kubernetes.io/component: metrics
spec:
  clusterIP: None
  # Metrics and status are most useful when a pod is not ready.
  publishNotReadyAddresses: true
  selector: {{- include "sizegate.selector" . | nindent 4 }}
  ports:
    - {name: admin, port: {{ include "sizegate.adminPort" . }}, targetPort: admin, protocol: TCP}
