{{- if (.Values.divertList).enabled }}
{{- $_ := required "divertList.schedule is required when divertList.enabled is set" .Values.divertList.schedule }}
{{ include "sizegate.cronJob" (list . "divert-list" (merge (dict "args" (list "divert" "list")) .Values.divertList)) }}
{{- end }}
