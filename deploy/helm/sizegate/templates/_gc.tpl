{{/* Fails if no run of the CronJob could succeed. */}}
{{- define "sizegate.validateGc" -}}
{{- $claim := .Values.config.claim_check -}}
{{- if not $claim -}}
{{- fail "gc.enabled requires config.claim_check" -}}
{{- end -}}
{{- range $claim.mirrors -}}
{{- if not .config_file -}}
{{- fail (printf "gc deletes nothing unless it can read the mirror %v; set its config_file in config.claim_check.mirrors, and mount that file with gc.extraVolumes" .cluster_id) -}}
{{- end -}}
{{- end -}}
{{- range $key, $store := pick $claim "store" "reference_store" -}}
{{- if and (hasPrefix "file://" (toString $store)) (not (contains "${" (toString $store))) -}}
{{- $isShared := false -}}
{{- range include "sizegate.storeMounts" (list $ $store) | fromJsonArray -}}
{{- if and (has .scope (list "shared" "node")) (not .readOnly) -}}{{- $isShared = true -}}{{- end -}}
{{- end -}}
{{- if not $isShared -}}
{{- fail (printf "gc cannot reach config.claim_check.%s (%s); mount a writable volume that pods can share, such as a ReadWriteMany claim, with extraVolumes and extraVolumeMounts" $key $store) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}
