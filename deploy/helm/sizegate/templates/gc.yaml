{{- if (.Values.gc).enabled }}
{{- include "sizegate.validateGc" . }}
{{- $_ := required "gc.schedule is required when gc.enabled is set" .Values.gc.schedule }}
{{- /* Exit code 1 means that the run reached its limit of objects, and the next pod continues. */}}
{{- $command := dict "args" (list "claim" "gc" "--apply") "continueOnExitCodes" (list 1) }}
{{ include "sizegate.cronJob" (list . "gc" (merge $command .Values.gc)) }}
{{- end }}
