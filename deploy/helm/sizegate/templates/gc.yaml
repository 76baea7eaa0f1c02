{{- if (.Values.gc).enabled }}
{{- include "sizegate.validateGc" . }}
{{- $_ := required "gc.schedule is required when gc.enabled is set" .Values.gc.schedule }}
{{- /* The command exits with 1 when it reaches its limit of objects, and the next pod continues. */}}
{{- $command := dict "args" (list "claim" "gc" "--apply") "continueOnExitCodes" (list 1) }}
{{ include "sizegate.cronJob" (list . "gc" (merge $command .Values.gc)) }}
{{- end }}
