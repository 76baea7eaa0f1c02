{{/* Checks that the claim check's folders are on volumes that all pods share. */}}

{{/*
Takes [root, store]. Returns the extraVolumeMounts that contain a file:// store as a JSON list, the innermost first. Each has a
`scope`: "pod" or "node" if only that has the volume's content, and otherwise "shared". The store "*" selects every mount.
*/}}
{{- define "sizegate.storeMounts" -}}
{{- $root := first . -}}
{{- $store := toString (last .) -}}
{{- $scopes := dict -}}
{{- range $root.Values.extraVolumes -}}
{{- $isOfPod := or (hasKey . "emptyDir") (hasKey . "ephemeral") -}}
{{- $_ := set $scopes (toString .name) (ternary "pod" (ternary "node" "shared" (hasKey . "hostPath")) $isOfPod) -}}
{{- end -}}
{{- $byFolder := dict -}}
{{- range $root.Values.extraVolumeMounts -}}
{{- $folder := printf "file://%s/" (trimSuffix "/" (toString .mountPath)) -}}
{{- if or (eq $store "*") (hasPrefix $folder (printf "%s/" $store)) -}}
{{- $_ := set $byFolder $folder (merge (dict "scope" (get $scopes (toString .name))) .) -}}
{{- end -}}
{{- end -}}
{{- $mounts := list -}}
{{- range $byFolder -}}{{- $mounts = prepend $mounts . -}}{{- end -}}
{{- toJson $mounts -}}
{{- end -}}

{{/* Takes [root, key]. Not empty if an enforced rule offloads to that store, and nothing outside `config` can change that. */}}
{{- define "sizegate.certainlyOffloads" -}}
{{- $values := (first .).Values -}}
{{- $key := last . -}}
{{- $mayChange := or $values.envFrom (contains "${" (toString (get $values.config.claim_check $key))) -}}
{{- $variables := printf "(?i)^SIZEGATE(_CONFIG|__MODE|__RULES.*|__CLAIM_CHECK(__%s)?)$" $key -}}
{{- range $values.env -}}{{- $mayChange = or $mayChange (regexMatch $variables (toString .name)) -}}{{- end -}}
{{- range $values.extraArgs -}}{{- $mayChange = or $mayChange (regexMatch "^(-c|--config)" (toString .)) -}}{{- end -}}
{{- if and (not $mayChange) (eq (default "enforce" $values.config.mode) "enforce") -}}
{{- $lifetime := ternary "age" "reference" (eq $key "store") -}}
{{- range $values.config.rules -}}
{{- if and (eq (toString .action) "offload") (eq (default "age" (.offload).lifetime) $lifetime) -}}true{{- end -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Fails if several replicas would each offload to a folder of their own. */}}
{{- define "sizegate.validateStores" -}}
{{- $replicas := ternary .Values.autoscaling.maxReplicas .Values.replicas (not (empty .Values.autoscaling.enabled)) -}}
{{- range $key, $store := pick (default dict .Values.config.claim_check) "store" "reference_store" -}}
{{- $mount := include "sizegate.storeMounts" (list $ $store) | fromJsonArray | first | default dict -}}
{{- if and (eq (toString $mount.scope) "pod") (gt (int $replicas) 1) (include "sizegate.certainlyOffloads" (list $ $key)) -}}
{{- fail (printf "config.claim_check.%s (%s) is on the volume %q, which each pod has to itself, so other replicas cannot read its values and a rollout deletes them; use a bucket (s3://, gs:// or az://), or mount a ReadWriteMany claim" $key $store $mount.name) -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Returns a warning for each store that is, or may be, a folder that not all pods share. */}}
{{- define "sizegate.storeWarnings" -}}
{{- range $key := list "store" "reference_store" -}}
{{- $stores := list (get (default dict $.Values.config.claim_check) $key | toString) -}}
{{- range $.Values.env -}}
{{- if eq (upper (toString .name)) (printf "SIZEGATE__CLAIM_CHECK__%s" (upper $key)) -}}
{{- $stores = append $stores (ternary "${}" (toString .value) (hasKey . "valueFrom")) -}}
{{- end -}}
{{- end -}}
{{- $places := list -}}
{{- range $store := $stores -}}
{{- $mounts := include "sizegate.storeMounts" (list $ $store) | fromJsonArray -}}
{{- if $mounts -}}
{{- $mounts = list (first $mounts) -}}
{{- else if regexMatch "^(file://.*)?[$][{]" $store -}}
{{- $mounts = include "sizegate.storeMounts" (list $ "*") | fromJsonArray -}}
{{- else if hasPrefix "file://" $store -}}
{{- $places = append $places "the container's file system" -}}
{{- end -}}
{{- range $mounts -}}
{{- if has .scope (list "pod" "node") -}}
{{- $places = append $places (printf "the volume %q, which each %s has to itself" .name .scope) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- with $places }}

WARNING: config.claim_check.{{ $key }} may be on {{ first . }}.
Values that are offloaded there can be lost when a pod is replaced, and consumers of other replicas can miss them.
Use a bucket (s3://, gs:// or az://), or mount a ReadWriteMany claim.
{{- end -}}
{{- end -}}
{{- end -}}
