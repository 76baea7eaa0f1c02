{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "sizegate.fullname" . }}
  labels: {{- include "sizegate.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "sizegate.selector" . | nindent 6 }}
  policyTypes: [Ingress{{ if .Values.networkPolicy.brokerPorts }}, Egress{{ end }}]
  ingress:
    - ports:
        {{- range $name, $port := include "sizegate.ports" . | fromJson }}
        - {port: {{ $name }}, protocol: TCP}
        {{- end }}
      {{- with .Values.networkPolicy.clients }}
      from: {{- toYaml . | nindent 8 }}
      {{- end }}
    # By default, only this rule restricts who can read /metrics.
    - ports:
        - {port: admin, protocol: TCP}
      {{- with .Values.networkPolicy.monitoring }}
      from:
        {{- toYaml . | nindent 8 }}
        # Each replica reads the status of the others (admin.peers).
        - podSelector:
            matchLabels: {{- include "sizegate.selector" $ | nindent 14 }}
      {{- end }}
  {{- if .Values.networkPolicy.brokerPorts }}
  egress:
    {{- include "sizegate.egress" . | nindent 4 }}
    - ports:
        - {port: admin, protocol: TCP}
      to:
        - podSelector:
            matchLabels: {{- include "sizegate.selector" $ | nindent 14 }}
    - ports:
        - {port: 53, protocol: UDP}
        - {port: 53, protocol: TCP}
  {{- end }}
{{- end }}
