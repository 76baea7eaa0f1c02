{{- $earlier := include "sizegate.earlierConfigMaps" . | fromJsonArray }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "sizegate.configMapName" . }}
  labels: {{- include "sizegate.labels" . | nindent 4 }}
  annotations:
    # Argo CD renders the chart without reading the cluster. This makes it keep a replaced ConfigMap until the rollout is healthy.
    argocd.argoproj.io/sync-options: PruneLast=true
    {{- with $earlier }}
    sizegate/earlier-configmaps: {{ toJson . | quote }}
    {{- end }}
data:
  # Running pods reload this file. A change to a key that needs a restart changes the ConfigMap's name.
  sizegate.yaml: |
    {{- include "sizegate.config" . | nindent 4 }}
{{- range $name := $earlier }}
{{- with lookup "v1" "ConfigMap" $.Release.Namespace $name }}
---
# The old pods need this copy if they restart during the rollout. The first upgrade after the rollout deletes it.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "sizegate.labels" $ | nindent 4 }}
data: {{- toYaml .data | nindent 2 }}
{{- end }}
{{- end }}
