apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "sizegate.fullname" . }}
  labels: {{- include "sizegate.labels" . | nindent 4 }}
data:
  # Running pods reload this file. A change to a key that needs a restart starts a rolling update.
  sizegate.yaml: |
    {{- include "sizegate.config" . | nindent 4 }}
