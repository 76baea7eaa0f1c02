{{/*
The replicas' affinity: .Values.affinity, with a preference for separate nodes unless it has its own podAntiAffinity. The topology
spread constraints are not enough, because the scheduler ignores both on a node without a zone label.
*/}}
{{- define "sizegate.affinity" -}}
{{- $affinity := deepCopy (default dict .Values.affinity) -}}
{{- if and .Values.topologySpread (not $affinity.podAntiAffinity) -}}
{{- $selector := dict "matchLabels" (include "sizegate.selector" . | fromYaml) -}}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" $selector -}}
{{- /* Kubernetes 1.30 drops this field. */ -}}
{{- if semverCompare ">=1.31.0-0" .Capabilities.KubeVersion.Version -}}
{{- $_ := set $term "matchLabelKeys" (list "pod-template-hash") -}}
{{- end -}}
{{- $preferred := list (dict "weight" 100 "podAffinityTerm" $term) -}}
{{- $_ := set $affinity "podAntiAffinity" (dict "preferredDuringSchedulingIgnoredDuringExecution" $preferred) -}}
{{- end -}}
{{- toYaml $affinity -}}
{{- end -}}
