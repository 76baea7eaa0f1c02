{{- if (.Values.divertList).enabled }}
{{- /* `helm upgrade --reuse-values` from a chart without this section does not apply the defaults of values.yaml. */}}
{{- $job := dict "args" (list "divert" "list") "schedule" "47 8 * * *" "activeDeadlineSeconds" 82800 }}
{{- range $key, $value := .Values.divertList }}{{ $_ := set $job $key $value }}{{ end }}
{{ include "sizegate.cronJob" (list . "divert-list" $job) }}
{{- end }}
